"""What all programs with confluent-kafka do about errors."""

import sys
import time
from collections.abc import Callable

from confluent_kafka import KafkaError, KafkaException


def log(error: object) -> None:
    print(time.strftime("%T"), error, file=sys.stderr, flush=True)


def tolerate(error: KafkaError) -> None:
    """librdkafka recovers from all errors that are not fatal. The ledger notices if it skips a record."""
    assert not error.fatal(), error
    log(error)


def retrying(call: Callable[[], None]) -> None:
    while True:
        try:
            return call()
        except KafkaException as exception:
            if not exception.args[0].retriable():
                raise
            log(exception)


def tolerate_failed_transaction(exception: KafkaException) -> None:
    """Raises all errors after which the transaction cannot be aborted and repeated."""
    # `produce` reports a failed transaction as a wrong state.
    if not exception.args[0].txn_requires_abort() and exception.args[0].code() != KafkaError._STATE:
        raise exception
    log(exception)
