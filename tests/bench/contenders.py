"""Millrace with and without syncs, its rivals and the bare loops, which are started and warmed once and then take turns."""

import argparse
import contextlib
import dataclasses
import functools
import itertools
import os
import signal
import subprocess
import time
from pathlib import Path

import brokers
import compare
import load
import processes
import samples
import volume
from bare import SYNC_THREADS, BareLoop
from cases import CASES, STORED_RECORDS, VOLUME_OPERATIONS_PER_S, Case, huge_batch
from load import Job, Window
from report import progress

MILLRACE, UNSYNCED, KAFKA, BASELINE = "Millrace", "Millrace without syncs", "Apache Kafka", "baseline"
# The bare loop that replays the windows of each.
BARE = {MILLRACE: "bare loop with syncs", UNSYNCED: "bare loop"}
# The choices of --syncs.
SYNCS = {"both": [MILLRACE, UNSYNCED], "on": [MILLRACE], "off": [UNSYNCED]}
VOLUME_BYTES = 2**33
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
    text = "measure Millrace with its default syncs, without them, or both (default: both, but on with a baseline); off also applies to the baseline"
    parser.add_argument("--syncs", choices=SYNCS, help=text)
    for option, whose in {"--set": "Millrace", "--baseline-set": "the baseline, which is the same program by default"}.items():
        text = f"a setting, or in capitals an environment variable, for {whose}; can be repeated"
        parser.add_argument(option, type=assignment, action="append", default=[], metavar="NAME=VALUE", help=text)
    arguments = parser.parse_args()
    arguments.syncs = arguments.syncs or ("on" if arguments.baseline or arguments.baseline_set else "both")
    return arguments


def programs(arguments: argparse.Namespace) -> dict[str, Path | None]:
    """The rivals are first, so that the client is warm when Millrace's turn comes."""
    baseline = {BASELINE: arguments.baseline or compare.MILLRACE} if arguments.baseline or arguments.baseline_set else {}
    kafka = {KAFKA: brokers.KAFKA} if arguments.with_kafka or not (baseline or arguments.without_kafka) else {}
    return {**kafka, **baseline, **dict.fromkeys(SYNCS[arguments.syncs], compare.MILLRACE)}


def start(name: str, arguments: argparse.Namespace, case: Case, parent: Path) -> brokers.Cluster:
    changes = {KAFKA: [], BASELINE: arguments.baseline_set}.get(name, arguments.set)
    kind = brokers.SecuredCluster if case.is_secured else brokers.Cluster
    is_synced = name != UNSYNCED and arguments.syncs != "off"
    return kind(programs(arguments)[name], case.nodes, [*brokers.RETENTION, *changes], "SSL", parent, is_synced)


def taking_part(case: Case, arguments: argparse.Namespace) -> list[str]:
    """Syncs make no difference to a reader. On the volume, a short window without syncs would measure only the page cache."""
    left_out = [KAFKA] if case.is_on_volume else []
    if arguments.syncs == "both" and (case.is_on_volume or not case.job.produce):
        left_out.append(UNSYNCED)
    return [name for name in programs(arguments) if name not in left_out]


