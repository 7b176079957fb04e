"""Django's tasks in daily operation: deployments, outages of workers, the admin site, and the tests of an application."""

# ruff: noqa: F811 (fixtures)

import importlib
import json
import os
import random
import subprocess
import time
from collections import Counter
from datetime import UTC, datetime, timedelta

import pytest

from harness.jobs import SHORT_LOCKS, millrace, queues, released_package, unfinished
from harness.paths import MILLRACE, PACKAGE
from harness.waiting import until

from .test_task_results import column, shop, table, wait_for_statuses  # noqa: F401 (fixtures)
from .test_task_schedules import DELAYED, ECHO, waiting
from .test_tasks import Project, both_frameworks, environment, new_brokers, project  # noqa: F401 (fixtures)

pytestmark = pytest.mark.xdist_group("tasks")
PLANNED = """
from shop.tasks import *
@task(takes_context=True)
def tick(context, name):
    note("ran", name=name, planned=context.task_result.task.run_after.timestamp())
"""
ADMIN = """
import re
from django.contrib.auth.models import Permission, User
from django.test import Client
url = "/admin/millrace_results/storedtask/"
def browser(permission):
    user, _ = User.objects.get_or_create(username=permission, is_staff=True)
    user.user_permissions.add(Permission.objects.get(codename=f"{permission}_storedtask"))
    client = Client()
    client.force_login(user)
    return client
def show(query=""):
    print(", ".join(reversed(re.findall('"field-state">(.*?)<', browser("view").get(url + query).text))))
def act(permission, action, ids):
    browser(permission).post(url, dict(action=action, _selected_action=ids))
"""


def command(site: Project, *arguments: str) -> None:
    subprocess.run([MILLRACE, *arguments, "--bootstrap-server", site.brokers.bootstrap_servers], check=True, timeout=120)


def schedule_of(site: Project):
    return queues.Schedule(queues.Client(site.brokers.api_url), "tasks.default")


@pytest.mark.long
@pytest.mark.parametrize("new_brokers", [lambda: millrace.Broker({"num.partitions": 3})], ids=["three-partitions"])
def test_one_missed_run_starts_after_each_outage_of_the_workers(project: Project) -> None:
    project.add_module(PLANNED)
    project.options["SCHEDULES"] = {name: {"task": "added.tick", "args": [name], "every": 1, "skip_missed": name == "one"} for name in ("one", "all")}
    project.run("millrace_schedule")
    for _ in range(2):
        before = len(project.events(name="one"))
        until("20 runs of each wait", lambda: unfinished(project.brokers, "tasks.default") >= 40, 120, 1)
        returned = time.time()
        workers = [project.worker("--queue", "default", "--threads", "2") for _ in range(2)]
        project.wait_for(before + 5, name="one")
        project.wait_until_finished()
        for worker in workers:
            worker.finish()
        assert sum(event["planned"] < returned for event in project.events(name="one")[before:]) == 1

    planned = sorted(event["planned"] for event in project.events(name="all"))
    assert planned == [planned[0] + second for second in range(len(planned))]


@pytest.mark.long
def test_runs_start_although_the_worker_is_always_late(project: Project) -> None:
    project.add_module(f"{PLANNED}\n@task\ndef crowd():\n    crowd.enqueue()\n    time.sleep(3)")
    project.options["SCHEDULES"] = {"one": {"task": "added.tick", "args": ["one"], "every": 1, "skip_missed": True}}
    project.shell("import added; added.crowd.enqueue()")
    project.worker("--queue", "default")
    _, second, third, *_ = project.wait_for(3)
    assert third["time"] - third["planned"] > 2 and third["planned"] - second["planned"] > 2


@pytest.mark.long
def test_a_failed_run_that_is_sent_back_is_not_skipped(project: Project) -> None:
    project.options["SCHEDULES"] = {"daily": {**ECHO, "every": 86400, "skip_missed": True}}
    project.run("millrace_schedule")
    project.worker("--queue", "default")
    [job] = schedule_of(project).jobs()
    for day in (1, 2):
        queues.Client(project.brokers.api_url).send("tasks.default", job.value, headers={"millrace-job-id": f"{job.id}@2020-01-0{day}T00:00:00Z"})
        project.wait_for(day)


