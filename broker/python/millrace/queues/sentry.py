"""Gives each attempt its own scope in Sentry, and reports a final failure once. It acts only if the application uses the SDK."""

from __future__ import annotations

import sys
from collections.abc import Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, nullcontext
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Any

FLUSH_SECONDS = 2
# They log a final failure too, and the SDK can turn each of these messages into an event.
_LOGGERS = frozenset({"millrace", "django.tasks", "django_tasks"})
_NO_SCOPE = nullcontext()


@dataclass
class _Report:
    sdk: Any
    name: str
    details: dict[str, object]
    failure: BaseException | str | None = None

    def process(self, event: dict[str, Any], hint: Mapping[str, Any]) -> dict[str, Any] | None:
        # Version 3 would replace a name in the scope with that of the task's last query.
        if event.get("type") is None:
            event["transaction"] = self.name
        if self.failure is None:
            return event
        if "log_record" in hint and hint["log_record"].name in _LOGGERS:
            return None

        if "exception" in event and "exc_info" in hint and hint["exc_info"][1] is self.failure:
            raised = event["exception"]["values"][-1]
            raised["mechanism"] = {**(raised.get("mechanism") or {}), "type": "millrace", "handled": False}
        return event


_report: ContextVar[_Report | None] = ContextVar("report", default=None)


def scope(name: str, **details: object) -> AbstractContextManager[None]:
    """The events in it have the name and the details of a job. It continues a scope of the same job."""
    sdk: Any = sys.modules.get("sentry_sdk")
    # Version 1 has no such scopes.
    if not hasattr(sdk, "isolation_scope") or not sdk.is_initialized():
        return _NO_SCOPE
    outer = _report.get()
    return _NO_SCOPE if outer and outer.details == details else _isolated(_Report(sdk, name, details))


def capture(failure: BaseException | str) -> None:
    """Reports the first failure in a scope. Call it before the failure is logged."""
    report = _report.get()
    if report is None or report.failure is not None:
        return

    report.failure = failure
    if isinstance(failure, str):
        report.sdk.capture_message(f"{report.name}: {failure}", level="error")
    else:
        report.sdk.capture_exception(failure)


@contextmanager
def _isolated(report: _Report) -> Iterator[None]:
    with report.sdk.isolation_scope() as isolated:
        isolated.clear_breadcrumbs()
        isolated.set_new_propagation_context()
        isolated.set_tag("task", report.name)
        isolated.set_context("job", report.details)
        isolated.add_event_processor(report.process)

        token = _report.set(report)
        try:
            yield
        finally:
            _report.reset(token)
            # The process is killed after a time limit, and the next job can crash it.
            if report.failure is not None:
                report.sdk.flush(FLUSH_SECONDS)
