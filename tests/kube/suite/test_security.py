"""BrokerClusters with spec.security: ports, certificates and their replacement, and securing a running cluster.

cert-manager and a Gateway controller do not run here. The tests install stand-ins for their resource definitions, and write
Secrets and statuses as these controllers do."""

import base64
import json
import re

import pytest

from harness.paths import MILLRACE
from harness.waiting import until
from support.cluster import call
from support.continuous import ContinuousClient, violations
from support.kafka import KafkaNamespace, broker_cluster, group, kafka_namespace, topic
from support.last_release import RELEASED_IMAGE, load_last_release
from support.operator import crash, metrics

DEFINITIONS = "tests/kube/suite/definitions"
SMALL = {"podTemplate": {"terminationGracePeriodSeconds": 5}, "config": {"offsets.topic.num.partitions": 3}}
THREE = {**SMALL, "replicas": 3, "storage": {"size": "1Gi", "retainOnDelete": False}}
OPERATOR = "/O=millrace/CN=operator"
LOGIN = {"security.protocol": "SASL_SSL", "sasl.mechanism": "SCRAM-SHA-512", "sasl.username": "alice", "sasl.password": "alice-secret"}


def manifest(**spec):
    return broker_cluster(spec)


def patch(kafka, **spec):
    kafka.kubectl(f"patch brokercluster main --type merge -p '{json.dumps({'spec': spec})}'")


def wait_settled(kafka, deadline_s=120):
    """Waits until the cluster is ready with its current spec; returns its status."""

    def is_settled(cluster):
        ready = next((one for one in cluster["status"].get("conditions", []) if one["type"] == "Ready"), {})
        return (ready.get("status"), ready.get("observedGeneration")) == ("True", cluster["metadata"]["generation"])

    return kafka.wait_for("brokercluster main", "is settled", is_settled, deadline_s)["status"]


def secret(kafka, name):
    data = json.loads(kafka.kubectl(f"get secret {name} -o json"))["data"]
    return {key: base64.b64decode(value).decode() for key, value in data.items()}


def write_secret(kafka, name, files, **metadata):
    kafka.apply(json.dumps({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name, **metadata}, "stringData": files}))


def starts(kafka):
    """Changes when a broker restarts."""
    return {pod["metadata"]["uid"]: pod["status"]["containerStatuses"][0]["restartCount"] for pod in kafka.all("pods")}


