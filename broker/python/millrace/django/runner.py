"""Runs the task that a record names, with Django's signals and its rules for database connections."""

from __future__ import annotations

import json
import logging
import os
import socket
import time
import traceback
from collections.abc import Callable, Iterable
from typing import Any, TypeVar

from django.conf import settings
from django.db import InterfaceError, OperationalError, close_old_connections, reset_queries
from django.utils import timezone, translation

from millrace.django.backend import MillraceBackend, find_task
from millrace.django.framework import TaskContext, TaskError, TaskResult, TaskResultStatus, normalize_json, signals
from millrace.django.schedules import ID_PREFIX, run_id
from millrace.queues import Job, Limits, Reject
from millrace.queues.schedule import ID_HEADER
from millrace.queues.worker import check_has_run

T = TypeVar("T")
DATABASE_PAUSES_SECONDS = (0, 1, 2)

logger = logging.getLogger("millrace")


class UnknownTaskError(Exception):
    """A record names a task that this worker does not have. During a deployment, a newer worker may have it."""


class Runner:
    """The handler of a `Worker` for these queues of a backend."""

    def __init__(self, backend: MillraceBackend, names: Iterable[str]) -> None:
        self._backend = backend
        self._names = {backend.queue(name).topic: name for name in names}
        self.worker_id = f"{socket.gethostname()}-{os.getpid()}"

    def limits(self, job: Job) -> Limits:
        """The limits of the task that a job names. Running a malformed job reports what is wrong with it."""
        try:
            task = find_task(json.loads(job.value or b"")["task"])
        except (ValueError, TypeError, KeyError, AttributeError, RecursionError):
            task = None
        return self._backend.limits(task.func if task else None)

    def __call__(self, job: Job) -> None:
        result = self._parse(job)
        # As around a request. The server may have closed a connection while the worker was idle.
        _tidy_databases()
        pid = os.getpid()
        try:
            if self._backend.settings.RESULTS:
                # Models can be imported only if their application is installed.
                from millrace.django.results import store

                if result.id == _run_id(job):
                    _reconnecting(lambda: store.add_run(result))
                if not _reconnecting(lambda: store.start(result, job)):
                    logger.info("task %s with id %r has succeeded before or is cancelled, and does not run", result.task.module_path, result.id)
                    return
            self._run(result, is_last_attempt=job.attempt >= job.attempts_max)
        finally:
            # A child that the task has forked must not close the connections of its parent.
            if os.getpid() == pid:
                _tidy_databases()
            translation.deactivate()
            timezone.deactivate()

    def _parse(self, job: Job) -> TaskResult[..., Any]:
        try:
            record = json.loads(job.value or b"")
        except (ValueError, RecursionError) as error:
            raise Reject(f"the record is not JSON: {error}") from None
        if not isinstance(record, dict):
            raise Reject("the record is not a JSON object")
        record = {"task": None, "args": [], "kwargs": {}, "id": _run_id(job) or f"{job.topic}-{job.partition}-{job.offset}", **record}
        for field, kind, name in [("task", str, "a string"), ("args", list, "a list"), ("kwargs", dict, "an object"), ("id", str, "a string")]:
            if not isinstance(record[field], kind):
                raise Reject(f"the record's field {field} is not {name}")
        task = find_task(record["task"])
        if task is None:
            raise UnknownTaskError(
                f"{record['task'][:200]!r} is not a task of this worker; if its module is not called tasks, list it in IMPORTS"
            )
        if (task.backend, task.queue_name) != (self._backend.alias, self._names[job.topic]):
            task = task.using(backend=self._backend.alias, queue_name=self._names[job.topic], priority=0)
        now = timezone.now()
        return TaskResult(
            task=task,
            id=record["id"],
            status=TaskResultStatus.RUNNING,
            enqueued_at=job.timestamp if settings.USE_TZ else timezone.make_naive(job.timestamp),
            started_at=now,
            last_attempted_at=now,
            finished_at=None,
            args=record["args"],
            kwargs=record["kwargs"],
            backend=self._backend.alias,
            errors=[],
            # Django counts the attempts in this list. The broker does not remember the earlier workers.
            worker_ids=[""] * (job.attempt - 1) + [self.worker_id],
        )

    def _run(self, result: TaskResult[..., Any], *, is_last_attempt: bool) -> None:
        task, pid = result.task, os.getpid()
        # An error of a receiver is logged. It must not repeat a task that has succeeded.
        signals.task_started.send_robust(type(self._backend), task_result=result)
        context = [TaskContext(task_result=result)] if task.takes_context else []
        try:
            value = task.call(*context, *result.args, **result.kwargs)
            check_has_run(value)
        except BaseException as error:
            if os.getpid() != pid:
                raise
            is_final = is_last_attempt or isinstance(error, Reject)
            result.errors.append(_task_error(error))
            try:
                self._store(result, TaskResultStatus.FAILED if is_final else TaskResultStatus.READY)
            except Exception:
                logger.exception("cannot store the failure of task %s with id %r", task.module_path, result.id)
            if is_final:
                # Django's receiver logs the exception that is being handled.
                self._finish(result, TaskResultStatus.FAILED)
            raise
        if os.getpid() != pid:
            return
        try:
            object.__setattr__(result, "_return_value", normalize_json(value))
        except (TypeError, ValueError, RecursionError) as error:
            logger.warning("task %s has succeeded, but its return value is not JSON: %s", task.module_path, error)
        # If this fails, so does the attempt: an accepted job must have its result.
        self._store(result, TaskResultStatus.SUCCESSFUL, value)
        self._finish(result, TaskResultStatus.SUCCESSFUL)
        logger.debug("task %s with id %r has succeeded", task.module_path, result.id)

    def _store(self, result: TaskResult[..., Any], status: TaskResultStatus, value: object = None) -> None:
        if not self._backend.settings.RESULTS:
            return
        from millrace.django.results import store

        try:
            errors, value_json = result.errors, store.encode_return_value(normalize_json(value))
        except (TypeError, ValueError, RecursionError) as error:
            logger.warning("the return value of task %s is not stored: %s", result.task.module_path, error)
            errors, value_json = [_task_error(error)], "null"
        # The task may have left a transaction open, or have run for longer than the server keeps a connection.
        _tidy_databases()
        _reconnecting(lambda: store.end(store.with_id(result.id), status, errors, value_json))

    def _finish(self, result: TaskResult[..., Any], status: TaskResultStatus) -> None:
        object.__setattr__(result, "status", status)
        object.__setattr__(result, "finished_at", timezone.now())
        signals.task_finished.send_robust(type(self._backend), task_result=result)


def _run_id(job: Job) -> str | None:
    header = dict(job.headers).get(ID_HEADER)
    # Other programs can use a job's id again, or in several queues. Such a job must not count as one that has succeeded before.
    return run_id(header) if header and header.startswith(ID_PREFIX.encode()) else None


def _task_error(error: BaseException) -> TaskError:
    path = f"{type(error).__module__}.{type(error).__qualname__}"
    return TaskError(exception_class_path=path, traceback="".join(traceback.format_exception(error)))


def _reconnecting(write: Callable[[], T]) -> T:
    """A connection that the server has closed must not cost an attempt, or repeat a task that has succeeded."""
    for pause in DATABASE_PAUSES_SECONDS:
        try:
            return write()
        except (InterfaceError, OperationalError) as error:
            logger.warning("cannot store the state of a task yet: %s", error)
        _tidy_databases()
        time.sleep(pause)
    return write()


def _tidy_databases() -> None:
    try:
        reset_queries()
        close_old_connections()
    except Exception:
        logger.exception("cannot close a database connection")
