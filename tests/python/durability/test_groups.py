"""Groups with the default auto.offset.reset skip no record, and their lag and losses are reported. All tests use three brokers."""

import contextlib
import json
import os
import re
import signal
import socket
import subprocess
import time
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from harness import clocks, java
from harness.cluster import Cluster
from harness.paths import MILLRACE, python_of, require
from harness.process import Process
from harness.waiting import until

pytestmark = pytest.mark.xdist_group("groups")

MEMBER = Path(__file__).parent / "scripts" / "group_member.py"
USUAL = ["kafka-python-3", "confluent-kafka:consumer"]
OTHERS = ["kafka-python-2", "confluent-kafka:classic", "aiokafka", "java:classic", "java:consumer"]
LOST, AT_RISK, LAG = "millrace_group_lost_records_total", "millrace_group_partitions_at_risk", "millrace_group_lag_records"
BEYOND_END = "millrace_group_partitions_beyond_end"
PROBLEMS = {"crashing", "stalled", "no-members", "blocked", "falling-behind"}
DEADLINE_S = 120


class Member(Process):
    def __init__(self, brokers: Brokers, library: str, group: str, topic: str) -> None:
        self.library, self.output = library, brokers.directory / f"member-{len(brokers.members)}.out"
        environment, _, protocol = library.partition(":")
        require("kafka-libs" if environment == "java" else environment)
        argv = [python_of(environment), MEMBER, library, brokers.running(), group, topic]
        if environment == "java":
            argv = java.tool_of_4_1("kafka-console-consumer", "--bootstrap-server", brokers.running(), "--topic", topic, "--group", group)
            argv += ["--consumer-property", f"group.protocol={protocol}", "--consumer-property", "metadata.max.age.ms=5000"]
        with self.output.open("wb") as output:
            super().__init__(argv, self.output.with_suffix(".log"), stdout=output)
        brokers.members.append(self)

    def values(self) -> set[str]:
        return set(self.output.read_text().split())

    def receives(self, values: set[str]) -> None:
        until(
            lambda: f"{self.library} gets the other {len(values - self.values())} of {len(values)} records\n{self.log_tail()}",
            lambda: values <= self.values(),
            DEADLINE_S,
        )


class Brokers(Cluster):
    def __init__(self, directory: Path, settings: dict[str, object]) -> None:
        super().__init__(directory)
        self.directory = directory
        self.members: list[Process] = []
        for broker in self.brokers:
            broker.overrides |= {"offsets.topic.num.partitions": 3, "log.retention.check.interval.ms": 1000, **settings}

    def running(self) -> str:
        return ",".join(broker.bootstrap for broker in self.brokers if broker.process)

    def run(self, command: str, text: str = "", check: bool = True) -> subprocess.CompletedProcess[str]:
        argv = [MILLRACE, *command.split(), "--bootstrap-server", self.running()]
        done = subprocess.run(argv, input=text, capture_output=True, text=True, timeout=DEADLINE_S, check=False)
        assert not check or done.returncode == 0, f"{command}: {done.stdout}{done.stderr}"
        return done

    def write(self, topic: str, partition: int, prefix: str, count: int, size: int = 0) -> set[str]:
        values = [f"{prefix}-{partition}-{number}" for number in range(count)]
        self.run(f"produce {topic} --partition {partition}", "".join(value.ljust(size, ".") + "\n" for value in values))
        return set(values)

    def await_reading(self, topic: str, members: list[Member]) -> None:
        """Writes to partition 0 until all members have found its end."""
        until("the members read", lambda: self.write(topic, 0, "first", 1) and all(map(Member.values, members)), DEADLINE_S, 0.5)

    def group(self, name: str) -> dict[str, Any]:
        return json.loads(self.run(f"groups describe {name} -o json", check=False).stdout or "[{}]")[0]

    def get(self, path: str) -> Iterator[str]:
        for broker in self.brokers:
            if broker.process:
                with urllib.request.urlopen(f"http://127.0.0.1:{broker.http_port}{path}", timeout=DEADLINE_S) as response:
                    yield response.read().decode()

    def metric(self, name: str, group: str) -> int:
        return sum(map(int, re.findall(rf'^{name}{{consumergroup="{group}",.*}} (\d+)$', "".join(self.get("/metrics")), re.MULTILINE)))

    def shows(self, group: str, field: str, metric: str, value: int) -> None:
        """Waits until the metrics, the command and the page of each broker have this value."""

        def shown() -> list[object]:
            pages = (json.loads(page)["groups"]["rows"] for page in self.get("/api/status"))
            rows = [next((row for row in page if row["name"] == group), {}) for page in pages]
            return [self.metric(metric, group), *(row.get(field) for row in [self.group(group), *rows])]

        until(lambda: f"{field} of {group} is {value}: {shown()}", lambda: set(shown()) == {value}, DEADLINE_S, 0.3)

    def consumer(self, group: str, topic: str, action: str, protocol: str = "classic") -> Process:
        require("confluent-kafka")
        argv = [python_of("confluent-kafka"), MEMBER.with_name("judged_member.py"), self.running(), group, topic, protocol, action]
        self.members.append(Process(argv, self.directory / f"member-{len(self.members)}.log"))
        return self.members[-1]

    def verdicts(self, prefix: str) -> dict[str, set[str | None]]:
        """What the metrics, the command and the page of each broker say. A caught-up group counts as keeping up."""
        views = [dict(re.findall(r'millrace_group_verdict{group="(.*)",verdict="(.*)"} 1', "".join(self.get("/metrics"))))]
        listed = json.loads(self.run(f"groups list {prefix} -o json", check=False).stdout or "[]")
        views.append({row["group"]: row.get("verdict") for row in listed})
        views += [{row["name"]: row["cause"] for row in json.loads(page)["groups"]["rows"]} for page in self.get("/api/status")]
        names = {name for view in views for name in view if name.startswith(prefix)}
        return {name.removeprefix(prefix): {"keeping-up" if view.get(name) == "caught-up" else view.get(name) for view in views} for name in names}

    def recover(self) -> None:
        self.start()
        self.run("cluster health --wait 100s")

    def close(self) -> None:
        for member in self.members:
            member.kill()
        super().close()


