#!/usr/bin/env python3
"""Measures three secured brokers of Millrace and of Apache Kafka, each on a slow volume, with keyed records and a reading group.

Beside that load, another group commits, and another topic gets a record, four times a second. In a second window, a broker is killed.
"""

import argparse
import contextlib
import os
import socket
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import brokers
import compare
import load
import processes
import report
import volume
import wire
from load import Job, Window
from volumes import RECORD_BYTES, SETTLING_S, VOLUME_BYTES_PER_S, Case

VOLUME_BYTES = 2**32
NODES = 3
PROBE_PAUSE_S = 0.25
FAILOVER_S = 15
KILL_AFTER_S = 2
# A sync takes three operations, so the last volume allows 100 a second.
CASES = [Case(3000, 100, 10_000), Case(500, 300, 2000), Case(300, 1000, 2000)]


class OnVolumes(brokers.SecuredCluster):
    def __init__(self, program: Path | None, roots: list[Path]) -> None:
        self.roots = roots
        super().__init__(program, NODES, protocol="SASL_SSL", is_synced=True)

    def place(self, node: int, broker: compare.Broker) -> None:
        data = self.roots[node - 1] / "data"
        data.mkdir()
        broker.data.symlink_to(data)


def job(case: Case, seconds: float) -> Job:
    records = round(seconds * case.rate)
    return Job(topic=case.name, produce=records, size=RECORD_BYTES, is_keyed=True, rate=case.rate, consume=records, groups=1, read_topic=case.name, tail=True, is_tls=True)


def probe(cluster: brokers.Cluster, topic: str, stop: threading.Event) -> Window:
    """The longest commit of another group and write to another topic, and the most partitions of `topic` that lacked a replica."""
    worst: Window = {"commit_ms": 0, "write_ms": 0, "shrunk": 0}
    requests: dict[str, Callable[[socket.socket], bool]] = {"commit_ms": wire.commits, "write_ms": wire.produces}
    with contextlib.ExitStack() as stack:
        connections = [stack.enter_context(socket.create_connection(broker.address, timeout=load.TIMEOUT_S)) for broker in cluster.brokers.values()]
        while not stop.wait(PROBE_PAUSE_S):
            for name, succeeds in requests.items():
                started = time.monotonic()
                # The brokers that do not lead answer at once.
                while not any(map(succeeds, connections)) and not stop.is_set():
                    time.sleep(0.01)
                worst[name] = max(worst[name], (time.monotonic() - started) * 1000)
            worst["shrunk"] = max(worst["shrunk"], sum(len(isr) < NODES for _, _, isr in wire.partitions(connections[0], topic)))
    return worst


def measure(client: load.Client, cluster: brokers.Cluster, case: Case, seconds: float) -> Window:
    cluster.create(wire.TOPIC.decode(), 1)
    cluster.create(case.name, case.partitions)
    client.run(cluster, job(case, 1))
    os.sync()
    processes.move(cluster.pids, compare.CPUS)
    # The JVMs of Kafka compile the path of these requests meanwhile.
    client.run(cluster, job(case, SETTLING_S * (6 if cluster.is_kafka else 1)))

    stop = threading.Event()
    with ThreadPoolExecutor() as threads:
        probed = threads.submit(probe, cluster, case.name, stop)
        try:
            window = load.measure(cluster, [], lambda: client.run(cluster, job(case, seconds)), is_paced=True)
        finally:
            stop.set()
        failover = threads.submit(client.run, cluster, job(case, FAILOVER_S))
        time.sleep(KILL_AFTER_S)
        cluster.brokers[1].close()
        window |= probed.result() | {"failover_ms": failover.result()["max_ms"]}
    client.disconnect()
    return window


def measure_on_volumes(client: load.Client, name: str, case: Case, seconds: float) -> list[str]:
    """Returns the row of a broker and a case."""
    with contextlib.ExitStack() as stack:
        directories = [Path(stack.enter_context(brokers.temporary_directory())) for _ in range(NODES)]
        roots = [stack.enter_context(volume.mounted(directory, VOLUME_BYTES, VOLUME_BYTES_PER_S, case.operations_per_s)) for directory in directories]
        window = measure(client, stack.enter_context(OnVolumes(brokers.CONTENDERS[name], roots)), case, seconds)
    report.progress(f"{case.name}: {name}: {load.describe(window)}")
    setting = [f"{case.operations_per_s:,}", f"{case.partitions:,}", f"{case.rate:,}", name]
    others = [f"{window['commit_ms']:,.0f}, {window['write_ms']:,.0f}", f"{window['shrunk']:,.0f}", f"{window['failover_ms'] / 1000:.1f}"]
    return [*setting, f"{window['p50_ms']:,.1f}, {window['p99_ms']:,.0f}", f"{window['cpu_us']:.0f}", *others]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    names = [case.name for case in CASES]
    parser.add_argument("--only", choices=names, metavar="CASE", action="append", help=f"can be repeated: {', '.join(names)}")
    parser.add_argument("--seconds", type=float, default=40, help="of each window (default: 40)")
    parser.add_argument("--without-kafka", action="store_true", help="measure only Millrace")
    arguments = parser.parse_args()
    contenders = [name for name in brokers.CONTENDERS if name == "Millrace" or not arguments.without_kafka]

    os.sched_setaffinity(0, [int(compare.LOAD_CPU)])
    others = ["longest other commit, other write, ms", "shrunk ISRs", "longest wait after a kill, s"]
    rows = [["operations/s", "partitions", "records/s", "brokers", "median, p99, ms", "CPU time per record, µs", *others]]
    with contextlib.closing(load.Client()) as client:
        for case in CASES:
            if case.name in (arguments.only or names):
                # Kafka is first, so that the client is warm when Millrace's turn comes.
                rows += [measure_on_volumes(client, name, case, arguments.seconds) for name in reversed(contenders)]
    print(compare.note(f"one window of {arguments.seconds:.0f} s each"), f"{compare.kafka_name()}.\n")
    print(report.table(rows))


if __name__ == "__main__":
    main()
