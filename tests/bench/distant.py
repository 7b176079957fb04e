#!/usr/bin/env python3
"""Measures the throughput of a distant producer with a fixed and an automatic receive buffer in the broker.

It needs root, and runs in its own network namespace. A TUN device delays the packets, because not every kernel has netem.
"""

import argparse
import collections
import contextlib
import fcntl
import os
import select
import struct
import threading
import time

import brokers
import compare
import load
from cluster import ip, isolate
from report import progress, ratios, spread, table

NEAR, FAR = "10.0.0.1", "10.0.0.2"
TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x1, 0x1000
MTU, PACKETS_MAX = 9000, 10_000
BUFFERS = ["socket.receive.buffer.bytes=-1", "socket.receive.buffer.bytes=102400"]
PRODUCERS = {"default settings": {}, "`send.buffer.bytes=-1`, batches of 256 KiB": {"send.buffer.bytes": "-1", "batch.size": str(2**18)}}


def reflect(device: int, delay_s: float) -> None:
    """Returns each packet after the delay with its two addresses swapped, which keeps its checksums valid."""
    packets: collections.deque[tuple[float, bytes]] = collections.deque(maxlen=PACKETS_MAX)
    while True:
        if select.select([device], [], [], max(packets[0][0] - time.monotonic(), 0) if packets else None)[0]:
            packet = os.read(device, MTU)
            if packet[0] >> 4 == 4:
                packets.append((time.monotonic() + delay_s, packet[:12] + packet[16:20] + packet[12:16] + packet[20:]))
        while packets and packets[0][0] <= time.monotonic():
            os.write(device, packets.popleft()[1])


def create_network(round_trip_s: float) -> None:
    """A connection to FAR reaches the same port of NEAR."""
    device = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", b"distant", IFF_TUN | IFF_NO_PI))
    ip("link set lo up")
    ip(f"address add {NEAR} peer {FAR} dev distant")
    ip(f"link set distant mtu {MTU} txqueuelen {PACKETS_MAX} up")
    threading.Thread(target=reflect, args=(device, round_trip_s / 2), daemon=True).start()


class Broker(brokers.Cluster):
    def place(self, _node: int, broker: compare.Broker) -> None:
        broker.host, broker.bootstrap = NEAR, f"{NEAR}:{broker.port}"
        broker.overrides["advertised.listeners"] = f"PLAINTEXT://{FAR}:{broker.port}"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--round-trip", type=float, default=20, metavar="MS", help="(default: 20)")
    parser.add_argument("--records", type=int, default=20_000, help="of 1 KiB in each window (default: 20000)")
    parser.add_argument("--pairs", type=int, default=3, help="of measured windows, after one that warms the client (default: 3)")
    arguments = parser.parse_args()
    if min(arguments.round_trip, arguments.records, arguments.pairs) <= 0:
        parser.error("--round-trip, --records and --pairs must be positive")
    isolate()
    create_network(arguments.round_trip / 1000)
    rows = [[f"MiB/s with a round trip of {arguments.round_trip:g} ms", *(f"`{buffer}`" for buffer in BUFFERS), "ratio"]]
    with contextlib.ExitStack() as stack:
        both = {buffer: stack.enter_context(Broker(compare.MILLRACE, 1, [buffer])) for buffer in BUFFERS}
        client = stack.enter_context(contextlib.closing(load.Client()))
        for broker in both.values():
            broker.create("load", load.PARTITIONS)
        for title, settings in PRODUCERS.items():
            rates: dict[str, list[float]] = {buffer: [] for buffer in BUFFERS}
            for buffer in BUFFERS * (arguments.pairs + 1):
                window = client.run(both[buffer], load.Job(produce=arguments.records, settings=settings))
                rates[buffer].append(window["records"] / 1024 / window["seconds"])
                progress(f"{title}, {buffer}: {rates[buffer][-1]:.1f} MiB/s, client {window['client_busy']:.0%} busy")
            automatic, fixed = (rates[buffer][1:] for buffer in BUFFERS)
            rows.append([title, spread(automatic, 1), spread(fixed, 1), spread(ratios(automatic, fixed))])
    print(compare.note(f"{arguments.pairs} pairs"), table(rows), sep="\n\n")


if __name__ == "__main__":
    main()
