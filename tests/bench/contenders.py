"""Millrace, its rivals and the bare loop, which are started and warmed once and then take turns."""

import argparse
import contextlib
import dataclasses
import functools
import itertools
import signal
import subprocess
import time
from pathlib import Path

import brokers
import compare
import load
import processes
import samples
from bare import BareLoop
from cases import CASES, STORED_RECORDS, Case, huge_batch
from load import Job, Window
from report import progress

MILLRACE, KAFKA, BASELINE, BARE = "Millrace", "Apache Kafka", "baseline", "bare loop"
PAIRS_MIN, PAIRS = 3, 5
# Kafka's first warm-up: its records at least, and its seconds at most for one and three brokers.
FIRST_WARM_UP_RECORDS, FIRST_WARM_UP_MAX_S = 5_000_000, {1: 70, 3: 360}
# Kafka is warmed again for each case, at most this long.
WARM_UP_MAX_S = 75
# In about 50,000 small fetches.
FETCH_WARM_UP_RECORDS = 4_500_000
WINDOW_MAX_S = 6
# A JVM is not steady while its compilers take more of its CPU time.
COMPILER_SHARE_MAX = 0.15


def assignment(text: str) -> str:
    if text.find("=") < 1:
        raise argparse.ArgumentTypeError(f"{text} is not NAME=VALUE")
    return text


def parse_arguments(parser: argparse.ArgumentParser) -> argparse.Namespace:
    """Adds the options that choose the contenders, and parses the command line."""
    parser.add_argument("--baseline", type=Path, metavar="PROGRAM", help="compare with another build of millrace instead of Kafka")
    kafka = parser.add_mutually_exclusive_group()
    kafka.add_argument("--with-kafka", action="store_true", help="measure Kafka beside the baseline")
    kafka.add_argument("--without-kafka", action="store_true", help="measure only Millrace and the bare loop")
    for option, whose in {"--set": "Millrace", "--baseline-set": "the baseline, which is the same program by default"}.items():
        text = f"a setting, or in capitals an environment variable, for {whose}; can be repeated"
        parser.add_argument(option, type=assignment, action="append", default=[], metavar="NAME=VALUE", help=text)
    return parser.parse_args()


def programs(arguments: argparse.Namespace) -> dict[str, Path | None]:
    """The rivals are first, so that the client is warm when Millrace's turn comes."""
    baseline = {BASELINE: arguments.baseline or compare.MILLRACE} if arguments.baseline or arguments.baseline_set else {}
    kafka = {KAFKA: brokers.KAFKA} if arguments.with_kafka or not (baseline or arguments.without_kafka) else {}
    return {**kafka, **baseline, MILLRACE: compare.MILLRACE}


def settings(arguments: argparse.Namespace, contender: str) -> list[str]:
    return [*brokers.RETENTION, *{MILLRACE: arguments.set, BASELINE: arguments.baseline_set}.get(contender, [])]


