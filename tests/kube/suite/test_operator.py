"""Operator performance with many resources, and isolation of broken ones."""

import json
import os
import re
import signal
import time
import uuid
from datetime import datetime
from pathlib import Path

import pytest

from harness.waiting import until
from support.kafka import group, kafka_namespace, topic
from support.operator import crash, leader, metrics, process_of, wait_for_deleted_namespaces

TOPICS = 1000
GROUPS = 1000
# The operator polls each cluster every ROUND_S. The tests count its requests for COUNT_S.
ROUND_S = 5
COUNT_S = 20
ROUNDS_MAX = COUNT_S / ROUND_S + 2
TOPICS_READY_WITHIN_S = 20
# The limit of status writes that only change figures.
REFRESHES_PER_S = 10
# The limit of concurrent reconciles.
CONCURRENCY_MAX = 64
# Long enough for two retries.
TWO_RETRIES_S = 12
# Longer than the interval between status updates.
IDLE_AFTER_S = 15
RESIDENT_BYTES_MAX = 64 * 1024 * 1024
USER = "system:serviceaccount:millrace:"


@pytest.fixture(scope="module")
def kafka(operator, shell):
    with kafka_namespace(shell, "many") as kafka:
        wait_for_deleted_namespaces(shell)
        yield kafka


def value(text, name):
    return float(re.search(rf"^{name} (\S+)$", text, re.M)[1])


def peak_bytes(operator):
    """The peak memory of the leading operator."""
    status = Path(f"/proc/{process_of('POD_NAME', leader(operator))}/status").read_text()
    return int(re.search(r"^VmHWM:\s+(\d+) kB", status, re.M)[1]) * 1024


def times_to_ready_s(kafka):
    """The time from each topic's creation until it was Ready, in seconds and in the order of their names."""
    moment = lambda text: datetime.fromisoformat(text.replace("Z", "+00:00"))

    def took(one):
        ready = next(seen for seen in one["status"]["conditions"] if seen["type"] == "Ready")
        return (moment(ready["lastTransitionTime"]) - moment(one["metadata"]["creationTimestamp"])).total_seconds()

    return [took(one) for one in kafka.all("topics")]


def succeeded(text, kind):
    """The time of the last successful reconcile of each resource of a kind, in seconds since 1970."""
    series = rf'^millrace_resource_last_success_timestamp_seconds\{{kind="{kind}",[^}}]*\}} (\S+)$'
    return [float(seconds) for seconds in re.findall(series, text, re.M)]


def in_progress(text):
    """The number of topics being reconciled."""
    return value(text, r'millrace_reconcile_in_progress\{kind="Topic"\}')


def waiting_reconciles(operator):
    """Reconciles that wait for a broker take seconds, others only a moment. The minimum in half a second excludes the latter."""
    samples = []
    for _ in range(10):
        samples.append(in_progress(metrics(operator)))
        time.sleep(0.05)
    return min(samples)


def count_requests(kafka, api=".*?"):
    """The number of requests that the broker receives during `COUNT_S`, by API."""
    series = rf'^millrace_request_duration_seconds_count\{{api="({api})"\}} (\S+)$'
    count = lambda: {name: float(requests) for name, requests in re.findall(series, kafka.metrics("main-broker-0", 9644), re.M)}
    before = count()
    time.sleep(COUNT_S)
    asked = {name: requests - before.get(name, 0) for name, requests in count().items()}
    return {name: requests for name, requests in asked.items() if requests}


def manifests(first, count):
    return "\n".join(topic(f"t-{number:04}", partitions=1, deletionPolicy="Delete") for number in range(first, first + count))


def ready(kafka):
    """The number of Topics that are Ready."""
    conditions = [one for found in kafka.all("topics") for one in found.get("status", {}).get("conditions", [])]
    return sum((one["type"], one["status"]) == ("Ready", "True") for one in conditions)


def wait_until_idle(audit):
    """Waits until the operator has not updated any topic for some seconds."""
    quiet = {"since": audit.mark(), "at": time.monotonic()}

    def is_idle():
        if any("topics" in what for what in audit.writes(quiet["since"], USER)):
            quiet.update(since=audit.mark(), at=time.monotonic())
        return time.monotonic() - quiet["at"] > IDLE_AFTER_S

    until("the operator is idle", is_idle, 90, 1)


