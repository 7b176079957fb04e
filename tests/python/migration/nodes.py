"""The nodes of a secured cluster that has brokers and controllers of both Apache Kafka and Millrace."""

import base64
import os
import re
import socket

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
from harness.paths import CACHE, MILLRACE, TESTS, kafka_libs
from harness.ports import free_port
from harness.process import Process
from harness.waiting import until

CLUSTER_ID = "MillraceTestsMigrate0w"
SCRAM = "SCRAM-SHA-512"
# The controller that creates the cluster, and the one that takes it back.
FIRST_CONTROLLER, LAST_CONTROLLER = 100, 101
DEADLINE_S = 180


def parse_properties(text):
    lines = [line for line in text.splitlines() if line and not line.startswith("#")]
    return dict(line.split("=", 1) for line in lines)


class Nodes:
    """`size` brokers of each kind, and as many controllers of Millrace. Nodes log in with PLAIN, the application with SCRAM."""

    def __init__(self, directory, libs, size, is_large):
        self.directory, self.libs, self.size, self.is_large, self.processes = directory, libs, size, is_large, {}
        self.kafka, self.millrace, self.millrace_controllers = (list(range(first, first + size)) for first in [1, 11, 21])
        self.controllers = [FIRST_CONTROLLER, *self.millrace_controllers, LAST_CONTROLLER]
        self.addresses = {node: f"127.0.0.1:{free_port()}" for node in self.kafka + self.millrace + self.controllers}
        self.ca = create_ca(directory, "ca")
        self.keystore = issue(self.ca, "node")
        self.admin = write_login(directory, self.ca, "PLAIN", "admin", "admin-secret")
        self.app = write_login(directory, self.ca, SCRAM, "app", "app-secret")
        # Kafka's jars have no logger.
        logger = TESTS / "java/org/slf4j/impl/StaticLoggerBinder.java"
        run("javac", "-J-XX:TieredStopAtLevel=1", "-proc:none", "-d", directory / "logger", "-cp", kafka_libs() / "*", logger)

    def java_command(self, main_class, *arguments, libs=None):
        """Much data needs the optimizing compiler, which uses the processor's AES instructions."""
        classpath = [self.directory / "logger", CACHE / "java"]
        argv = java.command(main_class, *arguments, heap="1g" if self.is_large else "512m", classpath=classpath, libs=libs)
        return [word for word in argv if not (self.is_large and "TieredStopAtLevel" in word)]

    def servers(self, nodes):
        return ",".join(self.addresses[node] for node in nodes)

    def command(self, *words, **options):
        """Runs a command of Millrace as a super user."""
        running = [node for node in self.kafka + self.millrace if node in self.processes]
        return commands(self.addresses[running[0]], self.admin)(*words, **options)

    def _own_settings(self, node):
        listener = "CONTROLLER" if node in self.controllers else "SASL_SSL"
        address = f"{listener}://{self.addresses[node]}"
        return {"node.id": node, "log.dirs": self.directory / f"node-{node}", "listeners": address, "advertised.listeners": address}

    def _settings(self, node):
        plain = jaas("PLAIN", username="node", password="node-secret", user_node="node-secret", user_admin="admin-secret")
        settings = {
            "process.roles": "controller" if node in self.controllers else "broker",
            "controller.quorum.bootstrap.servers": self.servers(self.controllers),
            "controller.listener.names": "CONTROLLER",
            "listener.security.protocol.map": "CONTROLLER:SASL_SSL,SASL_SSL:SASL_SSL",
            "ssl.keystore.type": "PEM",
            "ssl.keystore.location": self.keystore,
            "ssl.truststore.type": "PEM",
            "ssl.truststore.location": self.ca,
            "sasl.enabled.mechanisms": f"PLAIN,{SCRAM}",
            "sasl.mechanism.inter.broker.protocol": "PLAIN",
            "sasl.mechanism.controller.protocol": "PLAIN",
            "listener.name.controller.sasl.enabled.mechanisms": "PLAIN",
            "listener.name.controller.plain.sasl.jaas.config": plain,
            "authorizer.class.name": AUTHORIZER,
            "super.users": "User:admin;User:node",
        }
        if node not in self.controllers:
            settings |= {
                "inter.broker.listener.name": "SASL_SSL",
                "listener.name.sasl_ssl.plain.sasl.jaas.config": plain,
                "listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config": jaas(SCRAM),
            }
        if node not in self.controllers and self.size == 1:
            # As in the server.properties that comes with Kafka.
            for topic in ["offsets.topic", "transaction.state.log", "share.coordinator.state.topic"]:
                settings |= {f"{topic}.replication.factor": 1, f"{topic}.num.partitions": 3}
            settings |= {"transaction.state.log.min.isr": 1, "share.coordinator.state.topic.min.isr": 1}
            # These only shorten the test.
            settings |= {"group.initial.rebalance.delay.ms": 0, "log.cleaner.backoff.ms": 1000}
        return settings | self._own_settings(node)

    def _write(self, node, settings):
        file = self.directory / f"node-{node}.properties"
        file.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
        return file

    def format_controller(self, node, *options):
        file = self._write(node, self._settings(node))
        run(*java.command("kafka.tools.StorageTool", "format", "--cluster-id", CLUSTER_ID, "--config", file, *options, libs=self.libs))

    def directory_id(self, node):
        return parse_properties((self.directory / f"node-{node}" / "meta.properties").read_text())["directory.id"]

    def start_kafka(self, node):
        data = self.directory / f"node-{node}"
        if not data.exists():
            # What kafka-storage.sh writes for a broker.
            data.mkdir()
            directory_id = base64.urlsafe_b64encode(os.urandom(16)).decode().rstrip("=")
            (data / "meta.properties").write_text(f"version=1\ncluster.id={CLUSTER_ID}\nnode.id={node}\ndirectory.id={directory_id}\n")
        argv = self.java_command("kafka.Kafka", self._write(node, self._settings(node)), libs=self.libs)
        self.processes[node] = Process(argv, data.with_suffix(".log"))

    def start_millrace_broker(self, node, printed):
        """`printed` is the server.properties of `millrace migrate check`. Only its placeholders and the node's own values change."""
        settings, known = parse_properties(printed) | self._own_settings(node), self._settings(node)
        self._start_millrace(node, {key: known[key] if re.search(r"<\w+>", str(value)) else value for key, value in settings.items()})

    def start_millrace_controller(self, node):
        self._start_millrace(node, self._settings(node) | {"broker.session.timeout.ms": 9000})

    def _start_millrace(self, node, settings):
        file = self._write(node, settings)
        self.processes[node] = Process([MILLRACE, "serve", file, "--override", "http.listen="], file.with_suffix(".log"))

    def stop(self, node):
        process = self.processes.pop(node)
        try:
            assert process.terminate(DEADLINE_S) in [0, 143], process.log_tail()
        finally:
            process.kill()
        assert "panicked at" not in process.log.read_text(errors="replace"), process.log

    def until(self, what, condition):
        """Waits for a condition while all nodes run."""

        def is_met():
            for node, process in self.processes.items():
                assert process.exit_code() is None, f"node {node} has ended:\n{process.log_tail()}"
            return condition()

        return until(what, is_met, DEADLINE_S, interval_s=0.2)

    def is_listening(self, node):
        host, port = self.addresses[node].split(":")
        with socket.socket() as probe:
            return probe.connect_ex((host, int(port))) == 0

    def close(self):
        for process in self.processes.values():
            process.kill()
