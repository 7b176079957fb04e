"""Writes and reads the record of a task. Other programs can write one too."""

from __future__ import annotations

import json
import uuid
from datetime import datetime
from typing import Any

from django.conf import settings
from django.utils import timezone
from django.utils.dateparse import parse_datetime

from millrace.django.framework import TaskResult
from millrace.queues import Job, Reject
from millrace.queues.schedule import ID_HEADER

ID_PREFIX = "django:"
_RUNS = uuid.UUID("6f1d0c4e-52b7-4f0a-9c53-8a1e7b2d94c6")
_FIELDS = [("task", str, "a string"), ("args", list, "a list"), ("kwargs", dict, "an object"), ("id", str, "a string")]


def new_record(result: TaskResult[..., Any]) -> dict[str, Any]:
    record = {"task": result.task.module_path, "args": result.args, "kwargs": result.kwargs, "id": result.id}
    if result.task.run_after:
        record["run_after"] = aware_time(result.task.run_after).isoformat()
    return record


def parse_record(job: Job) -> dict[str, Any]:
    """The result has `task`, `args`, `kwargs` and `id`. A run of a periodic task has its planned time in `run_after`."""
    try:
        given = json.loads(job.value or b"")
    except (ValueError, RecursionError) as error:
        raise Reject(f"the record is not JSON: {error}") from None
    if not isinstance(given, dict):
        raise Reject("the record is not a JSON object")

    record: dict[str, Any] = {"task": None, "args": [], "kwargs": {}, "id": f"{job.topic}-{job.partition}-{job.offset}"}
    if header := run_header(job):
        record.update(id=run_id(header), run_after=header.decode(errors="replace").rpartition("@")[2])
    record.update(given)

    for field, kind, name in _FIELDS:
        if not isinstance(record[field], kind):
            raise Reject(f"the record's field {field} is not {name}")
    return record


def run_header(job: Job) -> bytes | None:
    """The id of the schedule and the planned time, if the job is a run of SCHEDULES."""
    header = dict(job.headers).get(ID_HEADER)
    # Other programs can use a job's id again, or in several queues. Such a job must not count as one that has succeeded before.
    return header if header and header.startswith(ID_PREFIX.encode()) else None


def run_id(header: bytes) -> str:
    """The id of the result of a planned run."""
    return str(uuid.uuid5(_RUNS, header.decode(errors="replace")))


def is_run(job: Job, result_id: str) -> bool:
    header = run_header(job)
    return header is not None and result_id == run_id(header)


def parse_time(text: object) -> datetime | None:
    """None unless it is a time with an offset."""
    try:
        time = parse_datetime(text) if isinstance(text, str) else None
    except ValueError:
        return None
    return time if time and timezone.is_aware(time) else None


def planned_time(record: dict[str, Any]) -> datetime | None:
    time = parse_time(record.get("run_after"))
    return time and project_time(time)


def project_time(time: datetime) -> datetime:
    """An aware time in the form that USE_TZ asks for."""
    return time if settings.USE_TZ else timezone.make_naive(time, timezone.get_default_timezone())


def aware_time(time: datetime) -> datetime:
    return time if timezone.is_aware(time) else timezone.make_aware(time, timezone.get_default_timezone())