@pytest.fixture(autouse=True, scope="module")
def _only_millrace(broker_kind: str) -> None:
    if broker_kind != "millrace":
        pytest.skip("Kafka skips these records")


@pytest.fixture(scope="module")
def shared(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Brokers]:
    with contextlib.closing(Brokers(tmp_path_factory.mktemp("groups"), {})) as brokers:
        yield brokers


@pytest.fixture
def brokers(shared: Brokers) -> Iterator[Brokers]:
    shared.recover()
    yield shared
    for member in shared.members:
        member.kill()


# Unlike in Kafka: A group reads an added partition from its first record. Assumption: A group that reads a topic wants all later
# records. A group that never commits reads these partitions again after each rebalance, for about an hour.
@pytest.mark.parametrize(("topic", "libraries"), [("usual", USUAL), pytest.param("others", OTHERS, marks=pytest.mark.long)])
def test_added_partitions_are_read_from_their_start(brokers: Brokers, topic: str, libraries: list[str]) -> None:
    brokers.run(f"topics create {topic} --partitions 2")
    # librdkafka commits nothing in this partition, and still must not replay it.
    history = brokers.write(topic, 1, "history", 10)
    running = [Member(brokers, library, library, topic) for library in libraries]
    brokers.await_reading(topic, running)
    brokers.run(f"topics alter {topic} --partitions 4")
    values = brokers.write(topic, 2, "running", 50) | brokers.write(topic, 3, "running", 50)
    for member in running:
        member.receives(values)
        member.terminate()

    brokers.brokers[brokers.group(libraries[0])["coordinator"]].kill()
    until("the topic grows", lambda: brokers.run(f"topics alter {topic} --partitions 6", check=False).returncode == 0, DEADLINE_S)
    brokers.write(topic, 4, "deleted", 5)
    brokers.run(f"topics trim {topic}:4 --before 5 --yes")
    values = brokers.write(topic, 4, "stopped", 50) | brokers.write(topic, 5, "stopped", 50)
    restarted = [Member(brokers, library, library, topic) for library in libraries]
    for member in restarted:
        member.receives(values)
        brokers.shows(member.library, "lost_records", LOST, 5)
    assert not any(member.values() & history for member in running + restarted)


# Unlike in Kafka: The partitions of a topic count as added if a consumer has started before the topic got its first record.
# Assumption: That consumer wants all records that are written while it runs.
@pytest.mark.parametrize("protocol", [pytest.param("classic", marks=pytest.mark.ci), "consumer"])
def test_a_consumer_that_starts_before_its_topic_skips_nothing(brokers: Brokers, protocol: str) -> None:
    name = f"awaited-{protocol}"
    brokers.run("topics create other --if-not-exists")
    brokers.run("groups reset creating-the-coordinators --topic other --to earliest --yes")
    member = Member(brokers, f"confluent-kafka:{protocol}", name, name)
    # With the classic protocol, librdkafka does not join a group without topics.
    until("the member waits", lambda: "is missing" in member.log_tail() or brokers.group(name).get("members"), DEADLINE_S, 0.3)

    os.kill(member.pid, signal.SIGSTOP)
    brokers.run(f"topics create {name} --partitions 3")
    values = brokers.write(name, 0, "early", 10) | brokers.write(name, 1, "early", 10)
    os.kill(member.pid, signal.SIGCONT)
    member.receives(values)

    late = Member(brokers, member.library, f"{name}-late", name)
    brokers.await_reading(name, [late])
    assert late.values() == {"first-0-0"}, "a consumer that starts later replays nothing"


@pytest.mark.parametrize("timestamps", ["current", "old"])
def test_a_consumer_that_waits_for_its_topic_skips_nothing_after_an_idle_close(tmp_path: Path, timestamps: str) -> None:
    with contextlib.closing(Brokers(tmp_path, {"connections.max.idle.ms": 2000})) as brokers:
        brokers.recover()
        brokers.run("topics create other")
        brokers.run("groups reset creating-the-coordinators --topic other --to earliest --yes")
        member = Member(brokers, "confluent-kafka:classic", "waiting", "awaited")
        until("the member waits", lambda: "is missing" in member.log_tail(), DEADLINE_S, 0.3)

        os.kill(member.pid, signal.SIGSTOP)
        brokers.run("topics create awaited")
        if timestamps == "old":
            subprocess.run([python_of("confluent-kafka"), MEMBER.with_name("write_backfill.py"), brokers.running(), "awaited", "first"], check=True)
        else:
            brokers.run("produce awaited", "first\n")
        # A connection that is opened now is closed after those of the member.
        host, _, port = brokers.brokers[0].bootstrap.rpartition(":")
        with socket.create_connection((host, int(port)), DEADLINE_S) as idle:
            assert idle.recv(1) == b""
        os.kill(member.pid, signal.SIGCONT)
        member.receives({"first"})


