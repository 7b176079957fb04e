"""What `millrace mirror status` and `promote` say of topics, records and groups that would stay at the source."""

import contextlib
import functools
import json
import os
import re
import signal
import socket
import struct
import threading
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator

import pytest

from harness.broker import Broker
from harness.ports import free_port
from harness.waiting import until
from records.support import Commands, avro_record

from .relay import FETCH, LIST_GROUPS, PRODUCE, Relay
from .support import StartMirror, attempt, offsets, read, source_options, wait_for_copy
from .test_commands import (
    SOON,
    commit,
    commits,
    create,
    groups,
    setting,
    status,
    wait_for,
    write,
)
from .wire import Topic, string

pytestmark = pytest.mark.long


@pytest.fixture
def relayed(new_broker: Callable[..., Broker]) -> Iterator[tuple[Commands, Relay]]:
    broker = new_broker("mirror-relayed", **{"log.cleaner.backoff.ms": 100})
    with contextlib.closing(broker), contextlib.closing(Relay(broker.port)) as relay:
        broker.overrides["advertised.listeners"] = f"PLAINTEXT://{relay.address}"
        yield Commands(broker.start(), ["--bootstrap-server", relay.address]), relay


def warnings(target: Commands, topic: str) -> str:
    return "\n".join(status(target, topic).get("warnings", []))


def wait_for_warning(target: Commands, topic: str, text: str) -> str:
    until(lambda: f"the status warns of {text}: {status(target, topic)}", lambda: text in warnings(target, topic), 40, 0.3)
    return warnings(target, topic)


def fetch(port: int, path: str, timeout_s: float = 10) -> tuple[int, str]:
    try:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}{path}", timeout=timeout_s) as response:
            return response.status, response.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode()


def suggested(text: str, start: str) -> list[str]:
    return re.findall(rf"`millrace ({start} [^`]+)`", text)


def test_a_selected_topic_without_a_mirror_blocks_the_promotion(source: Commands, target: Commands, start_mirror: StartMirror) -> None:
    create(source, "left", 10)
    mirror = start_mirror(source, target, "left 'left*'")
    wait_for_copy(source, target, "left", mirror)
    create(target, "left-eu", 1)
    create(source, "left-eu", 100)

    refusal = target.error(f"mirror promote 'left*' {SOON}", 3)
    assert "'left-eu' exists on the target" in refusal and "nothing was promoted" in refusal
    listed = json.loads(target.run("mirror status 'left*' -o json", status=3).stdout)
    assert [(entry["topic"], entry["state"]) for entry in listed] == [("left", "mirroring"), ("left-eu", "unmirrored")]
    assert "left-eu" not in target.out("mirror status 'left*' --exclude '*-eu'")

    mirror.kill()
    mirror = start_mirror(source, target, "left 'left*' --exclude left-eu")
    wait_for(0, lambda: attempt(target, "mirror status 'left*'").returncode)
    assert "WARN" not in mirror.log.read_text()

    mirror.kill()
    start_mirror(source, target, "left 'left*'")
    wait_for("unmirrored", lambda: status(target, "left-eu").get("state"))
    assert target.out(f"mirror promote 'left*' --exclude left-eu {SOON}") == "promoted left\n"


def test_a_group_that_also_reads_a_topic_without_a_mirror_is_named(source: Commands, target: Commands, start_mirror: StartMirror) -> None:
    for topic in ["joined", "refunds"]:
        create(source, topic, 400)
        commit(source, "joiner", topic, "latest")
    commit(source, "single", "joined", "latest")
    start_mirror(source, target, "joined joined")

    [warning] = wait_for_warning(target, "joined", "'refunds'").splitlines()
    assert "'joiner'" in warning
    wait_for({"joiner": "ready", "single": "ready"}, lambda: groups(target, "joined"))
    assert target.out("mirror status joined").count("can start on the target") == 1

    # Another process can mirror that topic.
    wait_for_copy(source, target, "refunds", start_mirror(source, target, "refunds refunds"))
    assert warnings(target, "joined") == ""


