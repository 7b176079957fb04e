"""Upgrades of the operator's image, which restart the brokers one cluster at a time."""

import json
import re
import time

import pytest

from conftest import IMAGE_VALUES
from harness.paths import MILLRACE
from harness.waiting import until
from support.continuous import ContinuousClient, violations
from support.kafka import KafkaNamespace, broker_cluster, topic
from support.last_release import RELEASED_IMAGE, load_last_release
from support.operator import crash

pytestmark = pytest.mark.long

NAMESPACE = "upgrade"
IMAGE, NEXT_IMAGE = "millrace:0.1.0", "millrace:next"


class Release(KafkaNamespace):
    """The namespace of a release with a cluster."""

    def start(self, cluster):
        """Installs the release. `cluster` is the chart with its values."""
        self.shell.run(f"helm install millrace {cluster} --create-namespace")
        self.cluster = cluster

    def close(self):
        self.shell.try_run(f"helm uninstall millrace --namespace {self.name} --wait --timeout 60s")
        self.shell.run(f"kubectl delete namespace {self.name} --timeout=60s", deadline_s=90)

    def recreate(self):
        self.close()
        self.start(self.cluster)


@pytest.fixture(scope="module")
def kafka(shell, local_node):
    local_node.tag(IMAGE, NEXT_IMAGE)
    values = f"{IMAGE_VALUES} --set cluster.enabled=true --set cluster.spec.storage.size=1Gi"
    kafka = Release(shell, NAMESPACE)
    kafka.start(f"charts/millrace --namespace {NAMESPACE} {values}")
    yield kafka
    kafka.close()


def images(pods):
    """The images of all pods that are not being deleted."""
    staying = [pod for pod in pods["items"] if "deletionTimestamp" not in pod["metadata"]]
    return {container["image"] for pod in staying for container in pod["spec"]["containers"]}


def is_upgraded(cluster, image):
    """Whether all brokers have this image and are ready."""
    status = cluster["status"]
    conditions = {one["type"]: one["status"] for one in status["conditions"]}
    return status["image"] == image and (conditions["Ready"], conditions["Progressing"]) == ("True", "False")


def restart_brokers_with(kafka, image):
    container = kafka.get("deployment millrace-operator")["spec"]["template"]["spec"]["containers"][0]
    container["args"] = [f"--image={image}" if one.startswith("--image=") else one for one in container["args"]]
    patch = json.dumps({"spec": {"template": {"spec": {"containers": [{"name": container["name"], "args": container["args"]}]}}}})
    kafka.kubectl(f"patch deployment millrace-operator --patch '{patch}'")
    kafka.kubectl("rollout status deployment/millrace-operator --timeout=60s")


def test_brokers_are_upgraded_with_the_release(kafka, shell):
    kafka.wait_ready("brokercluster/main")
    kafka.apply(topic("kept", partitions=1))
    kafka.wait_ready("topic/kept")
    kafka.produce("kept", "before")
    # A cluster with its own image is not upgraded.
    pinned = {"apiVersion": "millrace.dev/v1alpha1", "kind": "BrokerCluster", "metadata": {"name": "pinned"}, "spec": {"temporary": True, "image": IMAGE}}
    kafka.apply(json.dumps(pinned))
    kafka.wait_ready("brokercluster/pinned")
    first = kafka.get("pod pinned-broker-0")["metadata"]["uid"]
    assert images(kafka.get("pods")) == {IMAGE}
    shell.run(f"helm upgrade millrace {kafka.cluster} --set image.tag=next --wait --timeout 60s")
    kafka.wait_for("pods --selector app.kubernetes.io/instance!=pinned", "have the next image", lambda pods: images(pods) == {NEXT_IMAGE}, 90)
    kafka.wait_ready("pod/main-broker-0", "brokercluster/main", deadline_s=90)
    kafka.wait_for("brokercluster main", "has the next image in its status", lambda one: one["status"]["image"] == NEXT_IMAGE)
    assert kafka.tool("kafka-console-consumer --topic kept --from-beginning --max-messages 1").strip() == "before"
    assert "Restarting" in [reason for reason, _ in kafka.events("main")]
    kafka.kubectl("delete topic kept --timeout=30s")
    kept = kafka.get("pod pinned-broker-0")
    assert kept["metadata"]["uid"] == first and images({"items": [kept]}) == {IMAGE}
    kafka.kubectl("delete brokercluster pinned --cascade=foreground --timeout=60s", deadline_s=90)

    # And back to the first revision.
    shell.run(f"helm rollback millrace 1 --namespace {NAMESPACE} --wait --timeout 60s")
    kafka.wait_for("pods", "have the first image", lambda pods: images(pods) == {IMAGE}, 90)
    kafka.wait_ready("pod/main-broker-0", "brokercluster/main", deadline_s=90)


