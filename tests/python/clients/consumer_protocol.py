"""The scenarios of KIP-848 groups. The clients keep their default timings, so the parts wait for heartbeats and run at once."""

from concurrent.futures import ThreadPoolExecutor

import scenarios
from scenarios import Member, equal, numbers, produce, shared, until

PARTITIONS = 4


def start(new_client):
    """Starts the parts, and returns a function that waits for their results. `new_client` takes a group protocol."""
    classic, consumer = new_client("classic"), new_client("consumer")
    pool = ThreadPoolExecutor(4)
    parts = [
        pool.submit(rebalance_and_resume, consumer),
        pool.submit(regular_expression, consumer),
        pool.submit(change_protocol, classic, consumer),
        pool.submit(scenarios.transactions, consumer, "consumer-transactions"),
    ]
    return lambda: "; ".join(part.result() for part in parts)


def rebalance_and_resume(client):
    name = "consumer-protocol"
    seen = scenarios.group_rebalance(client, name, name)
    produce(client, name, 300, 100)
    member = Member(client, name, name)
    until("the new member has read the rest", lambda: len(numbers([member])) >= 100)
    member.leave()
    equal(numbers([member]), list(range(300, 400)), "resumed")
    equal(client.group_summary(name), ("CONSUMER", "EMPTY", 0), "the group")
    return f"{seen}; resumed"


def regular_expression(client):
    for topic, first in [("matching-1", 0), ("not-matching-1", 100)]:
        client.create_topic(topic, 1)
        produce(client, topic, first, 10)
    member = Member(client, "matching", "^matching-[0-9]+")
    until("the existing topic is read", lambda: len(numbers([member])) >= 10)
    client.create_topic("matching-2", 1)
    produce(client, "matching-2", 10, 10)
    until("the new topic is read", lambda: len(numbers([member])) >= 20)
    equal(member.shares, [0, 0], "partitions")
    member.leave()
    equal(numbers([member]), list(range(20)), "numbers")
    return "a regular expression finds an old and a new topic"


def change_protocol(classic, consumer):
    """Replaces one member after the other, so the group is never empty."""
    name = "changing"
    classic.create_topic(name, PARTITIONS)
    running = [Member(classic, name, name), Member(classic, name, name)]
    members = list(running)

    def read_more(kind):
        until(
            lambda: f"a stable {kind} group: {classic.group_summary(name)}, {[member.shares for member in running]}",
            lambda: shared(running, PARTITIONS) and classic.group_summary(name) == (kind, "STABLE", 2),
        )
        count = len(numbers(members))
        produce(classic, name, count, 100)
        until("the members have read all", lambda: len(numbers(members)) >= count + 100)

    read_more("CLASSIC")
    for client, kind in [(consumer, "CONSUMER"), (consumer, "CONSUMER"), (classic, "CONSUMER"), (classic, "CLASSIC")]:
        running.pop(0).leave()
        running.append(Member(client, name, name))
        members.append(running[-1])
        read_more(kind)
    for member in running:
        member.leave()
    equal(numbers(members), list(range(500)), "each number once")
    return "from classic to consumer and back"
