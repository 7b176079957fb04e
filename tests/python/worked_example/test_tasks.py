"""The backend for Django's Tasks framework in the project of `project/`, with MariaDB. Comments name reports about other queues."""

import itertools
import json
import os
import random
import signal
import time
from collections import Counter
from pathlib import Path

import pytest

from harness.broker import MillraceCluster
from harness.jobs import SHORT_LOCKS, dead_letters, millrace, queues, unfinished
from harness.paths import PACKAGE, python_of, require
from harness.waiting import until

from .conftest import Example, Program
from .test_tutorial import TUTORIAL, Reader

pytestmark = pytest.mark.xdist_group("tasks")
MANAGE = Path(__file__).parent / "project" / "manage.py"
# The second has Django 5.2 and the backport.
both_frameworks = pytest.mark.parametrize("environment", ["django-6", "kafka-python-3"], ids=["django-6", "backport"])
DATABASES = (f"tasks_{number}" for number in itertools.count())


class Project:
    def __init__(self, environment, mariadb, brokers, directory):
        self.python, self.mariadb, self.brokers, self.directory = python_of(environment), mariadb, brokers, directory
        self.database = next(DATABASES)
        self.env = {**mariadb.new_database(self.database), "PYTHONPATH": str(PACKAGE), "PYTHONWARNINGS": "error::ResourceWarning"}
        self.options = {"URL": brokers.api_url.split(","), "PREFIX": "tasks.", "RESULTS": False}
        self.programs = []
        self.run("migrate", "--run-syncdb")

    def start(self, *arguments):
        env = {**self.env, "TASK_OPTIONS": json.dumps(self.options)}
        self.programs.append(Program([self.python, MANAGE, *arguments], self.directory, str(len(self.programs)), env))
        return self.programs[-1]

    def run(self, *arguments):
        program = self.start(*arguments)
        assert program.wait(300) == 0, program.log_tail()
        return program.lines()

    def shell(self, code):
        return self.run("shell", "--no-imports", "--command", f"from shop.tasks import *\n{code}")

    def add_module(self, code):
        (self.directory / "added.py").write_text(code)
        self.env["PYTHONPATH"] = f"{PACKAGE}:{self.directory}"
        self.options["IMPORTS"] = ["added"]

    def worker(self, *arguments):
        return self.start("millrace_worker", *arguments)

    def events(self, kind="ran", name=None):
        rows = self.mariadb.query(f"SELECT HEX(content) FROM {self.database}.shop_event ORDER BY id")
        events = [json.loads(bytes.fromhex(row)) for [row] in rows]
        return [it for it in events if isinstance(it, dict) and it["kind"] == kind and name in (None, it["name"])]

    def wait_for(self, count, kind="ran", name=None):
        def what():
            return f"{count} events {kind} {name}: {self.events(kind, name)[-5:]}\n{self.programs[-1].log_tail()[-3000:]}"

        return until(what, lambda: len(events := self.events(kind, name)) >= count and events, 90)

    def wait_until_finished(self, deadline_s=90):
        until(lambda: f"all jobs are finished\n{self.programs[-1].log_tail()[-3000:]}", lambda: unfinished(self.brokers, "tasks.default") == 0, deadline_s)

    def dead_letters(self):
        return dead_letters(self.brokers, "dlq.tasks.default")


@pytest.fixture
def environment():
    return "django-6"


@pytest.fixture
def new_brokers():
    return millrace.Broker


@pytest.fixture
def project(environment, new_brokers, mariadb, tmp_path, broker_kind):
    if broker_kind != "millrace":
        pytest.skip("needs the HTTP API")
    require(environment)
    with new_brokers() as brokers:
        project = Project(environment, mariadb, brokers, tmp_path)
        yield project
        for program in project.programs:
            program.kill()
        print(brokers.log())


@pytest.mark.ci
def test_the_guide_to_tasks_works_as_written(broker_kind, tmp_path):
    if broker_kind != "millrace":
        pytest.skip("needs `millrace dev`")
    require("django-6")
    cluster = MillraceCluster(tmp_path / "cluster")
    example = Example("django-6", cluster, tmp_path)
    try:
        cluster.start()
        Reader(example).follow(TUTORIAL.with_name("django.md").read_text())
        Reader(example).follow((TUTORIAL.parent / "reference/python.md").read_text().partition("## Workers without Django")[2])
    finally:
        example.close()
        cluster.stop()


