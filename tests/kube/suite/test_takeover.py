"""spec.migration takes over real pods of Apache Kafka, which are configured as Strimzi configures them, while clients work."""

import itertools
import json
import math
import re
import time
from pathlib import Path

import pytest

from harness.paths import MILLRACE, REPOSITORY, kafka_libs
from harness.waiting import until
from support.continuous import ContinuousClient, violations
from support.kafka import KafkaNamespace, broker_cluster, topic, user
from support.operator import crash
from support.seaweedfs import POD_TEMPLATE, seaweedfs
from support.shell import Namespace
from support.strimzi import BOOTSTRAP, KAFKA, Strimzi
from test_backup import DEADLINE_S, keys, object_storage, wait_for_restore_point
from test_gitops import cluster, files, settle

CLUSTER = "brokercluster main"
# More than one fetch of a follower or of the comparison holds.
OLD_RECORDS = [f"{number} {'x' * 1000}" for number in range(12_000)]


class Takeover:
    """A Kafka with the topics `old` and `orders`, and the BrokerCluster that `millrace-operator convert` writes for it."""

    def __init__(self, operator, namespace, pools, secured, users=(), libs=None):
        self.operator, self.shell, self.kafka = operator, namespace.shell, KafkaNamespace(namespace.shell, namespace.name)
        self.strimzi = Strimzi(namespace, pools, secured, libs)
        self.strimzi.start()
        # With the times at which they began.
        self.phases = []
        self.admin = self.strimzi.admin
        self.admin("topics create old --partitions 2")
        self.admin("topics create orders --partitions 4")
        self.admin("produce old", stdin="\n".join(OLD_RECORDS) + "\n")
        self.claims = self.claims_of_kafka()
        resources = [self.kafka.kubectl(f"get {KAFKA} -o json")] + [json.dumps({
            "apiVersion": "kafka.strimzi.io/v1", "kind": "KafkaNodePool",
            "metadata": {"name": name, "namespace": namespace.name, "labels": {"strimzi.io/cluster": "my-cluster"}},
            "spec": {"roles": roles, "replicas": count, "storage": {"type": "persistent-claim", "size": "1Gi"}},
        }) for name, roles, count in pools]  # fmt: skip
        guide = (REPOSITORY / "broker/docs/kubernetes/takeover.md").read_text()
        options = re.search(r"convert -f strimzi.yaml (.*) > main.yaml", guide)[1]
        self.manifests = self.shell.run(f"{MILLRACE}-operator convert -f - {options}", stdin="\n---\n".join([*resources, *users]))
        self.kafka.apply(self.manifests)

    def claims_of_kafka(self):
        return {one["metadata"]["uid"] for one in self.kafka.all("persistentvolumeclaims") if "my-cluster" in one["metadata"]["name"]}

    def change(self, step, **spec):
        self.kafka.kubectl(f"patch {CLUSTER} --type merge -p '{json.dumps({'spec': {'migration': {'step': step}, **spec}})}'")

    def wait(self, reason, deadline_s=240):
        def has_reason():
            return self.kafka.condition(CLUSTER, "Migrated").get("reason") == reason

        until(lambda: f"the migration is {reason}: {self.kafka.get(CLUSTER).get('status')}", has_reason, deadline_s, 0.2)
        self.phases.append((reason, time.monotonic()))

    def prepare(self):
        self.wait("Blocked")
        findings = "\n".join(self.kafka.get(CLUSTER)["status"]["migration"]["findings"])
        assert "pause-reconciliation=true" in findings and "my-cluster-entity-operator --replicas=0" in findings
        self.strimzi.pause()
        self.strimzi.stop_entity_operator()
        self.wait("Checked", 60)
        assert not self.kafka.all("pods --selector app.kubernetes.io/instance=main")

    def brokers(self):
        """The number of replicas on each broker."""
        return {one["id"]: one["replicas"] for one in json.loads(self.admin("cluster -o json"))["brokers"]}

    def is_copying(self):
        return "adding" in self.admin("kafka-reassign-partitions --list")

    def assert_all_records(self, client):
        client.wait_continues()
        client.finish_producing()
        until(lambda: str(violations(client.written(), client.read())[:10]), lambda: not violations(client.written(), client.read()), 60, 1)
        assert sorted(self.admin("consume old --from-beginning --until-end").splitlines()) == sorted(OLD_RECORDS)
        assert self.claims_of_kafka() == self.claims
        for (phase, start), (_, end) in itertools.pairwise([*self.phases, (None, math.inf)]):
            waits = [waited for *_, at, waited in client.acknowledged if start <= at - waited < end]
            print(f"after {phase}: {len(waits)} records, which waited at most {max(waits, default=0):.1f} s")


