"""Three brokers stay steady and lose nothing under all kinds of clients, while two of them are killed in turn. Broker 0 is never
killed, because a restart would hide a leak. Only `make soak-hour` and `make soak` run this."""

import contextlib
import itertools
import json
import os
import shutil
import subprocess
import time
from functools import partial

import pytest

from harness.broker import MillraceBroker
from harness.credentials import run
from harness.paths import MILLRACE, OUTPUT, TESTS, python_of, require
from harness.process import Process
from harness.waiting import until

from .ledger import PARTITIONS, parse
from .measurements import LOAD, Measurements, resources
from .nodes import INTERNAL_TOPICS, Nodes

SECONDS = int(os.environ.get("MILLRACE_SOAK_SECONDS") or 3600)
# Below 300, no coordinator leads for the minute after which it prunes __share_group_state, so open files grow and the test fails.
KILL_INTERVAL_S = min(60, SECONDS / 8)
DOWNTIME_S = KILL_INTERVAL_S / 6
# A job whose response is lost returns after 30 seconds, and must still exist then.
RETENTION_S = max(60, SECONDS // 12)
# The number of segments grows until the first one expires. If that takes longer than the first quarter, the run starts earlier.
LEAD_IN_S = max(0, RETENTION_S * 1.25 - SECONDS / 4)
DEADLINE_S = 180
WORKLOADS = ["stream", "transactions", "queue", "http"]
QUEUES = ["queue", "http"]
# The topic `transactions` keeps all records in one segment, so that the restore covers the whole run.
EXPIRING = ["stream", *QUEUES]
RESULTS = OUTPUT / "soak"


class Workload:
    """A process of workloads.py, and its latest report."""

    def __init__(self, name, nodes, stack):
        self.name, self.latest, self._unread = name, {}, ""
        self._progress_at = time.monotonic()
        argv = [python_of("confluent-kafka"), "-m", "soak.workloads", name, nodes.bootstrap, nodes.ca, *nodes.api_ports]
        reports = RESULTS / f"{name}.jsonl"
        with reports.open("w") as sink:
            self.process = Process(argv, RESULTS / f"{name}.log", cwd=TESTS / "python", stdin=subprocess.PIPE, stdout=sink)
        stack.callback(self.process.kill)
        self._reports = stack.enter_context(reports.open())

    def new_reports(self):
        *lines, self._unread = (self._unread + self._reports.read()).split("\n")
        reports = list(map(json.loads, lines))
        for report in reports:
            if report["delivered_below"] > self.latest.get("delivered_below", 0) or self.is_complete():
                self._progress_at = report["time"]
            self.latest = report
        assert time.monotonic() - self._progress_at < DEADLINE_S, f"no progress for {DEADLINE_S} s: {self}\n{self.process.log_tail()}"
        return reports

    def is_complete(self):
        return self.latest.get("has_finished") and self.latest["sent"] == self.latest["acknowledged"] == self.latest["delivered"]

    def __str__(self):
        totals = ", ".join(f"{self.latest.get(key, 0):,} {key}" for key in ["sent", "acknowledged", "delivered", "repeated", "aborted"])
        missing = self.latest.get("delivered_below")
        return f"{self.name}: {totals}" + ("" if missing == self.latest.get("sent") else f"; record {missing} has not arrived")


class Soak:
    """Watches the processes and takes samples whenever the test waits."""

    def __init__(self, nodes, samples):
        self.nodes, self.workloads, self.kills = nodes, [], 0
        self.measurements = Measurements(SECONDS)
        self._samples, self._started, self._minutes = samples, None, 0

    def start_clock(self):
        self._started = time.monotonic() + LEAD_IN_S

    def elapsed_s(self, now=None):
        return -1 if self._started is None else (now or time.monotonic()) - self._started

    def wait(self, what, condition):
        until(what, lambda: self._observe() or condition(), DEADLINE_S, 0.5)

    def run_until(self, elapsed_s):
        self.wait(f"second {elapsed_s:.0f} of the run", lambda: self.elapsed_s() >= elapsed_s)

    def _observe(self):
        running = {f"broker {node}": broker.process for node, broker in enumerate(self.nodes.brokers) if broker.process}
        for process in [*running.values(), *(workload.process for workload in self.workloads)]:
            assert process.exit_code() is None, f"exit code {process.exit_code()}; {process.log} ends with:\n{process.log_tail()}"
        sample = {name: resources(process.pid) for name, process in running.items()}
        print(json.dumps({"elapsed_s": round(self.elapsed_s(), 1), **sample}), file=self._samples, flush=True)
        for name, values in sample.items():
            for measure, value in values.items():
                self.measurements.add(self.elapsed_s(), name, measure, value)
        self.measurements.add(self.elapsed_s(), "machine", LOAD, os.getloadavg()[0])
        for workload in self.workloads:
            for report, kind in itertools.product(workload.new_reports(), ["acknowledgement", "delivery"]):
                self.measurements.add_latencies(self.elapsed_s(report["time"]), f"{workload.name}, send to {kind}", report[kind])
        if self.elapsed_s() // 60 > self._minutes:
            self._minutes += 1
            delivered = ", ".join(f"{workload.name} {workload.latest['delivered']:,}" for workload in self.workloads)
            memory, files, threads = sample["broker 0"].values()
            survivor = f"{memory:.1f} MiB, {files} open files, {threads} threads"
            print(f"minute {self._minutes}: {self.kills} kills; broker 0: {survivor}; delivered: {delivered}", flush=True)

    def summary(self):
        verdicts = [f"- {'ok' if is_flat else 'NOT OK'}: {text}" for text, is_flat in self.measurements.verdicts().items()]
        totals = [f"- {self.kills} kills", *(f"- {workload}" for workload in self.workloads)]
        return "\n\n".join([self.measurements.table(), "\n".join(totals), "\n".join(verdicts)]) + "\n"


def start(soak, stack):
    nodes = soak.nodes
    for broker in nodes.brokers:
        broker.launch()
    soak.wait("the cluster is healthy", lambda: nodes.is_healthy() and len(nodes.broker_ids()) == 3)
    # One partition for each order of the brokers.
    replicas = "/".join(",".join(order) for order in itertools.permutations("012"))
    nodes.command("topics", "create", "transactions", "--assign", replicas, "--config", "segment.ms=7d")
    nodes.command("topics", "create", *EXPIRING, "--assign", replicas, "--config", f"retention.ms={RETENTION_S * 1000}")
    for queue in QUEUES:
        nodes.command("config", "set", "group", queue, "share.auto.offset.reset=earliest")
    soak.workloads = [Workload(name, nodes, stack) for name in WORKLOADS]
    soak.wait("each workload has a delivery", lambda: all(workload.latest.get("delivered") for workload in soak.workloads))
    nodes.prefer_other_coordinators()
    soak.wait("broker 0 has handed over its coordinators", lambda: not nodes.survivor_coordinates())


def kill_in_turn(soak):
    nodes, due_s = soak.nodes, KILL_INTERVAL_S / 4
    for victim in itertools.cycle(nodes.brokers[1:]):
        soak.run_until(min(due_s, SECONDS))
        if soak.elapsed_s() >= SECONDS:
            return
        victim.kill()
        soak.kills += 1
        restart_s, due_s = soak.elapsed_s() + DOWNTIME_S, due_s + KILL_INTERVAL_S
        soak.run_until(restart_s)
        soak.wait("broker 0 has taken over coordinators of each kind", lambda: nodes.survivor_coordinates() == set(INTERNAL_TOPICS))
        victim.launch()
        soak.wait("the cluster is healthy again", nodes.is_healthy)
        soak.wait("broker 0 has handed the coordinators back", lambda: not nodes.survivor_coordinates())


def finish_workloads(soak):
    nodes = soak.nodes
    for topic in EXPIRING:
        # The comparison with the restored node needs records that stay.
        nodes.command("config", "set", "topic", topic, "retention.ms=-1")
    for workload in soak.workloads:
        workload.process.stdin.close()
    soak.wait("each record is acknowledged and delivered", lambda: all(workload.is_complete() for workload in soak.workloads))
    for queue in QUEUES:
        soak.wait(f"the group {queue} has no unfinished job", lambda queue=queue: nodes.lag(queue) == 0)


def stored(command, topic):
    """The number and time of each committed record, by partition and offset."""
    options = ["--from-beginning", "--until-end", "--isolation", "read-committed", "--format", r"%p %o %v\n"]
    lines = (line.split(" ", 2) for line in command("consume", topic, *options).splitlines())
    return {(int(partition), int(offset)): parse(value) for partition, offset, value in lines}


def check_backup(soak, spare):
    nodes, finished = soak.nodes, time.monotonic()
    soak.wait("a complete restore point has the last record", lambda: time.monotonic() - finished > nodes.backup_age_s() > 0)
    print(nodes.command("backup", "verify"), end="")
    originals = {topic: stored(nodes.command, topic) for topic in WORKLOADS}
    for workload in soak.workloads:
        workload.process.kill()
    nodes.close()
    spare.overrides = {"object.storage.url": nodes.backup_url, "object.storage.restore.from": "latest", "object.storage.backup.enable": "false"}
    spare.start()
    command = partial(run, MILLRACE, env={"MILLRACE_BOOTSTRAP_SERVER": spare.bootstrap})
    command("cluster", "health", "--wait", "2m")
    for workload in soak.workloads:
        topic, sent = workload.name, workload.latest["sent"]
        original, restored = originals[topic], stored(command, topic)
        missing = sorted(original.items() - restored.items())
        assert not missing, f"the restored topic {topic} lacks {len(missing)} records, such as {missing[0]}"
        numbers = sorted(number for number, _ in restored.values())
        if topic in EXPIRING:
            assert numbers[-1] == sent - 1, f"the restored topic {topic} lacks the last record"
            assert all((partition, 0) not in original for partition in range(PARTITIONS)), f"retention has not deleted from {topic}"
        else:
            is_exact = numbers == list(range(sent))
            assert is_exact, f"the restored topic {topic} does not have each of {sent} records once; it has {len(numbers)}"
        print(f"restored {len(restored):,} records of {topic}")


@pytest.mark.long
@pytest.mark.timeout(0)
def test_brokers_stay_steady_and_lose_nothing(tmp_path, monkeypatch):
    require("confluent-kafka")
    # With the ports of the last worker, tests that run meanwhile do not take the port of a killed broker.
    monkeypatch.setenv("PYTEST_XDIST_WORKER", "gw11")
    shutil.rmtree(RESULTS, ignore_errors=True)
    RESULTS.mkdir(parents=True)
    print(f"\n{SECONDS} seconds; the summary, samples and logs are in {RESULTS}", flush=True)
    with contextlib.ExitStack() as stack:
        nodes = stack.enter_context(contextlib.closing(Nodes(tmp_path, RESULTS, RETENTION_S)))
        spare = stack.enter_context(contextlib.closing(MillraceBroker(tmp_path / "spare")))
        spare.log = RESULTS / "spare.log"
        soak = Soak(nodes, stack.enter_context((RESULTS / "resources.jsonl").open("w")))
        try:
            start(soak, stack)
            soak.start_clock()
            kill_in_turn(soak)
            finish_workloads(soak)
        finally:
            summary = soak.summary()
            print(f"\n{summary}", flush=True)
            (RESULTS / "summary.md").write_text(summary)
        check_backup(soak, spare)
    grown = [text for text, is_flat in soak.measurements.verdicts().items() if not is_flat]
    assert not grown, "\n".join(grown)
