"""Inserts a task in the caller's transaction, and sends its record after the commit."""

from __future__ import annotations

import time
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Any

from django.db import transaction
from django.db.models import Q
from django.utils import timezone

from millrace.django import batches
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
    def send_now(committed: list[StoredTask]) -> None:
        for batch in batches.split(committed, lambda row: (row.queue, row.record_json)):
            if time.monotonic() < _paused_until.get(backend.alias, 0):
                return
            try:
                send(backend, batch)
            except ApiError as error:
                if not isinstance(error, RefusedError):
                    _paused_until[backend.alias] = time.monotonic() + PAUSE_SECONDS
                others = f" and {len(batch) - 1} more" if len(batch) > 1 else ""
                logger.warning("task %s%s waits in the database until a worker or millrace_sweep sends it: %s", batch[0], others, error)

    # With manual transactions, Django has no hook for the commit, and the sweeper sends the record.
    connection = transaction.get_connection(rows().db)
    if connection.in_atomic_block or connection.get_autocommit():
        # The task is committed, so no error may look like a failure to enqueue.
        batches.on_commit(connection, (__name__, backend.alias), row, send_now, robust=True)


def send(backend: MillraceBackend, batch: list[StoredTask]) -> None:
    """Sends one request of `batches.split`, except the rows that another process is sending. After an `ApiError`, they are due again soon."""
    now, queue = timezone.now(), batch[0].queue
    # Sending takes three requests if it creates the queue.
    lease_end = now + timedelta(seconds=3 * backend.enqueue_client.timeout + PAUSE_SECONDS)
    unchanged = Q(*(Q(pk=row.pk, send_at=row.send_at) for row in batch), _connector=Q.OR)
    leased = rows().filter(unchanged).update(send_at=lease_end, seen_at=now, topic=backend.queue(queue).topic)

    # A worker can make a row due again before the brokers' response arrives here.
    unsent = rows().filter(pk__in=[row.pk for row in batch], send_at=lease_end)
    if leased < len(batch):
        own = {str(pk) for pk in unsent.values_list("pk", flat=True)} if leased else set()
        batch = [row for row in batch if str(row.pk) in own]
    if not batch:
        return
    try:
        backend.send(queue, *(row.record_json for row in batch))
    except ApiError as error:
        if not (isinstance(error, RefusedError) and error.status in PERMANENT_REFUSALS):
            unsent.update(send_at=timezone.now() + timedelta(seconds=PAUSE_SECONDS))
            raise
        if len(batch) == 1:
            store.give_up_and_report(store.with_id(batch[0].pk), RefusedError, f"the brokers refuse its record: {error}")
            return
        # The cause may be only one of the records.
        for row in batch:
            row.send_at = lease_end
            send(backend, [row])
        return
    unsent.update(send_at=None)
