"""The part of a continuous client that does not depend on the library; tests/README.md describes arguments and output."""

import os
import sys
import threading
import time
import traceback

INTERVAL_S = int(os.environ.get("SEND_INTERVAL_MS", 5)) / 1000
BOOTSTRAP = os.environ["MATRIX_BOOTSTRAP"]
CA, USER, PASSWORD = (os.environ.get(f"MATRIX_{name}") for name in ["CA", "USER", "PASSWORD"])

finishing = threading.Event()


def report(line):
    # One call, so that lines of different threads do not mix.
    os.write(1, f"{line}\n".encode())


def fail(error):
    print(error, file=sys.stderr, flush=True)
    os._exit(1)


def produce(producer, name, topic):
    """`producer` has `send(topic, key, value, on_acknowledged)`, which calls `fail` if a record fails, and `flush()`."""

    def send(number):
        started = time.monotonic()

        def acknowledged(partition, offset):
            report(f"acknowledged {number} {partition} {offset} {(time.monotonic() - started) * 1000:.0f}")

        producer.send(topic, f"key-{number % 7}".encode(), f"{name} {number}".encode(), acknowledged)

    number = 0
    while not finishing.wait(INTERVAL_S):
        send(number)
        number += 1
    producer.flush()
    report(f"sent {number}")


def consume(consumer):
    """`consumer` has `poll()`, a list of (partition, offset, value), and `commit()`, the committed (partition, offset)."""
    while True:
        records = consumer.poll()
        for partition, offset, value in records:
            report(f"consumed {partition} {offset} {value.decode()}")
        if records:
            for partition, offset in consumer.commit():
                report(f"committed {partition} {offset}")


def start(function, *arguments):
    def run():
        try:
            function(*arguments)
        except BaseException:
            fail(traceback.format_exc())

    threading.Thread(target=run, daemon=True).start()


def main(new_producer, new_consumer):
    name, topic, *groups = sys.argv[1:]
    start(produce, new_producer(), name, topic)
    for group in groups:
        start(consume, new_consumer(group, topic))
    while sys.stdin.buffer.raw.read(1):
        finishing.set()
    os._exit(0)
