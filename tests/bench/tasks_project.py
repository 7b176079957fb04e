"""The Django project of tasks.py. It has the same task for Django's backends and for Celery, which only notes its time."""

import contextlib
import os
import struct
import sys
import time

import django
from celery import Celery
from django.conf import settings
from django.core.management import execute_from_command_line
from django.db import transaction
from django.tasks import task

OPTIONS = {"URL": os.environ["MILLRACE_URL"], "PREFIX": "tasks.", "RESULTS": "DATABASE" in os.environ}
MILLRACE = {"BACKEND": "millrace.django.backend.MillraceBackend", "OPTIONS": OPTIONS}
settings.configure(
    INSTALLED_APPS=["millrace.django", "millrace.django.results", "django_tasks_db"],
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": os.environ.get("DATABASE", ":memory:")}},
    TASKS={"default": {"BACKEND": "django_tasks_db.DatabaseBackend"} if os.environ["QUEUE"] == "django-tasks-db" else MILLRACE},
)
django.setup()
app = Celery("shop", broker=os.environ["REDIS_URL"])
TIMES = os.open(os.environ["TIMES"], os.O_WRONLY | os.O_APPEND)


@task
def with_django(number, address):
    os.write(TIMES, struct.pack("d", time.monotonic()))


@app.task(name="with_celery")
def with_celery(number, address):
    os.write(TIMES, struct.pack("d", time.monotonic()))


def enqueue(count):
    """Prints the seconds that it takes."""
    send = with_celery.delay if os.environ["QUEUE"] == "Celery" else with_django.enqueue
    started = time.monotonic()
    with transaction.atomic() if "DATABASE" in os.environ else contextlib.nullcontext():
        for number in range(int(count)):
            send(number, "a@example.com")
    print(time.monotonic() - started)


if __name__ == "__main__":
    if sys.argv[1] == "enqueue":
        enqueue(*sys.argv[2:])
    else:
        execute_from_command_line(sys.argv)
