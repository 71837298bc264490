"""The value of ``--to-time``, in the few formats that the manual lists.

General parsers guess. dateutil drops unknown zones and weekdays, and ``datetime.fromisoformat`` reads
``2024-03-05_10-15`` as ten o'clock in the zone -15:00. So the date and the zone are read separately.
"""

import math
import os
import re
from contextlib import suppress
from datetime import UTC, date, datetime, timedelta, tzinfo
from fractions import Fraction
from typing import Final
lazy from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from kvorum.base.utc import time_text, utc_time

_EXAMPLES: Final = "type a time such as '2026-12-29 10:15:00', '2026-12-29T10:15:00Z' or '10 minutes ago'"
_USE_OFFSET: Final = "give the offset from UTC, as in '2026-12-29 10:15:00 +01:00'"
_DAY: Final = 86_400
_UTC_NAMES: Final = ("Z", "UTC", "GMT")
_UNITS: Final = {
    "ms|msecs?|milliseconds?": Fraction(1, 1000),
    "s|secs?|seconds?": Fraction(1),
    "(?-i:m)|mins?|minutes?": Fraction(60),  # for systemd, M is a month
    "h|hrs?|hours?": Fraction(3600),
    "d|days?": Fraction(_DAY),
    "w|weeks?": Fraction(7 * _DAY),
}
_AMOUNT: Final = rf"(\d+(?:\.\d+)?|an?(?= )) ?({'|'.join(_UNITS)})(?![a-z])(?:,? and |,? )?"
_RELATIVE: Final = "- ?(.+)|(.+) ago"
_PARTS: Final = (
    r"(?P<date>.*?)(?:^| |(?<=\d)T)(?P<clock>\d\d?:\d\d)(?:(?P<seconds>:\d\d)(?:[.,](?P<fraction>\d+))?)?"
    r"(?P<half> [AP]M)? ?(?P<zone>[+-](?:0\d|1[0-4])(?::?[0-5]\d)?|[A-Z]+(?:/[-+\w/]+)?)?(?P<year> \d{4})?"
)
_DATES: Final = (
    "%Y-%m-%d",  # logs, the tools, the console and PostgreSQL
    "%a %Y-%m-%d",  # systemctl status
    "%a %b %d %Y",  # date
    "%a %d %b %Y",  # date, in some locales
    "%a, %d %b %Y",  # date -R
)


def parse_time(text: str, now_ms: int) -> int:
    """Return the last millisecond whose changes ``--to-time`` selects. Raises ValueError for the operator.

    Members record only the millisecond in which a change was made. So a more precise time leaves out its own
    millisecond, whose changes may have followed it. A whole one, as Kvorum prints it, includes them.
    """
    text = _trimmed(text)
    if not text:
        raise ValueError(f"--to-time is empty; {_EXAMPLES}")
    try:
        exact_ms = 1000 * _seconds(_without_decoration(text), now_ms)
    except ValueError as error:
        raise ValueError(f"--to-time {text!r}: {error}") from None
    time_ms = math.floor(exact_ms)
    if time_ms > now_ms:
        raise ValueError(
            f"--to-time {text!r} is in the future: it means {time_text(time_ms)}, and it is now "
            f"{time_text(now_ms)}; check the date and the zone, or {_EXAMPLES}"
        )
    return max(1, time_ms if time_ms == exact_ms else time_ms - 1)


def is_relative(text: str) -> bool:
    """Return whether a text that ``parse_time`` accepts counts from the present."""
    return re.fullmatch(f"now|{_RELATIVE}", _without_decoration(_trimmed(text)), re.IGNORECASE) is not None


def _trimmed(text: str) -> str:
    return " ".join(text.replace("\N{MINUS SIGN}", "-").split()).strip(" ,\"'`\u2018\u2019\u201c\u201d[]")


def _without_decoration(text: str) -> str:
    """Remove what ``systemctl status`` and our own tools print around a time."""
    return re.sub(r"^since |;[\w .]+ ago$|(?<=Z) \([-+\d:. ]+\)$", "", text, flags=re.IGNORECASE)


