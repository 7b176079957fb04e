"""Leaves a transaction open that has only a commit. The argument names the transactional id, the group and the topic."""

import os
import sys

from confluent_kafka import Consumer, Producer, TopicPartition

name = sys.argv[1]
settings = {"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"]}
group = Consumer({**settings, "group.id": name}).consumer_group_metadata()

producer = Producer({**settings, "transactional.id": name, "transaction.timeout.ms": 900_000})
producer.init_transactions()
producer.begin_transaction()
producer.send_offsets_to_transaction([TopicPartition(name, 0, 10)], group)
