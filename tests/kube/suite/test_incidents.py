"""Incidents: the status names the cause, the operator does not make them worse, and each change can be taken back."""

import contextlib
import json
import re
import time

import pytest

from harness.paths import MILLRACE
from harness.waiting import until
from support.cluster import NODE_RUN, call
from support.kafka import KafkaNamespace, broker_cluster, kafka_namespace, topic
from support.operator import crash

pytestmark = pytest.mark.long

CLUSTER = "brokercluster main"
STORAGE = {"size": "1Gi", "retainOnDelete": False}
DEADLINE_S = 180
# Several times as long as the operator takes to restart the next broker.
WATCHED_S = 15
DISK_MIB = 24


def manifest(**spec):
    return broker_cluster(spec)


def three(**config):
    return manifest(replicas=3, storage=STORAGE, config=config)


@pytest.fixture(scope="module")
def shared(operator, shell):
    with kafka_namespace(shell, "incidents", three()) as kafka:
        yield kafka


@pytest.fixture
def kafka(shared):
    """A settled cluster of three brokers with the topic orders."""
    shared.apply(topic("orders", partitions=3))
    shared.wait_ready("topic/orders", deadline_s=DEADLINE_S)
    wait_settled(shared)
    return shared


@pytest.fixture
def own(operator, shell, namespace):
    """A namespace without a cluster."""
    return KafkaNamespace(shell, namespace.name)


def wait_settled(kafka):
    def is_settled(cluster):
        conditions = {one["type"]: one for one in cluster["status"].get("conditions", [])}
        ready = conditions.get("Ready", {})
        is_ready = (ready.get("status"), ready.get("observedGeneration")) == ("True", cluster["metadata"]["generation"])
        return is_ready and not cluster["status"]["underReplicatedPartitions"] and not {"Evictable", "Rebalancing"} & set(conditions)

    return kafka.wait_for(CLUSTER, "is settled", is_settled, DEADLINE_S)


def wait_cause(kafka, kind, reason, *words, what=CLUSTER):
    """Waits until a false condition and an Event have this reason, and the condition these words."""
    state = lambda: kafka.condition(what, kind)
    has_cause = lambda one: (one.get("status"), one.get("reason")) == ("False", reason) and all(word in one["message"] for word in words)
    until(lambda: f"{kind} is False because of {reason}, with {words}: {state()}", lambda: has_cause(state()), DEADLINE_S, 0.2)
    events = lambda: kafka.events(what.split()[1])
    until(lambda: f"there is an Event {reason}: {events()}", lambda: reason in dict(events()))


def uids(kafka):
    return {pod["metadata"]["name"]: pod["metadata"]["uid"] for pod in kafka.all("pods")}


def replaced(kafka, before):
    now = uids(kafka)
    return {name for name, uid in before.items() if now.get(name) != uid}


def can_evict(kafka, broker):
    """Asks as `kubectl drain` does, without deleting the pod."""
    pod = f"main-broker-{broker}"
    eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}, "deleteOptions": {"dryRun": ["All"]}}
    done = kafka.shell.try_run(f"kubectl create --raw /api/v1/namespaces/{kafka.name}/pods/{pod}/eviction -f -", stdin=json.dumps(eviction))
    assert done.code == 0 or "disruption budget" in done.err, str(done)
    return done.code == 0


def assert_serves(kafka, name):
    """Records can be written to a new topic and read."""
    kafka.apply(topic(name, partitions=3))
    kafka.wait_ready(f"topic/{name}", deadline_s=DEADLINE_S)
    kafka.produce(name, *range(100))
    read = kafka.tool(f"kafka-console-consumer --topic {name} --from-beginning --max-messages 100 --timeout-ms 60000")
    assert sorted(map(int, read.split())) == list(range(100))


@contextlib.contextmanager
def quota_refuses(kafka, *brokers):
    """Deletes the pods of these brokers, and a quota refuses new ones."""
    kafka.kubectl(f"create quota pods --hard=pods={3 - len(brokers)}")
    kafka.kubectl("wait quota/pods --for=jsonpath={.status.used.pods}=3 --timeout=60s")
    kafka.kubectl(f"delete pod {' '.join(f'main-broker-{broker}' for broker in brokers)} --timeout=90s")
    yield
    kafka.kubectl("delete quota pods")


