"""Leader election with two operators."""

import itertools
import re
import time
from datetime import UTC, datetime

import pytest

from harness.waiting import until
from support.kafka import kafka_namespace, topic
from support.operator import api_server_unavailable, crash, disconnected, leader

pytestmark = pytest.mark.long

LOST = "the Lease was lost: it could not be renewed in time"


@pytest.fixture(scope="module")
def kafka(operator, shell):
    with kafka_namespace(shell, "leaders") as kafka:
        yield kafka


@pytest.fixture(scope="module")
def pair(operator):
    """The operator, with two replicas."""
    operator.kubectl("scale deployment/millrace-operator --replicas 2")
    operator.kubectl("rollout status deployment/millrace-operator --timeout=60s")
    yield operator
    operator.kubectl("scale deployment/millrace-operator --replicas 1")
    operator.kubectl("rollout status deployment/millrace-operator --timeout=60s")


def moment(timestamp):
    """Parses a timestamp, which may have nanoseconds."""
    return datetime.fromisoformat(re.sub(r"(\.\d{6})\d*Z$", r"\1+00:00", timestamp))


def restarts(pair, pod):
    """The number of restarts of the operator in this pod."""
    return pair.get(f"pod {pod}")["status"]["containerStatuses"][0]["restartCount"]


def successor(pair, first):
    """Waits until another pod than `first` is the leader."""
    until("another operator leads", lambda: leader(pair) not in (first, None), 60, interval_s=0.2)
    return leader(pair)


@pytest.fixture
def holders(pair, shell):
    """Returns the pods that have held the Lease, in order, with "" for a release."""
    output = r'jsonpath=holder={.spec.holderIdentity}{"\n"}'
    watch = shell.start("lease-holders", "kubectl", "-n", pair.name, "get", "lease", "millrace-operator", "--watch", "-o", output)

    def read():
        return [holder.rpartition("_")[0] for holder, _ in itertools.groupby(re.findall(r"holder=(.*)\n", watch.log.read_text()))]

    try:
        until("the watch has begun", read)
        yield read
    finally:
        watch.kill()


def test_the_lease_is_released_on_shutdown_and_expires_after_a_crash(kafka, pair, holders):
    first = leader(pair)
    # The leader first finishes its running reconciles, which can take longer than the Lease needs to expire.
    pair.kubectl(f"delete pod {first} --wait=false")
    second = successor(pair, first)
    until(lambda: f"the Lease was released: {holders()}", lambda: holders()[-3:] == [first, "", second])
    kafka.apply(topic("after-one", partitions=1))
    kafka.wait_ready("topic/after-one")
    pair.kubectl("rollout status deployment/millrace-operator --timeout=60s")
    assert crash(pair, delete_lease=False) == second
    third = successor(pair, second)
    # Elsewhere, the tests cannot kill a process without a SIGTERM before.
    if pair.shell.cluster.is_local:
        until(lambda: f"the Lease has expired without a release: {holders()}", lambda: holders()[-2:] == [second, third])
    kafka.apply(topic("after-two", partitions=1))
    kafka.wait_ready("topic/after-two")
    pair.kubectl("rollout status deployment/millrace-operator --timeout=60s")


def test_watches_recover_without_a_restart(kafka, pair, shell, local_node):
    kafka.apply(topic("going", partitions=1, deletionPolicy="Delete"))
    kafka.wait_ready("topic/going")
    first = leader(pair)
    before = restarts(pair, first)
    # One command, because the Lease cannot be renewed in the meantime.
    change = f"kubectl -n {kafka.name} delete topic going --wait=false & kubectl -n {kafka.name} apply -f - && wait"
    began, since = time.monotonic(), datetime.now(UTC).isoformat()
    with api_server_unavailable(shell, first):
        interrupted = time.monotonic()
        shell.run(change, stdin=topic("coming", partitions=1))
        # Longer than the retry interval of 2 s.
        until("a renewal was due", lambda: time.monotonic() - interrupted > 4.6, interval_s=0.1)
    lasted = time.monotonic() - began
    assert lasted < 7.5, f"the interruption took {lasted:.1f} s, in which the Lease may expire"
    log = pair.kubectl(f"logs {first} --since-time={since}")
    assert "cannot renew the Lease" in log, "no renewal failed"
    kafka.wait_ready("topic/coming")
    kafka.wait_for("topic going", "is deleted", lambda one: one is None)
    # BrokerClusters have watches for themselves and their child objects.
    kafka.kubectl("annotate brokercluster main millrace.dev/pause=true")
    kafka.wait_condition("brokercluster main", "Paused", "True", "Annotated", 30)
    kafka.kubectl("annotate brokercluster main millrace.dev/pause-")
    kafka.wait_for("brokercluster main", "is no longer paused", lambda one: kafka.condition("brokercluster main", "Paused") == {}, 30)
    assert leader(pair) == first
    assert restarts(pair, first) == before


def test_a_deleted_lease_does_not_change_the_leader(kafka, pair):
    first = leader(pair)
    before = restarts(pair, first)
    pair.kubectl("delete lease millrace-operator")
    until("the Lease is created again", lambda: pair.get("lease millrace-operator") and leader(pair) == first, 30)
    kafka.apply(topic("after-the-lease", partitions=1))
    kafka.wait_ready("topic/after-the-lease")
    assert restarts(pair, first) == before
    assert leader(pair) == first


def test_a_disconnected_leader_stops_before_the_next_one_starts(kafka, pair, shell, local_node):
    first = leader(pair)
    log = shell.start("cut-off-leader", "kubectl", "-n", pair.name, "logs", "--follow", "--timestamps", "--since=1s", first)
    try:
        with disconnected(shell, first):
            second = successor(pair, first)
            until(log.log_tail, lambda: LOST in log.log_tail(), 30)
            kafka.apply(topic("while-one-is-away", partitions=1))
            kafka.wait_ready("topic/while-one-is-away")
    finally:
        log.kill()
    lost_at = next(line.split()[0] for line in log.log_tail().splitlines() if LOST in line)
    acquired_at = pair.get("lease millrace-operator")["spec"]["acquireTime"]
    assert moment(lost_at) < moment(acquired_at), f"{lost_at} is not before {acquired_at}"
    pair.kubectl(f"wait pod/{first} --for=condition=Ready --timeout=120s", deadline_s=150)
    assert leader(pair) == second, "the restarted operator is the leader"
