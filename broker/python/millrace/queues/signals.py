"""Turns SIGTERM and SIGINT into a request to stop, but only in this process.

A forked child would inherit the handler and ignore SIGTERM, so a job with a `multiprocessing.Pool` would never end.
"""

from __future__ import annotations

import os
import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

_NUMBERS = (signal.SIGTERM, signal.SIGINT)
_previous_handlers: dict[int, Any] = {}
_forking = threading.local()


@contextmanager
def stopping_on_signals(stop: Callable[[], None]) -> Iterator[None]:
    """The first signal calls `stop`, and the second ends the process. It does nothing outside the main thread."""
    if threading.current_thread() is not threading.main_thread():
        yield
        return

    # It interrupts other code of this thread, so it takes no lock and raises nothing.
    def handle(*_: object) -> None:
        stop()
        for number in _NUMBERS:
            signal.signal(number, signal.SIG_DFL)

    for number in _NUMBERS:
        _previous_handlers[number] = signal.signal(number, handle)
    try:
        yield
    finally:
        _restore_handlers()


def _restore_handlers() -> None:
    while _previous_handlers:
        signal.signal(*_previous_handlers.popitem())


def _before_fork() -> None:
    # Python discards a signal that reaches a child before its handlers are restored. A blocked signal waits.
    _forking.mask = signal.pthread_sigmask(signal.SIG_BLOCK, _NUMBERS if _previous_handlers else ())


def _after_fork() -> None:
    signal.pthread_sigmask(signal.SIG_SETMASK, _forking.mask)


def _after_fork_in_child() -> None:
    _restore_handlers()
    _after_fork()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_before_fork, after_in_parent=_after_fork, after_in_child=_after_fork_in_child)
