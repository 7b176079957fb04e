"""The API server's schema rules and `millrace-operator check` reject the same resources."""

import json
import re
import subprocess
from pathlib import Path

import pytest

from harness.paths import MILLRACE
from support.kafka import broker_cluster, resource

CHECK = MILLRACE.with_name("millrace-operator")
NODE_PORT = {"name": "outside", "type": "NodePort", "port": 9094, "advertisedHost": "h", "insecure": True}
LOAD_BALANCER = {"name": "outside", "type": "LoadBalancer", "port": 9094, "insecure": True}
STORE = {"url": "s3://backups/shop"}
DISK = {"size": "1Gi"}
POOL = {"name": "a", "firstId": 100, "replicas": 3}
VOTERS = {"name": "b", "firstId": 200, "replicas": 3, "roles": ["Controller"]}
TAKEOVER = {"storage": DISK, "security": {"plaintext": False, "serviceAccountTokens": False}}
ROUTE = {"name": "outside", "type": "TLSRoute", "port": 9094, "advertisedHost": "{broker}.example.com", "gateway": {"name": "g"}}


def topic(**spec):
    return resource("Topic", "one", spec)


def group(**spec):
    return resource("ConsumerGroup", "one", spec)


def cluster(called="one", **spec):
    return broker_cluster(spec, called)


def unstated(**spec):
    """A cluster with nothing but these fields."""
    return json.dumps(json.loads(cluster()) | {"spec": spec})


def offset_reset(**to):
    return group(offsetReset={"id": "a", "to": to})


def autoscaled(**spec):
    return group(autoscaling={"targetRef": {"name": "d"}, "maxReplicas": 3, "lagPerReplica": 1, **spec})


