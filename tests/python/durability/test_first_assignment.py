"""kafka-python 3.0 joins its group before it has the topic's metadata. If the broker answers at once, the consumer assigns no
partitions and has to rejoin, and a poll that times out during that rejoin stops it for ever."""

import subprocess
from collections.abc import Callable

from harness.broker import Broker
from harness.paths import python_of, require
from records.support import Commands

STARTS = 12
PROGRAM = f"""
import sys, time
from kafka import KafkaConsumer

for start in range({STARTS}):
    consumer = KafkaConsumer("orders", bootstrap_servers=sys.argv[1], group_id=f"group-{{start}}", auto_offset_reset="earliest")
    deadline = time.monotonic() + 30
    while not consumer.poll(timeout_ms=10):
        assert time.monotonic() < deadline, f"consumer {{start}} reads nothing"
    print("read")
    consumer.close()
"""


def test_consumers_with_short_polls_begin_to_read(new_broker: Callable[[str], Broker], broker_kind: str) -> None:
    require("kafka-python-3")
    broker = new_broker("first-assignment")
    if broker_kind == "kafka":
        # This is Kafka's default, which the harness changes.
        broker.overrides["group.initial.rebalance.delay.ms"] = 3000
    commands = Commands(broker.start())
    commands.run("topics create orders")
    commands.run("produce orders", "first\n")
    argv = [python_of("kafka-python-3"), "-c", PROGRAM, f"127.0.0.1:{broker.port}"]
    result = subprocess.run(argv, capture_output=True, text=True, timeout=600, check=False)
    assert result.stdout.split() == ["read"] * STARTS, result.stderr
