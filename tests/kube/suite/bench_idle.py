"""Benchmark: the CPU time of three idle brokers with 1,000 partitions, and of the operator. `make bench-kube` runs it."""

import datetime
import sys
import time
from pathlib import Path

from bench_scale import CLUSTER
from harness.waiting import until
from support.kafka import kafka_namespace, topic
from support.operator import leader, process_of
from test_operator import ready

sys.path.append(str(Path(__file__).resolve().parents[2] / "bench"))

import compare
import idle


def test_an_idle_cluster_with_a_thousand_partitions(operator, shell, local_node):
    with kafka_namespace(shell, "idle", CLUSTER) as kafka:
        partitions = idle.PARTITIONS // idle.TOPICS
        kafka.kubectl("create -f -", stdin="\n".join(topic(f"t-{number:04}", partitions=partitions) for number in range(idle.TOPICS)))
        until(lambda: f"all topics are Ready, {ready(kafka)} are", lambda: ready(kafka) == idle.TOPICS, 120, interval_s=0.5)
        assert kafka.get("topic t-0000")["status"]["replicationFactor"] == 3
        pids = {f"broker {broker}": process_of("HOSTNAME", f"main-broker-{broker}") for broker in range(3)}
        pids["operator"] = process_of("POD_NAME", leader(operator))
        time.sleep(idle.SETTLE_S)
        result = idle.measure(pids, idle.WINDOW_S)
        status = kafka.get("brokercluster main")["status"]
        assert (status["readyReplicas"], status["underReplicatedPartitions"]) == (3, 0)
        print(f"\nMeasured on {datetime.date.today()} over {idle.WINDOW_S} s: {compare.machine()}.\n\n{result}", flush=True)
        # The operator then keeps no topic in the brokers, so that the namespace can be deleted at once.
        kafka.kubectl("delete brokercluster main --timeout=60s")
