"""Mistakes that would lose, skip, change or expose records are refused, or give a warning."""

import json
import socket
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import pytest

from harness.broker import MillraceBroker
from harness.ports import free_port
from harness.waiting import until
from http_api.support import Api, basic, records

from .support import Commands, allow, secure

pytestmark = pytest.mark.xdist_group("records")


class Secured:
    """A broker with ACLs, a backup and the HTTP API."""

    def __init__(self, directory: Path, store: Path, settings: dict[str, str]) -> None:
        self.store, self.api = store, Api([free_port()])
        http = {"http.api.listen": f"127.0.0.1:{self.api.ports[0]}", "http.api.listener.name": "PLAINTEXT"}
        self.broker = MillraceBroker(directory, {"object.storage.url": store.as_uri(), **http, **settings})
        self.admin, self.shop = secure(self.broker)


@pytest.fixture
def node(broker_kind: str, tmp_path: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Secured]:
    if broker_kind != "millrace":
        pytest.skip("Kafka lacks these safeguards")
    node = Secured(tmp_path, tmp_path_factory.mktemp("store"), {})
    yield node
    node.broker.close()


def test_a_transaction_with_a_hidden_id_is_not_taken_for_a_hanging_one(node: Secured) -> None:
    admin, shop = node.admin, node.shop
    admin.run("topics create paid --partitions 1")
    admin.client("transactions", "paid", "open")
    allow(admin, "Alter", "--cluster")
    allow(admin, "Read", "--topic paid")

    def is_refused() -> None:
        assert "Describe on all transactional ids" in shop.error("transactions abort paid:0 --yes")
        assert [json.loads(user.out("transactions -o json"))[0]["state"] for user in (shop, admin)] == ["unknown", "open"]

    is_refused()
    allow(admin, "Write", "--transactional-id *")
    denial = "--deny-principal User:shop --operation Describe --transactional-id pa --resource-pattern-type prefixed"
    admin.run(f"kafka-acls --add {denial}")
    is_refused()
    admin.run(f"kafka-acls --remove --force {denial}")
    assert shop.out("transactions abort paid:0 --yes") == "aborted the transaction of paid\n"


def status_of(port: int, route: str, headers: dict[str, str], version: str = "1.1") -> int:
    fields = {"Host": f"127.0.0.1:{port}", "Connection": "close", "Content-Length": "4", **headers}
    lines = [f"{route} HTTP/{version}", *(f"{name}: {value}" for name, value in fields.items()), "", "info"]
    with socket.create_connection(("127.0.0.1", port), timeout=60) as connection, connection.makefile("rb") as response:
        connection.sendall("\r\n".join(lines).encode())
        return int(response.readline().split()[1])


def test_the_clients_of_a_proxy_are_not_local(cluster: Commands) -> None:
    port = cluster.broker.http_port
    for route in ["GET /api/records?topic=orders", "PUT /log-level"]:
        assert status_of(port, route, {}) == 200
        assert status_of(port, route, {}, "1.0") == 403, "this is how nginx forwards a request"
        for name in ["Forwarded", "Via", "X-Forwarded-For", "X-Real-IP", "X-Envoy-Internal", "l5d-client-id"]:
            assert status_of(port, route, {name: "127.0.0.1"}) == 403, name
    assert status_of(port, "GET /api/status", {"Via": "1.1 proxy"}) == 200


def test_a_login_through_a_proxy_needs_tls_and_has_no_local_address(node: Secured) -> None:
    node.admin.run("produce salaries", "1\n")
    node.admin.run("config set broker default http.records.enable=true")

    def statuses() -> list[int]:
        ways = [{}, {"X-Forwarded-Proto": "https"}, {"X-Forwarded-Proto": "http"}]
        return [status_of(node.broker.http_port, "GET /api/records?topic=salaries", basic("shop", "secret") | way) for way in ways]

    allow(node.admin, "Read", "--topic salaries --allow-host 127.0.0.1")
    assert statuses() == [200, 403, 403]
    allow(node.admin, "Read", "--topic salaries")
    assert statuses() == [200, 200, 403]


