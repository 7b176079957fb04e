"""Three brokers without any setting for replication survive the loss of one."""

import contextlib
import json
from pathlib import Path
from typing import Any

import pytest

from harness.waiting import until

from .test_groups import DEADLINE_S, Brokers, Member

REPLICATION = ["default.replication.factor", "offsets.topic.replication.factor", "min.insync.replicas"]
INTERNAL = ["__consumer_offsets", "__share_group_state"]


@pytest.mark.ci
def test_a_cluster_that_begins_with_one_broker_survives_its_loss(tmp_path: Path, broker_kind: str) -> None:
    if broker_kind != "millrace":
        pytest.skip("Kafka keeps one replica")
    with contextlib.closing(Brokers(tmp_path, {"share.coordinator.state.topic.num.partitions": 3})) as brokers:

        def in_sync(topic: str) -> set[int]:
            partitions: list[dict[str, Any]] = json.loads(brokers.run(f"topics describe {topic} -o json").stdout)[0]["partitions"]
            return {len(partition["in_sync"]) for partition in partitions}

        first = brokers.brokers[0]
        for broker in brokers.brokers:
            controllers = [voter.partition("@")[2] for voter in broker.overrides.pop("controller.quorum.voters").split(",")]
            broker.overrides = {key: value for key, value in broker.overrides.items() if key not in REPLICATION}
            broker.overrides["process.roles"] = "broker,controller"
            broker.overrides["controller.quorum.bootstrap.servers"] = controllers[0] if broker is first else ",".join(controllers)

        first.start()
        brokers.run("topics create early")
        brokers.run("groups reset billing --topic early --to earliest --yes")
        brokers.run("groups reset workers --queue --topic early --to earliest --yes")
        assert [in_sync(topic) for topic in INTERNAL] == [{1}, {1}]

        brokers.recover()
        until("the internal topics have grown", lambda: all(in_sync(topic) == {3} for topic in INTERNAL), DEADLINE_S, 0.5)
        brokers.run("produce orders", "read\n")
        brokers.run("queues create mailers --topic mails")
        assert [in_sync(topic) for topic in ["early", "orders", "mails"]] == [{1}, {3}, {3}]
        assert brokers.run("config get topic orders min.insync.replicas").stdout == "2\n"

        brokers.run("consume orders --group billing --from-beginning --count 1")
        values = brokers.write("orders", 0, "unread", 10)
        brokers.recover()
        first.kill()
        member = Member(brokers, "confluent-kafka:classic", "billing", "orders")
        member.receives(values)
        assert member.values() == values
