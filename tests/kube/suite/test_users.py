"""Users of a secured cluster, with real clients that use their Secrets."""

import base64
import json
import re
import shlex
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from harness import java
from harness.dashboards import filled, has_value, panels
from harness.paths import MILLRACE, require
from harness.waiting import until
from support.kafka import (
    KafkaNamespace,
    broker_cluster,
    kafka_namespace,
    resource,
    topic,
    user,
)
from support.operator import metrics
from support.prometheus import Prometheus
from support.shell import Done
from test_http import post
from test_readme import readme_commands
from test_security import write_secret

OPERATOR = "system:serviceaccount:millrace:millrace-operator"
TOKEN = "/var/run/secrets/millrace/token"
LOGINS = {
    "password": {},
    "certificate": {"login": "Certificate"},
    "token": {"login": "ServiceAccount", "serviceAccountName": "app"},
}
SPEC = {
    "security": {"plaintext": False, "caGracePeriodSeconds": 0, "users": [{"namespace": "users-shop", "prefixes": ["shop-"]}]},
    "allowedNamespaces": ["users-shop"],
    "http": {},
    "config": {"group.initial.rebalance.delay.ms": 0},
    "podTemplate": {"terminationGracePeriodSeconds": 5},
}
CLUSTER = broker_cluster(SPEC)
MAIN = {"name": "main", "namespace": "users"}


@pytest.fixture(scope="module")
def secured(operator, shell, local_node):
    """The cluster, an administrator, and a User and a topic for each login."""
    with kafka_namespace(shell, "users", CLUSTER) as secured:
        secured.kubectl("create serviceaccount app")
        acls = [{"resource": "Cluster", "operations": ["All"]}, {"resource": "Topic", "name": "*", "operations": ["All"]}]
        manifests = [user("admin", acls=acls), topic("other")]
        for name, login in LOGINS.items():
            manifests += [topic(name), user(name, **login, consume=[{"topic": name, "group": name}], produce=[{"topic": name}])]
        secured.apply("\n".join(manifests))
        secured.wait_ready("users,topics --all")
        yield secured


@pytest.fixture
def shop(secured, shell):
    """Another namespace that the cluster allows."""
    shell.run("kubectl create namespace users-shop")
    yield KafkaNamespace(shell, "users-shop")
    # The operator removes their logins and ACLs, which the next test must not count as its own writes.
    shell.run("kubectl --namespace users-shop delete users.millrace.dev --all --timeout=50s")
    shell.run("kubectl delete namespace users-shop --wait=false")


@pytest.fixture
def millrace(secured, tmp_path):
    """Runs the command line with the files of a Secret; by default, with the administrator's."""

    def run(arguments, files=None):
        files = files or secret(secured, "admin")
        (tmp_path / "client.properties").write_text(files["client.properties"])
        line = f"{MILLRACE} {arguments} --bootstrap-server {files['bootstrap.servers']} --command-config {tmp_path}/client.properties"
        return secured.shell.try_run(line)

    return run


def secret(namespace, name):
    return {key: base64.b64decode(value).decode() for key, value in namespace.get(f"secret {name}-kafka")["data"].items()}


def with_token(namespace, directory, account="app", audience="millrace"):
    """The Secret of the User `token`, for a token outside a pod."""
    (directory / "token").write_text(namespace.kubectl(f"create token {account} --audience {audience}").strip())
    return {key: text.replace(TOKEN, f"{directory}/token") for key, text in secret(namespace, "token").items()}


def output(done):
    assert done.code == 0, str(done)
    return done.out


def visible(millrace, files):
    """The topics that a client can see."""
    return set(output(millrace("kafka-topics --list", files)).split())


def resources_with_acls(millrace, name):
    return set(re.findall(r"name=([^,]+),", output(millrace(f"kafka-acls --list --principal User:{name}"))))


