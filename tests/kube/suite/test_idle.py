"""The requests of an idle operator."""

import json
import time
from collections import Counter

from harness.waiting import until
from support.applications import SLOW, deploy, deployment
from support.audit import Audit
from support.kafka import CLUSTER, KafkaNamespace, group, kafka_namespace, topic
from support.shell import Namespace, Shell
from test_rights import OPERATOR

# Autoscaling runs every 10 s.
IDLE_S = 30
REQUESTS_MAX = 49
# The operator reads ten old workloads again in a minute.
REFRESHES_MAX = 6
DEADLINE_S = 180


def scaled(name: str) -> str:
    autoscaling = {"targetRef": {"name": name}, "minReplicas": 1, "maxReplicas": 1, "targetSeconds": 60}
    return str(topic(name, partitions=1) + group(name, topics=[name], autoscaling=autoscaling))


def start_old_pod(kafka: KafkaNamespace) -> None:
    """A pod with an earlier template of the Deployment `running`. No ReplicaSet owns it, so its deletion leaves the Deployment unchanged."""
    kafka.kubectl("create configmap running-old")
    owner = {"apiVersion": "v1", "kind": "ConfigMap", "name": "running-old", "uid": kafka.get("configmap running-old")["metadata"]["uid"]}
    metadata = {"name": "old", "labels": {"app": "running", "pod-template-hash": "old"}, "ownerReferences": [owner]}
    spec = json.loads(deployment(kafka, "running", "none", 1, "import signal; signal.pause()"))["spec"]["template"]["spec"]
    kafka.apply(json.dumps({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}))
    kafka.wait_for("pod old", "runs", lambda found: found["status"]["phase"] == "Running", DEADLINE_S)


def test_idle_groups_cause_no_requests_and_still_notice_changes(operator: Namespace, shell: Shell, audit: Audit) -> None:
    with kafka_namespace(shell, "quiet", CLUSTER) as kafka:

        def wait_for_template(other_than: str | None) -> str:
            def new_template() -> str | None:
                found = kafka.get("consumergroup running").get("status", {}).get("scaling", {}).get("podTemplateHash")
                return None if found == other_than else found

            return str(until("the group has a new pod template", new_template, DEADLINE_S, 1))

        # A paused Deployment never gets the pod that it asks for.
        workloads = [json.loads(deployment(kafka, f"paused-{number}", "none", 1, "")) for number in range(20)]
        for workload in workloads:
            workload["spec"]["paused"] = True
        deploy(kafka, "running", "running", 0, SLOW)
        kafka.apply("\n".join(json.dumps(workload) for workload in workloads))
        kafka.apply(scaled("running") + "".join(scaled(workload["metadata"]["name"]) for workload in workloads))
        kafka.wait_ready("topics --all", deadline_s=DEADLINE_S)
        first = wait_for_template(None)

        mark, started, recent = audit.mark(), time.time(), Counter[str]()

        def is_quiet() -> bool:
            """The renewals of the Lease prove that the operator runs."""
            requests = {one["auditID"]: one for one in audit.requests(mark, OPERATOR)}.values()
            end = max(map(audit.time_of, requests), default=started)
            recent.clear()
            for one in requests:
                target = one.get("objectRef", {})
                if audit.time_of(one) > end - IDLE_S and target.get("resource") != "leases" and target.get("namespace") in (None, kafka.name):
                    recent[audit.describe(one)] += 1
            refreshes = sum("/scale" in what for what in recent.elements())
            return end - started > IDLE_S and recent.total() <= REQUESTS_MAX and refreshes <= REFRESHES_MAX

        until(lambda: f"the operator is quiet for {IDLE_S} s: {recent}", is_quiet, DEADLINE_S, 1)
        assert kafka.condition("consumergroup running", "TargetPolled") == {}

        start_old_pod(kafka)
        kafka.kubectl("scale deployment paused-0 --replicas 3")
        kafka.kubectl("rollout restart deployment running")
        kafka.wait_for("deployment paused-0", "is scaled back", lambda found: found["spec"]["replicas"] == 1, DEADLINE_S)
        kafka.kubectl("rollout status deployment running", "", DEADLINE_S)

        # Only the event of a pod can reveal the new template.
        mark, started = audit.mark(), time.time()
        until(lambda: f"the operator is quiet again: {recent}", is_quiet, DEADLINE_S, 1)
        assert wait_for_template(None) == first
        kafka.kubectl("delete pod old")
        wait_for_template(first)
