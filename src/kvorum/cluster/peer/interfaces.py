"""What the peer transport needs from its member."""

from collections.abc import AsyncIterator
from contextlib import AbstractContextManager
from typing import Protocol

from kvorum.raft.types import Message, Snapshot


class SnapshotToSend(Protocol):
    """A snapshot for another member: Raft's part, and a database that is read while it is sent."""

    @property
    def snapshot(self) -> Snapshot:
        """The metadata and data for the MsgSnap."""

    @property
    def size(self) -> int:
        """The exact number of bytes that ``pieces`` returns; an estimate for the direct form."""

    @property
    def is_direct(self) -> bool:
        """Whether the database has the direct form, and not that of bbolt."""

    def pieces(self) -> AsyncIterator[bytes]:
        """Return the database, piece by piece. Called once."""

    def close(self) -> None:
        """Free the snapshot, sent or not. Called once."""


class LocalMember(Protocol):
    """The local member (etcd: ``rafthttp.Raft``). All methods run on the event loop and must not block."""

    def receive(self, message: Message, is_only_message: bool = False) -> None:
        """Handle a message from another member. Its type is one that members may send to each other.

        ``is_only_message`` says that no other has arrived with it, so that no batch is worth waiting for.
        """

    def is_removed(self, member_id: int) -> bool:
        """Return whether a member was permanently removed from the cluster."""

    def unreachable(self, member_id: int) -> None:
        """Report that messages to a member were lost (``RawNode.report_unreachable``)."""

    def peer_exited(self, member_id: int) -> None:
        """Report that a Kvorum member has closed its streams and refuses connections. Called repeatedly."""

    def not_sent(self, message: Message) -> None:
        """Report a message of which the other member has certainly received nothing."""

    def snapshot_sent(self, member_id: int, ok: bool) -> None:
        """Report whether a MsgSnap has arrived. Called once for each."""

    def removed_from_cluster(self, reporter: int) -> None:
        """Stop this member, because a peer reports its removal. May be called repeatedly."""

    def keeping_log(self) -> AbstractContextManager[None]:
        """Delay the compaction of the Raft log, because a snapshot is about to be opened."""

    async def open_snapshot(self, member_id: int, direct: bool) -> SnapshotToSend:
        """Return a snapshot for a member, at least as new as the MsgSnap that asked for it.

        ``direct`` says whether that member reads the direct form. May raise OSError.
        """

    async def receive_snapshot(self, message: Message, pieces: AsyncIterator[bytes], direct: bool) -> None:
        """Store the database that comes with a MsgSnap, then handle the message.

        ``direct`` says whether the database has the direct form.

        Returns when Raft has the message. If the rest of the database does not come, ``pieces`` raises
        ConnectionError, and everything stored must be removed. The text of an exception is sent to the
        sender.
        """
