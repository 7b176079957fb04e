"""Records with schemas keep their meaning."""

import json
from decimal import Decimal
from pathlib import Path
from urllib.request import urlopen

import pytest

from harness.paths import require
from harness.process import run_python

from .support import Commands, allow, avro_record, stored
from .test_selections import selected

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

    number = {"value": in_header["key"]}
    source.run("topics create numbers")
    source.run("produce numbers --format json", json.dumps(number))
    copy = copy.replace("payments", "numbers")
    source.run(f"{copy} numbers")
    assert cluster.lines("consume numbers --to latest")[0]["value"] == number["value"]
    cluster.register("mistaken-value", schema)
    assert "but does not fit it" in source.error(f"{copy} mistaken")


def read_with_fastavro(commands: Commands, topic: str, schema: str) -> list[dict[str, str | float]]:
    require("schema-registry")
    printed = run_python("schema-registry", Path(__file__).with_name("read_avro.py"), schema, *(value[5:].hex() for value in stored(commands, topic)), bootstrap="")
    return [json.loads(line) for line in printed.splitlines()]


def test_decimals_keep_all_their_digits(cluster: Commands) -> None:
    decimal = {"type": "bytes", "logicalType": "decimal", "precision": 50, "scale": 2}
    schema = avro_record(price=["null", decimal], total=decimal | {"type": "fixed", "name": "Total", "size": 21})
    numbers = ["12.34", "0", "-0.0", "-0.01", "1.27", "1.28", "-1.28", "-1.29", "-2.56", "1.500", "12e3", "9" * 48 + ".99", "-" + "9" * 48 + ".98"]
    cluster.register("amounts-value", schema)
    cluster.run("topics create amounts --partitions 1")
    produce = "produce amounts --schema amounts-value"
    cluster.run(produce, "".join(f'{{"price": {number}, "total": {number}}}\n' for number in numbers))
    assert "which mean 125.94" in cluster.run(produce, '{"price": "12", "total": 125.94}').stderr
    for number in ["12.345", "1e48", "0.10000000000000000001"]:
        assert f"field 'price': {number} does not fit" in cluster.run(produce, f'{{"price": {number}, "total": 0}}', 1).stderr

    expected = [{"price": Decimal(number), "total": Decimal(number)} for number in [*numbers, "125.94"]]
    assert [{name: Decimal(text) for name, text in row.items()} for row in read_with_fastavro(cluster, "amounts", schema)] == expected
    assert selected(cluster, "amounts", "field", "price=125.94") == [13]
    assert selected(cluster, "amounts", "field", "total<-1.28") == [7, 8, 12]
    with urlopen(f"http://localhost:{cluster.broker.http_port}/api/records?topic=amounts", timeout=90) as response:
        assert [json.loads(record["value"], parse_float=Decimal) for record in json.load(response)["records"]] == expected[::-1]
    assert decoded(cluster, "amounts")[-1] == {"price": "12", "total": "\0" * 19 + "12"}


def test_a_union_takes_a_branch_that_does_not_round(cluster: Commands) -> None:
    schema, rows = avro_record(n=["float", "double", "long"]), [{"n": number} for number in [1234567.89, 0.5, 2**24 + 1, 2**53 + 1]]
    cluster.register("unions-value", schema)
    cluster.run("topics create unions --partitions 1")
    cluster.run("produce unions --schema unions-value", "\n".join(map(json.dumps, rows)))
    assert read_with_fastavro(cluster, "unions", schema) == rows

    branches = [json.loads(avro_record(n=kind)) | {"name": kind.title()} for kind in ["float", "double"]]
    schema = avro_record(inner=branches)
    cluster.register("nested-unions-value", schema)
    cluster.run("topics create nested-unions --partitions 1")
    cluster.run("produce nested-unions --schema nested-unions-value", "\n".join(json.dumps({"inner": row}) for row in rows))
    assert [next(iter(row["inner"])) for row in decoded(cluster, "nested-unions")] == ["Double", "Float", "Double", "Double"]


def test_a_number_that_fits_a_schema_by_chance_is_not_changed(cluster: Commands, secured: tuple[Commands, Commands]) -> None:
    source, _ = secured
    schema = avro_record(count="long")
    target_id = cluster.register("counts-value", schema)
    cluster.register("counts-key", schema)
    # Uses up the next id if both clusters would give it to the schema.
    if source.register("spare-value", avro_record(spare="int")) + 1 == target_id:
        source.register("spare-key", avro_record(spare="long"))
    number = (source.register("counts-value", schema) << 24 | 0x80_80_01).to_bytes(8, "big")
    translated = target_id.to_bytes(5, "big") + number[5:]
    assert number != translated
    source.run("topics create counts plain-counts --partitions 1")
    source.run("produce counts --format json", json.dumps({"key_hex": number.hex(), "value_hex": number.hex()}))
    source.run("produce plain-counts --format json", json.dumps({"value_hex": number.hex()}))

    for topic, part in [("counts", "key"), ("plain-counts", "value")]:
        file = source.directory / f"{topic}.jsonl"
        source.run(f"topics save {topic} {file}")
        copy = f"topics copy {topic} counts --append --target-bootstrap-server {cluster.broker.bootstrap}"
        for commands, line in [(source, copy), (cluster, f"topics load counts {file} --append")]:
            assert f"subject for {part}s lacks that schema" in commands.error(line)
            commands.run(f"{line} --schemas-in value")
    assert stored(cluster, "counts") == [translated] * 4
    assert [record.get("key_hex") for record in cluster.lines("consume counts --to latest")] == [number.hex()] * 2 + [None] * 2
    error = source.error(f"topics copy counts unregistered --target-bootstrap-server {cluster.broker.bootstrap} --schemas-in value")
    assert f"FILE --bootstrap-server {cluster.broker.bootstrap}`" in error
    assert "and keep that id" in cluster.run(f"topics load counts {source.directory / 'counts.jsonl'} --append --schemas-in key").stderr


def test_a_key_that_begins_like_a_forbidden_id_is_saved(secured: tuple[Commands, Commands]) -> None:
    admin, shop = secured
    number = (admin.register("secrets-value", avro_record(secret="string")) << 24 | 0xFF).to_bytes(8, "big").hex()
    admin.run("topics create numbered --partitions 1")
    allow(admin, "Read DescribeConfigs", "--topic numbered")
    admin.run("produce numbered --format json", json.dumps({"key_hex": number}))
    shop.run(f"topics save numbered numbered.jsonl --key 0x{number}")
    _, record, _ = map(json.loads, (shop.directory / "numbered.jsonl").read_text().splitlines())
    assert record["key_hex"] == number
    admin.run("produce numbered --format json", json.dumps({"value_hex": number}))
    assert "of a value: This needs the permission" in shop.error("topics save numbered numbered.jsonl --force")
