"""The check of verdicts in an application's life finds faults, and accepts what a correct cluster shows."""

import pytest

from .verdicts import DISAGREEING_ROUNDS, HEALTHY_ROUNDS, VerdictCheck, Views


def views(page: str, command: str) -> Views:
    return {"page": {"g": page}, "command": {"g": command}}


def test_an_alarm_is_false_once_the_group_has_recovered() -> None:
    check = VerdictCheck()
    for is_healthy in [True, False, *[True] * (HEALTHY_ROUNDS - 1)]:
        check.add(views("stalled", "stalled"), {"g": is_healthy})
    with pytest.raises(AssertionError, match="false alarm"):
        check.add(views("keeping-up", "stalled"), {"g": True})


def test_views_may_disagree_only_briefly() -> None:
    check = VerdictCheck()
    brief = [views("unknown", "keeping-up")] * (DISAGREEING_ROUNDS - 1)
    for shown in [*brief, views("caught-up", "keeping-up"), *brief, {}]:
        check.add(shown, {"g": True})
    with pytest.raises(AssertionError, match="disagreed"):
        check.add(brief[0], {"g": True})