@pytest.mark.long
def test_a_thousand_topics(kafka, operator, shell, audit):
    """They are Ready within 20 s, need less than 64 MiB and cause few requests when idle."""
    kafka.kubectl("delete topics --all --timeout=120s", deadline_s=150)
    # Creating them with kubectl takes longer than reconciling, so the clock starts after the last one.
    kafka.kubectl("create -f -", stdin=manifests(0, TOPICS), deadline_s=240)
    made = time.monotonic()
    until(lambda: f"all topics are Ready, {ready(kafka)} are", lambda: ready(kafka) == TOPICS, 120, interval_s=0.5)
    took = time.monotonic() - made
    assert len(kafka.topics()) == TOPICS
    slowest, peak = max(times_to_ready_s(kafka)), peak_bytes(operator)
    print(f"{TOPICS} topics Ready {took:.1f} s after the last was made, each within {slowest:.0f} s, {peak / 2**20:.0f} MiB at most")
    assert took < TOPICS_READY_WITHIN_S and slowest < TOPICS_READY_WITHIN_S
    assert peak < RESIDENT_BYTES_MAX

    wait_until_idle(audit)
    requests = count_requests(kafka)
    print(f"{requests} for {TOPICS} topics in {COUNT_S} s")
    assert 0 < sum(requests.values()) <= ROUNDS_MAX * TOPICS / 100

    # A restarted operator reconciles all of them and changes nothing.
    mark, previous = audit.mark(), leader(operator)
    operator.kubectl("rollout restart deployment/millrace-operator")
    operator.kubectl("rollout status deployment/millrace-operator --timeout=60s")
    until("another operator leads", lambda: leader(operator) not in (None, previous), 60)
    concurrency, began = [], time.time()

    def reconciled():
        """The number of reconciles. Also records the current concurrency."""
        text = metrics(operator)
        concurrency.append(in_progress(text))
        return value(text, r'millrace_reconcile_total\{kind="Topic"\}')

    until(lambda: f"the new operator has reconciled all topics, not {reconciled()}", lambda: reconciled() >= TOPICS, 60, interval_s=0.05)
    print(f"{max(concurrency):.0f} concurrent reconciles")
    assert max(concurrency) <= CONCURRENCY_MAX, concurrency
    moments = succeeded(metrics(operator), "Topic")
    assert len(moments) >= TOPICS and began - 60 < min(moments) <= max(moments) < time.time() + 1
    written = {what: count for what, count in audit.writes(mark, USER).items() if re.search(r"topics|brokerclusters", what)}
    # Applying the resource definitions changes nothing.
    assert not [what for what in written if "customresourcedefinitions" not in what], written
    assert peak_bytes(operator) < RESIDENT_BYTES_MAX


@pytest.mark.long
def test_a_thousand_topics_can_be_deleted(kafka):
    kafka.kubectl("delete topics --all --wait=false", deadline_s=150)
    until("all topics are deleted", lambda: not kafka.all("topics"), 60, interval_s=0.5)
    assert kafka.topics() == set()


@pytest.mark.long
@pytest.mark.alone
def test_a_thousand_groups(kafka, operator, audit):
    """Neither the requests to the brokers nor the refreshes of statuses grow with the number of groups."""
    kafka.apply(topic("read", partitions=1))
    kafka.wait_ready("topic/read")
    kafka.produce("read", *range(5))
    earliest = {"id": "start", "to": {"position": "Earliest"}}
    manifests = "\n".join(group(f"g-{number:04}", topics=["read"], offsetReset=earliest) for number in range(GROUPS))
    mark, began = audit.mark(), time.monotonic()
    kafka.kubectl("create -f -", stdin=manifests, deadline_s=240)
    statuses = lambda: [one.get("status", {}) for one in kafka.all("consumergroups")]
    is_reset = lambda status: (status.get("offsetReset", {}).get("id"), status.get("lagRecords")) == ("start", 5)
    behind = lambda: sum(map(is_reset, statuses()))
    until(lambda: f"all offsets are reset, {behind()} are", lambda: behind() == GROUPS, 120, interval_s=0.5)
    assert len(kafka.tool("kafka-consumer-groups --list").split()) == GROUPS

    requests = count_requests(kafka, "OffsetFetch").get("OffsetFetch", 0)
    print(f"{requests:.0f} requests for the offsets of {GROUPS} groups in {COUNT_S} s")
    assert 0 < requests <= ROUNDS_MAX * GROUPS / 200

    # The unread records get older, and each status has to show that.
    shown = [status["lagSeconds"] for status in statuses()]
    stale = lambda: sum(status["lagSeconds"] <= seconds for status, seconds in zip(statuses(), shown, strict=True))
    until(lambda: f"all lags are refreshed, {stale()} are not", lambda: stale() == 0, 3 * GROUPS / REFRESHES_PER_S, ROUND_S)
    writes = sum(count for what, count in audit.writes(mark, USER).items() if "consumergroups/status" in what)
    took = time.monotonic() - began
    print(f"{writes} status writes for {GROUPS} groups in {took:.0f} s")
    # Five writes of a group cannot wait: the start of its reset, the end, its first lag above 0 seconds, and the verdicts
    # not-measured and no-members.
    assert writes <= 5 * GROUPS + REFRESHES_PER_S * (took + ROUND_S)
    assert peak_bytes(operator) < RESIDENT_BYTES_MAX
    kafka.kubectl("delete consumergroups --all --wait=false", deadline_s=150)
    until("all groups are deleted", lambda: not kafka.all("consumergroups"), 60, interval_s=0.5)
    kafka.kubectl("delete topic read --timeout=30s")


