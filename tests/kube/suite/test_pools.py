"""BrokerCluster: node pools are added, drained and removed while clients work."""

import pytest

from harness.waiting import until
from support.continuous import ContinuousClient, violations
from support.kafka import broker_cluster, kafka_namespace, topic
from support.operator import crash

CLUSTER = "brokercluster main"
CONTROLLERS = {"name": "controllers", "firstId": 100, "replicas": 3, "roles": ["Controller"]}
LARGE = {"name": "large", "firstId": 200, "replicas": 3, "disks": 2, "storage": {"size": "2Gi", "retainOnDelete": False}}


def manifest(replicas, *pools, **spec):
    spec |= {"replicas": replicas, "pools": pools or None, "storage": {"size": "1Gi", "retainOnDelete": False}}
    spec["podTemplate"] = {"terminationGracePeriodSeconds": 15}
    return broker_cluster(spec)


def millrace(kafka, line):
    return kafka.kubectl(f"exec service/main-bootstrap -- millrace {line}")


def pods(kafka):
    return {pod["metadata"]["name"]: pod["metadata"]["uid"] for pod in kafka.all("pods")}


def change(kafka, manifest, nodes, voters):
    """Applies a manifest, and waits until the cluster is settled with these nodes and voters."""
    kafka.apply(manifest)

    def is_settled(cluster):
        conditions = {one["type"]: one for one in cluster["status"]["conditions"]}
        is_ready = conditions["Ready"]["status"] == "True" and conditions["Ready"]["observedGeneration"] == cluster["metadata"]["generation"]
        return is_ready and "Rebalancing" not in conditions and [one["id"] for one in cluster["status"]["brokers"]] == nodes

    assert kafka.wait_for(CLUSTER, f"is settled with {nodes}", is_settled, 300)["status"]["quorum"] == f"{len(voters)}/{len(voters)}"
    described = millrace(kafka, "kafka-metadata-quorum --bootstrap-server localhost:9092 describe --replication")
    assert sorted(int(line.split()[0]) for line in described.splitlines() if line.split()[-1] in ("Leader", "Follower")) == voters


@pytest.mark.long
def test_pools_replace_the_first_brokers_and_give_way_to_them_again(operator, shell, local_node):
    with kafka_namespace(shell, "pools", manifest(3)) as kafka:
        kafka.apply(topic("orders", partitions=6))
        kafka.wait_ready("topic/orders")
        client = ContinuousClient(shell, "app", "orders", kafka.bootstrap)
        try:
            client.wait_continues()
            first = pods(kafka)
            change(kafka, manifest(3, CONTROLLERS, LARGE), [0, 1, 2, 100, 101, 102, 200, 201, 202], [100, 101, 102])
            assert first.items() <= pods(kafka).items(), "no broker has restarted"
            disks = millrace(kafka, "cluster log-dirs")
            assert disks.count("/var/lib/millrace-data1/data") == 3, disks

            kafka.apply(manifest(0, CONTROLLERS, LARGE))
            kafka.wait_condition(CLUSTER, "Rebalancing", "True", "RemovingBrokers")
            crash(operator)
            change(kafka, manifest(0, CONTROLLERS, LARGE), [100, 101, 102, 200, 201, 202], [100, 101, 102])
            client.wait_continues()

            before = pods(kafka)
            larger = {**CONTROLLERS, "resources": {"requests": {"memory": "130Mi"}}}
            change(kafka, manifest(0, larger, LARGE), [100, 101, 102, 200, 201, 202], [100, 101, 102])
            assert {name for name, _ in pods(kafka).items() - before.items()} == {f"main-pool-controllers-{id}" for id in (100, 101, 102)}

            change(kafka, manifest(3), [0, 1, 2], [0, 1, 2])

            def left():
                return [one["metadata"]["name"] for kind in ("statefulsets", "persistentvolumeclaims") for one in kafka.all(kind)]

            until(lambda: f"nothing is left of the pools: {left()}", lambda: not any("pool" in name for name in left()), 90, 1)
            client.wait_continues()
            client.finish_producing()
            until(lambda: str(violations(client.written(), client.read())[:10]), lambda: not violations(client.written(), client.read()), 60, 1)
        finally:
            client.kill()


@pytest.mark.long
def test_a_secured_cluster_of_pools_replaces_its_cas_and_a_lost_disk(operator, shell):
    spec = manifest(0, CONTROLLERS, LARGE, security={"caGracePeriodSeconds": 0})
    with kafka_namespace(shell, "secured-pools", spec) as kafka:
        kafka.apply(topic("orders", partitions=6))
        kafka.wait_ready("topic/orders")
        kafka.kubectl("exec -i service/main-bootstrap -- millrace produce orders", stdin="".join(f"{number}\n" for number in range(1000)))

        kafka.kubectl("delete pvc/data1-main-pool-large-200 pod/main-pool-large-200", deadline_s=90)
        kafka.kubectl("annotate brokercluster main millrace.dev/replace-ca=once")

        def replaced():
            return [message for reason, message in kafka.events("main") if reason == "CaReplaced"]

        until(lambda: f"both CAs are replaced: {kafka.get(CLUSTER)['status']}", lambda: len(set(replaced())) == 2, 400, 1)
        kafka.wait_for(CLUSTER, "is in sync", lambda it: it["status"]["underReplicatedPartitions"] == 0 and it["status"]["readyReplicas"] == 3, 120)
        assert sorted(map(int, millrace(kafka, "consume orders --from-beginning --until-end").split())) == list(range(1000))
