"""The clients of the matrix: how to start them, and which capabilities they lack."""

import dataclasses

from harness import java
from harness.paths import CACHE, TESTS, python_of

CODECS = ["none", "gzip", "snappy", "lz4", "zstd"]
# Capabilities that a client must report, unless it runs only some.
CORE = ["create-topic", *(f"produce:{codec}" for codec in CODECS), "idempotent", "group-rebalance", "broker-restart"]
CORE += ["commit-resume", "seek-by-timestamp", "transactions", "consumer-protocol", "share-group"]
CLASSIC_ONLY = frozenset({"consumer-protocol", "share-group"})


@dataclasses.dataclass(frozen=True)
class Client:
    """`needs` are parts of tests/setup, `cannot` are capabilities that the client lacks, `runs` those that its program reports."""

    name: str
    title: str
    command: tuple
    needs: tuple
    admin_calls: int
    cannot: frozenset = frozenset()
    env: dict = dataclasses.field(default_factory=dict)
    overrides: dict = dataclasses.field(default_factory=dict)
    runs: frozenset = frozenset(CORE)

    def argv(self):
        return [str(part) for part in self.command]


def python_client(name, title, script, admin_calls, environment=None, **known):
    environment = environment or name
    path = TESTS / "python" / "clients" / script
    return Client(name, title, (python_of(environment), path), (environment,), admin_calls, **known)


CLIENTS = [
    python_client(
        "kafka-python-2", "kafka-python", "kafka_python_client.py", 10, cannot=CLASSIC_ONLY | {"idempotent", "transactions"}
    ),
    python_client("kafka-python-3", "kafka-python", "kafka_python_client.py", 20, cannot=CLASSIC_ONLY),
    python_client("aiokafka", "aiokafka", "aiokafka_client.py", 10, cannot=CLASSIC_ONLY),
    python_client("confluent-kafka", "confluent-kafka", "confluent_client.py", 17),
    python_client("kcat", "kcat", "kcat_client.py", 2, environment="confluent-kafka", cannot=CLASSIC_ONLY),
    Client(
        "java",
        "Java (Apache Kafka)",
        tuple(java.command("MatrixClient", classpath=[CACHE / "java"])),
        ("kafka-libs", "java"),
        32,
    ),
    Client("kafkajs", "kafkajs", ("node", CACHE / "node" / "matrix.mjs"), ("node", "node-client"), 14, CLASSIC_ONLY),
    Client("sarama", "Sarama (Go)", (CACHE / "bin" / "matrix-go",), ("go",), 17, CLASSIC_ONLY),
    Client(
        "franz-go",
        "franz-go (Go)",
        (CACHE / "bin" / "matrix-go", "franz-go"),
        ("go",),
        0,
        runs=frozenset({"idempotent", "share-group"}),
    ),
]
