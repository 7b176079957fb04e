"""Pod settings of a BrokerCluster, additional containers, racks and load balancers."""

import json
import re
import uuid
from pathlib import Path

import pytest

from harness.waiting import until
from support.kafka import KafkaNamespace, broker_cluster, topic
from support.operator import process_of
from test_admission import LOAD_BALANCER, NODE_PORT, check

pytestmark = pytest.mark.long

CONFIG = {"group.initial.rebalance.delay.ms": 0}
# The image of the brokers, which has a shell.
IMAGE = "millrace:0.1.0"
# An unused address, which a cloud provider would assign.
LOAD_BALANCER_IP = "10.250.0.1"
TEMPLATE = {
    "labels": {"team": "logs"},
    "annotations": {"example.com/note": "here"},
    "nodeSelector": {"kubernetes.io/os": "linux"},
    "tolerations": [{"key": "dedicated", "operator": "Exists", "effect": "NoSchedule"}],
    "affinity": {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [
        {"weight": 1, "preference": {"matchExpressions": [{"key": "disk", "operator": "In", "values": ["fast"]}]}},
    ]}},
    "topologySpreadConstraints": [{
        "maxSkew": 1, "topologyKey": "kubernetes.io/hostname", "whenUnsatisfiable": "ScheduleAnyway",
        "labelSelector": {"matchLabels": {"team": "logs"}},
    }],
    "priorityClassName": "brokers",
    "imagePullPolicy": "IfNotPresent",
    "imagePullSecrets": [{"name": "registry"}],
    "securityContext": {"runAsUser": 2000, "runAsGroup": 2000, "fsGroup": 2000},
    "terminationGracePeriodSeconds": 9,
}  # fmt: skip


@pytest.fixture
def kafka(operator, shell, namespace):
    return KafkaNamespace(shell, namespace.name)


def manifest(**spec):
    """A cluster's manifest."""
    return broker_cluster({"config": CONFIG, **spec})


def pod(kafka):
    return kafka.get("pod main-broker-0")


def wait_for_replacement(kafka, uid):
    """Waits until the broker's pod was replaced; returns the new uid."""
    another = lambda found: found is not None and found["metadata"]["uid"] != uid
    return kafka.wait_for("pod main-broker-0", "is replaced", another)["metadata"]["uid"]


def user_of(process):
    """The user id of a process."""
    return int(re.search(r"^Uid:\s+(\d+)", Path(f"/proc/{process}/status").read_text(), re.M)[1])


def contains(found, expected):
    """Whether `found` contains everything in `expected`. Kubernetes adds defaults."""
    if isinstance(expected, dict):
        return isinstance(found, dict) and all(contains(found.get(key), value) for key, value in expected.items())
    if isinstance(expected, list):
        return isinstance(found, list) and all(any(contains(one, wanted) for one in found) for wanted in expected)
    return found == expected


def test_pods_have_the_given_resources_and_template(kafka, local_node):
    mark = uuid.uuid4().hex
    resources = {"requests": {"cpu": "50m", "memory": "64Mi"}, "limits": {"memory": "512Mi"}}
    template = {**TEMPLATE, "env": [{"name": "MARK", "value": mark}, {"name": "MILLRACE_LOG_LEVEL", "value": "debug"}]}
    kafka.shell.run("kubectl create priorityclass brokers --value=1000")
    try:
        kafka.apply(manifest(resources=resources, podTemplate=template))
        kafka.wait_ready("brokercluster/main")
        found = pod(kafka)
        spec, metadata = found["spec"], found["metadata"]
        assert spec["containers"][0]["resources"] == resources
        assert found["status"]["qosClass"] == "Burstable"
        assert contains(metadata["labels"], template["labels"]) and contains(metadata["annotations"], template["annotations"])
        of_spec = {key: value for key, value in TEMPLATE.items() if key not in ("labels", "annotations", "imagePullPolicy")}
        missing = {key for key, value in of_spec.items() if not contains(spec.get(key), value)}
        assert not missing, f"{missing} of {json.dumps(spec)}"
        assert spec["containers"][0]["imagePullPolicy"] == "IfNotPresent" and spec["priority"] == 1000
        # The defaults of the security context are kept.
        assert spec["securityContext"]["runAsNonRoot"] and spec["securityContext"]["seccompProfile"] == {"type": "RuntimeDefault"}
        assert user_of(process_of("MARK", mark)) == 2000
        kafka.tool("kafka-topics --create --topic written")
        assert '"DEBUG"' in kafka.kubectl("logs main-broker-0")
        kafka.produce("written", "by another user")
        assert kafka.tool("kafka-console-consumer --topic written --from-beginning --max-messages 1").strip() == "by another user"

        # A changed template replaces the pod. Without a security context the image's user is used.
        kafka.apply(manifest(resources=resources, podTemplate={"env": [{"name": "MARK", "value": mark}]}))
        wait_for_replacement(kafka, metadata["uid"])
        kafka.wait_ready("brokercluster/main", deadline_s=90)
        assert user_of(process_of("MARK", mark)) == 1000
        assert "team" not in pod(kafka)["metadata"]["labels"]
    finally:
        kafka.shell.run("kubectl delete priorityclass brokers")


