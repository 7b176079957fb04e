"""A shop moves from three brokers of Kafka or Millrace to three of Millrace, while the mirror and leaders on both sides are killed."""

import contextlib
import json
import re
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from harness.cluster import Cluster
from harness.ports import free_port
from harness.waiting import until
from records.support import Commands
from schemas.test_registry import call

from .ledger import PARTITIONS, Ledger, check_compacted, check_complete
from .sources import KINDS, AnyCluster, Source, commands_of
from .support import StartMirror, attempt, delete_records, offsets, read, status

COMPACTED = "--config cleanup.policy=compact --config segment.ms=2000 --config min.cleanable.dirty.ratio=0.01"
TOPICS = {"orders": "", "prices": COMPACTED, "invoices": "", "events": "--config message.timestamp.type=LogAppendTime"}
MIRRORED = " ".join([*TOPICS, "_schemas"])
# The groups that move before the promotion, and their topics.
READERS = {"shipping": "orders", "catalog": "prices", "accounting": "invoices"}
# In each partition, before the mirror begins.
DELETED_EVENTS = 7
DEADLINE_S = 90


def schema(version: int) -> str:
    """New fields come first, so that a record cannot be decoded with another version."""
    added = [{"name": f"field_{number}", "type": "string", "default": "x"} for number in range(version)]
    return json.dumps({"type": "record", "name": "Event", "fields": [*added, {"name": "text", "type": "string"}]})


