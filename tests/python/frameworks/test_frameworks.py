"""Kafka Connect and Flink write each record exactly once, although they are killed."""

import json
import subprocess
import urllib.error
import urllib.request

import pytest

from harness.paths import TESTS
from harness.ports import free_port
from harness.process import Process
from harness.tools import OurTools
from harness.waiting import until

pytestmark = pytest.mark.long

SOURCES = TESTS / "java/frameworks"
DEADLINE_S = 240
STEP_RECORDS = 1000
# A kill counts if it interrupts a transaction.
KILLS, KILLS_MAX = 2, 10

WORKER = """
bootstrap.servers={bootstrap}
listeners=http://127.0.0.1:{port}
group.id=connect
exactly.once.source.support=enabled
key.converter=org.apache.kafka.connect.storage.StringConverter
value.converter=org.apache.kafka.connect.storage.StringConverter
plugin.path={plugins}
plugin.discovery=service_load
config.storage.topic=connect-configs
config.storage.replication.factor=1
offset.storage.topic=connect-offsets
offset.storage.replication.factor=1
status.storage.topic=connect-status
status.storage.replication.factor=1
"""


def download(profile, directory):
    """Returns the class path for a profile of the pom. Maven keeps the jars for the next run."""
    maven = ["mvn", "-q", "-B", "-f", SOURCES / "pom.xml", "-P", profile, "dependency:copy-dependencies"]
    subprocess.run([*maven, f"-DoutputDirectory={directory}/jars"], check=True, timeout=1800)
    return f"{directory}:{directory}/jars/*"


def java(classpath, directory, *arguments):
    options = ["-Xmx768m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", f"-Djava.io.tmpdir={directory}"]
    return ["java", *options, "-cp", classpath, *arguments]


def kcat(broker, *arguments, stdin=""):
    argv = ["kcat", "-b", broker.bootstrap, *arguments]
    return subprocess.run(argv, input=stdin, stdout=subprocess.PIPE, text=True, check=True, timeout=60).stdout


@pytest.fixture
def broker(new_broker, tmp_path):
    broker = new_broker("frameworks").start()
    for topic in ["input", "output"]:
        created = OurTools(tmp_path / "bin", broker.bootstrap).run("kafka-topics", "--create", "--topic", topic, "--partitions", 3)
        assert created.code == 0, str(created)
    yield broker
    broker.stop()


def check_exactly_once(broker, start, append):
    """`start()` returns a process that copies the lines of `append(text)` to the topic `output`."""
    total = interrupted = 0

    def read(isolation):
        return sorted(map(int, kcat(broker, "-C", "-t", "output", "-e", "-q", "-X", f"isolation.level={isolation}").split()))

    def copy_more(isolation):
        nonlocal total
        append("".join(f"{number}\n" for number in range(total, total + STEP_RECORDS)))
        total += STEP_RECORDS

        def has_arrived():
            assert process.exit_code() is None, process.log_tail(80)
            return len(set(read(isolation))) >= total

        until(lambda: f"{total} records are visible with {isolation}\n{process.log_tail()}", has_arrived, DEADLINE_S, 0.2)

    process = start()
    try:
        copy_more("read_committed")
        for _ in range(KILLS_MAX):
            aborted_before = len(read("read_uncommitted")) - total
            copy_more("read_uncommitted")
            process.kill()
            process = start()
            copy_more("read_committed")
            assert read("read_committed") == list(range(total))
            interrupted += len(read("read_uncommitted")) - total > aborted_before
            if interrupted == KILLS:
                break
    finally:
        process.kill()
    assert interrupted == KILLS, "too few kills have interrupted a transaction"
    print(f"{total} records once each, and {len(read('read_uncommitted')) - total} aborted ones")


def test_connect_source(broker, tmp_path):
    classpath, port, lines = download("connect", tmp_path), free_port(), tmp_path / "lines.txt"
    lines.touch()
    download("connect-file", tmp_path / "plugins")
    (tmp_path / "worker.properties").write_text(WORKER.format(bootstrap=broker.bootstrap, port=port, plugins=tmp_path / "plugins"))
    argv = java(classpath, tmp_path, "org.apache.kafka.connect.cli.ConnectDistributed", tmp_path / "worker.properties")
    connector = {
        "connector.class": "org.apache.kafka.connect.file.FileStreamSourceConnector",
        "file": str(lines),
        "topic": "output",
        "exactly.once.support": "required",
        # Long transactions, which a kill can interrupt.
        "transaction.boundary": "interval",
        "transaction.boundary.interval.ms": "5000",
    }
    http = urllib.request.build_opener(urllib.request.ProxyHandler({}))

    def is_healthy():
        try:
            http.open(f"http://127.0.0.1:{port}/health", timeout=60).close()
        except urllib.error.URLError:
            return False
        return True

    def append(text):
        if lines.stat().st_size == 0:
            until(f"the worker is ready; see {tmp_path}/worker.log", is_healthy, DEADLINE_S, 0.5)
            url, headers = f"http://127.0.0.1:{port}/connectors/lines/config", {"Content-Type": "application/json"}
            http.open(urllib.request.Request(url, json.dumps(connector).encode(), headers, method="PUT"), timeout=120).close()
        with lines.open("a") as file:
            file.write(text)

    check_exactly_once(broker, lambda: Process(argv, tmp_path / "worker.log"), append)


@pytest.fixture(scope="module")
def flink(tmp_path_factory):
    """The class path of the job. It is linted here, because `make lint` does not have Flink's jars."""
    directory = tmp_path_factory.mktemp("flink")
    classpath = download("flink", directory)
    lints = ["-Xlint:all,-path,-classfile", "-Werror", "-proc:none"]
    subprocess.run(["javac", *lints, "-d", directory, "-cp", classpath, SOURCES / "FlinkCopy.java"], check=True, timeout=300)
    return classpath


# To find the transactions of its predecessor, Flink either tries ids or lists them.
@pytest.mark.parametrize("naming", ["INCREMENTING", "POOLING"])
def test_flink_sink(broker, flink, naming, tmp_path):
    checkpoints = tmp_path / "checkpoints"

    def start():
        complete = [metadata.parent for metadata in checkpoints.glob("*/chk-*/_metadata")]
        latest = sorted(complete, key=lambda checkpoint: int(checkpoint.name.removeprefix("chk-")))[-1:]
        argv = java(flink, tmp_path, "FlinkCopy", broker.bootstrap, naming, checkpoints.as_uri(), *latest)
        return Process(argv, tmp_path / "flink.log")

    check_exactly_once(broker, start, lambda text: kcat(broker, "-P", "-t", "input", stdin=text))
