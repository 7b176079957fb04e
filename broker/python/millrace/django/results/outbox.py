"""Inserts a task in the caller's transaction, and sends its record after the commit."""

from __future__ import annotations

import time
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Any

from django.db import transaction
from django.utils import timezone

from millrace.django.framework import TaskResult
from millrace.django.results import store
from millrace.django.results.models import StoredTask, rows
from millrace.queues import ApiError, RefusedError
from millrace.queues.attempts import logger

if TYPE_CHECKING:
    from millrace.django.backend import MillraceBackend

PAUSE_SECONDS = 5
# The record itself is too large or invalid. An administrator can repair other refusals, such as a missing permission.
PERMANENT_REFUSALS = frozenset({400, 413, 422})

# By backend. During an outage, a request with many tasks waits for the brokers only once.
_paused_until: dict[str, float] = {}


def add(backend: MillraceBackend, result: TaskResult[..., Any], record: str, run_after: datetime | None = None) -> None:
    row = rows().create(
        id=result.id,
        task=result.task.module_path,
        backend=backend.alias,
        queue=result.task.queue_name,
        record_json=record,
        enqueued_at=result.enqueued_at,
        send_at=result.enqueued_at,
        due_at=run_after or result.enqueued_at,
    )
    send_after_commit(backend, row)


def send_after_commit(backend: MillraceBackend, row: StoredTask) -> None:
    def send_now() -> None:
        if time.monotonic() < _paused_until.get(backend.alias, 0):
            return
        try:
            send(backend, row)
        except ApiError as error:
            if not isinstance(error, RefusedError):
                _paused_until[backend.alias] = time.monotonic() + PAUSE_SECONDS
            logger.warning("task %s waits in the database until a worker or millrace_sweep sends it: %s", row, error)

    # With manual transactions, Django has no hook for the commit, and the sweeper sends the record.
    connection = transaction.get_connection(rows().db)
    if connection.in_atomic_block or connection.get_autocommit():
        # The task is committed, so no error may look like a failure to enqueue.
        transaction.on_commit(send_now, using=rows().db, robust=True)


def send(backend: MillraceBackend, row: StoredTask) -> None:
    """Sends the record unless another process is doing that. After an `ApiError`, the row is due again soon."""
    now = timezone.now()
    # Sending takes three requests if it creates the queue.
    lease_end = now + timedelta(seconds=3 * backend.enqueue_client.timeout + PAUSE_SECONDS)
    if not rows().filter(pk=row.pk, send_at=row.send_at).update(send_at=lease_end, seen_at=now, topic=backend.queue(row.queue).topic):
        return

    # A worker can make the row due again before the brokers' response arrives here.
    unsent = rows().filter(pk=row.pk, send_at=lease_end)
    try:
        backend.send(row.queue, row.record_json)
    except ApiError as error:
        if isinstance(error, RefusedError) and error.status in PERMANENT_REFUSALS:
            store.give_up_and_report(store.with_id(row.pk), RefusedError, f"the brokers refuse its record: {error}")
            return
        unsent.update(send_at=timezone.now() + timedelta(seconds=PAUSE_SECONDS))
        raise
    unsent.update(send_at=None)
