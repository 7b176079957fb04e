#!/usr/bin/env python3
"""Measures the schema registry: loading 10,000 schemas, lookups by id, and what validation adds to an append."""

import argparse
import contextlib
import http.client
import itertools
import json
import os
import struct
import time

import compare
import processes
import report
import wire

RECORDS, VALUE_BYTES = 60, 256
ROUNDS = 7


def call(connection, path, body=None):
    connection.request("POST" if body else "GET", path, body and json.dumps(body))
    response = connection.getresponse()
    reply = json.load(response)
    assert response.status == 200, reply
    return reply


def schema(number):
    fields = [{"name": f"field{index}", "type": ["null", "string"], "default": None} for index in range(15)]
    return json.dumps({"type": "record", "name": f"Record{number}", "fields": fields})


def varint(number):
    """For 0 to 8191."""
    return bytes([number * 2] if number < 64 else [number * 2 & 0x7F | 0x80, number >> 6])


def batch(schema_id):
    value = struct.pack(">bi", 0, schema_id).ljust(VALUE_BYTES, b"\0")
    records = (b"\0\0" + varint(index) + b"\1" + varint(len(value)) + value + b"\0" for index in range(RECORDS))
    now = int(time.time() * 1000)
    checked = struct.pack(">hiqqqhii", 0, RECORDS - 1, now, now, -1, -1, -1, RECORDS) + b"".join(varint(len(it)) + it for it in records)
    crc = 0xFFFFFFFF
    for byte in checked:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ 0x82F63B78 * (crc & 1)
    return struct.pack(">qiibI", 0, len(checked) + 9, -1, 2, crc ^ 0xFFFFFFFF) + checked


def append_us(broker, topic, records, batches):
    """The broker's CPU time for a record."""
    body = struct.pack(">hhii", -1, 1, 10_000, 1) + wire.text(topic.encode()) + struct.pack(">iii", 1, 0, len(records)) + records
    with broker.connect() as connection:
        before = broker.cpu_us()
        for _ in range(batches):
            assert struct.unpack_from(">h", wire.ask(connection, 0, 3, body), 14 + len(topic))[0] == 0
    return (broker.cpu_us() - before) / batches / RECORDS


def lookups_per_cpu_s(port, pid, schemas, requests):
    """Every hundredth schema is in use, and each has been read before."""
    connection, ids = http.client.HTTPConnection("127.0.0.1", port), range(1, schemas + 1, 100)
    for schema_id in ids:
        call(connection, f"/schemas/ids/{schema_id}")
    before = processes.cpu_s([pid])
    for number in range(requests):
        call(connection, f"/schemas/ids/{ids[number % len(ids)]}")
    return requests / (processes.cpu_s([pid]) - before)


