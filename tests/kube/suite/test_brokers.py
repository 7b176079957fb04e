"""BrokerCluster: settings, volumes, listeners, failures and deletion."""

import itertools
import json
import math
import re
import time

import pytest

from harness.waiting import until
from support.kafka import KafkaNamespace, group, kafka_namespace, topic
from support.operator import crash, leader, metrics

CLUSTER = {
    "apiVersion": "millrace.dev/v1alpha1", "kind": "BrokerCluster", "metadata": {"name": "main"},
    "spec": {"storage": {"size": "1Gi", "retainOnDelete": False}, "config": {"group.initial.rebalance.delay.ms": 0}},
}  # fmt: skip
# Longest pause of a producer while its broker's pod is replaced. The client's request timeout is 30 s.
REPLACEMENT_MAX_S = 10


def manifest(**spec):
    """The cluster's manifest with additional spec fields."""
    changed = json.loads(json.dumps(CLUSTER))
    changed["spec"] |= spec
    return json.dumps(changed)


@pytest.fixture(scope="module")
def kafka(operator, shell):
    with kafka_namespace(shell, "brokers", manifest()) as kafka:
        yield kafka


def pod_uid(kafka):
    return kafka.get("pod main-broker-0")["metadata"]["uid"]


def pod_was_replaced(kafka, broker):
    """Whether the broker's pod was replaced."""
    pod = kafka.get("pod main-broker-0")
    return pod is not None and pod["metadata"]["uid"] != broker


def directory_id(kafka):
    return kafka.get("brokercluster main")["status"]["brokers"][0]["directoryId"]


def longest_pause(times, since, end):
    """The longest interval without a record between `since` and `end`."""
    within = sorted([since, *(at for at in times if since < at < end)])
    return max(later - earlier for earlier, later in itertools.pairwise(within))


def waits_of(operator, name):
    """The back-off after each failed reconcile of an object, in seconds."""
    log = operator.kubectl(f"logs {leader(operator)}")
    lines = [json.loads(line) for line in log.splitlines() if '"reconcile failed"' in line]
    return [line["wait_seconds"] for line in lines if line["object"] == name]


def test_pods_run_with_minimal_privileges(kafka):
    spec = kafka.get("pod main-broker-0")["spec"]
    container = spec["containers"][0]
    assert spec["securityContext"]["runAsNonRoot"] and spec["securityContext"]["seccompProfile"] == {"type": "RuntimeDefault"}
    assert container["securityContext"]["readOnlyRootFilesystem"] and not container["securityContext"]["allowPrivilegeEscalation"]
    assert container["securityContext"]["capabilities"] == {"drop": ["ALL"]}
    assert spec["automountServiceAccountToken"] is False
    assert kafka.get("poddisruptionbudget main-broker") and kafka.get("networkpolicy main-broker")
    owners = {
        kind: kafka.get(kind)["metadata"]["ownerReferences"][0]["kind"]
        for kind in ["statefulset main-broker", "configmap main-broker", "service main-bootstrap", "service main-brokers"]
    }
    assert set(owners.values()) == {"BrokerCluster"}, owners


def test_settings_are_applied_live_or_by_a_restart(kafka):
    broker = pod_uid(kafka)
    live = {**CLUSTER["spec"]["config"], "log.retention.ms": 7200000}
    kafka.apply(manifest(config=live))
    described = lambda: kafka.tool("kafka-configs --describe --entity-type brokers --entity-default")
    until(described, lambda: "log.retention.ms=7200000" in described())
    kafka.wait_ready("brokercluster/main")
    assert pod_uid(kafka) == broker

    # Manual changes are reverted, removed settings return to their defaults, and invalid values appear in the status.
    alter = "kafka-configs --alter --entity-type brokers --entity-default --add-config"
    kafka.tool(f"{alter} log.retention.ms=1,message.max.bytes=2000000")
    kafka.kubectl("annotate brokercluster main example.com/look=now")
    until(described, lambda: "log.retention.ms=7200000" in described() and "message.max.bytes" not in described(), 90)
    notes = lambda: " ".join(note for reason, note in kafka.events("main") if reason == "ConfigChanged")
    until(notes, lambda: "log.retention.ms set from 1 to 7200000" in notes())
    kafka.apply(manifest(config={**live, "message.max.bytes": -7}))
    condition = kafka.wait_condition("brokercluster main", "Ready", "False", "InvalidConfig")
    assert "message.max.bytes" in condition["message"], condition
    kafka.apply(manifest(config=CLUSTER["spec"]["config"]))
    until(described, lambda: "log.retention.ms" not in described())
    kafka.apply(manifest(config=live))
    until(described, lambda: "log.retention.ms=7200000" in described())
    kafka.wait_ready("brokercluster/main")
    assert pod_uid(kafka) == broker

    kafka.apply(manifest(config={**live, "num.partitions": 3}))
    until("the broker is restarted", lambda: pod_was_replaced(kafka, broker))
    kafka.wait_ready("brokercluster/main")
    kafka.tool("kafka-topics --create --topic of-three")
    assert kafka.partitions("of-three") == 3
    assert "Restarting" in [reason for reason, _ in kafka.events("main")]


