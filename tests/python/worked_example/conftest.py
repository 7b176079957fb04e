"""Fixtures for the worked example, which runs with two versions of kafka-python."""

import json
import os
import re
from pathlib import Path

import pytest

from harness.mariadb import MariaDb
from harness.paths import MILLRACE, PACKAGE, python_of, require
from harness.ports import free_port
from harness.process import Process, run_python
from harness.waiting import until

SCRIPTS = Path(__file__).parent / "scripts"
VERSIONS = {"kafka-python-2": "2.0.2", "kafka-python-3": "3.0.13"}


class Program(Process):
    """A program whose output is read while it runs."""

    def __init__(self, argv, directory, name, env):
        self.out = directory / f"{name}.out"
        super().__init__(argv, directory / f"{name}.err", env=env, cwd=directory, stdout=open(self.out, "wb"))

    def lines(self):
        """The complete lines so far."""
        return self.out.read_text().split("\n")[:-1]

    def entries(self):
        """The lines so far, as JSON."""
        return [json.loads(line) for line in self.lines()]

    def records(self):
        return [entry for entry in self.entries() if "number" in entry]

    def numbers(self):
        return [entry["number"] for entry in self.records()]

    def assignment(self):
        """The partitions of the latest assignment, or None."""
        assigned = [entry["assigned"] for entry in self.entries() if "assigned" in entry]
        return assigned[-1] if assigned else None

    def wait_for(self, count, deadline_s=30):
        """Waits for `count` records; returns their numbers in the order of arrival."""
        until(lambda: f"{count} records have arrived\n{self.log_tail()}", lambda: self._check() and len(self.records()) >= count, deadline_s)
        return self.numbers()

    def _check(self):
        assert self.exit_code() in (None, 0), f"exited with {self.exit_code()}:\n{self.log_tail()}"
        return True

    def finish(self):
        """Sends SIGTERM and checks the exit code."""
        code = self.terminate(30)
        assert code == 0, f"exited with {code}:\n{self.log_tail()}"


class Example:
    """A broker and a Python environment with one version of kafka-python."""

    def __init__(self, environment, broker, directory):
        self.environment = environment
        self.python = python_of(environment)
        self.broker = broker
        self.directory = directory
        self.env = {
            "KAFKA_BOOTSTRAP_SERVERS": broker.bootstrap,
            "MILLRACE_BOOTSTRAP_SERVER": broker.bootstrap,
            "PATH": f"{Path(self.python).parent}:{MILLRACE.parent}:{os.environ['PATH']}",
            "PYTHONPATH": str(PACKAGE),
            "PYTHONUNBUFFERED": "1",
        }
        self._programs = []

    def start(self, argv):
        name = f"{len(self._programs):03}-{Path(argv[0]).name}"
        program = Program(argv, self.directory, name, self.env)
        self._programs.append(program)
        return program

    def script(self, name, *arguments):
        return self.start([self.python, SCRIPTS / f"{name}.py", *arguments])

    def shell(self, command):
        """Starts a command line that can use this environment's `python` and `millrace`."""
        return self.start(["bash", "-c", f"exec {command}"])

    def read(self, topic, group):
        return self.script("read_numbers", topic, group)

    def send(self, topic, first, last):
        """Sends the numbers from `first` to `last`; returns the acknowledgements."""
        program = self.script("send_numbers", topic, first, last)
        code = program.wait(60)
        assert code == 0, f"exited with {code}: {program.lines()}\n{program.log_tail()}"
        assert not re.search("error|traceback", program.log_tail(), re.IGNORECASE), program.log_tail()
        return program.entries()

    def admin(self, action, topic, partitions):
        run_python(self.environment, SCRIPTS / "admin_topic.py", action, topic, partitions, bootstrap=self.broker.bootstrap)

    def close(self):
        """Kills all programs that are still running."""
        for program in self._programs:
            program.kill()


@pytest.fixture(scope="module", params=sorted(VERSIONS))
def example_broker(request, new_broker, broker_kind):
    """A broker with default settings and the HTTP API for each module and client version."""
    require(request.param)
    broker = new_broker(request.param)
    broker.api_port = free_port()
    if broker_kind == "millrace":
        broker.overrides["http.api.listen"] = f"127.0.0.1:{broker.api_port}"
    yield request.param, broker.start()
    broker.stop()


@pytest.fixture
def example(example_broker, tmp_path):
    environment, broker = example_broker
    example = Example(environment, broker, tmp_path)
    yield example
    example.close()


@pytest.fixture(scope="session")
def mariadb(tmp_path_factory):
    require("mariadb")
    database = MariaDb(tmp_path_factory.mktemp("mariadb"))
    try:
        yield database.start()
    finally:
        database.close()
