"""Stores Django's tasks as JSON records in queues."""

from __future__ import annotations

import json
import ssl
import sys
import uuid
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from copy import copy
from dataclasses import dataclass, field, fields, replace
from datetime import datetime, timedelta
from functools import lru_cache, partial
from importlib import import_module
from typing import Any, ParamSpec, TypeVar

from django.core.exceptions import ImproperlyConfigured
from django.db import connections
from django.utils import timezone
from django.utils.module_loading import autodiscover_modules

from millrace.django import batches, tracing
from millrace.django.decorators import limits_of
from millrace.django.framework import (
    BaseTaskBackend,
    InvalidTask,
    Task,
    TaskResult,
    TaskResultDoesNotExist,
    TaskResultStatus,
    signals,
)
from millrace.django.records import new_record, planned_time
from millrace.queues import Client, Limits, Queue, RefusedError, Schedule
from millrace.queues.attempts import ATTEMPTS_MAX, check_delay, check_timeout, logger
from millrace.queues.client import encode_record

P = ParamSpec("P")
R = TypeVar("R")
RESULT_DAYS_MAX = 36_500
DEFAULT_ATTEMPTS = 5
# How long a task or a schedule that a worker does not know waits for a worker that does.
DEPLOYMENT_TIME = timedelta(minutes=10)

# The functions of all tasks, by backend and path. Django has no list of them.
_functions: dict[str, dict[str, object]] = {}


@dataclass(frozen=True)
class Options:
    """The `OPTIONS` of a backend in the setting `TASKS`."""

    URL: str | tuple[str, ...] = ""
    USER: str | None = None
    PASSWORD: str | None = None
    TOKEN: str | Callable[[], str] | None = None
    CA_FILE: str | None = None
    CERTIFICATE_FILE: str | None = None
    KEY_FILE: str | None = None
    TIMEOUT: float = 30.0
    PREFIX: str = ""
    ATTEMPTS: int | None = None
    RETRY_DELAY: float = 10.0
    CREATE_QUEUES: bool = True
    IMPORTS: tuple[str, ...] = ()
    ENQUEUE_TIMEOUT: float = 5.0
    TASK_TIMEOUT: float | None = None
    RESULTS: bool = False
    RESULT_DAYS: float | None = 14
    SCHEDULES: Mapping[str, Any] | None = field(default=None, compare=False)

    @classmethod
    def parse(cls, options: Mapping[str, Any]) -> Options:
        known = [option.name for option in fields(cls)]
        if unknown := [name for name in options if name not in known]:
            raise ValueError(f"{unknown[0]!r} is not one of {', '.join(known)}")
        if not options.get("URL"):
            raise ValueError("URL is missing; with `millrace dev` it is http://localhost:8081")
        if "PREFIX" not in options:
            raise ValueError(
                "PREFIX is missing; give each project its own, such as 'shop.', so that no other project runs its tasks. "
                "If this project has already run without PREFIX, its tasks are under 'tasks.'"
            )
        if options.get("KEY_FILE") and not options.get("CERTIFICATE_FILE"):
            raise ValueError("KEY_FILE needs CERTIFICATE_FILE")
        parsed: dict[str, Any] = {name: tuple(it) if isinstance(it, list) else it for name, it in options.items()}
        if "TIMEOUT" in parsed:
            parsed.setdefault("ENQUEUE_TIMEOUT", parsed["TIMEOUT"])
        result = cls(**parsed)
        result._check_values()
        return result

    def _check_values(self) -> None:
        def are_texts(value: object) -> bool:
            return isinstance(value, (tuple, frozenset)) and all(isinstance(element, str) for element in value)

        check_timeout("TIMEOUT", self.TIMEOUT)
        check_timeout("ENQUEUE_TIMEOUT", self.ENQUEUE_TIMEOUT)
        if self.TASK_TIMEOUT is not None:
            check_timeout("TASK_TIMEOUT", self.TASK_TIMEOUT)
        check_delay("RETRY_DELAY", self.RETRY_DELAY)
        # A text from an environment variable is valid too.
        has_attempts = self.ATTEMPTS is None or (str(self.ATTEMPTS).isdecimal() and 2 <= int(self.ATTEMPTS) <= ATTEMPTS_MAX)
        has_days = self.RESULT_DAYS is None or (type(self.RESULT_DAYS) in (int, float) and 0 < self.RESULT_DAYS <= RESULT_DAYS_MAX)
        for name, is_valid, expected in [
            ("URL", isinstance(self.URL, str) or are_texts(self.URL), "a URL or a list of URLs"),
            ("TOKEN", self.TOKEN is None or isinstance(self.TOKEN, str) or callable(self.TOKEN), "a text or a function"),
            ("PREFIX", isinstance(self.PREFIX, str), "a text"),
            ("ATTEMPTS", has_attempts, f"a whole number from 2 to {ATTEMPTS_MAX}; a task can have @limits(attempts=1)"),
            ("CREATE_QUEUES", self.CREATE_QUEUES in (True, False, None), "True or False"),
            ("ATTEMPTS", self.ATTEMPTS is None or self.CREATE_QUEUES, "left out if CREATE_QUEUES is False"),
            ("IMPORTS", are_texts(self.IMPORTS), "a list of modules"),
            ("RESULTS", self.RESULTS in (True, False), "True or False"),
            ("RESULT_DAYS", has_days, f"None, or a positive number up to {RESULT_DAYS_MAX}"),
            ("SCHEDULES", self.SCHEDULES is None or isinstance(self.SCHEDULES, Mapping), "a dictionary of schedules by name"),
        ]:
            if not is_valid:
                raise ValueError(f"{name} must be {expected}")


