#!/usr/bin/env python3
"""Measures what the verdicts on 10,000 groups of 12 partitions add to a broker that has none.

Both brokers run at the same time and take turns with the same requests, so that changes of the machine's speed affect both.
Each group has a member and commits every 15 seconds, and a tenth of them fall behind. Each scrape would judge all groups once more.
"""

import argparse
import contextlib
import functools
import re
import shutil
import statistics
import struct
import tempfile
import time
from collections import Counter
from pathlib import Path

import compare
import processes
import report
import wire
from scrape import (
    CREATE_TOPICS,
    FIND_COORDINATOR,
    OFFSET_COMMIT,
    PRODUCE,
    array,
    name,
    scrape,
)

TOPICS, PARTITIONS = 100, 12
# The interval of the verdicts. After five of them, slow groups are late, and their trend needs two more minutes.
ROUND_S, ROUNDS = 15, 16
GROUPS_PER_TURN, SLOW_EVERY = 100, 10
PAIRS, RECORDS_PER_TURN = 30, 1000
ADDED_MIB_MAX, ADDED_CORES_MAX, PRODUCE_NOISE = 40, 0.02, 1.05
OFFSET_FETCH, JOIN_GROUP, SYNC_GROUP = 9, 11, 14
SESSION_MS = 1_800_000
INDEXES = array(struct.pack(">i", index) for index in range(PARTITIONS))


def sized(data: bytes) -> bytes:
    return struct.pack(">i", len(data)) + data


class Application:
    """The producer and the consumers of one broker."""

    def __init__(self, stack: contextlib.ExitStack, program: Path) -> None:
        # How much of a program is resident depends on how it came into the page cache, by up to 20 MiB.
        program = Path(shutil.copy(program, stack.enter_context(tempfile.TemporaryDirectory())))
        self.port = compare.free_port()
        settings = {"http.listen": f"127.0.0.1:{self.port}", "log.retention.ms": -1}
        self.broker = stack.enter_context(compare.running(lambda directory: compare.start_millrace(directory, settings, program)))
        self.broker.wait_until(wire.answers)
        self.broker.skip_internal_syncs()
        connection = stack.enter_context(self.broker.connect())
        connection.settimeout(120)
        self.ask = functools.partial(wire.ask, connection)
        # The group id, the generation and the member id, with which a member's requests begin.
        self.members: dict[int, bytes] = {}

        topics = (name("topic", topic) + struct.pack(">ihii", PARTITIONS, 1, 0, 0) for topic in range(TOPICS))
        self.ask(CREATE_TOPICS, 2, array(topics) + struct.pack(">ib", 60_000, 0))
        self.ask(FIND_COORDINATOR, 0, name("group", 0))

    def join(self, group: int) -> bool:
        """Starts the group's member as a client does. Returns whether the coordinator was ready."""
        group_id, topic = name("group", group), name("topic", group % TOPICS)
        protocol = wire.text(b"range") + sized(b"\0\0" + array([topic]) + sized(b""))
        joined = self.ask(JOIN_GROUP, 2, group_id + struct.pack(">iih", SESSION_MS, SESSION_MS, 0) + wire.text(b"consumer") + array([protocol]))
        header = struct.Struct(">4xh4s7xh")
        if joined[4:6] != b"\0\0":
            return False
        _, generation, length = header.unpack_from(joined)
        leader = wire.text(joined[header.size : header.size + length])
        self.members[group] = group_id + generation + leader

        partitions = array([topic + INDEXES])
        assert self.ask(SYNC_GROUP, 0, self.members[group] + array([leader + sized(b"\0\0" + partitions + sized(b""))]))[:2] == b"\0\0"
        assert self.ask(OFFSET_FETCH, 2, group_id + partitions)[-2:] == b"\0\0"
        return True

    def commit(self, group: int, offset: int) -> None:
        partitions = array(struct.pack(">iqh", index, offset, -1) for index in range(PARTITIONS))
        topics = array([name("topic", group % TOPICS) + partitions])
        assert self.ask(OFFSET_COMMIT, 2, self.members[group] + struct.pack(">q", -1) + topics)[-2:] == b"\0\0"

    def produce(self, topics: int, partitions: int, records: int) -> float:
        """Sends a request for each record of these partitions. Returns the broker's CPU time in microseconds."""
        batches = array(struct.pack(">i", index) + sized(wire.BATCH) for index in range(partitions))
        request = struct.pack(">hhi", -1, 1, 60_000) + array(name("topic", topic) + batches for topic in range(topics))
        before = self.broker.cpu_us()
        for _ in range(records):
            # An offset, a timestamp and the throttle time follow the last error code.
            assert self.ask(PRODUCE, 3, request)[-22:-20] == b"\0\0"
        return self.broker.cpu_us() - before


