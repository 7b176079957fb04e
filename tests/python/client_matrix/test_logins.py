"""Every client connects with every mechanism that it has, and is subject to ACLs. All tests share one broker."""

import os
import re
import resource
import socket
import ssl
import subprocess

import pytest

from harness import java
from harness.credentials import (
    AUTHORIZER,
    PASSWORD_MECHANISMS,
    Issuer,
    commands,
    create_ca,
    issue,
    metric,
    run,
    write_login,
)
from harness.paths import MILLRACE, REPOSITORY, TESTS, python_of, require
from harness.ports import free_port
from harness.process import Process
from harness.waiting import until

from .logins import LIBRARIES, attempt_all

pytestmark = pytest.mark.xdist_group("logins")

USER, PASSWORD = "billing", "billing-secret"
# The columns of the table in broker/docs/clients.md, and the principal of each. A listener has the name of each.
PRINCIPALS = {"TLS": "ANONYMOUS", "mTLS": "CN=shop", **dict.fromkeys(PASSWORD_MECHANISMS, USER), "OAUTHBEARER": "service"}
MISSING = {"kafka-go": {"OAUTHBEARER"}, "kcat": {"OAUTHBEARER"}}
TITLES = {"java": "Java (Apache Kafka)", "kafka-go": "kafka-go (Go)", "sarama": "Sarama (Go)"}
TITLES |= {"kafka-python-2": "kafka-python 2", "kafka-python-3": "kafka-python 3"}
PROTOCOLS = {**dict.fromkeys(PRINCIPALS, "SASL_SSL"), "TLS": "SSL", "mTLS": "SSL"}
PROTOCOLS |= {"UNENCRYPTED": "SASL_PLAINTEXT", "SHORT": "SASL_SSL", "CROWDED": "SASL_SSL"}


@pytest.fixture(scope="module")
def broker(new_broker, broker_kind):
    """Each principal may use the topics and groups that start with its mechanism. Sessions of SHORT last two seconds."""
    if broker_kind != "millrace":
        pytest.skip("Kafka does not accept SCRAM users with PLAIN")
    require("kafka-libs")
    broker = new_broker("logins")
    broker.addresses = {name: f"localhost:{free_port()}" for name in PROTOCOLS}
    broker.ca, broker.other_ca = (create_ca(broker.directory, name) for name in ["ca", "other-ca"])
    issuer, forger = (Issuer(broker.directory / name) for name in ["issuer", "forger"])
    # The valid credential and a wrong one. Without a credential, only the broker has to prove who it is.
    broker.credentials = {
        "TLS": [{}, {"ca": broker.other_ca}],
        "mTLS": [{"certificate": issue(ca, "shop")} for ca in [broker.ca, broker.other_ca]],
        "OAUTHBEARER": [{"mechanism": "OAUTHBEARER", **signer.token("service")} for signer in [issuer, forger]],
    }
    for name in PASSWORD_MECHANISMS:
        broker.credentials[name] = [{"mechanism": name, "user": USER, "password": each} for each in [PASSWORD, "wrong"]]
    addresses = {"PLAINTEXT": broker.bootstrap, **broker.addresses}
    broker.overrides = {
        "listeners": ",".join(f"{name}://{address.replace('localhost', '127.0.0.1')}" for name, address in addresses.items()),
        "advertised.listeners": ",".join(f"{name}://{address}" for name, address in addresses.items()),
        "listener.security.protocol.map": ",".join(f"{name}:{PROTOCOLS.get(name, name)}" for name in addresses),
        "ssl.keystore.location": issue(broker.ca, "broker"),
        "listener.name.mtls.ssl.client.auth": "required",
        "listener.name.mtls.ssl.truststore.location": broker.ca,
        "sasl.enabled.mechanisms": "SCRAM-SHA-512",
        "listener.name.unencrypted.sasl.enabled.mechanisms": ",".join([*PASSWORD_MECHANISMS, "OAUTHBEARER"]),
        **{f"listener.name.{name.lower()}.sasl.enabled.mechanisms": name for name in [*PASSWORD_MECHANISMS, "OAUTHBEARER"]},
        "listener.name.short.connections.max.reauth.ms": 2000,
        # With the default of 50, the kernel delays many connections, and the first ones end before the last are open.
        "socket.listen.backlog.size": 4096,
        "sasl.oauthbearer.jwks.endpoint.url": issuer.keys.as_uri(),
        # A token with a wrong signature is refused only after the next fetch.
        "sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms": 200,
        "sasl.oauthbearer.expected.issuer": issuer.NAME,
        "sasl.oauthbearer.expected.audience": issuer.AUDIENCE,
        "sasl.scram.initial.users": "SCRAM-SHA-512=[name=admin,password=admin-secret]",
        "authorizer.class.name": AUTHORIZER,
        "super.users": "User:admin",
    }
    broker.start()
    address = broker.addresses["SCRAM-SHA-512"]
    login = write_login(broker.directory, broker.ca, "SCRAM-SHA-512", "admin", "admin-secret")
    broker.admin = commands(address, login)
    for mechanism in PASSWORD_MECHANISMS[1:]:
        change = ["--alter", "--user", USER, "--add-config", f"{mechanism}=[password={PASSWORD}]"]
        run(*java.command(java.TOOLS["kafka-configs"], "--bootstrap-server", address, "--command-config", login, *change))
    for prefix, principal in [*PRINCIPALS.items(), (USER, USER)]:
        own = f"{prefix}-*"
        broker.admin("users", "grant", f"User:{principal}", "--produce", own, "--consume", own, "--group", own)
        broker.admin("users", "grant", f"User:{principal}", "--consume", "read-only", "--group", "read-only")
    broker.admin("topics", "create", "read-only")
    yield broker
    broker.stop()


