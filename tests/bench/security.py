#!/usr/bin/env python3
"""Measures the cost of security: TLS beside Apache Kafka, 10,000 ACLs, and 10,000 connections."""

import argparse
import contextlib
import os
import resource
import socket
import ssl
import statistics
import struct
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

import compare
import wire

CACHE = Path(os.environ.get("MILLRACE_TESTS_CACHE") or compare.ROOT / "target/tests-cache")
# The flags of Kafka's start script.
KAFKA_JVM = "-Xmx1G -Xms1G -server -XX:+UseG1GC -XX:MaxGCPauseMillis=20 -XX:InitiatingHeapOccupancyPercent=35"
KAFKA_JVM += " -XX:+ExplicitGCInvokesConcurrent -XX:MaxInlineLevel=15"
RETENTION = [f"log.segment.bytes={2**26}", f"log.retention.bytes={2**26}"]
RETENTION += ["log.retention.check.interval.ms=1000", "log.segment.delete.delay.ms=1000"]
# Records are consumed after each step, before retention deletes them.
STEP_RECORDS = 125_000
# Kafka needs about five million records until its JVM has compiled everything.
KAFKA_WARM_UP_MIN, WARM_UP_MIN, WARM_UP_MAX = 10, 3, 16
ACTIONS = ["produce", "consume"]
ADMIN = "sasl.scram.initial.users=SCRAM-SHA-512=[name=admin,password=admin-secret]"

# For each action, the broker's CPU time per record in microseconds.
Window = dict[str, float]


def progress(text: str) -> None:
    print(text, file=sys.stderr, flush=True)


def spread(values: list[float], digits: int = 2) -> str:
    return f"{statistics.median(values):.{digits}f} ({min(values):.{digits}f} to {max(values):.{digits}f})"


def table(rows: list[list[str]]) -> str:
    return "\n".join("| " + " | ".join(row) + " |" for row in [rows[0], ["---"] * len(rows[0]), *rows[1:]])


def cpu_s(process: subprocess.Popen) -> float:
    """User and system time, by the clock of clock_getcpuclockid(3). /proc has only hundredths of a second."""
    return time.clock_gettime(~process.pid << 3 | 2)


class Broker:
    """A broker with a plaintext listener, and a second one with `protocol`."""

    def __init__(self, directory: Path, protocol: str, settings: list[str], is_kafka: bool) -> None:
        plaintext, self.port, controller = (compare.free_port() for _ in range(3))
        self.directory, self.is_kafka, self.certificate = directory, is_kafka, directory / "tls.crt"
        request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=broker -out tls.crt -keyout -"
        extensions = ["-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=CA:FALSE"]
        key = subprocess.run([*request.split(), *extensions], cwd=directory, check=True, capture_output=True, text=True).stdout
        (directory / "keystore.pem").write_text(key + self.certificate.read_text())
        lines = [
            "process.roles=broker,controller",
            "node.id=1",
            f"controller.quorum.voters=1@127.0.0.1:{controller}",
            "controller.listener.names=CONTROLLER",
            f"listeners=PLAINTEXT://127.0.0.1:{plaintext},SECOND://127.0.0.1:{self.port},CONTROLLER://127.0.0.1:{controller}",
            f"listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SECOND:{protocol},CONTROLLER:PLAINTEXT",
            f"log.dirs={directory}/data",
            "ssl.keystore.type=PEM",
            f"ssl.keystore.location={directory}/keystore.pem",
            # With the default of 50, connections would time out before the last ones are open.
            "socket.listen.backlog.size=4096",
            *RETENTION,
            *settings,
        ]
        properties = directory / "server.properties"
        properties.write_text("\n".join(lines))
        log = (directory / "log").open("w")
        command = [str(compare.MILLRACE), "serve", str(properties), "--override", "http.listen="]
        if is_kafka:
            java = ["java", *KAFKA_JVM.split(), "-cp", f"{compare.LIBS}/*"]
            format_ = ["kafka.tools.StorageTool", "format", "-t", "4L6g3nShT-eMCtK--X86sw", "-c", str(properties)]
            subprocess.run([*java, *format_], check=True, stdout=log, stderr=log)
            command = [*java, "kafka.Kafka", str(properties)]
        self.server = compare.Broker(command, plaintext, log)
        self.clients = directory / "client.properties"
        self.clients.write_text(
            f"bootstrap.servers=127.0.0.1:{self.port}\nsecurity.protocol=SSL\n"
            f"ssl.truststore.type=PEM\nssl.truststore.location={self.certificate}\n"
            if protocol == "SSL"
            else f"bootstrap.servers={self.server.bootstrap}\n"
        )
        self.tls = ssl.create_default_context(cafile=self.certificate)

    def connect(self) -> socket.socket:
        return socket.create_connection(("127.0.0.1", self.port), timeout=60)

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


