"""Reads and changes the state of stored tasks. Nothing overwrites a success."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from datetime import datetime, timedelta
from typing import Any
from uuid import UUID

from django.db import transaction
from django.db.models import Q, QuerySet
from django.db.models.functions import Coalesce, Least
from django.utils import timezone

from millrace.django.backend import DEPLOYMENT_TIME
from millrace.django.errors import STORED_PATHS, CancelledError, DeadLetterError
from millrace.django.framework import Task, TaskError, TaskResult, TaskResultStatus
from millrace.django.records import is_run, new_record, parse_record, planned_time
from millrace.django.results.models import StoredTask, rows
from millrace.queues import Job, Reject, sentry
from millrace.queues.attempts import ATTEMPTS_MAX, Attempt, logger

TRACEBACK_CHARACTERS_MAX = 20_000
# MariaDB refuses a statement above 16 MiB by default, and the task would then run again.
RETURN_VALUE_BYTES_MAX = 4 * 2**20
# In the place of a position, because Django has no status for it. The day on which the task was due follows it.
CANCELLED = "cancelled"
# Also in the place of a position, so that earlier versions do not fail the task for the dead letter of its former job.
RETRIED = "retried"
HEARTBEAT_SECONDS = 10
SILENCE_MAX = timedelta(minutes=1)
POSTPONEMENT = timedelta(seconds=5)
RETRIES_MAX = 2**31 - 1


def with_id(result_id: object) -> QuerySet[StoredTask]:
    """The row of an id, if it has one. Records of other programs can have any id."""
    try:
        return rows().filter(pk=UUID(str(result_id)))
    except ValueError:
        return rows().none()


def of_record(record: dict[str, Any]) -> QuerySet[StoredTask]:
    """The row of a job, unless a retry has replaced that job."""
    return with_id(record["id"]).filter(Q(retries=None) | Q(retries__lte=_retries(record)))


def is_silent() -> Q:
    """The running tasks that no worker has confirmed in time."""
    return Q(status=TaskResultStatus.RUNNING) & (Q(seen_at__lt=timezone.now() - SILENCE_MAX) | Q(seen_at=None))


def is_idle() -> Q:
    """The unfinished tasks that no worker is known to run."""
    return Q(status=TaskResultStatus.READY) | is_silent()


def has_outdated_letters() -> Q:
    """The tasks whose dead letters must not be sent back. Only the row prevents a second run until the brokers know that."""
    is_cancelled, retries = Q(position__startswith=CANCELLED), Coalesce("retries", 0)
    is_over = Q(status=TaskResultStatus.SUCCESSFUL) | is_cancelled
    is_behind = Q(dead_letters_from__lt=retries) | (is_over & Q(dead_letters_from__lte=retries))
    # Their dead letters may be unread yet, or an earlier version has read them.
    may_have_letters = Q(retries__gt=0) | (is_cancelled & Q(started_at__isnull=False))
    return (Q(dead_letters_from__isnull=False) & is_behind) | (Q(dead_letters_from=None) & may_have_letters)


def is_obsolete(record: dict[str, Any], row: StoredTask) -> bool:
    """Whether the task has succeeded, is cancelled, or has a newer job than this record."""
    is_replaced = row.retries is not None and _retries(record) < row.retries
    return is_replaced or row.status == TaskResultStatus.SUCCESSFUL or row.position.startswith(CANCELLED)


def note_dead_letter(record: dict[str, Any]) -> None:
    # Another program can write any number.
    number = min(max(_retries(record), 0), RETRIES_MAX)
    with_id(record["id"]).update(
        dead_letters_from=Least(Coalesce("dead_letters_from", 0), number),
        dead_letters_read=Coalesce("dead_letters_read", 0) + 1,
    )


def to_result(row: StoredTask, task: Task[..., Any]) -> TaskResult[..., Any]:
    record = json.loads(row.record_json)
    result: TaskResult[..., Any] = TaskResult(
        task=task.using(run_after=planned_time(record)),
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
    add_record_of_run(new_record(result), result.backend, result.task.queue_name, result.enqueued_at)


def add_record_of_run(record: dict[str, Any], backend: str, queue: str, enqueued_at: datetime | None) -> None:
    """Inserts the row of a periodic task's run, unless an earlier delivery has done so."""
    columns = {"task": record["task"], "backend": backend, "queue": queue, "record_json": json.dumps(record)}
    rows().get_or_create(id=record["id"], defaults={**columns, "enqueued_at": enqueued_at, "due_at": planned_time(record)})


def cancelled_position(due: datetime) -> str:
    """These texts are ordered by time."""
    return f"{CANCELLED} {due.date()}"


def cancel(result_id: str, remove_job: Callable[[str], object], allowed: Q | None = None) -> bool:
    """Marks a task as failed, and removes its job from the schedule after the commit. By default, it must not have started."""
    selected = with_id(result_id)
    with transaction.atomic(using=selected.db):
        if not selected.filter(allowed or Q(started_at=None)).update(position=CANCELLED):
            return False
        give_up(selected, CancelledError, "the task was cancelled")
        queue, record = selected.values_list("queue", "record_json").get()
        if run_after := planned_time(json.loads(record)):
            selected.update(position=cancelled_position(run_after))
            # The row keeps the task from running, so an outage of the brokers is no failure to cancel.
            transaction.on_commit(lambda: remove_job(queue), using=selected.db, robust=True)
    return True


