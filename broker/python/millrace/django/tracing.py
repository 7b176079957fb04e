"""Continues the trace of `enqueue` in each attempt. It acts only if the application has imported OpenTelemetry or Sentry."""

from __future__ import annotations

import sys
import threading
import traceback
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from importlib import import_module
from typing import Any

from millrace.django.framework import TaskResult
from millrace.queues import TimeLimitExceeded, sentry

FLUSH_SECONDS = 1
TEXT_BYTES_MAX = 20_000
_TRACE = "opentelemetry.trace"
_NO_SPAN = nullcontext()


def sending(result: TaskResult[..., Any], record: dict[str, Any]) -> AbstractContextManager[None]:
    """Adds the fields `trace` and `sentry` to the record. Unlike headers, they also pass through the table of results."""
    if headers := sentry.current_trace(result.task.module_path):
        record[sentry.FIELD] = headers
    return _sending(result, record) if _TRACE in sys.modules else _NO_SPAN


def processing(result: TaskResult[..., Any], record: dict[str, Any]) -> AbstractContextManager[None]:
    return _processing(result, record.get("trace")) if _TRACE in sys.modules else _NO_SPAN


@contextmanager
def untraced() -> Iterator[None]:
    """For a worker's own queries, each of which would be a trace."""
    with sentry.untraced(), _unsampled() if _TRACE in sys.modules else _NO_SPAN:
        yield


@contextmanager
def _unsampled() -> Iterator[None]:
    """OpenTelemetry's default sampler follows the parent."""
    trace = import_module(_TRACE)
    parent = trace.NonRecordingSpan(trace.SpanContext(trace_id=1, span_id=1, is_remote=False))
    with trace.use_span(parent, record_exception=False, set_status_on_exception=False):
        yield


@contextmanager
def _sending(result: TaskResult[..., Any], record: dict[str, Any]) -> Iterator[None]:
    with _span("send", "PRODUCER", result):
        carrier: dict[str, str] = {}
        import_module("opentelemetry.propagate").inject(carrier)
        if carrier:
            record["trace"] = carrier
        yield


@contextmanager
def _processing(result: TaskResult[..., Any], carrier: object) -> Iterator[None]:
    is_valid = isinstance(carrier, dict) and all(isinstance(value, str) for value in carrier.values())
    context = import_module("opentelemetry.context")
    token = context.attach(import_module("opentelemetry.propagate").extract(carrier if is_valid else {}))
    try:
        with _span("process", "CONSUMER", result):
            yield
    except TimeLimitExceeded:
        _flush_before_kill()
        raise
    finally:
        context.detach(token)


@contextmanager
def _span(operation: str, kind: str, result: TaskResult[..., Any]) -> Iterator[None]:
    trace = import_module(_TRACE)
    name = f"{operation} {result.task.module_path}"
    attributes = {
        "messaging.system": "millrace",
        "messaging.operation.type": operation,
        "messaging.destination.name": result.task.queue_name,
        "messaging.message.id": result.id,
    }

    # The SDK would not record a `TimeLimitExceeded`, and drops a whole batch of spans if a status is not valid UTF-8.
    span = trace.get_tracer("millrace").start_span(name, kind=trace.SpanKind[kind], attributes=attributes)
    with trace.use_span(span, end_on_exit=True, record_exception=False, set_status_on_exception=False):
        try:
            yield
        except BaseException as error:
            details = {
                "exception.type": type(error).__qualname__,
                "exception.message": _text(traceback.format_exception_only(error)),
                "exception.stacktrace": _text(traceback.format_exception(error)),
            }
            span.add_event("exception", details)
            span.set_status(trace.StatusCode.ERROR, type(error).__qualname__)
            raise


def _text(lines: list[str]) -> str:
    return "".join(lines).strip().encode(errors="backslashreplace")[:TEXT_BYTES_MAX].decode(errors="ignore")


def _flush_before_kill() -> None:
    """It uses a thread, because an exporter can wait for its collector beyond the timeout of `force_flush`."""
    if flush := getattr(import_module(_TRACE).get_tracer_provider(), "force_flush", None):
        thread = threading.Thread(target=flush, daemon=True)
        thread.start()
        thread.join(FLUSH_SECONDS)
