"""Benchmark: how groups and a queue with `targetSeconds` follow a sudden load, with real pods. `make bench-kube` runs it.

The cases run side by side, in about 25 minutes. $MILLRACE_BENCH_ROW selects the cases of one row. The operator's simulation has the
same cases in `targets.rs`."""

import datetime
import json
import os
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor, as_completed
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Literal

from support.applications import deploy, deployment, millrace
from support.kafka import KafkaNamespace, broker_cluster, group, kafka_namespace, topic
from support.shell import Namespace, Shell

sys.path.append(str(Path(__file__).resolve().parents[2] / "bench"))

import compare

TARGET_S = 60
PARTITIONS = 16
SLOW_START_S = 35
# Records per second. Two members read 4, and get 3 before a step.
BASE, SMALL_STEP, LARGE_STEP = 3.0, 5.6, 12.0
# The operator measures a write rate over a minute.
BASE_S = 90
# The time between the steps of two cases. One node cannot start the pods of all cases at once.
STAGGER_S = 90
DEADLINE_S = 420

# Each phase is its end and its records per second. The times and the keys are random, and a value is the time of its writing.
WRITER = """
import random, time
from confluent_kafka import Producer

producer = Producer({"bootstrap.servers": "localhost:9092", "linger.ms": 0, "batch.num.messages": 1})
producer.list_topics("logss")
due = time.time()
for end, rate in PHASES:
    while rate and (due := due + random.expovariate(rate)) < end:
        time.sleep(max(0, due - time.time()))
        producer.produce("logss", str(time.time()), key=str(random.random()))
        producer.poll(0)
    due = max(end, time.time())
producer.flush()
time.sleep(86400)
"""
# The logs of a pod end with the pod, so the members write their waits to a topic.
MEMBER = """
import signal, sys, time
from confluent_kafka import AcknowledgeType, Consumer, Producer, ShareConsumer

signal.signal(signal.SIGTERM, lambda *_: sys.exit())
time.sleep(START_S)
stopping = []
signal.signal(signal.SIGTERM, lambda *_: stopping.append(True))
servers = {"bootstrap.servers": "localhost:9092"}
waits = Producer(servers)

def work(record):
    written = float(record.value())
    waits.produce("waits", f"parse-logs {written} {time.time() - written}")
    waits.poll(0)
    time.sleep(0.5)

if IS_QUEUE:
    consumer = ShareConsumer({**servers, "group.id": "parse-logs", "share.acknowledgement.mode": "explicit", "max.poll.records": 1})
    consumer.subscribe(["logss"])
    while not stopping:
        for job in consumer.poll(1.0):
            work(job)
            consumer.acknowledge(job, AcknowledgeType.ACCEPT)
else:
    consumer = Consumer({**servers, "group.id": "parse-logs"})
    consumer.subscribe(["logss"])
    while not stopping:
        if (record := consumer.poll(1.0)) is not None and not record.error():
            work(record)
consumer.close()
waits.flush()
"""

Figure = Literal["first decision, s", "worst wait, s", "pod-minutes"]


@dataclass(frozen=True)
class Case:
    """A load that rises from `before` to `after` records per second, and stays there for `minutes`."""

    name: str
    before: float
    after: float
    start_s: int = 0
    minutes: int = 6
    is_queue: bool = False

    def __str__(self) -> str:
        kind, pods = "queue" if self.is_queue else "group", f", pods start in {self.start_s} s" if self.start_s else ""
        return f"{kind}, from {self.before:g} to {self.after:g} records/s for {self.minutes} minutes{pods}"


TRIPLE = Case("triple", BASE, LARGE_STEP, minutes=20)
SMALL = Case("small", BASE, SMALL_STEP)
QUEUE = Case("queue", BASE, LARGE_STEP, SLOW_START_S, is_queue=True)
# Each row has cases, each with a figure and its limit.
ROWS: dict[str, list[tuple[Case, Figure, int | None]]] = {
    "step": [(TRIPLE, "first decision, s", 20), (SMALL, "first decision, s", None)],
    "slow-pods": [
        (Case("triple-slow", BASE, LARGE_STEP, SLOW_START_S), "worst wait, s", TARGET_S),
        (Case("small-slow", BASE, SMALL_STEP, SLOW_START_S), "worst wait, s", TARGET_S),
    ],
    "waste": [(TRIPLE, "pod-minutes", 220)],
    "wake": [
        (Case("wake", 0, LARGE_STEP), "worst wait, s", TARGET_S),
        (Case("wake-slow", 0, LARGE_STEP, SLOW_START_S), "worst wait, s", 75),
    ],
    "queue": [(QUEUE, "first decision, s", 20), (QUEUE, "worst wait, s", TARGET_S)],
}


def scale_within(kafka: KafkaNamespace, case: Case, least: int, most: int, **more: int) -> None:
    autoscaling = {"targetRef": {"name": case.name}, "targetSeconds": TARGET_S, "minReplicas": least, "maxReplicas": most, **more}
    kind = {"type": "Share"} if case.is_queue else {}
    kafka.apply(group(case.name, topics=[case.name], autoscaling=autoscaling, **kind))