@pytest.mark.long
def test_workers_restore_their_schedules_and_remove_only_undeclared_ones(project: Project) -> None:
    def dispute(name: str, minutes: int) -> None:
        [job] = [job for job in schedule.jobs() if job.id == f"django:default:{name}"]
        since = datetime.now(UTC) - timedelta(minutes=minutes)
        schedule.add(job.value, job_id=job.id, every=job.every, headers={"millrace-disputed": since.isoformat()})

    def disputed() -> int:
        return sum("millrace-disputed" in job.headers for job in schedule.jobs())

    schedule, daily = schedule_of(project), {**ECHO, "every": 86400}
    project.options["SCHEDULES"] = {"changed": daily, "first": daily, "second": daily}
    new = project.worker("--queue", "default")
    until("the schedules are stored", lambda: new.log_tail().count("stored the schedule") == 3, 60)
    command(project, "topics", "delete", "tasks.default", "--yes")
    until(lambda: f"the schedules are restored\n{new.log_tail()}", lambda: new.log_tail().count("stored the schedule") == 6, 60)
    project.shell("echo.enqueue('after the deletion')")
    project.wait_for(1)
    dispute("first", 9)
    until("the worker declares its schedule", lambda: not disputed(), 60)

    project.options["SCHEDULES"] = {"changed": {**daily, "args": ["old"]}}
    old = project.worker("--queue", "default")
    until("the old worker has started", lambda: "stored the schedule changed" in old.log_tail(), 60)
    old.finish()
    dispute("changed", 2)
    until("the new definition returns", lambda: new.log_tail().count("stored the schedule changed") == 3, 60)
    new.finish()
    assert "removed" not in old.log_tail()

    old = project.worker("--queue", "default")
    until("no worker declares two schedules", lambda: disputed() == 2, 60)
    dispute("first", 8)
    dispute("second", 10)
    until("one is removed", lambda: waiting(project) == ["django:default:changed", "django:default:first"], 60)
    assert project.run("millrace_schedule") == ["removed the schedule first from tasks.default"]


@pytest.mark.long
def test_an_old_worker_does_not_restore_a_schedule_that_has_moved(project: Project) -> None:
    daily = {**ECHO, "every": 86400}
    project.options["SCHEDULES"] = {"moved": daily, "removed": daily}
    old = project.worker("--queue", "default")
    until("the schedules are stored", lambda: "stored the schedule removed" in old.log_tail(), 60)
    project.options["SCHEDULES"] = {"moved": {**daily, "queue": "mail"}}
    project.run("millrace_schedule")
    assert until("the worker restores one", lambda: waiting(project), 60) == ["django:default:removed"]


@pytest.mark.long
def test_a_run_of_a_new_periodic_task_waits_for_a_worker_that_has_it(shop: Project) -> None:
    old = shop.worker("--queue", "default")
    shop.add_module(PLANNED)
    shop.options["SCHEDULES"] = {"new": {"task": "added.tick", "args": ["new"], "every": 2}}
    shop.run("millrace_schedule")
    until("all deliveries are used", lambda: "waits for one that has it" in old.log.read_text(), 60)
    old.finish()
    shop.worker("--queue", "default")
    until("the first run succeeds", lambda: column(shop, "status")[0] == "SUCCESSFUL", 60, 0.5)
    assert not shop.dead_letters()


@pytest.mark.long
def test_changing_a_periodic_job_while_it_is_sent_repeats_no_run() -> None:
    with millrace.Broker() as broker:
        client = queues.Client(broker.api_url)
        schedule, runs = queues.Schedule(client, "ticks"), []
        while len(runs) < 8:
            for number in range(100):
                schedule.add("tick", job_id="tick", every=1, headers={"number": str(number)})
            records = client.request("POST", "/queues/ticks/receive", {"topic": "ticks", "max": 100})["records"]
            client.request("POST", "/queues/ticks/acknowledge", {"accept": [record["receipt"] for record in records]})
            runs += [record["headers"][-1]["value"] for record in records]
    assert len(runs) == len(set(runs))


