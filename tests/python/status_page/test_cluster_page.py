"""The status page of three brokers in a browser, healthy and with two of them killed."""

import os
import re
import signal
import subprocess

import pytest

from harness.broker import MillraceCluster
from harness.browser import chromium
from harness.paths import MILLRACE
from harness.waiting import until

from .health import wait_until_healthy

pytestmark = pytest.mark.xdist_group("status-page")

DEADLINE_MS = 30_000
# With three partitions of __consumer_offsets, each of these groups has another coordinator.
GROUPS = ["a", "b", "c"]


class Cluster(MillraceCluster):
    def argv(self):
        return [*super().argv(), "--restart-after", "3600"]

    def run(self, *arguments, stdin=""):
        argv = [MILLRACE, *arguments, "--bootstrap-server", self.bootstrap]
        done = subprocess.run(argv, input=stdin, capture_output=True, text=True, timeout=60, check=False)
        assert done.returncode == 0, done.stderr

    def kill_broker(self, number):
        pattern = rf"broker {number} .* process (\d+)"
        found = until("the process ids are printed", lambda: re.search(pattern, self.process.log.read_text()))
        os.kill(int(found[1]), signal.SIGKILL)


@pytest.fixture
def cluster(broker_kind, tmp_path):
    if broker_kind != "millrace":
        pytest.skip("Apache Kafka has no status page")
    cluster = Cluster(tmp_path, {"offsets.topic.num.partitions": 3, "group.initial.rebalance.delay.ms": 0})
    try:
        yield cluster.start()
    finally:
        cluster.close()


def test_it_shows_the_whole_cluster_and_nothing_green_that_is_unknown(cluster):
    cluster.run("topics", "create", "orders", "--assign", "2")
    cluster.run("produce", "orders", stdin="only on broker 2\n")
    for group in GROUPS:
        cluster.run("consume", "orders", "--group", group, "--from-beginning", "--count", "1")
    with chromium() as browser:
        page = browser.new_page(viewport={"width": 390, "height": 800})
        page.set_default_timeout(DEADLINE_MS)
        errors = []
        page.on("pageerror", lambda error: errors.append(str(error)))
        page.goto(f"http://localhost:{cluster.http_port}/")
        wait_until_healthy(page, "The cluster")
        page.get_by_text("No group is behind. 3 groups").wait_for()
        page.get_by_role("link", name="orders").first.click()
        page.get_by_text("only on broker 2").wait_for()

        cluster.kill_broker(3)
        cluster.kill_broker(2)
        page.get_by_text("The records of 1 partition are not known").wait_for()
        assert "There are no records" not in page.inner_text("main")
        page.get_by_role("link", name="Search").click()
        page.get_by_role("button", name="Search").click()
        page.get_by_text("orders-0 was not searched to its end").wait_for()
        assert "Searched all" not in page.inner_text("main")
        page.get_by_role("link", name="Overview").click()
        page.get_by_text("The cluster is not healthy. Brokers known to run: 1 of 3.").wait_for()
        page.get_by_text("It is not known whether groups are behind.").wait_for()
        page.get_by_text("broker 2 does not answer").wait_for()
        assert page.locator(".good").all_inner_texts() == ["running"], "only this broker is green"
        assert not re.search(r"not affected|undefined|null|NaN", page.inner_text("main"))
        assert page.evaluate("document.documentElement.scrollWidth") == 390, "nothing is wider than the phone"
        assert errors == []


@pytest.mark.long
def test_a_group_has_its_charts_as_soon_as_its_page_is_opened(cluster):
    cluster.run("topics", "create", "orders")
    cluster.run("produce", "orders", stdin="unread\n" * 7)
    cluster.run("groups", "reset", "billing", "--topic", "orders", "--to", "earliest", "--yes")
    address = f"http://localhost:{cluster.http_port}/"
    with chromium() as browser:
        page = browser.new_page()
        wait = lambda: re.search(r'millrace_group_wait_seconds{group="billing"} (.*)', metrics())
        metrics = lambda: "".join(page.request.get(f"http://localhost:{cluster.http_port + at}/metrics").text() for at in range(3))
        until("the coordinator has measured for two minutes", lambda: (found := wait()) and float(found[1]) > 120, 200, 2)
        page.goto(f"{address}#group=billing")
        page.get_by_role("img", name="Lag in the last").wait_for()
        page.get_by_text("records 7").wait_for()
