"""Each of Millrace's interfaces makes a queue that skips, drops and runs no job by mistake."""

import itertools
import json
import time
from collections.abc import Callable

import pytest

from harness.broker import Broker
from harness.jobs import queues
from harness.ports import free_port
from harness.waiting import until
from http_api.support import Api, basic

from .support import Commands, allow, secure

pytestmark = pytest.mark.xdist_group("queue-defaults")

JOBS = [str(number) for number in range(10)]


class Shop(Commands):
    """One broker with default settings, and its HTTP API."""

    def __init__(self, new_broker: Callable[..., Broker]) -> None:
        self.api = Api([free_port()])
        super().__init__(new_broker("queue-defaults", **{"http.api.listen": f"127.0.0.1:{self.api.ports[0]}"}).start())

    def receive(self, queue: str, wait_ms: int = 0):
        return self.api.ok(f"/queues/{queue}/receive", {"topic": queue, "max": 100, "waitMs": wait_ms})["records"]


@pytest.fixture(scope="module")
def shop(broker_kind: str, new_broker: Callable[..., Broker]) -> Shop:
    if broker_kind != "millrace":
        pytest.skip("the tests need a broker of Millrace")
    return Shop(new_broker)


def settings(commands: Commands, kind: str, name: str) -> dict[str, str]:
    lines = commands.out(f"kafka-configs --describe --{kind} {name}").splitlines()[1:]
    return dict(line.split()[0].split("=", 1) for line in lines)


def safe_settings(queue: str) -> dict[str, str]:
    return {
        "share.auto.offset.reset": "earliest",
        "share.isolation.level": "read_committed",
        "share.retry.backoff.ms": "1000",
        "errors.deadletterqueue.topic.name": f"dlq.{queue}",
        "errors.deadletterqueue.copy.record.enable": "true",
    }


INTERFACES = {
    "create": lambda shop, name: shop.run(f"queues create {name} --yes"),
    "put": lambda shop, name: shop.api.ok(f"/queues/{name}", {"topic": name}, method="PUT"),
    "receive": lambda shop, name: shop.receive(name),
    "consume": lambda shop, name: shop.run(f"consume {name} --queue {name} --until-end"),
    "python": lambda shop, name: queues.Queue(queues.Client(f"http://127.0.0.1:{shop.api.ports[0]}"), name).prepare(),
}


@pytest.mark.ci
def test_failing_jobs_pause_between_their_attempts_and_become_dead_letters(shop: Shop) -> None:
    shop.api.ok("/queues/failing", {"topic": "failing"}, method="PUT")
    shop.run("produce failing", "\n".join(JOBS))
    releases: dict[str, list[float]] = {job: [] for job in JOBS}

    def fail() -> bool:
        jobs = shop.receive("failing", 1000)
        for job in jobs:
            releases[job["value"]].append(time.monotonic())
        shop.api.ok("/queues/failing/acknowledge", {"release": [job["receipt"] for job in jobs]})
        return all(len(times) == 5 for times in releases.values())

    until("each job has failed five times", fail, 90)
    for times in releases.values():
        pauses = [later - earlier for earlier, later in itertools.pairwise(times)]
        assert all(pause > 0.99 * least for pause, least in zip(pauses, [1, 2, 4, 8], strict=True)), pauses
    until("the jobs are dead letters", lambda: sorted(letter["value"] for letter in shop.api.read("dlq.failing")) == JOBS)


@pytest.mark.ci
def test_a_command_runs_the_jobs_that_have_waited_for_it(shop: Shop) -> None:
    shop.run("produce waiting", "\n".join(JOBS))
    assert shop.out("consume waiting --queue waiting --until-end --exec 'cat; echo'").split() == JOBS


