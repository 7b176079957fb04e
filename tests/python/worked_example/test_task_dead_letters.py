"""The admin site, the status page and the commands agree about the dead letters of tasks."""

# ruff: noqa: F811 (fixtures)

import json
import subprocess
import urllib.request

import pytest

from harness.jobs import SHORT_LOCKS, millrace
from harness.paths import MILLRACE
from harness.waiting import until

from .test_task_operations import ADMIN, age_running_tasks
from .test_task_results import column, shop, table, wait_for_statuses  # noqa: F401 (fixtures)
from .test_tasks import Project, environment, new_brokers, project  # noqa: F401 (fixtures)

pytestmark = pytest.mark.xdist_group("tasks")
PAYMENTS = """
from shop.limited import *
from shop.tasks import *
@task
@limits(attempts=1)
def pay(name, padding=""):
    if not Path(name).exists():
        raise ValueError("die Bank antwortet nicht")
    note("ran", name=name)
@task
@limits(attempts=1)
def refund(name):
    pay.func(name)
"""


def command(site: Project, *arguments: str) -> str:
    argv = [MILLRACE, *arguments, "--bootstrap-server", site.brokers.bootstrap_servers]
    return subprocess.run(argv, check=True, timeout=120, stdout=subprocess.PIPE, text=True).stdout


def pages(site: Project, path: str) -> list[dict]:
    answers = []
    for broker in getattr(site.brokers, "brokers", [site.brokers]):
        with urllib.request.urlopen(f"{broker.http_url}/api/{path}", timeout=60) as response:
            answers.append(json.load(response))
    return answers


def wait_for_failures(site: Project, expected: int) -> None:
    def shown() -> set[tuple[int, int]]:
        return {(page["failed_jobs"]["jobs"], page["failed_jobs"]["unknown_queues"]) for page in pages(site, "status")}

    until(lambda: f"{expected} failed jobs: {shown()}\n{site.programs[-1].log_tail()}", lambda: shown() == {(expected, 0)}, 60, 0.3)
    assert len(command(site, "dead-letters", "list", "tasks.default", "-o", "json").splitlines()) == expected


def expire_rows(site: Project) -> None:
    site.mariadb.query(f"UPDATE {table(site)} SET finished_at = finished_at - INTERVAL 20 DAY")


@pytest.fixture
def payments(shop: Project) -> Project:
    shop.env["ADMIN_SITE"] = "yes"
    shop.add_module(PAYMENTS)
    shop.run("migrate")
    return shop


@pytest.mark.parametrize(
    "new_brokers",
    [pytest.param(millrace.Broker, marks=pytest.mark.ci), pytest.param(lambda: millrace.Cluster({"num.partitions": 3}), marks=pytest.mark.long)],
    ids=["one-broker", "three-brokers"],
)
def test_a_payment_that_is_retried_in_the_admin_site_runs_once(payments: Project) -> None:
    # Their dead letters need several reads.
    *_, paid, unpaid = payments.shell("""
from added import *
for _ in range(8): pay.enqueue("large", "x" * 500_000)
refund.enqueue("refund"); print(pay.enqueue("paid").id); print(pay.enqueue("unpaid").id)
""")
    payments.worker("--queue", "default")
    wait_for_statuses(payments, *["FAILED"] * 11)
    wait_for_failures(payments, 11)
    for page in pages(payments, "group?name=tasks.default"):
        assert [(cause["task"], cause["jobs"]) for cause in page["failures"]["causes"]["rows"]] == [("added.pay", 10), ("added.refund", 1)]

    (payments.directory / "paid").touch()
    payments.shell(f"{ADMIN}\nact('change', 'retry', {[paid, unpaid]})")
    wait_for_statuses(payments, *["FAILED"] * 9, "SUCCESSFUL", "FAILED")
    until("the second failure has its dead letter", lambda: len(payments.dead_letters()) == 12, 60)
    wait_for_failures(payments, 10)

    expire_rows(payments)
    wait_for_statuses(payments)
    assert command(payments, "dead-letters", "retry", "tasks.default", "--all", "--yes").startswith("sent 10 jobs")
    until("the others fail again", lambda: len(payments.dead_letters()) == 22, 60)
    assert [event["name"] for event in payments.events()] == ["paid"]

    until("the helper is a part of its queue", lambda: all(page["helper"] for page in pages(payments, "group?name=tasks.default")), 60)
    assert all([row["name"] for row in page["groups"]["rows"]] == ["tasks.default"] for page in pages(payments, "status"))


@pytest.mark.long
@pytest.mark.parametrize("new_brokers", [lambda: millrace.Broker(SHORT_LOCKS)], ids=["short-locks"])
def test_the_dead_letter_of_a_cancelled_task_is_not_sent_back(payments: Project) -> None:
    [killed] = payments.shell("print(wait_for_file.enqueue('never').id)")
    for attempt in (1, 2, 3):
        worker = payments.worker("--queue", "default")
        payments.wait_for(attempt)
        worker.kill()
    wait_for_failures(payments, 1)

    age_running_tasks(payments)
    payments.shell(f"{ADMIN}\nact('change', 'cancel', {[killed]})")
    payments.run("millrace_sweep")
    wait_for_failures(payments, 0)
    assert command(payments, "dead-letters", "retry", "tasks.default", "--all", "--yes").startswith("sent 0 jobs")


