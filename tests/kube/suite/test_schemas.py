"""Schemas of two namespaces in a cluster that needs a login."""

import pytest

from harness.paths import MILLRACE
from harness.waiting import until
from support.kafka import (
    KafkaNamespace,
    broker_cluster,
    kafka_namespace,
    schema,
    topic,
    user,
)
from test_users import secret

SPEC = {
    "security": {"plaintext": False, "users": [{"namespace": "schemas-shop", "prefixes": ["shop-"]}]},
    "allowedNamespaces": ["schemas-shop"],
    "podTemplate": {"terminationGracePeriodSeconds": 5},
}
CLUSTER = broker_cluster(SPEC)
MAIN = {"name": "main", "namespace": "schemas"}
MONEY = {"type": "record", "name": "Money", "fields": [{"name": "cents", "type": "long"}]}


def order(*fields, money="shop-money", **spec):
    text = {"type": "record", "name": "Order", "fields": [{"name": "total", "type": "Money"}, *fields]}
    return schema("orders-value", text, clusterRef=MAIN, references=[{"name": "Money", "subject": money}], deletionPolicy="Delete", **spec)


@pytest.mark.ci
def test_a_namespace_manages_the_schemas_of_its_topics(operator, shell, local_node, tmp_path, request):
    with kafka_namespace(shell, "schemas", CLUSTER) as kafka:
        shell.run("kubectl create namespace schemas-shop")
        request.addfinalizer(lambda: shell.run("kubectl delete namespace schemas-shop --wait=false"))
        shop = KafkaNamespace(shell, "schemas-shop")
        kafka.apply(schema("private", MONEY))
        kafka.wait_ready("schema/private")
        # The operator resets the configs that the spec does not list, but not the mode that the first schema has set.
        kafka.kubectl("""patch brokercluster main --type merge -p '{"spec": {"config": {"log.retention.ms": 86400000}}}'""")
        until("the config has changed", lambda: any(reason == "ConfigChanged" and "retention" in note for reason, note in kafka.events("main")))
        shop.apply(order())
        shop.apply(schema("foreign-value", "string", clusterRef=MAIN))
        shop.wait_condition("schema orders-value", "Ready", "False", "NotAllowed")
        shop.apply(topic("orders", clusterRef=MAIN))
        shop.apply(user("app", clusterRef=MAIN, produce=[{"topic": "orders"}], consume=[{"topic": "orders"}]))
        shop.wait_condition("schema orders-value", "Ready", "False", "ReferenceNotFound")
        shop.apply(schema("shop-money", MONEY, clusterRef=MAIN))
        shop.wait_ready("schema/orders-value", "user/app")
        shop.wait_condition("schema foreign-value", "Ready", "False", "NotAllowed")
        shop.apply(schema("twin", "string", clusterRef=MAIN, subject="shop-money"))
        shop.wait_condition("schema twin", "Ready", "False", "ResourceConflict")

        files = secret(shop, "app")
        (tmp_path / "client.properties").write_text(files["client.properties"])

        def millrace(arguments, stdin=""):
            login = f"--bootstrap-server {files['bootstrap.servers']} --command-config {tmp_path}/client.properties"
            return shell.try_run(f"{MILLRACE} {arguments} {login}", stdin)

        produced = millrace("produce orders --schema orders-value", '{"total": {"cents": 5}}')
        assert produced.code == 0, str(produced)
        assert "permission" in str(millrace("produce orders --schema private", '{"cents": 5}'))

        note = {"name": "note", "type": "string"}
        shop.apply(order(note))
        assert "field 'note'" in shop.wait_condition("schema orders-value", "Ready", "False", "Incompatible")["message"]
        assert shop.get("schema orders-value")["status"]["version"] == 1
        shop.apply(order(note, compatibility="None"))
        shop.wait_for("schema orders-value", "has version 2", lambda it: it["status"]["version"] == 2)
        # The level ends with its field.
        shop.apply(order(note, {"name": "count", "type": "int"}))
        shop.wait_condition("schema orders-value", "Ready", "False", "Incompatible")
        shop.apply(order(note, money="private"))
        shop.wait_condition("schema orders-value", "Ready", "False", "NotAllowed")

        shop.kubectl("delete schema orders-value --timeout=60s")
        until("the subject is deleted", lambda: "not found" in str(millrace("produce orders --schema orders-value")))
        assert millrace("consume orders --from-beginning --until-end --decode").out == '{"total":{"cents":5}}\n'
