"""The services of a shop, with confluent-kafka. Each prints its part of the ledger as lines of JSON, and stops cleanly at SIGTERM."""

import io
import itertools
import json
import os
import random
import signal
import struct
import sys
import threading
import time
from concurrent.futures import Future
from functools import partial

import fastavro
from confluent_kafka import (
    Consumer,
    KafkaError,
    KafkaException,
    Message,
    Producer,
    TopicPartition,
)

from soak.programs.librdkafka import (
    log,
    retrying,
    tolerate,
    tolerate_failed_transaction,
)

CONNECTION = {"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"]}
PARTITIONS = 3
RECORDS_PER_S = 300
HANG_S = 30
stopping = threading.Event()


def report(message: Message, text: str | None) -> None:
    print(json.dumps([message.topic(), message.partition(), message.offset(), message.key().decode(), text]), flush=True)


def shop(run: str, schema_id: str, schema: str) -> None:
    """Writes orders, prices with tombstones, and events in Avro. Each record must be acknowledged."""
    producer = Producer({**CONNECTION, "enable.idempotence": True, "compression.type": "lz4", "linger.ms": 50})
    parsed, noise = fastavro.parse_schema(json.loads(schema)), random.Random(run)

    def acknowledged(text: str | None, error: KafkaError | None, message: Message) -> None:
        assert error is None, error
        report(message, text)

    def send(topic: str, key: int, text: str | None, value: str | bytes | None) -> None:
        headers = [("größe", noise.randbytes(200))]
        producer.produce(topic, value, str(key), partition=key % PARTITIONS, headers=headers, on_delivery=partial(acknowledged, text))

    started = time.monotonic()
    for number in itertools.count():
        if stopping.is_set():
            break
        text = f"{run} № {number}"
        send("orders", number, text, text)

        # Some keys are never written again, so that compaction leaves gaps in and between batches.
        price = None if number % 11 == 0 else text
        send("prices", number if number % 47 == 0 else noise.randrange(60), price, price)

        event = io.BytesIO()
        fastavro.schemaless_writer(event, parsed, {"text": text})
        send("events", number, text, struct.pack(">bi", 0, int(schema_id)) + event.getvalue())

        producer.poll(0)
        time.sleep(max(started + number / RECORDS_PER_S - time.monotonic(), 0))
    assert producer.flush(60) == 0


def poll(consumer: Consumer, timeout_s: float) -> Message | None:
    message = consumer.poll(timeout_s)
    if message is None or not message.error():
        return message
    assert message.error().code() != KafkaError._AUTO_OFFSET_RESET, message.error()
    tolerate(message.error())
    return None


def reader(group: str, topic: str, reset: str, registry: str = "") -> None:
    decode = bytes.decode
    if registry:
        from confluent_kafka.schema_registry import SchemaRegistryClient
        from confluent_kafka.schema_registry.avro import AvroDeserializer

        deserializer = AvroDeserializer(SchemaRegistryClient({"url": registry}))

        def decode(value: bytes) -> str:
            return deserializer(value, None)["text"]

    consumer = Consumer({**CONNECTION, "group.id": group, "auto.offset.reset": reset})
    consumer.subscribe([topic])
    while not stopping.is_set():
        if (message := poll(consumer, 0.2)) is not None:
            report(message, message.value() and decode(message.value()))

    # As transactions.md advises: `close` would commit past a fetched marker and the unread records before it, also with Kafka.
    consumer.pause(consumer.assignment())
    consumer.close()


def send_offsets(producer: Producer, positions: list[TopicPartition], consumer: Consumer) -> None:
    """Raises TimeoutError if librdkafka waits for a killed coordinator forever: https://github.com/confluentinc/librdkafka/issues/5511."""
    sent: Future[None] = Future()

    def send() -> None:
        try:
            sent.set_result(retrying(partial(producer.send_offsets_to_transaction, positions, consumer.consumer_group_metadata())))
        except KafkaException as exception:
            sent.set_exception(exception)

    threading.Thread(target=send, daemon=True).start()
    sent.result(HANG_S)


def start_billing_producer() -> Producer:
    producer = Producer({**CONNECTION, "transactional.id": "billing", "compression.type": "zstd"})
    retrying(producer.init_transactions)
    return producer


def billing(reset: str) -> None:
    """Writes exactly one invoice for each order. Each third transaction is aborted after its records and offsets are stored."""
    producer = start_billing_producer()
    attempts = itertools.count()
    orders: list[Message] = []

    def write(consumer: Consumer, prefix: bytes) -> None:
        producer.begin_transaction()
        for order in orders:
            producer.produce("invoices", prefix + order.value(), order.key(), partition=order.partition())
        ends = {order.partition(): order.offset() + 1 for order in orders}
        positions = [TopicPartition("orders", partition, end) for partition, end in ends.items()]
        send_offsets(producer, positions, consumer)
        producer.flush()

    # After a failed transaction, a new consumer continues at the committed offsets.
    while not stopping.is_set():
        consumer = Consumer({**CONNECTION, "group.id": "billing", "enable.auto.commit": False, "auto.offset.reset": reset})
        consumer.subscribe(["orders"], on_revoke=lambda *_: orders.clear())
        try:
            while not stopping.wait(0.2):
                orders.clear()
                while len(orders) < 5000 and (order := poll(consumer, 0)) is not None:
                    orders.append(order)
                if not orders:
                    continue
                if next(attempts) % 3 == 0:
                    write(consumer, b"aborted ")
                    retrying(producer.abort_transaction)
                write(consumer, b"")
                retrying(producer.commit_transaction)
        except KafkaException as exception:
            tolerate_failed_transaction(exception)
            retrying(producer.abort_transaction)
        except TimeoutError:
            log("send_offsets_to_transaction hangs, so a new producer aborts its transaction")
            producer = start_billing_producer()
        consumer.close()


def drafts() -> None:
    """Nearly always has an open transaction among those of `billing`, and aborts each one."""
    producer = Producer({**CONNECTION, "transactional.id": "drafts"})
    retrying(producer.init_transactions)
    while not stopping.is_set():
        producer.begin_transaction()
        try:
            for partition in range(PARTITIONS):
                producer.produce("invoices", "aborted draft", "draft", partition=partition)
            producer.flush()
        except KafkaException as exception:
            tolerate_failed_transaction(exception)
        time.sleep(1)
        retrying(producer.abort_transaction)


if __name__ == "__main__":
    # `set` would wait for the lock that an interrupted `wait` can hold.
    signal.signal(signal.SIGTERM, lambda *_: threading.Thread(target=stopping.set).start())
    {"shop": shop, "reader": reader, "billing": billing, "drafts": drafts}[sys.argv[1]](*sys.argv[2:])
