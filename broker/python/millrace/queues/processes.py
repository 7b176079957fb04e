"""Runs jobs in child processes. The parent receives, renews and acknowledges, so nothing that a job does can prevent that."""

from __future__ import annotations

import math
import os
import select
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from multiprocessing import Pipe
from pathlib import Path
from typing import Any, NamedTuple

from millrace.queues.attempts import TICK_SECONDS, Attempt, Failure, Limits, Supervisor, is_lock_lost, logger
from millrace.queues.child import IS_LOCK_LOST, VARIABLE, is_starting
from millrace.queues.lifeline import lifeline
from millrace.queues.queue import Job, Queue
from millrace.queues.worker import BaseWorker

START_SECONDS_MAX = 300
# The time for `finally` blocks after a time limit, and for `atexit` functions at the end.
GRACE_SECONDS = 5
# The crash may have been for lack of memory, so its jobs do not all get a process at once.
REPEATS_MAX = 4


class FirstStartError(ChildProcessError):
    """No child process could start, so the worker has taken no job. No signal has asked it to stop."""


class ProcessWorker(BaseWorker):
    """Runs the jobs of each queue in `processes` child processes with `threads` threads each.

    `handler` names a function as `module:function`, which each child imports. It can also be the command line of a program that
    calls `millrace.queues.child.serve`. `run` raises `ChildProcessError` if a child cannot start.

    A child is replaced after `max_jobs_per_child` attempts, or if it has more than `max_memory_per_child` MiB after one.
    """

    def __init__(
        self,
        queues: Sequence[Queue],
        handler: str | list[str],
        *,
        processes: int = 1,
        threads: int = 1,
        limits: Callable[[Job], Limits] | Supervisor | None = None,
        max_jobs_per_child: int | None = None,
        max_memory_per_child: int | None = None,
    ) -> None:
        if not queues or processes < 1 or threads < 1:
            raise ValueError("a worker needs at least one queue, one process and one thread")
        if any(limit is not None and limit < 1 for limit in (max_jobs_per_child, max_memory_per_child)):
            raise ValueError("the limits of a child must be at least 1")
        if max_memory_per_child and sys.platform != "linux":
            raise ValueError("a limit for the memory of a child needs Linux")
        if not isinstance(handler, (str, list)):
            raise TypeError(f"the handler must be a name such as 'pictures:resize', not {handler!r}")
        if isinstance(handler, str):
            program = "import sys; sys.path[:] = sys.argv[2:]; from millrace.queues.child import serve; serve(sys.argv[1])"
            handler = [sys.executable, "-c", program, handler, *sys.path]
        self._pool = _Pool(handler, _Lifetime(max_jobs_per_child, max_memory_per_child))
        homes = [(queue, _Home(self._pool, threads)) for queue in queues for _ in range(processes)]
        super().__init__([(queue, _ProcessSlot(home, thread)) for queue, home in homes for thread in range(threads)], limits)

    def run(self) -> None:
        if is_starting():
            raise RuntimeError("importing the handler starts another worker; put that below `if __name__ == '__main__':`")
        try:
            super().run()
        except ChildProcessError as error:
            if self._pool.has_started or self._is_signalled:
                raise
            raise FirstStartError(str(error)) from None
        finally:
            self._pool.close()

    def stop(self) -> None:
        super().stop()
        self._pool.is_stopping = True


class _Cancelled(Exception):
    """The worker stops, and no job waits for the child that was starting."""


class _Died(Exception):
    """A child process has ended. The message says how."""


class _Lifetime(NamedTuple):
    jobs_max: int | None
    memory_mib_max: int | None


