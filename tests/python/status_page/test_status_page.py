"""The status page in a browser, with a real broker, records and groups."""

import json
import re
import subprocess

import pytest

from harness.paths import MILLRACE, python_of, require
from harness.process import Process, run_python
from harness.waiting import until

from .health import wait_until_healthy
from .layout import check_layout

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
        self.run("config", "set", "group", HOSTILE, "consumer.patience.ms=1")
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


@pytest.mark.ci
def test_it_says_whether_the_broker_works_and_who_is_behind(page):
    wait_until_healthy(page, "The broker")
    page.get_by_text("1 group is behind.").wait_for()
    row = page.get_by_role("row").filter(has=page.get_by_role("link", name=HOSTILE))
    assert "No consumer is running" in row.inner_text()
    check_layout(page)

    page.get_by_role("link", name="Topics").click()
    page.get_by_role("heading", name="Topics", level=1).wait_for()
    page.get_by_role("link", name="orders").click()
    page.get_by_text('{"order": 19, "paid": true}').wait_for()


def test_a_group_shows_which_member_reads_what(page):
    page.get_by_role("link", name="billing").click()
    page.get_by_text("Caught up.").wait_for()
    partitions = page.get_by_role("table", name="Partitions").locator("tbody tr").all_inner_texts()
    assert len(partitions) == 2
    for partition in partitions:
        assert re.search(r"orders-[01]\s.*\(127\.0\.0\.1\)", partition, re.DOTALL), partition


def test_new_records_appear_on_the_page_of_their_topic(page, fixture):
    page.get_by_role("link", name="orders").first.click()
    page.get_by_text('{"order": 19, "paid": true}').wait_for()
    note = "<b>long records are indented</b>" * 3
    fixture.produce({"id": 12345678901234567890, "note": note})
    page.locator(".value").get_by_text("12345678901234567890").click()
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
    wait_until_healthy(page, "The broker")
    page.route("**/api/**", lambda route: route.abort())
    page.get_by_text("The broker has not answered since").wait_for()
    page.unroute("**/api/**")
    page.get_by_text("The broker has not answered since").wait_for(state="hidden")


def test_it_says_that_it_waits_for_a_slow_view(page):
    note = "getComputedStyle(document.querySelector('main'), '::before').content"
    held = []
    page.route("**/api/group?*", lambda route: held.append(route))
    page.get_by_role("link", name="billing").click()
    until("the page says that it waits", lambda: "Waiting" in page.evaluate(note) and held)
    held[0].continue_()
    page.get_by_role("heading", name="billing").wait_for()
    assert page.evaluate(note) == "none"


# Commits one transaction, aborts one, and leaves one open.
PRODUCER = """
import os, sys
from confluent_kafka import Producer
settings = {"transactional.id": sys.argv[1], "transaction.timeout.ms": 900_000}
producer = Producer({"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"], **settings})
producer.init_transactions()
for value, end in [("paid", producer.commit_transaction), ("cancelled", producer.abort_transaction), ("pending", None)]:
    producer.begin_transaction()
    producer.produce("payments", value)
    producer.flush()
    if end:
        end()
"""
CONSUMER = """
import sys
from confluent_kafka import Consumer
settings = {"group.id": "ledger", "group.protocol": "consumer", "client.id": "ledger-1", "auto.offset.reset": "earliest"}
consumer = Consumer({"bootstrap.servers": sys.argv[1], **settings})
consumer.subscribe(["payments"])
while True:
    consumer.commit(consumer.poll(), asynchronous=False)
"""


def test_it_shows_transactions_and_a_group_of_the_consumer_protocol(page, fixture, request):
    require("confluent-kafka")
    fixture.run("topics", "create", "payments", "--partitions", "1")
    run_python("confluent-kafka", "-c", PRODUCER, HOSTILE, bootstrap=fixture.broker.bootstrap)
    argv = [python_of("confluent-kafka"), "-c", CONSUMER, fixture.broker.bootstrap]
    request.addfinalizer(Process(argv, fixture.directory / "ledger.log").kill)
    page.get_by_role("table", name="Topics").get_by_role("link", name="payments").click()
    records = page.locator(".record")
    records.filter(has_text="pending").filter(has_text="waits for an open transaction").wait_for()
    records.filter(has_text="cancelled").filter(has_text="aborted").wait_for()
    assert records.filter(has_text="paid").locator(".pill").count() == 0
    assert [records.filter(has_text=f"{kind} marker").count() for kind in ["commit", "abort"]] == [1, 1]
    page.get_by_label("Text anywhere").fill("d")
    page.get_by_label("Text anywhere").press("Enter")
    page.get_by_text("A transaction is open at offset 4.").wait_for()
    page.get_by_text("Searched 4 offsets.").wait_for()
    assert records.count() == records.filter(has_text="paid").count() == 1, "a search finds only committed records"
    page.get_by_role("link", name="Partitions").click()
    page.get_by_role("table", name="Open transactions").get_by_text(HOSTILE).wait_for()
    assert page.locator("img").count() == 0, "names are shown as text"

    fixture.run("transactions", "abort", "payments:0", "--yes")
    page.locator(".tabs").get_by_role("link", name="Groups").click()
    page.get_by_role("link", name="ledger").click()
    page.get_by_text("Caught up.").wait_for()
    page.get_by_text("consumer protocol, assignor uniform").wait_for()
    page.get_by_role("table", name="Partitions").get_by_text("ledger-1 (127.0.0.1)").wait_for()


def test_it_shows_a_queue_with_its_members_and_waiting_dead_letters(page, fixture, request):
    queue = f"workers {HOSTILE}"
    fixture.run("topics", "create", "jobs", "--partitions", "1")
    fixture.run("produce", "jobs", stdin="broken\n")
    fixture.run("config", "set", "group", queue, "errors.deadletterqueue.topic.name=dlq.jobs")
    fixture.run("groups", "reset", queue, "--queue", "--topic", "jobs", "--to", "earliest", "--yes")
    queues = page.get_by_role("table", name="Queues")
    queues.get_by_text("No consumer is running").wait_for()
    argv = fixture.argv("kafka-console-share-consumer", "--topic", "jobs", "--group", queue, "--reject")
    request.addfinalizer(Process(argv, fixture.directory / "workers.log").kill)
    page.get_by_text("queues whose dead letters cannot be stored: 1").wait_for()
    queues.get_by_role("link", name=queue).click()
    page.get_by_text("1 dead letter cannot be stored.").wait_for()
    page.get_by_text("dead letters go to dlq.jobs").wait_for()
    page.get_by_role("table", name="Workers").get_by_text("127.0.0.1").wait_for()
    assert page.locator("img").count() == 0, "names are shown as text"
    assert not re.search(r"undefined|null|NaN", page.inner_text("main"))
    assert page.evaluate("document.documentElement.scrollWidth") == 390, "nothing is wider than the phone"

    fixture.run("topics", "create", "dlq.jobs", "--config", "errors.deadletterqueue.group.enable=true")
    page.get_by_text("1 job has failed.", exact=True).wait_for()
    assert page.locator(".good").count() == 0
