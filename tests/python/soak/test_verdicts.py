"""The check of verdicts in an application's life finds faults, and accepts what a correct cluster shows."""

import pytest

from .verdicts import (
    DISAGREEING_ROUNDS,
    FIRST,
    HEALTHY_ROUNDS,
    LAST,
    VerdictCheck,
    Views,
)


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


def changing(before: str, after: str) -> Views:
    return {FIRST: {"g": before}, **views(before, after), LAST: {"g": after}}


def test_a_change_during_a_round_neither_adds_to_a_disagreement_nor_ends_it() -> None:
    check = VerdictCheck()
    wrong_command = changing("not-measured", "not-measured") | {"command": {"g": "keeping-up"}}
    for shown in [wrong_command, changing("not-measured", "keeping-up")] * (DISAGREEING_ROUNDS - 1):
        check.add(shown, {"g": False})
    with pytest.raises(AssertionError, match="disagreed"):
        check.add(wrong_command, {"g": False})


def test_the_verdict_on_a_healthy_group_must_not_change_in_every_round() -> None:
    check = VerdictCheck()
    with pytest.raises(AssertionError, match="disagreed"):
        for _ in range(HEALTHY_ROUNDS + DISAGREEING_ROUNDS):
            check.add(changing("not-measured", "keeping-up"), {"g": True})
