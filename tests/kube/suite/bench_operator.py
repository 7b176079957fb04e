"""Benchmark: the operator's times, and its memory and requests with many resources. `make bench-kube` runs it.

$MILLRACE_BENCH_TOPICS and $MILLRACE_BENCH_GROUPS set the numbers of resources. They stay until the node stops, because deleting them
takes minutes."""

import datetime
import json
import os
import re
import sys
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from itertools import cycle
from pathlib import Path
from statistics import median

from bench_scale import CLUSTER as THREE_BROKERS
from bench_scale import resident_mib
from conftest import IMAGE_VALUES
from harness.waiting import until
from support.applications import deployment, millrace
from support.audit import Audit
from support.kafka import CLUSTER, KafkaNamespace, group, resource, topic
from support.operator import crash, leader, metrics, process_of
from support.shell import Namespace, Shell
from test_operator import USER, succeeded

sys.path.append(str(Path(__file__).resolve().parents[2] / "bench"))

import compare

TOPICS = int(os.environ.get("MILLRACE_BENCH_TOPICS", "10000"))
GROUPS = int(os.environ.get("MILLRACE_BENCH_GROUPS", "1000"))
# Two thirds of the chart's limit.
MEMORY_MIB_MAX = 85
IDLE_REQUESTS_MAX = 99
SINGLE_TOPICS = 7
PARALLEL_REQUESTS = 8
SCRAPE_S = 5
DEADLINE_S = 900


def first_record_s(kafka: KafkaNamespace) -> float:
    """The time from `helm install` until a record is read from three brokers, as in the chart's README."""
    started = time.monotonic()
    kafka.shell.run(f"helm install millrace charts/millrace --namespace millrace --create-namespace {IMAGE_VALUES} --wait")
    kafka.apply(THREE_BROKERS + topic("orders", partitions=4))
    kafka.wait_ready("brokercluster/main", "topic/orders", deadline_s=120)
    millrace(kafka, "produce orders", "hello\n")
    assert millrace(kafka, "consume orders --from-beginning --count 1") == "hello\n"
    return time.monotonic() - started


def apply_to_ready_s(kafka: KafkaNamespace, name: str) -> float:
    """The time from the start of `kubectl apply` until a new Topic is Ready."""
    started = time.monotonic()
    kafka.apply(topic(name, partitions=4))
    until(f"{name} is Ready", lambda: kafka.condition(f"topic {name}", "Ready").get("status") == "True")
    return time.monotonic() - started


def create(kafka: KafkaNamespace, manifests: list[str]) -> None:
    def create_part(first: int) -> None:
        kafka.kubectl("create --validate=false -f -", "\n".join(manifests[first::PARALLEL_REQUESTS]), DEADLINE_S)

    with ThreadPoolExecutor(PARALLEL_REQUESTS) as pool:
        list(pool.map(create_part, range(min(PARALLEL_REQUESTS, len(manifests)))))


def create_resources(kafka: KafkaNamespace) -> None:
    """Each Topic has a label and a config. Each group reads one topic, and scales a Deployment that has no pods.
    Half of the groups have `targetSeconds`, for which the operator also follows pods."""
    topics = [f"topic-{number:05}" for number in range(TOPICS)]
    groups = {f"group-{number:05}": topics[number % TOPICS] for number in range(GROUPS)}
    workloads = [json.loads(deployment(kafka, name, read, 0, "")) for name, read in groups.items()]
    for workload in workloads:
        # Kubernetes would need minutes to create all ReplicaSets.
        workload["spec"]["paused"] = True
    create(kafka, [json.dumps(workload) for workload in workloads])

    spec = {"partitions": 1, "config": {"retention.ms": 86_400_000}}
    create(kafka, [resource("Topic", name, spec, labels={"team": "shop"}) for name in topics])
    rules = cycle([{"lagPerReplica": 100}, {"targetSeconds": 60}])
    scaling = {name: {"targetRef": {"name": name}, "minReplicas": 0, "maxReplicas": 4, **next(rules)} for name in groups}
    create(kafka, [group(name, topics=[read], autoscaling=scaling[name]) for name, read in groups.items()])


def wait_until_ready(operator: Namespace) -> None:
    """Scrapes the metrics until this operator has reconciled all resources, and they are Ready."""
    counts = {}

    def are_ready() -> bool:
        page = metrics(operator)
        for kind in ["Topic", "ConsumerGroup"]:
            ready = re.findall(rf'^millrace_resource_ready\{{kind="{kind}",.*\}} 1$', page, re.MULTILINE)
            counts[kind] = min(len(ready), len(succeeded(page, kind)))
        return counts == {"Topic": TOPICS, "ConsumerGroup": GROUPS}

    until(lambda: f"all resources are Ready, not only {counts}", are_ready, DEADLINE_S, SCRAPE_S)


