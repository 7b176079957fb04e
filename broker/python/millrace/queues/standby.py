"""A process that renews a worker's locks while the worker cannot, because a job holds Python's global interpreter lock.

It is a fork, because an `SSLContext` and a function for tokens cannot be passed to a new program. The worker forks before it
starts its threads, and never waits for an answer, so a fork that inherits a held mutex from another thread cannot stop it.
"""

from __future__ import annotations

import gc
import mmap
import os
import signal
import stat
import struct
import sys
import time
import warnings
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress

from millrace.queues.attempts import TICK_SECONDS, logger
from millrace.queues.queue import Queue

# The time of the last renewal, the lock's duration, and the receipt.
_ENTRY = struct.Struct("dd240p")


class Standby:
    """Has one entry in shared memory for each element of `queues`."""

    def __init__(self, queues: Sequence[Queue]) -> None:
        self._queues = queues
        self._entries = mmap.mmap(-1, _ENTRY.size * len(queues))

    def publish(self, index: int, since: float, seconds: float, receipt: str) -> None:
        _ENTRY.pack_into(self._entries, index * _ENTRY.size, since, seconds, receipt.encode())

    @contextmanager
    def running(self) -> Iterator[None]:
        parent, pid = os.getpid(), None
        try:
            if (monkey := sys.modules.get("gevent.monkey")) and monkey.is_module_patched("time"):
                raise OSError("gevent's threads would continue in the fork")
            with warnings.catch_warnings():
                warnings.simplefilter("ignore", DeprecationWarning)
                pid = os.fork()
        except (AttributeError, OSError) as error:
            logger.warning("cannot fork, so locks can expire while a job blocks the interpreter: %s", error)
        if pid == 0:
            try:
                _detach()
                self._watch(parent)
            finally:
                os._exit(0)
        try:
            yield
        finally:
            with suppress(ChildProcessError):
                if pid and os.waitpid(pid, os.WNOHANG)[0] == 0:
                    os.kill(pid, signal.SIGKILL)
                    os.waitpid(pid, 0)

    def _watch(self, parent: int) -> None:
        next_renewal = dict.fromkeys(self._queues, 0.0)
        while os.getppid() == parent:
            now = time.monotonic()
            overdue: dict[Queue, dict[str, float]] = {}
            for queue, (since, seconds, receipt) in zip(self._queues, _ENTRY.iter_unpack(self._entries[:])):
                # The worker itself renews after a third of the time.
                if receipt and now > max(since + seconds / 2, next_renewal[queue]):
                    overdue.setdefault(queue, {})[receipt.decode()] = seconds
            for queue, locks in overdue.items():
                interval = min(locks.values()) / 6
                # The next tick tries again, and the worker reports a lost lock when it continues.
                with suppress(Exception):
                    queue.client.request_once("POST", f"{queue.path}/acknowledge", {"renew": list(locks)}, interval)
                    next_renewal[queue] = now + interval
            time.sleep(TICK_SECONDS)


def _detach() -> None:
    """Leaves the application's objects, signals, files and connections to the parent."""
    gc.freeze()
    for number in signal.valid_signals():
        if number in (signal.SIGINT, signal.SIGTERM) or callable(signal.getsignal(number)):
            signal.signal(number, signal.SIG_IGN)
    # Python's objects still have these numbers, so they must not become free for new connections.
    null = os.open(os.devnull, os.O_RDWR)
    for descriptor in map(int, os.listdir("/dev/fd")):
        with suppress(OSError):
            if not stat.S_ISCHR(os.fstat(descriptor).st_mode):
                os.dup2(null, descriptor)
