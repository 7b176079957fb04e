"""A move from another cluster with charts/examples/mirror.yaml."""

import json
from collections.abc import Iterator

import pytest

from harness.waiting import until
from support.kafka import CLUSTER, KafkaNamespace, group, kafka_namespace, topic
from support.shell import Namespace, Shell
from test_examples import example, stop_pods

CLUSTERS = CLUSTER.replace("name: main", "name: old") + "---" + CLUSTER + "  security: {plaintext: true}\n"
CONSUMERS = """
apiVersion: apps/v1
kind: Deployment
metadata: {name: billing}
spec:
  replicas: 0
  selector: {matchLabels: {app: billing}}
  template:
    metadata: {labels: {app: billing}}
    spec:
      containers:
        - {name: billing, image: "millrace:0.1.0", args: [consume, payments, --group, billing, -b, "main-bootstrap:9092"]}
"""


@pytest.fixture
def clusters(operator: Namespace, shell: Shell, namespace: Namespace) -> Iterator[KafkaNamespace]:
    with kafka_namespace(shell, "mirror", CLUSTERS + f"  allowedNamespaces: [{namespace.name}]\n") as kafka:
        kafka.wait_ready("brokercluster/old")
        yield kafka
        stop_pods(shell, kafka.name)


@pytest.mark.long
def test_topics_and_groups_move_from_another_cluster(clusters: KafkaNamespace, namespace: Namespace) -> None:
    kafka = clusters

    def millrace(cluster: str, line: str, stdin: str = "") -> str:
        return kafka.kubectl(f"exec -i {cluster}-broker-0 -- millrace {line}", stdin)

    def mirror(line: str) -> str:
        return kafka.kubectl(f"exec deployment/mirror -- millrace mirror {line} --command-config /etc/kafka/client.properties")

    def states_of_groups() -> dict[str, str]:
        [status] = json.loads(mirror("status payments -o json"))
        return {entry["group"]: entry["state"] for entry in status["groups"]}

    millrace("old", "topics create payments --partitions 2 --config retention.ms=2592000000")
    millrace("old", "topics create payments-eu --config retention.ms=2592000000 --config retention.bytes=5000000000")
    millrace("old", "produce payments --partition 0", "paid-1\npaid-2\n")
    millrace("old", "groups reset billing --topic payments --to latest --yes")
    millrace("old", "produce payments --partition 0", "paid-3\npaid-4\n")

    # The mirror fills an empty topic that a Topic has created.
    own = {"retention.bytes": 7_000_000_000}
    kafka.apply(topic("payments-eu", config=own))
    kafka.wait_ready("topic/payments-eu")
    assert kafka.get("topic payments-eu")["status"]["origin"] == "Created"
    kafka.kubectl("create secret generic old-login --from-literal=client.properties=")
    kafka.apply(example("mirror.yaml"))
    kafka.wait_condition("topic payments", "Mirroring", "True", "ReadOnly")
    until("both topics are mirrors", lambda: "mirror.state" in kafka.tool("kafka-configs --describe --topic payments-eu"), 30, 1)

    # A Topic neither changes the mirror's configs nor adds partitions.
    kafka.apply(topic("payments-eu", config={"mirror.source": "other"}))
    assert "only millrace mirror" in kafka.wait_condition("topic payments-eu", "Ready", "False", "InvalidConfig")["message"]
    kafka.apply(topic("payments-eu", config=own, partitions=3))
    kafka.wait_condition("topic payments-eu", "Ready", "False", "MirrorCannotGrow")
    adopted = kafka.get("topic payments-eu")
    assert (adopted["status"]["origin"], adopted["status"]["partitions"]) == ("Adopted", 1)
    assert not adopted["metadata"].get("finalizers")

    # A tenant gets neither a mirror nor the reports of its process.
    tenant = KafkaNamespace(kafka.shell, namespace.name)
    for resource, name in [("payments", "payments"), ("reports", "__millrace_mirror")]:
        tenant.apply(topic(resource, topicName=name, clusterRef={"name": "main", "namespace": kafka.name}))
    tenant.wait_condition("topic payments", "Ready", "False", "ResourceConflict")
    tenant.wait_for("topic reports", "is refused", lambda found: "belongs to the cluster's mirrors" in json.dumps(found))
    tenant.kubectl("delete topics --all")

    # The groups' resources start nothing, repeat no old reset, and raise no alarm.
    until("billing is ready to move", lambda: states_of_groups() == {"billing": "ready"}, 30, 1)
    scaling = {"targetRef": {"name": "billing"}, "minReplicas": 2, "maxReplicas": 2, "lagPerReplica": 1}
    reset = {"id": "last-year", "to": {"position": "Earliest"}}
    kafka.apply(CONSUMERS)
    kafka.apply(group("billing", topics=["payments"], autoscaling=scaling, maxLag={"records": 1}, offsetReset=reset))
    kafka.apply(group("receipts", type="Share", topics=["payments"], config={"share.auto.offset.reset": "earliest"}))
    kafka.wait_condition("consumergroup receipts", "Moved", "False", "NotMoved")
    kafka.wait_condition("consumergroup billing", "KeepingUp", "Unknown", "Unused")
    waiting = kafka.get("consumergroup billing")["status"]
    conditions = {condition["type"]: condition["status"] for condition in waiting["conditions"]}
    assert conditions == {"Ready": "True", "Lagging": "Unknown", "Moved": "False", "OffsetsReset": "True", "KeepingUp": "Unknown"}
    assert (waiting["lagRecords"], kafka.get("deployment billing")["spec"]["replicas"]) == (2, 0)
    assert "Initialized" not in dict(kafka.events("receipts"))

    # They also wait while the mirror is deleted and begins again.
    kafka.kubectl("scale deployment/mirror --replicas 0")
    kafka.wait_for("pods --selector app=mirror", "have stopped", lambda found: not found["items"])
    millrace("main", "topics delete payments --yes")
    kafka.wait_condition("topic payments", "Ready", "False", "MirrorDeleted")
    kafka.wait_condition("consumergroup billing", "Ready", "False", "TopicNotFound")
    kafka.kubectl("scale deployment/mirror --replicas 1")
    kafka.wait_for("consumergroup billing", "has its positions again", lambda found: found["status"].get("lagRecords") == 2)
    kafka.wait_ready("topic/payments")
    assert "Scaled" not in dict(kafka.events("billing"))

    # The first member continues at the source's position, and autoscaling takes over.
    kafka.kubectl("scale deployment/billing --replicas 1")
    kafka.wait_for("deployment billing", "is scaled", lambda found: found["spec"]["replicas"] == 2)
    kafka.wait_for("consumergroup billing", "has caught up", lambda found: (found["status"]["members"], found["status"]["lagRecords"]) == (2, 0))
    printed = kafka.kubectl("logs -l app=billing --tail -1").split()
    assert [word for word in printed if word.startswith("paid-")] == ["paid-3", "paid-4"]

    # The queue gets no old job, but one that arrives before the operator has seen the promotion.
    kafka.kubectl("annotate consumergroup receipts millrace.dev/pause=true")
    mirror("promote payments --use-target billing --quiet-time 2s --timeout 30s")
    kafka.produce("payments", "paid-5")
    kafka.kubectl("annotate consumergroup receipts millrace.dev/pause-")
    kafka.wait_for("consumergroup receipts", "has one job", lambda found: found["status"].get("lagRecords") == 1, 30)

    # A stop shows on the Topic and its groups.
    kafka.apply(group("audit", topics=["payments-eu"]))
    millrace("old", "topics delete payments-eu --yes")
    millrace("old", "topics create payments-eu")
    assert "created again" in kafka.wait_condition("topic payments-eu", "Mirroring", "True", "Stopped")["message"]
    kafka.wait_condition("consumergroup audit", "Moved", "False", "MirrorStopped")

    # After the promotion, the topic grows and keeps its settings.
    mirror("promote payments-eu --force --yes")
    kafka.wait_condition("topic payments-eu", "Mirroring", "False", "Promoted")
    kafka.wait_ready("topic/payments-eu")
    settings = kafka.settings("payments-eu")
    assert (kafka.partitions("payments-eu"), settings["retention.ms"], settings["retention.bytes"]) == (3, "2592000000", "7000000000")
    assert "ConfigChanged" not in dict(kafka.events("payments-eu"))
