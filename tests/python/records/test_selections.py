"""The commands and the status page select the same records."""

import json
import shlex
from urllib.parse import urlencode
from urllib.request import urlopen

import pytest

from .support import Commands

pytestmark = pytest.mark.xdist_group("records")


def selected(cluster: Commands, topic: str, option: str, text: str) -> list[int]:
    """The offsets that a search, a saved file and the page agree on."""
    condition = f"--{option} {shlex.quote(text)}"
    found = [record["offset"] for record in cluster.lines(f"consume {topic} {condition}")]
    cluster.run(f"topics save {topic} selected.jsonl --force {condition}")
    saved = map(json.loads, (cluster.directory / "selected.jsonl").read_bytes().splitlines())
    assert [line["offset"] for line in saved if "offset" in line] == found, condition
    query = urlencode({"topics": topic, option: text})
    with urlopen(f"http://localhost:{cluster.broker.http_port}/api/search?{query}", timeout=90) as response:
        assert [record["offset"] for record in json.load(response)["records"]] == found, condition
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
    for text in ["id<>5", "id!==5", "id >= 5", ">5"]:
        assert "invalid value" in cluster.error(f"consume compared --field '{text}'", 2)
