"""ConsumerGroup and Topic with transactions, and with the consumer group protocol (KIP-848)."""

import json

import pytest

from harness.paths import REPOSITORY, python_of
from harness.waiting import until
from support.kafka import group, kafka_namespace, topic

pytestmark = pytest.mark.long

CLIENTS = REPOSITORY / "tests" / "kube" / "clients"
CLUSTER = """
apiVersion: millrace.dev/v1alpha1
kind: BrokerCluster
metadata: {name: main}
spec:
  temporary: true
  config: {transaction.partition.verification.enable: false}
  podTemplate: {terminationGracePeriodSeconds: 5}
"""


@pytest.fixture(scope="module")
def kafka(operator, shell):
    with kafka_namespace(shell, "transactions", CLUSTER) as kafka:
        yield kafka


def run_client(kafka, library, arguments):
    kafka.shell.run(f"env BOOTSTRAP_SERVERS={kafka.bootstrap} {python_of(library)} {CLIENTS}/{arguments}")


def readers(kafka, name):
    container = {
        "name": "reader", "image": "millrace-clients:1", "imagePullPolicy": "IfNotPresent",
        "command": ["python3", "/app/exactly_once.py", "consume", name], "env": [{"name": "BOOTSTRAP_SERVERS", "value": kafka.bootstrap}],
    }  # fmt: skip
    template = {"metadata": {"labels": {"app": name}}, "spec": {"containers": [container]}}
    spec = {"replicas": 0, "selector": {"matchLabels": {"app": name}}, "template": template}
    return json.dumps({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": spec})


def test_a_group_with_the_consumer_protocol_scales_to_zero_after_transactions(kafka):
    def wait_status(**expected):
        has_status = lambda one: expected.items() <= one.get("status", {}).items()
        kafka.wait_for("consumergroup payments", f"has {expected}", has_status, 120)

    def apply_group(minimum, **spec):
        scaling = {"targetRef": {"name": "payments"}, "minReplicas": minimum, "maxReplicas": 1, "lagPerReplica": 1}
        kafka.apply(group("payments", topics=["payments"], autoscaling={**scaling, "stabilizationSeconds": 5}, **spec))

    kafka.apply(topic("payments", partitions=2))
    kafka.wait_ready("topic/payments")
    kafka.apply(readers(kafka, "payments"))
    apply_group(0)
    run_client(kafka, "confluent-kafka", "exactly_once.py produce payments")
    # Only a member that the operator has started can commit.
    wait_status(lagRecords=0, lagSeconds=0, desiredReplicas=0, members=0, state="Empty")

    apply_group(1, offsetReset={"id": "again", "to": {"position": "Earliest"}})
    kafka.wait_condition("consumergroup payments", "OffsetsReset", "True", "Done")
    kafka.wait_condition("consumergroup payments", "Ready", "True", "Consuming", 120)
    wait_status(state="Stable", members=1, assignor="uniform", lagRecords=0)
    until("the member reads the committed records again", lambda: len(kafka.kubectl("logs deployment/payments").split()) == 10, 60)
    kafka.kubectl("delete consumergroup/payments deployment/payments")


def test_a_hanging_transaction_is_a_condition_of_its_topic(kafka):
    kafka.apply(topic("stuck", partitions=1))
    kafka.wait_ready("topic/stuck")
    kafka.produce("stuck", "before")
    run_client(kafka, "kafka-python-2", "hang.py stuck")
    condition = kafka.wait_condition("topic stuck", "HangingTransaction", "True", "UnknownToCoordinator", 120)
    assert "producer 4711" in condition["message"] and "partition 0 at offset 1 since 20" in condition["message"], condition
    until("there is an Event", lambda: dict(kafka.events("stuck")).get("HangingTransaction") == condition["message"])
    kafka.kubectl("exec main-broker-0 -- millrace transactions abort stuck:0 --yes")
    until("the condition is removed", lambda: kafka.condition("topic stuck", "HangingTransaction") == {}, 60)