def test_additional_containers_use_secrets_and_volumes_without_privileges(kafka):
    # Kubernetes then refuses every pod that could reach the node.
    kafka.shell.run(f"kubectl label namespace {kafka.name} pod-security.kubernetes.io/enforce=restricted")
    password = uuid.uuid4().hex
    kafka.kubectl(f"create secret generic settings --from-literal=password={password}")
    shared = {"name": "shared", "mountPath": "/mnt/shared"}
    from_secret = {"name": "PASSWORD", "valueFrom": {"secretKeyRef": {"name": "settings", "key": "password"}}}
    topics = "kafka-topics --bootstrap-server $KAFKA_SERVER --create --topic from-sidecar"
    template = {
        "terminationGracePeriodSeconds": 5,
        "env": [from_secret],
        "volumes": [{"name": "shared", "emptyDir": {}}, {"name": "settings", "secret": {"secretName": "settings"}}],
        "volumeMounts": [shared, {"name": "settings", "mountPath": "/mnt/settings"}],
        "initContainers": [{
            "name": "prepare", "image": IMAGE, "command": ["sh", "-c", "echo $PASSWORD > /mnt/shared/prepared"],
            "env": [from_secret], "volumeMounts": [shared],
        }],
        "sidecars": [{
            "name": "helper", "image": IMAGE, "command": ["sh", "-c", f"until {topics}; do sleep 1; done; touch /mnt/shared/done; sleep 3600"],
            "env": [{"name": "KAFKA_SERVER", "value": "localhost:9092"}], "envFrom": [{"secretRef": {"name": "settings"}}],
            "volumeMounts": [shared, {"name": "data", "mountPath": "/data", "readOnly": True}],
            "resources": {"limits": {"cpu": 1}, "requests": {"cpu": "10m"}},
            "securityContext": {"privileged": True, "capabilities": {"add": ["SYS_ADMIN"]}},
        }],
    }  # fmt: skip
    # Without validation, the API server drops the sidecar's privileges instead of refusing them.
    kafka.kubectl("apply --validate=false -f -", stdin=manifest(podTemplate=template))
    kafka.wait_ready("brokercluster/main", deadline_s=120)
    run = lambda container, line: kafka.kubectl(f"exec main-broker-0 -c {container} -- sh -c '{line}'").split()
    assert run("broker", "echo $PASSWORD; cat /mnt/shared/prepared /mnt/settings/password") == [password] * 3
    until("the sidecar creates a topic", lambda: "done" in run("helper", "ls /mnt/shared"), 120, 0.5)
    assert kafka.topics() == {"from-sidecar"}
    assert run("helper", "echo $password; id -u; grep CapBnd /proc/self/status") == [password, "1000", "CapBnd:", "0" * 16]
    assert "from-sidecar-0" in run("helper", "ls /data/data")
    assert password not in json.dumps(kafka.get("statefulset main-broker"))


def sidecar(**fields):
    return {"podTemplate": {"sidecars": [{"name": "helper", "image": IMAGE, **fields}]}}


def volume(mount_path="/mnt/extra", **fields):
    return {"podTemplate": {"volumes": [{"name": "extra", **fields}], "volumeMounts": [{"name": "extra", "mountPath": mount_path}]}}


def listener(base, **fields):
    return {"listeners": [{**base, **fields}]}


def beside_three_node_ports(**fields):
    first = {**NODE_PORT, "nodePort": 30092, "bootstrap": {"nodePort": 30091}}
    return {"replicas": 3, "storage": {"size": "1Gi"}, "listeners": [first, {**NODE_PORT, "name": "other", "port": 9095, **fields}]}


