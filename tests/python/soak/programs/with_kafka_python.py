"""A producer and a consumer of kafka-python 3 with default settings."""

import logging

from kafka import KafkaConsumer, KafkaProducer
from kafka.errors import KafkaError

from .service import BOOTSTRAP, main, report, report_delivery, stopping


class Sender:
    def __init__(self) -> None:
        self._producer = KafkaProducer(bootstrap_servers=BOOTSTRAP.split(","))

    def send(self, number: str, topic: str, key: str, value: str) -> None:
        sending = self._producer.send(topic, value.encode(), key.encode())
        sending.add_callback(lambda _: report_delivery(number, None))
        sending.add_errback(lambda error: report_delivery(number, error))

    def close(self) -> None:
        self._producer.flush()
        self._producer.close()


def consume(group: str, topic: str) -> None:
    consumer = KafkaConsumer(topic, group_id=group, bootstrap_servers=BOOTSTRAP.split(","))
    while not stopping.is_set():
        try:
            polled = consumer.poll(timeout_ms=1000)
        except KafkaError as error:
            # 3.0.12 also raises errors after which it can continue, such as a refused connection.
            if not error.retriable:
                raise
            continue
        for records in polled.values():
            for record in records:
                report("processed", record.partition, record.offset, record.key.decode(), record.value.decode())
    consumer.close()


logging.basicConfig(format="%(asctime)s %(name)s %(message)s", level=logging.INFO)
main(Sender, consume)
