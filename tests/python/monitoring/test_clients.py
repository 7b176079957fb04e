"""Who writes, who is throttled, and which topics are still written: three brokers with TLS, logins and ACLs."""

import contextlib
import json
import re
import subprocess
import urllib.request

import pytest

from harness.broker import MillraceBroker
from harness.browser import chromium
from harness.credentials import (
    AUTHORIZER,
    commands,
    create_ca,
    issue,
    jaas,
    metric,
    write_login,
)
from harness.paths import MILLRACE, OUTPUT, TESTS, python_of, require
from harness.ports import free_port
from harness.process import Process
from harness.waiting import until

pytestmark = pytest.mark.xdist_group("clients")

USERS = ["admin", "shop", "import", "billing", "legacy"]
ODD_ID = '结算 "a\\b" <b>'


class SecuredCluster:
    """Each user has its name as its password. All but `admin` may use only the topics."""

    def __init__(self, directory, stack):
        self.directory, self.stack, self.ca = directory, stack, create_ca(directory, "ca")
        self.brokers = [MillraceBroker(directory / f"broker-{node}") for node in range(3)]
        self.bootstrap = ",".join(broker.bootstrap for broker in self.brokers)
        self.api_port, ports = free_port(), [free_port() for _ in self.brokers]
        passwords = jaas("PLAIN", username="admin", password="admin", **{f"user_{user}": user for user in USERS})
        for node, broker in enumerate(self.brokers):
            broker.overrides = {
                "node.id": node,
                "controller.quorum.voters": ",".join(f"{voter}@127.0.0.1:{port}" for voter, port in enumerate(ports)),
                "controller.listener.names": "BROKERS",
                "inter.broker.listener.name": "BROKERS",
                "listeners": f"CLIENTS://{broker.bootstrap},BROKERS://127.0.0.1:{ports[node]}",
                "listener.security.protocol.map": "CLIENTS:SASL_SSL,BROKERS:SASL_SSL",
                "ssl.keystore.location": issue(self.ca, f"broker-{node}"),
                "ssl.truststore.location": self.ca,
                "sasl.enabled.mechanisms": "PLAIN",
                "sasl.mechanism.inter.broker.protocol": "PLAIN",
                "sasl.mechanism.controller.protocol": "PLAIN",
                "listener.name.clients.plain.sasl.jaas.config": passwords,
                "listener.name.brokers.plain.sasl.jaas.config": passwords,
                "authorizer.class.name": AUTHORIZER,
                "super.users": "User:admin",
                "default.replication.factor": 3,
                "quota.window.num": 2,
            }
            stack.callback(broker.close)
        self.logins = {user: write_login(directory, self.ca, "PLAIN", user, user) for user in USERS}
        self.run = commands(self.bootstrap, self.logins["admin"])

    def argv(self, user, *words):
        return [MILLRACE, *words, "--bootstrap-server", self.bootstrap, "--command-config", self.logins[user]]

    def attempt(self, user, *words):
        return subprocess.run(self.argv(user, *words), capture_output=True, text=True, timeout=60, check=False)

    def start_application(self, name, argv):
        process = Process(argv, self.directory / f"{name}.log")
        self.stack.callback(process.kill)
        return process

    def clients(self, *flags, user="admin", interval="2s"):
        done = self.attempt(user, "clients", "--interval", interval, "-o", "json", *flags)
        assert done.returncode == 0, done.stderr
        return json.loads(done.stdout)


