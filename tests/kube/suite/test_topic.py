"""Topic: creation, changes, adoption, conflicts, autoscaling and deletion."""

import json
import re
import time

import pytest

from harness.waiting import until
from support.kafka import group, kafka_namespace, resource, topic
from support.operator import crash, leader, metrics


@pytest.fixture(scope="module")
def kafka(operator, shell):
    with kafka_namespace(shell, "topics") as kafka:
        yield kafka


@pytest.mark.ci
def test_create_grow_configure_and_delete(kafka):
    kafka.apply(topic("orders", partitions=1, config={"retention.ms": 60000, "preallocate": True}))
    kafka.wait_ready("topic/orders")
    assert kafka.partitions("orders") == 1
    assert kafka.settings("orders") == {"retention.ms": "60000", "preallocate": "true"}
    assert ("Created", "topic orders: created") in kafka.events("orders")
    kafka.produce("orders", "one", "two")

    # GitOps tools must not see a difference to the applied manifest.
    kafka.kubectl("diff -f -", stdin=topic("orders", partitions=1, config={"retention.ms": 60000, "preallocate": True}))
    assert kafka.kubectl("get bc,tp,cg -o name").split() == ["brokercluster.millrace.dev/main", "topic.millrace.dev/orders"]

    kafka.kubectl("""patch topic orders --type merge -p '{"spec":{"partitions":4}}'""")
    kafka.wait_for("topic orders", "shows 4 partitions", lambda one: one["status"]["partitions"] == 4)
    assert kafka.partitions("orders") == 4
    read = kafka.tool("kafka-console-consumer --topic orders --from-beginning --max-messages 2")
    assert read.split() == ["one", "two"], "records were lost"

    kafka.apply(topic("orders", partitions=4, config={"segment.bytes": "1048576"}))
    until(lambda: kafka.settings("orders"), lambda: kafka.settings("orders") == {"segment.bytes": "1048576"})
    kafka.wait_ready("topic/orders")
    columns = kafka.kubectl("get topics orders").splitlines()
    assert columns[0].split()[:4] == ["NAME", "CLUSTER", "PARTITIONS", "REPLICAS"]
    assert columns[1].split()[:5] == ["orders", "main", "4", "1", "True"]

    kafka.kubectl("delete topic orders --timeout=30s")
    until("the cluster says how to delete the topic", lambda: "millrace topics delete orders" in dict(kafka.events("main")).get("Retained", ""))
    kafka.apply(topic("orders", config={"retention.ms": 30}, deletionPolicy="Delete"))
    held = kafka.wait_condition("topic orders", "Ready", "False", "WouldDeleteRecords")["message"]
    assert "up to 2 records of orders" in held
    assert kafka.settings("orders") == {"segment.bytes": "1048576"}
    kafka.apply(topic("orders", config={"retention.ms": 30}, deletionPolicy="Delete", confirmDeletion=held.split('"')[1]))
    kafka.wait_ready("topic/orders")
    assert kafka.settings("orders")["retention.ms"] == "30"
    kafka.kubectl("delete topic orders --timeout=30s")
    assert kafka.topics().isdisjoint({"orders"})


@pytest.mark.parametrize(
    ("patch", "reason"),
    [
        ('{"spec":{"partitions":2}}', "partitions can be added, not removed"),
        ('{"spec":{"clusterRef":{"name":"other"}}}', "clusterRef cannot change"),
        ('{"spec":{"topicName":"other"}}', "the name of the topic cannot change"),
        ('{"spec":{"partitions":0}}', "should be greater than or equal to 1"),
    ],
)
def test_forbidden_changes_are_rejected_at_admission(kafka, patch, reason):
    kafka.apply(topic("fixed", partitions=3))
    kafka.wait_ready("topic/fixed")
    refused = kafka.shell.try_run(f"kubectl -n {kafka.name} patch topic fixed --type merge -p '{patch}'")
    assert refused.code != 0 and reason in refused.err, str(refused)


@pytest.mark.parametrize("name", ["not a name", "ä", "..", "n" * 250])
def test_invalid_names_are_rejected_at_admission(kafka, name):
    refused = kafka.shell.try_run(f"kubectl -n {kafka.name} apply -f -", stdin=topic("illegal", topicName=name))
    assert refused.code != 0 and "spec.topicName" in refused.err, str(refused)


