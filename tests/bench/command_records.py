"""The cases of commands.py with many records. Their figures are CPU time."""

import functools
import itertools
import json
from collections.abc import Sequence
from pathlib import Path

import compare
from command_case import PYTHON, Broker, Case, Run, Took, timed

RECORDS, JSON_RECORDS, CHECKED_RECORDS = 300_000, 100_000, 30_000
PARTITIONS, KEYED_PARTITIONS, READ_PARTITIONS = 6, 2_000, 4_000
LOOP = "a Python loop"
# Prints the number of records.
PRODUCE = """
import json, sys
from confluent_kafka import Producer
producer, count = Producer({"bootstrap.servers": sys.argv[1], "queue.buffering.max.messages": 0}), 0
for line in sys.stdin:
    record = json.loads(line)
    if "value" in record:
        headers = [(header["key"], header["value"]) for header in record["headers"]]
        producer.produce(sys.argv[2], record["value"], record["key"], record.get("partition", -1), timestamp=record.get("timestamp_ms", 0), headers=headers)
        count += 1
sys.exit(producer.flush(60) or print(count))
"""
# Prints the number of records.
REPARTITION = """
import sys
from confluent_kafka import Consumer, Producer
settings, count = {"bootstrap.servers": sys.argv[1]}, 0
consumer = Consumer({**settings, "group.id": sys.argv[2], "auto.offset.reset": "earliest"})
producer = Producer({**settings, "queue.buffering.max.messages": 0})
consumer.subscribe(["orders"])
while count < int(sys.argv[3]):
    for record in consumer.consume(1000, 1):
        producer.produce(sys.argv[2], record.value(), record.key(), timestamp=record.timestamp()[1], headers=record.headers())
        count += 1
sys.exit(producer.flush(60) or print(count))
"""
PATTERNS = {
    "id": ("^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$", "123e4567-e89b-12d3-a456-426614174000"),
    "email": (r"^[\w.+-]+@[\w-]+(\.[\w-]+)+$", "alexandra.meier+orders@mail.example.com"),
    "note": ("^[^<>]*$", "Leave the parcel at the door, or with the neighbours on the second floor. " * 3),
}
# Prints its milliseconds without the start of Python.
MATCH = """
import json, re, sys, time
patterns, started = {name: re.compile(text) for name, text in json.loads(sys.argv[1]).items()}, time.process_time()
for line in sys.stdin:
    record = json.loads(line)
    for name, pattern in patterns.items():
        assert pattern.search(record[name])
print((time.process_time() - started) * 1000)
"""


def order(number: int) -> str:
    return json.dumps({"id": number, "user": f"user-{number % 9973}", "status": "paid", "amount": number % 977 * 1.25, "note": "leave it at the door"})


def write(broker: Broker, lines: Sequence[str]) -> Path:
    path = broker.directory / "input"
    path.write_text("".join(f"{line}\n" for line in lines))
    return path


def keyed_lines(broker: Broker) -> Path:
    return write(broker, [f"key-{number}|{order(number)}" for number in range(RECORDS)])


def json_lines(broker: Broker) -> Path:
    headers = [{"key": "source", "value": "shop"}]
    return write(broker, [json.dumps({"key": f"key-{number}", "value": order(number), "headers": headers}) for number in range(JSON_RECORDS)])


def create(broker: Broker, partitions: int) -> None:
    compare.create(broker.brokers[1], "orders", partitions)


def kcat(broker: Broker, *words: str, stdin: Path | None = None) -> Took:
    return timed("kcat", "-b", broker.bootstrap, "-t", "orders", "-q", *words, stdin=stdin)


def expect(took: Took, found: int, count: int) -> float:
    """A command that has left records out is not fast."""
    if found != count:
        raise SystemExit(f"{found} instead of {count} records")
    return took.cpu_ms


def written(broker: Broker, count: int, *words: object, stdin: Path | None = None) -> float:
    took = broker.millrace(*words, "-o", "json", stdin=stdin)
    return expect(took, json.loads(took.output)["records"], count)


def printed(took: Took) -> float:
    return expect(took, took.output.count("\n"), RECORDS)


def loop(broker: Broker, path: Path) -> float:
    took = timed(PYTHON, "-c", PRODUCE, broker.bootstrap, "orders", stdin=path)
    return expect(took, int(took.output), JSON_RECORDS)


def broker_ms(broker: Broker, run: Run) -> tuple[float, float]:
    """The broker's CPU time during a run, and the run's figure."""
    before = broker.brokers[1].cpu_us()
    own = run()
    return (broker.brokers[1].cpu_us() - before) / 1000, own


def produce(broker: Broker) -> tuple[Run, Run]:
    create(broker, PARTITIONS)
    path = write(broker, [order(number) for number in range(RECORDS)])
    return lambda: written(broker, RECORDS, "produce", "orders", stdin=path), lambda: kcat(broker, "-P", stdin=path).cpu_ms


def produce_keyed(broker: Broker) -> tuple[Run, Run]:
    create(broker, KEYED_PARTITIONS)
    path = keyed_lines(broker)
    # The first record of a partition opens its files.
    kcat(broker, "-P", "-K", "|", stdin=path)
    return (
        lambda: sum(broker_ms(broker, lambda: written(broker, RECORDS, "produce", "orders", "-K", "|", stdin=path))),
        lambda: sum(broker_ms(broker, lambda: kcat(broker, "-P", "-K", "|", stdin=path).cpu_ms)),
    )


