"""Resources that are deleted and applied again, as Argo CD, Flux and restores do, and objects that other tools own."""

import base64
import json

import pytest

from conftest import IMAGE_VALUES
from harness.paths import MILLRACE
from harness.waiting import until
from support.kafka import KafkaNamespace, broker_cluster, topic, user
from support.operator import crash
from test_readme import readme_commands
from test_security import Clients, write_secret

SMALL = {"storage": {"size": "1Gi"}, "podTemplate": {"terminationGracePeriodSeconds": 5}}
EVERYTHING = [{"resource": "Topic", "name": "*", "operations": ["All"]}]


@pytest.fixture
def kafka(operator, shell, namespace, local_node):
    return KafkaNamespace(shell, namespace.name)


def cluster(**spec):
    return broker_cluster(SMALL | spec)


def settle(kafka):
    """Waits until the cluster is ready with its current spec."""

    def is_settled(found):
        ready = [one for one in found["status"].get("conditions", []) if one["type"] == "Ready"]
        return [(one["status"], one["observedGeneration"]) for one in ready] == [("True", found["metadata"]["generation"])]

    return kafka.wait_for("brokercluster main", "is ready", is_settled, 240)


def files(kafka, name):
    """The content of a Secret; empty if it does not exist."""
    return {key: base64.b64decode(value).decode() for key, value in (kafka.get(f"secret {name}") or {}).get("data", {}).items()}


def visible(kafka, settings, directory, address=None):
    """The topics that a client with the files of a User's Secret sees, or its error."""
    (directory / "client.properties").write_text(settings["client.properties"])
    options = f"--bootstrap-server {address or settings['bootstrap.servers']} --command-config {directory}/client.properties"
    done = kafka.shell.try_run(f"{MILLRACE} kafka-topics --list {options}")
    return set(done.out.split()) if done.code == 0 else done.err


@pytest.mark.ci
def test_a_cluster_adopts_the_objects_that_its_predecessor_has_left(kafka):
    manifest = cluster(security={}, storage={"size": "1Gi", "retainOnDelete": False})
    kafka.apply(manifest)
    settle(kafka)
    kinds = "statefulsets,services,configmaps,secrets,serviceaccounts,poddisruptionbudgets,networkpolicies"
    listed = f"get {kinds} --selector app.kubernetes.io/instance=main -o json"
    owners = lambda: {one["metadata"]["uid"]: [it["uid"] for it in one["metadata"].get("ownerReferences", []) if it["kind"] == "BrokerCluster"] for one in json.loads(kafka.kubectl(listed))["items"]}
    before, pod = owners(), kafka.get("pod main-broker-0")["metadata"]["uid"]
    kafka.kubectl("delete brokercluster main --cascade=orphan --timeout=60s")
    assert len(before) == 11 and owners() == {one: [] for one in before}
    assert {owner["kind"] for owner in kafka.get("networkpolicy main-broker")["metadata"]["ownerReferences"]} == {"StatefulSet", "Pod"}
    kafka.apply(manifest)
    uid = settle(kafka)["metadata"]["uid"]
    assert owners() == {one: [uid] for one in before} and kafka.get("pod main-broker-0")["metadata"]["uid"] == pod


@pytest.mark.long
def test_a_namespace_keeps_the_topic_that_it_has_retained(kafka, operator, shell, tmp_path):
    shop, bank = (KafkaNamespace(shell, f"{kafka.name}-{name}") for name in ["shop", "bank"])
    shell.run(f"kubectl create namespace {shop.name} && kubectl create namespace {bank.name}")
    try:
        kafka.apply(cluster(security={}, allowedNamespaces=[shop.name, bank.name]))
        main = {"name": "main", "namespace": kafka.name}
        manifests = topic("orders", clusterRef=main, deletionPolicy="Retain") + user("app", clusterRef=main, consume=[{"topic": "orders"}])
        both = ["topics.millrace.dev/orders", "users.millrace.dev/app"]

        def is_refused(namespace):
            namespace.apply(manifests)
            namespace.wait_condition("topic orders", "Ready", "False", "NotAllowed")
            namespace.wait_condition("user app", "Ready", "False", "NotAllowed")
            namespace.kubectl(f"delete {' '.join(both)} --timeout=30s")

        shop.apply(manifests + topic("brief", clusterRef=main, deletionPolicy="Delete"))
        shop.wait_ready(*both, "topic/brief", deadline_s=120)
        shop.kubectl(f"delete {' '.join(both)} topic/brief --timeout=30s")
        assert list(kafka.get("configmap main-topic-creators")["data"].values()) == [shop.name]
        crash(operator)
        is_refused(bank)
        shop.apply(manifests)
        shop.wait_ready(*both)
        assert visible(shop, files(shop, "app-kafka"), tmp_path) == {"orders"}

        # The record is not valid for another topic with the same name.
        shop.kubectl(f"delete {' '.join(both)} --timeout=30s")
        kafka.tool("kafka-topics --delete --topic orders")
        kafka.tool("kafka-topics --create --topic orders")
        is_refused(shop)
    finally:
        shell.run(f"kubectl delete namespace {shop.name} {bank.name} --wait=false")


