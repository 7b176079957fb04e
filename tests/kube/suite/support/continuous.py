"""Clients that produce and consume continuously, and a comparison of what they have seen."""

import itertools
import subprocess
import threading
import time

from harness.paths import REPOSITORY, python_of
from harness.waiting import until

PROGRAM = REPOSITORY / "tests" / "python" / "clients" / "continuous_confluent.py"


class ContinuousClient:
    """An idempotent producer and a member of the group NAME, with the default timeouts of confluent-kafka. tests/README.md
    describes the program. It ends with an error if a record is not delivered. `login` has the variables for SASL_SSL."""

    def __init__(self, shell, name, topic, bootstrap, login=None):
        self.name = name
        # The number of each record, its (partition, offset), the time of its acknowledgement, and how long the producer waited
        # for it.
        self.acknowledged = []
        # The (partition, offset) of each record, its value, and the time.
        self.consumed = []
        self.sent = None
        self._process = shell.start(
            f"continuous-{name}", python_of("confluent-kafka"), PROGRAM, name, topic, name,
            env={"MATRIX_BOOTSTRAP": bootstrap, **(login or {})}, stdin=subprocess.PIPE, stdout=subprocess.PIPE,
        )  # fmt: skip
        threading.Thread(target=self._read, daemon=True).start()

    def _read(self):
        for line in self._process.stdout:
            now = time.monotonic()
            match line.decode().rstrip("\n").split(" ", 3):
                case ["acknowledged", number, partition, rest]:
                    offset, waited_ms = map(int, rest.split())
                    self.acknowledged.append((int(number), (int(partition), offset), now, waited_ms / 1000))
                case ["consumed", partition, offset, value]:
                    self.consumed.append(((int(partition), int(offset)), value, now))
                case ["sent", count]:
                    self.sent = int(count)

    def assert_running(self):
        assert self._process.exit_code() is None, f"{self.name} failed: {self._process.log_tail()}"

    def wait_continues(self):
        """Waits until all records that were sent before now are acknowledged, and the group has received a record."""
        now = time.monotonic()

        def continues():
            self.assert_running()
            later = (number for number, _, at, waited in reversed(self.acknowledged) if at - waited > now)
            first = next(later, None)
            if first is None or not self.consumed or self.consumed[-1][-1] < now:
                return False
            return sum(number < first for number, *_ in self.acknowledged) == first

        until(f"{self.name} continues", continues, 120, 0.2)

    def longest_waits(self, since):
        """How long the producer has waited for an acknowledgement, and the group for a record, in seconds."""
        waits = [waited for *_, at, waited in self.acknowledged if at > since]
        received = [since, *(at for *_, at in self.consumed if at > since)]
        return max(waits), max(later - earlier for earlier, later in itertools.pairwise(received))

    def finish_producing(self):
        """Stops producing, and waits until all records are acknowledged."""
        self._process.stdin.write(b"\n")
        self._process.stdin.flush()

        def has_finished():
            self.assert_running()
            return self.sent is not None

        until(f"all records of {self.name} are acknowledged", has_finished, 60)
        assert self.sent == len(self.acknowledged)

    def written(self):
        """The acknowledged records, as `violations` expects them."""
        return [(at, f"{self.name} {number}") for number, at, *_ in self.acknowledged]

    def read(self):
        """The records that the group has read, as `violations` expects them."""
        return [(at, value) for at, value, _ in self.consumed]

    def kill(self):
        self._process.kill()


def violations(acknowledged, consumed):
    """Compares acknowledged records with those that a group has read. Both are lists of ((partition, offset), "PRODUCER NUMBER").
    A group can read a record again after a rebalance."""
    read = dict(consumed)
    # The producer does not learn the offset of a record that only the response to a later batch acknowledges.
    places = {value: at for at, value in consumed}
    acknowledged = [(places.get(value, at) if at[1] < 0 else at, value) for at, value in acknowledged]
    written = set(acknowledged)
    found = [f"lost: {value} at {at}" for at, value in acknowledged if read.get(at) != value]
    found += [f"not acknowledged: {value} at {at}" for at, value in consumed if (at, value) not in written]
    last = {}
    for (partition, offset), value in sorted(read.items()):
        producer, number = value.split()
        if int(number) <= last.get((partition, producer), -1):
            found.append(f"duplicated or reordered: {value} at {(partition, offset)}")
        last[partition, producer] = int(number)
    return found