BY_RATE = {"targetRef": {"name": "d"}, "maxReplicas": 3, "targetSeconds": 60}
VALID = [
    topic(), topic(partitions=1, config={"retention.ms": 1, "preallocate": True, "segment.bytes": None}),
    topic(autoscaling={"maxPartitions": 8, "lagPerPartition": 1}), topic(topicName="With_All.of-them"), topic(deletionPolicy="Retain"),
    group(type="Share", topics=["a"], deadLetterTopic="dlq.a", config={"share.delivery.count.limit": 3}), group(type="Consumer"),
    group(), group(maxLag={"seconds": 1}), offset_reset(position="Latest"), offset_reset(offset=0), offset_reset(shiftBy=-5), autoscaled(minReplicas=0),
    offset_reset(timestamp="2026-07-01T06:00:00Z"), group(autoscaling=BY_RATE), topic(autoscaling={"maxPartitions": 8}),
    group(type="Share", topics=["a"], autoscaling=BY_RATE),
    cluster(), cluster(replicas=1, storage={"size": "1.5Gi"}), cluster(replicas=3, storage={"size": "1Gi"}), cluster(listeners=[NODE_PORT]), cluster(listeners=[LOAD_BALANCER]),
    cluster(listeners=[{**NODE_PORT, "nodePort": 30000, "advertisedPort": 1}]), cluster(config={"log.retention.hours": 1}),
    cluster(podTemplate={"env": [{"name": "MILLRACE_LOG_LEVEL", "value": "debug"}]}), cluster(allowedNamespaces=["*"]),
    cluster(resources={"requests": {"cpu": 1, "memory": "1Gi"}}),
    cluster(security={}, listeners=[ROUTE]), cluster(security={"anonymous": "None"}, listeners=[NODE_PORT]),
    cluster(objectStorage={**STORE, "restore": {"from": "latest", "time": "2027-01-05T09:00:00Z"}, "backup": False}),
    cluster(http={}), cluster(http={"login": "None"}, security={}), topic(restoreFrom={}),
    cluster(replicas=3, storage=DISK, pools=[POOL]), cluster(replicas=0, storage=DISK, pools=[POOL, VOTERS]),
    cluster(migration={"strimzi": "old"}, **TAKEOVER),
]  # fmt: skip
INVALID = [
    unstated(), unstated(temporary=False), unstated(temporary=True, storage=DISK), unstated(storage=DISK, security={}),
    cluster(objectStorage={"url": "s3://key:secret@b/p"}), cluster(objectStorage={**STORE, "backup": False}),
    cluster(objectStorage={**STORE, "caSecret": "ca"}), cluster(objectStorage={**STORE, "restore": {}}),
    cluster(http={"login": "Password"}), cluster(http={"login": "None"}, security={"plaintext": False}), cluster(http={"port": 9191}),
    topic(restoreFrom={"time": "yesterday"}),
    cluster(pools=[VOTERS]), cluster(storage=DISK, pools=[POOL]), cluster(replicas=0, storage=DISK, pools=[POOL]),
    cluster(storage={"size": "2Gi", "maxSize": "1Gi"}), cluster(storage=DISK, pools=[{**VOTERS, "storage": {**DISK, "maxSize": "large"}}]),
    cluster(storage=DISK, pools=[POOL, {**VOTERS, "firstId": 102}]), cluster(replicas=3, storage=DISK, pools=[{**POOL, "firstId": 2}]),
    topic(partitions=0), topic(partitions="four"), topic(partitons=1), topic(topicName="__consumer_offsets"), topic(topicName=".."),
    topic(topicName="a b"), topic(topicName="n" * 250), topic(autoscaling={"lagPerPartition": 1}),
    topic(partitions=9, autoscaling={"maxPartitions": 8, "lagPerPartition": 1}), topic(deletionPolicy="Perhaps"),
    topic(replicationFactor=0),
    group(type="Share"), group(type="Share", topics=[]), group(type="Streams"), group(deadLetterTopic="dlq.a"),
    group(maxLag={}), offset_reset(), offset_reset(offset=1, shiftBy=1), offset_reset(position="earliest"), offset_reset(timestamp="yesterday"), offset_reset(offset=-1),
    autoscaled(targetSeconds=60), autoscaled(lagPerReplica=None), group(autoscaling={**BY_RATE, "targetSeconds": 9}),
    autoscaled(minReplicas=5), autoscaled(lagPerReplica=0), group(groupId=""), group(topics=["a", "a"]),
    cluster(replicas=0), cluster(replicas=3), cluster(storage={"size": "large"}), cluster(storage={"size": "0"}),
    cluster(listeners=[{**NODE_PORT, "insecure": None}]), cluster(listeners=[{**LOAD_BALANCER, "insecure": False}]),
    cluster(listeners=[{**NODE_PORT, "advertisedHost": None}]), cluster(listeners=[{**LOAD_BALANCER, "nodePort": 30000}]),
    cluster(listeners=[{**NODE_PORT, "advertisedPort": 1}]), cluster(listeners=[{**NODE_PORT, "port": 9092}]),
    cluster(listeners=[{**NODE_PORT, "name": "internal"}]), cluster(listeners=[{**NODE_PORT, "name": "Out"}]),
    cluster(listeners=[{**NODE_PORT, "name": "kafka"}]), cluster(listeners=[{**NODE_PORT, "name": "metrics"}]),
    cluster(listeners=[{**NODE_PORT, "name": "a--b"}]),
    cluster(listeners=[NODE_PORT, {**LOAD_BALANCER, "name": "other"}]), cluster(podTemplate={"env": [{"name": "KAFKA_LISTENERS"}]}),
    cluster(podTemplate={"env": [{"name": "POD_INDEX"}]}), cluster(podTemplate={"imagePullPolicy": "Sometimes"}),
    cluster(called="n" * 41), cluster(called="a.b"), cluster(called="1st"),
    cluster(listeners=[ROUTE]), cluster(security={}, listeners=[{**ROUTE, "insecure": True}]),
    cluster(security={}, listeners=[{**ROUTE, "gateway": None}]), cluster(security={}, listeners=[{**ROUTE, "advertisedHost": "h"}]),
]  # fmt: skip
# CEL cannot validate values of several types, so only `check`, the operator and the brokers reject these.
INVALID_FOR_CHECK = [
    topic(config={"a": {"b": 1}}), topic(config={"retention.mss": 1}), cluster(config={"log.dirs": "/tmp"}), cluster(config={"num.partitions": "x"}),
]  # fmt: skip
# Existing resources, each with changes that must be rejected.
CHANGES = [
    (topic(partitions=4, topicName="a"), [topic(partitions=3, topicName="a"), topic(partitions=4, topicName="b"), topic(partitions=4)]),
    (topic(), [topic().replace('"main"', '"other"'), topic(topicName="b")]),
    (group(groupId="g"), [group(groupId="g", type="Share", topics=["a"]), group(groupId="h"), group(), group(groupId="g").replace('"main"', '"other"')]),
    (cluster(storage={"size": "2Gi", "className": "c"}), [
        cluster(), cluster(storage={"size": "1Gi", "className": "c"}), cluster(storage={"size": "2Gi", "className": "d"}),
        cluster(storage={"size": "2Gi"}),
    ]),
    (cluster(replicas=0, storage=DISK, pools=[{**POOL, "storage": {"size": "2Gi"}}, VOTERS]), [
        cluster(replicas=0, storage=DISK, pools=[{**POOL, "storage": {"size": "2Gi"}, **change}, VOTERS])
        for change in [{"firstId": 101}, {"disks": 2}, {"roles": ["Broker", "Controller"]}, {"replicas": 2}, {"storage": None}, {"storage": DISK}]
    ]),
    (cluster(migration={"strimzi": "old"}, **TAKEOVER), [cluster(**TAKEOVER), cluster(migration={"strimzi": "other"}, **TAKEOVER)]),
    (cluster(**TAKEOVER), [cluster(migration={"strimzi": "old"}, **TAKEOVER)]),
    (cluster(http={}), [cluster(http={}, security={})]),
    (cluster(storage=DISK), [unstated(storage=DISK, security={})]),
    (cluster(storage=DISK, security={"plaintext": False, "anonymous": "None"}), [
        unstated(storage=DISK, security={"anonymous": "None"}), unstated(storage=DISK, security={"plaintext": False}),
    ]),
    (cluster(), [cluster(storage={"size": "1Gi"})]),
    (cluster(security={}, listeners=[{**NODE_PORT, "insecure": None}]), [cluster(listeners=[{**NODE_PORT, "insecure": None}])]),
]  # fmt: skip


