"""The page for stored tasks in Django's admin site, which can also retry and cancel them."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Callable
from functools import partial
from typing import Any

from django.contrib import admin, messages
from django.db.models import Case, Q, QuerySet, Value, When
from django.http import HttpRequest
from django.utils import timezone
from django.utils.html import format_html

from millrace.django.backend import MillraceBackend
from millrace.django.framework import task_backends
from millrace.django.results import outbox, store
from millrace.django.results.models import StoredTask
from millrace.queues import UnavailableError


def _states() -> dict[str, Q]:
    """A row has the first state that matches."""
    return {
        "Successful": Q(status="SUCCESSFUL"),
        "Cancelled": Q(position__startswith=store.CANCELLED),
        "Failed": Q(status="FAILED"),
        "Not sent yet": Q(send_at__isnull=False),
        "No answer from its worker": store.is_silent(),
        "Running": Q(status="RUNNING"),
        "Retrying": Q(started_at__isnull=False),
        "Scheduled": Q(due_at__gt=timezone.now()),
        "Waiting": Q(status="READY"),
    }


class StateFilter(admin.SimpleListFilter):
    title = "status"
    parameter_name = "state"

    def lookups(self, request: HttpRequest, model_admin: object) -> list[tuple[str, str]]:
        return [(state, state) for state in reversed(_states())]

    def queryset(self, request: HttpRequest, queryset: QuerySet[Any]) -> QuerySet[Any]:
        return queryset.filter(shown_state=self.value()) if self.value() else queryset


@admin.register(StoredTask)
class StoredTaskAdmin(admin.ModelAdmin):  # type: ignore[type-arg]  # It is generic only in the stubs.
    list_display = ("task", "state", "queue", "attempts", "enqueued_at", "finished_at")
    list_filter = ("status", "queue", "enqueued_at")
    actions = ("retry", "cancel")
    search_fields = ("task", "id")
    ordering = ("-enqueued_at",)
    show_full_result_count = False
    fields = ("id", *list_display[:-1], "started_at", "finished_at", "arguments", "return_value", "errors")

    def get_list_display(self, request: HttpRequest) -> list[Any]:
        return [*self.list_display, "due_at"]

    def get_list_filter(self, request: HttpRequest) -> list[Any]:
        return [StateFilter if entry == "status" else entry for entry in self.list_filter]

    def get_queryset(self, request: HttpRequest) -> QuerySet[StoredTask]:
        cases = [When(condition, then=Value(state)) for state, condition in _states().items()]
        annotated: QuerySet[StoredTask] = super().get_queryset(request).annotate(shown_state=Case(*cases))
        return annotated

    def has_add_permission(self, request: HttpRequest) -> bool:
        return False

    def has_change_permission(self, request: HttpRequest, obj: StoredTask | None = None) -> bool:
        return False

    def has_delete_permission(self, request: HttpRequest, obj: StoredTask | None = None) -> bool:
        # Deleting an unfinished task would lose it if it is unsent, and would not cancel it otherwise. The job of a cancelled task
        # would run without its row, and so would a dead letter that is not resolved yet.
        is_needed = obj is not None and (
            obj.finished_at is None
            or obj.position.startswith(store.CANCELLED)
            or store.with_id(obj.pk).filter(store.has_outdated_letters()).exists()
        )
        return not is_needed and super().has_delete_permission(request, obj)

    def has_control_permission(self, request: HttpRequest) -> bool:
        """The permission to change tasks allows the actions. No user can edit a row."""
        return super().has_change_permission(request)

    @admin.action(description="Retry selected tasks", permissions=["control"])
    def retry(self, request: HttpRequest, queryset: QuerySet[StoredTask]) -> None:
        def retry_one(backend: MillraceBackend, result_id: str) -> bool:
            if row := store.retry(result_id):
                outbox.send_after_commit(backend, row)
            return row is not None

        self._apply(request, queryset, retry_one, "Retried", "Only failed and cancelled tasks can be retried.")

    @admin.action(description="Cancel selected tasks", permissions=["control"])
    def cancel(self, request: HttpRequest, queryset: QuerySet[StoredTask]) -> None:
        unavailable: set[str] = set()

        def unschedule(backend: MillraceBackend, result_id: str, queue: str) -> None:
            """The row keeps the task from running, so the request waits for absent brokers only once."""
            try:
                if backend.alias not in unavailable:
                    backend.unschedule(result_id, queue)
            except UnavailableError:
                unavailable.add(backend.alias)

        def cancel_one(backend: MillraceBackend, result_id: str) -> bool:
            return store.cancel(result_id, partial(unschedule, backend, result_id), store.is_idle())

        self._apply(request, queryset, cancel_one, "Cancelled", "Running and finished tasks cannot be cancelled.")

    def _apply(
        self, request: HttpRequest, queryset: QuerySet[StoredTask], change: Callable[[MillraceBackend, str], bool], done: str, rule: str
    ) -> None:
        changed = 0
        refusals: Counter[str] = Counter()
        for row in queryset.only("task", "backend"):
            backend = task_backends[row.backend] if row.backend in task_backends.settings else None
            if not isinstance(backend, MillraceBackend):
                refusals[f"TASKS has no Millrace backend {row.backend!r}."] += 1
            elif change(backend, str(row.pk)):
                self.log_change(request, row, f"{done}.")
                changed += 1
            else:
                refusals[rule] += 1

        if changed:
            self.message_user(request, f"{done} {changed} task(s).", messages.SUCCESS)
        for reason, count in refusals.items():
            self.message_user(request, f"Left {count} task(s) unchanged. {reason}", messages.WARNING)

    @admin.display(description="status", ordering="shown_state")
    def state(self, row: Any) -> str:
        return str(row.shown_state)

    def attempts(self, row: StoredTask) -> int:
        return len(json.loads(row.worker_ids_json))

    def arguments(self, row: StoredTask) -> str:
        record = json.loads(row.record_json)
        return _block(", ".join([*map(repr, record["args"]), *(f"{name}={value!r}" for name, value in record["kwargs"].items())]))

    def return_value(self, row: StoredTask) -> str:
        return _block(repr(json.loads(row.return_value_json))) if row.status == "SUCCESSFUL" else "-"

    def errors(self, row: StoredTask) -> str:
        return _block("\n".join(traceback for _, traceback in json.loads(row.errors_json)))


def _block(text: str) -> str:
    # Python's strings can have surrogates, which are not valid in UTF-8.
    valid = text.encode(errors="backslashreplace").decode()
    return format_html('<pre style="margin: 0; padding: 0; overflow-wrap: anywhere">{}</pre>', valid or "-")
