"""Runs windows of load from the Java client against a broker, measures them, and warms the broker."""

import dataclasses
import json
import select
import subprocess
import time
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Protocol

import brokers
import compare
import processes
from report import progress

PARTITIONS = 6
# Longer than the delivery timeout of Kafka's producer.
TIMEOUT_S = 150
# A reserve in the topic that consumers read.
FETCHED_AHEAD_RECORDS = 30_000

# The figures of one window. The client adds its counters and latencies.
Window = dict[str, float]


@dataclasses.dataclass(frozen=True)
class Job:
    """One window of load. The defaults are the baseline, with the default settings of Kafka's clients."""

    topic: str = "load"
    # Records that all producers send together, and their bytes. Values above 1 MiB are zeros.
    produce: int = 0
    size: int = 1024
    # Random keys make all partitions busy at once. Without keys, a producer fills one after the other.
    is_keyed: bool = False
    producers: int = 1
    # Records per second, or as fast as possible.
    rate: int = 0
    # The only partition to write to, or the choice of the default partitioner.
    partition: int = -1
    # Records that each group reads: from the beginning, or at the tail.
    consume: int = 0
    groups: int = 0
    read_topic: str = "stored"
    tail: bool = False
    # With a rate, the group reads its records again and again until the producer has finished.
    read_rate: int = 0
    settings: dict[str, str] = dataclasses.field(default_factory=dict)
    is_tls: bool = False

    @property
    def codec(self) -> str:
        return self.settings.get("compression.type", "none")

    def scaled(self, factor: float) -> Job:
        return dataclasses.replace(self, produce=round(self.produce * factor), consume=round(self.consume * factor))


class Server(Protocol):
    """A cluster, or the bare loop."""

    directory: Path

    @property
    def pids(self) -> list[int]: ...


def build(source: Path, output: Path, command: list[str]) -> None:
    """Compiles a program of the benchmarks if its source has changed."""
    if not output.exists() or output.stat().st_mtime < source.stat().st_mtime:
        output.parent.mkdir(parents=True, exist_ok=True)
        subprocess.run([*command, str(source)], check=True)


def java(name: str) -> list[str]:
    """Compiles a client in tests/java, and returns the command that runs it."""
    classes, libraries = brokers.OUTPUT / "classes", f"{compare.LIBS}/*"
    build(compare.ROOT / f"tests/java/{name}.java", classes / f"{name}.class", ["javac", "-proc:none", "-d", str(classes), "-cp", libraries])
    flags = ["-Xmx1G", "-Xms1G", "-XX:+UseSerialGC", "-XX:+AlwaysPreTouch", "--enable-native-access=ALL-UNNAMED"]
    return [compare.jdk()[1], *flags, "-cp", f"{classes}:{libraries}", name]


