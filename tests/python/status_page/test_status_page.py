"""The status page in a browser, with a real broker, records and groups."""

import contextlib
import json
import re
import subprocess

import pytest
from confluent_kafka import Consumer, Producer

from harness.browser import chromium
from harness.paths import MILLRACE
from harness.process import Process

pytestmark = pytest.mark.xdist_group("status-page")

# Group ids can contain any character.
HOSTILE = "<img src=x onerror=alert(1)>"
DEADLINE_MS = 30_000


class Fixture:
    """A broker with two topics and two groups: `billing` is running, the other one has stopped after 2 of 20 records."""

    def __init__(self, broker, directory):
        self.broker = broker
        self.directory = directory
        self.address = f"http://localhost:{broker.http_port}/"
        self.run("topics", "create", "orders", "--partitions", "2")
        self.run("topics", "create", "returns")
        self.produce(*({"order": number, "paid": True} for number in range(20)))
        self.run("consume", "orders", "--group", HOSTILE, "--from-beginning", "--count", "2")
        argv = self.argv("consume", "orders", "--group", "billing", "--from-beginning")
        self.member = Process(argv, directory / "billing.log")

    def argv(self, *arguments):
        return [str(MILLRACE), *arguments, "--bootstrap-server", self.broker.bootstrap]

    def run(self, *arguments, stdin=""):
        done = subprocess.run(self.argv(*arguments), input=stdin, capture_output=True, text=True, timeout=60, cwd=self.directory)
        assert done.returncode == 0, done.stderr

    def produce(self, *values):
        self.run("produce", "orders", stdin="".join(json.dumps(value) + "\n" for value in values))


@pytest.fixture(scope="module")
def fixture(broker_kind, new_broker, tmp_path_factory):
    if broker_kind != "millrace":
        pytest.skip("Apache Kafka has no status page")
    fixture = Fixture(new_broker("status-page").start(), tmp_path_factory.mktemp("status-page"))
    yield fixture
    fixture.member.kill()


@pytest.fixture(scope="module")
def browser():
    with chromium() as browser:
        yield browser


@pytest.fixture
def page(fixture, browser):
    """The page, on a phone. The browser must not report errors, such as violations of the Content-Security-Policy."""
    context = browser.new_context(viewport={"width": 390, "height": 800})
    context.set_default_timeout(DEADLINE_MS)
    page = context.new_page()
    errors = []
    # Requests that a test has aborted are no errors of the page.
    page.on("console", lambda message: "net::ERR_FAILED" in message.text or errors.append(message.text))
    page.on("pageerror", lambda error: errors.append(str(error)))
    page.goto(fixture.address)
    yield page
    assert errors == []
    context.close()


def test_it_says_whether_the_broker_works_and_who_is_behind(page):
    page.get_by_text("The broker is healthy.").wait_for()
    page.get_by_text("1 group is behind.").wait_for()
    row = page.get_by_role("row").filter(has=page.get_by_role("link", name=HOSTILE))
    assert "No consumer is running" in row.inner_text()
    assert page.locator("img").count() == 0, "names are shown as text"
    assert page.evaluate("document.documentElement.scrollWidth") == 390, "nothing is wider than the phone"


def test_a_group_shows_which_member_reads_what(page):
    page.get_by_role("link", name="billing").click()
    page.get_by_text("Caught up.").wait_for()
    partitions = page.get_by_role("table", name="Partitions").get_by_role("row").all_inner_texts()[1:]
    assert len(partitions) == 2
    for partition in partitions:
        assert re.search(r"orders-[01]\s.*\(127\.0\.0\.1\)", partition, re.DOTALL), partition


def test_new_records_appear_on_the_page_of_their_topic(page, fixture):
    page.get_by_role("link", name="orders").first.click()
    page.get_by_text('{"order": 19, "paid": true}').wait_for()
    note = "<b>long records are indented</b>" * 3
    fixture.produce({"id": 12345678901234567890, "note": note})
    page.get_by_text(f'{{\n  "id": 12345678901234567890,\n  "note": "{note}"\n}}').wait_for()


def test_a_record_with_a_timestamp_in_nanoseconds_is_shown(page, fixture):
    fixture.run("config", "set", "topic", "returns", f"message.timestamp.after.max.ms={2**63 - 1}")
    record = {"value": "from the future", "timestamp_ms": 1798000000000000000}
    fixture.run("produce", "returns", "--format", "json", stdin=json.dumps(record) + "\n")
    page.get_by_role("link", name="returns").click()
    page.get_by_text("from the future").wait_for()
    page.get_by_text("timestamp 1798000000000000000").wait_for()


def test_it_can_be_used_with_the_keyboard(page):
    page.get_by_role("link", name="returns").wait_for()
    page.keyboard.press("/")
    page.keyboard.type("orde")
    page.get_by_role("link", name="returns").wait_for(state="detached")
    link = page.get_by_role("table", name="Topics").get_by_role("link", name="orders")
    while not link.evaluate("link => link === document.activeElement"):
        assert page.evaluate("document.activeElement !== document.body"), "the link cannot be reached"
        page.keyboard.press("Tab")
    page.keyboard.press("Enter")
    page.get_by_role("heading", name="orders").wait_for()


def test_it_says_when_the_broker_does_not_answer(page, fixture):
    page.get_by_text("The broker is healthy.").wait_for()
    page.route("**/api/**", lambda route: route.abort())
    page.get_by_text("The broker has not answered since").wait_for()
    page.unroute("**/api/**")
    page.get_by_text("The broker has not answered since").wait_for(state="hidden")


def test_it_shows_transactions_and_a_group_of_the_consumer_protocol(page, fixture):
    fixture.run("topics", "create", "payments", "--partitions", "1")
    servers = {"bootstrap.servers": fixture.broker.bootstrap}
    producer = Producer({**servers, "transactional.id": HOSTILE})
    producer.init_transactions(60)
    for value, end in [("paid", producer.commit_transaction), ("cancelled", producer.abort_transaction), ("pending", None)]:
        producer.begin_transaction()
        producer.produce("payments", value)
        assert producer.flush(60) == 0
        if end:
            end(60)
    page.get_by_role("link", name="payments").click()
    page.get_by_role("table", name="Open transactions").get_by_text(HOSTILE).wait_for()
    records = page.locator(".record")
    records.filter(has_text="pending").filter(has_text="waits for an open transaction").wait_for()
    records.filter(has_text="cancelled").filter(has_text="aborted").wait_for()
    assert "read_committed" not in records.filter(has_text="paid").inner_text()
    assert [records.filter(has_text=f"{kind} marker").count() for kind in ["commit", "abort"]] == [1, 1]
    assert page.locator("img").count() == 0, "names are shown as text"
    producer.abort_transaction(60)

    settings = {"group.id": "ledger", "group.protocol": "consumer", "client.id": "ledger-1", "auto.offset.reset": "earliest"}
    with contextlib.closing(Consumer({**servers, **settings})) as consumer:
        consumer.subscribe(["payments"])
        consumer.commit(consumer.poll(60), asynchronous=False)
        page.goto(f"{fixture.address}#group=ledger")
        page.get_by_text("Caught up.").wait_for()
        page.get_by_text("consumer protocol, assignor uniform").wait_for()
        page.get_by_role("table", name="Partitions").get_by_text("ledger-1 (127.0.0.1)").wait_for()
