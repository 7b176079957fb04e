"""Options and fixtures of all client tests."""

import pytest

from harness import broker as brokers
from harness.paths import MILLRACE, OUTPUT, require


def pytest_addoption(parser):
    parser.addoption(
        "--broker",
        choices=sorted(brokers.KINDS),
        default="millrace",
        help="the broker under test; `kafka` runs the same scenarios against Apache Kafka to check the scenarios",
    )


def pytest_report_header(config):
    return f"broker under test: {config.getoption('broker')}"


@pytest.fixture(scope="session")
def broker_kind(pytestconfig):
    kind = pytestconfig.getoption("broker")
    if kind == "kafka":
        require("kafka-libs")
    else:
        assert MILLRACE.exists(), f"{MILLRACE}, which MILLRACE_BIN names, does not exist"
    return kind


@pytest.fixture(scope="session")
def new_broker(broker_kind, tmp_path_factory):
    """Creates brokers, each in its own directory. They are killed at the end of the session."""
    made = []

    def make(name, **overrides):
        broker = brokers.KINDS[broker_kind](tmp_path_factory.mktemp(name), overrides)
        made.append(broker)
        return broker

    yield make
    for broker in made:
        broker.close()


@pytest.fixture(scope="session")
def output(broker_kind):
    """The directory for results and logs: target/tests-output/BROKER."""
    directory = OUTPUT / broker_kind
    directory.mkdir(parents=True, exist_ok=True)
    return directory
