#!/usr/bin/env python3
"""Measures tiered topics in SeaweedFS: cold reads beside a plain download, and the return of a broker that has lost its disk."""

import argparse
import contextlib
import functools
import os
import shutil
import socket
import subprocess
import time
from collections.abc import Callable

import compare
import load
import wire
from backup import CURL, DEADLINE_S, DOWNLOADS, KEYS, Store, download
from brokers import SEGMENT_BYTES, Cluster
from report import progress, ratios, run_parts, spread, table

SETTINGS = ["log.retention.check.interval.ms=500", "log.segment.delete.delay.ms=0"]
SEGMENTS = [f"segment.bytes={SEGMENT_BYTES}"]
TIERED = [*SEGMENTS, "remote.storage.enable=true"]
# One window of the client stays far below its timeout.
WINDOW_MIB = 512
# With the headers of the records, these are 10 GB.
WIPED_MIB = 9440
# The disks hold at most this much that the store has too, or that waits for its upload.
BACKLOG_BYTES = 2**32


def fill(cluster: Cluster, client: load.Client, mib: int, settings: dict[str, str], may_continue: Callable[[], bool] = lambda: True) -> None:
    for written in range(0, mib, WINDOW_MIB):
        compare.wait_for(may_continue, "the upload", DEADLINE_S)
        client.run(cluster, load.Job(topic="stored", produce=min(WINDOW_MIB, mib - written) * 1024, settings=settings))
    client.disconnect()


def local_bytes(cluster: Cluster, brokers: str = "*") -> int:
    total = 0
    for segment in cluster.directory.glob(f"{brokers}/stored-*/*.log"):
        with contextlib.suppress(FileNotFoundError):
            total += segment.stat().st_size
    return total


def discard(urls: list[str]) -> float:
    """The seconds of a download that keeps nothing."""
    started = time.monotonic()
    parallel = ["--parallel", "--parallel-immediate", "--parallel-max", str(DOWNLOADS)]
    targets = [word for url in urls for word in [url, "--output", os.devnull]]
    subprocess.run(["taskset", "-c", compare.BROKER_CPU, *CURL, *parallel, *targets], check=True)
    return time.monotonic() - started


def measure_cold_reads(client: load.Client, pairs: int, mib: int) -> str:
    """The topic must be larger than the broker's cache, so that each window downloads all of it."""
    with Store() as store, Cluster(compare.MILLRACE, 1, [*store.settings("cold", 2), *SETTINGS]) as node:
        node.create("stored", load.PARTITIONS, [*TIERED, "local.retention.ms=1"])
        fill(node, client, mib, {})
        compare.wait_for(lambda: local_bytes(node) == 0, "the deletion of the local records", DEADLINE_S)
        urls, reads, saved, discarded = store.data_objects("cold"), [], [], []
        job = load.Job(consume=mib * 1024, groups=1)
        # The client and the store's cache are then warm.
        client.run(node, job)
        for _ in range(pairs):
            window = load.measure(node, [node], functools.partial(client.run, node, job))
            reads.append(window["records"] / 1024 / window["seconds"])
            saved.append(mib / download(urls))
            discarded.append(mib / discard(urls))
            progress(f"consumer: {reads[-1]:.0f} MiB/s ({load.describe(window)}), downloads: {saved[-1]:.0f} and {discarded[-1]:.0f} MiB/s")
        memory = node.highest_resident_mib()
        client.disconnect()
    rows = [[f"{mib:,} MiB in {load.PARTITIONS} partitions, all in the store", "MiB/s", "consumer / download"]]
    rows.append([f"Java consumer; the broker has at most {memory:.0f} MiB of resident memory", spread(reads, 0), ""])
    for title, speeds in [("download with curl to the disk", saved), ("download with curl that keeps nothing", discarded)]:
        rows.append([title, spread(speeds, 0), spread(ratios(reads, speeds))])
    return table(rows)


def has_in_sync(count: int, connection: socket.socket) -> bool:
    found = wire.partitions(connection, "stored")
    return len(found) == load.PARTITIONS and all(leader >= 0 and len(isr) == count for leader, _, isr in found)


