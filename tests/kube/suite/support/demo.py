"""The checks of a running demo, which are the same on every kind of cluster."""

import json
import re
import subprocess
import urllib.parse
import urllib.request

from harness.dashboards import annotations, filled, first_screen, queries, without_data
from harness.paths import MILLRACE
from harness.waiting import until

DEADLINE_S = 240
PORTS = 10


def listening(first):
    """The local addresses of the sockets that listen on the demo's ports."""
    listed = subprocess.run(["ss", "-Hltn"], capture_output=True, text=True, check=True).stdout
    addresses = [line.split()[3] for line in listed.splitlines()]
    return {address for address in addresses if first <= int(address.rpartition(":")[2]) < first + PORTS}


def get(url):
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, timeout=60) as response:
        return response.read().decode()


class Printed:
    """The addresses and commands that `make demo` has printed."""

    def __init__(self, text):
        self.text = text
        self.addresses = dict(re.findall(r"^(\w+(?: \w+)?)   +(.*)$", text, re.MULTILINE))
        self.commands = re.findall(r"^  (\S.*)$", text.partition("The demo is running.")[2], re.MULTILINE)

    def query(self, query):
        response = get(f"{self.addresses['Prometheus']}api/v1/query?{urllib.parse.urlencode({'query': query})}")
        return json.loads(response)["data"]["result"]

    def samples(self, query):
        return [(sample["metric"], float(sample["value"][1])) for sample in self.query(query)]

    def wait(self, query):
        """Waits until the query has a result."""
        return until(query, lambda: self.query(query), DEADLINE_S, 1)


def check_demo(user, demo, port):
    """Runs the command `demo`, uses all that it prints, and repeats it. Returns the printed command that removes the demo."""
    printed = Printed(user.run(demo))
    assert printed.addresses["Grafana"].startswith("left out: ")
    assert listening(port) == {f"127.0.0.1:{port + offset}" for offset in range(PORTS)}
    assert "Millrace" in get(printed.addresses["Status page"])

    brokers = 'up{namespace="millrace-demo",app_kubernetes_io_instance="main"}'
    printed.wait(f"sum({brokers}) == 3")
    assert {sample["metric"]["pod"] for sample in printed.query(brokers)} == {f"main-broker-{broker}" for broker in range(3)}
    printed.wait('millrace_resource_ready{namespace="millrace-demo",kind="Topic",name="logss"} == 1')
    assert "MillraceOperatorGone" in get(f"{printed.addresses['Prometheus']}api/v1/rules")
    panels = dict(queries())
    chosen = {"namespace": "millrace-demo", "cluster": "main", "topic": "logss"}
    printed.wait(f"({filled(panels['Records written'], **chosen)}) > 0")
    printed.wait(f"({filled(panels['Lag in records'], group='store-logs', **chosen)}) > 1000")
    offsets = 'sum(kafka_consumergroup_current_offset{{consumergroup="{}"}})'.format
    printed.wait(f"{offsets('parse-logs')} > {offsets('store-logs')} + 1000")
    printed.wait(f"{offsets('store-logs')} > 500")
    printed.wait(f"({filled(panels['Replicas and their target'], group='store-logs', **chosen)}) == 8")
    until("the topic has grown", lambda: printed.query('kafka_topic_partitions{topic="logss"} >= 4'), 2 * DEADLINE_S, 1)
    printed.wait('kafka_consumergroup_members{consumergroup="store-logs"} >= 4')
    printed.wait('sum(kafka_consumergroup_lag{consumergroup="store-logs"}) < 1000')
    # The members have followed the first burst up and down, and no order was late. The second burst may have begun by now.
    members = 'max(kafka_consumergroup_members{consumergroup="ship-orders"})'
    printed.wait(f"max_over_time(({members} == 1 and max_over_time({members}[10m:5s]) > 2)[10m:5s])")
    printed.wait('max(max_over_time(millrace_group_wait_seconds{group="ship-orders"}[30m])) < 60')
    # The operator stops the workers of the empty queue, and starts them again for the next jobs.
    workers = 'max(millrace_share_group_members{group="thumbnails"})'
    printed.wait(f"{workers} == 0 and max_over_time({workers}[10m:5s]) > 1")
    printed.wait(f"{workers} > 1")
    empty = lambda: without_data(printed.samples) & first_screen()
    until(lambda: f"the first screen has data, except for {empty()}", lambda: not empty(), DEADLINE_S, 1)
    assert "store-logs (target)" in {labels.get("target") for labels, _ in printed.samples(filled(panels["Wait and its target"]))}
    for name in ["Scaling", "Growth"]:
        printed.wait(f"max_over_time(({filled(annotations()[name]['expr'])})[30m:30s])")
    printed.wait('absent(ALERTS{alertname=~"MillraceOperatorGone|MillraceBrokerDown"})')

    show, raise_partitions, delete_pod, remove = printed.commands
    assert "consumergroup.millrace.dev/store-logs" in user.run(show)
    user.run(raise_partitions)
    printed.wait('count(kafka_consumergroup_current_offset{consumergroup="parse-logs"} > 0) == 8')
    # The partitions have their leaders on all brokers.
    client = f"MILLRACE_BOOTSTRAP_SERVER={printed.addresses['Bootstrap server']} {MILLRACE}"
    read = lambda: set(user.run(f"{client} consume logss --from-beginning --until-end --format '%p\\n'").split())
    assert read() == set("01234567")
    user.run(delete_pod)
    kubectl = show.split()[0]
    ready = f"{kubectl} wait --for=condition=Ready pod/main-broker-1"
    until("the broker is back", lambda: user.try_run(ready).returncode == 0, DEADLINE_S, 1)
    assert read() == set("01234567")
    printed.wait(f"sum({brokers}) == 3")

    pods = f"{kubectl} get pods --selector 'app notin (ship-orders,store-logs,thumbnails)' -o jsonpath='{{.items[*].metadata.uid}}'"
    before = user.run(pods)
    assert Printed(user.run(demo)).addresses == printed.addresses
    assert user.run(pods) == before
    assert read() == set("01234567")
    return remove
