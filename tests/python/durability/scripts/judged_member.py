"""A confluent-kafka consumer that reads from the beginning, and otherwise has the library's defaults.

Its arguments are the brokers, the group, the topic, the group protocol and what it does with a record: `read` nothing, `pause`
the partition at the value `poison`, `crash` there without committing it, or sleep for a number of seconds.
"""

import signal
import sys
import time

from confluent_kafka import Consumer, TopicPartition

# It leaves the group on SIGINT, which a background job inherits as ignored.
signal.signal(signal.SIGINT, signal.default_int_handler)
servers, group, topic, protocol, action = sys.argv[1:]
settings = {"bootstrap.servers": servers, "group.id": group, "client.id": f"{group}-app", "group.protocol": protocol}
# By default, the library also commits a record on which the application has failed.
can_fail = action in ("pause", "crash")
consumer = Consumer({**settings, "auto.offset.reset": "earliest", "enable.auto.offset.store": not can_fail})
consumer.subscribe([topic])
try:
    while True:
        record = consumer.poll(1)
        if record is None or record.error() or action == "read":
            continue
        if not can_fail:
            time.sleep(float(action))
        elif record.value() != b"poison":
            consumer.store_offsets(record)
        elif action == "pause":
            consumer.pause([TopicPartition(topic, record.partition())])
        else:
            sys.exit("cannot process the record")
finally:
    consumer.close()
