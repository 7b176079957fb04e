"""Clients of confluent-kafka: a transactional producer, and a member of a group with the consumer protocol.

    python3 /app/exactly_once.py produce TOPIC      commits a transaction with ten records, and aborts another one
    python3 /app/exactly_once.py consume TOPIC      reads as a member of the group TOPIC until SIGTERM
"""

import os
import signal
import sys

from confluent_kafka import Consumer, Producer

SERVERS = {"bootstrap.servers": os.environ["BOOTSTRAP_SERVERS"]}


def produce(topic: str) -> None:
    producer = Producer({**SERVERS, "transactional.id": topic})
    producer.init_transactions()
    for end in [producer.commit_transaction, producer.abort_transaction]:
        producer.begin_transaction()
        for number in range(10):
            producer.produce(topic, str(number), partition=number % 2)
        producer.flush()
        end()


def consume(topic: str) -> None:
    running = [True]
    signal.signal(signal.SIGTERM, lambda *_: running.clear())
    consumer = Consumer({**SERVERS, "group.id": topic, "group.protocol": "consumer", "auto.offset.reset": "earliest"})
    consumer.subscribe([topic])
    while running:
        if record := consumer.poll(0.5):
            print(record.error() or record.value())
    consumer.close()


{"produce": produce, "consume": consume}[sys.argv[1]](sys.argv[2])