class Clients:
    """Runs Millrace's commands against a cluster, with certificates that openssl makes."""

    def __init__(self, kafka, directory):
        self.kafka, self.directory = kafka, directory

    def file(self, text):
        path = self.directory / str(len(list(self.directory.iterdir())))
        path.write_text(text)
        return path

    def issue(self, subject, ca=None, hosts=(), days=2):
        """A key and a certificate, in the files of a Secret. Without `ca`, it is a CA."""
        key, extensions = self.file(""), [f"basicConstraints=CA:{'FALSE' if ca else 'TRUE'}"]
        names = [f"{'IP' if host[-1].isdigit() else 'DNS'}:{host}" for host in hosts]
        extensions += [f"subjectAltName={','.join(names)}"] if names else []
        request = call("openssl", "req", "-new", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", subject, "-keyout", key)
        signer = ["-CA", self.file(ca["ca.crt"]), "-CAkey", self.file(ca["ca.key"])] if ca else ["-key", key]
        certificate = call("openssl", "x509", "-req", "-days", days, "-extfile", self.file("\n".join(extensions)), *signer, input=request)
        if not ca:
            return {"ca.key": key.read_text(), "ca.crt": certificate}
        return {"tls.key": key.read_text(), "tls.crt": certificate, "ca.crt": ca["ca.crt"]}

    def trust(self):
        return {"ssl.truststore.location": self.file(self.kafka.get("configmap main-ca")["data"]["ca.crt"])}

    def certificate(self, subject, ca):
        files = self.issue(subject, secret(self.kafka, f"main-{ca}-ca"))
        return {"security.protocol": "SSL", "ssl.keystore.location": self.file(files["tls.key"] + files["tls.crt"]), **self.trust()}

    def run(self, address, settings, line):
        """Runs one of Kafka's tools at a port of the bootstrap Service, or at another address."""
        if isinstance(address, int):
            address = f"main-bootstrap.{self.kafka.name}.svc:{address}"
        settings = {"request.timeout.ms": 4000, "default.api.timeout.ms": 4000, **settings}
        properties = self.file("".join(f"{name}={value}\n" for name, value in settings.items()))
        return self.kafka.shell.try_run(f"{MILLRACE} {line} --bootstrap-server {address} --command-config {properties}")

    def ok(self, address, settings, line):
        done = self.run(address, settings, line)
        assert done.code == 0, str(done)
        return done.out

    def refused(self, address, settings, line, cause):
        done = self.run(address, settings, line)
        assert done.code != 0 and re.search(cause, done.out + done.err, re.IGNORECASE), str(done)

    def admin(self, line):
        """Runs a tool with a certificate like the operator's."""
        return self.ok(9191, self.certificate(OPERATOR, "cluster"), line)

    def add_alice(self):
        """She may use the topic orders and the group alice."""
        self.admin(f"users create alice --password-file {self.file(LOGIN['sasl.password'])}")
        self.admin("users grant alice --consume orders --group alice --produce orders")

    def topics(self, address, settings):
        return {name for name in self.ok(address, settings, "kafka-topics --list").split() if not name.startswith("__")}


def assert_complete(*clients):
    """Ends clients that have used one topic each, and compares what they have written and read."""
    for client in clients:
        client.wait_continues()
        client.finish_producing()
        until("the group has read all records", lambda it=client: dict(it.written()).keys() <= dict(it.read()).keys(), 60, 0.5)
        assert violations(client.written(), client.read()) == []


@pytest.fixture(scope="module")
def node_address(shell, local_node):
    return json.loads(shell.run("kubectl get nodes -o json"))["items"][0]["status"]["addresses"][0]["address"]


@pytest.fixture(scope="module")
def secured(operator, shell, node_address, tmp_path_factory):
    """The clients of three brokers with the topics orders and private, and the user alice."""
    listener = {"name": "outside", "type": "NodePort", "port": 9094, "advertisedHost": node_address}
    with kafka_namespace(shell, "security", manifest(**THREE, security={"caGracePeriodSeconds": 0}, listeners=[listener])) as kafka:
        kafka.apply("\n".join([topic("orders", partitions=3), topic("private"), group("readers")]))
        kafka.wait_ready("topic/orders", "topic/private", "consumergroup/readers")
        clients = Clients(kafka, tmp_path_factory.mktemp("security"))
        clients.add_alice()
        yield clients


@pytest.fixture
def own(operator, shell, namespace, local_node, tmp_path):
    """The clients of a cluster that the test creates."""
    return Clients(KafkaNamespace(shell, namespace.name), tmp_path)


def test_each_port_admits_only_its_clients(secured):
    status, listing = wait_settled(secured.kafka), "kafka-topics --list"
    security, trust = status["security"], secured.trust()
    assert secured.kafka.condition("brokercluster main", "Secured")["reason"] == "AnonymousAllowed"
    assert status["listeners"][0]["securityProtocol"] == "SASL_SSL"
    for address in [security["bootstrap"], status["listeners"][0]["bootstrap"]]:
        assert secured.topics(address, {**LOGIN, **trust}) == {"orders"}
    assert secured.topics(9093, {**LOGIN, **trust, "sasl.mechanism": "PLAIN"}) == {"orders"}
    secured.refused(9093, {**LOGIN, **trust, "sasl.password": "wrong"}, listing, "authentication")
    alice = secured.certificate("/CN=alice", "users")
    assert secured.topics(security["certificateBootstrap"], alice) == {"orders"}

    assert secured.topics(9092, {}) == {"orders", "private"}
    secured.refused(9092, {}, "users create mallory", "authoriz")
    secured.refused(9092, {}, "users grant mallory --produce orders", "authoriz")

    # Neither CA can stand in for the other one.
    brokers, false_operator = f"main-broker-0.main-brokers.{secured.kafka.name}.svc:9091", secured.certificate(OPERATOR, "users")
    for address, settings in [(brokers, alice), (9191, false_operator), (9193, secured.certificate("/CN=alice", "cluster"))]:
        secured.refused(address, settings, listing, "certificate")
    secured.refused(9193, false_operator, listing, "closed|reset")
    secured.refused(brokers, {}, listing, "closed|reset|TLS")


def test_a_service_account_logs_in_with_its_token(secured):
    name = f"system:serviceaccount:{secured.kafka.name}:default"
    secured.admin(f"users grant {name} --produce private")

    def login(audience):
        token = secured.file(secured.kafka.kubectl(f"create token default --audience {audience}"))
        return {"security.protocol": "SASL_SSL", "sasl.mechanism": "OAUTHBEARER", "sasl.oauthbearer.token.endpoint.url": f"file:{token}", **secured.trust()}

    assert secured.topics(9093, login("millrace")) == {"private"}
    secured.refused(9093, login("other"), "kafka-topics --list", "authentication")


def test_keys_stay_in_their_secrets_and_expiries_are_reported(secured, operator):
    kafka = secured.kafka
    volumes = kafka.get("pod main-broker-0")["spec"]["volumes"]
    assert [volume["secret"]["secretName"] for volume in volumes if "secret" in volume] == ["main-broker-tls"]
    mounted = "".join(secret(kafka, "main-broker-tls").values())
    assert all(secret(kafka, f"main-{ca}-ca")["ca.key"] not in mounted for ca in ["cluster", "users"])
    page = metrics(operator)
    shown = kafka.kubectl("get brokerclusters,configmaps,events -o yaml") + operator.kubectl("logs deployment/millrace-operator") + page
    assert "PRIVATE KEY" not in shown
    names = [one["name"] for one in wait_settled(kafka)["security"]["certificates"]]
    assert names == ["brokers", "cluster-ca", "users-ca"]
    assert sorted(re.findall(r'certificate_expiry_timestamp_seconds{certificate="(.*?)",name="main",namespace="security"} \d', page)) == names


def test_the_cas_are_replaced_without_a_restart(secured, shell):
    kafka = secured.kafka
    before, old_trust, old_alice = starts(kafka), secured.trust(), secured.certificate("/CN=alice", "users")
    old = [secret(kafka, f"main-{ca}-ca")["ca.crt"] for ca in ["cluster", "users"]]
    client = ContinuousClient(shell, "replacing", "orders", kafka.bootstrap)
    try:
        client.wait_continues()
        kafka.kubectl("annotate brokercluster main millrace.dev/replace-ca=1")
        kafka.wait_condition("brokercluster main", "ReplacingCA", "True", "WaitingForBrokers")
        until("the CAs are replaced", lambda: not kafka.condition("brokercluster main", "ReplacingCA"), 180, 0.5)
        assert not any(ca in "".join(secret(kafka, "main-broker-tls").values()) for ca in old)
        trusted = lambda broker: re.findall(r'listener="(\w+)",store="truststore",subject', kafka.metrics(f"main-broker-{broker}", 9644))
        until("the brokers have dropped the old CAs", lambda: all(len(trusted(broker)) == 3 for broker in range(3)), 120, 0.5)
        assert_complete(client)
    finally:
        client.kill()
    assert secured.topics(9193, secured.certificate("/CN=alice", "users")) == {"orders"}
    secured.refused(9193, {**old_alice, **secured.trust()}, "kafka-topics --list", "certificate")
    secured.refused(9093, {**LOGIN, **old_trust}, "kafka-topics --list", "certificate")
    kafka.apply(topic("private", partitions=2))
    kafka.wait_for("topic private", "has grown", lambda one: one["status"]["partitions"] == 2)
    assert starts(kafka) == before


def test_security_cannot_be_removed_or_undone(secured):
    kafka = secured.kafka
    done = kafka.shell.try_run(f"""kubectl -n {kafka.name} patch brokercluster main --type merge -p '{{"spec":{{"security":null,"listeners":null}}}}'""")
    assert done.code != 0 and "security cannot be removed" in done.err, str(done)
    patch(kafka, config={"super.users": "User:ANONYMOUS"})
    assert "super.users" in kafka.wait_condition("brokercluster main", "Ready", "False", "InvalidConfig")["message"]

    # An expired certificate is replaced even now.
    expired = secured.issue("/O=millrace/CN=broker-1", secret(kafka, "main-cluster-ca"), [f"main-broker-1.main-brokers.{kafka.name}.svc"], days=-1)
    change = json.dumps({"stringData": {"broker-1.pem": expired["tls.key"] + expired["tls.crt"]}})
    kafka.kubectl(f"patch secret main-broker-tls --patch-file {secured.file(change)}")
    patch(kafka, config={"super.users": "User:alice"})
    until("the certificate is replaced", lambda: expired["tls.crt"] not in secret(kafka, "main-broker-tls")["broker-1.pem"], 60, 0.5)
    patch(kafka, config={"super.users": None})
    wait_settled(kafka)


@pytest.mark.long
def test_a_running_cluster_whose_security_does_not_state_plaintext_is_warned(own):
    kafka = own.kafka
    kafka.apply(manifest(**SMALL, storage=THREE["storage"], security={"plaintext": True}))
    kafka.wait_ready("brokercluster/main", deadline_s=180)
    patch(kafka, security={"plaintext": None})
    until("the Event is published", lambda: any(reason == "PlaintextOpen" and "plaintext: false" in note for reason, note in kafka.events("main")), 60, 0.5)
    wait_settled(kafka)
    assert kafka.condition("brokercluster main", "Secured")["reason"] == "AnonymousAllowed"


@pytest.mark.long
def test_one_broker_with_certificates_of_others_behind_a_gateway(own, shell, node_address):
    kafka, company = own.kafka, own.issue("/CN=company")
    routed = {"name": "routed", "type": "TLSRoute", "port": 9095, "advertisedHost": "{broker}.example.com", "gateway": {"name": "edge"}}
    public = {"name": "public", "type": "NodePort", "port": 9094, "advertisedHost": node_address, "certificateSecret": "public", "login": "Certificate"}
    missing = lambda cause: until(f"Ready names {cause}", lambda: cause in kafka.condition("brokercluster main", "Ready").get("message", ""), 60)
    write_secret(kafka, "main-users-ca", {"of": "another application"})
    kafka.apply(manifest(**SMALL, security={"plaintext": False, "issuerRef": {"name": "company"}}, listeners=[routed, public]))
    missing("Secret main-users-ca exists already")
    assert secret(kafka, "main-users-ca") == {"of": "another application"}
    kafka.kubectl("delete secret main-users-ca")
    missing("install cert-manager")
    try:
        shell.run(f"kubectl apply -f {DEFINITIONS}/certificates.cert-manager.io.yaml")
        missing("main-issued-tls of cert-manager does not exist")
        wanted = json.loads(kafka.kubectl("get certificate main-issued-tls -o json"))["spec"]
        annotations = {"cert-manager.io/certificate-name": "main-issued-tls"}
        write_secret(kafka, wanted["secretName"], own.issue("/O=millrace", company, wanted["dnsNames"]), annotations=annotations)
        write_secret(kafka, "public", own.issue("/CN=public", company, ["other.example.com"]))
        missing(f"not for the advertised host {node_address}")
        write_secret(kafka, "public", own.issue("/CN=public", company, [node_address]))
        kafka.wait_condition("brokercluster main", "RoutesAccepted", "False", "GatewayApiMissing")
        shell.run(f"kubectl apply -f {DEFINITIONS}/tlsroutes.gateway.networking.k8s.io.yaml")
        kafka.apply(topic("orders"))
        kafka.wait_ready("topic/orders")
        status = wait_settled(kafka)
        own.add_alice()
        only_company = {"ssl.truststore.location": own.file(company["ca.crt"])}
        assert own.topics(status["bootstrap"], {**LOGIN, **only_company}) == own.topics(9093, {**LOGIN, **own.trust()}) == {"orders"}
        assert own.topics(status["listeners"][1]["bootstrap"], {**own.certificate("/CN=alice", "users"), **only_company}) == {"orders"}
        own.refused(f"{kafka.get('pod main-broker-0')['status']['podIP']}:9092", {}, "kafka-topics --list", "refused")

        # A damaged Secret does not reach the broker.
        write_secret(kafka, "public", {"tls.key": company["ca.key"]})
        patch(kafka, allowedNamespaces=["a"])
        assert "does not match" in kafka.wait_condition("brokercluster main", "CertificatesReady", "False", "KeepingPrevious")["message"]

        kafka.wait_condition("brokercluster main", "RoutesAccepted", "Unknown", "Pending")
        assert (status["listeners"][0]["bootstrap"], status["listeners"][0]["bootstrapService"]) == ("0.example.com:443", "bootstrap.example.com:443")
        accepted = json.dumps({"status": {"parents": [{"conditions": [{"type": "Accepted", "status": "True"}]}]}})
        for route in json.loads(kafka.kubectl("get tlsroutes -o json"))["items"]:
            [host], [backend] = route["spec"]["hostnames"], route["spec"]["rules"][0]["backendRefs"]
            # What a Gateway does: it passes the handshake for that name to the Service.
            verify = f"-servername {host} -verify_hostname {host} -verify_return_error -CAfile {only_company['ssl.truststore.location']}"
            shell.run(f"openssl s_client -connect {backend['name']}.{kafka.name}.svc:{backend['port']} {verify}")
            kafka.kubectl(f"patch tlsroute {route['metadata']['name']} --subresource=status --type merge -p '{accepted}'")
        patch(kafka, allowedNamespaces=["b"])
        kafka.wait_condition("brokercluster main", "RoutesAccepted", "True", "Accepted")
        patch(kafka, listeners=None, security={"issuerRef": None})
        until("routes and Certificate are deleted", lambda: not kafka.kubectl("get tlsroutes,certificates -o name"), 60, 0.5)
    finally:
        shell.run("kubectl delete crd certificates.cert-manager.io tlsroutes.gateway.networking.k8s.io --ignore-not-found")


@pytest.mark.long
def test_a_cluster_whose_certificates_have_expired_is_repaired_and_grows(own):
    kafka, spec = own.kafka, {**SMALL, "storage": {"size": "1Gi"}}
    kafka.apply(manifest(**spec))
    wait_settled(kafka)
    own.ok(9092, {}, "users create mallory")
    own.ok(9092, {}, "kafka-topics --create --topic orders")

    def recreate():
        kafka.kubectl("delete brokercluster main --cascade=foreground --timeout=60s")
        kafka.apply(manifest(**spec, security={"anonymous": "None"}))
        wait_settled(kafka)

    # Only the users of a secured cluster outlive it on its volumes.
    recreate()
    own.add_alice()
    recreate()
    users = own.admin("users list")
    assert "alice" in users and "mallory" not in users and own.topics(9092, {}) == set()

    kafka.kubectl("annotate brokercluster main millrace.dev/pause=true")
    kafka.wait_condition("brokercluster main", "Paused", "True", "Annotated")
    ca = own.issue("/CN=expired", days=-1)
    leaf = own.issue("/O=millrace/CN=broker-0", ca, [f"main-broker-0.main-brokers.{kafka.name}.svc"], days=-1)
    for name, files in {"main-cluster-ca": ca, "main-broker-tls": {"cluster-ca.crt": ca["ca.crt"], "broker-0.pem": leaf["tls.key"] + leaf["tls.crt"]}}.items():
        kafka.kubectl(f"patch secret {name} --patch-file {own.file(json.dumps({'stringData': files}))}")
    kafka.kubectl("delete pod main-broker-0")
    kafka.wait_for("pod main-broker-0", "does not start", lambda pod: "expired" in json.dumps((pod or {}).get("status")), 90)
    kafka.kubectl("annotate brokercluster main millrace.dev/pause-")
    kafka.wait_ready("pod/main-broker-0", deadline_s=180)
    patch(kafka, replicas=3)
    assert wait_settled(kafka, 300)["quorum"] == "3/3"
    assert own.topics(9093, {**LOGIN, **own.trust()}) == {"orders"}


@pytest.mark.long
def test_a_cluster_of_the_last_release_is_secured_under_load(own, operator, shell, local_node, record_property):
    load_last_release(local_node)
    kafka, clients = own.kafka, []
    wait_phase = lambda phase: kafka.wait_condition("brokercluster main", "Secured", "False", phase, 400)
    # With the default time to stop.
    spec = {**THREE, "podTemplate": {}}
    kafka.apply("\n".join([manifest(**spec, image=RELEASED_IMAGE), topic("old", partitions=3), topic("orders", partitions=3)]))
    kafka.wait_ready("brokercluster/main", "topic/old", "topic/orders", deadline_s=180)
    try:
        clients.append(ContinuousClient(shell, "anonymous", "old", kafka.bootstrap))
        clients[0].wait_continues()
        patch(kafka, security={"plaintext": True}, image=None)
        wait_phase("AcceptingTls")
        # What anyone can still do must have no effect later.
        until("a user is created", lambda: own.run(9092, {}, f"users create mallory --replace --password-file {own.file('x')}").code == 0, 60)
        grant = "kafka-acls --add --allow-principal User:ANONYMOUS --allow-principal User:mallory --operation All --cluster"
        until("its ACL is created", lambda: own.run(9092, {}, grant).code == 0, 300)
        for phase in ["ConnectingTls", "RemovingUsers", "RequiringTls"]:
            wait_phase(phase)
            crash(operator)
        kafka.wait_condition("brokercluster main", "Secured", "True", "AnonymousAllowed", 400)
        wait_settled(kafka)
        assert "mallory" not in own.admin("users list") + own.admin("kafka-acls --list")
        own.refused(9092, {}, "users create mallory", "authoriz")

        own.add_alice()
        login = {"MATRIX_CA": str(own.trust()["ssl.truststore.location"]), "MATRIX_USER": "alice", "MATRIX_PASSWORD": LOGIN["sasl.password"]}
        clients.append(ContinuousClient(shell, "alice", "orders", f"main-bootstrap.{kafka.name}.svc:9093", login))
        clients[1].wait_continues()
        assert_complete(clients[0])
        clients[0].kill()
        patch(kafka, security={"plaintext": False, "anonymous": "None"})
        wait_settled(kafka, 400)
        assert_complete(clients[1])
        for client in clients:
            record_property(f"client {client.name}", f"waited at most {max(waited for *_, waited in client.acknowledged):.1f} s")
    finally:
        for client in clients:
            client.kill()
    assert kafka.condition("brokercluster main", "Secured")["reason"] == "LoginRequired"
    for pod in kafka.all("pods"):
        own.refused(f"{pod['status']['podIP']}:9092", {}, "kafka-topics --list", "refused")
    kafka.apply(topic("orders", partitions=4, allowReordering=True))
    kafka.wait_for("topic orders", "has grown", lambda one: one["status"]["partitions"] == 4)
