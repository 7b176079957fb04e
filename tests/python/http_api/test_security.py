"""The HTTP API has the TLS, logins, ACLs, quotas, audit log and connection limits of its Kafka listener."""

import re
import socket
import ssl
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from http.client import HTTPConnection, HTTPException
from pathlib import Path

import pytest

from harness.credentials import AUTHORIZER, Issuer, create_ca, issue, jaas, metric, run
from harness.paths import MILLRACE
from harness.ports import free_port

from .support import (
    DEAD_LETTERS,
    Api,
    Cluster,
    basic,
    records,
    reply_on,
    started,
    until,
)

LARGE = {"records": [{"key": str(it), "value": "a" * 10_000} for it in range(90)]}
READ = "/topics/t/partitions/0/records?offset=0"


def has_line(log, *parts):
    return any(all(part in line for part in parts) for line in log.splitlines())


@pytest.fixture(scope="module", params=[pytest.param(it, marks=pytest.mark.xdist_group(f"http_secured_{it}")) for it in (1, 3)])
def secured(request, tmp_path_factory):
    """Its client is the administrator."""
    with started(tmp_path_factory.mktemp("secured"), "--secure", brokers=request.param) as cluster:
        files = cluster.directory / "data/security"
        cluster.tls = ssl.create_default_context(cafile=files / "ca.crt")
        cluster.options = ["--command-config", files / "client.properties"]
        cluster.headers = basic("admin", (files / "password").read_text())
        cluster.ok("/topics/t", LARGE)
        yield cluster


def everywhere(api, status, *arguments, **options):
    """Waits until all brokers answer with this status."""
    until(lambda: all(api.call(*arguments, broker=it, **options)[0] == status for it in range(len(api.ports))))


def configure(cluster, user, config):
    cluster.command("kafka-configs", "--alter", *(["--user", user] if user else ["--user-defaults"]), "--add-config", config)


def new_user(cluster, name):
    configure(cluster, name, "SCRAM-SHA-512=[password=first]")
    api = Api(cluster.ports, cluster.tls, basic(name, "first"))
    everywhere(api, 403, READ, method="GET")
    return api


def acl(cluster, action, user, operation, *resource):
    cluster.command("kafka-acls", *action.split(), "--allow-principal", f"User:{user}", "--operation", operation, *resource)


def test_scheduled_jobs_need_write_and_their_list_needs_read(secured):
    user, path, jobs = new_user(secured, "planner"), "/topics/later/scheduled", {"records": [{"id": "a", "value": "v", "delayMs": 10**8}]}
    secured.ok(path, jobs)
    assert [user.call(path, jobs)[0], user.call(path, method="GET")[0], user.call(f"{path}/a", method="DELETE")[0]] == [403] * 3
    acl(secured, "--add", "planner", "Write", "--topic", "later")
    everywhere(user, 200, path, jobs)
    assert user.call(path, method="GET")[0] == 403
    user.ok(f"{path}/a", method="DELETE")
    user.ok(path, {"records": [{"value": "now", "delayMs": 0}]})
    until(lambda: secured.read("later"))


def test_resolving_dead_letters_needs_read_and_write_on_their_journal(secured):
    user, path = new_user(secured, "resolver"), "/topics/dlq.paid/resolve"
    secured.ok("/queues/paid", {"topic": "paid", "config": {"errors.deadletterqueue.topic.name": "dlq.paid"}}, method="PUT")
    topic_id = secured.ok("/queues/paid?topic=dlq.paid", method="GET")["topicId"]
    body = {"topicId": topic_id, "letters": [{"partition": 0, "offset": 3}]}
    everywhere(user, 403, path, body)
    acl(secured, "--add", "resolver", "Read", "--topic", "dlq.paid")
    until(lambda: "WRITE on the topic dlq.paid.retried" in user.call(path, body)[1]["message"])

    secured.command("users", "grant", "resolver", "--queue", "paid")
    everywhere(user, 200, path, body)
    assert user.call(path, {**body, "topicId": "of a deleted topic"})[0] == 409
    assert user.call(path, {**body, "letters": [{"partition": 99, "offset": 0}]})[0] == 404
    assert user.call(path, {**body, "letters": [{"partition": 0, "offset": -1}]})[0] == 422