def test_a_group_that_has_gone_back_keeps_its_progress(source: Commands, target: Commands, start_mirror: StartMirror) -> None:
    create(source, "back", 2000)
    commit(source, "back", "back", 200)
    start_mirror(source, target, "back back")
    wait_for({0: 200}, lambda: commits(target, "back"))
    commit(target, "back", "back", 500)
    wait_for({"back": "moved"}, lambda: groups(target, "back"))

    commit(source, "back", "back", 1500)
    assert "has read 1000 records at the source" in target.error(f"mirror promote back --use-target back {SOON}", 3)
    assert (groups(target, "back"), commits(target, "back")) == ({"back": "returned"}, {0: 500})

    [command] = suggested(target.out("mirror status back"), "kafka-consumer-groups")
    target.run(command.replace("--bootstrap-server TARGET", ""))
    wait_for({"back": "ready"}, lambda: groups(target, "back"))
    assert target.out("consume back --group back --count 1 --format %o") == "1500"
    assert "warning" not in target.run(f"mirror promote back --use-target back {SOON}").stderr

    commit(source, "back", "back", 1601)
    assert "has read 100 records at the source" in wait_for_warning(target, "back", "'back'")


def test_an_interrupted_promotion_looks_at_the_source_again(source: Commands, relayed: tuple[Commands, Relay], start_mirror: StartMirror) -> None:
    target, relay = relayed
    for topic in ["cut-quiet", "cut-written"]:
        create(source, topic, 10)
    commit(source, "cut", "cut-quiet", 2)
    mirror = start_mirror(source, target, "cut 'cut-*'")
    wait_for_copy(source, target, "cut-written", mirror)

    command = target.start("mirror promote 'cut-*'")
    until(command.log_tail, lambda: "waiting for" in command.log_tail())
    os.kill(command.pid, signal.SIGINT)
    assert (command.wait(), "nothing was promoted" in command.log_tail()) == (130, True)

    seals, is_released = [], threading.Event()

    def hold_after_seals(key: int, request: bytes) -> None:
        if b'"sealed"' in request:
            seals.append(request)
        if len(seals) >= 2 and key == PRODUCE:
            is_released.wait(30)

    relay.on_request = hold_after_seals
    command = target.start(f"mirror promote 'cut-*' {SOON}")
    wait_for("promoting", lambda: status(target, "cut-written")["state"])
    os.kill(command.pid, signal.SIGINT)
    assert command.wait() == 130
    assert "no longer copied, and possibly still read-only: cut-quiet, cut-written" in command.log_tail()
    is_released.set()

    # The team starts its applications at the source again.
    write(source, "cut-written", 800)
    commit(source, "cut", "cut-quiet", 7)
    assert "800 records would stay at the source" in target.error(f"mirror promote 'cut-*' {SOON}", 3)
    assert "no current report" not in target.error("mirror promote cut-quiet --quiet-time 1h --timeout 5s", 3)
    mirror.kill()
    for quiet_time in ["1s", "1h"]:
        assert "no current report" in target.error(f"mirror promote cut-quiet --quiet-time {quiet_time} --timeout 2s", 3)

    start_mirror(source, target, "cut 'cut-*'")
    assert "warning" not in target.run(f"mirror promote cut-quiet {SOON}").stderr
    assert commits(target, "cut") == {0: 7}
    assert "800 late records" in target.run("mirror promote cut-written --force --yes").stderr
    assert "the source has 800 late records" in target.error("mirror promote cut-written", 3)


def test_a_promoted_topic_that_is_written_or_deleted_blocks_the_others(source: Commands, target: Commands, start_mirror: StartMirror) -> None:
    for topic in ["half-first", "half-second"]:
        create(source, topic, 10)
    wait_for_copy(source, target, "half-second", start_mirror(source, target, "half 'half-*'"))
    target.run(f"mirror promote half-first {SOON}")

    write(source, "half-first", 800)
    refusal = target.error(f"mirror promote 'half-*' {SOON}", 3)
    assert "the source has 800 late records" in refusal and status(target, "half-second")["state"] == "mirroring"

    target.run("topics delete half-first --yes")
    assert "was deleted after its promotion" in target.error(f"mirror promote 'half-*' {SOON}", 3)
    assert target.out(f"mirror promote 'half-*' --exclude half-first {SOON}") == "promoted half-second\n"