def retry(result_id: object) -> StoredTask | None:
    """Gives a failed task all its attempts again, and returns its row, which must be sent. It keeps its errors."""
    selected = with_id(result_id)
    now = timezone.now()
    with transaction.atomic(using=selected.db):
        failed = selected.filter(status=TaskResultStatus.FAILED)
        if not failed.update(status=TaskResultStatus.READY, position=RETRIED, started_at=None, finished_at=None, send_at=now, seen_at=now):
            return None
        selected.filter(due_at__lt=now).update(due_at=now)

        row = selected.get()
        row.retries = (row.retries or 0) + 1
        row.record_json = json.dumps({**json.loads(row.record_json), "retries": row.retries})
        row.save(update_fields=["retries", "record_json"])
        return row


def postpone(selected: QuerySet[StoredTask]) -> bool:
    """Lets the sweeper send tasks again whose deliveries have all reached workers that lack them, unless they have waited too long."""
    now = timezone.now()
    is_recent = Q(due_at__gt=now - DEPLOYMENT_TIME) | Q(enqueued_at__gt=now - DEPLOYMENT_TIME)
    unstarted = selected.filter(is_recent, started_at=None, position__in=["", RETRIED])
    return bool(unstarted.update(status=TaskResultStatus.READY, finished_at=None, send_at=now + POSTPONEMENT, seen_at=now))


def unused_deliveries(result_id: str, job: Job) -> int | None:
    """How many earlier deliveries of a job have certainly not started its task. None if the task must not run any more."""
    row = with_id(result_id).only("status", "position", "started_at", "worker_ids_json", "retries").first()
    if row is None:
        # A run of a periodic task gets its row before its first start.
        return job.attempt - 1 if is_run(job, result_id) else 0
    if is_obsolete(parse_record(job), row):
        return None
    starts = len(json.loads(row.worker_ids_json)) if row.started_at else 0
    return max(0, job.attempt - 1 - starts)


def start(result: TaskResult[..., Any], job: Job) -> bool:
    """Commits the start of an attempt. Returns False if the task has succeeded before, is cancelled, or has a newer job."""
    selected = with_id(result.id)
    running = {
        "status": TaskResultStatus.RUNNING,
        "position": f"{job.partition}:{job.offset}",
        "last_attempted_at": result.last_attempted_at,
        "seen_at": timezone.now(),
        "topic": job.topic,
        "finished_at": None,
    }
    # A task without any history needs one statement instead of five.
    new = selected.filter(status=TaskResultStatus.READY, position="", started_at=None, retries=None, worker_ids_json="[]")
    if new.update(**running, send_at=None, started_at=result.started_at, worker_ids_json=json.dumps(result.worker_ids[-1:])):
        return True

    with _locked(selected) as row:
        if row is None:
            return True
        if is_obsolete(parse_record(job), row):
            # The lock has marked the row as sent, but its newer job may be unsent.
            transaction.set_rollback(True, using=selected.db)
            return False
        if job.attempts_max == 1 and row.started_at:
            raise Reject("the task has one attempt, which has started before; check its outcome before you retry it in the admin site")
        worker_ids_json = _extended(row.worker_ids_json, result.worker_ids[-1:])
        selected.update(**running, started_at=row.started_at or result.started_at, worker_ids_json=worker_ids_json)
    return True


def confirm_running(result_ids: Sequence[str]) -> None:
    for result_id in result_ids:
        with_id(result_id).filter(status=TaskResultStatus.RUNNING).update(seen_at=timezone.now())


def interrupt(result_id: str, attempt: Attempt, reason: str) -> None:
    """Ends an attempt whose process has died."""
    job = attempt.job
    selected = with_id(result_id).filter(status=TaskResultStatus.RUNNING, position=f"{job.partition}:{job.offset}")
    if attempt.is_last:
        give_up(selected, DeadLetterError, reason)
    else:
        end(selected, TaskResultStatus.READY, [])


def encode_return_value(value: object) -> str:
    text = json.dumps(value)
    if len(text) > RETURN_VALUE_BYTES_MAX:
        raise ValueError(f"the return value has {len(text):,} bytes, and the limit is {RETURN_VALUE_BYTES_MAX:,}")
    return text


def end(selected: QuerySet[StoredTask], status: TaskResultStatus, errors: Sequence[TaskError], value_json: str = "null") -> StoredTask | None:
    """Commits the end of an attempt, and returns the former row if it has changed. With READY, another attempt follows."""
    with _locked(selected) as row:
        if row is None or row.status == TaskResultStatus.SUCCESSFUL:
            return None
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
    return row


def succeed(selected: QuerySet[StoredTask], value_json: str) -> None:
    """As `end` for a success without errors, in one statement."""
    unfinished = selected.exclude(status=TaskResultStatus.SUCCESSFUL)
    unfinished.update(status=TaskResultStatus.SUCCESSFUL, finished_at=timezone.now(), return_value_json=value_json, send_at=None)


def give_up(selected: QuerySet[StoredTask], kind: type[Exception], reason: str) -> StoredTask | None:
    """Marks a task as failed that could not store a failure itself."""
    error = TaskError(exception_class_path=STORED_PATHS.get(kind, f"{kind.__module__}.{kind.__qualname__}"), traceback=reason)
    return end(selected.filter(finished_at=None), TaskResultStatus.FAILED, [error])


def give_up_and_report(selected: QuerySet[StoredTask], kind: type[Exception], reason: str) -> None:
    """For a failure that no worker has seen. Of several processes, only the one that changes the row reports it."""
    if row := give_up(selected, kind, reason):
        with sentry.scope(row.task, json.loads(row.record_json).get(sentry.FIELD), id=str(row.pk), topic=row.topic):
            sentry.capture(reason)
            logger.error("task %s has failed, because %s", row, reason)


def _retries(record: dict[str, Any]) -> int:
    number = record.get("retries")
    return number if isinstance(number, int) else 0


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
