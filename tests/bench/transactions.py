#!/usr/bin/env python3
"""Measures transactions and KIP-848 groups beside a warm Apache Kafka."""

import argparse
import contextlib
import os
import socket
import struct
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from unittest import mock

import cluster
import compare
import members
import security
import wire
from security import CACHE, progress, spread, table

BROKERS = {"Millrace": False, "Apache Kafka": True}
CLIENTS = {
    "Java": ["java", "-Xmx256m", "-XX:+UseSerialGC", "-cp", f"{CACHE}/java:{compare.LIBS}/*", "TransactionLoad"],
    "librdkafka": [f"{CACHE}/venvs/confluent-kafka/bin/python", f"{compare.ROOT}/tests/python/clients/transaction_load.py"],
}
ONE_REPLICA = ["offsets.topic.replication.factor=1", "transaction.state.log.replication.factor=1", "transaction.state.log.min.isr=1"]
GROUP, TRANSACTION = 0, 1
DEADLINE_S = 600

# For each broker, the values of one figure.
Figures = dict[str, list[float]]


def row(title: str, figures: Figures, digits: int = 0) -> list[str]:
    ours, theirs = (figures[name] for name in BROKERS)
    ratios = [first / second for first, second in zip(ours, theirs, strict=True) if second]
    return [title, spread(ours, digits), spread(theirs, digits), spread(ratios) if ratios else "–"]


def comparison(title: str, rows: list[list[str]]) -> str:
    return table([[title, *BROKERS, "ratio"], *rows])


def warm(name: str, window: Callable[[], float], arguments: argparse.Namespace) -> None:
    """Repeats `window`, which returns a cost, until three agree within 10 % or no longer fall."""
    at_least = security.KAFKA_WARM_UP_MIN if BROKERS[name] else security.WARM_UP_MIN
    costs: list[float] = []
    for _ in range(arguments.warm_up):
        costs.append(window())
        progress(f"warming {name}: {costs[-1]:.4f} s")
        if len(costs) >= at_least and (max(costs[-3:]) <= 1.1 * min(costs[-3:]) or costs[-1] >= costs[-3]):
            return
    print(f"\n{name} was not steady after {arguments.warm_up} windows.")


def coordinator(connection: socket.socket, kind: int, key: str) -> int | None:
    """The node id of a coordinator, from FindCoordinator v1."""
    answer = wire.ask(connection, 10, 1, wire.text(key.encode()) + bytes([kind]))
    error, message_bytes = struct.unpack_from(">hh", answer, 4)
    return None if error else struct.unpack_from(">i", answer, 8 + max(message_bytes, 0))[0]


class Cluster(cluster.Cluster):
    """Three brokers on loopback, so that two clusters can run in turn."""

    def __init__(self, directory: str, is_kafka: bool, stack: contextlib.ExitStack) -> None:
        log = stack.enter_context(Path(directory, "log").open("w"))  # noqa: SIM115
        ports = {node: (compare.free_port(), compare.free_port()) for node in range(1, cluster.BROKERS + 1)}
        voters = ",".join(f"{node}@127.0.0.1:{port}" for node, (_, port) in ports.items())
        commands = {}
        for node, (port, controller) in ports.items():
            properties = Path(directory, f"{node}.properties")
            properties.write_text(
                f"process.roles=broker,controller\nnode.id={node}\ncontroller.quorum.voters={voters}\n"
                f"listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller}\n"
                f"controller.listener.names=CONTROLLER\nlog.dirs={directory}/{node}\nmin.insync.replicas=2\n"
            )
            commands[node] = cluster.millrace(properties, log)
            if is_kafka:
                commands[node] = ["java", *security.KAFKA_JVM.split(), *cluster.kafka(properties, log)[-4:]]
        self.brokers = {node: compare.Broker(command, ports[node][0], log) for node, command in commands.items()}
        stack.callback(self.stop)
        self.bootstrap = ",".join(broker.bootstrap for broker in self.brokers.values())
        for broker in self.brokers.values():
            broker.wait_until(wire.answers)
        self.create("load", 3)


@contextlib.contextmanager
def clusters() -> Iterator[dict[str, Cluster]]:
    with contextlib.ExitStack() as stack:
        yield {
            name: Cluster(stack.enter_context(tempfile.TemporaryDirectory(prefix="millrace-bench-")), is_kafka, stack)
            for name, is_kafka in BROKERS.items()
        }


