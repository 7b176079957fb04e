"""Jobs that crash, block or hang, in each kind of worker."""

import ctypes
import os
import signal
import ssl
import sys
from pathlib import Path

import pytest

from harness import credentials
from harness.jobs import SHORT_LOCKS, dead_letters, millrace, queues, unfinished
from harness.paths import PACKAGE
from harness.process import Process
from harness.waiting import until

HEALTHY = ["healthy 1", "healthy 2", "healthy 3"]


def long(*values):
    return pytest.param(*values, marks=pytest.mark.long)


class Site:
    def __init__(self, broker, directory):
        self.broker, self.directory, self.workers = broker, directory, []
        for name in ["events", "pid"]:
            (directory / name).touch()

    def send(self, *values, queue="jobs"):
        for value in values:
            queues.Client(self.broker.api_url).send(queue, value)

    def worker(self, kind, attempts=2, names=("jobs",)):
        argv = [sys.executable, Path(__file__).with_name("accidents.py"), self.broker.api_url, kind, attempts, *names]
        self.workers.append(Process(argv, self.directory / "log", env={"PYTHONPATH": str(PACKAGE)}, cwd=self.directory))
        return self.workers[-1]

    def events(self, kind):
        lines = (self.directory / "events").read_text().splitlines()
        return sorted(line.removeprefix(f"{kind} ") for line in lines if line.startswith(kind))

    def finish(self):
        """Waits for all jobs, and returns the reasons of the dead letters."""
        until("all jobs are finished", lambda: self.events("started") and unfinished(self.broker, "jobs") == 0, 90)
        return {letter["value"].decode(): letter.get("reason") for letter in dead_letters(self.broker, "dlq.jobs")}

    def pid(self):
        return int(until("the job runs", (self.directory / "pid").read_text, 60))


def has_ended(pid):
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2].startswith("Z")
    except (FileNotFoundError, ProcessLookupError):
        return True


@pytest.fixture
def site(tmp_path):
    with millrace.Broker(SHORT_LOCKS) as broker:
        site = Site(broker, tmp_path)
        yield site
        for worker in site.workers:
            worker.kill()
        print(site.workers[-1].log_tail(), (tmp_path / "events").read_text())


@pytest.mark.parametrize("kind", [long("processes"), long("threads"), "threads-in-child"])
def test_a_job_can_ask_whether_its_lock_is_lost(site, kind):
    site.send("careful")
    site.worker(kind)
    assert until("the job asks", lambda: site.events("lost"), 90) == ["at first: False"]
    site.broker.kill()
    assert until("the job gives up", lambda: site.events("ended"), 90) == ["careful in attempt 1"]


@pytest.mark.parametrize("kind", [long("processes"), "threads-in-child"])
def test_a_crash_of_a_child_costs_no_other_job_an_attempt(site, kind):
    site.send("crash", "healthy once", *HEALTHY)
    worker = site.worker(kind)
    assert site.finish() == {"crash": "the job's process has died of signal 9 (Killed)"}
    assert site.events("ended") == [f"{name} in attempt 1" for name in [*HEALTHY, "healthy once"]]
    assert site.events("started").count("healthy once") == 1
    assert worker.terminate() == 0


@pytest.mark.long
@pytest.mark.parametrize(("attempts", "other"), [(2, "jobs"), (5, "jobs"), (5, "mail")])
def test_only_the_job_that_crashes_a_worker_with_threads_becomes_a_dead_letter(site, attempts, other):
    site.send("crash")
    site.send(*HEALTHY, queue=other)
    names = {"jobs", other}

    def is_finished():
        if not site.workers or site.workers[-1].exit_code() is not None:
            site.worker("threads", attempts, names)
        return site.events("started") and all(unfinished(site.broker, name) == 0 for name in names)

    until("all jobs are finished", is_finished, 180)
    assert [letter["value"] for name in names for letter in dead_letters(site.broker, f"dlq.{name}")] == [b"crash"]
    assert [event.partition(" in ")[0] for event in site.events("ended")] == HEALTHY


