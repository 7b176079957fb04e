"""Three brokers with the topic `orders`, another cluster with ACLs, and a single broker."""

from collections.abc import Callable

import pytest

from harness.broker import Broker, MillraceCluster

from .support import Commands, secure


@pytest.fixture(scope="session")
def cluster(broker_kind, tmp_path_factory):
    if broker_kind != "millrace":
        pytest.skip("the tests look at the brokers of Millrace")
    brokers = MillraceCluster(tmp_path_factory.mktemp("records"))
    try:
        commands = Commands(brokers.start())
        commands.write_orders("orders")
        yield commands
    finally:
        brokers.close()


@pytest.fixture(scope="session")
def orders(cluster):
    return cluster.records("orders")


@pytest.fixture(scope="session")
def secured(cluster, new_broker):
    return secure(new_broker("records-secured", **{"log.cleaner.backoff.ms": 100}))


@pytest.fixture(scope="session")
def single(broker_kind: str, new_broker: Callable[..., Broker]) -> Commands:
    """One broker with default settings."""
    if broker_kind != "millrace":
        pytest.skip("the tests need a broker of Millrace")
    return Commands(new_broker("records-single").start())
