"""Unchanged clients use the schema registry, and other implementations confirm its verdicts. `MILLRACE_SEED` selects other pairs."""

import json
import os
import subprocess
import urllib.error
import urllib.request
from contextlib import closing, contextmanager
from pathlib import Path

import pytest

from harness.mariadb import MariaDb
from harness.paths import CACHE, MILLRACE, TESTS, python_of, require
from harness.ports import free_port
from harness.process import Process
from harness.waiting import until

SCRIPTS = Path(__file__).parent / "scripts"


@pytest.fixture
def addresses(new_broker, broker_kind):
    """The addresses of a new broker and of its registry."""
    if broker_kind == "kafka":
        pytest.skip("Apache Kafka has no schema registry")
    address = f"127.0.0.1:{free_port()}"
    broker = new_broker("schemas", **{"http.api.listen": address, "group.initial.rebalance.delay.ms": 0}).start()
    yield broker.bootstrap, f"http://{address}"
    broker.stop()


def run(*argv):
    done = subprocess.run([str(it) for it in argv], capture_output=True, text=True, timeout=900, check=False)
    assert done.returncode == 0, done.stdout + done.stderr[-8000:]
    print(done.stdout)
    return done.stdout


def script(name, *arguments):
    require("schema-registry")
    return run(python_of("schema-registry"), SCRIPTS / name, *arguments)


def millrace(bootstrap, command):
    return run(MILLRACE, *command.split(), "--bootstrap-server", bootstrap)


def download(project, profile, directory, *options):
    """Copies the jars of a profile to `directory`. Maven keeps them for the next run."""
    pom = TESTS / "java" / project / "pom.xml"
    run("mvn", "-q", "-B", "-f", pom, "-P", profile, "dependency:copy-dependencies", f"-DoutputDirectory={directory}", *options)
    return f"{directory}/*"


def call(url, route, body=None):
    """The reply to `METHOD PATH`, or None if nothing listens."""
    method, path = route.split()
    request = urllib.request.Request(url + path, body and json.dumps(body).encode(), {"Content-Type": "application/json"}, method=method)
    try:
        return json.load(urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=60))
    except urllib.error.HTTPError as error:
        return json.load(error)
    except urllib.error.URLError:
        return None


@pytest.mark.ci
def test_the_serializers_of_confluent_kafka(addresses):
    assert script("serializers.py", *addresses).splitlines() == ["avro ok", "json_schema ok", "protobuf ok"]


def test_serializers_find_the_schemas_of_files(addresses: tuple[str, str], tmp_path: Path) -> None:
    assert script("from_files.py", *addresses, MILLRACE, tmp_path).splitlines() == ["protobuf ok", "avro ok"]


@pytest.mark.parametrize("count", [150, pytest.param(2000, marks=pytest.mark.long)])
@pytest.mark.parametrize("kind", ["json", "protobuf"])
def test_data_of_compatible_pairs_reads(addresses, kind, count):
    script("generated.py", addresses[1], kind, count)


@pytest.mark.parametrize("count", [100, pytest.param(2000, marks=pytest.mark.long)])
def test_a_topic_validates_as_jsonschema_does(addresses, count):
    millrace(addresses[0], "kafka-topics --create --topic values --config value.schema.validation=record")
    script("generated.py", addresses[1], "validation", count)


@pytest.mark.long
def test_avro_verdicts_equal_those_of_java(addresses, tmp_path):
    jars = download("schemas", "avro", tmp_path)
    run("javac", "-Xlint:all,-path,-classfile", "-Werror", "-d", tmp_path, "-cp", jars, TESTS / "java/schemas/AvroVerdicts.java")
    script("generated.py", addresses[1], "avro", 3000, f"{tmp_path}:{jars}")


def test_franz_go(addresses):
    require("go")
    assert run(CACHE / "bin" / "matrix-go", "registry", addresses[1]) == "ok\n"


def test_the_registry_client_of_kafkajs(addresses):
    require("node", "node-client")
    assert run("node", CACHE / "node" / "registry.mjs", addresses[1]) == "ok\n"


