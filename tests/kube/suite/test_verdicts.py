"""Healthy and broken applications for 20 minutes on three brokers, with default clients, settings and alerts.

The operator and each broker are killed once, and the operator's pod is replaced. All tests read the same recording.
"""

import contextlib
import json
import time
from dataclasses import dataclass

import pytest

from harness.prometheus import alert_rules
from harness.waiting import until
from support.applications import SLOW, deploy, kill_broker, millrace, produce
from support.kafka import THREE_BROKERS, group, kafka_namespace, topic
from support.operator import crash
from support.prometheus import Prometheus

pytestmark = pytest.mark.long

DEADLINE_S = 180
STEPS_PER_MINUTE = 4
# It writes 45 records per second to `views`, and 12 with yesterday's timestamps to `events`.
WRITER = """
import itertools, time
from confluent_kafka import Producer

producer = Producer({"bootstrap.servers": "localhost:9092"})
start = time.monotonic()
for number in itertools.count():
    producer.produce("views", "line", str(number))
    if number % 45 < 12:
        producer.produce("events", "line", str(number), timestamp=int(time.time() - 86400) * 1000)
    producer.poll(0)
    time.sleep(max(0, start + number / 45 - time.monotonic()))
"""
CONFLUENT = """
import time
from confluent_kafka import Consumer, TopicPartition

consumer = Consumer({"bootstrap.servers": "localhost:9092", "group.id": "parse-logs", "auto.offset.reset": "earliest"})
consumer.subscribe(["logss"])
while True:
    if (record := consumer.poll(1)) is not None and not record.error():
        """
KAFKA_PYTHON = """
import time
from kafka import KafkaConsumer

for record in KafkaConsumer("logss", bootstrap_servers="localhost:9092", group_id="parse-logs", auto_offset_reset="earliest"):
    """
BEHIND, STALLED = "MillraceConsumerGroupBehind", "MillraceConsumerGroupStalled"
# For each group: its topic, its program, its verdict in the end, and its alerts.
GROUPS = {
    "old-times": ("events", CONFLUENT + "pass", "keeping-up", set()),
    "at-the-end": ("quiet", SLOW, "no-offsets", set()),
    "draining": ("quiet", CONFLUENT + "time.sleep(0.1)", "catching-up", set()),
    "tolerant": ("events", CONFLUENT + "time.sleep(0.2)", "falling-behind", set()),
    "slow": ("events", CONFLUENT + "time.sleep(0.2)", "falling-behind", {BEHIND}),
    "stuck": ("events", CONFLUENT + "record.partition() == 7 and consumer.pause([TopicPartition('events', 7)])", "stalled", {BEHIND, STALLED}),
    "crashing": ("quiet", KAFKA_PYTHON + "raise ValueError(record)", "crashing", {BEHIND, STALLED}),
    "hanging": ("quiet", KAFKA_PYTHON + "time.sleep(86400)", "no-offsets", {STALLED}),
}


@dataclass
class Recording:
    # For each step: the alerts that fire, as pairs of group and name, and the generation of the steady group's Deployment.
    alerts: list
    generations: list
    # In the end: the verdicts of each view, and the status and Events of the steady group.
    views: dict
    status: dict
    events: list


def start_applications(kafka):
    kafka.apply("".join(topic(name, partitions=12) for name in ["views", "events", "quiet"]))
    kafka.wait_ready("topic/views", "topic/events", "topic/quiet", deadline_s=DEADLINE_S)
    produce(kafka, "quiet", range(20_000))
    produce(kafka, "events", range(20_000))

    deploy(kafka, "steady", "views", 0, SLOW)
    kafka.apply(group("steady", topics=["views"], autoscaling={"targetRef": {"name": "steady"}, "maxReplicas": 12, "targetSeconds": 60}))
    kafka.wait_ready("consumergroup/steady", deadline_s=DEADLINE_S)
    deploy(kafka, "writer", "views", 1, WRITER)

    for name, (topic_name, program, _, _) in GROUPS.items():
        deploy(kafka, name, topic_name, 1, program)
        if name != "tolerant":
            kafka.apply(group(name, topics=[topic_name]))
    tolerant = group("tolerant", clusterRef={"name": "main", "namespace": kafka.name}, maxLag={"records": 1_000_000})
    kafka.shell.run("kubectl -n verdicts-team apply -f -", stdin=tolerant)


