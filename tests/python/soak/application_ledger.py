"""What an application has sent, what the brokers have acknowledged, and what each service has processed."""

import random
from collections import defaultdict
from typing import NamedTuple

KEYS = 40


class Record(NamedTuple):
    topic: str
    key: str
    value: str


class ApplicationLedger:
    """Records are numbered from 0, and each value begins with its number. A wrong delivery raises an error at once."""

    def __init__(self) -> None:
        self.records: list[Record] = []
        self.unanswered: set[int] = set()
        # By topic.
        self.acknowledged: dict[str, set[int]] = defaultdict(set)
        # By service: the partition of each record, in the order of the first deliveries.
        self.processed: dict[str, dict[int, int]] = defaultdict(dict)
        # By service: the records from before its first start, and those whose loss Millrace has reported.
        self.excused: dict[str, set[int]] = defaultdict(set)
        self._numbers_by_place: dict[tuple[str, int, int], int] = {}
        self._places_of_invoices: dict[str, tuple[str, int, int]] = {}

    def new_record(self, topic: str, size: int) -> int:
        number = len(self.records)
        choices = random.Random(number)
        is_tombstone = topic == "prices" and choices.random() < 0.2
        value = "" if is_tombstone else f"{number}:Grüße,注文,🙂:{choices.randbytes(size // 2).hex()}"
        self.records.append(Record(topic, f"clé-{choices.randrange(KEYS)}", value))
        self.unanswered.add(number)
        return number

    def acknowledge(self, number: int) -> None:
        self.unanswered.remove(number)
        topic = self.records[number].topic
        self.acknowledged[topic].add(number)
        if topic == "orders":
            self.acknowledged["invoices"].add(number)

    def process(self, service: str, place: tuple[str, int, int], key: str, value: str) -> None:
        """`place` has the topic, partition and offset. A record may arrive again, and a producer may have stored it twice."""
        topic, partition, _ = place
        number = int(value.partition(":")[0])
        expected = self.records[number]
        if topic == "invoices":
            expected = Record(topic, key, expected.value)
            first = self._places_of_invoices.setdefault(key, place)
            assert first == place, f"the order at {key} has invoices at {first} and {place}"
        is_intact = Record(topic, key, value) == expected
        assert is_intact, f"{service} has received a changed record {number} at {place}"
        earlier = self._numbers_by_place.setdefault(place, number)
        assert earlier == number, f"{service} has received record {number} at {place}, which had record {earlier}"
        self.processed[service].setdefault(number, partition)

    def unprocessed(self, service: str, numbers: set[int]) -> set[int]:
        return numbers - self.processed[service].keys() - self.excused[service]

    def keys_out_of_order(self, service: str, numbers: set[int]) -> set[str]:
        """`numbers` must be the records of a single producer."""
        by_key = defaultdict(list)
        for number in filter(numbers.__contains__, self.processed[service]):
            by_key[self.records[number].key].append(number)
        return {key for key, received in by_key.items() if received != sorted(received)}

    def latest_values(self, topic: str) -> dict[str, str]:
        """What a compacted topic with a single producer must have, without its deleted keys."""
        latest = {self.records[number].key: self.records[number].value for number in sorted(self.acknowledged[topic])}
        return {key: value for key, value in latest.items() if value}
