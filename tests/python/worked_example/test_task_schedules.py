"""`run_after` and the option SCHEDULES, with MariaDB."""

import json

import pytest

from harness.jobs import queues, unfinished
from harness.waiting import until

from .test_task_results import column, shop, table, wait_for_statuses  # noqa: F401 (fixtures)
from .test_tasks import Project, environment, new_brokers, project  # noqa: F401 (fixtures)

pytestmark = pytest.mark.xdist_group("tasks")
ECHO = {"task": "shop.tasks.echo", "args": ["Zürich"]}
DELAYED = """
from datetime import timedelta
from django.db import transaction
from django.utils import timezone
def later(name, seconds):
    return echo.using(run_after=timezone.now() + timedelta(seconds=seconds)).enqueue(name).id
cancel = echo.get_backend().cancel
"""


def waiting(site: Project, topic: str = "tasks.default") -> list[str]:
    return sorted(job.id for job in queues.Schedule(queues.Client(site.brokers.api_url), topic).jobs())


@pytest.mark.parametrize("environment", ["django-6", pytest.param("kafka-python-3", marks=pytest.mark.long)])
def test_a_delayed_task_is_no_lag_until_it_is_due_and_can_be_cancelled(project: Project) -> None:  # noqa: F811
    tomorrow, cancelled, soon = project.shell(f"""{DELAYED}
print(later("tomorrow", 86400))
unwanted = later("unwanted", 86400)
print(cancel(unwanted), cancel(unwanted))
print(later("soon", 1))
""")
    until("one task is due", lambda: unfinished(project.brokers, "tasks.default") == 1, 60)
    project.worker("--queue", "default")
    project.wait_until_finished()
    assert [(event["id"], event["attempt"]) for event in project.events()] == [(soon, 1)]
    assert (cancelled, waiting(project)) == ("True False", [tomorrow])


def test_delayed_tasks_and_periodic_runs_have_results(shop: Project) -> None:  # noqa: F811
    [tomorrow] = shop.shell(f"""{DELAYED}
with transaction.atomic():
    later("rolled back", 86400)
    transaction.set_rollback(True)
print(later("tomorrow", 86400))
assert cancel(later("unwanted", 86400)) and cancel(later("due, but not started", 0))
""")
    assert tomorrow in waiting(shop)
    shop.options["SCHEDULES"] = {"tick": {**ECHO, "every": 1}}
    worker = shop.worker("--queue", "default")
    shop.wait_for(2)
    # It would restore its schedule.
    worker.finish()
    shop.options["SCHEDULES"] = {}
    assert shop.run("millrace_schedule") == ["removed the schedule tick from tasks.default"]
    shop.worker("--queue", "default")
    # A broker that fails can send a run twice.
    client, headers = queues.Client(shop.brokers.api_url), {"millrace-job-id": "django:default:twice@2030-01-01T00:00:00Z"}
    for _ in range(2):
        client.send("tasks.default", json.dumps({**ECHO, "args": ["twice"]}), headers=headers)
    shop.wait_until_finished()
    events = shop.events()
    wait_for_statuses(shop, "READY", "FAILED", "FAILED", *["SUCCESSFUL"] * len({event["id"] for event in events}))
    assert [event["name"] for event in events if event["name"] != "Zürich"] == ["twice"]
    assert waiting(shop) == [tomorrow]
    # Another program uses the id of a sent job again.
    for number in (1, 2):
        queues.Schedule(client, "tasks.default").add(json.dumps(ECHO), job_id="reindex", delay=0)
        shop.wait_for(len(events) + number)


@pytest.mark.long
def test_a_task_that_is_cancelled_during_an_outage_never_runs(shop: Project) -> None:  # noqa: F811
    [unwanted] = shop.shell(f"{DELAYED}\nprint(later('unwanted', 30 * 86400))\nassert cancel(later('long ago', -30 * 86400))")
    shop.brokers.stop()
    shop.shell(f"{DELAYED}\nassert cancel('{unwanted}')")
    shop.brokers.start()
    shop.mariadb.query(f"UPDATE {table(shop)} SET finished_at = finished_at - INTERVAL 15 DAY")
    shop.run("millrace_sweep")
    assert column(shop, "status") == ["FAILED"]
    schedule = queues.Schedule(queues.Client(shop.brokers.api_url), "tasks.default")
    [job] = schedule.jobs()
    schedule.add(job.value, job_id=job.id, delay=0)
    until("the job is sent", lambda: not waiting(shop), 60)
    shop.worker("--queue", "default")
    shop.wait_until_finished()
    assert unwanted not in [event["id"] for event in shop.events()]


def test_the_brokers_accept_what_the_check_accepts_and_follow_the_settings(project: Project) -> None:  # noqa: F811
    patterns = ["*/59 */23 */31 */12 */7", "0 0 29 FEB *", "1,2-9/3 0 * jan-dec sat-sun", "0 0 30 2 0-7", "00 07 * jul wed,7", "*,5 1 * * 7-7"]
    project.options["SCHEDULES"] = {f"nächtlich {cron}": {**ECHO, "cron": cron, "time_zone": "Asia/Kolkata"} for cron in patterns}
    queues.Schedule(queues.Client(project.brokers.api_url), "tasks.default").add("v", job_id="of another program", every=86400)
    assert len(project.run("millrace_schedule")) == len(patterns)
    kept, moved, *_ = project.options["SCHEDULES"].items()
    project.options["SCHEDULES"] = {kept[0]: kept[1], moved[0]: {**moved[1], "queue": "mail"}}
    assert not any(kept[0] in change for change in project.run("millrace_schedule"))
    assert waiting(project) == [f"django:default:{kept[0]}", "of another program"]
    assert waiting(project, "tasks.mail") == [f"django:default:{moved[0]}"]


def test_a_bad_schedule_fails_the_check_with_its_key(project: Project) -> None:  # noqa: F811
    mistakes = {
        "it needs either cron or every": {},
        "'schedule' is not one of": {"schedule": 5},
        "cron must have": {"cron": "* * * *"},
        "cron has the invalid hour": {"cron": "0 24 * * *"},
        "cron has the invalid weekday": {"cron": "0 0 * * fri-mon"},
        "cron '0 0 31 4 *' matches no date": {"cron": "0 0 31 4 *"},
        "time_zone 'Berlin'": {"cron": "0 0 * * *", "time_zone": "Berlin"},
        "every must be": {"every": "5m"},
        "task 'shop.tasks.absent'": {"every": 5, "task": "shop.tasks.absent"},
        "queue 'mial'": {"every": 5, "queue": "mial"},
        "args must be a list": {"every": 5, "args": "text"},
        "args and kwargs must": {"every": 5, "args": []},
    }
    project.options["SCHEDULES"] = {str(number): ECHO | entry for number, entry in enumerate(mistakes.values())}
    project.brokers.stop()
    check = project.start("check")
    assert check.wait(300) == 1
    for number, message in enumerate(mistakes):
        assert f"SCHEDULES['{number}']: {message}" in check.log_tail(100)
