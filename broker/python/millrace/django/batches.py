"""Lets the tasks of a transaction share requests, because each request waits for a sync of the brokers."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable
from typing import Any, Generic, TypeVar

T = TypeVar("T")
RECORDS_MAX = 100
# A request is one batch of the topic, whose default limit is 1 MiB.
CHARACTERS_MAX = 256 * 1024


class _Hook(Generic[T]):
    """Handles its own item and the later ones of its list, whose hooks then find nothing to do."""

    def __init__(self, key: object, items: list[T], handle: Callable[[list[T]], None]) -> None:
        self.key, self.items, self._handle, self._start = key, items, handle, len(items)
        # Django logs this name after an exception.
        self.__qualname__ = "millrace.django.enqueue"

    def __call__(self) -> None:
        batch = self.items[self._start :]
        del self.items[self._start :]
        if batch:
            self._handle(batch)


def on_commit(connection: Any, key: object, item: T, handle: Callable[[list[T]], None], *, robust: bool = False) -> None:
    """As Django's `on_commit`. Consecutive items with the same key are handled together if no rollback can separate them."""
    savepoints, last, *_ = connection.run_on_commit[-1] if connection.run_on_commit else (None, None)
    can_join = isinstance(last, _Hook) and last.key == key and savepoints == set(connection.savepoint_ids)
    hook: _Hook[T] = _Hook(key, last.items if last and can_join else [], handle)
    hook.items.append(item)
    connection.on_commit(hook, robust=robust)


def is_delayed(record: str) -> bool:
    # Most records need no parsing.
    return '"run_after"' in record and "run_after" in json.loads(record)


def split(items: Iterable[T], describe: Callable[[T], tuple[str, str]]) -> list[list[T]]:
    """The items of each request. `describe` returns an item's queue and record. A delayed task has its own request."""
    batches: list[list[T]] = []
    unfilled: dict[str, tuple[list[T], int]] = {}
    for item in items:
        queue, record = describe(item)
        if is_delayed(record):
            batches.append([item])
            continue
        batch, size = unfilled.get(queue, ([], 0))
        if not batch or len(batch) == RECORDS_MAX or size + len(record) > CHARACTERS_MAX:
            batch, size = [], 0
            batches.append(batch)
        batch.append(item)
        unfilled[queue] = batch, size + len(record)
    return batches
