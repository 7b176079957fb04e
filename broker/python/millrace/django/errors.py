"""The errors of tasks that have failed without an exception of their own."""

import traceback

from millrace.django.framework import TaskError


class CancelledError(Exception):
    """The task was cancelled while it waited."""


class DeadLetterError(Exception):
    """The task was given up, as after a crash."""


class JobLostError(Exception):
    """The brokers no longer have the task's job, and no worker has stored its result."""


# Rows use the first paths of these classes, so that earlier versions can read them.
STORED_PATHS: dict[type[Exception], str] = {
    CancelledError: "millrace.django.results.store.CancelledError",
    DeadLetterError: "millrace.django.results.sweeper.DeadLetterError",
}


def task_error(error: BaseException) -> TaskError:
    path = f"{type(error).__module__}.{type(error).__qualname__}"
    return TaskError(exception_class_path=path, traceback="".join(traceback.format_exception(error)))
