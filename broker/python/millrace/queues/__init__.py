"""Job queues over the brokers' HTTP API. It needs only Python's standard library."""

from millrace.queues.attempts import Limits, TimeLimitExceeded, is_lock_lost
from millrace.queues.client import ApiError, Client, Position, RefusedError, UnavailableError
from millrace.queues.processes import ProcessWorker
from millrace.queues.queue import Job, Queue
from millrace.queues.schedule import Schedule, ScheduledJob
from millrace.queues.worker import Reject, Worker

__all__ = [
    "ApiError",
    "Client",
    "Job",
    "Limits",
    "Position",
    "ProcessWorker",
    "Queue",
    "RefusedError",
    "Reject",
    "Schedule",
    "ScheduledJob",
    "TimeLimitExceeded",
    "UnavailableError",
    "Worker",
    "is_lock_lost",
]
