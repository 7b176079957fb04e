#!/usr/bin/env python3
"""Measures what a scrape of the metrics costs a broker with 10,000 partitions and 1,000 or 30,000 consumer groups."""

import argparse
import contextlib
import socket
import struct
import threading
import time
import urllib.request
from pathlib import Path

import compare
import report
import wire

TOPICS, PARTITIONS, GROUPS = 1000, 10, 1000
PRODUCED_TOPICS = 10
SCRAPES = 10
# The usual interval, and a shorter one for the measurement, because the difference is otherwise lost in the noise.
INTERVAL_S, MEASURED_INTERVAL_S = 15, 1
CPU_MS_MAX, LOSS_MAX = 300, 0.05
MANY_GROUPS, ADDED_MB_MAX = 30_000, 40
# A broker judges its groups every 15 s, and then keeps a history of each, whether or not it is scraped.
JUDGED_AFTER_S = 20

PRODUCE, OFFSET_COMMIT, FIND_COORDINATOR, CREATE_TOPICS = 0, 8, 10, 19


def array(elements):
    elements = list(elements)
    return struct.pack(">i", len(elements)) + b"".join(elements)


def name(kind, number):
    return wire.text(f"{kind}-{number}".encode())


def create_topics(connection):
    topics = (name("topic", topic) + struct.pack(">ihii", PARTITIONS, 1, 0, 0) for topic in range(TOPICS))
    wire.ask(connection, CREATE_TOPICS, 2, array(topics) + struct.pack(">ib", 60_000, 0))


def produce_everywhere(connection, records=1):
    """Appends records to each partition. It finishes a few topics at a time, because a broker syncs each file that it must close."""
    batch = struct.pack(">i", len(wire.BATCH)) + wire.BATCH
    partitions = array(struct.pack(">i", partition) + batch for partition in range(PARTITIONS))
    for first in range(0, TOPICS, PRODUCED_TOPICS):
        topics = array(name("topic", topic) + partitions for topic in range(first, first + PRODUCED_TOPICS))
        for _ in range(records):
            wire.ask(connection, PRODUCE, 3, struct.pack(">hhi", -1, 1, 60_000) + topics)


def commit(connection, offset, groups=range(GROUPS)):
    """Commits an offset of each group in all partitions of one topic. Returns whether the coordinator was ready."""
    partitions = array(struct.pack(">iqh", partition, offset, -1) for partition in range(PARTITIONS))
    for group in groups:
        body = name("group", group) + struct.pack(">ihq", -1, 0, -1) + array([name("topic", group % TOPICS) + partitions])
        answer = wire.ask(connection, OFFSET_COMMIT, 2, body)
        if answer[-2:] != b"\0\0":
            return False
    return True


def scrape(port):
    with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics", timeout=60) as response:
        return response.read()


def measure_scrapes(broker, port):
    """CPU time and size of a scrape. All groups have committed other offsets since the previous one."""
    with socket.create_connection(broker.address, timeout=120) as connection:
        create_topics(connection)
        produce_everywhere(connection, 3)
        broker.skip_internal_syncs(["__consumer_offsets"])
        while not commit(connection, 0):
            time.sleep(0.1)
        used_us = 0
        for number in range(SCRAPES):
            assert commit(connection, number % 3)
            before = broker.cpu_us()
            page = scrape(port)
            used_us += broker.cpu_us() - before
    lags = page.count(b"\nkafka_consumergroup_lag{")
    assert lags == GROUPS * PARTITIONS, f"{lags} lags"
    return used_us / SCRAPES / 1000, len(page) / 2**20


