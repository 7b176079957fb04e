"""Follows the README and then each Kubernetes guide on one cluster, like a new user with Helm 4 who copies each block.

The node reaches no registry, so Debian's Prometheus replaces kube-prometheus-stack, and the test runs the dashboard's queries in
place of Grafana."""

import json
import re
import shlex
import time
from urllib.parse import quote

import pytest

from harness.dashboards import BOARD, filled, queries
from harness.paths import CACHE, REPOSITORY, require
from harness.waiting import until
from support.kafka import KafkaNamespace
from support.prometheus import Prometheus
from support.shell import Namespace
from test_chart import prometheus_operator  # noqa: F401

GUIDES = REPOSITORY / "broker/docs/kubernetes"
FOLLOWED = ["monitoring", "topics", "queues", "schemas", "network", "security", "users", "backup", "brokers", "upgrading"]
# These begin with a cluster of Strimzi or without Kubernetes.
ELSEWHERE = ["manifests", "strimzi", "takeover"]
# Commands that prepare the node, need the stack or the reader's own files, or do not end.
SKIPPED = re.compile(r"^(docker |kind |helm install monitoring |kubectl -n monitoring |millrace |kubectl .*port-forward ).*", re.MULTILINE)
DEADLINE_S = 300


class Reader:
    """Follows pages in the namespace `default`, after `replacements` of their text."""

    def __init__(self, shell, replacements):
        self.shell = shell
        self.default = Namespace(shell, "default")
        self.replacements = replacements

    def follow(self, text):
        """Returns what the commands have printed."""
        for old, new in self.replacements.items():
            text = text.replace(old, new)
        printed = ""
        for language, block in re.findall(r"(?ms)^```(\w*)\n(.*?)^```", text):
            if language == "yaml":
                self.apply(block)
            elif language in ("", "sh"):
                printed += self.shell.run(SKIPPED.sub("", block).replace(" --watch", ""), deadline_s=3 * DEADLINE_S)
            self.wait_ready(["brokerclusters", "users"])
        self.wait_ready(["topics", "consumergroups", "schemas"])
        return printed

    def apply(self, block):
        if block.startswith("apiVersion"):
            # The cluster has no backup to restore from.
            self.default.kubectl(f"apply -f - {'--dry-run=server' if 'restoreFrom' in block else ''}", block)
            return
        # A part of a spec must be a valid change of some resource.
        patch = shlex.quote(block if block.startswith("spec:") else f"spec:\n{block}")
        tried = [
            self.shell.try_run(f"kubectl patch {resource} --type merge --dry-run=server --warnings-as-errors --patch {patch}")
            for resource in self.default.kubectl("get millrace -o name").split()
        ]
        assert any(done.code == 0 for done in tried), "\n".join(map(str, tried))

    def wait_ready(self, kinds):
        def waiting():
            resources = [resource for kind in kinds for resource in self.default.all(kind)]
            return {resource["metadata"]["name"]: resource.get("status") for resource in resources if not is_ready(resource)}

        until(lambda: f"these are Ready: {waiting()}", lambda: not waiting(), DEADLINE_S, 0.5)


def is_ready(resource):
    conditions = resource.get("status", {}).get("conditions", [])
    current = {one["type"]: one["status"] for one in conditions if one.get("observedGeneration") == resource["metadata"]["generation"]}
    return current.get("Ready") == "True" and current.get("Progressing") != "True"


def check_dashboard(query):
    """Waits until the panels show the README's load and lag. `query` returns the values of an instant query."""
    panels = dict(queries())
    for title in ["Records written", "Lag in records"]:
        expression = filled(panels[title], namespace="default", cluster="main", topic="orders", group="billing")
        until(f"{title} is above 0", lambda expression=expression: any(value > 0 for value in query(expression)), DEADLINE_S, 1)
    ready = 'millrace_resource_ready{namespace="default",kind="Topic",name="orders"}'
    until("the operator is scraped", lambda: query(ready) == [1], DEADLINE_S, 1)


def check_the_stack(shell, directory):
    """The stack selects by the name of its release, and its Grafana by a label."""
    release = Namespace(shell, "millrace")
    assert len(release.kubectl("get podmonitors,prometheusrules --selector release=monitoring -o name").split()) == 3
    (dashboards,) = release.get("configmaps --selector grafana_dashboard=1")["items"]
    assert json.loads(dashboards["data"]["millrace.json"]) == json.loads(BOARD.read_text())
    prometheus = Prometheus(shell, directory, shell.run("helm get manifest millrace --namespace millrace"))
    try:
        check_dashboard(lambda expression: [value for _, value in prometheus.query(expression)])
    finally:
        prometheus.close()


