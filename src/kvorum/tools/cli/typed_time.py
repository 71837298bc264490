"""The value of ``--to-time``: a time as people copy it from logs and programs, or type it.

Every word must be understood, and a text with two readings is refused. General parsers such as dateutil
guess instead: they drop unknown zones and weekdays, invert ``GMT+2``, and read ``-10m`` as 00:10. So this
module only cuts the text into a date, a time of day and a zone, and leaves the calendar to `datetime` and
the zones to `zoneinfo`.
"""

import math
import os
import re
from contextlib import suppress
from datetime import UTC, date, datetime, time, timedelta, timezone, tzinfo
from fractions import Fraction
from functools import cache
from typing import Final

from kvorum.base.utc import time_text, utc_time

_EXAMPLES: Final = "type a time such as '2026-12-29 10:15:00', '2026-12-29T10:15:00Z' or '10 minutes ago'"
_USE_OFFSET: Final = "give the offset from UTC, as in '2026-12-29 10:15:00 +01:00'"
_DAY: Final = 86_400
_UTC_NAMES: Final = ("Z", "UT", "UTC", "GMT")
_WEEKDAYS: Final = ("monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday")
_MONTHS: Final = "january february march april may june july august september october november december"
_UNITS: Final = {
    "ms|msecs?|milliseconds?": Fraction(1, 1000),
    "s|secs?|seconds?": Fraction(1),
    "(?-i:m)|mins?|minutes?": Fraction(60),  # for systemd, M is a month
    "h|hrs?|hours?": Fraction(3600),
    "d|days?": Fraction(_DAY),
    "w|weeks?": Fraction(7 * _DAY),
}

_DECORATION: Final = (
    r"^since "  # systemctl status
    r"|;[\w .]+ ago$"
    r"|(?<=Z) \([-+\d:. ]+\)$"  # the local time that our tools add
    r"| m=[+-][\d.]+$"  # Go's monotonic clock
    r"|(?<=GMT[+-]\d{4}) \([^()]+\)$"  # JavaScript's name of the zone
)
_AMOUNT: Final = rf"(\d+(?:\.\d+)?|an?(?= )) ?({'|'.join(_UNITS)})(?![a-z])(?:,? and |,? )?"
_ISO: Final = (
    r"(\d{4}-?(?:\d\d-?\d\d|W\d\d-?\d?))(?:[^\d+-]|-(?=.*[-+A-Z]))"
    r"(\d\d)(?::?(\d\d)(?::?(\d\d(?:[.,]\d+)?))?)?(?![\d:.,])(.*)"
)
_CLOCK: Final = (
    r"(?<![^ ,])(\d\d?)(?::(\d\d)(?::(\d\d)(?:[.,](\d+))?)?|(?= ?[ap]\.?m\b))(?![\d:]|[.,]\d)"
    r"(?: ?([ap])\.?m\b\.?)?"
)
_OFFSET: Final = r"(?:UTC|GMT)?([+-])([01]?\d|2[0-3])(?:(?::|(?<=\d\d))([0-5]\d)(?::?([0-5]\d))?)?"


def parse_time(text: str, now_ms: int) -> int:
    """Return the last millisecond whose changes ``--to-time`` selects. Raises ValueError for the operator.

    Members record only the millisecond in which a change was made. So a more precise time leaves out its own
    millisecond, whose changes may have followed it. A whole one, as Kvorum prints it, includes them.
    """
    text = " ".join(text.replace("\N{MINUS SIGN}", "-").split()).strip(" ,\"'`\u2018\u2019\u201c\u201d[]")
    if not text:
        raise ValueError(f"--to-time is empty; {_EXAMPLES}")
    try:
        exact_ms = 1000 * _seconds(re.sub(_DECORATION, "", text, flags=re.IGNORECASE), now_ms)
    except ValueError as error:
        raise ValueError(f"--to-time {text!r}: {error}") from None
    time_ms = math.floor(exact_ms)
    if time_ms > now_ms:
        raise ValueError(
            f"--to-time {text!r} is in the future: it means {time_text(time_ms)}, and it is now "
            f"{time_text(now_ms)}; check the date and the zone, or {_EXAMPLES}"
        )
    return max(1, time_ms if time_ms == exact_ms else time_ms - 1)