def pod(name):
    token = {"projected": {"sources": [{"serviceAccountToken": {"audience": "millrace", "path": "token"}}]}}
    return json.dumps({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": name},
        "spec": {
            "restartPolicy": "Never", "serviceAccountName": "app",
            "containers": [{
                "name": "client", "image": "millrace-clients:1", "command": ["python3", "login.py", name, "other"],
                "volumeMounts": [{"name": "kafka", "mountPath": "/etc/kafka"}, {"name": "token", "mountPath": "/var/run/secrets/millrace"}],
            }],
            "volumes": [{"name": "kafka", "secret": {"secretName": f"{name}-kafka"}}, {"name": "token", **token}],
        },
    })  # fmt: skip


@pytest.mark.ci
def test_pods_with_the_mounted_secret_can_use_only_their_own_topics(secured):
    secured.apply("\n".join(map(pod, LOGINS)))
    for name in LOGINS:
        secured.wait_for(f"pod {name}", "has ended", lambda found: found["status"]["phase"] in ("Succeeded", "Failed"), 120)
        assert secured.kubectl(f"logs {name}").splitlines() == [f"{name} written", "other TOPIC_AUTHORIZATION_FAILED", "read b'hello'"]


@pytest.mark.parametrize("name", LOGINS)
def test_java_uses_client_properties(secured, tmp_path, name):
    require("kafka-libs")
    files = with_token(secured, tmp_path) if name == "token" else secret(secured, name)
    (tmp_path / "client.properties").write_text(files["client.properties"])
    arguments = ["--list", "--bootstrap-server", files["bootstrap.servers"], "--command-config", tmp_path / "client.properties"]
    program, *rest = java.command(java.TOOLS["kafka-topics"], *arguments)
    allowed = f"-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls=file://{tmp_path}/token"
    assert secured.shell.run(shlex.join([program, allowed, *rest])).split() == [name]


def test_a_user_has_the_same_rights_over_http(secured: KafkaNamespace, millrace: Callable[[str], Done], tmp_path: Path) -> None:
    url, files = secured.get("brokercluster main")["status"]["httpUrl"], secret(secured, "password")
    (tmp_path / "ca.crt").write_text(files["ca.crt"])
    trust = f"--cacert {tmp_path}/ca.crt"
    login = f"{trust} --user '{files['username']}:{files['password']}'"
    requests = [("password", login), ("other", login), ("password", trust)]
    assert [post(secured, f"{url}/topics/{name}", "Grüße", options, "text/plain")[0] for name, options in requests] == [200, 403, 401]
    assert output(millrace("consume password --from-beginning --until-end")).splitlines().count("Grüße") == 1


def test_a_token_needs_the_audience_and_the_account(secured, millrace, tmp_path):
    assert visible(millrace, with_token(secured, tmp_path)) == {"token"}
    assert visible(millrace, with_token(secured, tmp_path, account="default")) == set()
    refused = millrace("topics list", with_token(secured, tmp_path, audience="another"))
    assert refused.code != 0 and "SASL_AUTHENTICATION_FAILED" in refused.err, str(refused)
    # A second User cannot change the rights of this account.
    secured.apply(user("rival", **LOGINS["token"], consume=[{"topic": "other"}]))
    secured.wait_condition("user rival", "Ready", "False", "ResourceConflict")
    secured.kubectl("delete user rival --timeout=30s")
    assert visible(millrace, with_token(secured, tmp_path)) == {"token"}


def test_an_external_certificate_gets_the_rights_of_its_user(secured, millrace, tmp_path):
    secured.apply(user("partner", login="External", externalName="ops@example.com", consume=[{"topic": "other"}]))
    secured.wait_ready("user/partner")
    for name, text in secured.get("secret main-users-ca")["data"].items():
        (tmp_path / name).write_bytes(base64.b64decode(text))
    secured.shell.run(
        f"cd {tmp_path} && openssl req -newkey rsa:2048 -nodes -subj /CN=ops@example.com -keyout own.pem"
        " | openssl x509 -req -CA ca.crt -CAkey ca.key -set_serial 1 > own.crt && cat own.crt >> own.pem"
    )
    files = secret(secured, "partner")
    files["client.properties"] += f"ssl.keystore.type=PEM\nssl.keystore.location={tmp_path}/own.pem\n"
    assert "user.key" not in files and visible(millrace, files) == {"other"}


