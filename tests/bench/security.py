#!/usr/bin/env python3
"""Measures the cost of security: 10,000 ACLs, and 10,000 connections. records.py measures TLS."""

import argparse
import contextlib
import functools
import os
import resource
import socket
import ssl
import struct

import brokers
import compare
import load
import wire
from report import progress, ratios, run_parts, spread, table

ADMIN = "sasl.scram.initial.users=SCRAM-SHA-512=[name=admin,password=admin-secret]"
WARM_UP_S = 20


class Broker(brokers.Cluster):
    """A Millrace broker with a plaintext listener, and a second one with `protocol`."""

    def __init__(self, protocol: str, *settings: str) -> None:
        super().__init__(compare.MILLRACE, 1, [*brokers.RETENTION, *settings], protocol)
        self.server = self.brokers[1]
        self.tls = ssl.create_default_context(cafile=self.certificate)

    def connect(self) -> socket.socket:
        return socket.create_connection(self.second_address, timeout=60)

    def connect_tls(self) -> ssl.SSLSocket:
        connection = self.connect()
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return self.tls.wrap_socket(connection, server_hostname="127.0.0.1")

    def log_in(self) -> ssl.SSLSocket:
        connection, token = self.connect_tls(), b"\0admin\0admin-secret"
        wire.ask(connection, 17, 1, wire.text(b"PLAIN"))
        if wire.ask(connection, 36, 0, struct.pack(">i", len(token)) + token)[:2] != b"\0\0":
            raise SystemExit("the login has failed")
        return connection


def compare_load(both: dict[str, Broker], arguments: argparse.Namespace) -> str:
    """Warms the client, and then measures the brokers in turn."""
    records = arguments.records
    jobs = {"produce": load.Job(produce=records), "consume": load.Job(producers=0, consume=records, groups=1)}
    rows = [["CPU time per 1 KiB record", " / ".join(both)]]
    with contextlib.closing(load.Client()) as client:

        def cost(name: str, job: load.Job) -> float:
            window = load.measure(both[name], both.values(), functools.partial(client.run, both[name], job))
            progress(f"{name}: {load.describe(window)}")
            return window["cpu_us"]

        for broker in both.values():
            broker.create("load", load.PARTITIONS, brokers.SMALL_SEGMENTS)
            client.stagger(broker, min(records / 320_000, 1))
            broker.create("stored", load.PARTITIONS)
            client.run(broker, load.Job(topic="stored", produce=records + 30_000))
        for action, job in jobs.items():
            for name in both:
                load.warm(name, functools.partial(cost, name, job), 3, WARM_UP_S)
            pairs = [[cost(name, job) for name in both] for _ in range(arguments.pairs)]
            first, second = zip(*pairs, strict=True)
            rows.append([action, spread(ratios(first, second))])
    return table(rows)


def measure_acls(arguments: argparse.Namespace) -> str:
    """100 principals, among them the client's, may each use 50 topics and 50 prefixes. Five of these match each topic."""
    authorizer = ["authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users=User:admin"]
    login = [ADMIN, "sasl.enabled.mechanisms=SCRAM-SHA-512"]
    with Broker("SASL_PLAINTEXT", *login, *authorizer) as with_acls, Broker("SASL_PLAINTEXT", *login) as without:
        admin = with_acls.directory / "admin.properties"
        admin.write_text("security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-512\nsasl.username=admin\nsasl.password=admin-secret")
        where = ["--bootstrap-server", f"127.0.0.1:{with_acls.second_address[1]}", "--command-config", str(admin)]
        principals = [word for name in ["ANONYMOUS", *range(99)] for word in ["--allow-principal", f"User:{name}"]]
        for pattern, matching in [("literal", ["load", "stored"]), ("prefixed", ["l", "lo", "loa", "load", "s", "st", "sto", "stor"])]:
            names = [*matching, *(f"team-{number}" for number in range(50 - len(matching)))]
            topics = [word for name in names for word in ["--topic", name]]
            compare.tool("kafka-acls", *where, "--add", "--operation", "All", "--resource-pattern-type", pattern, *principals, *topics)
        count = compare.tool("kafka-acls", *where, "--list").count("permissionType=ALLOW")
        compare.tool("kafka-acls", *where, "--add", "--operation", "Read", "--group", "*", *principals[:2])
        return compare_load({f"{count:,} ACLs": with_acls, "no authorizer": without}, arguments)


def open_connection(broker: Broker, kind: str) -> socket.socket:
    if kind == "idle":
        connection = broker.connect_tls()
        wire.answers(connection)
        return connection
    if kind == "handshake":
        return broker.connect_tls()
    plain = broker.connect()
    if kind == "half":
        hello = ssl.MemoryBIO()
        with contextlib.suppress(ssl.SSLWantReadError):
            broker.tls.wrap_bio(ssl.MemoryBIO(), hello, server_hostname="127.0.0.1").do_handshake()
        plain.sendall(hello.read(hello.pending // 2))
    return plain


def highest_memory_mib(kind: str, count: int) -> float:
    """The peak of a new broker with `count` connections. A client with a login produces meanwhile, and logs in again afterwards."""
    is_idle = kind == "idle"
    login = [] if is_idle else [ADMIN, "sasl.enabled.mechanisms=PLAIN"]
    with Broker("SSL" if is_idle else "SASL_SSL", *login) as broker, contextlib.ExitStack() as stack:
        connect = broker.connect_tls if is_idle else broker.log_in
        broker.server.wait_until(wire.produces)
        client, connections = stack.enter_context(connect()), []
        for number in range(count):
            connections.append(stack.enter_context(open_connection(broker, kind)))
            if number % 25 == 0 and not wire.produces(client):
                raise SystemExit("a client cannot produce")
        if not wire.produces(stack.enter_context(connect())) or (is_idle and not all(map(wire.answers, connections))):
            raise SystemExit("a client gets no answer")
        return broker.server.highest_resident_mib()


def measure_connections(arguments: argparse.Namespace) -> str:
    rows = [[f"{arguments.connections:,} connections", "highest resident memory of Millrace, MiB"]]
    for kind, title in CONNECTIONS.items():
        rows.append([title, f"{highest_memory_mib(kind, arguments.connections):.0f}"])
        progress(": ".join(rows[-1]))
    return table(rows)


CONNECTIONS = {
    "idle": "TLS, idle after a request",
    "silent": "SASL_SSL, nothing sent",
    "half": "SASL_SSL, half a ClientHello",
    "handshake": "SASL_SSL, a handshake and no login",
}
PARTS = {"acls": measure_acls, "connections": measure_connections}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", choices=PARTS, action="append", help="can be repeated")
    parser.add_argument("--records", type=int, default=320_000, help="in each window")
    parser.add_argument("--pairs", type=int, default=5, help="of measured windows")
    parser.add_argument("--connections", type=int, default=10_000)
    arguments = parser.parse_args()
    resource.setrlimit(resource.RLIMIT_NOFILE, [resource.getrlimit(resource.RLIMIT_NOFILE)[1]] * 2)
    os.sched_setaffinity(0, [int(compare.LOAD_CPU)])
    print(compare.note(f"{arguments.pairs} pairs of windows, memory of one run"))
    run_parts({name: functools.partial(PARTS[name], arguments) for name in arguments.only or PARTS})


if __name__ == "__main__":
    main()