@pytest.mark.long
def test_clients_keep_their_settings_when_a_release_is_installed_again(shell, namespace, local_node, tmp_path):
    kafka = KafkaNamespace(shell, namespace.name)
    users = {"password": {"acls": EVERYTHING}, "certificate": {"acls": EVERYTHING, "login": "Certificate"}}
    values = {"cluster": {"enabled": True, "spec": {**SMALL, "security": {"plaintext": True}}}, "users": users}
    settings = None
    for _ in range(2):
        shell.run(f"helm install millrace charts/millrace --namespace {kafka.name} {IMAGE_VALUES} --values -", json.dumps(values))
        try:
            kafka.wait_ready("brokercluster/main", "users.millrace.dev/password", "users.millrace.dev/certificate", deadline_s=180)
            if not settings:
                settings = [files(kafka, f"{name}-kafka") for name in users]
                kafka.tool("kafka-topics --create --topic orders")
            assert [visible(kafka, one, tmp_path) for one in settings] == [{"orders"}, {"orders"}]
        finally:
            shell.run(f"helm uninstall millrace --namespace {kafka.name} --wait --timeout 90s")
        kafka.wait_for("pod main-broker-0", "is deleted", lambda pod: pod is None)


@pytest.mark.long
def test_the_cas_of_a_company_sign_for_brokers_and_users(kafka, tmp_path):
    clients = Clients(kafka, tmp_path)
    root = clients.issue("/CN=root")

    def supply(name, subject):
        """Writes the Secret of an intermediate CA with an RSA key."""
        signer = f"-CA {clients.file(root['ca.crt'])} -CAkey {clients.file(root['ca.key'])}"
        key = clients.file("")
        certificate = kafka.shell.run(
            f"openssl req -newkey rsa:2048 -nodes -subj {subject} -keyout {key}"
            f" | openssl x509 -req -days 2 {signer} -extfile {clients.file('basicConstraints=critical,CA:TRUE')}"
        )
        write_secret(kafka, name, {"tls.key": key.read_text(), "tls.crt": certificate, "ca.crt": root["ca.crt"]})

    kafka.apply(cluster(replicas=3, security={"clusterCaSecret": "brokers", "usersCaSecret": "users"}))
    assert "Secret brokers" in kafka.wait_condition("brokercluster main", "Ready", "False", "CaMissing")["message"]
    supply("brokers", "/DC=example/DC=corp/CN=brokers")
    refusal = lambda: kafka.condition("brokercluster main", "Ready")["message"]
    until(refusal, lambda: "repeats an attribute" in refusal(), 60)
    supply("brokers", "/O=example/CN=brokers")
    write_secret(kafka, "users", files(kafka, "brokers"))
    until(refusal, lambda: "different CAs" in refusal(), 60)
    supply("users", "/CN=users")
    before = kafka.get("secret brokers")
    kafka.apply(topic("orders") + user("app", login="Certificate", acls=EVERYTHING))
    kafka.wait_ready("topic/orders", "users.millrace.dev/app", deadline_s=240)
    settings, host = files(kafka, "app-kafka"), f"main-bootstrap.{kafka.name}.svc"
    assert visible(kafka, settings, tmp_path) == {"orders"} and kafka.get("secret brokers") == before
    for trusted in [root["ca.crt"], settings["ca.crt"]]:
        kafka.shell.run(f"openssl s_client -connect {host}:9093 -verify_hostname {host} -verify_return_error -CAfile {clients.file(trusted)} </dev/null")
    # Other certificates of the root are neither users nor the operator.
    for subject, port in [("/CN=app", 9193), ("/O=millrace/CN=operator", 9191)]:
        own = clients.issue(subject, root)
        keystore = {"security.protocol": "SSL", "ssl.keystore.location": clients.file(own["tls.key"] + own["tls.crt"]), **clients.trust()}
        assert clients.run(port, keystore, "kafka-topics --list").code != 0


