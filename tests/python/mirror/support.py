"""Compares the two sides of a mirror."""

import json
import shlex
import subprocess
from collections.abc import Callable
from typing import Any

from harness.process import Process
from harness.waiting import until
from records.support import Commands

StartMirror = Callable[[Commands, Commands, str], Process]


def source_options(source: Commands) -> str:
    return shlex.join(f"--source-{word[2:]}" if word.startswith("--") else word for word in source.options)


def attempt(side: Commands, line: str, timeout_s: float = 150) -> subprocess.CompletedProcess[str]:
    """Runs a command that may fail."""
    return subprocess.run(side.argv(line), input="", capture_output=True, text=True, timeout=timeout_s, env=side.environment, check=False)


def offsets(side: Commands, topic: str, time: str = "latest") -> list[int]:
    """The high watermark of each partition, or with `earliest` its start. A missing topic has none."""
    return [int(line.rpartition(":")[2]) for line in attempt(side, f"kafka-get-offsets --topic {topic} --time {time}").stdout.splitlines() if line.startswith(f"{topic}:")]


def read(side: Commands, topic: str) -> list[list[list[object]]]:
    """The committed records of each partition according to librdkafka: offset, timestamp, key, hash of the value, and headers."""
    return json.loads(side.client("read", topic))


def wait_for_copy(source: Commands, target: Commands, topic: str, mirror: Process, deadline_s: float = 30) -> None:
    """Waits until the target has reached the present end of the source."""
    ends = until(f"the source has {topic}", lambda: offsets(source, topic))

    def is_copied() -> bool:
        assert mirror.exit_code() is None, mirror.log_tail()
        copied = offsets(target, topic)
        return len(copied) == len(ends) and all(ours >= theirs for ours, theirs in zip(copied, ends, strict=True))

    until(lambda: f"{topic} ends at {ends}, not {offsets(target, topic)}\n{mirror.log_tail()}", is_copied, deadline_s, 0.2)


def status(target: Commands, topic: str) -> dict[str, Any]:
    done = attempt(target, f"mirror status {topic} -o json")
    assert done.returncode in (0, 3), done.stderr
    (found,) = json.loads(done.stdout)
    return found


def delete_records(side: Commands, topic: str, *starts: int) -> None:
    partitions = [{"topic": topic, "partition": partition, "offset": start} for partition, start in enumerate(starts)]
    (side.directory / "starts.json").write_text(json.dumps({"version": 1, "partitions": partitions}))
    side.run("kafka-delete-records --offset-json-file starts.json")
    assert offsets(side, topic, "earliest") == list(starts)
