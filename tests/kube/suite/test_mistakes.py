"""The usual mistakes of Git, Helm and restores lose no record of an installation that follows the README."""

import json
import re

import pytest

from conftest import IMAGE_VALUES
from harness.paths import CACHE, MILLRACE, REPOSITORY
from harness.waiting import until
from support.kafka import KafkaNamespace, broker_cluster, group, topic, user
from test_gitops import files
from test_readme import readme_commands

DEADLINE_S = 180
README = (REPOSITORY / "README.md").read_text()
# The README's Topic and ConsumerGroup. The cluster is in the chart's values.
MANIFESTS = re.search(r"(?ms)^---\n(.*?)^EOF", README)[1]
INSTALL = readme_commands("values").strip()
CLUSTER = "brokercluster main"


class Release(KafkaNamespace):
    """The namespace of a release of Helm 4."""

    # The options with which commands log in.
    login = ""

    def helm(self, line):
        line = line.replace("--namespace millrace", "").replace("helm ", f"{CACHE}/helm-4/bin/helm ")
        return self.shell.try_run(f"{line} --namespace {self.name}", deadline_s=2 * DEADLINE_S)

    def upgrade(self, values=""):
        """Runs the command of the chart's README."""
        done = self.helm(f"{INSTALL} {IMAGE_VALUES} {values}")
        assert done.code == 0, str(done)
        return done.out

    def millrace(self, line, stdin=""):
        return self.kubectl(f"exec -i main-broker-0 -c broker -- millrace {line} {self.login}", stdin)

    def records(self, name):
        return sorted(map(int, self.millrace(f"consume {name} --from-beginning --until-end").split()))

    def settle(self, *resources):
        """Waits until the resources are Ready with their current spec."""
        for what in resources:

            def is_settled(found):
                conditions = (found or {}).get("status", {}).get("conditions", [])
                ready = [(one["status"], one["observedGeneration"]) for one in conditions if one["type"] == "Ready"]
                return bool(ready) and ready == [("True", found["metadata"]["generation"])]

            self.wait_for(what, "is ready", is_settled, DEADLINE_S)

    def wait_event(self, name, reason, text=""):
        until(lambda: f"{name} has the Event {reason}: {self.events(name)}",
              lambda: any(seen == reason and text in note for seen, note in self.events(name)), DEADLINE_S, 0.5)  # fmt: skip

    def log_in(self):
        """Follows the guide on commands in a secured cluster."""
        commands = readme_commands("admin", "broker/docs/kubernetes/security.md")
        assert "orders" in self.shell.run(commands.replace("kubectl", f"kubectl -n {self.name}"), deadline_s=DEADLINE_S)
        self.login = re.search(r"-b \S+ --command-config \S+", commands)[0]


@pytest.fixture
def release(namespace, local_node):
    release = Release(namespace.shell, namespace.name)
    # Helm does not upgrade definitions, and the last test may have left others.
    release.shell.run("kubectl delete --ignore-not-found --timeout=60s -f crds")
    yield release
    release.helm("helm uninstall millrace --wait --timeout 240s")
    release.shell.run("kubectl apply --server-side --force-conflicts -f crds")


def numbers(count):
    return "".join(f"{number}\n" for number in range(count))


def forget_the_storage(release):
    refused = release.helm(f"helm install millrace charts/millrace {IMAGE_VALUES} --set cluster.enabled=true")
    assert refused.code != 0 and "storage: {size: 10Gi}" in refused.err and "temporary: true" in refused.err, str(refused)


def prune_the_manifests(release):
    release.kubectl("delete -f -", MANIFESTS)
    release.wait_event("main", "Retained", "millrace topics delete orders")
    release.apply(MANIFESTS)
    release.settle("topic orders", "consumergroup billing")


