"""`groups wait`, and `groups reset` with real consumers."""

import json
import subprocess
from collections import defaultdict
from pathlib import Path

import pytest

from harness.paths import CACHE, python_of, require
from harness.process import Process
from harness.waiting import until

pytestmark = pytest.mark.xdist_group("records")


@pytest.fixture
def start(single, tmp_path):
    """Starts a command of `keyed.py`."""
    require("confluent-kafka")
    processes = []

    def start_client(*arguments, **pipes):
        argv = [python_of("confluent-kafka"), Path(__file__).with_name("keyed.py"), *arguments]
        processes.append(Process(argv, tmp_path / f"{len(processes)}.log", {"KAFKA_BOOTSTRAP_SERVERS": single.broker.bootstrap}, **pipes))
        return processes[-1]

    yield start_client
    for process in processes:
        process.kill()


@pytest.fixture
def processed(tmp_path):
    (tmp_path / "processed").touch()
    return tmp_path / "processed"


def values(processed):
    return [line.split()[1] for line in processed.read_text().splitlines()]


def describe(commands, group):
    done = subprocess.run(commands.argv(f"groups describe {group} -o json"), capture_output=True, check=False, timeout=60)
    return json.loads(done.stdout)[0] if done.returncode == 0 else {"partitions": []}


def commits(commands, group):
    return [partition["committed"] for partition in describe(commands, group)["partitions"]]


def wait_for_members(commands, group, count):
    def owners():
        return {partition["member_id"] for partition in describe(commands, group)["partitions"]}

    until(lambda: f"{count} members own all partitions: {owners()}", lambda: len(found := owners()) == count and None not in found, 60, 0.2)


@pytest.mark.ci
def test_the_recipe_for_a_growth_keeps_the_order_of_each_key(single, start, processed):
    def run_producers(numbers):
        """Two instances take turns with each key. Each record is acknowledged before the next one is sent."""
        producers = [start("relay", "ordered", stdin=subprocess.PIPE, stdout=subprocess.PIPE) for _ in range(2)]
        for number in numbers:
            producer = producers[number % 2]
            producer.stdin.write(f"k{number % 25} {number}\n".encode())
            producer.stdin.flush()
            assert producer.stdout.readline() == b"ok\n"
        for producer in producers:
            producer.stdin.close()
            assert producer.wait() == 0

    single.run("topics create ordered --partitions 2")
    for _ in range(2):
        # By default, the members would notice the growth only after five minutes.
        start("subscribe", "ordering", "ordered", processed, 0.06, "topic.metadata.refresh.interval.ms=500")
    wait_for_members(single, "ordering", 2)

    run_producers(range(300))
    assert "records behind" in single.run("groups wait ordering --timeout 0s", status=3).stdout
    assert "HasKeys" in single.error("topics alter ordered --partitions 5")
    assert single.out("groups wait ordering --timeout 2m") == "group 'ordering' has caught up\n"
    assert len(values(processed)) == 300
    single.run("topics alter ordered --partitions 5 --allow-reordering")
    run_producers(range(300, 400))
    single.run("groups wait ordering --timeout 2m")

    by_key = defaultdict(list)
    for key, number in map(str.split, processed.read_text().splitlines()):
        by_key[key].append(int(number))
    assert by_key == {f"k{key}": list(range(key, 400, 25)) for key in range(25)}
    assert all(commits(single, "ordering")[2:]), "each new partition has records"


def test_the_exit_status_says_whether_groups_and_queues_have_caught_up(single):
    single.run("topics create awaited-a awaited-b")
    for topic in ["awaited-a", "awaited-b"]:
        single.run(f"produce {topic}", "1\n2\n")
    wait = "groups wait --timeout 0s"
    assert "there is no group 'awaiting'" in single.run(f"{wait} awaiting", status=1).stdout

    waiting = single.start("groups wait awaiting --topic awaited-a")
    single.run("groups reset awaiting --topic awaited-a --topic awaited-b --to 1 --yes")
    assert json.loads(single.run(f"{wait} awaiting -o json", status=3).stdout) == [{"group": "awaiting", "caught_up": False, "lag": 2}]
    assert waiting.exit_code() is None
    single.run("consume awaited-a --group awaiting --until-end")
    assert waiting.wait() == 0
    assert single.run(f"{wait} awaiting", status=3).stdout == "group 'awaiting' is 1 record behind\n"
    assert "does not read 'other'" in single.run(f"{wait} awaiting --topic awaited-a --topic other", status=1).stdout

    single.run("groups reset awaiting-queue --queue --topic awaited-a --to earliest --yes")
    single.run(f"{wait} awaiting awaiting-queue --topic awaited-a", status=3)
    single.run("consume awaited-a --queue awaiting-queue --count 2")
    single.run("groups wait awaiting awaiting-queue --topic awaited-a --timeout 1m")


def stop_with_one_commit(commands, start, processed, name, lag):
    """A group that found three empty partitions, and is `lag` records behind its commit in the first. The others have 100."""
    commands.run(f"topics create {name} --partitions 3")
    member = start("subscribe", name, name, processed, 0)
    wait_for_members(commands, name, 1)
    # The member asks for its offsets, and then for the ends.
    until("the member reads", lambda: commands.run(f"produce {name} --partition 0", "first\n") and values(processed), 60, 1)
    commands.run(f"groups wait {name}")
    assert member.terminate() == 0
    assert commits(commands, name)[1:] == [None, None]
    for partition, count in enumerate([lag, 100, 100]):
        commands.run(f"produce {name} --partition {partition}", "unread\n" * count)
    processed.write_text("")