@pytest.mark.long
def test_a_consumer_that_creates_its_topic_gets_the_records_that_arrive_while_it_joins(tmp_path: Path) -> None:
    with contextlib.closing(Brokers(tmp_path, {"group.initial.rebalance.delay.ms": 10_000})) as brokers:
        brokers.recover()
        for name, library in {"python": "kafka-python-3", "asyncio": "aiokafka", "java": "java:classic"}.items():
            member = Member(brokers, library, name, name)
            until("the member joins", lambda name=name: brokers.group(name).get("state") == "PreparingRebalance", DEADLINE_S, 0.3)
            member.receives(brokers.write(name, 0, "joining", 10))


def begin_first_backlog(brokers: Brokers, name: str) -> tuple[Member, set[str]]:
    """A new group with the name of its topic works in partition 0, while the records of three other partitions wait."""
    # Without an older record, all partitions could count as added.
    brokers.write(name, 0, "older", 1)
    member = Member(brokers, "confluent-kafka:classic", name, name)
    brokers.await_reading(name, [member])
    return member, {value for partition in range(4) for value in brokers.write(name, partition, "slow", 250)}


# Unlike in Kafka: A group with a commit in a topic also reads a partition from its first record if that partition was empty when
# the group subscribed. Assumption: `earliest` and `latest` mean the same in an empty partition. Older records are never replayed,
# and a group that never commits gets Kafka's answer.
@pytest.mark.parametrize("change", [pytest.param("member", marks=pytest.mark.ci), pytest.param("partitions", marks=pytest.mark.long)])
def test_a_rebalance_skips_nothing_of_the_first_backlog(brokers: Brokers, change: str) -> None:
    name = f"new-{change}"
    brokers.run(f"topics create {name} --partitions 4 --replicas 1")
    first, values = begin_first_backlog(brokers, name)
    members, assigned = [first], [2, 2] if change == "member" else [8]
    if change == "member":
        members.append(Member(brokers, first.library, name, name))
    else:
        brokers.run(f"topics alter {name} --partitions 8")
    until("the group has rebalanced", lambda: [member["partitions"] for member in brokers.group(name)["members"]] == assigned, DEADLINE_S, 0.3)
    assert "endangered" not in brokers.group(name)

    def missing() -> set[str]:
        return values.difference(*map(Member.values, members))

    for member in members:
        os.kill(member.pid, signal.SIGUSR1)
    until(lambda: f"the members get the other {len(missing())} records", lambda: not missing(), DEADLINE_S)


@pytest.mark.long
def test_the_marks_of_a_first_backlog_outlast_their_coordinator(brokers: Brokers) -> None:
    brokers.run("topics create mixed --partitions 5")
    history = brokers.write("mixed", 3, "history", 10) | brokers.write("mixed", 4, "history", 10)
    first, values = begin_first_backlog(brokers, "mixed")
    first.terminate()

    def check_risk() -> None:
        # A coordinator that follows the partition learns its end with its next fetch.
        expected = [{"topic": "mixed", "partition": 3, "start_offset": 10, "end_offset": 260}]
        until(lambda: f"the risk is shown: {brokers.group('mixed')}", lambda: brokers.group("mixed").get("endangered") == expected, DEADLINE_S, 0.5)
        assert [brokers.group("mixed")["partitions"][4][field] for field in ["lag", "lag_seconds"]] == [10, 0]

    check_risk()
    text = brokers.run("groups describe mixed").stdout
    assert "up to " in text and "can skip offsets 10 to 259 of mixed-3," in text, text
    assert re.findall(r'group_lag_seconds{.*group="mixed".*partition="4"} (.*)', "".join(brokers.get("/metrics"))) == ["0"]
    for page in map(json.loads, brokers.get("/api/group?name=mixed")):
        assert "offsets 10 to 259 of mixed-3," in page["summary"]["endangered"]
        assert [(row["lag"], row["seconds"], row["is_upper_bound"]) for row in page["partitions"] if row["partition"] == 4] == [(10, 0, True)]

    brokers.brokers[brokers.group("mixed")["coordinator"]].kill()
    check_risk()
    brokers.recover()
    for broker in brokers.brokers:
        broker.kill()
    brokers.recover()
    check_risk()

    second = Member(brokers, first.library, "mixed", "mixed")
    until("the next member reads", second.values, DEADLINE_S)
    os.kill(second.pid, signal.SIGUSR1)
    second.receives({value for value in values - first.values() if not value.startswith("slow-3")})
    assert not (first.values() | second.values()) & history


@pytest.mark.long
def test_an_unused_partition_without_a_leader_stops_no_member(brokers: Brokers) -> None:
    brokers.run("topics create sparse --partitions 2 --replicas 1")
    first = Member(brokers, "confluent-kafka:classic", "sparse", "sparse")
    brokers.await_reading("sparse", [first])
    first.terminate()
    available, waiting = (brokers.write("sparse", partition, "new", 10) for partition in range(2))

    brokers.brokers[json.loads(brokers.run("topics describe sparse -o json").stdout)[0]["partitions"][1]["leader"]].stop()
    second = Member(brokers, first.library, "sparse", "sparse")
    second.receives(available)
    brokers.recover()
    second.receives(waiting)


