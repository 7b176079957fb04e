"""The commands and the status page select the same records."""

import json
import shlex
from typing import Any
from urllib.parse import urlencode
from urllib.request import urlopen

import pytest

from harness.waiting import until

from .support import Commands, avro_record

pytestmark = pytest.mark.xdist_group("records")


def page_search(cluster: Commands, query: dict[str, str]) -> list[dict[str, Any]]:
    with urlopen(f"http://localhost:{cluster.broker.http_port}/api/search?{urlencode(query)}", timeout=90) as response:
        step = json.load(response)
    return [*step["records"], *(page_search(cluster, query | {"next": step["next"]}) if step["next"] else [])]


def selected(cluster: Commands, topic: str, option: str, text: str) -> list[int]:
    """The offsets that a search, a saved file and the page agree on."""
    condition = f"--{option} {shlex.quote(text)}"
    found = [record["offset"] for record in cluster.lines(f"consume {topic} {condition}")]
    cluster.run(f"topics save {topic} selected.jsonl --force {condition}")
    saved = map(json.loads, (cluster.directory / "selected.jsonl").read_bytes().splitlines())
    assert [line["offset"] for line in saved if "offset" in line] == found, condition
    # The page may read a follower, which learns of the last records later.
    until(f"the page finds {found} for {condition}", lambda: [record["offset"] for record in page_search(cluster, {"topics": topic, option: text})] == found)
    return found


def test_text_is_found_in_what_json_dumps_wrote(cluster: Commands) -> None:
    texts = ["\ud83d支付失败", "Herr Müller", 'say "hi" 😀', r"M\u00fcller"]
    cluster.run("topics create escaped --partitions 1")
    cluster.run("produce escaped", "".join(json.dumps({"text": text}) + "\n" for text in texts) + "Müller \\u12\\\n")
    for text, offsets in {"支付": [0], "MÜLLER": [1, 4], '"hi" 😀': [2], r"\u652f": [0]}.items():
        assert selected(cluster, "escaped", "contains", text) == offsets, text


def test_fields_are_compared(cluster: Commands) -> None:
    values = [
        {"id": 5, "name": "x", "tags": ["a", "b"], "at": "2026-01-31T12:00:00.250Z"},
        {"id": "10", "name": "Jö", "tags": ["b"], "at": "2026-01-31T12:00:00.000Z"},
        {"id": 2**53 + 1, "name": None},
        {"id": -1e-05},
        {"id": None},
    ]
    cluster.run("topics create compared --partitions 1")
    cluster.run("produce compared", "\n".join(map(json.dumps, values)))
    for text, offsets in {
        "name!=x": [1, 2],
        'name="Jö"': [1],
        "tags!=a": [1],
        "id>=5": [0, 1, 2],
        f"id>{2**53}": [2],
        "id<=5.0": [0, 3],
        "id<-0.000009": [3],
        "at>2026-01-31T12:00:00Z": [0],
    }.items():
        assert selected(cluster, "compared", "field", text) == offsets, text
    for text in ["id><5", "id => 5", ">5"]:
        assert "invalid value" in cluster.error(f"consume compared --field '{text}'", 2)


def test_records_of_every_format_are_selected_by_their_json(cluster: Commands) -> None:
    cluster.run("topics create formats --partitions 1")
    schemas = {"avsc": avro_record(id="long"), "proto": 'syntax = "proto3"; message Row { int64 id = 1; }', "json": '{"type": "object"}'}
    for extension, schema in schemas.items():
        cluster.register(f"formats-{extension}", schema, extension)
        cluster.run(f"produce formats --schema formats-{extension}", '{"id": 9}\n{"id": 10}\n')
    assert selected(cluster, "formats", "field", "id=9") == [0, 2, 4]
    assert selected(cluster, "formats", "field", "id>9") == [1, 3, 5]
    assert cluster.out("topics copy formats formats-copy --field id!=9") == "copied 3 records to formats-copy\n"


@pytest.mark.long
def test_a_selection_that_is_probably_not_meant_gives_a_warning(cluster: Commands) -> None:
    cluster.run("topics create doubtful --partitions 1 --config cleanup.policy=compact")
    cluster.run("produce doubtful -K = --tombstones", 'a={"id": 5}\na=\nb={"id": 6, "v": NaN}\nc=\0\0\0\0\1x\n')
    for line, warning in {
        "consume doubtful --field id==5": "did you mean id=5?",
        "consume doubtful --field id=6": "leaves out doubtful-0@2",
        "consume doubtful --to 1769860800": "end before the offset 1769860800",
        "topics copy doubtful doubtful-late --from 99": "end before the offset 99",
        "topics copy doubtful doubtful-none --field id=99": "no record in the range matches",
        "topics save doubtful doubtful.jsonl --field id=5": "left out tombstones",
    }.items():
        assert warning in cluster.run(line).stderr, line
    assert "lacks delete" in cluster.error("topics trim doubtful --before 2 --dry-run")
    assert "begin with a schema id" in cluster.run("produce doubtful --format json", cluster.out("consume doubtful --to latest -o json")).stderr
