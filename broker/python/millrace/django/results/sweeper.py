"""Keeps the table true: sends the tasks that are left unsent, fails and resolves dead letters, fails lost jobs, and deletes old results."""

from __future__ import annotations

import json
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from datetime import timedelta
from functools import partial
from http import HTTPStatus
from urllib.parse import quote

from django.db import connections
from django.utils import timezone

from millrace.django import tracing
from millrace.django.backend import DEPLOYMENT_TIME, MillraceBackend, find_task
from millrace.django.errors import DeadLetterError  # noqa: F401 (stored rows name it by this path)
from millrace.django.results import dead_letters, outbox, store
from millrace.django.results.losses import LossFinder
from millrace.django.results.models import rows
from millrace.queues import Queue, RefusedError
from millrace.queues.attempts import logger
from millrace.queues.worker import WARNING_INTERVAL_SECONDS

INTERVAL_SECONDS = 5
BATCH_SIZE = 100
# The searches for lost jobs and obsolete dead letters read many rows. A pause is this many times their duration, within these limits.
SEARCH_PAUSE_FACTOR = 100
SEARCH_PAUSE_SECONDS_MIN, SEARCH_PAUSE_SECONDS_MAX = 10, 600
# Each pass that resolves dead letters reads all of them.
RESOLVE_PAUSE_SECONDS = 30
ADOPTED_MAX = 1000
UNKNOWN_TASK = "millrace.django.runner.UnknownTaskError:"

# By their purposes. Each step handles one batch, and returns whether more may be left.
_Steps = dict[str, Callable[[], bool]]


def _after_pause(started: float) -> float:
    pause = SEARCH_PAUSE_FACTOR * (time.monotonic() - started)
    return started + min(max(pause, SEARCH_PAUSE_SECONDS_MIN), SEARCH_PAUSE_SECONDS_MAX)


