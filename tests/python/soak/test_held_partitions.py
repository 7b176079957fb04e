"""`held.partitions` keeps the order of each key while a topic grows."""

import json
import time
import urllib.request
from pathlib import Path

import pytest

from harness.credentials import metric
from http_api.support import Api

from .application import Application
from .application_ledger import KEYS
from .checks import check_lag
from .faults import broker_down
from .services import LIBRARIES

HELD = "the partitions of 'orders' from 2 on are held until 2100-01-01T00:00:00Z at the latest"
YEAR_2100_MS = 4_102_444_800_000


def refusal(app: Application, line: str) -> str:
    done = app.attempt(line)
    assert done.returncode != 0, f"millrace {line}: {done.stdout}"
    return done.stderr


def grow_with_a_hold(app: Application) -> None:
    for value in ["2", "2:600000", "2:4102444800", f"0:{YEAR_2100_MS}", f"2:{1 << 62}"]:
        assert "COUNT:DEADLINE" in refusal(app, f"config set topic orders held.partitions={value}")
    assert "which is 2" in refusal(app, f"config set topic orders held.partitions=1:{YEAR_2100_MS}")
    app.command(f"config set topic orders held.partitions=2:{YEAR_2100_MS}")
    assert "a multiple of 2" in refusal(app, "topics alter orders --partitions 3")
    app.command("topics alter orders --partitions 4")
    again = refusal(app, "topics alter orders --partitions 8")
    assert "already grown" in again and "not removed" not in again, again
    assert "an earlier growth" in refusal(app, f"config set topic orders held.partitions=4:{YEAR_2100_MS}")


def check_that_the_hold_is_shown(app: Application, directory: Path) -> None:
    assert HELD in app.attempt("groups describe java").stderr
    assert HELD in app.attempt("groups list").stderr
    for line in [f"topics copy orders copy --state-dir {directory}", f"topics save orders {directory}/saved", "consume orders --contains 注文"]:
        assert HELD in refusal(app, line)
    assert "注文" in app.command("consume orders:0 --contains 注文 --count 1")
    for node, broker in enumerate(app.cluster.brokers):
        assert Api(app.api_ports).ok("/topics/orders/partitions/2/records?offset=0", method="GET", broker=node) == []
        for path in ["status", "search?topics=orders&partition=2"]:
            with urllib.request.urlopen(f"http://127.0.0.1:{broker.http_port}/api/{path}") as page:
                assert HELD in str(json.load(page)["problems"])
    assert max(metric(broker, "held_until_seconds", partition="2") for broker in app.cluster.brokers) == YEAR_2100_MS // 1000


@pytest.mark.ci
def test_40_keys_keep_their_order_while_a_topic_grows(app: Application, tmp_path: Path) -> None:
    app.launch(LIBRARIES)
    app.command("topics create orders --partitions 2")
    # The backlog needs several fetches, so the newer records would overtake it.
    older = app.write("orders", 600, 10_000, ["java"])
    grow_with_a_hold(app)
    app.renew_producers("orders")
    newer = app.write("orders", 400, producers=["java"])
    for name in LIBRARIES:
        app.command(f"groups reset {name} --topic orders --to earliest --yes")
    app.start(*LIBRARIES)
    app.wait_until_processed(older, *LIBRARIES)
    check_that_the_hold_is_shown(app, tmp_path)

    added = app.partitions("orders")[2:]
    held = sum(partition["end_offset"] for partition in added)
    assert held > 100
    with broker_down(app, added[0]["leader"]):
        app.wait("only the held records are lag", lambda: set(check_lag(app).values()) == {held})
    assert all(set(app.ledger.processed[name].values()) == {0, 1} for name in LIBRARIES)

    app.command("config unset topic orders held.partitions")
    app.wait_until_processed(newer, *LIBRARIES)
    assert len({record.key for record in app.ledger.records}) == KEYS
    assert not {name: keys for name in LIBRARIES if (keys := app.ledger.keys_out_of_order(name, older | newer))}


@pytest.mark.long
def test_held_records_outlast_their_retention_and_are_released_at_the_deadline(app: Application) -> None:
    app.launch(["librdkafka"])
    app.command("topics create orders --config retention.ms=1 --config retention.bytes=1")
    app.command(f"config set topic orders held.partitions=1:{YEAR_2100_MS}")
    app.command("topics alter orders --partitions 2")
    # The second expiry shows that each broker has had time to delete the first records.
    for _ in range(2):
        app.write("orders", 300, 10_000, ["librdkafka"])
        app.wait("the first partition has expired", lambda: (log := app.partitions("orders")[0])["first_offset"] == log["end_offset"])
    held = app.partitions("orders")[1]
    assert held["first_offset"] == 0 < held["end_offset"]

    deadline_s = int(time.time()) + 4
    app.command(f"config set topic orders held.partitions=1:{deadline_s * 1000}")
    # Only the release can end this fetch in time.
    waiting = "-X fetch.max.wait.ms=900000 -X request.timeout.ms=1000000"
    offsets = app.command(rf"consume orders:1 --from-beginning --count {held['end_offset']} --format '%o\n' {waiting}")
    assert time.time() >= deadline_s
    assert list(map(int, offsets.split())) == list(range(held["end_offset"]))

    assert "has passed" in refusal(app, "topics alter orders --partitions 4")
    app.wait("retention applies again", lambda: app.partitions("orders")[1]["first_offset"] == held["end_offset"])
    assert time.time() >= deadline_s + 12, "consumers have twelve checks of the retention to catch up"
