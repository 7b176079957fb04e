#!/usr/bin/env python3
"""Measures the time from send to delivery for a consumer group and a queue, on three brokers beside a warm Apache Kafka."""

import argparse
import contextlib
import os
import statistics
import subprocess
import time

import brokers
import compare
import load
import processes
from brokers import CONTENDERS, Cluster
from contenders import COMPILER_SHARE_MAX, KAFKA, MILLRACE
from load import Window
from report import progress
from transactions import comparison, row

# By the name of the topic and of its group.
KINDS = {"group": "consumer group", "queue": "queue"}
PERCENTILES = {"p50_ms": "median", "p99_ms": "p99", "p999_ms": "p99.9"}
RECORD_BYTES, WINDOW_S = 1024, 5
# A JVM compiles after a number of calls, so the first two thirds of Kafka's warm-up have more requests.
WARM_UP_S, WARMING_RATE, WARMING_WINDOW_S = 100, 10_000, 2
BOTH_CPUS = [compare.BROKER_CPU, compare.LOAD_CPU]


class Client(load.Client):
    """tests/java/DeliveryLoad.java."""

    def __init__(self, clusters: dict[str, Cluster]) -> None:
        self.clusters = clusters
        self.process = subprocess.Popen(load.java("DeliveryLoad"), stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def window(self, name: str, kind: str, rate: int, seconds: int, is_warming: bool = False) -> Window:
        """The compilers of Kafka's JVMs finish sooner if they may also use the load's CPU."""
        cluster = self.clusters[name]
        line = f"{cluster.bootstrap} {kind} {rate * seconds} {rate} {RECORD_BYTES}"
        window = load.measure(cluster, self.clusters.values(), lambda: self.ask(line), BOTH_CPUS if is_warming else [compare.BROKER_CPU], is_paced=True)
        progress(f"{KINDS[kind]}: {'warming ' if is_warming else ''}{name}: {load.describe(window)}")
        return window


def warm_kafka(client: Client, rate: int, seconds: float) -> set[str]:
    """Returns the kinds for which the CPU time per record has become steady."""
    started = time.monotonic()
    while time.monotonic() < started + seconds * 2 / 3:
        for kind in KINDS:
            client.window(KAFKA, kind, WARMING_RATE, WARMING_WINDOW_S, is_warming=True)
    costs: dict[str, list[float]] = {kind: [] for kind in KINDS}
    while time.monotonic() < started + seconds and not all(map(load.is_steady, costs.values())):
        for kind in KINDS:
            costs[kind].append(client.window(KAFKA, kind, rate, WARMING_WINDOW_S, is_warming=True)["cpu_us"])
    return {kind for kind in KINDS if load.is_steady(costs[kind])}


def measure(client: Client, arguments: argparse.Namespace) -> str:
    # Kafka is first, so that the client is warm when Millrace's turn comes.
    steady = warm_kafka(client, arguments.rate, WARM_UP_S * arguments.warm_up) if KAFKA in client.clusters else set()
    for kind in KINDS:
        client.window(MILLRACE, kind, WARMING_RATE, WARMING_WINDOW_S, is_warming=True)
    rows, notes = [], []
    for kind, title in KINDS.items():
        windows: dict[str, list[Window]] = {name: [] for name in client.clusters}
        for pair in range(arguments.pairs):
            for name in list(windows)[:: -1 if pair % 2 else 1]:
                windows[name].append(client.window(name, kind, arguments.rate, WINDOW_S))
        for key, percentile in PERCENTILES.items():
            rows.append(row(f"{title}: {percentile}", {name: [window[key] for window in some] for name, some in windows.items()}, 1))
        if KAFKA in windows:
            share = statistics.median(window["compiler_share"] for window in windows[KAFKA])
            if kind not in steady or share >= COMPILER_SHARE_MAX:
                notes.append(f"Kafka was not steady for the {title}, and its compilers took {share:.0%} of its CPU time.")
    heading = f"from send to delivery at {arguments.rate:,} records/s, three brokers, ms"
    return f"{comparison(heading, rows)}\n\n{' '.join(notes)}".strip()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rate", type=int, default=1000, help="records per second (default: 1000)")
    parser.add_argument("--pairs", type=int, default=3, help=f"of measured windows of {WINDOW_S} s (default: 3)")
    parser.add_argument("--warm-up", type=float, default=1, metavar="FACTOR", help=f"multiplies Kafka's warm-up of {WARM_UP_S} s")
    parser.add_argument("--without-kafka", action="store_true", help="measure only Millrace")
    arguments = parser.parse_args()
    if min(arguments.rate, arguments.pairs, arguments.warm_up) <= 0:
        parser.error("--rate, --pairs and --warm-up must be positive")
    os.sched_setaffinity(0, [int(compare.LOAD_CPU)])
    with contextlib.ExitStack() as stack:
        programs = {name: program for name, program in CONTENDERS.items() if program or not arguments.without_kafka}
        clusters = {name: stack.enter_context(Cluster(program, 3, brokers.RETENTION, is_synced=True)) for name, program in programs.items()}
        for cluster in clusters.values():
            processes.move(cluster.pids, BOTH_CPUS)
            for kind in KINDS:
                cluster.create(kind, load.PARTITIONS, brokers.SMALL_SEGMENTS)
        result = measure(stack.enter_context(contextlib.closing(Client(clusters))), arguments)
    print(compare.note(f"{arguments.pairs} pairs"), f"{compare.kafka_name()}.\n\n{result}")


if __name__ == "__main__":
    main()
