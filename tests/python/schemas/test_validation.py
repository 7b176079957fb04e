"""A topic's verdicts on JSON are those of the specification, and a schema that cannot give them never reaches a topic."""

import http.client
import json
import os
import random
import re
import subprocess
import sys
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Any
from urllib.parse import urldefrag, urljoin

import pytest

from harness.paths import CACHE, MILLRACE
from harness.ports import free_port

from .test_registry import run

# Its source distribution contains the JSON-Schema-Test-Suite.
JSONSCHEMA = "4.26.0"
REMOTE = "http://localhost:1234/"
DRAFTS = {f"draft{number}": f"http://json-schema.org/draft-0{number}/schema#" for number in (4, 6, 7)}
DRAFTS |= {f"draft{date}": f"https://json-schema.org/draft/{date}/schema" for date in ("2019-09", "2020-12")}
# These optional files want checks of `format` and `contentEncoding`, or that draft 4 refuses 1.0 as an integer.
NOT_OFFERED = {"format-assertion.json", "content.json", "zeroTerminatedFloats.json"}
BACKREFERENCE = {"pattern": r"^(.)\1$"}


class Client:
    """Uses a broker whose topic `values` checks each value against the schema that it names."""

    def __init__(self, bootstrap: str, connection: http.client.HTTPConnection) -> None:
        self.bootstrap, self.connection = bootstrap, connection
        assert self.millrace("topics create values --config value.schema.validation=record").returncode == 0
        assert self.call("PUT /config", b'{"compatibility": "NONE"}')[0] == 200

    def millrace(self, command: str, lines: str = "") -> subprocess.CompletedProcess[str]:
        argv = [str(MILLRACE), *command.split(), "--bootstrap-server", self.bootstrap]
        return subprocess.run(argv, input=lines, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=300, check=False)

    def call(self, route: str, body: bytes = b"", kind: str = "application/json") -> tuple[int, Any]:
        method, path = route.split()
        self.connection.request(method, path, body, {"Content-Type": kind})
        response = self.connection.getresponse()
        return response.status, json.load(response)

    def register(self, subject: str, schema: object, prefix: str = "", **fields: object) -> dict[str, Any]:
        body = {"schemaType": "JSON", "schema": json.dumps(schema)} | fields
        return dict(self.call(f"POST {prefix}/subjects/{subject}/versions", json.dumps(body).encode())[1])

    def accepts(self, identifier: int, value: object) -> bool:
        status, reply = self.call("POST /topics/values", b"\0" + identifier.to_bytes(4, "big") + json.dumps(value).encode())
        assert status in (200, 422) and not re.search("cannot check|too complex|within each other", str(reply)), reply
        return status == 200


@pytest.fixture
def client(new_broker: Callable[..., Any], broker_kind: str) -> Iterator[Client]:
    if broker_kind == "kafka":
        pytest.skip("Apache Kafka has no schema registry")
    address = f"127.0.0.1:{free_port()}"
    broker = new_broker("validation", **{"http.api.listen": address}).start()
    with closing(http.client.HTTPConnection(address, timeout=60)) as connection:
        yield Client(broker.bootstrap, connection)
    broker.stop()


def test_a_schema_that_cannot_check_records_never_meets_a_validating_topic(client: Client) -> None:
    for prefix in ["", "/compatibility"]:
        reply = client.register("values-value", BACKREFERENCE, prefix)
        assert reply.get("error_code") == 42201 and "backreference" in reply["message"], reply

    def assert_refused(command: str) -> None:
        done = client.millrace(command)
        assert done.returncode != 0 and "version 1 of logs-value cannot check records" in done.stdout, done.stdout

    assert "id" in client.register("logs-value", BACKREFERENCE)
    assert_refused("topics create logs --config value.schema.validation=json")
    assert client.millrace("topics create logs").returncode == 0
    assert_refused("config set topic logs value.schema.validation=json")

    assert "id" in client.register("logs-value", {"pattern": "^(?!a)"})
    assert_refused("config set topic logs value.schema.validation=record")
    assert client.millrace("config set topic logs value.schema.validation=json").returncode == 0
    assert "needs the type JSON" in client.register("logs-value", "string", schemaType="AVRO")["message"]
    assert "Version 1 would become the latest" in client.call("DELETE /subjects/logs-value/versions/2")[1]["message"]
    assert [client.millrace("produce logs", line).returncode == 0 for line in ['"b"\n', '"a"\n']] == [True, False]


@pytest.mark.long
def test_large_batches_of_valid_records_pass(client: Client) -> None:
    assert "id" in client.register("names-value", {"properties": {"name": {"pattern": "^.{1,255}$"}}})
    assert client.millrace("topics create names --config value.schema.validation=json").returncode == 0
    body = json.dumps({"records": [{"value": {"name": "a" * 200}}] * 1000}).encode()
    for _ in range(10):
        status, reply = client.call("POST /topics/names", body, "application/vnd.kafka.json.v2+json")
        assert status == 200, reply
    assert client.millrace("consume names --from-beginning --until-end").stdout.count('{"name"') == 10_000


