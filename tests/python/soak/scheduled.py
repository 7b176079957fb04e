"""Delayed and periodic jobs in an application's life."""

import base64
import random
import time
from datetime import UTC, datetime

from harness import clocks
from harness.jobs import queues
from http_api.support import Api

from .application import DEADLINE_S, Application
from .faults import broker_down
from .operations import OPERATIONS, operation

JOBS = 100_000
REQUEST_JOBS = 5000
DAY_S = 86_400


class Reminders:
    """A topic with scheduled jobs. The test's own clock decides whether one is early."""

    def __init__(self, app: Application, choices: random.Random) -> None:
        self.app, self.choices, self.topic = app, choices, f"reminders-{choices.getrandbits(32):x}"
        app.command(f"topics create {self.topic}")
        self.client = queues.Client([f"http://127.0.0.1:{port}" for port in app.api_ports], timeout=DEADLINE_S)
        first = self.store([{"id": "tick", "value": "tick", "everyMs": 1000}, {"id": "tomorrow", "value": "", "delayMs": DAY_S * 1000}])
        self.first_run = int(datetime.fromisoformat(first).timestamp())
        self.due: dict[str, float] = {}
        self.arrived: set[str] = set()
        self.offset = 0

    def store(self, records: list[dict[str, object]]) -> str:
        return str(self.client.request("POST", f"/topics/{self.topic}/scheduled", {"records": records})["records"][0]["deliverAt"])

    def add(self, count: int, spread_s: float) -> None:
        for _ in range(count // REQUEST_JOBS):
            due = {f"für-{len(self.due) + number}": time.time() + self.choices.uniform(0, spread_s) for number in range(REQUEST_JOBS)}
            self.store([{"id": name, "value": name, "deliverAt": datetime.fromtimestamp(at, UTC).isoformat()} for name, at in due.items()])
            self.due |= due

    def read(self) -> set[str]:
        status, records = Api(self.app.api_ports).call(f"/topics/{self.topic}/partitions/0/records?format=json&offset={self.offset}", method="GET")
        now = time.time()
        for record in records if status == 200 else []:
            job_id = base64.b64decode(record["headers"][0]["value"]).decode()
            name, _, planned = job_id.partition("@")
            due = datetime.fromisoformat(planned).timestamp() if planned else self.due[name]
            assert (record["value"], due <= now) == (name, True), f"{job_id} is due in {due - now} s"
            self.arrived.add(job_id)
            self.offset = record["offset"] + 1
        return self.arrived

    def wait_for_all(self) -> None:
        seconds = range(self.first_run, int(time.time()) + 1)
        expected = {*self.due, *(f"tick@{datetime.fromtimestamp(second, UTC):%FT%TZ}" for second in seconds)}
        self.app.wait(lambda: f"these jobs arrive: {sorted(expected - self.arrived)[:10]}", lambda: expected <= self.read())


@operation
def send_scheduled_jobs(app: Application, choices: random.Random) -> None:
    """Jobs become due while each broker is killed, while the clock of each is ahead, and during a restore."""
    reminders = Reminders(app, choices)
    for node in choices.sample(range(3), 3):
        reminders.add(JOBS // 5, 15)
        with broker_down(app, node):
            clocks.make_adjustable(app.cluster.brokers[node])
    for broker in app.cluster.brokers:
        clocks.set_ahead(broker, choices.choice([8, 2 * DAY_S]))
        reminders.add(JOBS // 20, 5)
        reminders.wait_for_all()
        clocks.set_ahead(broker, 0)
        broker.environment = {}
    reminders.add(JOBS // 4, 40)
    OPERATIONS["restore_the_cluster"](app, choices)
    reminders.offset, reminders.arrived = 0, set()
    reminders.wait_for_all()
    assert len(reminders.due) == JOBS
    for job_id in ["tick", "tomorrow"]:
        app.command(f"scheduled cancel {reminders.topic} {job_id}")