def lose_a_value_of_helm(release):
    revision = json.loads(release.helm("helm status millrace --output json").out)["version"]
    for mistake in [f"helm rollback millrace {revision}", f"{INSTALL.replace('--reset-then-reuse-values', '')} {IMAGE_VALUES}"]:
        release.upgrade("--set topics.invoices.partitions=2")
        release.settle("topic invoices")
        release.millrace("produce invoices", numbers(5))
        done = release.helm(mistake)
        assert done.code == 0 and release.get("topic invoices") is None, str(done)
    release.apply(topic("invoices"))
    release.settle("topic invoices")
    assert release.records("invoices") == sorted([*range(5)] * 2)


def lower_the_replicas(release):
    release.apply(MANIFESTS.replace("partitions: 4", "partitions: 4, replicationFactor: 1"))
    release.wait_for("topic orders", "has one replica", lambda found: found["status"]["replicationFactor"] == 1)
    release.apply(MANIFESTS)
    release.wait_for("topic orders", "has three replicas", lambda found: found["status"]["replicationFactor"] == 3)
    release.settle("topic orders")


def mistype_the_retention(release):
    for config in ["retention.ms: 30", "retention.bytes: 0", "cleanup.policy: compact"]:
        release.apply(MANIFESTS.replace("partitions: 4", f"partitions: 4, config: {{{config}}}"))
        release.wait_for("topic orders", "waits", lambda found, config=config: config.replace(": ", "=") in str(found["status"]))
        assert "up to 1000 records of orders" in release.wait_condition("topic orders", "Ready", "False", "WouldDeleteRecords")["message"]
        assert release.settings("orders") == {}
    release.apply(MANIFESTS)

    pods = lambda: {pod["metadata"]["uid"] for pod in release.all("pods")}
    before = pods()
    release.kubectl("""patch brokercluster main --type merge -p '{"spec": {"config": {"log.retention.hours": 0}}}'""")
    assert "1000 records of orders" in release.wait_condition(CLUSTER, "Ready", "False", "WouldDeleteRecords")["message"]
    assert release.millrace("config get topic orders retention.ms") == "604800000\n"
    # This change would also restart the brokers.
    release.kubectl("""patch brokercluster main --type merge -p '{"spec": {"config": {"num.partitions": 2}}}'""")
    release.wait_for(CLUSTER, "has seen the change", lambda found: found["status"]["observedGeneration"] == found["metadata"]["generation"])
    release.kubectl("""patch brokercluster main --type merge -p '{"spec": {"config": null}}'""")
    release.settle(CLUSTER, "topic orders")
    assert pods() == before


def make_a_queue_of_a_topic(release):
    release.apply(topic("mails"))
    release.settle("topic mails")
    release.millrace("queues create mails --backlog 1GiB --yes")
    protected = release.settings("mails")
    release.apply(topic("mails", config={"segment.ms": 3_600_000}))
    release.settle("topic mails")
    assert protected["retention.queue"] == "mails" and release.settings("mails") == protected | {"segment.ms": "3600000"}


def leave_a_reset_in_git(release):
    resetting = group("audit", topics=["orders"], offsetReset={"id": "start", "to": {"position": "Earliest"}})
    release.apply(resetting)
    release.wait_condition("consumergroup audit", "OffsetsReset", "True", "Done")
    release.millrace("consume orders --group audit --until-end")
    release.kubectl("delete -f -", resetting)
    release.apply(resetting)
    release.wait_event("audit", "ResetSkipped")
    assert release.millrace("consume orders --group audit --until-end") == ""


def check_who_reads_the_metrics(release):
    """The local node does not enforce NetworkPolicies."""

    def namespaces():
        [rule] = [rule for rule in release.get("networkpolicy main-broker")["spec"]["ingress"] if rule["ports"][0]["port"] == 9644]
        whole = [peer["namespaceSelector"] for peer in rule["from"] if "podSelector" not in peer]
        return {name for selector in whole for name in selector["matchExpressions"][0]["values"]}

    assert namespaces() == {release.name, "monitoring"}
    assert "metrics.scrapeNamespaces" in release.upgrade("--set 'metrics.scrapeNamespaces={prometheus}'")
    until(namespaces, lambda: namespaces() == {release.name, "prometheus"}, DEADLINE_S)


