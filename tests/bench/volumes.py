#!/usr/bin/env python3
"""Measures one broker of Millrace and of Apache Kafka with keyed records on volumes with few operations per second.

Each window is long enough for a checkpoint of Millrace's journal, and for the kernel's write-back.
"""

import argparse
import contextlib
import dataclasses
import os
from pathlib import Path

import brokers
import compare
import load
import processes
import report
import volume
from load import Job, Window

VOLUME_BYTES = 2**34
VOLUME_BYTES_PER_S = 125 * 2**20
RECORD_BYTES = 300
# At full speed, a window has this many records for each of its seconds.
FULL_SPEED_RECORDS_PER_S = 100_000
SETTLING_S = 10


@dataclasses.dataclass(frozen=True)
class Case:
    operations_per_s: int
    partitions: int
    # Records per second, or as fast as possible.
    rate: int

    @property
    def name(self) -> str:
        return f"{self.operations_per_s}-{self.partitions}-{self.rate or 'full'}"

    def job(self, seconds: float) -> Job:
        records = round(seconds * (self.rate or FULL_SPEED_RECORDS_PER_S))
        return Job(topic=self.name, produce=records, size=RECORD_BYTES, is_keyed=True, rate=self.rate)


CASES = [
    Case(3000, 12, 2000),
    Case(3000, 100, 10_000),
    Case(3000, 1000, 10_000),
    Case(3000, 100, 0),
    Case(500, 12, 2000),
    Case(500, 100, 2000),
    Case(500, 1000, 2000),
    Case(100, 12, 2000),
    Case(100, 100, 2000),
]


def device_counters(root: Path) -> tuple[int, int]:
    """The writes and flushes of the volume so far, and the bytes written."""
    device = root.stat().st_dev
    fields = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat").read_text().split()
    return int(fields[4]) + int(fields[15]), int(fields[6]) * 512


def measure(client: load.Client, cluster: brokers.Cluster, case: Case, seconds: float) -> Window:
    cluster.create(case.name, case.partitions)
    # The files of the new topic would be written during the window.
    client.run(cluster, case.job(1))
    os.sync()
    client.run(cluster, case.job(SETTLING_S if case.rate else 2))

    before = device_counters(cluster.directory)
    window = load.measure(cluster, [], lambda: client.run(cluster, case.job(seconds)), is_paced=case.rate > 0)
    operations, written = (now - then for now, then in zip(device_counters(cluster.directory), before, strict=True))
    client.disconnect()
    cluster.delete(case.name)
    os.sync()
    return window | {"operations_per_s": operations / window["seconds"], "written_ratio": written / window["sent_bytes"]}


def measure_on_volume(client: load.Client, name: str, cases: list[Case], seconds: float) -> dict[Case, Window]:
    """Runs cases with the same volume, which is new, on one broker."""
    with (
        brokers.temporary_directory() as directory,
        volume.mounted(Path(directory), VOLUME_BYTES, VOLUME_BYTES_PER_S, cases[0].operations_per_s) as root,
        brokers.Cluster(brokers.CONTENDERS[name], settings=brokers.RETENTION[1:], parent=root, is_synced=True) as cluster,
    ):
        if cluster.is_kafka:
            # Many small requests, so that the JVM compiles their path.
            cluster.create("warm", 12)
            processes.move(cluster.pids, compare.CPUS)
            job = Job(topic="warm", produce=200_000, size=RECORD_BYTES, is_keyed=True, settings={"batch.size": "1000"})
            load.warm(name, lambda: client.run(cluster, job)["seconds"], 5, 30)
            client.disconnect()
            cluster.delete("warm")
        windows = {}
        for case in cases:
            window = windows[case] = measure(client, cluster, case, seconds)
            disk = f"{window['operations_per_s']:,.0f} operations/s, {window['written_ratio']:.1f} times the bytes"
            report.progress(f"{case.name}: {name}: {load.describe(window)}, {disk}")
        return windows


def cells(window: Window) -> list[str]:
    latency = f"{window['p50_ms']:,.1f}, {window['p99_ms']:,.0f}" if "p50_ms" in window else f"{window['records'] / window['seconds']:,.0f} records/s"
    return [latency, f"{window['cpu_us']:.1f}"]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    names = [case.name for case in CASES]
    parser.add_argument("--only", choices=names, metavar="CASE", action="append", help=f"can be repeated: {', '.join(names)}")
    parser.add_argument("--seconds", type=float, default=40, help="of each window (default: 40)")
    parser.add_argument("--without-kafka", action="store_true", help="measure only Millrace")
    arguments = parser.parse_args()
    cases = [case for case in CASES if case.name in (arguments.only or names)]
    results: dict[str, dict[Case, Window]] = {name: {} for name in brokers.CONTENDERS if name == "Millrace" or not arguments.without_kafka}

    os.sched_setaffinity(0, [int(compare.LOAD_CPU)])
    with contextlib.closing(load.Client()) as client:
        for operations_per_s in dict.fromkeys(case.operations_per_s for case in cases):
            on_volume = [case for case in cases if case.operations_per_s == operations_per_s]
            # Kafka is first, so that the client is warm when Millrace's turn comes.
            for name in reversed(results):
                results[name] |= measure_on_volume(client, name, on_volume, arguments.seconds)

    figures = [f"{name}: {figure}" for name in results for figure in ["median, p99, ms", "CPU time per record, µs"]]
    rows = [["operations/s", "partitions", "records/s", *figures, "Millrace: writes and flushes/s"]]
    for case in cases:
        setting = [f"{case.operations_per_s:,}", f"{case.partitions:,}", f"{case.rate:,}" if case.rate else "full speed"]
        measured = [cell for windows in results.values() for cell in cells(windows[case])]
        rows.append([*setting, *measured, f"{results['Millrace'][case]['operations_per_s']:,.0f}"])
    print(compare.note(f"one window of {arguments.seconds:.0f} s each"), f"{compare.kafka_name()}.\n")
    print(report.table(rows))


if __name__ == "__main__":
    main()
