"""Gives each attempt its own scope and span in Sentry, and reports a final failure once. It acts only if the application uses the SDK."""

from __future__ import annotations

import sys
from collections.abc import Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, nullcontext
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Any

FLUSH_SECONDS = 2
# The field of a task's record with the trace of its `enqueue`.
FIELD = "sentry"
# They log a final failure too, and the SDK can turn each of these messages into an event.
_LOGGERS = frozenset({"millrace", "django.tasks", "django_tasks"})
_NO_SCOPE = nullcontext()


@dataclass
class _Report:
    sdk: Any
    name: str
    details: dict[str, object]
    trace: dict[str, str]
    failure: BaseException | str | None = None
    is_interrupted: bool = False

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


def current_trace(name: str) -> dict[str, str] | None:
    """The headers with which the task of this name continues the caller's trace."""
    sdk, report = _sdk(), _report.get()
    # A task that enqueues itself would have one endless trace.
    if sdk is None or (report and report.name == name):
        return None
    headers = {"sentry-trace": sdk.get_traceparent(), "baggage": sdk.get_baggage()}
    return {name: value for name, value in headers.items() if value}


def valid_trace(trace: object) -> dict[str, str]:
    """A record can have anything in the place of a trace."""
    headers = trace if isinstance(trace, dict) else {}
    return {name: headers[name] for name in ("sentry-trace", "baggage") if isinstance(headers.get(name), str)}


def scope(name: str, trace: object = None, **details: object) -> AbstractContextManager[None]:
    """The events in it have the name, the trace and the details of a job. It continues a scope of the same job."""
    sdk, outer = _sdk(), _report.get()
    if sdk is None or (outer and outer.details == details):
        return _NO_SCOPE
    return _isolated(_Report(sdk, name, details, valid_trace(trace)))


def span() -> AbstractContextManager[None]:
    """The span of an attempt, within its scope."""
    report = _report.get()
    return _NO_SCOPE if report is None else _span(report)


@contextmanager
def untraced() -> Iterator[None]:
    """For a worker's own queries. An SDK that streams spans would send each of them as a trace."""
    sdk = _sdk()
    if sdk is None or not _streams_spans(sdk):
        yield
        return

    # An unsampled parent would not do, because a `traces_sampler` can overrule it.
    dropped = getattr(sdk.traces, "NoOpStreamedSpan", None) or sdk.traces.NoOpSpan
    with sdk.new_scope() as current, dropped(scope=current):
        yield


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


def _sdk() -> Any:
    sdk: Any = sys.modules.get("sentry_sdk")
    # Version 1 has no such scopes.
    return sdk if hasattr(sdk, "isolation_scope") and sdk.is_initialized() else None


def _streams_spans(sdk: Any) -> bool:
    """Version 3 always does. Version 2 sends whole transactions, unless an option says otherwise."""
    if not hasattr(sdk, "start_transaction"):
        return True
    is_enabled = getattr(sdk.tracing_utils, "has_span_streaming_enabled", None)
    return bool(is_enabled and is_enabled(sdk.get_client().options))


@contextmanager
def _isolated(report: _Report) -> Iterator[None]:
    sdk = report.sdk
    with sdk.isolation_scope() as isolated:
        isolated.clear_breadcrumbs()
        isolated.set_tag("task", report.name)
        isolated.set_context("job", report.details)
        isolated.add_event_processor(report.process)

        # An event belongs to the job's trace, and not to a span of the code that reports it.
        current = sdk.get_current_scope()
        current.span = None
        if getattr(current, "streamed_span", None) is not None:
            current.streamed_span = None
        isolated.set_new_propagation_context()
        (sdk.traces if _streams_spans(sdk) else sdk).continue_trace(report.trace)

        token = _report.set(report)
        try:
            yield
        finally:
            _report.reset(token)
            # The process is killed after a time limit, and the next job can crash it.
            if report.failure is not None or report.is_interrupted:
                sdk.flush(FLUSH_SECONDS)


@contextmanager
def _span(report: _Report) -> Iterator[None]:
    sdk, details = report.sdk, report.details
    known = {"messaging.system": "millrace", "messaging.destination.name": details.get("topic"), "messaging.message.id": details.get("id")}
    attributes = {name: value for name, value in known.items() if value is not None}

    if _streams_spans(sdk):
        kind = {"sentry.op": "queue.process", "sentry.segment.name.source": "task"}
        started = sdk.traces.start_span(name=report.name, attributes={**attributes, **kind}, parent_span=None)
    else:
        started = sdk.start_transaction(sdk.continue_trace(report.trace, op="queue.process", name=report.name, source="task"))
        started.set_status("ok")
        for name, value in attributes.items():
            started.set_data(name, value)

    with started:
        try:
            yield
        except BaseException as error:
            report.is_interrupted = not isinstance(error, Exception)
            raise
