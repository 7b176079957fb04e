"""The lists, settings, commands and records of the status page, on one broker."""

from __future__ import annotations

import json
import os
import random
import re
import shlex
import socket
import subprocess
import threading
from collections.abc import Callable, Iterable, Iterator
from datetime import datetime
from typing import TYPE_CHECKING, Any
from urllib.parse import quote
from zoneinfo import ZoneInfo

import pytest

from harness.broker import Broker
from harness.jobs import queues
from harness.paths import MILLRACE
from harness.ports import free_port
from harness.waiting import until
from records.support import START_MS, Commands, allow, avro_record, secure

from .layout import check_layout, wait_for_texts

if TYPE_CHECKING:
    from playwright.sync_api import Browser, Page

pytestmark = pytest.mark.xdist_group("status-page")

SETTINGS = {"offsets.topic.num.partitions": 1, "share.coordinator.state.topic.num.partitions": 1, "log.retention.hours": 48, "log.cleaner.backoff.ms": 200}
KEYS = "#records td.key"


@pytest.fixture(scope="module")
def shop(browser: Browser, new_broker: Callable[..., Broker]) -> Commands:
    return Commands(new_broker("page-views", **SETTINGS, **{"http.api.listen": f"127.0.0.1:{free_port()}"}).start())


@pytest.fixture
def page(browser: Browser, shop: Commands) -> Iterator[Page]:
    address = f"http://localhost:{shop.broker.http_port}/"
    page = browser.new_page(viewport={"width": 1280, "height": 720}, base_url=address, permissions=["clipboard-read", "clipboard-write"])
    errors: list[str] = []
    page.on("pageerror", lambda error: errors.append(str(error)))
    yield page
    assert errors == []
    check_layout(page)
    page.close()


def produce(shop: Commands, topic: str, records: Iterable[dict[str, object]]) -> None:
    shop.run(f"produce {topic} --format json", "".join(json.dumps(record) + "\n" for record in records))


def download(page: Page) -> list[dict[str, Any]]:
    with page.expect_download(timeout=120_000) as started:
        page.get_by_role("button", name="Download").click()
    return [json.loads(line) for line in started.value.path().read_bytes().splitlines()]


