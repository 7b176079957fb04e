"""The part of a worker that outlives a task's process: it decides whether a job runs, and records what the task could not."""

from __future__ import annotations

import threading
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from typing import Any

from django.db import connections

from millrace.django import tracing
from millrace.django.backend import MillraceBackend, find_task
from millrace.django.missed_runs import is_missed
from millrace.django.records import is_run, parse_record, project_time
from millrace.queues import Job, Queue, sentry
from millrace.queues.attempts import Attempt, Failure, Supervisor, logger


class TaskSupervisor(Supervisor):
    def __init__(self, backend: MillraceBackend, names: Iterable[str]) -> None:
        super().__init__()
        self._backend = backend
        self._names = {backend.queue(name).topic: name for name in names}
        # The id of each thread's task.
        self._running: dict[int, str] = {}

    def running_ids(self) -> list[str]:
        return list(self._running.copy().values())

    def plan(self, job: Job, queue: Queue) -> Attempt | None:
        record = parse_record(job)
        task = find_task(record["task"])
        limits = self._backend.limits(task.func if task else None)
        if task and "schedule" in record and is_missed(self._backend, queue, job):
            logger.info("skipping the missed run of %r at %s", record["schedule"], record["run_after"])
            return None

        if self._backend.settings.RESULTS:
            # Models can be imported only if their application is installed.
            from millrace.django.results import store

            if task is None and job.attempt >= job.attempts_max and self._postpone(job, record):
                logger.warning("%.200r is not a task of this worker, and waits for one that has it", record["task"])
                return None
            if limits.attempts and job.attempt > 1:
                with _database():
                    unused = store.unused_deliveries(record["id"], job)
                if unused is None:
                    return None
                job = replace(job, attempt=job.attempt - unused, attempts_max=job.attempts_max - unused)
            self._running[threading.get_ident()] = record["id"]

        attempt = Attempt.plan(job, queue, limits, task.module_path if task else record["task"][:200], record["id"][:200])
        return attempt._replace(trace=sentry.valid_trace(record.get(sentry.FIELD)))

    def _postpone(self, job: Job, record: dict[str, Any]) -> bool:
        from millrace.django.results import store

        with _database():
            if is_run(job, record["id"]):
                store.add_record_of_run(record, self._backend.alias, self._names[job.topic], project_time(job.timestamp))
            return store.postpone(store.of_record(record).filter(finished_at=None))

    def finish(self, attempt: Attempt, failure: Failure | None) -> None:
        result_id = self._running.pop(threading.get_ident(), None)
        if result_id is None or failure is None or failure.has_exception:
            return
        from millrace.django.results import store

        try:
            with _database():
                store.interrupt(result_id, attempt, failure.reason)
        except Exception as error:  # noqa: BLE001 (the next attempt or the dead letter corrects the row)
            logger.warning("cannot store the failure of task %s with id %r: %s", attempt.name, result_id, error)


@contextmanager
def _database() -> Iterator[None]:
    """These threads rarely need a connection, so they keep none."""
    try:
        with tracing.untraced():
            yield
    finally:
        connections.close_all()