@both_frameworks
def test_tasks_from_before_the_first_worker_run_with_their_arguments_and_signals(project):
    # django-tasks 208 and django-tasks-db 25: a backend has mixed the classes and signals of Django and the backport.
    project.env["RECEIVERS"] = "yes"
    project.options["IMPORTS"] = ["shop.reports"]
    [id] = project.shell(r"""
import asyncio, shop.reports
print(echo.enqueue("first", (1, 2.5), None, 2**70, text="\0 ü \udcff", nested={"a": [True]}).id)
echo.using(queue_name="mail").enqueue("mail")
asyncio.run(coroutine.aenqueue("async"))
shop.reports.report.enqueue("report")
""")
    worker = project.worker()
    project.wait_for(4, "finished")
    worker.finish()

    ran = {it["name"]: it for it in project.events()}
    assert len(project.events()) == 4 and set(ran) == {"first", "mail", "async", "report"}
    first = ran["first"]
    assert (first["args"], first["kwargs"]) == ([[1, 2.5], None, 2**70], {"text": "\0 ü \udcff", "nested": {"a": [True]}})
    assert (first["id"], first["attempt"], first["queue"], ran["mail"]["queue"]) == (id, 1, "default", "mail")
    # Each receiver raises an exception, which neither fails nor repeats a task.
    for kind, status, value in [("enqueued", "READY", None), ("started", "RUNNING", None), ("finished", "SUCCESSFUL", ["first"])]:
        [event] = project.events(kind, "first")
        assert (event["id"], event["status"], event["value"], event["sender"]) == (id, status, value, "MillraceBackend")
    assert unfinished(project.brokers, "tasks.default") == unfinished(project.brokers, "tasks.mail") == 0


@both_frameworks
def test_a_failing_task_is_retried_after_a_delay_and_becomes_a_dead_letter_with_its_exception(project):
    project.env["RECEIVERS"] = "yes"
    project.options |= {"ATTEMPTS": 3, "RETRY_DELAY": 0.5}
    project.shell("""
fail.enqueue("order 13"); fail.enqueue("order 14", times=1)
for name in ["exit", "reject", "bad return value", "not awaited"]: misbehave.enqueue(name)
""")
    worker = project.worker()
    project.wait_for(6, "finished")
    project.wait_until_finished()
    worker.finish()

    attempts = {"order 13": 3, "order 14": 2, "exit": 3, "reject": 1, "bad return value": 1, "not awaited": 3}
    assert Counter(it["name"] for it in project.events()) == attempts
    first, second, third = project.events(name="order 13")
    assert [first["attempt"], second["attempt"], third["attempt"]] == [1, 2, 3]
    assert second["time"] - first["time"] >= 0.5 and third["time"] - second["time"] >= 1
    reasons = {json.loads(it["value"])["args"][0]: it["reason"] for it in project.dead_letters()}
    assert set(reasons) == {"order 13", "exit", "reject", "not awaited"}
    assert reasons["order 13"].startswith("ValueError: order 13 has no address \\udcffüü") and "in fail\n" in reasons["order 13"]
    assert reasons["exit"].startswith("SystemExit: 3\n")
    assert "Reject: the order is cancelled\n" in reasons["reject"]
    [finished] = project.events("finished", "order 13")
    [[exception, traceback]] = finished["errors"]
    assert (finished["status"], exception) == ("FAILED", "builtins.ValueError") and "in fail\n" in traceback
    assert [it["status"] for it in project.events("finished", "order 14")] == ["SUCCESSFUL"]
    assert "its return value is not JSON" in worker.log.read_text()


def test_a_record_can_only_run_a_task_that_the_worker_has_loaded(project):
    project.options |= {"ATTEMPTS": 2, "RETRY_DELAY": 0}
    paths = ["builtins.print", "shop.tasks.not_a_task", "shop.tasks.renamed", "shop.tasks.echo.func", "shop.reports.report", "django.conf.settings", ""]
    unknown = {json.dumps({"task": path}).encode(): "is not a task of this worker" for path in paths}
    malformed = {
        b"\x80\x04K\x01.": "is not JSON",
        b"": "is not JSON",
        b"[" * 500_000: "is not JSON",
        b"[]": "is not a JSON object",
        b"{}": "field task is not a string",
        b'{"task": "shop.tasks.echo", "args": "abc"}': "field args is not a list",
        b'{"task": "shop.tasks.echo", "kwargs": []}': "field kwargs is not an object",
    }
    client = queues.Client(project.brokers.api_url)
    for value in [*unknown, *malformed, '{"task": "shop.tasks.echo", "args": ["from another language"]}']:
        client.send("tasks.default", value)
    worker = project.worker()
    project.wait_for(1)
    project.wait_until_finished()
    worker.finish()

    assert [it["name"] for it in project.events()] == ["from another language"]
    assert project.events("imported") == []
    letters = {it["value"]: it for it in project.dead_letters()}
    for attempts, records in [("2", unknown), ("1", malformed)]:
        for value, reason in records.items():
            assert reason in letters[value]["reason"].splitlines()[0] and letters[value]["delivery.count"] == attempts


