"""A broker of Millrace joins a cluster of Apache Kafka with SASL_SSL and ACLs, and replaces its broker."""

import base64
import json
import os
import subprocess

import pytest

from harness import java
from harness.credentials import (
    AUTHORIZER,
    commands,
    create_ca,
    issue,
    jaas,
    run,
    write_login,
)
from harness.paths import MILLRACE, require
from harness.ports import free_port
from harness.process import Process
from harness.waiting import until

from .logins import attempt_all

CONTROLLER, KAFKA, NEWCOMER = 100, 1, 11
SCRAM = "SCRAM-SHA-512"


class Cluster:
    """All nodes have the same security settings. They log in to the controller with PLAIN, and to brokers with SCRAM."""

    def __init__(self, directory):
        self.directory, self.processes = directory, {}
        self.addresses = {node: f"127.0.0.1:{free_port()}" for node in [CONTROLLER, KAFKA, NEWCOMER]}
        self.ca = create_ca(directory, "ca")
        self.admin = write_login(directory, self.ca, "PLAIN", "admin", "admin-secret")

    def start(self, node):
        role, listener = ("controller", "CONTROLLER") if node == CONTROLLER else ("broker", "SASL_SSL")
        data = self.directory / f"node-{node}"
        settings = {
            "process.roles": role,
            "node.id": node,
            "log.dirs": data,
            "listeners": f"{listener}://{self.addresses[node]}",
            "controller.quorum.voters": f"{CONTROLLER}@{self.addresses[CONTROLLER]}",
            "controller.listener.names": "CONTROLLER",
            "listener.security.protocol.map": "CONTROLLER:SASL_SSL,SASL_SSL:SASL_SSL",
            "security.inter.broker.protocol": "SASL_SSL",
            "ssl.keystore.type": "PEM",
            "ssl.keystore.location": issue(self.ca, f"node-{node}"),
            "ssl.truststore.type": "PEM",
            "ssl.truststore.location": self.ca,
            "sasl.enabled.mechanisms": f"PLAIN,{SCRAM}",
            "sasl.mechanism.inter.broker.protocol": SCRAM,
            "sasl.mechanism.controller.protocol": "PLAIN",
            "listener.name.controller.sasl.enabled.mechanisms": "PLAIN",
            "listener.name.controller.plain.sasl.jaas.config": jaas("PLAIN", username="node", password="c", user_node="c"),
            "listener.name.sasl_ssl.plain.sasl.jaas.config": jaas("PLAIN", user_admin="admin-secret"),
            "listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config": jaas(SCRAM, username="node", password="node-secret"),
            "authorizer.class.name": AUTHORIZER,
            "super.users": "User:admin;User:node",
            "offsets.topic.num.partitions": 1,
            "offsets.topic.replication.factor": 1,
            "group.initial.rebalance.delay.ms": 0,
        }
        file = data.with_suffix(".properties")
        file.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
        if node == NEWCOMER:
            argv = [MILLRACE, "serve", file, "--override", "http.listen="]
        else:
            # Without the bootstrap.checkpoint of `kafka-storage format`, the cluster starts without optional features.
            data.mkdir()
            directory_id = base64.urlsafe_b64encode(os.urandom(16)).decode().rstrip("=")
            meta = f"version=1\ncluster.id=MillraceTestsSecure00w\nnode.id={node}\ndirectory.id={directory_id}\n"
            (data / "meta.properties").write_text(meta)
            argv = java.command("kafka.Kafka", file, libs=java.KAFKA_4_1)
        self.processes[node] = Process(argv, data.with_suffix(".log"))

    def command(self, node, login, *words):
        argv = [MILLRACE, *words, "--bootstrap-server", self.addresses[node], "--command-config", login]
        return subprocess.run(argv, capture_output=True, text=True, timeout=150, check=False)

    def wait_for(self, node, text, *words):
        """Waits until the output of a command contains `text`."""

        def is_printed():
            assert all(each.exit_code() is None for each in self.processes.values()), self.logs()
            return text in self.command(node, self.admin, *words).stdout

        until(lambda: f"{words} prints {text}\n{self.logs()}", is_printed, deadline_s=120)

    def logs(self):
        return "\n".join(process.log_tail(15) for process in self.processes.values())

    def kafka_tool(self, main_class, *arguments):
        run(*java.command(main_class, "--bootstrap-server", self.addresses[KAFKA], "--command-config", self.admin, *arguments))

    def attempt(self, node, name, topic, user, password=None):
        login = {"mechanism": SCRAM, "user": user, "password": password or f"{user}-secret"}
        return {"name": name, "topic": topic, "bootstrap": self.addresses[node], "protocol": "SASL_SSL", "ca": self.ca, **login}


