"""What happens in an application's life. To add an operation, write a function with `@operation`.

An operation begins and ends with a healthy cluster, running consumers and traffic. It takes all random decisions from `choices`.
It need not check deliveries, because the test compares each lag with the ledger afterwards, and audits each round.
"""

import random
import shutil
import time
from collections.abc import Callable

from .application import OFFSETS_RETENTION_S, Application
from .checks import check_lag, check_prices
from .faults import any_fault, broker_down, coordinator_killed
from .services import LIBRARIES

Operation = Callable[[Application, random.Random], None]
OPERATIONS: dict[str, Operation] = {}
# With 200 records of this size, a partition exceeds a segment and the default limit of a fetch.
LARGE = 20_000
# A topic with this many partitions no longer doubles.
DOUBLED_MAX = 32


def operation(function: Operation) -> Operation:
    OPERATIONS[function.__name__] = function
    return function


def redeploy(app: Application, *services: str) -> None:
    app.stop(*services)
    app.start(*services)


def grow(app: Application, topic: str, added: int) -> None:
    """Kafka's tool grows to any count. The producers notice the new partitions before the consumers do."""
    app.command(f"kafka-topics --alter --topic {topic} --partitions {len(app.partitions(topic)) + added}")
    app.renew_producers(topic)


@operation
def add_partitions(app: Application, choices: random.Random) -> None:
    """The queue has no workers meanwhile, and the groups keep running."""
    app.stop("workers")
    for topic in ["orders", "invoices", "events", "jobs"]:
        grow(app, topic, choices.randint(1, 2))
    for topic in ["orders", "events", "jobs"]:
        app.write(topic)
    check_lag(app)
    app.start("workers")
    with coordinator_killed(app, choices.choice(LIBRARIES)):
        app.write("orders")
    redeploy(app, *app.consumers_of("orders"), "accounts", "avro")


@operation
def add_partitions_in_key_order(app: Application, choices: random.Random) -> None:
    """The manual's recipe: the producers pause until the groups have caught up."""
    count, consumers = len(app.partitions("orders")), app.consumers_of("orders")
    if count >= DOUBLED_MAX:
        return
    with app.without_traffic():
        older = app.write("orders", size=LARGE, producers=["java"])
        with any_fault(app, choices):
            app.wait_until_processed(older, *consumers)
        grow(app, "orders", count)
    newer = app.write("orders", producers=["java"])
    # By default, a running consumer looks for new partitions only every five minutes.
    redeploy(app, *consumers)
    app.wait_until_processed(newer, *consumers)
    for name in consumers:
        assert not app.ledger.keys_out_of_order(name, older | newer), name


@operation
def scale_to_zero(app: Application, choices: random.Random) -> None:
    """An autoscaler would wake the consumers by the metric."""
    name = choices.choice([*LIBRARIES, "pipeline"])
    app.stop(name, "workers")
    written = app.write("orders", size=LARGE)
    app.write("jobs", size=LARGE)
    check_lag(app)
    group = app.services[name].group
    app.wait(f"the metrics have the lag of {name}", lambda: app.metric("millrace_group_lag_records", consumergroup=group) >= len(written))
    app.start(name, "workers")


@operation
def start_a_declared_group(app: Application, choices: random.Random) -> None:
    """A group that has never had a member gets all records, as that of a ConsumerGroup with `minReplicas: 0` must."""
    service = app.services[choices.choice(["kafka-python", "librdkafka", "java"])]
    app.stop(service.name)
    service.group = f"{service.name}-{choices.getrandbits(32):x}"
    app.command(f"config set group {service.group} consumer.earliest.topics=orders")
    app.ledger.processed[service.name].clear()
    written = app.write("orders")
    app.start(service.name)
    app.wait_until_processed(written, service.name)


@operation
def kill_a_coordinator(app: Application, choices: random.Random) -> None:
    with coordinator_killed(app, choices.choice(list(app.services))):
        app.write("prices", size=LARGE)
        app.write("orders")
        check_lag(app)


@operation
def restart_brokers_in_turn(app: Application, choices: random.Random) -> None:
    for node in choices.sample(range(3), 3):
        with broker_down(app, node, is_killed=False):
            app.write("orders", 40)


@operation
def restart_a_quiet_consumer(app: Application, _: random.Random) -> None:
    """The group's last commit is older than `offsets.retention.minutes`, and the brokers look for expired offsets while it is empty."""
    app.wait("the last commit is old", lambda: time.monotonic() - app.last_processed_at["refunds"] > OFFSETS_RETENTION_S + 5)
    app.stop("refunds")
    stopped_at, written = time.monotonic(), app.write("refunds", 100)
    app.wait("the brokers have looked for expired offsets", lambda: time.monotonic() - stopped_at > 3)
    app.start("refunds")
    app.wait_until_processed(written, "refunds")


