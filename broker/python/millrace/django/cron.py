"""Checks a cron pattern without a broker. A test compares its verdicts with those of the brokers."""

import calendar
import re
from typing import NamedTuple


class _Field(NamedTuple):
    name: str
    lowest: int
    highest: int
    words: tuple[str, ...] = ()


_DAY = _Field("day", 1, 31)
_MONTH = _Field("month", 1, 12, ("jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"))
_WEEKDAY = _Field("weekday", 0, 7, ("sun", "mon", "tue", "wed", "thu", "fri", "sat"))
_VALUE = r"\d+|[a-z]{3}"
_ELEMENT = re.compile(rf"(?P<only>{_VALUE})|(\*|(?P<first>{_VALUE})-(?P<last>{_VALUE}))(/(?P<step>\d+))?")
# The weekdays, and which of them in a month.
_NTH = re.compile(r"(?!\*#)(.+)#(0*[1-5]|l)|(?!\*l)([^#]+)(l)")
_CHARACTERS_MAX = 500
_STEP_MAX = 65_535


def check_cron(pattern: object) -> None:
    """Raises a ValueError that names the wrong field."""
    is_text = isinstance(pattern, str) and pattern.isascii() and len(pattern) <= _CHARACTERS_MAX
    parts = str(pattern).lower().split()
    if not is_text or len(parts) != 5:
        raise ValueError("cron must have minute, hour, day, month and weekday, such as '30 7 * * mon-fri'")

    minute, hour, day, month, weekday = parts
    _values(minute, _Field("minute", 0, 59))
    _values(hour, _Field("hour", 0, 23))
    days = day.replace("?", "*").split(",")
    weekdays = weekday.replace("?", "*").removeprefix("+").split(",")
    needs_both = weekday.startswith("+") or "*" in (days[0], weekdays[0])

    # Whether a month has a matching date depends only on its length and on its first weekday.
    for length in {calendar.monthrange(year, number)[1] for year in (2000, 2001) for number in _values(month, _MONTH)}:
        for shift in range(7):
            dates = {date: (date + shift) % 7 for date in range(1, length + 1)}
            by_day = {date for element in days for date in _by_day(element, dates)}
            by_weekday = {date for element in weekdays for date in _by_weekday(element, dates)}
            if by_day & by_weekday if needs_both else by_day | by_weekday:
                return
    raise ValueError(f"cron {pattern!r} matches no date")


def _by_day(element: str, dates: dict[int, int]) -> set[int]:
    """`dates` has the weekday of each day in a month."""
    if element == "l":
        return {len(dates)}
    if re.fullmatch(r"(\d+|l)w", element):
        workdays = [date for date, weekday in dates.items() if 1 <= weekday <= 5]
        return {min((abs(date - wanted), date) for date in workdays)[1] for wanted in _by_day(element[:-1], dates)}
    return _values(element, _DAY) & dates.keys()


def _by_weekday(element: str, dates: dict[int, int]) -> set[int]:
    nth = _NTH.fullmatch(element)
    plain, which = filter(None, nth.groups()) if nth else (element, "")
    weekdays = {value % 7 for value in _values(re.sub(r"(?<!sun)-sun\b", "-7", plain), _WEEKDAY)}

    found = {date for date, weekday in dates.items() if weekday in weekdays}
    if which == "l":
        return {date for date in found if date + 7 not in dates}
    return {date for date in found if not which or (date + 6) // 7 == int(which)}


def _values(part: str, field: _Field) -> set[int]:
    name, lowest, highest, words = field

    def number(text: str) -> int:
        return int(text) if text.isdecimal() else lowest + words.index(text) if text in words else -1

    invalid = ValueError(f"cron has the invalid {name} {part!r}; use *, {lowest} to {highest}, a rising range, or a step such as */2")
    values: set[int] = set()
    for element in part.split(","):
        found = _ELEMENT.fullmatch(element)
        if not found:
            raise invalid
        first = number(found["only"] or found["first"] or str(lowest))
        last = number(found["only"] or found["last"] or str(highest))
        step = int(found["step"] or 1)
        if not (lowest <= first <= last <= highest and 1 <= step <= _STEP_MAX - first):
            raise invalid
        values.update(range(first, last + 1, step))
    return values