def test_a_group_that_is_ahead_on_each_side_gets_no_advice_that_rewinds_it(source: Commands, target: Commands, start_mirror: StartMirror) -> None:
    source.run("topics create split --partitions 2")
    for partition in range(2):
        source.run(f"produce split --partition {partition}", "record\n" * 1000)
    commit(source, "split", "split", 100)
    start_mirror(source, target, "split split")
    wait_for({0: 100, 1: 100}, lambda: commits(target, "split"))

    commit(target, "split", "split:0", 900)
    wait_for({"split": "moved"}, lambda: groups(target, "split"))
    commit(source, "split", "split:1", 101)
    wait_for({"split": "returned"}, lambda: groups(target, "split"))
    refusal = target.error(f"mirror promote split --use-target split {SOON}", 3)
    assert "has read 1 record at the source" in refusal and "800 records ahead on the target" in refusal
    assert "--use-source" not in refusal and "--delete-offsets" not in target.out("mirror status split")


def test_commits_that_the_source_has_deleted_are_named(source: Commands, target: Commands, start_mirror: StartMirror) -> None:
    create(source, "forgotten", 100)
    commit(source, "forgotten", "forgotten", 80)
    start_mirror(source, target, "forgotten forgotten")
    wait_for({0: 80}, lambda: commits(target, "forgotten"))
    assert warnings(target, "forgotten") == ""

    source.run("groups delete forgotten --yes")
    [command] = suggested(wait_for_warning(target, "forgotten", "has deleted the commits"), "groups delete")
    target.run(f"{command} --yes")
    wait_for({}, lambda: groups(target, "forgotten"))


def test_a_late_record_keeps_its_schema(new_broker: Callable[..., Broker], start_mirror: StartMirror) -> None:
    source, target = (Commands(new_broker(f"mirror-late-{side}").start()) for side in ["source", "target"])
    password = avro_record(password="string")

    source.register("first-value", avro_record(first="string"))
    create(source, "typed", 1)
    wait_for_copy(source, target, "typed", start_mirror(source, target, "typed typed _schemas"))
    target.run(f"mirror promote typed _schemas {SOON}")
    target.run("config set broker default schema.registry.mode=write")
    target.register("other-value", avro_record(iban="string"))
    source.register("typed-value", password)
    source.run("produce typed --schema typed-value", '{"password": "geheim"}\n')
    wait_for([1, 1], lambda: [status(target, topic)["late_records"] for topic in ["typed", "_schemas"]])

    [command] = suggested(target.run("mirror status typed _schemas", status=3).stdout, "topics copy")
    command = command.replace("--bootstrap-server SOURCE", "").replace("TARGET", target.broker.bootstrap)
    source.error(command)
    target.register("typed-value", password)
    source.run(command)
    assert json.loads(target.out("consume typed --from 1 --until-end --decode")) == {"password": "geheim"}


def test_the_health_check_fails_for_a_topic_without_a_mirror_and_a_lasting_problem(
    source: Commands, new_broker: Callable[..., Broker], start_mirror: StartMirror
) -> None:
    target, port = Commands(new_broker("mirror-small-requests", **{"socket.request.max.bytes": 500_000}).start()), free_port()
    create(source, "refused", 1)
    wait_for_copy(source, target, "refused", start_mirror(source, target, f"refused 'refused*' --metrics 127.0.0.1:{port}"))
    wait_for(200, lambda: fetch(port, "/healthz")[0])

    create(target, "refused-eu", 1)
    create(source, "refused-eu", 1)
    wait_for(503, lambda: fetch(port, "/healthz")[0])
    target.run("topics delete refused-eu --yes")
    wait_for(200, lambda: fetch(port, "/healthz")[0])

    source.run("produce refused", os.urandom(450_000).hex() + "\n")
    until("the mirror is unhealthy", lambda: "refused: " in fetch(port, "/healthz")[1], 100, 1)


