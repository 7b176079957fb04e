"""Runs the services of application.py, and compares what they have written and read."""

import json
from functools import cached_property
from itertools import zip_longest
from pathlib import Path
from typing import NamedTuple

from harness.paths import TESTS, python_of, require
from harness.process import Process

PARTITIONS = 3


class Entry(NamedTuple):
    topic: str
    partition: int
    # A producer does not always learn the offset of a record that it has sent again.
    offset: int | None
    key: str
    text: str | None


class Ledger:
    def __init__(self, directory: Path) -> None:
        require("schema-registry")
        self.directory = directory
        self.running: dict[str, Process] = {}
        self.files: dict[str, list[Path]] = {}

    def start(self, service: str, bootstrap: str, *arguments: object) -> None:
        files = self.files.setdefault(service, [])
        files.append(self.directory / f"{service}-{len(files)}.jsonl")
        argv = [python_of("schema-registry"), "-m", "mirror.application", *arguments]
        with files[-1].open("wb") as output:
            self.running[service] = Process(argv, files[-1].with_suffix(".log"), {"KAFKA_BOOTSTRAP_SERVERS": bootstrap}, TESTS / "python", stdout=output)

    def stop(self, *services: str) -> None:
        for service in services:
            assert self.running[service].terminate(90) == 0, self.running[service].log_tail()
            del self.running[service]

    def close(self) -> None:
        for process in self.running.values():
            process.kill()

    def runs(self, service: str) -> list[list[Entry]]:
        """The entries of each process that the service has had."""
        return [[Entry(*json.loads(line)) for line in file.read_text().split("\n")[:-1]] for file in self.files[service]]

    @cached_property
    def acknowledged(self) -> list[Entry]:
        assert "shop" not in self.running
        return [entry for run in self.runs("shop") for entry in run]

    def written(self, topic: str) -> list[list[Entry]]:
        """The acknowledged records of each partition. Each order must lead to one invoice."""
        if topic == "invoices":
            return [[order._replace(topic=topic, offset=None) for order in orders] for orders in self.written("orders")]
        return by_partition([entry for entry in self.acknowledged if entry.topic == topic])

    def processed(self, group: str) -> list[list[Entry]]:
        """A process can get a record again after it has lost its coordinator. A repetition in its successor stays in the result."""
        return by_partition([entry for run in self.runs(group) for entry in dict.fromkeys(run)])


def by_partition(entries: list[Entry]) -> list[list[Entry]]:
    return [[entry for entry in entries if entry.partition == partition] for partition in range(PARTITIONS)]


def is_same(written: Entry, read: Entry) -> bool:
    return written in (read, read._replace(offset=None))


def check_complete(group: str, written: list[Entry], processed: list[Entry]) -> None:
    """Each record of a partition arrives once, in order, and at its offset."""
    for expected, found in zip_longest(written, processed):
        assert expected and found and is_same(expected, found), f"{group} has read {found} in place of {expected}"


def check_compacted(group: str, written: list[Entry], processed: list[Entry]) -> None:
    """The same, except that a record can be missing if its key has a later one."""
    positions = [entry.offset for entry in processed]
    assert positions == sorted(set(positions)), f"{group} has repeated or reordered records"
    for found in processed:
        assert is_same(written[found.offset], found), f"{group} has read {found} in place of {written[found.offset]}"
    assert {entry.key: entry.text for entry in processed} == {entry.key: entry.text for entry in written}, group