@dataclass
class _NewTask:
    result: TaskResult[..., Any]
    record: str
    run_after: datetime | None
    # The databases that have not committed yet.
    awaited: set[str]


class MillraceBackend(BaseTaskBackend):
    """Each of Django's queues is a share group and a topic. With the option RESULTS, tasks are also rows of a table."""

    supports_async_task = True
    supports_defer = True
    supports_get_result = False
    supports_priority = False

    def __init__(self, alias: str, params: dict[str, Any]) -> None:
        super().__init__(alias, params)
        try:
            self.settings = Options.parse(self.options)
            self.client = _client(self.settings, self.settings.TIMEOUT)
            self.enqueue_client = _client(self.settings, self.settings.ENQUEUE_TIMEOUT)
        except (ValueError, TypeError, OSError) as error:
            raise ImproperlyConfigured(f"TASKS[{alias!r}]['OPTIONS']: {error}") from error
        if isinstance(params.get("QUEUES"), str):
            raise ImproperlyConfigured(f"TASKS[{alias!r}]['QUEUES'] must be a list of names")
        if self.settings.RESULTS:
            self.supports_get_result = True

    def validate_task(self, task: Task[..., Any]) -> None:
        super().validate_task(task)
        _functions.setdefault(self.alias, {})[task.module_path] = task.func

    def load_tasks(self) -> None:
        """Imports the module `tasks` of each application, and those in IMPORTS."""
        autodiscover_modules("tasks")
        for module in self.settings.IMPORTS:
            import_module(module)

    def limits(self, function: object) -> Limits:
        """The limits of a task's function, with the backend's time limit as the default."""
        own, default = limits_of(function), self.settings.TASK_TIMEOUT
        return replace(own, timeout=default) if default and own.timeout is None else own

    def task_limits(self) -> dict[str, Limits]:
        """The limits of each loaded task, by its path."""
        return {path: self.limits(function) for path, function in _functions.get(self.alias, {}).items()}

    def queue(self, name: str) -> Queue:
        """The queue for a `queue_name` of Django."""
        it = self.settings
        return Queue(self.client, it.PREFIX + name, attempts=it.ATTEMPTS, retry_delay=it.RETRY_DELAY, create=it.CREATE_QUEUES)

    def _queue_for_enqueue(self, name: str) -> Queue:
        queue = copy(self.queue(name))
        # A subclass can give a queue another client.
        if queue.client is self.client:
            queue.client = self.enqueue_client
        return queue

    def send(self, name: str, *records: str) -> None:
        """Stores one request of `batches.split` in a queue or in its schedule, or fails after ENQUEUE_TIMEOUT."""
        queue = self._queue_for_enqueue(name)
        if batches.is_delayed(records[0]):
            task = json.loads(records[0])
            queue.prepare()
            Schedule(queue.client, queue.topic).add(records[0], at=datetime.fromisoformat(task["run_after"]), job_id=task["id"])
        else:
            queue.send_encoded([encode_record(record, None, None) for record in records])

    def cancel(self, result_id: str, queue_name: str | None = None) -> bool:
        """Cancels a task with `run_after`, by default in any of QUEUES. False means that it is unknown, or may have started."""
        remove = partial(self.unschedule, result_id)
        if self.settings.RESULTS:
            from millrace.django.results import store

            if store.with_id(result_id).exists():
                return store.cancel(result_id, remove)
        return any(map(remove, [queue_name] if queue_name else sorted(self.queues) or ["default"]))

    def unschedule(self, result_id: str, queue_name: str) -> bool:
        """Removes the job of a delayed task from the brokers, and leaves its row alone."""
        queue = self._queue_for_enqueue(queue_name)
        return Schedule(queue.client, queue.topic).cancel(str(result_id))

    def enqueue(self, task: Task[P, R], args: Sequence[Any], kwargs: dict[str, Any]) -> TaskResult[P, R]:
        """Returns when the brokers have stored the task. In a transaction, the commit sends the task instead."""
        result = new_result(self, task, args, kwargs)
        record = new_record(result)
        with tracing.sending(result, record):
            new = _NewTask(result, json.dumps(record, allow_nan=False), planned_time(record), self._awaited_databases())
            if not new.awaited:
                self._store([new])
            for alias in new.awaited:
                connection = connections[alias]
                # A rollback to a savepoint replaces this list.
                hooks = connection.run_on_commit
                batches.on_commit(connection, (self, id(hooks)), new, partial(self._committed, alias, hooks))
        return result

    def _store(self, tasks: Sequence[_NewTask]) -> None:
        if self.settings.RESULTS:
            # Models can be imported only if their application is installed.
            from millrace.django.results import outbox

            [task] = tasks
            outbox.add(self, task.result, task.record, task.run_after)
        else:
            self.send(tasks[0].result.task.queue_name, *(task.record for task in tasks))
        for task in tasks:
            # The task is stored, so an error of a receiver must not look like a failure to enqueue.
            signals.task_enqueued.send_robust(type(self), task_result=task.result)

    def _committed(self, alias: str, hooks: list[Any], tasks: list[_NewTask]) -> None:
        """Stores the tasks that wait for no other database. Logs each exception, and raises the first after the other hooks."""

        def fail(error: Exception) -> None:
            raise error

        for task in tasks:
            task.awaited.discard(alias)
        ready = [task for task in tasks if not task.awaited]
        pending = deque([[task] for task in ready] if self.settings.RESULTS else batches.split(ready, lambda task: (task.result.task.queue_name, task.record)))
        while pending:
            batch = pending.popleft()
            try:
                self._store(batch)
            except Exception as error:  # noqa: BLE001 (the last hook raises it)
                if isinstance(error, RefusedError) and len(batch) > 1:
                    # The cause may be only one of the records.
                    pending.extendleft([task] for task in reversed(batch))
                    continue
                # Each task gets its own ENQUEUE_TIMEOUT, so that a short outage loses only the first.
                first, *others = batch
                pending.extendleft([others] if others else [])
                logger.exception("task %s %s may be lost, although its transaction is committed", first.result.task.module_path, first.result.id)
                # An exception drops the later hooks. Django is running this list, unless a rollback to a savepoint has replaced it.
                hooks.append((set(), partial(fail, error), False))

    def _awaited_databases(self) -> set[str]:
        """The databases whose open transactions must commit before a task is stored."""
        # Without autocommit, the end of `atomic()` commits nothing, and Django may never run a hook.
        databases = {
            connection.alias
            for connection in connections.all(initialized_only=True)
            if connection.in_atomic_block and connection.commit_on_exit
        }
        if self.settings.RESULTS:
            from millrace.django.results.models import rows

            # The row is part of that transaction.
            if databases == {rows().db}:
                return set()
        return databases

    def get_result(self, result_id: str) -> TaskResult[..., Any]:
        if not self.settings.RESULTS:
            raise NotImplementedError("This backend stores results only with the option RESULTS.")
        from millrace.django.results import store

        row = store.with_id(result_id).first()
        if row is None:
            raise TaskResultDoesNotExist(result_id)
        if find_task(row.task) is None:
            self.load_tasks()
        task = find_task(row.task)
        if task is None:
            raise TaskResultDoesNotExist(f"{result_id} belongs to {row.task}, which is not a task of this project")
        return store.to_result(row, task.using(backend=row.backend, queue_name=row.queue, priority=0))


