"""Records and queues over HTTP, with a random one of three brokers for each request."""

import base64
import gzip
import json
import os
import random
import re
import signal
import socket
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from http.client import HTTPException

import pytest

from .support import BINARY, DEAD_LETTERS, JSON, TEXT, records, reply_on, started, until

pytestmark = pytest.mark.xdist_group("http_api")


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with started(tmp_path_factory.mktemp("http")) as cluster:
        yield cluster


def test_records_larger_than_a_batch_return_whole(cluster):
    records = [{"key": str(number), "value": f"{number:é>900}"} for number in range(1500)]
    offsets = cluster.ok("/topics/large", json.dumps({"records": records}, ensure_ascii=False).encode())["offsets"]
    stored = {(it["partition"], it["offset"]): {"key": it["key"], "value": it["value"]} for it in cluster.read("large")}
    assert [stored[it["partition"], it["offset"]] for it in offsets] == records
    cluster.ok("/topics/raw", b"\xff", "image/png")
    assert [(it["value"], it["valueEncoding"]) for it in cluster.read("raw")] == [("/w==", "base64")]


def test_bad_requests_store_nothing(cluster):
    good = {"value": "a"}
    cluster.ok("/topics/bad", {"records": [good]})
    for record, expected, field in [
        ({"value": 1}, 422, "records[1].value"),
        ({"value": "a", "partition": 9}, 404, "records[1].partition"),
        ({"value": "a", "timestamp": -1}, 422, "records[1].timestamp"),
        ({"value": "a", "headers": [{"key": "k", "value": "?"}]}, 422, "records[1].headers[0].value"),
        ({"value": "a" * 2**21}, 413, "records[1]"),
        ({"value": "a" * 2**23}, 413, "body"),
    ]:
        status, reply = cluster.call("/topics/bad", {"records": [good, record]})
        assert (status, field in reply["message"]) == (expected, True), reply
    assert cluster.call("/topics/bad", {"records": [good] * 10_001})[0] == 422
    for kind in [TEXT, "application/json"]:
        assert cluster.call("/topics/bad", gzip.compress(b"{}"), kind, headers={"Content-Encoding": "gzip"})[0] == 415
    assert cluster.call("/topics/bad", records("a"), "application/vnd.kafka.v2+json")[0] == 415
    for path, body, kind in [
        ("/topics/bad", b"", "text/plain"),
        ("/topics/bad?key=%ff", b"a", "text/plain"),
        ("/topics/bad", b'{"records": [{"key": "a", "key": "b", "value": "c"}]}', TEXT),
    ]:
        assert cluster.call(path, body, kind)[0] == 422
    assert cluster.call("/topics/__consumer_offsets", records("a"))[0] == 422
    assert len(cluster.read("bad")) == 1
    assert cluster.call("/topics/bad/partitions/0/records?offset=99", method="GET")[0] == 416
    assert cluster.call("/queues/bad/receive", {"topic": "bad", "waitMs": 20_001})[0] == 422


@pytest.mark.ci
def test_a_job_is_renewed_delayed_and_rejected_with_its_reason(cluster):
    cluster.ok("/queues/q", {"topic": "jobs", "defaults": DEAD_LETTERS}, method="PUT")
    cluster.ok("/topics/jobs", {"records": [{"value": {"n": 1}}]}, JSON)
    [job] = cluster.ok("/queues/q/receive", {"topic": "jobs", "format": "json", "waitMs": 20_000})["records"]
    assert job["value"] == {"n": 1}
    cluster.ok("/queues/q/acknowledge", {"renew": [job["receipt"]]})
    released = time.monotonic()
    cluster.ok("/queues/q/acknowledge", {"release": [{"receipt": job["receipt"], "delayMs": 1000}]})
    [again] = cluster.ok("/queues/q/receive", {"topic": "jobs", "waitMs": 20_000})["records"]
    assert (again["deliveryCount"], time.monotonic() - released > 0.99) == (2, True)
    body = {"accept": [job["receipt"]], "reject": [{"receipt": again["receipt"], "reason": "boom"}]}
    status, reply = cluster.call("/queues/q/acknowledge", body)
    assert (status, [it["status"] for it in reply["results"]]) == (409, [409, 200])
    [letter] = until(lambda: cluster.read("dlq.jobs"))
    assert {"key": "__dlq.errors.reason", "value": "Ym9vbQ=="} in letter["headers"]

    with pytest.raises(AssertionError):
        cluster.command("consume", "jobs", "--group", "q", "--count", "1")
    until(lambda: "give the consumer another group.id" in cluster.log())


