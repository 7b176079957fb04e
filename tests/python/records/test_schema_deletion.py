"""`millrace schemas delete` leaves records readable and topics writable."""

import json
from base64 import b64encode
from collections.abc import Callable
from typing import Any
from urllib.request import Request, urlopen

import pytest

from harness.ports import free_port
from harness.waiting import until

from .support import Commands, allow, avro_record, secure

pytestmark = pytest.mark.xdist_group("records")


@pytest.fixture(scope="module")
def users(broker_kind: str, new_broker: Callable[..., Any]) -> tuple[Commands, Commands]:
    """A separate broker, because the command reads all topics."""
    if broker_kind != "millrace":
        pytest.skip("Kafka has no registry")
    api = {"http.api.listen": f"127.0.0.1:{free_port()}", "http.api.listener.name": "PLAINTEXT"}
    return secure(new_broker("schema-deletion", **api))


def test_a_schema_stays_while_any_topic_has_a_record_of_it(users: tuple[Commands, Commands]) -> None:
    admin, _ = users
    admin.register("sales-value", avro_record(item="string"))
    guid = json.loads(admin.out("schemas show sales-value -o json"))["guid"].replace("-", "")
    admin.run("topics create sales archive")
    admin.run("produce sales --schema sales-value", '{"item": "book"}')
    # More than a fetch returns.
    admin.run("produce archive", ("x" * 1000 + "\n") * 3000)
    in_header = {"value": "\0", "headers": [{"key": "__value_schema_id", "value_hex": f"01{guid}"}]}
    admin.run("produce archive --format json", json.dumps(in_header))

    remove = "schemas delete sales-value --permanent --yes"
    assert "not deleted yet" in admin.error(remove)
    assert "delete version 1 of sales-value?" in admin.error("schemas delete sales-value", 2)
    assert "there is no version 2" in admin.error("schemas delete sales-value 2 --yes")
    admin.run("schemas delete sales-value --yes")
    assert "sales-value" not in admin.out("schemas list")
    assert "deleted already" in admin.error("schemas delete sales-value --yes")
    assert "offset 0 of sales-0 has version 1" in admin.error(remove)
    assert admin.out("consume sales --to latest --decode") == '{"item":"book"}\n'
    admin.run("topics trim sales --before latest --yes")
    assert "offset 3000 of archive-0 has version 1" in admin.error(remove)
    admin.run("topics trim archive --before latest --yes")
    assert json.loads(admin.out(f"{remove} -o json")) == {"subject": "sales-value", "versions": [1], "permanent": True}
    assert "not found" in admin.error(remove)


def test_a_scheduled_job_keeps_its_schema(users: tuple[Commands, Commands]) -> None:
    admin, _ = users
    admin.register("later-value", '"null"')
    admin.run("topics create later")
    value = json.loads(admin.out("schemas show later-value -o json"))["id"].to_bytes(5, "big")
    body = {"records": [{"id": "tomorrow", "value": b64encode(value).decode(), "delayMs": 86_400_000}]}
    admin.run("scheduled add later plain --in 2h")
    url = f"http://{admin.broker.overrides['http.api.listen']}/topics/later/scheduled"
    urlopen(Request(url, json.dumps(body).encode(), {"Content-Type": "application/vnd.kafka.binary.v2+json"}), timeout=90).close()
    admin.run("schemas delete later-value --yes")
    assert "the scheduled job 'tomorrow'" in admin.error("schemas delete later-value --permanent --yes")
    admin.run("scheduled cancel later tomorrow")
    admin.run("schemas delete later-value --permanent --yes")


def test_a_topic_that_validates_keeps_its_latest_version(users: tuple[Commands, Commands]) -> None:
    admin, _ = users
    for kind in ["int", "long"]:
        admin.register("counts-value", avro_record(count=kind))
    admin.run("topics create counts --config value.schema.validation=record")
    for version in ["", "2"]:
        assert "validates its records" in admin.error(f"schemas delete counts-value {version} --yes")
    assert "warning: 'counts' validates" in admin.run("schemas delete counts-value 1 --yes").stderr
    admin.run("produce counts --schema counts-value", '{"count": 1}')
    admin.run("schemas delete counts-value 1 --permanent --yes")
    assert "version 2 of counts-value" in admin.out("schemas delete counts-value --yes --force")


def test_a_topic_that_cannot_be_read_prevents_the_removal(users: tuple[Commands, Commands]) -> None:
    admin, shop = users
    admin.register("closed-value", avro_record(closed="int"))
    admin.run("topics create closed")
    admin.run("produce closed --schema closed-value", '{"closed": 1}')
    admin.run("schemas delete closed-value --yes")
    allow(admin, "Delete", "--topic closed")
    until("the ACL applies", lambda: "closed" in shop.out("topics list"))
    assert "cannot check whether the schema is in use" in shop.error("schemas delete closed-value --permanent --yes")
    shop.run("schemas delete closed-value --permanent --yes --force")
