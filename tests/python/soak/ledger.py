"""The account of one workload's records, which are numbered from 0."""

import threading
import time
from typing import Any

PARTITIONS = 6
RECORD_BYTES = 500
# The number of each record in a transaction that is aborted on purpose.
ABORTED = -1


def value_of(number: int) -> str:
    """A record has its number and the time of sending."""
    return f"{number} {time.monotonic():.6f} ".ljust(RECORD_BYTES, "x")


def parse(value: str) -> tuple[int, float]:
    assert len(value) == RECORD_BYTES, f"a record is damaged: {value!r}"
    number, sent_at, _ = value.split()
    return int(number), float(sent_at)


class Ledger:
    """Counts acknowledgements and deliveries, and raises an error at the first wrong delivery. Threads can share it."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._is_delivered = bytearray()
        self._counts = {"acknowledged": 0, "delivered": 0, "repeated": 0, "aborted": 0}
        self._latencies: dict[str, list[float]] = {"acknowledgement": [], "delivery": []}
        self._next_number, self._last_offset = list(range(PARTITIONS)), [-1] * PARTITIONS

    def new_number(self) -> int:
        with self._lock:
            self._is_delivered.append(False)
            return len(self._is_delivered) - 1

    def aborted(self, records: int) -> None:
        with self._lock:
            self._counts["aborted"] += records

    def acknowledged(self, value: str) -> None:
        with self._lock:
            self._count("acknowledged", "acknowledgement", parse(value)[1])

    def delivered(self, value: str) -> None:
        """A job can arrive in any order, and more than once."""
        with self._lock:
            self._deliver(*parse(value))

    def delivered_in_order(self, value: str, partition: int, offset: int) -> None:
        """Each new offset must have the partition's next number. After a rebalance, a group can repeat old offsets."""
        number, sent_at = parse(value)
        where = f"offset {offset} of partition {partition}"
        assert number != ABORTED, f"{where} is visible, but its transaction was aborted"
        with self._lock:
            expected = self._next_number[partition]
            if offset > self._last_offset[partition]:
                assert number == expected, f"{where} has record {number} instead of {expected}"
                self._next_number[partition], self._last_offset[partition] = number + PARTITIONS, offset
            else:
                assert number < expected, f"{where} has changed to record {number}"
            self._deliver(number, sent_at)

    def take_report(self) -> dict[str, Any]:
        """The totals, and the latencies in milliseconds since the previous report. All numbers below `delivered_below` have arrived."""
        with self._lock:
            latencies, self._latencies = self._latencies, {kind: [] for kind in self._latencies}
            sent, missing = len(self._is_delivered), self._is_delivered.find(False)
            return {"time": time.monotonic(), "sent": sent, "delivered_below": sent if missing < 0 else missing, **self._counts, **latencies}

    def _deliver(self, number: int, sent_at: float) -> None:
        if self._is_delivered[number]:
            self._counts["repeated"] += 1
        else:
            self._is_delivered[number] = True
            self._count("delivered", "delivery", sent_at)

    def _count(self, total: str, latency: str, sent_at: float) -> None:
        self._counts[total] += 1
        self._latencies[latency].append(round((time.monotonic() - sent_at) * 1000, 2))