def test_drift_is_corrected_except_for_unmanaged_settings(kafka):
    manifest = topic("drifting", config={"retention.ms": 60000}, unmanagedConfig=["segment.bytes"])
    kafka.apply(manifest)
    kafka.apply(topic("nullable", config={"retention.ms": 60000}))
    kafka.kubectl("apply --server-side --force-conflicts -f -", stdin=topic("nullable", config={"retention.ms": None}))
    kafka.wait_ready("topic/drifting", "topic/nullable")
    alter = "kafka-configs --alter --entity-type topics --entity-name"
    kafka.tool(f"{alter} drifting --add-config retention.ms=1,segment.bytes=1048576,max.message.bytes=2000")
    kafka.tool(f"{alter} nullable --add-config retention.ms=2")
    kafka.tool("kafka-topics --alter --topic drifting --partitions 2")
    wanted = {"retention.ms": "60000", "segment.bytes": "1048576"}
    until(lambda: kafka.settings("drifting"), lambda: kafka.settings("drifting") == wanted, 90, interval_s=1)
    assert kafka.settings("nullable") == {"retention.ms": "2"}
    # The manifest does not set the partition count, so any number is accepted.
    kafka.wait_for("topic drifting", "shows 2 partitions", lambda one: one["status"]["partitions"] == 2)
    notes = lambda: [note for reason, note in kafka.events("drifting") if reason == "ConfigChanged"]
    until(lambda: f"there is an Event: {notes()}", lambda: any("retention.ms" in note for note in notes()))


def test_an_adopted_compacted_topic_keeps_its_policy_and_its_partitions(kafka):
    kafka.tool("kafka-topics --create --topic table --partitions 2 --replication-factor 1 --config cleanup.policy=compact")
    kafka.tool("kafka-console-producer --topic table --property parse.key=true", stdin="k\tkept\n")
    kafka.apply(topic("table", partitions=3, config={"segment.bytes": 2097152}))
    kafka.wait_ready("topic/table")
    assert kafka.partitions("table") == 2
    assert kafka.settings("table") == {"cleanup.policy": "compact", "segment.bytes": "2097152"}


def test_existing_topics_are_adopted(kafka):
    """They keep their records, and settings that the manifest does not contain."""
    configs = "--config max.message.bytes=500000 --config segment.bytes=1048576"
    kafka.tool(f"kafka-topics --create --topic there --partitions 2 --replication-factor 1 {configs}")
    kafka.tool("kafka-console-producer --topic there", stdin="kept\n")
    kafka.apply(topic("mine", topicName="there", partitions=3, config={"segment.bytes": 2097152}))
    kafka.wait_ready("topic/mine")
    assert kafka.get("topic mine")["status"]["origin"] == "Adopted"
    assert kafka.partitions("there") == 3
    assert kafka.settings("there") == {"max.message.bytes": "500000", "segment.bytes": "2097152"}
    assert "Adopted" in [reason for reason, _ in kafka.events("mine")]

    # A setting that is removed from the manifest keeps its value.
    kafka.apply(topic("mine", topicName="there", partitions=4))
    kafka.wait_for("topic mine", "has 4 partitions", lambda one: one["status"]["partitions"] == 4)
    assert kafka.settings("there") == {"max.message.bytes": "500000", "segment.bytes": "2097152"}

    # A second resource adopts the topic as well, instead of treating it as its own creation.
    kafka.apply(topic("renamed", topicName="there", partitions=4))
    kafka.wait_condition("topic renamed", "Ready", "False", "ResourceConflict")
    kafka.kubectl("delete topic mine --timeout=30s")
    kafka.wait_ready("topic/renamed")
    assert kafka.get("topic renamed")["status"]["origin"] == "Adopted"
    assert kafka.settings("there") == {"max.message.bytes": "500000", "segment.bytes": "2097152"}
    kafka.kubectl("delete topic renamed --timeout=30s")
    assert kafka.tool("kafka-console-consumer --topic there --from-beginning --max-messages 1").split() == ["kept"]
    kafka.apply(topic("there", deletionPolicy="Delete"))
    kafka.wait_ready("topic/there")
    kafka.kubectl("delete topic there --timeout=30s")
    assert "there" not in kafka.topics()

    kafka.tool("kafka-topics --create --topic wide --partitions 6 --replication-factor 1")
    kafka.apply(topic("wide", partitions=2))
    condition = kafka.wait_condition("topic wide", "Ready", "False", "TooManyPartitions")
    assert "6" in condition["message"] and "2" in condition["message"], condition
    assert kafka.partitions("wide") == 6
    # Admission only compares with the previous value, so this is possible in two steps.
    for partitions, reason in [("6", "Ready"), ("null", "Ready"), ("4", "TooManyPartitions")]:
        kafka.kubectl(f"patch topic wide --type merge -p '{{\"spec\":{{\"partitions\":{partitions}}}}}'")
        kafka.wait_condition("topic wide", "Ready", "True" if reason == "Ready" else "False", reason)
    assert kafka.partitions("wide") == 6