def measure_memory(broker, port):
    """Resident MB with many groups before scrapes and at most during them, and the MB of a response.

    No two groups are at the same record, and all of them lag, so that a scrape searches for each committed offset.
    """
    with socket.create_connection(broker.address, timeout=120) as connection:
        create_topics(connection)
        produce_everywhere(connection, MANY_GROUPS // TOPICS)
        broker.skip_internal_syncs(["__consumer_offsets"])
        for offset, first in enumerate(range(0, MANY_GROUPS, TOPICS)):
            while not commit(connection, offset, range(first, first + TOPICS)):
                time.sleep(0.1)
    time.sleep(JUDGED_AFTER_S)
    # Resets the highest resident memory of the process.
    Path(f"/proc/{broker.process.pid}/clear_refs").write_text("5")
    before = broker.resident_mib()
    for _ in range(3):
        page = scrape(port)
    lags = page.count(b"\nkafka_consumergroup_group_lag_seconds{")
    assert lags == MANY_GROUPS * PARTITIONS, f"{lags} lags"
    return before * 2**20 / 1e6, broker.highest_resident_mib() * 2**20 / 1e6, len(page) / 1e6


def throughput(broker, records, interval_s=None, port=None):
    """Records per second of a producer, while the metrics are scraped at this interval."""
    ended = threading.Event()

    def scrape_repeatedly():
        while not ended.wait(interval_s):
            scrape(port)

    scraper = threading.Thread(target=scrape_repeatedly)
    if interval_s:
        scraper.start()
    began = time.monotonic()
    compare.produce(broker, "load", records, 1024, -1, ["acks=1"])
    took = time.monotonic() - began
    ended.set()
    if interval_s:
        scraper.join()
    return records / took


@contextlib.contextmanager
def running_broker():
    port = compare.free_port()
    with compare.running(lambda directory: compare.start_millrace(directory, {"http.listen": f"127.0.0.1:{port}"})) as broker:
        broker.wait_until(wire.answers)
        yield broker, port


def time_rows(arguments):
    """Rows of the table, and whether their limits hold."""
    with running_broker() as (broker, port):
        cpu_ms, size_mib = measure_scrapes(broker, port)
        compare.create(broker, "load", 12)
        throughput(broker, arguments.records)
        without, scraped = 0, 0
        for _ in range(arguments.pairs):
            without += throughput(broker, arguments.records) / arguments.pairs
            scraped += throughput(broker, arguments.records, MEASURED_INTERVAL_S, port) / arguments.pairs
    loss = (1 - scraped / without) * MEASURED_INTERVAL_S / INTERVAL_S
    report.progress(f"produce: {without:,.0f} records/s, and {scraped:,.0f} with a scrape every {MEASURED_INTERVAL_S} s")
    rows = [
        [f"{GROUPS:,} groups: CPU time of a scrape of {size_mib:.1f} MiB", f"{cpu_ms:.0f} ms", f"{CPU_MS_MAX} ms"],
        [f"{GROUPS:,} groups: throughput lost to a scrape every {INTERVAL_S} s", f"{loss:.1%}", f"{LOSS_MAX:.0%}"],
    ]
    return rows, cpu_ms <= CPU_MS_MAX and loss <= LOSS_MAX


def memory_rows(_arguments):
    """Rows of the table, and whether their limits hold."""
    with running_broker() as (broker, port):
        before, highest, size = measure_memory(broker, port)
    rows = [
        [f"{MANY_GROUPS:,} groups: resident memory before a scrape", f"{before:.0f} MB", ""],
        [f"{MANY_GROUPS:,} groups: added by scrapes of {size:.0f} MB", f"{highest - before:.0f} MB", f"{ADDED_MB_MAX} MB"],
    ]
    return rows, highest - before <= ADDED_MB_MAX


def main():
    parts = {"time": time_rows, "memory": memory_rows}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--records", type=int, default=1_500_000, help="records of each throughput measurement")
    parser.add_argument("--pairs", type=int, default=3, help="throughput measurements with and without scrapes")
    parser.add_argument("--only", choices=parts)
    arguments = parser.parse_args()
    results = [measure(arguments) for part, measure in parts.items() if arguments.only in (None, part)]
    header = [f"/metrics with {TOPICS * PARTITIONS:,} partitions, {PARTITIONS} offsets for each group", "Millrace", "limit"]
    print(compare.note(f"one run, for the throughput {arguments.pairs} pairs"), end="\n\n")
    print(report.table([header, *(row for rows, _ in results for row in rows)]))
    if not all(holds for _, holds in results):
        raise SystemExit("a scrape costs too much")


if __name__ == "__main__":
    main()
