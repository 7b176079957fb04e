#!/usr/bin/env python3
"""Measures Django's tasks on Millrace beside Celery on Redis, with the project of tasks_project.py and default settings.

Each round enqueues empty tasks from one thread, and then starts one worker, which works off this backlog. The time of the
worker runs from its first task to its last one. No process is pinned, because the workers consist of several.
The first worker of Millrace has as many child processes as Celery's default one.

With --results, the peer is django-tasks-db. Both store their tasks in SQLite, and a round enqueues them in one transaction.
Only then does the broker sync, because Redis does not.
"""

import argparse
import contextlib
import os
import struct
import subprocess
from pathlib import Path

import brokers
import compare
import processes
from compare import CACHE, ROOT, Process, free_port
from report import progress, ratios, spread, table

PYTHON = CACHE / "venvs/celery/bin/python"
PROJECT = Path(__file__).with_name("tasks_project.py")
CELERY = ["-m", "celery", "--app", "tasks_project", "worker"]
MILLRACE = f"Millrace ({os.cpu_count()} processes)"
WORKERS = {
    MILLRACE: [PROJECT, "millrace_worker", "--processes", str(os.cpu_count())],
    "Millrace (1 process, the default)": [PROJECT, "millrace_worker"],
    "Millrace, `--processes 0`": [PROJECT, "millrace_worker", "--processes", "0"],
    f"Celery on Redis ({os.cpu_count()} processes)": CELERY,
    "Celery on Redis, `--pool solo`": [*CELERY, "--pool", "solo"],
}
WITH_RESULTS = {"Millrace with `RESULTS`": [PROJECT, "millrace_worker"], "django-tasks-db": [PROJECT, "db_worker"]}


class Millrace(compare.Millrace):
    launcher = ()


class Redis(compare.Broker):
    launcher = ()

    def argv(self):
        return [CACHE / "bin/redis-server", "--bind", self.host, "--port", self.port, "--dir", self.directory]


def measure(name: str, count: int, directory: Path, variables: dict[str, str]) -> tuple[float, float, float]:
    """The tasks that are enqueued in a second, those that are run, and the worker's microseconds of CPU for each."""
    times = directory / "times"
    times.write_bytes(b"")
    variables = {**variables, "TIMES": str(times), "QUEUE": name.split()[0]}
    if "DATABASE" in variables:
        subprocess.run([PYTHON, PROJECT, "migrate", "--verbosity", "0"], env={**os.environ, **variables}, check=True)
    argv = [PYTHON, PROJECT, "enqueue", str(count)]
    enqueue_s = float(subprocess.check_output(argv, env={**os.environ, **variables}))
    worker = Process([PYTHON, *(WORKERS | WITH_RESULTS)[name]], directory / "worker.log", env=variables)

    def sample_after(wanted: int) -> tuple[int, float]:
        """The tasks that have run, and the CPU time of the worker's processes."""
        compare.wait_for(lambda: times.stat().st_size >= 8 * wanted or worker.exit_code() is not None, f"the worker of {name}")
        if worker.exit_code() is not None:
            raise SystemExit(f"the worker of {name} has ended:\n{worker.log_tail()}")
        children = [pid for file in Path(f"/proc/{worker.pid}/task").glob("*/children") for pid in file.read_text().split()]
        return times.stat().st_size // 8, processes.cpu_s([worker.pid, *map(int, children)])

    try:
        (early, early_s), (_, late_s) = sample_after(1), sample_after(count)
        if early == count:
            raise SystemExit(f"{count} tasks are too few to measure")
        if worker.terminate() != 0:
            raise SystemExit(f"the worker of {name} has failed:\n{worker.log_tail()}")
    finally:
        worker.kill()
    ran = struct.unpack(f"{count}d", times.read_bytes())
    return count / enqueue_s, (count - 1) / (max(ran) - min(ran)), (late_s - early_s) / (count - early) * 1e6


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--tasks", type=int, default=2000, help="tasks in each round")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--results", action="store_true", help="store results, and compare with django-tasks-db")
    arguments = parser.parse_args()
    results: dict[str, list[tuple[float, float, float]]] = {name: [] for name in (WITH_RESULTS if arguments.results else WORKERS)}
    with contextlib.ExitStack() as stack:
        directory, api = Path(stack.enter_context(brokers.temporary_directory())), f"127.0.0.1:{free_port()}"
        millrace = stack.enter_context(contextlib.closing(Millrace(directory / "millrace", {"http.api.listen": api}, is_synced=arguments.results)))
        redis = stack.enter_context(contextlib.closing(Redis(directory / "redis")))
        millrace.start()
        variables = {
            "MILLRACE_URL": f"http://{api}",
            "REDIS_URL": f"redis://{redis.bootstrap}",
            "PYTHONPATH": f"{ROOT / 'broker/python'}:{PROJECT.parent}",
        }
        if arguments.results:
            variables["DATABASE"] = str(directory / "tasks.sqlite3")
        else:
            millrace.skip_internal_syncs()
            redis.launch().wait_until(bool)
        for _ in range(arguments.rounds):
            for name, figures in results.items():
                figures.append(measure(name, arguments.tasks, directory, variables))
                progress("{}: {:,.0f} enqueued and {:,.0f} run in a second, {:,.0f} µs of CPU".format(name, *figures[-1]))
    rows = [["queue", "enqueued tasks/s", "tasks/s of one worker", "worker's CPU for a task, µs", "the first worker's rate / this one's"]]
    first = next(iter(results))
    ours = [run for _, run, _ in results[first]]
    for name, figures in results.items():
        enqueued, run, cpu = zip(*figures, strict=True)
        factor = "" if name == first else spread(ratios(ours, run))
        rows.append([name, spread(enqueued, 0), spread(run, 0), spread(cpu, 0), factor])
    print(compare.note(f"{arguments.rounds} rounds"), table(rows), sep="\n\n")


if __name__ == "__main__":
    main()