SOURCE = {"secretKeyRef": {"name": "settings", "key": "password"}}
# Specs, and the field that the API server must name.
REFUSED = [
    (sidecar(securityContext={"privileged": True}), "sidecars[0].securityContext.privileged"),
    (sidecar(securityContext={"capabilities": {"add": ["SYS_ADMIN"]}}), "sidecars[0].securityContext.capabilities"),
    (sidecar(securityContext={"runAsUser": 0}), "sidecars[0].securityContext.runAsUser"),
    (sidecar(ports=[{"containerPort": 8080, "hostPort": 8080}]), "sidecars[0].ports[0].hostPort"),
    (sidecar(livenessProbe={"httpGet": {"host": "example.invalid", "port": 80}}), "sidecars[0].livenessProbe.httpGet.host"),
    (volume(hostPath={"path": "/mnt"}), "volumes[0].hostPath"),
    (volume(projected={"sources": [{"serviceAccountToken": {"path": "token"}}]}), "volumes[0].projected"),
    (volume(), "volumes[0]"),
    (volume(name="data", emptyDir={}), "volumes[0].name"),
    (volume("/var/lib/millrace/data", emptyDir={}), "podTemplate.volumeMounts"),
    (volume("/mnt/../etc/millrace", emptyDir={}), "volumeMounts[0].mountPath"),
    (volume(name="other", emptyDir={}), "podTemplate.volumeMounts"),
    (sidecar(name="broker"), "sidecars[0].name"),
    (sidecar(comand=["sh"]), "sidecars[0].comand"),
    (sidecar(ports=[{"containerPort": 9092}]), "sidecars[0].ports[0].containerPort"),
    (sidecar(volumeMounts=[{"name": "missing", "mountPath": "/mnt"}]), "podTemplate.sidecars"),
    (sidecar(resources={"limits": {"memory": "1GB"}}), "sidecars[0].resources.limits.memory"),
    ({"podTemplate": dict.fromkeys(["sidecars", "initContainers"], [{"name": "twice", "image": IMAGE}])}, "podTemplate.sidecars"),
    ({"podTemplate": {"env": [{"name": "KAFKA_LISTENERS", "valueFrom": SOURCE}]}}, "env[0].name"),
    ({"podTemplate": {"env": [{"name": "A", "value": "a", "valueFrom": SOURCE}]}}, "env[0].valueFrom"),
    (listener(NODE_PORT, nodePort=30092, bootstrap={"nodePort": 30093}), "listeners[0].bootstrap.nodePort"),
    (listener(NODE_PORT, nodePort=30092, bootstrap={}), "listeners[0].bootstrap.nodePort"),
    (listener(NODE_PORT, loadBalancerSourceRanges=["10.0.0.0/8"]), "listeners[0].loadBalancerSourceRanges"),
    (listener(LOAD_BALANCER, loadBalancerSourceRanges=["10.0.0.1"]), "listeners[0].loadBalancerSourceRanges"),
    (listener(LOAD_BALANCER, brokers=[{"broker": 0, "annotations": {"a b": "c"}}]), "listeners[0].brokers[0].annotations"),
    (listener(LOAD_BALANCER, type="ClusterIP", advertisedPort=443), "listeners[0].advertisedPort"),
    ({**sidecar(ports=[{"containerPort": 9094}]), **listener(LOAD_BALANCER)}, "podTemplate.sidecars"),
    ({"podTemplate": {"initContainers": [{"name": "a", "image": IMAGE, "ports": [{"containerPort": 9094}]}]}, **listener(LOAD_BALANCER)}, "podTemplate.initContainers"),
    (beside_three_node_ports(bootstrap={"nodePort": 30091}), "spec.listeners"),
    (beside_three_node_ports(bootstrap={"nodePort": 30094}), "spec.listeners"),
    (beside_three_node_ports(nodePort=30094), "spec.listeners"),
]
ACCEPTED = [
    sidecar(readinessProbe={"httpGet": {"port": 8080}}, livenessProbe={"tcpSocket": {"port": "http"}}, resources={"limits": {"cpu": 1}}),
    volume("/etc/millrace-extra", emptyDir={"sizeLimit": "1Gi"}),
    {"podTemplate": {"env": [{"name": "A", "valueFrom": SOURCE}]}},
    listener(NODE_PORT, nodePort=30092, bootstrap={"nodePort": 30091}),
    beside_three_node_ports(nodePort=30096, bootstrap={"nodePort": 30095}),
    {**sidecar(ports=[{"containerPort": 9095}]), **listener(LOAD_BALANCER)},
    listener(LOAD_BALANCER, loadBalancerSourceRanges=["10.0.0.0/8", "2001:db8::/32"], perBrokerAnnotationsTemplate={"a.b/c": "{broker}"}),
]


def test_invalid_containers_volumes_and_services_are_refused_by_name(kafka):
    """`millrace-operator check` agrees with the API server."""
    create = lambda spec: kafka.shell.try_run(f"kubectl -n {kafka.name} create --dry-run=server -f -", stdin=manifest(**spec))
    for spec, field in REFUSED:
        done = create(spec)
        assert done.code != 0 and field in done.err, f"{spec}\n{done}"
        assert not check(manifest(**spec)), spec
    for spec in ACCEPTED:
        done = create(spec)
        assert done.code == 0 and check(manifest(**spec)), f"{spec}\n{done}"


