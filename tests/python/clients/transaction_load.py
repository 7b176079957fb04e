"""The load of tests/bench/transactions.py with librdkafka. It takes the same lines as TransactionLoad.java."""

import functools
import sys

from confluent_kafka import Producer


@functools.cache
def start(brokers: str, transactional_id: str) -> Producer:
    producer = Producer({"bootstrap.servers": brokers, "transactional.id": transactional_id})
    producer.init_transactions()
    return producer


def main() -> None:
    for line in sys.stdin:
        count, brokers, transactional_id = line.split()
        producer = start(brokers, transactional_id)
        for _ in range(int(count)):
            producer.begin_transaction()
            for number in range(10):
                producer.produce("load", bytes(100), partition=number % 3)
            producer.commit_transaction()
        print("done", flush=True)


if __name__ == "__main__":
    main()
