"""The soak's limits on latency notice a broker that becomes slow, also for a part of the time."""

import pytest

from .measurements import Measurements


@pytest.mark.parametrize(("slow_seconds", "is_flat"), [(6, True), (10, True), (20, False), (50, False), (60, False)])
def test_more_slow_periods_in_the_last_quarter_fail_the_run(slow_seconds: int, is_flat: bool) -> None:
    measurements = Measurements(3600)
    for second in range(0, 3600, 2):
        # Before the last quarter, only a failover slows down a part of each minute.
        is_slow = second % 60 < (slow_seconds if second >= 2700 else 6)
        measurements.add_latencies(second, "stream", [900.0 if is_slow else 4.0])
    assert list(measurements.verdicts().values()) == [is_flat, is_flat]
