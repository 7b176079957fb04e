"""One broker process, with ports and a data directory of its own."""

from __future__ import annotations

import os
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from abc import ABC, abstractmethod
from collections.abc import Mapping
from contextlib import ExitStack, suppress
from importlib import metadata
from pathlib import Path
from typing import Self

Settings = Mapping[str, str | int | float | bool]
"""Settings of a broker with Kafka's names, such as `{"num.partitions": 3}`."""

TIMEOUT_SECONDS = 60.0
HOST = "127.0.0.1"


class BrokerError(RuntimeError):
    """A broker has not started or stopped. The message ends with its log."""


class Managed(ABC):
    """Runs during a `with` block. A start that fails leaves nothing behind."""

    def __enter__(self) -> Self:
        try:
            self.start()
        except BaseException:
            self.close()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    @abstractmethod
    def start(self) -> None: ...

    @abstractmethod
    def close(self) -> None: ...


class Broker(Managed):
    """A broker on this machine. `with Broker() as broker:` starts it, and deletes its data at the end."""

    def __init__(self, settings: Settings | None = None, *, node_id: int = 1) -> None:
        self.node_id = node_id
        self._resources = ExitStack()
        self._directory = Path(self._resources.enter_context(tempfile.TemporaryDirectory(prefix="millrace-")))
        self._process: subprocess.Popen[bytes] | None = None
        self._is_paused = False
        self._http_port = self.reserve_port()
        self.bootstrap_servers = f"{HOST}:{self.reserve_port()}"
        """The address for Kafka clients. It stays the same after a restart."""
        self.http_url = f"http://{HOST}:{self._http_port}"
        """The status page. The metrics are at `/metrics`."""
        api_address = f"{HOST}:{self.reserve_port()}"
        self.api_url = f"http://{api_address}"
        """The address for records and queues over HTTP, as `millrace.queues` and the backend for Django need it.

        It has the TLS settings and logins of the first listener.
        """
        self.settings = {
            "node.id": node_id,
            "listeners": f"PLAINTEXT://{self.bootstrap_servers}",
            "http.listen": f"{HOST}:{self._http_port}",
            "http.api.listen": api_address,
            "log.dirs": str(self._directory / "data"),
            # The data is temporary, so a write need not wait for the disk.
            "log.flush.interval.messages": 2**63 - 1,
            **(settings or {}),
        }
        """The settings for the next start."""

    def start(self, *, wait: bool = True) -> None:
        """Starts the broker with the data that it had. By default, returns when it serves clients."""
        if self._process is not None and self._process.poll() is None:
            raise BrokerError(f"broker {self.node_id} is running already")
        command = [executable(), "serve", "--stop-with-parent"]
        for key, value in {**self._api_listener(), **self.settings}.items():
            command += ["--override", f"{key}={str(value).lower() if isinstance(value, bool) else value}"]
        # The broker would take the application's variables, such as KAFKA_BOOTSTRAP_SERVERS, for its own settings.
        own = ("KAFKA_", "MILLRACE_PROPERTIES", "CLUSTER_ID")
        environment = {name: value for name, value in os.environ.items() if not name.startswith(own)}
        with (self._directory / "log").open("ab") as log:
            self._process = subprocess.Popen(
                command, env=environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )
        self._is_paused = False
        if wait:
            self.wait_until_ready()

    def wait_until_ready(self, timeout: float = TIMEOUT_SECONDS) -> None:
        """Waits until the broker serves clients, for at most `timeout` seconds."""
        process, deadline = self._running(), time.monotonic() + timeout
        while not self._is_ready():
            if process.poll() is not None:
                raise self._error(f"has exited with status {process.returncode}")
            if time.monotonic() > deadline:
                raise self._error(f"is not ready after {timeout:g} s")
            time.sleep(0.002)

    def stop(self) -> None:
        """Shuts the broker down cleanly. In a cluster, it first hands its partitions over."""
        process = self._running()
        process.terminate()
        process.send_signal(signal.SIGCONT)
        try:
            process.wait(TIMEOUT_SECONDS)
        except subprocess.TimeoutExpired:
            raise self._error(f"has not stopped after {TIMEOUT_SECONDS:g} s") from None

    def kill(self) -> None:
        """Ends the process at once, as a crash does."""
        if self._process is not None:
            self._process.kill()
            self._process.wait()

    def pause(self) -> None:
        """Freezes the process. Its connections stay open, and it does not respond."""
        pid = self._running().pid
        if not self._is_paused:
            os.kill(pid, signal.SIGSTOP)
            os.waitpid(pid, os.WUNTRACED)
            self._is_paused = True

    def resume(self) -> None:
        """Continues after `pause`."""
        self._running().send_signal(signal.SIGCONT)
        self._is_paused = False

    def log(self) -> str:
        """What the broker has logged in all its runs."""
        path = self._directory / "log"
        return path.read_text(errors="replace") if path.exists() else ""

    def close(self) -> None:
        """Kills the broker and deletes its data."""
        self.kill()
        self._resources.close()

    def reserve_port(self) -> int:
        """A free port for a listener of this broker."""
        holder = self._resources.enter_context(socket.socket())
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        holder.bind((HOST, 0))
        port: int = holder.getsockname()[1]
        # On Linux, the broker can listen beside this socket, which keeps parallel tests from getting the same port.
        if sys.platform != "linux":
            holder.close()
        return port

    def _api_listener(self) -> Settings:
        """A broker with several listeners for clients starts only if it is told which logins its HTTP API has."""
        controllers = str(self.settings.get("controller.listener.names", "CONTROLLER")).upper().replace(" ", "").split(",")
        names = [it.partition("://")[0].strip().upper() for it in str(self.settings.get("listeners", "")).split(",")]
        names = [name for name in names if name not in controllers]
        return {"http.api.listener.name": names[0]} if len(names) > 1 else {}

    def _running(self) -> subprocess.Popen[bytes]:
        if self._process is None:
            raise BrokerError(f"broker {self.node_id} has not been started")
        if self._process.poll() is not None:
            raise self._error(f"has exited with status {self._process.returncode}")
        return self._process

    def _is_ready(self) -> bool:
        # urllib takes longer to import than the broker takes to start, and it would use a proxy.
        with suppress(OSError), socket.create_connection((HOST, self._http_port), timeout=1) as connection:
            connection.sendall(b"GET /readyz HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")
            return connection.recv(1024).startswith(b"HTTP/1.1 200")
        return False

    def _error(self, problem: str) -> BrokerError:
        return BrokerError(f"broker {self.node_id} {problem}:\n{self.log()}")


def executable() -> str:
    """The path of the `millrace` that was installed with this package, or else of the one in PATH."""
    with suppress(metadata.PackageNotFoundError):
        for file in metadata.files("millrace") or []:
            if file.name == "millrace":
                return str(file.locate())
    if path := shutil.which("millrace"):
        return path
    raise BrokerError("the program millrace is neither installed with this package nor in PATH")