def test_a_user_is_changed_gets_a_new_password_and_is_deleted(secured, millrace):
    quotas = lambda: output(millrace("kafka-configs --describe --entity-type users --entity-name billing"))
    secured.apply(user("billing", consume=[{"topic": "other"}], quotas={"produceBytesPerSecond": "10Mi"}))
    secured.wait_ready("user/billing")
    first = secret(secured, "billing")
    assert visible(millrace, first) == {"other"} and "producer_byte_rate=1.048576E7" in quotas()
    secured.apply(user("billing", consume=[{"topicPrefix": "pass"}], quotas={"requestPercentage": 200}))
    secured.wait_for("user billing", "is changed", lambda found: found["status"]["observedGeneration"] == 2)
    assert visible(millrace, first) == {"password"} and "producer_byte_rate" not in quotas() and secret(secured, "billing") == first

    secured.shell.run(readme_commands("password", "broker/docs/kubernetes/users.md").replace("kubectl", "kubectl -n users"))
    second = secret(secured, "billing")
    assert visible(millrace, second) == {"password"} and "SASL_AUTHENTICATION_FAILED" in millrace("topics list", first).err
    everything = secured.shell.run("kubectl -n users get users,events -o yaml && kubectl -n millrace logs deployment/millrace-operator")
    assert first["password"] not in everything and second["password"] not in everything

    secured.kubectl("delete user billing --timeout=30s")
    assert "SASL_AUTHENTICATION_FAILED" in millrace("topics list", second).err
    assert resources_with_acls(millrace, "billing") == set() and "request_percentage" not in quotas()
    secured.wait_for("secret billing-kafka", "is deleted", lambda found: found is None)


def test_a_replaced_leak_and_a_deletion_revoke_logins_but_a_rotation_does_not(secured: KafkaNamespace, millrace: Callable[..., Done]) -> None:
    def audited(event: str) -> int:
        return sum(event in line and "User:leaked" in line for line in secured.kubectl("logs main-broker-0").splitlines())

    def follow(part: str) -> None:
        commands = readme_commands(part, "broker/docs/kubernetes/users.md")
        secured.shell.run(commands.replace("kubectl", "kubectl -n users").replace("billing", "leaked"))

    def supply(password: str) -> None:
        write_secret(secured, "vault", {"password": password}, labels={"millrace.dev/password-source": "true"})
        secured.kubectl("""patch user leaked --type merge -p '{"spec": {"passwordFrom": {"name": "vault"}}}'""")
        until("the User has the password", lambda: secret(secured, "leaked")["password"] == password, 40)
        assert visible(millrace, secret(secured, "leaked")) == {"other"}

    secured.apply(user("leaked", consume=[{"topic": "other"}]))
    secured.wait_ready("user/leaked")
    supply("routine-password")
    assert audited("logged in") > 0 and audited("logins revoked") == 0

    follow("leak")
    supply("password-after-the-leak")
    revoked = until("the broker has revoked the logins", lambda: audited("logins revoked"))

    secured.kubectl("""patch user leaked --type merge -p '{"spec": {"passwordFrom": null, "closeConnectionsOnRotation": null}}'""")
    follow("password")
    assert visible(millrace, secret(secured, "leaked")) == {"other"}
    until("the broker has revoked the logins of the deleted Secret", lambda: audited("logins revoked") > revoked)
    revoked = audited("logins revoked")
    secured.kubectl("delete user leaked --timeout=30s")
    until("the broker has revoked the new logins too", lambda: audited("logins revoked") > revoked)


