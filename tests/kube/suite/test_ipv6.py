"""A cluster with IPv6 addresses only."""

import pytest

from conftest import IMAGE_VALUES
from harness.paths import REPOSITORY
from support.cluster import LocalNode
from support.kafka import KafkaNamespace, topic
from support.shell import Shell

pytestmark = pytest.mark.long

CLUSTER = """
apiVersion: millrace.dev/v1alpha1
kind: BrokerCluster
metadata: {name: main}
spec: {storage: {size: 1Gi}}
"""


@pytest.fixture
def ipv6_shell(local_node):
    node = LocalNode(MILLRACE_KUBE_NODE="ipv6", MILLRACE_KUBE_IPV6="1")
    try:
        node.up()
        node.load(REPOSITORY / "target" / "image" / "millrace.tar")
        shell = Shell(node)
        yield shell
        shell.close()
    finally:
        node.down()


def test_operator_and_brokers_support_ipv6(ipv6_shell):
    ipv6_shell.run(f"helm install millrace charts/millrace --namespace default {IMAGE_VALUES} --wait --timeout 60s")
    kafka = KafkaNamespace(ipv6_shell, "default")
    kafka.apply(CLUSTER)
    kafka.apply(topic("orders", partitions=1))
    kafka.wait_ready("brokercluster/main", "topic/orders")
    addresses = [address["ip"] for pod in kafka.all("pods") for address in pod["status"]["podIPs"]]
    assert len(addresses) == 2 and all(":" in address for address in addresses), addresses
    # The client uses the bootstrap Service's name.
    client = f"--image=millrace:0.1.0 --restart=Never -- topics describe orders --bootstrap-server {kafka.bootstrap}"
    kafka.kubectl(f"run client {client}")
    kafka.kubectl("wait pod/client --for=jsonpath='{.status.phase}'=Succeeded --timeout=60s")
    assert "orders" in kafka.kubectl("logs client")
