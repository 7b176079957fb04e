"""Worked example: Kafka's command-line tools, as provided by Millrace and by Apache Kafka.

Both run the same steps on the same broker, each with its own topic and group. Exit codes and output must be equal.
"""

import json
import re
import subprocess

import pytest

from harness.paths import MILLRACE, REPOSITORY, require
from harness.tools import JavaTools, OurTools

# Name, tool, arguments and standard input. {topic}, {group} and {files} are replaced.
STEPS = [
    ("create", "kafka-topics", "--create --topic {topic} --partitions 3 --replication-factor 1", ""),
    ("create again", "kafka-topics", "--create --topic {topic} --if-not-exists --partitions 3", ""),
    ("create with configs", "kafka-topics", "--create --topic {topic}-one --config retention.ms=86400000 --config cleanup.policy=compact,delete", ""),
    ("list", "kafka-topics", "--list", ""),
    ("describe", "kafka-topics", "--describe --topic {topic}", ""),
    ("describe with configs", "kafka-topics", "--describe --topic {topic}-one", ""),
    ("grow", "kafka-topics", "--alter --topic {topic} --partitions 4", ""),
    ("describe grown", "kafka-topics", "--describe --topic {topic}", ""),
    ("create plain", "kafka-topics", "--create --topic {topic}-log", ""),
    ("produce", "kafka-console-producer", "--topic {topic}-log", "one\ntwo\nthree\n"),
    ("produce with keys", "kafka-console-producer", "--topic {topic}-log --property parse.key=true --property key.separator=:", "k1:four\nk2:five\n"),
    ("produce compressed", "kafka-console-producer", "--topic {topic}-log --compression-codec gzip", "six\n"),
    ("consume", "kafka-console-consumer", "--topic {topic}-log --from-beginning --max-messages 6 --timeout-ms 20000", ""),
    ("consume until idle", "kafka-console-consumer", "--topic {topic}-log --from-beginning --timeout-ms 10000", ""),
    ("consume with keys", "kafka-console-consumer", "--topic {topic}-log --from-beginning --max-messages 6 --timeout-ms 20000 --property print.key=true --property print.partition=true --property print.offset=true", ""),
    ("consume one partition", "kafka-console-consumer", "--topic {topic}-log --partition 0 --offset 4 --max-messages 2 --timeout-ms 20000", ""),
    ("consume in a group", "kafka-console-consumer", "--topic {topic}-log --group {group} --from-beginning --max-messages 4 --timeout-ms 20000", ""),
    ("list groups", "kafka-consumer-groups", "--list", ""),
    ("describe group", "kafka-consumer-groups", "--describe --group {group}", ""),
    ("reset offsets", "kafka-consumer-groups", "--group {group} --topic {topic}-log --reset-offsets --to-offset 1 --execute", ""),
    ("describe reset group", "kafka-consumer-groups", "--describe --group {group}", ""),
    ("alter config", "kafka-configs", "--alter --entity-type topics --entity-name {topic}-log --add-config max.message.bytes=12345", ""),
    ("describe config", "kafka-configs", "--describe --entity-type topics --entity-name {topic}-log", ""),
    ("offsets", "kafka-get-offsets", "--topic {topic}-log", ""),
    ("delete records", "kafka-delete-records", "--offset-json-file {files}/delete.json", ""),
    ("earliest offsets", "kafka-get-offsets", "--topic {topic}-log --time earliest", ""),
    ("consume what is left", "kafka-console-consumer", "--topic {topic}-log --from-beginning --max-messages 3 --timeout-ms 20000", ""),
    ("delete group", "kafka-consumer-groups", "--delete --group {group}", ""),
    ("delete", "kafka-topics", "--delete --topic {topic}-one", ""),
]

# Lines about objects of the other session or of the broker.
OTHERS = r"(tools|group|console-consumer)-|__"


