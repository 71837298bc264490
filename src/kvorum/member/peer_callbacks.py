"""What a member does with the messages, snapshots and failures that its peer transport reports.

Source: etcd ``server/etcdserver/server.go`` (Process, IsIDRemoved, ReportUnreachable, ReportSnapshot).
"""

from collections.abc import AsyncIterator, Callable
from contextlib import AbstractContextManager
from typing import Final, final

from kvorum.cluster.commit_notices import CommitNotices
from kvorum.cluster.peer.gate import PeerGate
from kvorum.cluster.peer.interfaces import SnapshotToSend
from kvorum.raft.types import MSG_APP_RESP, MSG_PROP, MSG_READ_INDEX, MSG_SNAP, Message
from kvorum.runtime import failpoint
from kvorum.runtime.timers import pause
from kvorum.server.driver import Driver
from kvorum.server.snapshots.transfer import SnapshotSink, SnapshotSource
from kvorum.storage.v2.dump import lacks_after

_POLL_SECONDS: Final = 0.01


@final
class PeerCallbacks:
    """The transport's callbacks. ``driver`` and ``notices`` must be set before the first connection."""

    driver: Driver
    notices: CommitNotices

    def __init__(
        self, source: SnapshotSource, sink: SnapshotSink, is_restoring: Callable[[int], bool], gate: PeerGate
    ) -> None:
        """``is_restoring`` returns whether Raft waits for the installation of the snapshot at an index."""
        self.source: Final = source
        self.sink: Final = sink
        self.applies_v2: Callable[[int], bool | None] = lambda _member_id: True
        """Returns whether a member has the v2 store, or None if it has not connected yet."""
        self._is_restoring: Final = is_restoring
        self._ignored: Final = gate.ignored

    def receive(self, message: Message, is_only_message: bool = False) -> None:
        """Process a message.

        A MsgSnap whose database is missing is ignored. Otherwise the log would start after entries that the
        member doesn't have, and the member couldn't restart.
        """
        if self._ignored and message.from_ in self._ignored:
            return
        if message.type == MSG_SNAP and not self.sink.has(message.snapshot.metadata.index):
            return
        if failpoint.enabled and failpoint.hit("raftDropHeartbeat"):
            return
        is_request = message.type == MSG_PROP or message.type == MSG_READ_INDEX
        if is_request and message.from_ in self.driver.node.cluster.members:  # the notices keep each sender
            self.notices.awaited_by(message.from_)
        elif message.type == MSG_APP_RESP and not message.reject:
            self.notices.acknowledged_by(message.from_)
        self.driver.receive(message, is_only_message)

    def is_removed(self, member_id: int) -> bool:
        """Return whether a member is refused as removed. Its ID cannot return to the cluster."""
        node = self.driver.node
        return member_id in node.cluster.removed and member_id not in node.reconfigure.unsynced_removals

    def unreachable(self, member_id: int) -> None:
        self.driver.unreachable(member_id)

    def peer_exited(self, member_id: int) -> None:
        """Begin an election early if that member is the leader."""
        self.driver.peer_exited(member_id)

    def not_sent(self, message: Message) -> None:
        """Propose requests again that could not be forwarded to the leader."""
        self.driver.not_sent(message)

    def snapshot_sent(self, member_id: int, ok: bool) -> None:
        self.driver.snapshot_sent(member_id, ok)

    def removed_from_cluster(self, reporter: int) -> None:
        self.driver.node.reconfigure.removal_reported(reporter)

    def keeping_log(self) -> AbstractContextManager[None]:
        return self.source.keeping_log()

    async def open_snapshot(self, member_id: int, direct: bool) -> SnapshotToSend:
        """Open this member's current state to send it to another one. Raises OSError.

        A member of etcd 3.6 ends if it gets v2 keys, and one of 3.7 accepts only small v2 trees.
        """
        v2_keys = direct or self.applies_v2(member_id) is not False
        return await self.source.open_for_member(v2_keys=v2_keys, direct=direct)

    async def receive_snapshot(self, message: Message, pieces: AsyncIterator[bytes], direct: bool) -> None:
        """Receive a database, then process the message that describes it. Raises OSError, ValueError.

        Raft may ignore the message, for example if another leader has been elected. Then the database is
        deleted. Otherwise this member could not receive the database that it needs, because the number of
        waiting ones is limited.
        """
        has_no_v2 = not direct and self.applies_v2(message.from_) is False
        keep_v2 = has_no_v2 or lacks_after(message.snapshot.data) is not None
        while keep_v2 and self.driver.position.applied_index < self.driver.position.committed_index:
            # The snapshot replaces the log, but lacks its v2 requests.
            await pause(self.driver.node.timers, _POLL_SECONDS)
        is_new = await self.sink.receive(message, pieces, keep_v2=keep_v2, direct=direct)
        self.receive(message)
        index = message.snapshot.metadata.index
        if is_new and not self._is_restoring(index):
            self.sink.discard(index)