@both_frameworks
def test_what_the_backend_cannot_do_fails_at_once(project):
    lines = project.shell("""
from datetime import datetime
backend = echo.get_backend()
print(backend.supports_async_task, backend.supports_defer, backend.supports_get_result, backend.supports_priority)
for attempt in [
    lambda: echo.using(run_after=datetime.now()), lambda: echo.using(priority=1), lambda: echo.using(queue_name="other"),
    renamed.enqueue, lambda: echo.get_result("1"), lambda: echo.enqueue(datetime.now()), lambda: echo.enqueue(float("nan")),
    lambda: echo.enqueue("x" * 2_000_000), lambda: echo.enqueue("x" * 20_000_000),
]:
    try:
        attempt()
    except Exception as error:
        print(type(error).__name__.replace("TaskError", "Task"))
""")
    assert lines == ["True True False False", *["InvalidTask"] * 4, "NotImplementedError", "TypeError", "ValueError", *["RefusedError"] * 2]


def test_mistakes_end_the_worker_with_a_reason(project):
    # Dramatiq 376: a worker that fails has exited with 0, so nothing has restarted it.
    url = project.options
    mistakes = [
        ({}, [], "URL is missing"),
        ({**url, "RETRIES": 1}, [], "'RETRIES' is not one of URL"),
        ({**url, "URL": "localhost:9092"}, [], "is not a URL such as"),
        ({**url, "ATTEMPTS": 20}, [], "ATTEMPTS sets it to 20"),
        (url, ["--queue", "mial"], "the queue 'mial' is not in QUEUES, which has default, mail"),
        ({**url, "TASK_TIMEOUT": 60}, ["--processes", "0"], "has a time limit, which needs a worker with child processes"),
        (url, ["--backend", "other"], "TASKS has no backend 'other'"),
    ]
    workers = []
    for project.options, arguments, _ in mistakes:
        workers.append(project.worker(*arguments))
    for worker, (*_, reason) in zip(workers, mistakes, strict=True):
        assert worker.wait(60) == 1 and reason in worker.log_tail(1), worker.log_tail()


@pytest.mark.long
def test_the_check_requires_a_choice_of_results(project):
    del project.options["RESULTS"]
    check = project.start("check")
    assert check.wait(60) == 1 and "(millrace.E006) OPTIONS must set RESULTS" in check.log_tail(), check.log_tail()
    project.options["RESULTS"] = False
    project.run("check")


@pytest.mark.long
@both_frameworks
def test_bad_options_fail_the_check(project):
    url = project.options
    project.run("check", "--fail-level", "WARNING")
    for options, reason in [
        ({"ATTEMPTS": 1}, "ATTEMPTS must be a whole number from 2 to 25"),
        ({"ENQUEUE_TIMEOUT": "5"}, "ENQUEUE_TIMEOUT must be a positive number of seconds, not '5'"),
        ({"TASK_TIMEOUT": 0}, "TASK_TIMEOUT must be"),
        ({"RETRY_DELAY": 7200}, "RETRY_DELAY must be"),
        ({"CREATE_QUEUES": "False"}, "CREATE_QUEUES must be True or False"),
        ({"PREFIX": "büro/"}, "PREFIX and QUEUES give the invalid topic name 'büro/default'"),
        ({"IMPORTS": ["shop.missing"]}, "IMPORTS cannot be imported"),
        ({"RESULTS": True}, "RESULTS needs 'millrace.django.results'"),
        ({"IMPORTS": ["shop.limited"], "ATTEMPTS": 2}, "shop.limited.three_times has attempts=3, but its queue allows 2"),
    ]:
        project.options = url | options
        check = project.start("check")
        assert check.wait(60) == 1 and reason in check.log_tail(), check.log_tail()