def records(broker, topic):
    return broker.admin("consume", topic, "--from-beginning", "--until-end").split()


def attempt(broker, name, listener, topic, credential):
    trust = {"ca": broker.ca} if PROTOCOLS[listener].endswith("SSL") else {}
    where = {"bootstrap": broker.addresses[listener], "protocol": PROTOCOLS[listener]}
    return {"name": name, "topic": topic, **where, **trust, **credential}


def failures(broker, listener):
    """The number of failed logins, or of failed handshakes if the listener has no login."""
    if PROTOCOLS[listener] == "SSL":
        return metric(broker, "connections_refused_total", listener=listener.upper())
    return metric(broker, "failed_authentication_total", listener=listener, reason="credentials")


@pytest.mark.parametrize("library", LIBRARIES)
def test_client_with_every_mechanism(broker, library):
    """kafka-python 2 sends its tokens without request headers, and the librdkafka of kcat repeats the SCRAM nonce."""
    mechanisms = [name for name in PRINCIPALS if name not in MISSING.get(library, ())]
    valid, wrong, denied = [], [], []
    for name in mechanisms:
        credential, wrong_credential = broker.credentials[name]
        for listener in [name, "UNENCRYPTED"] if "mechanism" in credential else [name]:
            topic = f"{name}-{listener}-{library}"
            broker.admin("topics", "create", topic)
            valid.append(attempt(broker, topic, listener, topic, credential))
        wrong.append(attempt(broker, f"wrong-{name}", name, f"{name}-{name}-{library}", wrong_credential))
        denied.append(attempt(broker, f"denied-{name}", name, "read-only", credential))
    before = {name: failures(broker, name) for name in mechanisms}

    errors = attempt_all(library, valid + wrong + denied)

    print(*errors.items(), sep="\n")
    assert set(errors) == {each["name"] for each in wrong + denied}
    for name in mechanisms:
        assert failures(broker, name) > before[name], f"the broker has counted no failure of {name}"
        assert re.search("(?i)topic.?authorization|not authorized to access", errors[f"denied-{name}"])
    assert records(broker, "read-only") == []
    offsets = [line.split()[:4] for line in broker.admin("kafka-consumer-groups", "--describe", "--all-groups").splitlines()]
    for topic in (each["topic"] for each in valid):
        assert records(broker, topic) == [topic]
        assert [topic, topic, "0", "1"] in offsets, "the group has committed its record"
    row = [TITLES.get(library, library), *("yes" if name in mechanisms else "–" for name in PRINCIPALS)]
    assert f"| {' | '.join(row)} |\n" in (REPOSITORY / "broker/docs/clients.md").read_text()


