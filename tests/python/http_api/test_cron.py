"""Compares the runs of cron patterns with a walk through each minute, in time zones whose clocks change in unusual ways."""

import time
from collections.abc import Callable, Iterator
from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo

import pytest

from harness import clocks
from harness.jobs import queues

from .support import until
from .test_scheduled import Brokers, one  # noqa: F401 (fixture)

MINUTE = timedelta(minutes=1)
PATTERNS: dict[str, Callable[[datetime], bool]] = {
    "0 0 * * *": lambda local: (local.hour, local.minute) == (0, 0),
    "0 12 * * *": lambda local: (local.hour, local.minute) == (12, 0),
    "30 23 * * sat-sun": lambda local: (local.hour, local.minute) == (23, 30) and local.isoweekday() >= 6,
    "15,45 0-3 * * *": lambda local: local.hour <= 3 and local.minute in (15, 45),
    "0 2,3 * * 7": lambda local: local.hour in (2, 3) and local.minute == 0 and local.isoweekday() == 7,
    "30 2 1-7 * mon": lambda local: (local.hour, local.minute) == (2, 30) and (local.day <= 7 or local.isoweekday() == 1),
    "0 * * * *": lambda local: local.minute == 0,
    "*/20 * * * *": lambda local: local.minute % 20 == 0,
    "*/25 1,2 * * *": lambda local: local.hour in (1, 2) and local.minute % 25 == 0,
    "10 */2 * * *": lambda local: local.hour % 2 == 0 and local.minute == 10,
}


def minutes(after: datetime, last: datetime) -> Iterator[datetime]:
    return (after + number * MINUTE for number in range(1, (last - after) // MINUTE + 1))


def planned(pattern: str, zone: ZoneInfo, start: datetime, end: datetime) -> Iterator[datetime]:
    """A fixed time runs when the local clock first reaches or passes it. Other patterns run whenever the clock matches."""
    is_fixed, reached = "*" not in "".join(pattern.split()[:2]), start.astimezone(zone).replace(tzinfo=None)
    for moment in minutes(start, end):
        local = moment.astimezone(zone).replace(tzinfo=None)
        if any(map(PATTERNS[pattern], minutes(reached, local) if is_fixed else [local])):
            yield moment
        reached = max(reached, local)


@pytest.mark.long
@pytest.mark.parametrize("name", ["America/New_York", "America/Santiago", "America/Havana", "Australia/Lord_Howe", "Antarctica/Troll"])
def test_runs_around_both_changes_of_a_year(one: Brokers, name: str) -> None:  # noqa: F811
    zone, [broker] = ZoneInfo(name), one.brokers
    days = [datetime(2036, 1, 1, 12, 1, tzinfo=UTC) + timedelta(days=number) for number in range(365)]
    changes = [day for day in days if day.astimezone(zone).utcoffset() != (day + timedelta(days=1)).astimezone(zone).utcoffset()]
    assert len(changes) == 2
    for start in changes:
        end, schedule = start + timedelta(days=3), queues.Schedule(one.client, f"jobs-{start.month}")
        clocks.set_ahead(broker, start.timestamp() - time.time())
        one.add(schedule.topic, *({"id": pattern, "cron": pattern, "timeZone": name} for pattern in PATTERNS))
        clocks.set_ahead(broker, end.timestamp() - time.time())
        until(lambda schedule=schedule, end=end: next(schedule.jobs()).at > end)
        expected = [f"{pattern}@{moment:%FT%TZ}" for pattern in PATTERNS for moment in planned(pattern, zone, start, end)]
        sent = one.sent(schedule.topic)
        assert (set(sent), len(sent)) == (set(expected), len(expected))
        assert all(map(schedule.cancel, PATTERNS))
