"""A Prometheus in the cluster's network that scrapes the chart's PodMonitors."""

import json
import re
import shlex
from dataclasses import dataclass

from harness.prometheus import discovered, relabelings
from harness.waiting import until

ADDRESS = "http://127.0.0.1:9090"
# Shorter than the chart's interval, which keeps the tests fast.
INTERVAL_S = 1


@dataclass(frozen=True)
class Monitor:
    """The relevant fields of a PodMonitor."""

    name: str
    labels: dict
    port: str
    honor: bool
    # Target labels, with the fields of the pod that they are copied from: `label_` and the name of a label.
    carried: dict
    relabelings: dict


def monitors(rendered):
    """The PodMonitors in the rendered chart."""
    found = []
    for document in re.split(r"^---$", rendered, flags=re.M):
        if "kind: PodMonitor" not in document:
            continue
        name = re.search(r"^  name: (\S+)$", document, re.M)[1]
        block = re.search(r"^  selector:\n    matchLabels:\n((?:      .*\n)+)", document, re.M)[1]
        labels = dict(line.strip().replace('"', "").split(": ") for line in block.splitlines())
        labels |= dict(re.findall(r"^      - \{key: (\S+), operator: In, values: \[(.*)\]\}$", document, re.M))
        port = re.search(r"- port: (\S+)", document)[1]
        honor = re.search(r"^      honorLabels: (\S+)$", document, re.M)
        listed = re.search(r"^  podTargetLabels: \[(.*)\]$", document, re.M)
        carried = {sanitised(name.strip()): f"label_{sanitised(name.strip())}" for name in listed[1].split(",")} if listed else {}
        found.append(Monitor(name, labels, port, honor is not None and honor[1] == "true", carried, relabelings(document)))
    return found


def sanitised(label):
    """The Prometheus form of a label name."""
    return re.sub(r"[^a-zA-Z0-9_]", "_", label)


def targets(shell, monitor):
    """The scrape targets of a monitor. Debian's Prometheus has no Kubernetes service discovery."""
    selector = ",".join(f"{name} in ({value})" for name, value in monitor.labels.items())

    def with_address():
        listed = json.loads(shell.run(f"kubectl get pods --all-namespaces --selector '{selector}' -o json"))["items"]
        return [pod for pod in listed if "podIP" in pod["status"]]

    found = []
    # The only pod may just be replaced.
    for pod in until(f"{selector} selects a pod", with_address):
        ports = [one for container in pod["spec"]["containers"] for one in container.get("ports", [])]
        number = next(one["containerPort"] for one in ports if one["name"] == monitor.port)
        place = {"namespace": pod["metadata"]["namespace"], "pod": pod["metadata"]["name"]}
        own = {f"label_{sanitised(name)}": value for name, value in pod["metadata"].get("labels", {}).items()}
        place |= {target: own[source] for target, source in monitor.carried.items() if source in own}
        found.append({"targets": [f"{pod['status']['podIP']}:{number}"], "labels": discovered(place)})
    return found


def configuration(rendered, interval_s):
    """The Prometheus configuration for the monitors."""
    jobs = [
        {"job_name": one.name, "honor_labels": one.honor, "file_sd_configs": [{"files": [f"{one.name}.json"], "refresh_interval": "1s"}]}
        | one.relabelings
        for one in monitors(rendered)
    ]
    intervals = dict.fromkeys(["scrape_interval", "scrape_timeout", "evaluation_interval"], f"{interval_s}s")
    return {"global": intervals, "scrape_configs": jobs, "rule_files": ["rules.yaml"]}


class Prometheus:
    """A running Prometheus server."""

    def __init__(self, shell, directory, rendered, rules="groups: []", interval_s=INTERVAL_S):
        self._shell, self._directory, self._rendered = shell, directory, rendered
        self.discover()
        (directory / "rules.yaml").write_text(rules)
        config = directory / "prometheus.yml"
        config.write_text(json.dumps(configuration(rendered, interval_s)))
        shell.run(f"promtool check config {config}")
        self._process = shell.start(
            "prometheus", "prometheus", f"--config.file={config}", f"--storage.tsdb.path={directory}/data",
            "--web.listen-address=127.0.0.1:9090",
        )  # fmt: skip

    def discover(self):
        """Finds the current pods of the monitors."""
        for monitor in monitors(self._rendered):
            written = self._directory / f"{monitor.name}.new"
            written.write_text(json.dumps(targets(self._shell, monitor)))
            written.replace(written.with_suffix(".json"))

    def close(self):
        self._process.kill()

    def query(self, query):
        """The labels and values of an instant query."""
        done = self._shell.try_run(f"promtool query -o json instant {ADDRESS} {shlex.quote(query)}")
        assert self._process.exit_code() is None, self._process.log_tail()
        if done.code != 0:
            return []
        return [(sample["metric"], float(sample["value"][1])) for sample in json.loads(done.out)]

    def value(self, query):
        """The only value of a query, or None."""
        samples = self.query(query)
        return samples[0][1] if len(samples) == 1 else None

    def wait_value(self, query, wanted, deadline_s=30):
        """Waits until the query has exactly one sample with this value."""
        until(lambda: f"{query} is {wanted}: {self.query(query)}", lambda: self.value(query) == wanted, deadline_s, 0.5)
