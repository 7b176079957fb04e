"""The Helm chart: template, install, notes, test, upgrade and uninstall."""

import contextlib
import re

import pytest

from conftest import IMAGE_VALUES
from harness.paths import REPOSITORY
from harness.waiting import until
from support.audit import Audit, hook_permissions, used_permissions
from support.kafka import group, schema, topic, user
from support.shell import Namespace
from test_readme import readme_commands

pytestmark = pytest.mark.usefixtures("each_helm")

VALUES = """
cluster:
  enabled: true
  spec:
    storage:
      size: 1Gi
topics:
  orders:
    partitions: 4
    config:
      retention.ms: 604800000
  plain: {}
groups:
  billing:
    topics: [orders]
    maxLag:
      seconds: 60
"""
MONITORS = ["podmonitors.monitoring.coreos.com", "prometheusrules.monitoring.coreos.com"]


def note_commands(shell, release, namespace):
    """The indented commands in the release's notes, including continued lines and here-documents."""
    text = shell.run(f"helm get notes {release} --namespace {namespace}")
    commands, open_until, continued = [], None, False
    for line in text.splitlines():
        if open_until or continued:
            commands[-1] += "\n" + line
        elif line.startswith("  "):
            commands.append(line)
        else:
            continue
        if open_until:
            open_until = None if line == open_until else open_until
        else:
            document = re.search(r"<<(\w+)", line)
            open_until = document[1] if document else None
            continued = line.endswith("\\") and not open_until
    assert not open_until, f"unterminated here-document:\n{commands[-1]}"
    return commands


@pytest.fixture
def release(shell, namespace):
    """The namespace of a release, which is uninstalled afterwards."""
    yield namespace
    shell.try_run(f"helm uninstall millrace --namespace {namespace.name} --wait --timeout 240s", deadline_s=600)


def helm_upgrade(page, release):
    """The first `helm upgrade` of a page of the manual that keeps earlier values, for the namespace of this release."""
    command = re.search(r"^helm upgrade .*--reset-then-reuse-values(.*\\\n)*.*", (REPOSITORY / page).read_text(), re.MULTILINE)[0]
    return command.replace("--namespace millrace", f"--namespace {release.name}")


def without_cluster(release: Namespace) -> str:
    """The command of the chart's README for a cluster in the values, without these values."""
    return re.sub(r"\s*\\\n *--set cluster\..*", "", helm_upgrade("charts/millrace/README.md", release))


def follow_notes(shell, release):
    """Runs the commands in the chart's notes; returns their output by command."""
    return {command: shell.run(command, deadline_s=360) for command in note_commands(shell, "millrace", release.name)}


def read_in_a_pod(release):
    """Reads the first record of topic `greetings` in a pod."""
    client = f"-- consume greetings --from-beginning -n 1 --bootstrap-server main-bootstrap.{release.name}.svc:9092"
    release.kubectl(f"run reader --restart=Never --image=millrace:0.1.0 {client}")
    release.kubectl("wait pod/reader --for=jsonpath='{.status.phase}'=Succeeded --timeout=60s")
    read = release.kubectl("logs reader")
    release.kubectl("delete pod reader --now")
    return read.splitlines()[0]


def assert_nothing_left(release):
    """Only volumes may remain after the release is uninstalled."""
    release.wait_for("pods", "are deleted", lambda pods: not (pods and pods["items"]))
    kinds = "all,configmaps,serviceaccounts,roles,rolebindings,poddisruptionbudgets,networkpolicies,jobs,leases,millrace"
    kept = {"configmap/kube-root-ca.crt", "serviceaccount/default"}
    left = lambda: set(release.kubectl(f"get {kinds} -o name --ignore-not-found").split()) - kept
    until(lambda: f"everything is deleted: {left()}", lambda: not left(), 30, 0.5)
    roles = release.shell.run("kubectl get clusterroles,clusterrolebindings -o name")
    assert "/millrace-" not in roles, roles


@contextlib.contextmanager
def check_hook_permissions(shell, release):
    """Checks that the permissions of the release's hooks are sufficient, and all used."""
    log = shell.cluster.audit_log
    if log is None:
        yield
        return
    audit, granted = Audit(log), hook_permissions(shell, "millrace", release.name)
    mark = audit.mark()
    yield
    assert set(granted) == {"millrace-uninstall", "millrace-clean-up"}, granted
    for account, permissions in granted.items():
        user = f"system:serviceaccount:{release.name}:{account}"
        assert audit.denied(mark, user) == []
        unused = permissions - used_permissions(audit, mark, user)
        assert not unused, f"{account} has unused permissions: {sorted(unused)}"