def test_each_request_needs_the_current_password(secured):
    guest, user = Api(secured.ports, secured.tls), new_user(secured, "leaver")
    routes = [("POST", "/topics/t"), ("GET", READ), ("PUT", "/queues/q"), ("POST", "/queues/q/receive"), ("POST", "/queues/q/acknowledge")]
    with secured.connect() as connection:
        # A proxy sends the requests of several users on one connection.
        secured.send(connection, READ, method="GET")
        assert reply_on(connection).status == 200
        for method, path in [*routes, ("POST", "/openapi.json/../topics/t")]:
            guest.send(connection, path, {"topic": "t"}, method=method)
            response = reply_on(connection)
            assert (response.status, response.headers["WWW-Authenticate"]) == (401, 'Basic realm="Millrace"')
    for headers in [basic("admin", "wrong"), basic("admin", ""), basic("absent", "first"), {"Authorization": "Bearer a.b.c"}]:
        assert guest.call("/topics/t", records("a"), headers=headers)[0] == 401
    guest.ok("/openapi.json", method="GET")
    with pytest.raises((OSError, HTTPException)):
        Api(secured.ports, headers=secured.headers).call("/topics/t", records("a"))
    configure(secured, "leaver", "SCRAM-SHA-512=[password=second]")
    everywhere(user, 401, READ, method="GET")
    user.headers = basic("leaver", "second")
    everywhere(user, 403, READ, method="GET")
    secured.command("kafka-configs", "--alter", "--user", "leaver", "--delete-config", "SCRAM-SHA-512")
    everywhere(user, 401, READ, method="GET")
    until(lambda: has_line(secured.log(), "logged in", "User:leaver", "Basic"))
    until(lambda: has_line(secured.log(), "login failed", "wrong password", "admin"))
    assert "first" not in secured.log().replace("first use", "")


def test_each_route_needs_the_permissions_of_a_kafka_client(secured):
    app, receive, setup = new_user(secured, "app"), ("/queues/work/receive", {"topic": "work"}), {"topic": "work", "config": DEAD_LETTERS}
    assert app.call("/topics/work", records("a"))[0] == 403
    until(lambda: has_line(secured.log(), "access denied", "User:app", "HTTP", "work"))
    acl(secured, "--add", "app", "Write", "--topic", "work")
    until(lambda: "Create" in app.call("/topics/work", records("a"))[1]["message"])
    secured.ok("/topics/work", records("a"))
    everywhere(app, 200, "/topics/work", records("b"))
    assert app.call("/topics/work/partitions/0/records?offset=0", method="GET")[0] == 403

    acl(secured, "--add", "app", "Read", "--group", "work")
    everywhere(app, 200, "/queues/work/acknowledge", {})
    assert app.call(*receive)[0] == 403
    assert app.call("/queues/work?topic=work", method="GET")[0] == 403
    acl(secured, "--add", "app", "Read", "--topic", "work")
    everywhere(app, 200, "/topics/work/partitions/0/records?offset=0", method="GET")
    assert app.call("/queues/foreign/receive", {"topic": "work"})[0] == 403
    assert app.call("/queues/foreign?topic=work", method="GET")[0] == 403
    assert "ALTER_CONFIGS" in app.call(*receive)[1]["message"]
    secured.ok("/queues/work", {"topic": "work"}, method="PUT")
    [job] = until(lambda: app.call(*receive)[1].get("records"))
    everywhere(app, 200, "/queues/work?topic=work", method="GET")

    app.ok("/queues/work", {"topic": "work"}, method="PUT")
    assert "ALTER_CONFIGS" in app.call("/queues/work", setup, method="PUT")[1]["message"]
    acl(secured, "--add", "app", "AlterConfigs", "--group", "work")
    until(lambda: "WRITE on the topic dlq.jobs" in app.call("/queues/work", setup, method="PUT")[1]["message"])
    secured.ok("/queues/work", setup, method="PUT")
    until(lambda: has_line(secured.log(), "change allowed", "User:admin", "HTTP", "work"))

    # A receipt is no permission.
    acl(secured, "--remove --force", "app", "Read", "--topic", "work")
    everywhere(app, 403, "/queues/work/acknowledge", {"renew": [job["receipt"]]})
    secured.ok("/queues/work/acknowledge", {"reject": [job["receipt"]]})
    assert [it["value"] for it in until(lambda: secured.read("dlq.jobs"))] == [job["value"]]


