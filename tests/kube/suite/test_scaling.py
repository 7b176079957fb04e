"""What applications with default consumers receive while topics grow and groups scale, on three brokers."""

import json
import re
import time
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

import pytest

from harness.paths import CACHE, REPOSITORY
from harness.waiting import until
from support.applications import (
    SLOW,
    deploy,
    deployment,
    kill_broker,
    millrace,
    produce,
)
from support.kafka import (
    THREE_BROKERS,
    KafkaNamespace,
    group,
    kafka_namespace,
    resource,
    topic,
)
from support.operator import crash, metrics
from support.shell import Namespace, Shell

pytestmark = pytest.mark.long

DEADLINE_S = 180
# It commits each record, and hangs on the message -1.
FRAGILE = """
import json, time
from kafka import KafkaConsumer

consumer = KafkaConsumer("logss", bootstrap_servers="localhost:9092", group_id="parse-logs", client_id="fragile",
                         enable_auto_commit=False, max_poll_records=1)
for record in consumer:
    number = json.loads(record.value)["message"]
    while number == -1:
        time.sleep(1)
    print("INFO", number)
    consumer.commit()
"""


@pytest.fixture(scope="module")
def kafka(operator: Namespace, shell: Shell, local_node: object) -> Iterator[KafkaNamespace]:
    cluster = THREE_BROKERS.replace("config: {", "config: {log.retention.check.interval.ms: 1000, ")
    with kafka_namespace(shell, "scaling", cluster) as kafka:
        yield kafka


def tutorial_consumer() -> str:
    """The tutorial's parse.py. It gets the default auto_offset_reset, with which Kafka skips records."""
    program = (REPOSITORY / "broker/docs/tutorial.md").read_text().split("# parse.py\n")[1].split("```")[0]
    program = re.sub(r'auto_offset_reset="earliest",?', "", program)
    assert "auto_offset_reset" not in program
    return program


def scaled(name: str) -> dict[str, Any]:
    return {"targetRef": {"name": name}, "minReplicas": 0, "maxReplicas": 1, "lagPerReplica": 10}


def received(kafka: KafkaNamespace, name: str) -> list[int]:
    log = kafka.shell.try_run(f"kubectl -n {kafka.name} logs --selector app={name} --tail=-1").out
    return [int(number) for number in re.findall(r"INFO (\d+)$", log, re.MULTILINE)]


def wait_received(kafka: KafkaNamespace, name: str, numbers: Iterable[int]) -> None:
    missing = set(numbers)

    def has_all() -> bool:
        missing.difference_update(received(kafka, name))
        return not missing

    until(lambda: f"{name} has all records, but lacks {len(missing)}: {sorted(missing)[:20]}", has_all, DEADLINE_S, 1)


def wait_status(kafka: KafkaNamespace, what: str, **expected: object) -> None:
    kafka.wait_for(what, f"has {expected}", lambda found: expected.items() <= found.get("status", {}).items(), DEADLINE_S)


@pytest.mark.ci
def test_growth_and_scaling_from_zero_deliver_every_record_despite_crashes(kafka: KafkaNamespace, operator: Namespace) -> None:
    deploy(kafka, "sleeping", "logss", 0, tutorial_consumer())
    kafka.apply(topic("logss", partitions=1) + group("sleeping", topics=["logss"], autoscaling=scaled("sleeping")))
    kafka.wait_ready("topic/logss", "consumergroup/sleeping", deadline_s=DEADLINE_S)
    # This group has no ConsumerGroup.
    deploy(kafka, "running", "logss", 1, tutorial_consumer())

    def describe() -> str:
        return str(kafka.shell.try_run(f"kubectl -n {kafka.name} exec main-broker-0 -- millrace groups describe running").out)

    until(lambda: f"the member has committed: {describe()}", lambda: re.search(r"^logss +0 +0 ", describe(), re.MULTILINE), DEADLINE_S, 1)
    coordinator = int(re.findall(r"^coordinator +(\d+)", describe(), re.MULTILINE)[0])
    other = (coordinator + 1) % 3
    assert kafka.get("deployment sleeping")["spec"]["replicas"] == 0

    kafka.apply(topic("logss", partitions=4))
    crash(operator)
    wait_status(kafka, "topic logss", partitions=4)
    kill_broker(kafka, coordinator)
    produce(kafka, "logss", range(3000), other)
    crash(operator)
    for name in ["running", "sleeping"]:
        wait_received(kafka, name, range(3000))
    wait_status(kafka, "consumergroup sleeping", lagRecords=0, verdict="caught-up")
    assert kafka.get(f"pod main-broker-{coordinator}")["status"]["containerStatuses"][0]["restartCount"] > 0
    kafka.kubectl("delete consumergroup/sleeping deployment/sleeping deployment/running")
    kafka.wait_ready("brokercluster/main", deadline_s=DEADLINE_S)


