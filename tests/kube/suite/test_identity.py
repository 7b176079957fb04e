"""BrokerCluster: whatever is deleted, clients reach the same cluster, or the status says why not and its remedy works."""

import json
import re
from collections.abc import Iterator

import pytest

from harness.waiting import until
from support.kafka import KafkaNamespace, broker_cluster
from support.shell import Namespace, Shell
from test_pools import CLUSTER, CONTROLLERS, change, millrace
from test_recovery import runbook_commands

pytestmark = pytest.mark.long

BROKERS = {"name": "brokers", "firstId": 200, "replicas": 3}
VOTERS = [100, 101, 102]
NODES = [*VOTERS, 200, 201, 202]
RECORDS = "".join(f"{number}\n" for number in range(1000))
DEADLINE_S = 240


def manifest(*pools: dict[str, object], replicas: int = 0) -> str:
    spec = {"replicas": replicas, "pools": pools or None, "storage": {"size": "1Gi"}, "podTemplate": {"terminationGracePeriodSeconds": 9}}
    return broker_cluster(spec)


@pytest.fixture
def kafka(operator: Namespace, shell: Shell, namespace: Namespace) -> KafkaNamespace:
    return KafkaNamespace(shell, namespace.name)


def start(kafka: KafkaNamespace, *more: dict[str, object]) -> str:
    """Applies the pools, and returns the id of their cluster."""
    kafka.apply(manifest(CONTROLLERS, BROKERS, *more))
    kafka.wait_ready("brokercluster/main", deadline_s=DEADLINE_S)
    return kafka.get(CLUSTER)["status"]["clusterId"]


def delete(kafka: KafkaNamespace) -> None:
    kafka.kubectl("delete brokercluster main")
    until("its StatefulSets are deleted", lambda: not kafka.all("statefulsets"), DEADLINE_S)


def follow_command(kafka: KafkaNamespace, reason: str) -> None:
    message = kafka.wait_condition(CLUSTER, "Ready", "False", reason, DEADLINE_S)["message"]
    kafka.shell.run(re.search(r"run (kubectl .*)", message)[1], deadline_s=DEADLINE_S)


def test_a_renamed_pool_starts_nothing_and_a_drained_one_is_not_missed(kafka: KafkaNamespace) -> None:
    cluster_id = start(kafka, {"name": "extra", "firstId": 300, "replicas": 1})
    kafka.kubectl("exec -i service/main-bootstrap -- millrace produce orders", stdin=RECORDS)
    assert "RackAwareReplicaSelector" in millrace(kafka, "config get broker 200 replica.selector.class")
    change(kafka, manifest(CONTROLLERS, BROKERS), NODES, VOTERS)
    kafka.wait_for(CLUSTER, "lists the claim", lambda cluster: cluster["status"].get("unusedClaims") == ["data-main-pool-extra-300"])
    kafka.wait_for("pvc data-main-pool-extra-300", "is drained", lambda claim: "millrace.dev/drained" in claim["metadata"]["annotations"])

    for pools, missed in [
        (({**CONTROLLERS, "name": "other"}, BROKERS), "data-main-pool-controllers-100"),
        ((CONTROLLERS, {**BROKERS, "name": "other"}), "data-main-pool-brokers-200"),
    ]:
        delete(kafka)
        kafka.apply(manifest(*pools))
        message = kafka.wait_condition(CLUSTER, "Ready", "False", "UnusedVolumes")["message"]
        assert missed in message and "extra" not in message, message
        assert kafka.all("statefulsets") == []
    assert start(kafka) == cluster_id
    assert millrace(kafka, "consume orders --from-beginning --until-end") == RECORDS