def new_result(backend: BaseTaskBackend, task: Task[P, R], args: Sequence[Any], kwargs: dict[str, Any]) -> TaskResult[P, R]:
    """Checks a task that is being enqueued."""
    backend.validate_task(task)
    found = _task_at(task.module_path)
    if found is None or found.module_path != task.module_path:
        raise InvalidTask(f"A worker cannot find this task, because {task.module_path} is not a Task.")

    return TaskResult(
        task=task,
        id=str(uuid.uuid4()),
        status=TaskResultStatus.READY,
        enqueued_at=timezone.now(),
        started_at=None,
        last_attempted_at=None,
        finished_at=None,
        args=list(args),
        kwargs=kwargs,
        backend=backend.alias,
        errors=[],
        worker_ids=[],
    )


def find_task(path: str) -> Task[..., Any] | None:
    """The task at this path. It can be a former path of a task that a record could also name by its `module_path`."""
    found = _task_at(path)
    if found is None or found.module_path == path:
        return found
    moved = _task_at(found.module_path)
    return moved if moved and moved.func is found.func else None


def _task_at(path: str) -> Task[..., Any] | None:
    """A record chooses the path, so this imports nothing and runs no `__getattr__`."""
    module, _, name = path.rpartition(".")
    found: Any = getattr(sys.modules.get(module), "__dict__", {}).get(name)
    # `isinstance` would evaluate Django's lazy objects.
    return found if issubclass(type(found), Task) else None


# Django creates a backend for each thread, and some servers a thread for each request. They share the connections.
@lru_cache(maxsize=32)
def _client(options: Options, timeout: float) -> Client:
    tls = None
    if options.CA_FILE or options.CERTIFICATE_FILE:
        try:
            tls = ssl.create_default_context(cafile=options.CA_FILE)
        except OSError as error:
            raise ValueError(f"cannot load CA_FILE {options.CA_FILE}: {error}") from error
    if tls and options.CERTIFICATE_FILE:
        try:
            tls.load_cert_chain(options.CERTIFICATE_FILE, options.KEY_FILE)
        except OSError as error:
            raise ValueError(f"cannot load CERTIFICATE_FILE {options.CERTIFICATE_FILE} with its key: {error}") from error
    return Client(options.URL, user=options.USER, password=options.PASSWORD, token=options.TOKEN, tls=tls, timeout=timeout)