@pytest.fixture
def prometheus_operator(shell):
    """Installs stand-ins for the resource definitions of the Prometheus operator, unless the cluster has them."""
    missing = [name for name in MONITORS if shell.try_run(f"kubectl get crd {name}").code != 0]
    for name in missing:
        shell.run(f"kubectl apply --server-side -f tests/kube/suite/definitions/{name}.yaml")
        # `kubectl wait --for=condition` fails at once while the conditions of a new definition are null.
        established = f"kubectl get crd {name} -o jsonpath='{{.status.conditions[?(@.type==\"Established\")].status}}'"
        until(f"{name} is established", lambda: shell.try_run(established).out.strip() == "True", 30, 0.2)
    yield
    for name in missing:
        shell.run(f"kubectl delete crd {name} --timeout=60s")


def test_all_templates_are_valid(shell, release, prometheus_operator):
    shell.run("helm lint --strict charts/millrace --values charts/millrace/ci/full-values.yaml")
    shell.run("kubectl apply --server-side --force-conflicts -f charts/millrace/crds")
    shell.run("kubectl create namespace shop && kubectl create namespace billing")
    try:
        # `strict` rejects unknown fields.
        rendered = shell.run(
            f"helm template millrace charts/millrace --namespace {release.name} --kube-version 1.34.0"
            " --values charts/millrace/ci/full-values.yaml | kubectl apply --dry-run=server --validate=strict -f -"
        )
    finally:
        shell.run("kubectl delete namespace shop billing --wait=false")
    for created in [
        "brokercluster.millrace.dev/main", "configmap/millrace-dashboards", "podmonitor.monitoring.coreos.com/millrace-operator",
        "podmonitor.monitoring.coreos.com/millrace-brokers", "prometheusrule.monitoring.coreos.com/millrace",
    ]:  # fmt: skip
        assert f"{created} created" in rendered, created


def test_monitoring_is_switched_on_as_in_the_readme_and_off_again(shell, request):
    release, monitoring = Namespace(shell, "millrace"), readme_commands("monitoring", "broker/docs/kubernetes/monitoring.md")
    shell.run(f"helm install millrace charts/millrace --namespace millrace --create-namespace {IMAGE_VALUES}")
    try:
        if shell.try_run(f"kubectl get crd {MONITORS[0]}").code != 0:
            refused = shell.try_run(monitoring)
            assert refused.code != 0 and "install kube-prometheus-stack first" in refused.err, str(refused)
        request.getfixturevalue("prometheus_operator")
        assert "ignores PodMonitors" not in shell.run(monitoring)
        # Prometheus selects its monitors and rules by label.
        installed = "get podmonitors,prometheusrules -o name"
        assert len(release.kubectl(f"{installed} --selector release=monitoring").split()) == len(release.kubectl(installed).split()) == 3
        assert release.get("configmap millrace-dashboards")["metadata"]["labels"]["grafana_dashboard"] == "1"
        switches = "--reuse-values --set metrics.prometheusRelease="
        shell.run(f"helm upgrade millrace charts/millrace --namespace millrace {switches} --wait --timeout 60s")
        assert release.kubectl(installed) == ""
        shell.run("helm uninstall millrace --namespace millrace --wait --timeout 60s")
        assert_nothing_left(release)
    finally:
        shell.try_run("helm uninstall millrace --namespace millrace --wait --timeout 60s")
        shell.run("kubectl delete namespace millrace --timeout=60s", deadline_s=90)


def test_a_rollback_deletes_only_the_topics_that_ask_for_it(shell, release):
    chart = f"millrace charts/millrace --namespace {release.name} {IMAGE_VALUES} --set cluster.enabled=true,cluster.spec.temporary=true"
    millrace = f"kubectl -n {release.name} exec -i main-broker-0 -- millrace"
    shell.run(f"helm install {chart} --set topics.orders.partitions=2")
    shell.run(f"helm upgrade {chart} --set topics.orders.partitions=3")
    release.wait_ready("brokercluster/main", "topic/orders")
    refused = shell.try_run(f"helm rollback millrace 1 --namespace {release.name}")
    assert refused.code != 0 and "partitions can be added, not removed" in refused.err, str(refused)

    shell.run(f"helm upgrade {chart} --set topics.orders.partitions=3,topics.lost.deletionPolicy=Delete,topics.kept.partitions=1")
    release.wait_ready("brokercluster/main", "topic/orders", "topic/lost", "topic/kept")
    shell.run(f"{millrace} produce kept", stdin="hello\n")
    shell.run(f"helm rollback millrace 2 --namespace {release.name}")
    release.wait_for("topics", "are only orders", lambda topics: len(topics["items"]) == 1)
    listed = release.kubectl("exec main-broker-0 -- kafka-topics --bootstrap-server localhost:9092 --list")
    assert set(listed.split()) - {"__consumer_offsets"} == {"kept", "orders"}
    assert shell.run(f"{millrace} consume kept --from-beginning --until-end") == "hello\n"

    # The next upgrade takes the topic back.
    shell.run(f"helm upgrade {chart} --set topics.orders.partitions=3,topics.kept.partitions=1")
    release.wait_ready("topic/kept")
    assert shell.run(f"{millrace} consume kept --from-beginning --until-end") == "hello\n"


