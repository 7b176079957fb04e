"""A member of a group that prints each value. Its arguments are the library, the brokers, the group and the topic.

It has its library's defaults, but looks for new partitions every five seconds instead of minutes. It hangs on the value `hang`
and takes its time with values that begin with `slow` until it gets SIGUSR1. It leaves the group on SIGTERM.
"""

import asyncio
import signal
import sys
import threading

library, servers, group, topic = sys.argv[1:]
METADATA_AGE_MS = 5000
stopped, released = threading.Event(), threading.Event()


def process(value: bytes) -> None:
    print(value.decode().rstrip("."), flush=True)
    if value == b"hang":
        released.wait()
    elif value.startswith(b"slow"):
        released.wait(0.1)


def kafka_python() -> None:
    from kafka import KafkaConsumer

    consumer = KafkaConsumer(topic, bootstrap_servers=servers.split(","), group_id=group, metadata_max_age_ms=METADATA_AGE_MS)
    while not stopped.is_set():
        for records in consumer.poll(1000).values():
            for record in records:
                process(record.value)
    consumer.close()


def confluent(protocol: str) -> None:
    from confluent_kafka import Consumer, KafkaError

    settings = {"bootstrap.servers": servers, "group.id": group, "group.protocol": protocol}
    consumer = Consumer({**settings, "topic.metadata.refresh.interval.ms": METADATA_AGE_MS})
    consumer.subscribe([topic])
    while not stopped.is_set():
        if (record := consumer.poll(0.2)) is None:
            continue
        if record.error() and record.error().code() == KafkaError.UNKNOWN_TOPIC_OR_PART:
            print("the topic is missing", file=sys.stderr, flush=True)
        else:
            assert not record.error(), record.error()
            process(record.value())
    consumer.close()


async def aiokafka() -> None:
    from aiokafka import AIOKafkaConsumer

    async with AIOKafkaConsumer(topic, bootstrap_servers=servers, group_id=group, metadata_max_age_ms=METADATA_AGE_MS) as consumer:
        while not stopped.is_set():
            for records in (await consumer.getmany(timeout_ms=200)).values():
                for record in records:
                    process(record.value)


signal.signal(signal.SIGTERM, lambda *_: stopped.set())
signal.signal(signal.SIGUSR1, lambda *_: released.set())
if library == "aiokafka":
    asyncio.run(aiokafka())
elif library.startswith("confluent-kafka"):
    confluent(library.partition(":")[2])
else:
    kafka_python()
