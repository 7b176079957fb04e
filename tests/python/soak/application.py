"""An application on three brokers: its services, its traffic and its ledger, and the commands of its administrator."""

import contextlib
import json
import shlex
import shutil
import subprocess
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Any

from harness.cluster import Cluster
from harness.credentials import metric
from harness.paths import MILLRACE, require
from harness.ports import free_port
from harness.waiting import until

from .application_ledger import ApplicationLedger
from .services import LIBRARIES, NEEDS, Service
from .verdicts import VerdictWatch

DEADLINE_S = 180
TRAFFIC_INTERVAL_S = 0.5
OFFSETS_RETENTION_S = 60
# The services that write to each topic.
PRODUCERS = {"orders": LIBRARIES, "prices": ["java"], "events": ["avro"], "jobs": ["librdkafka"], "refunds": ["librdkafka"]}
SETTINGS = {
    # Otherwise a client would create a deleted topic again before it is restored.
    "auto.create.topics.enable": "false",
    # The other settings let days of rolling, retention, compaction and expiry happen in minutes.
    "log.segment.bytes": 1 << 20,
    "log.retention.check.interval.ms": 1000,
    "log.cleaner.backoff.ms": 1000,
    "offsets.retention.minutes": OFFSETS_RETENTION_S // 60,
    "offsets.retention.check.interval.ms": 1000,
}