def test_changes_to_child_objects_are_reverted(kafka):
    broker, wanted = pod_uid(kafka), kafka.get("configmap main-broker")["data"]
    other = "--server-side --force-conflicts --field-manager=somebody -f -"
    child = lambda api, kind, name, **fields: json.dumps(
        {"apiVersion": api, "kind": kind, "metadata": {"name": name, "namespace": kafka.name}, **fields}
    )
    kafka.kubectl(f"apply {other}", stdin=child("v1", "ConfigMap", "main-broker", data={key: "changed" for key in wanted}))
    until("the settings are restored", lambda: kafka.get("configmap main-broker")["data"] == wanted)
    ports = [{"name": "kafka", "port": 9092, "targetPort": 9999, "protocol": "TCP"}]
    kafka.kubectl(f"apply {other}", stdin=child("v1", "Service", "main-bootstrap", spec={"ports": ports}))
    target = lambda: kafka.get("service main-bootstrap")["spec"]["ports"][0]["targetPort"]
    until(lambda: f"the port is restored: {target()}", lambda: target() == 9092)
    kafka.wait_ready("brokercluster/main")
    assert pod_uid(kafka) == broker
    managers = lambda what: {
        one["manager"] for one in json.loads(kafka.kubectl(f"get {what} -o json --show-managed-fields"))["metadata"]["managedFields"]
        if one["operation"] == "Apply" and "f:data" in one["fieldsV1"]
    }  # fmt: skip
    assert managers("configmap main-broker") == {"millrace-operator"}


def test_invalid_settings_are_reported_in_the_status(kafka):
    good = {**CLUSTER["spec"]["config"], "log.retention.ms": 7200000}
    broken = kafka.shell.try_run(f"kubectl -n {kafka.name} apply -f -", stdin=manifest(config={"log.dirs": "/tmp"}))
    assert broken.code == 0, str(broken)
    condition = kafka.wait_condition("brokercluster main", "Ready", "False", "InvalidConfig")
    assert "log.dirs" in condition["message"], condition
    broker = pod_uid(kafka)
    kafka.apply(manifest(config={**good, "num.partitoins": 3}))
    mentions = lambda *words: lambda one: any(all(word in seen["message"] for word in words) for seen in one["status"]["conditions"])
    kafka.wait_for("brokercluster main", "suggests the right name", mentions("num.partitoins", "did you mean num.partitions"))
    kafka.wait_condition("brokercluster main", "Ready", "False", "InvalidConfig")
    assert pod_uid(kafka) == broker, "the broker keeps running with its previous settings"
    # Only the broker itself detects this value, when it starts.
    kafka.apply(manifest(config={**good, "num.partitions": "many"}))
    condition = kafka.wait_condition("brokercluster main", "Ready", "False", "BrokerFailing", 120)
    assert "num.partitions" in condition["message"] and "many" in condition["message"], condition
    kafka.apply(manifest(config=good))
    kafka.wait_ready("brokercluster/main", deadline_s=120)


