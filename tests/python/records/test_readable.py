"""All commands, the HTTP API and the status page agree with the libraries of each format about generated records."""

import json
import os
import shlex
import subprocess
from collections.abc import Callable
from datetime import UTC, datetime
from pathlib import Path
from typing import Any
from urllib.request import urlopen

import pytest

from harness.paths import require
from harness.process import run_python
from harness.waiting import until

from .support import Commands, avro_record, stored
from .test_selections import page_search, selected

pytestmark = pytest.mark.xdist_group("records")

Row = dict[str, Any]
NOON = datetime(2026, 1, 31, 12, tzinfo=UTC)
CONDITIONS: dict[str, Callable[[Row], bool]] = {
    "id<3": lambda row: int(row["id"]) < 3,
    "name!=支付": lambda row: row["name"] != "支付",
    "at>=2026-01-31 20:00+08:00": lambda row: datetime.fromisoformat(row["at"]) >= NOON,
    "at!=2026-01-31T12:00:00.000Z": lambda row: datetime.fromisoformat(row["at"]) != NOON,
    "at=1769860800000000": lambda row: "days" in row and row["id"] == 0,
    "days=9999-12-31": lambda row: row.get("days") == ["9999-12-31"],
    "clock=12:00": lambda row: row.get("clock") == "12:00:00",
    "age>9s": lambda row: float(row.get("age", "0s")[:-1]) > 9,
    "mask.paths=photo": lambda row: "photo" in row.get("mask", ""),
}


@pytest.fixture(scope="module")
def formats(cluster: Commands) -> dict[str, list[Row]]:
    """The rows of each format. The topic `generated` has their bytes."""
    require("schema-registry")
    seed = os.environ.get("MILLRACE_SEED", "1")
    print("seed", seed)
    generated = json.loads(run_python("schema-registry", Path(__file__).with_name("generate_rows.py"), seed, 30, bootstrap=""))
    cluster.run("topics create generated --partitions 1")
    for extension, content in generated.items():
        schema_id = cluster.register(f"generated-{extension}", content["schema"], extension)
        cluster.run("produce generated --format json", "\n".join(json.dumps({"value_hex": f"{schema_id:010x}{row['hex']}"}) for row in content["rows"]))
    return {extension: content["rows"] for extension, content in generated.items()}


@pytest.fixture(scope="module")
def rows(formats: dict[str, list[Row]]) -> list[Row]:
    return [row["shown"] for of_format in formats.values() for row in of_format]


def values(records: list[Row]) -> list[Row]:
    return [json.loads(record["value"]) for record in records]


def test_all_tools_show_what_the_libraries_wrote(cluster: Commands, rows: list[Row]) -> None:
    assert values(cluster.lines("consume generated --to latest --readable")) == rows
    until("the page has all records", lambda: len(page_search(cluster, {"topics": "generated"})) == len(rows))
    assert values(page_search(cluster, {"topics": "generated"})) == rows
    with urlopen(f"http://localhost:{cluster.broker.api_port}/topics/generated/partitions/0/records?offset=0&format=readable", timeout=90) as response:
        assert [record["value"] for record in json.load(response)] == rows
    standard = values(cluster.lines("consume generated --field id=1 --decode"))
    assert (standard[0]["at"], standard[1]["mask"]) == (0, {"paths": ["user.display_name"]})


def test_produce_writes_what_the_libraries_write(cluster: Commands, formats: dict[str, list[Row]]) -> None:
    cluster.run("topics create spelled --partitions 1")
    for extension, of_format in formats.items():
        lines = "".join(f"{json.dumps(row['shown'])}\n{row['spelled']}\n" for row in of_format)
        assert "warning" not in cluster.run(f"produce spelled --schema generated-{extension} --readable", lines).stderr
    written = stored(cluster, "spelled")
    assert written[::2] == written[1::2] == stored(cluster, "generated")


@pytest.mark.parametrize("condition", [pytest.param(text, marks=[] if text.startswith(("id", "at")) else pytest.mark.long) for text in CONDITIONS])
def test_a_filter_selects_by_meaning(cluster: Commands, rows: list[Row], condition: str) -> None:
    expected = [offset for offset, row in enumerate(rows) if CONDITIONS[condition](row)]
    assert 0 < len(expected) < len(rows)
    assert selected(cluster, "generated", "field", condition) == expected


