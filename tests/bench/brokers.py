"""Starts Millrace or Apache Kafka, as one broker or as a cluster, with the same settings."""

import contextlib
import shutil
import socket
import subprocess
import tempfile
from collections.abc import Sequence
from pathlib import Path

import compare
import wire

OUTPUT = compare.ROOT / "target/bench"
# In place of the path of a millrace binary.
KAFKA = None
CONTENDERS = {"Millrace": compare.MILLRACE, "Apache Kafka": KAFKA}
# Retention deletes during a window of a few seconds, and the next broker's window does not inherit that work.
RETENTION = ["log.retention.check.interval.ms=250", "log.segment.delete.delay.ms=20", "log.initial.task.delay.ms=0"]
RETENTION_DELAY_S = 0.3
SEGMENT_BYTES = 2**26
SMALL_SEGMENTS = [f"segment.bytes={SEGMENT_BYTES}", f"retention.bytes={SEGMENT_BYTES}"]


def temporary_directory(parent: Path = OUTPUT) -> tempfile.TemporaryDirectory[str]:
    """Not in /tmp, which often has no disk."""
    parent.mkdir(parents=True, exist_ok=True)
    return tempfile.TemporaryDirectory(prefix="data-", dir=parent)


class Cluster(contextlib.ExitStack):
    """Brokers on loopback that are also controllers. With `protocol`, each has a second listener.

    A setting whose name is in capitals is an environment variable. Millrace syncs only if the cluster `is_synced`.
    After an error, the output of the brokers is in target/bench/failed-*.log.
    """

    further_listeners: Sequence[str] = ()

    def __init__(
        self, program: Path | None, nodes: int = 1, settings: Sequence[str] = (), protocol: str | None = None, parent: Path = OUTPUT, is_synced: bool = False
    ) -> None:
        super().__init__()
        self.is_kafka = program is KAFKA
        self.brokers: dict[int, compare.Broker] = {}
        with contextlib.ExitStack() as stack:
            self.directory = Path(stack.enter_context(temporary_directory(parent)))
            self.certificate, self.log = self.directory / "tls.crt", self.directory / "log"
            self.log.touch()
            stack.push(self.stop)
            for node in range(1, nodes + 1):
                home = self.directory / f"broker-{node}"
                broker = self.brokers[node] = compare.Kafka(home) if self.is_kafka else compare.Millrace(home, program=program, is_synced=is_synced)
                broker.data, broker.log = self.directory / str(node), self.log
                self.place(node, broker)
            variables = [line for line in settings if line.partition("=")[0].isupper()]
            common = dict(line.split("=", 1) for line in [*self.common_settings(protocol), *settings] if line not in variables)
            second = {node: (broker.host, compare.free_port()) for node, broker in self.brokers.items()}
            for node, broker in self.brokers.items():
                listeners = f"PLAINTEXT://{broker.bootstrap},CONTROLLER://{broker.host}:{broker.controller_port}"
                listeners += ",SECOND://{}:{}".format(*second[node]) if protocol else ""
                listeners += "".join(f",{name}://{broker.host}:{compare.free_port()}" for name in self.further_listeners)
                broker.overrides |= {"node.id": node, "listeners": listeners, **common}
                broker.launcher += ("env", *variables)
                if self.is_kafka:
                    broker.format()
            for broker in self.brokers.values():
                broker.launch()
            self.bootstrap = ",".join(broker.bootstrap for broker in self.brokers.values())
            self.second_address = second[1]
            for broker in self.brokers.values():
                broker.wait_until(wire.answers, 180)
            self.push(stack.pop_all())

    def place(self, _node: int, _broker: compare.Broker) -> None:
        """A subclass can move a broker to another host."""

    def common_settings(self, protocol: str | None) -> list[str]:
        nodes = len(self.brokers)
        voters = ",".join(f"{node}@{broker.host}:{broker.controller_port}" for node, broker in self.brokers.items())
        lines = [
            "process.roles=broker,controller",
            f"controller.quorum.voters={voters}",
            "controller.listener.names=CONTROLLER",
            *(f"{name}.replication.factor={nodes}" for name in ["default", "offsets.topic", "transaction.state.log"]),
            *(f"{name}={min(nodes, 2)}" for name in ["min.insync.replicas", "transaction.state.log.min.isr"]),
            "group.initial.rebalance.delay.ms=0",
            # With the default of 50, connections would time out before the last ones are open.
            "socket.listen.backlog.size=4096",
            # Millrace's default, which also saves Kafka CPU time.
            "socket.send.buffer.bytes=-1",
        ]
        if self.is_kafka:
            # Millrace's default too. A baseline keeps its own default.
            lines.append("socket.receive.buffer.bytes=-1")
        if protocol:
            request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=broker -out tls.crt -keyout -"
            request += " -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE"
            key = subprocess.run(request.split(), cwd=self.directory, check=True, capture_output=True, text=True).stdout
            (self.directory / "keystore.pem").write_text(key + self.certificate.read_text())
            lines += [
                f"listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SECOND:{protocol},CONTROLLER:PLAINTEXT",
                "ssl.keystore.type=PEM",
                f"ssl.keystore.location={self.directory}/keystore.pem",
            ]
        return lines

    @property
    def pids(self) -> list[int]:
        return [broker.process.pid for broker in self.brokers.values()]

    def connection(self, is_tls: bool) -> dict[str, str]:
        """The settings of a client."""
        if not is_tls:
            return {"bootstrap.servers": self.bootstrap}
        truststore = {"ssl.truststore.type": "PEM", "ssl.truststore.location": str(self.certificate)}
        return {"bootstrap.servers": "{}:{}".format(*self.second_address), "security.protocol": "SSL", **truststore}

    def create(self, topic: str, partitions: int, configs: Sequence[str] = ()) -> None:
        options = [word for config in configs for word in ["--config", config]]
        options += ["--partitions", str(partitions), "--replication-factor", str(len(self.brokers))]
        compare.tool("kafka-topics", "--bootstrap-server", self.bootstrap, "--topic", topic, "--create", *options)
        self.wait_in_sync(topic)
        self.wait_for_logs(topic, partitions)

    def skip_internal_syncs(self) -> None:
        """For benchmarks of commits, transactions and queues."""
        if not self.is_kafka:
            self.brokers[1].skip_internal_syncs()

    def delete(self, topic: str) -> None:
        """Deletes a topic, and waits until its files are gone."""
        compare.tool("kafka-topics", "--bootstrap-server", self.bootstrap, "--topic", topic, "--delete", "--if-exists")
        compare.wait_for(lambda: not any(self.directory.glob(f"*/{topic}-*")), f"the deletion of {topic}")

    def wait_for_logs(self, topic: str, partitions: int) -> None:
        """Kafka reports leaders before it has created their logs, and looks idle while a slow disk creates them.

        If it refuses a producer's first batch and accepts the second, the first is out of order until it expires (KAFKA-15591).
        """
        with contextlib.ExitStack() as stack:
            connections = [stack.enter_context(broker.connect()) for broker in self.brokers.values()]

            def all_are_led() -> bool:
                return sum(end >= 0 for connection in connections for end in wire.ends(connection, topic, partitions)) == partitions

            compare.wait_for(all_are_led, f"the logs of {topic}", 300)

    def wait_in_sync(self, topic: str) -> None:
        """Waits until all brokers report all replicas as in sync."""

        def in_sync(connection: socket.socket) -> bool:
            found = wire.partitions(connection, topic)
            return bool(found) and all(leader >= 0 and len(isr) == len(self.brokers) for leader, _, isr in found)

        for broker in self.brokers.values():
            broker.wait_until(in_sync)

    def leaders(self, topic: str, excluded: int | None = None) -> list[int]:
        """The leader of each partition, according to the first broker that is not `excluded`."""
        broker = next(broker for node, broker in self.brokers.items() if node != excluded)
        with broker.connect() as connection:
            return [leader for leader, _, _ in wire.partitions(connection, topic)]

    def highest_resident_mib(self) -> float:
        return sum(broker.highest_resident_mib() for broker in self.brokers.values())

    def keep_log(self) -> None:
        shutil.copy(self.log, OUTPUT / f"failed-{'kafka' if self.is_kafka else 'millrace'}.log")

    def stop(self, error: type[BaseException] | None, *_: object) -> None:
        """Kills the brokers, because their data is deleted anyway."""
        for broker in self.brokers.values():
            broker.close()
        if error:
            self.keep_log()