def test_the_settings_of_a_queue_need_the_permission_to_describe_them(secured):
    def put(**fields):
        return user.call("/queues/hidden", {"topic": "t", **fields}, method="PUT")

    user, name, limit = new_user(secured, "curious"), "errors.deadletterqueue.topic.name", {"share.delivery.count.limit": "3"}
    settings = {name: "dlq.secret", **limit}
    stored = secured.ok("/queues/hidden", {"topic": "t", "config": settings}, method="PUT")
    assert settings.items() <= stored["config"].items()
    acl(secured, "--add", "curious", "Read", "--topic", "t", "--group", "hidden")
    everywhere(user, 200, "/queues/hidden", {"topic": "t"}, method="PUT")
    # This is what the Python worker sends at each start.
    assert put(config=limit, defaults={name: "dlq.hidden"}) == (200, {})
    right, wrong = put(config={name: "dlq.secret"}), put(config={name: "dlq.wrong"})
    assert right == wrong and right[0] == 403
    secured.command("topics", "delete", "dlq.secret", "--yes")
    everywhere(user, 403, "/queues/hidden", {"topic": "t"}, method="PUT")
    assert "dead-letter topic" in put()[1]["message"] and "secret" not in put()[1]["message"]
    secured.ok("/queues/hidden", {"topic": "t"}, method="PUT")
    acl(secured, "--add", "curious", "DescribeConfigs", "--group", "hidden")
    until(lambda: put() == (200, stored))


def test_a_waiting_worker_gets_no_job_after_its_permission_ends(secured):
    worker = new_user(secured, "worker")
    secured.ok("/queues/wait", {"topic": "wait"}, method="PUT")
    secured.ok("/topics/wait", records("before"))
    acl(secured, "--add", "worker", "Read", "--topic", "wait", "--group", "wait")
    [job] = until(lambda: worker.call("/queues/wait/receive", {"topic": "wait"}, broker=0)[1].get("records"))
    with worker.connect(0) as connection:
        worker.send(connection, "/queues/wait/receive", {"topic": "wait", "waitMs": 20_000, "accept": [job["receipt"]]})
        until(lambda: secured.call("/queues/wait/acknowledge", {"renew": [job["receipt"]]})[0] == 409)
        acl(secured, "--remove --force", "worker", "Read", "--topic", "wait")
        everywhere(worker, 403, "/queues/wait/receive", {"topic": "wait"})
        secured.ok("/topics/wait", records("after"))
        assert reply_on(connection).json["records"] == []


@pytest.mark.parametrize(("name", "command"), [("deleted", "delete --yes"), ("rotated", "create --replace")])
def test_a_revoked_password_ends_its_requests_on_every_broker(secured: Cluster, name: str, command: str) -> None:
    worker, receive = new_user(secured, name), f"/queues/{name}/receive"
    secured.ok(f"/queues/{name}", {"topic": name}, method="PUT")
    secured.ok(f"/topics/{name}", records("before"))
    acl(secured, "--add", name, "All", "--topic", name, "--group", name)
    [job] = until(lambda: worker.call(receive, {"topic": name})[1].get("records"))
    secured.ok(f"/queues/{name}/acknowledge", {"accept": [job["receipt"]]})
    everywhere(worker, 200, receive, {"topic": name})

    with ExitStack() as stack:
        polls = [stack.enter_context(worker.connect(broker)) for broker in range(len(secured.ports))]
        for connection in polls:
            worker.send(connection, receive, {"topic": name, "waitMs": 20_000})
        upload = stack.enter_context(worker.connect())
        worker.send(upload, f"/topics/{name}", "half", "text/plain", headers={"Content-Length": "8"})
        secured.command("users", *command.split(), name)
        for reply in map(reply_on, [*polls, upload]):
            assert (reply.status, reply.json["message"]) == (401, "The password was deleted or replaced during the request.")

    secured.ok(f"/topics/{name}", records("after"))
    [job] = until(lambda: secured.ok(receive, {"topic": name})["records"])
    assert job["value"] == "after"


