"""The commands put each key where the application's producers put it."""

import json
from collections import defaultdict
from pathlib import Path

import pytest

from harness.paths import require
from harness.process import run_python

from .support import allow, secure

pytestmark = pytest.mark.xdist_group("records")

PRODUCERS = {
    "confluent-kafka": ("crc32", "confluent-kafka"),
    "kafka-python": ("murmur2", "kafka-python-3"),
    "librdkafka-fnv1a": ("fnv1a_random", "confluent-kafka", "partitioner=fnv1a_random"),
}


def write(commands, topic, count, environment="confluent-kafka", *settings):
    require(environment)
    run_python(environment, Path(__file__).with_name("keyed.py"), "write", topic, count, *settings, bootstrap=commands.broker.bootstrap)


def contents(commands, topic):
    """The values of each key in each partition."""
    values = defaultdict(list)
    for record in commands.lines(f"consume {topic} --from-beginning --until-end"):
        values[record["key"], record["partition"]].append(record["value"])
    return dict(values)


def deletions(values):
    return "".join(f"{key}:\n" for key in {key for key, _ in values})


@pytest.mark.parametrize("producer", [pytest.param("confluent-kafka", marks=pytest.mark.ci), "kafka-python", "librdkafka-fnv1a"])
def test_a_wider_copy_equals_what_the_producer_would_have_written(single, producer):
    partitioner, *client = PRODUCERS[producer]
    single.run(f"topics create {producer} --partitions 6 --config cleanup.policy=compact")
    single.run(f"topics create {producer}-expected {producer}-produced --partitions 10")
    write(single, producer, 300, *client)
    write(single, f"{producer}-expected", 300, *client)
    expected = contents(single, f"{producer}-expected")
    copy = f"topics copy {producer} {producer}-wide --repartition --partitions 10 --partitioner"

    other = "murmur2" if partitioner == "crc32" else "crc32"
    assert f"all keys fit --partitioner {partitioner.removesuffix('_random')}" in single.error(f"{copy} {other}")
    assert f"{producer}-wide" not in single.out("topics list")

    said = single.run(f"{copy} {partitioner}").stderr
    assert "must stop" in said and "positions of groups are not copied" in said and "warning" not in said
    assert contents(single, f"{producer}-wide") == expected
    assert len({partition for _, partition in expected}) == 10
    assert single.out(f"config get topic {producer}-wide cleanup.policy") == "compact\n"

    write(single, producer, 100, *client)
    assert single.out(f"{copy} {partitioner}") == f"copied 100 more records to {producer}-wide\n"
    assert contents(single, f"{producer}-wide") == {place: [*values, values[0]] for place, values in expected.items()}

    lines = "".join(f"{key}:{value}\n" for (key, _), values in expected.items() for value in values)
    assert "warning" not in single.run(f"produce {producer}-produced -K : -X partitioner={partitioner}", lines).stderr
    assert contents(single, f"{producer}-produced") == expected


def test_a_copy_refuses_keys_whose_order_is_unknown_and_incomplete_options(single):
    single.run("topics create outgrown --partitions 1")
    write(single, "outgrown", 100)
    copy = "topics copy outgrown outgrown-wide --repartition"
    assert "--partitioner" in single.error(copy, status=2)
    assert "--partitions" in single.error(f"{copy} --partitioner crc32", status=2)
    assert "keys fit murmur2 and crc32 and fnv1a" in single.run(f"{copy} --partitioner crc32 --partitions 4").stderr
    assert "has 4 partitions, not 5" in single.error(f"{copy} --partitioner crc32 --partitions 5")
    assert "already has records" in single.error(f"{copy} --partitioner murmur2")
    assert "expected murmur2, crc32" in single.run("produce outgrown -X partitioner=md5", "a\n", status=2).stderr

    single.run("kafka-topics --alter --topic outgrown --partitions 2")
    write(single, "outgrown", 100)
    refusal = single.error("topics copy outgrown outgrown-wider --repartition --partitioner crc32 --partitions 4")
    assert "is in outgrown-0 and in outgrown-1, so the order of its records is unknown" in refusal


def test_a_wider_copy_that_is_killed_repeats_and_loses_nothing(single):
    single.run("topics create killed --partitions 3")
    lines = "".join(f"k{number % 50}:{number} {'x' * 2000}\n" for number in range(12_000))
    single.run("produce killed -K :", lines)
    single.run("produce killed --partition 2", "no key\n")
    single.run("topics create killed-expected --partitions 4")
    single.run("produce killed-expected -K :", lines)
    copy = "topics copy killed killed-wide --repartition --partitioner murmur2 --partitions 4"

    for client in [f"killed-{number}" for number in range(4)]:
        # The quota holds each run after 2 MB. Otherwise the copy can end before it is killed.
        single.run(f"kafka-configs --alter --entity-type clients --entity-name {client} --add-config producer_byte_rate=200000")
        before, running = single.stored_bytes("killed-wide"), single.start(f"{copy} -X client.id={client}")
        single.wait_for_write("killed-wide", running, before + 1_500_000)
        running.kill()
    assert json.loads(single.out(f"{copy} -o json"))["records"] > 0
    assert contents(single, "killed-wide") == contents(single, "killed-expected") | {(None, 2): ["no key"]}


def test_a_tombstone_goes_to_each_partition_that_has_its_key(single):
    single.run("topics create erased --partitions 3 --config cleanup.policy=compact")
    write(single, "erased", 100)
    single.run("kafka-topics --alter --topic erased --partitions 6")
    write(single, "erased", 100)
    before = contents(single, "erased")
    assert len(before) > 100

    single.run("produce erased -K : --tombstones", deletions(before))
    assert contents(single, "erased") == {place: [*values, None] for place, values in before.items()}

    # Values between the tombstones keep their place in the order, and an error in the input loses no earlier line.
    single.run("produce erased --key again --partition 0", "0\n")
    single.run("produce erased -K : --tombstones", "unknown:\nagain:1\nagain:\nagain:2\nmalformed\n", status=1)
    added = {place: values for place, values in contents(single, "erased").items() if place not in before}
    assert added.pop(("again", 0)) == ["0", None]
    assert sorted(added.values(), key=len) == [[None], ["1", None, "2"]]


def test_a_user_who_may_not_read_is_warned_that_a_tombstone_can_miss(new_broker, single):
    admin, shop = secure(new_broker("tombstones"))
    admin.run("topics create unreadable --partitions 6")
    allow(admin, "Write", "--topic unreadable")
    write(admin, "unreadable", 100)
    before = contents(admin, "unreadable")

    warning = shop.run("produce unreadable -K : --tombstones -X partitioner=crc32", deletions(before)).stderr
    assert warning.count("needs Read on 'unreadable'") == 1
    assert contents(admin, "unreadable") == {place: [*values, None] for place, values in before.items()}