@pytest.mark.long
def test_crashes_before_the_first_commit_outlast_their_coordinator(tmp_path: Path) -> None:
    with contextlib.closing(Brokers(tmp_path, {"offsets.retention.check.interval.ms": 10_000})) as brokers:

        def crash() -> None:
            brokers.consumer("doomed-group", "doomed", "crash").wait(DEADLINE_S)

        def shows(expected: dict[str, set[str]]) -> None:
            until(lambda: f"{brokers.verdicts('doomed-')} is {expected}", lambda: brokers.verdicts("doomed-") == expected, DEADLINE_S, 1)

        brokers.recover()
        brokers.run("topics create doomed --partitions 1")
        brokers.run("produce doomed", "poison\n")
        for _ in range(3):
            crash()
        assert "crashing" in brokers.verdicts("doomed-")["group"]

        for _ in range(2):
            crash()
            shows({"group": {"crashing"}})
            brokers.brokers[brokers.group("doomed-group")["coordinator"]].kill()
            shows({"group": {"crashing"}})
            brokers.recover()
        brokers.run("groups delete doomed-group --yes")
        shows({})


def test_a_listed_topic_is_read_from_its_first_remaining_record(brokers: Brokers) -> None:
    group = "größen"
    brokers.run("topics create listed --partitions 3 --replicas 1")
    assert "a/b" in brokers.run(f"config set group {group} consumer.earliest.topics=a/b", check=False).stderr
    brokers.run(f"config set group {group} consumer.earliest.topics=listed,missing")
    values = {value for partition in range(3) for value in brokers.write("listed", partition, "waking", 10)}
    member = Member(brokers, "kafka-python-3", group, "listed")
    member.receives(values)
    member.terminate()
    brokers.run("config set group never-started consumer.earliest.topics=listed")
    until("a group without members has a lag", lambda: brokers.metric(LAG, "never-started") == 30, DEADLINE_S)
    assert [brokers.group("never-started").get(field) for field in ["state", "lag"]] == ["Declared", 30]

    brokers.write("listed", 0, "deleted", 7)
    brokers.run("topics trim listed:0 --before 17 --yes")
    values = brokers.write("listed", 0, "remaining", 10)
    Member(brokers, "kafka-python-3", group, "listed").receives(values)
    brokers.shows(group, "lost_records", LOST, 7)


def test_partitions_without_a_commit_count_as_lag(brokers: Brokers) -> None:
    for topic in ["grown", "second"]:
        brokers.run(f"topics create {topic} --partitions 1 --replicas 1")
    brokers.write("grown", 0, "read", 1)
    brokers.run("consume grown --group lagging --from-beginning --count 1")
    brokers.run("groups reset by-hand --topic grown --to earliest --yes")
    brokers.run("topics alter grown --partitions 4")
    for partition, count in [(1, 500), (2, 300), (3, 200)]:
        brokers.write("grown", partition, "unread", count)
    brokers.write("second", 0, "unread", 20)
    brokers.run("config set group lagging consumer.earliest.topics=second")
    brokers.shows("lagging", "lag", LAG, 1020)
    brokers.shows("by-hand", "lag", LAG, 1)
    for page in brokers.get("/api/group?name=lagging"):
        assert [(row["committed"], row["lag"]) for row in json.loads(page)["partitions"]][:2] == [(None, 500), (None, 300)]
    brokers.run("groups reset lagging --to latest --yes")
    assert brokers.group("lagging")["lag"] == 0

    brokers.run("topics create poisoned --partitions 1")
    member = Member(brokers, "kafka-python-2", "hanging", "poisoned")
    until("the member hangs", lambda: brokers.run("produce poisoned", "hang\n") and member.values(), DEADLINE_S, 0.5)
    (partition,) = brokers.group("hanging")["partitions"]
    brokers.shows("hanging", "lag", LAG, partition["end"] - (partition["committed"] or 0))


@pytest.mark.ci
def test_all_views_give_the_same_verdicts(brokers: Brokers) -> None:
    # A coordinator has a replica of only one partition.
    brokers.run("topics create judged --partitions 3 --replicas 1")
    brokers.run("topics create deadly --partitions 1")
    brokers.run("produce deadly", "poison\n")
    brokers.run("produce judged --partition 2", "good\npoison\n")
    brokers.run("groups reset judged-queue --queue --topic judged --to earliest --yes")
    for group in ["judged-stuck", "judged-latest"]:
        brokers.run(f"config set group {group} consumer.patience.ms=20000")
    Member(brokers, "confluent-kafka:classic", "judged-latest", "judged")
    brokers.consumer("judged-stuck", "judged", "pause")
    for _ in range(3):
        for member in [brokers.consumer(f"judged-{protocol}", "deadly", "crash", protocol) for protocol in ["classic", "consumer"]]:
            member.wait(DEADLINE_S)

    def verdicts() -> dict[str, set[str | None]]:
        brokers.write("judged", 0, "new", 1)
        shown = brokers.verdicts("judged-")
        assert not shown.get("latest", set()) & PROBLEMS, "a false alarm"
        return shown

    expected = {"latest": {"keeping-up"}, "stuck": {"stalled"}, "classic": {"crashing"}, "consumer": {"crashing"}, "queue": {"no-members"}}
    until(lambda: f"the verdicts are right: {verdicts()}", lambda: verdicts() == expected, DEADLINE_S, 1)
    for group, place in [("judged-stuck", "1 of judged-2, read by judged-stuck-app (127.0.0.1)"), ("judged-classic", "0 of deadly-0")]:
        for view in [brokers.group(group), *(json.loads(page)["summary"] for page in brokers.get(f"/api/group?name={group}"))]:
            assert view["why"].endswith(f"at offset {place}")
            assert "poison" in brokers.run(view["record_command"].removeprefix("millrace ")).stdout


