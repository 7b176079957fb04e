"""Three brokers in separate processes, which can be stopped or cut off one by one."""

import contextlib
import os
import select
import socket
import socketserver
import threading
from collections.abc import Callable
from pathlib import Path

from .broker import READY_DEADLINE_S, MillraceBroker, brokers_in_metadata
from .ports import free_port
from .waiting import until

BROKERS = 3


class Cluster:
    """Brokers with the node ids 0 to 2, which are all voters. Topics have three replicas."""

    def __init__(self, directory: Path) -> None:
        self.cut_off: int | None = None
        ports = [free_port() for _ in range(BROKERS)]
        self._relays = [Relay(port, lambda client, node=node: self._link(node, client)) for node, port in enumerate(ports)]
        voters = ",".join(f"{node}@127.0.0.1:{relay.port}" for node, relay in enumerate(self._relays))
        self.brokers = [MillraceBroker(directory / f"broker-{node}") for node in range(BROKERS)]
        for node, broker in enumerate(self.brokers):
            broker.overrides = {
                "node.id": node,
                "controller.quorum.voters": voters,
                "controller.listener.names": "BROKERS",
                "inter.broker.listener.name": "BROKERS",
                "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,BROKERS:PLAINTEXT",
                "listeners": f"PLAINTEXT://{broker.bootstrap},BROKERS://127.0.0.1:{ports[node]}",
                "advertised.listeners": f"PLAINTEXT://{broker.bootstrap},BROKERS://127.0.0.1:{self._relays[node].port}",
                "default.replication.factor": BROKERS,
                "offsets.topic.replication.factor": BROKERS,
                "min.insync.replicas": 2,
            }
        self.bootstrap = ",".join(broker.bootstrap for broker in self.brokers)

    def start(self) -> None:
        """Starts the brokers that do not run, and waits until each one lists all."""
        for broker in self.brokers:
            if broker.process is None:
                broker.launch()
        until(
            lambda: "all brokers are ready\n" + "\n".join(broker.process.log_tail(10) for broker in self.brokers),
            lambda: all(brokers_in_metadata(broker.port) == BROKERS for broker in self.brokers),
            2 * READY_DEADLINE_S,
            0.2,
        )

    def targets(self, namespace: str, name: str) -> dict[str, dict[str, str]]:
        """The brokers' addresses for Prometheus, with the only labels that the dashboard needs."""
        labels = {"namespace": namespace, "app_kubernetes_io_instance": name}
        return {f"127.0.0.1:{one.http_port}": {**labels, "pod": f"{name}-broker-{node}"} for node, one in enumerate(self.brokers)}

    def close(self) -> None:
        for broker in self.brokers:
            broker.close()
        for relay in self._relays:
            relay.shutdown()
            relay.server_close()

    def _link(self, node: int, client_port: int) -> Callable[[], bool]:
        """Whether a connection to `node` is between the broker `cut_off` and another one. Finding its client is slow, so it
        happens once; otherwise the links between the other brokers would time out, too."""
        sockets = sockets_at(client_port)
        processes = enumerate(broker.process for broker in self.brokers)
        client = next((other for other, process in processes if process and has_one_of(process.pid, sockets)), None)
        return lambda: self.cut_off is not None and (node == self.cut_off) != (client == self.cut_off)


class Relay(socketserver.ThreadingTCPServer):
    """Forwards connections to `target_port`. While `link(client_port)()` is true, the connection stays open but loses all data,
    as in a network partition. A closed one would tell the brokers that the other process has ended."""

    daemon_threads = True
    allow_reuse_address = True
    request_queue_size = 128

    def __init__(self, target_port: int, link: Callable[[int], Callable[[], bool]]) -> None:
        self.port, self.target_port, self.link = free_port(), target_port, link
        super().__init__(("127.0.0.1", self.port), socketserver.BaseRequestHandler)
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def finish_request(self, request: object, client_address: object) -> None:
        assert isinstance(request, socket.socket)
        with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", self.target_port)) as target:
            is_cut_now = self.link(request.getpeername()[1])
            other_end, has_lost_data = {request: target, target: request}, False
            for end in other_end:
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while True:
                readable, _, _ = select.select(list(other_end), [], [], 1)
                is_cut = is_cut_now()
                if has_lost_data and not is_cut:
                    return
                for end in readable:
                    if not (data := end.recv(1 << 16)):
                        return
                    has_lost_data = is_cut
                    if not is_cut:
                        other_end[end].sendall(data)


def sockets_at(port: int) -> set[str]:
    """The open TCP sockets with this local port, as /proc names them."""
    # The table can skip a row while other connections close.
    for _ in range(3):
        rows = (line.split() for line in Path("/proc/net/tcp").read_text().splitlines() if f":{port:04X} " in line)
        if sockets := {f"socket:[{row[9]}]" for row in rows if row[1].endswith(f":{port:04X}") and row[9] != "0"}:
            break
    return sockets


def has_one_of(pid: int, sockets: set[str]) -> bool:
    for descriptor in Path(f"/proc/{pid}/fd").glob("*"):
        with contextlib.suppress(FileNotFoundError):
            if os.readlink(descriptor) in sockets:
                return True
    return False
