"""Tables and charts from the saved results of records.py."""

import statistics
from collections.abc import Callable
from pathlib import Path

import charts
from cases import BARE_TARGET, BUSY_DISK, CASES, RESIDENT_MIB_MAX
from contenders import BARE, BASELINE, COMPILER_SHARE_MAX, KAFKA, MILLRACE
from load import Window
from report import ratios, spread, table

# From this share of its CPU, a program is the limit of the throughput.
SATURATED = 0.85
PERCENTILES = {"p50_ms": "median", "p99_ms": "p99", "p999_ms": "p99.9", "max_ms": "worst"}

# The saved result of each case.
Results = dict[str, dict]


def values(result: dict, contender: str, figure: str) -> list[float]:
    return [window[figure] for window in result["windows"].get(contender, [])]


def median(result: dict, contender: str, figure: str) -> float:
    return statistics.median(values(result, contender, figure))


def is_steady(result: dict) -> bool:
    """The JVM may begin to compile again after its warm-up."""
    return result.get("is_steady", True) and statistics.median(values(result, KAFKA, "compiler_share") or [0]) < COMPILER_SHARE_MAX


def cpu_table(results: Results, other: str) -> str:
    rows = [["CPU time per record, µs", "`--only`", MILLRACE, other, "ratio", BARE, "Millrace / bare loop", "pairs"]]
    for name, result in results.items():
        title = CASES[name].title
        if "error" in result:
            rows.append([title, f"`{name}`", "failed", *["–"] * 5])
            continue
        ours, theirs, bare = (values(result, contender, "cpu_us") for contender in [MILLRACE, other, BARE])
        title += "" if is_steady(result) else " (Kafka was not steady)"
        if not CASES[name].is_uncached and any(median(result, each, "disk_read_bytes") > 2**25 for each in result["windows"]):
            title += " (partly read from the disk)"
        rows.append([title, f"`{name}`", *map(spread, [ours, theirs, ratios(ours, theirs), bare, ratios(ours, bare)]), str(len(ours))])
    return table(rows)


def exceeds_memory(name: str, result: dict) -> bool:
    has_limit = name in CASES and CASES[name].nodes == 1 and CASES[name].target is not None
    return has_limit and result["resident_mib"][MILLRACE] >= RESIDENT_MIB_MAX


def targets_table(results: Results) -> str:
    rows = [["targets", "ratio to Kafka", "target", f"ratio to the bare loop (target: {BARE_TARGET})", "either target", "highest resident MiB"]]
    for name, result in results.items():
        ours, target = values(result, MILLRACE, "cpu_us"), CASES[name].target
        to_kafka, to_bare = (statistics.median(ratios(ours, values(result, other, "cpu_us"))) for other in [KAFKA, BARE])
        verdict = "met" if to_kafka <= target or to_bare <= BARE_TARGET else "missed"
        if verdict == "met" and to_bare > BARE_TARGET and not is_steady(result):
            verdict = "unknown: Kafka was not steady"
        rows.append([f"`{name}`", f"{to_kafka:.2f}", f"{target:.2f}", f"{to_bare:.2f}", verdict, f"{result['resident_mib'][MILLRACE]:.0f}"])
    return table(rows)


def throughput(name: str, result: dict, contender: str) -> list[str]:
    """Records per second, and what limits them."""
    if contender not in result["windows"]:
        return ["–", "–"]
    broker, client = (median(result, contender, figure) for figure in ["broker_busy", "client_busy"])
    limit = "broker" if broker > client else "client"
    if max(broker, client) < SATURATED:
        limit = "disk" if CASES[name].is_uncached else "neither"
    rates = [window["records"] / window["seconds"] / 1000 for window in result["windows"][contender]]
    return [spread(rates, 0), f"{'fixed rate' if CASES[name].job.rate else limit} ({broker:.0%}, {client:.0%})"]


def throughput_table(results: Results, other: str) -> str:
    limit = "bottleneck (broker, client busy)"
    rows = [["throughput, thousand records/s", MILLRACE, limit, other, limit, f"KiB per request: {MILLRACE} and {other}"]]
    for name, result in results.items():
        size, count = ("sent_bytes", "requests") if CASES[name].job.produce else ("received_bytes", "fetches")
        sizes = [median(result, each, size) / median(result, each, count) / 1024 for each in [MILLRACE, other] if each in result["windows"]]
        cells = [*throughput(name, result, MILLRACE), *throughput(name, result, other)]
        rows.append([CASES[name].title, *cells, " and ".join(f"{each:,.0f}" for each in sizes)])
    return table(rows)


def marked(title: str, result: dict) -> str:
    return title if is_steady(result) else f"{title} *"


def legend(groups: dict[str, charts.Group]) -> str:
    return " (* Kafka was not steady)" if any(label.endswith("*") for label in groups) else ""


def latencies(title: str, result: dict, other: str) -> dict[str, charts.Group]:
    return {marked(f"{title}: {label}", result): {each: values(result, each, key) for each in [MILLRACE, other]} for key, label in PERCENTILES.items()}