class Contenders(contextlib.ExitStack):
    def __init__(self, first: str, client: load.Client, arguments: argparse.Namespace) -> None:
        super().__init__()
        self.client, self.arguments, self.has_stored = client, arguments, False
        self.first, case = first, CASES[first]
        start = brokers.SecuredCluster if case.is_secured else brokers.Cluster
        with contextlib.ExitStack() as stack:
            self.clusters = {
                name: stack.enter_context(start(program, case.nodes, settings(arguments, name), "SSL"))
                for name, program in programs(arguments).items()
            }
            self.bare = stack.enter_context(BareLoop(case.nodes))
            self.servers: dict[str, load.Server] = {**self.clusters, BARE: self.bare}
            self.first_warm_up = self.warm_first(case)
            self.push(stack.pop_all())

    def warm_first(self, case: Case) -> list[Window]:
        """Lets Kafka's JVM compile, and fills the topic `load` until retention deletes. Returns Kafka's windows."""
        windows = []
        for name, cluster in self.clusters.items():
            cluster.create("load", load.PARTITIONS, brokers.SMALL_SEGMENTS)
            if cluster.is_kafka:
                # The compilers finish sooner if they may also use the load's CPU.
                cpus = [compare.BROKER_CPU, compare.LOAD_CPU]
                windows = self.warm(name, case, FIRST_WARM_UP_RECORDS, FIRST_WARM_UP_MAX_S[case.nodes] * self.arguments.warm_up, cpus)[0]
            else:
                self.client.run(cluster, Job(produce=load.PARTITIONS * brokers.SEGMENT_BYTES // 1024).scaled(self.arguments.scale))
            self.client.stagger(cluster, self.arguments.scale)
            processes.settle(cluster.pids, brokers.RETENTION_DELAY_S)
        # A group of the warm-up has not read the last records, and would stay behind the tail by that many.
        self.client.disconnect()
        self.bare.fill("load", round(load.PARTITIONS * brokers.SEGMENT_BYTES * self.arguments.scale))
        processes.settle(self.bare.pids, 0)
        return windows

    def store(self) -> None:
        if not self.has_stored:
            records = round(STORED_RECORDS * self.arguments.scale)
            for cluster in self.clusters.values():
                self.client.store(cluster, records)
            self.bare.fill("stored", (records + load.FETCHED_AHEAD_RECORDS) * 1100)
            processes.sync(self.bare.directory, "stored")
            self.has_stored = True

    def write_back(self, server: load.Server, topic: str) -> None:
        processes.evict(server.directory, topic)
        processes.settle(server.pids, 0, 60)
        processes.evict(server.directory, topic)

    def window(self, name: str, case: Case, label: str = "", seen: Window | None = None, cpus: list[str] | None = None) -> Window:
        """One window of a broker, or of the bare loop with the requests of the window `seen`."""
        server, job = self.servers[name], case.job.scaled(self.arguments.scale)
        if case.is_uncached:
            processes.evict(server.directory, job.topic)
        if seen and job.codec != "none":
            self.bare.set_samples(samples.blocks(self.clusters[MILLRACE].brokers[1].data, job.topic, job.codec))
        with self.bare.replay(job, case.partitions, seen) if seen else contextlib.nullcontext() as replay:
            run = replay or functools.partial(self.client.run, self.clusters[name], job)
            window = load.measure(server, self.servers.values(), run, cpus or [compare.BROKER_CPU])
        progress(f"{case.title}: {label}{name}: {load.describe(window)}")
        if case.is_uncached and seen is None and window["disk_read_bytes"] < 0.9 * window["received_bytes"]:
            raise SystemExit(f"{name} has read only {window['disk_read_bytes']:,} of {window['received_bytes']:,.0f} bytes from the disk")
        # No segment of this topic gets full. The kernel would write its pages during the window of another broker.
        if job.topic == "wide":
            self.write_back(server, job.topic)
        return window

    def warm(self, name: str, case: Case, records: float, seconds: float, cpus: list[str] | None = None) -> tuple[list[Window], bool]:
        """Runs at least that many records, unless the time is over. Returns the windows, and whether they became steady."""
        windows: list[Window] = []
        # Cold code is up to a hundred times slower, so windows grow until they are as long as the measured ones.
        share, deadline = 0.25 if cpus is None else 0.02, time.monotonic() + seconds
        while not windows or time.monotonic() < deadline:
            window = self.window(name, dataclasses.replace(case, job=case.job.scaled(share)), "warming ", cpus=cpus)
            windows.append(window | {"is_whole": share == 1})
            share = min(share * max(WINDOW_MAX_S / window["seconds"], 1.2), 1)
            costs = [each["cpu_us"] for each in windows if each["is_whole"]]
            if sum(each["records"] for each in windows) >= records and load.is_steady(costs) and window["compiler_share"] < COMPILER_SHARE_MAX:
                return windows, True
        progress(f"{name} is not steady after {len(windows)} windows")
        return windows, False

    def warm_fetches(self, case: Case) -> None:
        """A JVM compiles a method after thousands of calls, and a window has only 150 fetches of the default size."""
        job = dataclasses.replace(case.job, settings={"max.partition.fetch.bytes": "16384"})
        cpus = [compare.BROKER_CPU, compare.LOAD_CPU]
        self.warm(KAFKA, dataclasses.replace(case, job=job), FETCH_WARM_UP_RECORDS * self.arguments.scale, WARM_UP_MAX_S * self.arguments.warm_up, cpus)

    def compare(self, name: str, deadline: float) -> dict:
        """Warms all contenders for a case, and measures them in turn."""
        case = CASES[name]
        if case.job.topic == "stored":
            self.store()
        result: dict = {"is_steady": True, "first_warm_up": self.first_warm_up}
        for contender, cluster in self.clusters.items():
            processes.reset_highest_resident(cluster.pids)
            if case.job.topic == "wide":
                cluster.create("wide", case.partitions)
                cluster.wait_for_logs("wide", case.partitions)
                processes.settle(cluster.pids, 0, 30)
            if cluster.is_kafka:
                if case.job.topic == "stored" and not case.is_uncached:
                    self.warm_fetches(case)
                result["warm_up"], result["is_steady"] = self.warm(contender, case, 0, WARM_UP_MAX_S * self.arguments.warm_up)
            else:
                # Without Kafka, these windows also warm the client.
                for _ in range(1 if KAFKA in self.clusters else 3):
                    seen = self.window(contender, case, "warming ")
        if case.job.topic != "load":
            self.window(BARE, case, "warming ", seen)

        windows: dict[str, list[Window]] = {contender: [] for contender in self.servers}
        started, orders = time.monotonic(), itertools.cycle(itertools.permutations(reversed(self.clusters)))
        for pair in range(self.arguments.pairs or PAIRS):
            if pair >= PAIRS_MIN and not self.arguments.pairs and time.monotonic() + (time.monotonic() - started) / pair > deadline:
                break
            for contender in next(orders):
                windows[contender].append(self.window(contender, case))
            if pair < PAIRS_MIN or self.arguments.pairs:
                windows[BARE].append(self.window(BARE, case, seen=windows[MILLRACE][-1]))

        if case.nodes == 1 and case.job.codec != "none":
            self.client.run(self.clusters[MILLRACE], huge_batch(case.job.codec))
        result |= {"windows": windows, "resident_mib": {key: cluster.highest_resident_mib() for key, cluster in self.clusters.items()}}
        if self.arguments.perf:
            self.profile(name, MILLRACE, None)
            self.profile(name, BARE, windows[MILLRACE][-1])
        return result

    def profile(self, name: str, contender: str, seen: Window | None) -> None:
        """Records three more windows, which are not part of the result."""
        output = brokers.OUTPUT / f"{name}.{contender.split()[0].lower()}.perf"
        pids = ",".join(map(str, self.servers[contender].pids))
        with subprocess.Popen(["perf", "record", "--quiet", "-g", "-o", output, "-p", pids]) as perf:
            try:
                time.sleep(1)
                for _ in range(3):
                    self.window(contender, CASES[name], "profiling ", seen)
            finally:
                perf.send_signal(signal.SIGINT)
        progress(f"perf report -i {output}")

    def clean_up(self) -> None:
        """Removes what a case leaves behind. Fails if a contender no longer works."""
        self.client.disconnect()
        for cluster in self.clusters.values():
            if any(cluster.directory.glob("*/wide-*")):
                cluster.delete("wide")
            processes.settle(cluster.pids, 0)

    def check(self) -> None:
        """Fails unless all contenders accept records."""
        for cluster in self.clusters.values():
            self.client.run(cluster, Job(produce=1000, settings={"max.block.ms": "10000", "delivery.timeout.ms": "31000"}))
        self.bare.fill("load", 2**20)