def test_the_check_and_the_brokers_have_one_cron_grammar() -> None:
    def accepts(function, *arguments: str, **keywords: str) -> bool:
        try:
            function(*arguments, **keywords)
        except (ValueError, queues.RefusedError):
            return False
        return True

    seed = int(os.environ.get("MILLRACE_FAULTS_SEED") or time.time())
    print("seed", seed)
    generator = random.Random(seed)
    pieces = [*"*?+,-/#LW0157", "*/", "#2", "#L", "1-5", "07", "31", "60", "sun", "sat", "-sun", "feb", "jul", "wed"]
    patterns = ["0 0 * * sat#1", "0 0 L * *", "0 0 LW * ?", "0 0 15W * *", "0 0 * * friL", "0 0 13 * +fri", "*/90 * * * *"]
    patterns += ["0 0 30 2 *", "0 0 31W 4 *", "0 0 20 * +mon#1", "0 0 * 2 mon#5", "0 0 1W * +sun", "0 0 30 2 *,1", "@daily"]
    patterns += ["0 0 * * 5-6L", "0 0 * * */3L", "0 0 * * fri-sunL", "0 0 * * *L", "0 0 * * 5LL"]
    for _ in range(1500):
        fields = ["0", "0", "*", "*", "*"]
        fields[generator.choice([0, 1, 2, 2, 3, 4, 4, 4])] = "".join(generator.choices(pieces, k=generator.randint(1, 4)))
        patterns.append(" ".join(fields))

    check_cron = importlib.import_module("millrace.django.cron").check_cron
    with millrace.Broker() as broker:
        add = queues.Schedule(queues.Client(broker.api_url), "patterns").add
        accepted = {pattern for pattern in patterns if accepts(add, "v", job_id="job", cron=pattern, time_zone="UTC")}
    assert {pattern for pattern in patterns if accepts(check_cron, pattern)} == accepted >= set(patterns[:7])


@pytest.mark.long
def test_a_new_task_with_one_attempt_starts_once_after_an_old_worker_has_used_all_deliveries(shop: Project) -> None:
    (shop.directory / "gate").touch()
    shop.shell("from shop.limited import *\nfor _ in range(20): once.enqueue('gate')")
    shop.options["IMPORTS"] = []
    shop.env["PYTHONPATH"] = str(PACKAGE)
    old = shop.worker("--queue", "default")
    until("all deliveries are used", lambda: sum(map(old.log.read_text().count, ["waits for one that has it", "is given up"])) >= 20, 90)

    shop.options["IMPORTS"] = ["shop.limited"]
    shop.worker("--queue", "default", "--processes", "2")
    shop.wait_for(10)
    old.finish()
    wait_for_statuses(shop, *["SUCCESSFUL"] * 20)
    assert [event["attempt"] for event in shop.events()] == [1] * 20
    # A worker postpones an unknown task before it becomes a dead letter.
    assert not shop.dead_letters()


@pytest.mark.long
@pytest.mark.parametrize("new_brokers", [lambda: millrace.Broker(SHORT_LOCKS)], ids=["short-locks"])
def test_a_started_task_with_one_attempt_and_a_removed_task_fail(shop: Project) -> None:
    shop.add_module(f"import shop.limited\n{PLANNED}")
    shop.shell("import added, shop.limited; shop.limited.once.enqueue('never'); added.tick.enqueue('removed')")
    shop.mariadb.query(f"UPDATE {table(shop)} SET due_at = due_at - INTERVAL 11 MINUTE, enqueued_at = due_at")
    shop.options["IMPORTS"] = ["shop.limited"]
    worker = shop.worker("--queue", "default")
    shop.wait_for(1)
    worker.kill()
    shop.worker("--queue", "default")
    wait_for_statuses(shop, "FAILED", "FAILED")
    assert len(shop.events()) == 1


@pytest.mark.ci
def test_a_moved_task_runs_under_its_old_path_and_sees_its_planned_time(project: Project) -> None:
    (project.directory / "moved.py").write_text(PLANNED)
    project.add_module("from moved import tick")
    planned = "2020-01-01T01:00:00+01:00"
    schedule_of(project).add(json.dumps({"task": "added.tick", "args": ["moved"], "run_after": planned}), delay=0)
    project.worker("--queue", "default", "--processes", "0")
    assert project.wait_for(1)[0]["planned"] == datetime.fromisoformat(planned).timestamp()