def test_a_website_can_neither_write_nor_read(cluster):
    cluster.ok("/topics/private", records("secret"))
    read = "/topics/private/partitions/0/records?offset=0"
    # Browsers send these types without a preflight request. A sandboxed page has the origin `null`.
    for kind in ["text/plain", "application/x-www-form-urlencoded", "multipart/form-data; boundary=b", TEXT]:
        for origin in ["https://example.com", "null", "http://localhost:3000"]:
            for path, body in [("/topics/private", records("a")), ("/queues/site/receive", {"topic": "private"})]:
                assert cluster.call(path, body, kind, headers={"Origin": origin})[0] == 403
    asks = {"Origin": "https://example.com", "Access-Control-Request-Method": "POST"}
    preflight = cluster.response("/topics/private", method="OPTIONS", headers=asks)
    assert (preflight.status, [it for it in preflight.headers if it.lower().startswith("access-control")]) == (403, [])
    # An image or a script has no origin. After DNS rebinding, only the host shows the website.
    hosts = ["example.com", "localhost.example.com", "127.0.0.1.example.com:8081", "example.com."]
    for headers in [{"Sec-Fetch-Site": "cross-site"}, {"Sec-Fetch-Site": "same-site"}, *({"Host": it} for it in hosts)]:
        assert cluster.call(read, method="GET", headers=headers)[0] == 403
        assert cluster.call("/topics/private", records("a"), headers=headers)[0] == 403
    # The address bar, Node's `fetch`, and a service of Compose.
    for headers in [{"Sec-Fetch-Site": "none"}, {"Sec-Fetch-Mode": "cors"}, {"Host": "millrace:8081"}]:
        cluster.ok(read, method="GET", headers=headers)
    assert [it["value"] for it in cluster.read("private")] == ["secret"]


def test_the_stated_limits_hold_exactly(cluster):
    def receipts(count):
        return [base64.urlsafe_b64encode(bytes([1]) * 32 + number.to_bytes(4, "big")).decode() for number in range(count)]

    def with_headers(count):
        return {"records": [{"value": "a", "headers": [{"key": "k", "value": None}] * count}]}

    def padded(size):
        return json.dumps(records("a")).encode().ljust(size)

    read, receive = "/topics/limits/partitions/0/records?offset=0", "/queues/limits/receive"
    for limit, within, beyond, request in [
        (10_000, 200, 422, lambda it: cluster.call("/topics/limits/partitions/0", records(*"a" * it))),
        (1000, 200, 422, lambda it: cluster.call("/topics/limits/partitions/0", with_headers(it))),
        (2**23, 200, 413, lambda it: cluster.call("/topics/limits", padded(it))),
        # An iterator is sent in chunks, without a length.
        (2**23, 200, 413, lambda it: cluster.call("/topics/limits", iter([padded(it)]))),
        (2**23, 200, 422, lambda it: cluster.call(f"{read}&max_bytes={it}", method="GET")),
        (20_000, 200, 422, lambda it: cluster.call(f"{read}&timeout={it}", method="GET")),
        (1000, 200, 422, lambda it: cluster.call(receive, {"topic": "limits", "max": it})),
        (20_000, 200, 422, lambda it: cluster.call(receive, {"topic": "limits", "waitMs": it})),
        (255, 200, 422, lambda it: cluster.call(f"/queues/{'q' * it}/acknowledge", {})),
        (1000, 404, 422, lambda it: cluster.call("/queues/limits/acknowledge", {"accept": receipts(it)})),
        (3_600_000, 404, 422, lambda it: cluster.call("/queues/limits/acknowledge", {"release": [{"receipt": receipts(1)[0], "delayMs": it}]})),
    ]:
        assert (limit, request(limit)[0], request(limit + 1)[0]) == (limit, within, beyond)
    cluster.ok(read, method="GET", headers={"Padding": "a" * 127 * 1024})
    assert len(cluster.ok(f"{read}&max_bytes={2**23}", method="GET")) == 10_000


def test_a_body_that_ends_early_is_not_stored(cluster):
    cluster.ok("/topics/cut", records("whole"))
    for framing in ["Content-Length: 10\r\n\r\nhalf", "Transfer-Encoding: chunked\r\n\r\n4\r\nhalf\r\n"]:
        with socket.create_connection(("127.0.0.1", cluster.ports[0]), timeout=60) as connection:
            connection.sendall(f"POST /topics/cut HTTP/1.1\r\nHost: localhost\r\n{framing}".encode())
            connection.shutdown(socket.SHUT_WR)
            assert b" 200 " not in connection.makefile("rb").read()
    assert [it["value"] for it in cluster.read("cut")] == ["whole"]