def test_a_list_of_records_without_its_type_is_refused(node: Secured) -> None:
    form = "application/x-www-form-urlencoded"
    status, reply = node.api.call("/topics/sent", records("a", "b"), form)
    assert (status, "application/vnd.kafka" in reply["message"]) == (415, True)
    node.api.ok("/topics/sent", {"records": [1, 2]}, form)
    node.api.ok("/topics/sent", records("c"), "application/json")
    assert [json.loads(record["value"]) for record in node.api.read("sent")] == [{"records": [1, 2]}, records("c")]


def test_a_commit_beyond_the_end_gives_a_warning(cluster: Commands) -> None:
    cluster.run("topics create shortened --partitions 1")
    cluster.run("produce shortened", "a\nb\n")
    cluster.run("groups reset ahead --topic shortened --to earliest --yes")
    cluster.client("commit", "ahead", "shortened", 5)

    def warns(text: str) -> list[bool]:
        results = map(cluster.run, ["groups describe ahead", "groups list", "cluster health --wait"])
        return [text in done.stdout + done.stderr for done in results]

    assert warns("can skip new records in 1 partition: it has committed offset 5 of shortened-0, which ends at 2") == [True] * 3
    cluster.run("groups reset ahead --to latest --yes")
    assert warns("can skip") == [False] * 3


def test_the_topic_of_the_registry_is_neither_deleted_nor_left_out_of_the_backup(node: Secured) -> None:
    assert node.api.ok("/subjects/a/versions", {"schema": '"string"'}) == {"id": 1}
    assert "schema.registry.mode=follow" in node.admin.error("topics delete _schemas --yes")
    assert "must stay in the backup" in node.admin.error("config set topic _schemas object.storage.backup.enable=false")
    assert node.api.ok("/subjects/b/versions", {"schema": '"int"'}) == {"id": 2}
    node.admin.run("config set broker default schema.registry.mode=follow")
    node.admin.run("topics delete _schemas --yes")
    assert node.api.call("/subjects/c/versions", {"schema": '"long"'})[0] == 422


def test_a_restore_warns_of_revoked_access_and_of_topics_without_records(node: Secured, tmp_path: Path) -> None:
    node.admin.run("topics create cache --config object.storage.backup.enable=false")
    node.admin.run("topics create kept")
    until("the backup has begun", lambda: any(node.store.glob("*/points/*")), 60)
    node.admin.run("backup now")
    node.broker.stop()
    restored = Secured(tmp_path / "restored", node.store, {"object.storage.restore.from": "latest"}).broker
    restored.stop()
    log = restored.log.read_text()
    assert "ACLs that were revoked after" in log
    assert [f"topic {name} is restored without records" in log for name in ("cache", "kept")] == [True, False]


@pytest.mark.long
def test_a_topic_that_the_user_may_not_describe_does_not_fail_its_group(secured: tuple[Commands, Commands], request: pytest.FixtureRequest) -> None:
    admin, shop = secured
    admin.run("topics create audits --partitions 1")
    admin.run("produce audits", "first audit\n")
    allow(admin, "Describe", "--group auditors")
    member = admin.start("consume audits --group auditors --from-beginning")
    request.addfinalizer(member.kill)
    until(member.log_tail, lambda: "first audit" in member.log_tail(), 90)
    [group] = json.loads(shop.out("groups describe auditors -o json"))
    assert (group["lag"], [partition["end"] for partition in group["partitions"]]) == (None, [None])
    assert "auditors" in shop.out("groups list auditors")


def test_a_verdict_includes_only_the_topics_that_the_user_may_describe(secured: tuple[Commands, Commands]) -> None:
    admin, shop = secured
    for topic in ["bonuses", "menus"]:
        admin.run(f"topics create {topic} --partitions 1")
    admin.run("produce bonuses", "unread\n")
    admin.run("config set group canteen consumer.patience.ms=1")
    admin.run("groups reset canteen --topic bonuses --topic menus --to earliest --yes")
    allow(admin, "Describe", "--group canteen --topic menus")
    assert [json.loads(user.out("groups describe canteen -o json"))[0]["verdict"] for user in (admin, shop)] == ["no-members", "caught-up"]

    request = urllib.request.Request(f"http://localhost:{admin.broker.http_port}/api/group?name=canteen", headers={"authorization": "Basic c2hvcDpzZWNyZXQ="})
    with urllib.request.urlopen(request, timeout=60) as response:
        page = response.read().decode()
    assert json.loads(page)["summary"]["cause"] == "caught-up" and "bonuses" not in page
