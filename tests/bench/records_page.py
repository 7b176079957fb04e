"""Writes results of records.py to the manual. A row stays until its case is measured again, and shows its date if the dates differ."""

import re
import statistics
import subprocess
from pathlib import Path

import charts
import compare
from cases import BUSY_DISK, CASES
from contenders import BARE, KAFKA, MILLRACE
from records_report import Results, is_steady, legend, median, values
from report import ratios, spread, table

PAGE = compare.ROOT / "broker/docs/performance.md"
INTERNALS_PAGE = compare.ROOT / "broker/docs/internals/performance.md"
# The cases that help a user decide. The others are on the page of the internals.
FOR_USERS = ["secured", "secured-paced", "baseline", "lz4", "zstd", "gzip", "snappy", "cached"]
BOTH = [MILLRACE, KAFKA]
ORDER = [*sorted(CASES, key=lambda name: not CASES[name].is_secured), BUSY_DISK]


def cpu(_name: str, result: dict) -> list[str]:
    ours, theirs, bare = (values(result, contender, "cpu_us") for contender in [*BOTH, BARE])
    rates = [[window["records"] / window["seconds"] / 1000 for window in result["windows"][contender]] for contender in BOTH]
    return [*map(spread, [ours, theirs, ratios(ours, theirs), ratios(ours, bare)]), ", ".join(f"{statistics.median(each):,.0f}" for each in rates)]


def latency(_name: str, result: dict) -> list[str]:
    if "p50_ms" not in result["windows"][MILLRACE][0]:
        return []
    return [", ".join(f"{median(result, contender, key):.1f}" for key in ["p50_ms", "p99_ms", "p999_ms"]) for contender in BOTH]


def memory(name: str, result: dict) -> list[str]:
    return [f"{result['resident_mib'][contender]:,.0f}" for contender in BOTH] if name in ["secured", "baseline", "zstd", "partitions"] else []


TABLES = {
    cpu: ["CPU time per record, µs", *BOTH, "ratio", "ratio to the bare loop", "thousand records/s: Millrace, Kafka"],
    latency: ["producer's latency, ms: median, p99, p99.9", *BOTH],
    memory: ["highest resident memory of all brokers, MiB", *BOTH],
}


def date(note: str) -> str:
    return re.findall(r"\d{4}-\d\d-\d\d", note)[0]


def draw(rows: dict[str, list[str]]) -> None:
    """A cell has a median and a range, which is all that a bar needs."""
    groups = {}
    for name, (label, *cells) in rows.items():
        title = (CASES[name].title if name in CASES else "busy disk") + ("" if label.endswith("`") else " *")
        groups[title] = {contender: [*map(float, re.findall(r"[\d.]+", cell.replace(",", "")))] for contender, cell in zip(BOTH, cells, strict=False)}
    PAGE.with_name("performance-cpu.svg").write_text(charts.bars(f"CPU time per record{legend(groups)}", "µs", groups))


def update(results: Results) -> None:
    update_page(PAGE, {name: result for name, result in results.items() if name in FOR_USERS})
    update_page(INTERNALS_PAGE, {name: result for name, result in results.items() if name not in FOR_USERS})


def update_page(page: Path, results: Results) -> None:
    *old_tables, old_notes = re.findall(r"records:begin -->\n(.*)\n<!-- records:end", page.read_text(), re.DOTALL)[0].split("\n\n")
    tables, kept_dates = [], set()
    for cells_of, heading in TABLES.items():
        old = next((text for text in old_tables if text.startswith(f"| {heading[0]} |")), "")
        rows = {line.split("`")[1]: line[2:-2].split(" | ") for line in old.splitlines()[2:]}
        if "| date |" not in old:
            rows = {name: [*row, date(old_notes)] for name, row in rows.items()}
        kept_dates |= {row[-1] for name, row in rows.items() if name not in results}
        for name, result in results.items():
            if cells := cells_of(name, result):
                rows[name] = [f"`{name}`" + ("" if is_steady(result) else " (not steady)"), *cells, date(result["note"])]
        rows = {name: rows[name] for name in ORDER if name in rows}
        if rows:
            tables.append([[*heading, "date"], *rows.values()])
        if cells_of is cpu and page == PAGE:
            draw(rows)
    notes = {note for note in old_notes.splitlines() if date(note) in kept_dates}
    notes |= {f"- {result['note']} {result['kafka']}." for result in results.values()}
    if len({date(note) for note in notes}) == 1:
        tables = [[row[:-1] for row in lines] for lines in tables]
    text = "\n\n".join([*map(table, tables), "\n".join(sorted(notes))])
    subprocess.run([compare.ROOT / "tests/bin/generated-part", page, "records"], input=text, text=True, check=True)