@pytest.fixture
def clients():
    started = []
    yield started
    for client in started:
        client.kill()


@pytest.mark.usefixtures("local_node")
def test_one_node_is_taken_over_while_a_client_works(operator: Namespace, namespace: Namespace, clients: list[ContinuousClient]) -> None:
    """It has the version of Kafka that tests/setup installs, so that CI downloads no other."""
    takeover = Takeover(operator, namespace, [("nodes", ["controller", "broker"], 1)], secured=False, libs=kafka_libs())
    clients.append(client := ContinuousClient(takeover.shell, "app", "orders", takeover.strimzi.bootstrap("plain")))
    takeover.prepare()
    client.wait_continues()
    takeover.change("Finish", podTemplate={"terminationGracePeriodSeconds": 5})
    takeover.wait("Completed", 360)
    takeover.strimzi.delete()
    takeover.kafka.wait_ready("brokercluster/main", deadline_s=DEADLINE_S)
    takeover.assert_all_records(client)


@pytest.mark.long
@pytest.mark.alone
def test_a_secured_cluster_is_taken_over_although_the_operator_is_killed_in_each_phase(operator, namespace, local_node, clients):
    it = Takeover(operator, namespace, [("nodes", ["controller", "broker"], 3)], secured=True)
    kafka, strimzi = it.kafka, it.strimzi
    it.admin("users create alice --password-file -", stdin="alice-secret")
    it.admin("users grant alice --produce orders --consume orders --group app")
    # Strimzi sets a config like this if it changes while the brokers run. Millrace has no use for it.
    it.admin("kafka-configs --alter --entity-type brokers --entity-default --add-config num.io.threads=9")
    it.admin("users grant CN=bob --consume old --group bob")
    rights = it.admin("kafka-acls --list")
    login = {"MATRIX_CA": str(strimzi.ca_file), "MATRIX_USER": "alice", "MATRIX_PASSWORD": "alice-secret"}
    clients.append(client := ContinuousClient(it.shell, "app", "orders", strimzi.bootstrap("scram"), login))
    address = kafka.get(f"service {BOOTSTRAP}")["spec"]["clusterIP"]
    it.prepare()
    kafka.apply(topic("orders", partitions=4))
    crash(operator)

    it.change("Move", rebalance={"bytesPerSecond": 200_000})
    it.wait("Joining")
    crash(operator)
    it.wait("Moving")
    until("partitions are being copied", it.is_copying, 60, 1)
    crash(operator)
    client.wait_continues()
    it.change("Pause")
    it.wait("Paused")
    assert kafka.get(CLUSTER)["status"]["migration"]["partitionsLeft"] >= 2, "the throttle holds the topic old back"
    assert "has not taken Kafka over" in kafka.condition("topic orders", "Ready")["message"]

    it.change("Move", rebalance={"bytesPerSecond": 50_000_000})
    it.wait("AwaitingConfirmation")
    assert [broker for broker, replicas in it.brokers().items() if not replicas] == [0, 1, 2]
    crash(operator)
    client.wait_continues()
    it.change("Finish")
    kafka.wait_for(CLUSTER, "is finishing", lambda cluster: cluster["status"]["migration"]["phase"] != "Moving", 120)
    crash(operator)
    it.wait("Completed")
    back = kafka.shell.try_run(f"kubectl -n {kafka.name} patch {CLUSTER} --type merge -p '{json.dumps({'spec': {'migration': {'step': 'Back'}}})}'")
    assert "no way back" in str(back)

    strimzi.delete()
    kafka.wait_ready("brokercluster/main", "topic/orders", deadline_s=120)
    # The new quorum elects a leader without Kafka, and a node starts without it.
    leader = json.loads(it.admin("cluster -o json"))["controller"]
    it.phases.append(("the active controller was deleted", time.monotonic()))
    kafka.kubectl(f"delete pod main-pool-nodes-{leader}", deadline_s=90)
    kafka.wait_for(CLUSTER, "has its controllers", lambda cluster: cluster["status"]["quorum"] == "3/3", 120)
    it.assert_all_records(client)
    assert kafka.get(f"service {BOOTSTRAP}")["spec"]["clusterIP"] == address and kafka.get("secret my-cluster-cluster-ca-cert")
    assert sorted(it.admin("kafka-acls --list").splitlines()) == sorted(rights.splitlines())
    assert it.admin("groups describe app -o json").count('"partition"') >= 4

    # A certificate of Strimzi's CA keeps its principal on both listeners, so CN=admin is not the super user admin.
    def read_as(name, bootstrap):
        key, certificate = strimzi.user_certificate(name)
        key.write_text(key.read_text() + certificate.read_text())
        options = f"-X security.protocol=SSL -X ssl.keystore.location={key} -X ssl.truststore.location={strimzi.ca_file}"
        return it.shell.try_run(f"{MILLRACE} consume old --from-beginning --count 1 -b {bootstrap} {options}")

    for bootstrap in [strimzi.bootstrap("mtls"), f"main-bootstrap.{kafka.name}.svc:9193"]:
        assert (done := read_as("bob", bootstrap)).code == 0, str(done)
        assert "authoriz" in str(done := read_as("admin", bootstrap)).lower() and done.code != 0, str(done)
    kafka.apply(user("bob", login="Certificate", consume=[{"topic": "old", "group": "bob"}]))
    kafka.wait_ready("user.millrace.dev/bob")
    assert kafka.get("user bob")["status"]["principal"] == "User:CN=bob"

    kafka.kubectl(f"""patch {CLUSTER} --type json -p '[{{"op": "remove", "path": "/spec/migration/listeners/0"}}]'""")
    kafka.wait_for(f"service {BOOTSTRAP}", "has lost a port", lambda service: [one["port"] for one in service["spec"]["ports"]] == [9091, 9094])