@pytest.mark.parametrize("environment", ["django-6", pytest.param("kafka-python-3", marks=pytest.mark.long)])
def test_a_task_has_its_own_attempts_pauses_and_time_limit(project):
    project.options |= {"IMPORTS": ["shop.limited"], "RETRY_DELAY": 3600}
    project.shell("from shop.limited import *; hang.enqueue('hang'); hang_async.enqueue('async'); three_times.enqueue('three')")
    project.worker("--queue", "default", "--threads", "3")
    project.wait_for(4)
    project.wait_until_finished()
    first, second, third = project.events(name="three")
    assert second["time"] - first["time"] >= 0.2 and third["time"] - second["time"] >= 0.4
    letters = {json.loads(letter["value"])["args"][0]: letter for letter in project.dead_letters()}
    assert {name: letter["delivery.count"] for name, letter in letters.items()} == {"hang": "1", "async": "1", "three": "3"}
    assert "time limit of 1 s" in letters["async"]["reason"]
    assert "TimeLimitExceeded" in letters["hang"]["reason"] and "time.sleep(600)" in letters["hang"]["reason"]


@pytest.mark.long
@pytest.mark.parametrize("fault", ["kill", "pause"])
@pytest.mark.parametrize("options", [{}, {"TIMEOUT": 600, "ENQUEUE_TIMEOUT": 1}], ids=["default", "set"])
def test_enqueue_gives_up_soon_if_the_brokers_are_down(project, fault, options):
    getattr(project.brokers, fault)()
    project.options |= options
    [seconds] = project.shell("""
from millrace.queues import UnavailableError
started = time.monotonic()
try:
    echo.enqueue("lost")
except UnavailableError:
    print(time.monotonic() - started)
""")
    assert float(seconds) < 15


@pytest.mark.long
def test_tasks_that_cannot_be_imported_stop_other_commands_only_for_bad_limits(project):
    project.add_module("import os; os.environ['SET_ONLY_FOR_WORKERS']")
    project.run("migrate")
    assert "SET_ONLY_FOR_WORKERS" in project.programs[-1].log_tail()
    for keyword, reason in [("attempts", "attempts must be"), ("retries", "'retries'")]:
        project.add_module(f"from millrace.django import limits; limits({keyword}=0)")
        check = project.start("check")
        assert check.wait(60) == 1 and reason in check.log_tail(), check.log_tail()


@pytest.mark.long
def test_a_project_that_cannot_be_loaded_twice_runs_without_children(project):
    project.add_module("import socket; metrics = socket.socket(socket.AF_UNIX); metrics.bind('metrics')")
    queues.Client(project.brokers.api_url).send("tasks.default", json.dumps({"task": "shop.tasks.echo", "args": ["first"]}))
    worker = project.worker("--threads", "2")
    assert [event["attempt"] for event in project.wait_for(1)] == [1]
    assert worker.terminate() == 0
    assert "tasks run as with --processes 0" in worker.log_tail()


@pytest.mark.parametrize("environment", [pytest.param("django-6", marks=pytest.mark.ci), "kafka-python-3"], ids=["django-6", "backport"])
def test_a_task_is_sent_on_commit_and_not_after_a_rollback(project):
    announced = project.shell("""
from functools import partial
from django.db import connections, transaction
connections.settings["other"] = connections.settings["default"]
def announce(task_result, **_):
    print(task_result.args[0])
signals.task_enqueued.connect(announce)

with transaction.atomic():
    for number in range(5):
        echo.enqueue("rolled back")
    transaction.set_rollback(True)
with transaction.atomic(using="other"):
    with transaction.atomic():
        echo.enqueue("rolled back in the other database")
    transaction.set_rollback(True, using="other")
with transaction.atomic(using="other"), transaction.atomic():
    with transaction.atomic():
        echo.enqueue("rolled back to a savepoint")
        transaction.set_rollback(True)
    echo.enqueue("committed")
    transaction.on_commit(partial(echo.enqueue, "from a hook"))
    print("before the commit")
transaction.set_autocommit(False)
with transaction.atomic():
    echo.enqueue("manual")
transaction.commit()
""")
    project.worker()
    project.wait_for(3)
    project.wait_until_finished()
    assert sorted(event["name"] for event in project.events()) == ["committed", "from a hook", "manual"]
    assert announced[0] == "before the commit" and sorted(announced[1:]) == ["committed", "from a hook", "manual"]