@pytest.mark.long
def test_verdicts_with_the_default_patience_outlast_their_coordinator(brokers: Brokers) -> None:
    brokers.run("topics create lasting --partitions 3")
    for partition in range(3):
        brokers.write("lasting", partition, "old", 3000)
    brokers.run("produce lasting --partition 2", "poison\n")
    for group, action in {"healthy": "read", "draining": "0.03", "slow": "1", "stuck": "pause"}.items():
        brokers.consumer(f"lasting-{group}", "lasting", action)

    def verdicts() -> dict[str, set[str | None]]:
        brokers.write("lasting", 0, "new", 10)
        shown = brokers.verdicts("lasting-")
        assert not (shown.get("healthy", set()) | shown.get("draining", set())) & PROBLEMS, f"a false alarm: {shown}"
        return shown

    expected = {"healthy": {"keeping-up"}, "draining": {"catching-up"}, "slow": {"falling-behind"}, "stuck": {"stalled"}}
    # Records are late after a minute, and the trend then needs another one.
    until(lambda: f"the verdicts are right: {verdicts()}", lambda: verdicts() == expected, DEADLINE_S + 60, 2)
    assert brokers.group("lasting-draining")["why"].startswith("Catches up in about")
    for page in brokers.get("/api/group?name=lasting-slow"):
        assert json.loads(page)["chart"][-1]["backlog"] > 8000

    for name in ["stuck", "slow"]:
        group, killed = f"lasting-{name}", time.monotonic()
        brokers.brokers[brokers.group(group)["coordinator"]].kill()
        brokers.recover()
        until(lambda: f"the verdict returns: {verdicts()}", lambda name=name: verdicts().get(name) == expected[name], DEADLINE_S, 1)
        assert brokers.group(group)["wait_seconds"] > time.monotonic() - killed, "the measurement has started again"


@pytest.mark.long
def test_an_open_transaction_blocks_a_group_and_shows_in_the_health(brokers: Brokers) -> None:
    brokers.run("topics create blocked --partitions 3 --replicas 1")
    program = f"""
from confluent_kafka import Producer
producer = Producer({{"bootstrap.servers": "{brokers.running()}", "transactional.id": "open", "transaction.timeout.ms": 600000}})
producer.init_transactions()
for finish in [producer.commit_transaction, producer.flush]:
    producer.begin_transaction()
    for partition in range(3):
        producer.produce("blocked", b"record", partition=partition)
    finish()
"""
    brokers.consumer("blocked-reader", "blocked", "read")
    subprocess.run([python_of("confluent-kafka"), "-c", program], check=True, timeout=DEADLINE_S)
    warns = lambda: "blocked by open transactions" in brokers.run("cluster health").stdout
    shown = lambda: brokers.verdicts("blocked-").get("reader")
    assert not warns()
    until(lambda: f"the group is blocked: {shown()}", lambda: shown() == {"blocked"} and warns(), DEADLINE_S, 2)

    brokers.run("transactions abort blocked:0 --yes")
    until(lambda: f"only markers are left: {shown()}", lambda: shown() == {"keeping-up"} and not warns(), DEADLINE_S, 1)
    assert brokers.group("blocked-reader")["verdict"] == "caught-up"


def transact(brokers: Brokers, topic: str, finish: str) -> None:
    """Writes a record to partition 1 in a transaction, and calls the producer's method `finish`."""
    require("confluent-kafka")
    program = f"""
from confluent_kafka import Producer
producer = Producer({{"bootstrap.servers": "{brokers.running()}", "transactional.id": "{topic}", "transaction.timeout.ms": 600000}})
producer.init_transactions()
producer.begin_transaction()
producer.produce("{topic}", b"record", partition=1)
producer.flush()
producer.{finish}()
"""
    subprocess.run([python_of("confluent-kafka"), "-c", program], check=True, timeout=DEADLINE_S)


def verdicts_for(brokers: Brokers, group: str, seconds: float) -> Iterator[str]:
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        yield brokers.group(group)["verdict"]
        time.sleep(0.3)


@pytest.mark.long
def test_an_open_transaction_blocks_one_partition_of_a_queue(brokers: Brokers) -> None:
    brokers.run("topics create withheld --partitions 2 --replicas 1")
    brokers.run("config set group withheld share.isolation.level=read_committed consumer.patience.ms=3000")
    brokers.run("groups reset withheld --queue --topic withheld --to earliest --yes")
    brokers.members.append(Process([MILLRACE, "consume", "withheld", "--queue", "withheld", "-b", brokers.running()], brokers.directory / "withheld.log"))
    transact(brokers, "withheld", "flush")
    why = lambda: brokers.write("withheld", 0, "job", 5) and brokers.group("withheld")["why"]
    until(lambda: f"the queue is blocked: {why()}", lambda: why() == "Jobs of withheld-1 wait for an open transaction", 30, 0.5)
    brokers.run("transactions abort withheld:1 --yes")
    until("the queue is empty", lambda: brokers.group("withheld")["verdict"] == "caught-up", DEADLINE_S, 0.5)