def test_a_stalled_partition_is_named_and_only_its_record_is_skipped(kafka: KafkaNamespace, operator: Namespace) -> None:
    deploy(kafka, "fragile", "jobs", 0, FRAGILE)
    spec = {"topics": ["jobs"], "autoscaling": scaled("fragile"), "stalledAfterSeconds": 20}
    kafka.apply(topic("jobs", partitions=2) + group("fragile", **spec))
    kafka.wait_ready("topic/jobs", "consumergroup/fragile", deadline_s=DEADLINE_S)
    produce(kafka, "jobs --partition 1", [-1, *range(50)])
    kafka.wait_condition("consumergroup fragile", "Stalled", "True", "NoProgress", DEADLINE_S)
    address = kafka.kubectl("get pods --selector app=fragile -o jsonpath='{.items[0].status.podIP}'")
    stalled = {"topic": "jobs", "partition": 1, "offset": 0, "client": f"fragile at {address}"}
    wait_status(kafka, "consumergroup fragile", stalledPartition=stalled, lagRecords=51, verdict="stalled")
    assert "millrace consume jobs:1 --from 0" in kafka.wait_condition("consumergroup fragile", "KeepingUp", "False", "Stalled")["message"]
    crash(operator)
    produce(kafka, "jobs --partition 0", range(50, 100))
    wait_status(kafka, "consumergroup fragile", stalledPartition=stalled, lagRecords=101)
    assert 'millrace_resource_warning{condition="Stalled",kind="ConsumerGroup",name="fragile"' in metrics(operator)

    skip = {"id": "skip", "to": {"shiftBy": 1}, "stopMembers": True}
    kafka.apply(group("fragile", **spec, offsetReset={**skip, "topics": ["jobs:7"]}))
    assert "no partition jobs:7" in kafka.wait_condition("consumergroup fragile", "OffsetsReset", "False", "PartitionsUnknown")["message"]
    assert kafka.get("deployment fragile")["spec"]["replicas"] == 1
    kafka.apply(group("fragile", **spec, offsetReset={**skip, "topics": ["jobs:1@0"]}))
    wait_received(kafka, "fragile", range(100))
    wait_status(kafka, "consumergroup fragile", lagRecords=0)
    assert kafka.condition("consumergroup fragile", "Stalled") == {}

    generation = kafka.get("deployment fragile")["metadata"]["generation"]
    kafka.apply(group("fragile", **spec, offsetReset={**skip, "id": "late", "to": {"offset": 1}, "topics": ["jobs:1@0"]}))
    kafka.wait_condition("consumergroup fragile", "OffsetsReset", "False", "NotAtOffset")
    assert kafka.get("deployment fragile")["metadata"]["generation"] == generation, "the members were stopped"
    assert kafka.get("consumergroup fragile")["status"]["offsetReset"]["id"] == "skip"
    assert "late" in kafka.get("consumergroup fragile")["status"]["offsetResetHistory"]["ids"], "a rewind would apply it"
    assert "ReplicasOverridden" not in dict(kafka.events("fragile"))
    kafka.kubectl("delete consumergroup/fragile deployment/fragile")


