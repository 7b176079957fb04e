"""An application with default clients processes each acknowledged record, or Millrace reports the loss, while operations and
faults follow each other in the order of a seed. `make life` runs the long form."""

import os
import random
import time

import pytest

from . import scheduled  # noqa: F401 (adds an operation)
from .application import PRODUCERS, Application
from .checks import audit, check_lag
from .operations import OPERATIONS
from .services import SERVICES

SEED = int(os.environ.get("MILLRACE_LIFE_SEED") or random.randrange(1 << 32))
# New rounds begin for this long.
SECONDS = int(os.environ.get("MILLRACE_LIFE_SECONDS") or 0)
CHOSEN = os.environ.get("MILLRACE_LIFE_OPERATIONS", "").replace(",", " ").split()
SHORT = ["add_partitions", "scale_to_zero", "start_a_declared_group", "let_unread_records_expire", "restart_brokers_in_turn"]


def begin(app: Application) -> None:
    """A new group starts at the end by default, so a record counts only if it is sent after all groups have their positions."""
    app.launch(SERVICES)
    app.command("topics create orders invoices events jobs refunds")
    app.command("topics create prices --partitions 2 --config cleanup.policy=compact")
    app.start(*SERVICES)
    app.busy_topics = list(PRODUCERS)
    for name in SERVICES:
        app.wait(f"{name} has processed a record", lambda name=name: app.ledger.processed[name])
    with app.without_traffic():
        for name in SERVICES:
            app.ledger.excused[name] = set(range(len(app.ledger.records)))
        audit(app)
    app.busy_topics = [topic for topic in PRODUCERS if topic != "refunds"]


def live(app: Application, names: list[str], choices: random.Random) -> None:
    for name in names:
        print(time.strftime("%T"), name, flush=True)
        OPERATIONS[name](app, choices)
        check_lag(app)
    audit(app)
    print(time.strftime("%T"), f"all {len(app.ledger.records):,} records are accounted for", flush=True)
    check = app.verdicts.check
    app.wait("the verdicts have been compared", lambda: check.compared)
    print(f"{check.compared} verdicts were compared, {check.checked_as_healthy} of them on healthy groups", flush=True)


@pytest.mark.ci
def test_a_short_life(app: Application) -> None:
    """The seed is fixed, so that each run of CI takes the same steps. The quiet time of the last one overlaps with the others."""
    choices = random.Random(1)
    begin(app)
    live(app, [*choices.sample(SHORT, len(SHORT)), "restart_a_quiet_consumer"], choices)


@pytest.mark.long
def test_a_long_life(app: Application) -> None:
    """Each round has all operations in another order."""
    print(f"\nSEED={SEED}", flush=True)
    assert set(CHOSEN) <= set(OPERATIONS), f"the operations are {', '.join(OPERATIONS)}"
    choices, end = random.Random(SEED), time.monotonic() + SECONDS
    for broker in app.cluster.brokers:
        # A broker looks for missing objects of two partitions in each interval.
        broker.overrides["object.storage.upload.interval.ms"] = 4000
    begin(app)
    while True:
        live(app, CHOSEN or choices.sample(list(OPERATIONS), len(OPERATIONS)), choices)
        if time.monotonic() >= end:
            break
