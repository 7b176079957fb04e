"""The option SCHEDULES: checks its periodic tasks, and makes the brokers' periodic jobs match them."""

from __future__ import annotations

import inspect
import json
import re
import uuid
import zoneinfo
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from datetime import timedelta
from functools import cache
from typing import Any

from django.conf import settings

from millrace.django.backend import MillraceBackend, find_task
from millrace.django.cron import check_cron
from millrace.django.framework import normalize_json
from millrace.queues import Schedule

ID_PREFIX = "django:"
_KEYS = ("task", "cron", "every", "time_zone", "args", "kwargs", "queue", "skip_missed")
_NAME_BYTES_MAX = 150
_EVERY_SECONDS_MAX = 3650 * 86_400
_RUNS = uuid.UUID("6f1d0c4e-52b7-4f0a-9c53-8a1e7b2d94c6")


@dataclass(frozen=True)
class PeriodicTask:
    """A valid entry of SCHEDULES."""

    queue: str
    record: bytes
    every: timedelta | None
    cron: str | None
    time_zone: str | None
    skip_missed: bool


def run_id(header: bytes) -> str:
    """The id of the result of a planned run. The header has the schedule's name and the planned time."""
    return str(uuid.uuid5(_RUNS, header.decode(errors="replace")))


@cache
def _time_zones() -> set[str]:
    return zoneinfo.available_timezones() - {"localtime"}


def parse_timing(name: object, entry: object) -> tuple[timedelta | None, str | None, str | None]:
    """Checks what needs no imported task, and returns the interval, the pattern and its time zone."""
    if not (isinstance(name, str) and name.isprintable() and 0 < len(name.encode()) <= _NAME_BYTES_MAX):
        raise ValueError(f"the name must be a text of up to {_NAME_BYTES_MAX} bytes")
    if not isinstance(entry, Mapping) or not isinstance(entry.get("task"), str):
        raise ValueError("expected a dictionary whose task is a path such as 'shop.tasks.report'")  # noqa: TRY004 (one kind of error)
    if unknown := [key for key in entry if key not in _KEYS]:
        raise ValueError(f"{unknown[0]!r} is not one of {', '.join(_KEYS)}")
    for key, kinds in [("args", (list, tuple)), ("kwargs", (dict,)), ("queue", (str,)), ("skip_missed", (bool,))]:
        if key in entry and not isinstance(entry[key], kinds):
            raise ValueError(f"{key} must be a {kinds[0].__name__}")
    if ("cron" in entry) == ("every" in entry):
        raise ValueError("it needs either cron or every")
    if "cron" in entry:
        check_cron(entry["cron"])
        zone = str(entry.get("time_zone", settings.TIME_ZONE))
        # In an image without time zones, the brokers check the name.
        if not (zone in _time_zones() if _time_zones() else re.fullmatch(r"[\w/+-]+", zone)):
            raise ValueError(f"time_zone {zone!r} is not a name such as 'Europe/Berlin' or 'UTC'")
        return None, entry["cron"], zone
    if "time_zone" in entry:
        raise ValueError("time_zone applies only to cron")
    seconds = entry["every"].total_seconds() if isinstance(entry["every"], timedelta) else entry["every"]
    if type(seconds) not in (int, float) or not 1 <= seconds <= _EVERY_SECONDS_MAX:
        raise ValueError("every must be a timedelta or a number of seconds, from one second to ten years")
    return timedelta(milliseconds=round(seconds * 1000)), None, None


def parse(backend: MillraceBackend, name: str, entry: Mapping[str, Any]) -> PeriodicTask:
    """The tasks must be loaded. A ValueError names the wrong key."""
    timing = parse_timing(name, entry)
    task = find_task(entry["task"])
    if task is None:
        raise ValueError(f"task {entry['task']!r} is not a task; if its module is not called tasks, list it in IMPORTS")
    queue, args, kwargs = entry.get("queue", task.queue_name), entry.get("args", []), entry.get("kwargs", {})
    # The jobs of removed entries are looked for in these queues.
    if queue not in backend.queues:
        raise ValueError(f"queue {queue!r} is not in QUEUES")
    try:
        # A decorator may supply arguments.
        inspect.signature(task.func, follow_wrapped=False).bind(*[None] * task.takes_context, *args, **kwargs)
        record = normalize_json({"task": task.module_path, "args": args, "kwargs": kwargs, "schedule": name})
        text = json.dumps(record, allow_nan=False)
    except (TypeError, ValueError) as error:
        raise ValueError(f"args and kwargs must be JSON and fit the task: {error}") from None
    return PeriodicTask(queue, text.encode(), *timing, entry.get("skip_missed", False))


def synchronize(backend: MillraceBackend, queues: Iterable[str]) -> list[str]:
    """Stores the schedules of these queues, removes those that the settings no longer have, and describes each change."""
    prefix, changes = f"{ID_PREFIX}{backend.alias}:", []
    wanted = {name: parse(backend, name, entry) for name, entry in (backend.settings.SCHEDULES or {}).items()}
    for queue_name in queues:
        queue = backend.queue(queue_name)
        queue.prepare()
        schedule = Schedule(queue.client, queue.topic)
        stored = {
            job.id.removeprefix(prefix): PeriodicTask(queue_name, job.value or b"", job.every, job.cron, job.time_zone, job.skip_missed)
            for job in schedule.jobs(periodic=True)
            if job.id.startswith(prefix)
        }
        for name, task in wanted.items():
            if task.queue == queue_name and stored.pop(name, None) != task:
                schedule.add(
                    task.record, job_id=prefix + name, every=task.every, cron=task.cron, time_zone=task.time_zone, skip_missed=task.skip_missed
                )
                changes.append(f"stored the schedule {name} in {queue.topic}")
        for name in stored:
            schedule.cancel(prefix + name)
            changes.append(f"removed the schedule {name} from {queue.topic}")
    return changes