def test_a_helm_release_repairs_a_stalled_consumer(kafka: KafkaNamespace, operator: Namespace, tmp_path: Path) -> None:
    """Helm reads the conditions from version 4 on."""
    helm = CACHE / "helm-4/bin/helm"
    templates = tmp_path / "templates"
    templates.mkdir()
    (tmp_path / "Chart.yaml").write_text("{apiVersion: v2, name: app, version: 1.0.0}")
    (templates / "group.yaml").write_text(group("released", topics=["mail"], stalledAfterSeconds=10))

    def release(program: str) -> None:
        (templates / "members.yaml").write_text(deployment(kafka, "released", "mail", 1, program))
        kafka.shell.run(f"{helm} upgrade --install app {tmp_path} --namespace {kafka.name} --wait --timeout 90s", deadline_s=DEADLINE_S)

    kafka.apply(topic("mail", partitions=1))
    kafka.wait_ready("topic/mail", deadline_s=DEADLINE_S)
    release(FRAGILE)
    kafka.wait_ready("consumergroup/released", deadline_s=DEADLINE_S)
    produce(kafka, "mail", [-1, 0])
    kafka.wait_condition("consumergroup released", "PartitionStalled", "True", "NoProgress", DEADLINE_S)
    assert kafka.condition("consumergroup released", "Stalled") == {}
    assert 'millrace_resource_warning{condition="Stalled",kind="ConsumerGroup",name="released"' in metrics(operator)
    until("the stall has an Event", lambda: "Stalled" in dict(kafka.events("released")))

    kafka.kubectl("annotate consumergroup released millrace.dev/stalled-condition=true")
    kafka.wait_condition("consumergroup released", "Stalled", "True", "NoProgress")
    kafka.kubectl("annotate consumergroup released millrace.dev/stalled-condition-")
    kafka.wait_condition("consumergroup released", "PartitionStalled", "True", "NoProgress")

    release(FRAGILE.replace("number == -1", "False"))
    wait_status(kafka, "consumergroup released", lagRecords=0)
    assert kafka.condition("consumergroup released", "PartitionStalled") == {}
    kafka.shell.run(f"{helm} uninstall app --namespace {kafka.name}")


def test_scaling_by_hand_gets_a_warning_unless_the_group_is_paused(kafka: KafkaNamespace) -> None:
    def wait_scaled_back(replicas: int) -> None:
        until(f"{replicas} replicas are set back", lambda: any(f"from {replicas} to 1" in note for _, note in kafka.events("manual")), 60)

    deploy(kafka, "manual", "quiet", 0, SLOW)
    kafka.apply(topic("quiet", partitions=1) + group("manual", topics=["quiet"], autoscaling={**scaled("manual"), "minReplicas": 1}))
    wait_scaled_back(0)
    kafka.kubectl("annotate consumergroup manual millrace.dev/pause=true")
    kafka.wait_condition("consumergroup manual", "Paused", "True", "Annotated")
    kafka.kubectl("scale deployment manual --replicas 2")
    kafka.kubectl("annotate consumergroup manual millrace.dev/pause-")
    wait_scaled_back(2)
    assert "ReplicasOverridden" not in dict(kafka.events("manual"))

    kafka.kubectl("scale deployment manual --replicas 3")
    wait_scaled_back(3)
    assert "millrace.dev/pause" in dict(kafka.events("manual"))["ReplicasOverridden"]
    kafka.kubectl("delete consumergroup/manual deployment/manual")


def test_a_stateful_set_and_a_rollout_are_scaled_but_never_the_brokers(kafka: KafkaNamespace) -> None:
    """Argo's controller does not run here, so the Rollout gets no pods."""

    def scaling(name: str, kind: str, target: str) -> str:
        autoscaling = {"targetRef": {"kind": kind, "name": target}, "minReplicas": 2, "maxReplicas": 2, "targetSeconds": 60}
        return str(group(name, topics=["kinds"], autoscaling=autoscaling))

    kafka.apply(topic("kinds", partitions=2))
    kafka.wait_ready("topic/kinds", deadline_s=DEADLINE_S)
    members = json.loads(deployment(kafka, "static", "kinds", 0, SLOW))
    kafka.apply(json.dumps({**members, "kind": "StatefulSet", "spec": {**members["spec"], "serviceName": "static"}}))
    kafka.apply(scaling("static", "StatefulSet", "static") + scaling("wrong", "StatefulSet", "main-broker"))
    wait_status(kafka, "consumergroup static", members=2, desiredReplicas=2)
    revision = kafka.get("pod static-1")["metadata"]["labels"]["controller-revision-hash"]
    kafka.wait_for("consumergroup static", "has seen the pods", lambda found: found["status"].get("scaling", {}).get("podTemplateHash") == revision)
    assert "belongs to a BrokerCluster" in kafka.wait_condition("consumergroup wrong", "Ready", "False", "ScaleRejected")["message"]
    assert kafka.get("statefulset main-broker")["spec"]["replicas"] == 3

    kafka.apply(scaling("canary", "Rollout", "static"))
    assert "no Rollout static" in kafka.wait_condition("consumergroup canary", "Ready", "False", "ScaleTargetNotFound")["message"]
    kafka.kubectl("apply --server-side -f tests/kube/suite/definitions/rollouts.argoproj.io.yaml")
    try:
        kafka.kubectl("wait --for=condition=Established crd/rollouts.argoproj.io")
        rollout = json.dumps({**members, "apiVersion": "argoproj.io/v1alpha1", "kind": "Rollout"})
        until("the Rollout is accepted", lambda: kafka.shell.try_run(f"kubectl -n {kafka.name} apply -f -", rollout).code == 0, 60, 1)
        until("it is scaled", lambda: kafka.kubectl("get rollouts.argoproj.io static -o jsonpath='{.spec.replicas}'") == "2", DEADLINE_S, 1)
    finally:
        kafka.kubectl("delete crd rollouts.argoproj.io")
    kafka.kubectl("delete consumergroup/static consumergroup/wrong consumergroup/canary statefulset/static")


