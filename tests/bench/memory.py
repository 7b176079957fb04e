#!/usr/bin/env python3
"""Measures the resident memory of three brokers while their topics grow to 100,000 replicas each."""

import argparse
import contextlib
import os
import socket
import struct
import tempfile
import time
import urllib.request
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path

import compare
import wire

BROKERS, PARTITIONS = 3, 10
# The operator creates topics a few at a time, and describes the configs of a hundred at a time.
CREATE_REQUESTS, DESCRIBED_TOPICS = 200, 100
PRODUCED_TOPICS = 100
POLLS, POLL_INTERVAL_S = 4, 1.5
DEADLINE_S = 180
TARGET_REPLICAS, TARGET_MIB = 10_000, 80

PRODUCE, LIST_OFFSETS, METADATA, CREATE_TOPICS, DESCRIBE_CONFIGS, DESCRIBE_LOG_DIRS = 0, 2, 3, 19, 32, 35
TOPIC_ALREADY_EXISTS = 36
ALL = struct.pack(">i", -1)

# The partitions that a broker leads, by topic.
Leaderships = dict[bytes, list[int]]


class Reader:
    """Reads the fields of a response."""

    def __init__(self, data: bytes) -> None:
        self.data, self.at = data, 0

    def take(self, form: str) -> tuple[int, ...]:
        values = struct.unpack_from(form, self.data, self.at)
        self.at += struct.calcsize(form)
        return values

    def text(self) -> bytes:
        length = max(self.take(">h")[0], 0)
        self.at += length
        return self.data[self.at - length : self.at]

    def elements(self) -> range:
        return range(self.take(">i")[0])

    def numbers(self) -> tuple[int, ...]:
        return self.take(f">{len(self.elements())}i")


def array(elements: Iterable[bytes]) -> bytes:
    listed = list(elements)
    return struct.pack(">i", len(listed)) + b"".join(listed)


def chunks(names: list[bytes], size: int) -> Iterator[list[bytes]]:
    return (names[first : first + size] for first in range(0, len(names), size))


class Broker(compare.Millrace):
    """Not pinned to a CPU, because more threads need more memory."""

    launcher = ()

    def __init__(self, directory: Path, node: int, program: Path) -> None:
        super().__init__(directory / str(node), program=program)
        self.node = node

    def argv(self) -> list[object]:
        return [*super().argv(), "--log-level", "warn"]

    def ask(self, api: int, version: int, body: bytes) -> Reader:
        with socket.create_connection(self.address, timeout=DEADLINE_S) as connection:
            return Reader(wire.ask(connection, api, version, body))

    def get(self, path: str) -> bytes:
        with urllib.request.urlopen(f"http://127.0.0.1:{self.http_port}{path}", timeout=DEADLINE_S) as response:
            return bytes(response.read())

    def status_mib(self, field: str) -> float:
        status = Path(f"/proc/{self.process.pid}/status").read_text()
        return int(status.partition(f"{field}:")[2].split()[0]) / 1024

    def wait_for(self, what: str, condition: Callable[[Broker], bool]) -> None:
        deadline = time.monotonic() + DEADLINE_S
        while self.process.exit_code() is None and time.monotonic() < deadline:
            with contextlib.suppress(OSError):
                if condition(self):
                    return
            time.sleep(0.5)
        raise SystemExit(f"broker {self.node} has ended or timed out before {what}:\n{self.process.log_tail(10)}")


@contextlib.contextmanager
def cluster(directory: str, program: Path = compare.MILLRACE) -> Iterator[list[Broker]]:
    """Three brokers that are also controllers."""
    brokers = [Broker(Path(directory), node, program) for node in range(BROKERS)]
    with contextlib.ExitStack() as stack:
        for broker in brokers:
            broker.overrides = {
                "process.roles": "broker,controller",
                "node.id": broker.node,
                "controller.quorum.voters": ",".join(f"{voter.node}@127.0.0.1:{voter.controller_port}" for voter in brokers),
                "listeners": f"PLAINTEXT://{broker.bootstrap},CONTROLLER://127.0.0.1:{broker.controller_port}",
                "controller.listener.names": "CONTROLLER",
                "min.insync.replicas": 2,
                "http.listen": f"127.0.0.1:{broker.http_port}",
            }
            stack.callback(broker.launch().close)
        for broker in brokers:
            broker.wait_for("it was ready", lambda it: it.get("/readyz") == b"ok\n")
        yield brokers


