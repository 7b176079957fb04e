"""The cases of commands.py with many topics, groups or manifests."""

import functools
import itertools
import json
import signal
import struct
import subprocess
import tempfile
import time
from collections.abc import Mapping, Sequence
from pathlib import Path

import compare
import wire
from command_case import (
    PYTHON,
    ROUND_TRIP_MS,
    Broker,
    Case,
    Run,
    Took,
    delaying_proxy,
    timed,
)

TOPICS, GROUPS, MANIFESTS = 500, 100, 200
DISTANT = f"round trip of {ROUND_TRIP_MS} ms"
ADMIN_CLIENT = "confluent-kafka"
OFFSET_COMMIT = 8
FILL = """
import sys
from confluent_kafka import Producer
producer = Producer({"bootstrap.servers": sys.argv[1]})
producer.list_topics()
for topic in sys.argv[2:]:
    for value in ["hay"] * 9 + ["needle"]:
        producer.produce(topic, value)
sys.exit(producer.flush(60))
"""
REGISTRY_PYTHON = compare.CACHE / "venvs/schema-registry/bin/python"
REGISTER = """
import json, sys
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient
client = SchemaRegistryClient({"url": sys.argv[1]})
for subject, text in json.loads(sys.argv[2]).items():
    print(subject, client.register_schema(subject, Schema(text, "AVRO")))
"""
WITH_ACLS = ["authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users=User:ANONYMOUS"]


def names(prefix: str, count: int) -> list[str]:
    return [f"{prefix}-{number}" for number in range(count)]


def peer(address: str, job: str, topics: Sequence[str] = ()) -> Took:
    return timed(PYTHON, Path(__file__).with_name("admin_client.py"), address, job, *topics)


def checked(took: Took, text: str, count: int) -> Took:
    """A command that has left items out is not fast."""
    if (found := sum(text in line for line in took.output.splitlines())) != count:
        raise SystemExit(f"{found} instead of {count} lines have {text!r}:\n{took.output[:500]}")
    return took


def fill(broker: Broker, count: int) -> list[str]:
    """Creates topics with one partition and ten records."""
    topics = names("orders", count)
    peer(broker.bootstrap, "create", topics)
    timed(PYTHON, "-c", FILL, broker.bootstrap, *topics)
    return topics


def commit(broker: Broker, groups: Sequence[str], topics: Sequence[str]) -> None:
    """Each group has read a part of one topic."""
    broker.brokers[1].skip_internal_syncs(["__consumer_offsets"])
    with broker.brokers[1].connect() as connection:
        for number, group in enumerate(groups):
            offset = wire.text(topics[number % len(topics)].encode()) + struct.pack(">iiq", 1, 0, number % 9) + wire.text(b"")
            request = wire.text(group.encode()) + struct.pack(">i", -1) + wire.text(b"") + struct.pack(">qi", -1, 1) + offset
            compare.wait_for(lambda request=request: wire.ask(connection, OFFSET_COMMIT, 2, request).endswith(b"\0\0"), "a commit")


def read_topics(job: str, words: Sequence[str], broker: Broker) -> tuple[Run, Run]:
    topics = fill(broker, TOPICS)
    return (
        lambda: checked(timed(broker.program, *words, *topics, "-b", broker.distant), "orders-", TOPICS).wall_ms,
        lambda: checked(peer(broker.distant, job, topics), "orders-", TOPICS).wall_ms,
    )


def list_groups(broker: Broker) -> tuple[Run, Run]:
    commit(broker, names("billing", GROUPS), fill(broker, GROUPS))
    return (
        lambda: checked(timed(broker.program, "groups", "list", "-b", broker.distant), "billing-", GROUPS).wall_ms,
        lambda: checked(peer(broker.distant, "groups"), "billing-", GROUPS).wall_ms,
    )


def list_more_groups(broker: Broker) -> tuple[Run, Run]:
    with_count = {"many": 30 * GROUPS, "few": GROUPS}
    commit(broker, [name for prefix, count in with_count.items() for name in names(prefix, count)], fill(broker, TOPICS))

    def run(prefix: str) -> float:
        return checked(broker.millrace("groups", "list", prefix), f"{prefix}-", with_count[prefix]).cpu_ms

    return lambda: run("many"), lambda: run("few")


def wait_for_groups(broker: Broker) -> tuple[Run, Run]:
    groups = names("billing", GROUPS)
    commit(broker, groups, fill(broker, GROUPS))
    # The status says that they are behind.
    command = [broker.program, "groups", "wait", *groups, "--timeout", "0s", "-b", broker.distant]
    return (
        lambda: checked(timed(*command, status=3), "billing-", GROUPS).wall_ms,
        lambda: checked(peer(broker.distant, "groups"), "billing-", GROUPS).wall_ms,
    )