@pytest.mark.long
def test_a_sweep_before_the_first_worker_creates_no_topic(payments: Project) -> None:
    payments.run("millrace_sweep")
    assert "dlq." not in command(payments, "topics", "list")

    payments.shell("import added; added.pay.enqueue('paid')")
    payments.worker("--queue", "default")
    wait_for_failures(payments, 1)


@pytest.mark.long
def test_a_payment_that_the_command_sends_back_does_not_start_and_names_the_admin_site(payments: Project) -> None:
    payments.shell("import added; added.pay.enqueue('paid')")
    payments.worker("--queue", "default")
    wait_for_failures(payments, 1)

    (payments.directory / "paid").touch()
    command(payments, "dead-letters", "retry", "tasks.default", "--all", "--yes")
    until("the refused start has its dead letter", lambda: len(payments.dead_letters()) == 2, 60)
    assert payments.events() == []
    assert "retry it in the admin site" in command(payments, "dead-letters", "list", "tasks.default")


@pytest.mark.long
def test_a_row_outlives_its_expiry_until_the_brokers_know_of_its_retry(payments: Project) -> None:
    [paid] = payments.shell("import added; print(added.pay.enqueue('paid').id)")
    worker = payments.worker("--queue", "default")
    wait_for_failures(payments, 1)
    # The journal refuses every entry.
    command(payments, "topics", "create", "dlq.tasks.default.retried", "--config", "max.message.bytes=70")
    (payments.directory / "paid").touch()
    payments.shell(f"{ADMIN}\nact('change', 'retry', {[paid]})")
    wait_for_statuses(payments, "SUCCESSFUL")
    worker.finish()

    # As after an upgrade, when only the number of retries is known.
    payments.run("migrate", "millrace_results", "0002")
    payments.run("migrate")
    expire_rows(payments)
    sweep = payments.start("millrace_sweep")
    assert sweep.wait(120) == 1 and "cannot resolve the dead letters" in sweep.log_tail()
    assert column(payments, "status") == ["SUCCESSFUL"]

    command(payments, "config", "unset", "topic", "dlq.tasks.default.retried", "max.message.bytes")
    payments.run("millrace_sweep")
    wait_for_failures(payments, 0)
    payments.run("millrace_sweep")
    assert column(payments, "status") == []


def retry_until_paid(site: Project, *others: str) -> str:
    """The payment `paid` fails with the others, and succeeds after a retry in the admin site. Returns its id."""
    paid, *_ = site.shell(f"import added\nfor name in {['paid', *others]}: print(added.pay.enqueue(name).id)")
    worker = site.worker("--queue", "default")
    wait_for_failures(site, 1 + len(others))
    (site.directory / "paid").touch()
    site.shell(f"{ADMIN}\nact('change', 'retry', {[paid]})")
    wait_for_statuses(site, "SUCCESSFUL", *["FAILED"] * len(others))
    worker.finish()
    return paid


def unsettled_after_expiry(site: Project) -> list[int]:
    """The offsets of the jobs that `retry --all` would send once all rows are gone."""
    expire_rows(site)
    site.run("millrace_sweep")
    site.run("millrace_sweep")
    assert column(site, "status") == []
    return [json.loads(line)["cause"]["offset"] for line in command(site, "dead-letters", "list", "tasks.default", "-o", "json").splitlines()]


@pytest.mark.long
def test_a_dead_letter_without_a_copy_is_resolved(payments: Project) -> None:
    command(payments, "config", "set", "group", "tasks.default", "errors.deadletterqueue.copy.record.enable=false")
    retry_until_paid(payments, "unpaid")
    assert "added.pay" not in command(payments, "consume", "dlq.tasks.default", "--from-beginning", "--until-end")
    assert unsettled_after_expiry(payments) == [1]


@pytest.mark.long
def test_a_pass_keeps_the_rows_whose_dead_letters_it_may_have_missed_and_a_pause_follows_it(payments: Project) -> None:
    paid = retry_until_paid(payments)
    lines = payments.shell(f"""
import time
from unittest.mock import patch
from millrace.django.results import dead_letters, store, sweeper
backend = echo.get_backend()
queue, request, now = backend.queue("default"), backend.client.request, time.monotonic
def read_letter():
    store.note_dead_letter(dict(id="{paid}"))
def show(step):
    print(step, store.with_id("{paid}").filter(store.has_outdated_letters()).exists())

read_letter()
for _ in dead_letters.resolve(backend.alias, "default", queue):
    read_letter()
show("read during the pass")

sweeping = sweeper.Sweeper(backend, [])
with patch.object(type(backend.client), "request", lambda _, method, path, *rest: [] if "/records?" in path else request(method, path, *rest)):
    [problem] = sweeper.Sweeper(backend, []).sweep()
assert "has no committed record from offset 0" in problem, problem
show("short read")

assert sweeping.sweep() == []
show("whole pass")
read_letter()
for seconds in (15, 700):
    with patch.object(sweeper, "time") as clock:
        clock.monotonic = lambda: now() + seconds
        assert sweeping.sweep() == []
    show(seconds)
""")
    assert lines == ["read during the pass True", "short read True", "whole pass False", "15 True", "700 False"]
