"""`millrace topics copy`, `save`, `load` and `trim`."""

import json
import os
import re
import signal

import pytest

from harness.waiting import until

from .support import ORDERS, UNUSUAL, allow

pytestmark = pytest.mark.xdist_group("records")

ALL = ORDERS + UNUSUAL


@pytest.fixture(scope="module")
def saved(cluster):
    assert cluster.out("topics save orders orders.jsonl") == f"saved {ALL} records to orders.jsonl\n"
    return cluster.directory / "orders.jsonl"


@pytest.mark.ci
def test_a_copy_to_another_cluster_is_exact_and_continues_once_it_is_allowed(cluster, orders, secured):
    admin, shop = secured
    copy = f"topics copy orders orders --target-bootstrap-server {shop.options[1]} --target-command-config {shop.options[3]}"
    allow(admin, "Create DescribeConfigs Read", "--topic orders")
    allow(admin, "Write", "--topic another")
    assert "needs an ACL" in cluster.error(copy)
    allow(admin, "Write", "--topic orders")
    assert cluster.out(copy) == f"copied {ALL} more records to orders\n"
    assert sum(map(len, orders)) == ALL
    assert admin.records("orders") == orders
    assert cluster.out(copy) == "copied 0 more records to orders\n"


@pytest.mark.parametrize("command", ["copy orders {}", pytest.param("load {} orders.jsonl", marks=pytest.mark.long)])
def test_no_record_is_lost_or_doubled_if_the_command_is_killed(cluster, orders, saved, command):
    target = f"killed-{command[:4]}"
    line = f"topics {command.format(target)}"
    # The quota holds the first run after its first batches.
    cluster.run(f"kafka-configs --alter --entity-type clients --entity-name {target} --add-config producer_byte_rate=10000")
    first = cluster.start(f"{line} -X client.id={target}")
    cluster.wait_for_write(target, first, 0)
    assert "already running" in cluster.error(line)
    os.kill(first.pid, signal.SIGINT)
    assert first.wait() == 130
    assert "run the same command again" in first.log_tail()
    for _ in range(3):
        before, process = cluster.stored_bytes(target), cluster.start(line)
        cluster.wait_for_write(target, process, before)
        process.kill()
    cluster.run(line)
    assert cluster.records(target) == orders


@pytest.mark.long
def test_a_copy_survives_the_loss_of_a_broker(cluster, orders):
    process = cluster.start("topics copy orders survivor")
    cluster.wait_for_write("survivor", process, 0)
    os.kill(int(re.findall(r"broker 2 .* process (\d+)", cluster.broker.log.read_text())[-1]), signal.SIGKILL)
    assert process.exit_code() is None
    assert process.wait(150) == 0, process.log_tail()
    cluster.run("cluster health --wait")
    assert cluster.records("survivor") == orders


def test_only_committed_records_are_copied_and_the_rest_follows(cluster):
    cluster.run("topics create paid --partitions 1")
    cluster.client("transactions", "paid", "commit", "abort", "commit", "abort", "open")
    cluster.run("produce paid", "after\n")
    done = cluster.run("topics copy paid paid-copy")
    assert done.stdout == "copied 3000 records to paid-copy\n"
    assert "from offset 6004 on are left out, because a transaction is open" in done.stderr
    cluster.run("transactions abort paid:0 --yes")
    until("the transaction has ended", lambda: json.loads(cluster.out("transactions open paid -o json")) == [])
    assert cluster.out("topics copy paid paid-copy") == "copied 1 more record to paid-copy\n"
    assert cluster.records("paid-copy") == cluster.records("paid")


def test_a_compacted_topic_keeps_its_settings_and_tombstones(secured):
    admin, _ = secured
    admin.run("topics create prices -c cleanup.policy=compact -c segment.bytes=1048576 -c min.cleanable.dirty.ratio=0.01")
    values = [{"key": "gone", "value": None}] + [{"key": f"k{number % 50}", "value": f"{number:1000}"} for number in range(2500)]
    admin.run("produce prices --format json", "".join(json.dumps(value) + "\n" for value in values))
    until("two segments are compacted", lambda: len(admin.lines("consume prices --to latest")) < 700, 90)
    admin.run("topics save prices prices.jsonl")
    admin.run("topics load prices-loaded prices.jsonl")
    [loaded] = admin.records("prices-loaded")
    assert [loaded] == admin.records("prices")
    assert loaded[0][1:3] == ["b'gone'", None]
    assert admin.out("config get topic prices-loaded cleanup.policy") == "compact\n"
    assert "cleanup.policy lacks delete" in admin.error("topics trim prices --before latest --yes")