def test_a_second_installation_keeps_the_cluster(shell, release):
    install = without_cluster(release)
    shell.run(f"{install} --set cluster.enabled=true,cluster.name=shop,cluster.spec.temporary=true", deadline_s=180)
    uid = release.get("brokercluster shop")["metadata"]["uid"]
    shell.run(install)
    # Without any value, Helm reuses the earlier ones.
    for values in ["--set image.repository=millrace", "--set cluster.enabled=true"]:
        refused = shell.try_run(install.replace("--reset-then-reuse-values", values))
        assert refused.code != 0 and "would delete the BrokerCluster shop" in refused.err, str(refused)
    assert release.get("brokercluster shop")["metadata"]["uid"] == uid
    shell.run(f"{install} --set cluster.enabled=false")
    release.wait_for("brokercluster shop", "is deleted", lambda cluster: cluster is None)


@pytest.mark.long
def test_the_manual_installs_over_other_definitions_and_upgrades_after_kubectl(shell, release):
    definitions = "kubectl apply --server-side --force-conflicts --field-manager=earlier -f charts/millrace/crds"
    shell.run(definitions)
    column = '[{"op": "replace", "path": "/spec/versions/0/additionalPrinterColumns/0/name", "value": "Earlier"}]'
    shell.run(f"kubectl patch crd topics.millrace.dev --type json --patch '{column}'")
    values = f"{IMAGE_VALUES},cluster.spec.replicas=1,cluster.spec.storage.maxSize=2Gi"
    try:
        shell.run(f"{helm_upgrade('charts/millrace/README.md', release)} {values}", deadline_s=360)
    finally:
        shell.run(definitions)

    release.kubectl("scale brokercluster main --replicas 3")
    release.kubectl("""patch brokercluster main --type merge -p '{"spec":{"storage":{"maxSize":"3Gi"}}}'""")
    for command in [helm_upgrade("broker/docs/kubernetes/upgrading.md", release), without_cluster(release)]:
        shell.run(f"TAG=0.1.0; {command}", deadline_s=600)
    spec = release.get("brokercluster main")["spec"]
    assert (spec["replicas"], spec["storage"]["maxSize"]) == (3, "3Gi")


def test_the_notes_of_a_release_without_a_cluster_work(shell, release):
    shell.run(f"helm install millrace charts/millrace --namespace {release.name} {IMAGE_VALUES}")
    printed = follow_notes(shell, release)
    consumed = next(out for command, out in printed.items() if "millrace consume" in command)
    assert consumed.splitlines()[0] == "hello", printed
    listed = next(out for command, out in printed.items() if "get millrace" in command)
    assert re.search(r"brokercluster.millrace.dev/main .*True", listed), listed
    # The notes use the current namespace.
    user = Namespace(shell, "default")
    user.kubectl("delete brokercluster main --cascade=foreground --timeout=60s", deadline_s=90)
    user.kubectl("delete pvc data-main-broker-0 --timeout=30s")
    shell.run(f"helm uninstall millrace --namespace {release.name} --wait --timeout 60s")
    assert_nothing_left(release)