@operation
def let_unread_records_expire(app: Application, _: random.Random) -> None:
    """Millrace reports the loss, and a declared group gets all records that remain."""
    # Nothing expires for a day after a restore. A group that has been empty since before it could expire with the end of that pause.
    app.wait("all groups have members", lambda: all(group["members"] for group in app.groups(*app.services).values()))
    app.command("config set broker default object.storage.restore.retention.pause.ms=0")
    app.command("config set group avro consumer.earliest.topics=events")
    with app.without_traffic():
        app.stop("avro")
        reported = app.groups("avro")["avro"]["lost_records"]
        app.write("events")
        app.command("config set topic events retention.ms=1 --yes")
        app.wait("the events have expired", lambda: all(log["first_offset"] == log["end_offset"] for log in app.partitions("events")))
        app.command("config unset topic events retention.ms")
        lost = app.backlog("avro")
        app.wait(f"{len(lost)} lost records are reported", lambda: app.groups("avro")["avro"]["lost_records"] >= reported + len(lost))
        app.ledger.excused["avro"] |= lost
    app.write("events")
    app.start("avro")


@operation
def take_a_restore_point(app: Application, _: random.Random) -> None:
    app.command("backup now")
    app.command("backup verify")


@operation
def remove_an_object_of_the_backup(app: Application, choices: random.Random) -> None:
    """The brokers still have its records, so they upload them again."""
    topic = app.json("topics describe orders")[0]
    directory = app.backup / app.json("backup now")["backup"] / "topics" / topic["id"]
    # The next upload replaces a small object anyway. The largest partition has one whose loss the brokers must find.
    logs = sorted((log for log in topic["partitions"] if log["end_offset"]), key=lambda log: log["bytes"])
    for partition in {logs[-1]["partition"], choices.choice(logs)["partition"]}:
        objects = list(directory.glob(f"{partition}/{0:020}-*"))
        assert objects, f"the backup has no records of orders-{partition}"
        for path in objects:
            path.unlink(missing_ok=True)
    app.wait("the backup is whole again", lambda: app.attempt("backup verify").returncode == 0)


@operation
def remove_the_root_of_the_backup(app: Application, _: random.Random) -> None:
    """The object `cluster` and the newest restore point are lost."""
    # Directly after a restore, the newest point would be the only one. Without any, the brokers must suspect a wrong store.
    app.command("backup now")
    directory = app.backup / app.json("backup now")["backup"]
    max(directory.glob("points/[0-9]*")).unlink()
    (directory / "cluster").unlink()
    app.wait("the object is back", (directory / "cluster").exists)
    app.command("backup now")
    app.command("backup verify")


@operation
def read_a_backlog_from_the_store(app: Application, choices: random.Random) -> None:
    """The transactions and the queue stay tiered for all later operations."""
    app.stop("accounts", "workers")
    for topic in ["invoices", "jobs"]:
        app.command(f"config set topic {topic} remote.storage.enable=true local.retention.ms=1000")
    with app.without_traffic():
        jobs, orders = app.write("jobs", size=LARGE), app.write("orders", size=LARGE)
        app.wait_until_processed(orders, "pipeline")
        for topic in ["invoices", "jobs"]:
            app.wait(f"{topic} has left the disks", lambda topic=topic: not any(log["bytes"] for log in app.partitions(topic)))
    check_lag(app)
    with any_fault(app, choices):
        app.start("accounts", "workers")
        app.wait_until_processed(orders, "accounts")
        app.wait_until_processed(jobs, "workers")


@operation
def delete_and_undelete_topics(app: Application, _: random.Random) -> None:
    """The newest transactions and prices may be in no restore point yet. Afterwards `accounts` reads all invoices again."""
    with app.without_traffic():
        app.write("prices")
        app.wait_until_processed(app.write("orders"), "pipeline")
        app.stop("pipeline", "accounts")
        app.command("topics delete invoices prices --yes")
        for topic in ["invoices", "prices"]:
            app.command(f"backup restore {topic}")
        app.wait_until_healthy()
        check_prices(app)
        app.renew_producers("prices")
    app.command("groups reset accounts --topic invoices --to earliest --yes")
    app.ledger.processed["accounts"].clear()
    app.start("pipeline", "accounts")


@operation
def restore_the_cluster(app: Application, _: random.Random) -> None:
    lose_all_disks(app, loses_store=False)


@operation
def restore_a_copy_of_the_backup(app: Application, _: random.Random) -> None:
    lose_all_disks(app, loses_store=True)


def lose_all_disks(app: Application, loses_store: bool) -> None:
    """This happens directly after a restore point in which each busy group has a backlog."""
    off_site = app.backup.with_name("off-site")
    with app.without_traffic():
        app.stop(*app.services)
        for topic in ["orders", "prices", "events", "jobs"]:
            app.write(topic)
        app.command("backup now")
        if loses_store:
            off_site.mkdir()
            app.command(f"backup copy --to file://{off_site}")
        for broker in app.cluster.brokers:
            broker.kill()
            shutil.rmtree(broker.data)
            broker.overrides["object.storage.restore.from"] = "latest"
        if loses_store:
            shutil.rmtree(app.backup)
            off_site.rename(app.backup)
        for service in app.services.values():
            service.close()
        app.cluster.start()
        app.wait_until_healthy()
        for service in app.services.values():
            service.launch()
        check_lag(app)
        check_prices(app)
        app.start(*app.services)
