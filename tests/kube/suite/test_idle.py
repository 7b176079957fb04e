"""The requests of an idle operator."""

import json
import time
from collections import Counter

from harness.waiting import until
from support.applications import SLOW, deploy, deployment
from support.audit import Audit
from support.kafka import CLUSTER, group, kafka_namespace, topic
from support.shell import Namespace, Shell
from test_rights import OPERATOR

# Autoscaling runs every 10 s.
IDLE_S = 30
REQUESTS_MAX = 49
DEADLINE_S = 180


def scaled(name: str) -> str:
    autoscaling = {"targetRef": {"name": name}, "minReplicas": 1, "maxReplicas": 1, "targetSeconds": 60}
    return str(topic(name, partitions=1) + group(name, topics=[name], autoscaling=autoscaling))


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
            return end - started > IDLE_S and recent.total() <= REQUESTS_MAX and not any("/scale" in what for what in recent)

        until(lambda: f"the operator is quiet for {IDLE_S} s: {recent}", is_quiet, DEADLINE_S, 1)
        assert kafka.condition("consumergroup running", "TargetPolled") == {}

        kafka.kubectl("scale deployment paused-0 --replicas 3")
        kafka.kubectl("rollout restart deployment running")
        kafka.wait_for("deployment paused-0", "is scaled back", lambda found: found["spec"]["replicas"] == 1, DEADLINE_S)
        wait_for_template(first)