@contextlib.contextmanager
def storage_class(kafka, directory):
    """A storage class with the name of the namespace. Yields a function that adds a small volume and returns its path."""
    shell, name, mounts = kafka.shell, kafka.name, []
    head = {"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": name, "labels": {"test": name}}}
    kafka.apply(json.dumps({**head, "provisioner": "kubernetes.io/no-provisioner", "volumeBindingMode": "WaitForFirstConsumer"}))

    def add_volume():
        path = directory / str(len(mounts))
        path.mkdir()
        on_node("mount", "-t", "tmpfs", "-o", f"size={DISK_MIB}m,mode=777", "volume", path)
        mounts.append(path)
        spec = {"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"], "storageClassName": name, "hostPath": {"path": str(path)}}
        metadata = {"name": f"{name}-{path.name}", "labels": {"test": name}}
        kafka.apply(json.dumps({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": metadata, "spec": spec}))
        return path

    try:
        yield add_volume
    finally:
        shell.run(f"kubectl delete pv,storageclass --selector test={name} --wait=false")
        for path in mounts:
            on_node("umount", "--lazy", path)


def on_node(*argv):
    """Runs a command with the mounts of the local node."""
    init = (NODE_RUN / "init").read_text().strip()
    call("nsenter", "--target", init, "--mount", "--pid", *argv)


def test_a_roll_stops_at_the_first_broker_that_cannot_serve_and_the_revert_heals(kafka):
    before = uids(kafka)
    kafka.apply(three(**{"socket.request.max.bytes": 100}))
    wait_cause(kafka, "Ready", "BrokerNotServing", "socket.request.max.bytes")
    first = replaced(kafka, before)
    assert len(first) == 1 and min(first) in kafka.condition(CLUSTER, "Ready")["message"], first
    end = time.monotonic() + WATCHED_S
    until("the time is over, or another broker restarts", lambda: time.monotonic() > end or replaced(kafka, before) != first, 60, 0.5)
    assert replaced(kafka, before) == first
    assert kafka.condition(CLUSTER, "Progressing")["reason"] == "Blocked"
    kafka.apply(three())
    wait_settled(kafka)
    assert replaced(kafka, before) == first
    assert_serves(kafka, "after-the-revert")


def test_the_revert_heals_a_single_broker(own):
    own.apply(manifest(config={"socket.request.max.bytes": 100}))
    wait_cause(own, "Ready", "BrokerNotServing", "broker 0")
    until("the only broker can be evicted", lambda: can_evict(own, 0))
    own.apply(manifest())
    wait_settled(own)
    assert_serves(own, "orders")


def test_a_live_setting_is_applied_while_a_quota_refuses_one_pod(kafka):
    described = lambda: kafka.tool("kafka-configs --describe --entity-type brokers --entity-default")
    with quota_refuses(kafka, 2):
        wait_cause(kafka, "Ready", "BrokerFailing", "broker 2", "exceeded quota: pods")
        kafka.apply(three(**{"log.retention.ms": 7200000, "min.insync.replicas": 3}))
        until(described, lambda: "log.retention.ms=7200000" in described(), DEADLINE_S)
        # That one would stop all writes.
        assert "min.insync.replicas=2" in described()
        assert "rises to 3" in kafka.wait_condition(CLUSTER, "ConfigApplied", "False", "BrokersStarting")["message"]
    until(described, lambda: "min.insync.replicas=3" in described(), DEADLINE_S)
    kafka.apply(three())
    wait_settled(kafka)
    assert kafka.condition(CLUSTER, "ConfigApplied") == {}


def test_a_lost_quorum_is_named_and_settings_wait_for_it(kafka):
    with quota_refuses(kafka, 1, 2):
        wait_cause(kafka, "Ready", "QuorumLost", "2 of the 3 controllers", "broker 1", "broker 2", "exceeded quota")
        kafka.apply(three(**{"log.retention.ms": 3600000}))
        assert "log.retention.ms" in kafka.wait_condition(CLUSTER, "ConfigApplied", "False", "NoController", DEADLINE_S)["message"]
    assert wait_settled(kafka)["status"]["quorum"] == "3/3"
    assert "log.retention.ms=3600000" in kafka.tool("kafka-configs --describe --entity-type brokers --entity-default")


def test_an_eviction_is_refused_while_another_broker_is_out_of_sync(kafka, operator, local_node):
    evictable = lambda: [broker for broker in range(3) if can_evict(kafka, broker)]
    wait_evictable = lambda *brokers: until(lambda: f"{brokers} can be evicted: {evictable()}", lambda: evictable() == list(brokers), 60)
    wait_evictable(0, 1, 2)
    # Both still reach the controller, so that they remain registered and ready.
    controller = int(re.search(r"LeaderId:\s+(\d)", kafka.tool("kafka-metadata-quorum describe --status"))[1])
    leader, follower = (broker for broker in range(3) if broker != controller)
    kafka.tool(f"kafka-topics --create --topic cut --replica-assignment {leader}:{follower}:{controller}")
    address = lambda broker: kafka.get(f"pod main-broker-{broker}")["status"]["podIP"]
    rule = f"FORWARD -s {address(follower)} -d {address(leader)} -p tcp --dport 9091 -j REJECT --reject-with tcp-reset"
    # Kubernetes refuses this node port, so reconciles fail before they report that evictions are refused.
    refused = {"name": "outside", "type": "NodePort", "port": 9094, "advertisedHost": "h", "nodePort": 1, "insecure": True}
    kafka.apply(manifest(replicas=3, storage=STORAGE, listeners=[refused]))
    wait_cause(kafka, "Ready", "ApplyFailed", "nodePort")
    kafka.shell.run(f"iptables --wait -I {rule}")
    try:
        kafka.tool("kafka-console-producer --topic cut --request-required-acks 1 --producer-property enable.idempotence=false", stdin="a\nb\n")
        until("evictions are refused", lambda: not can_evict(kafka, leader), DEADLINE_S, 1)
        kafka.kubectl("annotate brokercluster main millrace.dev/pause=true")
        wait_evictable(0, 1, 2)
        kafka.apply(three())
        kafka.kubectl("annotate brokercluster main millrace.dev/pause-")

        condition = kafka.wait_condition(CLUSTER, "Evictable", "False", "ReplicasOutOfSync", DEADLINE_S)
        assert f"broker {follower} is out of sync" in condition["message"], condition
        wait_evictable(follower)
        assert kafka.get(CLUSTER)["status"]["readyReplicas"] == 3

        # A drain may also stop the operator.
        generation = lambda: kafka.get("poddisruptionbudget main-broker")["metadata"]["generation"]
        before = generation()
        crash(operator)
        kafka.apply(three(**{"log.retention.ms": 1800000}))
        until("the next operator works", lambda: "1800000" in dict(kafka.events("main")).get("ConfigChanged", ""), DEADLINE_S, 0.5)
        assert generation() == before, "evictions were allowed in between"

        # The refusal does not outlast the operator's attention.
        kafka.kubectl("annotate brokercluster main millrace.dev/pause=true")
        wait_evictable(0, 1, 2)
        until("the status agrees", lambda: kafka.condition(CLUSTER, "Evictable") == {})
        kafka.kubectl("annotate brokercluster main millrace.dev/pause-")
        wait_evictable(follower)
        kafka.apply(three(**{"log.dirs": "/tmp"}))
        wait_evictable(0, 1, 2)
        kafka.apply(three())
        wait_evictable(follower)
    finally:
        kafka.shell.run(f"iptables --wait -D {rule}")
    wait_settled(kafka)
    wait_evictable(0, 1, 2)


def test_a_drain_does_not_stop_all_brokers_whose_sidecars_fail(own):
    probe = {"exec": {"command": ["test", "-e", "/tmp/healthy"]}, "periodSeconds": 1}
    sidecar = {
        "name": "helper", "image": "millrace:0.1.0", "command": ["sleep", "3600"], "readinessProbe": probe,
        "volumeMounts": [{"name": "scratch", "mountPath": "/tmp"}],
    }  # fmt: skip
    template = {"sidecars": [sidecar], "volumes": [{"name": "scratch", "emptyDir": {}}], "terminationGracePeriodSeconds": 5}
    own.apply(manifest(replicas=3, storage=STORAGE, podTemplate=template))
    are_ready = lambda pods: [one["name"] for pod in pods["items"] for one in pod["status"].get("containerStatuses", []) if one["ready"]]
    own.wait_for("pods", "have ready brokers", lambda pods: are_ready(pods) == ["broker"] * 3, DEADLINE_S)
    evictable = lambda: [broker for broker in range(3) if can_evict(own, broker)]
    assert evictable() == []
    own.wait_condition(CLUSTER, "Evictable", "False", "SidecarNotReady")
    until("the status names all brokers", lambda: "0, 1, 2" in own.condition(CLUSTER, "Evictable")["message"], 60)
    for broker in [0, 1]:
        own.kubectl(f"exec main-broker-{broker} -c helper -- touch /tmp/healthy")
    until(lambda: f"the last failing pod can be evicted: {evictable()}", lambda: evictable() == [2], 60)


def test_a_topic_that_needs_all_its_replicas_has_a_warning_and_blocks_a_roll(kafka):
    kafka.apply(topic("pairs", partitions=3, replicationFactor=2))
    wait_cause(kafka, "FaultTolerant", "TooFewReplicas", "Set replicationFactor to 3", what="topic pairs")
    assert kafka.condition("topic orders", "FaultTolerant") == {}
    before = uids(kafka)
    kafka.apply(three(**{"num.partitions": 2}))
    wait_cause(kafka, "Ready", "Blocked", "pairs-", "min.insync.replicas (2)")
    assert replaced(kafka, before) == set()
    until("drains go on", lambda: can_evict(kafka, 0))
    kafka.apply(topic("pairs", partitions=3, replicationFactor=3))
    kafka.wait_for("topic pairs", "has no warning", lambda one: len(one["status"]["conditions"]) == 1, DEADLINE_S)
    until("the roll goes on", lambda: replaced(kafka, before), DEADLINE_S)
    kafka.apply(three())
    wait_settled(kafka)


def test_brokers_that_never_joined_can_be_removed_with_kubectl_scale(own, local_node, tmp_path):
    scale = lambda replicas: own.shell.try_run(f"kubectl -n {own.name} scale brokercluster main --replicas={replicas}")

    def assert_refused(replicas, reason):
        done = scale(replicas)
        assert done.code != 0 and reason in done.err, str(done)

    with storage_class(own, tmp_path) as add_volume:
        add_volume()
        own.apply(manifest(storage={**STORAGE, "className": own.name}))
        identity = wait_settled(own)["status"]["clusterId"]
        assert_serves(own, "before")
        assert_refused(0, "spec.replicas")

        own.kubectl("scale brokercluster main --replicas=3")
        is_pending = lambda pod: pod and "Unschedulable" in [one.get("reason") for one in pod["status"].get("conditions", [])]
        own.wait_for("pod main-broker-2", "has no volume", is_pending, DEADLINE_S)
        own.wait_ready("pod/main-broker-0", deadline_s=DEADLINE_S)
        own.kubectl("scale brokercluster main --replicas=1")
        status = wait_settled(own)["status"]
        assert (status["clusterId"], status["replicas"], status["quorum"]) == (identity, 1, "1/1")
        own.wait_for("pvc", "of the removed brokers are deleted", lambda claims: len(claims["items"]) == 1)
        assert_serves(own, "after")

        add_volume()
        add_volume()
        own.kubectl("scale brokercluster main --current-replicas=1 --replicas=3")
        assert wait_settled(own)["status"]["quorum"] == "3/3"
        for replicas in [1, 2]:
            assert_refused(replicas, "only down to three")
        status = json.loads(own.kubectl("get brokercluster main --subresource=scale -o json"))["status"]
        assert status["replicas"] == len(own.all(f"pods --selector {status['selector']}")) == 3
        read = own.tool("kafka-console-consumer --topic before --from-beginning --max-messages 100 --timeout-ms 60000")
        assert sorted(map(int, read.split())) == list(range(100))


def test_kubectl_scale_refuses_several_brokers_without_storage(own):
    own.apply(manifest())
    scale = json.loads(own.kubectl("get brokercluster main --subresource=scale -o json"))
    assert scale["spec"]["replicas"] == 1, "the manifest has no replicas"
    done = own.shell.try_run(f"kubectl -n {own.name} scale brokercluster main --replicas=3")
    assert done.code != 0 and "several brokers need storage" in done.err, str(done)


def wait_full_disks_named(kafka):
    """Waits until too few brokers can write, and the status names exactly those whose logs report a full disk.

    One broker can regain space when it truncates uncommitted records. It keeps that space, because a write needs two replicas."""

    def is_full(broker):
        changes = re.findall(r'"message":"disk full|can be written again', kafka.kubectl(f"logs main-broker-{broker}"))
        return bool(changes) and changes[-1].endswith("disk full")

    def observe():
        full = [str(broker) for broker in range(3) if is_full(broker)]
        return full, [kafka.condition(CLUSTER, kind).get("message", "") for kind in ["StorageWritable", "Ready"]]

    def are_named():
        full, messages = observe()
        return len(full) >= 2 and all(f"are full: {', '.join(full)}." in message for message in messages)

    until(lambda: f"the status names the full disks: {observe()}", are_named, DEADLINE_S, 0.5)


def test_full_disks_are_named_until_they_have_space(own, local_node, tmp_path):
    with storage_class(own, tmp_path) as add_volume:
        paths = [add_volume() for _ in range(3)]
        own.apply(manifest(replicas=3, storage={**STORAGE, "className": own.name}))
        own.apply(topic("large", partitions=3))
        own.wait_ready("brokercluster/main", "topic/large", deadline_s=DEADLINE_S)
        flags = f"--topic large --num-records {2 * DISK_MIB * 1024} --record-size 1024 --throughput -1"
        producer = own.shell.start("filling", MILLRACE, "kafka-producer-perf-test", *flags.split(), "--producer-props", f"bootstrap.servers={own.bootstrap}")
        try:
            wait_cause(own, "StorageWritable", "DiskFull", "spec.storage.size")
            wait_cause(own, "Ready", "DiskFull")
            wait_full_disks_named(own)
        finally:
            producer.kill()
        # Takes the part of the storage driver.
        for path in paths:
            on_node("mount", "-o", f"remount,size={4 * DISK_MIB}m", path)
        wait_settled(own)
        assert own.condition(CLUSTER, "StorageWritable") == {}
        assert_serves(own, "afterwards")