def test_unknown_fields_in_kubernetes_types_are_reported(kafka):
    """Kubernetes drops unknown fields there. A peer with `matchLabel` would admit every pod."""
    broker, policy = pod_uid(kafka), lambda: kafka.get("networkpolicy main-broker")["spec"]
    before = policy()
    peer = lambda field: {"clients": [{"podSelector": {field: {"app": "kafka"}}}]}
    kafka.apply(manifest(networkPolicy=peer("matchLabel")))
    condition = kafka.wait_condition("brokercluster main", "Ready", "False", "Unreadable")
    assert "unknown field `[0].podSelector.matchLabel`" in condition["message"], condition
    assert policy() == before and pod_uid(kafka) == broker, "an invalid spec must not change anything"
    kafka.apply(manifest(networkPolicy=peer("matchLabels")))
    until("the policy contains the peer", lambda: '"matchLabels": {"app": "kafka"}' in json.dumps(policy()))
    kafka.wait_ready("brokercluster/main")
    kafka.apply(manifest())
    until("the policy is restored", lambda: policy() == before)
    assert pod_uid(kafka) == broker


def test_errors_of_the_kubernetes_api_are_reported_until_resolved(operator, shell, namespace):
    kafka = KafkaNamespace(shell, namespace.name)
    kafka.kubectl("create quota nothing --hard=services=0")
    kafka.kubectl("create configmap main-broker --from-literal=mine=kept")
    kafka.apply(json.dumps({**CLUSTER, "spec": {"temporary": True, "config": CLUSTER["spec"]["config"]}}))
    condition = kafka.wait_condition("brokercluster main", "Ready", "False", "ApplyFailed")
    assert "exceeded quota: nothing" in condition["message"], condition
    assert "ApplyFailed" in [reason for reason, _ in kafka.events("main")]
    failed = re.search(r'^millrace_reconcile_errors_total\{class="kubernetes",kind="BrokerCluster"\} (\S+)$', metrics(operator), re.M)
    assert float(failed[1]) > 0
    # The back-off grows exponentially.
    waits = lambda: waits_of(operator, f"{kafka.name}/main")
    until(lambda: f"there were four attempts: {waits()}", lambda: len(waits()) >= 4, 30, 1)
    attempts = waits()
    assert attempts[0] < 1.3 and attempts == sorted(attempts) and attempts[3] > 4 * attempts[0], attempts
    kafka.kubectl("delete quota nothing")
    # An existing object of another owner is not overwritten.
    taken = kafka.wait_for(
        "brokercluster main", "reports the name conflict", lambda one: any("ConfigMap main-broker" in seen["message"] for seen in one["status"]["conditions"])
    )  # fmt: skip
    assert "ApplyFailed" in [seen["reason"] for seen in taken["status"]["conditions"]]
    assert kafka.get("configmap main-broker")["data"] == {"mine": "kept"}
    # The reason why a pod cannot be created is only in the StatefulSet's events.
    kafka.kubectl("create quota no-pods --hard=pods=0")
    kafka.kubectl("delete configmap main-broker")
    kafka.kubectl("annotate brokercluster main example.com/look=now")
    condition = kafka.wait_condition("brokercluster main", "Ready", "False", "BrokerFailing")
    assert 'pods "main-broker-0" is forbidden: exceeded quota: no-pods' in condition["message"], condition
    kafka.kubectl("delete quota no-pods")
    kafka.wait_ready("brokercluster/main", deadline_s=90)
    assert kafka.condition("brokercluster main", "PersistentStorage")["status"] == "False"
    assert "NoVolume" in [reason for reason, _ in kafka.events("main")], "no Event about the missing volume"
    attempts = len(waits())
    # Only the API server knows the range of node ports.
    listener = {"name": "outside", "type": "NodePort", "port": 9094, "advertisedHost": "h", "nodePort": 80, "insecure": True}
    kafka.apply(json.dumps({**CLUSTER, "spec": {"temporary": True, "listeners": [listener]}}))
    condition = kafka.wait_condition("brokercluster main", "Ready", "False", "ApplyFailed")
    assert "nodePort" in condition["message"] and "80" in condition["message"], condition
    assert waits()[attempts] < 1.3, "the back-off starts again after a success"


