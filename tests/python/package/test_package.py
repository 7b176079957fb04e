"""The Python package in broker/python, with the binary under test. `tests/bin/installation wheel` tests the wheel."""

import os
import re
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from harness.paths import CACHE, MILLRACE, PACKAGE, REPOSITORY, require


@pytest.fixture
def millrace(monkeypatch):
    monkeypatch.syspath_prepend(PACKAGE)
    monkeypatch.setenv("PATH", f"{MILLRACE.parent}:{os.environ['PATH']}")
    # An application's variables, of which the second would prevent the start of a broker.
    monkeypatch.setenv("KAFKA_BOOTSTRAP_SERVERS", "kafka:9092")
    monkeypatch.setenv("KAFKA_NUM_PARTITIONS", "many")
    return __import__("millrace")


def command(broker, *arguments, stdin=""):
    argv = [MILLRACE, *arguments, "--bootstrap-server", broker.bootstrap_servers]
    return subprocess.run(argv, input=stdin, capture_output=True, text=True, check=True, timeout=60).stdout


@pytest.mark.ci
def test_the_tests_of_the_manual_pass(millrace, tmp_path):
    require("kafka-python-3")
    page = (REPOSITORY / "broker" / "docs" / "testing.md").read_text()
    for text, name in re.findall(r"^```python\n(# (\S+)\n.*?)^```", page, re.MULTILINE | re.DOTALL):
        (tmp_path / name).write_text(text)
    [client] = (CACHE / "venvs" / "kafka-python-3").glob("lib/*/site-packages")
    done = subprocess.run(
        [sys.executable, "-m", "pytest", "-p", "millrace.fixtures"],
        cwd=tmp_path,
        env={**os.environ, "PYTHONPATH": f"{PACKAGE}:{client}"},
        capture_output=True,
        text=True,
        check=False,
        timeout=300,
    )
    assert done.returncode == 0 and "3 passed" in done.stdout, done.stdout + done.stderr


def test_a_broker_keeps_its_records_until_it_is_closed(millrace):
    with millrace.Broker({"auto.create.topics.enable": True}) as broker, millrace.Broker() as other:
        for end in [broker.kill, broker.stop]:
            command(broker, "produce", "t", stdin=end.__name__)
            end()
            broker.start()
        assert command(broker, "consume", "t", "--from-beginning", "--until-end").split() == ["kill", "stop"]
        assert command(other, "kafka-topics", "--list").strip() == ""
        data = Path(broker.settings["log.dirs"])
        assert data.exists()
    assert not data.exists()
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection(broker.bootstrap_servers.split(":"))


def test_a_paused_broker_responds_when_it_is_resumed(millrace):
    with millrace.Broker() as broker:
        broker.pause()
        broker.pause()
        with pytest.raises(millrace.BrokerError, match="is not ready"):
            broker.wait_until_ready(timeout=0.1)
        broker.resume()
        broker.wait_until_ready()


@pytest.mark.parametrize("kind", ["Broker", "Cluster"])
def test_a_wrong_setting_raises_the_error_of_the_broker(millrace, kind):
    with pytest.raises(millrace.BrokerError, match=r"num\.partitions"), getattr(millrace, kind)({"num.partition": 2}):
        pass
