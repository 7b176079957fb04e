"""The main loop of the services in Python; ../services.py describes the commands and the output."""

import os
import sys
import threading
import traceback
from collections.abc import Callable
from typing import Protocol

BOOTSTRAP = os.environ["MATRIX_BOOTSTRAP"]

stopping = threading.Event()
_output = threading.Lock()


class Sender(Protocol):
    def send(self, number: str, topic: str, key: str, value: str) -> None: ...

    def close(self) -> None: ...


def report(*words: object) -> None:
    with _output:
        print(*words, flush=True)


def report_delivery(number: str, error: object) -> None:
    report(f"acknowledged {number}" if error is None else f"failed {number} {error!r}")


def _fail(failure: threading.ExceptHookArgs) -> None:
    traceback.print_exception(failure.exc_value)
    os._exit(1)


def main(new_sender: Callable[[], Sender], consume: Callable[[str, str], None]) -> None:
    """`consume` gets a group and a topic, and runs until `stopping` is set."""

    def run_consumer(group: str, topic: str) -> None:
        consume(group, topic)
        report("stopped")

    threading.excepthook = _fail
    sender = None
    for line in sys.stdin:
        match line.removesuffix("\n").split(" "):
            case ["send", number, topic, key, value]:
                sender = sender or new_sender()
                sender.send(number, topic, key, value)
            case ["renew"]:
                if sender:
                    sender.close()
                sender = None
            case ["start", group, topic]:
                stopping.clear()
                threading.Thread(target=run_consumer, args=(group, topic), daemon=True).start()
            case ["stop"]:
                stopping.set()
            case _:
                raise ValueError(line)
    os._exit(0)
