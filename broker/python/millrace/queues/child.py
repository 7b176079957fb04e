"""The program of a worker's child process: it reads attempts from its connections, and answers each with a failure or None."""

from __future__ import annotations

import os
import pkgutil
import select
import signal
import sys
import threading
import time
import traceback
from collections.abc import Callable
from contextlib import suppress
from multiprocessing.connection import Connection

from millrace.queues.attempts import TICK_SECONDS, TimeLimitExceeded, lock_check
from millrace.queues.queue import Job
from millrace.queues.signals import stopping_on_signals
from millrace.queues.worker import call_handler

# The parent's process id, and a file descriptor for each thread.
VARIABLE = "_MILLRACE_WORKER_PARENT"
# A running job sends this to the parent, which answers with a bool.
IS_LOCK_LOST = "is the lock lost?"
PR_SET_PDEATHSIG = 1


def is_starting() -> bool:
    """Whether a worker has started this process, and waits for it to call `serve`."""
    return VARIABLE in os.environ


def serve(handler: Callable[[Job], object] | str) -> None:
    """Runs jobs until the parent closes the connections."""
    function = pkgutil.resolve_name(handler) if isinstance(handler, str) else handler
    if not callable(function):
        raise TypeError(f"the handler {handler} is not a function")
    parent, *descriptors = map(int, os.environ.pop(VARIABLE).split())
    _die_with(parent)
    threads = [threading.Thread(target=_answer, args=(descriptor, function)) for descriptor in descriptors[1:]]
    # systemd sends SIGTERM to all processes of a service. The parent decides when this one stops.
    with stopping_on_signals(lambda: None):
        for thread in threads:
            thread.start()
        _answer(descriptors[0], function)
        for thread in threads:
            thread.join()


def _answer(descriptor: int, handler: Callable[[Job], object]) -> None:
    def interrupt(*_: object) -> None:
        raise TimeLimitExceeded(f"the job has exceeded its time limit of {attempt.timeout:g} s")

    def interruptible(job: Job) -> object:
        signal.signal(signal.SIGUSR1, interrupt)
        try:
            return handler(job)
        finally:
            signal.signal(signal.SIGUSR1, lambda *_: None)

    def ask_parent() -> bool:
        # A thread or a fork can inherit this function, and outlive its job.
        with asking:
            if not is_running or connection.closed:
                return False
            connection.send(IS_LOCK_LOST)
            return bool(connection.recv())

    asking, is_running = threading.Lock(), False
    lock_check.set(ask_parent)
    connection = Connection(descriptor)
    os.set_inheritable(descriptor, False)
    os.register_at_fork(after_in_child=connection.close)
    poller = select.poll()
    poller.register(descriptor, select.POLLIN)
    try:
        connection.send(None)
        while True:
            # With gevent, waiting in `recv` would stop the other threads.
            poller.poll()
            attempt = connection.recv()
            is_running = True
            failure = call_handler(handler if attempt.timeout is None else interruptible, attempt)
            with asking:
                is_running = False
            # A later kill would lose the buffer.
            with suppress(AttributeError, OSError, ValueError):
                sys.stdout.flush()
            connection.send(failure)
    except (EOFError, ConnectionError):
        return
    except BaseException:  # noqa: BLE001 (the parent would wait forever for a thread that has ended)
        try:
            traceback.print_exc()
        finally:
            os._exit(1)


def _die_with(parent: int) -> None:
    """Without the parent, the lock expires, and another worker would run the job at the same time."""

    def watch() -> None:
        while os.getppid() == parent:
            time.sleep(TICK_SECONDS)
        os._exit(1)

    # Only Linux has it. Unlike a thread, it also works while a job blocks the interpreter.
    with suppress(ImportError, AttributeError, OSError):
        import ctypes

        if ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, ctypes.c_ulong(signal.SIGKILL)) == 0 and os.getppid() == parent:
            return
    threading.Thread(target=watch, daemon=True).start()
