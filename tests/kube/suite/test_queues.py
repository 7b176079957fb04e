"""ConsumerGroups with `type: Share`, in a secured cluster: autoscaling, configs, dead letters, resets and namespaces."""

import json
import re
import time

import pytest

from harness.waiting import until
from support.kafka import KafkaNamespace, group, kafka_namespace, topic
from support.operator import metrics

pytestmark = pytest.mark.long

WORKERS = 20
DEADLINE_S = 240
ACCEPTS = {"errors.deadletterqueue.group.enable": True}
DEAD_LETTER_TOPIC = "errors.deadletterqueue.topic.name"
SAFE = {
    "share.auto.offset.reset": "earliest", "share.isolation.level": "read_committed", "share.retry.backoff.ms": "1000",
    "errors.deadletterqueue.copy.record.enable": "true",
}  # fmt: skip
CLUSTER = json.dumps({
    "apiVersion": "millrace.dev/v1alpha1", "kind": "BrokerCluster", "metadata": {"name": "main"},
    "spec": {
        "temporary": True, "security": {"plaintext": True}, "allowedNamespaces": ["queues-shop"], "podTemplate": {"terminationGracePeriodSeconds": 5},
        "config": {"offsets.topic.num.partitions": 3, "share.coordinator.state.topic.num.partitions": 3},
    },
})  # fmt: skip


@pytest.fixture(scope="module")
def kafka(operator, shell):
    with kafka_namespace(shell, "queues", CLUSTER) as kafka:
        yield kafka


def workers(kafka):
    """A Deployment without pods, whose members print their jobs."""
    arguments = ["kafka-console-share-consumer", "--bootstrap-server", kafka.bootstrap, "--topic", "jobs", "--group", "workers"]
    container = {"name": "worker", "image": "millrace:0.1.0", "imagePullPolicy": "IfNotPresent", "args": arguments}
    labels = {"app": "workers"}
    return json.dumps({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "workers"},
        "spec": {
            "replicas": 0, "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": {"containers": [container]}},
        },
    })  # fmt: skip


def wait_status(kafka, name, **expected):
    has_them = lambda one: expected.items() <= one.get("status", {}).items()
    return kafka.wait_for(f"consumergroup {name}", f"has {expected}", has_them, DEADLINE_S)["status"]


def configs(kafka, name):
    described = kafka.tool(f"kafka-configs --describe --entity-type groups --entity-name {name}")
    return dict(re.findall(r"^  (\S+)=(\S*) sensitive", described, re.MULTILINE))


def test_the_workers_of_one_partition_scale_from_zero_to_twenty_and_back(kafka):
    scaling = {"targetRef": {"name": "workers"}, "minReplicas": 0, "maxReplicas": WORKERS, "lagPerReplica": 5}
    queue = lambda seconds: group("workers", type="Share", topics=["jobs"], autoscaling=scaling | {"stabilizationSeconds": seconds})
    # The window keeps the first workers until the last has started, however slowly that is.
    kafka.apply("\n".join([workers(kafka), topic("jobs", partitions=1), queue(3600)]))
    wait_status(kafka, "workers", state="Empty", lagRecords=0, desiredReplicas=0)
    assert kafka.get("pods --selector app=workers")["items"] == []

    jobs = [f"job-{number}" for number in range(1000)]
    kafka.produce("jobs", *jobs[:200])
    wait_status(kafka, "workers", desiredReplicas=WORKERS, members=WORKERS, lagRecords=0)
    kafka.tool("kafka-console-producer --topic jobs --batch-size 100", stdin="".join(f"{job}\n" for job in jobs[200:]))
    printed = lambda: re.findall(r"^\[pod/(\S+)/worker\] (job-\d+)$", kafka.kubectl("logs -l app=workers --tail -1 --prefix"), re.MULTILINE)
    until("every job is done", lambda: {job for _, job in printed()} == set(jobs), DEADLINE_S, 2)
    assert len({pod for pod, job in printed() if job in jobs[200:]}) > 1, "one worker has done all jobs"

    kafka.apply(queue(1))
    wait_status(kafka, "workers", desiredReplicas=0, members=0, lagRecords=0)
    kafka.wait_for("pods --selector app=workers", "are gone", lambda pods: not pods["items"], DEADLINE_S)
    assert any("from 0 to 20: 200 records wait in 1 partitions" in message for _, message in kafka.events("workers"))