class Client:
    """tests/java/LoadClient.java, on the load's CPU."""

    def __init__(self) -> None:
        command = ["taskset", "-c", compare.LOAD_CPU, *java("LoadClient")]
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def ask(self, line: str, seconds: float = TIMEOUT_S) -> Window:
        print(line, file=self.process.stdin, flush=True)
        if not select.select([self.process.stdout], [], [], seconds)[0]:
            raise SystemExit(f"the Java client has not finished after {seconds:.0f} s")
        answer = self.process.stdout.readline()
        if not answer:
            raise SystemExit("the Java client has failed")
        return json.loads(answer)

    def run(self, cluster: brokers.Cluster, job: Job) -> Window:
        fields = dataclasses.asdict(job)
        fields["connection"] = cluster.connection(fields.pop("is_tls"))
        before = processes.cpu_s([self.process.pid])
        window = self.ask(json.dumps(fields), TIMEOUT_S + (job.produce / job.rate if job.rate else 0))
        window["client_busy"] = min((processes.cpu_s([self.process.pid]) - before) / window["seconds"], 1)
        window["records"] = job.produce or window["consumed"]
        return window

    def disconnect(self) -> None:
        self.ask("close")

    def close(self) -> None:
        self.process.kill()
        self.process.wait()

    def store(self, cluster: brokers.Cluster, records: int) -> None:
        """Creates and fills the topic `stored`, which has no retention."""
        cluster.create("stored", PARTITIONS)
        for partition in range(PARTITIONS):
            self.run(cluster, Job(topic="stored", produce=(records + FETCHED_AHEAD_RECORDS) // PARTITIONS, partition=partition))
        processes.sync(cluster.directory, "stored")

    def stagger(self, cluster: brokers.Cluster, scale: float = 1, topic: str = "load", segment_bytes: int = brokers.SEGMENT_BYTES) -> None:
        """Writes a different amount to each partition of a topic, so that they roll one after the other."""
        for partition in range(1, PARTITIONS):
            self.run(cluster, Job(topic=topic, produce=segment_bytes // 1024 * partition // PARTITIONS, partition=partition).scaled(scale))


def measure(server: Server, others: Iterable[Server], run: Callable[[], Window], cpus: Iterable[str] = (compare.BROKER_CPU,), is_paced: bool = False) -> Window:
    """Runs one window. The server has its CPU to itself, and pays for its work until it and the disk are idle again."""
    idle = [pid for other in others if other is not server for pid in other.pids]
    processes.move(idle, [compare.IDLE_CPU])
    processes.move(server.pids, cpus)
    # The host takes the freed pages back after two seconds, and can stop the disk for 200 ms meanwhile. That would be the p99 of syncs.
    if not is_paced:
        processes.touch_memory(2**29)
    compilers = processes.compiler_threads(server.pids)
    start, idle_s, read_bytes = time.monotonic(), processes.cpu_s(idle), processes.disk_read_bytes(server.pids)
    own_s, compiler_s = processes.cpu_s(server.pids), processes.threads_cpu_s(compilers)
    window = run()
    window["broker_busy"] = min((processes.cpu_s(server.pids) - own_s) / window["seconds"], 1)
    window["others_busy"] = (processes.cpu_s(idle) - idle_s) / (time.monotonic() - start)
    processes.settle(server.pids, brokers.RETENTION_DELAY_S)
    own_s, compiler_s = processes.cpu_s(server.pids) - own_s, processes.threads_cpu_s(compilers) - compiler_s
    # A JVM that has run for days no longer compiles.
    window["cpu_us"] = (own_s - compiler_s) / window["records"] * 1e6
    window["compiler_share"] = compiler_s / own_s
    window["disk_read_bytes"] = processes.disk_read_bytes(server.pids) - read_bytes
    return window


def describe(window: Window) -> str:
    text = f"{window['cpu_us']:.2f} us, {window['records'] / window['seconds']:,.0f} records/s, broker {window['broker_busy']:.0%} busy"
    text += f", client {window['client_busy']:.0%}" if "client_busy" in window else ""
    text += f", compilers {window['compiler_share']:.0%}" if window["compiler_share"] else ""
    text += f", {window['retries']:.0f} retries" if window.get("retries") else ""
    return text + (", p50 {p50_ms:.1f} ms, p99 {p99_ms:.1f} ms, p99.9 {p999_ms:.1f} ms".format(**window) if "p50_ms" in window else "")


def is_steady(costs: list[float]) -> bool:
    """Whether the last three windows agree within 10 %, or no longer fall."""
    return len(costs) >= 3 and (max(costs[-3:]) <= 1.1 * min(costs[-3:]) or costs[-1] >= costs[-3])


def warm(name: str, window: Callable[[], float], at_least: int, seconds: float) -> bool:
    """Repeats `window`, which returns a cost, until the costs are steady. Returns false if the time is over before."""
    costs: list[float] = []
    deadline = time.monotonic() + seconds
    while not costs or time.monotonic() < deadline:
        costs.append(window())
        if len(costs) >= at_least and is_steady(costs):
            return True
    progress(f"{name} is not steady after {len(costs)} windows")
    return False
