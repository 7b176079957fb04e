"""Sends the same generated batches to Kafka and to Millrace, and compares the responses and the stored batches.

Arguments: SEED KAFKA_PORT KAFKA_DATA MILLRACE_PORT MILLRACE_DATA TOPIC... Prints the counts of the results as JSON.
"""

import gzip
import itertools
import json
import random
import socket
import struct
import sys
import time
import zlib
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

import lz4.frame
import snappy
import zstandard
from kafka.codec import snappy_decode, snappy_encode
from kafka.record.util import calc_crc32c

UNKNOWN_SERVER_ERROR, INVALID_RECORD = -1, 87
DAY_MS = 86_400_000
NOW_MS = int(time.time() * 1000)
# Sorted by id.
DECODERS: dict[str, Callable[[bytes], bytes]] = {
    "none": bytes,
    "gzip": gzip.decompress,
    "snappy": snappy_decode,
    "lz4": lz4.frame.decompress,
    "zstd": lambda data: zstandard.ZstdDecompressor().stream_reader(data, read_across_frames=True).read(),
}

OFFSETS = ["equal offsets", "reversed offsets", "offset outside the batch"]
AS_IN_KAFKA = [
    *["nothing"] * 4,
    *OFFSETS,
    *["large records", "no key", "no timestamp", "old timestamp", "future timestamp", "low maximum", "high maximum", "append time"],
    *["missing record", "extra record", "cut record", "byte after the records", "padded varint", "overlong varint", "version 0"],
    *["negative header count", "null header key", "no data", "other codec", "linked blocks", "large window"],
    "match before the start",
]
# Kafka stores some of these, although not all consumers can read them.
UNREADABLE = ["short length", "long length", "negative value length", "cut data", "byte after the data", "two streams", "content checksum"]
# These can cause any of the others.
RANDOM = ["bit in the records", "bit in the data"] * 4
ONLY_WITH = {
    "linked blocks": ["lz4"],
    "content checksum": ["lz4"],
    "match before the start": ["gzip"],
    "version 0": ["snappy"],
    "large window": ["zstd"],
    "two streams": ["gzip", "snappy", "lz4"],
}

generator = random.Random(int(sys.argv[1]))


def coin() -> bool:
    return generator.random() < 0.5


def varint(number: int, size: int = 1) -> bytes:
    """A varint of at least `size` bytes."""
    zigzag = (number << 1) ^ (number >> 63)
    groups = [zigzag >> shift & 0x7F for shift in range(0, max(zigzag.bit_length(), 7 * size), 7)]
    return bytes([*(group | 0x80 for group in groups[:-1]), groups[-1]])


def field(content: bytes | None) -> bytes:
    return varint(-1) if content is None else varint(len(content)) + content


def content() -> bytes | None:
    return generator.choice([None, b"", generator.randbytes(generator.randrange(200)), "größe 大小 ".encode() * generator.randrange(30)])


def flip(data: bytes) -> bytes:
    at = generator.randrange(len(data))
    return data[:at] + bytes([data[at] ^ 1 << generator.randrange(8)]) + data[at + 1 :]


def records(fault: str, timestamp_delta: int, offset_deltas: list[int]) -> list[bytes]:
    """One record with each of the offsets."""
    key = field(None if fault == "no key" else content() or b"")
    value = {"negative value length": varint(-2), "large records": field(generator.randbytes(99) * 1500)}.get(fault, field(content()))
    if fault == "match before the start":
        value = field(bytes(100))
    pairs = [field(generator.choice(["", "trace", "größe"]).encode()) + field(content()) for _ in range(generator.randrange(3))]
    wrong_headers = {"negative header count": varint(-1), "null header key": varint(1) + field(None) + field(b"v")}
    headers = wrong_headers.get(fault, varint(len(pairs)) + b"".join(pairs))

    size = {"padded varint": 5, "overlong varint": 6}.get(fault, 1)
    bodies = [b"\0" + varint(timestamp_delta) + varint(delta, size) + key + value + headers for delta in offset_deltas]
    return [varint(len(body) + {"short length": -1, "long length": 1}.get(fault, 0)) + body for body in bodies]


