"""Runs the same scenarios with every client. Each client has its own program and its own broker (see tests/README.md
for the protocol). This module starts both and checks the results."""

import json
import queue
import subprocess
import threading
import time

import pytest

from harness import segments
from harness.paths import require
from harness.process import Process

from .clients import CLIENTS, CODECS

DEADLINE_S = 400


class Run:
    """Runs one client's program and collects its reports."""

    def __init__(self, client, broker, log):
        self.reports = {}
        self.restarts = 0
        self._broker = broker
        # Kafka closes connections on shutdown, and clients react differently.
        self._process = Process(
            client.argv(),
            log,
            env={"MATRIX_BOOTSTRAP": broker.bootstrap, **client.env},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        )
        self._lines = queue.Queue()
        threading.Thread(target=self._pump, daemon=True).start()

    def _pump(self):
        for line in self._process.stdout:
            self._lines.put(line)
        self._lines.put(None)

    def to_the_end(self):
        """Handles the program's requests until it closes its output; returns its exit code."""
        end = time.monotonic() + DEADLINE_S
        try:
            while True:
                line = self._lines.get(timeout=max(0.0, end - time.monotonic()))
                if line is None:
                    return self._process.wait(20)
                self._take(json.loads(line))
        except queue.Empty:
            raise AssertionError(f"not done after {DEADLINE_S} s; {self.failures()}\n{self._process.log_tail()}") from None
        finally:
            self._process.kill()

    def _take(self, line):
        if "request" in line:
            assert line["request"] == "restart-broker", line
            self._broker.restart()
            self.restarts += 1
            self._process.stdin.write(b"done\n")
            self._process.stdin.flush()
        else:
            self.reports[line["capability"]] = line

    def failures(self):
        failed = [f"{name}: {line['detail']}" for name, line in self.reports.items() if line["ok"] is False]
        return f"{len(self.reports)} reports, failed:\n" + "\n".join(failed)


def codecs_on_disk(broker, topic):
    return {codec for _, codec, _, _ in segments.batches(broker.data, topic)}


def check_files(broker, reports):
    for codec in CODECS:
        if reports[f"produce:{codec}"]["ok"]:
            assert codecs_on_disk(broker, f"codec-{codec}") == {codec}, f"what was sent as {codec}"
    if reports["idempotent"]["ok"]:
        producers = {producer for _, _, producer, _ in segments.batches(broker.data, "idempotent")}
        assert producers and min(producers) >= 0, f"producer ids of the idempotent producer: {producers}"


@pytest.mark.parametrize("client", CLIENTS, ids=[client.name for client in CLIENTS])
@pytest.mark.ci
def test_client(client, new_broker, output):
    require(*client.needs)
    broker = new_broker(client.name, **client.overrides).start()
    started = time.monotonic()
    run = Run(client, broker, output / f"{client.name}.log")
    try:
        code = run.to_the_end()
    finally:
        reports = {name: {**line, "client": client.title} for name, line in run.reports.items()}
        results = output / "matrix"
        results.mkdir(exist_ok=True)
        (results / f"{client.name}.json").write_text(json.dumps(list(reports.values()), indent=1) + "\n")
    broker.stop()

    assert code == 0, run.failures()
    failed = [name for name, line in reports.items() if line["ok"] is False]
    assert not failed, run.failures()
    # The expected gaps are listed here, so that a client's script cannot skip a capability unnoticed.
    cannot = {name for name, line in reports.items() if line["ok"] is None}
    assert cannot == client.cannot, f"has no call for {cannot}, known: {client.cannot}"
    assert client.runs <= set(reports), f"not reported: {client.runs - set(reports)}"
    admin = [name for name in reports if name.startswith("admin:")]
    assert len(admin) == client.admin_calls, f"{len(admin)} admin calls, known: {client.admin_calls}"
    if "broker-restart" in client.runs:
        assert run.restarts == 1, "expected one broker restart"
        check_files(broker, reports)
    print(f"{client.title}: {len(reports)} capabilities in {time.monotonic() - started:.0f} s")
