"""Stored results, and tasks that commit with a transaction, in MariaDB."""

import json
import subprocess

import pytest

from harness.jobs import millrace, queues
from harness.paths import MILLRACE
from harness.waiting import until

from .test_tasks import environment, new_brokers, project  # noqa: F401 (fixtures)

pytestmark = pytest.mark.xdist_group("tasks")


@pytest.fixture
def shop(project):  # noqa: F811
    project.env["RESULTS_APP"] = "yes"
    project.options |= {"RESULTS": True, "IMPORTS": ["shop.limited"], "ATTEMPTS": 3, "RETRY_DELAY": 0}
    project.run("migrate")
    return project


def table(shop):
    return f"{shop.database}.millrace_results_storedtask"


def column(shop, expression):
    return [value for [value] in shop.mariadb.query(f"SELECT {expression} FROM {table(shop)} ORDER BY enqueued_at")]


def wait_for_statuses(shop, *expected):
    until(lambda: f"{expected}: {column(shop, 'status')}\n{shop.programs[-1].log_tail()}", lambda: column(shop, "status") == [*expected], 120)


def results(shop, ids):
    return map(json.loads, shop.shell(f"""
import json
for result in map(echo.get_backend().get_result, {ids}):
    value = result.return_value if result.status == "SUCCESSFUL" else None
    print(json.dumps([result.attempts, value, [error.exception_class.__name__ for error in result.errors]]))
"""))


def test_a_task_waits_for_the_transaction_of_another_database(shop):
    shop.shell("""
from django.db import connections, transaction
connections.settings["orders"] = connections.settings["default"]
with transaction.atomic(using="orders"):
    echo.enqueue("rolled back")
    with transaction.atomic():
        echo.enqueue("rolled back after the commit of the table's database")
    transaction.set_rollback(True, using="orders")
with transaction.atomic(using="orders"):
    echo.enqueue("committed")
""")
    shop.worker()
    wait_for_statuses(shop, "SUCCESSFUL")
    assert [event["name"] for event in shop.events()] == ["committed"]


@pytest.mark.parametrize("has_results", [True, False])
def test_the_tasks_of_a_transaction_share_requests_and_a_refused_one_fails_alone(shop, has_results):
    shop.options["RESULTS"] = has_results
    shop.shell("echo.enqueue('first')")
    millrace_command = [MILLRACE, "config", "set", "topic", "tasks.default", "max.message.bytes=100000", "-b", shop.brokers.bootstrap_servers]
    subprocess.run(millrace_command, check=True)
    sizes = shop.shell("""
from contextlib import suppress
from django.db import transaction
from millrace.queues import Client, RefusedError
send = Client.send_encoded
Client.send_encoded = lambda client, topic, records: print(len(records)) or send(client, topic, records)
with transaction.atomic():
    for number in range(120):
        echo.enqueue(f"task {number}")
    with transaction.atomic():
        echo.enqueue("rolled back")
        transaction.set_rollback(True)
with suppress(RefusedError), transaction.atomic():
    for name in ["before", "x" * 150_000, "after"]:
        echo.enqueue(name)
""")
    assert [int(size) for size in sizes if size.isdecimal()] == [100, 20, 3, 1, 1, 1]
    shop.worker("--queue", "default")
    shop.wait_for(123)
    shop.wait_until_finished()
    assert sorted(event["name"] for event in shop.events()) == sorted(["first", "before", "after", *(f"task {number}" for number in range(120))])
    if has_results:
        wait_for_statuses(shop, *["SUCCESSFUL"] * 122, "FAILED", "SUCCESSFUL")


@pytest.mark.parametrize("environment", ["django-6", pytest.param("kafka-python-3", marks=pytest.mark.long)])
def test_tasks_commit_with_their_transaction_and_have_results(shop):
    shop.worker("--queue", "default")
    ids = shop.shell("""
from django.db import transaction
from shop.limited import *
with transaction.atomic():
    with transaction.atomic():
        echo.enqueue("rolled back")
        transaction.set_rollback(True)
    print(read_event.enqueue(Event.objects.create(content='"committed"').pk).id)
    print(three_times.enqueue("second time", times=1).id)
    for name in ["reject", "open transaction"]:
        print(misbehave.enqueue(name).id)
    print(echo.enqueue("x" * 2_000_000).id)
""")
    wait_for_statuses(shop, "SUCCESSFUL", "SUCCESSFUL", "FAILED", "SUCCESSFUL", "FAILED")
    assert list(results(shop, ids)) == [
        [1, None, []],
        [2, {"city": "Zürich 🏔 \0 \udcff", "number": 2**70}, ["ValueError"]],
        [1, None, ["Reject"]],
        [1, None, ["TypeError"]],
        [0, None, ["RefusedError"]],
    ]
    client = queues.Client(shop.brokers.api_url)
    client.send("tasks.default", json.dumps({"task": "shop.limited.three_times", "args": ["duplicate"], "id": ids[1]}))
    client.send("tasks.default", json.dumps({"task": "shop.tasks.echo", "args": ["without a row"]}))
    shop.wait_for(1, name="without a row")
    assert {event["name"] for event in shop.events()} == {'"committed"', "second time", "reject", "open transaction", "without a row"}


