"""The search and the dead letters of the status page, in a browser."""

import json
import re
import time
from concurrent.futures import ThreadPoolExecutor
from urllib.request import urlopen

import pytest

from harness.broker import MillraceCluster
from records.support import ORDERS, UNUSUAL, Commands, allow, secure

from .layout import wait_for_texts

pytestmark = pytest.mark.xdist_group("status-page")


@pytest.fixture(scope="module")
def cluster(broker_kind, tmp_path_factory):
    """The page is on broker 1, which has only one of the three partitions of `orders`."""
    if broker_kind != "millrace":
        pytest.skip("Apache Kafka has no status page")
    brokers = MillraceCluster(tmp_path_factory.mktemp("search"))
    try:
        commands = Commands(brokers.start())
        commands.write_orders("orders", options="--replicas 1")
        yield commands
    finally:
        brokers.close()


@pytest.fixture
def page(cluster, browser, output, request):
    """A page that must report no error. Its last state is saved as a picture."""
    page = browser.new_page(viewport={"width": 1100, "height": 800}, base_url=f"http://localhost:{cluster.broker.http_port}/")
    page.set_default_timeout(60_000)
    errors = []
    page.on("pageerror", lambda error: errors.append(str(error)))
    yield page
    page.screenshot(path=output / f"{request.node.name}.png")
    assert errors == []
    assert not re.search(r"undefined|NaN", page.inner_text("body"))
    page.close()


def search(page, **fields):
    for name, text in fields.items():
        page.locator(f"#search [name={name}]").fill(text)
    page.get_by_role("button", name="Search").click()


def found_keys(page):
    return page.locator("#records td.key").all_inner_texts()


def test_it_searches_the_partitions_of_all_brokers(page):
    page.goto("/")
    page.get_by_role("link", name="Search records").click()
    search(page, search="ord*", field="customer.id=7")
    page.get_by_text(f"Searched all {ORDERS + UNUSUAL:,} offsets.").wait_for()
    assert found_keys(page) == [f"k{number}" for number in reversed(range(7, ORDERS, 1000))]
    search(page, field="id")
    page.get_by_text("field: expected PATH=VALUE").wait_for()
    search(page, field="", **{"from": "01/02/2026"})
    page.get_by_text("write 2026-01-02 or 2026-02-01").wait_for()
    search(page, **{"from": "@1769860800"})
    page.get_by_text("for seconds, write @1769860800000").wait_for()
    search(page, **{"from": "1h"})
    page.get_by_text("Searched all 0 offsets.").wait_for()
    search(page, partition="0", **{"from": "3000"})
    page.get_by_text(f"Found {UNUSUAL} records").wait_for()
    for button in page.locator(".unfold").all():
        button.click()
    text = page.inner_text("#records")
    assert all(part in text for part in ["Key\n0xff00", "raw\n0xfffe", "0x0001fe", "<img src=x>", "first 1 KiB of"]), text
    assert page.locator("img").count() == 0, "records are shown as text"


def test_a_search_stops_and_continues_without_losing_a_record(page):
    page.set_viewport_size({"width": 390, "height": 800})
    held = []
    page.route("**/api/search?*next=*", lambda route: held.append(route), times=1)
    page.goto("/#search=orders&header=trace&to=60&order=oldest")
    page.get_by_text(re.compile(r"Searching: [1-9]")).wait_for()
    page.get_by_role("button", name="Stop").click()
    page.get_by_text("Stopped after").wait_for()
    # The response to a stopped search arrives late, and its records must appear once.
    with page.expect_response("**/api/search?*"):
        held[0].continue_()
    assert 0 < len(found_keys(page)) <= 50
    assert page.evaluate("document.documentElement.scrollWidth") == 390, "nothing is wider than the phone"
    expected = [f"k{number}" for partition in range(3) for number in range(partition, 180, 3)]
    for first in range(50, 180, 50):
        page.get_by_role("button", name="Next").click()
        wait_for_texts(page, "#records td.key", expected[first : first + 50])
    page.get_by_text("Searched all 180 offsets.").wait_for()


def test_a_queue_shows_its_dead_letters_with_a_link_to_the_job(page, cluster):
    cluster.write_dead_letters("mails", 2)
    page.goto("/#group=mails")
    page.get_by_text("2 jobs, 1 cause").wait_for()
    page.get_by_text("Offset rejected by client.").click()
    page.get_by_role("link", name="mails-1@0", exact=True).wait_for()
    assert page.locator(".cause").count() == 2
    page.get_by_role("link", name="mails-1@0", exact=True).click()
    page.locator(".whole").get_by_text("k1").wait_for()
    page.go_back()
    page.get_by_text("millrace dead-letters retry mails --all").wait_for()


def test_a_search_needs_a_login_and_obeys_acls(page, new_broker):
    admin, _ = secure(new_broker("search-login"))
    for topic in ["open", "listed", "hidden"]:
        admin.run(f"topics create {topic}")
        admin.run(f"produce {topic}", f"needle in {topic}\n")
    allow(admin, "Read", "--topic open")
    allow(admin, "Describe", "--topic listed")
    address = f"http://localhost:{admin.broker.http_port}/"
    assert page.request.get(f"{address}api/search?topics=open").status == 403
    assert "open" not in page.request.get(f"{address}api/search?topics=*").text()
    page.goto(f"{address}#search=*&text=needle")
    page.get_by_label("User").fill("shop")
    page.get_by_label("Password").fill("secret")
    page.get_by_role("button", name="Log in").click()
    page.get_by_text("they need the permission Read: listed.").wait_for()
    assert page.locator(".record .value").all_inner_texts() == ["needle in open"]
    assert "hidden" not in page.inner_text("main")
    login = {"authorization": "Basic c2hvcDpzZWNyZXQ="}
    assert page.request.get(f"{address}api/search?topics=listed", headers=login).status == 403
    step = page.request.get(f"{address}api/search?topics=*&next=hidden:0:0:1", headers=login).json()
    assert [record["topic"] for record in step["records"]] == ["open"]
    page.get_by_role("button", name="Log out shop").click()
    page.get_by_role("button", name="Log in").wait_for()
    assert "needle in" not in page.content()


def test_parallel_searches_leave_most_of_a_core_to_clients(cluster, new_broker):
    """A step that does not reach the end works for 0.1 s, and then all searches pause for 0.3 s. A busy machine only adds to that."""
    broker = new_broker("search-share").start()

    def step(_):
        with urlopen(f"http://localhost:{broker.http_port}/api/search?topics=orders-*&field=customer.id=none", timeout=90) as response:
            return json.load(response)

    # A faster broker needs more records to fill its steps.
    for size in range(6):
        Commands(broker).write_orders(f"orders-{size}", 9000 << size)
        started = time.monotonic()
        with ThreadPoolExecutor(8) as pool:
            steps = list(pool.map(step, range(8)))
        elapsed_s = time.monotonic() - started
        if all(result["next"] for result in steps):
            break
    assert all(result["searched"] and result["next"] for result in steps)
    assert elapsed_s >= 8 * 0.1 + 7 * 0.3