class Application:
    """The ledger is updated, and all processes and verdicts are watched, whenever the test waits. All logs go to `results`."""

    def __init__(self, directory: Path, results: Path) -> None:
        require(*NEEDS)
        shutil.rmtree(results, ignore_errors=True)
        results.mkdir(parents=True)
        self.cluster, self.ledger, self.backup = Cluster(directory), ApplicationLedger(), directory / "backup"
        self.backup.mkdir()
        self.api_ports = [free_port() for _ in self.cluster.brokers]
        for node, broker in enumerate(self.cluster.brokers):
            broker.log = results / f"broker-{node}.log"
            broker.overrides |= {**SETTINGS, "object.storage.url": f"file://{self.backup}", "http.api.listen": f"127.0.0.1:{self.api_ports[node]}"}
        self.services: dict[str, Service] = {}
        # The topics that get records all the time.
        self.busy_topics: list[str] = []
        self.last_processed_at: dict[str, float] = {}
        self.verdicts = VerdictWatch(self.cluster)
        self._started_at: dict[str, float] = {}
        # What each service had to process in the previous round of verdicts.
        self._backlogs: dict[str, set[int]] = {}
        self._results, self._sending, self._closed = results, threading.RLock(), threading.Event()
        threading.Thread(target=self._send_traffic, daemon=True).start()

    def launch(self, services: Iterable[str]) -> None:
        self.cluster.start()
        registry = ",".join(f"http://127.0.0.1:{port}" for port in self.api_ports)
        for name in services:
            self.services[name] = Service(name, {"MATRIX_BOOTSTRAP": self.cluster.bootstrap, "REGISTRY_URLS": registry}, self._results)

    def close(self) -> None:
        with self._sending:
            self.busy_topics = []
            self._closed.set()
        self.verdicts.close()
        for service in self.services.values():
            service.close()
        self.cluster.close()

    def attempt(self, line: str) -> subprocess.CompletedProcess[str]:
        """Runs a command of `millrace` that may fail."""
        argv = [MILLRACE, *shlex.split(line), "--bootstrap-server", self.cluster.bootstrap]
        return subprocess.run(argv, capture_output=True, encoding="utf-8", timeout=2 * DEADLINE_S, check=False)

    def command(self, line: str) -> str:
        done = self.attempt(line)
        assert done.returncode == 0, f"millrace {line}: {done.stdout[-2000:]}{done.stderr}"
        return done.stdout

    def json(self, line: str) -> Any:
        return json.loads(self.command(f"{line} --output json"))

    def metric(self, name: str, **labels: str) -> float:
        return sum(metric(broker, name, **labels) for broker in self.cluster.brokers)

    def partitions(self, topic: str) -> list[dict[str, Any]]:
        return self.json(f"topics describe {topic}")[0]["partitions"]

    def groups(self, *services: str) -> dict[str, dict[str, Any]]:
        """What `groups describe` shows, by service. Waits while a group does not exist or has no coordinator."""
        line = "groups describe --output json " + " ".join(self.services[name].group for name in services)
        described = self.wait(f"`{line}` succeeds", lambda: (done := self.attempt(line)).returncode == 0 and done.stdout)
        return dict(zip(services, json.loads(described), strict=True))

    def wait(self, what: str | Callable[[], str], condition: Callable[[], Any]) -> Any:
        return until(what, lambda: self.observe() or condition(), DEADLINE_S, 0.2)

    def wait_until_healthy(self) -> None:
        self.command(f"cluster health --wait {DEADLINE_S}s")

    def observe(self) -> None:
        for process in (broker.process for broker in self.cluster.brokers if broker.process):
            assert process.exit_code() is None, f"a broker has exited; {process.log} ends with:\n{process.log_tail()}"
        for service in self.services.values():
            for line in service.new_lines():
                match line.split(" "):
                    case ["acknowledged", number]:
                        self.ledger.acknowledge(int(number))
                    case ["processed", partition, offset, key, value]:
                        self.ledger.process(service.name, (service.topic, int(partition), int(offset)), key, value)
                        self.last_processed_at[service.name] = time.monotonic()
                    case ["stopped"]:
                        service.is_consuming = False
                    case _:
                        raise AssertionError(f"{service.name}: {line[:500]}")
        self.verdicts.poll(self._health_since)

    def _health_since(self, since: float) -> dict[str, bool]:
        """By group: whether its consumer has run since the previous call, and has processed all that was acknowledged then."""
        running = [name for name, started_at in self._started_at.items() if started_at < since]
        healthy = {name for name in running if name in self._backlogs and not self.ledger.unprocessed(name, self._backlogs[name])}
        self._backlogs = {name: self.backlog(name) for name in self.services}
        # An open transaction of the pipeline rightly blocks the reader of its invoices.
        if "pipeline" not in healthy:
            healthy.discard("accounts")
        return {service.group: name in healthy for name, service in self.services.items()}

    def write(self, topic: str, count: int = 200, size: int = 100, producers: Iterable[str] = ()) -> set[int]:
        """Sends records, and returns their numbers when they are acknowledged."""
        names = list(producers) or PRODUCERS[topic]
        numbers = {self._send(names[index % len(names)], topic, size) for index in range(count)}
        self.wait(f"the records for {topic} are acknowledged", lambda: numbers <= self.ledger.acknowledged[topic])
        return numbers

    def _send(self, producer: str, topic: str, size: int) -> int:
        with self._sending:
            number = self.ledger.new_record(topic, size)
            self.services[producer].tell("send", number, *self.ledger.records[number])
        return number

    def _send_traffic(self) -> None:
        while not self._closed.wait(TRAFFIC_INTERVAL_S):
            with self._sending:
                for topic in self.busy_topics:
                    for producer in PRODUCERS[topic]:
                        self._send(producer, topic, 100)

    @contextlib.contextmanager
    def without_traffic(self) -> Iterator[None]:
        with self._sending:
            topics, self.busy_topics = self.busy_topics, []
        self.wait("all records are acknowledged", lambda: not self.ledger.unanswered)
        yield
        self.busy_topics = topics

    def renew_producers(self, topic: str) -> None:
        """By default, a running client needs up to five minutes to notice added partitions."""
        for name in PRODUCERS.get(topic, []):
            self.services[name].tell("renew")

    def start(self, *services: str) -> None:
        for service in (self.services[name] for name in services):
            service.tell("start", service.group, service.topic)
            service.is_consuming = True
            self._started_at[service.name] = time.monotonic()

    def stop(self, *services: str) -> None:
        for name in services:
            self.services[name].tell("stop")
            self._started_at.pop(name, None)
        for name in services:
            self.wait(f"{name} has stopped", lambda name=name: not self.services[name].is_consuming)

    def consumers_of(self, topic: str) -> list[str]:
        return [name for name, service in self.services.items() if service.topic == topic]

    def backlog(self, service: str) -> set[int]:
        """The acknowledged records that a service still has to process."""
        return self.ledger.unprocessed(service, self.ledger.acknowledged[self.services[service].topic])

    def wait_until_processed(self, numbers: set[int], *services: str) -> None:
        def missing() -> dict[str, int]:
            return {name: len(left) for name in services if (left := self.ledger.unprocessed(name, numbers))}

        self.wait(lambda: f"the services have processed their remaining records: {missing()}", lambda: not missing())
