"""The limits of one task. They are not keywords of `@task`, because the backends that tests use would refuse those."""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeVar

from millrace.queues import Limits

T = TypeVar("T")
_ATTRIBUTE = "_millrace_limits"
_DEFAULTS = Limits()


class LimitsError(ValueError):
    """A value of `@limits` is invalid."""


def limits(*, attempts: int | None = None, retry_delay: float | None = None, timeout: float | None = None) -> Callable[[T], T]:
    """Gives a task its own attempts, first pause and time limit, in seconds. It goes above or below `@task`."""
    try:
        chosen = Limits(attempts, retry_delay, timeout)
    except ValueError as error:
        raise LimitsError(str(error)) from None

    def decorate(target: T) -> T:
        setattr(getattr(target, "func", target), _ATTRIBUTE, chosen)
        return target

    return decorate


def limits_of(function: object) -> Limits:
    return getattr(function, _ATTRIBUTE, _DEFAULTS)
