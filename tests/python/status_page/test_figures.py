"""A figure on the status page is whole and current, or says that it is not. Each test has its own broker."""

import contextlib
import json
import re
import subprocess
import time

import pytest

from harness.broker import MillraceCluster
from harness.waiting import until
from records.support import Commands, allow, secure

from .layout import check_layout, wait_for_texts

SETTINGS = {
    "offsets.topic.num.partitions": 1, "share.coordinator.state.topic.num.partitions": 1, "group.initial.rebalance.delay.ms": 0,
    "log.retention.check.interval.ms": 1000,
}  # fmt: skip
KEYS = "#records td.key"


@pytest.fixture
def shop(browser, new_broker):
    with contextlib.closing(new_broker("figures", **SETTINGS).start()) as broker:
        yield Commands(broker)


@pytest.fixture
def page(browser, shop, output, request):
    page = browser.new_page(viewport={"width": 1280, "height": 720}, base_url=f"http://localhost:{shop.broker.http_port}/")
    errors = []
    page.on("pageerror", lambda error: errors.append(str(error)))
    yield page
    page.screenshot(path=output / f"{request.node.name}.png")
    assert errors == []
    check_layout(page)
    page.close()


@pytest.fixture
def run_shell(shop):
    """Starts a script in which `$B` names the broker, and ends it with the test."""
    with contextlib.ExitStack() as stack:

        def start(script):
            program = shop.argv("")[0]
            stack.callback(shop.broker.spawn(["bash", "-c", f"M={program} B='-b {shop.broker.bootstrap}'; {script}"]).kill)

        yield start


def produce(shop, topic, records):
    shop.run(f"produce {topic} --format json", "".join(json.dumps(record) + "\n" for record in records))


def summary(page, group):
    answer = page.request.get(f"/api/group?name={group}")
    return (answer.ok and answer.json()["summary"]) or {}


def tile(page, name):
    return page.locator(".numbers > div").filter(has=page.get_by_text(name, exact=True)).locator("dd").first.inner_text()


@pytest.mark.ci
def test_a_search_says_at_least_until_it_has_counted_all_matches(page, shop):
    shop.run("topics create orders --partitions 3")
    produce(shop, "orders", ({"value": {"declined": number % 19 == 0}, "partition": number % 3} for number in range(20_000)))
    page.goto("/#topic=orders&field=declined=true&live=on")
    page.get_by_text(re.compile(r"Found at least [\d,]+ records")).wait_for()
    page.get_by_role("button", name="Count all").click()
    page.get_by_text("Found 1,053 records").wait_for(timeout=90_000)

    produce(shop, "orders", [{"value": {"declined": True}}])
    page.get_by_text("Found 1,054 records").wait_for()


def test_the_address_of_a_range_of_time_has_the_same_records_in_every_zone(browser, page, shop):
    shop.run("topics create times --config retention.ms=-1")
    produce(shop, "times", ({"key": str(hour), "timestamp_ms": 1_767_225_600_000 + hour * 3_600_000} for hour in range(24)))
    with browser.new_page(timezone_id="Asia/Shanghai") as shanghai, browser.new_page(timezone_id="America/New_York") as new_york:
        shanghai.goto(f"http://localhost:{shop.broker.http_port}/#topic=times")
        shanghai.get_by_label("From").fill("2026-01-01 10:00")
        shanghai.get_by_label("Before").fill("2026-01-01 12:00")
        shanghai.keyboard.press("Enter")
        wait_for_texts(shanghai, KEYS, ["3", "2"])

        new_york.goto(shanghai.url)
        wait_for_texts(new_york, KEYS, ["3", "2"])
        new_york.get_by_text("Records from 2025-12-31 21:00:00.000-05:00").wait_for()
        new_york.get_by_text("The form has the time zone Asia/Shanghai.").wait_for()
        page.goto(shanghai.url)
        wait_for_texts(page, KEYS, ["3", "2"])


