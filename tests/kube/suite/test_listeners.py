"""Clients connect through the Services of listeners, also while the cluster grows and shrinks."""

import json
import re
import sys

import pytest

from harness.paths import MILLRACE
from harness.waiting import until
from support.kafka import KafkaNamespace, broker_cluster, topic

pytestmark = pytest.mark.long

DEADLINE_S = 240
RECORDS = 100
# Unused addresses, which a cloud provider would assign.
BOOTSTRAP_IP, BROKER_IP = "10.250.1.100", "10.250.1.1{broker}"
# Kubernetes assigns ports this low only when all others are taken.
BOOTSTRAP_NODE_PORT, OTHER_NODE_PORT, SHIFTED_NODE_PORT = 30010, 30011, 30020
CLOUD = {
    "name": "cloud", "type": "LoadBalancer", "port": 9095, "insecure": True, "advertisedHost": BROKER_IP,
    "loadBalancerSourceRanges": ["10.0.0.0/8"],
    "annotations": {"example.com/kind": "internal"},
    "perBrokerAnnotationsTemplate": {"example.com/host": "broker-{broker}"},
    "brokers": [{"broker": 2, "annotations": {"example.com/host": "last"}}],
    "bootstrap": {"annotations": {"example.com/host": "all"}},
}  # fmt: skip
INSIDE = {"name": "inside", "type": "ClusterIP", "port": 9096, "insecure": True, "bootstrap": {}}


def change(kafka, **spec):
    """Changes the cluster, and waits until the operator has nothing left to do."""
    kafka.kubectl(f"patch brokercluster main --type merge -p '{json.dumps({'spec': spec})}'")
    wait_settled(kafka)


def wait_settled(kafka):
    def is_settled(cluster):
        current = [one for one in cluster["status"].get("conditions", []) if one["observedGeneration"] == cluster["metadata"]["generation"]]
        conditions = {one["type"]: one["status"] for one in current}
        has_brokers = len(uids(kafka)) == cluster["spec"]["replicas"]
        return has_brokers and (conditions.get("Ready"), conditions.get("Progressing")) == ("True", "False")

    kafka.wait_for("brokercluster main", "is settled", is_settled, DEADLINE_S)


def uids(kafka):
    return {pod["metadata"]["uid"] for pod in kafka.all("pods --selector app.kubernetes.io/component=broker")}


def status(kafka, listener):
    return next(one for one in kafka.get("brokercluster main")["status"]["listeners"] if one["name"] == listener)


def accepts_connections(kafka, address):
    host, port = address.split(":")
    return kafka.shell.try_run(f"""{sys.executable} -c 'import socket; socket.create_connection(("{host}", {port}), 3)'""").code == 0


def assert_usable(kafka, python, listener):
    """Through the bootstrap Service, a client finds every broker at its own address and writes to all partitions."""
    found = status(kafka, listener)
    bootstrap, brokers = found["bootstrapService"], found["bootstrap"].split(",")
    assert bootstrap not in brokers
    for address in [bootstrap, *brokers]:
        until(f"kube-proxy forwards {address}", lambda address=address: accepts_connections(kafka, address), 60)
    versions = lambda: kafka.shell.try_run(f"{MILLRACE} kafka-broker-api-versions --bootstrap-server {bootstrap}")
    advertised = lambda: set(re.findall(r"^(\S+) \(id: ", versions().out, re.MULTILINE))
    until(lambda: f"the brokers advertise {brokers}: {versions()}", lambda: advertised() == set(brokers), 60)
    sent = python("produce", bootstrap, "--topic", "orders", "--count", str(RECORDS), "--rate", "1000")
    assert sent.wait(120) == 0 and f"sent {RECORDS}, all answered" in sent.log_tail(), sent.log_tail()


@pytest.fixture(scope="module")
def nodes(shell, local_node):
    """A listener whose node ports Kubernetes assigns."""
    address = json.loads(shell.run("kubectl get nodes -o json"))["items"][0]["status"]["addresses"][0]["address"]
    return {"name": "nodes", "type": "NodePort", "port": 9094, "advertisedHost": address, "insecure": True}