@pytest.mark.parametrize(
    ("name", "spec", "reason"),
    [
        ("main.v2", {}, "as names of Services do"),
        ("2main", {}, "as names of Services do"),
        ("env", {"podTemplate": {"env": [{"name": "POD_INDEX"}]}}, "the operator sets POD_INDEX itself"),
        ("env", {"podTemplate": {"env": [{"name": "A"}, {"name": "A"}]}}, "Duplicate value"),
    ],
)
def test_invalid_clusters_are_rejected_at_admission(kafka, name, spec, reason):
    wrong = {**CLUSTER, "metadata": {"name": name}, "spec": spec}
    refused = kafka.shell.try_run(f"kubectl -n {kafka.name} apply -f -", stdin=json.dumps(wrong))
    assert refused.code != 0 and reason in refused.err, str(refused)


def test_a_rejected_volume_expansion_can_be_reverted(kafka):
    of_its_class = kafka.get("pvc data-main-broker-0")["spec"]["storageClassName"]
    if json.loads(kafka.shell.run(f"kubectl get storageclass {of_its_class} -o json")).get("allowVolumeExpansion"):
        pytest.skip("the default storage class of this cluster supports expansion")
    kafka.apply(manifest(storage={"size": "2Gi", "retainOnDelete": False}))
    condition = kafka.wait_condition("brokercluster main", "StorageResized", "False", "ResizeRejected")
    assert "cannot grow" in condition["message"], condition
    # The size can return to the actual size, but not below.
    refused = kafka.shell.try_run(
        f"kubectl -n {kafka.name} apply -f -", stdin=manifest(storage={"size": "512Mi", "retainOnDelete": False})
    )
    assert refused.code != 0 and "volumes can grow, not shrink" in refused.err, str(refused)
    kafka.apply(manifest())
    kafka.wait_condition("brokercluster main", "StorageResized", "True", "Resized")


GROWING = """
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: growing}
provisioner: kubernetes.io/no-provisioner
volumeBindingMode: WaitForFirstConsumer
allowVolumeExpansion: true
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: VOLUME}
spec:
  capacity: {storage: 1Gi}
  accessModes: [ReadWriteOnce]
  storageClassName: growing
  hostPath: {path: PATH}
"""


def test_volumes_are_expanded(operator, shell, namespace, local_node, tmp_path):
    (tmp_path / "data").mkdir()
    # The broker's user needs access.
    (tmp_path / "data").chmod(0o777)
    shell.run("kubectl apply -f -", stdin=GROWING.replace("PATH", str(tmp_path / "data")).replace("VOLUME", namespace.name))
    kafka = KafkaNamespace(shell, namespace.name)
    try:
        storage = {"size": "1Gi", "className": "growing", "retainOnDelete": False}
        kafka.apply(manifest(storage=storage))
        kafka.wait_ready("brokercluster/main")
        broker = pod_uid(kafka)
        kafka.apply(manifest(storage={**storage, "size": "2Gi"}))
        # The next operator completes the expansion.
        crash(operator)
        condition = kafka.wait_condition("brokercluster main", "StorageResized", "False", "Growing")
        assert "data-main-broker-0" in condition["message"], condition
        assert kafka.get("pvc data-main-broker-0")["spec"]["resources"]["requests"]["storage"] == "2Gi"
        assert "VolumeGrowing" in [reason for reason, _ in kafka.events("main")]
        # Takes the part of the storage driver.
        shell.run(f"""kubectl patch pv {namespace.name} --type merge -p '{{"spec":{{"capacity":{{"storage":"2Gi"}}}}}}'""")
        grown = '{"status":{"capacity":{"storage":"2Gi"}}}'
        kafka.kubectl(f"patch pvc data-main-broker-0 --subresource=status --type merge -p '{grown}'")
        kafka.wait_condition("brokercluster main", "StorageResized", "True", "Resized")
        kafka.wait_ready("brokercluster/main")
        assert pod_uid(kafka) == broker, "the broker was restarted"
        # A volume that was expanded manually keeps its size and blocks nothing.
        larger = '{"spec":{"resources":{"requests":{"storage":"3Gi"}}}}'
        kafka.kubectl(f"patch pvc data-main-broker-0 --type merge -p '{larger}'")
        kafka.apply(manifest(storage={**storage, "size": "2Gi"}, config={**CLUSTER["spec"]["config"], "log.retention.ms": 7200000}))
        described = lambda: kafka.tool("kafka-configs --describe --entity-type brokers --entity-default")
        until(described, lambda: "log.retention.ms=7200000" in described())
        kafka.wait_ready("brokercluster/main")
        assert kafka.get("pvc data-main-broker-0")["spec"]["resources"]["requests"]["storage"] == "3Gi"
        kafka.kubectl("delete brokercluster main --cascade=foreground --timeout=60s", deadline_s=90)
        kafka.kubectl("wait --for=delete pvc/data-main-broker-0 --timeout=30s")
    finally:
        shell.run(f"kubectl delete pv/{namespace.name} storageclass/growing --wait=false")