@pytest.mark.long
def test_the_check_warns_where_results_are_needed(shop: Project) -> None:
    shop.run("check", "--fail-level", "WARNING")
    shop.options["RESULTS"] = False
    shop.run("check")
    warnings = shop.programs[-1].log_tail()
    assert "(millrace.W004) shop.limited.once has attempts=1" in warnings
    assert "three_times" not in warnings


@pytest.mark.long
def test_the_admin_site_tells_states_apart_and_retries_and_cancels_with_permission(shop: Project) -> None:
    shop.env["ADMIN_SITE"] = "yes"
    shop.options["RETRY_DELAY"] = 3600
    shop.run("migrate")
    ids = shop.shell(f"""{DELAYED}
from shop.limited import *
for result in [echo.enqueue("done"), hang.enqueue("hang"), fail.enqueue("fail"), misbehave.enqueue("crash"), wait_for_file.enqueue("gate")]:
    print(result.id)
print(echo.enqueue("next").id)
print(later("tomorrow", 86400))
""")
    worker = shop.worker("--queue", "default")
    shop.wait_for(1, name="gate")
    assert shop.shell(f"""{ADMIN}
act("view", "retry", {ids}); act("view", "cancel", {ids}); show(); show("?state=Retrying")
act("change", "retry", {ids}); act("change", "retry", {ids}); act("change", "cancel", {[ids[0], *ids[2:]]}); show()
act("change", "retry", {ids[-1:]}); show("?status__exact=READY")
""") == [
        "Successful, Failed, Retrying, Retrying, Running, Waiting, Scheduled",
        "Retrying, Retrying",
        "Successful, Waiting, Cancelled, Cancelled, Running, Cancelled, Cancelled",
        "Waiting, Scheduled",
    ]

    (shop.directory / "gate").touch()
    shop.shell("wait_for_file.enqueue('never')")
    shop.wait_for(1, name="never")
    assert Counter(event["name"] for event in shop.events()) == {"done": 1, "hang": 2, "fail": 1, "crash": 1, "gate": 1, "never": 1}
    assert waiting(shop) == ids[-1:]
    worker.kill()
    age_running_tasks(shop)
    assert shop.shell(f"{ADMIN}\nshow('?status__exact=RUNNING')") == ["No answer from its worker"]


@pytest.mark.long
@pytest.mark.parametrize("is_sent", [True, False])
def test_a_retry_replaces_the_job_of_a_cancelled_task(shop: Project, is_sent: bool) -> None:
    shop.env["ADMIN_SITE"] = "yes"
    shop.run("migrate")
    shop.shell(f"""{ADMIN}
ids = [fail.enqueue("fails").id]
act("change", "cancel", ids)
admin = Client()
admin.force_login(User.objects.create_superuser("admin"))
admin.post(url, dict(action="delete_selected", _selected_action=ids, post="yes"))
""")
    if not is_sent:
        shop.brokers.stop()
    shop.shell(f"{ADMIN}\nact('change', 'retry', {column(shop, 'id')})")
    if not is_sent:
        shop.brokers.start()
    assert column(shop, "send_at IS NULL") == [str(int(is_sent))]

    shop.worker("--queue", "default", "--threads", "2")
    shop.wait_for(3)
    shop.wait_until_finished()
    assert [event["attempt"] for event in shop.events()] == [1, 2, 3] and len(shop.dead_letters()) == 1


def age_running_tasks(site: Project) -> None:
    earlier = "seen_at = seen_at - INTERVAL 2 MINUTE, last_attempted_at = last_attempted_at - INTERVAL 2 MINUTE"
    site.mariadb.query(f"UPDATE {table(site)} SET {earlier} WHERE status = 'RUNNING'")


