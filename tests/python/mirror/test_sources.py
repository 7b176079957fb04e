"""A source of Apache Kafka loses records or withholds rights. The mirror says so, keeps its copy, and never changes the source."""

import contextlib
import os
import re
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest

from harness.broker import MillraceBroker
from harness.process import Process
from harness.waiting import until
from records.support import Commands

from .sources import KINDS, Source
from .support import (
    StartMirror,
    attempt,
    delete_records,
    offsets,
    read,
    status,
    wait_for_copy,
)

pytestmark = [pytest.mark.long, pytest.mark.xdist_group("mirror-sources")]


@pytest.fixture(scope="module", params=["kafka-3.4", "kafka-4.4"])
def kafka(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Source]:
    with contextlib.closing(KINDS[request.param](tmp_path_factory.mktemp(request.param), 1)) as cluster:
        yield Source(cluster)


@pytest.fixture(scope="module")
def login(kafka: Source) -> Commands:
    return kafka.login("mirror")


@pytest.fixture
def target(tmp_path: Path) -> Iterator[Commands]:
    with contextlib.closing(MillraceBroker(tmp_path)) as broker:
        yield Commands(broker.start())


def write(side: Commands, topic: str, count: int, word: str = "first") -> None:
    side.run(f"produce {topic}", "".join(f"{word} {number}\n" for number in range(count)))


def create(side: Commands, topic: str, count: int = 120, word: str = "first") -> None:
    side.run(f"topics create {topic} --partitions 1")
    write(side, topic, count, word)


@contextlib.contextmanager
def frozen(mirror: Process) -> Iterator[None]:
    os.kill(mirror.pid, signal.SIGSTOP)
    try:
        yield
    finally:
        os.kill(mirror.pid, signal.SIGCONT)


def wait_for_stop(target: Commands, topic: str, copy: object) -> str:
    """Returns the reason. The copy must be intact, and a promotion must be refused."""
    until(lambda: f"the mirror stops: {status(target, topic)}", lambda: status(target, topic)["state"] == "stopped", 30, 0.2)
    reason = status(target, topic)["reason"]
    print(reason)
    assert reason in target.error(f"mirror promote {topic}", status=3)
    assert read(target, topic) == copy
    return reason


def numbers(text: str) -> set[int]:
    return set(map(int, re.findall(r"\b\d+\b", text)))


def test_a_truncated_source_stops_its_topic(kafka: Source, login: Commands, target: Commands, start_mirror: StartMirror) -> None:
    """Three logs lose their last 50 records. Two of them grow beyond their old end before their mirrors see them again."""
    source, (broker,) = kafka.admin, kafka.cluster.brokers
    logs = {topic: broker.data / f"{topic}-0" / f"{0:020}.log" for topic in ["shorter", "regrown", "unwatched"]}
    create(source, "intact")
    sizes, mirrors = {}, {}
    for topic, log in logs.items():
        create(source, topic)
        sizes[topic] = log.stat().st_size
        write(source, topic, 50, "lost")
        mirrors[topic] = start_mirror(login, target, f"{topic} {topic} {'intact' if topic == 'shorter' else ''}")
        wait_for_copy(source, target, topic, mirrors[topic])
    copies = {topic: read(source, topic) for topic in logs}

    mirrors["unwatched"].kill()
    with frozen(mirrors["regrown"]):
        broker.stop()
        for topic, log in logs.items():
            os.truncate(log, sizes[topic])
            for derived in [*log.parent.glob("*index"), *log.parent.glob("*.snapshot")]:
                derived.unlink()
        kafka.cluster.start()
        until("the logs are shorter", lambda: all(offsets(source, topic) == [120] for topic in logs))
        for topic in ["regrown", "unwatched", "intact"]:
            # A batch begins exactly at the end of the copy.
            write(source, topic, 50, "next")
            write(source, topic, 30, "last")
    start_mirror(login, target, "unwatched unwatched")

    reason = wait_for_stop(target, "shorter", copies["shorter"])
    assert "shorter-0" in reason and "was truncated" in reason and {120, 170} <= numbers(reason)
    for topic in ["regrown", "unwatched"]:
        reason = wait_for_stop(target, topic, copies[topic])
        assert f"{topic}-0" in reason and numbers(reason) & set(range(120, 170))

    wait_for_copy(source, target, "intact", mirrors["shorter"])
    assert status(target, "intact")["state"] == "mirroring"
    assert read(target, "intact") == read(source, "intact")


@pytest.mark.parametrize("process", ["frozen", "killed"])
def test_a_topic_that_is_created_again_stops(kafka: Source, login: Commands, target: Commands, start_mirror: StartMirror, process: str) -> None:
    """The new topic is longer than the copy, so a fetch at the old end would succeed."""
    source, topic = kafka.admin, f"again-{process}"
    create(source, topic)
    copy = read(source, topic)
    mirror = start_mirror(login, target, f"old {topic}")
    wait_for_copy(source, target, topic, mirror)

    with frozen(mirror):
        delete_topic(source, topic)
        # With ZooKeeper, the name stays reserved for a moment after the topic is gone.
        until("the topic is created again", lambda: attempt(source, f"topics create {topic} --partitions 1").returncode == 0)
        write(source, topic, 120, "next")
        write(source, topic, 30, "last")
        if process == "killed":
            os.kill(mirror.pid, signal.SIGKILL)
            start_mirror(login, target, f"old {topic}")

    reason = wait_for_stop(target, topic, copy)
    assert "was created again" in reason and 120 in numbers(reason)