def test_uninstall_does_not_need_a_running_operator(shell, release):
    """Finalizers are removed, also from topics, groups and users outside the release."""
    ours = "--set topics.ours.deletionPolicy=Delete --set groups.ours.deletionPolicy=Delete"
    ours += " --set users.ours.login=Password,cluster.security.enabled=true,cluster.security.plaintext=false"
    values = f"{IMAGE_VALUES} --set cluster.enabled=true,cluster.spec.temporary=true {ours} --set uninstall.timeoutSeconds=2"
    shell.run(f"helm install millrace charts/millrace --namespace {release.name} {values}")
    release.wait_ready("brokercluster/main", "topic/ours", "consumergroup/ours", "user/ours")
    assert "Phase:          Succeeded" in shell.run(f"helm test millrace --namespace {release.name} --timeout 60s")
    release.kubectl("wait --for=delete user/millrace-helm-test --timeout=30s")
    release.apply(user("theirs"))
    release.apply(schema("theirs", "string", deletionPolicy="Delete"))
    release.apply(topic("theirs", partitions=1, deletionPolicy="Delete"))
    release.apply(group("readers", topics=["theirs"], deletionPolicy="Delete"))
    release.wait_ready("topic/theirs", "consumergroup/readers", "user/theirs", "schema/theirs")
    release.kubectl("scale deployment millrace-operator --replicas=0")
    release.wait_for("pods", "are only the broker's", lambda pods: len(pods["items"]) == 1)
    with check_hook_permissions(shell, release):
        shell.run(f"helm uninstall millrace --namespace {release.name} --wait --timeout 60s")
    assert release.get("topic ours") is None and release.get("consumergroup ours") is None and release.get("user ours") is None
    for kept in ["topic theirs", "consumergroup readers", "user theirs", "schema theirs"]:
        assert not release.get(kept)["metadata"].get("finalizers"), kept
        release.kubectl(f"delete {kept} --timeout=10s")
    assert_nothing_left(release)


def test_uninstall_ignores_a_missing_watched_namespace(shell, release):
    shell.run("kubectl create namespace chart-gone")
    values = f"{IMAGE_VALUES} --set cluster.enabled=true,cluster.spec.temporary=true --set 'operator.watchNamespaces={{chart-gone,{release.name}}}'"
    shell.run(f"helm install millrace charts/millrace --namespace {release.name} {values}")
    release.wait_ready("brokercluster/main")
    release.apply(topic("theirs", partitions=1, deletionPolicy="Delete"))
    release.wait_ready("topic/theirs")
    assert release.get("topic theirs")["metadata"]["finalizers"]
    shell.run("kubectl delete namespace chart-gone --timeout=30s")
    shell.run(f"helm uninstall millrace --namespace {release.name} --wait --timeout 60s")
    assert not release.get("topic theirs")["metadata"].get("finalizers")
    release.kubectl("delete topic theirs --timeout=10s")
    assert_nothing_left(release)


def test_a_release_with_a_cluster_topics_and_groups(shell, release, tmp_path):
    values = tmp_path / "values.yaml"
    values.write_text(VALUES)
    chart = f"charts/millrace --namespace {release.name} --values {values} {IMAGE_VALUES}"
    shell.run(f"helm install millrace {chart}")
    printed = follow_notes(shell, release)
    assert next(out for command, out in printed.items() if "millrace consume" in command).splitlines()[0] == "hello"
    release.wait_ready("topic/orders", "topic/plain", "consumergroup/billing")
    topics = f'kubectl -n {release.name} exec main-broker-0 -- kafka-topics --bootstrap-server main-bootstrap.{release.name}.svc:9092'
    assert "PartitionCount: 4" in shell.run(f"{topics} --describe --topic orders")

    # The test can be repeated.
    for _ in range(2):
        tested = shell.run(f"helm test millrace --namespace {release.name} --timeout 60s")
        assert "Phase:          Succeeded" in tested, tested
    assert set(shell.run(f"{topics} --list").split()) - {"__consumer_offsets"} == {"greetings", "orders", "plain"}

    broker = release.get("pod main-broker-0")["metadata"]["uid"]
    values.write_text(VALUES.replace("partitions: 4", "partitions: 6").replace("  plain: {}\n", ""))
    shell.run(f"helm upgrade millrace {chart} --set operator.logLevel=debug --wait --timeout 60s")
    release.kubectl("rollout status deployment/millrace-operator --timeout=60s")
    release.wait_for("topic orders", "has 6 partitions", lambda topic: topic["status"].get("partitions") == 6)
    release.wait_for("topic plain", "is deleted", lambda topic: topic is None)
    assert release.get("pod main-broker-0")["metadata"]["uid"] == broker, "the broker was restarted"
    assert read_in_a_pod(release) == "hello"

    shell.run(f"helm uninstall millrace --namespace {release.name} --wait --timeout 60s")
    assert_nothing_left(release)
    claims = release.get("pvc")["items"]
    assert [claim["metadata"]["name"] for claim in claims] == ["data-main-broker-0"]

    # A new release finds the old data.
    shell.run(f"helm install millrace {chart}")
    release.wait_ready("brokercluster/main", "topic/orders")
    assert read_in_a_pod(release) == "hello"
    shell.run(f"helm uninstall millrace --namespace {release.name} --wait --timeout 60s")
    shell.run(f"kubectl delete namespace {release.name} --timeout=60s", deadline_s=90)
