"""Producers and consumers of records with keys. `write` uses kafka-python if the environment lacks confluent-kafka."""

import importlib.util
import os
import signal
import sys
import time

BOOTSTRAP = os.environ["KAFKA_BOOTSTRAP_SERVERS"]


def write(topic, count, *settings):
    """Writes the numbers below `count` to 100 keys of several lengths."""
    records = [(f"kü{'y' * (number % 5)}-{number % 100}".encode(), str(number).encode()) for number in range(int(count))]
    if importlib.util.find_spec("confluent_kafka"):
        from confluent_kafka import Producer

        producer = Producer({"bootstrap.servers": BOOTSTRAP, **dict(setting.split("=") for setting in settings)})
        for key, value in records:
            producer.produce(topic, value, key)
        assert producer.flush(60) == 0
    else:
        from kafka import KafkaProducer

        producer = KafkaProducer(bootstrap_servers=BOOTSTRAP)
        for sent in [producer.send(topic, value, key) for key, value in records]:
            sent.get(60)


def relay(topic):
    """Writes each line `KEY VALUE` of the input, and prints a line when it is acknowledged."""
    from confluent_kafka import Producer

    producer = Producer({"bootstrap.servers": BOOTSTRAP})
    for line in sys.stdin:
        key, value = line.split()
        producer.produce(topic, value, key, on_delivery=lambda error, _: print(error or "ok", flush=True))
        producer.flush(60)


def transact(topic: str) -> None:
    """Commits one record with a key, and waits for its marker."""
    from confluent_kafka import Producer

    producer = Producer({"bootstrap.servers": BOOTSTRAP, "transactional.id": topic})
    producer.init_transactions()
    producer.begin_transaction()
    producer.produce(topic, "value", "key")
    producer.commit_transaction()
    # The next producer with this id starts only after the markers are written.
    Producer({"bootstrap.servers": BOOTSTRAP, "transactional.id": topic}).init_transactions()


def consume(consumer, path, pause_s):
    """Appends a line `KEY VALUE` to a file for each processed record, until SIGTERM."""
    signals = []
    signal.signal(signal.SIGTERM, lambda *received: signals.append(received))
    with open(path, "ab", buffering=0) as processed:
        while not signals:
            if (record := consumer.poll(0.1)) and not record.error():
                time.sleep(float(pause_s))
                processed.write((record.key() or b"-") + b" " + record.value() + b"\n")
                consumer.store_offsets(record)
    consumer.close()


def new_consumer(group, settings):
    from confluent_kafka import Consumer

    common = {"bootstrap.servers": BOOTSTRAP, "group.id": group, "enable.auto.offset.store": False}
    return Consumer({**common, **dict(setting.split("=") for setting in settings)})


def subscribe(group, topic, path, pause_s, *settings):
    consumer = new_consumer(group, settings)
    consumer.subscribe([topic])
    consume(consumer, path, pause_s)


def assign(group, topic, path, *settings):
    from confluent_kafka import TopicPartition

    consumer = new_consumer(group, settings)
    consumer.assign([TopicPartition(topic, 0)])
    consume(consumer, path, 0)


if __name__ == "__main__":
    {"write": write, "relay": relay, "transact": transact, "subscribe": subscribe, "assign": assign}[sys.argv[1]](*sys.argv[2:])
