"""A member of kafka-python 3 whose polls are shorter than a rebalance. It prints each value, and each loss of its partitions.

Its arguments are the brokers and a key of `SETTINGS`. It reads the topic `orders`, and after the value `subscribe` also `refunds`.
"""

import sys

from kafka import ConsumerRebalanceListener, KafkaConsumer
from kafka.coordinator.assignors.cooperative_sticky import CooperativeStickyAssignor

servers, kind = sys.argv[1:]
SETTINGS = {
    "eager": {},
    "cooperative": {"partition_assignment_strategy": [CooperativeStickyAssignor]},
    "static": {"group_instance_id": "only"},
}


class Listener(ConsumerRebalanceListener):
    def on_partitions_assigned(self, assigned):
        pass

    def on_partitions_revoked(self, revoked):
        pass

    def on_partitions_lost(self, lost):
        print("lost", flush=True)


consumer = KafkaConsumer(bootstrap_servers=servers, group_id="billing", auto_offset_reset="earliest", metadata_max_age_ms=500, **SETTINGS[kind])
consumer.subscribe(["orders"], listener=Listener())
while True:
    for records in consumer.poll(timeout_ms=1).values():
        for record in records:
            print(record.value.decode(), flush=True)
            if record.value == b"subscribe":
                consumer.subscribe(["orders", "refunds"], listener=Listener())
