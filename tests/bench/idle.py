#!/usr/bin/env python3
"""Measures the CPU time and the wake-ups of three idle brokers. `make bench-kube` adds the operator."""

import argparse
import contextlib
import itertools
import time
from pathlib import Path

import brokers
import compare
import memory
import processes
from report import progress, table

TOPICS = 100
PARTITIONS = TOPICS * memory.PARTITIONS
# A minute after its start, a broker writes checkpoints and verifies the checksums of its logs.
SETTLE_S, WINDOW_S = 70, 60
COLUMNS = ["CPU time, of one core", "wake-ups per second", "resident memory, MiB"]


def context_switches(pids: list[int]) -> dict[Path, int]:
    """How often each thread has begun to wait. Linux shows no sum for a process, so threads that have ended are missing."""
    counts = {}
    for thread in processes.threads(pids):
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            counts[thread] = processes.field(f"{thread}/status", "voluntary_ctxt_switches")
    return counts


def watch(groups: dict[str, list[int]], seconds: float) -> list[list[str]]:
    """Watches groups of processes at the same time, and returns a row with the sums of each."""
    before = {name: (processes.cpu_s(pids), context_switches(pids)) for name, pids in groups.items()}
    started = time.monotonic()
    time.sleep(seconds)
    seconds = time.monotonic() - started
    rows = []
    for name, pids in groups.items():
        cpu_before_s, switches_before = before[name]
        cpu_s = processes.cpu_s(pids) - cpu_before_s
        wake_ups = sum(count - switches_before.get(thread, 0) for thread, count in context_switches(pids).items())
        resident_mib = sum(processes.field(f"/proc/{pid}/status", "VmRSS") for pid in pids) / 1024
        rows.append([name, f"{cpu_s / seconds:.2%}", f"{wake_ups / seconds:,.0f}", f"{resident_mib:.0f}"])
    return rows


def measure(pids: dict[str, int], seconds: float, partitions: int = PARTITIONS) -> str:
    """Returns a table with a row for each process, and their sum."""
    groups = {name: [pid] for name, pid in pids.items()} | {"together": list(pids.values())}
    return table([[f"idle with {partitions:,} partitions", *COLUMNS], *watch(groups, seconds)])


def grow(cluster: list[memory.Broker], before: int, partitions: int) -> list[memory.Leaderships]:
    """Adds topics with a record in each partition, and returns the leaders."""
    names = [f"t-{number:04}".encode() for number in range(before // memory.PARTITIONS, partitions // memory.PARTITIONS)]
    memory.create_topics(cluster[0], names)
    memory.wait_in_sync(cluster, partitions)
    leaderships = memory.in_sync_leaderships(cluster[0])
    for broker in cluster:
        memory.produce(broker, leaderships[broker.node], names)
    return leaderships


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--settle", type=float, default=SETTLE_S, metavar="SECONDS", help=f"before the measurement (default: {SETTLE_S})")
    parser.add_argument("--seconds", type=float, default=WINDOW_S, help=f"of the measurement (default: {WINDOW_S})")
    parser.add_argument("--partitions", type=int, nargs="+", default=[0, PARTITIONS], help=f"with three replicas each (default: 0 {PARTITIONS})")
    parser.add_argument("--baseline", type=Path, metavar="PROGRAM", help="watch a cluster of another build at the same time")
    parser.add_argument("--directory", type=Path, help="for the data (default: target/bench); /dev/shm creates many partitions sooner")
    arguments = parser.parse_args()
    if arguments.settle < 0 or arguments.seconds <= 0:
        parser.error("--seconds must be positive, and --settle must not be negative")
    if any(count < 0 or count % memory.PARTITIONS for count in arguments.partitions):
        parser.error(f"--partitions must be 0 or positive multiples of {memory.PARTITIONS}")
    programs = {"Millrace": compare.MILLRACE} | ({"baseline": arguments.baseline} if arguments.baseline else {})
    rows, clusters = [["three idle brokers together", *COLUMNS]], {}
    with contextlib.ExitStack() as stack:
        for name, program in programs.items():
            directory = stack.enter_context(brokers.temporary_directory(arguments.directory or brokers.OUTPUT))
            clusters[name] = stack.enter_context(memory.cluster(directory, program))
        for before, count in itertools.pairwise([0, *sorted(set(arguments.partitions))]):
            leaderships = [grow(cluster, before, count) for cluster in clusters.values()]
            groups = {f"{name}, {count:,} partitions": [broker.process.pid for broker in cluster] for name, cluster in clusters.items()}
            progress(f"the brokers settle, with these process ids: {groups}")
            time.sleep(arguments.settle)
            rows += watch(groups, arguments.seconds)
            # Followers that no longer fetch would also use little CPU time.
            if [memory.in_sync_leaderships(cluster[0]) for cluster in clusters.values()] != leaderships:
                raise SystemExit("leaders or in-sync replicas have changed in an idle cluster")
    files = f", files in {arguments.directory}" if arguments.directory else ""
    print(compare.note(f"{arguments.seconds:.0f} s, no process pinned{files}"), table(rows), sep="\n\n")


if __name__ == "__main__":
    main()