def test_each_request_of_a_connection_has_its_own_format(cluster):
    """Strimzi's Bridge kept the format of the first one (its issues 803 and 874)."""
    with cluster.connect() as connection:
        for kind in [JSON, BINARY, f"{TEXT.upper()}; charset=utf-8"]:
            cluster.send(connection, "/topics/formats/partitions/0", records("YQ=="), kind)
            assert reply_on(connection).status == 200
        cluster.send(connection, "/topics/formats/partitions/0", b'{"records": []}', "application/json")
        assert reply_on(connection).status == 200
    assert [it["value"] for it in cluster.read("formats")] == ['"YQ=="', "a", "YQ==", '{"records": []}']


def test_an_odd_record_blocks_neither_a_reader_nor_a_queue(cluster):
    """Null headers (Strimzi Bridge 1158), broken JSON (373), and a record above the limit (Confluent REST Proxy 170 and 1413)."""
    cluster.command("topics", "create", "odd", "--partitions", 1, "--config", "max.message.bytes=4000000")
    values = ["x" * 3_000_000, '{"cut":', "[" * 10_000 + "]" * 10_000, None, "", "12345678901234567890123"]
    headers = [{"key": "trace", "value": None}]
    cluster.ok("/topics/odd", {"records": [{"value": it, "headers": headers} for it in values]})
    jobs = []
    while len(jobs) < len(values):
        jobs += cluster.ok("/queues/odd/receive", {"topic": "odd", "max": 10, "format": "json"})["records"] or pytest.fail("no job")
    for found in [jobs, cluster.read("odd", "&format=json&max_bytes=1")]:
        shown = [base64.b64decode(it["value"]).decode() if "valueEncoding" in it else it["value"] for it in found]
        assert shown == [*values[:-1], 12345678901234567890123]
        assert all(it["headers"] == headers for it in found)


def test_a_compacted_topic_refuses_a_record_without_a_key(cluster):
    """Confluent's REST Proxy answers 200 (its issue 586)."""
    cluster.command("topics", "create", "latest", "--config", "cleanup.policy=compact")
    status, reply = cluster.call("/topics/latest", {"records": [{"key": "k", "value": "a"}, {"value": "b"}]})
    assert (status, reply["message"].partition(":")[0], cluster.read("latest")) == (422, "records[1].key", [])


def test_a_receipt_works_only_once_and_only_in_its_queue(cluster):
    """ElasticMQ confirmed any receipt (its issue 324)."""
    cluster.ok("/topics/once", records("a"))
    [job], [other] = (cluster.ok(f"/queues/{it}/receive", {"topic": "once"})["records"] for it in ["once", "other"])
    attempts = [("once", "fake"), ("once", other["receipt"]), ("absent", job["receipt"]), *[("once", job["receipt"])] * 2]
    statuses = [cluster.call(f"/queues/{queue}/acknowledge", {"accept": [receipt]})[0] for queue, receipt in attempts]
    assert statuses == [422, 409, 409, 200, 409]


def test_a_worker_that_stops_waiting_takes_no_job(cluster):
    """SQS gives the next message to the closed connection (aws-sdk-js 2350, aws-sdk-java-v2 1395)."""
    cluster.ok("/topics/left", records(*"abc"))
    for broker in range(3):
        with cluster.connect(broker) as connection:
            [job] = cluster.ok("/queues/left/receive", {"topic": "left"})["records"]
            cluster.send(connection, "/queues/left/receive", {"topic": "empty", "waitMs": 20_000, "accept": [job["receipt"]]})
            # The request waits once its acknowledgement is applied.
            until(lambda job=job: cluster.call("/queues/left/acknowledge", {"renew": [job["receipt"]]})[0] == 409)
            connection.sock.shutdown(socket.SHUT_WR)
            assert connection.sock.recv(1) == b""
    cluster.ok("/topics/empty", records("next"))
    [job] = cluster.ok("/queues/left/receive", {"topic": "empty", "waitMs": 5000})["records"]
    assert (job["value"], job["deliveryCount"]) == ("next", 1)


def test_more_readers_wait_than_a_broker_has_fetches_for(cluster):
    cluster.ok("/topics/news/partitions/0", records("old"))
    path = "/topics/news/partitions/0/records?offset=1&timeout="
    with ExitStack() as stack:
        readers = [stack.enter_context(cluster.connect(broker)) for broker in range(3) for _ in range(140)]
        for reader in readers:
            cluster.send(reader, f"{path}20000", method="GET")
        assert [cluster.ok(f"{path}200", method="GET", broker=broker) for broker in range(3)] == [[]] * 3
        cluster.ok("/topics/news/partitions/0", records("new"))
        assert [[it["value"] for it in reply_on(reader).json] for reader in readers] == [["new"]] * 420