@pytest.fixture(scope="module")
def cluster(broker_kind, tmp_path_factory):
    if broker_kind != "millrace":
        pytest.skip("Kafka does not count clients")
    require("kafka-python-2", "kafka-python-3")
    with contextlib.ExitStack() as stack:
        cluster = SecuredCluster(tmp_path_factory.mktemp("clients"), stack)
        cluster.brokers[0].overrides |= {"http.metrics.users.enable": "true", "http.api.listen": f"127.0.0.1:{cluster.api_port}"}
        for broker in cluster.brokers:
            broker.launch()
        is_healthy = lambda: "3 of 3" in cluster.attempt("admin", "cluster", "health").stdout
        until(lambda: "the brokers run\n" + cluster.brokers[0].process.log_tail(), is_healthy, 60, 0.3)

        cluster.run("topics", "create", "orders", "imports", "audit", "unused", "counted", "--partitions", 3)
        principals = [word for user in USERS[1:] for word in ["--allow-principal", f"User:{user}"]]
        cluster.run("kafka-acls", "--add", *principals, "--operation", "All", "--topic", "*", "--group", "*")
        cluster.run("kafka-configs", "--alter", "--user", "import", "--add-config", "producer_byte_rate=10000")

        def load(user, topic, client_id, rate):
            options = ["--rate", rate, "--size", "1000", "--linger-ms", "100", "--duration", "1h", "-X", f"client.id={client_id}"]
            cluster.start_application(user, cluster.argv(user, "perf", "produce", topic, *options))

        def python(library, user, topic, *flags):
            script = TESTS / "python" / "monitoring" / "scripts" / "application.py"
            cluster.start_application(library, [python_of(library), script, cluster.bootstrap, cluster.ca, user, topic, *flags])

        load("shop", "orders", "web-7d9c8b6f5d-x2x4z", "500")
        load("import", "imports", "nightly-import", "100")
        python("kafka-python-2", "legacy", "audit")
        python("kafka-python-3", "billing", "orders", "per-request")
        cluster.start_application("reader", cluster.argv("billing", "consume", "orders", "--group", "invoices", "-X", f"client.id={ODD_ID}"))

        def is_busy():
            rows = cluster.clients()
            return sum(row["bytes_in"] + row["bytes_out"] > 0 for row in rows) == 5 and any(row["quota"] for row in rows)

        until(lambda: f"all applications run: {cluster.clients()}", is_busy, 60, 0.1)

        # kafka-python 2 picks a random partition for each record, and connects to a leader only with the first record for it.
        ends = lambda: [partition["end"] for partition in json.loads(cluster.run("offsets", "audit", "-o", "json"))]
        until(lambda: f"kafka-python 2 is connected to all leaders: {ends()}", lambda: all(ends()), 60, 0.2)
        yield cluster


@pytest.mark.ci
def test_one_command_names_the_largest_writer_the_throttled_one_and_the_libraries(cluster):
    rows = {(row["user"], row["client"]): row for row in cluster.clients(interval="5s") if row["topic"]}

    web = max(rows.values(), key=lambda row: row["bytes_in"])
    assert (web["user"], web["client"], web["address"], web["topic"]) == ("shop", "web-7d9c8b6f5d-x2x4z", "127.0.0.1", "orders")
    assert 350_000 < web["bytes_in"] < 650_000 and web["records_per_batch"] > 2
    assert 350_000 < rows["billing", ODD_ID]["bytes_out"] < 650_000
    assert {key: row["quota"] for key, row in rows.items() if row["quota"]} == {("import", "nightly-import"): "producer_byte_rate"}
    assert rows["import", "nightly-import"]["throttled"] > 0.5

    per_request, legacy = rows["billing", "kafka-python-producer-*"], rows["legacy", "kafka-python-producer-1"]
    assert per_request["library"].startswith("kafka-python 3.") and per_request["new_connections"] > 0
    assert (legacy["library"], legacy["records_per_batch"], legacy["new_connections"]) == (None, 1, 0)
    assert len(rows) == 5, "followers are not clients"


def test_a_user_without_describe_on_the_cluster_sees_only_its_own_clients(cluster):
    assert {row["user"] for row in cluster.clients("--long", user="billing")} == {"billing"}

    done = cluster.attempt("legacy", "clients", "--topic", "orders", "--interval", "1s")
    assert (done.returncode, done.stdout) == (0, "")
    assert "the others need Describe on the cluster" in done.stderr