@contextlib.contextmanager
def running(protocol: str, *settings: str, is_kafka: bool = False) -> Iterator[Broker]:
    with tempfile.TemporaryDirectory(prefix="millrace-bench-") as directory:
        broker = Broker(Path(directory), protocol, list(settings), is_kafka)
        try:
            broker.server.wait_until(wire.answers)
            yield broker
        finally:
            broker.server.stop()


def run_window(load: subprocess.Popen, name: str, broker: Broker, records: int) -> Window:
    """Produces and consumes records, and prints how busy broker and client were."""
    totals = {action: [0.0, 0.0, 0.0] for action in ACTIONS}

    def clocks() -> list[float]:
        return [cpu_s(broker.server.process), cpu_s(load), time.monotonic()]

    for first in range(0, records, STEP_RECORDS):
        for action in ACTIONS:
            before = clocks()
            print(action, min(STEP_RECORDS, records - first), broker.clients, file=load.stdin, flush=True)
            if not load.stdout.readline():
                raise SystemExit("the Java client has failed")
            totals[action] = [total + end - start for total, start, end in zip(totals[action], before, clocks(), strict=True)]
    parts = [
        f"{action} {own / records * 1e6:.2f} us (broker {own / wall:.0%} busy, client {client / wall:.0%})"
        for action, (own, client, wall) in totals.items()
    ]
    progress(f"{name}: {', '.join(parts)}")
    return {action: totals[action][0] / records * 1e6 for action in ACTIONS}


def is_steady(windows: list[Window]) -> bool:
    """Whether the last three windows agree within 10 %, or no longer fall."""
    last = [[window[action] for window in windows[-3:]] for action in ACTIONS]
    return all(max(values) <= 1.1 * min(values) or values[-1] >= values[0] for values in last)


