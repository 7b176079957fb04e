"""confluent-kafka with its default settings sends numbered records as fast as it can. Arguments: topic, count, bytes."""

import os
import sys

from confluent_kafka import Producer

topic, count, size = sys.argv[1], int(sys.argv[2]), int(sys.argv[3])
errors = []
producer = Producer({"bootstrap.servers": os.environ["MATRIX_BOOTSTRAP"]})
for number in range(count):
    producer.produce(topic, f"{number:0{size}}", on_delivery=lambda error, _: error and errors.append(error))
producer.flush()
sys.exit(f"{len(errors)} records failed: {errors[0]}" if errors else 0)
