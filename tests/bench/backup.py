#!/usr/bin/env python3
"""Measures what a backup costs a broker, and compares a restore with a plain download.

For the cost, each window lasts one interval of a steady load, so it has exactly one restore point with its uploads.

- The windows of the two brokers alternate, because the noise of a shared machine changes within minutes.
- The backup catches up before the other broker's window, so that it uploads no records then. It gets an interval of load before its
  own window, so that the restore point in that window has the records of a whole interval.
- The waiting broker leaves the broker's CPU, and the table shows how busy it is. It is not stopped with SIGSTOP, because its clock
  would run on: its heartbeat, its lease and its restore point would all be overdue when it continues.
- No metrics are read during a window. With 10,000 partitions, a few scrapes cost as much as the backup.
- Each partition has records before the first window, because a first append and a first upload differ from the later ones.
- The store keeps its objects in memory, because a real one does not share the broker's disk. With two CPUs, SeaweedFS runs at idle
  priority on that of the producer. What it still adds to the latency counts against the backup.
- `partitions` uses a directory by default. The first restore point of 10,000 partitions needs 50,000 requests, and SeaweedFS at idle
  priority does not finish them in seven minutes. With a directory, the broker pays for the file system, but not for HTTP and signatures.

A shorter interval costs more for each record, because a partition with new records needs four requests in each interval.
"""

import argparse
import contextlib
import dataclasses
import functools
import os
import re
import resource
import subprocess
import time
import urllib.request
from collections.abc import Callable
from pathlib import Path

import compare
import load
import wire
from brokers import OUTPUT, Cluster, temporary_directory
from report import progress, ratios, run_parts, spread, table