def compare_load(title: str, brokers: dict[str, Broker], arguments: argparse.Namespace) -> str:
    """Warms two brokers, and then measures them in turn with the same client."""
    java = ["java", "-Xmx512m", "-Xms512m", "-XX:+UseSerialGC", "-cp", f"{CACHE}/java:{compare.LIBS}/*", "LoadClient"]
    with subprocess.Popen(["taskset", "-c", compare.LOAD_CPU, *java], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as load:
        for name, broker in reversed(brokers.items()):
            compare.create(broker.server, "load", 6)
            windows: list[Window] = []
            while len(windows) < (KAFKA_WARM_UP_MIN if broker.is_kafka else WARM_UP_MIN) or not is_steady(windows):
                if len(windows) == WARM_UP_MAX:
                    title += f" ({name} was not steady)"
                    break
                windows.append(run_window(load, f"warming {name}", broker, arguments.records))
        pairs = [[run_window(load, *each, arguments.records) for each in brokers.items()] for _ in range(arguments.pairs)]
    rows = [[title, *brokers, "ratio"]]
    for action in ACTIONS:
        columns = [[pair[at][action] for pair in pairs] for at in range(2)]
        ratios = [first[action] / second[action] for first, second in pairs]
        rows.append([f"{action}: CPU us per 1 KiB record", *map(spread, [*columns, ratios])])
    return table(rows)


def measure_tls(arguments: argparse.Namespace) -> str:
    with running("SSL") as millrace, running("SSL", "log.initial.task.delay.ms=0", is_kafka=True) as kafka:
        return compare_load("TLS", {"Millrace": millrace, "Apache Kafka 4.4.0": kafka}, arguments)


def measure_acls(arguments: argparse.Namespace) -> str:
    """100 principals, among them the client's, may each use 50 topics and 50 prefixes. Five of these match the topic."""
    authorizer = ["authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users=User:admin"]
    login = [ADMIN, "sasl.enabled.mechanisms=SCRAM-SHA-512"]
    with running("SASL_PLAINTEXT", *login, *authorizer) as with_acls, running("SASL_PLAINTEXT", *login) as without:
        admin = with_acls.directory / "admin.properties"
        admin.write_text("security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-512\nsasl.username=admin\nsasl.password=admin-secret")
        where = ["--bootstrap-server", f"127.0.0.1:{with_acls.port}", "--command-config", str(admin)]
        principals = [word for name in ["ANONYMOUS", *range(99)] for word in ["--allow-principal", f"User:{name}"]]
        for pattern, matching in [("literal", ["load"]), ("prefixed", ["l", "lo", "loa", "load"])]:
            names = [*matching, *(f"team-{number}" for number in range(50 - len(matching)))]
            topics = [word for name in names for word in ["--topic", name]]
            compare.tool("kafka-acls", *where, "--add", "--operation", "All", "--resource-pattern-type", pattern, *principals, *topics)
        count = compare.tool("kafka-acls", *where, "--list").count("permissionType=ALLOW")
        return compare_load("plaintext", {f"{count:,} ACLs": with_acls, "no authorizer": without}, arguments)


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
    with running("SSL" if is_idle else "SASL_SSL", *login) as broker, contextlib.ExitStack() as stack:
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


def measure_connections(kinds: dict[str, str], arguments: argparse.Namespace) -> str:
    rows = [[f"{arguments.connections:,} connections", "highest resident memory of Millrace, MiB"]]
    for kind, title in kinds.items():
        rows.append([title, spread([highest_memory_mib(kind, arguments.connections) for _ in range(3)], 0)])
        progress(": ".join(rows[-1]))
    return table(rows)


WITHOUT_LOGIN = {
    "silent": "SASL_SSL, nothing sent",
    "half": "SASL_SSL, half a ClientHello",
    "handshake": "SASL_SSL, a handshake and no login",
}
PARTS = {
    "tls": measure_tls,
    "acls": measure_acls,
    "idle": lambda arguments: measure_connections({"idle": "TLS, idle after a request"}, arguments),
    "no-login": lambda arguments: measure_connections(WITHOUT_LOGIN, arguments),
}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", choices=PARTS, action="append", help="can be repeated")
    parser.add_argument("--records", type=int, default=500_000, help="in each window")
    parser.add_argument("--pairs", type=int, default=5, help="of measured windows")
    parser.add_argument("--connections", type=int, default=10_000)
    arguments = parser.parse_args()
    resource.setrlimit(resource.RLIMIT_NOFILE, [resource.getrlimit(resource.RLIMIT_NOFILE)[1]] * 2)
    os.sched_setaffinity(0, [int(compare.LOAD_CPU)])
    print(compare.note(f"median and range of {arguments.pairs} pairs of windows or of three runs", "the broker"))
    for name in arguments.only or PARTS:
        started = time.monotonic()
        print(f"\n{PARTS[name](arguments)}", flush=True)
        progress(f"{name} took {time.monotonic() - started:.0f} s")


if __name__ == "__main__":
    main()