def test_two_resources_for_one_topic(kafka):
    contested = {"topicName": "contested", "deletionPolicy": "Delete"}
    kafka.apply(topic("first", **contested, partitions=1))
    kafka.wait_ready("topic/first")
    kafka.apply(topic("second", **contested, partitions=5, config={"retention.ms": 5}))
    condition = kafka.wait_condition("topic second", "Ready", "False", "ResourceConflict")
    assert "first" in condition["message"], condition
    assert kafka.partitions("contested") == 1 and kafka.settings("contested") == {}
    # Deleting the resource that lost the conflict keeps the topic.
    kafka.kubectl("delete topic second --timeout=30s")
    assert kafka.partitions("contested") == 1
    # Renaming a resource in Git: the new one is applied before the old one is deleted.
    kafka.produce("contested", "record")
    kafka.apply(topic("third", **contested, partitions=2))
    kafka.kubectl("delete topic first --timeout=30s")
    kafka.wait_ready("topic/third")
    assert kafka.get("topic third")["status"]["origin"] == "Created"
    assert kafka.tool("kafka-console-consumer --topic contested --from-beginning --max-messages 1").split() == ["record"]
    assert kafka.partitions("contested") == 2
    notes = [note for reason, note in kafka.events("third") if reason == "TakenOver"]
    assert len(notes) == 1 and "Topic topics/first" in notes[0], kafka.events("third")
    # Argo CD deletes the old one first.
    kafka.kubectl("delete topic third --wait=false")
    kafka.apply(topic("fourth", **contested))
    kafka.wait_for("topic third", "is deleted", lambda one: one is None, 30)
    kafka.wait_ready("topic/fourth")
    assert kafka.tool("kafka-console-consumer --topic contested --from-beginning --max-messages 1").split() == ["record"]
    kafka.kubectl("delete topic fourth --timeout=30s")
    assert "contested" not in kafka.topics(), "the topic was not deleted"


def test_errors_of_the_brokers_are_reported_until_corrected(kafka):
    kafka.apply(topic("wrong", replicationFactor=3))
    condition = kafka.wait_condition("topic wrong", "Ready", "False", "InvalidReplicationFactor")
    assert "3" in condition["message"], condition
    kafka.apply(topic("wrong", config={"retention.mss": 5}))
    condition = kafka.wait_condition("topic wrong", "Ready", "False", "InvalidConfig")
    assert "retention.mss" in condition["message"], condition
    kafka.apply(topic("wrong", config={"cleanup.policy": ["compact", "delete"]}))
    until("the list is reported", lambda: "compact,delete" in kafka.condition("topic wrong", "Ready")["message"])
    assert "cleanup.policy is a list" in kafka.condition("topic wrong", "Ready")["message"]
    assert "wrong" not in kafka.topics()
    kafka.apply(topic("wrong", config={"retention.ms": 5}))
    kafka.wait_ready("topic/wrong")

    # The names collide, so only one of the topics can be created.
    kafka.apply("\n".join([topic("dotted", topicName="a.b"), topic("underscored", topicName="a_b")]))
    reasons = lambda: {name: kafka.condition(f"topic {name}", "Ready").get("reason") for name in ("dotted", "underscored")}
    until(reasons, lambda: sorted(map(str, reasons().values())) == ["InvalidName", "Ready"])
    refused = next(name for name, reason in reasons().items() if reason == "InvalidName")
    message = kafka.condition(f"topic {refused}", "Ready")["message"]
    assert "a.b" in message and "a_b" in message and "dots and underscores" in message, message


def test_a_paused_topic_is_not_changed(kafka):
    manifest = resource("Topic", "asleep", {"partitions": 1}, annotations={"millrace.dev/pause": "true"})
    kafka.apply(manifest)
    kafka.wait_condition("topic asleep", "Paused", "True", "Annotated")
    assert "asleep" not in kafka.topics()
    kafka.kubectl("annotate topic asleep millrace.dev/pause-")
    kafka.wait_ready("topic/asleep")
    assert kafka.condition("topic asleep", "Paused") == {}