def test_a_live_view_has_only_the_records_that_exist(page, shop):
    produce(shop, "again", [{"key": "old"}] * 3)
    page.goto("/#topic=again")
    wait_for_texts(page, KEYS, ["old"] * 3)

    # The page must not see the time without the topic.
    held = []
    page.route("**/api/status*", lambda route: held.append(route), times=1)
    until("the page waits", lambda: page.evaluate("true") and held)
    shop.run("topics delete again --yes")
    produce(shop, "again", [{"key": "trimmed"}, {"key": "new"}])
    held[0].continue_()
    wait_for_texts(page, KEYS, ["new", "trimmed"])

    shop.run("topics trim again --before 1 --yes")
    wait_for_texts(page, KEYS, ["new"])


def test_a_pasted_space_and_a_wrong_address_are_explained(page, shop):
    produce(shop, "orders", [{"key": "o-17"}])
    page.goto("/#topic=orders")
    page.get_by_label("Key").fill("o-17 ")
    page.keyboard.press("Enter")
    page.get_by_text('key "o-17 " is taken literally, with the space at its end').wait_for()
    assert "space at its end" in shop.run("consume orders --to latest --key 'o-17 '").stderr

    for address, text in [("topic=orders&partition=x", "has no valid partition"), ("group=", "lacks a name"), ("record=orders&partition=0&offset=x", "has no valid")]:
        page.goto(f"/#{address}")
        page.get_by_text(f"The address of this page {text}").wait_for()


def test_the_list_of_topics_has_their_last_writes(page, shop):
    shop.run("topics create stopped unused --config retention.ms=-1")
    produce(shop, "stopped", [{"timestamp_ms": int(time.time() - 3.5 * 86_400) * 1000}])
    page.goto("/#topics")
    wait_for_texts(page, "td[data-label='Last write']", ["3d\u00a012h ago", "empty"])


def test_a_failed_command_has_its_status_and_error_and_its_queue_comes_first(page, shop):
    shop.run("queues create workers --topic jobs --yes")
    shop.run("config set group workers share.delivery.count.limit=2")
    shop.run("produce jobs", "job\n")
    for number in range(7):
        shop.run(f"groups reset late-{number} --topic jobs --to earliest --yes")
        shop.run(f"config set group late-{number} consumer.patience.ms=1000")
    script = "echo starting >&2; echo disk full >&2; exit 3"
    assert shop.error(f"consume jobs --queue workers --count 2 --exec '{script}'").count("starting\ndisk full\n") == 2

    page.goto("/#group=workers")
    page.locator(".failure summary").get_by_text("exit status 3: disk full").wait_for()
    assert "exit status 3: disk full" in shop.out("dead-letters list workers")
    page.goto("/")
    page.get_by_text("7 groups are behind.").wait_for()
    page.get_by_text("worst first, 6 of 8").wait_for()
    assert page.get_by_role("table", name="Groups and queues").locator("tbody th").first.inner_text() == "workers"


def test_an_empty_list_of_clients_says_that_it_has_only_those_of_the_user(page, new_broker):
    admin, _ = secure(new_broker("figures-acls", **SETTINGS))
    admin.run("produce orders", "order\n")
    allow(admin, "Describe", "--topic orders")
    page.goto(f"http://localhost:{admin.broker.http_port}/#topic=orders&tab=clients")
    page.get_by_label("User").fill("shop")
    page.get_by_label("Password").fill("secret")
    page.get_by_role("button", name="Log in").click()
    page.get_by_text("None of your own clients has written").wait_for()


def test_the_largest_writer_comes_first_also_between_its_bursts(page, shop):
    for client, records in [("bursts", 500), ("store-101", 50), ("store-202", 60)]:
        shop.run(f"produce orders -X client.id={client}", ("x" * 999 + "\n") * records)
    for client in ["first", "second"]:
        shop.run(f"consume orders --to latest -X client.id={client}")

    rows = json.loads(shop.out("clients --topic orders -o json"))
    assert [(row["client"], row["folded"]) for row in rows[:2]] == [("bursts", None), ("store-*", "2 ids, largest store-202")]
    assert rows[0]["bytes_in"] > 4 * rows[1]["bytes_in"] > 0
    page.goto("/#topic=orders&tab=clients")
    page.get_by_text("A * replaces the numbers").wait_for()
    names = page.get_by_role("table", name="Clients").locator("tbody th").all_inner_texts()
    assert [name.split("\n")[0].strip() for name in names[:2]] == ["bursts", "store-* (2 ids, largest store-202)"]
    assert page.locator("td[data-label=Written]").first.inner_text() != "0\u00a0B/s"


