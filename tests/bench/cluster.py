#!/usr/bin/env python3
"""Compares how three Millrace brokers and three Apache Kafka brokers with the same settings handle failures."""

import argparse
import bisect
import json
import os
import signal
import statistics
import subprocess
import sys
import threading
import time

import brokers
import compare
from compare import CACHE

TESTS = compare.ROOT / "tests"
BROKERS = 3
WARM_UP_ACKNOWLEDGEMENTS = 1000
KAFKA_ROUNDS = 3
# librdkafka waits longer and longer, up to 10 s, to connect to a broker that fails more often than this.
FAILURE_INTERVAL_S = 11
# Set in the process that has its own network.
ISOLATED = "MILLRACE_BENCH_ISOLATED"
# Kafka creates fewer than 10,000 partitions with one request.
MANY_TOPICS, PARTITIONS_EACH = 5, 2000
CLIENTS = {
    "java": ["java", "-Xmx256m", "-XX:+UseSerialGC", "-cp", f"{CACHE}/java:{compare.LIBS}/*", "ContinuousClient"],
    "confluent-kafka": [CACHE / "venvs/confluent-kafka/bin/python", TESTS / "python/clients/continuous_confluent.py"],
    "go": [CACHE / "bin/matrix-go", "continuous"],
}


def isolate():
    """Runs this program again in its own namespaces, where it can create a network. The kernel removes it at the end."""
    if ISOLATED not in os.environ:
        namespaces = ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
        command = ["setpriv", "--pdeathsig", "KILL", *namespaces, sys.executable, *sys.argv]
        os.execvpe(command[0], command, {**os.environ, ISOLATED: "1"})


def ip(arguments):
    subprocess.run(["ip", *arguments.split()], check=True)


def create_network():
    """Connects a network namespace for each broker with a bridge. The clients are at 10.0.0.254."""
    # `ip` keeps the names of namespaces in /run/netns. Other processes must not see them.
    subprocess.run(["mount", "-t", "tmpfs", "run", "/run"], check=True)
    ip("link set lo up")
    ip("link add brokers type bridge")
    ip("address add 10.0.0.254/24 dev brokers")
    ip("link set brokers up")
    for node in range(1, BROKERS + 1):
        ip(f"netns add broker-{node}")
        ip(f"link add port-{node} type veth peer name eth0 netns broker-{node}")
        ip(f"link set port-{node} master brokers up")
        ip(f"-n broker-{node} address add 10.0.0.{node}/24 dev eth0")
        ip(f"-n broker-{node} link set lo up")
        ip(f"-n broker-{node} link set eth0 up")


class Client:
    """A continuous client (see tests/README.md) with the library's default timeouts."""

    def __init__(self, name, topic, bootstrap, log):
        command = ["taskset", "-c", compare.LOAD_CPU, *CLIENTS[name], name, topic]
        environment = {**os.environ, "MATRIX_BOOTSTRAP": bootstrap}
        self.name, self.acknowledgements = name, []
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, env=environment)
        threading.Thread(target=self.read, daemon=True).start()

    def read(self):
        """Collects the time of each acknowledgement, and how long the producer has waited for it."""
        for line in self.process.stdout:
            kind, *fields = line.split()
            if kind == b"acknowledged":
                self.acknowledgements.append((time.monotonic(), int(fields[3]) / 1000))

    def has_failed(self):
        return self.process.poll() is not None

    def continued_after(self, moment):
        """Seconds from `moment` until a record that was sent later is acknowledged."""
        at = bisect.bisect(self.acknowledgements, (moment,))
        deadline = time.monotonic() + 120
        while time.monotonic() < deadline:
            if self.has_failed():
                raise SystemExit(f"{self.name} failed")
            while at < len(self.acknowledgements):
                arrived, latency = self.acknowledgements[at]
                if arrived - latency > moment:
                    return arrived - moment
                at += 1
            time.sleep(0.002)
        raise SystemExit(f"{self.name} does not continue")


class Cluster(brokers.Cluster):
    """Brokers in their own network namespaces."""

    def place(self, node, broker):
        broker.host, broker.bootstrap = f"10.0.0.{node}", f"10.0.0.{node}:{broker.port}"
        broker.launcher += ("ip", "netns", "exec", f"broker-{node}")

    def leader(self, topic, excluded=None):
        """The leader of partition 0."""
        return self.leaders(topic, excluded)[0]


def measure_killed_leaders(cluster, clients, rounds):
    """How long the producers wait when their leader is killed."""
    waits = []
    for _ in range(rounds):
        time.sleep(FAILURE_INTERVAL_S)
        broker = cluster.brokers[cluster.leader("failover")]
        killed = time.monotonic()
        broker.kill()
        found = {client.name: client.continued_after(killed) for client in clients}
        print("leader killed:", ", ".join(f"{name} {wait:.2f} s" for name, wait in found.items()), file=sys.stderr)
        waits += found.values()
        broker.launch()
        cluster.wait_in_sync("failover")
    return {
        "leader killed: producers continue after, median, s": statistics.median(waits),
        "leader killed: producers continue after, worst, s": max(waits),
    }


