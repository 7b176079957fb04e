#!/usr/bin/env python3
"""Measures `millrace mirror run`: its speed and CPU time beside a warm MirrorMaker 2, and its memory and delay with 1,000 partitions."""

import argparse
import contextlib
import functools
import json
import math
import os
import signal
import statistics
import subprocess
import time
from collections import deque
from concurrent.futures import Future, ThreadPoolExecutor

import brokers
import compare
import load
import processes
import wire
from contenders import COMPILER_SHARE_MAX, FIRST_WARM_UP_RECORDS
from load import Job, Window
from report import progress, ratios, run_parts, spread, table

from harness.java import KAFKA_4_1
from harness.process import Process

WINDOW_RECORDS = 400_000
# The last windows of the warm-up are measured, to see whether MirrorMaker is steady.
WARM_UP_WINDOWS, WARM_UP_MAX_S = 3, 60
WIDE_PARTITIONS, WIDE_RATE, WIDE_BACKLOG_RECORDS = 1000, 10_000, 300_000
# Longer than the time between two of the mirror's comparisons.
WIDE_S = 70
SAMPLE_INTERVAL_S = 0.1
BOTH_CPUS = (compare.BROKER_CPU, compare.LOAD_CPU)
SETTINGS = [*brokers.RETENTION, f"log.segment.bytes={brokers.SEGMENT_BYTES}", "auto.create.topics.enable=false"]
MIRROR_MAKER = {
    "clusters": "source,target",
    "source->target.enabled": "true",
    "replication.policy.class": "org.apache.kafka.connect.mirror.IdentityReplicationPolicy",
    "sync.group.offsets.enabled": "true",
    "replication.factor": 1,
    **{f"{name}.topic.replication.factor": 1 for name in ["offset-syncs", "heartbeats", "checkpoints"]},
    **{f"{name}.storage.replication.factor": 1 for name in ["config", "offset", "status"]},
    # The pause before a window must not cause a rebalance.
    "target.session.timeout.ms": 60_000,
    # The rest is tuning. It has one CPU, and therefore keeps its one task.
    "emit.heartbeats.enabled": "false",
    "sync.topic.acls.enabled": "false",
    "offset.lag.max": 10_000,
    "source.consumer.max.poll.records": 5000,
    "source.consumer.receive.buffer.bytes": -1,
    "target.producer.batch.size": 2**18,
    "target.producer.linger.ms": 20,
    "target.producer.send.buffer.bytes": -1,
    "target.producer.enable.idempotence": "true",
    "target.producer.max.in.flight.requests.per.connection": 5,
}


class Copier(contextlib.ExitStack):
    """A process that copies one topic between two brokers of its own."""

    name: str
    topic = "load"

    def __init__(self, partitions: int = load.PARTITIONS) -> None:
        super().__init__()
        with contextlib.ExitStack() as stack:
            self.source, self.target = (stack.enter_context(brokers.Cluster(compare.MILLRACE, 1, SETTINGS)) for _ in range(2))
            self.source_ends, self.target_ends = (
                functools.partial(wire.ends, stack.enter_context(side.brokers[1].connect()), self.topic, partitions) for side in [self.source, self.target]
            )
            self.broker_pids = self.source.pids + self.target.pids
            self.source.create(self.topic, partitions)
            self.push(stack.pop_all())

    def argv(self) -> list[object]:
        raise NotImplementedError

    def start(self, *cpus: str) -> None:
        log = brokers.OUTPUT / f"mirror-{type(self).__name__}-{len(self.source_ends())}.log"
        log.unlink(missing_ok=True)
        self.process = Process(["taskset", "-c", ",".join(cpus), *self.argv()], log, own_session=False)
        self.callback(self.process.kill)
        self.wait_for_copy()

    def wait_for_copy(self) -> None:
        wanted, deadline = self.source_ends(), time.monotonic() + 120
        while (copied := self.target_ends()) != wanted:
            if self.process.exit_code() is not None or time.monotonic() > deadline:
                raise SystemExit(f"{self.name} has copied {sum(copied):,} of {sum(wanted):,} records:\n{self.process.log_tail()}")
            time.sleep(0.02)

    def wait_for_comparison(self) -> None:
        """MirrorMaker does not compare the two sides."""

    def delete_records(self) -> None:
        file = self.source.directory / "offsets.json"
        partitions = [{"topic": self.topic, "partition": index, "offset": end} for index, end in enumerate(self.source_ends())]
        file.write_text(json.dumps({"version": 1, "partitions": partitions}))
        for side in [self.source, self.target]:
            compare.tool("kafka-delete-records", "--bootstrap-server", side.bootstrap, "--offset-json-file", str(file))

    def window(self, client: load.Client, records: int) -> Window:
        """Pauses the process while a backlog is written, so that the producer does not limit its speed."""
        pids = [self.process.pid]
        os.kill(self.process.pid, signal.SIGSTOP)
        processes.move(self.broker_pids, [compare.BROKER_CPU])
        client.run(self.source, Job(topic=self.topic, produce=records))
        processes.move(self.broker_pids, [compare.LOAD_CPU])
        processes.settle(self.broker_pids, 0, 2)
        processes.touch_memory(2**29)

        compilers = processes.compiler_threads(pids)
        before_s, compiler_s, brokers_s = processes.cpu_s(pids), processes.threads_cpu_s(compilers), processes.cpu_s(self.broker_pids)
        started = time.monotonic()
        os.kill(self.process.pid, signal.SIGCONT)
        self.wait_for_copy()
        seconds = time.monotonic() - started
        copy_s = processes.cpu_s(pids) - before_s
        compiler_s = processes.threads_cpu_s(compilers) - compiler_s
        brokers_s = processes.cpu_s(self.broker_pids) - brokers_s

        self.wait_for_comparison()
        window = {
            "rate": records / seconds / 1000,
            "cpu_us": (copy_s - compiler_s) / records * 1e6,
            "total_us": (processes.cpu_s(pids) - before_s - compiler_s) / records * 1e6,
            "brokers_us": brokers_s / records * 1e6,
            "busy": (copy_s / seconds) * 100,
            "compiler_share": compiler_s / copy_s,
        }
        progress(f"{self.name}: " + ", ".join(f"{name} {value:.2f}" for name, value in window.items()))
        self.delete_records()
        return window

    def highest_resident_mib(self) -> float:
        return processes.field(f"/proc/{self.process.pid}/status", "VmHWM") / 1024


