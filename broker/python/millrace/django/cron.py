"""Checks a cron pattern without a broker. It allows the classic syntax, all of which the brokers accept."""

import calendar
import re

_MONTHS = ["jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"]
_WEEKDAYS = ["sun", "mon", "tue", "wed", "thu", "fri", "sat"]
_FIELDS: list[tuple[str, int, int, list[str]]] = [
    ("minute", 0, 59, []),
    ("hour", 0, 23, []),
    ("day", 1, 31, []),
    ("month", 1, 12, _MONTHS),
    ("weekday", 0, 7, _WEEKDAYS),
]
_ELEMENT = re.compile(r"(?P<only>\w+)|(\*|(?P<first>\w+)-(?P<last>\w+))(/(?P<step>\d+))?")
_LEAP_YEAR = 2000
_CHARACTERS_MAX = 500


def check_cron(pattern: object) -> None:
    """Raises a ValueError that names the wrong field."""
    is_text = isinstance(pattern, str) and pattern.isascii() and len(pattern) <= _CHARACTERS_MAX
    parts = str(pattern).lower().split()
    if not is_text or len(parts) != len(_FIELDS):
        raise ValueError("cron must have minute, hour, day, month and weekday, such as '30 7 * * mon-fri'")
    _, _, days, months, _ = (_values(part, *field) for part, field in zip(parts, _FIELDS, strict=True))
    if parts[-1] == "*" and all(min(days) > calendar.monthrange(_LEAP_YEAR, month)[1] for month in months):
        raise ValueError(f"cron {pattern!r} matches no date")


def _values(part: str, field: str, lowest: int, highest: int, names: list[str]) -> set[int]:
    def number(text: str) -> int:
        return int(text) if text.isdecimal() else lowest + names.index(text) if text in names else -1

    invalid = ValueError(f"cron has the invalid {field} {part!r}; use *, {lowest} to {highest}, a rising range, or a step such as */2")
    values: set[int] = set()
    for element in part.split(","):
        found = _ELEMENT.fullmatch(element.replace("-sun", "-7") if field == "weekday" else element)
        if not found:
            raise invalid
        first = number(found["only"] or found["first"] or str(lowest))
        last = number(found["only"] or found["last"] or str(highest))
        step = int(found["step"] or 1)
        if not (lowest <= first <= last <= highest and 1 <= step <= highest):
            raise invalid
        values.update(range(first, last + 1, step))
    return values