@pytest.mark.parametrize("rule", ["lagPerReplica", "targetSeconds"])
def test_each_backlog_keeps_its_own_member_when_the_topic_grows(kafka: KafkaNamespace, rule: str) -> None:
    name = rule.lower()

    def has_four_busy_members(partitions: int) -> bool:
        described = kafka.tool(f"kafka-consumer-groups --describe --group {name}")
        owners = dict(re.findall(rf"^{name} +{name} +(\d+) .*? (rdkafka-\S+)", described, re.MULTILINE))
        return len(owners) == partitions and len({owners.get(number) for number in "0123"}) == 4

    deploy(kafka, name, name, 0, SLOW)
    kafka.apply(topic(name, partitions=4) + group(name, topics=[name], autoscaling={"targetRef": {"name": name}, "maxReplicas": 8, rule: 60}))
    kafka.wait_ready(f"topic/{name}", f"consumergroup/{name}", deadline_s=DEADLINE_S)
    for partition in range(4):
        produce(kafka, f"{name} --partition {partition}", range(10_000))
    wait_status(kafka, f"consumergroup {name}", members=4)
    until("each partition has its own member", lambda: has_four_busy_members(4), DEADLINE_S, 1)
    assert ("memberCapacity" in kafka.get(f"consumergroup {name}")["status"]) == (rule == "targetSeconds")

    kafka.apply(topic(name, partitions=8, allowReordering=True))
    until("the old partitions have four members again", lambda: has_four_busy_members(8), DEADLINE_S, 1)
    kafka.kubectl(f"delete consumergroup/{name} deployment/{name}")


def test_autoscaling_waits_while_a_rebalance_would_skip_records(kafka: KafkaNamespace) -> None:
    kafka.apply(topic("older", partitions=2))
    kafka.wait_ready("topic/older", deadline_s=DEADLINE_S)
    produce(kafka, "older", range(40))
    deploy(kafka, "younger", "older", 1, SLOW.replace("consumer.poll(0.2)", "(record := consumer.poll(0.2))").replace("time.sleep(0.1)", "print(record.value(), flush=True); time.sleep(0.1)"))
    until("the member has both partitions", lambda: kafka.shell.try_run(f"kubectl -n {kafka.name} exec main-broker-0 -- millrace groups describe younger").out.count("rdkafka") >= 2, DEADLINE_S, 1)
    kafka.apply(group("younger", topics=["older"], autoscaling={**scaled("younger"), "maxReplicas": 2, "lagPerReplica": 100}))
    wait_status(kafka, "consumergroup younger", verdict="no-offsets")

    # The client reads one backlog after the other.
    produce(kafka, "older", range(1000, 1800))
    kafka.wait_condition("consumergroup younger", "AutoscalingBlocked", "True", "StartUnknown", DEADLINE_S)
    assert kafka.get("deployment younger")["spec"]["replicas"] == 1

    wait_status(kafka, "consumergroup younger", members=2, lagRecords=0)
    assert {int(number) for number in re.findall(r'"message": (\d+)', kafka.kubectl("logs --selector app=younger --tail=-1"))} == set(range(1000, 1800))
    assert kafka.condition("consumergroup younger", "AutoscalingBlocked") == {}
    kafka.kubectl("delete consumergroup/younger deployment/younger")


def test_a_topic_with_keys_grows_only_with_the_waiver_and_a_refusal_can_be_reverted(kafka: KafkaNamespace) -> None:
    kafka.apply(topic("accounts", partitions=2))
    kafka.wait_ready("topic/accounts", deadline_s=DEADLINE_S)
    produce(kafka, "accounts", range(40))
    kafka.apply(topic("accounts", partitions=4))
    assert "allowReordering" in kafka.wait_condition("topic accounts", "Ready", "False", "HasKeys")["message"]
    kafka.apply(topic("accounts", partitions=2))
    kafka.wait_ready("topic/accounts", deadline_s=DEADLINE_S)

    kafka.apply(topic("accounts", partitions=3, allowReordering=True))
    wait_status(kafka, "topic accounts", partitions=3)
    kafka.kubectl("delete topic accounts")


