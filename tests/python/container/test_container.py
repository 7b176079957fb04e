"""The image on a real Docker engine. `make test-container` runs these tests within tests/bin/with-docker."""

import os
import re
import subprocess
from contextlib import contextmanager

import pytest

from harness.paths import CACHE, MILLRACE, REPOSITORY, TESTS, python_of
from harness.waiting import until

IMAGE = "millrace:0.1.0"
# More than a fetch returns.
RECORDS = "".join(f"{number:0100}\n" for number in range(20_000))


def run(*argv, stdin=None, check=True):
    """The output of a command, with its error output if it fails."""
    done = subprocess.run(argv, input=stdin, capture_output=True, text=True, timeout=180, check=False)
    assert done.returncode == 0 or not check, f"{argv}: {done.stdout}{done.stderr}"
    return done.stdout if check else done.stdout + done.stderr


@pytest.fixture(scope="module", autouse=True)
def image():
    assert os.environ.get("MILLRACE_PRIVATE_DOCKER"), "these tests remove all containers and volumes; use with-docker"
    run("docker", "load", "--input", REPOSITORY / "target" / "image" / "millrace.tar")


@pytest.fixture(autouse=True)
def clean_engine():
    yield
    for container in run("docker", "ps", "--all", "--quiet").split():
        run("docker", "rm", "--force", container)
    for volume in run("docker", "volume", "ls", "--quiet").split():
        run("docker", "volume", "rm", volume)


def logs():
    return run("docker", "logs", "kafka", check=False)


def start(options):
    """Replaces the container `kafka`, and waits for its health check."""
    run("docker", "rm", "--force", "--volumes", "kafka", check=False)
    run("docker", "run", "-d", "--name=kafka", "--health-interval=200ms", "-p9092:9092", *options.split(), IMAGE)

    def is_healthy():
        state = run("docker", "inspect", "--format", "{{.State.Status}} {{.State.Health.Status}}", "kafka").split()
        assert state[0] == "running", logs()
        return state[1] == "healthy"

    until("the container is healthy", is_healthy, 60)


def produce(servers="localhost:9092"):
    run(MILLRACE, "produce", "t", "-b", servers, stdin=RECORDS)


def has_records(servers="localhost:9092"):
    return run(MILLRACE, "consume", "t", "-b", servers, "--from-beginning", "--until-end") == RECORDS


def test_the_commands_of_the_manual_work():
    page = (REPOSITORY / "broker" / "docs" / "container.md").read_text()
    # The first command builds the image, which needs a registry.
    commands = re.search(r"```sh\n(.*?)```", page, re.DOTALL)[1].splitlines()[1:]
    assert run("bash", "-ec", "\n".join(commands)).splitlines()[-1] == "hello"


@pytest.mark.parametrize(
    "options",
    [
        "-v kd:/var/lib/millrace",
        "-v kd:/var/lib/millrace --user 1234:0",
        "-v kd:/var/lib/kafka/data",
        "-v kd:/var/lib/kafka/data -e KAFKA_LOG_DIRS=/var/lib/kafka/data",
        "-v kd:/var/lib/kafka",
        "-v kd:/bitnami/kafka -e KAFKA_CFG_NODE_ID=0",
        "-v kd:/bitnami --user 1001",
        "-v kd:/tmp/kraft-combined-logs",
        "-v kd:/kafka -e KAFKA_HTTP_LISTEN=0.0.0.0:8000",
    ],
)
def test_records_survive_the_container(options):
    start(options)
    produce()
    start(options)
    assert has_records()


def test_existing_data_wins_over_another_volume():
    start("-v own:/var/lib/millrace")
    produce()
    start("-v own:/var/lib/millrace -v kd:/var/lib/kafka/data")
    assert has_records()
    assert re.search("WARN.*/var/lib/kafka/data", logs()), logs()


def test_a_directory_of_another_user_is_an_error_with_a_remedy(tmp_path):
    mount = f"{tmp_path}/new:/var/lib/millrace"
    error = run("docker", "run", "--rm", "-v", mount, IMAGE, check=False)
    assert "chown -R 1000:" in error, error
    os.chown(tmp_path / "new", 1000, 0)
    start(f"-v {mount}")


def test_the_health_checks_of_compose_files_tell_whether_the_broker_is_up():
    run("docker", "network", "create", "checks")
    start("--network checks")
    run("docker", "run", "-d", "--name=zookeeper", "--network=checks", IMAGE, "sleep", "600")
    run("docker", "exec", "kafka", "ping", "-c1", "zookeeper")
    # A tool keeps trying for a minute.
    for check in [
        "nc -z localhost 9092",
        "bash -c 'echo >/dev/tcp/localhost/9092'",
        "/usr/bin/env bash -c 'timeout 5 /usr/bin/kafka-topics --bootstrap-server localhost:9092 --list'",
        "timeout 5 /opt/kafka/bin/kafka-cluster.sh cluster-id --bootstrap-server localhost:9092",
        "cub kafka-ready -b localhost:9092 1 3",
    ]:
        script = f"{check} >/dev/null 2>&1 && echo up || echo down"
        assert [run("docker", "exec", name, "sh", "-c", script) for name in ["kafka", "zookeeper"]] == ["up\n", "down\n"]


@pytest.mark.parametrize(
    ("file", "servers", "killed"),
    [("compose.yaml", "localhost:9092", None), ("compose-cluster.yaml", "localhost:9093,localhost:9094", "kafka-1")],
)
def test_the_compose_files_keep_their_records(file, servers, killed):
    compose = ["docker-compose", "--file", REPOSITORY / "broker" / "container" / file]
    run(*compose, "up", "--wait")
    produce(servers)
    run(*compose, "down")
    run(*compose, "up", "--wait")
    if killed:
        run(MILLRACE, "cluster", "health", "--wait", "1m", "-b", servers)
        run(*compose, "kill", killed)
    assert has_records(servers)


@contextmanager
def started_by(*argv):
    """Runs a program that starts the image with Testcontainers and prints its address."""
    # Ryuk, which removes forgotten containers, is an image of Docker Hub.
    environment = {**os.environ, "TESTCONTAINERS_RYUK_DISABLED": "true", "TESTCONTAINERS_CHECKS_DISABLE": "true"}
    with subprocess.Popen(argv, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as program:
        yield program.stdout.readline().strip()
    assert program.returncode == 0


PYTHON = """
import sys
from testcontainers.kafka import KafkaContainer
with KafkaContainer(sys.argv[1]) as kafka:
    print(kafka.get_bootstrap_server(), flush=True)
    sys.stdin.read()
"""


@pytest.mark.parametrize("language", ["python", "go", "apache", "confluent"])
def test_testcontainers_starts_the_image(language, tmp_path):
    if language == "python":
        argv = [python_of("testcontainers"), "-c", PYTHON]
    elif language == "go":
        argv = [CACHE / "bin" / "testcontainers-go"]
    else:
        classpath = f"{tmp_path}:{CACHE}/testcontainers-java/*"
        source = TESTS / "java" / "testcontainers" / "StartContainer.java"
        run("javac", "-Xlint:all,-path,-classfile", "-Werror", "-d", tmp_path, "-cp", classpath, source)
        argv = ["java", "-cp", classpath, "StartContainer", language]
    with started_by(*argv, IMAGE) as address:
        produce(address)
        assert has_records(address)
