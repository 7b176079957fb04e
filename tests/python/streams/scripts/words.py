"""Writes random words to `lines`, and checks the committed records of `counts`. Arguments: brokers, partitions.

It answers each line of standard input when Streams has counted the words that are written next. After the line `finish` it
writes no more, and answers when all counts are exact. A wrong count ends the program.
"""

import collections
import random
import select
import sys

from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, TopicPartition

BOOTSTRAP, PARTITIONS = sys.argv[1], range(int(sys.argv[2]))
WORDS = [f"word-{number}" for number in range(50)]

sent, counted = collections.Counter(), collections.Counter()
producer = Producer({"bootstrap.servers": BOOTSTRAP, "enable.idempotence": True})
consumer = Consumer({"bootstrap.servers": BOOTSTRAP, "group.id": "unused", "enable.auto.commit": False})
consumer.assign([TopicPartition("counts", partition, OFFSET_BEGINNING) for partition in PARTITIONS])


def check_delivery(error, _message):
    assert error is None, error


def write(words):
    """Writes a line to each partition."""
    for partition in PARTITIONS:
        producer.produce("lines", " ".join(words), partition=partition, on_delivery=check_delivery)
        sent.update(words)


def read():
    producer.poll(0)
    for record in consumer.consume(1000, 0.05):
        assert record.error() is None, record.error()
        word, count = record.key().decode(), int.from_bytes(record.value(), "big")
        where = f"{word} at offset {record.offset()} of partition {record.partition()}"
        assert counted[word] < count <= sent[word], f"{where}: {count} after {counted[word]}, with {sent[word]} written"
        counted[word] = count


def write_and_read():
    write(random.choices(WORDS, k=3))
    read()


def main():
    while True:
        while not select.select([sys.stdin], [], [], 0)[0]:
            write_and_read()
        if (command := sys.stdin.readline()) != "catch-up\n":
            break
        write(WORDS)
        wanted = sent.copy()
        while wanted - counted:
            write_and_read()
        print(counted.total(), flush=True)
    assert command == "finish\n", command
    # New words follow the others through all partitions, so no surplus count can still be on its way afterwards.
    for last in ["last", "very-last"]:
        write([f"{last}-{word}" for word in WORDS])
        while counted != sent:
            read()
    print(counted.total(), flush=True)


if __name__ == "__main__":
    main()
