"""Runs the jobs of queues. Each thread holds one job at most, and acknowledges it in its request for the next one. The thread
that calls `Worker.run` renews the locks."""

from __future__ import annotations

import base64
import inspect
import os
import socket
import sys
import threading
import time
import traceback
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from functools import partial
from http import HTTPStatus
from types import AsyncGeneratorType, CoroutineType, GeneratorType
from typing import Any

from millrace.queues import sentry
from millrace.queues.attempts import NO_LIMITS, TICK_SECONDS, Attempt, Failure, Limits, Slot, Supervisor, lock_check, logger
from millrace.queues.client import RETRIABLE, RefusedError, UnavailableError
from millrace.queues.queue import Job, Queue
from millrace.queues.signals import stopping_on_signals
from millrace.queues.standby import Standby
from millrace.queues.threads import ThreadSlot, Turns

# A worker that stops lets its request end. A cancelled one could lose a job's attempt on the way.
WAIT_SECONDS = 2
WARNING_INTERVAL_SECONDS = 30
# The broker keeps 4,096 bytes.
SUMMARY_BYTES_MAX, TRACEBACK_BYTES_MAX = 1000, 3000
CAUSES_MAX = 5
# The most results of one thread that wait for the end of an outage.
LATE_RESULTS_MAX = 16
EPOCH = datetime.fromtimestamp(0, UTC)


class Reject(Exception):
    """Raise it in a job that cannot succeed. The job becomes a dead letter without further attempts."""


class BaseWorker:
    """Receives, renews and acknowledges the jobs that its slots run."""

    def __init__(self, slots: Sequence[tuple[Queue, Slot]], limits: Callable[[Job], Limits] | Supervisor | None) -> None:
        supervisor = limits if isinstance(limits, Supervisor) else Supervisor(limits)
        self._consumers = [_Consumer(queue, slot, supervisor) for queue, slot in slots]
        self._is_signalled = False

    def run(self) -> None:
        """Works until `stop`, and waits for brokers that are away. Raises `RefusedError` if they refuse the worker.

        In the main thread, SIGTERM and SIGINT call `stop`, and a second signal ends the process at once.
        """
        with stopping_on_signals(self._stop_for_signal), ExitStack() as stack:
            stack.callback(self.stop)
            for consumer in self._consumers:
                consumer.queue.client.name_worker(_process_name())
                consumer.start()
            is_announced = False
            while running := [it for it in self._consumers if it.is_alive()]:
                running[0].join(TICK_SECONDS)
                if any(it.error for it in self._consumers):
                    self.stop()
                if running[0].is_stopping and not is_announced:
                    logger.info("stopping after the running jobs")
                    is_announced = True
                self._renew()
        for consumer in self._consumers:
            if consumer.error:
                raise consumer.error

    def stop(self) -> None:
        """Lets `run` return when the running jobs are finished and acknowledged. Any thread can call it."""
        for consumer in self._consumers:
            consumer.is_stopping = True

    def _stop_for_signal(self) -> None:
        self._is_signalled = True
        self.stop()

    def _renew(self) -> None:
        due: dict[Queue, dict[str, tuple[_Consumer, _Lock]]] = {}
        now = time.monotonic()
        for consumer in self._consumers:
            lock = consumer.running
            if lock and not lock.is_lost and now > lock.since + lock.seconds / 3:
                due.setdefault(consumer.queue, {})[lock.receipt] = consumer, lock
        for queue, locks in due.items():
            # A silent broker must leave time to ask the others.
            timeout = min(lock.seconds for _, lock in locks.values()) / 6
            try:
                reply = queue.client.request_once("POST", f"{queue.path}/acknowledge", {"renew": list(locks)}, timeout)
                results = reply["results"]
            except RefusedError as error:
                results = [{"receipt": it, "status": error.status, "message": str(error)} for it in locks]
            except Exception as error:  # noqa: BLE001 (the function for the token can raise anything)
                logger.debug("cannot renew the locks of queue %s yet: %s", queue.name, error)
                continue
            for result in results:
                consumer, lock = locks[result["receipt"]]
                if result["status"] == HTTPStatus.OK:
                    lock.since = now
                    consumer.publish_renewal(lock)
                elif result["status"] not in RETRIABLE and consumer.running is lock:
                    lock.is_lost = True
                    logger.warning("%s has lost its lock, and may run twice: %s", lock.job, result.get("message"))