def create(cluster: Cluster, configs: list[str]) -> None:
    """Broker 3 follows all partitions. Two replicas need less space than three, and it copies the same."""
    assignment = ",".join(f"{1 + partition % 2}:3" for partition in range(load.PARTITIONS))
    options = [word for config in [*configs, "min.insync.replicas=1"] for word in ["--config", config]]
    compare.tool("kafka-topics", "--bootstrap-server", cluster.bootstrap, "--topic", "stored", "--create", "--replica-assignment", assignment, *options)
    cluster.brokers[1].wait_until(functools.partial(has_in_sync, 2))


def wipe(cluster: Cluster) -> float:
    """Replaces the disk of broker 3. Returns the seconds from its start until it is in sync."""
    witness, broker = cluster.brokers[1], cluster.brokers[3]

    def is_in_sync() -> bool:
        with witness.connect() as connection:
            return has_in_sync(2, connection)

    broker.kill()
    shutil.rmtree(broker.data)
    witness.wait_until(functools.partial(has_in_sync, 1))
    broker.launch()
    compare.wait_for(is_in_sync, "the return of broker 3", DEADLINE_S)
    return float(time.monotonic() - broker.started)


def measure_wiped_broker(client: load.Client, pairs: int, mib: int) -> str:
    """Each tiered partition keeps its active segment. The clusters run one after the other, because they need much space."""
    seconds, copied = {}, []
    for name, is_tiered in [("tiered", True), ("not tiered", False)]:
        with contextlib.ExitStack() as stack:
            backup = stack.enter_context(Store()).settings("wiped", 2) if is_tiered else []
            cluster = stack.enter_context(Cluster(compare.MILLRACE, 3, [*backup, *SETTINGS]))
            create(cluster, [*TIERED, "local.retention.bytes=1"] if is_tiered else SEGMENTS)
            large_batches = {"batch.size": str(2**18)}
            if is_tiered:
                fill(cluster, client, mib, large_batches, functools.partial(has_at_most, cluster, BACKLOG_BYTES))
                compare.wait_for(functools.partial(has_only_active_segments, cluster), "the deletion of the local records", DEADLINE_S)
            else:
                fill(cluster, client, mib, large_batches)
            seconds[name] = [wipe(cluster) for _ in range(pairs)]
            copied.append(f"{local_bytes(cluster, '3') / 1e9:.2f}")
            progress(f"{name}: {spread(seconds[name], 1)} s")
    header = [f"{mib:,} MiB in {load.PARTITIONS} partitions", *seconds, "speed-up"]
    ours, theirs = seconds.values()
    times = ["seconds until a wiped broker is in sync", spread(ours, 1), spread(theirs, 1), spread(ratios(theirs, ours), 1)]
    return table([header, times, ["GB that it copies", *copied, ""]])


def has_at_most(cluster: Cluster, limit_bytes: int) -> bool:
    return local_bytes(cluster) <= limit_bytes


def has_only_active_segments(cluster: Cluster) -> bool:
    return all(len(list(replica.glob("*.log"))) == 1 for replica in cluster.directory.glob("*/stored-*"))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", choices=["cold", "wiped"], action="append", help="can be repeated")
    parser.add_argument("--quick", action="store_true", help="fewer windows and a smaller `cold`, for about five minutes in all")
    parser.add_argument("--cold-mib", type=int, help="more than the broker's cache of 128 MiB")
    parser.add_argument("--wiped-mib", type=int, default=WIPED_MIB, help="the default is 10 GB; the disk needs twice that")
    arguments = parser.parse_args()
    pairs, cold_mib = (2, 1024) if arguments.quick else (5, 4096)
    # The store and the brokers inherit them.
    os.environ.update(KEYS)
    os.sched_setaffinity(0, [int(compare.LOAD_CPU)])
    print(compare.note(f"{pairs} pairs"), "The store is SeaweedFS on loopback.")
    with contextlib.closing(load.Client()) as client:
        parts = {
            "cold": functools.partial(measure_cold_reads, client, pairs, arguments.cold_mib or cold_mib),
            "wiped": functools.partial(measure_wiped_broker, client, pairs, arguments.wiped_mib),
        }
        run_parts({name: parts[name] for name in arguments.only or parts})


if __name__ == "__main__":
    main()