def test_the_header_of_a_topic_says_how_long_unread_records_wait_and_if_syncs_are_off(page, shop):
    shop.run("topics create plain")
    shop.run("topics create metrics --config retention.ms=7d --config flush.messages=9223372036854775807")
    page.goto("/#topic=plain")
    page.get_by_text("14d if a group has not read them").wait_for()
    assert "Sync" not in page.inner_text(".numbers")
    page.goto("/#topic=metrics")
    page.get_by_text("also for unread records").wait_for()
    assert tile(page, "Sync of each record") == "off"


def test_a_failure_comes_first_under_the_pointer_and_has_one_sentence_without_colors(page, shop):
    shop.run("produce orders", "order\n" * 10)
    shop.run("config set group billing consumer.patience.ms=1000")
    shop.run("consume orders --group billing --from-beginning --count 1")
    shop.run("queues create mails --yes")
    shop.run("config set group mails share.delivery.count.limit=2 share.retry.backoff.ms=0")
    page.goto("/")
    table = page.get_by_role("table", name="Groups and queues")
    table.locator("tbody tr:first-child .warning").wait_for(timeout=60_000)
    table.locator("tbody tr").first.hover()

    # The first job succeeds, so the missing command fails only the second one.
    shop.run("produce mails", "true\nmissing\n")
    script = """read -r job; $job 2>/dev/null || { printf '\\033[31mno mailer\\033[0m' >&2; exit 127; }"""
    worker = subprocess.run([*shop.argv("consume mails --queue mails --until-end"), "--exec", script], capture_output=True, text=True, timeout=60, check=False)
    assert "has failed in attempt 2" in worker.stderr and "cannot start" not in worker.stderr, worker.stderr

    table.locator("tbody tr:first-child").get_by_text("1 job has failed", exact=True).wait_for(timeout=60_000)
    assert page.locator(".answers li").nth(1).inner_text().startswith("1 job has failed.")
    page.goto("/#group=mails")
    page.get_by_text("exit status 127: no mailer", exact=True).first.wait_for()


def test_a_reset_is_not_reading(page, shop):
    shop.run("produce orders", "order\n" * 5000)
    shop.run("config set group billing consumer.patience.ms=5000")
    shop.run("consume orders --group billing --from-beginning --count 10")
    page.goto("/#group=billing")
    is_stopped = lambda group: group.get("cause") == "no-members" and group["read"] is not None
    before = until("the group is known to be stopped", lambda: is_stopped(group := summary(page, "billing")) and group, 60, 0.5)
    page.get_by_text("Commands").click()
    page.get_by_text("Skip all unread records (stop all members first)").wait_for()

    shop.run("groups reset billing --to 4000 --yes")
    after = until("the reset is shown", lambda: (group := summary(page, "billing"))["lag"] == 1000 and group, 30, 0.1)
    assert after["cause"] == "no-members" and after["read"] <= before["read"]
    until("the page has the new lag", lambda: tile(page, "Lag in records") == "1,000")
    assert page.inner_text(".answers").startswith("No consumer is running")


def test_a_reset_of_a_queue_finishes_no_jobs(page, shop):
    shop.run("queues create workers --topic jobs --yes")
    shop.run("produce jobs", "job\n" * 5000)
    until("the rate is known", lambda: summary(page, "workers").get("read") == 0, 60, 0.5)

    shop.run("groups reset workers --queue --topic jobs --to 4000 --yes")
    until("the reset is shown", lambda: summary(page, "workers")["lag"] == 1000, 30, 0.1)
    rates = lambda: re.findall(r"^millrace_group_read_records_per_second{.*} (\S+)$", page.request.get("/metrics").text(), re.MULTILINE)
    assert [float(rate) for rate in until("the rate is known again", rates, 60, 0.5)] == [0]
    page.goto("/#group=workers")
    page.get_by_text("No consumer is running").wait_for()


