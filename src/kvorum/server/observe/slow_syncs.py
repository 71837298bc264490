"""The slow syncs of the log in the recent past. The histogram of all syncs does not say when they were."""

from collections import deque
from collections.abc import Callable
from typing import Final, final

from kvorum.base.limits import RECENT_SYNC_SECONDS, SLOW_SYNC_SECONDS


@final
class SlowSyncs:
    """Passes each duration on to ``observe_all``, and keeps those of slow syncs."""

    def __init__(self, observe_all: Callable[[float], None], clock: Callable[[], float]) -> None:
        self._observe_all: Final = observe_all
        self._clock: Final = clock
        self._slow: Final[deque[tuple[float, float]]] = deque(
            maxlen=int(RECENT_SYNC_SECONDS / SLOW_SYNC_SECONDS) + 1  # only one sync runs at a time
        )

    def observe(self, seconds: float) -> None:
        """Count a sync that has just ended."""
        self._observe_all(seconds)
        if seconds > SLOW_SYNC_SECONDS:
            self._slow.append((self._clock(), seconds))

    def recent(self) -> list[float]:
        """Return the durations of the slow syncs that have ended within ``RECENT_SYNC_SECONDS``."""
        since = self._clock() - RECENT_SYNC_SECONDS
        return [seconds for ended, seconds in self._slow if ended >= since]
