"""Minimal Kafka requests for the benchmarks, which need no client and no JVM."""

import struct

TOPIC = b"first"
# A record batch with the value "hi" and timestamp 0.
BATCH = bytes.fromhex(
    "00000000000000000000003affffffff02acc6b06600000000000000000000000000000000000000000000"
    "ffffffffffffffffffffffffffff00000001100000000104686900"
)


def ask(connection, api, version, body):
    """Sends a request; returns the response body."""
    header = struct.pack(">hhih", api, version, 1, -1)
    connection.sendall(struct.pack(">i", len(header) + len(body)) + header + body)
    length = struct.unpack(">i", receive(connection, 4))[0]
    return receive(connection, length)[4:]


def receive(connection, count):
    data = bytearray()
    while len(data) < count:
        piece = connection.recv(count - len(data))
        if not piece:
            raise ConnectionError("closed in the middle of an answer")
        data += piece
    return bytes(data)


def text(value):
    return struct.pack(">h", len(value)) + value


def answers(connection):
    """Whether a Metadata response lists the broker."""
    return struct.unpack_from(">i", ask(connection, 3, 1, struct.pack(">i", 0)))[0] > 0


def produces(connection):
    """Whether a topic was created automatically and accepts a record with acks=all."""
    ask(connection, 3, 4, struct.pack(">i", 1) + text(TOPIC) + b"\1")
    partition = struct.pack(">ii", 0, len(BATCH)) + BATCH
    body = struct.pack(">hhi", -1, -1, 10_000) + struct.pack(">i", 1) + text(TOPIC) + struct.pack(">i", 1) + partition
    answer = ask(connection, 0, 3, body)
    # One topic, its name, one partition, its index, and the error code.
    return struct.unpack_from(">h", answer, 4 + 2 + len(TOPIC) + 4 + 4)[0] == 0


def partitions(connection, topic):
    """The partitions of `topic`: leader (-1 if there is none), replicas and in-sync replicas of each."""
    answer = ask(connection, 3, 1, struct.pack(">i", 1) + text(topic.encode()))
    at = 0

    def take(form):
        nonlocal at
        value = struct.unpack_from(form, answer, at)[0]
        at += struct.calcsize(form)
        return value

    def skip_text():
        nonlocal at
        length = take(">h")
        at += max(length, 0)

    for _ in range(take(">i")):
        take(">i")
        skip_text()
        take(">i")
        skip_text()
    take(">i")
    assert take(">i") == 1, "one topic"
    take(">h")
    skip_text()
    take(">b")
    found = []
    for _ in range(take(">i")):
        error, _index, leader = take(">h"), take(">i"), take(">i")
        replicas, in_sync = ([take(">i") for _ in range(take(">i"))] for _ in range(2))
        found.append((leader if error == 0 else -1, replicas, in_sync))
    return found


def led_partitions(connection, topic):
    """The number of partitions of `topic` that have a leader."""
    return sum(leader >= 0 for leader, _, _ in partitions(connection, topic))


def ends(connection, topic, partitions):
    """The high watermarks; -1 for a partition that this broker does not lead yet."""
    head = struct.pack(">i", 1) + text(topic.encode()) + struct.pack(">i", partitions)
    wanted = b"".join(struct.pack(">iq", partition, -1) for partition in range(partitions))
    answer = ask(connection, 2, 1, struct.pack(">i", -1) + head + wanted)
    return [-1 if error else offset for _, error, _, offset in sorted(struct.iter_unpack(">ihqq", answer[len(head) :]))]


def commits(connection):
    """Whether this broker accepts a commit of a group without members, for the topic of `produces`."""
    partition = struct.pack(">iq", 0, 1) + text(b"")
    body = text(b"probe") + struct.pack(">i", -1) + text(b"") + struct.pack(">qi", -1, 1) + text(TOPIC) + struct.pack(">i", 1) + partition
    return ask(connection, 8, 2, body)[-2:] == b"\0\0"