def compress_lz4(fault: str, data: bytes) -> bytes:
    compressor = lz4.frame.LZ4FrameCompressor(
        block_size=generator.randrange(4, 8),
        block_linked=fault == "linked blocks",
        block_checksum=coin(),
        content_checksum=fault == "content checksum" or coin(),
        auto_flush=True,
    )
    start = compressor.begin(generator.choice([0, len(data)]))
    frame = start + b"".join(map(compressor.compress, halves(data))) + compressor.flush()
    return frame[:-4] + flip(frame[-4:]) if fault == "content checksum" else frame


def compress_zstd(fault: str, data: bytes) -> bytes:
    compressor = zstandard.ZstdCompressor(write_checksum=coin())
    if fault != "large window" and coin():
        return b"".join(map(compressor.compress, generator.choice([[data], halves(data)])))
    stream = compressor.compressobj()
    frame = stream.compress(data) + stream.flush()
    # Java's consumer allows 128 MiB, and not 256.
    return frame[:5] + generator.choice([b"\x88", b"\x90"]) + frame[6:] if fault == "large window" else frame


def halves(data: bytes) -> list[bytes]:
    at = generator.randrange(1, max(len(data), 2))
    return [data[:at], data[at:]]


def compress(codec: str, fault: str, data: bytes) -> bytes:
    """Uses the options of the codec at random."""
    if fault == "version 0":
        return b"\x82SNAPPY\0" + bytes(8) + snappy_encode(data)[16:]
    if fault == "match before the start":
        # A decoder whose window starts with zeros would find the right records and checksum.
        stream = zlib.compressobj(wbits=-15, zdict=bytes(300))
        whole = gzip.compress(data, mtime=0)
        return whole[:10] + stream.compress(data) + stream.flush() + whole[-8:]
    if codec == "snappy":
        return snappy.compress(data) if coin() else snappy_encode(data, xerial_blocksize=generator.choice([7, 100, 32768]))
    if codec in ["lz4", "zstd"]:
        return (compress_lz4 if codec == "lz4" else compress_zstd)(fault, data)
    return gzip.compress(data, generator.randrange(10), mtime=0) if codec == "gzip" else data


def generate(codec: str, fault: str) -> tuple[bytes, bytes]:
    """A batch with a right checksum, and its records with consecutive offsets."""
    count = generator.randrange(2, 7)
    victim = generator.randrange(count)
    times = [NOW_MS - generator.randrange(100_000) for _ in range(count)]
    times[victim] = {"no timestamp": -1, "old timestamp": NOW_MS - 10 * DAY_MS, "future timestamp": NOW_MS + DAY_MS}.get(fault, NOW_MS)
    offsets = {"equal offsets": [0] * count, "reversed offsets": [*reversed(range(count))]}.get(fault, [*range(count)])
    if fault == "offset outside the batch":
        offsets[victim] = generator.choice([-1, count, 2**31 - 1])
    both = [records(fault if at == victim else "nothing", times[at] - times[0], [offsets[at], at]) for at in range(count)]
    plain, renumbered = map(b"".join, zip(*both, strict=True))

    plain = {"cut record": plain[:-1], "byte after the records": plain + b"\0", "bit in the records": flip(plain)}.get(fault, plain)
    data = b"".join(compress(codec, fault, part) for part in (halves(plain) if fault == "two streams" else [plain]))
    cut = data[: -generator.randrange(1, 9)]
    data = {"no data": b"", "cut data": cut, "byte after the data": data + b"\0", "bit in the data": flip(data)}.get(fault, data)

    codec_id = ([*DECODERS].index(codec) + (generator.randrange(1, 5) if fault == "other codec" else 0)) % 5
    attributes = codec_id | (8 if fault == "append time" else 0)
    maximum = {"low maximum": min(times), "high maximum": NOW_MS + DAY_MS}.get(fault, NOW_MS)
    count += {"missing record": 1, "extra record": -1}.get(fault, 0)
    checked = struct.pack(">hiqqqhii", attributes, count - 1, times[0], maximum, -1, -1, -1, count) + data
    return struct.pack(">qiibI", 0, len(checked) + 9, -1, 2, calc_crc32c(checked)) + checked, renumbered