def test_contradictory_resources_are_reported_in_the_status(kafka):
    kafka.apply(manifest(resources={"requests": {"memory": "2Gi"}, "limits": {"memory": "1Gi"}}))
    condition = kafka.wait_condition("brokercluster main", "Ready", "False", "ApplyFailed")
    assert "must be less than or equal to memory limit" in condition["message"], condition
    kafka.apply(manifest(resources={"requests": {"memory": "64Mi"}, "limits": {"memory": "1Gi"}}))
    kafka.wait_ready("brokercluster/main")


def test_an_out_of_memory_broker_is_reported(kafka):
    kafka.apply(manifest(resources={"limits": {"memory": "16Mi"}}) + "\n" + topic("many", partitions=10_000))
    condition = kafka.wait_condition("brokercluster main", "Ready", "False", "BrokerFailing", 120)
    assert "OOMKilled" in condition["message"] and "memory limit of 16Mi" in condition["message"], condition


def test_brokers_report_their_zone_as_rack(kafka, local_node):
    """The test node has a zone and passes it to pods, as Kubernetes 1.35 does."""
    kafka.apply(manifest(rack={"topologyKey": "example.com/row"}))
    condition = kafka.wait_condition("brokercluster main", "RackKnown", "False", "LabelMissing")
    assert "example.com/row" in condition["message"] and "topology.kubernetes.io/zone" in condition["message"], condition
    kafka.wait_ready("brokercluster/main")
    assert "rack: null" in kafka.tool("kafka-broker-api-versions")
    broker = pod(kafka)["metadata"]["uid"]
    kafka.apply(manifest(rack={"topologyKey": "topology.kubernetes.io/zone"}))
    wait_for_replacement(kafka, broker)
    kafka.wait_condition("brokercluster main", "RackKnown", "True", "LabelFound", 90)
    kafka.wait_ready("brokercluster/main", deadline_s=90)
    assert "rack: zone-a" in kafka.tool("kafka-broker-api-versions")
    spread = pod(kafka)["spec"]["topologySpreadConstraints"]
    assert [one["topologyKey"] for one in spread] == ["topology.kubernetes.io/zone"]


def set_ingress(kafka, ingress):
    """Sets the load balancer's address, as a cloud provider does."""
    status = json.dumps({"status": {"loadBalancer": {"ingress": ingress}}})
    kafka.kubectl(f"patch service main-public-0 --subresource=status --type merge -p '{status}'")


def test_external_clients_connect_through_a_load_balancer(kafka, local_node, python):
    listener = {
        "name": "public", "type": "LoadBalancer", "port": 9094, "insecure": True,
        "annotations": {"service.beta.kubernetes.io/aws-load-balancer-type": "nlb"},
    }  # fmt: skip
    kafka.apply(manifest(listeners=[listener]))
    condition = kafka.wait_condition("brokercluster main", "Ready", "False", "ListenerPending")
    assert "listener public has no address yet" in condition["message"], condition
    service = kafka.get("service main-public-0")
    assert service["spec"]["type"] == "LoadBalancer"
    assert service["metadata"]["annotations"] == listener["annotations"]
    # Internal clients do not wait for the address.
    kafka.tool("kafka-topics --create --topic early")

    set_ingress(kafka, [{"ip": LOAD_BALANCER_IP}])
    bootstrap = f"{LOAD_BALANCER_IP}:9094"
    has_address = lambda found: (found["status"].get("listeners") or [{}])[0].get("bootstrap") == bootstrap
    kafka.wait_for("brokercluster main", "has the address", has_address)
    kafka.wait_ready("brokercluster/main", deadline_s=90)

    def produce():
        sent = python("produce", bootstrap, "--topic", "through-it", "--count", "10", "--rate", "1000")
        return sent.wait(60) == 0 and "sent 10, all answered" in sent.log_tail()

    # kube-proxy handles the address on the node, soon after the Service has it.
    until("a client can produce through the address", produce, 120)

    # A missing address restarts nothing, a changed one replaces the pod.
    broker = pod(kafka)["metadata"]["uid"]
    set_ingress(kafka, [])
    kafka.kubectl("annotate brokercluster main example.com/look=now")
    until("the cluster has its address", lambda: has_address(kafka.get("brokercluster main")))
    set_ingress(kafka, [{"hostname": "brokers.example.com"}])
    wait_for_replacement(kafka, broker)
    bootstrap = "brokers.example.com:9094"
    kafka.wait_for("brokercluster main", "has the other address", has_address)
    kafka.wait_ready("brokercluster/main", deadline_s=90)
    advertised = kafka.get("configmap main-broker")["data"]
    assert any("PUBLIC://brokers.example.com:9094" in text for text in advertised.values()), advertised