def views(kafka, prometheus):
    table = kafka.shell.run("kubectl get consumergroups --all-namespaces --no-headers").splitlines()
    return {
        "kubectl": {row.split()[1]: row.split()[-1] for row in table if row.startswith(kafka.name)},
        "command": {row["group"]: row["verdict"] for row in json.loads(millrace(kafka, "groups list -o json"))},
        "metrics": {labels["group"]: labels["verdict"] for labels, _ in prometheus.query("millrace_group_verdict")},
    }


def measured_views(kafka, prometheus):
    """The preferred leaders return up to five minutes after the kills, and a new coordinator measures for about a minute."""

    def if_measured():
        shown = views(kafka, prometheus)
        return all("not-measured" not in verdicts.values() for verdicts in shown.values()) and shown

    return until("all groups are measured", if_measured, 120, 5)


def record(kafka, operator, prometheus):
    alerts, generations, start = [], [], time.monotonic()
    for step in range(20 * STEPS_PER_MINUTE + 1):
        minute = step / STEPS_PER_MINUTE
        time.sleep(max(0, start + 60 * minute - time.monotonic()))
        if minute == 3:
            crash(operator)
            operator.kubectl("rollout status deployment/millrace-operator")
        if minute == 18:
            operator.kubectl("rollout restart deployment/millrace-operator")
        if minute in (14, 15, 16):
            kill_broker(kafka, int(minute) - 14)

        prometheus.discover()
        firing = [labels for labels, _ in prometheus.query('ALERTS{alertstate="firing", namespace=~"verdicts.*"}')]
        alerts.append({(labels.get("group") or labels.get("consumergroup") or labels.get("name"), labels["alertname"]) for labels in firing})
        generations.append(kafka.get("deployment steady")["metadata"]["generation"])
        verdicts = {labels["group"]: labels["verdict"] for labels, _ in prometheus.query("millrace_group_verdict")}
        print(minute, generations[-1], dict(sorted(verdicts.items())), sorted(alerts[-1], key=str), flush=True)

    return Recording(alerts, generations, measured_views(kafka, prometheus), kafka.get("consumergroup steady")["status"], kafka.events("steady"))


@pytest.fixture(scope="module")
def recording(operator, shell, local_node, tmp_path_factory):
    cluster = THREE_BROKERS + "  allowedNamespaces: [verdicts-team]\n"
    rendered = shell.run("helm template millrace charts/millrace --namespace millrace --kube-version 1.34.0 --set metrics.podMonitor.enabled=true")
    with contextlib.ExitStack() as stack:
        kafka = stack.enter_context(kafka_namespace(shell, "verdicts", cluster))
        shell.run("kubectl create namespace verdicts-team")
        stack.callback(shell.run, "kubectl delete namespace verdicts-team --wait=false")
        prometheus = Prometheus(shell, tmp_path_factory.mktemp("prometheus"), rendered, alert_rules(), interval_s=15)
        stack.callback(prometheus.close)

        start_applications(kafka)
        kafka.wait_for("consumergroup steady", "has a capacity", lambda found: "memberCapacity" in found["status"], DEADLINE_S)
        yield record(kafka, operator, prometheus)


@pytest.mark.parametrize("name", [*GROUPS, "steady"])
def test_a_group_raises_only_its_alerts_and_they_outlast_its_coordinator(recording, name):
    expected = GROUPS[name][3] if name in GROUPS else set()
    for step, firing in enumerate(recording.alerts):
        minute = step / STEPS_PER_MINUTE
        own = {alert for subject, alert in firing if subject == name}
        assert own == expected if minute >= 14 else own <= expected, f"minute {minute}: {own}"


@pytest.mark.parametrize("name", GROUPS)
def test_all_views_show_the_verdict(recording, name):
    shown = {view: verdicts[name].replace("caught-up", "keeping-up") for view, verdicts in recording.views.items()}
    assert shown == dict.fromkeys(recording.views, GROUPS[name][2])


def test_a_steady_group_changes_its_size_at_most_twice_in_20_minutes(recording):
    # Each change of the replicas is a new generation.
    assert recording.generations[-1] - recording.generations[0] <= 2, recording.events

    status = recording.status
    assert status["members"] == 6 and status["lagSeconds"] <= 60 and "memberCapacity" in status, status
    assert "ReplicasOverridden" not in dict(recording.events)
