"""Requests over HTTP while the leader of their partition is replaced."""

import contextlib
import json
import os
import select
import signal
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from harness.cluster import Cluster
from harness.credentials import run
from harness.paths import MILLRACE
from harness.ports import free_port

from .support import Api, records, reply_on, until

pytestmark = pytest.mark.long
READ = "/topics/orders/partitions/0/records"
# A request waits for a leader for 10 seconds.
LONGER_THAN_RETRIES_S = 11


class Brokers(Api):
    """Broker 0 leads `orders`, which has one record, and `_schemas`."""

    def __init__(self, cluster: Cluster) -> None:
        super().__init__([free_port() for _ in cluster.brokers])
        self.leader, self.follower = cluster.brokers[:2]
        for broker, port in zip(cluster.brokers, self.ports, strict=True):
            broker.overrides |= {"http.api.listen": f"127.0.0.1:{port}", "schema.registry.mode": "write"}
        cluster.start()
        for topic in ["orders", "_schemas --config cleanup.policy=compact"]:
            self.topics(f"--create --replica-assignment 0:1:2 --topic {topic}")
        self.write("first")

    def topics(self, options: str) -> str:
        return str(run(MILLRACE, "kafka-topics", *options.split(), "--bootstrap-server", self.follower.bootstrap))

    def write(self, value: str) -> None:
        self.ok("/topics/orders", records(value), broker=1)


@pytest.fixture
def brokers(tmp_path: Path) -> Iterator[Brokers]:
    with contextlib.closing(Cluster(tmp_path)) as cluster:
        yield Brokers(cluster)


def test_a_write_that_cannot_reach_a_dead_leader_goes_to_its_successor(brokers: Brokers) -> None:
    brokers.leader.kill()
    # This broker has no connection for writes yet, so the outcome is not in doubt.
    brokers.ok("/topics/orders", records("second"), broker=2)
    assert [record["offset"] for record in brokers.ok(f"{READ}?offset=0", method="GET", broker=2)] == [0, 1]


def test_a_read_that_has_waited_long_follows_the_leader(brokers: Brokers) -> None:
    with brokers.connect(2) as connection:
        brokers.send(connection, f"{READ}?offset=1&timeout=20000", method="GET")
        assert not select.select([connection.sock], [], [], LONGER_THAN_RETRIES_S)[0], reply_on(connection).json
        brokers.leader.kill()
        response = reply_on(connection)
    assert (response.status, response.json) == (200, [])


def test_a_replaced_leader_does_not_deny_an_acknowledged_offset(brokers: Brokers) -> None:
    os.kill(brokers.leader.process.pid, signal.SIGSTOP)
    until(lambda: brokers.call(f"{READ}?offset=0", method="GET", broker=1)[0] == 200)
    for value in ["second", "third"]:
        brokers.write(value)
    with brokers.connect(0) as connection:
        # The request waits in the socket, so that the broker gets it before it learns of its successor.
        brokers.send(connection, f"{READ}?offset=2", method="GET")
        os.kill(brokers.leader.process.pid, signal.SIGCONT)
        response = reply_on(connection)
    assert response.status == 200 and [record["offset"] for record in response.json] == [2], response.json
    assert brokers.call(f"{READ}?offset=4", method="GET", broker=0)[0] == 416


def test_registrations_during_a_crash_succeed_and_are_visible_on_the_other_broker(brokers: Brokers) -> None:
    def register(number: int) -> int:
        if number == 20:
            brokers.leader.kill()
        schema = {"type": "fixed", "name": "Bytes", "size": number}
        path, body = f"/subjects/s{number}/versions", {"schema": json.dumps(schema)}
        id_: int = brokers.ok(path, body, "application/json", broker=1 + number % 2)["id"]
        for route in [f"{path}/latest", f"/schemas/ids/{id_}"]:
            assert json.loads(brokers.ok(route, method="GET", broker=2 - number % 2)["schema"]) == schema
        return id_

    with ThreadPoolExecutor(4) as pool:
        assert len(set(pool.map(register, range(1, 61)))) == 60
