"""Queues and groups continue where they were when their topic is deleted and restored under its own name."""

import contextlib
import json
import time
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

from harness.broker import MillraceBroker
from harness.credentials import run
from harness.paths import MILLRACE, require
from harness.ports import free_port
from harness.process import run_python
from harness.waiting import until
from records.support import Commands

from .support import Api

pytestmark = pytest.mark.xdist_group("undelete")


class Node(Api):
    """A broker with a backup, and the topic `jobs`."""

    def __init__(self, directory: Path) -> None:
        super().__init__([free_port()])
        (directory / "backup").mkdir()
        settings = {
            "object.storage.url": (directory / "backup").as_uri(),
            "http.api.listen": f"127.0.0.1:{self.ports[0]}",
        }
        self.broker = MillraceBroker(directory / "broker", settings)

    def command(self, line: str) -> Any:
        return run(MILLRACE, *line.split(), "--bootstrap-server", self.broker.bootstrap)

    def write(self, values: Iterable[object], partition: int = 0) -> None:
        self.ok("/topics/jobs", {"records": [{"value": str(value), "partition": partition} for value in values]})

    def take(self, count: int) -> dict[str, Any]:
        """At least this number of jobs, by their values."""
        jobs: dict[str, Any] = {}

        def has_enough() -> bool:
            status, reply = self.call("/queues/workers/receive", {"topic": "jobs", "max": 1000, "waitMs": 200})
            assert status in (200, 404, 503), reply
            jobs.update({job["value"]: job for job in reply.get("records", [])})
            return len(jobs) >= count

        until(lambda: f"there are {count} jobs: {list(jobs)}", has_enough)
        return jobs

    def finish(self, jobs: dict[str, Any]) -> None:
        self.ok("/queues/workers/acknowledge", {"accept": [job["receipt"] for job in jobs.values()]})

    def consume(self, group: str = "Büro", options: str = "--from-beginning") -> list[str]:
        return sorted(self.command(f"consume jobs --group {group} --until-end {options}").split())

    def run_member(self, protocol: str, directory: Path, reset: str = "earliest") -> Any:
        """The values that a member of confluent-kafka reads, up to `end`."""
        script = Path(__file__).with_name("undelete_member.py")
        return run_python("confluent-kafka", script, protocol, directory, reset, bootstrap=self.broker.bootstrap).split()

    def delete(self) -> Any:
        """Returns the id of the topic."""
        [topic] = json.loads(self.command("topics describe jobs -o json"))
        self.command("topics delete jobs --yes")
        return topic["id"]


@pytest.fixture
def node(tmp_path: Path) -> Iterator[Node]:
    node = Node(tmp_path)
    with contextlib.closing(node.broker.start()):
        node.command("topics create jobs --partitions 2")
        yield node


@pytest.mark.parametrize("creates_topics", [pytest.param(True, marks=pytest.mark.ci), False])
def test_a_worker_gets_only_the_unfinished_jobs(node: Node, creates_topics: bool) -> None:
    """By default, a request for jobs creates the topic again, so the worker must stop. Otherwise it waits during the restore."""
    if not creates_topics:
        node.broker.overrides["auto.create.topics.enable"] = "false"
        node.broker.restart()

    node.write(["running", "failed", "paused", *range(150)])
    node.write(range(150, 300), 1)
    jobs = node.take(303)
    released = [{"receipt": jobs.pop(name)["receipt"], "delayMs": delay} for name, delay in [("failed", 0), ("paused", 600_000)]]
    node.ok("/queues/workers/acknowledge", {"release": released})
    del jobs["running"]
    node.finish(jobs)
    assert len(node.consume()) == 303
    node.write(["unread"], 1)

    original = node.delete()
    if creates_topics:
        until("a request creates the topic", lambda: node.take(0) == {} and "jobs" in node.command("topics list").split())
        with pytest.raises(AssertionError, match="stop that client, delete the topic"):
            node.command("backup restore jobs")
        node.delete()
        restored = node.command(f"backup restore jobs --id={original} -o json")
        jobs = node.take(3)
    else:
        with ThreadPoolExecutor() as pool:
            worker = pool.submit(node.take, 3)
            restored = node.command("backup restore jobs -o json")
        jobs = worker.result()

    assert json.loads(restored)["warnings"] == []
    attempts = {value: job["deliveryCount"] for value, job in jobs.items()}
    assert attempts == {"running": 1, "failed": 2, "unread": 1}
    assert node.consume() == ["unread"]


@pytest.mark.long
@pytest.mark.parametrize("option", ["--group", "--queue"])
def test_a_running_command_leaves_the_name_free_for_the_restore(node: Node, option: str) -> None:
    node.write(["first"])
    node.command(f"groups reset readers --topic jobs --to earliest --yes {option.removeprefix('--group')}")
    with ThreadPoolExecutor() as pool:
        reader = pool.submit(node.command, f"consume jobs {option} readers --count 2")
        until("the record is finished", lambda: [row["lag"] for row in json.loads(node.command("groups list -o json"))] == [0])
        node.delete()
        # The reader asks for the missing topic several times.
        time.sleep(2)
        try:
            node.command("backup restore jobs")
        finally:
            node.write(["second"])
    assert reader.result().split() == ["first", "second"]