class _Child:
    """One process, with a connection for each of its threads."""

    def __init__(self, command: list[str], threads: int, lifetime: _Lifetime) -> None:
        self._lifetime = lifetime
        self._counting = threading.Lock()
        self._started = self._running = 0
        self._is_retired = False

        pipes = [Pipe() for _ in range(threads)]
        # gevent creates sockets that do not block.
        for pipe in pipes:
            for end in pipe:
                os.set_blocking(end.fileno(), True)
        self.connections = [ours for ours, _ in pipes]
        descriptors = [theirs.fileno() for _, theirs in pipes]
        variables = {**os.environ, VARIABLE: " ".join(map(str, [os.getpid(), *descriptors]))}
        # In a session of its own, it gets no Ctrl-C, and can be killed together with the programs that its job has started.
        self.process = subprocess.Popen(command, env=variables, pass_fds=descriptors, start_new_session=True)
        for _, theirs in pipes:
            theirs.close()
        self.lifeline = ExitStack()
        self.lifeline.enter_context(lifeline(self.process.pid))

    def wait_until_ready(self, is_cancelled: Callable[[], bool]) -> None:
        waiting, deadline = list(range(len(self.connections))), time.monotonic() + START_SECONDS_MAX
        while waiting:
            try:
                self.receive(waiting[-1], TICK_SECONDS)
                waiting.pop()
            except (_Died, TimeoutError) as error:
                if is_cancelled():
                    self.kill()
                    raise _Cancelled from None
                if isinstance(error, _Died) or time.monotonic() > deadline:
                    raise ChildProcessError(f"a child process {error} during its start") from None

    def is_alive(self) -> bool:
        return self.process.poll() is None

    def takes_jobs(self) -> bool:
        return not self._is_retired and self.is_alive()

    def admit(self) -> bool:
        """Counts a job unless the child takes no more. `run` must follow."""
        with self._counting:
            if self._is_retired:
                return False
            self._started += 1
            self._running += 1
            self._is_retired = self._started == self._lifetime.jobs_max
            return True

    def run(self, thread: int, attempt: Attempt) -> Failure | None:
        try:
            return self._run(thread, attempt)
        finally:
            with self._counting:
                self._running -= 1
                self._is_retired = self._is_retired or self._is_too_large()
                is_done = self._is_retired and not self._running
            if is_done:
                _end([self])

    def _is_too_large(self) -> bool:
        if self._lifetime.memory_mib_max is None:
            return False
        try:
            resident_pages = int(Path(f"/proc/{self.process.pid}/statm").read_bytes().split()[1])
        except OSError:
            return False

        mib = resident_pages * os.sysconf("SC_PAGE_SIZE") / 2**20
        if is_too_large := mib > self._lifetime.memory_mib_max:
            logger.info("replacing child process %d, which has %.0f MiB", self.process.pid, mib)
        return is_too_large

    def _run(self, thread: int, attempt: Attempt) -> Failure | None:
        try:
            self.connections[thread].send(attempt)
        except OSError:
            raise _Died(self.kill()) from None
        with suppress(TimeoutError):
            return self.receive(thread, attempt.timeout or math.inf)
        self.process.send_signal(signal.SIGUSR1)
        try:
            return self.receive(thread, GRACE_SECONDS)
        except (TimeoutError, _Died):
            return attempt.fail(f"the job has exceeded its time limit of {attempt.timeout:g} s, and its process was killed")
        finally:
            # Also after an answer: the job's threads and programs may still run, and the exception can strike anywhere.
            self.kill()

    def receive(self, thread: int, seconds: float) -> Failure | None:
        deadline = time.monotonic() + seconds
        while (message := self._next_message(thread, deadline)) == IS_LOCK_LOST:
            with suppress(OSError):
                self.connections[thread].send(is_lock_lost())
            if time.monotonic() >= deadline:
                raise TimeoutError("does not answer")
        failure: Failure | None = message
        return failure

    def _next_message(self, thread: int, deadline: float) -> Any:
        connection, poller = self.connections[thread], select.poll()
        poller.register(connection, select.POLLIN)
        while not poller.poll(1000 * max(0, min(TICK_SECONDS, deadline - time.monotonic()))):
            # A process that the job has started can keep the connection open.
            if not self.is_alive():
                raise _Died(self.kill())
            if time.monotonic() >= deadline:
                raise TimeoutError("does not answer")
        try:
            return connection.recv()
        except (EOFError, OSError):
            self.wait(GRACE_SECONDS)
            raise _Died(self.kill()) from None

    def wait(self, seconds: float) -> None:
        with suppress(subprocess.TimeoutExpired):
            self.process.wait(seconds)

    def kill(self) -> str:
        """Ends the process group, and says how the process has ended."""
        with suppress(ProcessLookupError, PermissionError):
            os.killpg(self.process.pid, signal.SIGKILL)
        status = self.process.wait()
        return f"has exited with status {status}" if status >= 0 else f"has died of signal {-status} ({signal.strsignal(-status)})"