@pytest.fixture
def kafka(operator, shell, namespace, nodes):
    kafka = KafkaNamespace(shell, namespace.name)
    spec = {
        "replicas": 3, "storage": {"size": "1Gi", "retainOnDelete": False}, "listeners": [nodes, CLOUD, INSIDE],
        "podTemplate": {"terminationGracePeriodSeconds": 5},
        # With fewer partitions, less has to move when the cluster grows and shrinks.
        "config": {"offsets.topic.num.partitions": 3},
    }  # fmt: skip
    kafka.apply(broker_cluster(spec))
    wait_settled(kafka)
    kafka.apply(topic("orders", partitions=8))
    kafka.wait_ready("topic/orders", deadline_s=90)
    return kafka


def test_listeners_work_and_scale_without_restarts(kafka, nodes, python):
    first_pods, before = uids(kafka), status(kafka, "nodes")
    assert_usable(kafka, python, "inside")

    annotations = lambda suffix: kafka.get(f"service main-cloud-{suffix}")["metadata"]["annotations"]
    for suffix, host in {0: "broker-0", 1: "broker-1", 2: "last", "bootstrap": "all"}.items():
        assert annotations(suffix) == {"example.com/kind": "internal", "example.com/host": host}
        ip = BOOTSTRAP_IP if suffix == "bootstrap" else BROKER_IP.format(broker=suffix)
        assigned = json.dumps({"status": {"loadBalancer": {"ingress": [{"ip": ip}]}}})
        kafka.kubectl(f"patch service main-cloud-{suffix} --subresource=status --type merge -p '{assigned}'")
    until("the status has the load balancer", lambda: status(kafka, "cloud").get("bootstrapService") == f"{BOOTSTRAP_IP}:9095", 60)
    assert_usable(kafka, python, "cloud")

    # A listener gets a bootstrap Service only on request, and keeps its node ports.
    assert kafka.get("service main-nodes-bootstrap") is None and "bootstrapService" not in before
    listeners = [{**nodes, "bootstrap": {"nodePort": BOOTSTRAP_NODE_PORT}}, {**CLOUD, "loadBalancerSourceRanges": ["192.0.2.0/24"]}, INSIDE]
    change(kafka, listeners=listeners)
    assert status(kafka, "nodes") == {**before, "bootstrapService": f"{nodes['advertisedHost']}:{BOOTSTRAP_NODE_PORT}"}
    for ip in [BOOTSTRAP_IP, BROKER_IP.format(broker=1)]:
        until(f"{ip} admits only other clients", lambda ip=ip: not accepts_connections(kafka, f"{ip}:9095"), 60)

    change(kafka, replicas=4)
    assert first_pods < uids(kafka)
    assert status(kafka, "nodes")["bootstrap"].startswith(f"{before['bootstrap']},")
    assert_usable(kafka, python, "nodes")
    change(kafka, replicas=3)
    assert uids(kafka) == first_pods and kafka.get("service main-nodes-3") is None
    assert "Restarting" not in [reason for reason, _ in kafka.events("main")]

    # A broker whose node port changes must advertise the new one.
    patch = json.dumps([{"op": "replace", "path": "/spec/ports/0/nodePort", "value": OTHER_NODE_PORT}])
    kafka.kubectl(f"patch service main-nodes-1 --type json -p '{patch}'")
    until("the brokers restart", lambda: not first_pods & uids(kafka), DEADLINE_S, 0.5)
    wait_settled(kafka)
    assert f":{OTHER_NODE_PORT}," in status(kafka, "nodes")["bootstrap"]
    assert_usable(kafka, python, "nodes")


def test_node_ports_can_shift_to_those_of_other_services(operator, shell, namespace, nodes, python):
    kafka = KafkaNamespace(shell, namespace.name)
    from_port = lambda port: [{**nodes, "nodePort": port + 1, "bootstrap": {"nodePort": port}}]
    spec = {"replicas": 1, "listeners": from_port(SHIFTED_NODE_PORT + 1), "podTemplate": {"terminationGracePeriodSeconds": 5}}
    kafka.apply(broker_cluster(spec))
    wait_settled(kafka)
    change(kafka, listeners=from_port(SHIFTED_NODE_PORT))
    assert status(kafka, "nodes")["bootstrap"] == f"{nodes['advertisedHost']}:{SHIFTED_NODE_PORT + 1}"
    assert_usable(kafka, python, "nodes")