@pytest.mark.long
def test_a_secret_that_is_deleted_or_changed_is_noticed_within_seconds(kafka, tmp_path):
    kafka.apply(cluster(security={}) + topic("orders") + user("app", acls=EVERYTHING))
    kafka.wait_ready("topic/orders", "users.millrace.dev/app", deadline_s=120)
    first = files(kafka, "app-kafka")
    for change in ['{"stringData": {"ca.crt": "damaged"}}', '{"metadata": {"labels": null}}', '{"data": {"username": null}}']:
        kafka.kubectl(f"patch secret app-kafka --type merge -p '{change}'")
        until("the Secret is repaired", lambda: files(kafka, "app-kafka") == first and kafka.get("secret app-kafka")["metadata"].get("labels"), 20)
    kafka.kubectl("delete secret app-kafka")
    second = until("the Secret exists again", lambda: files(kafka, "app-kafka"), 20)
    assert visible(kafka, second, tmp_path) == {"orders"} and "SASL_AUTHENTICATION_FAILED" in visible(kafka, first, tmp_path)


@pytest.mark.long
def test_a_password_comes_from_a_secret_that_the_operator_only_reads(kafka, tmp_path):
    kafka.apply(cluster(security={}) + topic("orders"))
    settle(kafka)
    kafka.apply(user("app", acls=EVERYTHING, secretName="app", passwordFrom={"name": "vault", "key": "kafka"}))
    assert "Secret vault" in kafka.wait_condition("user app", "Ready", "False", "PasswordMissing")["message"]
    seen = []
    for password in ["first-password", "second-password"]:
        write_secret(kafka, "vault", {"kafka": password, "database": "other"})
        kafka.kubectl("label secret vault millrace.dev/password-source=true")
        source = kafka.get("secret vault")
        until("the User has the password", lambda password=password: files(kafka, "app").get("password") == password, 40)
        seen.append(files(kafka, "app"))
        assert visible(kafka, seen[-1], tmp_path) == {"orders"} and kafka.get("secret vault") == source
        kafka.kubectl("""patch secret app -p '{"stringData": {"own": "kept"}}'""")
    assert seen[1]["own"] == "kept" and "SASL_AUTHENTICATION_FAILED" in visible(kafka, seen[0], tmp_path)
    write_secret(kafka, "vault", {"kafka": "with a space", "database": "other"})
    kafka.wait_condition("user app", "Ready", "False", "InvalidPassword")
    assert visible(kafka, seen[1], tmp_path) == {"orders"}

    ca = kafka.get("secret main-cluster-ca")
    kafka.apply(user("mistake", secretName="main-cluster-ca"))
    kafka.wait_condition("user mistake", "Ready", "False", "SecretConflict")
    kafka.kubectl("delete users.millrace.dev --all --timeout=30s")
    assert kafka.get("secret main-cluster-ca") == ca and files(kafka, "vault")["database"] == "other"


@pytest.mark.long
def test_the_secret_of_a_user_works_with_the_certificate_of_a_listener_and_with_further_names(kafka, shell, tmp_path):
    clients = Clients(kafka, tmp_path)
    node = shell.run("kubectl get node node -o jsonpath='{.status.addresses[0].address}'")
    write_secret(kafka, "public", clients.issue("/CN=public", clients.issue("/CN=company"), [node]))
    listener = {"name": "public", "type": "NodePort", "port": 9094, "advertisedHost": node, "certificateSecret": "public"}
    kafka.apply(cluster(security={"alternativeNames": ["kafka.example.com"]}, listeners=[listener]) + topic("orders") + user("app", acls=EVERYTHING))
    address = settle(kafka)["status"]["listeners"][0]["bootstrap"]
    kafka.wait_ready("topic/orders", "users.millrace.dev/app")
    settings = files(kafka, "app-kafka")
    assert visible(kafka, settings, tmp_path, address) == visible(kafka, settings, tmp_path) == {"orders"}
    assert "KEY" not in settings["ca.crt"] and settings["ca.crt"].count("BEGIN") == 2
    verify = f"openssl s_client -connect {settings['bootstrap.servers']} -verify_return_error -CAfile {clients.file(settings['ca.crt'])} -verify_hostname"
    assert [shell.try_run(f"{verify} {name}.example.com </dev/null").code == 0 for name in ["kafka", "other"]] == [True, False]


@pytest.mark.long
def test_the_runbook_ends_a_namespace_that_held_the_operator_and_a_user(shell, namespace):
    kafka = KafkaNamespace(shell, namespace.name)
    shell.run(f"helm install millrace charts/millrace --namespace {kafka.name} {IMAGE_VALUES} --set 'operator.watchNamespaces={{{kafka.name}}}'")
    kafka.apply(cluster(security={}) + topic("orders") + user("app"))
    kafka.wait_ready("topic/orders", "users.millrace.dev/app", deadline_s=180)
    # Kubernetes deletes the objects of a namespace in any order. This is the one that hangs.
    kafka.kubectl("delete deployment millrace-operator --cascade=foreground --timeout=60s")
    shell.run(f"kubectl delete namespace {kafka.name} --wait=false")
    kafka.wait_for("user app", "waits for its finalizer", lambda found: "deletionTimestamp" in found["metadata"])
    # The commands are for a namespace that hangs. Until then, resources disappear while they run.
    shell.run(f"kubectl wait --for=condition=NamespaceFinalizersRemaining namespace/{kafka.name} --timeout=90s")
    shell.run(f"NS={kafka.name}\n" + readme_commands("finalizers", "charts/millrace/RUNBOOK.md"))
    shell.run(f"kubectl wait --for=delete namespace/{kafka.name} --timeout=90s")


