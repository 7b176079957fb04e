"""Files of records that other tools or people have written."""

import json
import subprocess

import pytest

from harness.paths import require

from .support import START_MS, Commands

pytestmark = pytest.mark.xdist_group("records")


def test_the_json_of_kcat_is_loaded(cluster: Commands) -> None:
    require("kcat")
    headers = [{"key": "h", "value": "v"}, {"key": "h", "value": None}]
    cluster.run("topics create for-kcat --partitions 1")
    cluster.run("produce for-kcat --format json", json.dumps({"value": "支付\n", "headers": headers}) + '\n{"key": "gone"}')
    printed = subprocess.check_output(["kcat", "-b", cluster.broker.bootstrap, "-C", "-t", "for-kcat", "-J", "-c", "2"], timeout=60)
    (cluster.directory / "kcat.jsonl").write_bytes(printed + b"\n")
    assert cluster.out("topics load from-kcat kcat.jsonl") == "loaded 2 records to from-kcat\n"
    assert cluster.records("from-kcat") == cluster.records("for-kcat")


def test_the_json_of_rpk_is_loaded_unless_it_has_lost_data(cluster: Commands) -> None:
    content = {"key": "k", "value": r"\ufffd", "headers": [{"key": "h", "value": "v"}]}
    record = {"topic": "a", **content, "timestamp": START_MS, "partition": 0, "offset": 3}
    file = cluster.directory / "rpk.json"
    file.write_text(f"{json.dumps(record, indent=2)}\n{json.dumps(record)}\n")
    cluster.run("topics load from-rpk rpk.json")
    expected = content | {"timestamp_ms": START_MS}
    assert [{name: line[name] for name in expected} for line in cluster.lines("consume from-rpk --to latest")] == [expected] * 2
    for text, message in [
        (json.dumps(record, indent=2)[:-1], "rpk.json:1: invalid JSON object"),
        (json.dumps(record | {"value": "\ufffd"}), "has replaced binary data"),
        (json.dumps(record | {"payload": "other"}), "not both"),
        (json.dumps(record | {"headers": ["h"]}), "a name and a value"),
    ]:
        file.write_text(text)
        assert message in cluster.error("topics load from-rpk rpk.json --append")


def test_a_blank_line_is_skipped_and_seconds_are_named(cluster: Commands) -> None:
    cluster.run("topics create typed --partitions 1 --config retention.ms=-1")
    assert cluster.run("produce typed -K :", "a:one\nb:two\n\n").stderr.startswith("2 records written")
    (cluster.directory / "seconds.jsonl").write_text('{"partition": 0, "timestamp_ms": 1798480950}\n' * 2)
    for command in ["produce typed --format json --file", "topics load typed --append"]:
        assert cluster.run(f"{command} seconds.jsonl").stderr.count("timestamp_ms 1798480950 looks like seconds") == 1
