"""Creates the table of tasks."""

from django.db import migrations, models


class Migration(migrations.Migration):
    initial = True

    operations = (
        migrations.CreateModel(
            name="StoredTask",
            fields=[
                ("id", models.UUIDField(primary_key=True, serialize=False)),
                ("task", models.CharField(max_length=255)),
                ("backend", models.CharField(max_length=100)),
                ("queue", models.CharField(max_length=255)),
                (
                    "status",
                    models.CharField(
                        choices=[("READY", "Ready"), ("RUNNING", "Running"), ("FAILED", "Failed"), ("SUCCESSFUL", "Successful")],
                        default="READY",
                        max_length=10,
                    ),
                ),
                ("record_json", models.TextField()),
                ("return_value_json", models.TextField(default="null")),
                ("errors_json", models.TextField(default="[]")),
                ("worker_ids_json", models.TextField(default="[]")),
                ("position", models.CharField(default="", max_length=40)),
                ("enqueued_at", models.DateTimeField(db_index=True)),
                ("send_at", models.DateTimeField(db_index=True, null=True)),
                ("started_at", models.DateTimeField(null=True)),
                ("last_attempted_at", models.DateTimeField(null=True)),
                ("finished_at", models.DateTimeField(db_index=True, null=True)),
            ],
            options={
                "verbose_name": "task",
            },
        ),
    )
