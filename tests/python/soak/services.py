"""The services of an application. Each is a process with one producer and one consumer, which follows lines on standard input:

    send NUMBER TOPIC KEY VALUE   prints `acknowledged NUMBER` or `failed NUMBER ERROR`. In Java, an empty value is a tombstone
    renew                         replaces the producer. The new one knows the current partitions
    start GROUP TOPIC             starts a consumer, which prints `processed PARTITION OFFSET KEY VALUE`
    stop                          closes the consumer, and prints `stopped`

An error that an application could not retry ends the process.
"""

import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from harness import java
from harness.paths import CACHE, TESTS, python_of
from harness.process import Process

CONFLUENT = [python_of("confluent-kafka"), "-m", "soak.programs.with_confluent"]
# The program of each service, and the topic that it consumes.
SERVICES = {
    "kafka-python": ([python_of("kafka-python-3"), "-m", "soak.programs.with_kafka_python"], "orders"),
    "librdkafka": ([*CONFLUENT, "default"], "orders"),
    "java": (java.command("ApplicationService", classpath=[CACHE / "java"]), "orders"),
    "franz-go": ([CACHE / "bin" / "matrix-go", "service"], "orders"),
    "pipeline": ([*CONFLUENT, "pipeline"], "orders"),
    "accounts": ([*CONFLUENT, "default"], "invoices"),
    "avro": ([python_of("schema-registry"), "-m", "soak.programs.with_avro"], "events"),
    "workers": ([*CONFLUENT, "queue"], "jobs"),
    "refunds": ([*CONFLUENT, "explicit"], "refunds"),
}
LIBRARIES = ["kafka-python", "librdkafka", "java", "franz-go"]
# The parts of tests/setup that the programs need.
NEEDS = ["kafka-python-3", "confluent-kafka", "schema-registry", "kafka-libs", "java", "go"]


class Service:
    """One process. Its output and its log are in `results`."""

    def __init__(self, name: str, environment: dict[str, str], results: Path) -> None:
        self.name = self.group = name
        self._argv, self.topic = SERVICES[name]
        self._environment, self._results = {**environment, "PYTHONUTF8": "1"}, results
        self.launch()

    def launch(self) -> None:
        output, log = self._results / f"{self.name}.out", self._results / f"{self.name}.log"
        with output.open("wb") as sink:
            self.process = Process(self._argv, log, self._environment, TESTS / "python", subprocess.PIPE, sink)
        self._output, self._unread, self.is_consuming = output.open("rb"), b"", False
        # A program that hangs must not block the test, which would then miss its deadline.
        self._writer = ThreadPoolExecutor(1)

    def tell(self, *words: object) -> None:
        self._writer.submit(self._write, " ".join(map(str, words)) + "\n")

    def _write(self, line: str) -> None:
        self.process.stdin.write(line.encode())
        self.process.stdin.flush()

    def new_lines(self) -> list[str]:
        assert self.process.exit_code() is None, f"{self.name} has exited with {self.process.exit_code()}:\n{self.process.log_tail()}"
        *lines, self._unread = (self._unread + self._output.read()).split(b"\n")
        return [line.decode() for line in lines]

    def close(self) -> None:
        self.process.kill()
        self._writer.shutdown(cancel_futures=True)
        self._output.close()