def test_an_upgrade_stops_at_the_first_failing_cluster(kafka, shell):
    kafka.apply(json.dumps({
        "apiVersion": "millrace.dev/v1alpha1", "kind": "BrokerCluster", "metadata": {"name": "second"}, "spec": {"storage": {"size": "1Gi"}},
    }))  # fmt: skip
    kafka.wait_ready("brokercluster/main", "brokercluster/second")

    upgrade_state = lambda name: kafka.condition(f"brokercluster {name}", "Upgrading").get("reason")
    states = lambda: {upgrade_state(name): name for name in ["main", "second"]}
    restart_brokers_with(kafka, "millrace:missing")
    until(lambda: f"one cluster is upgraded, the other one waits: {states()}", lambda: set(states()) == {"InProgress", "Waiting"}, 60)
    failing, waiting = states()["InProgress"], states()["Waiting"]
    kafka.wait_condition(f"brokercluster {failing}", "Ready", "False", "BrokerFailing")
    untouched = kafka.get(f"pod {waiting}-broker-0")["metadata"]["uid"]
    # Neither an operator crash nor a spec change continues the upgrade.
    crash(kafka)
    kafka.kubectl(f"patch brokercluster {waiting} --type merge -p '{{\"spec\":{{\"config\":{{\"num.partitions\":2}}}}}}'")
    kafka.wait_for(f"pod {waiting}-broker-0", "is replaced", lambda pod: pod and pod["metadata"]["uid"] != untouched)
    kafka.wait_ready(f"brokercluster/{waiting}", deadline_s=90)
    assert images({"items": [kafka.get(f"pod {waiting}-broker-0")]}) == {IMAGE}
    assert states() == {"InProgress": failing, "Waiting": waiting}

    restart_brokers_with(kafka, NEXT_IMAGE)
    brokers = "pods --selector app.kubernetes.io/component=broker"
    kafka.wait_for(brokers, "have the next image", lambda pods: len(pods["items"]) == 2 and images(pods) == {NEXT_IMAGE}, 120)
    kafka.wait_ready("brokercluster/main", "brokercluster/second", deadline_s=90)
    until(lambda: f"the upgrade is complete: {states()}", lambda: set(states()) == {None})
    kafka.kubectl("delete brokercluster second --cascade=foreground --timeout=60s", deadline_s=90)


def test_other_clusters_are_upgraded_while_a_topic_blocks_one(kafka, local_node):
    image = "millrace:later"
    local_node.tag(IMAGE, image)
    spec = {"replicas": 2, "storage": {"size": "1Gi"}}
    kafka.apply(broker_cluster(spec, "tight"))
    pairs = lambda minimum: topic("pairs", clusterRef={"name": "tight"}, replicationFactor=2, config={"min.insync.replicas": minimum})
    kafka.apply(pairs(2))
    kafka.wait_ready("brokercluster/main", "brokercluster/tight", "topic/pairs", deadline_s=120)
    # So that the other cluster comes first.
    kafka.kubectl("annotate brokercluster main millrace.dev/pause=true")
    restart_brokers_with(kafka, image)
    kafka.wait_condition("brokercluster tight", "Progressing", "False", "Blocked", 120)
    kafka.kubectl("annotate brokercluster main millrace.dev/pause-")
    kafka.wait_for("brokercluster main", "is upgraded", lambda cluster: is_upgraded(cluster, image), 120)
    assert kafka.condition("brokercluster tight", "Upgrading")["reason"] == "Blocked"
    kafka.apply(pairs(1))
    kafka.wait_for("brokercluster tight", "is upgraded", lambda cluster: is_upgraded(cluster, image), 180)
    assert kafka.condition("brokercluster tight", "Upgrading") == {}
    kafka.kubectl("delete topic/pairs brokercluster/tight --cascade=foreground --timeout=60s", deadline_s=90)


