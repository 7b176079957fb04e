"""Writes results of records.py to the manual."""

import statistics
import subprocess

import charts
import compare
from cases import CASES
from contenders import BARE, KAFKA, MILLRACE
from records_report import Results, is_steady, legend, marked, median, values
from report import ratios, spread, table

PAGE = compare.ROOT / "broker/docs/performance.md"
# The cases that help a user decide.
PUBLISHED = ["secured", "secured-paced", "baseline", "lz4", "zstd", "gzip", "snappy", "cached"]
BOTH = [MILLRACE, KAFKA]


def cpu(_name: str, result: dict) -> list[str]:
    ours, theirs, bare = (values(result, contender, "cpu_us") for contender in [*BOTH, BARE])
    rates = [[window["records"] / window["seconds"] / 1000 for window in result["windows"][contender]] for contender in BOTH]
    return [*map(spread, [ours, theirs, ratios(ours, theirs), ratios(ours, bare)]), ", ".join(f"{statistics.median(each):,.0f}" for each in rates)]


def latency(_name: str, result: dict) -> list[str]:
    if "p50_ms" not in result["windows"][MILLRACE][0]:
        return []
    return [", ".join(f"{median(result, contender, key):.1f}" for key in ["p50_ms", "p99_ms", "p999_ms"]) for contender in BOTH]


def memory(name: str, result: dict) -> list[str]:
    return [f"{result['resident_mib'][contender]:,.0f}" for contender in BOTH] if name in ["secured", "baseline", "zstd"] else []


TABLES = {
    cpu: ["CPU time per record, µs", *BOTH, "ratio", "ratio to the bare loop", "thousand records/s: Millrace, Kafka"],
    latency: ["producer's latency, ms: median, p99, p99.9", *BOTH],
    memory: ["highest resident memory of all brokers, MiB", *BOTH],
}


def label(name: str, result: dict) -> str:
    return f"`{name}`" + ("" if is_steady(result) else " (not steady)")


def update(saved: Results) -> None:
    """Replaces the tables and the chart, or fails if they would be incomplete or would mix programs or machines."""
    if missing := [name for name in PUBLISHED if "windows" not in saved.get(name, {})]:
        raise SystemExit(f"the manual also needs these cases: {', '.join(missing)}")
    results = {name: saved[name] for name in PUBLISHED}
    settings = {(result["note"], result["kafka"], result.get("program")) for result in results.values()}
    if len(settings) > 1:
        raise SystemExit("the saved cases are of different programs or machines; measure them again")
    ((note, kafka, _),) = settings

    tables = []
    for cells_of, heading in TABLES.items():
        rows = [[label(name, result), *cells] for name, result in results.items() if (cells := cells_of(name, result))]
        tables.append(table([heading, *rows]))
    text = "\n\n".join([f"{note} {kafka}.", *tables])
    subprocess.run([compare.ROOT / "tests/bin/generated-part", PAGE, "records"], input=text, text=True, check=True)

    groups = {marked(CASES[name].title, result): {each: values(result, each, "cpu_us") for each in BOTH} for name, result in results.items()}
    PAGE.with_name("performance-cpu.svg").write_text(charts.bars(f"CPU time per record{legend(groups)}", "µs", groups))
