"""A queue, which is a share group on one topic, and its jobs."""

from __future__ import annotations

import logging
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime
from http import HTTPStatus
from typing import Any
from urllib.parse import quote
from weakref import WeakKeyDictionary

from millrace.queues.client import Client, Position, RefusedError, UnavailableError, encode_record

DELAY_SECONDS_MAX = 3600

# The names and topics of the queues that each client has prepared. Applications often build a `Queue` for each job.
_prepared: WeakKeyDictionary[Client, set[tuple[str, str]]] = WeakKeyDictionary()


@dataclass(frozen=True)
class Job:
    """One delivery of a record."""

    value: bytes | None
    key: bytes | None
    headers: list[tuple[str, bytes | None]]
    topic: str
    partition: int
    offset: int
    timestamp: datetime
    attempt: int
    """The number of this attempt, from 1."""
    attempts_max: int

    def __str__(self) -> str:
        return f"job {self.offset} of {self.topic}-{self.partition}"


class Queue:
    """The share group `name` on `topic`, which has the same name by default.

    A job that fails waits for `retry_delay` seconds, and twice as long after each further failure, up to an hour. After
    its last attempt it goes to the topic `dlq.NAME`, unless the group has another dead-letter topic. `attempts` changes the
    group's limit. With `create=False`, the queue is not set up before its first worker, and gets no `attempts`.
    """

    def __init__(
        self,
        client: Client,
        name: str,
        *,
        topic: str | None = None,
        attempts: int | None = None,
        retry_delay: float = 10.0,
        create: bool = True,
    ) -> None:
        if not 0 <= retry_delay <= DELAY_SECONDS_MAX:
            raise ValueError(f"the retry delay must be between 0 and {DELAY_SECONDS_MAX} seconds, not {retry_delay}")
        if attempts is not None and not create:
            raise ValueError("the attempts are a setting of the group, so they need a queue that may be created")
        self.client, self.name, self.topic = client, name, topic or name
        self.attempts, self.retry_delay, self.create = attempts, retry_delay, create
        self.path = f"/queues/{quote(name, safe='')}"
        self.setup_path = f"{self.path}?warnings=true"
        self._warnings: set[str] = set()

    def send(
        self, value: str | bytes, *, key: str | bytes | None = None, headers: Mapping[str, str | bytes] | None = None
    ) -> Position:
        """Adds a job, as `Client.send` does."""
        return self.send_encoded([encode_record(value, key, headers)])

    def send_encoded(self, records: list[dict[str, object]]) -> Position:
        """Adds jobs, as `Client.send_encoded` does."""
        was_prepared = (self.name, self.topic) in _prepared.get(self.client, ())
        self.prepare()
        try:
            position = self.client.send_encoded(self.topic, records)
        except RefusedError as error:
            if error.status != HTTPStatus.NOT_FOUND or not self.create:
                raise
        else:
            if was_prepared and position.offset == 0:
                # The topic may have been deleted, and created again by this job. Then the queue does not know it yet.
                _prepared[self.client].discard((self.name, self.topic))
                with suppress(UnavailableError):
                    self.prepare()
            return position
        # The brokers do not create topics on first use, and the topic is missing.
        self.client.request("PUT", self.path, self.definition())
        return self.client.send_encoded(self.topic, records)

    def prepare(self) -> None:
        """Creates the queue once for each client, so that its jobs are kept and counted before the first worker runs."""
        prepared = _prepared.setdefault(self.client, set())
        if not self.create or (self.name, self.topic) in prepared:
            return
        try:
            # The attempts are left to the workers.
            self.log_warnings(self.client.request("PUT", self.setup_path, {**self.definition(), "config": {}}))
        except RefusedError as error:
            if error.status not in (HTTPStatus.FORBIDDEN, HTTPStatus.CONFLICT, HTTPStatus.UNPROCESSABLE_ENTITY):
                return
            # The user may still be allowed to write.
            logging.getLogger("millrace").warning(
                "cannot set up queue %s, so its jobs can expire unless another user has done that: %s", self.name, error
            )
        prepared.add((self.name, self.topic))

    def log_warnings(self, reply: Any) -> None:
        """Logs once what the response of `setup_path` says about topics that can lose jobs."""
        for warning in reply.get("warnings", []):
            if warning not in self._warnings:
                self._warnings.add(warning)
                logging.getLogger("millrace").warning("%s", warning)

    def definition(self) -> dict[str, object]:
        """The body of the request that creates the queue."""
        config = {} if self.attempts is None else {"share.delivery.count.limit": str(self.attempts)}
        return {"topic": self.topic, "config": config}

    def delay_after(self, attempt: int) -> float:
        """The seconds between this failed attempt and the next one."""
        return backoff(self.retry_delay, attempt)


def backoff(first_delay: float, attempt: int) -> float:
    return min(first_delay * 2.0 ** min(attempt - 1, 32), DELAY_SECONDS_MAX)