class Session:
    """A sequence of commands with one kind of tools."""

    def __init__(self, tools, topic, group, files):
        self.tools, self.topic, self.group, self.files = tools, topic, group, files
        files.mkdir()
        partition = {"topic": f"{topic}-log", "partition": 0, "offset": 3}
        (files / "delete.json").write_text(json.dumps({"version": 1, "partitions": [partition]}))

    def type(self, tool, arguments, stdin):
        filled = arguments.format(topic=self.topic, group=self.group, files=self.files)
        return self.tools.run(tool, *filled.split(), stdin=stdin)

    def comparable(self, text):
        """The output without names, ids, padding and order. Kafka's tools print many lists in hash table order."""
        text = text.replace(self.topic, "TOPIC").replace(self.group, "GROUP")
        text = re.sub(r"TopicId: \S+", "TopicId: ID", text)
        text = re.sub(r"(?<=Configs: ).*", lambda found: ",".join(sorted(found[0].split(","))), text)
        lines = [" ".join(line.split()) for line in text.splitlines()]
        return sorted(line for line in lines if line and not re.match(OTHERS, line) and not line.startswith("WARN"))


@pytest.fixture(scope="module")
def tools_broker(new_broker):
    require("kafka-libs")
    if not MILLRACE.exists():
        pytest.skip(f"{MILLRACE} is not there")
    broker = new_broker("tools").start()
    yield broker
    broker.stop()


@pytest.mark.xdist_group("tools")
def test_tools_print_the_same_as_kafkas(tools_broker, tmp_path, output):
    bootstrap = tools_broker.bootstrap
    ours = Session(OurTools(tmp_path / "bin", bootstrap), "tools-ours", "group-ours", tmp_path / "ours")
    java = Session(JavaTools(tmp_path / "bin", bootstrap), "tools-java", "group-java", tmp_path / "java")
    java.tools.archive_classes()
    transcript, different = [], []
    for name, tool, arguments, stdin in STEPS:
        expected, got = java.type(tool, arguments, stdin), ours.type(tool, arguments, stdin)
        transcript += [f"## {name}", str(got), str(expected)]
        if (got.code, ours.comparable(got.out)) != (expected.code, java.comparable(expected.out)):
            different.append(f"## {name}\n{got}\n{expected}")
    (output / "tools.txt").write_text("\n".join(transcript))
    assert not different, f"{len(different)} of {len(STEPS)} steps differ:\n" + "\n".join(different)


@pytest.mark.xdist_group("tools")
@pytest.mark.parametrize("suffix", ["", ".sh"])
def test_tools_are_interchangeable(tools_broker, tmp_path, suffix):
    """Records of one kind are read by the other. Tool names work with and without `.sh`."""
    ours, java = OurTools(tmp_path / "bin", tools_broker.bootstrap), JavaTools(tmp_path / "bin", tools_broker.bootstrap)
    topic = f"both{suffix}"

    def succeeds(done):
        assert done.code == 0, str(done)
        return done.out

    succeeds(ours.run(f"kafka-topics{suffix}", "--create", "--topic", topic))
    assert topic in succeeds(java.run("kafka-topics", "--list")).split()
    succeeds(java.run("kafka-console-producer", "--topic", topic, stdin="from java\n"))
    succeeds(ours.run(f"kafka-console-producer{suffix}", "--topic", topic, stdin="from ours\n"))
    reading = ["--topic", topic, "--from-beginning", "--max-messages", "2", "--timeout-ms", "20000"]
    assert succeeds(ours.run(f"kafka-console-consumer{suffix}", *reading)) == "from java\nfrom ours\n"
    assert succeeds(java.run("kafka-console-consumer", *reading)) == "from java\nfrom ours\n"


def test_make_install_installs_all_tools(tmp_path):
    subprocess.run(["make", "--silent", "install", f"PREFIX={tmp_path}", f"BIN={MILLRACE}"], cwd=REPOSITORY, check=True, timeout=60)
    versions = {
        program.name: subprocess.run([program, "--version"], check=True, capture_output=True, text=True, timeout=60).stdout.strip()
        for program in (tmp_path / "bin").glob("kafka-*")
    }
    assert len(versions) == 40, versions
    assert versions == {name: "4.4.0" if "share" in name else "4.1.1" for name in versions}
    completions = (tmp_path / "share" / "bash-completion" / "completions" / "millrace").read_text()
    assert "complete -o nospace" in completions