def test_controllers_without_volumes_stop_and_both_remedies_work(kafka: KafkaNamespace) -> None:
    def lose_controllers() -> None:
        kafka.kubectl("delete pvc,pod -l millrace.dev/pool=controllers --force", deadline_s=DEADLINE_S)
        kafka.wait_condition(CLUSTER, "Ready", "False", "ControllersLost", DEADLINE_S)
        kafka.wait_for(CLUSTER, "has a controller that refuses", lambda cluster: "existing.cluster.id" in str(cluster["status"]), DEADLINE_S)

    cluster_id = start(kafka)
    kafka.kubectl("exec -i service/main-bootstrap -- millrace produce orders", stdin=RECORDS)
    lose_controllers()
    print(kafka.shell.run(runbook_commands(kafka, "controllers-lost"), deadline_s=DEADLINE_S))
    assert start(kafka) == cluster_id
    assert millrace(kafka, "consume orders --from-beginning --until-end") == RECORDS

    lose_controllers()
    follow_command(kafka, "ControllersLost")
    assert start(kafka) != cluster_id
    assert "orders" not in millrace(kafka, "topics list")


def test_a_secured_broker_whose_volume_has_lost_its_files_does_not_start_empty(kafka: KafkaNamespace) -> None:
    secured = json.loads(manifest(replicas=1))
    secured["spec"]["security"] = {"plaintext": True}
    kafka.apply(json.dumps(secured))
    kafka.wait_for("configmap main-broker", "has the id", lambda found: "existing.cluster.id" in str(found), DEADLINE_S)
    kafka.kubectl("exec main-broker-0 -- mv /var/lib/millrace/data /var/lib/millrace/lost")
    kafka.kubectl("delete pod main-broker-0")
    follow_command(kafka, "ControllersLost")
    kafka.wait_ready("brokercluster/main", deadline_s=DEADLINE_S)


@pytest.fixture
def dead_node(shell: Shell, local_node: object) -> Iterator[dict[str, object]]:
    """A node without a kubelet, with a volume. Yields the fields of a pool that is scheduled there."""
    metadata = {"name": "dead", "labels": {"test": "dead"}}
    room = {"cpu": "4", "memory": "4Gi", "pods": "10"}
    node = {"kind": "Node", "spec": {"taints": [{"key": "dead", "effect": "NoSchedule"}]}, "status": {"capacity": room, "allocatable": room}}
    disk = {"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"], "storageClassName": "dead", "hostPath": {"path": "/dead"}}
    for item in (node, {"kind": "PersistentVolume", "spec": disk}):
        shell.run("kubectl create -f -", stdin=json.dumps({"apiVersion": "v1", "metadata": metadata, **item}))
    yield {"nodeSelector": {"test": "dead"}, "tolerations": [{"operator": "Exists"}], "storage": {"size": "1Gi", "className": "dead"}}
    shell.run("kubectl delete node/dead pv/dead --wait=false")


def test_a_pool_on_a_dead_node_is_removed_as_the_status_says(kafka: KafkaNamespace, dead_node: dict[str, object]) -> None:
    kafka.apply(manifest({"name": "lost", "firstId": 100, "replicas": 1, **dead_node}, replicas=3))
    kafka.wait_for("pod main-pool-lost-100", "is scheduled", lambda pod: pod and pod["spec"].get("nodeName") == "dead", DEADLINE_S)
    kafka.apply(manifest({"name": "next", "firstId": 100, "replicas": 1}, replicas=3))
    assert "another name and another firstId" in kafka.wait_condition(CLUSTER, "Ready", "False", "InvalidPool")["message"]
    kafka.apply(manifest({"name": "third", "firstId": 200, "replicas": 1}, replicas=3))
    until("the status names the node", lambda: "node dead" in kafka.condition(CLUSTER, "Progressing").get("message", ""), DEADLINE_S, 1)
    follow_command(kafka, "BrokerFailing")
    kafka.wait_ready("brokercluster/main", deadline_s=DEADLINE_S)
    assert kafka.get(CLUSTER)["status"]["unusedClaims"] == ["data-main-pool-lost-100"]
