"""Services with confluent-kafka. The argument is a key of `CONSUMERS`. They set only what their way of consuming requires."""

import itertools
import sys
import threading
from collections.abc import Callable, Iterator
from functools import partial

from confluent_kafka import (
    Consumer,
    KafkaException,
    Message,
    Producer,
    ShareConsumer,
    TopicPartition,
)

from .librdkafka import retrying, tolerate, tolerate_failed_transaction
from .service import BOOTSTRAP, main, report, report_delivery, stopping

CONNECTION = {"bootstrap.servers": BOOTSTRAP}


class Sender:
    def __init__(self, encode: Callable[[str], bytes] = str.encode) -> None:
        self._producer, self._encode, self._is_open = Producer(CONNECTION), encode, True
        threading.Thread(target=self._serve_callbacks, daemon=True).start()

    def send(self, number: str, topic: str, key: str, value: str) -> None:
        self._producer.produce(topic, self._encode(value), key, on_delivery=lambda error, _: report_delivery(number, error))

    def close(self) -> None:
        self._producer.flush()
        self._is_open = False

    def _serve_callbacks(self) -> None:
        while self._is_open:
            self._producer.poll(0.5)


def batches(poll: Callable[[], list[Message]], decode: Callable[[bytes], str] = bytes.decode) -> Iterator[list[Message]]:
    """Reports the records of each poll as processed, and then yields them."""
    while not stopping.is_set():
        try:
            polled = poll()
        except KafkaException as exception:
            tolerate(exception.args[0])
            continue
        records = []
        for message in polled:
            if message.error():
                tolerate(message.error())
            else:
                report("processed", message.partition(), message.offset(), message.key().decode(), decode(message.value()))
                records.append(message)
        if records:
            yield records


def consume(group: str, topic: str, decode: Callable[[bytes], str] = bytes.decode) -> None:
    consumer = Consumer({**CONNECTION, "group.id": group})
    consumer.subscribe([topic])
    for _ in batches(partial(consumer.consume, 1, 0.5), decode):
        pass
    if topic == "invoices":
        # As transactions.md advises: `close` would commit past a fetched marker and the unread records before it, also with Kafka.
        consumer.pause(consumer.assignment())
    consumer.close()


def commit_explicitly(group: str, topic: str) -> None:
    """Uses the consumer protocol, and commits only after it has processed records."""
    consumer = Consumer({**CONNECTION, "group.id": group, "group.protocol": "consumer", "enable.auto.commit": False})
    consumer.subscribe([topic])
    for _ in batches(partial(consumer.consume, 500, 0.5)):
        try:
            consumer.commit(asynchronous=False)
        except KafkaException as exception:
            tolerate(exception.args[0])
    consumer.close()


def work(group: str, topic: str) -> None:
    """Each poll accepts the jobs of the previous one."""
    consumer = ShareConsumer({**CONNECTION, "group.id": group})
    consumer.subscribe([topic])
    for _ in batches(partial(consumer.poll, 0.5)):
        pass
    consumer.close()


def write_invoices(group: str, topic: str) -> None:
    """Copies each record to `invoices` exactly once, with its partition and offset as the key. Each fifth transaction is aborted
    after its records are stored."""
    producer = Producer({**CONNECTION, "transactional.id": group})
    retrying(producer.init_transactions)
    attempts = itertools.count(1)
    revocations: list[list[TopicPartition]] = []

    def copy(consumer: Consumer, records: list[Message]) -> None:
        producer.begin_transaction()
        for record in records:
            producer.produce("invoices", record.value(), f"{record.partition()}:{record.offset()}")
        ends = {record.partition(): record.offset() + 1 for record in records}
        offsets = [TopicPartition(topic, partition, end) for partition, end in ends.items()]
        retrying(partial(producer.send_offsets_to_transaction, offsets, consumer.consumer_group_metadata()))
        producer.flush()

    def poll(consumer: Consumer) -> list[Message]:
        """Drops the records that a rebalance during the call has revoked, because they arrive again."""
        revoked, polled = len(revocations), []
        while len(polled) < 500 and (message := consumer.poll(0 if polled else 0.5)) is not None:
            if len(revocations) > revoked:
                revoked, polled = len(revocations), []
            polled.append(message)
        return polled if len(revocations) == revoked else []

    # After a failed transaction, a new consumer continues at the committed offsets.
    while not stopping.is_set():
        consumer = Consumer({**CONNECTION, "group.id": group, "enable.auto.commit": False})
        consumer.subscribe([topic], on_revoke=lambda _, partitions: revocations.append(partitions))
        try:
            for records in batches(partial(poll, consumer)):
                if next(attempts) % 5 == 0:
                    copy(consumer, records)
                    retrying(producer.abort_transaction)
                copy(consumer, records)
                retrying(producer.commit_transaction)
        except KafkaException as exception:
            tolerate_failed_transaction(exception)
            retrying(producer.abort_transaction)
        consumer.close()


CONSUMERS = {"default": consume, "explicit": commit_explicitly, "queue": work, "pipeline": write_invoices}

if __name__ == "__main__":
    main(Sender, CONSUMERS[sys.argv[1]])
