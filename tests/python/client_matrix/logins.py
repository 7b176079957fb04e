"""The programs that log in with each client library. tests/README.md describes their input and output."""

import json

from harness import java
from harness.credentials import run
from harness.paths import CACHE, TESTS, python_of, require


def _python(library, environment=None):
    return [environment or library], [python_of(environment or library), TESTS / "python/clients/login.py", library]


# The parts of tests/setup that a library needs, and its command.
LIBRARIES = {
    "aiokafka": _python("aiokafka"),
    "confluent-kafka": _python("confluent-kafka"),
    "java": (["kafka-libs", "java"], java.command("LoginClient", classpath=[CACHE / "java"])),
    "kafka-go": (["go"], [CACHE / "bin/matrix-go", "login", "kafka-go"]),
    "kafka-python-2": _python("kafka-python-2"),
    "kafka-python-3": _python("kafka-python-3"),
    "kafkajs": (["node", "node-client"], ["node", CACHE / "node/login.mjs"]),
    "kcat": _python("kcat", "confluent-kafka"),
    "sarama": (["go"], [CACHE / "bin/matrix-go", "login", "sarama"]),
}


def attempt_all(library, attempts):
    """Runs the attempts at once. Returns the errors by name; the other attempts have consumed their own record."""
    needs, command = LIBRARIES[library]
    require(*needs)
    outcomes = [json.loads(line) for line in run(*command, input=json.dumps(attempts, default=str)).splitlines()]
    assert sorted(outcome["name"] for outcome in outcomes) == sorted(attempt["name"] for attempt in attempts)
    assert all(outcome["consumed"] == outcome["name"] for outcome in outcomes if "error" not in outcome), outcomes
    return {outcome["name"]: outcome["error"] for outcome in outcomes if "error" in outcome}
