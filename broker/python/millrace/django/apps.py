"""The application that provides the worker command and the checks."""

from django.apps import AppConfig
from django.core import checks


class MillraceConfig(AppConfig):
    name = "millrace.django"
    label = "millrace"

    def ready(self) -> None:
        from millrace.django.checks import check_backends

        checks.register(check_backends)