def read_again(commands, start, processed, name):
    """The values that a new member gets before the end of each partition."""
    start("subscribe", name, name, processed, 0)

    def has_reached_the_ends():
        for partition in range(3):
            commands.run(f"produce {name} --partition {partition}", f"end-{partition}\n")
        return {"end-0", "end-1", "end-2"} <= set(values(processed))

    until("the member reads each partition", has_reached_the_ends, 60, 1)
    return [value for value in values(processed) if not value.startswith("end")]


def reset_with_kafka_tool(commands, tool, group, options):
    options = f"--group {group} --reset-offsets --execute {options}"
    if tool == "java":
        require("kafka-libs")
        command = ["java", "-cp", f"{CACHE}/kafka-libs/*", "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand"]
        subprocess.run([*command, *options.split(), *commands.options], check=True, timeout=120)
    else:
        commands.run(f"kafka-consumer-groups {options}")


@pytest.mark.parametrize(("tool", "lag"), [("millrace", 100), ("java", 100), ("java", 0)])
def test_a_reset_to_the_end_also_skips_the_partitions_without_a_commit(single, start, processed, tool, lag):
    name = f"skipping-{tool}-{lag}"
    stop_with_one_commit(single, start, processed, name, lag)
    reset_with_kafka_tool(single, tool, name, "--to-latest --all-topics")
    assert read_again(single, start, processed, name) == []


@pytest.mark.parametrize("tool", ["groups", "millrace", "java"])
def test_a_reset_of_one_partition_skips_nothing_in_the_others(single, start, processed, tool):
    name = f"partly-{tool}"
    stop_with_one_commit(single, start, processed, name, 100)
    if tool == "groups":
        single.run(f"groups reset {name} --topic {name}:0 --to latest --yes")
    else:
        for target in ["--shift-by 10", "--to-latest"]:
            reset_with_kafka_tool(single, tool, name, f"--topic {name}:0 {target}")
    assert commits(single, name)[1:] == [None, None]
    assert read_again(single, start, processed, name) == ["unread"] * 200


@pytest.mark.parametrize("tool", ["millrace", "java"])
def test_a_reset_to_the_current_offsets_skips_nothing_after_a_trim(single, start, processed, tool):
    name = f"current-{tool}"
    stop_with_one_commit(single, start, processed, name, 0)
    single.run(f"topics trim {name}:1 --before 40 --yes")
    if tool == "millrace":
        reset_with_kafka_tool(single, tool, name, f"--topic {name} --shift-by 1")
    reset_with_kafka_tool(single, tool, name, "--to-current --all-topics")
    assert commits(single, name)[1:] == [40, 0]
    assert read_again(single, start, processed, name) == ["unread"] * 160


def test_a_topic_of_which_only_markers_remain_needs_the_waiver(single, start):
    single.run("topics create markers")
    assert start("transact", "markers").wait() == 0
    single.run("topics trim markers --before 1 --yes")
    assert "KeysUnknown" in single.error("topics alter markers --partitions 2")


def test_a_shift_replays_nothing_in_a_partition_that_the_group_never_read(single, start, processed):
    single.run("topics create shifted --partitions 2")
    for partition in range(2):
        single.run(f"produce shifted --partition {partition}", "old\n" * 5)
    member = start("subscribe", "shifted", "shifted", processed, 0)
    until("the member reads", lambda: single.run("produce shifted --partition 0", "new\n") and values(processed), 60, 1)
    until("the member commits", lambda: commits(single, "shifted")[0], 60, 1)
    # Another member might still work on the old records.
    assert "no commit there" in single.run("groups wait shifted --timeout 15s", status=1).stdout
    assert member.terminate() == 0

    assert "leaves out 1 partition" in single.run("groups reset shifted --topic shifted --shift -1 --yes").stderr
    single.run("kafka-consumer-groups --group shifted --topic shifted --reset-offsets --shift-by 1 --execute")
    assert commits(single, "shifted")[1] is None
    single.run("groups reset shifted --topic shifted:1 --shift 1 --yes")
    assert commits(single, "shifted")[1] == 1


@pytest.mark.parametrize("kind", ["assign", "subscribe"])
def test_a_reset_waits_for_consumers_that_would_undo_it(single, start, processed, kind):
    name = f"undoing-{kind}"
    single.run(f"topics create {name} {name}-other")
    single.run(f"produce {name}", "1\n2\n3\n")
    pause = [0] if kind == "subscribe" else []
    consumer = start(kind, name, name, processed, *pause, "auto.offset.reset=earliest", "client.id=shop")
    single.run(f"groups wait {name} --timeout 1m")

    reset = f"groups reset {name} --to earliest"
    for options in ["--yes", "--yes --wait 300ms"]:
        assert "stop them first: shop at 127.0.0.1" in single.error(f"{reset} {options}")
    assert "-3" in single.out(f"{reset} --dry-run")
    assert "--yes" in single.error(f"{reset} --wait", status=2)
    assert commits(single, name) == [3]

    waiting = single.start(f"{reset} --yes --wait")
    until(waiting.log_tail, lambda: "waiting for up to" in waiting.log_tail())
    if kind == "assign":
        single.run(f"{reset} --topic {name}-other --yes")
    assert consumer.terminate() == 0
    assert waiting.wait() == 0
    assert commits(single, name)[0] == 0
    single.run(f"{reset} --yes")
