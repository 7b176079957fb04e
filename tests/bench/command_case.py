"""What a case of commands.py is, the broker that it gets, and the timing of a process."""

import asyncio
import contextlib
import os
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

import brokers
import compare

ROUND_TRIP_MS = 5
PYTHON = compare.paths.python_of("confluent-kafka")

# Does the work once, and returns its figure in milliseconds.
Run = Callable[[], float]


@dataclass(frozen=True)
class Took:
    wall_ms: float
    cpu_ms: float
    output: str


def timed(*command: object, stdin: Path | None = None, keeps_output: bool = True, status: int = 0) -> Took:
    """Runs a process on the CPU of the load. It must end with `status`."""
    words = ["taskset", "-c", compare.LOAD_CPU, *map(str, command)]
    with (stdin or Path(os.devnull)).open("rb") as source, tempfile.TemporaryFile("w+") as output, tempfile.TemporaryFile("w+") as errors:
        started = time.monotonic()
        process = subprocess.Popen(words, stdin=source, stdout=output if keeps_output else subprocess.DEVNULL, stderr=errors)
        _, result, usage = os.wait4(process.pid, 0)
        wall_s = time.monotonic() - started
        process.returncode = os.waitstatus_to_exitcode(result)

        output.seek(0)
        errors.seek(0)
        if process.returncode != status:
            raise SystemExit(f"{' '.join(words[3:7])} ended with status {process.returncode}: {errors.read()[-500:]}")
        return Took(wall_s * 1000, (usage.ru_utime + usage.ru_stime) * 1000, output.read())


class Delay(asyncio.Protocol):
    """One side of a proxied connection. It passes bytes on after half a round trip, and holds any number of them meanwhile."""

    def __init__(self, other: asyncio.Transport | None = None) -> None:
        self.other = other

    def data_received(self, data: bytes) -> None:
        asyncio.get_running_loop().call_later(ROUND_TRIP_MS / 2000, self.other.write, data)

    def connection_lost(self, _error: Exception | None) -> None:
        if self.other:
            asyncio.get_running_loop().call_later(ROUND_TRIP_MS / 2000, self.other.close)


@contextlib.contextmanager
def delaying_proxy(port: int, target_port: int) -> Iterator[None]:
    """Unlike the network of distant.py, it needs no root, and does not delay the handshake of TCP."""
    loop = asyncio.new_event_loop()

    class Client(Delay):
        def connection_made(self, transport: asyncio.Transport) -> None:
            transport.pause_reading()
            self.connecting = loop.create_task(self.connect(transport))

        async def connect(self, transport: asyncio.Transport) -> None:
            self.other, _ = await loop.create_connection(lambda: Delay(transport), "127.0.0.1", target_port)
            transport.resume_reading()

    server = loop.run_until_complete(loop.create_server(Client, "127.0.0.1", port))
    thread = threading.Thread(target=loop.run_forever, daemon=True)
    thread.start()
    try:
        yield
    finally:
        loop.call_soon_threadsafe(loop.stop)
        thread.join()
        server.close()
        loop.close()


class Broker(brokers.Cluster):
    """One broker of `program`. Clients reach it directly at `bootstrap`, and with a delay at `distant`."""

    def __init__(self, program: Path, settings: Sequence[str] = ()) -> None:
        self.program, self.proxy_port, self.target_port = program, compare.free_port(), compare.free_port()
        self.api_port = compare.free_port()
        self.distant = f"127.0.0.1:{self.proxy_port}"
        super().__init__(program, 1, settings)
        self.enter_context(delaying_proxy(self.proxy_port, self.target_port))

    def common_settings(self, protocol: str | None) -> list[str]:
        broker = self.brokers[1]
        return [
            *super().common_settings(protocol),
            f"http.api.listen=127.0.0.1:{self.api_port}",
            "http.api.listener.name=PLAINTEXT",
            "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,DISTANT:PLAINTEXT,CONTROLLER:PLAINTEXT",
            f"listeners=PLAINTEXT://{broker.bootstrap},DISTANT://127.0.0.1:{self.target_port},CONTROLLER://127.0.0.1:{broker.controller_port}",
            f"advertised.listeners=PLAINTEXT://{broker.bootstrap},DISTANT://{self.distant}",
        ]

    def millrace(self, *arguments: object, stdin: Path | None = None, keeps_output: bool = True) -> Took:
        """Runs a command without the delay."""
        return timed(self.program, *arguments, "-b", self.bootstrap, stdin=stdin, keeps_output=keeps_output)


@dataclass(frozen=True)
class Case:
    """A row of the table. `prepare` fills a new broker, and returns the runs of the command and of its peer."""

    title: str
    peer: str
    # The highest ratio of the two figures that is good enough, if there is one.
    target: float | None
    prepare: Callable[[Broker], tuple[Run, Run]]
    settings: Sequence[str] = ()
    needs_operator: bool = False