@pytest.mark.long
def test_a_command_resumes_if_its_topic_is_deleted_during_its_first_join(node: Node) -> None:
    node.broker.overrides["group.initial.rebalance.delay.ms"] = 3000
    node.broker.restart()
    node.write(["first"])
    states = lambda: [row["state"] for row in json.loads(node.command("groups list -o json"))]
    reader = Commands(node.broker).start("consume jobs --group readers --from-beginning --count 1")
    try:
        until("the member joins", lambda: states() == ["PreparingRebalance"])
        node.delete()
        until("the member has joined without partitions", lambda: states() == ["Stable"])
        node.command("backup restore jobs")
        assert reader.wait(20) == 0
        assert "first" in reader.log_tail()
    finally:
        reader.kill()


@pytest.mark.long
def test_the_broker_warns_when_it_drops_positions_before_they_expire(tmp_path: Path) -> None:
    node = Node(tmp_path)
    node.broker.overrides["offsets.topic.num.partitions"] = 1
    warnings = lambda: [line for line in node.broker.log.read_text().splitlines() if "too large to keep" in line]

    def commit_and_delete(groups: int) -> Any:
        node.command("topics create jobs --partitions 1000")
        for group in range(groups):
            node.command(f"groups reset Büro-{group} --topic jobs --to earliest --yes")
        return node.delete()

    with contextlib.closing(node.broker.start()):
        oldest = commit_and_delete(49)
        node.command("groups list")
        assert warnings() == []
        commit_and_delete(2)
        assert f'group "Büro-0" in topic {oldest}' in until("the broker warns", warnings)[0]


@pytest.mark.long
def test_running_members_read_each_record_once(node: Node, tmp_path: Path) -> None:
    require("confluent-kafka")
    protocols = ["classic", "consumer"]

    def await_members(state: str) -> None:
        until(f"the members have {state}", lambda: all((tmp_path / f"{name}-{state}").exists() for name in protocols))

    node.write(["first", "second"])
    with ThreadPoolExecutor() as pool:
        members = [pool.submit(node.run_member, name, tmp_path) for name in protocols]
        try:
            await_members("second")
            node.delete()
            await_members("revoked")
            node.command("backup restore jobs")
            node.write(["end"])
            await_members("end")
        finally:
            for name in protocols:
                (tmp_path / f"{name}-end").touch()
    assert [member.result() for member in members] == [["first", "second", "end"]] * 2


@pytest.mark.long
def test_a_group_skips_nothing_in_a_partition_without_a_commit(node: Node, tmp_path: Path) -> None:
    require("confluent-kafka")
    node.write(["end"])
    assert node.run_member("classic", tmp_path) == ["end"]
    (tmp_path / "classic-end").unlink()
    node.write(["backlog", "end"], 1)

    node.delete()
    node.command("backup restore jobs")
    assert node.run_member("classic", tmp_path, "latest") == ["backlog", "end"]


@pytest.mark.long
def test_positions_outlast_restarts_and_other_topics_and_skip_no_new_record(node: Node) -> None:
    node.write(["early"])
    node.command("backup now")
    early_ms = time.time_ns() // 1_000_000
    node.write(["late"])
    node.finish(node.take(2))
    assert node.consume() == node.consume("deleted") == ["early", "late"]
    node.command("topics alter jobs --partitions 3")
    node.write(["added"], 2)
    original = node.delete()
    node.command("groups delete deleted --yes")

    # A new topic with the name gets no position.
    node.command("topics create jobs")
    node.write(["accident"])
    assert list(node.take(1)) == node.consume() == ["accident"]
    node.delete()
    node.broker.restart()

    # The new record gets an offset that both groups had passed.
    node.command(f"backup restore jobs --at @{early_ms}")
    node.write(["new"])
    assert list(node.take(1)) == node.consume() == ["new"]
    node.delete()

    node.command(f"backup restore jobs --id={original}")
    assert list(node.take(1)) == node.consume(options="") == ["added"]
    assert node.consume("deleted") == ["added", "early", "late"]


@pytest.mark.long
def test_positions_expire_after_two_windows(node: Node) -> None:
    def stored(topic: str, record_type: int) -> list[bool]:
        """Whether each key of this type has a value."""
        lines = node.command(f"consume {topic} --from-beginning --until-end -o json").split("\n")
        records = [json.loads(line) for line in lines if line]
        last = {record.get("key_hex") or record["key"].encode().hex(): record for record in records}
        return [bool(record.get("value_hex") or record["value"]) for key, record in last.items() if int(key[:4], 16) == record_type]

    def kept() -> list[set[bool]]:
        return [set(stored("__consumer_offsets", 1010)), set(stored("__share_group_state", 0))]

    node.write(["job"])
    node.finish(node.take(1))
    assert node.consume() == ["job"]
    node.delete()
    until("the positions are kept", lambda: kept() == [{True}, {True}])

    node.broker.overrides |= {
        "object.storage.restore.window.ms": 2000,
        "offsets.retention.check.interval.ms": 500,
        "share.coordinator.state.topic.prune.interval.ms": 500,
    }
    node.broker.restart()
    until("the positions have expired", lambda: not any(True in values for values in kept()))