class Mirror(Copier):
    name = "Millrace"

    def argv(self) -> list[object]:
        return [compare.MILLRACE, "mirror", "run", "old", self.topic, "--source-bootstrap-server", self.source.bootstrap, "-b", self.target.bootstrap]

    def wait_for_comparison(self) -> None:
        def compared() -> list[int]:
            # It exits with 3 until the first report is written.
            argv = [compare.MILLRACE, "mirror", "status", "-o", "json", "-b", self.target.bootstrap]
            (status,) = json.loads(subprocess.run(argv, stdout=subprocess.PIPE, timeout=60, check=False).stdout)
            if status["reason"]:
                raise SystemExit(f"the mirror has stopped: {status['reason']}")
            return [partition["compared"] for partition in status["partitions"]]

        wanted = self.source_ends()
        compare.wait_for(lambda: compared() == wanted, "the mirror's comparison")


class MirrorMaker(Copier):
    name = "MirrorMaker 2"

    def argv(self) -> list[object]:
        file = self.target.directory / "mirror-maker.properties"
        settings = MIRROR_MAKER | {"topics": self.topic, "source.bootstrap.servers": self.source.bootstrap, "target.bootstrap.servers": self.target.bootstrap}
        file.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
        # Its start script allows a larger heap than that of the broker.
        return [compare.jdk()[1], *compare.KAFKA_JVM.split(), "-Xmx2G", "-cp", f"{KAFKA_4_1}/*", "org.apache.kafka.connect.mirror.MirrorMaker", file]


def side_by_side(client: load.Client, pairs: int, scale: float) -> str:
    records = round(WINDOW_RECORDS * scale)
    with MirrorMaker() as rival, Mirror() as mirror:
        rival.start(compare.BROKER_CPU)
        processes.move(rival.broker_pids, BOTH_CPUS)
        for _ in range(math.ceil((FIRST_WARM_UP_RECORDS / WINDOW_RECORDS - WARM_UP_WINDOWS) * scale)):
            client.run(rival.source, Job(topic=rival.topic, produce=records))
            rival.wait_for_copy()
            rival.delete_records()
        is_steady = load.warm(rival.name, lambda: rival.window(client, records)["cpu_us"], WARM_UP_WINDOWS, WARM_UP_MAX_S * scale)

        mirror.start(compare.BROKER_CPU)
        mirror.window(client, records)
        windows = [(mirror.window(client, records), rival.window(client, records)) for _ in range(pairs)]
        resident = [mirror.highest_resident_mib(), rival.highest_resident_mib()]
        client.disconnect()

    rows = [[f"a backlog of {records:,} records of 1 KiB in {load.PARTITIONS} partitions", mirror.name, rival.name, "ratio"]]
    for figure, title, digits in [
        ("rate", "thousand records/s", 0),
        ("cpu_us", "CPU time per record, µs", 2),
        ("total_us", "the same with Millrace's later comparison of both sides", 2),
        ("brokers_us", "CPU time of both brokers per record during the copy, µs", 2),
        ("busy", "use of its CPU, %", 0),
    ]:
        ours, theirs = ([pair[side][figure] for pair in windows] for side in range(2))
        rows.append([title, spread(ours, digits), spread(theirs, digits), spread(ratios(ours, theirs))])
    rows.append(["highest resident memory, MiB", *(f"{size:,.0f}" for size in resident), f"{resident[0] / resident[1]:.2f}"])

    share = statistics.median(theirs["compiler_share"] for _, theirs in windows)
    if is_steady and share < COMPILER_SHARE_MAX:
        return table(rows)
    return f"{table(rows)}\n\nMirrorMaker was not steady, and its compilers took {share:.0%} of its CPU time."


