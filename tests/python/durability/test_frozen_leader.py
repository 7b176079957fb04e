"""Runs the producer with the timeouts of clients.md while its leader is frozen."""

import os
import re
import signal
from pathlib import Path

import pytest

from harness.broker import MillraceCluster
from harness.paths import REPOSITORY, require
from harness.process import run_python
from harness.waiting import until
from records.support import Commands

# With the default timeouts, the second flush needs 60 seconds.
SEND = """
import os, signal, sys, time
producer.produce("orders", "before")
assert producer.flush(60) == 0
os.kill(int(sys.argv[1]), signal.SIGSTOP)
started = time.monotonic()
producer.produce("orders", "during")
assert producer.flush(40) == 0
print(f"waited {time.monotonic() - started:.1f} s")
"""


@pytest.mark.long
def test_the_timeouts_in_the_manual_leave_a_frozen_leader(broker_kind: str, tmp_path: Path, request: pytest.FixtureRequest) -> None:
    if broker_kind != "millrace":
        pytest.skip("needs `millrace dev`")
    require("confluent-kafka")
    cluster = MillraceCluster(tmp_path)
    request.addfinalizer(cluster.close)
    commands = Commands(cluster.start())
    commands.run("topics create orders --assign 2,1,3")
    leader = int(until("the process ids are printed", lambda: re.search(r"broker 2 .* process (\d+)", cluster.log.read_text()))[1])

    blocks = re.findall(r"(?ms)^```python\n(.*?)^```", (REPOSITORY / "broker/docs/clients.md").read_text())
    (program,) = [block.replace("localhost:9092", cluster.bootstrap) for block in blocks if "socket.timeout.ms" in block]
    try:
        print(run_python("confluent-kafka", "-c", program + SEND, leader, bootstrap=cluster.bootstrap))
    finally:
        os.kill(leader, signal.SIGCONT)
    assert commands.out("consume orders --to latest") == "before\nduring\n"