def wait_for_status(kafka: KafkaNamespace, case: Case, sentence: str, holds: Callable[[dict[str, Any]], bool]) -> None:
    kafka.wait_for(f"consumergroup {case.name}", sentence, lambda found: holds(found.get("status", {})), DEADLINE_S)


def write(kafka: KafkaNamespace, case: Case, phases: str) -> None:
    deploy(kafka, f"{case.name}-writer", case.name, 1, WRITER.replace("PHASES", phases))


def prepare(kafka: KafkaNamespace, case: Case) -> None:
    """Lets two members work off a backlog, from which the operator measures their capacity."""
    program = MEMBER.replace("START_S", str(case.start_s)).replace("IS_QUEUE", str(case.is_queue))
    members = json.loads(deployment(kafka, case.name, case.name, 0, program))
    # A member that is killed would keep its partitions until its session expires.
    members["spec"]["template"]["spec"]["terminationGracePeriodSeconds"] = 30
    kafka.apply(json.dumps(members) + topic(case.name, partitions=1 if case.is_queue else PARTITIONS))
    scale_within(kafka, case, 2, 2)
    wait_for_status(kafka, case, "has two members", lambda status: status.get("members") == 2 and status.get("state") == "Stable")

    write(kafka, case, "[(time.time() + 10, 30)]")
    wait_for_status(kafka, case, "is measured", lambda status: "memberCapacity" in status and status.get("lagRecords") == 0)
    if case.before == 0:
        scale_within(kafka, case, 0, 2, stabilizationSeconds=0)
        wait_for_status(kafka, case, "has stopped", lambda status: status.get("members") == 0)


def run(kafka: KafkaNamespace, case: Case, delay_s: int) -> dict[Figure, float]:
    prepare(kafka, case)
    step_at = time.time() + delay_s + BASE_S
    end_at = step_at + 60 * case.minutes
    write(kafka, case, repr([(step_at, case.before), (end_at, case.after)]))
    time.sleep(step_at - 10 - time.time())
    scale_within(kafka, case, 2 if case.before else 0, PARTITIONS)
    time.sleep(max(0, step_at - time.time()))

    sizes: list[tuple[float, int]] = []
    while (now := time.time()) < end_at:
        sizes.append((now, kafka.get(f"deployment {case.name}")["spec"]["replicas"]))
        time.sleep(0.5)
    before = sizes[0][1]
    assert before == (2 if case.before else 0), f"{case} had {before} replicas before its step"

    # A record reports its wait only when it is read.
    wait_for_status(kafka, case, "has read everything", lambda status: status.get("lagRecords") == 0)
    notes = [note for reason, note in kafka.events(case.name) if reason == "Scaled"]
    print("\n  ".join([f"\n{case}:", *notes]), file=sys.stderr, flush=True)
    kafka.kubectl(f"delete consumergroup/{case.name} deployment/{case.name} deployment/{case.name}-writer")

    read = lambda topic: millrace(kafka, f"consume {topic} --from-beginning --until-end").splitlines()
    waits = [(written, float(wait)) for name, written, wait in map(str.split, read("waits")) if name == case.name and float(written) >= step_at]
    assert len(waits) > 0.9 * case.after * 60 * case.minutes, f"{case} has read only {len(waits)} records"
    missing = {written for written in read(case.name) if float(written) >= step_at} - {written for written, _ in waits}
    assert not missing, f"{case} has not read {len(missing)} records"
    return {
        "first decision, s": next((at for at, replicas in sizes if replicas > before), end_at) - step_at,
        "worst wait, s": max(wait for _, wait in waits),
        "pod-minutes": case.minutes * sum(replicas for _, replicas in sizes) / len(sizes),
    }


def test_autoscaling(shell: Shell, operator: Namespace, local_node: object) -> None:
    chosen = os.environ.get("MILLRACE_BENCH_ROW")
    assert not chosen or chosen in ROWS, f"there is no row {chosen}; choose one of {', '.join(ROWS)}"
    rows = [row for name in ([chosen] if chosen else ROWS) for row in ROWS[name]]
    cases = list(dict.fromkeys(case for case, _, _ in rows))

    with kafka_namespace(shell, "autoscaling", broker_cluster({})) as kafka, ThreadPoolExecutor(len(cases)) as pool:
        kafka.apply(topic("waits", partitions=1))
        kafka.wait_ready("topic/waits")
        runs = {case: pool.submit(run, kafka, case, turn * STAGGER_S) for turn, case in enumerate(cases)}
        for done in as_completed(runs.values()):
            print(done.exception() or done.result(), file=sys.stderr, flush=True)

    print(f"\nMeasured on {datetime.datetime.now(datetime.UTC).date()}: {compare.machine()}.\n")
    print("| case | figure | measured | target |\n|---|---|---|---|")
    missed = []
    for case, figure, limit in rows:
        if error := runs[case].exception():
            missed.append(f"{case}: {error!r}")
            continue
        measured = runs[case].result()[figure]
        print(f"| {case} | {figure} | {measured:.0f} | {limit or ''} |")
        if limit and measured > limit:
            missed.append(f"{case}: {figure} is {measured:.0f}")
    assert not missed, "\n".join(missed)