class Sweeper:
    """Any number of sweepers can run at once. Each reads the dead letters of the queues in `names`."""

    def __init__(self, backend: MillraceBackend, names: Sequence[str]) -> None:
        self._backend, self._names = backend, names
        self._stopping = threading.Event()
        self._finders = {name: LossFinder(backend.alias, name, backend.queue(name)) for name in names}
        self._next_search = dict.fromkeys(names, 0.0)
        self._next_resolve = 0.0

    @contextmanager
    def running(self, running_ids: Callable[[], list[str]] = list) -> Iterator[None]:
        # A sweep can wait for the brokers, so the running tasks are confirmed by another thread.
        threading.Thread(target=self._confirm, args=(running_ids,), name="millrace-heartbeat", daemon=True).start()
        thread = threading.Thread(target=self._repeat, name="millrace-sweeper", daemon=True)
        thread.start()
        try:
            yield
        finally:
            self._stopping.set()
            thread.join(INTERVAL_SECONDS)

    def sweep(self) -> list[str]:
        """Does all steps, and returns the problems."""
        with tracing.untraced():
            # The dead letters that the first steps read can be obsolete, and their rows must not be deleted before.
            return [*self._run(self._steps()), *self._run(self._last_steps())]

    def _steps(self) -> _Steps:
        steps: _Steps = {}
        # This query also keeps dead letters from using up their attempts while the database is down.
        for name in rows().filter(backend=self._backend.alias, send_at__isnull=False).values_list("queue", flat=True).distinct():
            steps[f"send the tasks of queue {name}"] = partial(self._send, name)
        for name in self._names:
            steps[f"read the dead letters of queue {name}"] = partial(self._read_dead_letters, name)
            if time.monotonic() >= self._next_search[name]:
                steps[f"look for the lost jobs of queue {name}"] = partial(self._search, name)
        return steps

    def _last_steps(self) -> _Steps:
        steps: _Steps = {"delete old results": self._delete_old}
        started = time.monotonic()
        if started < self._next_resolve:
            return steps

        outdated = rows().filter(store.has_outdated_letters(), backend=self._backend.alias)
        for name in outdated.values_list("queue", flat=True).distinct():
            steps[f"resolve the dead letters of retried and cancelled tasks in queue {name}"] = partial(next, self._resolve(name), False)
        self._next_resolve = _after_pause(started)
        return steps

    def _run(self, steps: _Steps) -> list[str]:
        problems = []
        while steps and not self._stopping.is_set():
            for purpose, step in list(steps.items()):
                try:
                    if step():
                        continue
                except Exception as error:  # noqa: BLE001 (one queue must not hold up the others)
                    problems.append(f"cannot {purpose}: {error}")
                del steps[purpose]
        return problems

    def _repeat(self) -> None:
        next_warning = 0.0
        while not self._stopping.wait(INTERVAL_SECONDS):
            try:
                try:
                    problems = self.sweep()
                finally:
                    connections.close_all()
            except Exception as error:  # noqa: BLE001 (the database may return)
                problems = [f"cannot read the stored tasks: {error}"]
            if problems and time.monotonic() >= next_warning:
                logger.warning("%s", "; ".join(problems))
                next_warning = time.monotonic() + WARNING_INTERVAL_SECONDS

    def _confirm(self, running_ids: Callable[[], list[str]]) -> None:
        while not self._stopping.wait(store.HEARTBEAT_SECONDS):
            # The sweep warns of a database that is away.
            with suppress(Exception), tracing.untraced():
                try:
                    store.confirm_running(running_ids())
                finally:
                    connections.close_all()

    def _search(self, name: str) -> bool:
        started = time.monotonic()
        try:
            self._adopt(name)
            lost = self._finders[name].find()
        finally:
            self._next_search[name] = _after_pause(started)

        # A queue can lack a dead-letter topic.
        with suppress(RefusedError):
            while lost and self._read_dead_letters(name):
                pass
        self._finders[name].fail(lost)
        return False

    def _adopt(self, name: str) -> None:
        """Sends the tasks again that this worker has, and that a worker of an earlier version has given up as unknown."""
        recent = rows().filter(backend=self._backend.alias, queue=name, finished_at__gt=timezone.now() - DEPLOYMENT_TIME)
        unknown = recent.filter(started_at=None, position="", errors_json__contains=UNKNOWN_TASK).order_by("-finished_at")
        for pk, path, errors_json in unknown.values_list("pk", "task", "errors_json")[:ADOPTED_MAX]:
            if find_task(path) and json.loads(errors_json)[-1][1].startswith(UNKNOWN_TASK):
                store.postpone(recent.filter(pk=pk))

    def _send(self, name: str) -> bool:
        due = rows().filter(backend=self._backend.alias, queue=name, send_at__lte=timezone.now())
        batch = due.defer("record_json").order_by("send_at")[:BATCH_SIZE]
        for row in batch:
            outbox.send(self._backend, [row])
        return len(batch) == BATCH_SIZE

    def _resolve(self, name: str) -> Iterator[bool]:
        try:
            yield from dead_letters.resolve(self._backend.alias, name, self._backend.queue(name))
        finally:
            self._next_resolve = max(self._next_resolve, time.monotonic() + RESOLVE_PAUSE_SECONDS)

    def _delete_old(self) -> bool:
        days = self._backend.settings.RESULT_DAYS
        if days is None:
            return False
        limit = timezone.now() - timedelta(days=days)
        old = rows().filter(backend=self._backend.alias, finished_at__lt=limit).exclude(store.has_outdated_letters())
        # The job of a cancelled task can outlast an outage or a restore, and would run without its row. Dates differ by time zone.
        old = old.exclude(position__startswith=store.CANCELLED, position__gte=store.cancelled_position(limit - timedelta(days=2)))
        batch = list(old.values_list("pk", flat=True)[:BATCH_SIZE])
        old.filter(pk__in=batch).delete()
        return len(batch) == BATCH_SIZE

    def _read_dead_letters(self, name: str) -> bool:
        client, jobs = self._backend.client, self._backend.queue(name)
        letters = Queue(client, f"{jobs.name}.results", topic=dead_letters.topic_of(jobs))
        request = {"topic": letters.topic, "max": BATCH_SIZE, "format": "binary"}
        try:
            # Receiving would create a missing topic, without the settings that dead letters need.
            client.request("GET", f"{letters.path}?topic={quote(letters.topic, safe='')}", None)
            records = client.request("POST", f"{letters.path}/receive", request)["records"]
        except RefusedError as error:
            # The first worker creates the topic.
            is_unused = not rows().filter(backend=self._backend.alias, queue=name, started_at__isnull=False).exists()
            if error.status == HTTPStatus.NOT_FOUND and is_unused:
                return False
            raise
        for record in records:
            dead_letters.mark_failed(jobs, record)
        if records:
            client.request("POST", f"{letters.path}/acknowledge", {"accept": [record["receipt"] for record in records]})
        return bool(records)
