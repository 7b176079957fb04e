"""Positions that are numbers of records or local times."""

import pytest

from .support import Commands

pytestmark = pytest.mark.xdist_group("records")


def test_the_last_ten_are_records_and_not_offsets(cluster: Commands) -> None:
    def values(options: str) -> list[int]:
        return [int(value) for value in cluster.out(f"consume tail --until-end {options}").split()]

    cluster.run("topics create tail --partitions 2")
    cluster.client("single-transactions", "tail", *["commit"] * 12, "abort", "abort")
    assert values("--from -3") == [11, 12, 13]
    assert values("--from -3 --isolation read-committed") == [9, 10, 11]
    assert values("--from -5 --to -2") == [9, 10, 11]
    assert "has no records before" in cluster.run("topics trim tail --before -13 --yes").stderr
    assert "transaction markers" in cluster.run("topics trim tail --before -10 --yes").stderr
    assert values("--from-beginning --isolation read-committed") == list(range(2, 12))


@pytest.mark.long
def test_large_aborted_and_open_transactions_do_not_count(cluster: Commands) -> None:
    cluster.run("topics create long-tail --partitions 1")
    cluster.client("transactions", "long-tail", "commit", "abort", "commit", "abort", "open")
    cluster.run("topics trim long-tail --before -1600 --yes")
    assert len(cluster.records("long-tail")[0]) == 1600
    cluster.run("transactions abort long-tail:0 --yes")