@pytest.mark.parametrize("interface", [pytest.param(name, marks=[pytest.mark.ci] * (name == "create")) for name in INTERFACES])
def test_no_job_of_an_aborted_transaction_runs(shop: Shop, interface: str) -> None:
    name = f"aborted-{interface}"
    shop.run(f"topics create {name}")
    INTERFACES[interface](shop, name)
    shop.client("single-transactions", name, *["abort"] * 5, "commit", "abort")
    assert shop.out(f"consume {name} --queue {name} --until-end --exec cat") == "5"


@pytest.mark.parametrize("interface", INTERFACES)
def test_only_unset_settings_are_filled_in_and_only_the_command_changes_a_topic(shop: Shop, interface: str) -> None:
    name = f"filled-{interface}"
    shop.run(f"topics create {name} --config max.message.bytes=5000000")
    shop.run(f"config set group {name} share.retry.backoff.ms=0")
    INTERFACES[interface](shop, name)

    assert settings(shop, "group", name) == safe_settings(name) | {"share.retry.backoff.ms": "0"}
    assert {"max.message.bytes": "5000000", "retention.ms": "-1"}.items() <= settings(shop, "topic", f"dlq.{name}").items()
    assert ("retention.queue" in settings(shop, "topic", name)) == (interface == "create")


@pytest.mark.parametrize("interface", INTERFACES)
def test_a_queue_of_kafkas_consumers_has_kafkas_defaults_and_later_keeps_its_position(shop: Shop, interface: str) -> None:
    name = f"kept-{interface}"
    shop.run(f"produce {name}", "before\n")
    shop.run(f"kafka-console-share-consumer --topic {name} --group {name} --timeout-ms 1000")
    shop.run(f"groups reset {name} --to latest --yes")
    assert settings(shop, "group", name) == {}

    INTERFACES[interface](shop, name)
    shop.run(f"produce {name}", "after\n")
    assert shop.out(f"consume {name} --queue {name} --until-end") == "after\n"


def test_a_consumer_group_and_a_foreign_topic_are_left_alone(shop: Shop) -> None:
    shop.run("topics create readers dlq.taken taken")
    shop.run("groups reset readers --topic readers --to earliest --yes")
    for name, reason in [("readers", "not a share group"), ("taken", "errors.deadletterqueue.group.enable=true")]:
        assert shop.api.call(f"/queues/{name}/receive", {"topic": name})[0] == 409
        assert shop.api.call(f"/queues/{name}", {"topic": name}, method="PUT")[0] == 409
        assert reason in shop.error(f"consume {name} --queue {name} --until-end")
        assert settings(shop, "group", name) == {}
    assert "dlq.readers" not in shop.out("topics list")


def test_a_new_queue_refuses_a_compacted_topic(shop: Shop) -> None:
    shop.run("topics create table --config cleanup.policy=compact")
    assert shop.api.call("/queues/table/receive", {"topic": "table"})[0] == 409
    assert shop.api.call("/queues/table", {"topic": "table"}, method="PUT")[0] == 409
    assert "is compacted" in shop.error("consume table --queue table --until-end")
    assert settings(shop, "group", "table") == {}


@pytest.mark.parametrize("interface", ["put", "receive", "consume"])
def test_an_existing_queue_gets_the_other_settings_without_its_dead_letters(shop: Shop, interface: str) -> None:
    name = f"partly-{interface}"
    shop.run(f"topics create {name} dlq.{name}")
    shop.run(f"groups reset {name} --queue --topic {name} --to earliest --yes")
    INTERFACES[interface](shop, name)
    assert settings(shop, "group", name) == {key: value for key, value in safe_settings(name).items() if not key.endswith("topic.name")}


@pytest.mark.parametrize(("start", "expected"), [("latest", "after\n"), ("by_duration:PT1H", "before\nafter\n")])
def test_the_command_starts_a_queue_where_its_setting_says(shop: Shop, start: str, expected: str) -> None:
    name = f"chosen-{start[:2]}"
    shop.run(f"produce {name}", "before\n")
    shop.run(f"config set group {name} share.auto.offset.reset={start}")
    shop.run(f"queues create {name} --yes")
    assert name in [group["group"] for group in json.loads(shop.out("groups list -o json"))]
    shop.run(f"produce {name}", "after\n")
    assert shop.out(f"consume {name} --queue {name} --until-end") == expected


