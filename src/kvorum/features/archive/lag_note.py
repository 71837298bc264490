"""Keeps the archive's lag across a restart. Log entries have no times, so the member notes it in a file.

The file has the time since which changes are missing, in milliseconds. It exists only while the archive is
behind, and is written only when that time moves, so a healthy member never writes it.
"""

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final, final

from kvorum.features.archive.surroundings import replace_text
from kvorum.storage.own_directory import check_not_replaced

_RETRY_MS: Final = 10_000


@final
class LagNote:
    """The file. A lag of up to ``usual_seconds`` is not noted, nor is a change by that much."""

    def __init__(self, path: Path, usual_seconds: float) -> None:
        self.path: Final = path
        self._usual_ms: Final = 1000 * usual_seconds
        self._tried_ms = 0
        self.has_failed = False
        """Whether the last call from ``update`` has failed, so that it must be repeated."""
        self.since_ms = 0
        """The time in the file; 0 without one."""
        with suppress(OSError, ValueError):
            self.since_ms = max(0, int(path.read_text()))

    def update(self, now_ms: int, lag_seconds: float) -> Callable[[], None] | None:
        """Return the blocking call that brings the file up to date, if one is needed."""
        lag_ms = int(1000 * lag_seconds)
        since_ms = max(1, now_ms - lag_ms) if lag_ms > self._usual_ms else 0
        is_same = bool(since_ms) == bool(self.since_ms) and abs(since_ms - self.since_ms) <= self._usual_ms
        if is_same and not (self.has_failed and abs(now_ms - self._tried_ms) >= _RETRY_MS):
            return None
        self.since_ms, self._tried_ms = since_ms, now_ms
        if since_ms:
            return partial(replace_text, self.path, f"{since_ms}\n")
        return self._remove

    def _remove(self) -> None:
        check_not_replaced(self.path)
        self.path.unlink(missing_ok=True)