class Worker(BaseWorker):
    """Calls `handler` with each job, in `threads` threads for each queue. A job has failed if the handler raises an exception.

    `limits` returns the attempts and the pause of a job. Time limits need a `ProcessWorker`.
    """

    def __init__(
        self,
        queues: Sequence[Queue],
        handler: Callable[[Job], object],
        *,
        threads: int = 1,
        limits: Callable[[Job], Limits] | Supervisor | None = None,
    ) -> None:
        if not queues or threads < 1:
            raise ValueError("a worker needs at least one queue and one thread")
        if inspect.iscoroutinefunction(handler):
            raise TypeError("the handler must not be async; pass `lambda job: asyncio.run(handler(job))`")
        turns, call = Turns(), partial(call_handler, handler)
        super().__init__([(queue, ThreadSlot(turns, queue, call)) for queue in queues for _ in range(threads)], limits)

    def run(self) -> None:
        standby = Standby([consumer.queue for consumer in self._consumers])
        for index, consumer in enumerate(self._consumers):
            consumer.tell_standby = partial(standby.publish, index)
            # The standby is a fork, and renews under the worker's name.
            consumer.queue.client.name_worker(_process_name())
        with standby.running():
            super().run()


@dataclass
class _Lock:
    job: Job
    receipt: str
    seconds: float
    since: float
    is_lost: bool = False


@dataclass
class _Outcome:
    lock: _Lock
    acknowledgement: dict[str, object]

    def is_settled_by(self, reply: Any) -> bool:
        [result] = reply["results"]
        if result["status"] in RETRIABLE:
            return False
        if result["status"] != HTTPStatus.OK:
            self.give_up(result.get("message"))
        return True

    def give_up(self, reason: object) -> None:
        logger.warning("the result of %s is not confirmed, so it may run again: %s", self.lock.job, reason)