def test_a_paused_cluster_is_not_changed(kafka):
    broker, settings = pod_uid(kafka), kafka.get("configmap main-broker")["data"]
    kafka.kubectl("annotate brokercluster main millrace.dev/pause=true")
    kafka.wait_condition("brokercluster main", "Paused", "True", "Annotated")
    changed = {"config": {**CLUSTER["spec"]["config"], "num.partitions": 5}}
    kafka.kubectl(f"patch brokercluster main --type merge -p '{json.dumps({'spec': changed})}'")
    kafka.kubectl("delete service main-bootstrap")
    # Its topics are still managed.
    kafka.apply(topic("while-paused", partitions=1))
    kafka.wait_ready("topic/while-paused")
    assert kafka.get("configmap main-broker")["data"] == settings and pod_uid(kafka) == broker
    assert kafka.get("service main-bootstrap") is None
    kafka.kubectl("annotate brokercluster main millrace.dev/pause-")
    kafka.wait_for("service main-bootstrap", "exists again", lambda found: found is not None)
    until("the broker is restarted", lambda: pod_was_replaced(kafka, broker), 60)
    kafka.wait_ready("brokercluster/main", deadline_s=90)
    assert kafka.condition("brokercluster main", "Paused") == {}
    assert kafka.get("configmap main-broker")["data"] != settings


def test_external_clients_connect_through_a_node_port(kafka, local_node, python):
    address = json.loads(kafka.shell.run("kubectl get nodes -o json"))["items"][0]["status"]["addresses"][0]["address"]
    listener = {"name": "outside", "type": "NodePort", "port": 9094, "advertisedHost": address, "insecure": True}
    kafka.apply(manifest(listeners=[listener]))
    found = kafka.wait_for(
        "brokercluster main", "has the listener's address",
        lambda one: (one["status"].get("listeners") or [{}])[0].get("bootstrap", "").startswith(f"{address}:"), 90,
    )["status"]["listeners"][0]["bootstrap"]  # fmt: skip
    kafka.wait_ready("brokercluster/main")
    sent = python("produce", found, "--topic", "from-outside", "--count", "10", "--rate", "1000")
    assert sent.wait(60) == 0, sent.log_tail()
    assert "sent 10, all answered" in sent.log_tail()
    services = lambda: {one["metadata"]["name"] for one in kafka.all("services")}
    assert "main-outside-0" in services(), services()
    assert "anyone who can reach outside" in kafka.condition("brokercluster main", "InsecureListeners")["message"]
    kafka.apply(manifest())
    until(lambda: f"the listener's Service is deleted: {services()}", lambda: "main-outside-0" not in services())
    kafka.wait_for("brokercluster main", "has no listener", lambda one: not one["status"].get("listeners"))
    kafka.wait_ready("brokercluster/main", deadline_s=90)


def test_the_network_policy_can_be_disabled(kafka):
    there = lambda: kafka.get("networkpolicy main-broker") is not None
    assert there()
    kafka.kubectl("patch brokercluster main --type merge -p '{\"spec\":{\"networkPolicy\":{\"enabled\":false}}}'")
    until("the policy is deleted", lambda: not there())
    # A user's own policy of the same name is kept.
    kafka.apply(json.dumps({
        "apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": "main-broker"},
        "spec": {"podSelector": {"matchLabels": {"mine": "yes"}}},
    }))  # fmt: skip
    kafka.kubectl("patch brokercluster main --type merge -p '{\"spec\":{\"config\":{\"log.retention.ms\":7100000}}}'")
    described = lambda: kafka.tool("kafka-configs --describe --entity-type brokers --entity-default")
    until(described, lambda: "log.retention.ms=7100000" in described())
    assert there(), "the user's policy was deleted"
    kafka.kubectl("delete networkpolicy main-broker")
    kafka.kubectl("patch brokercluster main --type merge -p '{\"spec\":{\"networkPolicy\":null}}'")
    until("the policy is created again", there)