@pytest.mark.long
def test_aborted_records_do_not_wait_in_a_partition_without_a_commit(brokers: Brokers) -> None:
    brokers.run("topics create undone --partitions 2")
    brokers.write("undone", 1, "old", 3)
    # An automatic commit would pass the marker.
    program = f"""
from confluent_kafka import Consumer
consumer = Consumer({{"bootstrap.servers": "{brokers.running()}", "group.id": "undone", "enable.auto.commit": False}})
consumer.subscribe(["undone"])
while True:
    consumer.commit(consumer.poll(), asynchronous=False)
"""
    require("confluent-kafka")
    brokers.members.append(Process([python_of("confluent-kafka"), "-c", program], brokers.directory / "undone.log"))
    keeps_up = lambda: brokers.write("undone", 0, "new", 1) and brokers.group("undone").get("verdict") == "keeping-up"
    until("the old records do not count", keeps_up, DEADLINE_S, 0.5)
    transact(brokers, "undone", "abort_transaction")
    assert set(verdicts_for(brokers, "undone", 7)) == {"keeping-up"}
    assert brokers.group("undone")["wait_seconds"] == 0


@pytest.mark.long
def test_joining_members_do_not_count_for_a_dropped_topic(tmp_path: Path) -> None:
    with contextlib.closing(Brokers(tmp_path, {"group.initial.rebalance.delay.ms": 60_000})) as brokers:
        brokers.recover()
        brokers.run("topics create dropped --partitions 1")
        brokers.write("dropped", 0, "unread", 1)
        brokers.run("config set group moved consumer.patience.ms=1")
        brokers.run("groups reset moved --topic dropped --to earliest --yes")
        # The coordinator's replica gets the high watermark with its next fetch.
        until("the record waits", lambda: brokers.group("moved")["why"] == "No consumer is running", DEADLINE_S, 0.3)
        brokers.run("topics create current")
        brokers.consumer("moved", "current", "read")
        until("the member joins", lambda: brokers.group("moved")["state"] == "PreparingRebalance", DEADLINE_S, 0.3)
        assert brokers.group("moved")["why"] == "No consumer is running for dropped"


@pytest.mark.long
def test_an_offline_partition_does_not_hide_the_verdict_from_the_commands(brokers: Brokers) -> None:
    brokers.run("topics create partial --partitions 3 --replicas 1")
    for partition in range(3):
        brokers.write("partial", partition, "unread", 1)
    brokers.run("config set group partial consumer.patience.ms=1")
    brokers.run("groups reset partial --topic partial --to earliest --yes")
    brokers.brokers[(brokers.group("partial")["coordinator"] + 1) % 3].kill()
    group = brokers.group("partial")
    assert (group["lag"], group["verdict"], group["wait_seconds"] > 0) == (None, "no-members", True)


@pytest.mark.long
def test_a_deleted_group_loses_no_records_of_its_listed_topics(brokers: Brokers) -> None:
    brokers.run("topics create retired --partitions 1")
    brokers.write("retired", 0, "unread", 30)
    for group in ["retired", "dead"]:
        brokers.run(f"config set group {group} consumer.earliest.topics=retired")
        brokers.run(f"groups reset {group} --topic retired --to earliest --yes")
    coordinator = brokers.group("retired")["coordinator"]
    assert "config unset group" in brokers.run("groups delete retired --yes").stderr
    brokers.brokers[coordinator].kill()
    brokers.recover()

    for offset in [10, 20]:
        brokers.run(f"topics trim retired --before {offset} --yes")
        brokers.shows("dead", "lost_records", LOST, offset)
    assert 'group="retired"' not in "".join(brokers.get("/metrics"))
    assert "group retired" not in brokers.run("cluster health --wait 100s").stdout

    brokers.run("consume retired --group retired --count 1")
    brokers.run("topics trim retired --before 30 --yes")
    brokers.shows("retired", "lost_records", LOST, 9)


@pytest.mark.parametrize("limit", ["bytes", pytest.param("ms", marks=pytest.mark.long)])
def test_retention_warns_and_then_counts_the_loss(brokers: Brokers, limit: str) -> None:
    name = f"short-{limit}"
    # The coordinator has a replica of only one partition.
    brokers.run(f"topics create {name} --partitions 3 --replicas 1")
    brokers.run(f"groups reset {name} --topic {name} --to earliest --yes")
    for partition in range(3):
        brokers.write(name, partition, "unread", 100, size=1000)
    assert brokers.group(name)["partitions_at_risk"] == 0
    brokers.run(f"config set topic {name} --yes " + {"bytes": "retention.bytes=110000", "ms": "retention.ms=80000"}[limit])
    brokers.shows(name, "partitions_at_risk", AT_RISK, 3)
    assert f"will soon delete records that group {name} has not read" in brokers.run("cluster health --wait 100s").stdout
    assert brokers.metric(LOST, name) == 0

    brokers.run(f"config set topic {name} retention.ms=1 --yes")
    brokers.shows(name, "lost_records", LOST, 300)
    brokers.run(f"groups reset {name} --to latest --yes")
    brokers.brokers[brokers.group(name)["coordinator"]].kill()
    brokers.recover()
    brokers.shows(name, "lost_records", LOST, 300)
    brokers.shows(name, "partitions_at_risk", AT_RISK, 0)
    assert f"group {name} has lost 300 records" in brokers.run("cluster health --wait 100s").stdout
    assert f"group {name} has lost 300 records" in brokers.run("groups list").stderr
    assert all("groups that have lost records" in page for page in brokers.get("/api/status"))


