"""Applications in pods, and what happens to them."""

import json
import os
import signal
from collections.abc import Iterable
from pathlib import Path

from support.kafka import KafkaNamespace

# It reads ten records per second, with the default commits and the range assignor.
SLOW = """
import signal, sys, time
from confluent_kafka import Consumer

signal.signal(signal.SIGTERM, lambda *_: sys.exit())
consumer = Consumer({"bootstrap.servers": "localhost:9092", "group.id": "parse-logs", "topic.metadata.refresh.interval.ms": 5000})
consumer.subscribe(["logss"])
try:
    while True:
        if consumer.poll(0.2) is not None:
            time.sleep(0.1)
finally:
    consumer.close()
"""


def deployment(kafka: KafkaNamespace, name: str, topic_name: str, replicas: int, program: str) -> str:
    """The manifest of a Deployment of members of the group `name`."""
    program = program.replace("localhost:9092", kafka.bootstrap).replace("parse-logs", name).replace("logss", topic_name)
    container = {"name": "app", "image": "millrace-clients:1", "imagePullPolicy": "IfNotPresent", "command": ["python3", "-c", program]}
    pod = {"metadata": {"labels": {"app": name}}, "spec": {"terminationGracePeriodSeconds": 1, "containers": [container]}}
    spec = {"replicas": replicas, "selector": {"matchLabels": {"app": name}}, "template": pod}
    return json.dumps({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": spec})


def deploy(kafka: KafkaNamespace, name: str, topic_name: str, replicas: int, program: str) -> None:
    kafka.apply(deployment(kafka, name, topic_name, replicas, program))


def millrace(kafka: KafkaNamespace, line: str, stdin: str = "", broker: int = 0) -> str:
    return str(kafka.kubectl(f"exec -i main-broker-{broker} -- millrace {line}", stdin=stdin))


def produce(kafka: KafkaNamespace, target: str, numbers: Iterable[int], broker: int = 0) -> None:
    """Writes log lines with 40 keys."""
    records = ({"key": f"key-{number % 40}", "value": json.dumps({"level": "INFO", "message": number})} for number in numbers)
    millrace(kafka, f"produce {target} --format json", "".join(json.dumps(record) + "\n" for record in records), broker)


def kill_broker(kafka: KafkaNamespace, broker: int) -> None:
    pod = kafka.get(f"pod main-broker-{broker}")
    container = pod["status"]["containerStatuses"][0]["containerID"].rpartition("/")[2]
    for cgroups in Path("/proc").glob("[0-9]*/cgroup"):
        try:
            if container in cgroups.read_text():
                return os.kill(int(cgroups.parent.name), signal.SIGKILL)
        except OSError:
            continue
    raise AssertionError(f"broker {broker} has no process")