def test_a_replaced_broker_keeps_all_acknowledged_records(kafka, python):
    kafka.apply(topic("kept", partitions=2, config={"message.timestamp.type": "LogAppendTime"}))
    kafka.wait_ready("topic/kept")
    identity, disk = kafka.get("topic kept")["status"]["topicId"], directory_id(kafka)
    sender = python("produce", kafka.bootstrap, "--topic", "kept", "--count", "2400", "--rate", "60")
    sent = lambda: max(map(int, re.findall(r"sent (\d+)", sender.log_tail())), default=0)
    until(sender.log_tail, sent, 60)
    deleted_at, known = [], {reason for reason, _ in kafka.events("main")}
    for options in ["--force --grace-period=0", ""]:
        broker, before = pod_uid(kafka), sent()
        assert sender.exit_code() is None, "the producer ended too early"
        deleted_at.append(time.time())
        kafka.kubectl(f"delete pod main-broker-0 {options} --timeout=60s")
        until("the pod is replaced", lambda: pod_was_replaced(kafka, broker))
        kafka.wait_ready("pod/main-broker-0", "brokercluster/main")
        # The first hundred records may have been written before.
        until(sender.log_tail, lambda: sent() > before + 100, 60)
    assert sender.wait(120) == 0, sender.log_tail()
    dated = "--property print.timestamp=true"
    records = kafka.tool(f"kafka-console-consumer --topic kept --from-beginning --timeout-ms 5000 {dated}")
    written = {int(number): int(ms) / 1000 for ms, number in re.findall(r'^LogAppendTime:(\d+)\t.*"number": (\d+)', records, re.M)}
    assert set(written) == set(range(2400)), "acknowledged records are missing"
    pauses = [longest_pause(written.values(), since, end) for since, end in itertools.pairwise([*deleted_at, math.inf])]
    print("longest pause: {:.1f} s after a crash, {:.1f} s after a clean shutdown".format(*pauses))
    assert pauses[1] < REPLACEMENT_MAX_S
    assert kafka.get("topic kept")["status"]["topicId"] == identity
    assert directory_id(kafka) == disk
    kafka.wait_ready("topic/kept")
    assert "BrokerError" not in {reason for reason, _ in kafka.events("main")} - known, "the operator sent requests to a stopped broker"


def test_topics_are_recreated_after_a_volume_is_lost(kafka):
    kafka.apply(topic("kept", partitions=2))
    kafka.wait_ready("topic/kept")
    known, old_topic, broker = directory_id(kafka), kafka.get("topic kept")["status"]["topicId"], pod_uid(kafka)
    kafka.kubectl("delete pvc data-main-broker-0 --wait=false")
    kafka.kubectl("delete pod main-broker-0 --force --grace-period=0")
    until("the pod is replaced", lambda: pod_was_replaced(kafka, broker))
    kafka.wait_for("brokercluster main", "has a new directory id", lambda one: one["status"]["brokers"][0].get("directoryId") not in (known, None), 120)
    # The status has no id while the topic is being created.
    kafka.wait_for("topic kept", "was created again", lambda one: one["status"].get("topicId") not in (old_topic, None), 60)
    kafka.wait_ready("brokercluster/main", "topic/kept", deadline_s=90)
    assert kafka.partitions("kept") == 2
    assert "DataReplaced" in [reason for reason, _ in kafka.events("main")]


