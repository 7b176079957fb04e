"""Records without timestamps must not be deleted as if they were from 1970."""

import pytest

from harness.paths import TESTS, require
from harness.process import run_python

SCRIPT = TESTS / "python" / "durability" / "scripts" / "write_without_timestamps.py"


@pytest.mark.xdist_group("timestamps")
def test_retention_keeps_records_without_timestamps(new_broker):
    require("confluent-kafka")
    broker = new_broker("timestamps", **{"log.retention.hours": 168, "log.retention.check.interval.ms": 500}).start()
    printed = run_python("confluent-kafka", SCRIPT, bootstrap=broker.bootstrap, timeout_s=240)
    assert printed.split() == ["0", "1", "-1"]
    broker.stop()