def requests(operator: Namespace, audit: Audit, seconds: int) -> Counter[str]:
    """The operator's requests, by verb and resource. Its metrics are scraped meanwhile."""
    mark, end = audit.mark(), time.monotonic() + seconds
    while time.monotonic() < end:
        metrics(operator)
        time.sleep(max(0, min(SCRAPE_S, end - time.monotonic())))
    # A watch has an entry for its start and one for its end.
    sent = {one["auditID"]: " ".join(audit.describe(one).split()[:2]) for one in audit.requests(mark, USER)}
    return Counter(sent.values())


def wait_for_statuses(operator: Namespace, audit: Audit) -> None:
    """A status gets its first rates up to half a minute after the resource is Ready."""
    rates = re.compile(r"^millrace_topic_bytes_in_per_second\{", re.MULTILINE)
    until("all topics have rates", lambda: len(rates.findall(metrics(operator))) == TOPICS, DEADLINE_S, SCRAPE_S)
    until("no status changes", lambda: not any("/status" in what for what in requests(operator, audit, SCRAPE_S)), DEADLINE_S)


def peak_mib(operator: Namespace) -> tuple[float, float]:
    """The highest memory use of the operator's container, as its limit counts it, and of its process. The latter includes the
    program's code, which is shared page cache."""
    pod = leader(operator)
    assert operator.get(f"pod {pod}")["status"]["containerStatuses"][0]["restartCount"] == 0, "the operator was restarted"
    process = process_of("POD_NAME", pod)
    cgroups = dict(line.split(":", 2)[1:] for line in Path(f"/proc/{process}/cgroup").read_text().splitlines())
    peak = f"memory{cgroups['memory']}/memory.max_usage_in_bytes" if "memory" in cgroups else f"{cgroups['']}/memory.peak"
    return int(Path(f"/sys/fs/cgroup/{peak}").read_text()) / 2**20, resident_mib(process, "VmHWM")


def test_the_operator(shell: Shell, audit: Audit) -> None:
    operator, first, many = Namespace(shell, "millrace"), KafkaNamespace(shell, "default"), KafkaNamespace(shell, "many")
    missed = []

    def row(what: str, figure: float, unit: str, limit: int | None = None) -> None:
        shown = f"{figure:,.{2 if unit == 's' and figure < 10 else 0}f} {unit}".strip()
        target = "" if limit is None else f"at most {limit} {unit}".strip()
        print(f"| {what} | {shown} | {target} |", flush=True)
        if limit is not None and figure > limit:
            missed.append(f"{what}: {shown}")

    def memory_rows(when: str) -> None:
        container, process = peak_mib(operator)
        row(f"Peak memory of the container {when}", container, "MiB", MEMORY_MIB_MAX)
        row(f"Peak resident memory of the process {when}", process, "MiB")

    print(f"\nMeasured on {datetime.datetime.now(datetime.UTC).date()}: {compare.machine()}.\n\n| Case | Measured | Target |\n|---|---|---|")
    row("From `helm install` to a first record on three brokers", first_record_s(first), "s")
    times = [apply_to_ready_s(first, f"single-{number}") for number in range(SINGLE_TOPICS)]
    row(f"From `kubectl apply` until a Topic is Ready, median of {SINGLE_TOPICS}", median(times), "s")
    memory_rows("with these few resources")
    first.kubectl("delete topics,brokerclusters --all --wait=false")

    many.start(CLUSTER)
    started = time.monotonic()
    with ThreadPoolExecutor(1) as pool:
        creating = pool.submit(create_resources, many)
        while not creating.done():
            metrics(operator)
            time.sleep(SCRAPE_S)
        creating.result()
    wait_until_ready(operator)
    row(f"Creating {TOPICS:,} Topics and {GROUPS:,} scaled ConsumerGroups on one broker, until all are Ready", time.monotonic() - started, "s")
    wait_for_statuses(operator, audit)
    memory_rows("with all of them")

    started = time.monotonic()
    crash(operator)
    wait_until_ready(operator)
    row("From killing the operator until the next one has reconciled all of them", time.monotonic() - started, "s")
    sent = requests(operator, audit, 60)
    idle = Counter(what for what in sent.elements() if not what.endswith(" leases"))
    assert idle != sent, f"the audit log has no request for the Lease, only {dict(sent)}"
    memory_rows("after that restart")
    row("Requests to the Kubernetes API in an idle minute, besides the Lease", idle.total(), "", IDLE_REQUESTS_MAX)
    assert not missed, f"{missed}; the idle requests were {dict(idle)}"