@pytest.mark.long
def test_a_task_that_crashes_is_marked_as_failed_and_old_results_are_deleted(shop):
    ids = shop.shell("print(misbehave.enqueue('crash').id); echo.using(queue_name='mail').enqueue('waits'); echo.enqueue('new')")
    worker = shop.worker("--queue", "default")
    wait_for_statuses(shop, "FAILED", "READY", "SUCCESSFUL")
    retry = [MILLRACE, "dead-letters", "retry", "tasks.default", "--all", "--yes", "--bootstrap-server", shop.brokers.bootstrap_servers]
    subprocess.run(retry, check=True, timeout=120)
    shop.wait_for(6, name="crash")
    wait_for_statuses(shop, "FAILED", "READY", "SUCCESSFUL")
    worker.finish()
    assert list(results(shop, ids)) == [[6, None, ["DeadLetterError"] * 2]]
    assert "died of signal 9" in column(shop, "errors_json")[0]
    older = "enqueued_at = enqueued_at - INTERVAL 15 DAY, finished_at = finished_at - INTERVAL 15 DAY"
    shop.mariadb.query(f"UPDATE {table(shop)} SET {older} WHERE status != 'SUCCESSFUL'")
    shop.run("millrace_sweep")
    assert column(shop, "status") == ["READY", "SUCCESSFUL"]


@pytest.mark.long
@pytest.mark.parametrize("new_brokers", [millrace.Cluster], ids=["three-brokers"])
def test_tasks_from_an_outage_of_all_brokers_run_afterwards(shop):
    for broker in shop.brokers.brokers:
        broker.kill()
    shop.shell("for number in range(250): echo.enqueue(number)")
    assert "waits in the database" in shop.programs[-1].log_tail()
    sweep = shop.start("millrace_sweep")
    assert sweep.wait(120) == 1 and "cannot send the tasks of queue default" in sweep.log_tail()
    shop.brokers.start()
    for _ in range(2):
        shop.worker("--queue", "default")
    wait_for_statuses(shop, *["SUCCESSFUL"] * 250)
    assert {event["name"] for event in shop.events()} == set(range(250))


@pytest.mark.long
@pytest.mark.parametrize("has_results", [True, False])
def test_one_attempt_holds_through_a_restart_of_the_broker(shop, has_results):
    shop.options["RESULTS"] = has_results
    shop.shell("from shop.limited import *; once.enqueue('gate')")
    shop.worker("--queue", "default", "--processes", "2")
    shop.wait_for(1)
    shop.brokers.kill()
    shop.brokers.start()
    # The idle process would get the first job again before this one.
    shop.shell("echo.enqueue('later')")
    shop.wait_for(2)
    (shop.directory / "gate").touch()
    shop.wait_until_finished()
    assert len(shop.events()) == 2
    if has_results:
        wait_for_statuses(shop, "SUCCESSFUL", "SUCCESSFUL")


@pytest.mark.long
def test_the_admin_site_shows_tasks_and_deletes_only_finished_ones(shop):
    shop.env["ADMIN_SITE"] = "yes"
    shop.run("migrate")
    shop.run("makemigrations", "--check", "millrace_results")
    failed, waiting = shop.shell("print(fail.enqueue('<b>Zürich').id); print(echo.using(queue_name='mail').enqueue('waits').id)")
    shop.worker("--queue", "default")
    wait_for_statuses(shop, "FAILED", "READY")
    shop.shell(f"""
from django.contrib.auth.models import User
from django.test import Client
browser, url = Client(), "/admin/millrace_results/storedtask/"
assert browser.get(url).status_code == 302
browser.force_login(User.objects.create_superuser("admin"))
found = browser.get(url + "?q={failed}").text
assert "shop.tasks.fail" in found and "shop.tasks.echo" not in found
assert "ValueError: &lt;b&gt;Zürich has no address" in browser.get(url + "{failed}/change/").text
for id in ["{failed}", "{waiting}"]:
    browser.post(url, dict(action="delete_selected", _selected_action=id, post="yes"))
""")
    assert column(shop, "status") == ["READY"]


def test_a_task_that_changes_its_database_session_runs_once(shop):
    shop.add_module("""
from shop.tasks import *
@task
def switch():
    note("ran", name="switch")
    django.db.connection.cursor().execute("USE information_schema")
""")
    shop.shell("import added; added.switch.enqueue()")
    shop.worker("--queue", "default")
    wait_for_statuses(shop, "SUCCESSFUL")
    assert len(shop.events()) == 1


@pytest.mark.long
def test_a_task_that_outlasts_its_database_connection_runs_once(shop):
    shop.env["DATABASE_OPTIONS"] = json.dumps({"CONN_MAX_AGE": None})
    shop.add_module("""
from shop.tasks import *
@task
def outlast():
    note("ran", name="outlast")
    django.db.connection.cursor().execute("SET wait_timeout = 1")
    time.sleep(2)
""")
    shop.shell("import added; added.outlast.enqueue()")
    shop.worker("--queue", "default")
    wait_for_statuses(shop, "SUCCESSFUL")
    assert len(shop.events()) == 1