def run_groups(applications: list[Application], groups: int) -> list[float]:
    """Returns the cores that each broker has used. Every group always has unread records."""
    backlog = 2 * ROUNDS
    for application in applications:
        application.produce(TOPICS, PARTITIONS, backlog)

    for number in range(ROUNDS + 1):
        # The first commits create the offsets, and are not measured.
        if number == 1:
            began, before = time.monotonic(), [application.broker.cpu_us() for application in applications]
        for application in applications:
            application.produce(TOPICS, PARTITIONS, 1)
        for first in range(0, groups, GROUPS_PER_TURN):
            for application in applications:
                for group in range(first, min(first + GROUPS_PER_TURN, groups)):
                    application.commit(group, number + (backlog if group % SLOW_EVERY else 0))
        if number:
            time.sleep(max(began + number * ROUND_S - time.monotonic(), 0))
    return [(application.broker.cpu_us() - used) / 1e6 / (time.monotonic() - began) for application, used in zip(applications, before, strict=True)]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--baseline", type=Path, required=True, help="a millrace binary without verdicts, such as that of commit 4689ac53, built with the same profile")
    parser.add_argument("--groups", type=int, default=10_000)
    arguments = parser.parse_args()

    with contextlib.ExitStack() as stack:
        applications = [Application(stack, program) for program in [compare.MILLRACE, arguments.baseline.resolve()]]
        for application in applications:
            for group in range(arguments.groups):
                compare.wait_for(functools.partial(application.join, group), "loading the coordinator")
        cores = run_groups(applications, arguments.groups)
        memory = [application.broker.resident_mib() for application in applications]
        anonymous = [processes.field(f"/proc/{application.broker.process.pid}/status", "RssAnon") / 1024 for application in applications]

        verdicts = Counter(re.findall(r'millrace_group_verdict{.*verdict="(.*)"}', scrape(applications[0].port).decode()))
        slow = len(range(0, arguments.groups, SLOW_EVERY))
        assert verdicts == Counter({"falling-behind": slow, "keeping-up": arguments.groups - slow}), verdicts
        pairs = [[application.produce(1, 1, RECORDS_PER_TURN) / RECORDS_PER_TURN for application in applications] for _ in range(PAIRS)]

    added_mib, added_cores = memory[0] - memory[1], cores[0] - cores[1]
    ratios = [ours / theirs for ours, theirs in pairs]
    rows = [
        [f"{arguments.groups:,} groups of {PARTITIONS} partitions", "Millrace", "baseline", "difference", "limit"],
        ["resident memory, MiB", *(f"{mib:.1f}" for mib in [*memory, added_mib, ADDED_MIB_MAX])],
        ["the same without the program's file", *(f"{mib:.1f}" for mib in [*anonymous, anonymous[0] - anonymous[1]]), ""],
        ["share of a core, with the commits", *(f"{share:.2%}" for share in [*cores, added_cores, ADDED_CORES_MAX])],
        ["CPU time of a produced record, µs", *map(report.spread, zip(*pairs, strict=True)), f"{report.spread(ratios)} times", f"{PRODUCE_NOISE} times"],
    ]
    print(compare.note(f"{ROUNDS * ROUND_S} s, and {PAIRS} pairs for the records"), report.table(rows), sep="\n\n")
    if added_mib > ADDED_MIB_MAX or added_cores > ADDED_CORES_MAX or statistics.median(ratios) > PRODUCE_NOISE:
        raise SystemExit("the verdicts cost too much")


if __name__ == "__main__":
    main()
