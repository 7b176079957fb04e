"""The option SCHEDULES: checks its periodic tasks, and makes the brokers' periodic jobs match them."""

from __future__ import annotations

import inspect
import json
import re
import threading
import zoneinfo
from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from functools import cache
from typing import Any

from django.conf import settings

from millrace.django.backend import DEPLOYMENT_TIME, MillraceBackend, find_task
from millrace.django.cron import check_cron
from millrace.django.framework import normalize_json
from millrace.django.records import ID_PREFIX, parse_time
from millrace.queues import RefusedError, Schedule, ScheduledJob, UnavailableError
from millrace.queues.attempts import logger

# Since when a worker's settings disagree with a periodic job. Each worker whose settings agree removes the header.
DISPUTED_HEADER = "millrace-disputed"
# After this time without such a worker, another definition replaces the job.
TAKEOVER_TIME = timedelta(minutes=1)
_KEYS = ("task", "cron", "every", "time_zone", "args", "kwargs", "queue", "skip_missed")
_NAME_BYTES_MAX = 150
_EVERY_SECONDS_MAX = 3650 * 86_400


@dataclass(frozen=True)
class PeriodicTask:
    """A valid entry of SCHEDULES."""

    queue: str
    record: bytes
    every: timedelta | None
    cron: str | None
    time_zone: str | None
    skip_missed: bool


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


def id_prefix(backend: MillraceBackend) -> str:
    return f"{ID_PREFIX}{backend.alias}:"


def synchronize(
    backend: MillraceBackend, queues: Iterable[str], *, replace_after: timedelta = timedelta(0), remove_after: timedelta = timedelta(0)
) -> list[str]:
    """Stores the missing schedules of these queues, and describes each change.

    It replaces or removes a schedule that differs from the settings once no worker has declared it for the given time.
    """
    prefix = id_prefix(backend)
    wanted = {name: parse(backend, name, entry) for name, entry in (backend.settings.SCHEDULES or {}).items()}
    changes = []
    for queue_name in queues:
        queue = backend.queue(queue_name)
        queue.prepare()
        schedule = Schedule(queue.client, queue.topic)
        stored = {job.id.removeprefix(prefix): job for job in schedule.jobs(periodic=True) if job.id.startswith(prefix)}

        for name, task in wanted.items():
            if task.queue != queue_name:
                continue
            job = stored.pop(name, None)
            if job and task == PeriodicTask(queue_name, job.value or b"", job.every, job.cron, job.time_zone, job.skip_missed):
                if DISPUTED_HEADER in job.headers:
                    annotate(schedule, job, DISPUTED_HEADER, None)
            elif job is None and replace_after and _is_in_any_queue(backend, prefix + name):
                continue
            elif job is None or _dispute(schedule, job, replace_after):
                _store(schedule, prefix + name, task.record, task, {})
                changes.append(f"stored the schedule {name} in {queue.topic}")

        for name, job in stored.items():
            if _dispute(schedule, job, replace_after if name in wanted else remove_after):
                schedule.cancel(job.id)
                changes.append(f"removed the schedule {name} from {queue.topic}")
    return changes


def keep_synchronized(backend: MillraceBackend, queue: str, pause: float, stopping: threading.Event) -> None:
    """Declares the schedules of a worker's queue. Other tasks keep running while the brokers refuse them."""
    replace_after = timedelta(0)
    while not stopping.is_set():
        try:
            for change in synchronize(backend, [queue], replace_after=replace_after, remove_after=DEPLOYMENT_TIME):
                logger.info("%s", change)
            replace_after = TAKEOVER_TIME
        except Exception as error:  # noqa: BLE001 (the function for the token can raise anything)
            if not replace_after:
                logger.error("cannot store SCHEDULES yet, so their changes have no effect: %s", error)
            # The worker reports an outage itself.
            elif not isinstance(error, UnavailableError):
                logger.warning("cannot compare SCHEDULES with the brokers: %s", error)
        stopping.wait(pause)


def annotate(schedule: Schedule, job: ScheduledJob, header: str, text: str | None) -> None:
    """Sets or removes a header. The job keeps its next run, and earlier versions ignore its headers."""
    headers = {**job.headers, header: text.encode() if text else None}
    _store(schedule, job.id, job.value or b"", job, {name: value for name, value in headers.items() if value})


def _is_in_any_queue(backend: MillraceBackend, job_id: str) -> bool:
    """Restoring a schedule that other workers have moved would double its runs."""
    for queue in map(backend.queue, backend.queues):
        with suppress(RefusedError):
            if any(job.id == job_id for job in Schedule(queue.client, queue.topic).jobs(periodic=True)):
                return True
    return False


def _dispute(schedule: Schedule, job: ScheduledJob, patience: timedelta) -> bool:
    """Asks the other workers whether they declare a job. Returns whether none has answered in time."""
    if not patience:
        return True

    now = datetime.now(UTC)
    since = parse_time((job.headers.get(DISPUTED_HEADER) or b"").decode(errors="replace"))
    if since is None:
        annotate(schedule, job, DISPUTED_HEADER, now.isoformat())
    return since is not None and now - since >= patience


def _store(schedule: Schedule, job_id: str, value: bytes, timing: PeriodicTask | ScheduledJob, headers: Mapping[str, bytes]) -> None:
    schedule.add(
        value,
        job_id=job_id,
        every=timing.every,
        cron=timing.cron,
        time_zone=timing.time_zone,
        skip_missed=timing.skip_missed,
        headers=headers,
    )
