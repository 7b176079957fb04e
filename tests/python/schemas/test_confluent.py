"""Three brokers take over the records of Confluent's registry from another `kafkastore.topic`."""

import contextlib
import json
import subprocess
from pathlib import Path

import pytest

from harness.cluster import Cluster
from harness.paths import MILLRACE
from harness.ports import free_port
from harness.waiting import until

from .test_registry import call


def stored(subject: str, field: str) -> str:
    """The record of a schema with the id 1, as a line for `millrace produce`."""
    schema = json.dumps({"type": "record", "name": "Row", "fields": [{"name": field, "type": "long"}]})
    key = {"keytype": "SCHEMA", "subject": subject, "version": 1, "magic": 1}
    value = {"subject": subject, "version": 1, "id": 1, "schema": schema, "deleted": False}
    return json.dumps({"key": json.dumps(key), "value": json.dumps(value)}) + "\n"


@pytest.mark.long
def test_ids_keep_their_meaning(tmp_path: Path, broker_kind: str) -> None:
    if broker_kind == "kafka":
        pytest.skip("Apache Kafka has no schema registry")
    with contextlib.closing(Cluster(tmp_path)) as cluster:
        addresses = [f"127.0.0.1:{free_port()}" for _ in cluster.brokers]
        for broker, address in zip(cluster.brokers, addresses, strict=True):
            broker.overrides |= {"http.api.listen": address}
        cluster.start()
        urls = [f"http://{address}" for address in addresses]

        def millrace(line: str, stdin: str = "", succeeds: bool | None = True) -> str:
            argv = [str(MILLRACE), *line.split(), "--bootstrap-server", cluster.brokers[0].bootstrap]
            done = subprocess.run(argv, input=stdin, capture_output=True, text=True, timeout=150, env={"XDG_STATE_HOME": str(tmp_path)}, check=False)
            assert succeeds in (None, done.returncode == 0), (line, done.stdout, done.stderr)
            return done.stdout + done.stderr

        def create(*topics: str) -> None:
            millrace(f"topics create {' '.join(topics)} --partitions 1 --config cleanup.policy=compact")
            routes = [f"GET /topics/{topic}/partitions/0/records?offset=0" for topic in topics]
            until("all brokers know the topics", lambda: all(call(url, route) == [] for url in urls for route in routes), 120)

        create("registry", "users", "payments", "empty")
        millrace("produce registry --format json", stored("users-value", "age") + stored(":.bank:payments-value", "cents"))
        for topic in ["users", "payments"]:
            millrace(f"produce {topic} --format json", json.dumps({"key": "a", "value": "\0\0\0\0\1\x54"}))
        register, hand_over = ("POST /subjects/new/versions", {"schema": '"int"'}), "config set broker default schema.registry.mode=write"
        for url in urls:
            assert "in the topic registry (kafkastore.topic)" in str(call(url, *register))
        assert "the topic registry" in millrace(hand_over, succeeds=False)
        assert "hold a registry's records: registry\"" in millrace("migrate check -o json", succeeds=None)

        create("_schemas")
        millrace("topics copy registry _schemas")
        until("the registry is handed over", lambda: "error" not in millrace(hand_over, succeeds=None), 120, 1)
        assert until("a broker writes", lambda: call(urls[1], *register).get("id"), 120) == 2
        assert call(urls[2], "GET /config") == {"compatibilityLevel": "FULL_TRANSITIVE"}
        assert call(urls[2], "GET /v1/metadata/id")["scope"]["clusters"]["kafka-cluster"] in millrace("kafka-cluster cluster-id")

        shown = millrace("consume users payments --from-beginning --until-end --decode")
        assert shown.count('{"age":42}') == 1 and "payments-0@0" in shown and "context '.bank'" in shown, shown
        assert "context '.bank'" in millrace(f"topics save payments {tmp_path / 'saved'}", succeeds=False)
        users, payments = (call(urls[0], f"GET /topics/{topic}/partitions/0/records?offset=0&format=schema") for topic in ["users", "payments"])
        assert users[0]["value"] == {"age": 42} and "context '.bank'" in str(payments), (users, payments)