@dataclass
class Result:
    code: int
    rejected_indexes: tuple[int, ...] = ()
    # Attributes, last offset delta, base timestamp and largest timestamp of the stored batch.
    header: tuple[int, ...] = ()
    records: bytes = b""


class Partition:
    """The only partition of a new topic."""

    def __init__(self, port: str, data: str, topic: str) -> None:
        self.connection = socket.create_connection(("127.0.0.1", int(port)), timeout=60).makefile("rwb")
        self.topic = topic.encode()
        self.segment = Path(data, f"{topic}-0", f"{0:020}.log")
        self.position = 0

    def produce(self, batch: bytes) -> Result:
        """Uses version 8, the first that lists the rejected records."""
        request = struct.pack(">hhihhhiih", 0, 8, 0, -1, -1, 1, 30_000, 1, len(self.topic)) + self.topic
        request += struct.pack(">iii", 1, 0, len(batch)) + batch
        self.connection.write(struct.pack(">i", len(request)) + request)
        self.connection.flush()

        response = self.connection.read(int.from_bytes(self.connection.read(4), "big"))[18 + len(self.topic) :]
        code, _offset, append_time_ms, _start, error_count = struct.unpack_from(">hqqqi", response)
        indexes, at = [], 30
        for _ in range(error_count):
            index, length = struct.unpack_from(">ih", response, at)
            indexes.append(index)
            at += 6 + max(length, 0)
        return Result(code, tuple(indexes)) if code else self.read_stored(append_time_ms)

    def read_stored(self, append_time_ms: int) -> Result:
        with self.segment.open("rb") as file:
            file.seek(self.position + 8)
            batch = file.read(int.from_bytes(file.read(4), "big"))
            self.position = file.tell()
        *header, maximum = struct.unpack_from(">hiqq", batch, 9)
        # The brokers append at different times.
        return Result(0, (), (*header, maximum - max(append_time_ms, 0)), batch[49:])


def compare(fault: str, sent: bytes, renumbered: bytes, kafka: Result, millrace: Result) -> str:
    """The kind of result, which is `wrong` if Millrace should have done something else."""
    if fault in UNREADABLE or (fault in RANDOM and millrace.code):
        is_right = millrace.code == INVALID_RECORD or (fault in RANDOM and millrace.code == kafka.code)
        return ("refused" if kafka.code else "stricter") if is_right else "wrong"
    if kafka.code or millrace.code:
        # Kafka has no code for the exceptions of codecs. For a wrong timestamp type, it lists all records instead of the first.
        code = INVALID_RECORD if kafka.code == UNKNOWN_SERVER_ERROR else kafka.code
        indexes = kafka.rejected_indexes[:1] if fault == "append time" else kafka.rejected_indexes
        return "refused" if millrace == Result(code, indexes) else "wrong"
    if kafka.header != millrace.header:
        return "wrong"

    decode = [*DECODERS.values()][kafka.header[0] & 7]
    expected = [renumbered] if fault in OFFSETS else [decode(kafka.records)]
    if fault in RANDOM:
        # If Kafka changes the codec, it replaces invalid UTF-8 in the keys of headers. Millrace keeps the bytes.
        expected += [renumbered, [*DECODERS.values()][sent[22] & 7](sent[61:])]
    return "stored" if decode(millrace.records) in expected else "wrong"


def main() -> None:
    counts: Counter[str] = Counter()
    differences = []
    for topic in sys.argv[6:]:
        partitions = [Partition(sys.argv[at], sys.argv[at + 1], topic) for at in [2, 4]]
        for codec, fault in itertools.product(DECODERS, AS_IN_KAFKA + UNREADABLE + RANDOM):
            if codec not in ONLY_WITH.get(fault, DECODERS):
                continue
            batch, renumbered = generate(codec, fault)
            kafka, millrace = (partition.produce(batch) for partition in partitions)
            kind = compare(fault, batch, renumbered, kafka, millrace)
            counts[kind] += 1
            counts["records"] += millrace.header[1] + 1 if millrace.header else 0
            if kind == "wrong":
                differences.append(f"{topic}, {codec}, {fault}: Kafka {kafka!s:.110}, Millrace {millrace!s:.110}")

    assert not differences, "\n".join([str(counts), *differences[:30]])
    print(json.dumps(counts))


main()
