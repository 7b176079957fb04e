"""The clients of one workload: `python -m soak.workloads NAME BOOTSTRAP CA HTTP_PORT...`. Topic and group have the workload's name.

The program prints the ledger's report as a line of JSON every few seconds. It sends at a fixed rate until standard input ends, and
receives until it is killed. An error that an application could not retry ends it.
"""

import http.client
import itertools
import json
import os
import ssl
import sys
import threading
import time
import traceback
from collections.abc import Callable, Iterator
from typing import Any

from confluent_kafka import (
    Consumer,
    KafkaError,
    KafkaException,
    Message,
    Producer,
    ShareConsumer,
)

from http_api.support import Api, records

from .ledger import ABORTED, PARTITIONS, Ledger, value_of
from .programs.librdkafka import log, retrying, tolerate, tolerate_failed_transaction

NAME, BOOTSTRAP, CA, *HTTP_PORTS = sys.argv[1:]
CONNECTION = {"bootstrap.servers": BOOTSTRAP, "security.protocol": "SSL", "ssl.ca.location": CA}
REPORT_INTERVAL_S = 2
RETRY_BACKOFF_S = 0.1
RECEIVERS = 2

api = Api(list(map(int, HTTP_PORTS)), ssl.create_default_context(cafile=CA))
ledger = Ledger()
finishing = threading.Event()


def ticks(per_second: int, wait: Callable[[float], object] = time.sleep) -> Iterator[int]:
    """Counts at a fixed rate, and catches up after a delay."""
    started = time.monotonic()
    for tick in itertools.count():
        while (left := started + tick / per_second - time.monotonic()) > 0:
            wait(max(left, 0.001))
        if finishing.is_set():
            return
        yield tick


def produce(bursts_per_second: int, burst: int) -> None:
    def on_delivery(error: KafkaError | None, message: Message) -> None:
        assert error is None, error
        ledger.acknowledged(message.value().decode())

    producer = Producer({**CONNECTION, "enable.idempotence": True})
    for _ in ticks(bursts_per_second, producer.poll):
        for _ in range(burst):
            number = ledger.new_number()
            producer.produce(NAME, value_of(number), partition=number % PARTITIONS, on_delivery=on_delivery)
    producer.flush()


def produce_transactions() -> None:
    """Each fifth transaction is aborted after its records are stored. A failed transaction is repeated with the same numbers, so
    its records would be duplicates if they became visible."""
    producer = Producer({**CONNECTION, "transactional.id": NAME})
    retrying(producer.init_transactions)

    def attempt(values: list[str], commit: bool) -> bool:
        producer.begin_transaction()
        try:
            for index, value in enumerate(values):
                producer.produce(NAME, value, partition=index % PARTITIONS)
            producer.flush()
            if commit:
                retrying(producer.commit_transaction)
                return True
        except KafkaException as exception:
            tolerate_failed_transaction(exception)
        retrying(producer.abort_transaction)
        ledger.aborted(len(values))
        return False

    for tick in ticks(2):
        if tick % 5 == 0:
            attempt([value_of(ABORTED)] * 4 * PARTITIONS, commit=False)
            continue
        values = [value_of(ledger.new_number()) for _ in range(4 * PARTITIONS)]
        while not attempt(values, commit=True):
            pass
        for value in values:
            ledger.acknowledged(value)


def consume() -> None:
    """librdkafka's defaults are `read_committed` and automatic commits."""
    consumer = Consumer({**CONNECTION, "group.id": NAME, "auto.offset.reset": "earliest"})
    consumer.subscribe([NAME])
    while True:
        if (message := consumer.poll(1)) is None:
            continue
        if message.error():
            tolerate(message.error())
        else:
            ledger.delivered_in_order(message.value().decode(), message.partition(), message.offset())


def work() -> None:
    """Each poll accepts the jobs of the previous one."""
    consumer = ShareConsumer({**CONNECTION, "group.id": NAME})
    consumer.subscribe([NAME])
    while True:
        try:
            messages = consumer.poll(1)
        except KafkaException as exception:
            tolerate(exception.args[0])
            continue
        for message in messages:
            if message.error():
                tolerate(message.error())
            else:
                ledger.delivered(message.value().decode())


def post(path: str, body: dict[str, Any]) -> Any:
    """Each attempt has a new connection to a random broker, as behind a load balancer."""
    while True:
        try:
            status, reply = api.call(path, body)
        except (OSError, http.client.HTTPException) as error:
            log(repr(error))
        else:
            if status == 200:
                return reply
            assert status == 503, f"{path}: {status} {reply}"
            log(reply)
        time.sleep(RETRY_BACKOFF_S)


def produce_over_http() -> None:
    for _ in ticks(2):
        values = [value_of(ledger.new_number()) for _ in range(10)]
        post(f"/topics/{NAME}", records(*values))
        for value in values:
            ledger.acknowledged(value)


def work_over_http() -> None:
    """Each request accepts the jobs of the previous one. If that fails, the jobs come again."""
    receipts: list[str] = []
    while True:
        reply = post(f"/queues/{NAME}/receive", {"topic": NAME, "max": 10, "waitMs": 1000, "accept": receipts})
        assert all(result["status"] in (200, 409, 503) for result in reply.get("results", [])), reply["results"]
        for job in reply["records"]:
            ledger.delivered(job["value"])
        receipts = [job["receipt"] for job in reply["records"]]


def report() -> None:
    while True:
        time.sleep(REPORT_INTERVAL_S)
        has_finished = finishing.is_set() and not sender.is_alive()
        print(json.dumps({**ledger.take_report(), "has_finished": has_finished}), flush=True)


def start(function: Callable[[], None]) -> threading.Thread:
    thread = threading.Thread(target=function, daemon=True)
    thread.start()
    return thread


def fail(failure: threading.ExceptHookArgs) -> None:
    log("".join(traceback.format_exception(failure.exc_value)))
    os._exit(1)


threading.excepthook = fail
send, receive = {
    "stream": (lambda: produce(5, 100), consume),
    "transactions": (produce_transactions, consume),
    "queue": (lambda: produce(4, 25), work),
    "http": (produce_over_http, work_over_http),
}[NAME]
for _ in range(RECEIVERS):
    start(receive)
sender = start(send)
reporter = start(report)
sys.stdin.read()
finishing.set()
reporter.join()