def create_topics(broker: Broker, names: list[bytes]) -> None:
    for chunk in chunks(names, max(len(names) // CREATE_REQUESTS, 1)):
        topics = array(wire.text(name) + struct.pack(">ihii", PARTITIONS, BROKERS, 0, 0) for name in chunk)
        response = broker.ask(CREATE_TOPICS, 2, topics + struct.pack(">ib", DEADLINE_S * 1000, 0))
        response.take(">i")
        for _ in response.elements():
            name, (error,), message = response.text(), response.take(">h"), response.text()
            # A broker repeats the request if the controller changes. `wait_in_sync` counts the partitions.
            if error not in (0, TOPIC_ALREADY_EXISTS):
                raise SystemExit(f"cannot create {name.decode()}: error {error}, {message.decode()}")


def in_sync_leaderships(broker: Broker) -> list[Leaderships]:
    """The partitions whose replicas are all in sync, by leader."""
    response = broker.ask(METADATA, 0, array([]))
    for _ in response.elements():
        _node, _host, _port = response.take(">i"), response.text(), response.take(">i")
    led: list[Leaderships] = [{} for _ in range(BROKERS)]
    for _ in response.elements():
        _error, name = response.take(">h"), response.text()
        for _ in response.elements():
            (_, index, leader), replicas, in_sync = response.take(">hii"), response.numbers(), response.numbers()
            if leader >= 0 and len(replicas) == len(in_sync):
                led[leader].setdefault(name, []).append(index)
    return led


def wait_in_sync(brokers: list[Broker], replicas: int) -> None:
    def is_in_sync(broker: Broker) -> bool:
        return sum(len(indexes) for led in in_sync_leaderships(broker) for indexes in led.values()) == replicas

    for broker in brokers:
        broker.wait_for(f"{replicas:,} replicas were in sync", is_in_sync)


def partitions_of(led: Leaderships, names: Iterable[bytes], fields: bytes) -> bytes:
    """An array of topics with their partitions, each of which has the same `fields` after its number."""
    return array(wire.text(name) + array(struct.pack(">i", index) + fields for index in led[name]) for name in names)


def produce(broker: Broker, led: Leaderships, names: list[bytes]) -> None:
    """Appends a record with acks=all to each partition of these topics that the broker leads."""
    batch = struct.pack(">i", len(wire.BATCH)) + wire.BATCH
    for chunk in chunks([name for name in names if name in led], PRODUCED_TOPICS):
        request = struct.pack(">hhi", -1, -1, DEADLINE_S * 1000) + partitions_of(led, chunk, batch)
        response = broker.ask(PRODUCE, 3, request)
        for _ in response.elements():
            name = response.text()
            for index, error, _offset, _time in [response.take(">ihqq") for _ in response.elements()]:
                if error:
                    raise SystemExit(f"cannot produce to {name.decode()}-{index}: error {error}")


def poll(broker: Broker, led: Leaderships, names: list[bytes]) -> None:
    """The requests of the operator, and a scrape."""
    broker.ask(METADATA, 1, ALL)
    broker.ask(METADATA, 1, array(map(wire.text, names)))
    broker.ask(LIST_OFFSETS, 1, ALL + partitions_of(led, led, struct.pack(">q", -1)))
    broker.ask(DESCRIBE_LOG_DIRS, 1, ALL)
    broker.ask(DESCRIBE_CONFIGS, 1, array(b"\2" + wire.text(name) + ALL for name in names[:DESCRIBED_TOPICS]) + b"\0")
    broker.get("/metrics")


def grow(brokers: list[Broker], before: int, replicas: int) -> None:
    """Adds topics with a record in each partition until each broker has `replicas`, and polls the brokers."""
    names = [f"t-{number:04}".encode() for number in range(replicas // PARTITIONS)]
    new = names[before // PARTITIONS :]
    create_topics(brokers[0], new)
    wait_in_sync(brokers, replicas)
    leaderships = in_sync_leaderships(brokers[0])
    for broker in brokers:
        produce(broker, leaderships[broker.node], new)
    for _ in range(POLLS):
        for broker in brokers:
            poll(broker, leaderships[broker.node], names)
        time.sleep(POLL_INTERVAL_S)
    wait_in_sync(brokers, replicas)


def replica_count(text: str) -> int:
    if not text.isdecimal() or int(text) == 0 or int(text) % PARTITIONS:
        raise argparse.ArgumentTypeError(f"{text} is not a positive multiple of {PARTITIONS}")
    return int(text)


def evict(program: Path) -> None:
    """Linux maps cached pages in large pieces, so the resident code would depend on how the linker or `cp` wrote the file."""
    with program.open("rb") as file:
        os.fsync(file)
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    counts = [TARGET_REPLICAS, 30_000, 100_000]
    parser.add_argument("--replicas", type=replica_count, nargs="+", default=counts, help="replicas of each broker")
    arguments = parser.parse_args()
    evict(compare.MILLRACE)
    # A disk needs a quarter of an hour to create and delete a million files. Their pages do not count as resident memory.
    with tempfile.TemporaryDirectory(dir="/dev/shm") as directory, cluster(directory) as brokers:

        def largest(field: str) -> float:
            return max(broker.status_mib(field) for broker in brokers)

        empty, before, is_missed = largest("VmRSS"), 0, False
        print(compare.note("one run"), end="\n\n")
        print("| replicas of each broker | highest resident memory | settled | settled, for each replica |")
        print(f"|---|---|---|---|\n| 0 | {largest('VmHWM'):.0f} MiB | {empty:.0f} MiB | |", flush=True)
        for replicas in sorted(set(arguments.replicas)):
            grow(brokers, before, replicas)
            highest, settled, before = largest("VmHWM"), largest("VmRSS"), replicas
            each = (settled - empty) * 2**20 / replicas
            print(f"| {replicas:,} | {highest:.0f} MiB | {settled:.0f} MiB | {each:,.0f} bytes |", flush=True)
            is_missed |= replicas <= TARGET_REPLICAS and settled > TARGET_MIB
    if is_missed:
        raise SystemExit(f"a broker with up to {TARGET_REPLICAS:,} replicas settles above {TARGET_MIB} MiB")


if __name__ == "__main__":
    main()