def test_a_topic_that_a_producer_has_created_stays_ready_and_its_limit_is_named_without_load(kafka: KafkaNamespace) -> None:
    millrace(kafka, "topics create visits --partitions 1")
    produce(kafka, "visits", range(40))
    kafka.apply(topic("visits", partitions=4))
    kafka.wait_condition("topic visits", "GrowthRefused", "True", "HasKeys")
    kafka.wait_ready("topic/visits", deadline_s=DEADLINE_S)

    deploy(kafka, "counter", "visits", 0, tutorial_consumer())
    autoscaling = scaled("counter") | {"maxReplicas": 4}
    limits = {"maxPartitions": 4, "lagPerPartition": 1000}
    kafka.apply(topic("visits", allowReordering=True, autoscaling=limits) + group("counter", topics=["visits"], autoscaling=autoscaling))
    kafka.wait_condition("topic visits", "AutoscalingBlocked", "True", "HasKeys")
    assert "visits" in kafka.wait_condition("consumergroup counter", "TooFewPartitions", "True", "TopicCannotGrow")["message"]

    kafka.apply(topic("visits", autoscaling=limits | {"allowReordering": True}))
    until("the group can grow", lambda: not kafka.condition("consumergroup counter", "TooFewPartitions"), DEADLINE_S, 1)
    assert (kafka.partitions("visits"), kafka.condition("topic visits", "AutoscalingBlocked")) == (1, {})
    kafka.kubectl("delete consumergroup/counter deployment/counter topic/visits")


def shorten_retention(kafka: KafkaNamespace, name: str, key: str, value: int) -> None:
    kafka.apply(topic(name, partitions=1, config={key: value}))
    until(f"{key} is refused", lambda: f"{key}={value} until" in kafka.condition(f"topic {name}", "Ready")["message"], DEADLINE_S)
    confirmation = kafka.condition(f"topic {name}", "Ready")["message"].split('"')[1]
    kafka.apply(topic(name, partitions=1, config={key: value}, confirmDeletion=confirmation))


def test_retention_of_unread_records_is_reported_before_and_after(kafka: KafkaNamespace) -> None:
    kafka.apply(topic("brief", partitions=1))
    kafka.wait_ready("topic/brief", deadline_s=DEADLINE_S)
    kafka.apply(resource("ConsumerGroup", "early", {"topics": ["brief"]}, annotations={"millrace.dev/pause": "true"}))
    produce(kafka, "brief", range(100))
    produced = time.time()
    kafka.kubectl("annotate consumergroup early millrace.dev/pause-")
    kafka.wait_condition("consumergroup early", "StartKnown", "True", "FirstRecord")
    until("a new resource is younger than the records in whole seconds", lambda: time.time() > produced + 1)
    kafka.apply(group("late", topics=["brief"]))
    kafka.wait_condition("consumergroup late", "StartKnown", "False", "StartUnknown")
    kafka.apply(group("late", topics=["brief"], offsetReset={"id": "start", "to": {"offset": 10}}))
    kafka.wait_condition("consumergroup late", "StartKnown", "True", "FirstRecord")
    shorten_retention(kafka, "brief", "retention.bytes", 100)
    kafka.wait_condition("consumergroup late", "RecordsAtRisk", "True", "RetentionNear", DEADLINE_S)
    shorten_retention(kafka, "brief", "retention.ms", 1)
    kafka.wait_condition("consumergroup late", "RecordsLost", "True", "DeletedUnread", DEADLINE_S)
    wait_status(kafka, "consumergroup late", lostRecords=90)
    until("both have an Event", lambda: {"RecordsAtRisk", "RecordsLost"} <= set(dict(kafka.events("late"))))


def test_a_compacted_topic_does_not_grow_by_itself(kafka: KafkaNamespace) -> None:
    millrace(kafka, "topics create table --partitions 1 --config cleanup.policy=compact")
    kafka.apply(topic("table", autoscaling={"maxPartitions": 4, "bytesInPerPartition": 1, "stabilizationSeconds": 10}))

    def is_blocked() -> bool:
        produce(kafka, "table", range(10))
        return bool(kafka.condition("topic table", "AutoscalingBlocked").get("reason") == "Compacted")

    until("the status says why", is_blocked, DEADLINE_S, 3)
    assert kafka.partitions("table") == 1
