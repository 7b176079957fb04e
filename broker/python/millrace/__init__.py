"""Runs Millrace brokers as child processes, for the tests of applications. Use any Kafka client with them."""

from millrace.broker import Broker, BrokerError, Settings
from millrace.cluster import Cluster

__all__ = ["Broker", "BrokerError", "Cluster", "Settings"]