def delays_ms(mirror: Mirror, producer: Future[Window]) -> list[float]:
    """For each sample of the source's ends, the time until the target is seen to have them in all partitions."""
    pending: deque[tuple[float, list[int]]] = deque()
    delays = []
    while pending or not producer.done():
        started = time.monotonic()
        if not producer.done():
            pending.append((started, mirror.source_ends()))

        copied = mirror.target_ends()
        while pending and all(ours >= theirs for ours, theirs in zip(copied, pending[0][1], strict=True)):
            delays.append((time.monotonic() - pending.popleft()[0]) * 1000)
        if pending and started - pending[0][0] > 60:
            raise SystemExit(f"the mirror is a minute behind:\n{mirror.process.log_tail()}")
        time.sleep(max(started + SAMPLE_INTERVAL_S - time.monotonic(), 0))
    return sorted(delays)


def many_partitions(client: load.Client, scale: float) -> str:
    def produce(records: float, rate: int) -> Window:
        # As with keys, all partitions get records all the time, and most batches have one record.
        settings = {"partitioner.class": "org.apache.kafka.clients.producer.RoundRobinPartitioner"}
        return client.run(mirror.source, Job(topic=mirror.topic, produce=round(records * scale), rate=rate, settings=settings))

    with Mirror(WIDE_PARTITIONS) as mirror, ThreadPoolExecutor() as threads:
        processes.move([*mirror.broker_pids, client.process.pid, os.getpid()], BOTH_CPUS)
        backlog = produce(WIDE_BACKLOG_RECORDS, 0)
        mirror.start(*BOTH_CPUS)
        mirror.wait_for_comparison()

        before_s = processes.cpu_s([mirror.process.pid])
        producer = threads.submit(produce, WIDE_RATE * WIDE_S, WIDE_RATE)
        delays = delays_ms(mirror, producer)
        window = producer.result()
        busy = (processes.cpu_s([mirror.process.pid]) - before_s) / window["seconds"]
        progress(f"the longest delay is {delays[-1]:,.0f} ms, with {mirror.highest_resident_mib():.0f} MiB")
        mirror.wait_for_comparison()
        resident = mirror.highest_resident_mib()

    return table([
        [f"{WIDE_PARTITIONS:,} partitions, {window['records'] / window['seconds']:,.0f} records/s for {window['seconds']:.0f} s", mirror.name],
        ["delay of the slowest partition: median, ms", f"{statistics.median(delays):,.0f}"],
        ["p99, ms", f"{delays[len(delays) * 99 // 100]:,.0f}"],
        ["longest, ms", f"{delays[-1]:,.0f}"],
        ["use of one CPU, %", f"{busy * 100:.0f}"],
        [f"highest resident memory, including a backlog of {backlog['records']:,} records, MiB", f"{resident:.0f}"],
    ])  # fmt: skip


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quick", action="store_true", help="a trial with a tenth of the records and a cold MirrorMaker")
    parser.add_argument("--only", choices=["speed", "partitions"])
    arguments = parser.parse_args()
    pairs, scale = (1, 0.1) if arguments.quick else (5, 1)

    os.sched_setaffinity(0, [int(compare.LOAD_CPU)])
    version = next(KAFKA_4_1.glob("connect-mirror-[0-9]*.jar")).stem.rpartition("-")[2]
    print(compare.note("a trial" if arguments.quick else f"{pairs} pairs"), f"MirrorMaker {version} on JDK {compare.jdk()[0]}.")
    with contextlib.closing(load.Client()) as client:
        parts = {"speed": lambda: side_by_side(client, pairs, scale), "partitions": lambda: many_partitions(client, scale)}
        run_parts({name: part for name, part in parts.items() if arguments.only in (None, name)})


if __name__ == "__main__":
    main()
