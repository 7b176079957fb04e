"""The commands that the manual prints for mirrors, and manifests that are applied to a mirror without Kubernetes."""

import json
import re
import subprocess
from collections.abc import Callable

import pytest

from harness.broker import Broker
from harness.paths import MILLRACE, REPOSITORY
from harness.ports import free_port
from harness.waiting import until
from http_api.support import Api
from records.support import Commands

from .support import StartMirror, attempt, offsets, read, status, wait_for_copy

pytestmark = pytest.mark.long

PAGES = "".join((REPOSITORY / "broker" / "docs" / page).read_text() for page in ["kafka.md", "reference/mirrors.md"])


def printed(start: str) -> str:
    """The arguments of the first command that begins like this."""
    return re.findall(rf"millrace ({start} [^`\n]+)", PAGES)[0]


def test_the_move_and_the_way_back_work_as_written(new_broker: Callable[..., Broker], request: pytest.FixtureRequest) -> None:
    old, new = (Commands(new_broker(name).start()) for name in ["manual-old", "manual-new"])

    def run_printed(start: str) -> None:
        line = printed(start).replace("localhost:9092", new.broker.bootstrap).replace("kafka:9092", old.broker.bootstrap)
        environment = new.environment | {"MILLRACE_BOOTSTRAP_SERVER": new.broker.bootstrap}
        subprocess.run(f"{MILLRACE} {line}", shell=True, cwd=new.directory, env=environment, timeout=150, check=True)

    old.run("produce orders", "old\n" * 18_399)
    consumer = old.start("consume orders --group billing --from-beginning")
    request.addfinalizer(consumer.kill)
    mirror = new.start(printed("mirror run").replace("kafka:9092", old.broker.bootstrap))
    request.addfinalizer(mirror.kill)

    [shown] = re.findall(r"\$ millrace mirror status\n(.*?)\.\.\.", PAGES, re.DOTALL)
    until(lambda: attempt(new, "mirror status").stdout, lambda: attempt(new, "mirror status").stdout.startswith(shown), 30, 0.5)
    until("the group has read all", lambda: consumer.log.read_text().count("old\n") == 18_399)
    consumer.terminate()
    old.run("produce orders", "unread\n")
    until("the group is ready", lambda: status(new, "orders")["groups"][0]["state"] == "ready", 30, 0.5)
    assert new.out("consume orders --group billing --count 1") == "unread\n"

    run_printed("mirror promote")
    new.run("produce orders", "new\n")
    assert status(new, "orders")["final_offsets"] == [18_400]

    mirror.terminate()
    run_printed("topics copy")
    assert read(old, "orders") == read(new, "orders")
    run_printed("kafka-consumer-groups --bootstrap-server localhost:9092")
    run_printed("kafka-consumer-groups --bootstrap-server kafka:9092")
    assert old.out("consume orders --group billing --count 1") == "new\n"

    run_printed("config unset")


def test_no_interface_repeats_the_jobs_of_a_promoted_mirror(source: Commands, new_broker: Callable[..., Broker], start_mirror: StartMirror) -> None:
    api = Api([free_port()])
    target = Commands(new_broker("mirror-queues", **{"http.api.listen": f"127.0.0.1:{api.ports[0]}"}).start())
    source.run("produce moved-jobs", "finished\n")
    wait_for_copy(source, target, "moved-jobs", start_mirror(source, target, "old moved-jobs"))
    target.run("mirror promote moved-jobs --force --yes")

    work, body = "consume moved-jobs --until-end --exec cat --queue", {"topic": "moved-jobs"}
    reset = "groups reset {} --queue --topic moved-jobs --to latest"
    for _ in range(2):
        for command in [f"{work} movers", "queues create movers --topic moved-jobs --yes"]:
            assert reset.format("movers") in target.error(command)
        for path, method in [("/queues/movers", "PUT"), ("/queues/movers/receive", "POST")]:
            status, reply = api.call(path, body, method=method)
            assert status == 409 and reset.format("movers") in str(reply)

    for queue in ["movers", "over-http", "created"]:
        target.run(f"{reset.format(queue)} --yes")
    target.run("queues create created --topic moved-jobs --yes")
    api.ok("/queues/chosen", {**body, "config": {"share.auto.offset.reset": "earliest"}}, method="PUT")
    target.run("produce moved-jobs", "new\n")
    assert [target.out(f"{work} {queue}") for queue in ["movers", "created"]] == ["new", "new"]
    received = api.ok("/queues/over-http/receive", {**body, "max": 10, "waitMs": 20_000})["records"]
    assert [job["value"] for job in received] == ["new"]
    assert "finished" in target.out(f"{work} chosen")


def test_manifests_leave_a_mirror_and_its_queue_alone(source: Commands, target: Commands, start_mirror: StartMirror) -> None:
    def apply(kind: str, **spec: object) -> tuple[int, str]:
        resource = {"apiVersion": "millrace.dev/v1alpha1", "kind": kind, "metadata": {"name": "applied"}, "spec": {"clusterRef": {"name": "main"}, **spec}}
        manifest.write_text(json.dumps(resource))
        done = attempt(target, f"apply -f {manifest} --yes")
        return done.returncode, done.stdout + done.stderr

    manifest = target.directory / "applied.yaml"
    source.run("produce applied", "job\n")
    wait_for_copy(source, target, "applied", start_mirror(source, target, "old applied"))

    code, output = apply("Topic", config={"segment.ms": 60_000})
    assert code == 0 and "read-only mirror" in output, output
    assert "MirrorCannotGrow" in apply("Topic", partitions=2)[1]
    for key in ["mirror.source", "mirror.state"]:
        code, output = apply("Topic", config={key: ""})
        assert code != 0 and "only millrace mirror sets" in output, output
        checked = subprocess.run([f"{MILLRACE}-operator", "check", "-f", manifest], capture_output=True, text=True, check=False)
        assert checked.returncode != 0 and "only millrace mirror sets" in checked.stdout + checked.stderr
    assert (status(target, "applied")["state"], offsets(target, "applied")) == ("mirroring", [1])

    code, output = apply("ConsumerGroup", type="Share", topics=["applied"])
    assert code == 0 and "NotMoved" in output and "start offsets" not in output, output
    target.run("mirror promote applied --force --yes")
    assert "start offsets" in apply("ConsumerGroup", type="Share", topics=["applied"], config={"share.auto.offset.reset": "latest"})[1]

    target.run("topics save applied applied.jsonl")
    assert "mirror." not in (target.directory / "applied.jsonl").read_text()