def karapace_lookups_per_cpu_s(broker, arguments):
    """Karapace reads the broker's `_schemas`."""
    port = compare.free_port()
    settings = {"BOOTSTRAP_URI": broker.bootstrap, "HOST": "127.0.0.1", "PORT": str(port), "KARAPACE_REGISTRY": "true"}
    settings |= {"ADVERTISED_HOSTNAME": "127.0.0.1", "MASTER_ELIGIBILITY": "false", "LOG_LEVEL": "WARNING"}
    environment = {f"KARAPACE_{key}": value for key, value in settings.items()}
    karapace = compare.Process([*broker.launcher, arguments.karapace], broker.log.with_name("karapace.log"), env=environment)

    def has_loaded():
        assert karapace.exit_code() is None, karapace.log_tail()
        with contextlib.suppress(OSError, AssertionError):
            return call(http.client.HTTPConnection("127.0.0.1", port), f"/schemas/ids/{arguments.schemas}")

    try:
        compare.wait_for(has_loaded, "Karapace's start")
        return lookups_per_cpu_s(port, karapace.pid, arguments.schemas, arguments.requests // 5)
    finally:
        karapace.kill()


def registration_cpu_ms(broker: compare.Broker, connection: http.client.HTTPConnection, numbers: range) -> float:
    """The broker's CPU time for a new schema in a new subject."""
    before = broker.cpu_us()
    for number in numbers:
        call(connection, f"/subjects/topic{number}-value/versions", {"schema": schema(number)})
    return float(broker.cpu_us() - before) / max(1, len(numbers)) / 1000


def create(broker, topic, *options):
    compare.tool("kafka-topics", "--bootstrap-server", broker.bootstrap, "--topic", topic, "--create", *options)
    broker.wait_until(lambda connection: wire.led_partitions(connection, topic) > 0)


def append_rows(broker, arguments):
    """Compares a topic that validates ids, a plain one beside it, and a plain one on a broker without schemas."""
    with compare.running(lambda directory: compare.start_millrace(directory, program=arguments.baseline)) as baseline:
        baseline.wait_until(wire.answers)
        create(baseline, "plain")
        create(broker, "plain")
        create(broker, "topic0", "--config", "confluent.value.schema.validation=true")
        targets, records = [(baseline, "plain"), (broker, "plain"), (broker, "topic0")], batch(1)
        rounds = []
        # The first round is a warm-up.
        for _ in range(1 + ROUNDS):
            figures = [0.0] * len(targets)
            processes.touch_memory(len(targets) * len(records) * arguments.requests)
            # Short turns in every order share the machine's slow moments equally.
            orders = list(itertools.permutations(range(len(targets)))) * 4
            for index in itertools.chain(*orders):
                figures[index] += append_us(*targets[index], records, max(1, arguments.requests // len(orders))) / len(orders)
            rounds.append(figures)
    other, plain, validated = zip(*rounds[1:], strict=True)
    return [
        [f"CPU time for a record of {VALUE_BYTES} bytes without validation, µs", report.spread(plain, 3)],
        ["the same, as a ratio to the baseline", report.spread(report.ratios(plain, other))],
        ["with validated ids, as a ratio to that without", report.spread(report.ratios(validated, plain))],
    ]


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--schemas", type=int, default=10_000)
    parser.add_argument("--requests", type=int, default=5_000, help="lookups, and batches of each measurement")
    parser.add_argument("--karapace", metavar="PROGRAM", help="also measure the lookups of Karapace")
    # Link-time optimisation alone saves a request a fifth of its instructions.
    baseline_help = "another build for the broker without schemas; it must have the same settings of its Cargo profile"
    parser.add_argument("--baseline", metavar="PROGRAM", default=compare.MILLRACE, help=baseline_help)
    arguments = parser.parse_args()
    os.sched_setaffinity(0, {int(compare.LOAD_CPU)})
    port = compare.free_port()
    with compare.running(lambda directory: compare.start_millrace(directory, {"http.api.listen": f"127.0.0.1:{port}"})) as broker:
        broker.wait_until(wire.answers)
        registry, began = http.client.HTTPConnection("127.0.0.1", port), time.monotonic()
        bounds = itertools.pairwise(arguments.schemas * tenth // 10 for tenth in range(11))
        tenths_ms = [registration_cpu_ms(broker, registry, range(start, end)) for start, end in bounds]
        register_ms = (time.monotonic() - began) / arguments.schemas * 1000
        broker.restart()
        broker.wait_until(lambda connection: wire.led_partitions(connection, "_schemas") > 0)
        resident, began = broker.resident_mib(), time.monotonic()
        call(http.client.HTTPConnection("127.0.0.1", port), f"/schemas/ids/{arguments.schemas}")
        rows = [
            [f"{arguments.schemas:,} schemas of {len(schema(0)):,} bytes", "Millrace"],
            ["time to load", f"{time.monotonic() - began:.2f} s"],
            ["resident memory added", f"{broker.resident_mib() - resident:.0f} MiB"],
            ["time for a registration", f"{register_ms:.1f} ms"],
            ["its CPU time in the first and the last tenth", f"{tenths_ms[0]:.2f} and {tenths_ms[-1]:.2f} ms"],
        ]
        first_ms = registration_cpu_ms(broker, http.client.HTTPConnection("127.0.0.1", port), range(arguments.schemas, arguments.schemas + 1))
        rows.append(["CPU time of the first registration after a start", f"{first_ms:.0f} ms"])
        lookups = lookups_per_cpu_s(port, broker.process.pid, arguments.schemas, arguments.requests)
        rows.append(["lookups by id for each second of CPU time", f"{lookups:,.0f}"])
        rows += append_rows(broker, arguments)
        print(compare.note("one run"), end="\n\n")
        print(report.table(rows), flush=True)
        if arguments.karapace:
            theirs = karapace_lookups_per_cpu_s(broker, arguments)
            print(f"| lookups, as a ratio to Karapace's {theirs:,.0f} | {lookups / theirs:.1f} |")


if __name__ == "__main__":
    main()
