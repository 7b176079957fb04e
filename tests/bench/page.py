#!/usr/bin/env python3
"""Measures how long each view of the status page takes to appear in Chromium, with 10,000 topics and 1,000 groups."""

from __future__ import annotations

import argparse
import socket
import statistics
import struct
import time
from typing import TYPE_CHECKING

import compare
import report
import scrape
import wire
from scrape import array, name

from harness.browser import chromium

if TYPE_CHECKING:
    from playwright.sync_api import Page

TOPICS, GROUPS, STEP = 10_000, 1000, 1000
LIMIT_MS = 1000
# The address of each view, and an element that it has only with its data.
VIEWS = {
    "overview": ("", "[aria-label=Topics] tbody a"),
    "topics": ("topics", "tbody tr:nth-child(50)"),
    "topics by size, a late page": ("topics&sort=size&skip=9900", "tbody tr:nth-child(50)"),
    "a name among all topics and groups": ("find=9999", "tbody a"),
    "groups by lag": ("groups&sort=lag", "tbody tr:nth-child(50)"),
    "a group": ("group=group-7", "[aria-label=Partitions] tbody a"),
    "the records of a topic": ("topic=topic-7", ".record"),
    "the settings of a topic": ("topic=topic-7&tab=settings", "[aria-label=Settings]"),
    "brokers": ("brokers", "[aria-label=Brokers]"),
}
# The time from the start of the navigation until the frame with the element is drawn.
APPEARS = """(selector) => new Promise((resolve, reject) => {
    const look = () => (document.querySelector(selector) ? setTimeout(() => resolve(performance.now())) : requestAnimationFrame(look));
    setTimeout(() => reject(new Error(document.body.innerText)), 60000);
    look();
})"""


def fill(connection: socket.socket) -> None:
    """Each topic gets a record, and each group lags in one topic."""
    batch = array([struct.pack(">ii", 0, len(wire.BATCH)) + wire.BATCH])
    for first in range(0, TOPICS, STEP):
        names = [name("topic", number) for number in range(first, first + STEP)]
        wire.ask(connection, scrape.CREATE_TOPICS, 2, array(topic + struct.pack(">ihii", 1, 1, 0, 0) for topic in names) + struct.pack(">ib", 60_000, 0))
        wire.ask(connection, scrape.PRODUCE, 3, struct.pack(">hhi", -1, 1, 60_000) + array(topic + batch for topic in names))

    wire.ask(connection, scrape.FIND_COORDINATOR, 0, name("group", 0))
    for number in range(GROUPS):
        body = name("group", number) + struct.pack(">ihq", -1, 0, -1) + array([name("topic", number) + array([struct.pack(">iqh", 0, 0, -1)])])
        compare.wait_for(lambda body=body: wire.ask(connection, scrape.OFFSET_COMMIT, 2, body)[-2:] == b"\0\0", "the commit")


def load_ms(page: Page, address: str, selector: str) -> float:
    page.goto("about:blank")
    # As with a real user, some of the loads find that the broker's last status has expired.
    time.sleep(0.5)
    page.goto(address, wait_until="commit")
    return page.evaluate(APPEARS, selector)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--loads", type=int, default=5, help="of each view")
    loads = parser.parse_args().loads

    with scrape.running_broker() as (broker, port), chromium() as browser:
        with socket.create_connection(broker.address, timeout=120) as connection:
            fill(connection)
        page = browser.new_page(base_url=f"http://localhost:{port}/")
        times = {view: [load_ms(page, f"/#{address}", selector) for _ in range(loads)] for view, (address, selector) in VIEWS.items()}
        counts = page.request.get("/api/status").json()["counts"]
        assert counts["topics"]["total"] >= TOPICS and counts["groups"]["total"] == GROUPS, counts

    rows = [[view, f"{statistics.median(each):,.0f} ms", f"{max(each):,.0f} ms"] for view, each in times.items()]
    print(compare.note(f"{loads} loads of each view, {compare.MILLRACE.parent.name} build"), end="\n\n")
    print(report.table([[f"{TOPICS:,} topics, {GROUPS:,} groups", "median", "slowest"], *rows]))
    if max(map(max, times.values())) > LIMIT_MS:
        raise SystemExit(f"a view has taken more than {LIMIT_MS} ms")


if __name__ == "__main__":
    main()