class _Consumer(threading.Thread):
    def __init__(self, queue: Queue, slot: Slot, supervisor: Supervisor) -> None:
        super().__init__(name=f"millrace-{queue.name}", daemon=True)
        self.queue, self._slot, self._supervisor = queue, slot, supervisor
        self.tell_standby: Callable[[float, float, str], None] = lambda *_: None
        self._publishing = threading.Lock()
        self._late_results: list[threading.Thread] = []
        self.is_stopping = False
        self.running: _Lock | None = None
        self.error: BaseException | None = None

    def run(self) -> None:
        try:
            pauses, warned = self.queue.client.pauses(), None
            while not self.is_stopping:
                try:
                    for _ in self._work():
                        if warned is not None:
                            logger.info("queue %s is available again", self.queue.name)
                        pauses, warned = self.queue.client.pauses(), None
                except UnavailableError as error:
                    pause = max(next(pauses), error.retry_after)
                    if pause and (warned is None or time.monotonic() > warned + WARNING_INTERVAL_SECONDS):
                        logger.warning("waiting for queue %s: %s", self.queue.name, error)
                        warned = time.monotonic()
                    end = time.monotonic() + pause
                    while not self.is_stopping and (left := end - time.monotonic()) > 0:
                        time.sleep(min(left, TICK_SECONDS))
        except BaseException as error:  # noqa: BLE001 (`Worker.run` raises it)
            self.error = error
        self.is_stopping = True
        for thread in self._late_results:
            thread.join()

    def publish_renewal(self, lock: _Lock) -> None:
        with self._publishing:
            if self.running is lock:
                self.tell_standby(lock.since, lock.seconds, lock.receipt)

    def _hold(self, lock: _Lock | None) -> None:
        with self._publishing:
            self.running = lock
            self.tell_standby(*((lock.since, lock.seconds, lock.receipt) if lock else (0, 0, "")))

    def _work(self) -> Iterator[None]:
        """Runs jobs until a request fails or the worker stops. Yields after each response."""
        queue, client = self.queue, self.queue.client
        timeout = client.timeout / 3
        # Also after an outage, because a cluster for development may have returned empty.
        if queue.create:
            queue.log_warnings(client.request_once("PUT", queue.setup_path, queue.definition(), timeout))
        path, request = f"{queue.path}/receive", {"topic": queue.topic, "waitMs": WAIT_SECONDS * 1000, "format": "binary"}
        outcome: _Outcome | None = None
        try:
            while not self.is_stopping:
                if not self._slot.reserve(wait=False):
                    unsettled, outcome = outcome, None
                    self._rest(unsettled)
                    if not self._slot.reserve(wait=True) or self.is_stopping:
                        continue
                body, asked = {**request, **outcome.acknowledgement} if outcome else request, time.monotonic()
                reply = client.request_once("POST", path, body, WAIT_SECONDS + timeout)
                lock = _parse(reply) if reply["records"] else None
                # The response may have waited in the socket while a job blocked the interpreter.
                if lock and lock.since - asked > lock.seconds / 2 and self._has_expired(lock):
                    lock = None
                self._hold(lock)
                if outcome and not outcome.is_settled_by(reply):
                    self._settle(outcome)
                outcome = None
                yield
                # A job that arrives during the stop runs too, because a release would cost it an attempt.
                if lock:
                    outcome = _Outcome(lock, self._execute(lock))
                    # The standby keeps the lock until the acknowledgement is confirmed.
                    self.running = None
        except RefusedError as error:
            # The topic was deleted, and the next round sets the queue up again.
            if error.status == HTTPStatus.NOT_FOUND and queue.create:
                logger.warning("topic %s was deleted with its jobs, so the worker creates it again", queue.topic)
                raise UnavailableError(str(error)) from error
            raise
        finally:
            self.running = None
            self._rest(outcome)

    def _rest(self, outcome: _Outcome | None) -> None:
        try:
            if outcome:
                self._settle(outcome)
        finally:
            self._hold(None)
            self._slot.release()

    def _has_expired(self, lock: _Lock) -> bool:
        path, body = f"{self.queue.path}/acknowledge", {"renew": [lock.receipt]}
        try:
            [result] = self.queue.client.request_once("POST", path, body, lock.seconds / 6)["results"]
        except (RefusedError, UnavailableError):
            return False
        if result["status"] != HTTPStatus.CONFLICT:
            return False
        logger.warning("%s has lost its lock before its start, and returns to the queue", lock.job)
        return True

    def _execute(self, lock: _Lock) -> dict[str, object]:
        job = lock.job
        lock_check.set(lambda: lock.is_lost or time.monotonic() > lock.since + lock.seconds)
        failure: Failure | None
        try:
            attempt = self._supervisor.plan(job, self.queue)
        except Exception as error:  # noqa: BLE001 (a malformed job must not end the worker)
            attempt = Attempt.plan(job, self.queue, NO_LIMITS)
            failure = attempt.fail(_describe(error), error, is_rejected=isinstance(error, Reject))
        else:
            if attempt is None:
                return {"accept": [lock.receipt]}
            if attempt.is_spent:
                failure = attempt.fail("the job has no attempt left, and its last one has ended without an answer")
            else:
                failure = self._slot.run(attempt)
        self._supervisor.finish(attempt, failure)

        if failure is None:
            return {"accept": [lock.receipt]}
        details = {"receipt": lock.receipt, "reason": failure.reason}
        if failure.is_rejected or (attempt.is_last and job.attempt < job.attempts_max):
            return {"reject": [details]}
        if job.attempt >= job.attempts_max:
            return {"release": [details]}
        return {"release": [{**details, "delayMs": round(attempt.retry_delay * 1000)}]}

    def _settle(self, outcome: _Outcome, *, is_late: bool = False) -> None:
        """Repeats an acknowledgement. After one lock period, it continues in the background until the worker stops, because a
        lock outlasts an outage of any length, and other partitions may have jobs meanwhile."""
        client, lock = self.queue.client, outcome.lock
        path = f"{self.queue.path}/acknowledge"
        for pause in client.pauses():
            reason: object = "its leader is not available"
            try:
                if outcome.is_settled_by(client.request_once("POST", path, outcome.acknowledgement, lock.seconds / 6)):
                    return
            except RefusedError as error:
                return outcome.give_up(error)
            except UnavailableError as error:
                reason, pause = error, max(pause, error.retry_after)
            if pause and time.monotonic() + pause > lock.since + lock.seconds:
                if self.is_stopping:
                    return outcome.give_up(reason)
                if not is_late:
                    return self._settle_later(outcome, reason)
            time.sleep(pause)

    def _settle_later(self, outcome: _Outcome, reason: object) -> None:
        self._late_results = [thread for thread in self._late_results if thread.is_alive()]
        if len(self._late_results) >= LATE_RESULTS_MAX:
            outcome.give_up(reason)
            return
        thread = threading.Thread(target=partial(self._settle, outcome, is_late=True), name=self.name, daemon=True)
        thread.start()
        self._late_results.append(thread)