def test_a_refused_task_is_logged_and_raised_after_the_other_tasks_and_hooks(project):
    lines = project.shell("""
import logging
from django.db import transaction
from millrace.queues import RefusedError
class Printer(logging.Handler):
    def emit(self, record):
        print(record.getMessage())
logging.getLogger("millrace").addHandler(Printer(logging.ERROR))
def announce(task_result, **_):
    print("announced", task_result.args[0][:5])
signals.task_enqueued.connect(announce)
try:
    with transaction.atomic():
        for _ in range(2):
            print(echo.enqueue("x" * 2_000_000).id)
        echo.enqueue("small")
        transaction.on_commit(lambda: print("hook"))
except RefusedError:
    print("refused")
""")
    lost = [f"task shop.tasks.echo {result_id} may be lost, although its transaction is committed" for result_id in lines[:2]]
    assert lines[2:] == [*lost, "announced small", "hook", "refused"]
    project.worker()
    assert [event["name"] for event in project.wait_for(1)] == ["small"]


def test_a_short_outage_loses_one_task_of_a_transaction_and_is_raised_also_after_a_rollback(project):
    lines = project.shell("""
from django.db import transaction
from millrace.queues import Client, UnavailableError
def fail_once(*_):
    Client.send_encoded = send
    raise UnavailableError("the brokers are away")
def begin_outage(task_result, **_):
    if task_result.args[0] == "before":
        Client.send_encoded = fail_once
send = Client.send_encoded
signals.task_enqueued.connect(begin_outage)
try:
    with transaction.atomic():
        echo.enqueue("before")
        with transaction.atomic():
            transaction.set_rollback(True)
        for name in ["lost", "second", "third"]:
            echo.enqueue(name)
except UnavailableError:
    print("raised")
""")
    assert lines[-1] == "raised"
    project.worker()
    project.wait_for(3)
    project.wait_until_finished()
    assert sorted(event["name"] for event in project.events()) == ["before", "second", "third"]


def test_a_project_must_name_its_prefix_and_runs_only_its_own_tasks(project):
    project.shell('echo.enqueue("of the first project")')
    del project.options["PREFIX"]
    for command in [["check"], ["millrace_worker"], ["shell", "--command", "from shop.tasks import echo; echo.enqueue(1)"]]:
        program = project.start(*command)
        assert program.wait(60) == 1 and "PREFIX is missing" in program.log_tail(), program.log_tail()

    project.options["PREFIX"] = "second."
    project.shell('echo.enqueue("of the second project")')
    project.worker()
    assert [event["name"] for event in project.wait_for(1)] == ["of the second project"]
    assert unfinished(project.brokers, "tasks.default") == 1


@pytest.mark.parametrize("options", [{}, {"CONN_MAX_AGE": None, "CONN_HEALTH_CHECKS": True}], ids=["default", "persistent"])
def test_a_task_does_not_inherit_a_broken_database_connection(project, options):
    # django-q 76, django_dramatiq 19: "MySQL server has gone away" after an idle time.
    project.env["DATABASE_OPTIONS"] = json.dumps(options)
    project.worker()
    # Each queue has a child process. Until that has run a task, Django's checks may have a connection open in it.
    project.shell("misbehave.enqueue('open transaction'); echo.enqueue('before'); echo.using(queue_name='mail').enqueue('before')")
    project.wait_for(3)
    project.wait_until_finished()
    connections = f"SELECT id FROM information_schema.processlist WHERE db = '{project.database}'"
    until("only persistent connections are open", lambda: len(project.mariadb.query(connections)) == (2 if options else 0))
    for [id] in project.mariadb.query(connections):
        project.mariadb.query(f"KILL {id}")
    project.shell("echo.enqueue('after')")
    assert project.wait_for(1, name="after")[0]["attempt"] == 1


def test_a_task_can_end_its_child_processes_and_passes_on_no_locale(project):
    # RQ 709, Dramatiq 465, Procrastinate 1062: children inherit the worker's handling of SIGTERM, and a pool never ends.
    project.shell("change_locale.enqueue(); change_locale.enqueue(); start_children.enqueue()")
    worker = project.worker()
    first, second, children = project.wait_for(3)
    worker.finish()
    assert first["name"] == second["name"] == "en-us America/Chicago"
    assert (children["terminated"], children["exited"]) == ([-signal.SIGTERM], 7)
    assert unfinished(project.brokers, "tasks.default") == 0


