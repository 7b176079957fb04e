from django.conf import settings
from django.tasks import TaskContext, task

from .events import note

if settings.RELEASE == 2:
    from .moved import charge, notify  # noqa: F401 (the view uses it)
else:

    @task
    def notify(title: str) -> None:
        note("notified", title)


@task(takes_context=True)
def tick(context: TaskContext, release: int) -> None:
    note(f"tick {release}", context.task_result.id)