def run_copied(page: Page, label: str) -> str:
    line = page.locator(".command").filter(has_text=label)
    line.get_by_role("button").click()
    command = until("the command is copied", lambda: (text := page.evaluate("navigator.clipboard.readText()")) == line.locator("code").text_content() and text)
    done = subprocess.run(["/bin/bash", "-c", command], env={"PATH": str(MILLRACE.parent)}, capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 0, (command, done.stderr)
    return done.stdout


def test_lists_sort_and_page_and_keep_their_state_in_the_address(page: Page, shop: Commands) -> None:
    names = [f"list-{number:02}" for number in range(60)]
    shop.run(f"topics create {' '.join(names)}")
    shop.run("topics alter list-57 --partitions 55")
    page.goto("/#topics=list-")
    wait_for_texts(page, "tbody th", names[:50])
    page.get_by_role("button", name="Next").click()
    wait_for_texts(page, "tbody th", names[50:])

    by_partitions = ["list-57", *names[:57], *names[58:]]
    page.get_by_role("button", name="Partitions").press("Enter")
    wait_for_texts(page, "tbody th", by_partitions[:50])
    page.keyboard.press("Enter")
    wait_for_texts(page, "tbody th", by_partitions[::-1][:50])
    page.reload()
    wait_for_texts(page, "[aria-sort=ascending]", ["Partitions"])

    page.goto("/#topic=list-57&tab=partitions&partitions.sort=partition&partitions.reverse=1&partitions.skip=50")
    wait_for_texts(page, "tbody th", [f"Partition {number}" for number in range(4, -1, -1)])

    shop.run("produce list-00", "unread\n" * 12)
    for number in range(12):
        shop.run(f"groups reset list-reader-{number:02} --topic list-00 --to {12 - number} --yes")
    page.goto("/#groups=list-&sort=lag")
    wait_for_texts(page, "tbody th", [f"list-reader-{number:02}" for number in range(11, -1, -1)])
    page.goto("/#queues=list-&sort=nonsense&skip=-1")
    page.get_by_text('No queue has "list-"').wait_for()
    page.get_by_role("link", name="Overview").click()
    page.get_by_role("table", name="Groups and queues").wait_for()
    assert page.evaluate("document.documentElement.scrollHeight") == 720, "the overview fits a screen"


def test_a_topic_has_all_settings_with_their_sources(page: Page, shop: Commands) -> None:
    shop.run("topics create tuned --config max.message.bytes=2097152")
    page.goto("/#topic=tuned")
    page.get_by_role("link", name="Settings").click()
    for row in ["max.message.bytes 2097152 2.0 MiB this topic", "retention.ms 172800000 2d start of broker 1 log.retention.hours", "cleanup.policy delete default"]:
        page.get_by_role("row", name=row).wait_for()

    described = dict(re.findall(r"(?m)^ +(\S+?)=(\S*) ", shop.out("kafka-configs --describe --all --topic tuned")))
    shown = {row["name"]: row["value"] for row in page.request.get("/api/topic?name=tuned").json()["all_settings"]}
    assert len(described) > 25
    assert described.items() <= shown.items()


def test_a_search_is_newest_first_across_partitions_and_downloads_whole_records(page: Page, shop: Commands) -> None:
    shop.run("topics create logs --partitions 4 --config segment.bytes=1048576")
    # The partitions differ in their rates and in the sizes of their records, and each needs several reads.
    partitions = random.Random(1).choices(range(4), [200, 30, 10, 1], k=3000)
    value = lambda number: json.dumps({"level": "info" if number % 7 else "错误", "id": 2**63 + number, "text": "x" * [500, 4000, 20_000, 300_000][partitions[number]]})
    produce(shop, "logs", ({"key": str(number), "value": value(number), "partition": partitions[number], "timestamp_ms": START_MS + number} for number in range(3000)))
    errors = range(0, 3000, 7)[::-1]

    page.goto("/#topic=logs")
    wait_for_texts(page, KEYS, [str(number) for number in range(2999, 2949, -1)])
    page.get_by_label("JSON field").fill("level=错误")
    page.keyboard.press("Enter")
    wait_for_texts(page, KEYS, [str(number) for number in errors[:50]])
    page.get_by_role("button", name="Next").click()
    page.get_by_text("Columns").click()
    page.get_by_role("button", name="id", exact=True).click()
    wait_for_texts(page, "td.chosen", [str(2**63 + number) for number in errors[50:100]])
    page.keyboard.press("Escape")

    assert [line["value"] for line in download(page)] == [value(number) for number in errors[::-1]]
    assert sorted(int(json.loads(line)["key"]) for line in run_copied(page, "The same").splitlines()) == sorted(errors)

    page.locator("#records a").first.click()
    wait_for_texts(page, ".whole .json-literal", [str(2**63 + errors[50])])
    page.go_back()
    page.get_by_text("51 to 100").wait_for()
    page.goto("/#record=logs&partition=3&offset=0")
    assert json.loads(page.inner_text(".whole pre")) == json.loads(value(partitions.index(3)))
    page.goto("/#record=logs&partition=3&offset=9000")
    page.get_by_text("There is no such record.").wait_for()


def test_a_record_has_a_raw_view_and_its_time_has_a_zone(browser: Browser, page: Page, shop: Commands) -> None:
    schema_id = shop.register("raw-value", avro_record(cents="long"))
    text = '{"b":1,  "a":"M\\u00fcller"}'
    produce(shop, "raw", [{"value_hex": f"00{schema_id:08x}54", "timestamp_ms": START_MS}, {"key": "", "value": text, "headers": [{"key": "h", "value_hex": "ff"}]}])
    page.goto("/#record=raw&partition=0&offset=0")
    assert json.loads(page.inner_text(".whole pre")) == {"cents": 42}
    page.get_by_role("button", name="Raw").click()
    assert page.inner_text(".dump").split() == ["00000000", "00", "00", "00", "00", f"{schema_id:02x}", "54", "|.....T|"]
    page.goto("/#record=raw&partition=0&offset=1&view=raw")
    page.get_by_text("0xff").wait_for()
    assert page.inner_text(".whole pre") == text

    for zone in ["America/St_Johns", "UTC", "Asia/Kolkata"]:
        with browser.new_page(timezone_id=zone) as local:
            local.goto(f"http://localhost:{shop.broker.http_port}/#topic=raw")
            shown = local.locator(".unfold").last.inner_text()
            assert shown == datetime.fromtimestamp(START_MS / 1000, ZoneInfo(zone)).isoformat(" ", "milliseconds")
    page.goto(f"/#topic=raw&to={quote(shown.replace('.000', '.001'))}")
    page.get_by_text("Found 1 record").wait_for()


def test_an_empty_view_does_not_speak_of_permissions_without_logins(page: Page) -> None:
    page.goto("/#schemas=no-such-name")
    page.get_by_text('No subject has "no-such-name" in its name.').wait_for()
    page.goto("/#search=no-such-name&text=timeout")
    page.get_by_text("No topic has this name and partition.").wait_for()


def test_a_download_can_be_produced_again(page: Page, shop: Commands) -> None:
    shop.write_orders("unusual", 30)
    page.goto("/#topic=unusual")
    shop.run("topics create copied --partitions 3")
    produce(shop, "copied", download(page))
    assert shop.records("copied") == shop.records("unusual")


def test_a_row_says_what_it_lacks_of_a_large_record(page: Page, shop: Commands) -> None:
    headers = [{"key": "retry", "value": str(number)} for number in range(300)]
    value = json.dumps({"text": "x" * 9000, "status": "paid"})
    produce(shop, "large", [{"key": "k" * 10_240, "value": value, "headers": [{"key": "trace", "value": value}]}, {"key": "small", "value": "{}", "headers": headers}])
    page.goto("/#topic=large&column=status")
    wait_for_texts(page, "td.chosen", ["–", "see record"])

    for button in page.locator(".unfold").all():
        button.click()
    page.get_by_text("key: first 8 KiB of 10.0 KiB · a long header is cut off").wait_for()
    page.get_by_text("first 20 of 300 headers").get_by_role("link", name="Show all").click()
    wait_for_texts(page, ".whole dd", ["small", *map(str, range(300))])


def test_a_record_keeps_its_spaces_and_the_order_of_its_fields(page: Page, shop: Commands) -> None:
    produce(shop, "hebrew", [{"key": " two  spaces", "value": {"עיר": "חיפה", "גיל": 31}}])
    page.goto("/#topic=hebrew")
    page.locator(".unfold").click()
    assert page.inner_text(".parts dd") == " two  spaces"
    edges = page.locator("td.value code span").evaluate_all("spans => spans.map((span) => span.getBoundingClientRect().left)")
    assert len(edges) == 4
    assert edges == sorted(edges)


def test_the_command_for_a_search_decodes_what_the_page_decodes(page: Page, shop: Commands) -> None:
    shop.register("cities-value", avro_record(city="string"))
    shop.run("produce cities --schema cities-value", '{"city": "Zürich"}')
    page.goto("/#topic=cities")
    page.get_by_text("Zürich").wait_for()
    assert "city" in run_copied(page, "The same")


def test_a_range_of_time_has_the_records_that_are_out_of_order(page: Page, shop: Commands) -> None:
    shop.run("topics create times --partitions 2 --config retention.ms=-1")
    produce(shop, "times", ({"key": str(second), "partition": second % 2, "timestamp_ms": second * 1000} for second in [*range(5), *range(6, 500), 5]))
    page.goto("/#topic=times&from=1970-01-01T00:00:03Z&to=1970-01-01T00:00:08Z")
    wait_for_texts(page, KEYS, ["7", "6", "4", "3", "5"])
    page.goto("/#topic=times")
    wait_for_texts(page, KEYS, ["5", *map(str, range(499, 450, -1))])


def test_a_search_crosses_more_partitions_than_a_step_and_the_gaps_of_compaction(page: Page, shop: Commands) -> None:
    shop.run("topics create many-a --partitions 130")
    shop.run("topics create many-b --config cleanup.policy=compact --config segment.ms=1 --config min.cleanable.dirty.ratio=0")
    produce(shop, "many-a", ({"key": f"a{number}", "partition": number % 130, "timestamp_ms": START_MS + 2 + number} for number in range(400)))
    produce(shop, "many-b", ({"key": key, "value": "x", "timestamp_ms": START_MS} for key in ["first", *["again"] * 20_000]))
    produce(shop, "many-b", [{"key": "last", "value": "x"}])
    until("the topic is compacted", lambda: len(shop.lines("consume many-b --to latest --count 4")) == 3, 90, 1)
    page.goto("/#search=many-*&text=")
    assert [line["key"] for line in download(page)] == ["first", "again", *(f"a{number}" for number in range(400)), "last"]


def test_a_live_tail_filters_pauses_and_follows_added_partitions(page: Page, shop: Commands) -> None:
    shop.run("topics create live")
    page.goto("/#topic=live&text=error")
    page.get_by_text("No record matches.").wait_for()
    page.get_by_role("button", name="Live").click()
    produce(shop, "live", [{"key": "1", "value": "error"}, {"key": "2", "value": "fine"}])
    wait_for_texts(page, KEYS, ["1"])

    page.locator(".unfold").click()
    page.get_by_label("Header").fill("half a wor")
    shop.run("kafka-topics --alter --topic live --partitions 2")
    produce(shop, "live", [{"key": "3", "value": "error", "partition": 1}])
    for _ in range(2):
        page.wait_for_event("response", lambda response: "api/topic" in response.url)
    assert page.locator(KEYS).all_inner_texts() == ["1"]
    assert page.get_by_label("Header").input_value() == "half a wor"
    page.locator(".unfold").click()
    wait_for_texts(page, KEYS, ["3", "1"])
    assert page.locator(".problem").count() == 0

    # A burst that needs several steps leaves no gap.
    page.locator(".unfold").first.click()
    produce(shop, "live", ({"key": f"k{number}", "value": "error", "partition": 0} for number in range(330)))
    page.locator(".unfold").first.click()
    newest_first = [*(f"k{number}" for number in range(329, -1, -1)), "3", "1"]
    for first in range(0, len(newest_first), 50):
        if first:
            page.get_by_role("button", name="Next").click()
        wait_for_texts(page, KEYS, newest_first[first : first + 50])


@pytest.mark.parametrize("name", ["-it's $(echo 支付)  <img src=x>", "tab\tand \\' end"])
def test_a_copied_command_names_exactly_its_group(page: Page, shop: Commands, name: str) -> None:
    shop.run("topics create quoted --if-not-exists")
    subprocess.run([*shop.argv("groups reset --topic quoted --to earliest --yes"), "--", name], check=True, timeout=60)
    page.goto("/#topic=quoted&tab=groups")
    page.get_by_role("link", name=name).click()
    page.get_by_role("heading", name=name).wait_for()
    page.get_by_text("Commands").click()
    assert "quoted" in run_copied(page, "Show the lag")


def test_every_view_fits_a_phone_and_offers_commands_that_exist(page: Page, shop: Commands) -> None:
    shop.write_dead_letters("mails", 2)
    shop.run(f"topics create mails.{'long' * 50}")
    shop.run("groups reset audit --topic mails --to earliest --yes")
    shop.run("scheduled add mails report --id '<img src=x>' --time-zone Europe/Lisbon --cron '0 7 1 1 *'")
    shop.run("scheduled add mails reminder --id later --in 2h")
    shop.register("mails-value", avro_record(to="string"))
    views = {
        "": "2 jobs have failed.",
        "topics=mails": "dlq.mails",
        "groups=audit": "audit",
        "queues": "2 jobs have failed",
        "schemas": "mails-value",
        "subject=mails-value": "Version 1",
        "brokers": "serves this page",
        "find=mails": "audit",
        "topic=mails": "k1",
        "topic=mails&tab=partitions": "Partition 1",
        "topic=mails&tab=groups": "audit",
        "topic=mails&tab=settings": "segment.bytes",
        "record=dlq.mails&partition=0&offset=0": "of the queue",
        "group=audit": "Lag in records",
        "group=mails": "0 7 1 1 *",
    }
    page.set_viewport_size({"width": 360, "height": 740})
    commands: set[str] = set()
    for address, text in views.items():
        page.goto(f"/#{address}")
        page.locator("main").get_by_text(text).locator("visible=true").first.wait_for()
        page.locator(".menu").evaluate_all("menus => menus.forEach((menu) => (menu.open = true))")
        check_layout(page)
        commands.update(page.locator(".command code").all_text_contents())
    wait_for_texts(page, "[aria-label=Schedules] tbody th", ["<img src=x>", "later"])

    # With --help at its end, a command only parses the words before it.
    assert len(commands) > 25
    for command in commands:
        words = ["1" if word in ["TOTAL", "ID"] else word for word in shlex.split(command)[1:]]
        subprocess.run([MILLRACE, *words, "--help"], check=True, stdout=subprocess.DEVNULL, timeout=60)

    page.goto("/#topic=missing")
    page.get_by_text("This topic does not exist.").wait_for()
    assert page.inner_text("main") == ""


def test_a_queue_lists_its_workers_by_host_and_process(page: Page, shop: Commands, request: pytest.FixtureRequest) -> None:
    queue = queues.Queue(queues.Client(f"http://{shop.broker.overrides['http.api.listen']}"), "thumbnails")
    queue.send("job")
    worker = queues.Worker([queue], lambda job: None)
    thread = threading.Thread(target=worker.run)
    thread.start()
    request.addfinalizer(thread.join)
    request.addfinalizer(worker.stop)
    page.goto("/#group=thumbnails")
    wait_for_texts(page, "[aria-label=Workers] tbody th", [f"{socket.gethostname()}-{os.getpid()}"])


def test_counts_settings_records_and_schedules_obey_acls(page: Page, new_broker: Callable[..., Broker]) -> None:
    admin, _ = secure(new_broker("page-acls", **SETTINGS))
    for topic in ["open", "listed", "hidden"]:
        admin.run(f"produce {topic}", f"in {topic}\n")
        admin.run(f"scheduled add {topic} job --id daily --in 1d")
        admin.run(f"groups reset {topic} --topic open --to earliest --yes")
    allow(admin, "Read DescribeConfigs", "--topic open")
    allow(admin, "Describe", "--topic listed --group listed")
    address = f"http://localhost:{admin.broker.http_port}/api/"
    get = lambda path, **headers: page.request.get(address + path, headers={"authorization": "Basic c2hvcDpzZWNyZXQ=", **headers})

    assert {name: counts["total"] for name, counts in get("status").json()["counts"].items()} == {"topics": 2, "groups": 1, "queues": 0}
    assert "hidden" not in get("topic?name=open").text() + get("search/ranges?topics=*").text()
    assert [bool(get(f"topic?name={topic}").json()["all_settings"]) for topic in ["open", "listed"]] == [True, False]
    for path in ["schedules?topic=", "search/ranges?topics=", "search/newest?ranges=open:0:0:1&topics="]:
        assert [get(path + topic).status for topic in ["open", "listed", "hidden", "missing"]] == [200, 403, 403, 403]
        assert page.request.get(f"{address}{path}open").status == 403
        assert "http.records.enable" in get(f"{path}open", **{"x-forwarded-for": "192.0.2.1", "x-forwarded-proto": "https"}).text()

    hidden, missing = (get(f"search/newest?topics=open&ranges={topic}:0:0:1").json() for topic in ["hidden", "missing"])
    assert hidden == missing
    assert hidden[0]["records"] == []
    for ranges in ["", "open:0", "open:0:2:1", "open:0:-1:1", ",".join(["open:0:0:1"] * 101)]:
        assert get(f"search/newest?topics=open&ranges={ranges}").status == 400
    assert get(f"search/newest?topics=open&ranges=open:0:0:{2**63 - 1}").json()[0]["problem"]
