"""`millrace queues create`."""

import json
from collections.abc import Callable

import pytest

from harness.broker import Broker
from harness.ports import free_port
from harness.waiting import until
from http_api.support import Api

from .support import Commands, allow, secure

pytestmark = pytest.mark.xdist_group("records")


@pytest.mark.long
def test_a_queue_keeps_its_jobs_whatever_the_defaults_of_the_broker(single: Commands, new_broker: Callable[..., Broker]) -> None:
    defaults = {"log.retention.ms": 1, "log.retention.bytes": 1, "log.cleanup.policy": "compact,delete", "log.retention.check.interval.ms": 100}
    defaults |= {"log.initial.task.delay.ms": 0, "errors.deadletterqueue.topic.name.prefix": "failed-"}
    hasty = Commands(new_broker("hasty", **defaults).start())
    assert hasty.run("queues create mails").stderr == ""
    hasty.run("produce mails", "first\n")
    assert hasty.out("consume mails --queue mails --reject --count 1") == "first\n"
    hasty.run("produce mails", "second\n")
    until("the dead letter is stored", lambda: hasty.lines("dead-letters list mails"))

    hasty.run("topics create ordinary")
    hasty.run("produce ordinary -K =", "a=1\n")
    until("retention has run", lambda: hasty.out("consume ordinary --to latest") == "", 60)
    until("only the finished job has expired", lambda: hasty.out("consume mails --to latest") == "second\n", 60)
    assert hasty.out("consume failed-mails --to latest") == "first\n"
    assert hasty.out("consume mails --queue mails --count 1") == "second\n"


def test_the_http_api_creates_the_same_topics(single: Commands, new_broker: Callable[..., Broker]) -> None:
    api = Api([free_port()])
    shop = Commands(new_broker("same-queues", **{"http.api.listen": f"127.0.0.1:{api.ports[0]}"}).start())
    settings = lambda topic: sorted(line.split()[0] for line in shop.out(f"kafka-configs --describe --topic {topic}").splitlines()[1:])
    shop.run("queues create mails")
    api.ok("/queues/jobs", {"topic": "jobs"}, method="PUT")
    assert "retention.bytes=-1" in settings("jobs")
    assert settings("jobs") == [setting.replace("mails", "jobs") for setting in settings("mails")]
    assert settings("dlq.jobs") == settings("dlq.mails")

    shop.run("topics create videos --config max.message.bytes=5000000")
    api.ok("/queues/videos", {"topic": "videos"}, method="PUT")
    assert "max.message.bytes=5000000" in settings("dlq.videos")


def test_an_existing_topic_changes_after_a_confirmation_and_a_repetition_changes_nothing(single: Commands) -> None:
    create = "queues create Drucker-Büro --topic prints"
    single.run("topics create prints -c retention.bytes=1GiB -c max.message.bytes=5000000")
    single.run("produce prints", "first\n")
    assert "with --topic and --dead-letters" in single.error("queues create Drucker-Büro")
    assert "would create topic 'dlq.Drucker-B-ro'" in single.out(f"{create} --dry-run")
    assert "would create topic 'dlq.prints'" in single.out(f"{create} --dead-letters dlq.prints --dry-run")
    assert "retention.queue=Drucker-Büro retention.bytes=-1 on topic 'prints'?" in single.error(f"{create} --dead-letters dlq.prints", 2)
    assert "dlq.prints" not in single.out("topics list")

    assert "nothing limits the size of 'prints'" in single.run(f"{create} --dead-letters dlq.prints --yes").stderr
    assert single.out("config get topic dlq.prints max.message.bytes") == "5000000\n"
    assert "Drucker-Büro" in single.out("groups list")
    assert single.out("consume prints --queue Drucker-Büro --count 1") == "first\n"

    single.run("produce prints", "second\n")
    assert single.run(f"{create} --backlog 2GiB --yes").stderr == ""
    assert json.loads(single.out("queues create Drucker-Büro -o json"))["changes"] == []
    assert single.out("consume prints --queue Drucker-Büro --count 1") == "second\n"


def test_a_queue_keeps_a_start_that_was_chosen(single: Commands) -> None:
    single.run("config set group late share.auto.offset.reset=latest")
    assert "can miss existing jobs" in single.run("queues create late").stderr
    assert single.out("config get group late share.auto.offset.reset") == "latest\n"


def test_a_second_queue_leaves_the_limit_of_the_first(single: Commands) -> None:
    single.run("queues create both")
    single.run("config set topic both retention.ms=-1")
    assert "keeps its limit" in single.run("queues create second --topic both --backlog 1MiB").stderr
    assert single.out("config get topic both backlog.max.bytes") == f"{1 << 30}\n"


def test_a_queue_that_cannot_be_safe_is_refused_without_a_change(single: Commands) -> None:
    single.run("queues create taken")
    single.run("topics create table -c cleanup.policy=compact")
    single.run("groups reset readers --topic table --to earliest --yes")
    topics = single.out("kafka-topics --list")
    for arguments, status, message in [
        ("new --topic table", 1, "is compacted"),
        ("new --topic taken", 1, "only one queue"),
        ("readers", 1, "is a consumer group"),
        ("new --dead-letters failed", 2, "starts with 'dlq.'"),
        ("new --topic dlq.new", 2, "differs from"),
        ("new --replicas 3", 1, "cannot create topic 'new'"),
        ("new --backlog 0", 2, "refuse all jobs"),
    ]:
        assert message in single.error(f"queues create {arguments} --yes", status)
    assert single.out("kafka-topics --list") == topics


def test_the_documented_permissions_suffice(single: Commands, new_broker: Callable[..., Broker]) -> None:
    admin, shop = secure(new_broker("queue-permissions"))
    allow(admin, "Read DescribeConfigs AlterConfigs", "--group parcels")
    allow(admin, "Create DescribeConfigs Read", "--topic parcels")
    allow(admin, "Create DescribeConfigs Describe", "--topic dlq.parcels")
    assert "needs an ACL" in shop.error("queues create parcels")
    assert "parcels" not in admin.out("topics list")

    allow(admin, "Write", "--topic dlq.parcels")
    assert shop.run("queues create parcels").stderr == ""


@pytest.mark.long
def test_a_queue_works_at_once_on_three_brokers(cluster: Commands) -> None:
    assert cluster.run("queues create spread --partitions 3").stderr == ""
    for partition in range(3):
        cluster.run(f"produce spread --partition {partition}", "job\n")
    cluster.run("consume spread --queue spread --reject --count 3")
    until("the dead letters are stored", lambda: cluster.out("consume dlq.spread --to latest") == "job\n" * 3)
