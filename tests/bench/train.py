#!/usr/bin/env python3
"""Runs the load from which .ci/with-pgo learns which code is hot. $MILLRACE_BIN is the program, as broker and as client.

Most requests are small, because the work for a request is spread over far more code than the work for a record. The clients
and the records differ from those of the benchmarks, so that these show what other loads gain. It needs `openssl`, and no Java.
"""

import argparse
import json
import os
import random
import subprocess
from pathlib import Path

import brokers
import compare

CODECS = ["none", "lz4", "zstd", "snappy", "gzip"]
# Small enough that segments roll, and retention deletes them.
SEGMENTS = [f"segment.bytes={2**22}", f"retention.bytes={2**26}"]
# Records, and records per second; -1 is as fast as possible.
PACED, BURST = (3000, 1000), (20_000, -1)
DEADLINE_S = 300


def write_values(path: Path) -> None:
    """Log lines in JSON, from 100 bytes to 2 KiB."""
    draw = random.Random(0)
    words = ["".join(draw.choices("etaoinshrdlu", k=draw.randint(2, 9))) for _ in range(500)]
    events = ({"trace": draw.randbytes(16).hex(), "text": " ".join(draw.choices(words, k=draw.randint(8, 300)))} for _ in range(2000))
    path.write_text("\n".join(map(json.dumps, events)))


def transfer(cluster: brokers.Cluster, topic: str, pace: tuple[int, int], producer: list[str], consumer: list[str], queue: str = "") -> None:
    """Writes records to a new topic while a consumer reads them. Fails unless all arrive."""
    records, rate = pace
    cluster.create(topic, 4, SEGMENTS)
    if queue:
        compare.tool("millrace", "queues", "create", queue, "--topic", topic, "--yes", "--bootstrap-server", cluster.bootstrap)
        consumer = [*consumer, "--queue", queue]
    settings = cluster.directory / "client.properties"
    settings.write_text("".join(f"{key}={value}\n" for key, value in cluster.connection(is_tls=False).items()))
    common = ["--command-config", str(settings), "--bootstrap-server", cluster.connection(is_tls=False)["bootstrap.servers"]]

    consume = ["timeout", str(DEADLINE_S), str(compare.MILLRACE), "consume", topic, *common, "--count", str(records), *consumer]
    with subprocess.Popen(consume, stdout=subprocess.DEVNULL) as reader:
        try:
            load = ["--num-records", str(records), "--throughput", str(rate), "--payload-file", str(cluster.directory / "values")]
            compare.tool("kafka-producer-perf-test", "--topic", topic, *common, *load, *producer)
            if reader.wait():
                raise SystemExit(f"the consumer of {topic} has failed")
        finally:
            reader.terminate()


def train(cluster: brokers.Cluster) -> None:
    write_values(cluster.directory / "values")

    for codec in CODECS:
        for name, pace, linger_ms in [("paced", PACED, 1), ("burst", BURST, 5)]:
            producer = ["--producer-props", f"compression.type={codec}", f"linger.ms={linger_ms}"]
            transfer(cluster, f"{codec}-{name}", pace, producer, ["--from-beginning", "--group", f"{codec}-{name}"])

    where = ["--bootstrap-server", cluster.bootstrap]
    if isinstance(cluster, brokers.SecuredCluster):
        compare.tool("kafka-acls", *where, "--add", "--allow-principal", "User:load", "--operation", "All", "--transactional-id", "*")
    transfer(cluster, "transactions", PACED, ["--transaction-duration-ms", "20"], ["--from-beginning", "--isolation", "read-committed"])
    transfer(cluster, "jobs", PACED, [], [], queue="workers")

    # A program writes its counts when it ends.
    for broker in cluster.brokers.values():
        broker.stop()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("counts", type=Path, help="the directory in which the brokers write their counts")
    settings = [*brokers.RETENTION, f"LLVM_PROFILE_FILE={parser.parse_args().counts}/%m.profraw"]
    # Beside the loops in which clients compress records and hash passwords, the work for a request would not count as hot.
    os.environ["LLVM_PROFILE_FILE"] = os.devnull

    for start, nodes, is_synced in [(brokers.Cluster, 1, True), (brokers.Cluster, 3, False), (brokers.SecuredCluster, 3, True)]:
        with start(compare.MILLRACE, nodes, settings, "SSL", is_synced=is_synced) as cluster:
            train(cluster)


if __name__ == "__main__":
    main()