def test_a_recreated_cluster_finds_its_data(operator, shell, namespace):
    kafka = KafkaNamespace(shell, namespace.name)
    # A claim that was never bound, here because of its storage class, is deleted with the cluster.
    kafka.apply(manifest(storage={"size": "1Gi", "className": "misspelt"}))
    kafka.wait_for("pvc data-main-broker-0", "exists", lambda claim: claim is not None)
    kafka.kubectl("delete brokercluster main --cascade=foreground --timeout=60s", deadline_s=90)
    kafka.wait_for("pvc data-main-broker-0", "is deleted with the cluster", lambda claim: claim is None)
    until("the deletion has an Event", lambda: "data-main-broker-0" in dict(kafka.events("main")).get("ClaimDeleted", ""))
    kept = manifest(storage={"size": "1Gi"})
    kafka.apply(kept)
    kafka.apply(topic("orders", partitions=2))
    kafka.apply(topic("going", partitions=1, deletionPolicy="Delete"))
    kafka.apply(group("readers", topics=["orders"]))
    kafka.wait_ready("brokercluster/main", "topic/orders", "topic/going", "consumergroup/readers")
    kafka.produce("orders", "still here")
    kafka.kubectl("delete brokercluster main --cascade=foreground --timeout=60s", deadline_s=90)
    kafka.wait_condition("topic orders", "Ready", "False", "ClusterNotFound")
    kafka.wait_condition("consumergroup readers", "Ready", "False", "ClusterNotFound")
    kafka.kubectl("delete topic going --timeout=20s")
    kafka.apply(kept)
    kafka.wait_ready("brokercluster/main", "topic/orders", "consumergroup/readers", deadline_s=90)
    assert kafka.tool("kafka-console-consumer --topic orders --from-beginning --max-messages 1").strip() == "still here"
    # A topic whose resource was deleted while there was no cluster still exists.
    assert kafka.topics() == {"orders", "going"}


def test_topics_and_groups_can_be_deleted_while_their_cluster_terminates(operator, shell, namespace):
    """A foreign finalizer delays the cluster's deletion."""
    kafka = KafkaNamespace(shell, namespace.name)
    kafka.apply(manifest())
    kafka.apply(topic("orders", partitions=1, deletionPolicy="Delete"))
    kafka.apply(group("readers", deletionPolicy="Delete"))
    kafka.wait_ready("brokercluster/main", "topic/orders", "consumergroup/readers")
    set_finalizers = lambda finalizers: kafka.kubectl(
        f"patch brokercluster main --type merge -p '{json.dumps({'metadata': {'finalizers': finalizers}})}'")  # fmt: skip
    set_finalizers(["example.com/held"])
    kafka.kubectl("delete brokercluster main --wait=false")
    kafka.wait_condition("topic orders", "Ready", "False", "ClusterDeleting")
    kafka.wait_condition("consumergroup readers", "Ready", "False", "ClusterDeleting")
    kafka.kubectl("delete topic orders --timeout=20s")
    kafka.kubectl("delete consumergroup readers --timeout=20s")
    assert kafka.topics() == {"orders"}, "the topic was deleted before its cluster"
    set_finalizers(None)
    kafka.wait_for("brokercluster main", "is deleted", lambda one: one is None)


def test_a_namespace_with_all_its_resources_can_be_deleted(operator, shell, namespace):
    kafka = KafkaNamespace(shell, namespace.name)
    kafka.apply(manifest(podTemplate={"terminationGracePeriodSeconds": 5}))
    for number in range(10):
        kafka.apply(topic(f"t{number}", partitions=1, deletionPolicy="Delete"))
    kafka.apply(group("g", deletionPolicy="Delete"))
    kafka.wait_ready("brokercluster/main", *(f"topic/t{number}" for number in range(10)), "consumergroup/g")
    shell.run(f"kubectl delete namespace {namespace.name} --timeout=45s", deadline_s=60)


