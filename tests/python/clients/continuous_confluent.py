"""confluent-kafka (librdkafka) as a continuous client."""

import sys

import continuous
from confluent_kafka import Consumer as RdConsumer
from confluent_kafka import KafkaException
from confluent_kafka import Producer as RdProducer

COMMON = {"bootstrap.servers": continuous.BOOTSTRAP}
if continuous.CA:
    COMMON |= {"security.protocol": "SASL_SSL", "ssl.ca.location": continuous.CA, "sasl.mechanism": "SCRAM-SHA-512"}
    COMMON |= {"sasl.username": continuous.USER, "sasl.password": continuous.PASSWORD}


class Producer:
    def __init__(self):
        self.rd = RdProducer({**COMMON, "enable.idempotence": True, "error_cb": self.on_error})

    def on_error(self, error):
        if error.fatal():
            continuous.fail(error)

    def send(self, topic, key, value, on_acknowledged):
        def delivered(error, message):
            if error is not None:
                continuous.fail(f"{value}: {error}")
            # A record has no offset if only the response to a later batch has acknowledged it.
            on_acknowledged(message.partition(), -1 if message.offset() is None else message.offset())

        self.rd.produce(topic, value, key, on_delivery=delivered)
        self.rd.poll(0)

    def flush(self):
        if left := self.rd.flush(60):
            continuous.fail(f"{left} records were not delivered")


class Consumer:
    def __init__(self, group, topic):
        settings = {"group.id": group, "enable.auto.commit": False, "auto.offset.reset": "earliest", "client.rack": "b"}
        self.rd = RdConsumer({**COMMON, **settings})
        self.rd.subscribe([topic])

    def poll(self):
        messages = self.rd.consume(500, 0.2)
        # Errors are temporary: librdkafka retries.
        for error in filter(None, (message.error() for message in messages)):
            print(error, file=sys.stderr, flush=True)
        return [(message.partition(), message.offset(), message.value()) for message in messages if message.error() is None]

    def commit(self):
        try:
            committed = self.rd.commit(asynchronous=False)
        except KafkaException as error:
            print(error, file=sys.stderr, flush=True)
            return []
        return [(each.partition, each.offset) for each in committed if each.error is None and each.offset >= 0]


continuous.main(Producer, Consumer)
