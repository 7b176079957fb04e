"""The fixtures for pytest, which finds them when the package is installed."""

from collections.abc import Iterator

import pytest

from millrace import Broker, Cluster, Settings


@pytest.fixture
def millrace_settings() -> Settings:
    """Settings for `millrace_broker` and `millrace_cluster`. Define a fixture with this name to change them."""
    return {}


@pytest.fixture
def millrace_broker(millrace_settings: Settings) -> Iterator[Broker]:
    """An empty broker for this test."""
    with Broker(millrace_settings) as broker:
        yield broker
        # pytest shows it if the test has failed.
        print(broker.log())


@pytest.fixture
def millrace_cluster(millrace_settings: Settings) -> Iterator[Cluster]:
    """An empty cluster of three brokers for this test."""
    with Cluster(millrace_settings) as cluster:
        yield cluster
        print(cluster.log())