def test_a_quota_limits_only_its_user(secured):
    user = new_user(secured, "greedy")
    secured.ok("/queues/greedy", {"topic": "t"}, method="PUT")
    acl(secured, "--add", "greedy", "All", "--topic", "t", "--group", "greedy")
    everywhere(user, 200, READ, method="GET")
    for name, rate in [("admin", 10**9), (None, 1000)]:
        configure(secured, name, f"producer_byte_rate={rate},consumer_byte_rate={rate}")
    everywhere(user, 429, "/topics/t", LARGE)
    everywhere(user, 429, READ, method="GET")
    refused = user.response("/queues/greedy/receive", {"topic": "t"})
    assert (refused.status, int(refused.headers["Retry-After"]) > 2) == (429, True)
    for broker in range(len(secured.ports)):
        secured.ok("/topics/t", LARGE, broker=broker)
    configure(secured, "greedy", "request_percentage=0.0001")

    def is_setup_refused():
        # Acknowledgements use the quota without waiting for it.
        for _ in range(20):
            user.ok("/queues/greedy/acknowledge", {}, broker=0)
        return user.call("/queues/greedy", {"topic": "t"}, method="PUT", broker=0)[0] == 429

    until(is_setup_refused)


@pytest.fixture
def serve(new_broker):
    """Starts one broker, whose own certificate has no permissions. `api` is its client."""
    started_brokers = []

    def start(protocol, settings, ca=None):
        broker, port = new_broker("http"), free_port()
        broker.overrides = {
            "listeners": f"PLAINTEXT://{broker.bootstrap},APPS://127.0.0.1:{free_port()}",
            "listener.security.protocol.map": f"PLAINTEXT:PLAINTEXT,APPS:{protocol}",
            "http.api.listen": f"127.0.0.1:{port}",
            "http.api.listener.name": "APPS",
            **({"ssl.keystore.location": issue(ca, "broker"), "authorizer.class.name": AUTHORIZER} if ca else {}),
            **settings,
        }
        started_brokers.append(broker.start())
        broker.api = Api([port], ca and ssl.create_default_context(cafile=ca))
        return broker

    yield start
    for broker in started_brokers:
        broker.stop()


def test_a_default_quota_does_not_limit_the_brokers_that_pass_on_requests(new_broker):
    """Unlike those of `millrace dev`, these brokers have a listener that is not also the controllers'."""
    brokers, api, controller = [new_broker("http") for _ in range(2)], Api([free_port(), free_port()], headers=basic("app", "secret")), free_port()
    for node, (broker, port) in enumerate(zip(brokers, api.ports, strict=True), 1):
        listeners = f"PLAINTEXT://{broker.bootstrap},APPS://127.0.0.1:{free_port()}"
        broker.brokers, broker.overrides = node, {
            "node.id": node,
            "process.roles": "broker,controller" if node == 1 else "broker",
            "controller.quorum.voters": f"1@127.0.0.1:{controller}",
            "controller.listener.names": "CONTROLLER",
            "listeners": listeners + (f",CONTROLLER://127.0.0.1:{controller}" if node == 1 else ""),
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,APPS:SASL_PLAINTEXT",
            "inter.broker.listener.name": "PLAINTEXT",
            "sasl.enabled.mechanisms": "PLAIN",
            "listener.name.apps.plain.sasl.jaas.config": jaas("PLAIN", user_app="secret"),
            "authorizer.class.name": AUTHORIZER,
            "super.users": "User:ANONYMOUS;User:app",
            "http.api.listen": f"127.0.0.1:{port}",
            "http.api.listener.name": "APPS",
        }  # fmt: skip
        broker.start()
    for user, rate in [(["--user", "app"], 10**9), (["--user-defaults"], 1000)]:
        quotas = f"producer_byte_rate={rate},consumer_byte_rate={rate}"
        run(MILLRACE, "kafka-configs", "--bootstrap-server", brokers[0].bootstrap, "--alter", *user, "--add-config", quotas)
    for broker in [0, 1] * 3:
        api.ok("/topics/t", LARGE, broker=broker)
        assert api.ok(READ, method="GET", broker=broker)
    for broker in reversed(brokers):
        broker.close()


