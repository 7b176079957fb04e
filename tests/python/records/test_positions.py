"""Positions that are numbers of records or local times."""

import json
import struct
from pathlib import Path

import pytest

from .support import Commands

pytestmark = pytest.mark.xdist_group("records")


def test_the_last_ten_are_records_and_not_offsets(cluster: Commands) -> None:
    def values(options: str) -> list[int]:
        return [int(value) for value in cluster.out(f"consume tail --until-end {options}").split()]

    cluster.run("topics create tail --partitions 2")
    cluster.client("single-transactions", "tail", *["commit"] * 12, "abort", "abort")
    nothing = cluster.run("consume tail -e")
    assert nothing.stdout == "" and "--from-beginning" in nothing.stderr
    assert values("--from -3 --isolation read-uncommitted") == [11, 12, 13]
    assert values("--from -3") == [9, 10, 11]
    assert values("--from -5 --to -2") == [7, 8, 9]
    cluster.run("groups reset tail-readers --topic tail --to -10 --yes")
    [change, _] = json.loads(cluster.out("groups reset tail-readers --to latest --dry-run -o json"))
    assert values(f"--from {change['from']}") == list(range(2, 12))
    assert "has no records before" in cluster.run("topics trim tail --before -13 --yes").stderr
    assert "transaction markers" in cluster.run("topics trim tail --before -10 --yes").stderr
    assert values("--from-beginning") == list(range(2, 12))


@pytest.mark.long
def test_large_aborted_and_open_transactions_do_not_count(cluster: Commands) -> None:
    cluster.run("topics create long-tail --partitions 1")
    cluster.client("transactions", "long-tail", "commit", "abort", "commit", "abort", "open")
    cluster.run("topics trim long-tail --before -1600 --yes")
    assert len(cluster.records("long-tail")[0]) == 1600
    assert "a transaction is open" in cluster.run("groups reset long-tail --topic long-tail --to -10 --dry-run").stderr
    cluster.run("transactions abort long-tail:0 --yes")


def test_a_local_time_needs_no_file_for_its_zone(cluster: Commands, tmp_path: Path) -> None:
    # With an empty directory, the program would use the zones of the machine.
    (tmp_path / "UTC").write_bytes(struct.pack(">4s16x6l6x4s", b"TZif", 0, 0, 0, 0, 1, 4, b"UTC"))
    local = Commands(cluster.broker)
    local.run("topics create hours --partitions 1 --config retention.ms=-1")
    midnight_utc_ms = 1_769_817_600_000
    hours = [{"value": hour, "timestamp_ms": midnight_utc_ms + hour * 3_600_000} for hour in range(24)]
    local.run("produce hours --format json", "\n".join(map(json.dumps, hours)))
    local.environment |= {"TZDIR": str(tmp_path), "TZ": "Asia/Shanghai"}
    done = local.run("topics trim hours --before '2026-01-31 12:00' --yes")
    assert done.stdout == "deleted 4 records of hours-0, before offset 4\n"
    assert "2026-01-31 12:00:00 +08:00 (Asia/Shanghai)" in done.stderr
    assert "2026-01-31 12:00:00.000" in local.out("consume hours --from-beginning --count 1 --verbose")
    assert "add its offset" in local.run("consume hours --field 'at>=2026-01-31 12:00'").stderr
    assert "in brackets" in local.error("topics trim hours --before 2026-01-31T20:00[Asia/Tokyo] --yes", 2)
    local.environment["TZ"] = "Asia/Shangai"
    assert "TZ=Asia/Shangai is not a known" in local.error("topics trim hours --before '2026-01-31 20:00' --yes", 2)
    assert local.out("topics trim hours --before 2026-01-31T13:00+08:00 --yes").startswith("deleted 1 record ")


def committed(cluster: Commands, group: str) -> int:
    return json.loads(cluster.out(f"groups describe {group} -o json"))[0]["partitions"][0]["committed"]


def test_a_skip_moves_nothing_once_the_group_has_moved_on(cluster: Commands) -> None:
    cluster.run("topics create skipped --partitions 1")
    # The records have the offsets 0, 2 and 4.
    cluster.client("single-transactions", "skipped", "commit", "commit", "commit")
    for offset in [0, 2]:
        skip = f"groups reset skipping --topic skipped:0@{offset} --shift 1 --yes"
        cluster.run("groups reset skipping --topic skipped:0@4 --shift 1 --yes", status=1)
        cluster.run(skip)
        assert f"is at offset {offset + 1} of skipped-0, not at {offset}" in cluster.run(skip, status=1).stderr
        assert committed(cluster, "skipping") == offset + 1

    assert "counts from 4" in cluster.run("groups reset skipping --topic skipped:0@3 --shift 1 --yes").stderr
    assert committed(cluster, "skipping") == 5

    for selection in ["skipped@3", "skipped:0,1@3", "skipped:0@", "skipped:0@-1"]:
        assert "orders:3@1207" in cluster.run(f"groups reset skipping --topic {selection} --shift 1 --yes", status=2).stderr


def test_a_reset_warns_outside_the_log_and_refuses_a_unix_time(cluster: Commands) -> None:
    cluster.run("topics create clamped --partitions 1")
    cluster.client("single-transactions", "clamped", "commit", "commit")
    cluster.run("groups reset clamping --topic clamped --to 1 --yes")
    for number in [1798880000, 1798880000000, 1798880000000000000]:
        assert "--to @1798880000000 " in cluster.run(f"groups reset clamping --to {number} --yes", status=1).stderr
    assert committed(cluster, "clamping") == 1

    warnings = {"--to 99": "99 is beyond the end", "--shift 9": "10 is beyond the end", "--shift -2": "before the start", "--to 2099-01-01": "future"}
    for option, warning in warnings.items():
        assert warning in cluster.run(f"groups reset clamping {option} --dry-run").stderr
    for option in ["--to 0", "--to 3", "--shift -1", "--to latest", "--to 1h"]:
        assert "warning" not in cluster.run(f"groups reset clamping {option} --dry-run").stderr