def test_sigterm_finishes_the_running_task_and_leaves_the_others_untouched(project, tmp_path):
    # RQ 507 and 2236: SIGTERM has left jobs in no queue.
    project.shell("wait_for_file.enqueue('gate'); echo.enqueue('next'); wait_for_file.enqueue('never')")
    worker = project.worker()
    project.wait_for(1)
    os.kill(worker.pid, signal.SIGTERM)
    until("the worker announces its stop", lambda: "stopping" in worker.log_tail())
    (tmp_path / "gate").touch()
    assert worker.wait() == 0
    assert len(project.events("ended")) == 1 and unfinished(project.brokers, "tasks.default") == 2

    worker = project.worker()
    assert [(it["name"], it["attempt"]) for it in project.wait_for(3)] == [("gate", 1), ("next", 1), ("never", 1)]
    os.kill(worker.pid, signal.SIGINT)
    until("the worker announces its stop", lambda: "stopping" in worker.log_tail())
    assert worker.terminate() == -signal.SIGTERM, "the second signal ends it at once"


@pytest.mark.parametrize("new_brokers", [lambda: millrace.Broker(SHORT_LOCKS)], ids=["short-locks"])
def test_a_task_that_kills_its_workers_becomes_a_dead_letter(project):
    # RQ 152: the jobs of killed workers were lost.
    project.options["ATTEMPTS"] = 2
    project.shell("misbehave.enqueue('crash')")
    for _ in range(2):
        assert project.worker("--processes", "0").wait(60) == -signal.SIGKILL
    project.wait_until_finished()
    [letter] = project.dead_letters()
    assert (json.loads(letter["value"])["args"], letter["delivery.count"]) == (["crash"], "2")


@pytest.mark.long
def test_a_task_that_takes_longer_than_two_locks_runs_once(project):
    # Celery 5935: long tasks are delivered again after the visibility timeout.
    project.shell("echo.enqueue('slow', seconds=65)")
    workers = [project.worker(), project.worker()]
    [event] = project.wait_for(1)
    project.wait_until_finished()
    for worker in workers:
        worker.finish()
        assert "WARNING" not in worker.log_tail()
    assert event["attempt"] == 1 and len(project.events()) == 1


@pytest.mark.long
@pytest.mark.parametrize("new_brokers", [lambda: millrace.Cluster({"num.partitions": 3})], ids=["three-brokers"])
def test_no_task_is_lost_while_workers_and_brokers_are_killed(project):
    seed = int(os.environ.get("MILLRACE_FAULTS_SEED") or time.time())
    print("seed", seed)
    choose = random.Random(seed).choice
    cluster = project.brokers
    project.env["DATABASE_OPTIONS"] = json.dumps({"CONN_MAX_AGE": None})
    workers = [project.worker("--queue", "default", "--threads", "2") for _ in range(2)]
    web = project.start("shell", "--no-imports", "--command", """
from shop.tasks import *
number = 0
while number < 3000 or not Path("enough").exists():
    echo.enqueue(number, seconds=0.01)
    if number % 500 == 0:
        fail.enqueue(f"order {number}")
    number += 1
    time.sleep(0.005)
print(number)
""")

    def progress():
        project.wait_for(len(project.events()) + 100)

    rounds = [*cluster.brokers, choose(cluster.brokers)]
    for broker in rounds:
        progress()
        broker.kill()
        progress()
        victim = choose(range(len(workers)))
        assert workers[victim].exit_code() is None, workers[victim].log_tail()
        workers[victim].kill()
        workers[victim] = project.worker("--queue", "default", "--threads", "2")
        broker.start()
        cluster.wait_until_healthy()
    (project.directory / "enough").touch()
    assert web.wait(300) == 0, web.log_tail()
    count = int(web.lines()[0])
    project.wait_until_finished(400)
    for worker in workers:
        worker.finish()

    runs = Counter(it["name"] for it in project.events() if isinstance(it["name"], int))
    assert set(runs) == set(range(count))
    # A fault repeats at most the jobs of four threads, and one that was being enqueued.
    assert runs.total() - count <= 2 * len(rounds) * 5
    assert {json.loads(it["value"])["args"][0] for it in project.dead_letters()} == {f"order {it}" for it in range(0, count, 500)}
