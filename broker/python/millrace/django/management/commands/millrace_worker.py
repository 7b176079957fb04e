"""`manage.py millrace_worker`."""

from __future__ import annotations

import logging
import os
import sys
import threading
from contextlib import ExitStack
from typing import Any

from django.core.management.base import BaseCommand, CommandError, CommandParser
from django.db import connections

from millrace.django import tracing
from millrace.django.backend import MillraceBackend
from millrace.django.framework import task_backends
from millrace.django.runner import Runner, logger
from millrace.django.schedules import keep_synchronized
from millrace.django.supervisor import TaskSupervisor
from millrace.queues import ProcessWorker, RefusedError, Worker, child
from millrace.queues.processes import FirstStartError

SCHEDULES_PAUSE_SECONDS = 10


class Command(BaseCommand):
    help = "Runs tasks from Millrace's queues. After SIGTERM or Ctrl-C, it finishes the running tasks and exits."

    def add_arguments(self, parser: CommandParser) -> None:
        parser.add_argument("--backend", default="default", help="the name of a backend in TASKS (default: default)")
        parser.add_argument("--queue", action="append", help="a queue to work on; can be repeated (default: all in QUEUES)")
        parser.add_argument("--processes", type=int, help="child processes for each queue; 0 runs tasks in this one (default: 1)")
        parser.add_argument("--threads", type=int, default=1, help="tasks at the same time in each of them (default: 1)")
        parser.add_argument("--max-tasks-per-child", type=int, metavar="N", help="replace a child after this many attempts")
        parser.add_argument("--max-memory-per-child", type=int, metavar="MIB", help="replace a child that has more MiB after a task")

    def check(self, *arguments: Any, **options: Any) -> None:
        with tracing.untraced():
            super().check(*arguments, **options)

    def handle(self, *_: Any, **options: Any) -> None:
        alias, threads = options["backend"], options["threads"]
        backend = task_backends[alias] if alias in task_backends.settings else None
        if not isinstance(backend, MillraceBackend):
            raise CommandError(f"TASKS has no backend {alias!r} with BACKEND millrace.django.backend.MillraceBackend")
        names = sorted(set(options["queue"] or backend.queues))
        if not names:
            raise CommandError("QUEUES is empty, so name the queues with --queue")
        if backend.queues and (unknown := [name for name in names if name not in backend.queues]):
            raise CommandError(f"the queue {unknown[0]!r} is not in QUEUES, which has {', '.join(sorted(backend.queues))}")
        if threads < 1:
            raise CommandError(f"--threads must be at least 1, not {threads}")

        backend.load_tasks()
        processes = self._processes(options.get("processes"), backend)
        lifetime = {"max_jobs_per_child": options.get("max_tasks_per_child"), "max_memory_per_child": options.get("max_memory_per_child")}
        recycles = any(limit is not None for limit in lifetime.values())
        if recycles and not processes:
            raise CommandError("--max-tasks-per-child and --max-memory-per-child need a worker with child processes")
        # The checks and imports may have opened some, and this thread does not use them again.
        connections.close_all()
        if not logger.hasHandlers():
            handler = logging.StreamHandler()
            handler.setFormatter(logging.Formatter("%(asctime)s %(levelname)s %(message)s"))
            logger.addHandler(handler)
        if logger.level == logging.NOTSET:
            logger.setLevel([logging.WARNING, logging.INFO, logging.DEBUG][min(options["verbosity"], 2)])

        runner = Runner(backend, names)
        if child.is_starting():
            child.serve(runner)
            return
        queues = [backend.queue(name) for name in names]
        logger.info("working on %s", ", ".join(queue.name for queue in queues))
        supervisor = TaskSupervisor(backend, names)
        try:
            with ExitStack() as stack:
                stopping = threading.Event()
                stack.callback(stopping.set)
                for name in names if backend.settings.SCHEDULES is not None else []:
                    arguments = (backend, name, SCHEDULES_PAUSE_SECONDS, stopping)
                    threading.Thread(target=keep_synchronized, args=arguments, name="millrace-schedules", daemon=True).start()
                if backend.settings.RESULTS:
                    from millrace.django.results.sweeper import Sweeper

                    stack.enter_context(Sweeper(backend, names).running(supervisor.running_ids))
                if processes:
                    # As with `runserver`, the same command line gives a child the same settings, however the project sets them.
                    command = [sys.executable, *sys.orig_argv[1:]]
                    try:
                        worker = ProcessWorker(queues, command, processes=processes, threads=threads, limits=supervisor, **lifetime)
                    except ValueError as error:
                        raise CommandError(str(error)) from error
                    try:
                        worker.run()
                        return
                    except FirstStartError as error:
                        # Some projects cannot be loaded twice, for example because they open a port for metrics.
                        if options.get("processes") or recycles or _tasks_with_time_limits(backend):
                            raise
                        logger.warning("%s, so tasks run as with --processes 0, where a crash ends the worker", error)
                Worker(queues, runner, threads=threads, limits=supervisor).run()
        except ChildProcessError as error:
            raise CommandError(f"{error}; if the project cannot be loaded twice, use --processes 0") from error
        except RefusedError as error:
            message, attempts = str(error), backend.settings.ATTEMPTS
            if attempts is not None and "share.delivery.count.limit" in message:
                message += f"; ATTEMPTS sets it to {attempts}, and brokers allow 2 to 10 by default"
            raise CommandError(message) from error

    def _processes(self, wanted: int | None, backend: MillraceBackend) -> int:
        # A program that uses `call_command` may do anything before, so it must not be started again.
        can_spawn = os.name == "posix" and getattr(self, "_called_from_command_line", False)
        processes = int(can_spawn) if wanted is None else wanted
        if processes < 0:
            raise CommandError(f"--processes must be at least 0, not {processes}")
        if processes and not can_spawn:
            raise CommandError("child processes are not available with call_command or on Windows")
        if not processes and (limited := _tasks_with_time_limits(backend)):
            raise CommandError(f"{limited[0]} has a time limit, which needs a worker with child processes")
        return processes


def _tasks_with_time_limits(backend: MillraceBackend) -> list[str]:
    return [path for path, limits in backend.task_limits().items() if limits.timeout]
