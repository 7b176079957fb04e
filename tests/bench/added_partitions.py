#!/usr/bin/env python3
"""Measures the CPU time in which a broker grows a topic with 1,000 consumer groups, and tells each group where to start."""

import socket
import struct

import compare
import report
import scrape
import wire
from scrape import array, name

GROUPS, BEFORE, AFTER = 1000, 4, 16
CPU_MS_MAX = 1000
OFFSET_FETCH, JOIN_GROUP, SYNC_GROUP, CREATE_PARTITIONS = 9, 11, 14, 37
TOPIC, NO_ERROR = name("topic", 0), b"\0\0"


def join(connection: socket.socket, group: int) -> bool:
    """Adds a member that subscribes to the topic. Returns whether the coordinator was ready."""
    wire.ask(connection, scrape.FIND_COORDINATOR, 0, name("group", group))
    subscription = struct.pack(">h", 0) + array([TOPIC]) + struct.pack(">i", -1)
    protocol = wire.text(b"range")
    protocols = wire.text(b"consumer") + array([protocol + struct.pack(">i", len(subscription)) + subscription])
    answer = wire.ask(connection, JOIN_GROUP, 0, name("group", group) + struct.pack(">ih", 600_000, 0) + protocols)
    if answer[:2] != NO_ERROR:
        return False
    generation, rest = answer[2:6], answer[6 + len(protocol) :]
    leader = rest[: 2 + int.from_bytes(rest[:2], "big")]
    return wire.ask(connection, SYNC_GROUP, 0, name("group", group) + generation + leader + array([]))[:2] == NO_ERROR


def grow(connection: socket.socket) -> None:
    wire.ask(connection, CREATE_PARTITIONS, 0, array([TOPIC + struct.pack(">ii", AFTER, -1)]) + struct.pack(">ib", 60_000, 0))
    added = range(BEFORE, AFTER)
    request = array([TOPIC + array(struct.pack(">i", partition) for partition in added)])
    starts = array([TOPIC + array(struct.pack(">iqhh", partition, 0, 0, 0) for partition in added)])
    for group in range(GROUPS):
        if wire.ask(connection, OFFSET_FETCH, 1, name("group", group) + request) != starts:
            raise SystemExit(f"group-{group} does not start at the first record of the added partitions")


def main() -> None:
    with scrape.running_broker() as (broker, _), socket.create_connection(broker.address, timeout=120) as connection:
        compare.create(broker, "topic-0", BEFORE)
        for group in range(GROUPS):
            broker.wait_until(lambda other, group=group: join(other, group))
        before_us = broker.cpu_us()
        grow(connection)
        cpu_ms = (broker.cpu_us() - before_us) / 1000
    header = [f"a topic with {GROUPS:,} groups grows from {BEFORE} to {AFTER} partitions", "Millrace", "limit"]
    print(compare.note("one run"), end="\n\n")
    print(report.table([header, ["CPU time, with an OffsetFetch of each group", f"{cpu_ms:.0f} ms", f"{CPU_MS_MAX:,} ms"]]))
    if cpu_ms > CPU_MS_MAX:
        raise SystemExit("the growth costs too much")


if __name__ == "__main__":
    main()