def check_the_plain_manifests(shell):
    release = Namespace(shell, "millrace")
    for volume in release.get("deployment grafana")["spec"]["template"]["spec"]["volumes"]:
        assert "configMap" not in volume or release.get(f"configmap {volume['configMap']['name']}"), volume
    release.kubectl("rollout status deployment/prometheus --timeout=100s")

    def query(expression):
        response = shell.proxy.read(f"api/v1/namespaces/millrace/services/prometheus:http/proxy/api/v1/query?query={quote(expression)}")
        return [float(sample["value"][1]) for sample in json.loads(response)["data"]["result"]] if response else []

    check_dashboard(query)


def check_a_topic_in_the_wrong_namespace(shell):
    release = KafkaNamespace(shell, "millrace")
    release.apply("apiVersion: millrace.dev/v1alpha1\nkind: Topic\nmetadata: {name: lost}\nspec: {}")
    advice = release.wait_condition("topic lost", "Ready", "False", "ClusterNotFound")["message"]
    assert "clusterRef: {name: main, namespace: default}" in advice, advice
    moved = shell.try_run("""kubectl -n millrace patch topic lost --type merge -p '{"spec": {"clusterRef": {"namespace": "default"}}}'""")
    assert "clusterRef cannot change" in moved.err, str(moved)
    release.kubectl("delete topic lost")


def upgraded_image(shell):
    """The image that the guide on upgrading builds."""
    return f"millrace:{shell.run('git rev-parse --short HEAD').strip()}"


@pytest.fixture
def reader(shell, local_node, monkeypatch, tmp_path):
    require("helm-4")
    monkeypatch.setitem(shell.environment, "PATH", f"{CACHE}/helm-4/bin:{shell.environment['PATH']}")
    archive = REPOSITORY / "target/image/prometheus.tar"
    image = shell.run(f"tests/kube/prometheus-image {archive}").strip()
    local_node.load(archive)
    local_node.tag("millrace:0.1.0", upgraded_image(shell))
    # The node's DNS has no cache, so restarts need no pause.
    replacements = {"millrace --create-namespace": "millrace --create-namespace --set operator.restartPauseSeconds=0"}
    changes = {"prometheus.yaml": (r"image: \S+", f"image: {image}"), "grafana.yaml": (r"(?m)^  template:", "  replicas: 0\n  template:")}
    for name, (old, new) in changes.items():
        (tmp_path / name).write_text(re.sub(old, new, (REPOSITORY / "charts/demo" / name).read_text()))
        replacements[f" charts/demo/{name}"] = f" {tmp_path / name}"
    # Helm 4 does not install over the definitions that another test has left.
    shell.run("kubectl delete --ignore-not-found --timeout=60s -f crds")

    yield Reader(shell, replacements)

    shell.try_run("kubectl delete millrace,deployments,statefulsets --all --timeout=60s; kubectl delete pods --all --now")
    shell.try_run("helm uninstall millrace --namespace millrace")
    shell.run("kubectl delete pvc,secrets,configmaps,networkpolicies --all && kubectl delete namespace millrace --ignore-not-found")


@pytest.mark.long
@pytest.mark.usefixtures("prometheus_operator")
def test_the_readme_and_each_guide_work_one_after_another(reader, tmp_path):
    assert sorted(page.stem for page in GUIDES.glob("*.md")) == sorted(FOLLOWED + ELSEWHERE)
    started = time.monotonic()
    section = (REPOSITORY / "README.md").read_text().partition("\n## On Kubernetes\n")[2]
    assert "600" in reader.follow(section).splitlines()
    check_the_stack(reader.shell, tmp_path)
    check_a_topic_in_the_wrong_namespace(reader.shell)

    for guide in FOLLOWED:
        print(f"{guide}.md begins after {time.monotonic() - started:.0f} s")
        reader.follow((GUIDES / f"{guide}.md").read_text())
        if guide == "monitoring":
            check_the_plain_manifests(reader.shell)

    upgraded = [upgraded_image(reader.shell)] * 5
    brokers = "pods --selector app.kubernetes.io/instance=main"
    reader.default.wait_for(brokers, "are upgraded", lambda pods: [pod["spec"]["containers"][0]["image"] for pod in pods["items"]] == upgraded, DEADLINE_S)
    reader.wait_ready(["brokerclusters"])
    assert reader.default.kubectl("exec main-broker-1 -- millrace consume orders --from-beginning --count 1000").count("\n") == 1000