class SecuredCluster(Cluster):
    """Nodes use TLS with certificates on both sides, as with the operator. Clients use TLS and SCRAM, and need ACLs.

    The plaintext listener carries no records. The benchmark creates topics through it.
    """

    further_listeners = ("BROKERS",)
    LOGIN = "org.apache.kafka.common.security.scram.ScramLoginModule required"

    def common_settings(self, protocol: str | None) -> list[str]:
        return [
            *super().common_settings(protocol),
            "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SECOND:SASL_SSL,BROKERS:SSL,CONTROLLER:SSL",
            "inter.broker.listener.name=BROKERS",
            *(f"listener.name.{name}.ssl.client.auth=required" for name in ["brokers", "controller"]),
            "ssl.truststore.type=PEM",
            f"ssl.truststore.location={self.certificate}",
            "sasl.enabled.mechanisms=SCRAM-SHA-512",
            f"listener.name.second.scram-sha-512.sasl.jaas.config={self.LOGIN};",
            "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users=User:CN=broker;User:ANONYMOUS",
        ]

    def connection(self, is_tls: bool) -> dict[str, str]:
        """Each job logs in over TLS."""
        login = {"sasl.mechanism": "SCRAM-SHA-512", "sasl.jaas.config": f'{self.LOGIN} username="load" password="load-secret";'}
        return super().connection(is_tls=True) | {"security.protocol": "SASL_SSL", **login}

    def create(self, topic: str, partitions: int, configs: Sequence[str] = ()) -> None:
        """Creates the user and its ACLs first, so that each broker that reports the topic knows them."""
        where, password = ["--bootstrap-server", self.bootstrap], "SCRAM-SHA-512=[password=load-secret]"
        compare.tool("kafka-configs", *where, "--alter", "--entity-type", "users", "--entity-name", "load", "--add-config", password)
        compare.tool("kafka-acls", *where, "--add", "--allow-principal", "User:load", "--producer", "--consumer", "--topic", topic, "--group", "*")
        super().create(topic, partitions, configs)
