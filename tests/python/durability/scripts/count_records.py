"""Prints how many records confluent-kafka reads from the first partition of the topics that the arguments name."""

import os
import sys

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, TopicPartition

settings = {"group.id": "count", "enable.auto.commit": False, "enable.partition.eof": True, "check.crcs": True, "fetch.wait.max.ms": 10}
consumer = Consumer({"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"], **settings})
unread, count = set(sys.argv[1:]), 0
consumer.assign([TopicPartition(topic, 0, OFFSET_BEGINNING) for topic in unread])
while unread:
    message = consumer.poll(30)
    assert message is not None, f"stuck in {unread} after {count} records"
    if message.error():
        assert message.error().code() == KafkaError._PARTITION_EOF, message.error()
        unread.discard(message.topic())
    else:
        count += 1
consumer.close()
print(count)