class Load:
    """A producer for each cluster, with default settings. The name of the client is the transactional id."""

    def __init__(self, client: str) -> None:
        self.client = client
        self.process = subprocess.Popen(CLIENTS[client], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def commit(self, brokers: Cluster, count: int) -> float:
        """Returns the seconds that `count` transactions take."""
        started = time.monotonic()
        print(count, brokers.bootstrap, self.client, file=self.process.stdin, flush=True)
        if not self.process.stdout.readline():
            raise SystemExit(f"{self.client} has failed")
        return time.monotonic() - started

    def close(self) -> None:
        self.process.kill()
        self.process.wait()


@contextlib.contextmanager
def warm_load(client: str, both: dict[str, Cluster], arguments: argparse.Namespace) -> Iterator[Load]:
    with contextlib.closing(Load(client)) as load:
        for name, brokers in reversed(both.items()):
            warm(name, lambda brokers=brokers: load.commit(brokers, arguments.transactions), arguments)
        yield load


def measure_rate(arguments: argparse.Namespace) -> str:
    rows = []
    with clusters() as both:
        for client in CLIENTS:
            rates: Figures = {name: [] for name in both}
            with warm_load(client, both, arguments) as load:
                for name, brokers in [*both.items()] * arguments.pairs:
                    own_us, client_s = brokers.cpu_us(), security.cpu_s(load.process)
                    seconds = load.commit(brokers, arguments.transactions)
                    own_s, client_s = (brokers.cpu_us() - own_us) / 1e6, security.cpu_s(load.process) - client_s
                    rates[name].append(arguments.transactions / seconds)
                    progress(f"{name}: {rates[name][-1]:.0f}/s (brokers {own_s / seconds:.0%} busy, {client} {client_s / seconds:.0%})")
            rows.append(row(f"{client}: transactions/s", rates))
    return comparison("one producer, three brokers, 10 records of 100 B in three partitions", rows)


def commit_after_kill(load: Load, brokers: Cluster) -> float:
    """The seconds from the death of the coordinator, between two transactions, to the next commit."""
    time.sleep(cluster.FAILURE_INTERVAL_S)
    load.commit(brokers, 10)
    with brokers.brokers[1].connect() as connection:
        victim = brokers.brokers[coordinator(connection, TRANSACTION, load.client)]
    killed = time.monotonic()
    victim.process.kill()
    victim.process.wait()
    load.commit(brokers, 1)
    seconds = time.monotonic() - killed
    victim.start()
    for topic in ["load", "__transaction_state"]:
        brokers.wait_in_sync(topic)
    return seconds


def measure_failover(arguments: argparse.Namespace) -> str:
    rows = []
    with clusters() as both:
        for client in CLIENTS:
            with warm_load(client, both, arguments) as load:
                waits = {name: [commit_after_kill(load, brokers) for _ in range(arguments.pairs)] for name, brokers in both.items()}
            rows.append(row(f"{client}: next commit after, s", waits, 2))
    return comparison("coordinator killed", rows)


def settle(group: list[members.Member], partitions: int) -> None:
    """Sends heartbeats until all members have the same epoch and an even share of the partitions."""
    deadline = time.monotonic() + DEADLINE_S
    while time.monotonic() < deadline:
        for member in group:
            member.heartbeat()
        shares = [len(member.partitions) for member in group]
        if len({member.epoch for member in group}) == 1 and sum(shares) == partitions and max(shares) - min(shares) <= 1:
            return
    raise SystemExit("the group does not settle")


def join(group: list[members.Member], partitions: int) -> tuple[float, int]:
    """One more member joins and leaves. Returns the seconds until the broker has computed the assignment with it, and how many
    partitions the other members had to give up."""
    # Kafka computes at most one assignment a second.
    time.sleep(1.1)
    before = [member.partitions for member in group]
    new, started = members.Member(group[0].connection, group[0].topic), time.monotonic()
    while new.epoch <= group[0].epoch:
        if time.monotonic() > started + DEADLINE_S:
            raise SystemExit("the new member gets no assignment")
        new.heartbeat()
    seconds = time.monotonic() - started
    revoked = 0
    for member, owned in zip(group, before, strict=True):
        member.heartbeat()
        revoked += len(owned - member.partitions)
    settle([*group, new], partitions)
    new.epoch, new.partitions = -1, set()
    new.heartbeat()
    settle(group, partitions)
    return seconds, revoked


def measure_join(arguments: argparse.Namespace) -> str:
    waits: Figures = {}
    revoked: Figures = {}
    for name, is_kafka in BROKERS.items():
        # The members join one after the other, and the first ones send no heartbeat meanwhile.
        session = [f"group.consumer.{key}.timeout.ms={DEADLINE_S * 1000}" for key in ["session", "max.session"]]
        with security.running("PLAINTEXT", *ONE_REPLICA, *session, is_kafka=is_kafka) as broker, broker.connect() as connection:
            compare.create(broker.server, "load", arguments.partitions)
            broker.server.wait_until(lambda other: wire.led_partitions(other, "load") == arguments.partitions)
            broker.server.wait_until(lambda other: coordinator(other, GROUP, "members") is not None)
            group = [members.Member(connection, "load") for _ in range(arguments.members)]
            settle(group, arguments.partitions)
            warm(name, lambda group=group: join(group, arguments.partitions)[0], arguments)
            joins = [join(group, arguments.partitions) for _ in range(arguments.pairs)]
        waits[name], revoked[name] = [seconds * 1000 for seconds, _ in joins], [count for _, count in joins]
    rows = [row("new assignment after, ms", waits, 1), row("partitions that the others stop consuming", revoked)]
    return comparison(f"one member joins {arguments.members:,} with {arguments.partitions:,} partitions", rows)


def init_producer_id(connection: socket.socket, transactional_id: str) -> bool:
    answer = wire.ask(connection, 22, 1, wire.text(transactional_id.encode()) + struct.pack(">i", 60_000))
    (error,) = struct.unpack_from(">h", answer, 4)
    if error and error not in members.RETRIABLE:
        raise SystemExit(f"InitProducerId has failed with error {error}")
    return not error


def measure_idle_ids(arguments: argparse.Namespace) -> str:
    total: Figures = {}
    growth: Figures = {}
    for name, is_kafka in BROKERS.items():
        with security.running("PLAINTEXT", *ONE_REPLICA, is_kafka=is_kafka) as broker, broker.connect() as connection:
            broker.server.wait_until(lambda other: coordinator(other, TRANSACTION, "first") is not None and init_producer_id(other, "first"))
            before = broker.server.resident_mib()
            for number in range(arguments.ids):
                # As long as the id of a Kafka Streams thread.
                transactional_id = f"application-{number:036}-1"
                if not init_producer_id(connection, transactional_id):
                    broker.server.wait_until(lambda other, again=transactional_id: init_producer_id(other, again))
            total[name] = [broker.server.resident_mib()]
            growth[name] = [total[name][0] - before]
    return comparison(f"{arguments.ids:,} idle transactional ids", [row("resident memory, MiB", total), row("growth, MiB", growth)])


def measure_plain(arguments: argparse.Namespace) -> str:
    """Producers without transactions, beside Kafka and beside another version of Millrace."""
    with mock.patch.object(security, "WARM_UP_MAX", arguments.warm_up), contextlib.ExitStack() as stack:
        with security.running("PLAINTEXT") as millrace, security.running("PLAINTEXT", "log.initial.task.delay.ms=0", is_kafka=True) as kafka:
            tables = [security.compare_load("without transactions", {"Millrace": millrace, "Apache Kafka": kafka}, arguments)]
        if arguments.baseline:
            millrace = stack.enter_context(security.running("PLAINTEXT"))
            with mock.patch.object(compare, "MILLRACE", arguments.baseline):
                baseline = stack.enter_context(security.running("PLAINTEXT"))
            tables.append(security.compare_load("without transactions", {"Millrace": millrace, "baseline": baseline}, arguments))
    return "\n\n".join(tables)


PARTS = {"rate": measure_rate, "failover": measure_failover, "join": measure_join, "idle-ids": measure_idle_ids, "plain": measure_plain}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", choices=PARTS, action="append", help="can be repeated")
    parser.add_argument("--pairs", type=int, default=5, help="of measured windows, kills and joins")
    parser.add_argument("--warm-up", type=int, default=security.WARM_UP_MAX, help="windows at most")
    parser.add_argument("--transactions", type=int, default=1000, help="in each window of `rate` and `failover`")
    parser.add_argument("--members", type=int, default=1000, help="of `join`")
    parser.add_argument("--partitions", type=int, default=10_000, help="of `join`")
    parser.add_argument("--ids", type=int, default=100_000, help="of `idle-ids`")
    parser.add_argument("--records", type=int, default=500_000, help="in each window of `plain`")
    parser.add_argument("--baseline", type=Path, help="another millrace binary, which `plain` also compares with")
    arguments = parser.parse_args()
    os.sched_setaffinity(0, [int(compare.LOAD_CPU)])
    print(compare.note(f"median and range of {arguments.pairs} pairs, memory of one run", "the brokers"))
    for name in arguments.only or PARTS:
        started = time.monotonic()
        print(f"\n{PARTS[name](arguments)}", flush=True)
        progress(f"{name} took {time.monotonic() - started:.0f} s")


if __name__ == "__main__":
    main()