def _process_name() -> str:
    return f"{socket.gethostname()}-{os.getpid()}"


def call_handler(handler: Callable[[Job], object], attempt: Attempt) -> Failure | None:
    """Runs an attempt in this thread."""
    pid = os.getpid()
    with attempt.scope():
        try:
            with sentry.span():
                check_has_run(handler(attempt.job))
        except BaseException as error:  # noqa: BLE001 (`fail` logs it)
            _exit_if_child_of(pid, error)
            return attempt.fail(_describe(error), error, is_rejected=isinstance(error, Reject))
    _exit_if_child_of(pid, SystemExit())
    return None


def check_has_run(result: object) -> None:
    """A function with `async` or `yield` returns before its body runs, so accepting its job would lose the job."""
    if isinstance(result, CoroutineType):
        result.close()
    if isinstance(result, (CoroutineType, GeneratorType, AsyncGeneratorType)):
        raise TypeError(f"the job has returned the {type(result).__name__} {result.__qualname__} without running it")


def _exit_if_child_of(pid: int, error: BaseException) -> None:
    """Ends a process that a job has forked. It would otherwise acknowledge its parent's job, and go on as a worker."""
    if os.getpid() == pid:
        return
    status = error.code if isinstance(error, SystemExit) else 1
    try:
        if not isinstance(error, SystemExit):
            traceback.print_exc()
        sys.stdout.flush()
        sys.stderr.flush()
    finally:
        os._exit(status if isinstance(status, int) else int(status is not None))


def _parse(reply: Any) -> _Lock:
    def decode(text: str | None) -> bytes | None:
        return None if text is None else base64.b64decode(text)

    [record] = reply["records"]
    # A producer can set any time, and `datetime` ends with the year 9999.
    timestamp = EPOCH + timedelta(milliseconds=min(max(record["timestamp"], 0), 253_402_214_400_000))
    job = Job(
        value=decode(record["value"]),
        key=decode(record["key"]),
        headers=[(it["key"], decode(it["value"])) for it in record["headers"]],
        topic=record["topic"],
        partition=record["partition"],
        offset=record["offset"],
        timestamp=timestamp,
        attempt=record["deliveryCount"],
        attempts_max=reply["deliveryLimit"],
    )
    return _Lock(job, record["receipt"], record["lockMs"] / 1000, time.monotonic())


def _describe(error: BaseException) -> str:
    """The exception with its causes, and then the last frames of its traceback."""

    def encode(lines: list[str]) -> bytes:
        # Python's strings can have surrogates, which are not valid in UTF-8.
        return "".join(lines).strip().encode(errors="backslashreplace")

    lines, cause = traceback.format_exception_only(type(error), error), error.__cause__
    # Causes can form a cycle.
    for _ in range(CAUSES_MAX):
        if cause is None:
            break
        lines += ["caused by ", *traceback.format_exception_only(type(cause), cause)]
        cause = cause.__cause__
    summary = encode(lines)[:SUMMARY_BYTES_MAX]
    frames = encode(traceback.format_tb(error.__traceback__))[-TRACEBACK_BYTES_MAX:]
    return (summary + b"\nTraceback (most recent call last):\n  " + frames).decode(errors="ignore")
