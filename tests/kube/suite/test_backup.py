"""BrokerClusters with spec.objectStorage, whose backup is in a SeaweedFS on the node."""

import json
import re
import time

import pytest

from harness.paths import MILLRACE, REPOSITORY
from harness.waiting import until
from support.kafka import KafkaNamespace, broker_cluster, group, topic, user
from support.seaweedfs import ENDPOINT, KEYS, POD_TEMPLATE, seaweedfs

DEADLINE_S = 300
INTERVAL_S = 10


def example(name):
    return (REPOSITORY / "charts" / "examples" / name).read_text()


def keys(**changes):
    return json.dumps({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "backup-keys"}, "stringData": KEYS | changes})


def object_storage() -> dict[str, object]:
    """A spec.objectStorage that restores if there is a backup."""
    location = {"url": "s3://backups/main", "endpoint": ENDPOINT, "credentialsSecret": "backup-keys"}
    return {**location, "intervalSeconds": INTERVAL_S, "restore": {"from": "latest"}}


@pytest.fixture(scope="module")
def connect_store(shell, local_node, tmp_path_factory):
    with seaweedfs(shell, tmp_path_factory.mktemp("seaweedfs"), "backups") as connect:
        yield connect


@pytest.fixture
def shop(operator, shell, namespace, connect_store):
    connect_store(namespace)
    return KafkaNamespace(shell, namespace.name)


def millrace(shop, line, stdin=""):
    return shop.shell.run(f"{MILLRACE} {line} -b {shop.bootstrap}", stdin=stdin, deadline_s=DEADLINE_S)


def records(shop, name):
    """All records of a topic, each with its partition and offset."""
    return sorted(millrace(shop, f"consume {name} --from-beginning --until-end --format '%p %o %v\\n'").splitlines())


def offsets(shop, name):
    """The committed offsets of a group in the topic orders, by partition."""
    described = shop.tool(f"kafka-consumer-groups --describe --group {name}")
    return {int(one): int(offset) for one, offset in re.findall(rf"^{name} +orders +(\d+) +(\d+) ", described, re.MULTILINE)}


def wait_for_restore_point(shop, controller="main-broker-0"):
    """Waits for a complete restore point that has everything that was written until now."""
    since = time.time()

    def has_point():
        asked = time.time()
        age = re.search(r"^millrace_backup_point_age_seconds (\S+)$", shop.metrics(controller, 9644) or "", re.MULTILINE)
        return age and asked - float(age[1]) > since + 1

    until("there is a new restore point", has_point, DEADLINE_S, 1)


def check_that_a_tiered_topic_keeps_its_store(shop):
    def set_url(url):
        patch = json.dumps({"spec": {"objectStorage": {"url": url}}})
        shop.kubectl(f"patch brokercluster main --type merge -p '{patch}'")

    def brokers():
        """Their pods, and the files that a restart would give them."""
        return {pod["metadata"]["uid"] for pod in shop.all("pods")}, shop.get("configmap main-broker")["data"]

    shop.apply(topic("clicks", config={"remote.storage.enable": "true"}))
    shop.wait_ready("topic/clicks", "brokercluster/main", deadline_s=DEADLINE_S)
    before = brokers()
    set_url("s3://backups/moved")
    refusal = shop.wait_condition("brokercluster main", "Ready", "False", "ObjectStorageInUse", DEADLINE_S)
    assert "clicks" in refusal["message"]
    assert brokers() == before
    set_url("s3://backups/shop")
    shop.wait_ready("brokercluster/main", deadline_s=DEADLINE_S)
    assert brokers() == before


@pytest.mark.ci
def test_a_broker_without_a_volume_comes_back_from_its_backup(shop: KafkaNamespace) -> None:
    spec = {"objectStorage": object_storage(), "podTemplate": POD_TEMPLATE}
    cluster = broker_cluster(spec)
    shop.apply(keys() + cluster + topic("orders", partitions=2))
    shop.wait_ready("brokercluster/main", "topic/orders", deadline_s=DEADLINE_S)
    millrace(shop, "produce orders", "".join(f"{number:01000}\n" for number in range(4000)))
    orders = records(shop, "orders")
    wait_for_restore_point(shop)
    shop.wait_condition("brokercluster main", "BackedUp", "True", "Current", DEADLINE_S)
    shop.kubectl("delete brokercluster main --cascade=foreground")
    shop.apply(cluster)
    shop.wait_condition("brokercluster main", "Restored", "True", "Restored", DEADLINE_S)
    shop.wait_ready("brokercluster/main", "topic/orders", deadline_s=DEADLINE_S)
    assert len(orders) == 4000 and records(shop, "orders") == orders