def test_a_target_that_would_change_the_records_is_refused(cluster):
    cluster.run("topics create narrow --partitions 2")
    cluster.run("topics create stamped --partitions 3 --config message.timestamp.type=LogAppendTime")
    cluster.run("topics create used --partitions 3")
    cluster.run("produce used", "earlier\n")
    assert "the records need 3" in cluster.error("topics copy orders narrow")
    assert "would replace the timestamps" in cluster.error("topics copy orders stamped")
    assert "already has records" in cluster.error("topics copy orders used")
    assert "itself" in cluster.error(f"topics copy orders orders --target-bootstrap-server {cluster.broker.bootstrap}", 2)
    assert cluster.out("topics copy orders used --append --field customer.id=7") == "copied 9 records to used\n"


def test_load_continues_after_a_refused_record_as_its_hint_says(cluster, tmp_path):
    cluster.run("topics create refusing --partitions 1 --config cleanup.policy=compact")
    file = tmp_path / "keyless.json"
    file.write_text('{"partition": 0, "value": "no key"}\n')
    assert "change the topic so that it accepts the record; then run" in cluster.error(f"topics load refusing {file}")
    cluster.run("config set topic refusing cleanup.policy=delete --yes")
    assert "loaded 1 " in cluster.out(f"topics load refusing {file}")


def test_a_file_keeps_null_empty_and_binary_data(cluster, orders):
    cluster.run("topics save orders last.jsonl --from -10")
    assert cluster.out("topics load last last.jsonl") == "loaded 30 records to last\n"
    assert cluster.out("topics load last last.jsonl") == "loaded 0 more records to last\n"
    assert cluster.records("last") == [partition[-10:] for partition in orders]


def test_a_damaged_file_is_refused_before_anything_is_written(cluster, saved):
    assert "--force" in cluster.error("topics save orders orders.jsonl")
    head, *records = saved.read_text().split("\n")[:4]
    tail = '{"saved_records": 3}'
    for lines, message in [
        ([head, *records], "is cut off"),
        ([head, *records[1:], tail], "has 2 records, but 3 were saved"),
        ([head, *records[:2], records[2][:50], tail], "bad.jsonl:4: invalid JSON"),
        ([head, *records, tail, head], "bad.jsonl:6: the saved topic ends"),
        ([head, '{"partition": 3}', tail], "between 0 and 2"),
        (['{"saved_topic": {"format": 2}}'], "needs a newer version"),
        (['{"saved_topic": {"format": 1, "name": "a", "partitions": "3"}}'], "bad.jsonl:1: saved_topic is not valid"),
        ([], "has no records"),
    ]:
        (cluster.directory / "bad.jsonl").write_text("\n".join(lines))
        assert message in cluster.error("topics load unreadable bad.jsonl")
    assert "unreadable" not in cluster.out("topics list")
    (cluster.directory / "windows.jsonl").write_bytes("\r\n".join([head, *records, "", tail]).encode("utf-16"))
    assert cluster.out("topics load windows windows.jsonl") == "loaded 3 records to windows\n"


def test_trim_deletes_only_what_was_confirmed_and_names_groups_that_are_behind(cluster):
    def firsts():
        return [partition[0][0] for partition in json.loads(cluster.client("read", "trimmed"))]

    cluster.write_orders("trimmed", 300)
    cluster.run("groups reset late --topic trimmed --to 5 --yes")
    cluster.run("groups reset done --topic trimmed --to latest --yes")
    done = cluster.run("topics trim trimmed:1 --before 10 --dry-run")
    assert done.stdout == "would delete 10 records of trimmed-1, before offset 10\n"
    assert re.findall(r"group '(\w+)' has not finished", done.stderr) == ["late"]
    assert "--yes" in cluster.error("topics trim trimmed --before 10", 2)
    assert "trimmed-1 ends at offset 100" in cluster.error("topics trim trimmed --before 103 --yes")
    assert firsts() == [0, 0, 0]
    cluster.run("topics trim trimmed:1 --before 10 --yes")
    assert firsts() == [0, 10, 0]
    cluster.run("topics trim trimmed --before -20 --yes")
    assert firsts() == [86, 80, 80]


def test_a_copy_and_a_file_keep_the_compression(secured):
    admin, _ = secured
    admin.run("topics create packed")
    admin.run("produce packed --compression zstd", f"{0:1000}\n" * 1500)
    admin.run("topics copy packed packed-copy")
    admin.run("topics save packed packed.jsonl --from -100")
    admin.run("topics load packed-loaded packed.jsonl")
    admin.run("topics load unpacked packed.jsonl --compression none")
    segments = [next(admin.broker.data.glob(f"**/{topic}-0/*.log")) for topic in ["packed-copy", "packed-loaded", "unpacked"]]
    assert [segment.read_bytes()[22] & 7 for segment in segments] == [4, 4, 0], "the codec in the attributes of the first batch"
