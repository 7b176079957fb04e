"""Benchmark: 1,000 Topics with 10,000 partitions on three brokers. `make bench-kube` runs it."""

import json
import re
import time
from collections import Counter
from pathlib import Path
from statistics import median

from harness.waiting import until
from support.kafka import kafka_namespace, topic
from support.operator import leader, process_of
from test_operator import TOPICS, USER, peak_bytes, ready, times_to_ready_s, wait_until_idle

PARTITIONS = 10
SETTLED_S = 60
CLUSTER = json.dumps({
    "apiVersion": "millrace.dev/v1alpha1", "kind": "BrokerCluster", "metadata": {"name": "main"},
    "spec": {"replicas": 3, "storage": {"size": "1Gi", "retainOnDelete": False}},
})  # fmt: skip


def resident_mib(process, field="VmRSS"):
    status = Path(f"/proc/{process}/status").read_text()
    return int(re.search(rf"^{field}:\s+(\d+) kB", status, re.M)[1]) / 1024


def cpu_s(process):
    """The CPU time of a process in seconds."""
    user, system = Path(f"/proc/{process}/stat").read_text().rpartition(")")[2].split()[11:13]
    return (int(user) + int(system)) / 100


def report(what, figure):
    print(f"{what}: {figure}", flush=True)


def test_a_thousand_topics_with_ten_thousand_partitions(operator, shell, audit):
    with kafka_namespace(shell, "scale", CLUSTER) as kafka:
        manifests = (topic(f"t-{number:04}", partitions=PARTITIONS) for number in range(TOPICS))
        started = time.monotonic()
        kafka.kubectl("create -f -", stdin="\n".join(manifests), deadline_s=240)
        report("kubectl creates 1,000 Topics", f"{time.monotonic() - started:.0f} s")
        until(lambda: f"all topics are Ready, {ready(kafka)} are", lambda: ready(kafka) == TOPICS, 240, interval_s=0.5)
        report("until all are Ready", f"{time.monotonic() - started:.0f} s")
        # The time of a Topic also grows if it is rejected at first, or loses a leader later.
        report("warnings meanwhile", dict(Counter(one["reason"] for one in kafka.all("events") if one["type"] == "Warning")))
        assert kafka.get("topic t-0000")["status"]["replicationFactor"] == 3
        times = times_to_ready_s(kafka)
        report("slowest of 1,000 Topics, from its creation until it is Ready", f"{max(times):.0f} s")
        # A backlog raises the medians; single Topics that wait for a retry do not.
        hundreds = [times[first : first + 100] for first in range(0, TOPICS, 100)]
        report("median/slowest of each 100 Topics", " ".join(f"{median(some):.0f}/{max(some):.0f}" for some in hundreds) + " s")

        wait_until_idle(audit)
        mark, running = audit.mark(), process_of("POD_NAME", leader(operator))
        before = cpu_s(running)
        time.sleep(SETTLED_S)
        cpu = cpu_s(running) - before
        written = {what: count for what, count in audit.writes(mark, USER).items() if "leases" not in what}
        report("writes of the settled operator to the Kubernetes API in a minute", sum(written.values()))
        report("CPU time of the settled operator in a minute", f"{cpu:.1f} s")
        report("memory of the operator at most", f"{peak_bytes(operator) / 2**20:.0f} MiB")
        brokers = [process_of("HOSTNAME", f"main-broker-{broker}") for broker in range(3)]
        # A container's cgroup also counts page cache, inodes and directory entries, which the kernel frees at its limit.
        for what, field in [("settled", "VmRSS"), ("highest", "VmHWM")]:
            largest = max(resident_mib(broker, field) for broker in brokers)
            report(f"{what} resident memory of a broker's process", f"{largest:.0f} MiB")

        started = time.monotonic()
        kafka.kubectl("delete pod main-broker-1 --force --grace-period=0")
        kafka.wait_for("brokercluster main", "lacks a broker", lambda one: one["status"]["readyReplicas"] == 2)
        in_sync = lambda one: one["status"]["readyReplicas"] == 3 and one["status"]["underReplicatedPartitions"] == 0
        kafka.wait_for("brokercluster main", "has all replicas in sync", in_sync, 240)
        report("a pod deleted, until all replicas are in sync", f"{time.monotonic() - started:.0f} s")
        # The operator then keeps no topic in the brokers, so that the namespace can be deleted at once.
        kafka.kubectl("delete brokercluster main --timeout=60s")