def produce_json(broker: Broker) -> tuple[Run, Run]:
    create(broker, PARTITIONS)
    path = json_lines(broker)
    return lambda: written(broker, JSON_RECORDS, "produce", "orders", "--format", "json", stdin=path), lambda: loop(broker, path)


def load(broker: Broker) -> tuple[Run, Run]:
    create(broker, PARTITIONS)
    loop(broker, json_lines(broker))
    path, topics = (broker.directory / "saved", (f"loaded-{number}" for number in itertools.count()))
    broker.millrace("topics", "save", "orders", path)

    def run() -> float:
        # The checkpoints stay out of the user's home.
        command = ["env", f"XDG_STATE_HOME={broker.directory}", broker.program, "topics", "load", next(topics), path]
        took = timed(*command, "-o", "json", "-b", broker.bootstrap)
        return expect(took, json.loads(took.output)["records"], JSON_RECORDS)

    return run, lambda: loop(broker, path)


def fill(broker: Broker, partitions: int) -> None:
    create(broker, partitions)
    kcat(broker, "-P", "-K", "|", stdin=keyed_lines(broker))


def repartition(broker: Broker) -> tuple[Run, Run]:
    fill(broker, PARTITIONS)
    numbers = itertools.count()

    def target() -> str:
        compare.create(broker.brokers[1], name := f"wide-{next(numbers)}", 4 * PARTITIONS)
        return name

    def in_python() -> float:
        took = timed(PYTHON, "-c", REPARTITION, broker.bootstrap, target(), RECORDS)
        return expect(took, int(took.output), RECORDS)

    options = ["--repartition", "--partitioner", "crc32", "--state-dir", broker.directory]
    return lambda: written(broker, RECORDS, "topics", "copy", "orders", target(), *options), in_python


def delete_key(broker: Broker) -> tuple[Run, Run]:
    fill(broker, PARTITIONS)
    path = write(broker, ["key-7|"])
    return (
        lambda: written(broker, 1, "produce", "orders", "-K", "|", "--tombstones", stdin=path),
        lambda: printed(kcat(broker, "-C", "-c", str(RECORDS), "-f", "%p %k\\n")),
    )


def read(broker: Broker, *words: object) -> float:
    return printed(broker.millrace("consume", "orders", "--from-beginning", *words))


def consume(ours: Sequence[str], theirs: Sequence[str], broker: Broker) -> tuple[Run, Run]:
    fill(broker, PARTITIONS)
    return lambda: read(broker, "-n", RECORDS, *ours), lambda: printed(kcat(broker, "-C", "-c", str(RECORDS), *theirs))


def until_end(broker: Broker) -> tuple[Run, Run]:
    fill(broker, READ_PARTITIONS)
    return lambda: read(broker, "--until-end"), lambda: read(broker, "--count", RECORDS)


def validate(broker: Broker) -> tuple[Run, Run]:
    patterns = {name: pattern for name, (pattern, _) in PATTERNS.items()}
    schema = broker.directory / "order.json"
    schema.write_text(json.dumps({"type": "object", "properties": {name: {"pattern": pattern} for name, pattern in patterns.items()}}))
    broker.millrace("schemas", "register", "orders-value", schema)
    broker.millrace("topics", "create", "orders", "--config", "value.schema.validation=json")
    path = write(broker, [json.dumps({name: text for name, (_, text) in PATTERNS.items()})] * CHECKED_RECORDS)
    return (
        lambda: broker_ms(broker, lambda: kcat(broker, "-P", stdin=path).cpu_ms)[0],
        lambda: float(timed(PYTHON, "-c", MATCH, json.dumps(patterns), stdin=path).output),
    )


TEMPLATE = ["-f", "%p %o %k %s\\n"]
CASES = {
    "produce": Case(f"`produce` of {RECORDS:,} lines, CPU time", "kcat", 1, produce),
    "keyed": Case(f"`produce -K` to {KEYED_PARTITIONS:,} partitions, CPU time with the broker's", "kcat", 1.5, produce_keyed),
    "produce-json": Case(f"`produce --format json` of {JSON_RECORDS:,} records, CPU time", LOOP, 0.6, produce_json),
    "load": Case(f"`topics load` of {JSON_RECORDS:,} records, CPU time", LOOP, 1, load),
    "repartition": Case(f"`topics copy --repartition` of {RECORDS:,} records, CPU time", LOOP, 1, repartition),
    "tombstone": Case(f"`produce --tombstones` finds a key in {RECORDS:,} records, CPU time", "kcat lists the keys", 1, delete_key),
    "template": Case(f"`consume -f` of {RECORDS:,} records, CPU time", "kcat", 1, functools.partial(consume, TEMPLATE, TEMPLATE)),
    "consume-json": Case(f"`consume -o json` of {RECORDS:,} records, CPU time", "kcat", 0.8, functools.partial(consume, ["-o", "json"], ["-J"])),
    "until-end": Case(f"`consume --until-end` of {READ_PARTITIONS:,} partitions, CPU time", "`--count`", 1.5, until_end),
    "patterns": Case(f"the broker checks three patterns in {CHECKED_RECORDS:,} records, CPU time", "Python's `json` and `re`", 0.7, validate),
}
