"""The slow syncs of the log in the recent past. The histogram of all syncs does not say when they were.

A sync lasts until the member notices its end, so it is also slow if the member gets no CPU. The kernel is
asked about that only after a slow sync. Its answer therefore covers all the time since the previous one.
"""

from collections import deque
from collections.abc import Callable, Iterable
from math import inf
from typing import Final, NamedTuple, final

from kvorum.base.limits import RECENT_SYNC_SECONDS, SLOW_SYNC_SECONDS
from kvorum.server.observe.timeline import Spans


@final
class SlowSync(NamedTuple):
    ended: float
    seconds: float
    whole_wait: float
    """The seconds for which the member has waited for a CPU since the previous slow sync."""
    mean_wait: float
    """The part of them that falls into this sync if they were spread evenly."""


@final
class SlowSyncs:
    """Passes each duration on to ``observe_all``, and keeps those of slow syncs."""

    def __init__(
        self,
        observe_all: Callable[[float], None],
        clock: Callable[[], float],
        waited_for_cpu: Callable[[], float | None],
    ) -> None:
        self._observe_all: Final = observe_all
        self._clock: Final = clock
        self._waited_for_cpu: Final = waited_for_cpu
        self._asked_at, self._waited = clock(), waited_for_cpu()
        self._slow: Final[deque[SlowSync]] = deque(
            maxlen=int(RECENT_SYNC_SECONDS / SLOW_SYNC_SECONDS) + 1  # only one sync runs at a time
        )

    def observe(self, seconds: float) -> None:
        self._observe_all(seconds)
        if seconds <= SLOW_SYNC_SECONDS:
            return
        now, waited = self._clock(), self._waited_for_cpu()
        whole = 0.0 if waited is None or self._waited is None else waited - self._waited
        share = min(1.0, whole / max(seconds, now - self._asked_at))
        self._asked_at, self._waited = now, waited
        self._slow.append(SlowSync(now, seconds, whole, share * seconds))

    def recent(self) -> list[SlowSync]:
        """Return the slow syncs that have ended within ``RECENT_SYNC_SECONDS``, oldest first."""
        since = self._clock() - RECENT_SYNC_SECONDS
        return [sync for sync in self._slow if sync.ended >= since]


def causes_of(syncs: Iterable[SlowSync], stalls: Spans) -> tuple[float, float]:
    """Return how long some syncs have waited for a CPU, and how long for the disk.

    The rest is unexplained: the event loop was late, but the kernel has reported no wait. The loop may have
    been busy, blocked in a write, or stopped by a hypervisor or a signal.
    """
    left = deque(stalls.periods)
    known_since = left[0][0] if len(left) == stalls.periods.maxlen else -inf
    of_cpu = of_disk = total = known = 0.0
    for sync in syncs:
        began, late = sync.ended - sync.seconds, 0.0
        while left and left[0][1] <= began:
            left.popleft()
        for start, end in left:
            if start >= sync.ended:
                break
            late += min(end, sync.ended) - max(start, began)
        of_cpu += max(sync.mean_wait, min(sync.whole_wait, late))
        total += sync.seconds
        if began >= known_since:  # these syncs stand for the older ones, whose stalls are forgotten
            known += sync.seconds
            of_disk += sync.seconds - max(sync.mean_wait, late)
    return of_cpu, of_disk * total / known if known else 0.0