def delete_topic(source: Commands, topic: str) -> None:
    source.run(f"kafka-topics --delete --topic {topic}")
    until("the topic is gone", lambda: not (source.broker.data / f"{topic}-0").exists() and topic not in source.out("kafka-topics --list").split())


def test_deleted_records_stop_a_topic_unless_they_are_copied(kafka: Source, login: Commands, target: Commands, start_mirror: StartMirror) -> None:
    source, starts = kafka.admin, {"trimmed-copied": 120, "trimmed-uncopied": 145}
    for topic in starts:
        create(source, topic)
    copy = read(source, "trimmed-uncopied")
    mirror = start_mirror(login, target, "old 'trimmed-*'")
    for topic in starts:
        wait_for_copy(source, target, topic, mirror)
    # A first copy that retention overtakes begins later instead.
    until("the first copy is reported", lambda: all(status(target, topic)["lag"] == 0 for topic in starts), 30, 0.2)

    mirror.kill()
    for topic, start in starts.items():
        write(source, topic, 50, "next")
        delete_records(source, topic, start)
    mirror = start_mirror(login, target, "old 'trimmed-*'")

    reason = wait_for_stop(target, "trimmed-uncopied", copy)
    assert "trimmed-uncopied-0" in reason and "deleted offsets 120 to 144" in reason

    wait_for_copy(source, target, "trimmed-copied", mirror)
    until("the copy has the start of the source", lambda: offsets(target, "trimmed-copied", "earliest") == [120], 60, 0.2)
    assert read(target, "trimmed-copied") == read(source, "trimmed-copied")
    assert read(target, "trimmed-uncopied") == copy


@pytest.mark.parametrize(("granted", "missing"), [("", "Read"), ("Describe DescribeConfigs", "Read"), ("Read", "DescribeConfigs")])
def test_a_missing_right_on_a_topic_is_named(kafka: Source, target: Commands, start_mirror: StartMirror, granted: str, missing: str) -> None:
    name = "-".join(["granted", *granted.split()])
    create(kafka.admin, name)

    mirror = start_mirror(kafka.login(name, on_topics=granted), target, f"old {name}")

    assert mirror.wait() == 1
    assert f"the source's login needs {missing} on" in mirror.log_tail() and name in mirror.log_tail()
    assert name not in target.out("kafka-topics --list").split()


def test_a_missing_right_on_groups_is_named(kafka: Source, target: Commands, start_mirror: StartMirror) -> None:
    """Kafka hides such groups without an error, so the mirror can only say that it sees none."""
    create(kafka.admin, "watched")
    kafka.admin.client("commit", "hidden", "watched", 70)
    mirror = start_mirror(kafka.login("without-groups", on_groups=""), target, "old watched")
    wait_for_copy(kafka.admin, target, "watched", mirror)

    def advice() -> str:
        return " ".join(status(target, "watched")["advice"])

    until(lambda: f"the status names the right: {advice()}", lambda: "Describe on" in advice(), 15, 0.2)

    kafka.allow("without-groups", "Describe", "--group hidden")
    until("the group appears", lambda: [group["group"] for group in status(target, "watched")["groups"]] == ["hidden"], 30, 0.2)
    assert "Describe on" not in advice()


def test_nothing_is_written_to_the_source(kafka: Source, target: Commands, start_mirror: StartMirror) -> None:
    """The mirror is a super user here, and Kafka creates each missing topic that a client asks for."""
    source = kafka.admin

    def snapshot() -> list[list[str]]:
        """The ends include those of the topics with commits and transactions."""
        lines = ["kafka-topics --describe", "kafka-get-offsets", "kafka-get-offsets --time earliest", "kafka-consumer-groups --list", "kafka-acls --list"]
        return [sorted(source.out(line).splitlines()) for line in lines]

    create(source, "removed")
    create(source, "untouched")
    source.client("single-transactions", "untouched", "commit", "abort")
    source.client("commit", "resting", "untouched", 70)
    before = snapshot()
    assert any(line.startswith("__consumer_offsets:") for line in before[1])

    assert start_mirror(source, target, "old misspelt").wait() == 1
    mirror = start_mirror(source, target, "old untouched removed")
    for topic in ["untouched", "removed"]:
        wait_for_copy(source, target, topic, mirror)
    target.client("commit", "resting", "untouched", 90)
    target.run("mirror promote untouched --use-source resting --quiet-time 2s --timeout 30s")
    write(target, "untouched", 10, "next")
    assert snapshot() == before

    delete_topic(source, "removed")
    until("the mirror misses the topic", lambda: any(blocker["kind"] == "problem" for blocker in status(target, "removed")["blockers"]), 30, 0.2)
    assert mirror.terminate() == 0
    assert snapshot() == [[line for line in lines if "removed" not in line] for lines in before]