@pytest.mark.long
def test_the_partitions_return_to_kafka_and_dedicated_controllers_are_replaced_at_the_second_attempt(operator, namespace, local_node, clients):
    it = Takeover(operator, namespace, [("controllers", ["controller"], 1), ("brokers", ["broker"], 2)], secured=False)
    clients.append(client := ContinuousClient(it.shell, "app", "orders", it.strimzi.bootstrap("plain")))
    it.prepare()
    it.change("Move", rebalance={"bytesPerSecond": 200_000})
    it.wait("Moving")

    # Some partitions have moved, and those of the topic old are being copied.
    def is_half_done():
        return it.kafka.get(CLUSTER)["status"]["migration"]["partitionsLeft"] <= 6

    until(lambda: f"most partitions have moved: {it.kafka.get(CLUSTER)['status']}", is_half_done, 180, 0.5)
    it.change("Back", rebalance={"bytesPerSecond": 50_000_000})
    # In rare runs, Kafka and librdkafka duplicate a record from here on (librdkafka#4953). The check below does not excuse that.
    it.wait("MovingBack")
    until("an Event names the risk", lambda: any("can store a record twice" in note for _, note in it.kafka.events("main")), 60, 1)
    crash(operator)
    it.wait("Returned")
    assert sorted(it.brokers()) == [1, 2] and not it.kafka.all("pods --selector app.kubernetes.io/instance=main")
    assert "throttled" not in it.admin("kafka-configs --describe --entity-type brokers --entity-default")
    client.wait_continues()

    it.change("Finish")
    it.wait("Completed", 360)
    it.strimzi.delete()
    it.kafka.wait_ready("brokercluster/main", deadline_s=120)
    it.assert_all_records(client)

    # Without Kafka and without a status, the same manifest continues with the volumes.
    spec = it.kafka.get(CLUSTER)["spec"]
    it.kafka.kubectl(f"delete {CLUSTER} --cascade=foreground", deadline_s=120)
    it.kafka.apply(broker_cluster(spec))
    it.kafka.wait_ready("brokercluster/main", deadline_s=180)
    assert sorted(it.admin("consume old --from-beginning --until-end").splitlines()) == sorted(OLD_RECORDS)


