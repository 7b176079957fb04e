"""Source clusters of Apache Kafka and Millrace. The mirror logs in with TLS and SCRAM, and has only the rights that a test gives it.
The application and the administrator use a listener without a login."""

import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from harness import java
from harness.broker import Broker, KafkaBroker, brokers_in_metadata
from harness.cluster import Cluster
from harness.credentials import AUTHORIZER, create_ca, issue, jaas, run, write_login
from harness.paths import CACHE, MILLRACE, TESTS, require
from harness.ports import free_port
from harness.process import Process
from harness.waiting import until
from records.support import Commands

from .support import attempt

SCRAM = "SCRAM-SHA-512"
OLD_VERSION = "3.4.0"
OLD_LIBS = CACHE / f"kafka-{OLD_VERSION}-libs"
# Kafka notices a killed broker after this time. Its defaults of 9 and 18 seconds would only lengthen the tests.
SESSION_MS = 6000


class KafkaCluster:
    """Brokers of the tests' version of Kafka, which are also its controllers."""

    broker_class = KafkaBroker
    authorizer = AUTHORIZER

    def __init__(self, directory: Path, size: int = 3) -> None:
        require("kafka-libs")
        self.directory = directory
        self.brokers = [self.broker_class(directory / f"broker-{node}") for node in range(size)]
        self.bootstrap = ",".join(broker.bootstrap for broker in self.brokers)
        for node, broker in enumerate(self.brokers):
            broker.overrides = {
                **{f"{name}.replication.factor": size for name in ["default", "offsets.topic", "transaction.state.log"]},
                "min.insync.replicas": min(size, 2),
                "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT",
                "advertised.listeners": f"PLAINTEXT://{broker.bootstrap}",
                "log.cleaner.dedupe.buffer.size": 2**23,
                **self.own_settings(node),
            }

    def own_settings(self, node: int) -> dict[str, object]:
        return {
            "node.id": node,
            "listeners": self.brokers[node].required_properties()["listeners"],
            "controller.quorum.voters": ",".join(f"{voter}@127.0.0.1:{broker.controller_port}" for voter, broker in enumerate(self.brokers)),
            "broker.session.timeout.ms": SESSION_MS,
        }

    def prepare(self) -> None:
        with ThreadPoolExecutor() as threads:
            list(threads.map(KafkaBroker.format, [broker for broker in self.brokers if not broker.data.exists()]))

    def start(self) -> None:
        """Starts the brokers that do not run, and waits until each one lists all."""
        self.prepare()
        for broker in self.brokers:
            if broker.process is None:
                broker.launch()

        def is_ready(broker: Broker) -> bool:
            assert broker.process.exit_code() is None, broker.process.log_tail()
            return brokers_in_metadata(broker.port) == len(self.brokers)

        until("Kafka is ready", lambda: all(map(is_ready, self.brokers)), 120, 0.2)

    def close(self) -> None:
        for broker in self.brokers:
            broker.close()


class ZooKeeperBroker(KafkaBroker):
    def required_properties(self) -> dict[str, object]:
        return {"log.dirs": self.data}

    def argv(self) -> list[str]:
        return java.command("kafka.Kafka", self.write_properties(), heap="512m", libs=OLD_LIBS)


class ZooKeeperCluster(KafkaCluster):
    """Kafka 3.4. Only long tests need its jars, so the usual setup leaves them out."""

    broker_class = ZooKeeperBroker
    authorizer = "kafka.security.authorizer.AclAuthorizer"

    def __init__(self, directory: Path, size: int = 3) -> None:
        self.zookeeper: Process | None = None
        self.zookeeper_port = free_port()
        super().__init__(directory, size)
        subprocess.run([TESTS / "setup", "--kafka", OLD_VERSION], check=True, timeout=1800)

    def own_settings(self, node: int) -> dict[str, object]:
        return {
            "broker.id": node,
            "listeners": f"PLAINTEXT://{self.brokers[node].bootstrap}",
            "zookeeper.connect": f"127.0.0.1:{self.zookeeper_port}",
            "zookeeper.connection.timeout.ms": 60_000,
            "zookeeper.session.timeout.ms": SESSION_MS,
        }

    def prepare(self) -> None:
        if self.zookeeper is None:
            file = self.directory / "zookeeper.properties"
            address = f"clientPortAddress=127.0.0.1\nclientPort={self.zookeeper_port}\n"
            file.write_text(f"{address}dataDir={self.directory}/zookeeper\ntickTime=500\nadmin.enableServer=false\n")
            argv = java.command("org.apache.zookeeper.server.ZooKeeperServerMain", file, libs=OLD_LIBS)
            self.zookeeper = Process(argv, file.with_suffix(".log"))

    def close(self) -> None:
        super().close()
        if self.zookeeper:
            self.zookeeper.kill()


AnyCluster = KafkaCluster | Cluster
KINDS = {"kafka-3.4": ZooKeeperCluster, "kafka-4.4": KafkaCluster, "millrace": Cluster}


def commands_of(cluster: AnyCluster) -> Commands:
    return Commands(cluster.brokers[0], ["--bootstrap-server", cluster.bootstrap])


class Source:
    """Secures a cluster and starts it. `admin` may do everything."""

    def __init__(self, cluster: AnyCluster) -> None:
        self.cluster, self.admin = cluster, commands_of(cluster)
        self.ca = create_ca(self.admin.directory, "ca")
        self.addresses = [f"127.0.0.1:{free_port()}" for _ in cluster.brokers]
        keystore = issue(self.ca, "broker")
        for broker, address in zip(cluster.brokers, self.addresses, strict=True):
            broker.overrides["listeners"] += f",SASL_SSL://{address}"
            broker.overrides["advertised.listeners"] += f",SASL_SSL://{address}"
            broker.overrides["listener.security.protocol.map"] += ",SASL_SSL:SASL_SSL"
            broker.overrides |= {
                "ssl.keystore.type": "PEM",
                "ssl.keystore.location": keystore,
                "sasl.enabled.mechanisms": SCRAM,
                "listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config": jaas(SCRAM),
                "authorizer.class.name": cluster.authorizer if isinstance(cluster, KafkaCluster) else AUTHORIZER,
                "super.users": "User:ANONYMOUS",
                "log.cleaner.backoff.ms": 1000,
            }
        cluster.start()

    def allow(self, user: str, operations: str, resource: str) -> None:
        self.admin.run(f"kafka-acls --add --allow-principal User:{user} {resource} " + " ".join(f"--operation {name}" for name in operations.split()))

    def login(self, user: str, on_topics: str = "Read DescribeConfigs", on_groups: str = "Describe") -> Commands:
        """Creates a user. The default rights are those that the manual asks for."""
        for operations, resource in [(on_topics, "--topic *"), (on_groups, "--group *")]:
            if operations:
                self.allow(user, operations, resource)

        is_old = isinstance(self.cluster, ZooKeeperCluster)
        tool = java.command("kafka.admin.ConfigCommand", libs=OLD_LIBS) if is_old else [MILLRACE, "kafka-configs"]
        run(*tool, *self.admin.options, "--alter", "--entity-type", "users", "--entity-name", user, "--add-config", f"{SCRAM}=[password=secret]")
        file = write_login(self.admin.directory, self.ca, SCRAM, user, "secret")

        def at(addresses: str) -> Commands:
            return Commands(self.admin.broker, ["--bootstrap-server", addresses, "--command-config", str(file)])

        until(f"{user} can log in", lambda: all(attempt(at(address), "kafka-topics --list").returncode == 0 for address in self.addresses))
        return at(",".join(self.addresses))
