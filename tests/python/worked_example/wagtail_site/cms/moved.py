"""Only the second release imports this module."""

from django.tasks import task

from millrace.django import limits

from .events import note


@task
def notify(title: str) -> None:
    note("notified", title)


@task
@limits(attempts=1)
def charge(title: str) -> None:
    note("charged", title)