def check_that_an_earlier_pause_does_not_count(takeover: Takeover) -> None:
    kafka = takeover.kafka
    confirmed = int(time.time())
    until("the next second has begun", lambda: int(time.time()) > confirmed)
    for change in ["-", "=true"]:
        kafka.kubectl(f"annotate {KAFKA} strimzi.io/pause-reconciliation{change}")
    remedy = until("the pause is doubted", lambda: re.search("earlier pause.*run: (.*)", kafka.condition(CLUSTER, "Migrated")["message"]), 60, 0.5)
    kafka.shell.run(remedy[1])
    assert "ReconciliationPaused" not in kafka.kubectl(f"get {KAFKA} -o json")
    takeover.strimzi.pause()
    takeover.wait("Checked")


@pytest.mark.usefixtures("local_node")
@pytest.mark.long
def test_the_same_clients_work_after_a_restore(operator: Namespace, namespace: Namespace, tmp_path: Path) -> None:
    acls = [{"resource": {"type": "topic", "name": "old"}, "operations": ["Read"]}]
    bob = json.dumps({
        "apiVersion": "kafka.strimzi.io/v1", "kind": "KafkaUser", "metadata": {"name": "bob", "labels": {"strimzi.io/cluster": "my-cluster"}},
        "spec": {"authentication": {"type": "tls"}, "authorization": {"type": "simple", "acls": acls}},
    })  # fmt: skip
    takeover = Takeover(operator, namespace, [("nodes", ["controller", "broker"], 1)], secured=True, users=[bob])
    kafka, strimzi, shell = takeover.kafka, takeover.strimzi, takeover.shell
    takeover.prepare()
    check_that_an_earlier_pause_does_not_count(takeover)
    spec = kafka.get(CLUSTER)["spec"] | {"podTemplate": POD_TEMPLATE, "objectStorage": object_storage()}
    inherited = {field: value for field, value in spec.pop("migration").items() if field != "step"}

    def manifest(name: str = "main", **fields: object) -> str:
        return broker_cluster(spec | fields, name)

    def check_the_client() -> None:
        """It mounts the Secrets, and uses the address, that it had under Strimzi."""
        settle(kafka)
        kafka.wait_ready("users.millrace.dev/bob", deadline_s=DEADLINE_S)
        assert kafka.get("user bob")["status"]["principal"] == "User:CN=bob"
        (tmp_path / "bob.pem").write_text("".join(files(kafka, "bob")[key] for key in ["user.key", "user.crt"]))
        (tmp_path / "ca.crt").write_text(files(kafka, "my-cluster-cluster-ca-cert")["ca.crt"])
        login = f"-X security.protocol=SSL -X ssl.keystore.location={tmp_path}/bob.pem -X ssl.truststore.location={tmp_path}/ca.crt"
        consume = f"{MILLRACE} consume --from-beginning --until-end -b {strimzi.bootstrap('mtls')} {login}"
        # kube-proxy routes a Service to its pod about a second after the pod has become ready.
        connect = f": </dev/tcp/{strimzi.bootstrap('mtls').replace(':', '/')}"
        until("the inherited Service leads to a broker", lambda: shell.try_run(connect).code == 0, 30, 0.2)
        assert sorted(shell.run(f"{consume} old").splitlines()) == sorted(OLD_RECORDS)
        assert "authoriz" in shell.try_run(f"{consume} orders").err.lower()

    # No manifest takes the clients from a Kafka that still runs.
    assert "only when that is complete" in shell.try_run(f"kubectl -n {kafka.name} apply -f -", manifest(inherited=inherited)).err
    kafka.apply(manifest("hasty", inherited=inherited))
    assert "Kafka my-cluster exists" in kafka.wait_condition("brokercluster hasty", "Ready", "False", "ApplyFailed")["message"]
    kafka.kubectl("delete brokercluster hasty")

    takeover.change("Finish")
    takeover.wait("Completed", 360)
    strimzi.delete()
    finished = keys() + manifest(migration=inherited | {"step": "Finish"})
    users = takeover.manifests.rpartition("---\n")[2]
    with seaweedfs(shell, tmp_path, "backups") as connect_store:
        connect_store(kafka)
        kafka.apply(finished)
        check_the_client()
        for manifests in [finished, keys() + manifest(inherited=inherited)]:
            pod = kafka.get("pod main-pool-nodes-100")["metadata"]
            kafka.apply(manifests)
            settle(kafka)
            assert kafka.get(f"pod {pod['name']}")["metadata"]["uid"] == pod["uid"], "inherited replaces migration without a restart"
            wait_for_restore_point(kafka, pod["name"])
            shell.run(f"kubectl delete namespace {kafka.name} && kubectl create namespace {kafka.name}", deadline_s=DEADLINE_S)
            connect_store(kafka)
            kafka.apply(manifests)
            kafka.apply(users)
            check_the_client()


