"""The latency of a producer that uses half of the disk's write rate, while a consumer reads uncached records."""

import concurrent.futures
import dataclasses
import functools
import mmap
import os
import shutil
import statistics
import time
from pathlib import Path

import load
import processes
from cases import STORED_RECORDS
from contenders import Contenders
from load import Job, Window
from report import progress

SECONDS, DISK_SECONDS, WARM_UP_S = 300, 10, 5
# Kafka's default segments. Each partition has up to two of them.
TOPIC = [f"segment.bytes={2**30}", f"retention.bytes={2**30}"]
FREE_BYTES_MIN = 18 * 2**30
# The share of the slower broker's highest rate that counts as sustainable.
SUSTAINABLE = 0.7
# Of each probe for that rate. Fewer records would only fill buffers and recently freed memory.
PROBE_RECORDS = 2_000_000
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


def run_uncached(contenders: Contenders, name: str, job: Job) -> Window:
    """Runs the job, and evicts what the consumer has read long before it returns there."""
    cluster = contenders.clusters[name]
    processes.evict(cluster.directory, "stored")
    with concurrent.futures.ThreadPoolExecutor() as pool:
        running = pool.submit(contenders.client.run, cluster, job)
        pids = {"client_saturated_s": [contenders.client.process.pid], "broker_saturated_s": cluster.pids}
        saturated = dict.fromkeys(pids, 0.0)
        last = {key: (time.monotonic(), processes.cpu_s(own)) for key, own in pids.items()}
        while concurrent.futures.wait([running], job.consume / (job.read_rate or 1) / 4).not_done:
            for key, (since, used_s) in last.items():
                now, total_s = last[key] = time.monotonic(), processes.cpu_s(pids[key])
                if total_s - used_s > SATURATED * (now - since):
                    saturated[key] += now - since
            processes.evict(cluster.directory, "stored")
            if shutil.disk_usage(cluster.directory).free < 2**30:
                contenders.client.close()
                raise SystemExit("the disk is nearly full")
        return running.result() | saturated


def measure(contenders: Contenders) -> dict:
    scale, directory = contenders.arguments.scale, contenders.bare.directory
    contenders.store()
    if shutil.disk_usage(directory).free < FREE_BYTES_MIN * scale:
        raise SystemExit(f"the busy disk needs {FREE_BYTES_MIN * scale / 2**30:.0f} GiB of free space in {directory}")
    disk_rate = disk_write_rate(directory, DISK_SECONDS * scale)
    half = round(disk_rate / 2 / 1024)
    job = Job(topic="busy", groups=1, consume=round(STORED_RECORDS * scale), read_rate=half // 4)

    def window(name: str, label: str, job: Job) -> Window:
        found = load.measure(contenders.clusters[name], contenders.servers.values(), functools.partial(run_uncached, contenders, name, job))
        progress(f"busy disk: {label}{name}: {load.describe(found)}")
        return found

    highest = {}
    for name, cluster in contenders.clusters.items():
        cluster.create("busy", load.PARTITIONS, TOPIC)
        probes = [window(name, "highest rate of ", dataclasses.replace(job, produce=round(PROBE_RECORDS * scale))) for _ in range(3)]
        highest[name] = statistics.median(probe["records"] / probe["seconds"] for probe in probes)
        contenders.write_back(cluster, "busy")
    contenders.client.disconnect()
    rate = min(half, round(SUSTAINABLE * min(highest.values())))
    progress(f"the disk writes {disk_rate / 1e6:.0f} MB/s; producing {rate:,} records/s")

    windows = {}
    for name in contenders.clusters:
        window(name, "warming ", dataclasses.replace(job, rate=rate, produce=round(rate * WARM_UP_S * scale)))
        windows[name] = [window(name, "", dataclasses.replace(job, rate=rate, produce=round(rate * SECONDS * scale)))]
        contenders.client.disconnect()
        contenders.clusters[name].delete("busy")
        processes.settle(contenders.clusters[name].pids, 1, 60)
    return {"windows": windows, "disk_rate": disk_rate, "rate": rate, "is_half": rate == half, "read_rate": job.read_rate, "highest": highest}