def restore_the_claims(release):
    """The claims select their old volumes, in place of a storage driver with snapshots. The restored cluster is secured."""
    release.upgrade("--set cluster.enabled=false")
    release.wait_for("pods --selector app.kubernetes.io/instance=main", "are gone", lambda pods: not pods["items"], DEADLINE_S)
    saved = release.all("pvc")
    release.kubectl("delete pvc --all --timeout=60s")
    for claim in saved:
        metadata, volume = {key: claim["metadata"][key] for key in ["name", "labels"]}, claim["spec"].pop("volumeName")
        metadata["annotations"] = {key: value for key, value in claim["metadata"]["annotations"].items() if "millrace" in key}
        labels = {"snapshot": claim["metadata"]["uid"]}
        release.kubectl(f"patch pv {volume} --type merge -p '{json.dumps({'metadata': {'labels': labels}, 'spec': {'claimRef': None}})}'")
        spec = claim["spec"] | {"selector": {"matchLabels": labels}}
        release.apply(json.dumps({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata, "spec": spec}))
    restored = {claim["metadata"]["uid"]: claim["status"]["phase"] for claim in release.all("pvc")}
    assert list(restored.values()) == ["Pending"] * 3
    assert all("Prune=false" in claim["metadata"]["annotations"]["argocd.argoproj.io/sync-options"] for claim in saved)

    refused = release.helm(f"{INSTALL} {IMAGE_VALUES} --set cluster.security.enabled=true")
    assert refused.code != 0 and "plaintext: false" in refused.err, str(refused)
    release.upgrade("--set cluster.security.enabled=true,cluster.security.plaintext=false,cluster.spec.allowedNamespaces={tenant}")
    release.wait_condition(CLUSTER, "Secured", "True", "LoginRequired", DEADLINE_S)
    release.settle(CLUSTER, "topic orders")
    assert {claim["metadata"]["uid"] for claim in release.all("pvc")} == set(restored)
    reopened = release.shell.try_run(f"""kubectl -n {release.name} patch {CLUSTER} --type merge -p '{{"spec": {{"security": {{"plaintext": null}}}}}}'""")
    assert reopened.code != 0 and "port 9092 would open again" in reopened.err, str(reopened)
    release.log_in()


def prune_the_topic_of_a_tenant(release):
    tenant = KafkaNamespace(release.shell, "tenant")
    manifest = topic("visits", clusterRef={"name": "main", "namespace": release.name})
    release.shell.run("kubectl create namespace tenant")
    try:
        tenant.apply(manifest)
        tenant.wait_ready("topic/visits")
        release.millrace("produce visits", numbers(3))
        tenant.kubectl("delete topic visits")
        release.wait_event("main", "Retained", "tenant/visits")
        tenant.apply(manifest)
        tenant.wait_ready("topic/visits")
        assert release.records("visits") == [0, 1, 2]
    finally:
        release.shell.run("kubectl delete namespace tenant --wait=false")


def leak_a_password(release, tmp_path):
    release.apply(user("leaked", consume=[{"topic": "invoices"}]))
    release.settle("user leaked")
    settings, stolen = tmp_path / "client.properties", tmp_path / "stolen"
    settings.write_text(files(release, "leaked-kafka")["client.properties"])
    login = ["-b", f"main-bootstrap.{release.name}.svc:9093", "--command-config", settings]
    with stolen.open("wb") as output:
        thief = release.shell.start("thief", MILLRACE, "consume", "invoices", "--from-beginning", *login, stdout=output)
    try:
        until(thief.log_tail, lambda: len(stolen.read_text().split()) == 10, 60)
        release.kubectl("delete secret leaked-kafka")
        release.kubectl("wait --for=create secret/leaked-kafka --timeout=2m")
        release.millrace("produce invoices", "secret\n")
        until(thief.log_tail, lambda: "SASL_AUTHENTICATION_FAILED" in thief.log_tail(), 60)
    finally:
        thief.kill()
    assert "secret" not in stolen.read_text()