def _seconds(text: str, now_ms: int) -> Fraction:
    """Return the exact time in seconds since 1970."""
    if text.lower() == "now":
        return Fraction(now_ms, 1000)
    if re.fullmatch(r"@\d+([.,]\d+)?|\d{10}([.,]\d+)?|\d\.\d+e\+09", text):
        return Fraction(text.removeprefix("@").replace(",", "."))
    if re.fullmatch(r"\d{13}", text):
        return Fraction(int(text), 1000)
    if text.isdigit():
        raise ValueError(f"this number is not a Unix time; use --to-revision for a revision, or {_EXAMPLES}")
    if relative := re.fullmatch(r"- ?(.+)|(.+) ago", text, re.IGNORECASE):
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
    if iso := re.fullmatch(_ISO, text, re.IGNORECASE):
        with suppress(ValueError):  # a date that does not exist is reported below
            day = date.fromisoformat(iso[1].upper())
            text = f"{day} {iso[2]}:{iso[3] or '00'}:{iso[4] or '00'}{iso[5]}"
    clock = re.search(_CLOCK, text, re.IGNORECASE)
    if clock is None:
        if dotted := re.search(r"(?<![\d.:-])(\d\d?)\.(\d\d)(?![\d.])", text):
            raise ValueError(
                f"{dotted[0]} may be a date, a time of day or a fraction of an hour; "
                f"write a time of day with a colon, as in {dotted[1]}:{dotted[2]}"
            )
        raise ValueError(f"it has no time of day in the form 10:15 or 10:15:00.250; {_EXAMPLES}")
    rest = re.sub(r"\b(UTC|GMT) (?=[+-])", r"\1", text[clock.end() :], flags=re.IGNORECASE)
    words = f"{text[: clock.start()]} {rest}".replace(",", " ").split()
    words = [word for word in words if word.lower() not in ("at", "on")]
    zone_words = [word for word in words if _is_zone(word)]
    zone, abbreviation = _zone(zone_words, now)
    day = _date([word.lower() for word in words if word not in zone_words], _shown(now, zone).date())
    wall = int(datetime.combine(day, _time_of_day(clock), UTC).timestamp())
    return _instant(wall, zone, abbreviation) + Fraction(f"0.{clock[4] or 0}")


def _time_of_day(clock: re.Match[str]) -> time:
    hour, minute, second = (int(part or 0) for part in clock.group(1, 2, 3))
    if hour not in (range(1, 13) if clock[5] else range(24)) or minute > 59 or second > 59:
        raise ValueError(f"there is no time of day {clock[0]}; type one such as 16:15:00 or 4:15:00 PM")
    if clock[5]:
        hour = hour % 12 + (12 if clock[5] in "pP" else 0)
    return time(hour, minute, second)


def _weekday(word: str) -> str:
    """Return the weekday that a word in lower case names or abbreviates, if any."""
    return next((name for name in _WEEKDAYS if len(word) >= 3 and name.startswith(word)), "")


def _date(words: list[str], today: date) -> date:
    text = " ".join(word for word in words if not _weekday(word))
    if not words or text in ("today", "yesterday"):
        return _check_weekday(today - timedelta(days=text == "yesterday"), words)
    formats = ["%Y-%m-%d", "%Y/%m/%d", "%d.%m.%Y", "%d/%m/%Y", "%m/%d/%Y"]
    named = ["%b %d %Y", "%B %d %Y", "%d %b %Y", "%d %B %Y"]
    readings = _readings(text, formats + named)
    if len(readings) > 1:
        raise ValueError(f"the order of day and month is ambiguous; type {readings[0]} or {readings[1]}")
    if readings:
        return _check_weekday(readings[0], words)
    # Tomorrow's date comes from a log in another zone rather than from last year, and is refused as future.
    for year in range(today.year + 1, today.year - 8, -1):
        for day in _readings(f"{text} {year}", named):
            if day <= today + timedelta(days=1):
                return _check_weekday(day, words)
    raise ValueError(f"{' '.join(words)!r} is not a date; {_EXAMPLES}")


def _readings(text: str, formats: list[str]) -> list[date]:
    found = set()
    for form in formats:
        with suppress(ValueError):
            found.add(datetime.strptime(text, form).replace(tzinfo=UTC).date())
    return sorted(found)


