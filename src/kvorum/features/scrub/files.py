"""Runs the helper process that reads a member's files, sets its pace, and judges how it has ended.

While the process reads the database, the member cannot reuse the pages that it frees, so the file grows. The
process rests less the more it has grown, and is ended before the file could fill the disk. It does not rest
while another job waits for its turn.
"""

import json
import os
import signal
from contextlib import suppress
from typing import Final, final

from kvorum.base.golang import human_bytes
from kvorum.config.settings import Config
from kvorum.features.scrub.file_process import HOLDS_DATABASE, Findings
from kvorum.features.scrub.log_files import LogFiles, check_log
from kvorum.features.scrub.pace import Pace
from kvorum.raft.rawnode import RawNode
from kvorum.runtime.helpers import process
from kvorum.runtime.helpers.child import DATABASE_REPLACED
from kvorum.runtime.system.disk_space import disk_space
from kvorum.runtime.timers import pause
from kvorum.server.node import Node
from kvorum.server.snapshots.transfer import commit_applied
from kvorum.storage.mvcc.lmdb.files import FileIdentity
from kvorum.storage.own_directory import check_not_replaced
from kvorum.storage.wal.disk import Disk, OsDisk
from kvorum.storage.wal.wal import Wal

_PROGRAM: Final = "kvorum.features.scrub.file_process"
_BAD_PAGE: Final = (-signal.SIGBUS, -signal.SIGSEGV)
"""How a damaged page ends LMDB. Other signals may come from a lack of memory or from an operator."""
_STARTS: Final = 8
"""A defragmentation or the leader's snapshot may replace the database before the process has opened it."""
_RENAME_SECONDS: Final = 0.5
"""The wait before a missing database is looked for again, in case that it is being replaced."""
_GROWTH_BYTES: Final = 1024**3
"""How much a scrub may enlarge the file, or a quarter of the data, but at most half of the free space."""


def _is_missing(path: str) -> bool:
    """Raises OSError for other causes, such as a missing permission, which are no damage."""
    try:
        os.stat(path)
    except FileNotFoundError:
        return True
    return False


@final
class FileCheck:
    """Checks the files of one member. With ``disk``, the log is read from there, and in this process."""

    def __init__(
        self, config: Config, node: Node, raft: RawNode, wal: Wal, pace: Pace, disk: Disk | None
    ) -> None:
        self._node: Final = node
        self._raft: Final = raft
        self._wal: Final = wal
        self._pace: Final = pace
        self._wal_directory: Final = str(config.wal_path)
        self._snap_directory: Final = str(config.snap_path)
        self._disk: Final = disk

    async def run(self) -> tuple[Findings, str]:
        """Return the findings, and why the check is incomplete, or "".

        A false finding may cost the member its files. So only what a second process finds again counts.

        Raises:
            OSError, BackendError, TransferError: the process cannot be started, or had to be ended.
        """
        found, failure = await self._read()
        if found.faults:
            found, failure = await self._read()
        exists, open_paths = (self._disk or OsDisk()).exists, self._wal.segment_paths
        missing = [path for path in open_paths() if not exists(path)]
        # The member writes on to a deleted file. It closes a segment before a thread purges it.
        found.faults += [f"the log segment {path} is missing" for path in missing if path in open_paths()]
        check_not_replaced(self._wal_directory)  # faults of other files are not damage of this member
        return found, failure

    async def _read(self) -> tuple[Findings, str]:
        store, found, log = self._node.store, Findings(), [*map(str, self._log_files())]
        if self._disk is not None:
            result = check_log(self._log_files(), self._disk)
            found, log = Findings(result.faults, len(result.paths)), []
        for _ in range(_STARTS):
            await commit_applied(store)
            path, map_bytes = store.backend.path, store.backend.map_bytes
            if _is_missing(path):
                await pause(self._node.timers, _RENAME_SECONDS)
                if not _is_missing(path):
                    continue
                fault = f"the database {path} was deleted while the member runs"
                if len(self._node.cluster.voters()) == 1 and not self._node.cluster.is_learner:
                    fault += ": run kvorumctl snapshot save --allow-stale BEFORE you stop the member"
                found.faults.append(fault)
                return found, ""
            identity = FileIdentity.of(path)
            done = await self._run_process([path, *map(str, (map_bytes, *identity)), *log])
            if done.first_line:
                more, log = Findings(**json.loads(done.first_line)), []
                found = Findings(found.faults + more.faults, found.log_files + more.log_files, more.records)
            if not done.code:
                return found, ""
            is_moved = FileIdentity.of(path) != identity or store.backend.map_bytes != map_bytes
            if done.code == DATABASE_REPLACED or is_moved:
                continue
            if done.code not in _BAD_PAGE:
                return found, f"cannot read the files: {done.error}"
            name = signal.Signals(-done.code).name
            found.faults.append(f"the database {path} is damaged: reading it ends with {name}")
            return found, ""
        return found, f"the database was replaced {_STARTS} times before it could be read"

    async def _run_process(self, arguments: list[str]) -> process.ProcessResult:
        backend, began = self._node.store.backend, None
        free_bytes = disk_space(self._snap_directory).free
        allowed = max(min(max(_GROWTH_BYTES, backend.size_in_use // 4), free_bytes // 2), 1)
        async with process.start(_PROGRAM, arguments, ()) as child:
            while (line := await child.stdout.readline())[:1].isdigit():
                seconds, *state = line.split()
                grown = 0
                if HOLDS_DATABASE in state:
                    began = began or (backend.size, backend.size_in_use)
                    grown = backend.size - began[0] - max(backend.size_in_use - began[1], 0)
                if grown > allowed:
                    raise OSError(f"the database file has grown by {human_bytes(grown)} while it was read")
                if grown < allowed / 2 and not process.is_turn_awaited():
                    await self._pace.rest(float(seconds), is_urgent=grown > allowed / 4)
                with suppress(ConnectionError):  # the result says why the process has ended
                    await child.write(b".")
            return (await process.result_of(child))._replace(first_line=line)

    def _log_files(self) -> LogFiles:
        durable = min(self._raft.durable_index, self._node.position.committed_index)
        return LogFiles(self._wal_directory, self._snap_directory, self._wal.segment_paths()[0], durable)
