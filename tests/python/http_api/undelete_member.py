"""A member that prints the values of the topic `jobs` up to `end`. It creates files that say how far it has come."""

import os
import sys
from pathlib import Path

from confluent_kafka import Consumer

protocol, directory = sys.argv[1], Path(sys.argv[2])
consumer = Consumer({
    "bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"],
    "group.id": protocol,
    "group.protocol": protocol,
    "auto.offset.reset": sys.argv[3],
    "enable.auto.commit": False,
    "topic.metadata.refresh.interval.ms": 200,
})
consumer.subscribe(["jobs"], on_revoke=lambda *_: (directory / f"{protocol}-revoked").touch())
while not (directory / f"{protocol}-end").exists():
    message = consumer.poll(0.1)
    if message is not None and not message.error():
        value = (message.value() or b"").decode()
        print(value)
        consumer.commit(message=message, asynchronous=False)
        (directory / f"{protocol}-{value}").touch()
consumer.close()