def _check_weekday(day: date, words: list[str]) -> date:
    actual = _WEEKDAYS[day.weekday()]
    for named in map(_weekday, words):
        if named not in ("", actual):
            raise ValueError(
                f"{day} is a {actual.title()}, not a {named.title()}; correct the date or omit the weekday"
            )
    return day


def _is_zone(word: str) -> bool:
    """Return whether a word can only be a zone, because it is no part of a date."""
    word = word.lower()
    is_month = any(word in (name, name[:3]) for name in _MONTHS.split())
    return not (word[0].isdigit() or is_month or _weekday(word) or word in ("today", "yesterday"))


def _zone(words: list[str], now: int) -> tuple[tzinfo | None, str]:
    """Return the zone that the words name, and the abbreviation that it must have at the time, if any."""
    if not words:
        return _local_zone(), ""
    if len(words) == 1 and "/" in words[0] and (named := _named_zone(words[0])):
        return named, ""
    name = words[0].upper()
    if len(words) == 1 and name.isalpha() and name not in _UTC_NAMES:
        local = _local_zone()
        if name in _abbreviations(local, now):
            return local, name
    # Go prints both an offset and an abbreviation.
    offsets = set.intersection(*(_meanings(word, now) for word in words))
    if not offsets:
        raise ValueError(f"the zones {' and '.join(words)} contradict each other; keep only one")
    if len(offsets) > 1:
        choices = " or ".join(map(_offset_text, sorted(offsets)))
        raise ValueError(f"the zone {name} is ambiguous; type {choices} in its place")
    return timezone(timedelta(seconds=offsets.pop())), ""


def _meanings(word: str, now: int) -> set[int]:
    """Return the offsets from UTC, in seconds, that an offset or an abbreviation can stand for."""
    name = word.upper()
    setting = os.environ.get("TZ", "").upper()
    if name in _UTC_NAMES:
        # With TZ=UTC+2, programs label their local time as UTC.
        return {0, _offset(now, None)} if re.match(rf"{name}[-+\d]", setting) else {0}
    if offset := re.fullmatch(_OFFSET, name):
        seconds = 3600 * int(offset[2]) + 60 * int(offset[3] or 0) + int(offset[4] or 0)
        if name[0].isalpha() and setting.endswith(name):
            return {seconds, -seconds}  # in TZ, the sign has the opposite meaning
        return {seconds if offset[1] == "+" else -seconds}
    if name[0] in "+-":
        raise ValueError(f"{word} is not a valid offset; {_USE_OFFSET}")
    if name not in (known := _all_abbreviations(now)):
        raise ValueError(f"{word!r} is neither part of a date nor a zone that this system knows; {_EXAMPLES}")
    return known[name]


@cache
def _all_abbreviations(now: int) -> dict[str, set[int]]:
    from zoneinfo import ZoneInfo, available_timezones  # imported late, because few calls need it

    meanings: dict[str, set[int]] = {}
    for key in available_timezones():
        for name, offset in _abbreviations(ZoneInfo(key), now).items():
            meanings.setdefault(name, set()).add(offset)
    return meanings


def _abbreviations(zone: tzinfo | None, now: int) -> dict[str, int]:
    """Return the abbreviations that a zone has used in the past year, with their latest offsets."""
    samples = (now - days * _DAY for days in range(360, -1, -90))
    return {str(_shown(sample, zone).tzname()).upper(): _offset(sample, zone) for sample in samples}


def _named_zone(key: str) -> tzinfo | None:
    from zoneinfo import ZoneInfo, ZoneInfoNotFoundError  # imported late, because few calls need it

    try:
        return ZoneInfo(key)
    except (ZoneInfoNotFoundError, ValueError, OSError):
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
            raise ValueError(
                f"the local zone has {actual} at that time, not {abbreviation}; "
                f"type {actual}, or {_USE_OFFSET}"
            )
        offsets = [offset for offset in offsets if names[offset] == abbreviation]
    if len(offsets) > 1:
        raise ValueError(
            "this local time is ambiguous: it occurred twice, because the clocks were put back; "
            f"add {_offset_text(offsets[0])} for the first time or {_offset_text(offsets[1])} for the second"
        )
    return wall - offsets[0]
