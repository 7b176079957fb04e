"""Namespaces with a BrokerCluster `main`, and manifests of topics and groups."""

import contextlib
import json
import re

from support.shell import Namespace

CLUSTER = """
apiVersion: millrace.dev/v1alpha1
kind: BrokerCluster
metadata: {name: main}
spec:
  temporary: true
  config: {group.initial.rebalance.delay.ms: 0}
  podTemplate: {terminationGracePeriodSeconds: 5}
"""
THREE_BROKERS = CLUSTER.replace("  temporary: true\n", "  replicas: 3\n  storage: {size: 1Gi}\n")


class KafkaNamespace(Namespace):
    """A namespace with a BrokerCluster `main`."""

    # The manifest of the cluster that `start` has created.
    cluster = None

    def start(self, cluster):
        """Creates the namespace and a cluster with this manifest."""
        # Namespaces are deleted in the background, so one with this name may still exist.
        self.shell.try_run(f"kubectl wait --for=delete namespace/{self.name} --timeout=90s")
        self.shell.run(f"kubectl create namespace {self.name}")
        self.apply(cluster)
        self.wait_ready("brokercluster/main")
        self.cluster = cluster

    def recreate(self):
        """Replaces a namespace that `start` has created."""
        self.shell.run(f"kubectl delete namespace {self.name} --timeout=90s", deadline_s=120)
        self.start(self.cluster)

    @property
    def bootstrap(self):
        return f"main-bootstrap.{self.name}.svc:9092"

    def tool(self, line, stdin=""):
        """Runs one of Kafka's tools in the broker's pod; returns its output."""
        command, _, rest = line.partition(" ")
        interactive = "-i " if stdin else ""
        return self.kubectl(
            f"exec {interactive}main-broker-0 -- {command} --bootstrap-server localhost:9092 {rest}", stdin=stdin
        )

    def topics(self):
        """The names of all topics except for internal ones."""
        return {name for name in self.tool("kafka-topics --list").split() if not name.startswith("__")}

    def partitions(self, topic):
        """The number of partitions of a topic; 0 if it does not exist."""
        done = self.shell.try_run(
            f"kubectl -n {self.name} exec main-broker-0 -- kafka-topics --bootstrap-server localhost:9092"
            f" --describe --topic {topic}"
        )
        found = re.search(r"PartitionCount: (\d+)", done.out)
        return int(found[1]) if found else 0

    def settings(self, topic):
        """The settings of a topic that differ from the defaults."""
        described = self.tool(f"kafka-configs --describe --entity-type topics --entity-name {topic}")
        return dict(re.findall(r"^  (\S+)=(\S*) sensitive", described, re.M))

    def produce(self, topic, *values):
        """Produces records with these values."""
        self.tool(f"kafka-console-producer --topic {topic}", stdin="".join(f"{value}\n" for value in values))

    def events(self, name):
        """The reasons and messages of an object's Events."""
        listed = self.all("events")
        return [(one["reason"], one["message"]) for one in listed if one["involvedObject"]["name"] == name]

    def wait_condition(self, what, kind, status, reason, deadline_s=60):
        """Waits until a condition has this status and reason; returns it."""

        def matches(found):
            conditions = ((found or {}).get("status") or {}).get("conditions", [])
            return any((one["type"], one["status"], one["reason"]) == (kind, status, reason) for one in conditions)

        self.wait_for(what, f"has {kind}={status} because of {reason}", matches, deadline_s)
        return self.condition(what, kind)


@contextlib.contextmanager
def kafka_namespace(shell, name, cluster=CLUSTER):
    """Creates the namespace `name` with a running cluster, and deletes it in the background afterwards."""
    kafka = KafkaNamespace(shell, name)
    try:
        kafka.start(cluster)
        yield kafka
    finally:
        shell.run(f"kubectl delete namespace {name} --ignore-not-found --wait=false")


def broker_cluster(spec, name="main", **metadata):
    """The manifest of a BrokerCluster that is temporary without storage, and keeps port 9092 open unless `security` closes it."""
    spec = spec | ({} if spec.get("storage") else {"temporary": True})
    if spec.get("security") is not None:
        spec["security"] = {"plaintext": True} | spec["security"]
    return json.dumps({"apiVersion": "millrace.dev/v1alpha1", "kind": "BrokerCluster", "metadata": {"name": name, **metadata}, "spec": spec})


def resource(kind, name, spec, **metadata):
    """The manifest of a resource of cluster `main`."""
    return json.dumps({
        "apiVersion": "millrace.dev/v1alpha1", "kind": kind, "metadata": {"name": name, **metadata},
        "spec": {"clusterRef": {"name": "main"}, **spec},
    })  # fmt: skip


def topic(name, **spec):
    return resource("Topic", name, spec)


def group(name, **spec):
    return resource("ConsumerGroup", name, spec)


def schema(name, text, **spec):
    return resource("Schema", name, {"schema": json.dumps(text), **spec})


def user(name, **spec):
    return resource("User", name, spec)
