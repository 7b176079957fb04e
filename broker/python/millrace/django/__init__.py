"""A backend for Django's Tasks framework, `millrace.django.backend.MillraceBackend`, and the command `millrace_worker`."""

from millrace.django.decorators import limits

__all__ = ["limits"]
