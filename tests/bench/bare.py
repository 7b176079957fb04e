"""Runs tests/examples/bare_loop with the requests that the Java client has sent to a broker."""

import contextlib
import os
import platform
import re
import shutil
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import brokers
import compare
import load
import samples

PACKAGE = brokers.OUTPUT / "bare"
COMPILED = os.environ.get("MILLRACE_BARE_LOOP")
PROGRAM = COMPILED or PACKAGE / "target/release/bare_loop"
# A package of its own, because the example's package takes minutes to compile.
MANIFEST = f"""
package = {{ name = "bare_loop", edition = "2024" }}
bin = [{{ name = "bare_loop", path = "{compare.ROOT}/tests/examples/bare_loop/main.rs" }}]
dependencies = {{ aws-lc-rs = "1.20", snap = "1" }}
workspace = {{}}
"""
TOPICS = ["load", "wide", "stored"]
# Padding pays with large folios, which ext4 has since Linux 6.16.
BLOCK_BYTES = 2**17 if [*map(int, re.findall(r"\d+", platform.release())[:2])] >= [6, 16] else 1
# The numbers of threads that are tried for syncs. The best one depends on the disk and on the number of partitions.
SYNC_THREADS = [1, 6, 64]


def build() -> None:
    PACKAGE.mkdir(parents=True, exist_ok=True)
    (PACKAGE / "Cargo.toml").write_text(MANIFEST)
    # The broker's versions of the libraries.
    shutil.copy(compare.ROOT / "Cargo.lock", PACKAGE)
    subprocess.run(["cargo", "rustc", "--quiet", "--release", "--target-dir=target", "--", "-Cforce-frame-pointers"], cwd=PACKAGE, check=True)


class BareLoop(contextlib.ExitStack):
    """One process, or a leader that forwards each request to its followers."""

    def __init__(self, nodes: int, parent: Path) -> None:
        super().__init__()
        # With 0, the loop answers without a sync.
        self.sync_threads = 0
        if not COMPILED:
            build()
        self.directory = Path(self.enter_context(brokers.temporary_directory(parent)))
        self.pids: list[int] = []
        ports: list[str] = []
        for node in range(1, nodes + 1):
            command = ["taskset", "-c", compare.BROKER_CPU, PROGRAM, "serve", self.directory / str(node), str(BLOCK_BYTES)]
            command += ports if node == nodes else []
            process = self.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE, text=True))
            self.callback(process.kill)
            self.pids.append(process.pid)
            ports.append(process.stdout.readline().strip())
        self.port = ports[-1]

    @contextlib.contextmanager
    def connect(self, topic: str, partitions: int, **numbers: float) -> Iterator[Callable[[], float]]:
        """Yields a function that sends the requests, and returns the seconds that they took."""
        words = [f"{name}={round(value)}" for name, value in {"topic": TOPICS.index(topic), "partitions": partitions, **numbers}.items()]
        command = ["timeout", str(load.TIMEOUT_S), "taskset", "-c", compare.LOAD_CPU, PROGRAM, "send", f"port={self.port}", *words]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as sender:

            def answer() -> str:
                if line := sender.stdout.readline():
                    return line
                raise SystemExit("the bare loop has failed")

            def send() -> float:
                print(file=sender.stdin, flush=True)
                return float(answer())

            answer()
            yield send

    def set_samples(self, blocks: list[bytes]) -> None:
        """The leader decompresses these blocks in place of the bytes that it receives."""
        directory = self.directory / "samples"
        shutil.rmtree(directory, ignore_errors=True)
        directory.mkdir()
        for number, block in enumerate(blocks):
            (directory / str(number)).write_bytes(block)

    def fill(self, topic: str, size: int) -> None:
        with self.connect(topic, load.PARTITIONS, producers=1, requests=size // 2**14, batches=size // 2**14, batch_bytes=2**14) as send:
            send()

    @contextlib.contextmanager
    def replay(self, job: load.Job, partitions: int, seen: load.Window) -> Iterator[Callable[[], load.Window]]:
        """Sends as many requests, batches and bytes as in the window `seen`, in the same time and over as many connections."""
        numbers = {"microseconds": seen["seconds"] * 1e6, "tls": job.is_tls, "codec": samples.CODECS.index(job.codec)}
        numbers["sync_threads"] = self.sync_threads
        if job.produce:
            batches = max(seen["sent_bytes"] / seen["batch_bytes"], seen["requests"])
            # The headers of requests are not written, so the number of batches is rounded down for requests with one batch.
            batches = seen["requests"] if batches < 1.1 * seen["requests"] else batches
            numbers |= {"producers": job.producers * len(self.pids), "requests": seen["requests"], "batches": batches}
            numbers["batch_bytes"] = seen["sent_bytes"] / batches
        if job.consume:
            numbers |= {"consumers": job.groups, "fetches": seen["fetches"], "fetch_bytes": seen["received_bytes"] / seen["fetches"]}
        with self.connect(job.topic, partitions, **numbers) as send:
            yield lambda: {"seconds": send(), "records": seen["records"]}
