"""The table of tasks and their results."""

from __future__ import annotations

from datetime import datetime
from uuid import UUID

from django.db import models, router

STATUSES = [("READY", "Ready"), ("RUNNING", "Running"), ("FAILED", "Failed"), ("SUCCESSFUL", "Successful")]


class StoredTask(models.Model):
    """One call of `enqueue`. JSON is stored as text, because the databases' JSON types refuse or change some values."""

    id: models.UUIDField[UUID | str, UUID] = models.UUIDField(primary_key=True)
    task: models.CharField[str, str] = models.CharField(max_length=255)
    backend: models.CharField[str, str] = models.CharField(max_length=100)
    queue: models.CharField[str, str] = models.CharField(max_length=255)
    status: models.CharField[str, str] = models.CharField(max_length=10, choices=STATUSES, default="READY")
    record_json: models.TextField[str, str] = models.TextField()
    return_value_json: models.TextField[str, str] = models.TextField(default="null")
    errors_json: models.TextField[str, str] = models.TextField(default="[]")
    worker_ids_json: models.TextField[str, str] = models.TextField(default="[]")
    # The partition and offset of the record that was started last.
    position: models.CharField[str, str] = models.CharField(max_length=40, default="")
    enqueued_at: models.DateTimeField[datetime, datetime] = models.DateTimeField(db_index=True)
    # When a process may try to send the record, or null once the brokers have it.
    send_at: models.DateTimeField[datetime | None, datetime | None] = models.DateTimeField(null=True, db_index=True)
    started_at: models.DateTimeField[datetime | None, datetime | None] = models.DateTimeField(null=True)
    last_attempted_at: models.DateTimeField[datetime | None, datetime | None] = models.DateTimeField(null=True)
    finished_at: models.DateTimeField[datetime | None, datetime | None] = models.DateTimeField(null=True, db_index=True)
    # Rows of earlier versions lack the following columns. This is `run_after`, or the time of `enqueue` or of a retry on request.
    due_at: models.DateTimeField[datetime | None, datetime | None] = models.DateTimeField(null=True)
    # When the record was last sent, or a worker has last confirmed that it runs the task.
    seen_at: models.DateTimeField[datetime | None, datetime | None] = models.DateTimeField(null=True)
    topic: models.CharField[str | None, str | None] = models.CharField(max_length=255, null=True)
    # How often a user has retried the task. Its record has the same number, which tells the current job from earlier ones.
    retries: models.IntegerField[int | None, int | None] = models.IntegerField(null=True)
    # The dead letters of the jobs with lower such numbers are resolved. Null if none was read or resolved.
    dead_letters_from: models.IntegerField[int | None, int | None] = models.IntegerField(null=True)
    # How often one was read. A change tells a sweeper that it may have missed one.
    dead_letters_read: models.IntegerField[int | None, int | None] = models.IntegerField(null=True)

    class Meta:
        verbose_name = "task"

    def __str__(self) -> str:
        return f"{self.task} {self.id}"


def rows() -> models.QuerySet[StoredTask]:
    """All rows in the primary database. A replica may not have a new row yet."""
    return StoredTask._default_manager.using(router.db_for_write(StoredTask))
