#!/usr/bin/env python3
"""Measures what a scrape of the metrics costs a broker with 10,000 partitions and 1,000 consumer groups."""

import argparse
import socket
import struct
import tempfile
import threading
import time
import urllib.request

import compare
import wire

TOPICS, PARTITIONS, GROUPS = 1000, 10, 1000
SCRAPES = 10
# The usual interval, and a shorter one for the measurement, because the difference is otherwise lost in the noise.
INTERVAL_S, MEASURED_INTERVAL_S = 15, 1
CPU_MS_MAX, LOSS_MAX = 300, 0.05

PRODUCE, OFFSET_COMMIT, FIND_COORDINATOR, CREATE_TOPICS = 0, 8, 10, 19


def array(elements):
    elements = list(elements)
    return struct.pack(">i", len(elements)) + b"".join(elements)


def name(kind, number):
    return wire.text(f"{kind}-{number}".encode())


def create_topics(connection):
    topics = (name("topic", topic) + struct.pack(">ihii", PARTITIONS, 1, 0, 0) for topic in range(TOPICS))
    wire.ask(connection, CREATE_TOPICS, 2, array(topics) + struct.pack(">ib", 60_000, 0))


def produce_everywhere(connection):
    """Appends a record to each partition."""
    batch = struct.pack(">i", len(wire.BATCH)) + wire.BATCH
    partitions = array(struct.pack(">i", partition) + batch for partition in range(PARTITIONS))
    topics = array(name("topic", topic) + partitions for topic in range(TOPICS))
    wire.ask(connection, PRODUCE, 3, struct.pack(">hhi", -1, 1, 60_000) + topics)


def commit(connection, offset):
    """Commits an offset of each group in all partitions of one topic. Returns whether the coordinator was ready."""
    partitions = array(struct.pack(">iqh", partition, offset, -1) for partition in range(PARTITIONS))
    for group in range(GROUPS):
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
        for _ in range(3):
            produce_everywhere(connection)
        wire.ask(connection, FIND_COORDINATOR, 0, name("group", 0))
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


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--records", type=int, default=1_500_000, help="records of each throughput measurement")
    parser.add_argument("--pairs", type=int, default=3, help="throughput measurements with and without scrapes")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="millrace-bench-") as directory, open(f"{directory}/log", "w") as log:
        port = compare.free_port()
        broker = compare.start_millrace(directory, log, [f"http.listen=127.0.0.1:{port}"])
        try:
            broker.wait_until(wire.answers)
            cpu_ms, size_mib = measure_scrapes(broker, port)
            compare.create(broker, "load", 12)
            throughput(broker, arguments.records)
            without, scraped = 0, 0
            for _ in range(arguments.pairs):
                without += throughput(broker, arguments.records) / arguments.pairs
                scraped += throughput(broker, arguments.records, MEASURED_INTERVAL_S, port) / arguments.pairs
        finally:
            broker.stop()
    loss = (1 - scraped / without) * MEASURED_INTERVAL_S / INTERVAL_S
    print(f"{TOPICS * PARTITIONS:,} partitions, {GROUPS:,} consumer groups with {PARTITIONS} offsets each:")
    print(f"a scrape takes {cpu_ms:.0f} ms of CPU time (at most {CPU_MS_MAX}) and returns {size_mib:.1f} MiB")
    print(f"produce: {without:,.0f} records/s, and {scraped:,.0f} with a scrape every {MEASURED_INTERVAL_S} s")
    print(f"that is a loss of {loss:.1%} with a scrape every {INTERVAL_S} s (at most {LOSS_MAX:.0%})")
    if cpu_ms > CPU_MS_MAX or loss > LOSS_MAX:
        raise SystemExit("a scrape costs too much")


if __name__ == "__main__":
    main()
