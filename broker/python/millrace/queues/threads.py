"""Runs jobs in threads of the worker's own process, where a crash costs every job that the process holds an attempt.

Those jobs return together, and would share each further crash. So a job that is close to its last attempt runs alone, and the
worker takes no jobs meanwhile. Only one thread asks each queue at a time, because a job that waits here shares a crash too.
"""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Callable

from millrace.queues.attempts import TICK_SECONDS, Attempt, Failure
from millrace.queues.queue import Job, Queue

# A long job must not keep all other threads idle. It has attempts to spare, or it would run alone itself.
DRAIN_SECONDS_MAX = 30
EXPECTED_RETRIES_MAX = 10_000


class Turns:
    """What the threads of one worker are doing. `changed` guards all fields."""

    def __init__(self) -> None:
        self.changed = threading.Condition()
        self.receiving: dict[Queue, ThreadSlot] = {}
        self.running: set[ThreadSlot] = set()
        self.waiting: dict[ThreadSlot, Job] = {}
        self.alone: ThreadSlot | None = None
        # The broker does not say how the previous attempt has ended. These follow an ordinary exception in this worker.
        self.expected_retries: deque[tuple[str, int]] = deque(maxlen=EXPECTED_RETRIES_MAX)

    def must_run_alone(self, job: Job) -> bool:
        is_at_risk = job.attempts_max == 1 or job.attempt >= max(2, job.attempts_max - 1)
        return is_at_risk and (str(job), job.attempt) not in self.expected_retries

    def next_alone(self) -> ThreadSlot | None:
        if self.alone or self.receiving:
            return None
        # Jobs of several queues can wait. The order reverses with each attempt, so that each gets ahead of one that crashes.
        choose = min if max(job.attempt for job in self.waiting.values()) % 2 else max
        return choose(self.waiting, key=lambda slot: str(self.waiting[slot]))


class ThreadSlot:
    def __init__(self, turns: Turns, queue: Queue, call: Callable[[Attempt], Failure | None]) -> None:
        self._turns, self._queue, self._call = turns, queue, call

    def reserve(self, *, wait: bool) -> bool:
        turns = self._turns

        def is_free() -> bool:
            return not turns.waiting and turns.alone in (None, self) and turns.receiving.get(self._queue, self) is self

        with turns.changed:
            if not (turns.changed.wait_for(is_free, TICK_SECONDS) if wait else is_free()):
                return False
            self.release()
            turns.receiving[self._queue] = self
            return True

    def run(self, attempt: Attempt) -> Failure | None:
        turns, job = self._turns, attempt.job
        if attempt.timeout is not None:
            return attempt.fail("the job has a time limit, which needs a worker with child processes")
        with turns.changed:
            self.release()
            if turns.must_run_alone(job):
                turns.waiting[self] = job
                turns.changed.wait_for(lambda: not turns.running and not turns.receiving, DRAIN_SECONDS_MAX)
                turns.changed.wait_for(lambda: turns.next_alone() is self)
                del turns.waiting[self]
                turns.alone = self
            else:
                turns.running.add(self)
        failure = self._call(attempt)
        if failure:
            with turns.changed:
                turns.expected_retries.append((str(job), job.attempt + 1))
        return failure

    def release(self) -> None:
        turns = self._turns
        with turns.changed:
            if turns.receiving.get(self._queue) is self:
                del turns.receiving[self._queue]
            elif turns.alone is self:
                turns.alone = None
            elif self in turns.running:
                turns.running.remove(self)
            else:
                return
            turns.changed.notify_all()
