"""BrokerCluster: balancing the brokers after they were added, and on request."""

import json

import pytest

from harness.waiting import until
from support.kafka import broker_cluster, kafka_namespace
from support.operator import crash

pytestmark = pytest.mark.long

LARGE_BYTES = 8_000_000


def manifest(replicas, **rebalance):
    spec = {"replicas": replicas, "storage": {"size": "1Gi", "retainOnDelete": False}, "rebalance": rebalance}
    spec["podTemplate"] = {"terminationGracePeriodSeconds": 5}
    return broker_cluster(spec)


def test_brokers_are_balanced_after_they_were_added_and_on_request(operator, shell):
    with kafka_namespace(shell, "rebalance", manifest(3)) as kafka:

        def millrace(line):
            return json.loads(kafka.kubectl(f"exec main-broker-0 -- millrace {line} -o json"))

        def fill(topics):
            for name in topics:
                kafka.produce(name, *["x" * 1000] * (LARGE_BYTES // 1000))

        def topics_of(broker):
            return [row["topic"] for row in millrace("cluster log-dirs --partitions")[broker]["partitions"]]

        def wait_balanced(large):
            """Waits until each broker has two partitions, with these numbers of large ones, and the operator has finished."""

            def state():
                brokers = millrace("cluster")["brokers"]
                return sorted((broker["replicas"], (broker["bytes"] or 0) // LARGE_BYTES) for broker in brokers)

            def is_balanced():
                return not kafka.condition("brokercluster main", "Rebalancing") and state() == [(2, count) for count in large]

            until(lambda: f"the brokers are balanced: {state()} {kafka.events('main')}", is_balanced, 180, 1)

        def request(value):
            kafka.kubectl(f"annotate brokercluster main millrace.dev/rebalance={value} --overwrite")

        def wait_event(reason, text):
            def has_event():
                return any(one == reason and text in message for one, message in kafka.events("main"))

            until(lambda: f"there is an Event {reason}: {kafka.events('main')}", has_event, 60, 0.5)

        # Counts alone would leave two large partitions on broker 0.
        for number, broker in enumerate([0, 0, 1, 1, 1, 2, 2, 2]):
            kafka.tool(f"kafka-topics --create --topic t{number} --replica-assignment {broker}")
        fill(["t0", "t1", "t2", "t5"])
        kafka.apply(manifest(4))
        kafka.wait_for("brokercluster main", "has four brokers", lambda cluster: cluster["status"]["readyReplicas"] == 4, 120)
        wait_balanced([1, 1, 1, 1])

        # Two brokers get a second large partition, and the others lose theirs.
        full = {row["topic"] for row in millrace("topics list --long") if row["records"]}
        fill({*topics_of(0), *topics_of(1)} - full)
        for name in {*topics_of(2), *topics_of(3)} & full:
            broker = 2 if name in topics_of(2) else 3
            kafka.tool(f"kafka-topics --delete --topic {name}")
            kafka.tool(f"kafka-topics --create --topic new-{name} --replica-assignment {broker}")
        wait_balanced([0, 0, 2, 2])

        # The limit keeps the partitions moving until another operator has taken over.
        kafka.apply(manifest(4, enabled=False, bytesPerSecond=1000))
        request("first")
        kafka.wait_condition("brokercluster main", "Rebalancing", "True", "PartitionsMoving")
        moving = lambda: kafka.tool("kafka-reassign-partitions --list")
        assert "adding" in moving(), moving()
        request("stop-1")
        until(moving, lambda: "adding" not in moving(), 60, 1)
        request("again")
        kafka.wait_for("configmap main-rebalance", "has a plan", lambda one: len(one["data"]["plan"].splitlines()) > 1)
        plan = kafka.get("configmap main-rebalance")["data"]["plan"]
        assert len(plan.splitlines()) == 1 + 4, plan
        crash(operator)
        kafka.apply(manifest(4, enabled=False))
        wait_balanced([1, 1, 1, 1])
        wait_event("Rebalanced", "is complete")
        assert sum(row["records"] for row in millrace("topics list --long")) == 4 * LARGE_BYTES // 1000

        request("second")
        wait_event("Rebalanced", "balanced already")
        request("stop")
        wait_event("RebalanceStopped", "")
