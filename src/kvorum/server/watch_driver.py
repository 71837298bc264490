"""Timers of the watch hub: short slices in which slow watchers catch up, and progress notifications.

New events need no timer, because applying an entry queues them. Source: etcd
``server/mvcc/watchable_store.go`` (syncWatchersLoop), ``v3rpc/watch.go`` (sendLoop's ticker).
"""

from collections.abc import Callable
from typing import Final, final

from kvorum.runtime.timers import Timers
from kvorum.state.watch.hub import WatchHub


@final
class WatchDriver:
    """Runs the hub's periodic work.

    Invariant: until ``stop``, a slice is scheduled (``_catching_up``) while any watcher lags.
    """

    def __init__(
        self, hub: WatchHub, timers: Timers, run_or_stop_member: Callable[[Callable[[], None]], None]
    ) -> None:
        self._hub: Final = hub
        self._timers: Final = timers
        self._run_or_stop_member: Final = run_or_stop_member
        self._catching_up = self._is_notifying = False
        self._stopped = False
        hub.on_unsynced = self._begin

    def tick(self, now: float) -> None:
        """Queue the progress notifications that are due; each may be late by up to one tick."""
        progress = self._hub.progress
        progress.tick(now)
        due = progress.next_tick_at
        if due is not None and due <= now and not self._is_notifying:
            self._is_notifying = True
            self._timers.call_later(0, lambda: self._run_or_stop_member(self._notify_more))

    def _notify_more(self) -> None:
        """Continue with the notifications for which the last turn had no time."""
        self._is_notifying = False
        if not self._stopped:
            self.tick(self._timers.time())

    def stop(self) -> None:
        """Stop all slices, because the store is about to be closed."""
        self._stopped = True

    def _begin(self) -> None:
        if not self._catching_up:
            self._catching_up = True
            self._soon()

    def _soon(self) -> None:
        self._timers.call_later(0, lambda: self._run_or_stop_member(self._slice))

    def _slice(self) -> None:
        if self._stopped:
            return
        if self._hub.catch_up():
            self._soon()
        else:
            self._catching_up = False
