"""The jobs of queues and the browser for schemas."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any
from urllib.parse import quote
from urllib.request import Request, urlopen

import pytest

from harness.broker import Broker
from harness.waiting import until
from records.support import Commands, allow, avro_record, secure

from .layout import check_layout, wait_for_texts
from .test_cluster_page import Cluster

if TYPE_CHECKING:
    from playwright.sync_api import Browser, Page

pytestmark = pytest.mark.xdist_group("status-page")

SETTINGS = {"offsets.topic.num.partitions": 3, "share.coordinator.state.topic.num.partitions": 3, "group.share.max.record.lock.duration.ms": 900_000}
DEADLINE_S = 90


def call(port: int, path: str, body: object = None) -> Any:
    data = None if body is None else json.dumps(body).encode()
    with urlopen(Request(f"http://localhost:{port}/{path}", data, {"content-type": "application/json"}), timeout=DEADLINE_S) as response:
        return json.load(response)


class Queue:
    """A queue on a topic of the same name, and its worker. Each broker has the only replica of one partition."""

    def __init__(self, cluster: Commands, name: str, jobs: int, dead_letter_topic: str | None = None) -> None:
        self.broker, self.name = cluster.broker, name
        cluster.run(f"topics create {name} --assign 1/2/3")
        settings = f"share.record.lock.duration.ms=900000 errors.deadletterqueue.topic.name={dead_letter_topic or ''}"
        if dead_letter_topic:
            cluster.run(f"topics create {dead_letter_topic} --if-not-exists --assign 2 --config errors.deadletterqueue.group.enable=true")
        cluster.run(f"config set group {name} {settings}")
        records = ({"partition": number % 3, "value": json.dumps({"to": "Müller 支付", "text": "x" * 7000})} for number in range(jobs))
        cluster.run(f"produce {name} --format json", "".join(json.dumps(record) + "\n" for record in records))
        cluster.run(f"groups reset {name} --queue --topic {name} --to earliest --yes")

    def receive(self, count: int) -> list[str]:
        receipts: list[str] = []

        def has_all() -> bool:
            body = {"topic": self.name, "max": min(100, count - len(receipts)), "waitMs": 1000}
            receipts.extend(job["receipt"] for job in call(self.broker.api_port, f"queues/{self.name}/receive", body)["records"])
            return len(receipts) == count

        until("the worker has its jobs", has_all, DEADLINE_S)
        return receipts

    def acknowledge(self, **lists: object) -> None:
        call(self.broker.api_port, f"queues/{self.name}/acknowledge", lists)

    def reject(self, reasons: list[str]) -> None:
        self.acknowledge(reject=[{"receipt": receipt, "reason": reason} for receipt, reason in zip(self.receive(len(reasons)), reasons, strict=True)])

    def wait_for(self, brokers: tuple[int, ...] = (1, 2, 3), **expected: object) -> None:
        """Waits until the overview of each broker has these numbers."""

        def shown() -> list[dict[str, object]]:
            pages = [call(self.broker.http_port + number - 1, "api/status")["groups"]["rows"] for number in brokers]
            return [{key: row["jobs"][key] for key in expected} for rows in pages for row in rows if row["name"] == self.name]

        until(lambda: f"{shown()} are {expected}", lambda: shown() == [expected] * len(brokers), DEADLINE_S, 0.2)


@pytest.fixture
def cluster(browser: Browser, tmp_path: Path) -> Iterator[Commands]:
    brokers = Cluster(tmp_path, dict(SETTINGS))
    try:
        yield Commands(brokers.start())
    finally:
        brokers.close()


@pytest.fixture
def page(browser: Browser) -> Iterator[Page]:
    page = browser.new_page(viewport={"width": 390, "height": 800})
    page.set_default_timeout(DEADLINE_S * 1000)
    errors: list[str] = []
    page.on("pageerror", lambda error: errors.append(str(error)))
    yield page
    assert errors == []
    page.close()


def traceback(message: str, statement: str) -> str:
    return f'{message}\nTraceback (most recent call last):\n  File "/app/tasks.py", line 7, in send\n    {statement}'


@pytest.mark.long
def test_every_broker_counts_the_jobs_of_a_queue_and_folds_its_failures(cluster: Commands, page: Page) -> None:
    mails, other = Queue(cluster, "mails", 200, "dlq.all"), Queue(cluster, "other", 1, "dlq.all")
    other.reject(["of another queue"])
    # Their dead letters need more than one read.
    mails.reject([traceback(f"LookupError: no user {name}", "find(user)") for name in ["Müller", "<img src=x>"] * 50])
    mails.reject([f"订单{number}支付失败: HTTP {503 if number < 70 else 401}" for number in range(80)])
    mails.reject([traceback("LookupError: no user Müller", "greet(user)")])
    receipts = mails.receive(12)
    mails.acknowledge(release=[{"receipt": receipt, "delayMs": 3_600_000} for receipt in receipts[:5]], accept=receipts[5:8])
    call(cluster.broker.api_port, "topics/mails/scheduled", {"records": [{"value": "later", "delayMs": 3_600_000}] * 2})
    mails.wait_for(waiting=7, running=4, retrying=5, failed=181, failed_unknown=None)

    page.goto(f"http://localhost:{cluster.broker.http_port}/")
    page.get_by_text("182 jobs have failed. In mails and 1 other queue").wait_for()
    assert "Caught up" not in page.inner_text("main")
    page.get_by_role("link", name="mails").first.click()
    wait_for_texts(page, ".jobs dd:first-of-type", ["7", "2", "4", "5", "181"])
    wait_for_texts(page, ".badge", ["100", "70", "10", "1"])
    assert page.evaluate("document.documentElement.scrollHeight") < 2000
    page.locator(".failure > summary").first.click()
    page.locator(".cause:visible").get_by_text("in send").wait_for()
    page.locator("pre:visible").get_by_text('"to": "Müller 支付"').wait_for()
    page.get_by_role("img", name="Backlog").wait_for()
    page.get_by_text("unfinished jobs 16").wait_for()
    check_layout(page)

    cluster.run("dead-letters retry mails --contains 支付失败 --yes")
    mails.wait_for(waiting=87, failed=101)
    wait_for_texts(page, ".badge", ["100", "1"])
    assert page.locator(".cause:visible").count() == 1, "an update folds nothing"
    cluster.run("topics trim dlq.all --before -1 --yes")
    mails.wait_for(failed=1)
    page.goto(f"http://localhost:{cluster.broker.http_port}/#group=other")
    page.get_by_text("Caught up.").wait_for()

    cluster.broker.kill_broker(2)
    page.get_by_text("It is not known whether jobs have failed.").wait_for()
    assert page.locator(".good").count() == 0
    mails.wait_for(brokers=(1, 3), waiting=None, unknown_partitions=1)


@pytest.mark.long
def test_a_queue_without_dead_letters_or_workers_shows_its_dropped_and_retrying_jobs(cluster: Commands, page: Page) -> None:
    queue = Queue(cluster, "pictures", 9)
    receipts = queue.receive(9)
    queue.acknowledge(reject=receipts[:7], accept=receipts[7:])
    queue.wait_for(waiting=0, failed=7, dropped=7, failed_unknown=None)
    # After the last member has left, only the share coordinators have the state.
    idle = Queue(cluster, "idle", 1)
    cluster.run("consume idle --queue idle --release --count 1")
    idle.wait_for(waiting=0, running=0, retrying=1, unknown_partitions=0)
    idle.acknowledge(accept=idle.receive(1))
    page.goto(f"http://localhost:{cluster.broker.http_port}/#group=idle")
    page.get_by_text("Keeps no failed jobs. No job is waiting.").wait_for()
    assert page.locator(".good").count() == 0, "a restart would hide its dropped jobs"


def test_a_user_sees_the_schemas_and_causes_that_its_acls_allow(page: Page, new_broker: Callable[[str], Broker]) -> None:
    admin, _ = secure(new_broker("page-schemas"))
    fields: list[dict[str, object]] = [{"name": "id", "type": "long"}]
    for field in [None, {"name": "note", "type": "string", "doc": "支付 <img src=x>", "default": ""}, {"name": "n", "type": "long", "default": 2**63 - 1}]:
        fields += [field] if field else []
        admin.register("orders-value", json.dumps({"type": "record", "name": "Order", "fields": fields}))
    admin.register("salaries-value", avro_record(cents="long"))
    admin.write_dead_letters("orders", 1)
    allow(admin, "Describe", "--topic orders --group orders")
    address, login = f"http://localhost:{admin.broker.http_port}/", {"authorization": "Basic c2hvcDpzZWNyZXQ="}
    assert page.request.get(f"{address}api/schemas").status == 403
    for subject in ["salaries-value", "missing", "orders-value/../salaries-value"]:
        assert page.request.get(f"{address}api/schemas?subject={quote(subject)}", headers=login).status == 403
    proxied = {**login, "x-forwarded-for": "192.0.2.1", "x-forwarded-proto": "https"}
    assert "http.records.enable" in page.request.get(f"{address}api/schemas", headers=proxied).text()

    page.goto(f"{address}#schemas")
    page.get_by_label("User").fill("shop")
    page.get_by_label("Password").fill("secret")
    page.get_by_role("button", name="Log in").click()
    wait_for_texts(page, "tbody th", ["orders-value"])
    page.get_by_role("link", name="orders-value").click()
    page.get_by_text("1 line added, 0 removed").wait_for()
    assert str(2**63 - 1) in page.inner_text("ins")
    page.get_by_label("Compare with").select_option(label="version 1")
    page.get_by_text("2 lines added, 0 removed").wait_for()
    assert page.locator("option:checked").all_inner_texts() == ["3 (latest)", "version 1"]
    assert "支付 <img src=x>" in page.locator("ins").first.inner_text()
    check_layout(page)

    page.goto(f"{address}#group=orders")
    page.get_by_text("The causes need the permission Read on the dead-letter topic.").wait_for()
    page.get_by_text("1 job has failed.").wait_for()
    assert "rejected" not in page.request.get(f"{address}api/group?name=orders", headers=login).text()