def test_the_commands_for_late_records_advise_no_reset(source: Commands, target: Commands, start_mirror: StartMirror) -> None:
    create(source, "late", 10)
    commit(source, "late", "late", 10)
    wait_for_copy(source, target, "late", start_mirror(source, target, "late late"))
    target.run(f"mirror promote late {SOON}")
    write(source, "late", 60)
    wait_for(60, lambda: status(target, "late")["late_records"])

    [command] = suggested(target.run("mirror status late", status=3).stdout, "topics copy")
    done = source.run(command.replace("--bootstrap-server SOURCE", "").replace("TARGET", target.broker.bootstrap))
    assert "group" not in done.stderr and "warning" not in done.stderr
    assert len(target.out("consume late --group late --count 60").splitlines()) == 60

    write(target, "late", 1)
    back = target.run(f"topics copy late:0 late --from 70 --append --target-bootstrap-server {source.broker.bootstrap}")
    assert "group" not in back.stderr


def test_settings_of_segments_are_copied_and_other_overrides_are_named(source: Commands, relayed: tuple[Commands, Relay], start_mirror: StartMirror) -> None:
    target, _ = relayed
    overrides = "cleanup.policy=compact segment.ms=100 min.cleanable.dirty.ratio=0 unclean.leader.election.enable=true min.insync.replicas=1"
    create(source, "erased", 0, options=" ".join(f"--config {override}" for override in overrides.split()))
    source.run("produce erased -K =", "customer=secret\n")
    wait_for_copy(source, target, "erased", start_mirror(source, target, "erased erased"))
    source.run("produce erased -K = --tombstones", "customer=\n")

    def is_erased() -> bool:
        write(source, "erased", 1)
        return "secret" not in target.out("consume erased --to latest --from earliest")

    assert "secret" in target.out("consume erased --to latest --from earliest")
    until("the target has compacted the key", is_erased, 30, 0.3)

    [command] = suggested(wait_for_warning(target, "erased", "unclean"), "config set")
    assert command == "config set topic erased unclean.leader.election.enable=true"
    target.run(command)
    source.run("config unset topic erased segment.ms")
    wait_for("604800000", lambda: setting(target, "erased", "segment.ms"))
    wait_for("", lambda: warnings(target, "erased"))


def test_a_group_can_stay_at_the_source(source: Commands, target: Commands, start_mirror: StartMirror, request: pytest.FixtureRequest) -> None:
    create(source, "archived", 10)
    commit(source, "archive-reader", "archived", 5)
    request.addfinalizer(source.start("consume archived --group archiver-1").kill)
    start_mirror(source, target, "archived archived")
    wait_for({"archive-reader": "ready", "archiver-1": "active"}, lambda: groups(target, "archived"))
    assert "--ignore-group archiver-1" in target.out("mirror status archived")
    assert "--ignore-group" not in target.out("mirror status archived --ignore-group 'archiver-*'")

    commit(target, "archive-reader", "archived", 8)
    refusal = target.error(f"mirror promote archived --ignore-group 'archiver-*' {SOON}", 3)
    assert "'archive-reader' has its own positions" in refusal and "archiver-1" not in refusal
    assert "warning" not in target.run(f"mirror promote archived --ignore-group 'archiver-*' --use-target '*' {SOON}").stderr


