"""A secured cluster of Apache Kafka at its default levels moves to Millrace and back, as in broker/docs/migration.md. Kafka Streams
and all kinds of groups keep running, and tests/java/MigrationClients.java compares what they and the topics contain.

`make test-migration` sets MILLRACE_MIGRATION_KAFKA (versions), MILLRACE_MIGRATION_MEGABYTES and MILLRACE_MIGRATION_BROKERS. The
last two apply to the newest version; without them, and with the older versions, the cluster is small.
"""

import json
import os
import re
import select
import subprocess
import time

import pytest

from harness.credentials import run
from harness.paths import CACHE, MILLRACE, kafka_libs, require
from harness.ports import free_port
from harness.process import Process

from .nodes import FIRST_CONTROLLER, LAST_CONTROLLER, SCRAM, Nodes

NEWEST = "4.4.0"
# The default metadata.version of each release, and the kinds of groups that are on by default.
RELEASES = {
    "3.9.2": (21, "classic"),
    "4.0.2": (25, "classic,consumer"),
    "4.1.1": (27, "classic,consumer"),
    "4.2.2": (29, "classic,consumer,share"),
    NEWEST: (33, "classic,consumer,share"),
}
UNREGISTER_CONTROLLER_LEVEL = 33
# With less, the partitions of the compacted topic have only one segment.
SMALL_MEGABYTES = 20


