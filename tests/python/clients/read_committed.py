"""Prints what librdkafka reads with read_committed, as TransactionalClient.java does. The argument is a broker."""

import sys

from confluent_kafka import (
    OFFSET_BEGINNING,
    Consumer,
    KafkaError,
    KafkaException,
    TopicPartition,
)


def main() -> None:
    settings = {"group.id": "unused", "enable.auto.commit": False, "enable.partition.eof": True}
    consumer = Consumer({"bootstrap.servers": sys.argv[1], "isolation.level": "read_committed", **settings})
    for topic in ("events", "table"):
        consumer.assign([TopicPartition(topic, 0, OFFSET_BEGINNING)])
        while (record := consumer.poll(60)) is not None and not record.error():
            print(topic, record.offset(), record.key().decode(), record.value().decode().strip())
        if record is None or record.error().code() != KafkaError._PARTITION_EOF:
            raise KafkaException(record.error() if record else "no end of the partition")
        print("end", topic, record.offset())
    consumer.close()


if __name__ == "__main__":
    main()
