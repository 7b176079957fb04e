"""Without a setting for retention, records stay for a week after their arrival, and wait for their readers. A preloaded library
moves the clocks of three brokers."""

import contextlib
import os
import shutil
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from harness import clocks
from harness.paths import MILLRACE, TESTS, python_of, require
from harness.waiting import until

from .test_groups import AT_RISK, DEADLINE_S, LAG, LOST, MEMBER, Brokers

DAY_S = 86400
VALUES = [f"record-{number}" for number in range(100)]


class Aging(Brokers):
    def __init__(self, directory: Path) -> None:
        super().__init__(directory, {})
        self.days = 0
        for broker in self.brokers:
            clocks.make_adjustable(broker)

    def go_to_day(self, days: int) -> None:
        self.days = days
        for broker in self.brokers:
            clocks.set_ahead(broker, days * DAY_S)

    def backfill(self, topic: str, values: list[str]) -> None:
        require("confluent-kafka")
        subprocess.run([python_of("confluent-kafka"), MEMBER.with_name("write_backfill.py"), self.running(), topic, *values], check=True)

    def values(self, topic: str) -> list[str]:
        return self.run(f"consume {topic} --from-beginning --until-end").stdout.split()

    def keeps(self, topic: str, values: list[str]) -> None:
        """Waits until only these records remain, and checks that they survive further checks."""
        until(lambda: f"{topic} has {len(values)} records, not {len(self.values(topic))}", lambda: self.values(topic) == values, 60, 0.5)
        # From the eighth day on, a new file looks old. Only a leader that hears all coordinators then deletes it.
        witness = "witness" if self.days > 7 else "stated"
        for _ in range(2):
            self.backfill(witness, ["expired"])
            until(f"retention empties {witness}", lambda: not self.values(witness), 60, 0.5)
        assert self.values(topic) == values

    def each_failure(self) -> Iterator[None]:
        """Kills one broker after the other, so that each partition and each group changes its broker."""
        for broker in self.brokers:
            broker.kill()
            yield
            self.recover()

    def create_topics(self, *names: str) -> None:
        self.recover()
        self.run("topics create stated --config retention.ms=7d")
        for name in ["witness", *names]:
            self.run(f"topics create {name}")


@pytest.fixture
def brokers(tmp_path: Path, broker_kind: str) -> Iterator[Aging]:
    if broker_kind != "millrace":
        pytest.skip("Kafka deletes these records")
    with contextlib.closing(Aging(tmp_path)) as brokers:
        yield brokers


def test_a_backfill_stays_for_a_week_after_its_arrival(brokers: Aging):
    brokers.create_topics("history")
    brokers.backfill("history", VALUES)
    brokers.keeps("history", VALUES)

    brokers.go_to_day(6)
    for _ in brokers.each_failure():
        brokers.keeps("history", VALUES)
    brokers.go_to_day(8)
    brokers.keeps("history", [])


@pytest.mark.ci
def test_records_wait_for_a_group_that_is_a_week_behind_or_away(brokers: Aging):
    brokers.create_topics("orders", "unused", "jobs")
    records = [*VALUES[:40], "poison", *VALUES[41:]]
    members = {}
    for topic in ["orders", "unused"]:
        brokers.run(f"produce {topic}", "\n".join(records))
        members[topic] = brokers.consumer(topic, topic, "pause")
    for group in members:
        until(f"{group} commits", lambda group=group: brokers.metric(LAG, group) == 60, DEADLINE_S, 0.5)
    os.kill(members["unused"].pid, signal.SIGINT)
    until("the group is abandoned", lambda: not brokers.group("unused")["members"], DEADLINE_S, 0.5)

    brokers.run("produce jobs", "finished\nunfinished")
    brokers.run("groups reset workers --queue --topic jobs --to 1 --yes")

    brokers.go_to_day(8)
    brokers.keeps("unused", records[40:])
    brokers.keeps("orders", records[40:])
    until("the group is warned", lambda: brokers.metric(AT_RISK, "orders") == 1, DEADLINE_S, 0.5)
    for _ in brokers.each_failure():
        brokers.keeps("orders", records[40:])
    assert brokers.metric(LOST, "orders") == 0

    brokers.go_to_day(15)
    until("the loss is reported", lambda: brokers.metric(LOST, "orders") == 60, DEADLINE_S, 0.5)
    assert brokers.values("orders") == []
    brokers.keeps("unused", [])
    brokers.keeps("jobs", ["unfinished"])


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_records_wait_after_the_last_member_has_left(brokers: Aging, protocol: str):
    brokers.create_topics("orders")
    brokers.run("produce orders", "first\npoison\nlast")
    member = brokers.consumer("billing", "orders", "pause", protocol)
    until("the group commits", lambda: brokers.metric(LAG, "billing") == 2, DEADLINE_S, 0.5)
    brokers.go_to_day(8)
    brokers.keeps("orders", ["poison", "last"])

    os.kill(member.pid, signal.SIGINT)
    until("the member leaves", lambda: not brokers.group("billing")["members"], DEADLINE_S, 0.5)
    for _ in brokers.each_failure():
        brokers.keeps("orders", ["poison", "last"])
    brokers.go_to_day(13)
    brokers.keeps("orders", ["poison", "last"])
    brokers.go_to_day(15)
    brokers.keeps("orders", [])


def test_a_backfill_is_at_risk_only_days_after_its_arrival(brokers: Aging):
    """The coordinator has a replica of only one partition."""
    brokers.create_topics()
    brokers.run("topics create history --partitions 3 --replicas 1")
    brokers.run("config set group later consumer.earliest.topics=history")
    brokers.backfill("history", VALUES)
    for partition in range(3):
        brokers.write("history", partition, "new", 1)
    brokers.run("consume witness --group other --until-end")
    brokers.keeps("witness", [])
    assert brokers.metric(AT_RISK, "later") == 0

    brokers.go_to_day(6)
    until("the group is warned", lambda: brokers.metric(AT_RISK, "later") == 3, DEADLINE_S, 0.5)


def test_records_wait_while_a_cluster_is_upgraded(brokers: Aging):
    directory = subprocess.check_output([TESTS / "bin/released-programs"], text=True).strip()
    if not directory:
        pytest.skip("this clone lacks the last release")
    disk = shutil.disk_usage(brokers.directory)
    if disk.free <= 0.31 * disk.total:
        pytest.skip("a leader of the last release waits for no reader once 70% of its disk is used")
    old = brokers.brokers[0]
    old.program = f"{directory}/millrace"
    brokers.create_topics()
    brokers.run("topics create history --partitions 3")
    brokers.backfill("history", ["waits"])
    brokers.run("config set group later consumer.earliest.topics=history")
    brokers.go_to_day(8)
    brokers.keeps("history", ["waits"])

    old.stop()
    old.program = MILLRACE
    brokers.recover()
    brokers.keeps("history", ["waits"])
