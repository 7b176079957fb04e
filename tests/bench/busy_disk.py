"""The latency of a producer that uses a share of the disk's write rate, while a consumer reads uncached records."""

import argparse
import concurrent.futures
import contextlib
import dataclasses
import functools
import mmap
import os
import shutil
import time
from pathlib import Path

import brokers
import contenders
import load
import processes
import volume
from cases import CASES, STORED_RECORDS
from load import Job, Window
from report import progress

DISK_SECONDS = 10
# Enough for a roll in each partition, and the first deletion.
WARM_UP_WINDOWS, WARM_UP_RECORDS = 3, 2_500_000
# Kafka's default segments. Each partition has up to two of them.
SEGMENT_BYTES = 2**30
TOPIC = [f"segment.bytes={SEGMENT_BYTES}", f"retention.bytes={SEGMENT_BYTES}"]
FREE_BYTES_MIN = 18 * 2**30
# A process that uses more of its CPU causes a backlog, whatever the disk does.
SATURATED = 0.9


def disk_write_rate(directory: Path, seconds: float) -> float:
    """Bytes per second of sequential writes that bypass the page cache."""
    path, block, written = directory / "disk-rate", mmap.mmap(-1, 2**24), 0
    block.write(os.urandom(len(block)))
    file = os.open(path, os.O_CREAT | os.O_WRONLY | os.O_DIRECT)
    try:
        start = time.monotonic()
        while time.monotonic() < start + seconds and written < FREE_BYTES_MIN / 2:
            written += os.write(file, block)
        os.fdatasync(file)
        return written / (time.monotonic() - start)
    finally:
        os.close(file)
        path.unlink()


def run_uncached(client: load.Client, cluster: brokers.Cluster, job: Job) -> Window:
    """Runs the job, and evicts what the consumer has read long before it returns there."""
    processes.evict(cluster.directory, "stored")
    with concurrent.futures.ThreadPoolExecutor() as pool, contextlib.ExitStack() as on_error:
        # The pool waits for the client.
        on_error.callback(client.close)
        running = pool.submit(client.run, cluster, job)
        pids = {"client_saturated_s": [client.process.pid], "broker_saturated_s": cluster.pids}
        saturated, evicted = dict.fromkeys(pids, 0.0), time.monotonic()
        last = {key: (time.monotonic(), processes.cpu_s(own)) for key, own in pids.items()}
        while concurrent.futures.wait([running], min(job.consume / job.read_rate / 4, 1)).not_done:
            for key, (since, used_s) in last.items():
                now, total_s = last[key] = time.monotonic(), processes.cpu_s(pids[key])
                if total_s - used_s > SATURATED * (now - since):
                    saturated[key] += now - since
            if time.monotonic() - evicted > job.consume / job.read_rate / 4:
                evicted = time.monotonic()
                processes.evict(cluster.directory, "stored")
            if shutil.disk_usage(cluster.directory).free < 2**30:
                raise SystemExit("the disk is nearly full")
        on_error.pop_all()
        return running.result() | saturated


def measure_broker(client: load.Client, name: str, root: Path, job: Job, arguments: argparse.Namespace) -> Window:
    scale = arguments.scale
    with contenders.start(name, arguments, CASES["baseline"], root) as cluster:
        client.store(cluster, job.consume)
        cluster.create(job.topic, load.PARTITIONS, TOPIC)
        client.stagger(cluster, scale, job.topic, SEGMENT_BYTES)

        def run(label: str, records: int) -> Window:
            part = dataclasses.replace(job, produce=round(records * scale))
            window = load.measure(cluster, [], functools.partial(run_uncached, client, cluster, part), is_paced=True)
            progress(f"busy disk: {label}{name}: {load.describe(window)}")
            return window

        warm = [run("warming ", WARM_UP_RECORDS) for _ in range(WARM_UP_WINDOWS)][-1]
        if warm["seconds"] > 1.5 * warm["records"] / job.rate:
            raise SystemExit(f"the client and {name} cannot sustain {job.rate:,} records/s; lower --disk-share or --volume-rate")
        window = run("", job.rate * arguments.disk_seconds)
        client.disconnect()
        return window


def measure(client: load.Client, arguments: argparse.Namespace) -> dict:
    """Runs the brokers one after the other, so that neither inherits the other's writes."""
    scale, windows, disk_rate = arguments.scale, {}, 0.0
    for name in contenders.programs(arguments):
        with contextlib.ExitStack() as stack:
            root = Path(stack.enter_context(brokers.temporary_directory()))
            if shutil.disk_usage(root).free < FREE_BYTES_MIN:
                raise SystemExit(f"the busy disk needs {FREE_BYTES_MIN / 2**30:.0f} GiB of free space in {brokers.OUTPUT}")
            if arguments.volume_rate:
                root = stack.enter_context(volume.mounted(root, FREE_BYTES_MIN, arguments.volume_rate * 2**20))
            disk_rate = disk_rate or disk_write_rate(root, DISK_SECONDS)
            rate = round(disk_rate * arguments.disk_share / 1024)
            job = Job(topic="busy", rate=rate, groups=1, consume=round(STORED_RECORDS * scale), read_rate=rate // 4)
            progress(f"the disk writes {disk_rate / 1e6:.0f} MB/s; producing {job.rate:,} records/s")
            windows[name] = [measure_broker(client, name, root, job, arguments)]
    return {"windows": windows, "disk_rate": disk_rate, "rate": job.rate, "read_rate": job.read_rate}
