"""Proposes a compaction when this member's data nears its quota.

Any member may do so, because only it knows its size and its quota, and the leader may run etcd. Members need
no coordination: they choose nearly the same revision, and one that lags chooses an older one.
"""

import asyncio
import math
from collections.abc import Callable
from contextlib import suppress
from typing import Final, final

from kvorum import errors
from kvorum.api.v3.service import apply_request
from kvorum.base.golang import human_bytes
from kvorum.base.limits import HASH_POLL_SECONDS, NEAR_QUOTA_START_SHARE, NOSPACE_FREE_SHARE
from kvorum.features.compaction import limits
from kvorum.features.compaction.history import HistorySizes
from kvorum.features.compaction.prefixes import largest_prefix
from kvorum.features.compaction.problems import KINDS
from kvorum.features.compaction.waiting import WaitingWrites
from kvorum.proto.rpc_pb2 import CompactionRequest
from kvorum.runtime.scheduler import scheduler_of
from kvorum.runtime.tasks import Tasks, checkpoint
from kvorum.runtime.timers import pause, until_next_period
from kvorum.server.node import Node
from kvorum.state import request_numbers
from kvorum.state.apply.alarms import NOSPACE
from kvorum.storage.mvcc.file_format import printable
from kvorum.telemetry.logging import Logger

_BUSY_SECONDS: Final = 0.1
_IDLE_SECONDS: Final = 1.0
"""The time between two checks, with and without recent writes."""
_REACH_BYTES: Final = 256 * 1024 * 1024
"""More than a member writes in a second. Further than this from measuring, writes need no frequent checks."""
_MEASURE_SHARE: Final = 0.5
"""The use of the quota at which measuring begins, so that it is complete when a compaction is due."""
_SURPLUS_SHARE: Final = 0.15
"""How much more of the quota than intended a compaction may free while writes still fit."""
_PARTS_OF_QUOTA: Final = 1000
_SURVEY_SECONDS: Final = 600.0
"""The time between two searches for the largest prefix, each of which reads all live keys."""


def bytes_to_free(quota: int, used: int, history: int, needed: int, *, has_alarm: bool) -> float:
    """Return how many bytes of history to discard now. A waiting write has the size ``needed``.

    ``used = live + history``, and a compaction frees only history. So the result is 0 if the live data alone
    reaches the ceiling: watchers would lose their history, and writes would still not fit.
    """
    live = used - history
    if live >= quota * limits.NEAR_QUOTA_BACK_OFF_SHARE:
        return 0
    kept = max(quota * limits.NEAR_QUOTA_TARGET_SHARE - live, (quota - live) * limits.NEAR_QUOTA_KEPT_SHARE)
    # Writes continue only below this size, so reaching it is worth even a small compaction.
    ceiling = quota * (1 - NOSPACE_FREE_SHARE) if has_alarm else quota
    ceiling = min(ceiling, quota - needed)
    if live >= ceiling:
        return 0
    if ceiling <= used:
        return history - min(kept, (ceiling - live) * NEAR_QUOTA_START_SHARE)
    is_near = used >= quota * NEAR_QUOTA_START_SHARE
    return history - kept if is_near and history - kept >= quota * limits.NEAR_QUOTA_GAIN_SHARE else 0