@pytest.mark.parametrize("kind", ["threads", long("processes"), long("threads-in-child")])
def test_locks_are_renewed_while_a_job_blocks_the_interpreter(site, kind):
    site.send("healthy", "block 5")
    worker = site.worker(kind)
    assert site.finish() == {}
    assert worker.terminate() == 0
    assert site.events("ended") == ["block 5 in attempt 1", "healthy in attempt 1"]


@pytest.mark.long
def test_locks_are_renewed_over_tls_while_a_job_blocks_the_interpreter(tmp_path):
    def block(_):
        ctypes.PyDLL(None).sleep(7)
        worker.stop()

    ca, broker = credentials.create_ca(tmp_path, "ca"), millrace.Broker(SHORT_LOCKS)
    keystore = {"ssl.keystore.type": "PEM", "ssl.keystore.location": credentials.issue(ca, "broker")}
    broker.settings |= {"listeners": f"SSL://{broker.bootstrap_servers}", **keystore}
    with broker:
        client = queues.Client(broker.api_url.replace("http:", "https:"), tls=ssl.create_default_context(cafile=ca))
        client.send("jobs", "block")
        worker = queues.Worker([queues.Queue(client, "jobs")], block)
        worker.run()
        assert client.request("POST", "/queues/jobs/receive", {"topic": "jobs", "waitMs": 4000, "format": "binary"})["records"] == []


@pytest.mark.long
def test_a_job_that_arrives_while_the_interpreter_is_blocked_runs_once(site):
    site.send("block 8")
    site.worker("threads")
    site.pid()
    site.send("healthy")
    assert site.finish() == {}
    assert site.events("started") == ["block 8", "healthy"]


@pytest.mark.long
@pytest.mark.parametrize("kind", ["processes", "threads-in-child"])
def test_a_job_that_ignores_its_time_limit_is_killed_with_its_programs(site, kind):
    site.send("stuck once", *["healthy"] * 12)
    site.worker(kind)
    assert site.finish() == {"stuck once": "the job has exceeded its time limit of 1 s, and its process was killed"}
    assert has_ended(site.pid())
    assert site.events("started") == [*["healthy"] * 12, "stuck once"]


@pytest.mark.long
@pytest.mark.parametrize("kind", ["processes", "threads"])
def test_a_killed_worker_leaves_no_process_and_its_job_with_one_attempt_does_not_run_again(site, kind):
    site.send("block 120 once")
    worker = site.worker(kind)
    site.pid()
    children = [pid for file in Path(f"/proc/{worker.pid}/task").glob("*/children") for pid in file.read_text().split()]
    os.kill(worker.pid, signal.SIGKILL)
    until("the children end", lambda: children and all(map(has_ended, children)))
    site.worker("processes")
    assert "has no attempt left" in site.finish()["block 120 once"]
    assert site.events("started") == ["block 120 once"]


def test_a_child_that_cannot_start_ends_the_worker_before_it_takes_a_job():
    with millrace.Broker() as broker:
        queue = queues.Queue(queues.Client(broker.api_url), "jobs")
        queue.send("waiting")
        with pytest.raises(ChildProcessError, match="has exited with status 1 during its start"):
            queues.ProcessWorker([queue], "json:missing").run()
        [record] = queue.client.request("POST", f"{queue.path}/receive", {"topic": "jobs", "waitMs": 9000, "format": "binary"})["records"]
        assert record["deliveryCount"] == 1


def test_the_programs_of_a_job_end_with_a_killed_worker(site):
    site.send("program")
    worker = site.worker("threads-in-child")
    program = site.pid()
    worker.kill()
    until("the program ends", lambda: has_ended(program))


def test_a_worker_stops_without_waiting_for_a_child_that_is_starting(site):
    (site.directory / "slow start").touch()
    worker = site.worker("threads-in-child")
    child = site.pid()
    assert worker.terminate() == 0
    assert has_ended(child)
