"""`skip_missed` for runs that wait in their queue. A run that starts covers all runs that the brokers have sent until then.

A run is thus skipped only for one that has started after its time, however late the workers are. The claim is a header of the
periodic job. The brokers have no conditional write, so a race can let a further run start, but cannot skip all of them.
"""

from __future__ import annotations

import time
from datetime import UTC, datetime

from millrace.django.backend import MillraceBackend
from millrace.django.records import parse_time, run_header
from millrace.django.schedules import annotate, id_prefix
from millrace.queues import ApiError, Job, Queue, Schedule, ScheduledJob
from millrace.queues.attempts import logger

# Of the run that has started last: its planned time, that of the first run that it does not cover, and when it has started.
# The planned time of the previous winner follows, because that run may still be waiting to read its claim.
CLAIM_HEADER = "millrace-last-run"
# Longer than a worker needs from reading a claim to storing its own.
RACE_SECONDS = 1
ROUNDS_MAX = 5
SUCCESSOR_PAUSES_SECONDS = (0, 0.02, 0.05, 0.2, 0.5)


def is_missed(backend: MillraceBackend, queue: Queue, job: Job) -> bool:
    """Whether another run covers this one. In doubt, it runs."""
    job_id, _, text = (run_header(job) or b"").decode(errors="replace").rpartition("@")
    entry = (backend.settings.SCHEDULES or {}).get(job_id.removeprefix(id_prefix(backend)), {})
    planned = parse_time(text)
    if not entry.get("skip_missed") or planned is None or job.attempt > 1:
        return False

    try:
        return not _claim(Schedule(queue.client, queue.topic), job_id, planned, job.timestamp)
    except ApiError as error:
        logger.warning("cannot apply skip_missed, so %s runs: %s", job, error)
        return False


def _claim(schedule: Schedule, job_id: str, planned: datetime, sent: datetime) -> bool:
    """The first uncovered run starts at once. The others leave it a moment, and then the last claim wins (Fischer's protocol)."""
    for number in range(ROUNDS_MAX):
        stored = _advanced(schedule, job_id, planned)
        if stored is None:
            break
        claim = (stored.headers.get(CLAIM_HEADER) or b"").decode(errors="replace").split()
        winner, first_uncovered, started, previous = map(parse_time, claim if len(claim) == 4 else [None] * 4)
        if started and first_uncovered and planned < first_uncovered:
            # A run that was sent after that start is a dead letter that a user has sent back.
            return planned in (winner, previous) or sent > started

        if number > 0 or first_uncovered in (None, planned):
            times = [planned, stored.at, datetime.now(UTC), winner or planned]
            annotate(schedule, stored, CLAIM_HEADER, " ".join(map(datetime.isoformat, times)))
        if planned == first_uncovered:
            break
        time.sleep(RACE_SECONDS)
    return True


def _advanced(schedule: Schedule, job_id: str, planned: datetime) -> ScheduledJob | None:
    """The periodic job. The brokers store its next time shortly after they have sent a run."""
    for pause in SUCCESSOR_PAUSES_SECONDS:
        time.sleep(pause)
        stored = next((job for job in schedule.jobs(periodic=True) if job.id == job_id), None)
        if stored is None or stored.at > planned:
            return stored
    return None
