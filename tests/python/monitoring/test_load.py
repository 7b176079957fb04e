"""How the load spreads over three brokers and their disks. Only the periodic checks run more often than by default."""

import contextlib
import json
import subprocess
import time
from collections import Counter

import pytest

from harness.cluster import Cluster
from harness.credentials import run
from harness.paths import MILLRACE
from harness.waiting import until

pytestmark = pytest.mark.xdist_group("load")


@pytest.fixture(scope="module")
def cluster(broker_kind, tmp_path_factory):
    if broker_kind != "millrace":
        pytest.skip("Kafka differs in both")
    with contextlib.closing(Cluster(tmp_path_factory.mktemp("load"))) as cluster:
        for broker in cluster.brokers:
            broker.overrides |= {"log.retention.check.interval.ms": 1000, "leader.imbalance.check.interval.seconds": 2}
        cluster.start()
        yield cluster


def millrace(cluster, *words, **options):
    return run(MILLRACE, *words, "--bootstrap-server", cluster.bootstrap, **options)


def partitions(cluster, topic):
    return json.loads(millrace(cluster, "topics", "describe", topic, "-o", "json"))[0]["partitions"]


def test_each_replica_keeps_the_retention_and_little_more(cluster):
    limit = 8 << 20
    millrace(cluster, "topics", "create", "logs")
    millrace(cluster, "config", "set", "topic", "logs", f"retention.bytes={limit}", "file.delete.delay.ms=0", "--yes")

    millrace(cluster, "produce", "logs", input=("x" * 9_999 + "\n") * 5_000)

    sizes = lambda: [sum(file.stat().st_size for file in (broker.data / "logs-0").glob("*.log")) for broker in cluster.brokers]
    until(lambda: f"the old segments are deleted: {sizes()}", lambda: max(sizes()) < 1.5 * limit, 30, 1)
    time.sleep(2)
    assert min(sizes()) >= limit


def test_a_topic_that_is_created_during_a_restart_gets_even_leaders(cluster):
    leaders = lambda: Counter(partition["leader"] for partition in partitions(cluster, "orders"))
    cluster.brokers[2].stop()
    # As in Kafka, a stopping broker gets no replicas until it is fenced.
    create = [MILLRACE, "topics", "create", "orders", "--partitions", "6", "--bootstrap-server", cluster.bootstrap]
    until("the topic is created", lambda: subprocess.run(create, timeout=60, check=False).returncode == 0, 15, 0.5)
    millrace(cluster, "produce", "orders", "--key-separator", ":", input="".join(f"{key}:order\n" for key in range(100)))
    assert set(leaders()) == {0, 1}

    cluster.start()

    until(lambda: f"the leaders are even: {leaders()}", lambda: leaders() == {0: 2, 1: 2, 2: 2}, 60, 1)
    assert millrace(cluster, "consume", "orders", "--from-beginning", "--until-end").count("order") == 100
