"""Sends the requests of a mirror's process, including those that the real one never sends."""

import json
import socket
import struct
import time
from typing import NamedTuple

from durability.test_batches import crc32c

TRANSACTIONAL = 0x10
CONTROL = 0x20


class Answer(NamedTuple):
    code: int
    end: int = -1


def varint(number: int) -> bytes:
    return bytes([number]) if number < 0x80 else bytes([number & 0x7F | 0x80]) + varint(number >> 7)


def string(text: str | None) -> bytes:
    return struct.pack(">h", -1) if text is None else struct.pack(">h", len(text.encode())) + text.encode()


def batch(base: int, *values: bytes, gap: int = 0, key: bytes = b"k", producer: int = -1, attributes: int = 0) -> bytes:
    """A batch of the leader epoch 57, whose first `gap` offsets have no records."""
    records = b""
    for delta, value in enumerate(values, gap):
        record = b"\0\0" + varint(2 * delta) + varint(2 * len(key)) + key + varint(2 * len(value)) + value + b"\0"
        records += varint(2 * len(record)) + record

    now_ms = int(time.time() * 1000)
    epoch = min(producer, 0)
    sequence = -1 if attributes & CONTROL else epoch
    body = struct.pack(">hiqqqhii", attributes, gap + len(values) - 1, now_ms, now_ms, producer, epoch, sequence, len(values)) + records
    return struct.pack(">qiibI", base, len(body) + 9, 57, 2, crc32c(body)) + body


def marker(base: int, producer: int, commits: bool, gap: int = 0) -> bytes:
    return batch(base, struct.pack(">hi", 0, 9), gap=gap, key=struct.pack(">hh", 0, commits), producer=producer, attributes=TRANSACTIONAL | CONTROL)


def copies(end: int, batches: bytes = b"", behind_ms: int = 0, operation: int = 0) -> bytes:
    return struct.pack(">qiicqq", end, 21 + len(batches), operation, b"M", 0, behind_ms) + batches


SEAL = copies(0, operation=1)


def state(revision: int = 1, phase: str = "copying", **fields: object) -> str:
    return json.dumps({"revision": revision, "phase": phase, "source_cluster_id": "c", "source_topic_id": "t", "partitions": 1, **fields})


class Topic:
    """Requests for one topic to one broker. Each has its own connection, and returns an error code."""

    def __init__(self, port: int, name: str) -> None:
        self.port = port
        self.name = name
        self.id = b""

    def call(self, key: int, version: int, body: bytes) -> bytes:
        request = struct.pack(">hhih", key, version, 0, -1) + body
        with socket.create_connection(("127.0.0.1", self.port), timeout=30) as connection, connection.makefile("rb") as stream:
            connection.sendall(struct.pack(">i", len(request)) + request)
            return stream.read(int.from_bytes(stream.read(4)))[4:]

    def find_id(self) -> bytes:
        name = varint(len(self.name) + 1) + self.name.encode()
        return self.call(3, 12, b"\0\2" + bytes(16) + name + bytes(4)).partition(name)[2][:16]

    def create(self, configs: dict[str, str] | None = None, partitions: int = 1) -> int:
        configs = {"mirror.source": "old", "mirror.state": state(partitions=partitions), **(configs or {})}
        entries = b"".join(string(key) + string(value) for key, value in configs.items())
        topic = string(self.name) + struct.pack(">ihii", partitions, -1, 0, len(configs)) + entries
        response = self.call(19, 4, struct.pack(">i", 1) + topic + struct.pack(">i?", 20_000, False))
        return int.from_bytes(response[10 + len(self.name) :][:2])

    def alter(self, configs: dict[str, str | None], replaces_all: bool = False) -> int:
        entries = b"".join(string(key) + (b"" if replaces_all else bytes([value is None])) + string(value) for key, value in configs.items())
        body = struct.pack(">ib", 1, 2) + string(self.name) + struct.pack(">i", len(configs)) + entries + b"\0"
        return int.from_bytes(self.call(33 if replaces_all else 44, 0, body)[8:10])

    def store(self, revision: int, phase: str, **fields: object) -> int:
        return self.alter({"mirror.state": state(revision, phase, **fields)})

    def grow(self, count: int) -> int:
        response = self.call(37, 0, struct.pack(">i", 1) + string(self.name) + struct.pack(">iii?", count, -1, 20_000, False))
        return int.from_bytes(response[10 + len(self.name) :][:2])

    def trim(self, offset: int) -> int:
        return int.from_bytes(self.call(21, 0, struct.pack(">i", 1) + string(self.name) + struct.pack(">iiqi", 1, 0, offset, 20_000))[-2:])

    def produce(self, records: bytes, partition: int = 0, acks: int = -1, timeout_ms: int = 10_000) -> Answer:
        self.id = self.id or self.find_id()
        head = b"\0\0" + struct.pack(">hi", acks, timeout_ms) + b"\2" + self.id + b"\2" + struct.pack(">i", partition)
        return Answer(*struct.unpack_from(">hq", self.call(0, 13, head + varint(len(records) + 1) + records + bytes(3)), 23))

    def append(self, end: int, *batches: bytes) -> Answer:
        return self.produce(copies(end, b"".join(batches)))

    def abort(self, producer: int) -> int:
        topic = b"\2" + varint(len(self.name) + 1) + self.name.encode() + b"\2" + bytes(5)
        response = self.call(27, 1, b"\0\2" + struct.pack(">qh?", producer, 0, False) + topic + struct.pack(">i", 99) + bytes(2))
        return int.from_bytes(response[-6:-4])

    def promote(self, revision: int = 2) -> int:
        """Returns the final end."""
        assert self.store(revision, "sealed") == 0
        sealed = self.produce(SEAL)
        assert (sealed.code, self.store(revision + 1, "promoted")) == (0, 0)
        return sealed.end