def test_listeners_from_before_the_field_insecure_keep_working(kafka, shell):
    listener = {"name": "outside", "type": "LoadBalancer", "port": 9091, "advertisedHost": "brokers.example.com"}
    spec = {"listeners": [listener], "storage": {"size": "1Gi"}, "podTemplate": {"terminationGracePeriodSeconds": 5}}
    manifest = lambda name, **fields: json.dumps(
        {"apiVersion": "millrace.dev/v1alpha1", "kind": "BrokerCluster", "metadata": {"name": name}, "spec": {**spec, **fields}}
    )
    apply = lambda manifest: shell.try_run(f"kubectl -n {kafka.name} apply -f -", stdin=manifest)

    # What the first release has left: a definition without these rules, and a status that lists the listener.
    kafka.kubectl("scale deployment millrace-operator --replicas=0")
    kafka.wait_for("pods --selector app.kubernetes.io/name=millrace-operator", "are deleted", lambda pods: not pods["items"])
    root = "/spec/versions/0/schema/openAPIV3Schema"
    item = f"{root}/properties/spec/properties/listeners/items"
    patch = [{"op": "remove", "path": f"{path}/x-kubernetes-validations"} for path in [root, f"{item}/properties/port"]]
    shell.run(f"kubectl patch crd brokerclusters.millrace.dev --type json -p '{json.dumps(patch)}'")
    for name in ["old", "unseen"]:
        until(f"{name} is accepted", lambda name=name: apply(manifest(name)).code == 0)
    status = {"status": {"listeners": [{"name": "outside", "bootstrap": "brokers.example.com:9091"}]}}
    kafka.kubectl(f"patch brokercluster old --subresource=status --type merge -p '{json.dumps(status)}'")
    kafka.kubectl("scale deployment millrace-operator --replicas=1")

    kafka.wait_condition("brokercluster old", "Ready", "True", "Ready", 120)
    assert "set insecure: true" in kafka.condition("brokercluster old", "InsecureListeners")["message"]
    assert "OUTSIDE://:9091" in kafka.get("configmap old-broker")["data"]["broker-0.properties"]
    kafka.wait_condition("brokercluster unseen", "Ready", "False", "InvalidListener")
    changed = apply(manifest("old", config={"log.retention.ms": 7200000}))
    assert changed.code == 0, str(changed)
    until("the change is applied", lambda: "7200000" in dict(kafka.events("old")).get("ConfigChanged", ""), 60)
    for refused, reason in [
        (manifest("new", listeners=[{**listener, "port": 9094}]), "set insecure: true"),
        (manifest("old", listeners=[listener, {**listener, "name": "added", "port": 9094}]), "set insecure: true"),
        (manifest("old", replicas=3), "port 9091"),
    ]:
        done = apply(refused)
        assert done.code != 0 and reason in done.err, str(done)
    confirmed = apply(manifest("old", listeners=[{**listener, "insecure": True}]))
    assert confirmed.code == 0, str(confirmed)
    kafka.kubectl("delete brokercluster old unseen --cascade=foreground --timeout=60s", deadline_s=90)


def test_two_versions_work_together_while_brokers_are_upgraded(kafka, shell, local_node, record_property):
    load_last_release(local_node)
    replicated = lambda image: json.dumps({
        "apiVersion": "millrace.dev/v1alpha1", "kind": "BrokerCluster", "metadata": {"name": "replicated"},
        "spec": {"replicas": 3, "image": image, "storage": {"size": "1Gi"}},
    })  # fmt: skip
    kafka.apply(replicated(RELEASED_IMAGE))
    kafka.kubectl("annotate brokercluster replicated millrace.dev/enable-features=false")
    kafka.wait_ready("brokercluster/replicated", deadline_s=90)
    bootstrap = f"replicated-bootstrap.{NAMESPACE}.svc:9092"
    run = lambda command: shell.try_run(f"{MILLRACE} {command.replace(' ', f' --bootstrap-server {bootstrap} ', 1)}")
    created = run("kafka-topics --create --topic orders --partitions 6")
    assert created.code == 0, str(created)
    brokers = "pods --selector app.kubernetes.io/instance=replicated,app.kubernetes.io/component=broker"
    # As in a cluster that was created before these features existed.
    disabled = run("kafka-features disable --feature transaction.version --feature group.version --feature share.version")
    assert disabled.code == 0, str(disabled)
    levels = lambda: dict(re.findall(r"Feature: (\S+).*FinalizedVersionLevel: (\S+)", run("kafka-features describe").out))
    new_levels = lambda: [levels().get(name) for name in ["transaction.version", "group.version", "share.version"]]
    until(lambda: f"the features are off: {levels()}", lambda: new_levels() == ["0", "0", "0"], 30, 0.5)
    first_levels = levels()
    assert first_levels["eligible.leader.replicas.version"] == "1"

    client = ContinuousClient(shell, "upgraded", "orders", bootstrap)
    try:
        client.wait_continues()
        for image in [IMAGE, RELEASED_IMAGE, IMAGE]:
            started = time.monotonic()
            kafka.apply(replicated(image))
            kafka.wait_for(brokers, "have two versions", lambda pods: len(images(pods)) == 2)
            kafka.wait_for("brokercluster replicated", f"has {image}", lambda cluster, image=image: is_upgraded(cluster, image), 180)
            client.wait_continues()
            record_property(f"three brokers change to {image}", f"a producer waited at most {client.longest_waits(started)[0]:.1f} s")
        assert first_levels.items() <= levels().items()

        pods = lambda: {pod["metadata"]["uid"] for pod in kafka.get(brokers)["items"]}
        running = pods()
        kafka.kubectl("annotate brokercluster replicated millrace.dev/enable-features-")
        until(lambda: f"the features are enabled: {levels()}", lambda: new_levels() == ["2", "1", "2"], 90, 0.5)
        until("there is an Event", lambda: "transaction.version=2" in dict(kafka.events("replicated")).get("FeaturesEnabled", ""))
        assert pods() == running
        client.wait_continues()
        client.finish_producing()
        has_read_all = lambda: dict(client.written()).keys() <= dict(client.read()).keys()
        until("the group has read all records", has_read_all, 60, 0.5)
        assert violations(client.written(), client.read()) == []
    finally:
        client.kill()
    kafka.kubectl("delete brokercluster replicated --cascade=foreground --timeout=60s", deadline_s=90)
