"""The names and topics of namespaces that share a secured cluster."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from support.kafka import KafkaNamespace, schema, topic, user
from support.operator import crash
from support.seaweedfs import POD_TEMPLATE, seaweedfs
from support.shell import Namespace
from test_backup import (
    DEADLINE_S,
    keys,
    millrace,
    object_storage,
    wait_for_restore_point,
)
from test_gitops import cluster, files, visible

pytestmark = pytest.mark.usefixtures("operator", "local_node")


@pytest.fixture
def namespaces(namespace: Namespace) -> Iterator[list[KafkaNamespace]]:
    """The namespace of the cluster, and those of a shop and a bank."""
    shell, tenants = namespace.shell, [f"{namespace.name}-{name}" for name in ["shop", "bank"]]
    for name in tenants:
        shell.run(f"kubectl create namespace {name}")
    yield [KafkaNamespace(shell, name) for name in [namespace.name, *tenants]]
    shell.run(f"kubectl delete namespace {' '.join(tenants)} --wait=false")


def test_a_refused_resource_holds_no_name(namespaces: list[KafkaNamespace]) -> None:
    infra, shop, bank = namespaces
    main = {"name": "main", "namespace": infra.name}
    infra.apply(cluster(security={"users": [{"namespace": shop.name, "prefixes": ["shop-"]}]}, allowedNamespaces=[shop.name, bank.name]))
    contested = topic("shop-orders", clusterRef=main) + schema("visits-value", "string", clusterRef=main)
    bank.apply(contested + topic("visits", clusterRef=main, restoreFrom={}))
    names = ["topic shop-orders", "topic visits", "schema visits-value"]
    for name in names:
        bank.wait_condition(name, "Ready", "False", "NotAllowed", DEADLINE_S)
    shop.apply(contested + topic("visits", clusterRef=main))
    shop.wait_ready("topics,schemas --all")
    assert [bank.condition(name, "Ready")["reason"] for name in names] == ["NotAllowed"] * 3
    bank.kubectl("delete topics,schemas --all --timeout=60s")
    assert {"shop-orders", "visits"} <= infra.topics()


@pytest.mark.long
def test_a_restored_topic_returns_to_its_namespace_only(namespaces: list[KafkaNamespace], operator: Namespace, tmp_path: Path) -> None:
    infra, shop, bank = namespaces
    main = {"name": "main", "namespace": infra.name}
    brokers = keys() + cluster(security={}, allowedNamespaces=[shop.name, bank.name], objectStorage=object_storage(), podTemplate=POD_TEMPLATE)
    manifests = topic("orders", clusterRef=main) + user("app", clusterRef=main, consume=[{"topic": "orders"}])
    both = "topic/orders users.millrace.dev/app"

    def check_that_only_the_shop_gets_it() -> None:
        bank.apply(manifests)
        for name in ["topic orders", "user app"]:
            bank.wait_condition(name, "Ready", "False", "NotAllowed", DEADLINE_S)
        shop.apply(manifests)
        shop.wait_ready(both, deadline_s=120)
        assert [visible(tenant, files(tenant, "app-kafka"), tmp_path) for tenant in [shop, bank]] == [{"orders"}, set()]
        assert millrace(infra, "consume orders --from-beginning --until-end").split() == ["one", "two"]
        for tenant in [bank, shop]:
            tenant.kubectl(f"delete {both} --timeout=60s")

    with seaweedfs(infra.shell, tmp_path, "backups") as connect_store:
        connect_store(infra)
        infra.apply(brokers)
        shop.apply(manifests)
        shop.wait_ready(both, deadline_s=DEADLINE_S)
        infra.produce("orders", "one", "two")
        # The config alone gives no namespace a topic.
        millrace(infra, f"topics create planted --config creator.namespace={bank.name}")
        bank.apply(topic("planted", clusterRef=main))
        bank.wait_condition("topic planted", "Ready", "False", "NotAllowed")
        bank.kubectl("delete topic planted --timeout=60s")
        wait_for_restore_point(infra)

        shop.kubectl(f"delete {both} --timeout=60s")
        millrace(infra, "topics delete orders --yes")
        infra.apply(topic("orders", restoreFrom={}))
        infra.wait_condition("topic orders", "Restored", "True", "Restored", DEADLINE_S)
        infra.kubectl("delete topic orders --timeout=60s")
        check_that_only_the_shop_gets_it()
        wait_for_restore_point(infra)

        infra.shell.run(f"kubectl delete namespace {infra.name} && kubectl create namespace {infra.name}", deadline_s=DEADLINE_S)
        # The operator has a copy of the lost records of creators.
        crash(operator)
        connect_store(infra)
        infra.apply(brokers)
        check_that_only_the_shop_gets_it()