KEYS = {"AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "testtest"}
CURL = ["curl", "--no-progress-meter", "--fail", "--noproxy", "*", "--aws-sigv4", "aws:amz:us-east-1:s3", "--user", ":".join(KEYS.values())]
# As many as a restore runs.
DOWNLOADS = 16
DEADLINE_S = 900
DEFAULT_INTERVAL_S = 300
WARM_S = 10
MEMORY = Path("/dev/shm")
STORES = {"directory": f"a directory on {MEMORY}", "seaweedfs": "SeaweedFS on loopback"}
ROUND_ROBIN = {"partitioner.class": "org.apache.kafka.clients.producer.RoundRobinPartitioner"}


def get(url: str, method: str = "GET") -> str:
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(urllib.request.Request(url, method=method), timeout=60) as response:
        return str(response.read().decode())


def succeeds(url: str, method: str) -> bool:
    try:
        get(url, method)
    except OSError:
        return False
    return True


class Store(contextlib.ExitStack):
    """SeaweedFS on loopback with the bucket `backups`. It runs on another CPU than the broker."""

    def __init__(self, parent: Path = OUTPUT) -> None:
        super().__init__()
        with contextlib.ExitStack() as stack:
            directory = stack.enter_context(temporary_directory(parent))
            ports = {part: compare.free_port() for part in ["s3", "filer", "master", "volume"]}
            # With two CPUs it shares that of the producer, whose latency it must not raise.
            command = ["taskset", "-c", compare.IDLE_CPU, "chrt", "--idle", "0"]
            command += [f"{compare.CACHE}/seaweedfs/bin/weed", "server", "-dir=.", "-ip=127.0.0.1", "-ip.bind=127.0.0.1"]
            command += ["-master.telemetry=false", "-master.volumeSizeLimitMB=1024", "-volume.max=64", "-s3", "-s3.port.iceberg=0"]
            command += ["-filer.localSocket=filer.sock", "-s3.localSocket=s3.sock"]
            for part, port in ports.items():
                command += [f"-{part}.port={port}", f"-{part}.port.grpc={compare.free_port()}"]
            server = stack.enter_context(subprocess.Popen(command, cwd=directory, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL))
            stack.callback(server.kill)
            for part, method, path in [("filer", "POST", "buckets/backups/"), ("master", "GET", "dir/assign"), ("s3", "GET", "status")]:
                compare.wait_for(functools.partial(succeeds, f"http://127.0.0.1:{ports[part]}/{path}", method), "the start of SeaweedFS")
            self.endpoint = f"http://127.0.0.1:{ports['s3']}"
            self.push(stack.pop_all())

    def settings(self, path: str, interval_s: float) -> list[str]:
        return [f"object.storage.url=s3://backups/{path}", f"object.storage.endpoint={self.endpoint}", f"object.storage.upload.interval.ms={interval_s * 1000:.0f}"]

    def data_objects(self, path: str) -> list[str]:
        listing = subprocess.run([*CURL, f"{self.endpoint}/backups?list-type=2&prefix={path}"], check=True, capture_output=True, text=True).stdout
        if "<IsTruncated>true" in listing:
            raise SystemExit("the backup has more objects than one listing holds")
        return [f"{self.endpoint}/backups/{key}" for key in re.findall(r"<Key>([^<]+/\d{20}-[^<]+)</Key>", listing)]


class Node(Cluster):
    """A single broker with metrics."""

    def __init__(self, settings: list[str]) -> None:
        self.http = f"127.0.0.1:{compare.free_port()}"
        # With fewer open files than partitions, appends would wait for syncs, which hide the latency of a backup.
        open_files = resource.getrlimit(resource.RLIMIT_NOFILE)[1] * 3 // 4
        super().__init__(compare.MILLRACE, 1, [f"http.listen={self.http}", f"log.max.open.files={min(open_files, 100_000)}", *settings])
        self.has_backup = bool(settings)

    def point_age_s(self) -> float:
        """The age of the newest complete restore point, or 0 without a backup. Both brokers get the scrape, which needs memory."""
        age = re.search(r"^millrace_backup_point_age_seconds (\S+)", get(f"http://{self.http}/metrics"), re.MULTILINE)
        return float(age[1] if age else "inf") if self.has_backup else 0

    def await_point(self, pause: Callable[[], object]) -> None:
        """Repeats `pause` until there is a complete restore point from after this call."""
        called = time.monotonic()
        pause()
        while time.monotonic() - called <= self.point_age_s():
            if time.monotonic() - called > DEADLINE_S:
                raise SystemExit("the backup gets no complete restore point")
            pause()


def open_store(stack: contextlib.ExitStack, store: str, interval_s: float) -> list[str]:
    """Creates an empty store in memory, and returns the settings of a backup in it."""
    if store == "seaweedfs":
        return stack.enter_context(Store(MEMORY)).settings("cost", interval_s)
    directory = stack.enter_context(temporary_directory(MEMORY))
    return [f"object.storage.url=file://{directory}", f"object.storage.upload.interval.ms={interval_s * 1000:.0f}"]


def measure_cost(client: load.Client, store: str, count: int, partitions: int, rate: int, interval_s: float) -> str:
    job = load.Job(produce=round(rate * interval_s), rate=rate)
    warm_up = dataclasses.replace(job, produce=rate * WARM_S)
    windows: dict[str, list[load.Window]] = {"with a backup": [], "without": []}
    with contextlib.ExitStack() as stack:
        backed_up = stack.enter_context(Node(open_store(stack, store, interval_s)))
        plain = stack.enter_context(Node([]))
        nodes = [backed_up, plain]
        for node in nodes:
            compare.create(node.brokers[1], "load", partitions)
            node.brokers[1].wait_until(lambda connection: wire.led_partitions(connection, "load") == partitions)
            client.run(node, load.Job(produce=2 * partitions, rate=5000, settings=ROUND_ROBIN))
            client.disconnect()
            client.run(node, warm_up)
        for _ in range(count):
            backed_up.await_point(lambda: time.sleep(interval_s / 10))
            for name, node, lead_in in [("without", plain, warm_up), ("with a backup", backed_up, job)]:
                load.measure(node, nodes, functools.partial(client.run, node, lead_in))
                windows[name].append(load.measure(node, nodes, functools.partial(client.run, node, job)))
                progress(f"{name}: {load.describe(windows[name][-1])}")
                if node.point_age_s() > 2 * interval_s:
                    raise SystemExit("the backup has not kept up, so the windows lack some of its cost")
        memory = [node.highest_resident_mib() for node in nodes]
        client.disconnect()
    rows = [[f"{partitions:,} partitions, {rate:,} records of 1 KiB per second, a point every {interval_s:g} s, {STORES[store]}", *windows, "ratio"]]
    for key, title in [("p99_ms", "producer's p99, ms"), ("cpu_us", "CPU per record, µs")]:
        ours, theirs = ([window[key] for window in measured] for measured in windows.values())
        rows.append([title, spread(ours), spread(theirs), spread(ratios(ours, theirs))])
    rows.append(["highest resident memory, MiB", *(f"{mib:.0f}" for mib in memory), f"{memory[0] - memory[1]:+.0f} MiB"])
    # Each broker waits during the windows of the other.
    waiting = (spread([100 * window["others_busy"] for window in measured]) for measured in reversed(windows.values()))
    return table([*rows, ["CPU time between its windows, % of a CPU", *waiting, "–"]])


def download(urls: list[str]) -> float:
    """The seconds until the objects are on the disk."""
    with temporary_directory() as directory:
        started = time.monotonic()
        parallel = ["--parallel", "--parallel-immediate", "--parallel-max", str(DOWNLOADS), "--remote-name-all"]
        subprocess.run(["taskset", "-c", compare.BROKER_CPU, *CURL, *parallel, *urls], cwd=directory, check=True)
        subprocess.run(["sync", *Path(directory).iterdir()], check=True)
        return time.monotonic() - started


def measure_restore(store: Store, client: load.Client, pairs: int, mib: int) -> str:
    settings = store.settings("restore", 2)
    with Node(settings) as node:
        node.create("load", load.PARTITIONS)
        client.run(node, load.Job(produce=mib * 1024))
        node.await_point(lambda: time.sleep(1))
        client.disconnect()
    urls, restores, downloads = store.data_objects("restore"), [], []
    # The store's cache is then warm for both.
    download(urls)
    for _ in range(pairs):
        with Node([*settings, "object.storage.restore.from=latest", "object.storage.backup.enable=false"]) as node:
            took_ms = node.brokers[1].wait_until(lambda connection: wire.led_partitions(connection, "load") == load.PARTITIONS)
        restores.append(mib / took_ms * 1000)
        downloads.append(mib / download(urls))
        progress(f"restore: {restores[-1]:.0f} MiB/s, download: {downloads[-1]:.0f} MiB/s")
    header = [f"{mib:,} MiB in {load.PARTITIONS} partitions, {STORES['seaweedfs']}", "restore, from the start of the broker", "download with curl", "ratio"]
    return table([header, ["MiB/s", spread(restores, 0), spread(downloads, 0), spread(ratios(restores, downloads))]])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", choices=["cost", "partitions", "restore"], action="append", help="can be repeated")
    parser.add_argument("--store", choices=list(STORES), help="of `cost` and `partitions`; by default seaweedfs for `cost`, and directory for `partitions`")
    parser.add_argument("--quick", action="store_true", help="a short interval and a smaller restore, for about a quarter of an hour in all")
    parser.add_argument("--interval", type=float, help="of `partitions`, in seconds; the broker's default, or 30 with --quick")
    parser.add_argument("--windows", type=int, default=3, help="for each broker, and of `restore`")
    parser.add_argument("--partitions", type=int, default=10_000, help="of `partitions`")
    parser.add_argument("--mib", type=int, help="of `restore`; the start of the broker counts, so a small size understates its rate")
    arguments = parser.parse_args()
    count, interval_s = arguments.windows, arguments.interval or (30 if arguments.quick else DEFAULT_INTERVAL_S)
    # The store and the brokers inherit them.
    os.environ.update(KEYS)
    os.sched_setaffinity(0, [int(compare.LOAD_CPU)])
    print(compare.note(f"{count} pairs"))
    with contextlib.closing(load.Client()) as client:

        def restore() -> str:
            with Store() as store:
                return measure_restore(store, client, count, arguments.mib or (2048 if arguments.quick else 4096))

        parts: dict[str, Callable[[], str]] = {
            # Full objects are uploaded at once, so the interval hardly matters with few partitions.
            "cost": functools.partial(measure_cost, client, arguments.store or "seaweedfs", count, load.PARTITIONS, 20_000, 10),
            "partitions": functools.partial(measure_cost, client, arguments.store or "directory", count, arguments.partitions, 1000, interval_s),
            "restore": restore,
        }
        run_parts({name: parts[name] for name in arguments.only or parts})


if __name__ == "__main__":
    main()