class Migration:
    def __init__(self, directory, version):
        variables = os.environ if version == NEWEST else {}
        self.megabytes = int(variables.get("MILLRACE_MIGRATION_MEGABYTES") or SMALL_MEGABYTES)
        assert self.megabytes >= SMALL_MEGABYTES, f"the size must be at least {SMALL_MEGABYTES} MB"
        self.level, self.groups = RELEASES[version]
        libs = kafka_libs() if version == NEWEST else CACHE / f"kafka-{version}-libs"
        assert libs.exists(), f"run tests/setup --kafka {version}"
        self.nodes = Nodes(directory, libs, int(variables.get("MILLRACE_MIGRATION_BROKERS") or 1), is_large=self.megabytes > 200)
        self.deadline_s = 600 + self.megabytes
        self.clients, self.started = None, time.monotonic()

    def report(self, text):
        print(f"{time.monotonic() - self.started:6.1f} s  {text}", flush=True)

    def ask(self, *words):
        """Sends a command to the clients, and returns their answer."""
        assert self.clients.exit_code() is None, self.clients.log_tail()
        self.clients.stdin.write(" ".join(map(str, words)).encode() + b"\n")
        self.clients.stdin.flush()
        assert select.select([self.clients.stdout], [], [], self.deadline_s)[0], f"no answer to {words}"
        answer = self.clients.stdout.readline().decode().strip()
        assert answer, f"{words} failed:\n{self.clients.log_tail()}"
        return answer

    def wait_for_brokers(self, brokers):
        """Waits until exactly these brokers are ready, according to each of them."""
        nodes = self.nodes

        def knows_all(node):
            listed = self.try_command(node, "kafka-broker-api-versions") if nodes.is_listening(node) else ""
            return sorted(map(int, re.findall(r"\(id: (\d+) ", listed))) == brokers

        for node in brokers:
            nodes.until(f"broker {node} knows the brokers {brokers}", lambda node=node: knows_all(node))

    def try_command(self, node, tool, *words):
        """The output of one of Kafka's tools, which can fail while nodes start or an election takes place."""
        argv = [MILLRACE, tool, "--bootstrap-server", self.nodes.addresses[node], "--command-config", self.nodes.admin, *words]
        return subprocess.run(argv, capture_output=True, text=True, timeout=150, check=False).stdout

    def roles(self):
        """Leader, Follower or Observer, for each node that has a replica of the metadata log."""
        table = self.try_command(self.nodes.millrace[0], "kafka-metadata-quorum", "describe", "--replication")
        return {int(row.split()[0]): row.split()[-1] for row in table.splitlines()[1:]}

    def wait_for_voters(self, voters):
        def are_voters():
            roles = self.roles()
            return "Leader" in roles.values() and {node for node, role in roles.items() if role != "Observer"} == set(voters)

        self.nodes.until(lambda: f"the voters are {voters}: {self.roles()}", are_voters)

    def start_kafka(self):
        nodes = self.nodes
        nodes.format_controller(FIRST_CONTROLLER, "--standalone", "--add-scram", f"{SCRAM}=[name=app,password=app-secret]")
        for node in [FIRST_CONTROLLER, *nodes.kafka]:
            nodes.start_kafka(node)
        self.wait_for_brokers(nodes.kafka)

    def start_clients(self):
        nodes = self.nodes
        servers = nodes.servers(nodes.kafka + nodes.millrace)
        arguments = [servers, nodes.admin, nodes.app, min(nodes.size, 3), self.megabytes, self.groups, nodes.directory / "streams"]
        argv = nodes.java_command("MigrationClients", *arguments)
        self.clients = Process(argv, nodes.directory / "clients.log", stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        self.ask("start")
        self.report(f"Kafka has {self.megabytes} MB; Kafka Streams and the groups {self.groups} run")

    def add_millrace_brokers(self):
        nodes = self.nodes
        printed = json.loads(nodes.command("migrate", "check", "-o", "json"))["server_properties"]
        for node in nodes.millrace:
            nodes.start_millrace_broker(node, printed)
        self.wait_for_brokers(nodes.kafka + nodes.millrace)

    def move_partitions(self, brokers, *options):
        nodes = self.nodes
        login = ["-b", nodes.servers(brokers), "--command-config", nodes.admin]
        migrate = Process([MILLRACE, "migrate", "--yes", "--throttle", "200m", *options, *login], nodes.directory / "migrate.log")
        try:
            assert migrate.wait(self.deadline_s) == 0, migrate.log_tail()
        finally:
            migrate.kill()
        replicas = re.findall(r"Replicas: ([\d,]+)", self.try_command(brokers[0], "kafka-topics", "--describe"))
        assert {int(node) for each in replicas for node in each.split(",")} == set(brokers)
        self.ask("progress")
        self.report(f"{len(replicas)} partitions have moved to the brokers {brokers}")

    def remove_brokers(self, brokers, remaining):
        nodes = self.nodes
        for node in brokers:
            nodes.stop(node)
        self.wait_for_brokers(remaining)
        for node in brokers:
            run(MILLRACE, "kafka-cluster", "unregister", "--id", node, "-b", nodes.servers(remaining), "--config", nodes.admin)

    def remove_controllers(self, controllers, remaining):
        nodes = self.nodes
        for position, node in enumerate(controllers):
            nodes.command("cluster", "remove-controller", node)
            self.wait_for_voters(controllers[position + 1 :] + remaining)
            nodes.stop(node)
            if self.level >= UNREGISTER_CONTROLLER_LEVEL:
                self.ask("unregister-controller", node)
        self.ask("progress")
        self.report(f"the controllers are {remaining}")

    def add_millrace_controllers(self):
        for node in self.nodes.millrace_controllers:
            self.nodes.start_millrace_controller(node)
        self.wait_for_voters([FIRST_CONTROLLER, *self.nodes.millrace_controllers])

    def add_kafka_controller(self):
        nodes = self.nodes
        nodes.format_controller(LAST_CONTROLLER, "--no-initial-controllers")
        nodes.start_kafka(LAST_CONTROLLER)
        nodes.until("the controller copies the metadata", lambda: LAST_CONTROLLER in self.roles() and nodes.is_listening(LAST_CONTROLLER))
        self.ask("add-controller", LAST_CONTROLLER, nodes.directory_id(LAST_CONTROLLER), *nodes.addresses[LAST_CONTROLLER].split(":"))
        self.wait_for_voters([*nodes.millrace_controllers, LAST_CONTROLLER])

    def close(self):
        if self.clients:
            self.clients.kill()
        self.nodes.close()


@pytest.fixture(params=(os.environ.get("MILLRACE_MIGRATION_KAFKA") or NEWEST).split())
def migration(request, broker_kind, tmp_path):
    if broker_kind != "millrace":
        pytest.skip("needs both brokers")
    require("kafka-libs", "java")
    assert request.param in RELEASES, f"the versions are {', '.join(RELEASES)}"
    migration = Migration(tmp_path, request.param)
    yield migration
    migration.close()


def test_a_cluster_moves_to_millrace_and_back(migration):
    nodes = migration.nodes
    migration.start_kafka()
    migration.start_clients()
    assert int(migration.ask("level")) == migration.level

    migration.add_millrace_brokers()
    migration.move_partitions(nodes.millrace)
    migration.remove_brokers(nodes.kafka, remaining=nodes.millrace)
    migration.add_millrace_controllers()
    migration.remove_controllers([FIRST_CONTROLLER], remaining=nodes.millrace_controllers)
    migration.ask("check")
    migration.report("Millrace alone has all records and the same metadata")

    # The partitions move first, so that Kafka's brokers work with the records of Millrace's controllers.
    for node in nodes.kafka:
        nodes.start_kafka(node)
    migration.wait_for_brokers(nodes.kafka + nodes.millrace)
    migration.move_partitions(nodes.kafka, "--back")
    migration.add_kafka_controller()
    migration.remove_controllers(nodes.millrace_controllers, remaining=[LAST_CONTROLLER])
    migration.remove_brokers(nodes.millrace, remaining=nodes.kafka)
    migration.ask("check")
    migration.report(f"Kafka alone has all records and the same metadata; all clients agree on {migration.ask('finish')} records")


@pytest.mark.long
def test_a_broker_is_drained_under_a_controller_of_kafka(migration):
    """Before 4.1, the controller lacks the version of the request that Millrace's broker offers."""
    nodes = migration.nodes
    migration.start_kafka()
    migration.add_millrace_brokers()
    # Clients then send their requests for the controller to a broker of Millrace.
    migration.remove_brokers(nodes.kafka, remaining=nodes.millrace)
    drained, added = nodes.millrace[0], nodes.millrace[-1] + 1
    migration.try_command(drained, "kafka-topics", "--create", "--topic", "moved", "--replica-assignment", str(drained))
    nodes.addresses[added] = f"127.0.0.1:{free_port()}"
    nodes.start_millrace_broker(added, (nodes.directory / f"node-{drained}.properties").read_text())
    migration.wait_for_brokers([*nodes.millrace, added])
    nodes.command("cluster", "drain", drained)
    (replicas,) = re.findall(r"Replicas: ([\d,]+)", migration.try_command(drained, "kafka-topics", "--describe", "--topic", "moved"))
    assert int(replicas) != drained