@final
class QuotaCompactor:
    """Watches the size of one member. ``history_seconds`` returns the age of its oldest history."""

    def __init__(self, node: Node, history_seconds: Callable[[], float], log: Logger) -> None:
        self._node: Final = node
        self._history_seconds: Final = history_seconds
        self._log: Final = log
        self._quota_bytes: Final = node.quota.limit_bytes
        self._precision_bytes: Final = self._quota_bytes // _PARTS_OF_QUOTA
        self._history: Final = HistorySizes(node.store, self._precision_bytes)
        self._is_due: Final = asyncio.Event()
        self._waiting: Final = WaitingWrites(node, self._is_due.set, log)
        self._tasks: Final = Tasks(log)
        self._checks: asyncio.Task[None] | None = None
        self._survey: asyncio.Task[None] | None = None
        self._next_survey = -math.inf
        self._surveyed_share = 0.0
        self._had_alarm = False
        self._is_in_reach = True
        node.problems.add_kinds(KINDS)
        node.background_jobs.precedence.can_writes_wait = lambda: node.quota.delay is not None

    def start(self) -> None:
        self._note_live(0)  # until it is measured
        self._checks = self._tasks.spawn(self._run())

    def stop(self) -> None:
        for task in (self._checks, self._survey):
            if task is not None:
                task.cancel()
        self._node.quota.delay = None
        self._waiting.refuse_all(errors.ERR_STOPPED())

    async def _run(self) -> None:
        node, revision, loop = self._node, 0, asyncio.get_running_loop()
        while True:
            try:
                await self._check()
                node.problems.clear("quota-compaction")
            except Exception as error:  # otherwise the checks would end for good, unnoticed
                node.problems.report("quota-compaction", error)
                if not isinstance(error, errors.EtcdError):  # unlike an election, damage does not pass
                    node.quota.delay = None
                await pause(node.timers, _IDLE_SECONDS)
            is_busy = revision != node.store.revision and self._is_in_reach
            revision = node.store.revision
            self._is_due.clear()
            seconds = until_next_period(loop, _BUSY_SECONDS if is_busy else _IDLE_SECONDS)
            timer = loop.call_later(seconds, self._is_due.set)
            await self._is_due.wait()
            timer.cancel()

    async def _wait_for_turn(self) -> None:
        """Return when the loop has time, and no transaction is half applied."""
        node = self._node
        await checkpoint(scheduler_of(node.timers).long, self)
        while node.store.must_wait():
            await pause(node.timers, HASH_POLL_SECONDS)

    async def _check(self) -> None:
        node, store, quota = self._node, self._node.store, self._quota_bytes
        if self._is_in_reach or store.must_wait():
            await self._wait_for_turn()
        used, needed = store.backend.quota_used_bytes, self._waiting.needed_bytes
        has_alarm = self._note_alarm(used)
        self._is_in_reach = used + _REACH_BYTES >= quota * _MEASURE_SHARE
        store.compactions.check_can_finish()
        if store.compactions.is_pending:  # the size is about to fall
            if needed or has_alarm:
                node.background_jobs.precedence.make_urgent()
            return
        if used + needed < quota * _MEASURE_SHARE:
            self._note_live(used)
            return
        revision, compacted = store.revision, store.compact_revision
        while not self._history.step(revision):
            await self._wait_for_turn()
        if store.compact_revision != compacted:  # ``used`` is from before that compaction
            return
        history = min(self._history.total_bytes, used)
        self._note_live(used - history)
        if excess := bytes_to_free(quota, used, history, needed, has_alarm=has_alarm):
            # A large deletion frees everything at once. Its values stay for as long as they safely fit.
            is_urgent = needed or has_alarm or used >= quota * limits.NEAR_QUOTA_BACK_OFF_SHARE
            surplus = quota if is_urgent else quota * _SURPLUS_SHARE
            if chosen := self._history.revision_that_frees(excess, surplus):
                await self._compact(chosen, used)
        elif needed and used + needed >= quota:
            node.quota.raise_alarm()
            self._waiting.refuse_all(errors.ERR_NO_SPACE())

    def _note_alarm(self, used: int) -> bool:
        """Return whether NOSPACE is raised, and record whether the size explains it, as after a restart."""
        quota, has_alarm = self._node.quota, self._node.alarms.is_raised(NOSPACE)
        if has_alarm:
            quota.was_exceeded |= used >= self._quota_bytes * (1 - NOSPACE_FREE_SHARE)
        elif self._had_alarm:
            quota.was_exceeded = False
        self._had_alarm = has_alarm
        return has_alarm

    async def _compact(self, revision: int, used: int) -> None:
        proposer, store = self._node.proposer, self._node.store
        body = CompactionRequest(revision=revision).SerializeToString()
        with suppress(errors.ERR_COMPACTED):
            await apply_request(proposer, request_numbers.COMPACTION, body, proposer.root())
            self._log.info(
                "compacted the history because the quota is near",
                revision=revision,
                history_revisions=store.revision - store.compact_revision,
                history_seconds=self._history_seconds(),
                quota_used_bytes=used,
                quota_size_bytes=self._quota_bytes,
            )

    def _note_live(self, live: int) -> None:
        """Act on the size of the data that no compaction can free."""
        node, share = self._node, live / self._quota_bytes
        node.quota.delay = self._waiting.delay if share < limits.NEAR_QUOTA_BACK_OFF_SHARE else None
        if self._survey is not None and not self._survey.done():
            return
        # Each problem ends below the share at which it begins, so that it does not flap.
        if share < limits.LIVE_DATA_CRITICAL_SHARE - limits.NEAR_QUOTA_GAIN_SHARE:
            node.problems.clear("quota-live-data-critical")
        if abs(share - self._surveyed_share) >= limits.NEAR_QUOTA_GAIN_SHARE:
            self._next_survey = -math.inf
        if share < limits.LIVE_DATA_WARNING_SHARE - limits.NEAR_QUOTA_GAIN_SHARE:
            node.problems.clear("quota-live-data")
        elif share >= limits.LIVE_DATA_WARNING_SHARE and node.timers.time() >= self._next_survey:
            self._next_survey, self._surveyed_share = node.timers.time() + _SURVEY_SECONDS, share
            self._survey = self._tasks.spawn(self._report_live(live))
        elif share >= limits.LIVE_DATA_CRITICAL_SHARE:  # the survey has reported the cause by now
            node.problems.report("quota-live-data-critical", f"live data takes {share:.0%} of the quota")

    async def _report_live(self, live: int) -> None:
        prefix, size = await largest_prefix(self._node.store, self._precision_bytes, self._wait_for_turn)
        cause = f"live data has reached {human_bytes(live)} of {human_bytes(self._quota_bytes)}"
        if size:
            cause += f"; the largest prefix is {printable(prefix)}, with about {human_bytes(size)}"
        self._node.problems.report("quota-live-data", cause)
