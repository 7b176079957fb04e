"""Keeps the table true: sends the tasks that are left unsent, marks dead letters as failed, and deletes old results."""

from __future__ import annotations

import base64
import json
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from datetime import timedelta
from functools import partial
from http import HTTPStatus
from typing import Any

from django.db import connections
from django.utils import timezone

from millrace.django.backend import MillraceBackend
from millrace.django.results import outbox, store
from millrace.django.results.models import rows
from millrace.django.schedules import run_id
from millrace.queues import Queue, RefusedError
from millrace.queues.attempts import logger
from millrace.queues.schedule import ID_HEADER
from millrace.queues.worker import WARNING_INTERVAL_SECONDS

INTERVAL_SECONDS = 5
BATCH_SIZE = 100


class DeadLetterError(Exception):
    """The error of a task that was given up without an exception of its own, as after a crash."""


class Sweeper:
    """Any number of sweepers can run at once. Each reads the dead letters of the queues in `names`."""

    def __init__(self, backend: MillraceBackend, names: Sequence[str]) -> None:
        self._backend, self._names = backend, names
        self._stopping = threading.Event()

    @contextmanager
    def running(self) -> Iterator[None]:
        thread = threading.Thread(target=self._repeat, name="millrace-sweeper", daemon=True)
        thread.start()
        try:
            yield
        finally:
            self._stopping.set()
            thread.join(INTERVAL_SECONDS)

    def sweep(self) -> list[str]:
        """Does all steps, and returns the problems."""
        # Each step handles one batch, and returns whether more may be left.
        steps: dict[str, Callable[[], bool]] = {"delete old results": self._delete_old}
        # This query also keeps dead letters from using up their attempts while the database is down.
        for name in rows().filter(backend=self._backend.alias, send_at__isnull=False).values_list("queue", flat=True).distinct():
            steps[f"send the tasks of queue {name}"] = partial(self._send, name)
        for name in self._names:
            steps[f"read the dead letters of queue {name}"] = partial(self._read_dead_letters, name)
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

    def _send(self, name: str) -> bool:
        due = rows().filter(backend=self._backend.alias, queue=name, send_at__lte=timezone.now())
        batch = due.defer("record_json").order_by("send_at")[:BATCH_SIZE]
        for row in batch:
            outbox.send(self._backend, row)
        return len(batch) == BATCH_SIZE

    def _delete_old(self) -> bool:
        days = self._backend.settings.RESULT_DAYS
        if days is None:
            return False
        limit = timezone.now() - timedelta(days=days)
        old = rows().filter(backend=self._backend.alias, finished_at__lt=limit)
        # The job of a cancelled task can outlast an outage or a restore, and would run without its row. Dates differ by time zone.
        old = old.exclude(position__startswith=store.CANCELLED, position__gte=store.cancelled_position(limit - timedelta(days=2)))
        batch = list(old.values_list("pk", flat=True)[:BATCH_SIZE])
        old.filter(pk__in=batch).delete()
        return len(batch) == BATCH_SIZE

    def _read_dead_letters(self, name: str) -> bool:
        client, jobs = self._backend.client, self._backend.queue(name)
        letters = Queue(client, f"{jobs.name}.results", topic=f"dlq.{jobs.name}")
        request = {"topic": letters.topic, "max": BATCH_SIZE, "format": "binary"}
        try:
            records = client.request("POST", f"{letters.path}/receive", request)["records"]
        except RefusedError as error:
            # The first worker creates the topic.
            is_unused = not rows().filter(backend=self._backend.alias, queue=name, started_at__isnull=False).exists()
            if error.status == HTTPStatus.NOT_FOUND and is_unused:
                return False
            raise
        for record in records:
            _mark_failed(record)
        if records:
            client.request("POST", f"{letters.path}/acknowledge", {"accept": [record["receipt"] for record in records]})
        return bool(records)


def _mark_failed(letter: Any) -> None:
    headers = {
        header["key"].removeprefix("__dlq.errors."): base64.b64decode(header["value"] or "").decode(errors="replace")
        for header in letter["headers"]
    }
    try:
        record = json.loads(base64.b64decode(letter["value"]))
        result_id = record["id"] if "id" in record else run_id(headers[ID_HEADER].encode())
    except (ValueError, TypeError, KeyError, RecursionError):
        logger.warning("dead letter %s of %s has no task id, so it changes no result", letter["offset"], letter["topic"])
        return
    # A task that was sent back and has started again has another position.
    selected = store.with_id(result_id).filter(position__in=["", f"{headers.get('partition')}:{headers.get('offset')}"])
    store.give_up(selected, DeadLetterError, headers.get("reason", "the last attempt has ended without an answer from its worker"))
