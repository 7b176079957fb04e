"""A command gives no wrong result if a broker is down, or if its topic changes meanwhile."""

import contextlib
import json
import socket
import socketserver
import threading
from collections.abc import Callable
from pathlib import Path
from urllib.request import urlopen

import pytest

from durability.test_consumer_loop import read_frame
from harness.broker import Broker, brokers_in_metadata
from harness.cluster import Cluster
from harness.waiting import until

from .support import Commands, avro_record

pytestmark = pytest.mark.long

FETCH = (1).to_bytes(2, "big")


def test_filters_and_resets_fail_without_the_leaders_that_they_need(tmp_path: Path, request: pytest.FixtureRequest) -> None:
    cluster = Cluster(tmp_path)
    request.addfinalizer(cluster.close)
    for broker in cluster.brokers:
        broker.overrides["schema.registry.mode"] = "write"
    cluster.start()
    first, second, _ = cluster.brokers
    commands = Commands(first)
    create = "kafka-topics --create --config min.insync.replicas=1"
    commands.run(f"{create} --topic _schemas --replica-assignment 2 --config cleanup.policy=compact")
    commands.run(f"{create} --topic rows --replica-assignment 0,2")
    commands.register("rows-value", avro_record(id="long"))
    commands.run("produce rows --partition 0 --schema rows-value", '{"id": 7}')
    commands.run("groups reset readers --topic rows --to earliest --yes")
    assert len(commands.lines("consume rows:0 --field id=7")) == 1
    # After a restart, no broker has the schema in its memory.
    for broker in reversed(cluster.brokers):
        broker.stop()
    first.launch()
    second.launch()
    until("two brokers are ready", lambda: brokers_in_metadata(first.port) == brokers_in_metadata(second.port) == 2, 120)
    assert len(commands.lines("consume rows:0 --to latest")) == 1

    lines = ["consume rows:0", "topics save rows:0 rows.jsonl --ignore-schemas"]
    for process in [commands.start(f"{line} --field id=7") for line in lines]:
        assert process.wait(150) == 1
        assert "cannot get a schema" in process.log_tail()
    assert not (commands.directory / "rows.jsonl").exists()
    with urlopen(f"http://localhost:{first.http_port}/api/search?topics=rows&partition=0&field=id%3D7", timeout=90) as response:
        [problem] = json.load(response)["problems"]
    assert "registry is not available" in problem["reason"]

    for line in [
        "groups reset readers --to latest --yes",
        "consume rows --from 1h --count 1",
        "kafka-consumer-groups --group readers --topic rows --reset-offsets --to-latest --execute",
        "kafka-consumer-groups --group readers --topic rows --reset-offsets --shift-by 1 --execute",
    ]:
        # Kafka's tool exits with 0 if a reset is refused.
        assert "no leader has reported the offsets of rows-1" in commands.error(line, status=0 if line.startswith("kafka-") else 1)
    [change] = json.loads(commands.out("groups reset readers --topic rows:0 --to latest --yes -o json"))
    assert (change["from"], change["to"]) == (0, 1)


class FetchGate(socketserver.ThreadingTCPServer):
    """Forwards requests to a broker. The third connection that fetches waits for `opened`."""

    daemon_threads = True

    def __init__(self, port: int) -> None:
        super().__init__(("127.0.0.1", 0), socketserver.BaseRequestHandler)
        self.port, self.opened = port, threading.Event()
        self.readers: dict[socket.socket, int] = {}
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def finish_request(self, client: socket.socket, _: object) -> None:
        with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", self.port)) as broker:
            while frame := read_frame(client):
                if frame[4:6] == FETCH and self.readers.setdefault(client, len(self.readers)) == 2:
                    self.opened.wait(150)
                broker.sendall(frame)
                client.sendall(read_frame(broker))


def test_trim_deletes_nothing_if_compaction_changes_its_count(new_broker: Callable[..., Broker], request: pytest.FixtureRequest) -> None:
    broker = new_broker("counted", **{"log.cleaner.backoff.ms": 100})
    gate = FetchGate(broker.port)
    for finalizer in (broker.close, gate.server_close, gate.shutdown):
        request.addfinalizer(finalizer)
    broker.overrides["advertised.listeners"] = f"PLAINTEXT://127.0.0.1:{gate.server_address[1]}"
    commands = Commands(broker.start())
    commands.run("topics create counted --partitions 1 --config segment.bytes=1048576")
    commands.run("produce counted --key kept", "oldest\n")
    commands.client("single-transactions", "counted", *["commit"] * 12)
    # It reads ten offsets, then the earlier ones, and then those again to find the tenth record.
    trim = commands.start("topics trim counted --before -10 --yes")
    request.addfinalizer(trim.kill)
    until(trim.log_tail, lambda: len(gate.readers) == 3, 90)
    commands.run("produce counted --key filler", f"{0:600000}\n" * 2)
    commands.run("config set topic counted cleanup.policy=compact,delete --yes")
    until("the records are compacted", lambda: len(commands.lines("consume counted --key commit")) == 1, 90)
    gate.opened.set()
    assert trim.wait(90) == 1
    assert "was compacted while its records were counted" in trim.log_tail()
    assert commands.out("consume counted --key kept") == "oldest\n"
