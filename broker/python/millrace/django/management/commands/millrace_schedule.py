"""`manage.py millrace_schedule`."""

import time
from typing import Any

from django.core.management.base import BaseCommand, CommandError

from millrace.django.backend import MillraceBackend
from millrace.django.framework import task_backends
from millrace.django.missed_runs import RACE_SECONDS
from millrace.django.schedules import synchronize
from millrace.queues import ApiError


class Command(BaseCommand):
    help = "Stores the periodic tasks of SCHEDULES in the brokers, and removes former ones at once."

    def handle(self, *_: Any, **options: Any) -> None:
        backends = [backend for backend in task_backends.all() if isinstance(backend, MillraceBackend)]
        if not backends:
            raise CommandError("TASKS has no backend with BACKEND millrace.django.backend.MillraceBackend")
        for backend in backends:
            backend.load_tasks()
            try:
                changes = synchronize(backend, sorted(backend.queues))
                if changes:
                    # A worker that has just read a schedule may write it back with a new header.
                    time.sleep(RACE_SECONDS)
                    synchronize(backend, sorted(backend.queues))
            except (ApiError, ValueError) as error:
                raise CommandError(f"cannot store SCHEDULES: {error}") from error
            self.stdout.write("\n".join(changes) or f"the schedules of backend {backend.alias} are up to date")
