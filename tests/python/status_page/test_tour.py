"""Opens every view of three brokers on a desktop and a phone: healthy, and with one and two brokers dead.

It leaves a picture of each in target/tests-output/page, and `pytest -s` prints how long each view took.
"""

from __future__ import annotations

import json
import time
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from harness.paths import OUTPUT
from harness.waiting import until
from records.support import Commands, avro_record

from .layout import check_layout
from .test_cluster_page import Cluster

if TYPE_CHECKING:
    from playwright.sync_api import Browser, Page

pytestmark = [pytest.mark.long, pytest.mark.xdist_group("status-page")]

SETTINGS = {
    "offsets.topic.num.partitions": 3,
    "share.coordinator.state.topic.num.partitions": 3,
    "transaction.state.log.num.partitions": 1,
    "log.cleaner.backoff.ms": 500,
}
GROUP = "請求/Büro"
# The address of each view, and a text that it has in every state of the cluster.
VIEWS = {
    "overview": ("", "Search records"),
    "topics": ("topics", "dlq.mails"),
    "groups": ("groups", "Consumer groups"),
    "queues": ("queues", "Queues"),
    "schemas": ("schemas", "shop/注文.avsc"),
    "brokers": ("brokers", "serves this page"),
    "records": ("topic=orders&column=city", "القاهرة"),
    "transactions": ("topic=ledger", "abort marker"),
    "compacted": ("topic=profiles", "null"),
    "lonely": ("topic=lonely", "Partitions"),
    "partitions": ("topic=orders&tab=partitions", "Partition 2"),
    "readers": ("topic=orders&tab=groups", "Groups"),
    "settings": ("topic=profiles&tab=settings", "cleanup.policy"),
    "search": ("search=*&text=東京", "東京"),
    "record": ("record=orders&partition=0&offset=0", "9007199254740993"),
    "subject": ("subject=shop/注文.avsc", "Version 1"),
    "group": (f"group={GROUP}", GROUP),
    "queue": ("group=mails", "mails"),
}
IS_LOADED = "() => document.querySelector('main').ariaBusy === 'false' && !document.body.textContent.includes('Searching')"


def fill(shop: Commands) -> None:
    shop.run("topics create orders ledger --partitions 3")
    for subject in ["orders-value", "shop/注文.avsc"]:
        shop.register(subject, avro_record(id="long", city="string"))
    for number, city in enumerate(["Zürich", "東京", "القاهرة"]):
        shop.run(f"produce orders --partition {number} --schema orders-value", json.dumps({"city": city, "id": 2**53 + 1 + number}))
    shop.client("single-transactions", "ledger", "commit", "abort")

    shop.run("topics create profiles --partitions 1 -c cleanup.policy=compact -c segment.ms=1 -c min.cleanable.dirty.ratio=0")
    shop.run("produce profiles -K =", "Ольга=東京\n" * 100 + 'דנה={"עיר": "חיפה", "גיל": 31}\n')
    shop.run("produce profiles --format json", '{"key": "José", "value": null}')
    shop.run("topics create lonely --assign 3")
    shop.run("produce lonely", "only on broker 3\n")

    shop.run(f"groups reset {GROUP} --topic orders --topic lonely --to earliest --yes")
    shop.write_dead_letters("mails", 2)
    shop.run("produce mails", "waiting\n")
    until("the topic is compacted", lambda: len(shop.lines("consume profiles --to latest")) == 3, 90, 1)


def visit_views(page: Page, state: str, errors: list[str]) -> None:
    """Continues after an error, so that all pictures are taken."""
    for name, (address, text) in VIEWS.items():
        started = time.monotonic()
        page.evaluate("address => new Promise((done) => { onhashchange = () => done(); location.hash = address; })", address)
        until(f"{name} is loaded", lambda: page.evaluate(IS_LOADED), 60, 0.05)
        print(f"{state}, {name}: {time.monotonic() - started:.1f} s")

        for device, width in [("phone", 390), ("desktop", 1280)]:
            page.set_viewport_size({"width": width, "height": 720})
            page.screenshot(path=OUTPUT / "page" / f"{state}-{device}-{name}.png", full_page=True)
            try:
                check_layout(page)
                assert text in page.inner_text("main")
            except AssertionError as error:
                errors.append(f"{state}, {device}, {name}: {error}")


def test_every_view_works_while_brokers_die(browser: Browser, tmp_path: Path, request: pytest.FixtureRequest) -> None:
    cluster = Cluster(tmp_path, SETTINGS)
    request.addfinalizer(cluster.close)
    fill(Commands(cluster.start()))
    page = browser.new_page(base_url=f"http://localhost:{cluster.http_port}/")
    errors: list[str] = []
    page.on("pageerror", lambda error: errors.append(str(error)))

    page.goto("/#brokers")
    visit_views(page, "healthy", errors)
    for state, broker, sign in [("one-dead", 3, "offline"), ("two-dead", 2, "does not answer")]:
        cluster.kill_broker(broker)
        page.goto("/#brokers")
        page.get_by_role("table", name="Brokers").get_by_text(sign).first.wait_for()
        visit_views(page, state, errors)
    assert not errors, "\n".join(errors)
