"""Reads the verdicts on an application's groups in the background, and finds false alarms and views that disagree."""

import http.client
import itertools
import json
import re
import subprocess
import time
import urllib.request
from collections import Counter
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor

from harness.cluster import Cluster
from harness.paths import MILLRACE

# The verdict on each group, by view.
Views = dict[str, dict[str, str]]

PROBLEMS = {"crashing", "stalled", "no-members", "blocked", "falling-behind"}
VERDICT_SERIES = re.compile(r'millrace_group_verdict{group="(.*)",verdict="(.*)"} 1')
INTERVAL_S, TIMEOUT_S = 8, 10
# In a longer time between two rounds, records can have been late without the test noticing it.
GAP_MAX_S = 30
# A true alarm ends after a commit and two measurements.
HEALTHY_ROUNDS = 4
# The views are read one after another, so a verdict can change between them.
DISAGREEING_ROUNDS = 5
# The metrics are read before and after the other views.
FIRST, LAST = "metrics", "metrics afterwards"


class VerdictCheck:
    """Counts for how many rounds in a row each group has been healthy, and each pair of views has disagreed about it."""

    def __init__(self) -> None:
        self.healthy: Counter[str] = Counter()
        self.disagreements: Counter[tuple[str, str, str]] = Counter()
        self.compared = self.checked_as_healthy = 0

    def add(self, views: Views, is_healthy: dict[str, bool]) -> None:
        """`views` is empty if they could not be read."""
        self.healthy = Counter({group: self.healthy[group] + 1 for group in is_healthy if is_healthy[group]})
        if not views:
            return

        before, self.disagreements = self.disagreements, Counter()
        for group in is_healthy:
            shown = {view: verdicts.get(group, "missing").replace("caught-up", "keeping-up") for view, verdicts in views.items()}
            self.compared += 1
            if self.healthy[group] >= HEALTHY_ROUNDS:
                self.checked_as_healthy += 1
                assert PROBLEMS.isdisjoint(shown.values()), f"a false alarm for {group}: {shown}"

            # In a series of faults, the only complete rounds are those just after a restart, in which verdicts really change.
            is_settling = shown.get(FIRST) != shown.get(LAST) and self.healthy[group] < HEALTHY_ROUNDS
            if len(set(shown.values())) > 1:
                print(f"    {group} is shown as {shown}", flush=True)
            for one, other in itertools.combinations(shown, 2):
                if shown[one] != shown[other]:
                    rounds = self.disagreements[group, one, other] = before[group, one, other] + (0 if is_settling else 1)
                    assert rounds < DISAGREEING_ROUNDS, f"the views have disagreed about {group} for {rounds} rounds: {shown}"


class VerdictWatch:
    """Never makes the test wait."""

    def __init__(self, cluster: Cluster) -> None:
        self.check = VerdictCheck()
        self._cluster, self._reader = cluster, ThreadPoolExecutor(1)
        self._reading: Future[Views] | None = None
        self._round_at, self._page_node = time.monotonic(), 0

    def poll(self, health_since: Callable[[float], dict[str, bool]]) -> None:
        """`health_since` gets the time of the previous round, and tells which groups have kept up since then."""
        elapsed_s = time.monotonic() - self._round_at
        if self._reading is None and elapsed_s >= INTERVAL_S:
            # A page that disagrees is asked again.
            if not self.check.disagreements:
                self._page_node = (self._page_node + 1) % len(self._cluster.brokers)
            self._reading = self._reader.submit(self._read)
        elif self._reading is not None and self._reading.done():
            if elapsed_s > GAP_MAX_S:
                self.check.healthy.clear()
            self.check.add(self._reading.result(), health_since(self._round_at))
            self._reading, self._round_at = None, time.monotonic()

    def close(self) -> None:
        self._reader.shutdown()

    def _get(self, node: int, path: str) -> str:
        with urllib.request.urlopen(f"http://127.0.0.1:{self._cluster.brokers[node].http_port}{path}", timeout=TIMEOUT_S) as response:
            return response.read().decode()

    def _read_metrics(self) -> str:
        return "".join(self._get(node, "/metrics") for node in range(len(self._cluster.brokers)))

    def _read(self) -> Views:
        """Empty while a broker is down or starts, because the metrics lack its groups."""
        argv = [MILLRACE, "groups", "list", "--output", "json", "--bootstrap-server", self._cluster.bootstrap]
        try:
            first = self._read_metrics()
            if "\nmillrace_ready 0" in first:
                return {}
            page = json.loads(self._get(self._page_node, "/api/status"))
            listed = json.loads(subprocess.run(argv, capture_output=True, timeout=TIMEOUT_S, check=True).stdout)
            last = self._read_metrics()
        except (OSError, http.client.HTTPException, subprocess.SubprocessError):
            return {}
        return {
            FIRST: dict(VERDICT_SERIES.findall(first)),
            "page": {row["name"]: row["cause"] for row in page.get("groups", {}).get("rows", [])},
            "command": {row["group"]: row["verdict"] for row in listed if row.get("verdict")},
            LAST: dict(VERDICT_SERIES.findall(last)),
        }
