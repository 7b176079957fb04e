"""A read-only page for stored tasks in Django's admin site."""

from __future__ import annotations

import json

from django.contrib import admin
from django.http import HttpRequest
from django.utils.html import format_html

from millrace.django.results.models import StoredTask


@admin.register(StoredTask)
class StoredTaskAdmin(admin.ModelAdmin):  # type: ignore[type-arg]  # It is generic only in the stubs.
    list_display = ("task", "state", "queue", "attempts", "enqueued_at", "finished_at")
    list_filter = ("status", "queue", "enqueued_at")
    search_fields = ("task", "id")
    ordering = ("-enqueued_at",)
    show_full_result_count = False
    fields = ("id", *list_display[:-1], "started_at", "finished_at", "arguments", "return_value", "errors")

    def has_add_permission(self, request: HttpRequest) -> bool:
        return False

    def has_change_permission(self, request: HttpRequest, obj: StoredTask | None = None) -> bool:
        return False

    def has_delete_permission(self, request: HttpRequest, obj: StoredTask | None = None) -> bool:
        # Deleting an unfinished task would lose it if it is unsent, and would not cancel it otherwise.
        return (obj is None or obj.finished_at is not None) and super().has_delete_permission(request, obj)

    @admin.display(description="status", ordering="status")
    def state(self, row: StoredTask) -> str:
        return "Not sent yet" if row.send_at else row.status.capitalize()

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
