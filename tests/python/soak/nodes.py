"""Three brokers with TLS on all listeners and a backup in a directory."""

import json
import subprocess
from pathlib import Path

from harness.broker import MillraceBroker
from harness.credentials import commands, create_ca, issue, metric
from harness.paths import MILLRACE
from harness.ports import free_port

INTERNAL_TOPICS = ["__consumer_offsets", "__transaction_state", "__share_group_state"]


class Nodes:
    """The node ids are 0 to 2, and all nodes are voters. They present certificates to each other. Their logs go to `logs`."""

    def __init__(self, directory: Path, logs: Path, retention_s: int) -> None:
        self.ca = create_ca(directory, "ca")
        self.backup_url = f"file://{directory}/backup"
        (directory / "backup").mkdir()
        self.brokers = [MillraceBroker(directory / f"broker-{node}") for node in range(3)]
        self.api_ports = [free_port() for _ in self.brokers]
        ports = [free_port() for _ in self.brokers]
        for node, broker in enumerate(self.brokers):
            broker.log = logs / f"broker-{node}.log"
            broker.overrides = {
                "node.id": node,
                "controller.quorum.voters": ",".join(f"{voter}@127.0.0.1:{port}" for voter, port in enumerate(ports)),
                "controller.listener.names": "BROKERS",
                "inter.broker.listener.name": "BROKERS",
                "listener.security.protocol.map": "SSL:SSL,BROKERS:SSL",
                "listeners": f"SSL://{broker.bootstrap},BROKERS://127.0.0.1:{ports[node]}",
                "ssl.keystore.location": issue(self.ca, f"broker-{node}"),
                "listener.name.brokers.ssl.client.auth": "required",
                "listener.name.brokers.ssl.truststore.location": self.ca,
                "http.api.listen": f"127.0.0.1:{self.api_ports[node]}",
                "offsets.topic.replication.factor": 3,
                "min.insync.replicas": 2,
                "object.storage.url": self.backup_url,
                # The remaining settings shorten the periods of background work, so that it happens many times in a run.
                "object.storage.upload.interval.ms": retention_s * 1000 // 10,
                "object.storage.restore.window.ms": retention_s * 1000,
                "leader.imbalance.check.interval.seconds": 2,
                "log.retention.check.interval.ms": 5000,
                "log.segment.delete.delay.ms": 5000,
                "log.roll.ms": retention_s * 1000 // 4,
                "share.coordinator.cold.partition.snapshot.interval.ms": retention_s * 1000 // 4,
            }
        self.survivor = self.brokers[0]
        self.bootstrap = ",".join(broker.bootstrap for broker in self.brokers)
        self._login = directory / "client.properties"
        self._login.write_text(f"security.protocol=SSL\nssl.truststore.location={self.ca}\n")
        self.command = commands(self.survivor.bootstrap, self._login)

    def is_healthy(self) -> bool:
        argv = [MILLRACE, "cluster", "health", "--bootstrap-server", self.survivor.bootstrap, "--command-config", self._login]
        return subprocess.run(argv, capture_output=True, timeout=150, check=False).returncode == 0

    def broker_ids(self) -> list[int]:
        return [broker["id"] for broker in json.loads(self.command("cluster", "describe", "--output", "json"))["brokers"]]

    def lag(self, group: str) -> int:
        return json.loads(self.command("groups", "describe", group, "--output", "json"))[0]["lag"]

    def partitions(self, *topics: str) -> list[dict]:
        described = json.loads(self.command("topics", "describe", *topics, "--output", "json"))
        return [{"topic": topic["topic"], **partition} for topic in described for partition in topic["partitions"]]

    def prefer_other_coordinators(self) -> None:
        """Makes the survivor the second replica of each internal partition. It then takes over the coordinators of each killed
        broker, and hands them back."""
        partitions = [
            {"topic": each["topic"], "partition": each["partition"], "replicas": [[1, 0, 2], [2, 0, 1]][each["partition"] % 2]}
            for each in self.partitions(*INTERNAL_TOPICS)
        ]
        plan = self._login.with_name("reassignment.json")
        plan.write_text(json.dumps({"version": 1, "partitions": partitions}))
        self.command("kafka-reassign-partitions", "--execute", "--reassignment-json-file", plan)

    def survivor_coordinates(self) -> set[str]:
        """The internal topics of which the survivor leads a partition."""
        return {each["topic"] for each in self.partitions(*INTERNAL_TOPICS) if each["leader"] == 0}

    def backup_age_s(self) -> float:
        """Only the active controller reports the age of the newest complete restore point."""
        return max(metric(broker, "millrace_backup_point_age_seconds") for broker in self.brokers)

    def close(self) -> None:
        for broker in self.brokers:
            broker.close()
