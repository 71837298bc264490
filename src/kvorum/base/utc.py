"""Times in UTC, given as milliseconds since 1970, and their text in the format of RFC 3339."""

from datetime import UTC, datetime
from typing import Final

_LAST_MS: Final = 253_402_300_799_999
"""The end of the year 9999."""


def utc_time(time_ms: int) -> datetime:
    """Return a time, or the nearest one from 1970 to 9999: a wrong clock or a client may give any number."""
    seconds, milliseconds = divmod(min(max(time_ms, 0), _LAST_MS), 1000)
    return datetime.fromtimestamp(seconds, UTC).replace(microsecond=1000 * milliseconds)


def time_text(time_ms: int, unit: str = "milliseconds") -> str:
    """Return a text such as ``2026-12-29T10:15:00.250Z``, or one with whole ``seconds``."""
    return utc_time(time_ms).isoformat(timespec=unit).replace("+00:00", "Z")


def both_zones(time_ms: int) -> str:
    """Return a text such as ``2026-12-29T10:15:00.250Z (2026-12-29 11:15:00.250 +01:00)``."""
    try:
        local = utc_time(time_ms).astimezone().isoformat(" ", "milliseconds")
    except OSError, OverflowError, ValueError:  # the first or the last day of the range
        return time_text(time_ms)
    return f"{time_text(time_ms)} ({local[:23]} {local[23:]})"
