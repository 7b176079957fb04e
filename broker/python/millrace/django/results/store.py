"""Reads and changes the state of stored tasks. Nothing overwrites a success."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from datetime import datetime
from typing import Any
from uuid import UUID

from django.db import transaction
from django.db.models import QuerySet
from django.utils import timezone

from millrace.django.framework import Task, TaskError, TaskResult, TaskResultStatus
from millrace.django.results.models import StoredTask, rows
from millrace.queues import Job, Reject
from millrace.queues.attempts import ATTEMPTS_MAX

TRACEBACK_CHARACTERS_MAX = 20_000
# MariaDB refuses a statement above 16 MiB by default, and the task would then run again.
RETURN_VALUE_BYTES_MAX = 4 * 2**20
# In the place of a position, because Django has no status for it. The day on which the task was due follows it.
CANCELLED = "cancelled"


class CancelledError(Exception):
    """The error of a task that was cancelled before it started."""


def with_id(result_id: object) -> QuerySet[StoredTask]:
    """The row of an id, if it has one. Records of other programs can have any id."""
    try:
        return rows().filter(pk=UUID(str(result_id)))
    except ValueError:
        return rows().none()


def to_result(row: StoredTask, task: Task[..., Any]) -> TaskResult[..., Any]:
    record = json.loads(row.record_json)
    result: TaskResult[..., Any] = TaskResult(
        task=task,
        id=str(row.id),
        status=TaskResultStatus(row.status),
        enqueued_at=row.enqueued_at,
        started_at=row.started_at,
        last_attempted_at=row.last_attempted_at,
        finished_at=row.finished_at,
        args=record["args"],
        kwargs=record["kwargs"],
        backend=row.backend,
        errors=[TaskError(exception_class_path=path, traceback=text) for path, text in json.loads(row.errors_json)],
        worker_ids=json.loads(row.worker_ids_json),
    )
    object.__setattr__(result, "_return_value", json.loads(row.return_value_json))
    return result


def add_run(result: TaskResult[..., Any]) -> None:
    """Inserts the row of a periodic task's run, unless an earlier delivery has done so."""
    record = json.dumps({"task": result.task.module_path, "args": result.args, "kwargs": result.kwargs, "id": result.id})
    columns = {"task": result.task.module_path, "backend": result.backend, "queue": result.task.queue_name, "record_json": record}
    rows().get_or_create(id=result.id, defaults={**columns, "enqueued_at": result.enqueued_at})


def cancelled_position(due: datetime) -> str:
    """These texts are ordered by time."""
    return f"{CANCELLED} {due.date()}"


def cancel(result_id: str, remove_job: Callable[[str], object]) -> bool:
    """Marks a task as failed unless it has started, and removes its job from its queue's schedule after the commit."""
    selected = with_id(result_id)
    with transaction.atomic(using=selected.db):
        if not selected.filter(started_at=None).update(position=CANCELLED):
            return False
        give_up(selected, CancelledError, "the task was cancelled")
        queue, record = selected.values_list("queue", "record_json").get()
        if run_after := json.loads(record).get("run_after"):
            selected.update(position=cancelled_position(datetime.fromisoformat(run_after)))
            # The row keeps the task from running, so an outage of the brokers is no failure to cancel.
            transaction.on_commit(lambda: remove_job(queue), using=selected.db, robust=True)
    return True


def start(result: TaskResult[..., Any], job: Job) -> bool:
    """Commits the start of an attempt. Returns False if the task has succeeded before, or is cancelled."""
    selected = with_id(result.id)
    with _locked(selected) as row:
        if row is None:
            return True
        if row.status == TaskResultStatus.SUCCESSFUL or row.position.startswith(CANCELLED):
            return False
        if job.attempts_max == 1 and row.started_at:
            raise Reject("the task has one attempt, which has started before; its outcome may be unknown")
        selected.update(
            status=TaskResultStatus.RUNNING,
            position=f"{job.partition}:{job.offset}",
            started_at=row.started_at or result.started_at,
            last_attempted_at=result.last_attempted_at,
            finished_at=None,
            worker_ids_json=_extended(row.worker_ids_json, result.worker_ids[-1:]),
        )
    return True


def encode_return_value(value: object) -> str:
    text = json.dumps(value)
    if len(text) > RETURN_VALUE_BYTES_MAX:
        raise ValueError(f"the return value has {len(text):,} bytes, and the limit is {RETURN_VALUE_BYTES_MAX:,}")
    return text


def end(selected: QuerySet[StoredTask], status: TaskResultStatus, errors: Sequence[TaskError], value_json: str = "null") -> None:
    """Commits the end of an attempt. With READY, another attempt follows."""
    with _locked(selected) as row:
        if row is None or row.status == TaskResultStatus.SUCCESSFUL:
            return
        # An attempt that has lost its lock can end after the last one.
        if row.status == TaskResultStatus.FAILED and status == TaskResultStatus.READY:
            status = TaskResultStatus.FAILED
        added = [(error.exception_class_path, _shortened(error.traceback)) for error in errors]
        with_id(row.pk).update(
            status=status,
            finished_at=None if status == TaskResultStatus.READY else timezone.now(),
            return_value_json=value_json,
            errors_json=_extended(row.errors_json, added),
        )


def give_up(selected: QuerySet[StoredTask], kind: type[Exception], reason: str) -> None:
    """Marks a task as failed that could not store a failure itself."""
    error = TaskError(exception_class_path=f"{kind.__module__}.{kind.__qualname__}", traceback=reason)
    end(selected.filter(finished_at=None), TaskResultStatus.FAILED, [error])


@contextmanager
def _locked(selected: QuerySet[StoredTask]) -> Iterator[StoredTask | None]:
    with transaction.atomic(using=selected.db):
        # A write locks the row in every database, whereas SQLite ignores `select_for_update`.
        selected.update(send_at=None)
        yield selected.defer("record_json", "return_value_json").first()


def _extended(list_json: str, added: Sequence[object]) -> str:
    return json.dumps([*json.loads(list_json), *added][-ATTEMPTS_MAX:])


def _shortened(text: str) -> str:
    half = TRACEBACK_CHARACTERS_MAX // 2
    return text if len(text) <= TRACEBACK_CHARACTERS_MAX else f"{text[:half]}\n[...]\n{text[-half:]}"