def work_on_a_job(api):
    api.ok("/queues/q", {"topic": "jobs", "config": DEAD_LETTERS}, method="PUT")
    api.ok("/topics/jobs", records("a"))
    [job] = api.ok("/queues/q/receive", {"topic": "jobs"})["records"]
    api.ok("/queues/q/acknowledge", {"reject": [job["receipt"]]})
    assert [it["value"] for it in until(lambda: api.read("dlq.jobs"))] == ["a"]


def test_a_client_certificate_is_the_login(serve, tmp_path):
    def client(pem):
        context = ssl.create_default_context(cafile=ca)
        context.load_cert_chain(pem)
        return Api(broker.api.ports, context)

    ca, other_ca = create_ca(tmp_path, "ca"), create_ca(tmp_path, "other")
    broker = serve("SSL", {"ssl.client.auth": "required", "ssl.truststore.location": ca, "super.users": "User:CN=shop"}, ca)
    work_on_a_job(client(issue(ca, "shop")))
    assert client(issue(ca, "guest")).call("/topics/jobs", records("a"), headers=basic("CN=shop", ""))[0] == 403
    until(lambda: has_line(broker.log.read_text(), "access denied", "User:CN=guest", "APPS"))
    for stranger in [broker.api, client(issue(other_ca, "shop"))]:
        with pytest.raises((OSError, HTTPException)):
            stranger.call("/topics/jobs", records("a"))


def test_a_bearer_token_is_the_login(serve, tmp_path):
    def client(signer, subject):
        token = Path(signer.token(subject)["token_file"]).read_text()
        return Api(broker.api.ports, broker.api.tls, {"Authorization": f"Bearer {token}"})

    issuer, forger = Issuer(tmp_path / "issuer"), Issuer(tmp_path / "forger")
    settings = {
        "sasl.enabled.mechanisms": "OAUTHBEARER",
        "sasl.oauthbearer.jwks.endpoint.url": issuer.keys.as_uri(),
        "sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms": 200,
        "sasl.oauthbearer.expected.issuer": issuer.NAME,
        "sasl.oauthbearer.expected.audience": issuer.AUDIENCE,
        "sasl.oauthbearer.clock.skew.seconds": 0,
        "sasl.scram.initial.users": "SCRAM-SHA-512=[name=shop,password=secret]",
        "super.users": "User:shop",
    }
    broker = serve("SASL_SSL", settings, create_ca(tmp_path, "ca"))
    work_on_a_job(client(issuer, "shop"))
    assert client(issuer, "guest").call("/topics/jobs", records("a"))[0] == 403
    assert client(forger, "shop").call("/topics/jobs", records("a"))[0] == 401
    assert metric(broker, "failed_authentication_total", listener="APPS", reason="credentials") == 1
    with_password = broker.api.response("/topics/jobs", records("a"), headers=basic("shop", "secret"))
    assert (with_password.status, with_password.headers.get_all("WWW-Authenticate")) == (401, ["Bearer"])
    issuer.lifetime_s = 4
    brief = client(issuer, "shop")
    brief.ok("/topics/jobs", records("a"))
    everywhere(brief, 401, "/queues/q/acknowledge", {})
    issuer.lifetime_s, issuer.AUDIENCE = 3600, "another service"
    assert client(issuer, "shop").call("/topics/jobs", records("a"))[0] == 401