def test_a_namespace_can_be_deleted_while_its_brokers_are_unavailable(kafka, shell, namespace):
    """Deleting the topic alone is blocked."""
    kafka.kubectl(f"patch brokercluster main --type merge -p '{{\"spec\":{{\"allowedNamespaces\":[\"{namespace.name}\"]}}}}'")
    guest = KafkaNamespace(shell, namespace.name)
    elsewhere = lambda manifest: manifest.replace('{"name": "main"}', '{"name": "main", "namespace": "brokers"}')
    guest.apply(elsewhere(topic("guest", partitions=1, deletionPolicy="Delete")))
    guest.apply(elsewhere(group("guest", deletionPolicy="Delete")))
    guest.wait_ready("topic/guest", "consumergroup/guest")
    kafka.kubectl("annotate brokercluster main millrace.dev/pause=true")
    kafka.wait_condition("brokercluster main", "Paused", "True", "Annotated")
    kafka.kubectl("scale statefulset main-broker --replicas 0")
    guest.wait_condition("topic guest", "Ready", "False", "ClusterNotReady", 90)
    guest.kubectl("delete topic guest --wait=false")
    blocked = guest.wait_condition("topic guest", "Ready", "False", "DeletionBlocked")
    assert "spec.deletionPolicy to Retain" in blocked["message"], blocked
    shell.run(f"kubectl delete namespace {namespace.name} --timeout=45s", deadline_s=60)
    kafka.kubectl("scale statefulset main-broker --replicas 1")
    kafka.kubectl("annotate brokercluster main millrace.dev/pause-")
    kafka.wait_ready("pod/main-broker-0", "brokercluster/main", deadline_s=90)
    assert "guest" in kafka.topics(), "the topic was deleted"
    kafka.tool("kafka-topics --delete --topic guest")


def test_topics_survive_repeated_operator_crashes(operator, kafka, shell):
    """The next operator completes creation, adoption, growth and deletion."""
    names = [f"many-{number}" for number in range(60)]
    # Every fifth topic exists before its resource and is adopted.
    existing = names[::5]
    for name in existing:
        kafka.tool(f"kafka-topics --create --topic {name} --partitions 1")
    kafka.produce(existing[-1], "kept")
    for at in range(0, 60, 30):
        kafka.apply("\n".join(topic(name, partitions=2) for name in names[at : at + 30]))
        crash(operator)
    kafka.wait_ready(*(f"topic/{name}" for name in names), deadline_s=90)
    assert set(names) <= kafka.topics()
    mine = [one for one in kafka.all("topics") if one["metadata"]["name"] in names]
    assert all(one["status"]["partitions"] == 2 for one in mine)
    adopted = {one["metadata"]["name"] for one in mine if one["status"]["origin"] == "Adopted"}
    assert set(existing) <= adopted, set(existing) - adopted
    kept = kafka.tool(f"kafka-console-consumer --topic {existing[-1]} --from-beginning --max-messages 1")
    assert kept.split() == ["kept"]
    # Crashes during growth and deletion.
    kafka.apply("\n".join(topic(name, partitions=3, deletionPolicy=None if name in existing else "Delete") for name in names))
    crash(operator)
    grown = lambda: [one["status"]["partitions"] for one in kafka.all("topics") if one["metadata"]["name"] in names]
    until(lambda: f"all have 3 partitions: {grown()}", lambda: grown() == [3] * len(names), 90, 1)
    kafka.kubectl(f"delete topic {' '.join(names)} --wait=false")
    crash(operator)
    left = lambda: [one["metadata"]["name"] for one in kafka.all("topics") if one["metadata"]["name"] in names]
    until(lambda: f"all are deleted except for {left()}", lambda: not left(), 90, 1)
    assert kafka.topics() & set(names) == set(existing), "only the topics with Delete are gone"


def test_a_rolling_restart_survives_operator_crashes(operator, kafka):
    """The broker restarts only once."""
    kafka.wait_ready("brokercluster/main", deadline_s=90)
    broker = pod_uid(kafka)
    kafka.kubectl("patch brokercluster main --type merge -p '{\"spec\":{\"config\":{\"num.partitions\":7}}}'")
    crash(operator)
    until("the broker is restarted", lambda: pod_was_replaced(kafka, broker), 60)
    restarted = pod_uid(kafka)
    crash(operator)
    kafka.wait_for(
        "brokercluster main", "is updated", lambda one: any(
            (seen["type"], seen["status"], seen.get("observedGeneration")) == ("Ready", "True", one["metadata"]["generation"])
            for seen in one["status"]["conditions"]
        ), 120,
    )  # fmt: skip
    assert pod_uid(kafka) == restarted, "the broker was restarted twice"
    kafka.tool("kafka-topics --create --topic of-seven")
    assert kafka.partitions("of-seven") == 7
