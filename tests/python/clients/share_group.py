"""Share groups (KIP-932) with confluent-kafka's default settings. Each group has the name of its topic, which has one
partition. The client cannot renew locks."""

import collections
import os
import threading
from concurrent.futures import ThreadPoolExecutor

from confluent_kafka import AcknowledgeType, ShareConsumer
from confluent_kafka.admin import (
    AlterConfigOpType,
    ConfigEntry,
    ConfigResource,
    ResourceType,
)
from scenarios import DEADLINE_S, equal, produce, until

# More records than one fetch acquires, and than a partition may have locked.
BACKLOG = 6000
POOL = ThreadPoolExecutor(5)


def start(client):
    """Starts the parts, and returns a function that waits for their results."""
    parts = [POOL.submit(members_share_one_partition, client), POOL.submit(acknowledgements, client)]
    return lambda: "; ".join(part.result() for part in parts)


def create_queue(client, name):
    client.create_topic(name, 1)
    earliest = ConfigEntry("share.auto.offset.reset", "earliest", incremental_operation=AlterConfigOpType.SET)
    group = ConfigResource(ResourceType.GROUP, name, incremental_configs=[earliest])
    client.admin.incremental_alter_configs([group])[group].result(DEADLINE_S)


def join(name, settings):
    consumer = ShareConsumer({"bootstrap.servers": os.environ["MATRIX_BOOTSTRAP"], "group.id": name, **settings})
    consumer.subscribe([name])
    return consumer


def poll(consumer):
    """The messages with their numbers."""
    for message in consumer.poll(0.2):
        assert message.error() is None, message.error()
        yield message, int(message.value()[:6])


def commit(consumer):
    equal([error for error in consumer.commit_sync().values() if error], [], "errors of acknowledgements")


def members_share_one_partition(client):
    name = "share-members"
    create_queue(client, name)
    leave, received, sent = threading.Event(), [[], [], []], 0

    def work(numbers):
        with join(name, {}) as consumer:
            while not leave.is_set():
                numbers.extend(number for _, number in poll(consumer))
            commit(consumer)

    def send(count):
        nonlocal sent
        produce(client, name, sent, count)
        sent += count

    members = [POOL.submit(work, numbers) for numbers in received]
    try:
        until("each member has records", lambda: send(10) or all(received))
        send(BACKLOG)
        until("all records are read", lambda: sum(map(len, received)) >= sent)
    finally:
        leave.set()
        for member in members:
            member.result()
    equal(sorted(number for numbers in received for number in numbers), list(range(sent)), "each number once")
    return "3 members share one partition"


def acknowledgements(client):
    """Record 0 is accepted, 1 released once, 2 rejected, and 3 always released."""
    name = "share-acknowledgements"
    create_queue(client, name)
    produce(client, name, 0, 4)
    counts = collections.defaultdict(list)

    def work(consumer):
        for message, number in poll(consumer):
            counts[number].append(message.delivery_count())
            if number == 3 or (number == 1 and len(counts[1]) == 1):
                consumer.acknowledge(message, AcknowledgeType.RELEASE)
            else:
                consumer.acknowledge(message, AcknowledgeType.REJECT if number == 2 else AcknowledgeType.ACCEPT)
            if number == 3 and len(counts[3]) == 5:
                produce(client, name, 4, 1)
        commit(consumer)
        return 4 in counts

    with join(name, {"share.acknowledgement.mode": "explicit"}) as consumer:
        # Lower offsets are delivered first, so a wrong delivery would precede the last record.
        until(lambda: f"the last record is read: {counts}", lambda: work(consumer))
    equal(counts, {0: [1], 1: [1, 2], 2: [1], 3: [1, 2, 3, 4, 5], 4: [1]}, "delivery counts")
    return "accept, release, reject, and the limit of deliveries"