def test_connections_have_the_limits_of_the_listener(serve):
    broker = serve("PLAINTEXT", {"listener.name.apps.max.connections": 3, "connections.max.idle.ms": 2000})
    api = broker.api
    api.ok("/queues/q/receive", {"topic": "t"})

    def has_no_connection():
        """A connection counts until the broker has noticed its end."""
        return metric(broker, "millrace_connections") == 0

    until(has_no_connection)
    with ExitStack() as stack:
        waiting = [stack.enter_context(api.connect()) for _ in range(3)]
        start = time.monotonic()
        for connection in waiting:
            api.send(connection, "/queues/q/receive", {"topic": "t", "waitMs": 2500})
        # A wait is no idle time. The fourth connection is served when the broker has closed an idle one.
        until(lambda: is_served(api))
        assert time.monotonic() - start > 4
        assert [reply_on(it).status for it in waiting] == [200] * 3
    until(has_no_connection)
    with socket.create_connection(("127.0.0.1", api.ports[0]), timeout=60) as unfinished:
        unfinished.sendall(b"POST /topics/t HTTP/1.1\r\n")
        assert b" 200 " not in unfinished.makefile("rb").read()


def test_a_website_cannot_read_a_server_through_a_browser_on_another_machine(serve):
    def status(host, method, path, headers=None):
        with closing(HTTPConnection("127.0.0.1", api.ports[0], timeout=60, source_address=("127.0.0.2", 0))) as connection:
            api.send(connection, path, records("a") if method == "POST" else None, method=method, headers={"Host": host, **(headers or {})})
            response = reply_on(connection)
            assert response.status == 200 or method == "HEAD" or "http.allowed.hosts" in response.json["message"]
            return response.status

    api = serve("PLAINTEXT", {"advertised.listeners": "PLAINTEXT://mq.localhost:9092,APPS://mq.localhost:9093"}).api
    # A browser would send the header Origin with it.
    assert status("mq.example.com", "POST", "/topics/t") == 200
    assert [status("rebound.example.com", method, READ) for method in ["GET", "HEAD"]] == [403, 403]
    assert [status(host, "GET", READ) for host in ["main-bootstrap:8081", "main-bootstrap.shop.svc", "10.0.0.7"]] == [200] * 3
    # Firefox lets a page replace its User-Agent, and every browser the language.
    for browser in [{"User-Agent": "Mozilla/5.0"}, {"User-Agent": "curl/8", "Accept-Language": "en"}, {"Accept-Language": ""}]:
        assert [status("rebound.example.com", "GET", path, browser) for path in ["/subjects", "/schemas", "/config"]] == [403] * 3
        assert [status("kafka:8081", "GET", "/subjects", browser), status("mq.example.com", "GET", "/openapi.json", browser)] == [200] * 2
    node = {"User-Agent": "node", "Accept-Language": "*", "Sec-Fetch-Mode": "cors"}
    for client in [{}, {"User-Agent": "Java/21.0.5"}, node]:
        assert [status(host, "GET", "/subjects", client) for host in ["main-bootstrap.shop:8081", "mq.example.com"]] == [200] * 2


@pytest.mark.long
@pytest.mark.parametrize("route", ["read", "receive"])
def test_many_requests_for_large_records_do_not_take_the_memory_of_the_broker(serve, route):
    """Strimzi's Bridge 379."""

    def peak_mib():
        return int(re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{broker.process.pid}/status").read_text())[1]) // 1024

    def ask(number):
        if route == "read":
            return api.call(READ, method="GET")
        return api.call(f"/queues/q{number % 30}/receive", {"topic": "t"})

    broker = serve("PLAINTEXT", {"queued.max.request.bytes": 16 << 20, "socket.request.max.bytes": 16 << 20})
    api = broker.api
    for _ in range(11):
        api.ok("/topics/t", b"a" * 1_000_000, "text/plain")
    assert [ask(number)[0] for number in range(30)] == [200] * 30
    before = peak_mib()
    with ThreadPoolExecutor(300) as pool:
        statuses = set(pool.map(lambda number: ask(number)[0], range(300)))
    assert 200 in statuses and statuses <= {200, 503}
    assert peak_mib() - before < 120


def is_served(api):
    try:
        return api.ok("/openapi.json", method="GET")
    except ConnectionError:
        return False