@pytest.mark.long
def test_a_commit_beyond_the_end_is_shown_everywhere(brokers: Brokers) -> None:
    require("confluent-kafka")
    brokers.run("topics create shortened --partitions 3 --replicas 1")
    program = f"""
from confluent_kafka import Consumer, TopicPartition
consumer = Consumer({{"bootstrap.servers": "{brokers.running()}", "group.id": "ahead"}})
consumer.commit(offsets=[TopicPartition("shortened", partition, 1000) for partition in range(3)], asynchronous=False)
"""
    brokers.write("shortened", 0, "unread", 100)
    brokers.run("groups reset at-the-end --topic shortened --to latest --yes")
    brokers.run("groups reset ahead --topic shortened --to earliest --yes")
    subprocess.run([python_of("confluent-kafka"), "-c", program], check=True, timeout=DEADLINE_S)
    brokers.shows("ahead", "partitions_beyond_end", BEYOND_END, 3)
    assert [brokers.group(name)["verdict"] for name in ["ahead", "at-the-end"]] == ["unknown", "caught-up"]
    lines = [line for broker in brokers.brokers for line in broker.log.read_text().splitlines() if "committed beyond the end" in line]
    assert any("offset=1000 end=100" in line for line in lines) and not any("at-the-end" in line for line in lines)
    assert all("groups that can skip new records: 1," in page for page in brokers.get("/api/status"))
    brokers.run("groups reset ahead --to earliest --yes")
    brokers.shows("ahead", "partitions_beyond_end", BEYOND_END, 0)


def test_the_commands_name_the_losses_of_a_group_that_has_never_had_a_member(brokers: Brokers) -> None:
    brokers.run("topics create early --partitions 1 --config retention.bytes=110000")
    brokers.run("groups reset creating-the-coordinators --topic early --to earliest --yes")
    brokers.run("config set group späte consumer.earliest.topics=early")
    brokers.write("early", 0, "unread", 100, size=1000)
    until("the records are at risk", lambda: brokers.metric(AT_RISK, "späte"), DEADLINE_S)
    brokers.run("topics trim early --before 100 --yes")
    until("the loss is counted", lambda: brokers.metric(LOST, "späte") == 100, DEADLINE_S)
    for done in map(brokers.run, ["cluster health --wait 100s", "groups list", "groups describe späte"]):
        assert "group späte has lost 100 records" in done.stdout + done.stderr, done


@pytest.mark.long
def test_the_commands_fail_while_a_lag_is_unknown(brokers: Brokers) -> None:
    brokers.run("topics create offline --partitions 3 --replicas 1")
    brokers.run("groups reset offline --topic offline --to earliest --yes")
    brokers.brokers[(brokers.group("offline")["coordinator"] + 1) % 3].kill()
    commands = ["groups describe offline", "groups list offline"]
    for command in commands:
        done = brokers.run(command, check=False)
        assert done.returncode == 1 and "Empty" in done.stdout, done
    brokers.recover()
    for command in commands:
        brokers.run(command)


@pytest.mark.long
def test_a_commit_does_not_hide_a_loss(tmp_path: Path) -> None:
    with contextlib.closing(Brokers(tmp_path, {"log.retention.check.interval.ms": 300_000})) as brokers:
        brokers.recover()
        brokers.run("topics create overtaken --partitions 1")
        brokers.run("groups reset slow --topic overtaken --to earliest --yes")
        brokers.run("produce overtaken", "hang\n")
        member = Member(brokers, "kafka-python-2", "slow", "overtaken")
        member.receives({"hang"})
        brokers.write("overtaken", 0, "deleted", 3000, size=1000)
        brokers.run("topics trim overtaken --before 3001 --yes")
        os.kill(member.pid, signal.SIGUSR1)
        until("the member continues", lambda: brokers.write("overtaken", 0, "later", 1) <= member.values(), DEADLINE_S, 0.5)
        member.terminate()
        brokers.shows("slow", "lost_records", LOST, 3001)


@pytest.mark.long
def test_a_deleted_transaction_marker_is_no_loss(brokers: Brokers) -> None:
    require("confluent-kafka")
    brokers.run("topics create marked --partitions 3 --replicas 1 --config retention.ms=40000")
    program = f"""
from confluent_kafka import Producer
producer = Producer({{"bootstrap.servers": "{brokers.running()}", "transactional.id": "marking"}})
producer.init_transactions()
producer.begin_transaction()
for partition in range(3):
    producer.produce("marked", b"record", partition=partition)
producer.commit_transaction()
"""
    subprocess.run([python_of("confluent-kafka"), "-c", program], check=True, timeout=DEADLINE_S)
    brokers.run("groups reset at-marker --topic marked --to 1 --yes")
    brokers.run("groups reset at-record --topic marked --to 0 --yes")
    brokers.shows("at-record", "lost_records", LOST, 6)
    brokers.shows("at-marker", "lost_records", LOST, 0)