def test_a_dead_source_has_an_unknown_lag(new_broker: Callable[..., Broker], target: Commands, start_mirror: StartMirror) -> None:
    source, port = Commands(new_broker("mirror-dying").start()), free_port()
    get = functools.partial(fetch, port)

    create(source, "dying", 10)
    mirror = start_mirror(source, target, f"dying dying --metrics 127.0.0.1:{port}")
    wait_for(0, lambda: status(target, "dying").get("lag"))
    assert get("/healthz") == (200, "ok\n")

    source.broker.kill()
    until("the lag is unknown", lambda: status(target, "dying")["lag"] is None, 40, 0.3)
    shown = target.run("mirror status dying", status=3).stdout
    assert re.search(r"dying +mirroring +unknown +blocked", shown) and "at the source" in shown, shown
    wait_for(503, lambda: get("/healthz")[0])
    assert "dying: the lag is unknown" in get("/healthz")[1]
    wait_for(False, lambda: "millrace_mirror_lag_records{" in get("/metrics")[1])

    source.broker.start()
    wait_for((0, 200), lambda: (attempt(target, "mirror status dying").returncode, get("/healthz")[0]))
    log = mirror.log.read_text()
    assert "WARN" in log and all(re.match(r"\d{4}-\d\d-\d\dT[\d:.]+Z +(INFO|WARN) ", line) for line in log.splitlines()), log

    with contextlib.ExitStack() as connections:
        for _ in range(64):
            connections.enter_context(socket.create_connection(("127.0.0.1", port)))
        with pytest.raises(TimeoutError):
            get("/healthz", 1)
    assert get("/healthz")[0] == 200


def test_the_settings_of_redpanda_are_translated(relayed: tuple[Commands, Relay], target: Commands, start_mirror: StartMirror) -> None:
    """Redpanda does not run here, so the relay shows its values."""
    source, relay = relayed
    relay.described = {
        ("delete.retention.ms", "86400000"): "-1",
        ("compression.type", "producer"): "none",
        ("max.compaction.lag.ms", "77"): "-1",
        ("retention.ms", "7777777"): "-2",
    }
    create(source, "panda", 5101)
    create(source, "panda-odd", 1, options="--config max.compaction.lag.ms=77")
    create(source, "panda-bad", 1, options="--config retention.ms=7777777")
    create(source, "panda-keys", 5, options="--config cleanup.policy=compact --config segment.ms=100 --config min.cleanable.dirty.ratio=0")
    assert source.out("config get topic panda delete.retention.ms") == "-1\n"

    copy = f"--target-bootstrap-server {target.broker.bootstrap}"
    assert "warning" not in source.run(f"topics copy panda copied-panda {copy}").stderr
    assert "max.compaction.lag.ms=-1 cannot be copied" in source.run(f"topics copy panda-odd copied-odd {copy}").stderr
    assert "retention.ms=-2 cannot be copied" in source.error(f"topics copy panda-bad copied-bad {copy}")
    assert "retention.ms=-2 cannot be copied" in target.error(f"mirror run panda panda-bad {source_options(source)}")

    arguments = "panda 'panda*' --exclude panda-bad"
    mirror = start_mirror(source, target, arguments)
    wait_for_copy(source, target, "panda-keys", mirror)
    wait_for_warning(target, "panda-odd", "max.compaction.lag.ms=-1 cannot be copied")
    assert warnings(target, "panda") == ""
    for topic in ["panda", "copied-panda"]:
        assert offsets(target, topic) == [5101]
        assert 2**61 < int(setting(target, topic, "delete.retention.ms")) < 2**63 - 2**50
    assert setting(target, "panda", "compression.type") == "producer"

    # The source compacts records that the mirror has not seen.
    def is_compacted() -> bool:
        write(source, "panda-keys", 5)
        return "5" not in source.out("consume panda-keys --to latest --format '%o '").split()

    mirror.kill()
    until("the source is compacted", is_compacted, 30, 0.3)
    wait_for_copy(source, target, "panda-keys", start_mirror(source, target, arguments))
    assert status(target, "panda-keys")["state"] == "mirroring"