def delete_the_definitions(release):
    """These resources ask to be deleted, but none of them is deleted by itself."""
    names = [f"doomed-{number}" for number in range(20)]
    manifests = "".join(topic(name, deletionPolicy="Delete") for name in names) + group("audit", topics=["orders"], deletionPolicy="Delete")
    manifests += user("leaked", consume=[{"topic": "invoices"}])
    release.apply(manifests)
    release.settle(*(f"topic {name}" for name in names), "consumergroup audit")
    ids = lambda: [release.get(f"topic {name}")["status"]["topicId"] for name in names]
    before, secret = ids(), files(release, "leaked-kafka")

    entities = "topics.millrace.dev consumergroups.millrace.dev users.millrace.dev"
    with_cluster = ["brokerclusters.millrace.dev", entities]
    for is_retained, steps in [(True, [entities]), (True, with_cluster), (False, with_cluster)]:
        if not is_retained:
            release.upgrade("--set cluster.spec.storage.retainOnDelete=false")
            release.settle(CLUSTER)
        for definitions in steps:
            release.shell.run(f"kubectl delete crd {definitions} --timeout=120s", deadline_s=DEADLINE_S)
        if len(steps) == 1:
            assert "leaked" in release.millrace("users list")
        release.shell.run("kubectl apply --server-side -f crds && kubectl wait --for=condition=Established -f crds")
        release.upgrade()
        release.apply(MANIFESTS)
        release.apply(manifests)
        release.settle(CLUSTER, *(f"topic {name}" for name in names), "consumergroup audit", "user leaked")
        found = files(release, "leaked-kafka")
        assert ids() == before and found["password"] == secret["password"]
        # With `retainOnDelete: false`, the CAs go with the BrokerCluster.
        assert found == secret or not is_retained
        release.log_in()

    # The operator is away while a Topic and its cluster are deleted, and the cluster comes back.
    release.kubectl("scale deployment millrace-operator --replicas=0")
    release.wait_for("pods --selector app.kubernetes.io/name=millrace-operator", "are gone", lambda pods: not pods["items"])
    cluster = release.get(CLUSTER)
    release.kubectl(f"delete topic {names[0]} --wait=false")
    release.kubectl(f"delete {CLUSTER} --cascade=orphan")
    release.apply(broker_cluster(cluster["spec"], labels=cluster["metadata"]["labels"], annotations=cluster["metadata"]["annotations"]))
    release.kubectl("scale deployment millrace-operator --replicas=1")
    release.wait_for(f"topic {names[0]}", "is gone", lambda found: found is None, DEADLINE_S)
    release.settle(CLUSTER)
    assert names[0] in release.millrace("topics list").split()
    assert release.millrace("consume orders --group audit --from-beginning --until-end") == ""


def test_each_mistake_can_be_undone(release, tmp_path):
    forget_the_storage(release)
    release.upgrade()
    release.apply(MANIFESTS)
    release.settle(CLUSTER, "topic orders", "consumergroup billing")
    release.millrace("produce orders", numbers(1000))
    read = release.millrace("consume orders --group billing --from-beginning --count 600").split()

    lower_the_replicas(release)
    mistype_the_retention(release)
    prune_the_manifests(release)
    lose_a_value_of_helm(release)
    make_a_queue_of_a_topic(release)
    leave_a_reset_in_git(release)
    check_who_reads_the_metrics(release)
    restore_the_claims(release)
    prune_the_topic_of_a_tenant(release)
    leak_a_password(release, tmp_path)
    delete_the_definitions(release)

    read += release.millrace("consume orders --group billing --from-beginning --until-end").split()
    assert sorted(map(int, read)) == release.records("orders") == list(range(1000))

    release.kubectl(f"delete {CLUSTER}")
    release.wait_event("main", "ClaimDeleted", "retainOnDelete is false")
    release.wait_for("pvc", "are gone", lambda claims: not claims["items"], DEADLINE_S)