def _seconds(text: str, now_ms: int) -> Fraction:
    """Return the exact time in seconds since 1970."""
    if text.lower() == "now":
        return Fraction(now_ms, 1000)
    if re.fullmatch(r"@\d+([.,]\d+)?|\d{10}([.,]\d+)?", text):
        return Fraction(text.removeprefix("@").replace(",", "."))
    if text.isdigit():
        raise ValueError(
            f"this is not a Unix time in seconds; use --to-revision for a revision, or {_EXAMPLES}"
        )
    if relative := re.fullmatch(_RELATIVE, text, re.IGNORECASE):
        return Fraction(now_ms, 1000) - _duration(relative[1] or relative[2])
    if re.fullmatch(f"(?:{_AMOUNT})+", text, re.IGNORECASE):
        raise ValueError(f"this is a duration; type '{text} ago'")
    return _calendar_time(text, now_ms // 1000)


def _duration(text: str) -> Fraction:
    if not re.fullmatch(f"(?:{_AMOUNT})+", text, re.IGNORECASE):
        raise ValueError(
            "a relative time takes numbers with the units ms, s, min, h, d or w, as in '1h 5min ago'"
        )
    total = Fraction(0)
    for number, unit in re.findall(_AMOUNT, text, re.IGNORECASE):
        seconds = next(size for names, size in _UNITS.items() if re.fullmatch(names, unit, re.IGNORECASE))
        total += seconds * (1 if number.isalpha() else Fraction(number))
    return total


def _calendar_time(text: str, now: int) -> Fraction:
    parts = re.fullmatch(_PARTS, text, re.IGNORECASE)
    if parts is None:
        raise ValueError(f"this is not a known format; {_EXAMPLES}")
    zone, abbreviation = _zone(parts["zone"] or "")
    day = _date((parts["date"] + (parts["year"] or "")).lower(), _shown(now, zone).date())
    clock = parts["clock"] + (parts["seconds"] or ":00") + (parts["half"] or "")
    time_of_day = _read(clock, "%I:%M:%S %p" if parts["half"] else "%H:%M:%S")
    if time_of_day is None:
        raise ValueError(f"there is no time of day {clock}")
    wall = int(datetime.combine(day, time_of_day.timetz()).timestamp())
    return _instant(wall, zone, abbreviation) + Fraction(f"0.{parts['fraction'] or 0}")


def _read(text: str, form: str) -> datetime | None:
    with suppress(ValueError):
        return datetime.strptime(text, form).replace(tzinfo=UTC)
    return None


def _date(text: str, today: date) -> date:
    if text in ("", "today", "yesterday"):
        return today - timedelta(days=text == "yesterday")
    for form in _DATES:
        if found := _read(text, form):
            if form.startswith("%a") and text[:3] != f"{found:%a}".lower():  # strptime ignores the weekday
                raise ValueError(f"{found.date()} is a {found:%A}; correct the date or the weekday")
            return found.date()
    # journalctl prints no year. Tomorrow's date comes from a log in another zone, and is refused as future.
    for year in range(today.year + 1, today.year - 8, -1):
        if (found := _read(f"{text} {year}", "%b %d %Y")) and found.date() <= today + timedelta(days=1):
            return found.date()
    raise ValueError(f"{text!r} is not a date in a known format; {_EXAMPLES}")


def _zone(word: str) -> tuple[tzinfo | None, str]:
    """Return the zone that a word names, and the abbreviation that it must have at the time, if any."""
    name = word.upper()
    if name in _UTC_NAMES:
        if re.match(rf"{name}[-+]?0*[1-9]", os.environ.get("TZ", "").upper()):
            raise ValueError(f"{name} is ambiguous, because TZ gives the local zone that name; {_USE_OFFSET}")
        return UTC, ""
    if name.startswith(("+", "-")):
        return datetime.fromisoformat(f"2000-01-01T00:00{name}").tzinfo, ""
    if "/" not in name:
        return _local_zone(), name
    if zone := _named_zone(word):
        return zone, ""
    raise ValueError(f"this system does not know the zone {word}; {_USE_OFFSET}")


def _named_zone(key: str) -> tzinfo | None:
    try:
        return ZoneInfo(key)
    except ZoneInfoNotFoundError, ValueError, OSError:
        return None


def _local_zone() -> tzinfo | None:
    """Return the local zone, or None to ask the C library, which would take an unknown TZ for UTC."""
    name = os.environ.get("TZ", "").removeprefix(":")
    if name and (zone := _named_zone(name)):
        return zone
    is_rule = re.fullmatch(r"([A-Za-z]{3,}|<[-+\w]+>)[-+]?\d[^/,]*(,.+,.+)?", name)
    if not name or name.removeprefix("Etc/") in _UTC_NAMES or is_rule:
        return None
    if os.path.isabs(name) and os.path.isfile(name):
        return None
    raise ValueError(
        f"this system does not know the zone TZ={name}; correct TZ, install tzdata, or {_USE_OFFSET}"
    )


def _shown(seconds: int, zone: tzinfo | None) -> datetime:
    """Return what a clock in the zone shows, within the years that every system can convert."""
    return utc_time(1000 * min(max(seconds, 2 * _DAY), 2**34)).astimezone(zone)


def _offset(seconds: int, zone: tzinfo | None) -> int:
    return int((_shown(seconds, zone).utcoffset() or timedelta()).total_seconds())


def _offset_text(seconds: int) -> str:
    return f"{'-' if seconds < 0 else '+'}{abs(seconds) // 3600:02d}:{abs(seconds) // 60 % 60:02d}"


def _instant(wall: int, zone: tzinfo | None, abbreviation: str) -> int:
    """Return the only time at which a clock in the zone shows what a clock in UTC shows at ``wall``."""
    nearby = sorted({_offset(wall + shift, zone) for shift in (-_DAY, 0, _DAY)}, reverse=True)
    offsets = [offset for offset in nearby if _offset(wall - offset, zone) == offset]
    if not offsets:
        raise ValueError(
            "this local time never occurred, because the clocks were put forward; "
            f"add the offset that you mean, {' or '.join(map(_offset_text, nearby))}"
        )
    if abbreviation:
        names = {offset: str(_shown(wall - offset, zone).tzname()).upper() for offset in offsets}
        if abbreviation not in names.values():
            actual = names[offsets[0]]
            raise ValueError(f"the local zone has {actual} at that time, not {abbreviation}; {_USE_OFFSET}")
        offsets = [offset for offset in offsets if names[offset] == abbreviation]
    if len(offsets) > 1:
        raise ValueError(
            "this local time is ambiguous: it occurred twice, because the clocks were put back; "
            f"add {_offset_text(offsets[0])} for the first time or {_offset_text(offsets[1])} for the second"
        )
    return wall - offsets[0]
