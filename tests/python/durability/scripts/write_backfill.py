"""Writes each further argument as a record with a month-old timestamp. The first two are the brokers and the topic."""

import sys
import time

from confluent_kafka import Producer

servers, topic, *values = sys.argv[1:]
producer, errors = Producer({"bootstrap.servers": servers}), []
for value in values:
    producer.produce(topic, value, timestamp=int((time.time() - 30 * 86400) * 1000), on_delivery=lambda error, _: errors.append(error))
assert producer.flush(60) == 0
assert not any(errors), errors
