"""Records and reports that a member lacks log entries that it has acknowledged, or has another history.

Such a member ignores its leader (``raft/validity.py``, ``history_check.py``), so its start does not finish,
and it neither serves clients nor uploads to the archive. etcd panics instead, if it notices the loss. With
self-repair, the planner handles lost entries.
"""

import asyncio
from collections.abc import Callable
from typing import Final, final

from kvorum.config.settings import Config
from kvorum.member.start import lost_end
from kvorum.member.start.history_check import HistoryCheck
from kvorum.raft.log import NOTHING_LOST
from kvorum.raft.rawnode import RawNode
from kvorum.runtime.tasks import Tasks
from kvorum.runtime.timers import next_period
from kvorum.storage.own_directory import is_replaced
from kvorum.storage.wal.disk import OsDisk
from kvorum.telemetry.logging import Logger
from kvorum.telemetry.problems import Problems

_CHECK_SECONDS: Final = 1.0


@final
class LostLog:
    """Keeps the problems ``lost-log`` and ``unrestored-peer``, and the file ``lost-log``, current.

    Create it before the node starts.
    """

    def __init__(
        self,
        config: Config,
        raft: RawNode,
        histories: HistoryCheck,
        problems: Problems,
        answer_probes: Callable[[], None],
        log: Logger,
    ) -> None:
        self._config: Final = config
        self._raft: Final = raft
        self._histories: Final = histories
        self._problems: Final = problems
        self._answer_probes: Callable[[], None] | None = answer_probes
        self._disk: Final = OsDisk(synced=not config.unsafe_no_fsync)
        self._tasks: Final = Tasks(log)
        self._watching: asyncio.Task[None] | None = None
        self._is_reported = False
        self._reports_peers = False
        self._known = self._saved = self._lost_end()
        histories.on_difference = self._watch
        if not config.manages_membership:
            raft.on_loss = self._note_loss
        if self._known != NOTHING_LOST:
            self._watch()

    def joined(self) -> None:
        """Note that the member has caught up with its cluster, and is about to serve."""
        self._answer_probes = None
        self._update()

    async def stop(self) -> None:
        """End the checks."""
        await self._tasks.stop()

    def _lost_end(self) -> tuple[int, int]:
        """Return ``RaftLog.lost_end`` as long as the log on disk does not reach it."""
        log = self._raft.core.log
        is_complete = (max(log.term(log.durable), 0), log.durable) >= log.lost_end
        return NOTHING_LOST if is_complete or self._config.manages_membership else log.lost_end

    def _note_loss(self) -> None:
        if self._known != self._raft.core.log.lost_end:
            self._known = self._raft.core.log.lost_end
            self._histories.distrust_all()
            self._update()
            self._watch()

    def _watch(self) -> None:
        if self._watching is None or self._watching.done():
            self._watching = self._tasks.spawn(self._run())

    async def _run(self) -> None:
        while True:
            await next_period(_CHECK_SECONDS)
            self._update()
            if not self._is_reported and not self._reports_peers and self._saved == NOTHING_LOST:
                return

    def _update(self) -> None:
        log, failure = self._raft.core.log, self._save()
        causes = [self._histories.cause, failure]
        if log.lacks_lost_entries() and not self._config.manages_membership:
            causes.insert(
                0, f"it has acknowledged entry {log.lost_end[1]}, but its log ends at {log.last_index}"
            )
        cause = "; ".join(filter(None, causes))
        if cause and self._answer_probes is not None:
            self._answer_probes()
        if cause or self._is_reported:
            self._problems.update("lost-log", cause)
        self._is_reported = bool(cause)
        peers = self._histories.unrestored_peers
        if peers or self._reports_peers:
            self._problems.update("unrestored-peer", peers)
        self._reports_peers = bool(peers)

    def _save(self) -> str:
        """Write or remove the file if it is outdated. Returns why the loss is not recorded, if it is not."""
        config, end = self._config, self._lost_end()
        if end == self._saved or is_replaced(config.member_path):
            return ""
        try:
            if end == NOTHING_LOST:
                lost_end.forget(config, self._disk)
            else:
                lost_end.save(config, self._disk, end)
        except OSError as error:  # the next check tries again, and a start removes an outdated file
            return "" if end == NOTHING_LOST else f"a restart would forget that: {error}"
        self._saved = end
        return ""