class Contenders(contextlib.ExitStack):
    def __init__(self, first: str, client: load.Client, arguments: argparse.Namespace) -> None:
        super().__init__()
        self.client, self.arguments, self.has_stored = client, arguments, False
        self.first, case = first, CASES[first]
        with contextlib.ExitStack() as stack:
            root = Path(stack.enter_context(brokers.temporary_directory()))
            if case.is_on_volume and arguments.volume_rate:
                root = stack.enter_context(volume.mounted(root, VOLUME_BYTES, arguments.volume_rate * 2**20, VOLUME_OPERATIONS_PER_S))
            self.sync_ms = volume.sync_ms(root)
            self.clusters = {name: stack.enter_context(start(name, arguments, case, root)) for name in taking_part(case, arguments)}
            self.bare = {BARE[name]: stack.enter_context(BareLoop(case.nodes, root)) for name in self.clusters if name in BARE}
            self.servers: dict[str, load.Server] = {**self.clusters, **self.bare}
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
        for name, bare in self.bare.items():
            bare.fill("load", round(load.PARTITIONS * brokers.SEGMENT_BYTES * self.arguments.scale))
            if name == BARE[MILLRACE]:
                processes.sync(bare.directory, "load")
            processes.settle(bare.pids, 0)
        return windows

    def store(self, names: list[str]) -> None:
        if not self.has_stored:
            records = round(STORED_RECORDS * self.arguments.scale)
            for name in names:
                self.client.store(self.clusters[name], records)
                if name in BARE:
                    self.bare[BARE[name]].fill("stored", (records + load.FETCHED_AHEAD_RECORDS) * 1100)
                    processes.sync(self.bare[BARE[name]].directory, "stored")
            self.has_stored = True

    def write_back(self, server: load.Server, topic: str) -> None:
        processes.evict(server.directory, topic)
        processes.settle(server.pids, 0, 60)
        processes.evict(server.directory, topic)

    def window(self, name: str, case: Case, label: str = "", seen: Window | None = None, cpus: list[str] | None = None) -> Window:
        """One window of a broker, or of a bare loop with the requests of the window `seen`."""
        server, job = self.servers[name], case.job.scaled(self.arguments.scale)
        if case.is_uncached:
            processes.evict(server.directory, job.topic)
        if seen and job.codec != "none":
            ours = self.clusters[SYNCS[self.arguments.syncs][0]]
            self.bare[name].set_samples(samples.blocks(ours.brokers[1].data, job.topic, job.codec))
        with self.bare[name].replay(job, case.partitions, seen) if seen else contextlib.nullcontext() as replay:
            run = replay or functools.partial(self.client.run, self.clusters[name], job)
            window = load.measure(server, self.servers.values(), run, cpus or [compare.BROKER_CPU], is_paced=job.rate > 0)
        progress(f"{case.title}: {label}{name}: {load.describe(window)}")
        if case.is_uncached and seen is None and window["disk_read_bytes"] < 0.9 * window["received_bytes"]:
            raise SystemExit(f"{name} has read only {window['disk_read_bytes']:,} of {window['received_bytes']:,.0f} bytes from the disk")
        # No segment of this topic gets full. The kernel would write its pages during the window of another broker.
        if job.topic == "wide":
            self.write_back(server, job.topic)
        return window

    def written_back(self, name: str, case: Case) -> Window:
        """A window that begins and ends without dirty pages, so that the work of the kernel's threads is for its records alone."""
        server = self.clusters[name]
        os.sync()
        before = processes.kernel_cpu_s()
        window = load.measure(server, self.servers.values(), functools.partial(self.client.run, server, case.job.scaled(self.arguments.scale)), is_paced=case.job.rate > 0)
        os.sync()
        window["kernel_us"] = processes.kernel_cpu_s_since(before) / window["records"] * 1e6
        progress(f"{case.title}: {name}: {load.describe(window)}; {window['kernel_us']:.2f} us in the kernel's threads")
        return window

    def full_speed(self, case: Case, label: str, seen: Window) -> Window:
        """A window of the bare loop with syncs, whose requests follow each other as fast as it answers."""
        return self.window(BARE[MILLRACE], case, label, seen | {"seconds": 0})

    def choose_sync_threads(self, case: Case, seen: Window) -> int:
        """Gives the bare loop the fewest threads that come within a tenth of its best throughput."""
        bare, seconds = self.bare[BARE[MILLRACE]], {}
        for threads in [threads for threads in SYNC_THREADS if threads <= case.partitions]:
            bare.sync_threads = threads
            seconds[threads] = self.full_speed(case, f"{threads} threads: ", seen)["seconds"]
        bare.sync_threads = next(threads for threads in seconds if seconds[threads] <= 1.1 * min(seconds.values()))
        return bare.sync_threads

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
        clusters = {contender: self.clusters[contender] for contender in taking_part(case, self.arguments)}
        ours = [contender for contender in clusters if contender in BARE]
        if case.job.topic == "stored":
            self.store(list(clusters))
        result: dict = {"is_steady": True, "first_warm_up": self.first_warm_up, "sync_ms": self.sync_ms}
        for contender, cluster in clusters.items():
            processes.reset_highest_resident(cluster.pids)
            if case.job.topic == "wide":
                cluster.create("wide", case.partitions)
                processes.settle(cluster.pids, 0, 30)
            if cluster.is_kafka:
                if case.job.topic == "stored" and not case.is_uncached:
                    self.warm_fetches(case)
                result["warm_up"], result["is_steady"] = self.warm(contender, case, 0, WARM_UP_MAX_S * self.arguments.warm_up)
            else:
                # Without Kafka, these windows also warm the client.
                for _ in range(1 if KAFKA in self.clusters else 3):
                    seen = self.window(contender, case, "warming ")
                if contender in ours and case.job.topic != "load":
                    self.window(BARE[contender], case, "warming ", seen)
                if contender == MILLRACE and case.job.produce:
                    result["sync_threads"] = self.choose_sync_threads(case, seen)

        windows: dict[str, list[Window]] = {contender: [] for contender in [*clusters, *map(BARE.get, ours)]}
        started, orders = time.monotonic(), itertools.cycle(itertools.permutations(reversed(clusters)))
        for pair in range(self.arguments.pairs or PAIRS):
            if pair >= PAIRS_MIN and not self.arguments.pairs and time.monotonic() + (time.monotonic() - started) / pair > deadline:
                break
            for contender in next(orders):
                windows[contender].append(self.window(contender, case))
            if pair < PAIRS_MIN or self.arguments.pairs:
                for contender in ours:
                    if contender == MILLRACE and (case.has_bare_peer or case.is_on_volume):
                        windows[BARE[contender]].append(self.full_speed(case, "", windows[contender][-1]))
                    else:
                        windows[BARE[contender]].append(self.window(BARE[contender], case, seen=windows[contender][-1]))
        if case.job.produce and not case.is_on_volume:
            result["written_back"] = {contender: [] for contender in clusters}
            for _ in range(max(len(windows[ours[0]]) // 3, 1)):
                for contender in clusters:
                    result["written_back"][contender].append(self.written_back(contender, case))

        for contender in ours if case.nodes == 1 and case.job.codec != "none" else []:
            self.client.run(clusters[contender], huge_batch(case.job.codec))
        result |= {"windows": windows, "resident_mib": {key: cluster.highest_resident_mib() for key, cluster in clusters.items()}}
        for contender in ours if self.arguments.perf else []:
            self.profile(name, contender, None)
            self.profile(name, BARE[contender], windows[contender][-1])
        return result

    def profile(self, name: str, contender: str, seen: Window | None) -> None:
        """Records three more windows, which are not part of the result."""
        output = brokers.OUTPUT / f"{name}.{contender.replace(' ', '-').lower()}.perf"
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
        for bare in self.bare.values():
            bare.fill("load", 2**20)
