"""Records with schemas keep their meaning."""

import json

import pytest

from .support import Commands, avro_record

pytestmark = pytest.mark.xdist_group("records")


def decoded(commands: Commands, topic: str) -> list[object]:
    return [json.loads(line) for line in commands.out(f"consume {topic} --to latest --decode").splitlines()]


def test_another_cluster_reads_the_same_values_or_gets_none(cluster: Commands, secured: tuple[Commands, Commands]) -> None:
    source, _ = secured
    schema, payment = avro_record(payee="string", cents="long"), {"payee": "Müller", "cents": 42}
    cluster.register("people-value", avro_record(name="string", age="long"))
    source.register("payments-value", schema)
    source.run("topics create payments")
    source.run("produce payments --schema payments-value", json.dumps(payment))
    [record] = source.lines("consume payments --to latest")
    prefix, payload = record["value"][:5], record["value"][5:]
    assert prefix == "\0\0\0\0\1", "the target has another schema with this id"
    # The key is a number of 64 bits that begins like the id.
    in_header = {"key": prefix + "\1\1\1", "value": payload, "headers": {"__value_schema_id": prefix}}
    source.run("produce payments --format json", json.dumps(in_header))
    file = source.directory / "payments.jsonl"
    source.run(f"topics save payments {file}")

    copy = f"topics copy payments --target-bootstrap-server {cluster.broker.bootstrap}"
    for commands, line, target in [(source, f"{copy} wired", "wired"), (cluster, f"topics load filed {file}", "filed")]:
        assert f"schemas register {target}-value" in commands.error(line)
        assert cluster.stored_bytes(target) == 0
        cluster.register(f"{target}-value", json.loads(file.read_text().splitlines()[1])["saved_schema"]["text"])
        commands.run(line)
        assert decoded(cluster, target) == [payment] * 2
        assert cluster.out(f"consume {target} --from 1 --to 2 --format %k") == in_header["key"]

    source.run(f"topics load payments-again {file}")
    assert decoded(source, "payments-again") == [payment] * 2
    source.run(f"{copy} unchanged --ignore-schemas")
    assert cluster.lines("consume unchanged --to 1")[0]["value"] == record["value"]
    source.run(f"topics save payments {file} --force --ignore-schemas")
    assert "may mean another schema" in cluster.run(f"topics load unchanged {file} --append").stderr
