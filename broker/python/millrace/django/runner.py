"""Runs the task that a record names, with Django's signals and its rules for database connections."""

from __future__ import annotations

import logging
import os
import socket
import threading
import time
from collections.abc import Callable, Iterable
from contextlib import ExitStack, suppress
from contextvars import copy_context
from typing import Any, TypeVar

from django.core.cache import caches
from django.db import InterfaceError, OperationalError, close_old_connections, connections, reset_queries
from django.utils import timezone, translation

from millrace.django import tracing
from millrace.django.backend import MillraceBackend, find_task
from millrace.django.errors import task_error
from millrace.django.framework import TaskContext, TaskResult, TaskResultStatus, normalize_json, signals, task_backends
from millrace.django.records import is_run, parse_record, planned_time, project_time
from millrace.queues import Job, Limits, Reject, sentry
from millrace.queues.worker import check_has_run

T = TypeVar("T")
DATABASE_PAUSES_SECONDS = (0, 1, 2)
CONNECTION_REUSE_SECONDS_MAX = 1

logger = logging.getLogger("millrace")


class UnknownTaskError(Exception):
    """A record names a task that this worker does not have. During a deployment, a newer worker may have it."""


class Runner:
    """The handler of a `Worker` for these queues of a backend."""

    def __init__(self, backend: MillraceBackend, names: Iterable[str]) -> None:
        self._backend = backend
        self._names = {backend.queue(name).topic: name for name in names}
        self.worker_id = f"{socket.gethostname()}-{os.getpid()}"
        self._thread = threading.local()

    def limits(self, job: Job) -> Limits:
        """The limits of the task that a job names, for a worker without a `TaskSupervisor`."""
        task = find_task(parse_record(job)["task"])
        return self._backend.limits(task.func if task else None)

    def __call__(self, job: Job) -> None:
        if not hasattr(self._thread, "is_prepared"):
            _create_shared_backends()
            self._thread.is_prepared = True
        # What a task leaves in context variables must not reach the next one.
        copy_context().run(self._attempt, job)

    def _attempt(self, job: Job) -> None:
        record = parse_record(job)
        result = self._result(job, record)

        # As around a request. The server may have closed a connection while the worker was idle.
        _tidy_databases()
        pid = os.getpid()
        try:
            if self._backend.settings.RESULTS:
                # Models can be imported only if their application is installed.
                from millrace.django.results import store
                from millrace.django.results.models import rows

                if is_run(job, result.id):
                    _reconnecting(lambda: store.add_run(result))
                if not _reconnecting(lambda: store.start(result, job)):
                    logger.info("task %s with id %r has succeeded, is cancelled or has a newer job, and does not run", result.task.module_path, result.id)
                    return
            with tracing.processing(result, record), ExitStack() as stack:
                watch = _SessionWatch()
                if self._backend.settings.RESULTS:
                    # Django's `execute_wrapper` would remove the last wrapper instead, which a task may have added.
                    wrappers = connections[rows().db].execute_wrappers
                    wrappers.append(watch)
                    stack.callback(wrappers.remove, watch)
                self._run(result, record, watch, is_last_attempt=job.attempt >= job.attempts_max)
        finally:
            # A child that the task has forked must not close the connections of its parent.
            if os.getpid() == pid:
                _tidy_databases()
            translation.deactivate()
            timezone.deactivate()

    def _result(self, job: Job, record: dict[str, Any]) -> TaskResult[..., Any]:
        task = find_task(record["task"])
        if task is None:
            raise UnknownTaskError(
                f"{record['task'][:200]!r} is not a task of this worker; if its module is not called tasks, list it in IMPORTS"
            )
        if (task.backend, task.queue_name) != (self._backend.alias, self._names[job.topic]):
            task = task.using(backend=self._backend.alias, queue_name=self._names[job.topic], priority=0)
        if planned := planned_time(record):
            task = task.using(run_after=planned)

        now = timezone.now()
        return TaskResult(
            task=task,
            id=record["id"],
            status=TaskResultStatus.RUNNING,
            enqueued_at=project_time(job.timestamp),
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

    def _run(self, result: TaskResult[..., Any], record: dict[str, Any], watch: _SessionWatch, *, is_last_attempt: bool) -> None:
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
            result.errors.append(task_error(error))
            try:
                self._store(result, record, watch, TaskResultStatus.FAILED if is_final else TaskResultStatus.READY)
            except Exception:
                logger.exception("cannot store the failure of task %s with id %r", task.module_path, result.id)
            if is_final:
                sentry.capture(error)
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
        self._store(result, record, watch, TaskResultStatus.SUCCESSFUL, value)
        self._finish(result, TaskResultStatus.SUCCESSFUL)
        logger.debug("task %s with id %r has succeeded", task.module_path, result.id)

    def _store(self, result: TaskResult[..., Any], record: dict[str, Any], watch: _SessionWatch, status: TaskResultStatus, value: object = None) -> None:
        if not self._backend.settings.RESULTS:
            return
        from millrace.django.results import store

        try:
            errors, value_json = result.errors, store.encode_return_value(normalize_json(value))
        except (TypeError, ValueError, RecursionError) as error:
            logger.warning("the return value of task %s is not stored: %s", result.task.module_path, error)
            errors, value_json = [task_error(error)], "null"
        # The task may have left a transaction open, or have run for longer than the server keeps a connection.
        if not watch.is_untouched():
            _tidy_databases()
        # A job that a retry has replaced can still complete the task, but cannot fail it.
        selected = store.with_id(result.id) if status == TaskResultStatus.SUCCESSFUL else store.of_record(record)
        if status == TaskResultStatus.SUCCESSFUL and not errors:
            _reconnecting(lambda: store.succeed(selected, value_json))
        else:
            _reconnecting(lambda: store.end(selected, status, errors, value_json))

    def _finish(self, result: TaskResult[..., Any], status: TaskResultStatus) -> None:
        object.__setattr__(result, "status", status)
        object.__setattr__(result, "finished_at", timezone.now())
        signals.task_finished.send_robust(type(self._backend), task_result=result)


def _create_shared_backends() -> None:
    """Django keeps them in context variables, so each task would otherwise connect to its cache again."""
    for handler in (caches, task_backends):
        for alias in handler:
            # A task that uses it gets the error.
            with suppress(Exception):
                handler[alias]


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


class _SessionWatch:
    """Tells whether the end of a task can use the connection of its start. A new one takes longer than a short task."""

    def __init__(self) -> None:
        self._started, self._has_run_sql = time.monotonic(), False

    def __call__(self, execute: Callable[..., T], *arguments: Any) -> T:
        # Any statement can change the session, as SET ROLE does.
        self._has_run_sql = True
        return execute(*arguments)

    def is_untouched(self) -> bool:
        used = [database for database in connections.all(initialized_only=True) if database.connection is not None]
        is_recent = time.monotonic() - self._started < CONNECTION_REUSE_SECONDS_MAX
        return is_recent and not self._has_run_sql and all(database.autocommit and not database.errors_occurred for database in used)


def _tidy_databases() -> None:
    try:
        reset_queries()
        close_old_connections()
    except Exception:
        logger.exception("cannot close a database connection")