def test_a_topic_that_is_created_again_has_new_jobs_and_receipts(cluster):
    """In Floci, a queue that was created again lost its first message (its issue 1282)."""
    jobs = []
    for value in ["old", "new"]:
        cluster.command("topics", "create", "again", "--partitions", 1)
        cluster.ok("/topics/again", records(value))
        jobs += cluster.ok("/queues/again/receive", {"topic": "again", "waitMs": 20_000}, broker=0)["records"]
        if value == "old":
            cluster.command("topics", "delete", "again", "--yes")
    assert [(it["value"], it["offset"], it["deliveryCount"]) for it in jobs] == [("old", 0, 1), ("new", 0, 1)]
    assert [cluster.call("/queues/again/acknowledge", {"accept": [it["receipt"]]})[0] for it in jobs] == [404, 200]


def test_compressed_batches_of_kafka_clients_are_jobs(cluster):
    values = [f"{number:x>500}" for number in range(500)]
    cluster.command("topics", "create", "packed", "--partitions", 1, "--config", "compression.type=zstd")
    cluster.command("produce", "packed", input="\n".join(values))
    jobs = []
    while taken := cluster.ok("/queues/packed/receive", {"topic": "packed", "max": 70})["records"]:
        jobs += taken
    assert [it["value"] for it in jobs] == [it["value"] for it in cluster.read("packed")] == values


@pytest.mark.long
def test_the_first_request_starts_the_queue_in_all_partitions(cluster):
    cluster.ok("/topics/mixed", {"records": [{"value": str(it), "partition": it} for it in range(3)]})
    [job] = cluster.ok("/queues/mixed/receive", {"topic": "mixed"})["records"]
    cluster.ok("/queues/mixed/acknowledge", {"accept": [job["receipt"]]})
    assert cluster.group("mixed")["lag"] == 2
    others = cluster.command("consume", "mixed", "--queue", "mixed", "--count", 2).split()
    assert sorted([job["value"], *others]) == ["0", "1", "2"]


@pytest.mark.long
def test_a_worker_that_only_renews_keeps_its_lock_and_a_member_in_the_group(cluster):
    cluster.ok("/topics/slow", records("a"))
    [job] = cluster.ok("/queues/slow/receive", {"topic": "slow"})["records"]
    received = time.monotonic()
    # Without further receives, the leader ends its lease. The first lock ends too.
    until(lambda: cluster.ok("/queues/slow/acknowledge", {"renew": [job["receipt"]]}) and time.monotonic() > received + 35)
    assert cluster.group("slow")["members"]
    cluster.ok("/queues/slow/acknowledge", {"accept": [job["receipt"]]})
    assert cluster.group("slow")["lag"] == 0


@pytest.mark.long
def test_a_queue_that_starts_after_its_workers_have_given_up_skips_no_job(tmp_path):
    def configure(*arguments):
        cluster.command("kafka-configs", "--alter", *arguments)

    def states():
        return cluster.command("consume", "__share_group_state", "--from-beginning", "--until-end", "--format", "%o\\n").split()

    receive = ("/queues/late/receive", {"topic": "late"})
    with started(tmp_path, brokers=1) as cluster:
        # With the topic late, this request would store the start offset.
        cluster.ok("/queues/late", {"topic": "unused", "config": DEAD_LETTERS}, method="PUT")
        cluster.ok("/topics/late", records("a" * 10_000))
        cluster.ok("/queues/other/receive", {"topic": "late"})
        before = states()
        # A throttled worker makes the broker join the group, whose state then has no start offset.
        configure("--client", "http", "--add-config", "consumer_byte_rate=100")
        until(lambda: cluster.call("/topics/late/partitions/0/records?offset=0", method="GET")[0] == 429)
        assert cluster.call(*receive)[0] == 429
        until(lambda: states() != before)
        configure("--topic", "__share_group_state", "--add-config", "max.message.bytes=1")
        configure("--client", "http", "--delete-config", "consumer_byte_rate")
        until(lambda: cluster.call(*receive)[0] == 503)
        # The leader forgets a worker after at most 20 seconds, which nothing shows.
        left = time.monotonic()
        until(lambda: time.monotonic() > left + 22)
        configure("--topic", "__share_group_state", "--delete-config", "max.message.bytes")
        # Meanwhile the queue could start without a worker.
        cluster.ok("/queues/third/receive", {"topic": "late"})
        group = cluster.group("late")
        assert len(cluster.ok(*receive)["records"]) == 1, group