def test_the_clients_add_up_to_the_counters_of_their_topic(cluster):
    cluster.run("queues", "create", "workers", "--topic", "counted", "--yes")
    for partition in range(3):
        cluster.run("produce", "counted", "--partition", partition, "-X", "client.id=native", input="запись\n" * 100)
        records = json.dumps({"records": [{"value": "over HTTP", "partition": partition}]})
        login = ["--cacert", cluster.ca, "--user", "shop:shop", "--header", "Content-Type: application/json"]
        subprocess.run(["curl", "--fail-with-body", "-sS", *login, "--data", records, f"https://localhost:{cluster.api_port}/topics/counted"], check=True)
    cluster.run("consume", "counted", "--from-beginning", "--until-end", "-X", "client.id=reader")
    cluster.run("consume", "counted", "--queue", "workers", "--count", 303, "-X", "client.id=worker")

    rows = {row["client"]: row for row in cluster.clients("--topic", "counted", "--long")}

    assert set(rows) == {"native", "http", "reader", "worker"}
    assert (rows["http"]["user"], rows["http"]["library"]) == ("shop", "HTTP")
    for direction in ["in", "out"]:
        of_topic = sum(metric(broker, f"brokertopicmetrics_bytes{direction}_total", topic="counted") for broker in cluster.brokers)
        assert sum(row[f"total_bytes_{direction}"] for row in rows.values()) == of_topic > 0


def test_the_metrics_name_clients_and_only_with_a_setting_users(cluster):
    total = lambda name, **labels: sum(metric(broker, name, **labels) for broker in cluster.brokers)
    escaped = ODD_ID.replace("\\", "\\\\").replace('"', '\\"')
    until("the reader has a series", lambda: total("millrace_client_bytes_total", client=escaped, direction="out"), 30, 0.5)
    assert total("millrace_client_bytes_total", client="web-*", topic="orders", direction="in") > 0
    assert total("millrace_client_throttle_seconds_total", client="nightly-import", quota="producer_byte_rate") > 0
    assert total("millrace_client_throttle_seconds_total", client="web-*") == 0
    assert total("millrace_client_connections", library="unknown") > 0

    pages = [urllib.request.urlopen(f"http://127.0.0.1:{broker.http_port}/metrics").read().decode() for broker in cluster.brokers]
    assert ['user="' in page for page in pages] == [True, False, False]
    checked = subprocess.run(["promtool", "check", "metrics"], input=pages[0], capture_output=True, text=True, check=False)
    assert "parsing error" not in checked.stderr and "millrace_client" not in checked.stdout + checked.stderr


def test_the_list_of_topics_has_the_last_write_and_the_groups(cluster):
    cluster.run("topics", "create", "stopped")
    cluster.run("config", "set", "topic", "stopped", "retention.ms=-1")
    cluster.run("produce", "stopped", "--format", "json", input='{"value": "old", "timestamp_ms": 1000}\n')

    listed = cluster.run("topics", "list", "--long")

    assert re.search(r"^orders .* ok +\d s ago +1$", listed, re.MULTILINE), listed
    assert re.search(r"^stopped .* ok +\d+d \d+h ago +0$", listed, re.MULTILINE), listed
    assert re.search(r"^unused .* ok +empty +0$", listed, re.MULTILINE), listed
    assert re.search(r"^last write +\d s ago\ngroups +1$", cluster.run("topics", "describe", "orders"), re.MULTILINE)


@pytest.mark.parametrize(("user", "expected"), [("admin", 3), ("billing", 2)])
def test_the_page_of_a_topic_has_its_clients(cluster, user, expected):
    with chromium() as browser:
        page = browser.new_page(viewport={"width": 1280, "height": 720})
        page.goto(f"http://localhost:{cluster.brokers[1].http_port}/#topic=orders&tab=clients")
        page.get_by_label("User").fill(user)
        page.get_by_label("Password").fill(user)
        page.get_by_role("button", name="Log in").click()

        table = page.get_by_role("table", name="Clients")
        table.get_by_text(ODD_ID).wait_for()
        page.get_by_text(re.compile(r"^\d\ss ago$")).first.wait_for()
        page.screenshot(path=OUTPUT / f"clients-{user}.png")
        assert table.locator("tbody tr").count() == expected
        assert ("web-7d9c8b6f5d-x2x4z" in table.inner_text()) == (user == "admin")


def test_a_broker_that_does_not_answer_is_named(cluster):
    cluster.brokers[2].kill()

    done = cluster.attempt("admin", "clients", "--long", "--interval", "1s")

    assert done.returncode == 0 and "web-7d9c8b6f5d-x2x4z" in done.stdout, done.stderr
    assert "broker 2" in done.stderr
