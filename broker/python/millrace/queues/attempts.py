"""The limits of a job, one attempt to run it, and the interface of the places where attempts run."""

from __future__ import annotations

import logging
import math
from collections.abc import Callable
from contextlib import AbstractContextManager
from contextvars import ContextVar
from dataclasses import dataclass, replace
from typing import NamedTuple, Protocol

from millrace.queues import sentry
from millrace.queues.queue import DELAY_SECONDS_MAX, Job, Queue, backoff

# No setting of a broker allows more.
ATTEMPTS_MAX = 25
TICK_SECONDS = 0.2

logger = logging.getLogger("millrace")
# Answers `is_lock_lost` for the job of this thread.
lock_check: ContextVar[Callable[[], bool]] = ContextVar("lock_check")


def is_lock_lost() -> bool:
    """Whether another worker may have the running job, because its lock has ended or could not be renewed in time.

    It is false outside of a job, and in a thread that the job has started.
    """
    return lock_check.get(lambda: False)()


class TimeLimitExceeded(BaseException):
    """Raised in a job at its time limit. Like `KeyboardInterrupt`, it passes `except Exception`."""


@dataclass(frozen=True)
class Limits:
    """What differs from the queue's settings for one job. Times are seconds. The queue's attempts are the upper limit."""

    attempts: int | None = None
    retry_delay: float | None = None
    timeout: float | None = None

    def __post_init__(self) -> None:
        if self.attempts is not None and (type(self.attempts) is not int or not 1 <= self.attempts <= ATTEMPTS_MAX):
            raise ValueError(f"attempts must be a whole number from 1 to {ATTEMPTS_MAX}, not {self.attempts!r}")
        if self.retry_delay is not None:
            check_delay("retry_delay", self.retry_delay)
        if self.timeout is not None:
            check_timeout("timeout", self.timeout)


def check_delay(name: str, value: object) -> None:
    if not isinstance(value, (int, float)) or not 0 <= value <= DELAY_SECONDS_MAX:
        raise ValueError(f"{name} must be a number of seconds from 0 to {DELAY_SECONDS_MAX}, not {value!r}")


def check_timeout(name: str, value: object) -> None:
    if isinstance(value, bool) or not isinstance(value, (int, float)) or not 0 < value < math.inf:
        raise ValueError(f"{name} must be a positive number of seconds, not {value!r}")


NO_LIMITS = Limits()


class Failure(NamedTuple):
    reason: str
    is_rejected: bool
    # Otherwise the job's code has not seen the failure, as after a crash.
    has_exception: bool = True


class Attempt(NamedTuple):
    job: Job
    retry_delay: float
    timeout: float | None
    # What error trackers show of the job.
    name: str = ""
    id: str | None = None
    # The earlier deliveries have used all attempts of the job's limits.
    is_spent: bool = False
    # Sentry's headers for the trace that the attempt continues.
    trace: dict[str, str] | None = None

    @classmethod
    def plan(cls, job: Job, queue: Queue, limits: Limits, name: str = "", job_id: str | None = None) -> Attempt:
        if limits.attempts is not None:
            job = replace(job, attempts_max=min(limits.attempts, job.attempts_max))
        delay = queue.delay_after(job.attempt) if limits.retry_delay is None else backoff(limits.retry_delay, job.attempt)
        return cls(job, delay, limits.timeout, name or queue.name, job_id, job.attempt > (limits.attempts or math.inf))

    @property
    def is_last(self) -> bool:
        return self.job.attempt >= self.job.attempts_max

    def scope(self) -> AbstractContextManager[None]:
        job = self.job
        return sentry.scope(
            self.name, self.trace, id=self.id, topic=job.topic, partition=job.partition, offset=job.offset, attempt=job.attempt
        )

    def fail(self, reason: str, error: BaseException | None = None, *, is_rejected: bool = False) -> Failure:
        """Logs the failure. The process that has the exception calls it, so that error trackers get the traceback."""
        job, detail = self.job, f": {reason}" if error is None else ""
        summary = f"{job} has failed in attempt {job.attempt} of {job.attempts_max}"
        if is_rejected or self.is_last:
            with self.scope():
                sentry.capture(reason if error is None else error)
                logger.error("%s, and is given up%s", summary, detail, exc_info=error)
        else:
            logger.warning("%s, and runs again in %g s%s", summary, self.retry_delay, detail, exc_info=error)
        return Failure(reason, is_rejected, error is not None)


class Supervisor:
    """Acts before and after each attempt, in the thread that holds the job's lock."""

    def __init__(self, limits: Callable[[Job], Limits] | None = None) -> None:
        self._limits = limits

    def plan(self, job: Job, queue: Queue) -> Attempt | None:
        """None accepts the job without running it. An exception fails the attempt."""
        return Attempt.plan(job, queue, self._limits(job) if self._limits else NO_LIMITS)

    def finish(self, attempt: Attempt, failure: Failure | None) -> None:
        """Called before the job is acknowledged."""


class Slot(Protocol):
    """Runs the jobs of one consumer, one at a time: in the consumer's thread, or in a child process."""

    def reserve(self, *, wait: bool) -> bool:
        """Whether the consumer may ask for a job. It waits only after it has acknowledged its previous job."""

    def run(self, attempt: Attempt) -> Failure | None:
        """Returns when the job's code has ended."""

    def release(self) -> None:
        """The consumer neither holds a job nor asks for one."""