SPEC = "/spec/versions/0/schema/openAPIV3Schema/properties/spec/properties"


def patch_definition(shell, plural, patch):
    """Patches a resource definition."""
    shell.run(f"kubectl patch crd {plural}.millrace.dev --type json --patch-file /dev/stdin", stdin=json.dumps(patch))


def without_rules(shell, plural, field):
    """Removes the schema of a spec field, and the rules of the spec and of the whole resource."""
    there = json.loads(shell.run(f"kubectl get crd {plural}.millrace.dev -o json"))
    root = there["spec"]["versions"][0]["schema"]["openAPIV3Schema"]
    schemas = {SPEC.removesuffix("/properties/spec/properties"): root, SPEC.removesuffix("/properties"): root["properties"]["spec"]}
    rules = [f"{path}/x-kubernetes-validations" for path, schema in schemas.items() if "x-kubernetes-validations" in schema]
    loose = [{"op": "replace", "path": f"{SPEC}/{field}", "value": {"x-kubernetes-preserve-unknown-fields": True}}]
    patch_definition(shell, plural, loose + [{"op": "remove", "path": path} for path in rules])


def remove_field(namespace, resource, field):
    """Removes a field of a spec. The API server accepts this with every schema, whatever the field contains."""
    patch = json.dumps({"spec": {field: None}})
    print(namespace.shell.try_run(f"kubectl -n {namespace.name} patch {resource} --type merge -p '{patch}'"))


def test_an_invalid_topic_does_not_affect_others(kafka, shell, operator, audit):
    """For example a resource of a newer version after a downgrade."""
    kafka.apply(topic("broken", partitions=1, deletionPolicy="Delete"))
    kafka.wait_ready("topic/broken")
    assert kafka.get("topic broken")["metadata"]["finalizers"]
    try:
        without_rules(shell, "topics", "partitions")
        until("the API server accepts the invalid topic", lambda: shell.try_run(
            f"kubectl -n {kafka.name} apply -f -", stdin=topic("broken", partitions="four")).code == 0)  # fmt: skip
        condition = kafka.wait_condition("topic broken", "Ready", "False", "Unreadable")
        assert "four" in condition["message"], condition
        kafka.apply(topic("healthy", partitions=1))
        kafka.wait_ready("topic/healthy")
        # The next operator starts with the invalid resource, and restores the definition.
        crash(operator)
        kafka.apply(topic("healthier", partitions=1))
        kafka.wait_ready("topic/healthier")
        until("there is an Event", lambda: "Unreadable" in [reason for reason, _ in kafka.events("broken")])
        assert value(metrics(operator), 'millrace_resource_ready{kind="Topic",name="broken",namespace="many"}') == 0
        # The operator retries without further events.
        mark = audit.mark()
        time.sleep(TWO_RETRIES_S)
        written = audit.writes(mark, USER)
        assert "patch topics/status many/broken" in written, written
        assert not [what for what in written if "events" in what or "broken" in what and "patch" not in what], written
        # The API server rejects other changes of the invalid resource, but the operator can remove its finalizer.
        kafka.kubectl("delete topic broken healthy healthier --timeout=60s", deadline_s=90)
    finally:
        remove_field(kafka, "topic broken", "partitions")
        shell.run("kubectl apply --server-side --force-conflicts -f crds/topics.yaml")
    assert "broken" in kafka.topics(), "the topic was deleted"
    kafka.tool("kafka-topics --delete --topic broken")


