"""Real clients above their quotas: each record is stored once and in order, and consumers reach the end."""

import subprocess
import time
import urllib.request

import pytest

from harness import java
from harness.paths import MILLRACE, require

pytestmark = pytest.mark.xdist_group("quotas")

RECORD_BYTES = 1000


def run(*argv, **options):
    done = subprocess.run(list(map(str, argv)), capture_output=True, text=True, timeout=600, check=False, **options)
    assert done.returncode == 0, done.stdout[-1000:] + done.stderr
    return done.stdout


@pytest.fixture(scope="module")
def broker(new_broker, broker_kind):
    """One second of each quota is free."""
    if broker_kind != "millrace":
        pytest.skip("reads Millrace's metrics")
    broker = new_broker("quotas")
    broker.overrides = {"quota.window.num": 2}
    broker.start()
    yield broker
    broker.stop()


def commands(client, bootstrap, topic, count):
    """An idempotent producer and a consumer. Their client id is the topic."""
    own_id = f"client.id={topic}"
    if client == "java":
        require("kafka-libs")
        common = ["--bootstrap-server", bootstrap, "--topic", topic]
        # The console producer gives up after 1.5 s; the other value is the default of the library.
        produce = [*common, "--producer-property", own_id, "--request-timeout-ms", 30000]
        consume = [*common, "--consumer-property", own_id, "--partition", 0, "--offset", 0, "--max-messages", count]
        return (
            java.command(java.TOOLS["kafka-console-producer"], *produce),
            java.tool_of_4_1("kafka-console-consumer", *consume),
        )
    if client == "kcat":
        require("kcat")
        common = ["-b", bootstrap, "-t", topic, "-X", own_id]
        return ["kcat", "-P", *common, "-X", "enable.idempotence=true"], ["kcat", "-C", *common, "-e"]
    common = [topic, "-b", bootstrap, "-X", own_id]
    return [MILLRACE, "produce", *common], [MILLRACE, "consume", *common, "--from-beginning", "--until-end"]


def throttled(broker, quota):
    with urllib.request.urlopen(f"http://127.0.0.1:{broker.http_port}/metrics") as page:
        series = f'millrace_throttled_requests_total{{quota="{quota}"}}'
        return next(float(line.split()[-1]) for line in page.read().decode().splitlines() if line.startswith(series))


@pytest.mark.parametrize("client", ["java", "kcat", "millrace"])
@pytest.mark.parametrize(("rate", "count"), [(100_000, 220), pytest.param(60_000, 4000, marks=pytest.mark.long)])
def test_throttled_clients_lose_and_repeat_nothing(broker, client, rate, count):
    topic = f"{client}-{count}"
    produce, consume = commands(client, broker.bootstrap, topic, count)
    quotas = ["producer_byte_rate", "consumer_byte_rate"]
    change = ["--alter", "--client", topic, "--add-config", ",".join(f"{quota}={rate}" for quota in quotas)]
    run(MILLRACE, "kafka-configs", "--bootstrap-server", broker.bootstrap, *change)
    run(MILLRACE, "kafka-topics", "--bootstrap-server", broker.bootstrap, "--create", "--topic", topic)
    before = [throttled(broker, quota) for quota in quotas]
    records = [str(number).zfill(RECORD_BYTES) for number in range(count)]
    # One second is free, and the last request, of at most a megabyte, is not waited for.
    seconds_min = (count * RECORD_BYTES - 2**20) / rate - 1

    started = time.monotonic()
    run(*produce, input="\n".join(records) + "\n")
    produced = time.monotonic()
    assert run(*consume).split() == records
    assert min(produced - started, time.monotonic() - produced) >= seconds_min
    assert run(MILLRACE, "consume", topic, "-b", broker.bootstrap, "--from-beginning", "--until-end").split() == records
    assert all(throttled(broker, quota) > earlier for quota, earlier in zip(quotas, before, strict=True))
