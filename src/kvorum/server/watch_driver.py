"""Timers of the watch hub: short slices in which slow watchers catch up, and progress notifications.

New events need no timer, because applying an entry queues them. Source: etcd
``server/mvcc/watchable_store.go`` (syncWatchersLoop), ``v3rpc/watch.go`` (sendLoop's ticker).
"""

import time
from collections.abc import Callable
from functools import partial
from typing import Final, final

from kvorum.runtime.scheduler import scheduler_of
from kvorum.runtime.timers import Timers
from kvorum.state.watch.hub import WatchHub
from kvorum.telemetry.metrics import histogram


@final
class WatchDriver:
    """Runs the hub's periodic work. Until ``stop``, a step is submitted while any watcher lags."""

    def __init__(
        self, hub: WatchHub, timers: Timers, run_or_stop_member: Callable[[Callable[[], None]], None]
    ) -> None:
        self._hub: Final = hub
        self._timers: Final = timers
        self._lane: Final = scheduler_of(timers).events
        self._notify_step: Final = partial(run_or_stop_member, self._notify_more)
        self._catch_up_step: Final = partial(run_or_stop_member, self._catch_up)
        self._stopped = False
        self.progress_seconds: Final = histogram(
            "etcd_debugging_server_watch_send_loop_progress_duration_seconds"
        )
        hub.on_unsynced = self._start_catch_up

    def tick(self, now: float) -> None:
        """Queue the progress notifications that are due; each may be late by up to one tick."""
        events = self._hub.memory.watch_events
        if events.used > events.limit and not events.is_full:
            self._start_catch_up()  # no event announces that other pools have made room
        if not self._is_due(now):
            return
        began = time.perf_counter()
        self._hub.progress.tick(now)
        self.progress_seconds.observe(time.perf_counter() - began)
        if self._is_due(now):
            self._lane.later(self, self._notify_step)

    def _is_due(self, now: float) -> bool:
        due = self._hub.progress.next_tick_at
        return due is not None and due <= now

    def _notify_more(self) -> None:
        """Continue with the notifications for which the last turn had no time."""
        self._lane.spend()
        if not self._stopped:
            self.tick(self._timers.time())

    def stop(self) -> None:
        """Stop all slices, because the store is about to be closed."""
        self._stopped = True

    def _start_catch_up(self) -> None:
        self._lane.later(self, self._catch_up_step)

    def _catch_up(self) -> None:
        self._lane.spend()  # a slice is as long as the share
        if not self._stopped and self._hub.catch_up.step():
            self._start_catch_up()