def busy_disk_note(result: dict, other: str) -> str:
    text = f"The disk writes {result['disk_rate'] / 1e6:.0f} MB/s. In `--only {BUSY_DISK}`, the producer sends {result['rate']:,} records/s,"
    text += f" {result['rate'] * 1024 / result['disk_rate']:.0%} of that rate."
    text += f" The consumer asks for {result['read_rate']:,} records/s."
    figures: dict[str, Callable[[Window], str]] = {
        "seconds measured": lambda window: f"{window['seconds']:.0f}",
        "records/s that the consumer got": lambda window: f"{window['consumed'] / window['seconds']:,.0f}",
        "bytes read from the disk / bytes consumed": lambda window: f"{window['disk_read_bytes'] / window['received_bytes']:.2f}",
        "CPU time per produced record, µs": lambda window: f"{window['cpu_us']:.2f}",
        "broker busy, client busy": lambda window: f"{window['broker_busy']:.0%}, {window['client_busy']:.0%}",
        "seconds saturated: broker, client": lambda window: f"{window['broker_saturated_s']:.0f}, {window['client_saturated_s']:.0f}",
        "share of the JVM's compilers": lambda window: f"{window['compiler_share']:.0%}",
    }
    windows = [(name, window) for name in [MILLRACE, other] for window in result["windows"].get(name, [])]
    rows = [[title, *(cell(window) for _, window in windows)] for title, cell in figures.items()]
    return f"{text}\n\n{table([['busy disk', *(name for name, _ in windows)], *rows])}"


def conditions(results: Results, other: str) -> list[str]:
    """Paragraphs about memory, and about what could have disturbed the windows."""
    paragraphs = []
    rows = [["highest resident memory under load, MiB", MILLRACE, other]]
    for name, title in {"baseline": "one broker", "three": "three brokers together", "secured": "secured cluster"}.items():
        if result := results.get(name):
            alike = [found["resident_mib"] for case, found in results.items() if CASES[case].first == name]
            rows.append([title, *(f"{max(found[each] for found in alike):,.0f}" if each in result["resident_mib"] else "–" for each in [MILLRACE, other])])
    if len(rows) > 1:
        paragraphs.append(table(rows))
    idle = max(median(result, each, "others_busy") for result in results.values() for each in result["windows"])
    text = f"The waiting brokers used at most {idle:.0%} of another CPU in the median window of a case."
    if shares := [median(result, KAFKA, "compiler_share") for result in results.values() if KAFKA in result["windows"]]:
        text += f" The JVM's compilers, which the figures leave out, took {min(shares):.0%} to {max(shares):.0%} of Kafka's CPU time."
    return [*paragraphs, text]


def page(saved: Results, directory: Path) -> str:
    """Returns the Markdown, and draws its charts in the directory."""
    cases = {name: result for name, result in saved.items() if name in CASES}
    passed = {name: result for name, result in cases.items() if "error" not in result}
    rivals = [name for name in [KAFKA, BASELINE] if any(name in result.get("windows", {}) for result in saved.values())] or [KAFKA]
    other = rivals[0]
    parts = list(dict.fromkeys(result["note"] + (f" {result['kafka']}." if KAFKA in result.get("windows", {}) else "") for result in saved.values()))
    if passed:
        groups = {
            marked(CASES[name].title, result): {each: values(result, each, "cpu_us") for each in [MILLRACE, other, BARE]}
            for name, result in passed.items()
        }
        (directory / "performance-cpu.svg").write_text(charts.bars(f"CPU time per record{legend(groups)}", "µs", groups))
        parts.append("![CPU time per record in each case](performance-cpu.svg)")
    if cases:
        parts += [cpu_table(cases, rival) for rival in rivals]
    if targeted := {name: result for name, result in passed.items() if CASES[name].target and KAFKA in result["windows"]}:
        parts.append(targets_table(targeted))
    if passed:
        parts += [throughput_table(passed, rival) for rival in rivals]

    titles = {name: case.title for name, case in CASES.items() if case.job.rate} | {BUSY_DISK: "busy disk"}
    timed = {name: saved[name] for name in titles if "windows" in saved.get(name, {})}
    if groups := {label: group for name, result in timed.items() for label, group in latencies(titles[name], result, other).items()}:
        (directory / "performance-latency.svg").write_text(charts.bars(f"Latency of a producer{legend(groups)}", "ms", groups))
        parts.append("![Latency of a producer](performance-latency.svg)")
        for rival in rivals:
            groups = {label: group for name, result in timed.items() for label, group in latencies(titles[name], result, rival).items()}
            rows = [[label, spread(group[MILLRACE], 1), spread(group[rival], 1), spread(ratios(*group.values()), 3)] for label, group in groups.items()]
            parts.append(table([["latency, ms", MILLRACE, rival, "ratio"], *rows]))
    if BUSY_DISK in saved:
        parts.append(busy_disk_note(saved[BUSY_DISK], other) if BUSY_DISK in timed else f"The case `{BUSY_DISK}` failed.")
    return "\n\n".join([*parts, *(conditions(passed, other) if passed else [])])
