"""Runs the examples of the HTTP API's reference."""

import json
import re
import shlex
from collections.abc import Callable

from harness.broker import Broker
from harness.credentials import run
from harness.paths import REPOSITORY
from harness.ports import free_port


def comparable(response: str) -> object:
    return json.loads(re.sub(r'"timestamp": ?\d{13}', '"timestamp": 0', response))


def test_the_examples_get_the_responses_that_follow_them(new_broker: Callable[..., Broker]) -> None:
    address = f"127.0.0.1:{free_port()}"
    new_broker("http-reference", **{"http.api.listen": address}).start()
    page = (REPOSITORY / "broker/docs/reference/http.md").read_text().replace("localhost:8081", address)
    examples = re.findall(r"```sh\n([^`]*)```\n```json\n([^`]*)```", page)
    assert len(examples) == page.count("\ncurl ") > 0

    receipt = ""
    for command, expected in examples:
        response = run(*shlex.split(command.replace("\\\n", "").replace("RECEIPT", receipt)), "--silent")
        if "/receive" in command:
            receipt = json.loads(response)["records"][0]["receipt"]
        assert comparable(response) == comparable(expected.replace("RECEIPT", receipt)), command
