"""`millrace backup now` with a store that is slower than the interval of the restore points."""

import fcntl
import json
import signal
import sys

import pytest

from harness.waiting import until

from .support import Commands

pytestmark = pytest.mark.xdist_group("records")


def delay_other_readers(file):
    """Other processes wait in `open` until this file is closed. Returns False while one of them has it open."""
    # The default signal about a waiting reader would end this process.
    fcntl.fcntl(file, fcntl.F_SETSIG, signal.SIGURG)
    try:
        fcntl.fcntl(file, fcntl.F_SETLEASE, fcntl.F_WRLCK)
    except BlockingIOError:
        return False
    return True


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has leases on files")
def test_the_command_waits_for_an_upload_that_outlasts_the_interval(broker_kind, new_broker, tmp_path):
    if broker_kind != "millrace":
        pytest.skip("Kafka has no backup")
    broker = new_broker("slow-store", **{"object.storage.url": tmp_path.as_uri(), "object.storage.upload.interval.ms": 1000})
    commands = Commands(broker.start())
    commands.run("topics create orders --partitions 1")
    commands.run("produce orders", "first\n")
    commands.run("backup now")

    (manifest,) = tmp_path.glob("*/topics/*/0/manifest")
    with manifest.open() as file:
        until("the broker has closed the manifest", lambda: delay_other_readers(file))
        commands.run("produce orders", "second\n")
        waiting = commands.start("backup now --wait 1m")
        until(waiting.log_tail, lambda: "orders-0 may lack records: its upload has not finished" in waiting.log_tail())
        assert "no new restore point yet" in commands.error("backup now --wait 3s")
        assert waiting.exit_code() is None, waiting.log_tail()

    until(waiting.log_tail, lambda: waiting.exit_code() is not None, 90)
    assert waiting.exit_code() == 0, waiting.log_tail()
    assert json.loads(commands.out("backup verify -o json"))["records"] == 2
    broker.stop()