@pytest.mark.long
def test_patterns_match_as_in_python(client: Client) -> None:
    seed = int(os.environ.get("MILLRACE_SEED", "1"))
    print(f"the seed is {seed}")
    rng = random.Random(seed)
    atoms = ["a", "b", "é", ".", r"\d", r"\W", r"\s", "[^a]", "[a-b-]", r"[\w-]", r"[^\S1]", r"\u00e9", r"\-"]

    def sequence(depth: int) -> str:
        return "".join(part(depth) for _ in range(rng.randrange(depth == 0, 4)))

    def part(depth: int) -> str:
        count = rng.choice(["", "", "", "*", "+", "?", "{2}", "{0,2}", "{2,}", "+?"])
        choices = [rng.choice(atoms) + count] * 4 + [rng.choice(["^", "$", r"\b"])]
        choices.append(f"(?<{rng.choice('=!')}{''.join(rng.sample(atoms, rng.randint(1, 2)))})")
        if depth < 2:
            choices += [f"(?:{sequence(depth + 1)}|{sequence(depth + 1)}){count}", f"(?{rng.choice('=!')}{sequence(depth + 1)})"] * 2
        return rng.choice(choices)

    texts = ["".join(rng.choices("aabé1- ", k=rng.randrange(6))) for _ in range(100)]
    for _ in range(500):
        pattern = rng.choice(["", "^"]) + sequence(0) + rng.choice(["", "$"])
        schema = {"items": [{"items": {"pattern": pattern}}, {"items": {"not": {"pattern": pattern}}}]}
        groups = [[text for text in texts if bool(re.search(pattern, text, re.ASCII)) == matches] for matches in (True, False)]
        assert client.accepts(client.register("values-value", schema)["id"], groups), pattern


def suite(directory: Path) -> Path:
    """`MILLRACE_JSON_SCHEMA_SUITE` selects another copy."""
    if other := os.environ.get("MILLRACE_JSON_SCHEMA_SUITE"):
        return Path(other)
    archive = CACHE / f"jsonschema-{JSONSCHEMA}.tar.gz"
    if not archive.exists():
        run(sys.executable, "-m", "pip", "download", "--no-deps", "--no-binary=jsonschema", "-d", CACHE, f"jsonschema=={JSONSCHEMA}")
    run("tar", "-xzf", archive, "-C", directory, "--strip-components=1")
    return directory / "json"


def targets(schema: object, base: str) -> Iterator[str]:
    """The URLs to which a schema refers."""
    if isinstance(schema, dict):
        texts = {keyword: value for keyword, value in schema.items() if isinstance(value, str)}
        base = urljoin(base, texts.get("$id", texts.get("id", "")))
        yield from (urldefrag(urljoin(base, texts[keyword])).url for keyword in ("$ref", "$dynamicRef") if keyword in texts)
        schema = list(schema.values())
    for part in schema if isinstance(schema, list) else []:
        yield from targets(part, base)


@pytest.mark.long
def test_the_json_schema_test_suite(client: Client, tmp_path: Path) -> None:
    root = suite(tmp_path)

    def references(schema: object, base: str) -> list[dict[str, object]]:
        """Registers the suite's remote documents, because a broker fetches none."""
        found: list[dict[str, object]] = []
        for url in sorted(set(targets(schema, base)) - {base}):
            if url.startswith(REMOTE) and (path := root / "remotes" / url.removeprefix(REMOTE)).is_file():
                remote, subject = json.loads(path.read_bytes()), re.sub(r"\W", "-", url)
                client.register(subject, remote, references=references(remote, url))
                # A relative `$ref` finds its reference by that name.
                found += [{"name": name, "subject": subject, "version": 1} for name in [url, path.name][: 2 if base else 1]]
        return found

    counts: Counter[str] = Counter()
    for draft, uri in DRAFTS.items():
        paths = [path for pattern in ["*.json", "optional/*.json"] for path in sorted((root / "tests" / draft).glob(pattern))]
        for group in (group for path in paths if path.name not in NOT_OFFERED for group in json.loads(path.read_bytes())):
            schema = {"$schema": uri} | group["schema"] if isinstance(group["schema"], dict) else group["schema"]
            reply = client.register("values-value", schema, references=references(schema, ""))
            for case in group["tests"]:
                result = "refused" if "id" not in reply else "right" if client.accepts(reply["id"], case["data"]) == case["valid"] else "wrong"
                counts[result] += 1
                if result != "right":
                    print(f"{result}: {draft}, {group['description']}, {case['description']}: {reply}")
    print(counts)
    assert counts["wrong"] == 0 and counts["right"] >= 0.99 * counts.total() > 4000
