"""Finds the compressed blocks of the batches that a broker has stored last, for the bare loop."""

import os
import struct
from collections.abc import Iterator
from pathlib import Path

# Sorted by id.
CODECS = ["none", "gzip", "snappy", "lz4", "zstd"]
# The length and the attributes of a batch. The length does not count the first 12 bytes.
HEADER = struct.Struct(">8xi9xh38x")
BATCHES_PER_PARTITION = 8
LZ4_UNCOMPRESSED = 2**31


def last_batches(segment: Path, codec: str) -> list[bytes]:
    """The bytes after their headers."""
    places, at = [], 0
    with segment.open("rb") as file:
        # An active segment can end with zeros.
        while len(header := os.pread(file.fileno(), HEADER.size, at)) == HEADER.size and any(header):
            length, attributes = HEADER.unpack(header)
            if CODECS[attributes & 7] == codec:
                places.append((12 + length - HEADER.size, at + HEADER.size))
            at += 12 + length
        return [os.pread(file.fileno(), *place) for place in places[-BATCHES_PER_PARTITION:]]


def split(data: bytes, codec: str) -> Iterator[bytes]:
    """Removes the framing that Java's producer writes for lz4 and snappy."""
    if codec in ["gzip", "zstd"]:
        yield data
        return

    at, form = (7, "<I") if codec == "lz4" else (16, ">I")
    while at < len(data):
        (length,) = struct.unpack_from(form, data, at)
        if 0 < length < LZ4_UNCOMPRESSED:
            yield data[at + 4 : at + 4 + length]
        at += 4 + length % LZ4_UNCOMPRESSED


def blocks(data_directory: Path, topic: str, codec: str) -> list[bytes]:
    segments = [max(partition.glob("*.log")) for partition in data_directory.glob(f"{topic}-*")]
    found = [block for segment in segments for batch in last_batches(segment, codec) for block in split(batch, codec)]
    if not found:
        raise SystemExit(f"the topic {topic} has no batches with {codec}")
    return found
