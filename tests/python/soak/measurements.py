"""The measurements of a run by quarter, their table, and the limits on their growth."""

import statistics
from array import array
from collections import defaultdict
from collections.abc import Sequence
from pathlib import Path

# The last quarter may have at most FACTOR * the second quarter + ALLOWANCE. The first quarter is the warm-up.
# Only broker 0 has limits on its resources. The other brokers start afresh after each kill.
RESOURCE_LIMITS = {"resident memory, MiB": (1.1, 4), "open files": (1, 20), "threads": (1, 8)}
# Each report of a client covers two seconds, and has a median and a p99. A period is slow if it exceeds the limit, which is
# computed from the median period of the second quarter. Failovers make some periods of each quarter slow, so only the growth of
# their share has a limit.
SLOW_SHARE_GROWTH_MAX = 0.15
LATENCY_LIMITS = {"median of a period, ms": (2, 5), "p99 of a period, ms": (3, 50)}
LATENCY, LOAD = "latency", "load average"
QUARTERS = range(4)


def resources(pid: int) -> dict[str, float]:
    status = dict(line.split(":", 1) for line in Path(f"/proc/{pid}/status").read_text().splitlines())
    if "VmRSS" not in status:
        # The process is exiting, and has no exit code yet.
        return {}
    return {
        "resident memory, MiB": int(status["VmRSS"].split()[0]) / 1024,
        "open files": len(list(Path(f"/proc/{pid}/fd").iterdir())),
        "threads": int(status["Threads"]),
    }


def percentile(values: Sequence[float], percent: int) -> float:
    return sorted(values)[len(values) * percent // 100]


def figure(value: float) -> str:
    return f"{value:,.0f}" if value >= 100 or value == int(value) else f"{value:.1f}"


def compare_means(early: Sequence[float], late: Sequence[float], factor: float, allowance: float) -> tuple[str, bool]:
    before, after = statistics.fmean(early), statistics.fmean(late)
    limit = factor * before + allowance
    return f"from {figure(before)} to {figure(after)}, limit {figure(limit)}", after <= limit


def compare_slow_periods(early: Sequence[float], late: Sequence[float], factor: float, allowance: float) -> tuple[str, bool]:
    slow = factor * statistics.median(early) + allowance
    before, after = (statistics.fmean(period > slow for period in quarter) for quarter in (early, late))
    limit = before + SLOW_SHARE_GROWTH_MAX
    return f"periods above {figure(slow)} from {before:.0%} to {after:.0%}, limit {limit:.0%}", after <= limit


class Measurements:
    def __init__(self, seconds: int) -> None:
        self._seconds = seconds
        # The key is a subject and a measure. The value has the samples of each quarter.
        self._series: dict[tuple[str, str], list[array]] = defaultdict(lambda: [array("f") for _ in QUARTERS])

    def add(self, elapsed_s: float, subject: str, measure: str, *values: float) -> None:
        if 0 <= elapsed_s < self._seconds:
            self._series[subject, measure][int(elapsed_s * 4 / self._seconds)].extend(values)

    def add_latencies(self, elapsed_s: float, subject: str, values: list[float]) -> None:
        if values:
            self.add(elapsed_s, subject, LATENCY, *values)
            for measure, value in zip(LATENCY_LIMITS, [statistics.median(values), percentile(values, 99)], strict=True):
                self.add(elapsed_s, subject, measure, value)

    def table(self) -> str:
        """Resources are means of the samples. Latencies are those of all records, also during failovers."""

        def row(title: str, cells: list[str]) -> str:
            return f"| {title} | {' | '.join(cells)} |"

        def means(measure: str) -> list[str]:
            subjects = self._of(measure).values()
            return [" / ".join(figure(statistics.fmean(each[quarter])) if each[quarter] else "–" for each in subjects) for quarter in QUARTERS]

        minutes = self._seconds / 240
        rows = [row("minutes", [f"{quarter * minutes:.3g} to {(quarter + 1) * minutes:.3g}" for quarter in QUARTERS]), "|---" * 5 + "|"]
        rows += [row(f"{measure}: broker 0 (never killed) / 1 / 2", means(measure)) for measure in RESOURCE_LIMITS]
        for subject, series in self._of(LATENCY).items():
            cells = [f"{figure(percentile(each, 50))} / {figure(percentile(each, 99))}" if each else "–" for each in series]
            rows.append(row(f"{subject}, ms: median / p99", cells))
        return "\n".join([*rows, row("load average of the machine", means(LOAD))])

    def verdicts(self) -> dict[str, bool]:
        """Each comparison in words, and whether it is within its limit."""
        verdicts = {}
        for limits, compare in [(RESOURCE_LIMITS, compare_means), (LATENCY_LIMITS, compare_slow_periods)]:
            for measure, (factor, allowance) in limits.items():
                for subject, (_, early, _, late) in self._of(measure).items():
                    if limits is RESOURCE_LIMITS and subject != "broker 0":
                        continue
                    if not early or not late:
                        verdicts[f"{subject}, {measure}: a quarter has no samples"] = False
                        continue
                    comparison, is_flat = compare(early, late, factor, allowance)
                    verdicts[f"{subject}, {measure}: {comparison}"] = is_flat
        return verdicts

    def _of(self, measure: str) -> dict[str, list[array]]:
        return {subject: series for (subject, name), series in sorted(self._series.items()) if name == measure}
