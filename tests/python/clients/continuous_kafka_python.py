"""kafka-python 3 as a continuous client."""

import logging
import sys

import continuous
from kafka import KafkaConsumer, KafkaProducer
from kafka.errors import KafkaError

logging.basicConfig(format="%(asctime)s %(name)s %(message)s", level=logging.INFO)
COMMON = {"bootstrap_servers": continuous.BOOTSTRAP.split(",")}
if continuous.CA:
    COMMON |= {"security_protocol": "SASL_SSL", "ssl_cafile": continuous.CA, "sasl_mechanism": "SCRAM-SHA-512"}
    COMMON |= {"sasl_plain_username": continuous.USER, "sasl_plain_password": continuous.PASSWORD}


class Producer:
    def __init__(self):
        self.kafka = KafkaProducer(**COMMON, acks="all", enable_idempotence=True)

    def send(self, topic, key, value, on_acknowledged):
        sending = self.kafka.send(topic, value, key=key)
        sending.add_callback(lambda metadata: on_acknowledged(metadata.partition, metadata.offset))
        sending.add_errback(lambda error: continuous.fail(f"{value}: {error!r}"))

    def flush(self):
        self.kafka.flush(timeout=60)


class Consumer:
    def __init__(self, group, topic):
        self.kafka = KafkaConsumer(topic, group_id=group, enable_auto_commit=False, auto_offset_reset="earliest", **COMMON)
        self.next_offsets = {}

    def poll(self):
        try:
            # 3.0.12 can miss an assignment that arrives between two polls, so poll rarely.
            polled = self.kafka.poll(timeout_ms=1000)
        except KafkaError as error:
            # 3.0.12 also raises errors after which it can continue, such as a refused connection.
            if not error.retriable:
                raise
            polled = {}
        self.next_offsets = {each.partition: records[-1].offset + 1 for each, records in polled.items()}
        return [(record.partition, record.offset, record.value) for records in polled.values() for record in records]

    def commit(self):
        try:
            self.kafka.commit()
        except KafkaError as error:
            print(repr(error), file=sys.stderr, flush=True)
            return []
        return self.next_offsets.items()


continuous.main(Producer, Consumer)
