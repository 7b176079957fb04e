"""Fails the tasks whose jobs are gone, as after a purge, a deleted topic or a restore.

The proof reads in the order in which a job moves: the sent rows, the schedule, and the ends of the topic. Once the queue has passed
these ends, a row that has not changed has no job. It needs no position in the row, and no age counts as a proof.
"""

from __future__ import annotations

import json
from datetime import timedelta
from http import HTTPStatus
from typing import Any, NamedTuple
from urllib.parse import quote

from django.db.models import Q, QuerySet
from django.utils import timezone

from millrace.django.errors import JobLostError
from millrace.django.records import aware_time, planned_time
from millrace.django.results import store
from millrace.django.results.models import StoredTask, rows
from millrace.queues import Queue, RefusedError, Schedule
from millrace.queues.attempts import logger

# The tasks that are due later get their turn when these are finished.
SUSPECTS_MAX = 10_000
# A job with a time in the past is scheduled by the brokers' clock.
CLOCK_ERROR_MAX = timedelta(hours=1)
REASON = "its job has left the queue without a result: it was skipped, cancelled or deleted there, or a worker without RESULTS has run it"


class _Checkpoint(NamedTuple):
    # The columns that change when a task is sent again or starts.
    suspects: list[dict[str, Any]]
    topic_id: str
    ends: list[int]


class LossFinder:
    """Watches the rows of one queue."""

    def __init__(self, alias: str, name: str, queue: Queue) -> None:
        self._alias, self._name, self._queue = alias, name, queue
        self._checkpoint: _Checkpoint | None = None

    def find(self) -> list[dict[str, Any]]:
        """The rows whose jobs have left the queue. Read the dead letters before `fail`, because they have better reasons."""
        try:
            return self._find()
        except RefusedError as error:
            if error.status == HTTPStatus.FORBIDDEN:
                logger.warning("cannot look for the lost jobs of queue %s: %s", self._name, error)
            # A deleted topic may be restored.
            elif error.status != HTTPStatus.NOT_FOUND:
                raise
            return []

    def fail(self, lost: list[dict[str, Any]]) -> None:
        unfinished = set(self._waiting().order_by("due_at").values_list("pk", flat=True)[:SUSPECTS_MAX]) if lost else ()
        for columns in lost:
            if columns["pk"] in unfinished:
                store.give_up_and_report(self._waiting().filter(**columns), JobLostError, REASON)

    def _find(self) -> list[dict[str, Any]]:
        checkpoint = self._checkpoint
        suspects = checkpoint.suspects if checkpoint else self._suspects()
        if not suspects:
            return []

        progress = self._queue.client.request("GET", f"{self._queue.path}?topic={quote(self._queue.topic, safe='')}", None)
        starts = [partition["startOffset"] for partition in progress["partitions"]]
        ends = [partition["endOffset"] for partition in progress["partitions"]]
        checkpoint = checkpoint or _Checkpoint(suspects, progress["topicId"], ends)

        self._checkpoint = None
        is_same_log = len(ends) >= len(checkpoint.ends) and all(end >= former for end, former in zip(ends, checkpoint.ends))
        if progress["topicId"] != checkpoint.topic_id or not is_same_log:
            return []
        if all(start >= end for start, end in zip(starts, checkpoint.ends)):
            return suspects
        self._checkpoint = checkpoint
        return []

    def _unfinished(self) -> QuerySet[StoredTask]:
        return rows().filter(backend=self._alias, queue=self._name, finished_at=None)

    def _waiting(self) -> QuerySet[StoredTask]:
        # After a change of PREFIX, other workers may still serve the former topic.
        sent = self._unfinished().filter(Q(topic=self._queue.topic) | Q(topic=None), send_at=None, due_at__isnull=False)
        return sent.filter(store.is_idle())

    def _suspects(self) -> list[dict[str, Any]]:
        self._complete_earlier_rows()
        waiting = self._waiting().order_by("due_at").values("pk", "due_at", "seen_at", "last_attempted_at")[:SUSPECTS_MAX]
        suspects: dict[str, dict[str, Any]] = {str(columns["pk"]): dict(columns) for columns in waiting}
        if not suspects:
            return []

        horizon = aware_time(max(timezone.now(), *(columns["due_at"] for columns in suspects.values()))) + CLOCK_ERROR_MAX
        for job in Schedule(self._queue.client, self._queue.topic).jobs():
            suspects.pop(job.id, None)
            if job.at > horizon or not suspects:
                break
        return list(suspects.values())

    def _complete_earlier_rows(self) -> None:
        """Earlier versions have the time of a delayed task only in its record."""
        incomplete = self._unfinished().filter(due_at=None)
        for pk, enqueued_at in incomplete.values_list("pk", "enqueued_at")[:SUSPECTS_MAX]:
            selected = incomplete.filter(pk=pk)
            for record in selected.values_list("record_json", flat=True):
                selected.update(due_at=planned_time(json.loads(record)) or enqueued_at)