def _end(children: Sequence[_Child]) -> None:
    """Lets idle children exit, so that they run their `atexit` functions."""
    for child in children:
        for connection in child.connections:
            connection.close()

    deadline = time.monotonic() + GRACE_SECONDS
    for child in children:
        child.wait(deadline - time.monotonic())
        if child.is_alive():
            logger.warning("killing child process %d, which has not exited within %d s", child.process.pid, GRACE_SECONDS)
            child.kill()


class _Pool:
    """Starts and ends all children of a worker, and lends spare ones to jobs that must not share a process."""

    def __init__(self, command: list[str], lifetime: _Lifetime) -> None:
        self._command = command
        self._lifetime = lifetime
        # Linux kills a child when the thread that has started it ends, so one thread starts all of them.
        self._starter = ThreadPoolExecutor(1, "millrace-starter")
        self._children: list[_Child] = []
        self._spares: list[_Child] = []
        self.repeats = threading.Semaphore(REPEATS_MAX)
        self.has_started = self.is_stopping = False

    def start(self, threads: int, *, has_job: bool = True) -> _Child:
        def is_cancelled() -> bool:
            return self.is_stopping and not has_job

        def spawn() -> _Child:
            for dead in [child for child in self._children if not child.is_alive()]:
                dead.lifeline.close()
                self._children.remove(dead)
            self._children.append(_Child(self._command, threads, self._lifetime))
            return self._children[-1]

        if is_cancelled():
            raise _Cancelled
        child = self._starter.submit(spawn).result()
        child.wait_until_ready(is_cancelled)
        self.has_started = True
        return child

    def run_alone(self, attempt: Attempt) -> Failure | None:
        try:
            while not (child := self._spares.pop()).takes_jobs():
                pass
        except IndexError:
            child = self.start(1)
        child.admit()
        failure = child.run(0, attempt)
        self._spares.append(child)
        return failure

    def close(self) -> None:
        _end(self._children)
        for child in self._children:
            child.lifeline.close()
        self._starter.shutdown()


class _Home:
    """The child that `threads` slots share. It is replaced when it has died or takes no more jobs."""

    def __init__(self, pool: _Pool, threads: int) -> None:
        self.pool, self.threads = pool, threads
        self._child: _Child | None = None
        self._starting = threading.Lock()

    def is_ready(self) -> bool:
        return self._child is not None and self._child.takes_jobs()

    def child(self, *, has_job: bool = True) -> _Child:
        with self._starting:
            if self._child is None or not self._child.takes_jobs():
                self._child = self.pool.start(self.threads, has_job=has_job)
            return self._child

    def run(self, thread: int, attempt: Attempt) -> Failure | None:
        while not (child := self.child()).admit():
            pass
        return child.run(thread, attempt)


class _ProcessSlot:
    def __init__(self, home: _Home, thread: int) -> None:
        self._home, self._thread = home, thread

    def reserve(self, *, wait: bool) -> bool:
        if wait:
            with suppress(_Cancelled):
                self._home.child(has_job=False)
        return self._home.is_ready()

    def run(self, attempt: Attempt) -> Failure | None:
        try:
            return self._home.run(0, attempt) if self._home.threads == 1 else self._run_among_threads(attempt)
        except _Died as death:
            return attempt.fail(f"the job's process {death}")

    def _run_among_threads(self, attempt: Attempt) -> Failure | None:
        pool = self._home.pool
        # A kill at the time limit would hit other jobs, and a job with one attempt cannot be repeated after another's crash.
        if attempt.timeout is not None or attempt.job.attempts_max == 1:
            return pool.run_alone(attempt)
        try:
            return self._home.run(self._thread, attempt)
        except _Died as death:
            # Any of its jobs can be the cause. The parent still has their locks, so finding out costs no attempt.
            logger.warning("%s starts again in a process of its own, because its shared process %s", attempt.job, death)
        with pool.repeats:
            return pool.run_alone(attempt)

    def release(self) -> None:
        """The child stays for the next job."""