@pytest.mark.long
def test_a_deleted_topic_and_a_deleted_namespace_come_back(shop, connect_store, audit):
    cluster = example("backup.yaml").replace("https://s3.example.com", ENDPOINT)
    cluster = cluster.replace("plaintext: false\n", f"plaintext: true\n  podTemplate: {json.dumps(POD_TEMPLATE)}\n")
    manifests = "\n---\n".join([
        cluster.replace("intervalSeconds: 60", f"intervalSeconds: {INTERVAL_S}"),
        keys(),
        # The reset happens once. It stays in the manifest, as it would in Git.
        group("billing", topics=["orders"], offsetReset={"id": "first", "to": {"position": "Earliest"}}),
        user("reader", consume=[{"topic": "orders", "group": "readers"}]),
    ])  # fmt: skip
    everything = ["brokercluster/main", "topic/orders", "consumergroup/billing", "user/reader"]
    shop.apply(manifests)
    shop.wait_ready(*everything, deadline_s=DEADLINE_S)
    shop.wait_condition("brokercluster main", "BackedUp", "True", "Current", DEADLINE_S)
    shop.wait_condition("brokercluster main", "Restored", "False", "NotRestored")
    shop.wait_condition("consumergroup billing", "OffsetsReset", "True", "Done", DEADLINE_S)
    first = shop.get("brokercluster main")["status"]
    assert first["backupUrl"].startswith(f"s3://backups/shop/{first['clusterId']}")

    lines = [f"{number:01000}\n" for number in range(4000)]
    millrace(shop, "produce orders", "".join(lines[:3000]))
    millrace(shop, "consume orders --group billing --count 3000")
    millrace(shop, "produce orders", "".join(lines[3000:]))
    shop.apply(topic("invoices", partitions=2, config={"retention.ms": -1}, deletionPolicy="Delete"))
    shop.wait_ready("topic/invoices", deadline_s=DEADLINE_S)
    millrace(shop, "produce invoices", "".join(lines[:100]))
    orders, invoices, committed = records(shop, "orders"), records(shop, "invoices"), offsets(shop, "billing")
    assert (len(orders), len(invoices), sum(committed.values())) == (4000, 100, 3000)
    wait_for_restore_point(shop)

    mark = audit.mark()
    wait_for_restore_point(shop)
    wait_for_restore_point(shop)
    writes = audit.writes(mark, "system:serviceaccount:millrace:")
    assert [write for write in writes if "/main" in write] == [], "new restore points must not change the cluster's objects"

    shop.kubectl("delete topic invoices", deadline_s=DEADLINE_S)
    until("the topic is deleted", lambda: "invoices" not in shop.topics(), DEADLINE_S, 1)
    undelete = topic("invoices", restoreFrom={})
    shop.apply(undelete)
    shop.wait_condition("topic invoices", "Restored", "True", "Restored", DEADLINE_S)
    assert records(shop, "invoices") == invoices
    assert shop.settings("invoices")["retention.ms"] == "-1", "the manifest does not name it, but the topic had it"
    wait_for_restore_point(shop)

    volumes = {claim["spec"]["volumeName"] for claim in shop.all("pvc")}
    shop.shell.run(f"kubectl delete namespace {shop.name} --timeout={DEADLINE_S}s", deadline_s=DEADLINE_S + 30)
    shop.shell.run(f"kubectl create namespace {shop.name}")
    connect_store(shop)
    shop.apply(f"{manifests}\n---\n{undelete}")
    shop.wait_condition("brokercluster main", "Restored", "True", "Restored", DEADLINE_S)
    shop.wait_ready(*everything, "topic/invoices", deadline_s=DEADLINE_S)
    assert volumes.isdisjoint(claim["spec"]["volumeName"] for claim in shop.all("pvc"))
    assert (records(shop, "orders"), records(shop, "invoices")) == (orders, invoices)
    assert offsets(shop, "billing") == committed
    assert "ResetSkipped" in dict(shop.events("billing"))
    assert "Created" not in dict(shop.events("orders"))
    assert shop.condition("topic invoices", "Restored")["reason"] == "TopicExists"

    shop.wait_condition("brokercluster main", "BackedUp", "True", "Current", DEADLINE_S)
    second = shop.get("brokercluster main")["status"]
    assert second["clusterId"] != first["clusterId"] and second["backupUrl"] != first["backupUrl"]

    check_that_a_tiered_topic_keeps_its_store(shop)
    shop.shell.run(f"kubectl delete namespace {shop.name} --timeout={DEADLINE_S}s", deadline_s=DEADLINE_S + 30)


@pytest.mark.long
def test_a_cluster_that_cannot_read_the_store_does_not_start_empty(shop):
    store = {"url": "s3://backups/other", "endpoint": ENDPOINT, "credentialsSecret": "backup-keys", "restore": {"from": "latest"}}
    spec = {"objectStorage": store, "podTemplate": POD_TEMPLATE}
    shop.apply(keys(AWS_SECRET_ACCESS_KEY="wrong-key"))
    shop.apply(broker_cluster(spec))
    shop.apply(topic("orders"))

    def names_the_cause(cluster):
        return any("cannot restore the cluster" in one["message"] for one in cluster["status"].get("conditions", []))

    shop.wait_for("brokercluster main", "says why it does not start", names_the_cause, DEADLINE_S)
    assert shop.condition("topic orders", "Ready").get("status") != "True"
    shop.apply(keys())
    shop.kubectl("delete pod main-broker-0")
    shop.wait_ready("brokercluster/main", "topic/orders", deadline_s=DEADLINE_S)
