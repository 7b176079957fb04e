"""Reads the dead letters of tasks, and tells the brokers which of them a retry, a success or a cancellation has made obsolete.

The status page and `millrace dead-letters` know no rows. They would count such a task as failed, and send its job back.
"""

from __future__ import annotations

import base64
import json
import re
from collections.abc import Iterator
from contextlib import suppress
from http import HTTPStatus
from typing import Any, NamedTuple
from urllib.parse import quote

from millrace.django.errors import DeadLetterError
from millrace.django.framework import TaskResultStatus
from millrace.django.records import run_id
from millrace.django.results import store
from millrace.django.results.models import rows
from millrace.queues import ApiError, Queue, RefusedError
from millrace.queues.attempts import logger
from millrace.queues.schedule import ID_HEADER

# The tasks of one pass through the topic, and the dead letters of one request.
TASKS_MAX = 10_000
LETTERS_MAX = 1000
READ_BYTES_MAX = 2**20


class _UnreadableError(ApiError):
    """A record is behind an open transaction, or a replica does not have it yet."""


class _Letter(NamedTuple):
    # Without the prefix of a dead letter's own headers.
    headers: dict[str, str]
    # None if it has no task id.
    record: dict[str, Any] | None


def topic_of(queue: Queue) -> str:
    return f"dlq.{queue.name}"


def mark_failed(queue: Queue, letter: Any) -> None:
    headers, record = _parse(letter)
    # An original that cannot be read must not hold up the other dead letters.
    with suppress(ApiError):
        record = record or _original(queue, letter, headers)
    if record is None:
        logger.warning("dead letter %s of %s has no task id, so it changes no result", letter["offset"], letter["topic"])
        return

    store.note_dead_letter(record)
    # A task that was sent back and has started again has another position.
    selected = store.of_record(record).filter(position__in=["", store.RETRIED, f"{headers.get('partition')}:{headers.get('offset')}"])
    if "reason" in headers:
        store.give_up(selected, DeadLetterError, headers["reason"])
    else:
        store.give_up_and_report(selected, DeadLetterError, "the last attempt has ended without an answer from its worker")


def resolve(alias: str, name: str, queue: Queue) -> Iterator[bool]:
    """Reads the whole topic, because a stored offset would not survive its deletion or a restore. Yields after each read."""
    outdated = rows().filter(store.has_outdated_letters(), backend=alias, queue=name)
    tasks = {str(row.pk): row for row in outdated.only("status", "position", "retries", "dead_letters_read")[:TASKS_MAX]}
    if not tasks:
        return

    def is_obsolete(letter: Any) -> bool:
        headers, record = _parse(letter)
        if headers.get("group") != queue.name:
            return False
        record = record or _original(queue, letter, headers)
        row = tasks.get(str(record["id"])) if record else None
        return bool(record and row and store.is_obsolete(record, row))

    path = f"/topics/{quote(topic_of(queue), safe='')}"
    for topic_id, letters in _read(queue):
        places = [{"partition": letter["partition"], "offset": letter["offset"]} for letter in letters if is_obsolete(letter)]
        for start in range(0, len(places), LETTERS_MAX):
            queue.client.request("POST", f"{path}/resolve", {"topicId": topic_id, "letters": places[start : start + LETTERS_MAX]})
        yield True

    for row in tasks.values():
        is_over = row.status == TaskResultStatus.SUCCESSFUL or row.position.startswith(store.CANCELLED)
        # A row that was retried again or has got a dead letter meanwhile needs another pass.
        unchanged = rows().filter(pk=row.pk, retries=row.retries, dead_letters_read=row.dead_letters_read)
        unchanged.update(dead_letters_from=(row.retries or 0) + (1 if is_over else 0))


def _read(queue: Queue) -> Iterator[tuple[str, list[Any]]]:
    """The id of the dead-letter topic, with each part of its records."""
    try:
        # The queue itself does not read this topic, so the offsets begin at its first record.
        topic = queue.client.request("GET", f"{queue.path}?topic={quote(topic_of(queue), safe='')}", None)
    except RefusedError as error:
        if error.status == HTTPStatus.NOT_FOUND:
            return
        raise

    for partition in topic["partitions"]:
        offset = partition["startOffset"]
        while offset < partition["endOffset"]:
            letters = _records(queue, topic_of(queue), partition["partition"], offset)
            yield topic["topicId"], letters
            offset = letters[-1]["offset"] + 1


def _original(queue: Queue, letter: Any, headers: dict[str, str]) -> dict[str, Any] | None:
    """The record of a dead letter without a whole copy. None if it is gone, so that `millrace dead-letters` cannot send it either."""
    place = [headers.get("partition", ""), headers.get("offset", "")]
    if headers.get("topic") != queue.topic or not all(re.fullmatch("[0-9]{1,18}", number) for number in place):
        return None

    partition, offset = map(int, place)
    try:
        job = _records(queue, queue.topic, partition, offset, bytes_max=1)[0]
    except RefusedError as error:
        if error.status in (HTTPStatus.BAD_REQUEST, HTTPStatus.NOT_FOUND, HTTPStatus.REQUESTED_RANGE_NOT_SATISFIABLE):
            return None
        raise

    # A topic that is created again has newer records at the same offsets.
    return _parse(job).record if job["offset"] == offset and job["timestamp"] <= letter["timestamp"] else None


def _records(queue: Queue, topic: str, partition: int, offset: int, bytes_max: int = READ_BYTES_MAX) -> list[Any]:
    """At least one record from an offset that is known to exist."""
    path = f"/topics/{quote(topic, safe='')}/partitions/{partition}/records?format=binary&offset={offset}&max_bytes={bytes_max}"
    records: list[Any] = queue.client.request("GET", path, None)
    if not records:
        raise _UnreadableError(f"{topic}-{partition} has no committed record from offset {offset} on yet")
    return records


def _parse(letter: Any) -> _Letter:
    headers = {
        header["key"].removeprefix("__dlq.errors."): base64.b64decode(header["value"] or "").decode(errors="replace")
        for header in letter["headers"]
    }
    try:
        record = json.loads(base64.b64decode(letter["value"]))
        record["id"] = record["id"] if "id" in record else run_id(headers[ID_HEADER].encode())
    except (ValueError, TypeError, KeyError, RecursionError):
        return _Letter(headers, None)
    return _Letter(headers, record)
