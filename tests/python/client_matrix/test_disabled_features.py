"""A client that uses a disabled feature must receive an error immediately. Tools that only ask about one must work."""

import subprocess

import pytest

from harness import java
from harness.paths import CACHE, TESTS, require
from harness.process import Process
from harness.tools import JavaTools, OurTools
from harness.waiting import until

# Prints warnings and errors. Kafka's jars contain no logging backend.
LOGGER = TESTS / "java/org/slf4j/impl/StaticLoggerBinder.java"

MIRROR = """
clusters = source, target
source.bootstrap.servers = {bootstrap}
target.bootstrap.servers = {bootstrap}
source->target.enabled = true
topics = orders
groups = readers
replication.factor = 1
offset-syncs.topic.replication.factor = 1
heartbeats.topic.replication.factor = 1
checkpoints.topic.replication.factor = 1
config.storage.replication.factor = 1
offset.storage.replication.factor = 1
offset.storage.partitions = 1
status.storage.replication.factor = 1
status.storage.partitions = 1
sync.group.offsets.enabled = true
refresh.topics.interval.seconds = 1
sync.topic.configs.interval.seconds = 1
sync.topic.acls.interval.seconds = 1
emit.checkpoints.interval.seconds = 1
"""


@pytest.fixture(scope="module")
def broker(new_broker):
    require("kafka-libs")
    broker = new_broker("disabled").start()
    yield broker
    broker.stop()


@pytest.mark.xdist_group("disabled")
def test_java_client_with_sasl_fails_immediately(broker, tmp_path):
    login = 'org.apache.kafka.common.security.plain.PlainLoginModule required username="u" password="p";'
    settings = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN", "sasl.jaas.config": login}
    (tmp_path / "sasl.properties").write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
    tools = JavaTools(tmp_path, broker.bootstrap)
    done = tools.run("kafka-configs", "--describe", "--topic", "any", "--command-config", tmp_path / "sasl.properties")
    assert done.code == 1 and "IllegalSaslStateException: Unexpected handshake request" in done.err, str(done)


@pytest.mark.xdist_group("disabled")
def test_mirror_maker_copies_a_topic_without_errors(broker, tmp_path):
    """One broker is both source and target."""
    require("kafka-4.1-libs")
    subprocess.run(["javac", "-nowarn", "-d", tmp_path, "-cp", f"{java.kafka_libs()}/*", LOGGER], check=True, timeout=60)
    (tmp_path / "mirror.properties").write_text(MIRROR.format(bootstrap=broker.bootstrap))
    tools = OurTools(tmp_path / "bin", broker.bootstrap)
    assert tools.run("kafka-topics", "--create", "--topic", "orders", "--config", "retention.ms=86400000").code == 0
    assert tools.run("kafka-console-producer", "--topic", "orders", stdin="one\ntwo\n").code == 0
    main_class = "org.apache.kafka.connect.mirror.MirrorMaker"
    argv = java.command(main_class, tmp_path / "mirror.properties", classpath=[tmp_path], libs=java.KAFKA_4_1)
    mirror = Process(argv, tmp_path / "mirror.log")
    try:
        reading = ["--topic", "source.orders", "--from-beginning", "--max-messages", "2", "--timeout-ms", "30000"]
        copy = broker.data / "source.orders-0"
        until(lambda: f"the topic is copied\n{mirror.log_tail()}", copy.exists, deadline_s=120)
        assert tools.run("kafka-console-consumer", *reading).out == "one\ntwo\n"
    finally:
        mirror.kill()
    errors = [line for line in mirror.log.read_text().splitlines() if "] ERROR " in line]
    assert not errors, "\n".join(errors)


@pytest.mark.xdist_group("disabled")
def test_topicctl_can_create_a_topic(broker):
    require("go")
    argv = [CACHE / "bin" / "matrix-go", "apply-topic", "applied"]
    done = subprocess.run(argv, env={"MATRIX_BOOTSTRAP": broker.bootstrap}, capture_output=True, text=True, timeout=60)
    assert done.returncode == 0, done.stderr
    assert (broker.data / "applied-1").exists()
