"""A backend for the tests of an application. It needs no broker and no table."""

from __future__ import annotations

import json
from collections.abc import Sequence
from copy import copy, deepcopy
from datetime import datetime
from typing import Any, ParamSpec, TypeVar

from django.core.signals import setting_changed
from django.dispatch import receiver
from django.utils import timezone

from millrace.django.backend import DEFAULT_ATTEMPTS, new_result
from millrace.django.decorators import limits_of
from millrace.django.errors import CancelledError, task_error
from millrace.django.framework import (
    BaseTaskBackend,
    Task,
    TaskContext,
    TaskResult,
    TaskResultDoesNotExist,
    TaskResultStatus,
    normalize_json,
    signals,
)
from millrace.django.records import aware_time
from millrace.queues import Reject
from millrace.queues.worker import check_has_run

P = ParamSpec("P")
R = TypeVar("R")

# By backend and id. Django creates a backend for each thread, and a live server has several.
_results: dict[str, dict[str, TaskResult[..., Any]]] = {}


class MemoryBackend(BaseTaskBackend):
    """Runs a task within `enqueue`, with all its attempts and without pauses. A delayed task waits for `run_delayed`."""

    supports_async_task = True
    supports_defer = True
    supports_get_result = True
    supports_priority = False

    def __init__(self, alias: str, params: dict[str, Any]) -> None:
        # Django's default is only the queue "default", and a test that replaces TASKS should not have to repeat the list.
        super().__init__(alias, {"QUEUES": [], **params})

    @property
    def _by_id(self) -> dict[str, TaskResult[..., Any]]:
        return _results.setdefault(self.alias, {})

    @property
    def results(self) -> list[TaskResult[..., Any]]:
        """All tasks since `clear`, in the order of `enqueue`."""
        return list(self._by_id.values())

    def clear(self) -> None:
        self._by_id.clear()

    def enqueue(self, task: Task[P, R], args: Sequence[Any], kwargs: dict[str, Any]) -> TaskResult[P, R]:
        result = new_result(self, task, args, kwargs)
        # As for a worker, the keys of a dictionary become texts.
        _update(result, **json.loads(json.dumps({"args": result.args, "kwargs": result.kwargs}, allow_nan=False)))
        self._by_id[result.id] = result
        signals.task_enqueued.send_robust(type(self), task_result=result)

        if _due(result) <= aware_time(timezone.now()):
            self._run(result)
        return copy(result)

    def get_result(self, result_id: str) -> TaskResult[..., Any]:
        if str(result_id) not in self._by_id:
            raise TaskResultDoesNotExist(result_id)
        return copy(self._by_id[str(result_id)])

    def cancel(self, result_id: str, queue_name: str | None = None) -> bool:
        """As with RESULTS, it marks a task as failed unless it has started."""
        result = self._by_id.get(str(result_id))
        if result is None or result.started_at:
            return False
        errors = [task_error(CancelledError("the task was cancelled"))]
        _update(result, status=TaskResultStatus.FAILED, finished_at=timezone.now(), errors=errors)
        return True

    def run_delayed(self, until: datetime | None = None) -> None:
        """Runs the tasks that wait now, or those that are due by `until`, in the order of their times."""
        for result in sorted(self.results, key=_due):
            if result.status == TaskResultStatus.READY and (until is None or _due(result) <= aware_time(until)):
                self._run(result)

    def _run(self, result: TaskResult[..., Any]) -> None:
        task = result.task
        attempts = limits_of(task.func).attempts or int(self.options.get("ATTEMPTS") or DEFAULT_ATTEMPTS)
        context = [TaskContext(task_result=result)] if task.takes_context else []
        _update(result, status=TaskResultStatus.RUNNING, started_at=timezone.now())

        while not result.is_finished:
            _update(result, last_attempted_at=timezone.now(), worker_ids=[*result.worker_ids, "memory"])
            signals.task_started.send_robust(type(self), task_result=result)
            try:
                value = task.call(*context, *deepcopy(result.args), **deepcopy(result.kwargs))
                check_has_run(value)
            except (Exception, SystemExit) as error:  # noqa: BLE001 (the result has it)
                _update(result, errors=[*result.errors, task_error(error)])
                if result.attempts >= attempts or isinstance(error, Reject):
                    self._finish(result, TaskResultStatus.FAILED)
            else:
                try:
                    _update(result, _return_value=json.loads(json.dumps(normalize_json(value))))
                except (TypeError, ValueError, RecursionError) as error:
                    _update(result, errors=[*result.errors, task_error(error)])
                self._finish(result, TaskResultStatus.SUCCESSFUL)

    def _finish(self, result: TaskResult[..., Any], status: TaskResultStatus) -> None:
        _update(result, status=status, finished_at=timezone.now())
        signals.task_finished.send_robust(type(self), task_result=result)


@receiver(setting_changed)
def _forget_results(*, setting: str, **_: object) -> None:
    if setting == "TASKS":
        _results.clear()


def _due(result: TaskResult[..., Any]) -> datetime:
    return aware_time(result.task.run_after or result.enqueued_at or timezone.now())


def _update(result: TaskResult[..., Any], **fields: object) -> None:
    for name, value in fields.items():
        object.__setattr__(result, name, value)