def create_queue(broker: Broker) -> tuple[Run, Run]:
    queues = (f"new-{number}" for number in itertools.count())

    def create_topics(queue: str) -> float:
        return checked(peer(broker.distant, "create", [queue, f"dlq.{queue}"]), "new-", 2).wall_ms

    return lambda: timed(broker.program, "queues", "create", next(queues), "-b", broker.distant).wall_ms, lambda: create_topics(next(queues))


def reset_groups(broker: Broker) -> tuple[Run, Run]:
    commit(broker, names("billing", GROUPS), fill(broker, GROUPS))
    tool = broker.directory / "kafka-consumer-groups"
    tool.symlink_to(broker.program)
    words = ["--reset-offsets", "--all-groups", "--all-topics", "--to-earliest", "--execute"]
    return (
        lambda: checked(timed(tool, "--bootstrap-server", broker.distant, *words), "billing-", GROUPS).wall_ms,
        lambda: checked(peer(broker.distant, "reset"), "billing-", GROUPS).wall_ms,
    )


def write_manifests(broker: Broker, kind: str, specs: Mapping[str, Mapping[str, object]]) -> Path:
    path = broker.directory / "manifests.yaml"
    manifest = "---\napiVersion: millrace.dev/v1alpha1\nkind: {}\nmetadata:\n  name: {}\nspec: {}\n"
    path.write_text("".join(manifest.format(kind, name, json.dumps({"clusterRef": {"name": "main"}, **spec})) for name, spec in specs.items()))
    return path


def manifests(broker: Broker, topics: Sequence[str], **spec: object) -> Path:
    return write_manifests(broker, "Topic", {topic: {"partitions": 1, **spec} for topic in topics})


def apply(broker: Broker) -> tuple[Run, Run]:
    batches = (names(f"new-{number}", MANIFESTS) for number in itertools.count())

    def run() -> float:
        took = timed(broker.program, "apply", "--yes", "-f", manifests(broker, next(batches)), "-b", broker.distant)
        return checked(took, "1 partitions, 1 replicas", MANIFESTS).wall_ms

    return run, lambda: checked(peer(broker.distant, "create", next(batches)), "new-", MANIFESTS).wall_ms


def apply_retention(broker: Broker) -> tuple[Run, Run]:
    topics = fill(broker, MANIFESTS)
    # Each retention is shorter than the last one, so `apply` has to count the records that are older.
    times_ms = itertools.count(86_400_000, -1000)

    def run() -> float:
        path = manifests(broker, topics, config={"retention.ms": next(times_ms)})
        return checked(timed(broker.program, "apply", "--yes", "-f", path, "-b", broker.distant), "1 partitions, 1 replicas", MANIFESTS).wall_ms

    return run, lambda: checked(peer(broker.distant, "retention", [str(next(times_ms)), *topics]), "orders-", MANIFESTS).wall_ms


def apply_growth(broker: Broker) -> tuple[Run, Run]:
    topics, totals = fill(broker, MANIFESTS), itertools.count(2)

    def run() -> float:
        total = next(totals)
        path = manifests(broker, topics, partitions=total)
        return checked(timed(broker.program, "apply", "--yes", "-f", path, "-b", broker.distant), f"{total} partitions, 1 replicas", MANIFESTS).wall_ms

    return run, lambda: checked(peer(broker.distant, "grow", [str(next(totals)), *topics]), "orders-", MANIFESTS).wall_ms


def apply_schemas(broker: Broker) -> tuple[Run, Run]:
    batches = (names(f"new-{number}", MANIFESTS) for number in itertools.count())
    port = compare.free_port()
    broker.enter_context(delaying_proxy(port, broker.api_port))

    def texts() -> dict[str, str]:
        return {subject: json.dumps({"type": "record", "name": subject.replace("-", "_"), "fields": []}) for subject in next(batches)}

    def run() -> float:
        path = write_manifests(broker, "Schema", {subject: {"subject": subject, "schema": text} for subject, text in texts().items()})
        return checked(timed(broker.program, "apply", "--yes", "-f", path, "-b", broker.distant), "version 1, id ", MANIFESTS).wall_ms

    return run, lambda: checked(timed(REGISTRY_PYTHON, "-c", REGISTER, f"http://127.0.0.1:{port}", json.dumps(texts())), "new-", MANIFESTS).wall_ms


def list_acls(broker: Broker) -> tuple[Run, Run]:
    topics = names("orders", TOPICS)
    tool = [broker.program, "kafka-acls", "--bootstrap-server", broker.distant, *(f"--topic={topic}" for topic in topics)]
    timed(*tool, "--add", "--allow-principal", "User:shop", "--operation", "Read")
    return (
        lambda: checked(timed(*tool, "--list"), "orders-", TOPICS).wall_ms,
        lambda: checked(peer(broker.distant, "acls", topics), "orders-", TOPICS).wall_ms,
    )