def test_a_rare_record_is_not_rounded_to_0(page, shop):
    shop.run("topics create rare")
    page.goto("/#topic=rare&tab=partitions")
    until("the rate is known", lambda: tile(page, "Written") == "0/s")
    shop.run("produce rare", "record\n")
    until(lambda: f"the record is shown: {tile(page, 'Written')}", lambda: re.fullmatch(r"0\.\d+/s", tile(page, "Written")))


@pytest.mark.long
def test_the_sentence_and_the_chart_of_a_slow_group_agree_with_its_tiles(page, shop, run_shell):
    shop.run("produce orders", "order\n" * 2000)
    run_shell("while sleep 1; do seq 20; done | $M produce orders $B")
    run_shell(slow_reader("orders", 15))
    until("the group has committed", lambda: summary(page, "slow").get("last_commit_ms"), 60, 0.5)
    page.goto("/#group=slow")
    until("the rates are known", lambda: tile(page, "Records written") != "–", 60, 0.5)
    assert "not known" not in page.inner_text(".answers")

    page.locator(".chart").first.wait_for(timeout=90_000)
    texts = "() => ['.numbers dd', '.chart figcaption .backlog'].map((selector) => document.querySelector(selector).textContent)"
    for _ in range(3):
        lag, charted = page.evaluate(texts)
        assert charted == f"records {lag}"
        page.wait_for_event("response", lambda response: "api/group" in response.url)


def slow_reader(topic, rate):
    """A member of the group `slow`. Its long lines fill the pipe, so that it commits no more than the loop has read."""
    options = "--from-beginning --format '%v'\"$(printf %4000s)\"'\\n' -X fetch.max.bytes=200 -X max.poll.records=5 -X auto.commit.interval.ms=500"
    return f"$M consume {topic} --group slow {options} $B | while head -c {rate * 4000} >/dev/null; do sleep 1; done"


@pytest.mark.long
def test_a_group_that_retention_keeps_overtaking_is_never_green(page, shop, run_shell):
    shop.run("topics create short --config retention.ms=3000 --config segment.ms=1000")
    run_shell("while sleep 0.2; do seq 20; done | $M produce short $B")
    run_shell(slow_reader("short", 20))
    until("records are lost", lambda: summary(page, "slow").get("cause") == "falling-behind", 90, 0.5)
    page.goto("/#group=slow")
    for _ in range(15):
        page.wait_for_event("response", lambda response: "api/group" in response.url)
        assert summary(page, "slow")["cause"] == "falling-behind"
    assert "Falls behind" in page.inner_text(".answers")


@pytest.mark.long
def test_what_was_written_while_no_page_was_open_is_no_current_rate(page, tmp_path):
    with contextlib.closing(MillraceCluster(tmp_path, SETTINGS)) as brokers:
        cluster = Commands(brokers.start())
        cluster.run("topics create idle --partitions 3")
        address = f"http://localhost:{brokers.http_port}/"
        until("the page measures", lambda: page.request.get(f"{address}api/status").json()["is_measured"], 30, 0.5)
        subprocess.run(cluster.argv("produce idle"), input=b"record\n" * 30_000, check=True, timeout=60)
        # The pause is the subject of the test, and any request would end it. A broker's own rates cover up to 25 s.
        time.sleep(26)

        page.goto(f"{address}#topic=idle&tab=partitions")
        assert until("the rate is known", lambda: (text := tile(page, "Written")) != "not known" and text) == "0/s"


def test_no_group_is_caught_up_beside_a_lag(page, shop):
    shop.run("produce orders", "order\n")
    shop.run("consume orders --group billing --from-beginning --count 1")
    page.goto("/#group=billing")
    page.get_by_text("Caught up.").wait_for()
    assert "caught-up" in shop.run("groups describe billing -o json").stdout

    # The coordinator's last sample is older than these records.
    shop.run("produce orders", "order\n" * 50)
    assert "caught-up" not in shop.run("groups describe billing -o json").stdout
    page.reload()
    page.get_by_role("table", name="Partitions").get_by_text("50", exact=True).first.wait_for()
    assert "Caught up" not in page.inner_text("main")
