"""Runs the loop in clients.md as it is written, until kafka-python has raised its connection error."""

import contextlib
import re
import socket
import socketserver
import threading
from collections.abc import Callable

import pytest

from harness.broker import Broker
from harness.paths import REPOSITORY, python_of, require
from harness.process import Process
from harness.waiting import until
from records.support import Commands

API_VERSIONS = (18).to_bytes(2, "big")


def read_frame(connection: socket.socket) -> bytes:
    size = connection.recv(4, socket.MSG_WAITALL)
    return size and size + connection.recv(int.from_bytes(size, "big"), socket.MSG_WAITALL)


class Relay(socketserver.ThreadingTCPServer):
    """The error needs two lost requests in a row, which a restart rarely causes. While `is_cutting`, all are lost."""

    daemon_threads = True

    def __init__(self, port: int) -> None:
        super().__init__(("127.0.0.1", 0), socketserver.BaseRequestHandler)
        self.port, self.is_cutting = port, False
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def finish_request(self, client: socket.socket, _: object) -> None:
        with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", self.port)) as broker:
            while (request := read_frame(client)) and (request[4:6] == API_VERSIONS or not self.is_cutting):
                broker.sendall(request)
                client.sendall(read_frame(broker))


@pytest.mark.long
def test_the_loop_in_the_manual_survives_lost_connections(new_broker: Callable[[str], Broker], request: pytest.FixtureRequest) -> None:
    require("kafka-python-3")
    broker = new_broker("consumer-loop")
    relay = Relay(broker.port)
    request.addfinalizer(relay.server_close)
    request.addfinalizer(relay.shutdown)
    address = f"127.0.0.1:{relay.server_address[1]}"
    broker.overrides["advertised.listeners"] = f"PLAINTEXT://{address}"
    commands = Commands(broker.start())
    commands.run("topics create orders")
    blocks = re.findall(r"(?ms)^```python\n(.*?)^```", (REPOSITORY / "broker/docs/clients.md").read_text())
    (program,) = [block.replace("localhost:9092", address) for block in blocks if "for record in consumer" in block]
    log = broker.directory / "consumer.log"
    consumer = Process([python_of("kafka-python-3"), "-c", program], log)
    request.addfinalizer(consumer.kill)

    def receives(numbers: range) -> None:
        commands.run("produce orders", "".join(f"{number}\n" for number in numbers))
        until(consumer.log_tail, lambda: {int(text) for text in re.findall(r"b'(\d+)'", log.read_text())}.issuperset(numbers), 120)

    receives(range(2000))
    relay.is_cutting = True
    until(consumer.log_tail, lambda: "lost a broker" in log.read_text(), 90)
    relay.is_cutting = False
    receives(range(2000, 4000))
