"""A cluster of one, three and five brokers on three nodes, whose clients work while brokers and nodes change or fail."""

import contextlib
import json
import re
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from conftest import IMAGE_VALUES
from harness.paths import MILLRACE, REPOSITORY
from harness.waiting import until
from support.cluster import LocalNode
from support.continuous import ContinuousClient, violations
from support.kafka import KafkaNamespace, broker_cluster, topic
from support.operator import crash

NAMESPACE = "availability"
# The address of the first node, and the first of the ports that its kube-proxy forwards to the brokers.
NODE_IP, NODE_PORT = "10.243.0.1", 30092


def manifest(replicas, **config):
    outside = {"name": "outside", "type": "NodePort", "port": 9094, "advertisedHost": NODE_IP, "nodePort": NODE_PORT, "insecure": True}
    spec = {"replicas": replicas, "storage": {"size": "1Gi", "retainOnDelete": False}, "listeners": [outside], "config": config}
    return broker_cluster(spec)


@pytest.fixture
def workers(local_node):
    """Two more nodes, by name."""
    nodes = {f"worker-{number}": LocalNode(MILLRACE_KUBE_WORKER=number) for number in [1, 2]}

    def start(node):
        node.up()
        node.load(REPOSITORY / "target" / "image" / "millrace.tar")

    try:
        with ThreadPoolExecutor() as pool:
            list(pool.map(start, nodes.values()))
        yield nodes
    finally:
        for node in nodes.values():
            node.down()


@pytest.fixture
def kafka(shell, workers):
    """The namespace of a release. The operator runs on the first node, which does not fail."""
    on_first_node = "--set 'operator.nodeSelector.kubernetes\\.io/hostname=node'"
    shell.run(f"helm install millrace charts/millrace --namespace {NAMESPACE} --create-namespace {IMAGE_VALUES} {on_first_node}")
    yield KafkaNamespace(shell, NAMESPACE)
    shell.try_run(f"kubectl -n {NAMESPACE} delete brokercluster main --cascade=foreground --timeout=60s")
    shell.try_run(f"helm uninstall millrace --namespace {NAMESPACE} --wait --timeout 60s")
    shell.run(f"kubectl delete namespace {NAMESPACE} --timeout=60s", deadline_s=90)


def pods(kafka):
    return kafka.all("pods --selector app.kubernetes.io/component=broker")


def uids(kafka):
    return {pod["metadata"]["uid"] for pod in pods(kafka)}


def is_ready(pod):
    return any((one["type"], one["status"]) == ("Ready", "True") for one in pod["status"].get("conditions", []))


def wait_settled(kafka, brokers):
    """Waits until the cluster has this number of brokers, all changes are complete, and all replicas are in sync. All brokers are
    controllers."""
    describe = f"{MILLRACE} kafka-topics --bootstrap-server {kafka.bootstrap} --describe --under-replicated-partitions"

    def is_settled():
        cluster = kafka.get("brokercluster main")
        conditions = {one["type"]: one for one in cluster["status"]["conditions"]}
        is_current = conditions["Ready"]["observedGeneration"] == cluster["metadata"]["generation"]
        is_changing = "Rebalancing" in conditions or conditions["Progressing"]["status"] == "True"
        if not is_current or conditions["Ready"]["status"] != "True" or is_changing:
            return False
        if cluster["status"]["quorum"] != f"{brokers}/{brokers}" or sum(map(is_ready, pods(kafka))) != brokers:
            return False
        # The status can be some seconds old.
        behind = kafka.shell.try_run(describe)
        return behind.code == 0 and not behind.out.strip()

    state = lambda: json.dumps(kafka.get("brokercluster main")["status"], indent=1)
    until(lambda: f"the cluster is settled: {state()}", is_settled, 240, 0.5)