def apply_groups(broker: Broker) -> tuple[Run, Run]:
    groups, topics = names("billing", GROUPS), fill(broker, GROUPS)
    commit(broker, groups, topics)
    path = write_manifests(broker, "ConsumerGroup", {group: {"topics": [topic]} for group, topic in zip(groups, topics, strict=True)})
    broker.millrace("apply", "--yes", "-f", path)
    return (
        lambda: checked(timed(broker.program, "apply", "--yes", "-f", path, "-b", broker.distant), "0 members", GROUPS).wall_ms,
        lambda: checked(peer(broker.distant, "groups"), "billing-", GROUPS).wall_ms,
    )


def apply_more(broker: Broker) -> tuple[Run, Run]:
    def run(count: int) -> float:
        # The status says that there are changes.
        took = timed(broker.program, "apply", "--dry-run", "-f", manifests(broker, names("new", count)), "-b", broker.bootstrap, status=1)
        return checked(took, "WouldChange", count).cpu_ms

    return lambda: run(10 * TOPICS), lambda: run(TOPICS)


def stop_dev(broker: Broker) -> tuple[Run, Run]:
    def run(count: int) -> float:
        ports = ["--port", compare.free_port(2 * count), "--http-port", compare.free_port(count)]
        with tempfile.TemporaryDirectory(dir=broker.directory) as data:
            command = [broker.program, "dev", "--brokers", count, "--data-dir", data, "--log-level", "error", *ports]
            with subprocess.Popen(list(map(str, command)), stdout=subprocess.PIPE, text=True) as dev:
                is_ready = any("Ctrl-C stops" in line for line in dev.stdout)
                started = time.monotonic()
                dev.send_signal(signal.SIGINT)
                if dev.wait() or not is_ready:
                    raise SystemExit("millrace dev has failed")
                return (time.monotonic() - started) * 1000

    return lambda: run(3), lambda: run(1)


SEARCH = ["consume", "--contains", "needle", "-f", "%t\\n"]
CASES = {
    "describe": Case(f"`topics describe` of {TOPICS} topics, {DISTANT}", ADMIN_CLIENT, 2, functools.partial(read_topics, "describe", ["topics", "describe"])),
    "offsets": Case(f"`offsets` of {TOPICS} topics, {DISTANT}", ADMIN_CLIENT, 2, functools.partial(read_topics, "offsets", ["offsets"])),
    "search": Case(f"a search in {TOPICS} topics, {DISTANT}", ADMIN_CLIENT, 3, functools.partial(read_topics, "search", SEARCH)),
    "groups": Case(f"`groups list` of {GROUPS} groups that lag, {DISTANT}", ADMIN_CLIENT, 2, list_groups),
    "wait": Case(f"one check of `groups wait` for {GROUPS} groups, {DISTANT}", ADMIN_CLIENT, 2, wait_for_groups),
    "queue": Case(f"`queues create`, {DISTANT}", f"{ADMIN_CLIENT}, only its topics", 2, create_queue),
    "reset": Case(f"`kafka-consumer-groups --reset-offsets` of {GROUPS} groups, {DISTANT}", ADMIN_CLIENT, 2, reset_groups),
    "apply": Case(f"`apply` of {MANIFESTS} new Topics, {DISTANT}", ADMIN_CLIENT, 3, apply, needs_operator=True),
    "apply-retention": Case(f"`apply` of a shorter retention to {MANIFESTS} Topics, {DISTANT}", ADMIN_CLIENT, 3, apply_retention, needs_operator=True),
    "apply-growth": Case(f"`apply` of another partition to {MANIFESTS} Topics, {DISTANT}", ADMIN_CLIENT, 2, apply_growth, needs_operator=True),
    "apply-schemas": Case(f"`apply` of {MANIFESTS} new Schemas, {DISTANT}", ADMIN_CLIENT, 2, apply_schemas, needs_operator=True),
    "acls": Case(f"`kafka-acls --list` of {TOPICS} topics, {DISTANT}", ADMIN_CLIENT, 2, list_acls, WITH_ACLS),
    "apply-groups": Case(f"`apply` of {GROUPS} unchanged ConsumerGroups, {DISTANT}", ADMIN_CLIENT, 3, apply_groups, needs_operator=True),
    "more-manifests": Case(f"`apply --dry-run` of {10 * TOPICS:,} Topics, CPU time", f"{TOPICS} Topics", 10, apply_more, needs_operator=True),
    "more-groups": Case(f"`groups list` of {30 * GROUPS:,} groups, CPU time", f"{GROUPS} groups", 30, list_more_groups),
    "dev": Case("Ctrl-C of `dev` with three brokers", "one broker", None, stop_dev),
}