def test_topics_in_other_namespaces_need_permission(kafka, namespace):
    manifest = topic("guest", partitions=1, deletionPolicy="Delete").replace('{"name": "main"}', '{"name": "main", "namespace": "topics"}')
    namespace.apply(manifest)
    namespace.wait_for(
        "topic guest", "is rejected",
        lambda one: any(seen["reason"] == "NamespaceNotAllowed" for seen in one.get("status", {}).get("conditions", [])),
    )  # fmt: skip
    assert "guest" not in kafka.topics()
    allowed = f'{{"spec":{{"allowedNamespaces":["{namespace.name}"]}}}}'
    kafka.kubectl(f"patch brokercluster main --type merge -p '{allowed}'")
    namespace.wait_ready("topic/guest")
    assert kafka.partitions("guest") == 1
    # The resource moves to another namespace, and the topic keeps its records.
    kafka.produce("guest", "record")
    kafka.apply(topic("guest", deletionPolicy="Delete"))
    namespace.kubectl("delete topic guest --timeout=30s")
    kafka.wait_ready("topic/guest")
    assert kafka.tool("kafka-console-consumer --topic guest --from-beginning --max-messages 1").split() == ["record"]
    kafka.kubectl("delete topic guest --timeout=30s")
    assert "guest" not in kafka.topics()

    # Without permission, deleting the resource keeps the topic.
    namespace.apply(manifest)
    namespace.wait_ready("topic/guest")
    kafka.kubectl("patch brokercluster main --type merge -p '{\"spec\":{\"allowedNamespaces\":null}}'")
    namespace.wait_for(
        "topic guest", "is rejected",
        lambda one: any(seen["reason"] == "NamespaceNotAllowed" for seen in one["status"]["conditions"]),
    )  # fmt: skip
    namespace.kubectl("delete topic guest --timeout=30s")
    assert "guest" in kafka.topics()
    kafka.tool("kafka-topics --delete --topic guest")


def test_partitions_are_added_under_sustained_load(kafka, python):
    scaling = {"maxPartitions": 4, "bytesInPerPartition": 2000, "stabilizationSeconds": 10, "allowReordering": True}
    kafka.apply(topic("busy", partitions=1, autoscaling=scaling))
    kafka.wait_ready("topic/busy")
    python("produce", kafka.bootstrap, "--topic", "busy", "--rate", "100")
    grown = kafka.wait_for("topic busy", "has more partitions", lambda one: one["status"]["partitions"] > 1, 90)
    assert grown["status"]["partitions"] <= 4
    notes = [note for reason, note in kafka.events("busy") if reason == "Autoscaled"]
    assert notes and "2000 bytes per second" in notes[0], kafka.events("busy")
    python("parse", kafka.bootstrap, "--topic", "busy", "--group", "busy")
    has_throughput = lambda one: min(one["status"].get(f"bytes{way}PerSecond", 0) for way in ["In", "Out"]) > 1000
    kafka.wait_for("topic busy", "shows its throughput", has_throughput, 60)


def test_partitions_are_added_once_for_a_backlog(kafka, operator, python):
    """Existing records do not move to new partitions, so the same backlog must not count twice, even after an
    operator restart."""
    scaling = {"maxPartitions": 8, "lagPerPartition": 5000, "stabilizationSeconds": 10}
    kafka.apply(topic("behind", partitions=1, autoscaling=scaling))
    kafka.wait_ready("topic/behind")
    kafka.produce("behind", *(json.dumps({"level": "INFO", "message": "m", "number": number}) for number in range(20_000)))
    kafka.tool("kafka-console-consumer --topic behind --group sleepers --from-beginning --max-messages 1")
    kafka.apply(group("sleepers", topics=["behind"]))
    kafka.wait_for("consumergroup sleepers", "is behind", lambda one: one.get("status", {}).get("lagRecords") == 19_999)
    # A group without members does not cause growth, a member that needs more than an hour does.
    python("parse", kafka.bootstrap, "--topic", "behind", "--group", "sleepers", "--delay", "0.25")
    kafka.wait_for("topic behind", "has twice the partitions", lambda one: one["status"]["partitions"] == 2, 180)
    notes = lambda: [note for reason, note in kafka.events("behind") if reason == "Autoscaled"]
    until(notes, lambda: "group sleepers is" in " ".join(notes()) and "more than 5000 records" in " ".join(notes()))
    kafka.wait_condition("topic behind", "AutoscalingBlocked", "True", "TooFewMembers")
    python("parse", kafka.bootstrap, "--topic", "behind", "--group", "sleepers", "--delay", "0.25")
    crashed = crash(operator)
    until("another operator leads", lambda: leader(operator) not in (None, crashed), 60)
    # Long enough for a restarted operator to measure the backlog again.
    enough = time.time() + 2 * scaling["stabilizationSeconds"]
    series = r'^millrace_resource_last_success_timestamp_seconds\{kind="Topic",name="behind",namespace="topics"\} (\S+)$'
    reconciled_at = lambda: float((re.search(series, metrics(operator), re.M) or [0, 0])[1])
    until(lambda: f"the topic was reconciled after {enough}: {reconciled_at()}", lambda: reconciled_at() > enough, 60, 1)
    kafka.wait_condition("topic behind", "AutoscalingBlocked", "True", "UnevenLag")
    assert kafka.partitions("behind") == 2, "the same backlog was counted twice"
