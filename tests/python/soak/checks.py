"""Compares what Millrace shows with the application's ledger."""

import json

from .application import Application


def check_lag(app: Application) -> dict[str, int | None]:
    """A group's lag is unknown, or covers the records that were acknowledged before the command and are not processed after it.
    Skipped records therefore fail this check. Returns the lag of each service."""
    app.observe()
    backlogs = {name: app.backlog(name) for name in app.services}
    lags = {name: group["lag"] for name, group in app.groups(*app.services).items()}
    # An invoice is known to exist only if the pipeline had committed it before, so `audit` checks this group.
    backlogs.pop("accounts", None)
    app.observe()
    for name, backlog in backlogs.items():
        left, lag = app.ledger.unprocessed(name, backlog), lags[name]
        # librdkafka's automatic commit can include the record that the application is processing.
        in_progress = int(name in ("librdkafka", "avro") and app.services[name].is_consuming)
        assert lag is None or lag >= len(left) - in_progress, f"{name} has the lag {lag}, but has not processed {len(left)} records, such as {min(left)}"
    return lags


def check_not_healthy(app: Application, cause: str) -> None:
    done = app.attempt("cluster health")
    assert done.returncode != 0 and not done.stdout.startswith("healthy"), f"{cause}, but the cluster is shown as: {done.stdout}"


def check_prices(app: Application) -> None:
    """A new reader of the compacted topic finds the latest value of each key, and no deleted key. Needs a pause of the traffic."""
    lines = app.command("consume prices --from-beginning --until-end --output json").splitlines()
    found, expected = {record["key"]: record["value"] for record in map(json.loads, lines)}, app.ledger.latest_values("prices")
    wrong = [key for key in found | expected if found.get(key) != expected.get(key)]
    assert not wrong, f"these keys of prices lack their latest value: {wrong}"


def audit(app: Application) -> None:
    """Each service processes all acknowledged records, and then each lag is 0."""
    with app.without_traffic():
        left: dict[str, str] = {}

        def is_settled() -> bool:
            left.clear()
            for name, lag in check_lag(app).items():
                if (backlog := app.backlog(name)) or lag != 0:
                    left[name] = f"lag {lag}, {len(backlog)} unprocessed"
            return not left

        app.wait(lambda: f"all groups have caught up: {left}", is_settled)
        check_prices(app)