@pytest.mark.long
def test_clients_work_while_pods_nodes_volumes_and_brokers_come_and_go(kafka, workers, record_property):
    kafka.apply(manifest(1))
    kafka.apply(topic("orders", partitions=6))
    kafka.wait_ready("brokercluster/main", "topic/orders", deadline_s=120)
    clients = [
        ContinuousClient(kafka.shell, "inside", "orders", kafka.bootstrap),
        ContinuousClient(kafka.shell, "outside", "orders", f"{NODE_IP}:{NODE_PORT}"),
    ]

    @contextlib.contextmanager
    def operation(name, brokers=3):
        """Waits until the cluster and the clients continue after an operation, and reports what the clients have noticed."""
        started = time.monotonic()
        yield
        wait_settled(kafka, brokers)
        took = time.monotonic() - started
        for client in clients:
            client.wait_continues()
        produced, consumed = (max(waits) for waits in zip(*(client.longest_waits(started) for client in clients), strict=True))
        report = f"{took:.0f} s; producers waited at most {produced:.1f} s, groups {consumed:.1f} s"
        print(f"{name}: {report}")
        record_property(name, report)

    try:
        for client in clients:
            client.wait_continues()

        with operation("from one broker to three"):
            kafka.apply(manifest(3))
            kafka.wait_for("pod main-broker-2", "is created", lambda pod: pod is not None)
            crash(kafka)
        assert {pod["spec"]["nodeName"] for pod in pods(kafka)} == {"node", *workers}, "the brokers are not on different nodes"
        assert set(re.findall(r"rack: ([\w-]+)", kafka.tool("kafka-broker-api-versions"))) == {"zone-a", "zone-b", "zone-c"}
        assert "ReplicationFactor: 3" in kafka.tool("kafka-topics --describe --topic __consumer_offsets")
        with operation("a topic gets three replicas instead of one"):
            kafka.wait_for("topic orders", "has three replicas", lambda found: found["status"]["replicationFactor"] == 3, 120)
            kafka.wait_ready("topic/orders")

        kafka.apply(topic("orders", partitions=6, replicationFactor=5))
        condition = kafka.wait_condition("topic orders", "Ready", "False", "TooFewBrokers")
        assert "has only 3 brokers" in condition["message"], condition
        kafka.apply(topic("orders", partitions=6))

        kafka.apply(topic("single", partitions=3, replicationFactor=1, deletionPolicy="Delete"))
        kafka.wait_ready("topic/single")
        condition = kafka.wait_condition("brokercluster main", "Replicated", "False", "SingleReplica")
        assert "single" in condition["message"], condition
        with operation("a setting that restarts all brokers"):
            before = uids(kafka)
            kafka.apply(manifest(3, **{"num.partitions": 2}))
            until("the first broker restarts", lambda: uids(kafka) != before, 60)
            crash(kafka)
            until("all brokers have restarted", lambda: not before & uids(kafka), 180)
        messages = [message for reason, message in kafka.events("main") if reason == "Restarting"]
        assert any("1 partitions without another replica are unavailable" in message for message in messages), messages
        kafka.kubectl("delete topic single --timeout=30s")

        with operation("a pod deleted"):
            before = kafka.get("pod main-broker-0")["status"]["podIP"]
            kafka.kubectl("delete pod main-broker-0 --force --grace-period=0")
            crash(kafka)

        assert kafka.get("pod main-broker-0")["status"]["podIP"] != before, "the pod has the same address as before"

        with operation("a node drained"):
            kafka.shell.run("kubectl drain worker-1 --ignore-daemonsets --timeout=60s")
            crash(kafka)
            refused = kafka.shell.try_run("kubectl drain worker-2 --ignore-daemonsets --timeout=1s")
            assert refused.code != 0 and "disruption budget" in refused.err, str(refused)
            kafka.shell.run("kubectl uncordon worker-1 worker-2")

        # Its volume is lost, too. The commands are those of the chart's README.
        with operation("a node lost"):
            broker = next(pod["metadata"]["name"] for pod in pods(kafka) if pod["spec"]["nodeName"] == "worker-2")
            workers["worker-2"].kill()
            kafka.shell.run("kubectl wait --for=condition=Ready=Unknown node/worker-2 --timeout=90s")
            kafka.kubectl(f"delete pvc/data-{broker} pod/{broker} --force --wait=false")
            crash(kafka)

        with operation("from three brokers to five", brokers=5):
            kafka.apply(manifest(5, **{"num.partitions": 2}))
            kafka.wait_for("pod main-broker-4", "is created", lambda pod: pod is not None)
            crash(kafka)

        with operation("from five brokers to three"):
            kafka.apply(manifest(3, **{"num.partitions": 2}))
            is_removing = lambda cluster: "RemovingBrokers" in [one["reason"] for one in cluster["status"]["conditions"]]
            kafka.wait_for("brokercluster main", "moves partitions away", is_removing)
            crash(kafka)
            kafka.wait_for("pod main-broker-3", "is deleted", lambda pod: pod is None, 180)
        kafka.wait_for("pvc", "are deleted with the removed brokers", lambda claims: len(claims["items"]) == 3)
        refused = kafka.shell.try_run(f"kubectl -n {kafka.name} apply -f -", stdin=manifest(2))
        assert refused.code != 0 and "only down to three" in refused.err, str(refused)

        for client in clients:
            client.finish_producing()
        written = [record for client in clients for record in client.written()]
        for client in clients:
            has_read_all = lambda client=client: dict(written).keys() <= dict(client.read()).keys()
            until(f"group {client.name} has read all records", has_read_all, 60, 0.5)
            assert violations(written, client.read()) == []
        record_property("records", f"{len(written)} acknowledged, read by two groups in order")
    finally:
        for client in clients:
            client.kill()


def test_lost_duplicated_and_reordered_records_are_violations():
    """Checks the comparison that the other test relies on."""
    written = [((0, 0), "a 0"), ((0, 1), "b 0"), ((0, 2), "a 1")]
    first_words = lambda consumed, written=written: [one.split(":")[0] for one in violations(written, consumed)]
    assert first_words([*written, written[0]]) == []
    assert first_words(written[:2]) == ["lost"]
    assert first_words(written, [*written, ((0, 1), "b 1")]) == ["lost"], "another record has its offset"
    assert first_words([*written, ((0, 3), "a 1")]) == ["not acknowledged", "duplicated or reordered"]
    swapped = [((0, 0), "a 1"), ((0, 1), "b 0"), ((0, 2), "a 0")]
    assert first_words(swapped, swapped) == ["duplicated or reordered"]