def test_an_invalid_cluster_or_group_does_not_affect_others(kafka, shell, operator):
    """Its brokers keep running, and nothing is deleted from them."""
    with kafka_namespace(shell, "broken") as broken:
        broken.apply(topic("before", partitions=1, deletionPolicy="Delete"))
        broken.apply(group("readers"))
        broken.wait_ready("topic/before", "consumergroup/readers")
        broker = broken.get("pod main-broker-0")["metadata"]["uid"]
        try:
            without_rules(shell, "brokerclusters", "networkPolicy")
            without_rules(shell, "consumergroups", "topics")
            until("the API server accepts the invalid cluster", lambda: broken.shell.try_run(
                f"kubectl -n {broken.name} patch brokercluster main --type merge -p '{{\"spec\":{{\"networkPolicy\":\"many\"}}}}'").code == 0)  # fmt: skip
            until("the API server accepts the invalid group", lambda: broken.shell.try_run(
                f"kubectl -n {broken.name} patch consumergroup readers --type merge -p '{{\"spec\":{{\"topics\":\"all\"}}}}'").code == 0)  # fmt: skip
            broken.wait_condition("brokercluster main", "Ready", "False", "Unreadable")
            broken.wait_condition("consumergroup readers", "Ready", "False", "Unreadable")
            assert broken.condition("brokercluster main", "PersistentStorage")["status"] == "False", "other conditions remain"
            kafka.apply(topic("healthy", partitions=1))
            kafka.wait_ready("topic/healthy")
            crash(operator)
            # The next operator has never seen the valid cluster.
            broken.apply(topic("after", partitions=1))
            broken.wait_condition("topic after", "Ready", "False", "ClusterUnreadable")
            broken.kubectl("delete topic before --wait=false")
            broken.wait_condition("topic before", "Ready", "False", "DeletionBlocked")
            assert broken.get("pod main-broker-0")["metadata"]["uid"] == broker
            remove_field(broken, "brokercluster main", "networkPolicy")
            remove_field(broken, "consumergroup readers", "topics")
            broken.wait_ready("brokercluster/main", "topic/after", "consumergroup/readers")
            broken.wait_for("topic before", "is deleted", lambda one: one is None)
        finally:
            remove_field(broken, "brokercluster main", "networkPolicy")
            remove_field(broken, "consumergroup readers", "topics")
            shell.run("kubectl apply --server-side --force-conflicts -f crds")
        kafka.kubectl("delete topic healthy --timeout=30s")


def test_an_unresponsive_broker_does_not_delay_others(kafka, operator, shell, local_node):
    """The broker accepts connections but does not respond."""
    mark = uuid.uuid4().hex
    manifest = json.dumps({
        "apiVersion": "millrace.dev/v1alpha1", "kind": "BrokerCluster", "metadata": {"name": "main"},
        "spec": {"temporary": True, "podTemplate": {"env": [{"name": "MARK", "value": mark}], "terminationGracePeriodSeconds": 6}},
    })  # fmt: skip
    with kafka_namespace(shell, "hanging", manifest) as hanging:
        os.kill(process_of("MARK", mark), signal.SIGSTOP)
        hanging.kubectl("create -f -", stdin="\n".join(topic(f"t-{number:03}", partitions=1) for number in range(100)))
        busiest = 0
        for number in range(6):
            began = time.monotonic()
            kafka.apply(topic(f"meanwhile-{number}", partitions=1))
            kafka.wait_ready(f"topic/meanwhile-{number}", deadline_s=15)
            print(f"Ready after {time.monotonic() - began:.1f} s")
            busiest = max(busiest, waiting_reconciles(operator))
        assert 0 < busiest <= CONCURRENCY_MAX / 2, "the broker's topics use up the concurrency limit"
        hanging.wait_condition("topic t-000", "Ready", "False", "ClusterNotReady")
        text = metrics(operator)
        assert value(text, r'millrace_broker_cluster_reachable\{name="main",namespace="hanging"\}') == 0
        # The liveness probe restarts the broker, and all topics are created.
        restarts = lambda: hanging.get("pod main-broker-0")["status"]["containerStatuses"][0]["restartCount"]
        until(lambda: f"the broker is restarted, {restarts()} times", lambda: restarts() == 1, 180, interval_s=1)
        until(lambda: f"all are Ready in the end, {ready(hanging)} are", lambda: ready(hanging) == 100, 90)
        hanging.kubectl("delete topics --all --timeout=60s", deadline_s=90)
    kafka.kubectl(f"delete topic {' '.join(f'meanwhile-{number}' for number in range(6))} --timeout=30s")