@pytest.mark.long
@pytest.mark.parametrize("package", ["current", "released"])
def test_a_task_fails_when_its_job_is_gone_and_not_while_it_waits(shop: Project, package: str) -> None:
    shop.env["PYTHONPATH"] = str(PACKAGE if package == "current" else released_package(shop.directory))
    [removed] = shop.shell(f"""{DELAYED}
echo.enqueue("purged"); print(later("removed", 86400)); later("kept", 30 * 86400); echo.using(queue_name="mail").enqueue("waits")
""")
    shop.env["PYTHONPATH"] = str(PACKAGE)
    shop.mariadb.query(f"UPDATE {table(shop)} SET enqueued_at = enqueued_at - INTERVAL 100 DAY")
    shop.run("millrace_sweep")
    assert column(shop, "status") == ["READY"] * 4

    assert schedule_of(shop).cancel(removed)
    command(shop, "groups", "reset", "tasks.default", "--to", "latest", "--yes")
    shop.run("millrace_sweep")
    assert column(shop, "status") == ["FAILED", "FAILED", "READY", "READY"]
    assert column(shop, "errors_json LIKE '%JobLostError%'") == ["1", "1", "0", "0"]


@pytest.mark.long
def test_a_deleted_topic_fails_its_tasks_but_not_one_that_still_runs(shop: Project) -> None:
    shop.shell(f"{DELAYED}\nwait_for_file.enqueue('never'); echo.enqueue('waits'); later('tomorrow', 86400)")
    busy = shop.worker("--queue", "default")
    shop.wait_for(1)
    age_running_tasks(shop)
    until("the worker confirms its task", lambda: column(shop, "seen_at > enqueued_at")[0] == "1", 60, 0.5)
    command(shop, "topics", "delete", "tasks.default", "--yes")
    shop.worker("--queue", "default")
    wait_for_statuses(shop, "RUNNING", "FAILED", "FAILED")

    busy.kill()
    age_running_tasks(shop)
    wait_for_statuses(shop, "FAILED", "FAILED", "FAILED")
    assert len(shop.events()) == 1


@pytest.mark.long
@pytest.mark.parametrize("threads", ["1", "3"])
def test_children_are_replaced_after_their_tasks_or_at_their_memory_limit(project: Project, threads: str) -> None:
    project.add_module("from shop.tasks import *\nleaked = []\n@task\ndef leak(mib):\n    leaked.append(b'x' * mib * 2**20); note('leaked', name=mib)")
    project.shell("for number in range(12): echo.enqueue(number, seconds=number % 3 / 5)")
    worker = project.worker("--queue", "default", "--threads", threads, "--max-tasks-per-child", "4", "--max-memory-per-child", "200")
    project.wait_until_finished()
    children = Counter(event["pid"] for event in project.events())
    assert list(children.values()) == [4, 4, 4] and not any(os.path.exists(f"/proc/{pid}") for pid in children)

    for mib in (1, 200, 1):
        queues.Client(project.brokers.api_url).send("tasks.default", json.dumps({"task": "added.leak", "args": [mib]}))
        project.wait_until_finished()
    first, second, third = (event["pid"] for event in project.events("leaked"))
    assert first == second != third
    worker.finish()
    assert "WARNING" not in worker.log_tail()


@both_frameworks
def test_an_application_is_tested_without_a_broker(project: Project) -> None:
    project.brokers.stop()
    project.shell(f"""
from django.test import override_settings
from shop.limited import three_times
override_settings(TASKS=dict(default=dict(BACKEND="millrace.django.testing.MemoryBackend"))).enable()
{DELAYED}
backend = echo.get_backend()
ids = [later("second", 7200), later("first", 60), later("cancelled", 60)]
pending = echo.get_result(ids[0])
assert cancel(ids[2]) and not cancel("unknown")
backend.run_delayed(until=timezone.now() + timedelta(hours=1))
assert [echo.get_result(id).status for id in ids] == ["READY", "SUCCESSFUL", "FAILED"] and not cancel(ids[1])
backend.run_delayed()
pending.refresh()
assert pending.return_value == ["second"]
results = [three_times.enqueue("fails"), fail.enqueue("recovers", times=1), misbehave.enqueue("reject"), coroutine.enqueue("async")]
assert [(result.status, result.attempts) for result in results] == [("FAILED", 3), ("SUCCESSFUL", 2), ("FAILED", 1), ("SUCCESSFUL", 1)]
assert [error.exception_class for error in misbehave.enqueue("bad return value").errors] == [TypeError]
assert echo.using(queue_name="mail").enqueue("mail").status == "SUCCESSFUL"
backend.clear()
assert backend.results == []
""")
    assert [event["name"] for event in project.events()][:3] == ["first", "second", "fails"]
