"""Runs the loop in clients.md as it is written, while its broker stops."""

import re
from collections.abc import Callable

import pytest

from harness.broker import Broker
from harness.paths import REPOSITORY, python_of, require
from harness.process import Process
from harness.waiting import until
from records.support import Commands


@pytest.mark.long
def test_the_loop_in_the_manual_survives_restarts(new_broker: Callable[[str], Broker]) -> None:
    require("kafka-python-3")
    broker = new_broker("consumer-loop").start()
    commands = Commands(broker)
    commands.run("topics create orders")
    blocks = re.findall(r"(?ms)^```python\n(.*?)^```", (REPOSITORY / "broker/docs/clients.md").read_text())
    (program,) = [block.replace("localhost:9092", broker.bootstrap) for block in blocks if "for record in consumer" in block]
    log = broker.directory / "consumer.log"
    consumer = Process([python_of("kafka-python-3"), "-c", program], log)

    def receives(first: int) -> None:
        numbers = range(first, first + 2000)
        commands.run("produce orders", "".join(f"{number}\n" for number in numbers))
        until(consumer.log_tail, lambda: {int(text) for text in re.findall(r"b'(\d+)'", log.read_text())}.issuperset(numbers), 120)

    try:
        receives(0)
        for turn, stop in enumerate([broker.stop, broker.kill] * 2, 1):
            stop()
            broker.start()
            receives(turn * 2000)
    finally:
        consumer.kill()