def test_a_worker_says_that_it_waits_for_an_open_transaction(shop: Shop) -> None:
    shop.run("produce undecided", "first\n")
    shop.client("transactions", "undecided", "open")
    worker = shop.start("consume undecided --queue undecided --until-end")
    until("the worker names the transaction", lambda: "from offset 1 on must wait, because a transaction is open" in worker.log_tail())
    shop.client("single-transactions", "undecided")
    assert worker.wait(60) == 0, worker.log_tail()


def test_an_empty_name_turns_dead_letters_off(shop: Shop) -> None:
    shop.run("topics create careless")
    shop.run("config set group careless errors.deadletterqueue.topic.name=")
    for interface in ["put", "receive", "consume", "python"]:
        INTERFACES[interface](shop, "careless")
    assert "dlq.careless" not in shop.out("topics list")


def test_a_new_queue_names_the_missing_permission_and_an_existing_one_keeps_working(shop: Shop, new_broker: Callable[..., Broker]) -> None:
    api = Api([free_port()], headers=basic("shop", "secret"))
    listener = {"http.api.listen": f"127.0.0.1:{api.ports[0]}", "http.api.listener.name": "SASL_PLAINTEXT"}
    admin, worker = secure(new_broker("queue-workers", **listener))
    admin.run("produce jobs", "a\nb\n")
    allow(admin, "Read", "--topic jobs --group old --group new --group web")

    admin.run("groups reset old --queue --topic jobs --to earliest --yes")
    assert worker.out("consume jobs --queue old --count 1") == "a\n"
    assert "AlterConfigs" in api.ok("/queues/old?warnings=true", {"topic": "jobs"}, method="PUT")["warnings"][-1]
    assert [job["value"] for job in api.ok("/queues/old/receive", {"topic": "jobs", "waitMs": 5000})["records"]] == ["b"]

    def refusal() -> str:
        status, reply = api.call("/queues/web/receive", {"topic": "jobs"})
        assert status == 403, reply
        return reply["message"]

    assert "AlterConfigs" in worker.error("consume jobs --queue new --until-end")
    assert "ALTER_CONFIGS on the group web" in refusal()
    allow(admin, "AlterConfigs", "--group new --group web")
    assert "'dlq.new'" in worker.error("consume jobs --queue new --until-end")
    assert "WRITE on the topic dlq.web" in refusal()
    assert [group["group"] for group in json.loads(admin.out("groups list -o json"))] == ["old"]

    allow(admin, "Create Write", "--topic dlq.new --topic dlq.web")
    assert worker.out("consume jobs --queue new --until-end") == "a\nb\n"
    api.ok("/queues/web/receive", {"topic": "jobs"})
    assert [settings(admin, "group", name) for name in ["new", "web"]] == [safe_settings("new"), safe_settings("web")]


@pytest.mark.long
def test_workers_that_start_together_on_three_brokers_run_each_job_once(cluster: Commands) -> None:
    cluster.run("topics create crowd --partitions 3")
    for partition in range(3):
        cluster.run(f"produce crowd --partition {partition}", "".join(f"{partition}-{job}\n" for job in JOBS))
    workers = [cluster.start("consume crowd --queue crowd --until-end --exec 'echo $(cat) >>crowd.txt'") for _ in range(4)]
    assert [worker.wait(120) for worker in workers] == [0] * 4, [worker.log_tail() for worker in workers]
    assert sorted((cluster.directory / "crowd.txt").read_text().split()) == [f"{partition}-{job}" for partition in range(3) for job in JOBS]


def test_a_hint_quotes_the_name_of_a_queue(shop: Shop) -> None:
    refused = shop.run("consume mails --queue 'mail workers' --from earliest", status=2)
    assert "millrace groups reset 'mail workers' --queue --topic mails --to earliest" in refused.stderr