@pytest.mark.long
def test_clients_wait_for_a_partition_without_a_leader(brokers: Brokers) -> None:
    brokers.run("topics create leaderless --partitions 3 --replicas 1")
    values = {value for partition in range(3) for value in brokers.write("leaderless", partition, "waiting", 10)}
    for library in USUAL + OTHERS:
        brokers.run(f"config set group waiting-{library} consumer.earliest.topics=leaderless")
    brokers.run("groups reset creating-the-coordinators --topic leaderless --to earliest --yes")
    brokers.brokers[0].kill()
    members = [Member(brokers, library, f"waiting-{library}", "leaderless") for library in USUAL + OTHERS]
    for library in USUAL + OTHERS:
        until(f"{library} has joined", lambda group=f"waiting-{library}": brokers.group(group).get("state") == "Stable", DEADLINE_S, 1)

    def warnings() -> int:
        return max(broker.log.read_text().count("until the leader of leaderless") for broker in brokers.brokers)

    # A broker warns every ten seconds.
    before = warnings()
    until("the members have waited for half a minute", lambda: warnings() > before + 3, DEADLINE_S, 1)
    brokers.recover()
    for member in members:
        member.receives(values)


@pytest.mark.long
def test_a_member_whose_assignment_changes_while_it_waits_skips_nothing(brokers: Brokers) -> None:
    brokers.run("topics create changing --partitions 3 --replicas 1")
    values = {value for partition in range(3) for value in brokers.write("changing", partition, "waiting", 10)}
    brokers.run("config set group changing consumer.earliest.topics=changing")
    brokers.run("groups reset creating-the-coordinators --topic changing --to earliest --yes")
    brokers.brokers[0].kill()
    member = Member(brokers, "confluent-kafka:consumer", "changing", "changing")

    def warnings() -> int:
        return sum(broker.log.read_text().count("until the leader of changing") for broker in brokers.brokers)

    until("the member waits", warnings, DEADLINE_S)
    brokers.run("kafka-topics --alter --topic changing --partitions 4")
    until("it has the new partition", lambda: sum(bool(row["member_id"]) for row in brokers.group("changing")["partitions"]) == 4, DEADLINE_S, 1)
    before = warnings()
    until("it still waits", lambda: warnings() > before, DEADLINE_S)
    brokers.recover()
    member.receives(values)


@pytest.mark.long
def test_offsets_expire_from_the_departure_of_the_last_member(tmp_path: Path) -> None:
    settings = {"offsets.retention.minutes": 1, "offsets.retention.check.interval.ms": 100}
    with contextlib.closing(Brokers(tmp_path, settings)) as brokers:
        brokers.recover()
        brokers.run("topics create quiet --partitions 1")
        for group in ["quiet", "listing", "unused"]:
            brokers.run(f"groups reset {group} --topic quiet --to earliest --yes")
        brokers.run("config set group listing consumer.earliest.topics=quiet", check=False)
        member = Member(brokers, "confluent-kafka:consumer", "quiet", "quiet")
        until("a later commit has expired", lambda: not brokers.group("unused"), DEADLINE_S, 1)
        member.terminate()
        values = brokers.write("quiet", 0, "restart", 100)
        brokers.brokers[brokers.group("quiet").get("coordinator", 0)].kill()
        brokers.recover()
        member = Member(brokers, "confluent-kafka:consumer", "quiet", "quiet")
        member.receives(values)
        member.terminate()
        until("the group expires", lambda: not brokers.group("quiet"), DEADLINE_S, 1)
        assert brokers.group("listing")["partitions"][0]["committed"] == 0
        logs = "".join(broker.log.read_text() for broker in brokers.brokers)
        expired = re.findall(r'WARN .* committed offsets have expired.* group="(\w+)" topic="quiet"', logs)
        assert sorted(expired) == ["quiet", "unused"]


@pytest.mark.ci
def test_a_group_that_returns_after_weeks_gets_its_unread_records(tmp_path: Path) -> None:
    with contextlib.closing(Brokers(tmp_path, {"offsets.retention.check.interval.ms": 500})) as brokers:

        def pass_days(days: int) -> None:
            for broker in brokers.brokers:
                clocks.set_ahead(broker, days * 24 * 3600)

        for broker in brokers.brokers:
            clocks.make_adjustable(broker)
        brokers.recover()
        topics = {"behind": "kept", "forgotten": "kept", "caught-up": "quiet", "overtaken": "trimmed"}
        for topic in set(topics.values()):
            brokers.run(f"topics create {topic} --partitions 1 --replicas 1 --config retention.ms=-1")
            brokers.write(topic, 0, "read", 1)
        for group, topic in topics.items():
            brokers.run(f"consume {topic} --group {group} --from-beginning --count 1")
        unread = {topic: brokers.write(topic, 0, "unread", 10) for topic in ["kept", "trimmed"]}
        brokers.run("topics trim trimmed --before 5 --yes")

        pass_days(30)
        until("a commit has expired with its record", lambda: not brokers.group("overtaken"), DEADLINE_S, 0.5)
        unread["quiet"] = brokers.write("quiet", 0, "unread", 10)
        for group in ["behind", "caught-up"]:
            member = Member(brokers, "confluent-kafka:classic", group, topics[group])
            member.receives(unread[topics[group]])
            assert member.values() == unread[topics[group]]

        assert brokers.group("forgotten")["lag"] == 10
        pass_days(91)
        until("no commit stays for more than 90 days", lambda: not brokers.group("forgotten"), DEADLINE_S, 0.5)