class Workload:
    """A job's number decides whether workers accept, reject or release it. Each list has what has happened to the numbers."""

    def __init__(self, cluster):
        self.cluster, self.stop_writing, self.stop_working = cluster, threading.Event(), threading.Event()
        self.written, self.confirmed, self.in_doubt, self.abandoned, self.returned = [], [], [], [], []

    @staticmethod
    def verdict(job):
        return {0: "reject", 1: "release"}.get(job % 100, "accept")

    def call(self, path, body):
        """The reply, which is empty if the broker has died during the request."""
        while True:
            try:
                status, reply = self.cluster.call(path, body)
            except ConnectionRefusedError:
                continue
            except (ConnectionError, HTTPException):
                return {}
            assert status in (200, 409, 503), reply
            return reply

    def write(self):
        """Writes a backlog, and then 1,000 jobs a second. A failed write is not repeated."""
        for first in range(0, 10**9, 50):
            if self.stop_writing.wait(0.05 if first > 7500 else 0):
                return
            jobs = range(first, first + 50)
            offsets = self.call("/topics/jobs", {"records": [{"key": str(it), "value": str(it)} for it in jobs]}).get("offsets", [])
            self.written += [job for job, result in zip(jobs, offsets, strict=False) if "offset" in result]

    def work(self):
        while not self.stop_working.is_set():
            finished = len(self.confirmed)
            reply = self.call("/queues/q/receive", {"topic": "jobs", "max": 20, "waitMs": 500})
            taken = {it["receipt"]: int(it["value"]) for it in reply.get("records", [])}
            self.returned += set(taken.values()).intersection(self.confirmed[:finished])
            if random.random() < 0.02:
                self.abandoned += taken.values()
            elif taken:
                body = {kind: [it for it, job in taken.items() if self.verdict(job) == kind] for kind in ["accept", "reject", "release"]}
                statuses = {it["receipt"]: it["status"] for it in self.call("/queues/q/acknowledge", body).get("results", [])}
                self.confirmed += [taken[it] for it in body["accept"] + body["reject"] if statuses.get(it) == 200]
                self.in_doubt += [taken[it] for it in body["accept"] if statuses.get(it, 503) == 503]


@pytest.mark.long
def test_no_job_is_lost_or_returns_although_brokers_and_workers_die(tmp_path):
    with started(tmp_path) as cluster, ThreadPoolExecutor(7) as pool:
        cluster.ok("/queues/q", {"topic": "jobs", "config": {**DEAD_LETTERS, "share.record.lock.duration.ms": "15000"}}, method="PUT")
        load = Workload(cluster)
        writer, workers = pool.submit(load.write), [pool.submit(load.work) for _ in range(6)]
        try:
            # Each partition loses its leader at least once, and so does each coordinator.
            for number, process in enumerate(re.findall(r"/  process (\d+)", cluster.log())[:3], 1):
                goal = len(load.confirmed) + 1500
                until(lambda goal=goal: len(load.confirmed) > goal and cluster.is_healthy())
                os.kill(int(process), signal.SIGKILL)
                until(lambda number=number: f"broker {number} is back" in cluster.log())
            load.stop_writing.set()
            writer.result()
            until(lambda: cluster.is_healthy())
            until(lambda: cluster.group("q")["lag"] == 0)
        finally:
            load.stop_writing.set()
            load.stop_working.set()
        for worker in workers:
            worker.result()
        stored = Counter(int(it["value"]) for it in cluster.read("jobs"))
        dead = {int(it["value"]) for it in cluster.read("dlq.jobs")}
    accepted = {it for it in load.confirmed if load.verdict(it) == "accept"}
    # An acceptance without an answer may have been stored. No other job may be missing.
    unanswered = set(load.in_doubt) - accepted - dead
    print(f"{len(stored)} jobs: {len(accepted)} accepted, {len(unanswered)} accepted without an answer, {len(dead)} dead letters")
    assert load.abandoned
    assert set(load.written) <= stored.keys()
    assert stored.keys() == accepted | unanswered | dead
    # The broker repeats a write whose leader has changed, so a number can be stored twice.
    single = {job for job, count in stored.items() if count == 1}
    twice = [job for job, count in Counter(load.confirmed).items() if count > stored[job]]
    assert (single.intersection(load.returned), single & accepted & dead, twice) == (set(), set(), [])