def test_the_secret_of_another_application_is_left_alone(secured, millrace):
    secured.kubectl("create secret generic taken-kafka --from-literal=password=theirs")
    before = secured.get("secret taken-kafka")
    secured.apply(user("taken", consume=[{"topic": "other"}]))
    assert "Secret taken-kafka" in secured.wait_condition("user taken", "Ready", "False", "SecretConflict")["message"]
    assert secured.get("secret taken-kafka") == before and resources_with_acls(millrace, "taken") == set()

    # Neither remedy deletes a password that is in use.
    output(millrace("kafka-configs --alter --entity-type users --entity-name taken --add-config 'SCRAM-SHA-512=[password=theirs]'"))
    secured.kubectl("delete user taken --timeout=30s")
    assert "taken" in output(millrace("users list")) and secured.get("secret taken-kafka") == before
    secured.apply(user("taken", consume=[{"topic": "other"}]))
    follow_remedy(secured, "user taken", "SecretConflict")
    secured.wait_ready("user/taken")
    assert secret(secured, "taken")["password"] == "theirs" and visible(millrace, secret(secured, "taken")) == {"other"}
    secured.kubectl("delete user taken --timeout=30s")


def follow_remedy(namespace: KafkaNamespace, what: str, reason: str) -> None:
    """Runs the command at the end of the message in the status."""
    _, command = namespace.wait_condition(what, "Ready", "False", reason)["message"].split("run: ")
    namespace.shell.run(command)


def test_a_password_is_copied_only_from_a_secret_that_consents(secured: KafkaNamespace) -> None:
    secured.kubectl("create secret generic database --from-literal=password=private")
    secured.apply(user("curious", passwordFrom={"name": "database"}))
    secured.wait_condition("user curious", "Ready", "False", "PasswordNotAllowed")
    assert secured.get("secret curious-kafka") is None
    follow_remedy(secured, "user curious", "PasswordNotAllowed")
    secured.wait_ready("user/curious")
    assert secret(secured, "curious")["password"] == "private"
    secured.kubectl("delete user curious --timeout=30s")


def test_a_cluster_without_security_is_named(secured):
    paused = {"name": "open", "annotations": {"millrace.dev/pause": "true"}}
    secured.apply(json.dumps({**json.loads(CLUSTER), "metadata": paused, "spec": {"temporary": True}}))
    secured.apply(resource("User", "early", {"clusterRef": {"name": "open"}}))
    assert "set spec.security: {plaintext: false}" in secured.wait_condition("user early", "Ready", "False", "SecurityDisabled")["message"]
    secured.kubectl("delete user/early brokercluster/open --timeout=30s")


def test_another_namespace_gets_only_its_own_topics(secured, shop, millrace):
    output(millrace("topics create unmanaged"))
    shop.apply("\n".join(topic(name, clusterRef=MAIN, deletionPolicy="Delete") for name in ["visits", "unmanaged", "other"]))
    shop.apply(resource("ConsumerGroup", "theirs", {"clusterRef": MAIN}))
    shop.wait_ready("topic/visits")
    shop.wait_condition("topic unmanaged", "Ready", "False", "NotAllowed")
    shop.wait_condition("consumergroup theirs", "Ready", "False", "NotAllowed")
    # Its Topic waits for the one in the cluster's namespace, and cannot take over from it.
    secured.kubectl("delete topic other --timeout=30s")
    shop.wait_condition("topic other", "Ready", "False", "NotAllowed")
    for number, name in enumerate(["*", "unmanaged", "other"]):
        shop.apply(user(f"greedy-{number}", clusterRef=MAIN, consume=[{"topic": "visits"}, {"topic": name}]))
        assert name in shop.wait_condition(f"user greedy-{number}", "Ready", "False", "NotAllowed")["message"]
        assert resources_with_acls(millrace, f"users-shop/greedy-{number}") == set()

    shop.kubectl("delete topic unmanaged other --timeout=30s")
    assert {"unmanaged", "other"} <= visible(millrace, secret(secured, "admin"))

    # It has the name of a User in the cluster's namespace.
    consume = [{"topic": "visits", "group": "users-shop/readers"}, {"topicPrefix": "shop-"}]
    shop.apply(user("password", clusterRef=MAIN, login="Certificate", consume=consume))
    shop.wait_ready("user/password")
    assert visible(millrace, secret(shop, "password")) == {"visits"} and visible(millrace, secret(secured, "password")) == {"password"}

    def loses(expected):
        acls = lambda: resources_with_acls(millrace, "users-shop/password")
        until(lambda: f"the ACLs are for {expected}: {acls()}", lambda: acls() == expected, 60, 0.5)

    shop.kubectl("annotate user password millrace.dev/pause=true")
    shop.wait_condition("user password", "Paused", "True", "Annotated")
    shop.kubectl("""patch user password --type merge -p '{"metadata": {"finalizers": null}}'""")
    secured.kubectl("""patch brokercluster main --type merge -p '{"spec": {"security": {"users": []}}}'""")
    loses({"visits", "users-shop/readers"})
    shop.kubectl("delete topic visits --timeout=30s")
    loses({"users-shop/readers"})
    secured.kubectl("""patch brokercluster main --type merge -p '{"spec": {"allowedNamespaces": []}}'""")
    loses(set())


