"""The runbook's commands while broker 0 is down, and after the volumes of most controllers are lost."""

import re
import time

import pytest

from harness.paths import REPOSITORY
from harness.waiting import until
from support.kafka import kafka_namespace, topic
from test_incidents import WATCHED_S, quota_refuses

pytestmark = pytest.mark.long

CLUSTER = """
apiVersion: millrace.dev/v1alpha1
kind: BrokerCluster
metadata: {name: main}
spec: {replicas: 3, storage: {size: 1Gi, retainOnDelete: false}}
"""


@pytest.fixture
def kafka(operator, shell):
    with kafka_namespace(shell, "recovery", CLUSTER) as kafka:
        yield kafka


def runbook_commands(kafka, part):
    """The commands of a marked section of the runbook, as one script."""
    runbook = (REPOSITORY / "charts" / "millrace" / "RUNBOOK.md").read_text()
    section = re.search(rf"<!-- {part}:begin -->(.*?)<!-- {part}:end -->", runbook, re.S)[1]
    return "\n".join([f"export NS={kafka.name} CLUSTER=main", *re.findall(r"```\n(.*?)```", section, re.S)])


def test_a_cluster_continues_from_the_last_volume(kafka):
    kafka.apply(topic("orders", partitions=3))
    kafka.wait_ready("topic/orders")
    kafka.produce("orders", *range(100))
    with quota_refuses(kafka, 0):
        # The metadata lists a stopped broker for 5 more seconds, in which the list of groups counts as incomplete.
        list_groups = f"kubectl -n {kafka.name} exec service/main-bootstrap -- millrace groups list"
        until("broker 0 is no longer listed", lambda: kafka.shell.try_run(list_groups).code == 0, 30, 1)
        overview = kafka.shell.try_run(runbook_commands(kafka, "overview"))
        assert re.search(r"^orders +3 ", overview.out, re.M) and "/var/lib/millrace/data" in overview.out, str(overview)
        kafka.kubectl("delete pvc/data-main-broker-0 pvc/data-main-broker-1 --wait=false")
        # With --force, the broker would outlive its pod. It would form a majority with broker 2, which replaces both voters.
        kafka.kubectl("delete pod/main-broker-1 --now --timeout=90s")
    kafka.wait_for("brokercluster main", "has no active controller", lambda cluster: cluster["status"]["quorum"] == "?/3")

    # Brokers with empty volumes do not form a majority.
    until("all brokers run", lambda: [pod["status"]["phase"] for pod in kafka.all("pods")] == ["Running"] * 3, 90, 0.5)
    end = time.monotonic() + WATCHED_S
    while time.monotonic() < end:
        assert kafka.get("brokercluster main")["status"]["quorum"] == "?/3"
        time.sleep(0.5)

    before = kafka.get("pod main-broker-2")["status"]["podIP"]
    print(kafka.shell.run(runbook_commands(kafka, "recover"), deadline_s=180))

    kafka.wait_for("brokercluster main", "has all controllers", lambda cluster: cluster["status"]["quorum"] == "3/3", 120)
    kafka.wait_ready("brokercluster/main", "topic/orders", deadline_s=120)
    # The others found it by its name.
    assert kafka.get("pod main-broker-2")["status"]["podIP"] != before
    read = kafka.tool("kafka-console-consumer --topic orders --from-beginning --max-messages 100 --timeout-ms 20000")
    assert sorted(map(int, read.split())) == list(range(100))