@pytest.mark.usefixtures("operator")
@pytest.mark.long
def test_a_later_manifest_cannot_drop_what_was_inherited(namespace: Namespace) -> None:
    kafka = KafkaNamespace(namespace.shell, namespace.name)
    spec = {"storage": {"size": "1Gi"}, "security": {"plaintext": False, "serviceAccountTokens": False}}
    complete = cluster(**spec, inherited={"strimzi": "old", "authorization": {}})
    kafka.apply(cluster())
    cluster_id = settle(kafka)["status"]["clusterId"]
    kafka.kubectl(f"delete {CLUSTER} --cascade=foreground")
    kafka.apply(complete)
    assert "anyone could create users" in kafka.wait_condition(CLUSTER, "Ready", "False", "InvalidMigration")["message"]
    for manifest in [cluster(**spec), complete]:
        kafka.kubectl(f"delete {CLUSTER} --cascade=foreground")
        kafka.apply(manifest)
        settle(kafka)
        kafka.wait_for("pvc data-main-broker-0", "is secured", lambda claim: "Secured" in claim["metadata"]["annotations"].values(), DEADLINE_S)
    opened = kafka.shell.try_run(f"kubectl -n {kafka.name} apply -f -", cluster(**spec, inherited={"strimzi": "old"}))
    assert "authorization cannot be removed" in opened.err
    # The next BrokerCluster can still meet the StatefulSet of this one.
    kafka.kubectl(f"delete {CLUSTER}")
    kafka.apply(cluster(**spec))
    kafka.wait_for(CLUSTER, "is refused", lambda found: "apply it with spec.inherited" in str(found["status"]), DEADLINE_S)
    kafka.kubectl(f"delete {CLUSTER} --cascade=foreground")
    kafka.apply(cluster(**spec, inherited={"strimzi": "old"}))
    assert "add spec.inherited.authorization" in kafka.wait_condition(CLUSTER, "Ready", "False", "InvalidMigration")["message"]
    assert kafka.all("statefulsets") == []
    kafka.apply(complete)
    assert settle(kafka)["status"]["clusterId"] == cluster_id
    finished = {"strimzi": "old", "step": "Finish"}
    kafka.apply(cluster(**spec, migration=finished | {"authorization": {}}))
    kafka.apply(cluster(**spec, migration=finished))
    assert "add spec.migration.authorization" in kafka.wait_condition(CLUSTER, "Ready", "False", "InvalidMigration")["message"]
