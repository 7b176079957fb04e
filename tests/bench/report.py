"""Markdown for the results of the benchmarks, and messages about their progress."""

import statistics
import sys
import time
import traceback
from collections.abc import Callable, Sequence


def progress(text: str) -> None:
    print(text, file=sys.stderr, flush=True)


def spread(values: Sequence[float], digits: int = 2) -> str:
    """The median and the range."""
    if len(values) < 2:
        return f"{values[0]:,.{digits}f}" if values else "–"
    return f"{statistics.median(values):,.{digits}f} ({min(values):,.{digits}f}–{max(values):,.{digits}f})"


def ratios(first: Sequence[float], second: Sequence[float]) -> list[float]:
    """The ratio in each pair of windows. The longer list may have windows without a partner."""
    return [ours / theirs for ours, theirs in zip(first, second, strict=False) if theirs]


def table(rows: list[list[str]]) -> str:
    return "\n".join("| " + " | ".join(row) + " |" for row in [rows[0], ["---"] * len(rows[0]), *rows[1:]])


def describe_failure(error: BaseException) -> str:
    traceback.print_exception(error)
    return str(error) or type(error).__name__


def run_parts(parts: dict[str, Callable[[], str]]) -> None:
    """Prints the Markdown of each part. A part that fails does not stop the others."""
    failed = []
    for name, part in parts.items():
        started = time.monotonic()
        try:
            print(f"\n{part()}", flush=True)
        except (Exception, SystemExit) as error:  # noqa: BLE001
            failed.append(f"{name}: {describe_failure(error)}")
            print(f"\nThe part `{name}` failed.", flush=True)
        progress(f"{name} took {time.monotonic() - started:.0f} s")
    if failed:
        raise SystemExit(f"failed: {'; '.join(failed)}")
