"""What a member does while its database or a segment of its log is deleted.

The open files still accept writes, but the next start would not find them. So the member treats its disk as
one that hangs: the next batch of the log is held back, and with it every acknowledgement and every vote (rule
A of ``server/ready.py``). It hands over the leadership, then ignores Raft's messages, and refuses writes. It
continues if the files return to their places.

The open files may be the last copy of the data, so the member must not exit. It passes liveness probes,
exports snapshots from the open database, and survives the errors that the deletion causes.

Only a leader that keeps its quorum without this member proves that the others have every acknowledged write.
Then the member fails as after other damage, because clients keep sending a share of their requests to an open
port. With ``--auto-repair`` it joins anew, and otherwise it exits.
"""

import asyncio
import shlex
from collections.abc import Callable
from functools import partial
from typing import Final, final

from kvorum.base.procedures import replace_member
from kvorum.cluster.peer.transport import PeerTransport
from kvorum.config.settings import Config
from kvorum.member.start.bootstrap import OpenedFiles
from kvorum.runtime.system.own_thread import in_own_thread
from kvorum.server.integrity import Cause
from kvorum.server.node import Node
from kvorum.server.ready import Written
from kvorum.storage.damage import DamageError
from kvorum.storage.own_directory import OwnDirectory
from kvorum.storage.wal.errors import WalFailedError
from kvorum.storage.wal.wal import Batch
from kvorum.storage.wal.writer import WalWriter
from kvorum.telemetry.problem_kinds import deleted_files

_CONFIRM_SECONDS: Final = 0.2
"""A file counts as deleted if it is still missing after this time. A purge, a defragmentation and a snapshot
from the leader also take a file from its place, a moment before the member closes it."""
_PROOF_SECONDS: Final = 5.0
"""The time for other members to notice a deletion of their own files."""
_DISPENSABLE: Final = "The other members have a quorum and all data, so replace this one."


@final
class DeletedFiles:
    """Stands between the Ready loop and the writer of the log. ``fail`` ends the member.

    Set ``node`` and ``peers`` before the member starts.
    """

    def __init__(
        self,
        directory: OwnDirectory,
        config: Config,
        parts: OpenedFiles,
        writer: WalWriter,
        fail: Callable[[BaseException], None],
    ) -> None:
        self._directory: Final = directory
        self._config: Final = config
        self._parts: Final = parts
        self._writer: Final = writer
        self._fail: Final = fail
        self._held: Final[list[Callable[[], None]]] = []
        """What happens when the files return: the write of a batch, and the reports of errors."""
        self._deleted_at = self._heard_since = self._heard_at = 0.0
        self._leader = 0
        """Whose heartbeats have arrived without a gap since ``_heard_since``."""
        self.node: Node
        self.peers: PeerTransport

    def find(self) -> list[str]:
        """Return the open files that a start would need, but would not find. Any thread may ask."""
        backend = self._parts.store.backend
        files = [(backend.path, backend.handle), *self._parts.wal.open_segments()]
        return [path for path, handle in files if self._directory.has_lost(path, handle)]

    async def handle(self, paths: list[str]) -> None:
        """Stop or resume the member's work after ``find``. Raises RuntimeError if no thread can start."""
        if paths and not self._are_deleted:
            await asyncio.sleep(_CONFIRM_SECONDS)
            again = await in_own_thread(self.find, "kvorum-directory", daemon=True)
            paths = [path for path in again if path in paths]
        if paths:
            cause = self._stop_work(paths)
            if self._is_dispensable():
                error = DamageError(f"{cause}. {_DISPENSABLE} {replace_member(self._config.name)}")
                error.remedy = ""
                self._fail(error)
        else:
            self._resume()

    @property
    def _are_deleted(self) -> bool:
        return Cause.DELETED_FILES in self.node.position.integrity.causes

    def _heard(self, leader: int) -> None:
        now = self.node.timers.time()
        if leader != self._leader or now - self._heard_at > self.node.options.election_seconds:
            self._leader, self._heard_since = leader, now
        self._heard_at = now

    def _is_dispensable(self) -> bool:
        """Return whether a leader has lasted so long without this member that the others must be a quorum.

        Its process must have run since before the deletion, because a later one may have been restored from
        an older backup. Members of etcd prove nothing, because they go on for half a minute without files.
        """
        node = self.node
        peers = [self.peers.peer(one.id) for one in node.cluster.voters() if one.id != node.cluster.local_id]
        if any(peer and peer.link.status.is_active and not peer.is_kvorum for peer in peers):
            return False
        connected_since = node.stalls.active_since(self._leader) if self._leader else None
        if connected_since is None or connected_since > self._deleted_at:
            return False
        return self._heard_at - self._heard_since > _PROOF_SECONDS + 2 * node.options.election_seconds

    def _stop_work(self, paths: list[str]) -> str:
        """Stop the work, and return the cause."""
        node = self.node
        if not self._are_deleted:
            self._leader, self._deleted_at = 0, node.timers.time()
            node.position.on_ignored_heartbeat = self._heard
        cause = f"{' and '.join(paths)} {'was' if len(paths) == 1 else 'were'} deleted while the member ran"
        endpoint = f"--endpoints={self._config.advertise_client_urls[0]}"
        file = f"rescued-{node.position.member_id:x}.db"
        command = shlex.join(["kvorumctl", endpoint, "snapshot", "save", "--allow-stale", file])
        node.problems.report("deleted-files", cause, deleted_files(command), command=command)
        node.damage.set_deletion(cause)
        return cause

    def _resume(self) -> None:
        node = self.node
        node.problems.clear("deleted-files")
        node.damage.set_deletion("")
        while self._held:
            node.ready.run_or_stop_member(self._held.pop(0))

    def _is_due_to_deletion(self, error: BaseException) -> bool:
        """Return whether a deletion explains an error, and if so, stop the work without further checks."""
        paths = self.find() if isinstance(error, OSError) else []
        if paths:
            self._stop_work(paths)
        return bool(paths)

    def job_failed(self, error: BaseException) -> None:
        """End the member after a failed job, such as saving a ``.snap`` file, unless files are deleted."""
        if self._is_due_to_deletion(error):
            self._held.append(partial(self._fail, error))
        else:
            self._fail(error)

    # --- the Ready loop's ``BatchWriter`` -------------------------------------------------------------------

    @property
    def busy(self) -> bool:
        """Whether a batch is being written. A stop does not wait for one that is held back."""
        return self._writer.busy

    def stalled_seconds(self) -> float:
        return self._writer.stalled_seconds()

    def submit(self, batch: Batch, done: Written) -> None:
        """Write a batch, or hold it back while files are deleted."""
        if not self.node.position.integrity.may_acknowledge:
            self._held.append(partial(self.submit, batch, done))
        else:
            self._writer.submit(batch, partial(self._written, done))

    def _written(self, done: Written, error: BaseException | None, seconds: float) -> None:
        is_stopping = self.node.proposer.is_stopped  # the stop waits for this batch
        if error is not None and not is_stopping and self._is_due_to_deletion(error):
            self._held.append(partial(done, error, seconds))  # a new segment could not get its name
        else:
            done(error, seconds)

    def close(self) -> None:
        """End the writer. After a batch that was held back, the log must get nothing more."""
        if self._held:
            self._parts.wal.fail(WalFailedError("the member's files were deleted"))
            self._held.clear()
        self._writer.close()
