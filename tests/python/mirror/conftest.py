"""One broker for each side, and mirror processes that end with their test."""

from collections.abc import Callable, Iterator

import pytest

from harness.broker import Broker
from harness.process import Process
from records.support import Commands

from .support import StartMirror, source_options


@pytest.fixture(scope="session", autouse=True)
def _only_millrace(broker_kind: str) -> None:
    if broker_kind != "millrace":
        pytest.skip("mirrors need a broker of Millrace")


@pytest.fixture(scope="session")
def source(new_broker: Callable[..., Broker]) -> Commands:
    return Commands(new_broker("mirror-source", **{"log.cleaner.backoff.ms": 100}).start())


@pytest.fixture(scope="session")
def target(new_broker: Callable[..., Broker]) -> Commands:
    return Commands(new_broker("mirror-target").start())


@pytest.fixture
def start_mirror() -> Iterator[StartMirror]:
    """Starts `millrace mirror run ARGUMENTS` with the logins of both sides."""
    processes: list[Process] = []

    def start(source: Commands, target: Commands, arguments: str) -> Process:
        processes.append(target.start(f"mirror run {arguments} {source_options(source)}"))
        return processes[-1]

    yield start
    for process in processes:
        process.kill()
        print(f"{process.log}:\n{process.log_tail()}")
    for process in processes:
        assert "panicked at" not in process.log.read_text(errors="replace"), process.log