@pytest.mark.long
def test_copies_and_dead_letters_are_selected_alike(cluster: Commands, rows: list[Row]) -> None:
    cluster.run("topics create dlq.generated --partitions 1 --config errors.deadletterqueue.group.enable=true")
    cluster.run("config set group generated errors.deadletterqueue.topic.name=dlq.generated errors.deadletterqueue.copy.record.enable=true")
    cluster.run("groups reset generated --queue --topic generated --to earliest --yes")
    reject = cluster.argv(f"consume generated --queue generated --reject --readable --count {len(rows)}")
    assert list(map(json.loads, subprocess.check_output(reject, timeout=150).splitlines())) == rows
    until("the dead letters are stored", lambda: len(cluster.lines("dead-letters list generated")) == len(rows), 90)
    for number, (condition, accepts) in enumerate(CONDITIONS.items()):
        option, expected = f"--field {shlex.quote(condition)}", list(filter(accepts, rows))
        letters = sorted(cluster.lines(f"dead-letters list generated --readable {option}"), key=lambda letter: letter["cause"]["offset"])
        assert values([letter["record"] for letter in letters]) == expected, condition
        cluster.run(f"topics copy generated generated-{number} {option}")
        assert values(cluster.lines(f"consume generated-{number} --to latest --readable")) == expected, condition


@pytest.mark.long
def test_text_that_would_lose_its_meaning_is_refused(cluster: Commands, rows: list[Row]) -> None:
    for name, texts in {
        "at_ms": ["2026-01-31T12:00:00", "2026-01-31T12:00:00.0001Z", "2016-12-31T23:59:60Z"],
        "at_ns": ["2300-01-01T00:00:00Z"],
        "local": ["2026-01-31T12:00:00+08:00"],
        "days": [["2026-02-30"], ["2026-01-31T12:00:00"]],
        "clock": ["12:00:00+01:00"],
        "price": ["12,34", "12.345", " 1"],
        "uuid_fixed": ["7"],
        "period": ["PT1194H", "PT0.0001S"],
    }.items():
        for text in texts:
            done = cluster.run("produce generated --schema generated-avsc --readable", json.dumps(rows[0] | {name: text}), 1)
            assert f"field '{name}" in done.stderr
    cluster.run("topics create no-uuids --partitions 1")
    assert "expected a UUID" in cluster.run("produce no-uuids --schema generated-avsc --readable", json.dumps(rows[0] | {"uuid": ""})).stderr


@pytest.mark.usefixtures("formats")
def test_an_any_that_does_not_fit_its_message_keeps_its_bytes(cluster: Commands) -> None:
    detail = {"typeUrl": "type.googleapis.com/Row", "value": "EgH/"}
    cluster.run("topics create unfit-any --partitions 1")
    cluster.run("produce unfit-any --schema generated-proto", json.dumps({"detail": detail}))
    assert [row["detail"] for row in values(cluster.lines("consume unfit-any --readable --field id=0"))] == [detail]


def test_defaults_and_times_beyond_the_calendar_keep_their_values(cluster: Commands) -> None:
    schema = json.loads(avro_record(price={"type": "bytes", "logicalType": "decimal", "precision": 5, "scale": 2}, at={"type": "long", "logicalType": "timestamp-millis"}))
    schema["fields"][0]["default"] = "12"
    schema["fields"].append({"name": "n", "type": ["float", "double"], "default": 0.1})
    cluster.register("defaults-value", json.dumps(schema))
    cluster.run("topics create defaults --partitions 1")
    assert "which mean 125.94" in cluster.run("produce defaults --schema defaults-value --readable", json.dumps({"at": 2**63 - 1})).stderr
    assert values(cluster.lines("consume defaults --to latest --readable")) == [{"price": 125.94, "at": 2**63 - 1, "n": {"float": 0.1}}]
    assert cluster.lines("consume defaults --field price=12") == []
    assert "check its unit" in cluster.run("produce defaults --schema defaults-value", json.dumps({"price": 1, "at": 1769860800000000})).stderr


def test_a_path_is_written_as_in_a_program(cluster: Commands) -> None:
    cluster.run("topics create paths --partitions 1")
    cluster.register("paths-avro", avro_record(user_id=["bytes", "string", "long"]))
    cluster.register("paths-proto", 'syntax = "proto3"; message Row { int64 user_id = 1; }', "proto")
    cluster.run("produce paths --schema paths-avro --readable", '{"user_id": 7}\n{"user_id": "Müller"}')
    cluster.run("produce paths --schema paths-proto", '{"user_id": 7}\n{}')
    for condition, offsets in {"user_id=7": [0, 2], "user_id!=7": [1, 3], "user_id.string=Müller": [1]}.items():
        assert selected(cluster, "paths", "field", condition) == offsets
