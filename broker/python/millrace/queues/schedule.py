"""Delayed and periodic jobs, which the brokers keep until they are due."""

from __future__ import annotations

import base64
import math
import uuid
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from http import HTTPStatus
from typing import Any
from urllib.parse import quote

from millrace.queues.client import BINARY, Client, RefusedError, encode_record

ID_HEADER = "millrace-job-id"


@dataclass(frozen=True)
class ScheduledJob:
    """A job that waits in the brokers."""

    id: str
    at: datetime
    """When it is due next."""
    value: bytes | None
    key: bytes | None
    every: timedelta | None
    cron: str | None
    time_zone: str | None
    skip_missed: bool
    headers: Mapping[str, bytes | None] = field(default_factory=dict, compare=False)


class Schedule:
    """The jobs that will be appended to `topic`."""

    def __init__(self, client: Client, topic: str) -> None:
        self.client, self.topic = client, topic
        self._path = f"/topics/{quote(topic, safe='')}/scheduled"

    def add(
        self,
        value: str | bytes,
        *,
        at: datetime | None = None,
        delay: float | timedelta | None = None,
        every: float | timedelta | None = None,
        cron: str | None = None,
        time_zone: str | None = None,
        skip_missed: bool = False,
        job_id: str | None = None,
        key: str | bytes | None = None,
        headers: Mapping[str, str | bytes] | None = None,
    ) -> str:
        """Stores a job, or replaces the one with `job_id`, and returns its id.

        It needs one of `at`, `delay`, `every` and `cron`; numbers are seconds. A periodic job needs `job_id`, and `cron` needs
        `time_zone`. With `skip_missed`, an outage is followed by one run instead of all that were missed.
        """
        if at is not None and at.utcoffset() is None:
            raise ValueError("at must have a time zone")
        if not job_id and every is None and cron is None:
            # With an id of its own, a repeated request stores the job once.
            job_id = str(uuid.uuid4())
        fields = {
            "id": job_id,
            "deliverAt": at and at.isoformat(),
            "delayMs": _milliseconds(delay),
            "everyMs": _milliseconds(every),
            "cron": cron,
            "timeZone": time_zone,
            "skipMissed": skip_missed,
        }
        [stored] = self.client.request("POST", self._path, {"records": [encode_record(value, key, headers) | fields]}, BINARY)["records"]
        return str(stored["id"])

    def jobs(self, *, periodic: bool = False) -> Iterator[ScheduledJob]:
        """All jobs, or only the periodic ones. The next one comes first."""
        query, after = f"format=binary&limit=1000&periodic={str(periodic).lower()}", ""
        while True:
            page = self.client.request("GET", f"{self._path}?{query}&after={after}", None)
            yield from map(_decode, page["records"])
            if not (after := page["next"]):
                return

    def cancel(self, job_id: str) -> bool:
        """Removes a job. False means that it is unknown, or may have been sent."""
        try:
            self.client.request("DELETE", f"{self._path}/{quote(job_id, safe='')}", None)
        except RefusedError as error:
            if error.status not in (HTTPStatus.NOT_FOUND, HTTPStatus.CONFLICT):
                raise
            return False
        return True


def _milliseconds(time: float | timedelta | None) -> int | None:
    if time is None:
        return None
    return math.ceil((time if isinstance(time, timedelta) else timedelta(seconds=time)) / timedelta(milliseconds=1))


def _decode(job: Mapping[str, Any]) -> ScheduledJob:
    value, key = (None if job[part] is None else base64.b64decode(job[part]) for part in ("value", "key"))
    at = datetime.strptime(job["deliverAt"], "%Y-%m-%dT%H:%M:%S.%f%z")
    every = timedelta(milliseconds=job["everyMs"]) if "everyMs" in job else None
    headers = {header["key"]: None if header["value"] is None else base64.b64decode(header["value"]) for header in job["headers"]}
    return ScheduledJob(job["id"], at, value, key, every, job.get("cron"), job.get("timeZone"), job.get("skipMissed", False), headers)