def measure_rolling_restart(cluster, clients):
    """The errors of the producers while one broker after another restarts."""
    time.sleep(FAILURE_INTERVAL_S)
    started = time.monotonic()
    for broker in cluster.brokers.values():
        broker.stop()
        broker.launch()
        cluster.wait_in_sync("failover")
    # Records that are still waiting count, too.
    now = time.monotonic()
    failed = [client for client in clients if client.has_failed()]
    for client in clients:
        if client not in failed:
            client.continued_after(now)
    for client in clients:
        worst = max((wait for at, wait in client.acknowledgements if at > started), default=float("nan"))
        print(f"rolling restart: {client.name} waited {worst:.2f} s at most", file=sys.stderr)
    return {"rolling restart: producers with an error": len(failed)}


def measure_silent_leaders(cluster, name, begin, end):
    """How long a leader that does not respond stays leader. `begin` and `end` get its node id."""
    waits = []
    for _ in range(KAFKA_ROUNDS):
        leader = cluster.leader("failover")
        started = time.monotonic()
        begin(leader)
        while cluster.leader("failover", excluded=leader) in (leader, -1):
            if time.monotonic() > started + 120:
                raise SystemExit(f"leader {name}: there is no new one")
            time.sleep(0.01)
        waits.append(time.monotonic() - started)
        end(leader)
        cluster.wait_in_sync("failover")
    print(f"leader {name}:", ", ".join(f"{wait:.2f} s" for wait in waits), file=sys.stderr)
    return {f"leader {name}: new leader after, worst, s": max(waits)}


def measure_many_partitions(cluster):
    """How long partitions have no leader after the leader of all of them was killed."""
    replicas = ",".join(["1:2:3"] * PARTITIONS_EACH)
    topics = [f"many-{index}" for index in range(MANY_TOPICS)]
    for topic in topics:
        where = ["--bootstrap-server", cluster.bootstrap, "--topic", topic]
        compare.tool("kafka-topics", *where, "--create", "--replica-assignment", replicas)
    for topic in topics:
        cluster.wait_in_sync(topic)
    killed = time.monotonic()
    os.kill(cluster.brokers[1].process.pid, signal.SIGKILL)
    for topic in topics:
        while not {1, -1}.isdisjoint(cluster.leaders(topic, excluded=1)):
            time.sleep(0.01)
    name = f"leader of {MANY_TOPICS * PARTITIONS_EACH:,} partitions killed: all have new leaders after, s"
    return {name: time.monotonic() - killed}


def measure(program, rounds):
    with Cluster(program, BROKERS, is_synced=True) as cluster, cluster.log.open("a") as log:
        clients = []
        try:
            cluster.create("failover", 1)
            clients = [Client(name, "failover", cluster.bootstrap, log) for name in CLIENTS]
            for client in clients:
                while len(client.acknowledgements) < WARM_UP_ACKNOWLEDGEMENTS and not client.has_failed():
                    time.sleep(0.1)
            figures = measure_killed_leaders(cluster, clients, rounds)
            figures |= measure_rolling_restart(cluster, clients)
            for client in clients:
                client.process.kill()
            send = lambda number: lambda leader: os.kill(cluster.brokers[leader].process.pid, number)
            set_link = lambda state: lambda leader: ip(f"link set port-{leader} {state}")
            figures |= measure_silent_leaders(cluster, "paused", send(signal.SIGSTOP), send(signal.SIGCONT))
            figures |= measure_silent_leaders(cluster, "cut off", set_link("down"), set_link("up"))
            return figures | measure_many_partitions(cluster)
        finally:
            for client in clients:
                client.process.kill()


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=10, help=f"killed Millrace leaders (Kafka: {KAFKA_ROUNDS} at most)")
    parser.add_argument("--only", choices=["millrace", "kafka"])
    arguments = parser.parse_args()
    isolate()
    create_network()
    contenders = {
        "Millrace": (compare.MILLRACE, arguments.rounds),
        compare.kafka_name(): (brokers.KAFKA, min(arguments.rounds, KAFKA_ROUNDS)),
    }
    seen = {}
    for name, (program, rounds) in contenders.items():
        if not arguments.only or arguments.only in name.lower():
            seen[name] = [measure(program, rounds)]
            print(name, json.dumps(seen[name][0]), file=sys.stderr, flush=True)
    print(f"{compare.note('one pair of runs')}\n\n{compare.table(seen)}")


if __name__ == "__main__":
    main()
