"""The broker under test: Millrace, or Apache Kafka as the reference."""

import shutil
import socket
import struct
import subprocess
import tempfile
from pathlib import Path

from . import java
from .paths import CACHE, MILLRACE
from .ports import free_port
from .process import Process
from .waiting import until

READY_DEADLINE_S = 60.0


class Broker:
    """Common behaviour of both brokers. `data` is the log directory."""

    brokers = 1
    clean_exit_codes = (0,)
    stop_deadline_s = 30.0

    def __init__(self, directory: Path, overrides=None):
        self.environment = {}
        self.directory = directory
        self.data = directory / "data"
        self.log = directory / "broker.log"
        self.overrides = dict(overrides or {})
        self.port = free_port()
        self.bootstrap = f"127.0.0.1:{self.port}"
        self.process = None
        directory.mkdir(parents=True, exist_ok=True)

    def argv(self):
        raise NotImplementedError

    def spawn(self, argv) -> Process:
        return Process(argv, self.log, env=self.environment, cwd=self.directory)

    def launch(self):
        """Starts the process without waiting for it."""
        assert self.process is None, "already started"
        self.process = self.spawn(self.argv())
        return self

    def start(self):
        """Starts the process and waits until a Metadata response lists the broker."""
        process = self.launch().process

        def answers():
            assert process.exit_code() is None, f"exited with {process.exit_code()}:\n{process.log_tail()}"
            return brokers_in_metadata(self.port) >= self.brokers

        until(lambda: f"{self.bootstrap} is ready\n{process.log_tail()}", answers, READY_DEADLINE_S)
        return self

    def stop(self):
        """Sends SIGTERM and checks the exit code."""
        code = self.process.terminate(self.stop_deadline_s)
        process, self.process = self.process, None
        assert code in self.clean_exit_codes, f"stopped with {code}:\n{process.log_tail()}"

    def restart(self):
        self.stop()
        self.start()

    def kill(self):
        """Sends SIGKILL."""
        process, self.process = self.process, None
        process.kill()

    def close(self):
        """Kills the broker if it is still running."""
        if self.process is not None:
            self.kill()


class MillraceBroker(Broker):
    program = MILLRACE

    def __init__(self, directory, overrides=None):
        super().__init__(directory, overrides)
        self.http_port = free_port()

    def argv(self):
        settings = {
            "log.dirs": self.data,
            "listeners": f"PLAINTEXT://127.0.0.1:{self.port}",
            "http.listen": f"127.0.0.1:{self.http_port}",
            **self.overrides,
        }
        argv = [self.program, "serve"]
        for key, value in settings.items():
            argv += ["--override", f"{key}={value}"]
        return argv


class MillraceCluster(Broker):
    """The three brokers of `millrace dev`. Topics have three replicas."""

    brokers = 3

    def __init__(self, directory, overrides=None):
        super().__init__(directory, overrides)
        # Each broker has a port for clients and one for the other brokers.
        self.port = free_port(2 * self.brokers)
        self.bootstrap = f"127.0.0.1:{self.port}"
        self.http_port = free_port(self.brokers)
        self.api_port = free_port(self.brokers)

    def argv(self):
        argv = [MILLRACE, "dev", "--port", self.port, "--http-port", self.http_port, "--data-dir", self.data]
        argv += ["--api-port", self.api_port]
        for key, value in self.overrides.items():
            argv += ["--override", f"{key}={value}"]
        return argv


class KafkaBroker(Broker):
    # A JVM returns 143 after SIGTERM.
    clean_exit_codes = (0, 143)

    def __init__(self, directory, overrides=None):
        super().__init__(directory, overrides)
        self.controller_port = free_port()

    def required_properties(self):
        return {
            "process.roles": "broker,controller",
            "node.id": 1,
            "controller.quorum.voters": f"1@127.0.0.1:{self.controller_port}",
            "controller.listener.names": "CONTROLLER",
            "listeners": f"PLAINTEXT://127.0.0.1:{self.port},CONTROLLER://127.0.0.1:{self.controller_port}",
            "log.dirs": self.data,
        }

    def properties(self):
        return {
            **self.required_properties(),
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT",
            "advertised.listeners": f"PLAINTEXT://127.0.0.1:{self.port}",
            "offsets.topic.num.partitions": 5,
            "offsets.topic.replication.factor": 1,
            "transaction.state.log.num.partitions": 5,
            "transaction.state.log.replication.factor": 1,
            "transaction.state.log.min.isr": 1,
            "share.coordinator.state.topic.num.partitions": 5,
            "share.coordinator.state.topic.replication.factor": 1,
            "share.coordinator.state.topic.min.isr": 1,
            # As in Kafka's default server.properties.
            "group.initial.rebalance.delay.ms": 0,
            **self.overrides,
        }

    def write_properties(self) -> Path:
        file = self.directory / "server.properties"
        file.write_text("".join(f"{key}={value}\n" for key, value in self.properties().items()))
        return file

    def java(self, main_class, *arguments):
        return java.command(main_class, *arguments, heap="512m")

    def format(self):
        """Formats the data directory for this node. Otherwise it is copied from node 1 of the tests' Kafka version."""
        argv = self.java("kafka.tools.StorageTool", "format", "-t", "MillraceTestsOracle00w", "-c", self.write_properties())
        done = subprocess.run(argv, capture_output=True, text=True, timeout=60, check=False)
        assert done.returncode == 0, done.stdout + done.stderr

    def argv(self):
        if not self.data.exists():
            shutil.copytree(_formatted_storage(), self.data)
        return self.java("kafka.Kafka", self.write_properties())


def _formatted_storage() -> Path:
    """A formatted data directory to copy. Formatting needs a JVM, so it is done only once."""
    ready = CACHE / "kafka-formatted"
    if not ready.exists():
        CACHE.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=CACHE) as scratch:
            template = KafkaBroker(Path(scratch))
            template.format()
            try:
                template.data.rename(ready)
            except OSError:
                # Another worker was faster.
                assert ready.exists()
    return ready


def brokers_in_metadata(port: int) -> int:
    """The number of brokers in a Metadata response; 0 without a response."""
    request = struct.pack(">hhih", 3, 1, 7, -1) + struct.pack(">i", 0)
    try:
        with socket.create_connection(("127.0.0.1", port), timeout=2) as connection:
            connection.sendall(struct.pack(">i", len(request)) + request)
            head = b""
            while len(head) < 12:
                piece = connection.recv(12 - len(head))
                if not piece:
                    return 0
                head += piece
    except OSError:
        return 0
    _size, correlation, brokers = struct.unpack(">iii", head)
    assert correlation == 7, f"wrong correlation id {correlation}"
    return brokers


KINDS = {"millrace": MillraceBroker, "kafka": KafkaBroker}
