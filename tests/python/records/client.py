"""Writes and reads records with confluent-kafka, so that the commands are not checked against themselves."""

import hashlib
import json
import os
import random
import sys

from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition

SETTINGS = {"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"]}


def orders(topic, count, start_ms):
    """Orders of 1 KB in three partitions, one for each second, and then unusual records in partition 0."""
    producer, noise = Producer({**SETTINGS, "enable.idempotence": True}), random.Random(1)
    for number in range(int(count)):
        value = {"id": number, "customer": {"id": number % 1000}, "padding": noise.randbytes(500).hex()}
        headers = [("trace", "first"), ("trace", f"t{number}")]
        time_ms = int(start_ms) + number * 1000
        producer.produce(topic, json.dumps(value), f"k{number}", partition=number % 3, timestamp=time_ms, headers=headers)
    for key, value, headers in [
        (None, None, []),
        (b"", b"", [("empty", b""), ("null", None)]),
        (b"\xff\x00", b"\x00\x01\xfe", [("raw", b"\xff\xfe"), ("raw", b"\x00"), ("größe", b"1")]),
        (b"null", b"null", []),
        (b"lines", "Zeit\u00fcberschreitung\r\n\u2028\x1b[31m\ufeff<img src=x>".encode(), []),
        (b"large", noise.randbytes(990_000), []),
    ]:
        producer.produce(topic, value, key, partition=0, timestamp=int(start_ms) - 1000, headers=headers)
    assert producer.flush(60) == 0


def transactions(topic, *steps):
    """Each step is `commit`, `abort` or `open`, and has 1,500 records of 1 KB with the step as their key."""
    producer = Producer({**SETTINGS, "transactional.id": topic, "transaction.timeout.ms": 900_000})
    producer.init_transactions()
    for step in steps:
        producer.begin_transaction()
        for number in range(1500):
            producer.produce(topic, f"{number:1000}", step, partition=0)
        assert producer.flush(60) == 0
        {"commit": producer.commit_transaction, "abort": producer.abort_transaction, "open": lambda: None}[step]()


def single_transactions(topic: str, *steps: str) -> None:
    """Each step is `commit` or `abort`, and has one record with the number of the step as its value."""
    producer = Producer({**SETTINGS, "transactional.id": topic})
    producer.list_topics(topic, 30)
    producer.init_transactions()
    for number, step in enumerate(steps):
        producer.begin_transaction()
        producer.produce(topic, str(number), step, partition=0)
        assert producer.flush(60) == 0
        {"commit": producer.commit_transaction, "abort": producer.abort_transaction}[step]()


def commit(group: str, topic: str, offset: str) -> None:
    Consumer({**SETTINGS, "group.id": group}).commit(offsets=[TopicPartition(topic, 0, int(offset))], asynchronous=False)


def read(topic):
    """Prints the committed records of each partition: offset, timestamp, key, hash of the value, and headers."""
    consumer = Consumer({**SETTINGS, "group.id": "unused", "enable.auto.commit": False, "enable.partition.eof": True, "fetch.wait.max.ms": 10})
    partitions = [[] for _ in consumer.list_topics(topic, 30).topics[topic].partitions]
    consumer.assign([TopicPartition(topic, index, -2) for index in range(len(partitions))])
    ended = set()
    while len(ended) < len(partitions):
        record = consumer.poll()
        if record.error():
            assert record.error().code() == KafkaError._PARTITION_EOF, record.error()
            ended.add(record.partition())
            continue
        value = None if record.value() is None else hashlib.sha256(record.value()).hexdigest()
        fields = [record.offset(), record.timestamp(), repr(record.key()), value, repr(record.headers())]
        partitions[record.partition()].append(fields)
    print(json.dumps(partitions))


if __name__ == "__main__":
    {"orders": orders, "transactions": transactions, "single-transactions": single_transactions, "commit": commit, "read": read}[sys.argv[1]](*sys.argv[2:])