def test_the_autoscaler_removes_only_idle_workers(kafka):
    deployment = json.loads(workers(kafka).replace('"workers"', '"slow"'))
    [container] = deployment["spec"]["template"]["spec"]["containers"]
    container["args"] = ["consume", "films", "--queue", "slow", "-b", kafka.bootstrap, "--exec", "echo working; exec sleep 600"]
    deployment["spec"]["template"]["spec"]["terminationGracePeriodSeconds"] = 2
    scaling = {"targetRef": {"name": "slow"}, "maxReplicas": 5, "lagPerReplica": 100, "stabilizationSeconds": 1}
    queue = lambda least: group("slow", type="Share", topics=["films"], autoscaling=scaling | {"minReplicas": least})
    kafka.apply("\n".join([json.dumps(deployment), topic("films", partitions=1), queue(5)]))
    wait_status(kafka, "slow", members=5, lagRecords=0)
    kafka.produce("films", "a", "b")
    working = lambda: set(re.findall(r"^\[pod/(\S+)/worker\] working$", kafka.kubectl("logs -l app=slow --prefix"), re.MULTILINE))
    until("two workers are busy", lambda: len(working()) == 2, DEADLINE_S, 1)
    busy = working()

    kafka.apply(queue(0))
    left = kafka.wait_for("pods --selector app=slow", "are fewer", lambda pods: len(pods["items"]) <= 2, DEADLINE_S)
    assert {pod["metadata"]["name"] for pod in left["items"]} == busy
    wait_status(kafka, "slow", desiredReplicas=2, lagRecords=2)
    kafka.kubectl("delete consumergroup/slow deployment/slow --timeout=60s")


def test_configs_dead_letters_reset_and_deletion(kafka, operator):
    spec = {"type": "Share", "topics": ["mails"], "deletionPolicy": "Delete"}
    limit, dead_letters = {"config": {"share.delivery.count.limit": 3}}, {"deadLetterTopic": "dlq.mails"}
    kafka.apply("\n".join([topic("mails", partitions=1), group("senders", **spec, **limit, **dead_letters, maxLag={"records": 2})]))
    kafka.wait_ready("consumergroup/senders")
    # The metric follows with the operator's next poll.
    ready = r'^millrace_consumer_group_dead_letters_ready\{.*group="senders".* 1$'
    until("the dead letters are ready", lambda: re.search(ready, metrics(operator), re.MULTILINE), DEADLINE_S)

    kafka.produce("mails", "a", "b", "c")
    kafka.wait_condition("consumergroup senders", "Lagging", "True", "RecordsBehind")
    kafka.tool("kafka-console-share-consumer --topic mails --group senders --reject --max-messages 3")
    assert kafka.tool("kafka-console-consumer --topic dlq.mails --from-beginning --max-messages 3").split() == ["a", "b", "c"]
    wait_status(kafka, "senders", lagRecords=0, members=0)

    kafka.tool("kafka-configs --alter --entity-type groups --entity-name senders --add-config share.isolation.level=read_uncommitted")
    kafka.apply(group("senders", **spec, offsetReset={"id": "again", "to": {"shiftBy": -2}}))
    kafka.wait_condition("consumergroup senders", "OffsetsReset", "True", "Done")
    assert "managedConfig" not in wait_status(kafka, "senders", lagRecords=2)
    expected = SAFE | {"share.isolation.level": "read_uncommitted", DEAD_LETTER_TOPIC: "dlq.senders"}
    until("the removed configs have their defaults", lambda: expected.items() <= configs(kafka, "senders").items(), DEADLINE_S)
    assert "share.delivery.count.limit" not in configs(kafka, "senders")
    assert kafka.tool("kafka-console-share-consumer --topic mails --group senders --max-messages 2").split() == ["b", "c"]
    wait_status(kafka, "senders", lagRecords=0, members=0)

    kafka.kubectl("delete consumergroup senders --timeout=60s")
    assert "senders" not in kafka.tool("kafka-share-groups --list").split()
    assert configs(kafka, "senders") == {}