@pytest.fixture
def cluster(broker_kind, tmp_path):
    if broker_kind != "millrace":
        pytest.skip("needs both brokers")
    require("kafka-libs", "kafka-4.1-libs")
    cluster = Cluster(tmp_path)
    yield cluster
    for process in cluster.processes.values():
        process.kill()


def test_millrace_enforces_the_users_and_acls_of_kafka(cluster, tmp_path):
    cluster.start(CONTROLLER)
    cluster.start(KAFKA)
    cluster.wait_for(KAFKA, f"(id: {KAFKA} ", "kafka-broker-api-versions")
    on_kafka, on_millrace = (commands(cluster.addresses[node], cluster.admin) for node in [KAFKA, NEWCOMER])
    credential = f"{SCRAM}=[password=billing-secret]"
    cluster.kafka_tool(java.TOOLS["kafka-configs"], "--alter", "--user", "billing", "--add-config", credential)
    own = ["--topic", "billing-", "--group", "billing-", "--resource-pattern-type", "prefixed"]
    cluster.kafka_tool("org.apache.kafka.tools.AclCommand", "--add", "--allow-principal", "User:billing", "--producer", "--consumer", *own)
    for user in ["node", "reader"]:
        on_kafka("users", "create", user, "--password-file", "-", input=f"{user}-secret")
    on_kafka("users", "grant", "reader", "--consume", "billing-orders", "--group", "billing-orders")
    on_kafka("kafka-acls", "--add", "--deny-principal", "User:billing", "--operation", "Write", "--topic", "billing-archive")
    for topic in ["billing-orders", "billing-archive"]:
        on_kafka("topics", "create", topic)
    assert attempt_all("confluent-kafka", [cluster.attempt(KAFKA, "before", "billing-orders", "billing")]) == {}

    cluster.start(NEWCOMER)
    cluster.wait_for(KAFKA, f"(id: {NEWCOMER} ", "kafka-broker-api-versions")
    topics = ["billing-orders", "billing-archive", "__consumer_offsets"]
    plan = tmp_path / "plan.json"
    plan.write_text(json.dumps({"version": 1, "partitions": [{"topic": it, "partition": 0, "replicas": [NEWCOMER]} for it in topics]}))
    on_kafka("kafka-reassign-partitions", "--execute", "--reassignment-json-file", plan)
    for topic in topics:
        moved = f"Leader: {NEWCOMER}\tReplicas: {NEWCOMER}\tIsr: {NEWCOMER}"
        cluster.wait_for(NEWCOMER, moved, "kafka-topics", "--describe", "--topic", topic)
    # From here on, only Millrace answers clients.
    cluster.processes.pop(KAFKA).terminate(60)

    attempts = [
        # The group continues after the record that it has committed on Kafka.
        cluster.attempt(NEWCOMER, "after", "billing-orders", "billing"),
        cluster.attempt(NEWCOMER, "wrong password", "billing-orders", "billing", "wrong"),
        cluster.attempt(NEWCOMER, "not allowed", "billing-orders", "reader"),
        cluster.attempt(NEWCOMER, "denied", "billing-archive", "billing"),
    ]
    errors = attempt_all("confluent-kafka", attempts)
    assert set(errors) == {"wrong password", "not allowed", "denied"}, errors
    assert "invalid credentials" in errors["wrong password"]
    assert "TOPIC_AUTHORIZATION_FAILED" in errors["not allowed"] and "TOPIC_AUTHORIZATION_FAILED" in errors["denied"]
    assert on_millrace("consume", "billing-orders", "--from-beginning", "--until-end").split() == ["before", "after"]

    # Millrace forwards these requests to Kafka's controller, which must see the client's principal instead of the node's.
    billing = write_login(tmp_path, cluster.ca, SCRAM, "billing", "billing-secret")
    commands(cluster.addresses[NEWCOMER], billing)("topics", "create", "billing-new")
    for words in [["topics", "create", "foreign"], ["users", "grant", "billing", "--produce", "foreign"]]:
        assert "AUTHORIZATION_FAILED" in cluster.command(NEWCOMER, billing, *words).stderr
    on_millrace("kafka-acls", "--remove", "--force", "--topic", "billing-archive")
    cluster.wait_for(NEWCOMER, "allowed", "users", "explain", "billing", "write", "topic:billing-archive")
    assert attempt_all("confluent-kafka", [cluster.attempt(NEWCOMER, "permitted", "billing-archive", "billing")]) == {}