def test_settled_users_cause_no_writes(secured, operator, audit):
    reconciles = lambda: float(re.search(r'millrace_reconcile_total\{kind="User"\} (\S+)', metrics(operator))[1])
    apis = "CreateAcls|DeleteAcls|AlterUserScramCredentials|AlterClientQuotas"
    changes = lambda: re.findall(rf'millrace_request_duration_seconds_count{{api="(?:{apis})"}}.*', secured.metrics("main-broker-0", 9644))
    before, written, mark = reconciles(), changes(), audit.mark()
    secured.kubectl(f"annotate --overwrite users admin {' '.join(LOGINS)} again={time.time()}")
    until("the Users are reconciled", lambda: reconciles() >= before + 1 + len(LOGINS), 60, 0.2)
    assert written and changes() == written
    assert [what for what in audit.writes(mark, OPERATOR) if re.match(r"\w+ (secrets|users\S*) users/", what)] == []


def test_the_dashboard_shows_certificates_and_failed_logins(secured, millrace, tmp_path):
    monitors = "helm template millrace charts/millrace --namespace millrace --kube-version 1.34.0 --set metrics.podMonitor.enabled=true"
    prometheus = Prometheus(secured.shell, tmp_path, secured.shell.run(monitors))
    files = secret(secured, "password")
    wrong = {key: text.replace(files["password"], "wrong") for key, text in files.items()}
    plaintext = {**files, "client.properties": "request.timeout.ms=500\ndefault.api.timeout.ms=500\n"}
    samples = lambda title: [prometheus.query(filled(target["expr"], namespace="users")) for target in panels()[title]["targets"]]
    try:
        for title, client in [("Failed logins", wrong), ("Refused connections", plaintext)]:
            assert millrace("topics list", client).code != 0
            until(f"{title} has data", lambda title=title: all(map(has_value, samples(title))), 60, 0.5)
        brokers, users = samples("Time until certificates expire")
        assert min(round(seconds / 86400) for _, seconds in brokers) == 90 and [round(seconds / 86400) for _, seconds in users] == [90]
    finally:
        prometheus.close()


@pytest.mark.long
def test_users_follow_a_replaced_ca(secured, millrace):
    before = secret(secured, "certificate")
    secured.kubectl("annotate brokercluster main millrace.dev/replace-ca=1")

    def is_replaced():
        now = secret(secured, "certificate")
        assert visible(millrace, now) == {"certificate"}
        return now["user.crt"] != before["user.crt"] and before["ca.crt"].strip() not in now["ca.crt"]

    until("the Secret has only the new CA", is_replaced, 600, 2)
    assert visible(millrace, secret(secured, "password")) == {"password"}


def test_users_work_again_in_a_new_cluster_of_the_same_name(secured, millrace):
    before = secret(secured, "password")
    secured.kubectl("delete brokercluster main --cascade=foreground --timeout=60s")
    secured.wait_condition("user password", "Ready", "False", "ClusterNotFound")
    secured.apply(CLUSTER)
    secured.wait_ready("users,topics --all", deadline_s=120)
    for name in ["password", "certificate"]:
        assert visible(millrace, secret(secured, name)) == {name}
    assert secret(secured, "password")["password"] == before["password"]