@pytest.mark.long
def test_debezium_with_confluents_converter(addresses, tmp_path):
    bootstrap, url = addresses
    # Debezium 3.4 needs classes that later versions of Kafka Connect have moved.
    classpath = download("frameworks", "connect", tmp_path / "worker", "-Dkafka.version=4.1.1")
    for profile in ["debezium", "converter"]:
        download("schemas", profile, tmp_path / "plugins" / profile)
    with closing(MariaDb(tmp_path, options=["--log-bin", "--binlog-format=ROW", "--server-id=1"])) as database:
        database.start().query(f"GRANT ALL ON *.* TO {MariaDb.USER}@'127.0.0.1'")
        database.query("CREATE DATABASE shop; CREATE TABLE shop.orders (id INT PRIMARY KEY, total DECIMAL(5, 2), at DATETIME)")
        database.query("INSERT INTO shop.orders VALUES (1, 9.99, NOW())")
        worker = {
            "bootstrap.servers": bootstrap,
            "listeners": f"http://127.0.0.1:{free_port()}",
            "plugin.path": tmp_path / "plugins",
            "offset.storage.file.filename": tmp_path / "offsets",
        }
        for part in ["key", "value"]:
            worker[f"{part}.converter"] = "org.apache.pulsar.kafka.shade.io.confluent.connect.avro.AvroConverter"
            worker[f"{part}.converter.schema.registry.url"] = url
        connector = {
            "name": "shop",
            "connector.class": "io.debezium.connector.mariadb.MariaDbConnector",
            "database.hostname": "127.0.0.1",
            "database.port": database.port,
            "database.user": MariaDb.USER,
            "database.password": MariaDb.PASSWORD,
            "database.server.id": 2,
            "database.include.list": "shop",
            "topic.prefix": "db",
            "schema.history.internal.kafka.bootstrap.servers": bootstrap,
            "schema.history.internal.kafka.topic": "history",
        }
        for name, settings in [("worker", worker), ("connector", connector)]:
            (tmp_path / f"{name}.properties").write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
        millrace(bootstrap, "kafka-topics --create --topic db.shop.orders --config value.schema.validation=record")
        argv = ["java", "-Xmx768m", "-XX:TieredStopAtLevel=1", "-cp", classpath, "org.apache.kafka.connect.cli.ConnectStandalone"]
        connect = Process([*argv, tmp_path / "worker.properties", tmp_path / "connector.properties"], tmp_path / "connect.log")

        def has(text):
            log = connect.log.read_text()
            assert connect.exit_code() is None and "Failed to start task" not in log and "Task is being killed" not in log, connect.log_tail(80)
            return text in millrace(bootstrap, "consume db.shop.orders --from-beginning --until-end --decode")

        try:
            until(lambda: f"the snapshot has arrived\n{connect.log_tail(80)}", lambda: has('"orders"'), 240, 3)
            database.query("ALTER TABLE shop.orders ADD note TEXT; INSERT INTO shop.orders VALUES (2, 1, NOW(), 'fragile')")
            until(lambda: f"the change has arrived\n{connect.log_tail(80)}", lambda: has('"fragile"'), 240, 3)
        finally:
            connect.kill()
    assert [call(url, f"GET /subjects/db.shop.orders-{part}/versions") for part in ["key", "value"]] == [[1], [1, 2]]


@contextmanager
def karapace(bootstrap, log):
    port = free_port()
    settings = {"BOOTSTRAP_URI": bootstrap, "PORT": str(port), "ADVERTISED_HOSTNAME": "127.0.0.1", "KARAPACE_REGISTRY": "true"}
    environment = os.environ | {f"KARAPACE_{key}": value for key, value in settings.items()}
    process, url = Process([os.environ["MILLRACE_KARAPACE"]], log, env=environment), f"http://127.0.0.1:{port}"
    try:
        until(lambda: f"Karapace writes\n{process.log_tail()}", lambda: (call(url, "GET /master_available") or {}).get("master_available"), 240, 1)
        yield url
    finally:
        process.terminate()


@pytest.mark.long
@pytest.mark.skipif("MILLRACE_KARAPACE" not in os.environ, reason="set MILLRACE_KARAPACE to Karapace's program, which is not on PyPI")
def test_migration_from_karapace_and_back(addresses, tmp_path):
    bootstrap, ours = addresses
    ids = {}

    def bodies(name):
        avro = {"type": "record", "name": name, "fields": [{"name": "a", "type": "int"}]}
        yield f"{name}-avro", {"schema": json.dumps(avro)}
        yield f"{name}-json", {"schemaType": "JSON", "schema": json.dumps({"type": "object", "title": name})}
        yield f"{name}-proto", {"schemaType": "PROTOBUF", "schema": f'syntax = "proto3"; message {name} {{ int32 a = 1; }}'}
        text = f'syntax = "proto3"; import "a.proto"; message Outer {{ {name} a = 1; }}'
        references = [{"name": "a.proto", "subject": f"{name}-proto", "version": 1}]
        yield f"{name}-outer", {"schemaType": "PROTOBUF", "schema": text, "references": references}

    def change(url, name):
        for subject, body in bodies(name):
            reply = call(url, f"POST /subjects/{subject}/versions", body)
            assert reply.get("id", 0) > max(ids.values(), default=0), reply
            ids[subject] = reply["id"]
        assert call(url, f"PUT /config/{name}-avro", {"compatibility": "FULL"}) == {"compatibility": "FULL"}
        assert call(url, f"DELETE /subjects/{name}-json") == [1]

    def check(url, *names):
        assert sorted(call(url, "GET /subjects")) == sorted(it for it in ids if not it.endswith(("-json", "gone")))
        for name in names:
            assert call(url, f"GET /config/{name}-avro")["compatibilityLevel"] == "FULL"
            for subject, body in bodies(name):
                assert name in call(url, f"GET /schemas/ids/{ids[subject]}")["schema"]
                assert subject.endswith("-json") or call(url, f"POST /subjects/{subject}", body).get("id") == ids[subject], subject

    with karapace(bootstrap, tmp_path / "first.log") as theirs:
        change(theirs, "First")
        check(ours, "First")
        with pytest.raises(AssertionError, match="Another registry is running"):
            millrace(bootstrap, "config set broker default schema.registry.mode=write")
    until("Karapace has left its group", lambda: "Stable" not in millrace(bootstrap, "groups list"), 60, 1)
    millrace(bootstrap, "config set broker default schema.registry.mode=write")
    ids["gone"] = call(ours, "POST /subjects/gone/versions", {"schema": '"int"'})["id"]
    assert [call(ours, f"DELETE /subjects/gone{query}") for query in ["", "?permanent=true"]] == [[1], [1]]
    change(ours, "Second")
    millrace(bootstrap, "config set broker default schema.registry.mode=follow")
    with karapace(bootstrap, tmp_path / "second.log") as theirs:
        check(theirs, "First", "Second")
        change(theirs, "Third")
        check(ours, "First", "Second", "Third")
