"""Several broker processes that form a cluster."""

from __future__ import annotations

import subprocess

from millrace.broker import (
    HOST,
    TIMEOUT_SECONDS,
    Broker,
    BrokerError,
    Managed,
    Settings,
    executable,
)


class Cluster(Managed):
    """Three brokers, of which one may fail. Topics have three replicas, and `acks=all` waits for two."""

    def __init__(self, settings: Settings | None = None) -> None:
        self.brokers = [Broker(node_id=node_id) for node_id in (1, 2, 3)]
        """The brokers with the ids 1, 2 and 3."""
        self.bootstrap_servers = ",".join(broker.bootstrap_servers for broker in self.brokers)
        """The addresses for Kafka clients."""
        self.api_url = ",".join(broker.api_url for broker in self.brokers)
        """The addresses for records and queues over HTTP, separated by commas."""
        controllers = {broker.node_id: f"{HOST}:{broker.reserve_port()}" for broker in self.brokers}
        for broker in self.brokers:
            broker.settings |= {
                "listeners": f"PLAINTEXT://{broker.bootstrap_servers},CONTROLLER://{controllers[broker.node_id]}",
                "controller.listener.names": "CONTROLLER",
                "controller.quorum.voters": ",".join(f"{node}@{address}" for node, address in controllers.items()),
                "default.replication.factor": 3,
                "offsets.topic.replication.factor": 3,
                "transaction.state.log.replication.factor": 3,
                "share.coordinator.state.topic.replication.factor": 3,
                "min.insync.replicas": 2,
                **(settings or {}),
            }

    def start(self) -> None:
        """Starts the brokers, and returns when the cluster is healthy."""
        for broker in self.brokers:
            broker.start(wait=False)
        for broker in self.brokers:
            broker.wait_until_ready()
        self.wait_until_healthy()

    def wait_until_healthy(self, timeout: float = TIMEOUT_SECONDS) -> None:
        """Waits until all brokers are up and all replicas are in sync, for at most `timeout` seconds."""
        command = [executable(), "cluster", "health", "--bootstrap-server", self.bootstrap_servers]
        done = subprocess.run(
            [*command, "--wait", f"{timeout:.0f}s"], env={}, capture_output=True, text=True, check=False
        )
        if done.returncode:
            raise BrokerError(f"the cluster is not healthy:\n{done.stdout}{done.stderr}")

    def log(self) -> str:
        """What the brokers have logged. Each line begins with the id of its broker."""
        return "".join(f"{it.node_id} | {line}\n" for it in self.brokers for line in it.log().splitlines())

    def close(self) -> None:
        """Kills the brokers and deletes their data."""
        for broker in self.brokers:
            broker.close()