class Move:
    def __init__(self, old: AnyCluster, new: Cluster, ledger: Ledger, start_mirror: StartMirror) -> None:
        self.old, self.new, self.ledger = old, new, ledger
        self.started = time.monotonic()
        self.schema_ids: list[int] = []

        secured = Source(old)
        login = secured.login("mirror")
        self.source, self.target = secured.admin, commands_of(new)
        self.new_mirror = lambda: start_mirror(login, self.target, f"old {MIRRORED}")

        for broker in new.brokers:
            broker.overrides |= {"http.api.listen": f"127.0.0.1:{free_port()}"}
        self.registries = [f"http://{broker.overrides['http.api.listen']}" for broker in new.brokers]
        new.start()

    def report(self, text: str) -> None:
        print(f"{time.strftime('%T')} {time.monotonic() - self.started:5.1f} s  {text}", flush=True)

    def until(self, what: str | Callable[[], str], condition: Callable[[], object]) -> object:
        """Waits for a condition while the services and the mirror run."""

        def is_met() -> object:
            for name, process in self.ledger.running.items():
                assert process.exit_code() is None, f"{name} has ended:\n{process.log_tail()}"
            return condition()

        return until(what, is_met, DEADLINE_S, 0.3)

    def register_at_source(self) -> None:
        """Kafka has no registry, so it gets the record that Confluent's would write."""
        version = len(self.schema_ids) + 1
        if isinstance(self.old, Cluster):
            self.schema_ids.append(self.source.register("events-value", schema(version)))
            return

        self.schema_ids.append(40 + version)
        key = {"keytype": "SCHEMA", "subject": "events-value", "version": version, "magic": 1}
        value = {"subject": "events-value", "version": version, "id": self.schema_ids[-1], "schema": schema(version), "deleted": False}
        self.source.run("kafka-topics --create --if-not-exists --topic _schemas --partitions 1 --config cleanup.policy=compact")
        self.source.run("produce _schemas --format json", json.dumps({"key": json.dumps(key), "value": json.dumps(value)}) + "\n")

    def wait_for_schema(self) -> None:
        route = f"GET /schemas/ids/{self.schema_ids[-1]}"
        self.until("the target serves the schema", lambda: all("schema" in (call(url, route) or {}) for url in self.registries))

    def start_shop(self, cluster: AnyCluster) -> None:
        version = len(self.schema_ids)
        self.ledger.start("shop", cluster.bootstrap, "shop", f"release {version}", self.schema_ids[-1], schema(version))

    def start_writers(self, cluster: AnyCluster, reset: str) -> None:
        self.start_shop(cluster)
        self.ledger.start("billing", cluster.bootstrap, "billing", reset)
        self.ledger.start("drafts", cluster.bootstrap, "drafts")

    def start_readers(self, cluster: AnyCluster, reset: str) -> None:
        for group, topic in READERS.items():
            self.ledger.start(group, cluster.bootstrap, "reader", group, topic, reset)
        self.until("all groups read", lambda: all(len({entry.partition for entry in self.ledger.runs(group)[-1]}) == PARTITIONS for group in READERS))

    def restart_mirror(self) -> None:
        if mirror := self.ledger.running.get("mirror"):
            mirror.kill()
        self.ledger.running["mirror"] = self.new_mirror()

    def wait_for_records(self, writer: Commands, reader: Commands, *topics: str) -> None:
        """Waits until each partition at `reader` is well beyond its present end at `writer`."""

        def wait(side: Commands, topic: str, wanted: list[int]) -> list[int]:
            def ends() -> list[int] | None:
                found = offsets(side, topic)
                return found if len(found) == PARTITIONS and all(end >= least for end, least in zip(found, wanted, strict=True)) else None

            return self.until(lambda: f"{topic} reaches {wanted} from {offsets(side, topic)}; the writers are at {offsets(writer, topic)}", ends)

        for topic, ends in [(topic, wait(writer, topic, [0] * PARTITIONS)) for topic in topics or TOPICS]:
            wait(reader, topic, [end + 100 for end in ends])

    def kill_leader(self, cluster: AnyCluster, topic: str) -> None:
        leader = int(re.search(r"Leader: (\d+)", commands_of(cluster).out(f"kafka-topics --describe --topic {topic}"))[1])
        cluster.brokers[leader].kill()
        self.report(f"killed broker {leader} of the {'source' if cluster is self.old else 'target'}")

    def wait_for_mirror(self) -> None:
        self.wait_for_records(self.source, self.target)
        self.report("the mirror copies new records")

    def repair(self) -> None:
        def is_in_sync(side: Commands) -> bool:
            return {len(nodes.split(",")) for nodes in re.findall(r"Isr: ([\d,]*)", attempt(side, "kafka-topics --describe").stdout)} == {3}

        self.new.start()
        self.old.start()
        self.until("all replicas are in sync", lambda: is_in_sync(self.source) and is_in_sync(self.target))
        self.report("all brokers are back")

    def begin(self) -> None:
        """The source has gaps and deleted records before the mirror begins."""
        for topic, configs in TOPICS.items():
            self.source.run(f"topics create {topic} --partitions {PARTITIONS} --replicas 3 {configs}")
        self.register_at_source()
        self.start_writers(self.old, "earliest")
        self.start_readers(self.old, "earliest")
        self.until("the prices are compacted", lambda: all(len(records) < records[-1][0] for records in read(self.source, "prices")))
        delete_records(self.source, "events", *[DELETED_EVENTS] * PARTITIONS)
        self.report("the shop runs at the source")

        self.restart_mirror()
        self.wait_for_mirror()
        self.wait_for_schema()
        self.ledger.start("trial", self.new.bootstrap, "reader", "trial", "events", "earliest", ",".join(self.registries))

    def release_new_schema(self) -> None:
        self.register_at_source()
        self.wait_for_schema()
        self.ledger.stop("shop")
        self.start_shop(self.old)

    def move_readers(self) -> None:
        def states() -> list[str]:
            return [found["state"] for group, topic in READERS.items() for found in status(self.target, topic)["groups"] if found["group"] == group]

        self.ledger.stop(*READERS)
        self.until(lambda: f"the groups are ready: {states()}", lambda: states() == ["ready"] * len(READERS))
        self.start_readers(self.new, "error")
        self.report("the readers have moved")

    def promote(self) -> None:
        """`billing` stops first, so that it has unread orders."""
        self.ledger.stop("billing", "drafts")
        self.wait_for_records(self.source, self.source, "orders")
        self.ledger.stop("shop")

        command = self.target.start(f"mirror promote {MIRRORED} --quiet-time 5s --timeout 1m " + " ".join(f"--use-target {group}" for group in READERS))
        try:
            self.until(command.log_tail, lambda: "waiting for" in command.log_tail() or command.exit_code() is not None)
            self.restart_mirror()
            assert command.wait(DEADLINE_S) == 0, command.log_tail()
        finally:
            command.kill()
        self.report("the topics are promoted")

    def compare_sides(self) -> None:
        for topic in MIRRORED.split():
            assert offsets(self.target, topic) == offsets(self.source, topic), topic
            assert status(self.target, topic)["state"] == "promoted"
        # Each side compacts the prices at its own times.
        for topic in ["orders", "invoices", "events"]:
            for ours, theirs in zip(read(self.target, topic), read(self.source, topic), strict=True):
                for copy, original in zip(ours, theirs, strict=True):
                    assert copy == original, topic

    def move_writers(self) -> None:
        self.target.run("config set broker default schema.registry.mode=write")
        body = {"schema": schema(len(self.schema_ids) + 1)}
        schema_id = self.until("the registry accepts a schema", lambda: call(self.registries[0], "POST /subjects/events-value/versions", body).get("id"))
        assert schema_id > max(self.schema_ids)
        self.schema_ids.append(schema_id)

        self.start_writers(self.new, "error")
        self.wait_for_records(self.target, self.target)
        self.report("the writers have moved")

    def check_group(self, group: str, topic: str) -> None:
        written = self.ledger.written(topic)

        def has_finished() -> bool:
            sides = zip(written, self.ledger.processed(group), strict=True)
            return all(found and found[-1].text == sent[-1].text and sent[-1].offset in (None, found[-1].offset) for sent, found in sides)

        self.until(f"{group} has read the last records", has_finished)
        self.ledger.stop(group)
        check = check_compacted if topic == "prices" else check_complete
        for expected, processed in zip(written, self.ledger.processed(group), strict=True):
            check(group, expected[DELETED_EVENTS if topic == "events" else 0 :], processed)
        self.report(f"{group} agrees on {sum(map(len, written))} {topic}; its processes have read {list(map(len, self.ledger.runs(group)))}")

    def check_ledger(self) -> None:
        """New groups also read what the others have read at the source."""
        self.ledger.stop("shop", "drafts")
        audits = {f"audit-{topic}": topic for topic in READERS.values()}
        for group, topic in audits.items():
            self.ledger.start(group, self.new.bootstrap, "reader", group, topic, "earliest")
        for group, topic in (READERS | {"trial": "events"} | audits).items():
            self.check_group(group, topic)

        for broker in self.new.brokers:
            assert "panicked at" not in broker.log.read_text(errors="replace"), broker.log


@pytest.fixture(params=KINDS)
def move(request: pytest.FixtureRequest, tmp_path: Path, start_mirror: StartMirror) -> Iterator[Move]:
    with (
        contextlib.closing(KINDS[request.param](tmp_path / "source")) as old,
        contextlib.closing(Cluster(tmp_path / "target")) as new,
        contextlib.closing(Ledger(tmp_path)) as ledger,
    ):
        yield Move(old, new, ledger, start_mirror)


@pytest.mark.long
def test_an_application_moves_under_load_and_faults(move: Move) -> None:
    move.begin()
    move.restart_mirror()
    move.wait_for_mirror()

    # The same process of the mirror outlives a leader on each side.
    move.kill_leader(move.new, "invoices")
    move.wait_for_mirror()
    move.kill_leader(move.old, "invoices")
    move.wait_for_mirror()
    move.repair()

    move.release_new_schema()
    move.move_readers()

    # A new process begins while both sides lack a leader.
    move.kill_leader(move.old, "orders")
    move.kill_leader(move.new, "orders")
    move.restart_mirror()
    move.wait_for_mirror()
    move.repair()

    move.promote()
    move.compare_sides()
    move.ledger.stop("mirror")
    move.old.close()
    move.move_writers()
    move.check_ledger()
