"""Members of a KIP-848 group that only send ConsumerGroupHeartbeat v1, so that one process can be thousands of them."""

import io
import socket
import struct
import uuid

import wire

# COORDINATOR_LOAD_IN_PROGRESS, COORDINATOR_NOT_AVAILABLE, NOT_COORDINATOR
RETRIABLE = (14, 15, 16)
NULL = NO_TAGS = b"\0"


def length(count: int) -> bytes:
    """The length of a compact string or array."""
    count += 1
    encoded = bytearray()
    while count >= 0x80:
        encoded.append(count & 0x7F | 0x80)
        count >>= 7
    return bytes([*encoded, count])


def text(value: str) -> bytes:
    return length(len(value)) + value.encode()


def read_length(answer: io.BytesIO) -> int:
    """The length of a compact string or array, and 0 for null."""
    value = shift = 0
    while (byte := answer.read(1)[0]) >= 0x80:
        value |= (byte & 0x7F) << shift
        shift += 7
    return max((value | byte << shift) - 1, 0)


class Member:
    """A member of the group `members`, which subscribes to one topic. It accepts each assignment at once."""

    def __init__(self, connection: socket.socket, topic: str) -> None:
        self.connection, self.topic, self.id = connection, topic, uuid.uuid4().hex
        self.epoch, self.topic_id = 0, b""
        self.partitions: set[int] = set()

    def heartbeat(self) -> None:
        owned = length(0)
        if self.partitions:
            partitions = struct.pack(f">{len(self.partitions)}i", *self.partitions)
            owned = length(1) + self.topic_id + length(len(self.partitions)) + partitions + NO_TAGS
        # The rebalance timeout and the topics are sent only to join.
        joining = struct.pack(">i", 300_000) + length(1) + text(self.topic) if self.epoch == 0 else struct.pack(">i", -1) + NULL
        member = text("members") + text(self.id) + struct.pack(">i", self.epoch) + NULL + NULL
        answer = io.BytesIO(wire.ask(self.connection, 68, 1, NO_TAGS + member + joining + NULL + NULL + owned + NO_TAGS))
        (error,) = struct.unpack(">5xh", answer.read(7))
        message = answer.read(read_length(answer))
        if error in RETRIABLE:
            return
        if error:
            raise SystemExit(f"a heartbeat has failed with error {error}: {message.decode()}")
        answer.read(read_length(answer))
        self.epoch, has_assignment = struct.unpack(">i4xb", answer.read(9))
        if has_assignment == 1:
            self.partitions = set()
            if read_length(answer):
                self.topic_id = answer.read(16)
                count = read_length(answer)
                self.partitions = set(struct.unpack(f">{count}i", answer.read(4 * count)))
