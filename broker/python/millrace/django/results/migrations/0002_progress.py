"""Adds what tells the states of unfinished tasks apart. The columns can be null, so that earlier versions can insert rows."""

from django.db import migrations, models


class Migration(migrations.Migration):
    dependencies = (("millrace_results", "0001_initial"),)

    operations = (
        migrations.AddField("storedtask", "due_at", models.DateTimeField(null=True)),
        migrations.AddField("storedtask", "seen_at", models.DateTimeField(null=True)),
        migrations.AddField("storedtask", "topic", models.CharField(max_length=255, null=True)),
        migrations.AddField("storedtask", "retries", models.IntegerField(null=True)),
    )