def test_a_queue_on_older_records_waits_for_the_choice_of_its_start(kafka):
    kafka.apply(topic("history", partitions=1))
    kafka.wait_ready("topic/history")
    kafka.produce("history", "a", "b")
    # The creation time of a resource has whole seconds.
    produced = time.time()
    until("the records are older than a new resource", lambda: time.time() > produced + 1)
    kafka.apply(group("late", type="Share", topics=["history"]))
    kafka.wait_condition("consumergroup late", "StartKnown", "False", "StartUnknown")
    kafka.wait_condition("consumergroup late", "Ready", "False", "StartUnknown")

    kafka.apply(group("late", type="Share", topics=["history"], config={"share.auto.offset.reset": "earliest"}))
    kafka.wait_ready("consumergroup/late")
    wait_status(kafka, "late", lagRecords=2)
    assert configs(kafka, "late") == SAFE | {DEAD_LETTER_TOPIC: "dlq.late"}


def test_a_group_of_another_type_is_not_deleted(kafka):
    kafka.apply(topic("orders", partitions=1))
    kafka.wait_ready("topic/orders")
    kafka.produce("orders", "a")
    kafka.tool("kafka-console-consumer --topic orders --group billing --from-beginning --max-messages 1")
    kafka.apply(group("billing", type="Share", topics=["orders"], deletionPolicy="Delete"))
    kafka.wait_condition("consumergroup billing", "Ready", "False", "GroupTypeConflict")
    kafka.kubectl("delete consumergroup billing --timeout=60s")
    assert "billing" in kafka.tool("kafka-consumer-groups --list").split()


def test_a_group_of_another_type_that_appears_later_is_not_deleted(kafka):
    resources = lambda **spec: "\n".join([
        group("of-consumers", type="Share", topics=["absent"], deletionPolicy="Delete", **spec),
        group("of-shares", deletionPolicy="Delete", **spec),
    ])  # fmt: skip
    kafka.apply("\n".join([topic("parcels", partitions=1), resources()]))
    kafka.wait_ready("topic/parcels")
    kafka.wait_condition("consumergroup of-consumers", "Ready", "False", "TopicNotFound")
    kafka.wait_condition("consumergroup of-shares", "Ready", "True", "NotJoined")
    # With an invalid spec, the resources keep their finalizers, as they do while the operator is down.
    kafka.apply(resources(config={"errors.deadletterqueue.topic.name": "dlq.parcels"}))
    for name in ["of-consumers", "of-shares"]:
        kafka.wait_condition(f"consumergroup {name}", "Ready", "False", "InvalidConfig")
        assert kafka.get(f"consumergroup {name}")["metadata"]["finalizers"]

    kafka.produce("parcels", "a")
    kafka.tool("kafka-console-consumer --topic parcels --group of-consumers --from-beginning --max-messages 1")
    kafka.tool("kafka-configs --alter --entity-type groups --entity-name of-shares --add-config share.auto.offset.reset=earliest")
    kafka.tool("kafka-console-share-consumer --topic parcels --group of-shares --max-messages 1")
    kafka.kubectl("delete consumergroup of-consumers of-shares --timeout=60s")
    assert "of-consumers" in kafka.tool("kafka-consumer-groups --list").split()
    assert "of-shares" in kafka.tool("kafka-share-groups --list").split()
    assert configs(kafka, "of-shares") == {"share.auto.offset.reset": "earliest"}


def test_another_namespace_uses_only_its_own_topics(kafka, shell):
    shop, main = KafkaNamespace(shell, "queues-shop"), {"clusterRef": {"name": "main", "namespace": kafka.name}}
    queue = lambda source, target: group("own", **main, groupId="queues-shop/own", type="Share", topics=[source], deadLetterTopic=target)

    def refuses(name):
        message = lambda: shop.condition("consumergroup own", "Ready").get("message", "")
        until(message, lambda: f'topic "{name}" was not created by a Topic in namespace queues-shop' in message(), DEADLINE_S)
        assert configs(kafka, "queues-shop/own") == {}

    kafka.apply("\n".join([topic("salaries"), topic("dlq.salaries", config=ACCEPTS)]))
    shell.run("kubectl create namespace queues-shop")
    try:
        shop.apply("\n".join([topic("carts", **main), queue("salaries", "dlq.carts")]))
        refuses("salaries")
        shop.apply(queue("carts", "dlq.salaries"))
        refuses("dlq.salaries")
        shop.apply(queue("carts", "dlq.carts"))
        refuses("dlq.carts")
        shop.apply(topic("dlq.carts", **main, config=ACCEPTS))
        shop.wait_ready("consumergroup/own")
    finally:
        shell.run("kubectl delete namespace queues-shop --timeout=90s")