def test_commands_need_a_login_over_tls(broker, tmp_path):
    settings = write_login(tmp_path, broker.ca, "PLAIN", "admin", "admin-secret")
    argv = [MILLRACE, "users", "list", "-b", broker.addresses["PLAIN"], "--command-config", settings]
    assert USER in run(*argv)
    without_login = ["-X", "security.protocol=SSL", "-X", "default.api.timeout.ms=5000", "-X", "request.timeout.ms=5000"]
    done = subprocess.run([*argv, *without_login], capture_output=True, text=True, timeout=120, check=False)
    assert done.returncode == 1 and "closed the connection" in done.stderr, done.stderr
    assert "sends Metadata instead of SaslHandshake" in broker.process.log.read_text()


def test_java_renews_its_session_between_pipelined_requests(broker, tmp_path):
    options = ["--topic", "billing-renewed", "--bootstrap-server", broker.addresses["SHORT"], "--batch-size", 100]
    options += ["--producer.config", write_login(tmp_path, broker.ca, "SCRAM-SHA-512", USER, PASSWORD)]
    argv, sent = java.command(java.TOOLS["kafka-console-producer"], *options), []
    with subprocess.Popen(argv, stdin=subprocess.PIPE, text=True) as producer:

        def has_renewed():
            numbers = [str(len(sent) + index) for index in range(20)]
            print(*numbers, sep="\n", file=producer.stdin, flush=True)
            sent.extend(numbers)
            # Two connections, and two renewals.
            return metric(broker, "successful_authentication_total", listener="SHORT") >= 4

        until(lambda: "the session is renewed", has_renewed, deadline_s=120)
    assert producer.returncode == 0
    assert records(broker, "billing-renewed") == sent
    assert metric(broker, "failed_authentication_total", listener="SHORT") == 0, "no login has failed, and no session has expired"


def client_hello():
    sent = ssl.MemoryBIO()
    with pytest.raises(ssl.SSLWantReadError):
        ssl.create_default_context().wrap_bio(ssl.MemoryBIO(), sent, server_hostname="localhost").do_handshake()
    return sent.read()


def test_clients_continue_beside_10000_connections_that_never_log_in(broker, tmp_path, request):
    """Half of the connections send nothing, and the others half a ClientHello."""
    require("confluent-kafka")
    resource.setrlimit(resource.RLIMIT_NOFILE, [resource.getrlimit(resource.RLIMIT_NOFILE)[1]] * 2)
    address, topic = broker.addresses["CROWDED"], "billing-continuous"
    broker.admin("topics", "create", topic)
    login = {"MATRIX_BOOTSTRAP": address, "MATRIX_CA": os.fspath(broker.ca), "MATRIX_USER": USER, "MATRIX_PASSWORD": PASSWORD}
    argv = [python_of("confluent-kafka"), TESTS / "python/clients/continuous_confluent.py", "client", topic, topic]
    client = Process(argv, tmp_path / "client.log", env=login, stdin=subprocess.PIPE)
    request.addfinalizer(client.kill)

    def lines(start):
        assert client.exit_code() is None, client.log_tail()
        return [line for line in client.log.read_text().splitlines() if line.startswith(start)]

    def wait_for_progress():
        acknowledged = len(lines("acknowledged"))
        until("the client continues", lambda: len(lines("consumed")) > acknowledged + 10)

    wait_for_progress()
    hello, sockets = client_hello(), []
    request.addfinalizer(lambda: [each.close() for each in sockets])
    for number in range(10_000):
        sockets.append(socket.create_connection(("127.0.0.1", int(address.partition(":")[2])), timeout=60))
        sockets[-1].sendall(hello[: number % 2 * len(hello) // 2])
        if number % 2000 == 1999:
            wait_for_progress()
    newcomer = attempt(broker, "newcomer", "CROWDED", "billing-newcomer", broker.credentials["SCRAM-SHA-512"][0])
    assert attempt_all("confluent-kafka", [newcomer]) == {}

    def closed():
        return sum(metric(broker, name, listener="CROWDED") for name in ["connections_refused_total", "failed_authentication_total"])

    until("the broker has closed all of them", lambda: closed() >= 10_000, deadline_s=60)
    wait_for_progress()
    assert lines("") and not [line for line in lines("") if line.split()[0] not in {"acknowledged", "consumed", "committed"}]