@pytest.mark.long
def test_a_condition_says_whether_namespaces_can_bypass_their_limits(kafka, tmp_path):
    kafka.apply(cluster(security={}, allowedNamespaces=["*"]) + topic("orders"))
    kafka.wait_condition("brokercluster main", "NamespacesIsolated", "False", "AnonymousAllowed", 120)
    kafka.wait_ready("brokercluster/main", "topic/orders")
    anonymous = lambda: visible(kafka, {"client.properties": ""}, tmp_path, kafka.bootstrap)
    assert anonymous() == {"orders"}
    kafka.apply(cluster(security={"anonymous": "None"}, allowedNamespaces=["*"]))
    kafka.wait_condition("brokercluster main", "NamespacesIsolated", "True", "LoginRequired")
    assert anonymous() == set()


@pytest.mark.long
def test_a_roll_waits_for_the_budget_of_a_user_and_a_topic_says_when_writes_fail(kafka):
    pods = lambda: {pod["metadata"]["uid"] for pod in kafka.all("pods") if "deletionTimestamp" not in pod["metadata"]}
    kafka.apply(cluster(replicas=3))
    settle(kafka)
    before = pods()
    kafka.kubectl("create poddisruptionbudget freeze --selector app.kubernetes.io/component=broker --max-unavailable 0")
    kafka.apply(cluster(replicas=3, config={"num.partitions": 2}))
    progress = lambda: kafka.condition("brokercluster main", "Progressing").get("message", "")
    until(progress, lambda: "disruption budget freeze" in progress(), 60)
    assert pods() == before
    kafka.kubectl("""patch poddisruptionbudget freeze -p '{"spec": {"maxUnavailable": 1}}'""")
    until("a broker restarts", lambda: before - pods(), 60)
    kafka.kubectl("delete poddisruptionbudget freeze")
    settle(kafka)
    assert not pods() & before

    kafka.apply(topic("strict", replicationFactor=3, config={"min.insync.replicas": 3}))
    kafka.wait_ready("topic/strict")
    kafka.kubectl("create quota few --hard=pods=2")
    kafka.wait_for("pods", "are counted", lambda _: "3" in kafka.kubectl("get quota few -o jsonpath='{.status.used.pods}'"))
    kafka.kubectl("delete pod main-broker-2")
    assert "writes with acks=all fail" in kafka.wait_condition("topic strict", "Ready", "False", "NotEnoughReplicas")["message"]
    kafka.kubectl("delete quota few")
    kafka.wait_ready("topic/strict", deadline_s=120)


@pytest.mark.long
def test_a_converted_user_keeps_its_password_and_secret(kafka, tmp_path):
    def strimzi(kind, name, spec):
        metadata = {"name": name, "labels": {"strimzi.io/cluster": "main"}}
        return json.dumps({"apiVersion": "kafka.strimzi.io/v1beta2", "kind": kind, "metadata": metadata, "spec": spec})

    scram = {"type": "scram-sha-512"}
    listeners = [{"name": "tls", "port": 9093, "type": "internal", "tls": True, "authentication": scram}]
    acls = [{"resource": {"type": "topic", "name": "orders"}, "operations": ["Read"]}]
    manifests = [
        strimzi("Kafka", "main", {"kafka": {"replicas": 1, "storage": {"type": "ephemeral"}, "listeners": listeners, "authorization": {"type": "simple"}}}),
        strimzi("KafkaUser", "app", {"authentication": scram, "authorization": {"type": "simple", "acls": acls}}),
        *(strimzi("KafkaTopic", name, {"partitions": 1}) for name in ["orders", "other"]),
    ]
    write_secret(kafka, "app", {"password": "from-strimzi"}, labels={"app.kubernetes.io/managed-by": "strimzi-user-operator"})
    kafka.apply(kafka.shell.run(f"{MILLRACE.with_name('millrace-operator')} convert -f - --accept logins", "\n".join(manifests)))
    kafka.wait_condition("user app", "Ready", "False", "SecretConflict", 120)
    kafka.kubectl("label --overwrite secret app app.kubernetes.io/managed-by=millrace-operator")
    kafka.wait_ready("users.millrace.dev/app", "topic/orders", "topic/other")
    settings = files(kafka, "app")
    assert (settings["username"], settings["password"], visible(kafka, settings, tmp_path)) == ("app", "from-strimzi", {"orders"})