@pytest.fixture
def definitions(shell, namespace):
    """A namespace with the resource definitions, but without an operator."""
    shell.run("kubectl apply --server-side --force-conflicts -f crds")
    shell.run("kubectl wait --for=condition=Established --timeout=60s -f crds")
    return namespace


def accepted_by_api_server(definitions, manifests, command="apply"):
    """The number of manifests that the API server accepts, and kubectl's output."""
    line = f"kubectl -n {definitions.name} {command} --dry-run=server -f -"
    done = definitions.shell.try_run(line, stdin="\n".join(manifests))
    return len(done.out.splitlines()), str(done)


def check(manifest, *options):
    """Runs `millrace-operator check`; returns whether it accepts the manifest."""
    return subprocess.run([CHECK, "check", "-f", "-", *options], input=manifest, capture_output=True, text=True).returncode == 0


def in_own_namespaces(manifests: list[str]) -> str:
    resources = enumerate(map(json.loads, manifests))
    return "\n---\n".join(json.dumps(one | {"metadata": one["metadata"] | {"namespace": f"case-{number}"}}) for number, one in resources)


def accepted_by_check(manifests: list[str], *options: str | Path) -> list[str]:
    """One run of `millrace-operator check` gets all manifests, because each run compiles the rules. Namespaces keep them apart."""
    done = subprocess.run([CHECK, "check", "-f", "-", *options], input=in_own_namespaces(manifests), capture_output=True, text=True)
    # After a success, such lines are only notes.
    rejected = set(map(int, re.findall(r"(?m)^.*?: \w+ case-(\d+)/", done.stderr))) if done.returncode else set()
    assert done.returncode == bool(rejected), done.stderr
    return [manifest for number, manifest in enumerate(manifests) if number not in rejected]


def test_new_resources_are_validated_equally(definitions):
    accepted, output = accepted_by_api_server(definitions, VALID + INVALID_FOR_CHECK, "create")
    assert accepted == len(VALID + INVALID_FOR_CHECK), output
    accepted, output = accepted_by_api_server(definitions, INVALID, "create")
    assert accepted == 0, output
    assert accepted_by_check(VALID) == VALID
    assert accepted_by_check(INVALID) == []
    # It looks at the names and values of configs only if no manifest has another error.
    assert [manifest for manifest in INVALID_FOR_CHECK if check(manifest)] == []


def test_changes_are_validated_equally(definitions, tmp_path):
    before_file = tmp_path / "before.yaml"
    before_file.write_text(in_own_namespaces([before for before, invalid in CHANGES for _ in invalid]))
    assert accepted_by_check([manifest for _, invalid in CHANGES for manifest in invalid], "--against", before_file) == []
    for before, invalid in CHANGES:
        definitions.apply(before)
        accepted, output = accepted_by_api_server(definitions, invalid)
        assert accepted == 0, output
        definitions.kubectl(f"delete {json.loads(before)['kind']} one --timeout=20s")
