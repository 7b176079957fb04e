"""A background process that forwards ports of 127.0.0.1 to pods.

`kubectl port-forward` alone exits when its pod is deleted, and on the local node it listens in another network namespace. So
this process holds the ports, and starts kubectl whenever a connection needs it."""

from __future__ import annotations

import contextlib
import fcntl
import json
import os
import re
import signal
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Iterable
from pathlib import Path

from clusters import Cluster, Failure, environment

HOST = "127.0.0.1"
# For each port. Further connections wait in the listen queue.
CONNECTIONS_MAX = 64
TIMEOUT_S = 30
# Has the id and the ports of the process, which locks the file while it runs.
RECORD = "forwarder.json"


def running(state: Path) -> tuple[int, list[int]] | None:
    """The id and the ports of the process, if it runs."""
    with contextlib.suppress(FileNotFoundError), open(state / RECORD) as file:
        try:
            fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            record = json.load(file)
            return record["pid"], record["ports"]
    return None


def listen(port: int) -> socket.socket:
    try:
        return socket.create_server((HOST, port))
    except OSError as error:
        reason = os.strerror(error.errno or 0)
        raise Failure(f"cannot listen on {HOST}:{port}: {reason}; set DEMO_PORT to the first of ten free ports") from None


def check_ports(state: Path, ports: list[int]) -> None:
    """Fails if another program uses one of the ports."""
    _, own = running(state) or (0, [])
    for port in ports:
        if port not in own:
            listen(port).close()


def stop(state: Path) -> None:
    if process := running(state):
        # The group includes kubectl.
        os.killpg(process[0], signal.SIGKILL)
    deadline = time.monotonic() + TIMEOUT_S
    while process := running(state):
        if time.monotonic() > deadline:
            raise Failure(f"process {process[0]} does not stop")
        time.sleep(0.1)


def start(cluster: Cluster, ports: dict[int, tuple[str, int]]) -> None:
    """Replaces the process. `ports` has the resource and its port for each port of this machine."""
    stop(cluster.state)
    # The process inherits the sockets, which stay in this network namespace, and the lock.
    with open(cluster.state / RECORD, "w") as record, open(cluster.state / "forwarder.log", "w") as log:
        fcntl.flock(record, fcntl.LOCK_EX)
        listeners = [(listen(port), target) for port, target in ports.items()]
        tunnels = {
            listener.fileno(): [*cluster.kubectl_command(), "port-forward", f"--address={HOST}", resource, f":{port}"]
            for listener, (resource, port) in listeners
        }
        process = subprocess.Popen(
            [*cluster.prefix(), sys.executable, __file__, json.dumps(tunnels)],
            stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=environment(),
            pass_fds=[record.fileno(), *tunnels], start_new_session=True,
        )  # fmt: skip
        json.dump({"pid": process.pid, "ports": list(ports)}, record)


class Tunnel:
    """A `kubectl port-forward` that starts on demand."""

    def __init__(self, command: list[str]) -> None:
        self.command = command
        self.lock = threading.Lock()
        self.process: subprocess.Popen[str] | None = None
        self.port = 0

    def connect(self) -> socket.socket:
        with self.lock:
            if self.process is None or self.process.poll() is not None:
                self.start()
            return socket.create_connection((HOST, self.port))

    def start(self) -> None:
        self.process = process = subprocess.Popen(self.command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        lines: Iterable[str] = process.stdout or []
        line = ""
        for line in lines:
            if found := re.match(r"Forwarding from [\d.]+:(\d+)", line):
                self.port = int(found[1])
                # kubectl prints a line for each connection, and would block on a full pipe.
                threading.Thread(target=lambda: all(lines), daemon=True).start()
                return
        process.wait()
        raise OSError(line.strip())


def copy(source: socket.socket, sink: socket.socket) -> None:
    """Reads to the end even if the sink fails, because a reset connection can end kubectl with all its connections."""
    with contextlib.suppress(OSError):
        while data := source.recv(1 << 16):
            with contextlib.suppress(OSError):
                sink.sendall(data)
    with contextlib.suppress(OSError):
        sink.shutdown(socket.SHUT_WR)


def serve(listener: socket.socket, tunnel: Tunnel) -> None:
    slots = threading.Semaphore(CONNECTIONS_MAX)
    reported = ""

    def relay(client: socket.socket) -> None:
        nonlocal reported
        try:
            with client, tunnel.connect() as pod:
                for end in [client, pod]:
                    end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                responses = threading.Thread(target=copy, args=(pod, client))
                responses.start()
                copy(client, pod)
                responses.join()
        except OSError as error:
            if str(error) != reported:
                reported = str(error)
                print(f"port {listener.getsockname()[1]}: {error}", flush=True)
        finally:
            slots.release()

    while slots.acquire():
        try:
            threading.Thread(target=relay, args=(listener.accept()[0],)).start()
        except OSError:
            # The client has gone, or there are too many open files.
            slots.release()
            time.sleep(0.1)


def main() -> None:
    tunnels = json.loads(sys.argv[1]).items()
    servers = [threading.Thread(target=serve, args=(socket.socket(fileno=int(fd)), Tunnel(command))) for fd, command in tunnels]
    for server in servers:
        server.start()
    # Python starts no threads after the main thread has ended.
    for server in servers:
        server.join()


if __name__ == "__main__":
    main()
