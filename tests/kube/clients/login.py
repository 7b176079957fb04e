"""Writes and reads a record with the mounted Secret of a User, and prints the error for a topic of someone else."""

import base64
import json
import sys
from pathlib import Path

from confluent_kafka import Consumer, Producer

TIMEOUT_S = 60


def token(_config: str | None) -> tuple[str, float]:
    """The pod's token and its expiry."""
    text = Path("/var/run/secrets/millrace/token").read_text()
    return text, float(json.loads(base64.urlsafe_b64decode(text.split(".")[1] + "=="))["exp"])


def main(own: str, other: str) -> None:
    settings = json.loads(Path("/etc/kafka/librdkafka.json").read_text())
    if settings.get("sasl.mechanism") == "OAUTHBEARER":
        settings["oauth_cb"] = token
    producer = Producer(settings)
    for topic in (own, other):
        producer.produce(topic, b"hello", on_delivery=lambda error, sent: print(sent.topic(), error.name() if error else "written"))
        producer.flush(TIMEOUT_S)
    consumer = Consumer({**settings, "group.id": own, "auto.offset.reset": "earliest"})
    consumer.subscribe([own])
    record = consumer.poll(TIMEOUT_S)
    print("read", record.value() if record is not None else None)
    consumer.close()


if __name__ == "__main__":
    main(*sys.argv[1:])
