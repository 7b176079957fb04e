"""Without options, the commands show no aborted record, write no broken one, and leave no access behind."""

import json
import os
import stat
import subprocess
from collections.abc import Callable
from urllib.request import urlopen

import pytest

from harness.broker import Broker

from .support import Commands, allow, secure

pytestmark = pytest.mark.xdist_group("records")


@pytest.mark.ci
def test_consume_and_searches_read_committed_records(single: Commands) -> None:
    def search(query: str = "") -> dict:
        with urlopen(f"http://localhost:{single.broker.http_port}/api/search?topics=ledger&from_ms=1{query}", timeout=90) as response:
            return json.load(response)

    single.run("topics create ledger")
    single.client("single-transactions", "ledger", "commit", *["abort"] * 5, "commit")
    for options in ["--from-beginning --until-end", "--group audit --from-beginning --until-end", "--to latest", "--from -2 --count 2"]:
        done = single.run(f"consume ledger {options}")
        assert done.stdout == "0\n6\n" and "warning" not in done.stderr, options
    assert [record["value"] for record in search()["records"]] == ["0", "6"]

    for option in ["--isolation read-uncommitted", "-X isolation.level=read_uncommitted"]:
        assert len(single.lines(f"consume ledger --to latest {option}")) == 7
    assert len(single.out("kafka-console-consumer --topic ledger --from-beginning --max-messages 7").split()) == 7
    assert [record["aborted"] for record in search("&isolation=read_uncommitted")["records"]] == [False, *[True] * 5, False]

    single.client("transactions", "ledger", "open")
    for options in ["--from-beginning --until-end", "--to latest"]:
        done = single.run(f"consume ledger {options}")
        assert done.stdout == "0\n6\n" and "from offset 14 on are left out" in done.stderr, options
    found = search()
    assert len(found["records"]) == 2 and found["open_transactions"] == [{"topic": "ledger", "partition": 0, "offset": 14}]
    single.run("transactions abort ledger:0 --yes")


@pytest.mark.parametrize("encoding", ["utf-16", "utf-16-le", "utf-16-be"])
def test_produce_refuses_utf_16(single: Commands, encoding: str) -> None:
    (single.directory / encoding).write_text("first\r\nsecond", encoding)
    single.run(f"topics create {encoding}")
    assert "looks like UTF-16" in single.error(f"produce {encoding} --file {encoding}")
    assert single.lines(f"consume {encoding} --to latest") == []
    single.run(f"produce {encoding} --file {encoding} --raw")
    single.run(f"produce {encoding} --file {encoding} --format whole")
    single.run(f"produce {encoding}", "\0\0\0\0\1binary\n")
    assert len(single.lines(f"consume {encoding} --to latest")) == 4


def test_a_saved_file_is_closed_to_other_users(single: Commands) -> None:
    single.run("topics create private")
    subprocess.run(single.argv("topics save private private.jsonl"), cwd=single.directory, umask=0o022, check=True, timeout=150)
    assert stat.S_IMODE(os.stat(single.directory / "private.jsonl").st_mode) == 0o640


def test_a_new_user_inherits_no_acls(secured: tuple[Commands, Commands]) -> None:
    admin, _ = secured
    admin.run("users grant stayer --consume payroll")
    for option, verdict in [("--keep-acls", "allowed"), ("", "denied")]:
        admin.run("users create leaver --replace")
        admin.run("users grant leaver --consume payroll --group 'pay*'")
        deleted = admin.out(f"users delete leaver --yes {option}")
        admin.run("users create leaver")
        assert admin.out("users explain leaver read topic:payroll").startswith(verdict)
    assert deleted == "Deleted user leaver and its 3 ACLs.\n"
    assert admin.out("users explain stayer read topic:payroll").startswith("allowed")


def test_deleting_a_user_opens_no_topic_to_everyone(single: Commands, new_broker: Callable[..., Broker]) -> None:
    admin, shop = secure(new_broker("records-open", **{"allow.everyone.if.no.acl.found": "true"}))
    allow(admin, "Read", "--topic pay --resource-pattern-type prefixed")
    admin.run("users grant other --consume pay")
    assert "would open that to everyone" in admin.error("users delete shop --yes")
    admin.run("users grant other --consume 'p*'")
    assert "its own ACLs" in shop.error("users delete shop --yes")
    assert admin.out("users delete shop --yes") == "Deleted user shop and its 1 ACL.\n"
