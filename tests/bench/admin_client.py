"""The peer of the cases in command_admin.py: admin_client.py BROKERS JOB NAME... does a job with confluent-kafka.

It prints a line for each topic, partition, record or group that it finds.
"""

import sys

from confluent_kafka import (
    OFFSET_BEGINNING,
    Consumer,
    ConsumerGroupTopicPartitions,
    KafkaError,
    TopicCollection,
    TopicPartition,
)
from confluent_kafka.admin import (
    AclBindingFilter,
    AclOperation,
    AclPermissionType,
    AdminClient,
    AlterConfigOpType,
    ConfigEntry,
    ConfigResource,
    NewPartitions,
    NewTopic,
    OffsetSpec,
    ResourcePatternType,
    ResourceType,
)

SETTINGS = {"bootstrap.servers": sys.argv[1], "socket.nagle.disable": True}


def list_offsets(admin: AdminClient, partitions: set[tuple[str, int]], spec: OffsetSpec) -> dict[tuple[str, int], int]:
    futures = admin.list_offsets({TopicPartition(*partition): spec for partition in partitions})
    return {(partition.topic, partition.partition): future.result().offset for partition, future in futures.items()}


def offsets(names: list[str], with_configs: bool = False) -> None:
    admin = AdminClient(SETTINGS)
    topics = [future.result() for future in admin.describe_topics(TopicCollection(names)).values()]
    partitions = {(topic.name, partition.id) for topic in topics for partition in topic.partitions}
    first, end = (list_offsets(admin, partitions, spec) for spec in [OffsetSpec.earliest(), OffsetSpec.latest()])
    if with_configs:
        for future in admin.describe_configs([ConfigResource("topic", name) for name in names]).values():
            future.result()
    for partition in sorted(partitions):
        print(*partition, first[partition], end[partition])


def search(names: list[str]) -> None:
    consumer = Consumer({**SETTINGS, "group.id": "search", "enable.auto.commit": False, "enable.partition.eof": True, "fetch.wait.max.ms": 10})
    topics = consumer.list_topics().topics
    remaining = {(name, number) for name in names for number in topics[name].partitions}
    consumer.assign([TopicPartition(*partition, OFFSET_BEGINNING) for partition in remaining])
    while remaining:
        record = consumer.poll()
        if not record.error():
            if b"needle" in record.value():
                print(record.topic())
        elif record.error().code() == KafkaError._PARTITION_EOF:
            remaining.discard((record.topic(), record.partition()))
        else:
            raise SystemExit(record.error())


def groups(_names: list[str]) -> None:
    admin = AdminClient(SETTINGS)
    names = [group.group_id for group in admin.list_consumer_groups().result().valid]
    described = admin.describe_consumer_groups(names)
    # The library takes one group in each call.
    futures = [admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(name)])[name] for name in names]
    commits = [future.result().topic_partitions for future in futures]
    end = list_offsets(admin, {(commit.topic, commit.partition) for group in commits for commit in group}, OffsetSpec.latest())
    for name, group in zip(names, commits, strict=True):
        print(name, described[name].result().state, sum(end[commit.topic, commit.partition] - commit.offset for commit in group))


def create(names: list[str]) -> None:
    admin = AdminClient(SETTINGS)
    existing = admin.list_topics().topics
    for name, future in admin.create_topics([NewTopic(name, 1) for name in names if name not in existing]).items():
        future.result()
        print(name)


def retention(words: list[str]) -> None:
    """The first word is the new `retention.ms`. Unlike `apply`, this does not count the records that it deletes."""
    value, *names = words
    admin = AdminClient(SETTINGS)
    for future in admin.describe_configs([ConfigResource("topic", name) for name in names]).values():
        future.result()
    change = ConfigEntry("retention.ms", value, incremental_operation=AlterConfigOpType.SET)
    for topic, future in admin.incremental_alter_configs([ConfigResource("topic", name, incremental_configs=[change]) for name in names]).items():
        future.result()
        print(topic.name)


def grow(words: list[str]) -> None:
    """The first word is the new number of partitions. Unlike `apply`, this does not look for keys."""
    total, *names = words
    admin = AdminClient(SETTINGS)
    admin.list_topics()
    for name, future in admin.create_partitions([NewPartitions(name, int(total)) for name in names]).items():
        future.result()
        print(name)


def acls(names: list[str]) -> None:
    admin = AdminClient(SETTINGS)
    filters = [AclBindingFilter(ResourceType.TOPIC, name, ResourcePatternType.LITERAL, None, None, AclOperation.ANY, AclPermissionType.ANY) for name in names]
    for future in [admin.describe_acls(selected) for selected in filters]:
        print(*(acl.name for acl in future.result()))


def reset(_names: list[str]) -> None:
    admin = AdminClient(SETTINGS)
    names = [group.group_id for group in admin.list_consumer_groups().result().valid]
    futures = [admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(name)])[name] for name in names]
    commits = [[(commit.topic, commit.partition) for commit in future.result().topic_partitions] for future in futures]
    first = list_offsets(admin, {partition for group in commits for partition in group}, OffsetSpec.earliest())
    changes = [
        ConsumerGroupTopicPartitions(name, [TopicPartition(*partition, first[partition]) for partition in group])
        for name, group in zip(names, commits, strict=True)
    ]
    for future in [admin.alter_consumer_group_offsets([change])[change.group_id] for change in changes]:
        print(future.result().group_id)


JOBS = {
    "describe": lambda names: offsets(names, with_configs=True),
    "offsets": offsets,
    "search": search,
    "groups": groups,
    "create": create,
    "retention": retention,
    "reset": reset,
    "grow": grow,
    "acls": acls,
}

if __name__ == "__main__":
    JOBS[sys.argv[2]](sys.argv[3:])