def test_idle_groups_cost_the_source_few_requests(relayed: tuple[Commands, Relay], new_broker: Callable[..., Broker], start_mirror: StartMirror) -> None:
    (source, relay), target = relayed, Commands(new_broker("mirror-many-groups").start())
    for topic in ["popular", "elsewhere"]:
        create(source, topic, 10)
    commit(source, "first", "popular", 1)
    for prefix, topic in [("related", "popular"), ("foreign", "elsewhere")]:
        for number in range(1000):
            head = string(f"{prefix}-{number}") + struct.pack(">i", -1) + string("") + struct.pack(">qi", -1, 1)
            response = Topic(source.broker.port, topic).call(8, 2, head + string(topic) + struct.pack(">iiq", 1, 0, 5) + string(""))
            assert response[-2:] == b"\0\0"

    start_mirror(source, target, "popular popular")
    until("all groups are ready", lambda: list(groups(target, "popular").values()) == ["ready"] * 1001, 45, 1)
    requests: list[tuple[int, bool]] = []
    relay.on_request = lambda key, request: requests.append((key, b"foreign-999" in request))
    until("five rounds have passed", lambda: requests.count((LIST_GROUPS, False)) > 5, 30, 0.1)
    seen = [(key, is_foreign) for key, is_foreign in requests if key != FETCH]
    print(f"{len(seen)} requests in five rounds")
    assert len(seen) < 6 * 25
    # The reading of each minute can fall into these rounds, and has three requests for each group.
    assert sum(is_foreign for _, is_foreign in seen) <= 3

    commit(source, "foreign-7", "popular", 3)
    assert "'foreign-7' also reads" in target.run(f"mirror promote popular {SOON}").stderr
    assert commits(target, "foreign-7") == {0: 3}
    target.broker.close()


def test_the_rate_is_limited_and_a_retention_that_is_too_short_is_named(source: Commands, target: Commands, start_mirror: StartMirror) -> None:
    for topic, count, options in [("rate-small", 500, ""), ("rate-long", 12_000, ""), ("rate-short", 12_000, "--config retention.ms=100000")]:
        create(source, topic, 0, options=options)
        source.run(f"produce {topic} --property batch.size=16384", f"{0:1023}\n" * count)

    started = time.monotonic()
    mirrors = {topic: start_mirror(source, target, f"{topic} {topic} --max-rate 100k") for topic in ["rate-small", "rate-long", "rate-short"]}
    wait_for([500], lambda: [partition["compared"] for partition in status(target, "rate-small").get("partitions", [])])
    assert time.monotonic() - started > 9, "500 KiB are read twice"

    wait_for_warning(target, "rate-short", "raise --max-rate")
    [copied] = offsets(target, "rate-long")
    assert 500 < copied < 100 * (time.monotonic() - started + 1)
    assert warnings(target, "rate-long") == "" and "WARN" not in mirrors["rate-long"].log.read_text()


def test_a_batch_that_waits_for_the_rate_leaves_the_lag_known(source: Commands, target: Commands, start_mirror: StartMirror) -> None:
    create(source, "waiting", 1)
    start_mirror(source, target, "waiting waiting --max-rate 1k")
    wait_for(0, lambda: status(target, "waiting").get("lag"))

    for lag in [1, 2]:
        source.run("produce waiting", f"{0:500000}\n")
        wait_for(lag, lambda: status(target, "waiting")["lag"])


def test_a_trimmed_repartition_topic_has_lost_nothing(source: Commands, target: Commands, start_mirror: StartMirror) -> None:
    topic = "trimmed-repartition"
    create(source, topic, 0)
    source.run(f"produce {topic} --property batch.size=16384", f"{0:1023}\n" * 5000)
    commit(source, "trimmed", topic, 0)
    mirror = start_mirror(source, target, f"trimmed {topic} --max-rate 100k")
    until("the first copy has begun", lambda: offsets(target, topic) > [0] and status(target, topic).get("lag"))

    commit(source, "trimmed", topic, 4990)
    source.run(f"topics trim {topic} --before 4990 --yes")
    assert "warning" not in target.run(f"mirror promote {topic} {SOON}").stderr
    assert read(target, topic) == read(source, topic)

    commit(target, "trimmed", topic, "latest")
    target.run(f"topics trim {topic} --before latest --yes")
    assert "warning" not in target.run(f"mirror promote {topic}").stderr
    assert "WARN" not in mirror.log.read_text()
