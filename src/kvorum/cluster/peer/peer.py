"""One other member: chooses how a message is sent to it, and receives its messages.

The type of a message decides how it is sent:

- MsgSnap: by an upload, in a request of its own.
- MsgApp: on the stream for MsgApp. While that stream is missing, a small one on the general stream, and a
  large one by POST. Later appends wait for that POST. If one overtook it, the member would reject that
  append, and Raft would send all entries in flight again.
- All others: on the general stream.

Without a stream, messages are sent by POST. Source of behaviour: etcd ``rafthttp/peer.go``, ``remote.go``.
"""

from collections import deque
from typing import Final, final

from kvorum.base.fault_tolerance import BrokenLink
from kvorum.cluster.peer import headers
from kvorum.cluster.peer.codec import (
    MSGAPP_HEARTBEAT,
    EntryFrames,
    MessageDecoder,
    MessageEncoder,
    MsgAppDecoder,
    MsgAppEncoder,
)
from kvorum.cluster.peer.headers import MemberIdentity
from kvorum.cluster.peer.interfaces import LocalMember
from kvorum.cluster.peer.link_state import decode_report
from kvorum.cluster.peer.peer_context import Link
from kvorum.cluster.peer.pipeline import SOURCE, Pipeline
from kvorum.cluster.peer.probing import Prober
from kvorum.cluster.peer.reader import StreamReader
from kvorum.cluster.peer.snapshots import SnapshotSender
from kvorum.cluster.peer.writer import PEER_STREAM_QUEUE, StreamWriter
from kvorum.net.http1.client import Response
from kvorum.net.http1.client_connection import Sink
from kvorum.raft.codec import entries_size
from kvorum.raft.types import (
    MESSAGE_NAMES,
    MSG_APP,
    MSG_BEAT,
    MSG_CHECK_QUORUM,
    MSG_HUP,
    MSG_SNAP,
    MSG_SNAP_STATUS,
    MSG_UNREACHABLE,
    Message,
)
from kvorum.telemetry.logging import Logger, hex_id

MSGAPP_PATH: Final = "/raft/stream/msgapp"
MESSAGE_PATH: Final = "/raft/stream/message"
MSGAPP_STREAM: Final = "stream MsgApp v2"
MESSAGE_STREAM: Final = "stream Message"

_LARGE_APPEND_BYTES: Final = 64 * 1024
"""Size of entries above which sending them twice costs more than making later appends wait."""

LOCAL_TYPES: Final = frozenset((MSG_HUP, MSG_BEAT, MSG_UNREACHABLE, MSG_SNAP_STATUS, MSG_CHECK_QUORUM))
"""Message types that a member sends only to itself. From another member they are ignored (etcd
``raft/node.go``: Step)."""


def refusal(
    receiver: int, sender: int, identity: MemberIdentity, member: LocalMember, log: Logger
) -> str | None:
    """Return why a message from another member is refused, or None (etcd: ``EtcdServer.Process``)."""
    if member.is_removed(sender):
        names = {"local-member-id": hex_id(identity.member_id), "removed-member-id": hex_id(sender)}
        log.warn("rejected Raft message from removed member", names)
        return "cannot process message from removed member"
    if receiver != identity.member_id:
        names = {"local-member-id": hex_id(identity.member_id), "mismatch-member-id": hex_id(receiver)}
        log.warn("rejected Raft message to mismatch member", names)
        return "cannot process message to mismatch member"
    return None


@final
class _Incoming:
    """Passes the messages of one connection to the local member."""

    def __init__(self, link: Link, decoder: MessageDecoder | MsgAppDecoder) -> None:
        self._link: Final = link
        self._decoder: Final = decoder
        self._name: Final = link.name
        self._local_id: Final = link.identity.member_id
        self._received_bytes: Final = link.metrics.received_bytes
        self._appends: Final = link.metrics.appends_received
        self._is_removed: Final = link.member.is_removed
        self._receive: Final = link.member.receive

    def take(self, piece: bytes) -> None:
        """Handle the messages that a piece of the stream completes. Raises StreamError."""
        self._received_bytes[self._name] += len(piece)
        messages = self._decoder.feed(piece)
        for message in messages:
            if message.type == MSG_APP:
                self._appends.add(entries_size(message.entries))
            elif message.type in LOCAL_TYPES:
                continue
            if message.to == self._local_id and not self._is_removed(message.from_):
                self._receive(message, len(messages) == 1)
            else:  # for the line in the log
                refusal(message.to, message.from_, self._link.identity, self._link.member, self._link.log)


@final
class Peer:
    """Everything needed to talk to one member of the cluster."""

    def __init__(self, link: Link, frames: EntryFrames) -> None:
        link.log.info("starting remote peer", remote_peer_id=link.name)
        self.link: Final = link
        self._appends_sent: Final = link.metrics.appends_sent
        self.pipeline: Final = Pipeline(link, self._posted)
        self._large_append: Message | None = None
        """The large append that is being sent by POST."""
        self._later_appends: Final[deque[Message]] = deque()
        self.msgapp_writer: Final = StreamWriter(
            link, MSGAPP_STREAM, lambda: MsgAppEncoder(frames), link.metrics.followers[link.name]
        )
        self.message_writer: Final = StreamWriter(link, MESSAGE_STREAM, MessageEncoder)
        self._snapshots: Final = SnapshotSender(link)
        self._decoder = MessageDecoder()
        self._readers: Final = (
            StreamReader(link, MSGAPP_STREAM, MSGAPP_PATH, self._new_msgapp_sink),
            StreamReader(link, MESSAGE_STREAM, MESSAGE_PATH, self._new_message_sink, self._port_closed),
        )
        self.prober: Final = Prober(link)
        self.applies_v2: bool | None = None
        """Whether the member applies v2 requests from the log; None until it connects."""
        self.is_kvorum = False
        """Whether the member is known to run Kvorum, from its last request or stream."""
        self.has_old_tokens = False
        """Whether the member numbers simple tokens as etcd did up to 3.5.2."""
        link.log.info("started remote peer", remote_peer_id=link.name)

    def send(self, message: Message) -> None:
        """Queue a message, which the next ``flush`` writes."""
        kind = message.type
        size = 0
        if kind == MSG_APP:
            if self._large_append is not None:
                if len(self._later_appends) < PEER_STREAM_QUEUE:
                    self._later_appends.append(message)
                else:
                    self._dropped(message, SOURCE)
                return
            size = entries_size(message.entries)
            self._appends_sent.add(size)
        if kind == MSG_APP and self.msgapp_writer.is_connected:
            taken, name = self.msgapp_writer.push(message), "streamMsgAppV2"
        elif kind == MSG_SNAP:
            self._snapshots.send(message)
            return
        elif size > _LARGE_APPEND_BYTES:
            taken, name = self.pipeline.push(message), SOURCE
            self._large_append = message if taken else None
        elif self.message_writer.is_connected:
            taken, name = self.message_writer.push(message), "streamMsg"
        else:
            taken, name = self.pipeline.push(message), SOURCE
        if not taken:
            self._dropped(message, name)

    def flush(self) -> None:
        self.msgapp_writer.flush()
        self.message_writer.flush()

    def send_heartbeat(self, status_heartbeat: bytes) -> None:
        """Keep the streams alive, and close those that have stalled."""
        self.msgapp_writer.send_heartbeat(MSGAPP_HEARTBEAT)
        self.message_writer.send_heartbeat(status_heartbeat)

    def stop(self) -> None:
        """Close all connections to the member."""
        link = self.link
        link.log.info("stopping remote peer", remote_peer_id=link.name)
        self.msgapp_writer.stop()
        self.message_writer.stop()
        self.pipeline.stop()
        self._later_appends.clear()
        self._snapshots.stop()
        for reader in self._readers:
            reader.stop()
        self.prober.stop()
        link.status.stop()
        link.log.info("stopped remote peer", remote_peer_id=link.name)

    @property
    def is_terminating(self) -> bool:
        """Whether the member only waits for its turn to stop."""
        return self._decoder.is_terminating

    def _port_closed(self) -> None:
        """Report that the member seems to have exited, unless its own connection shows that it runs.

        A member of etcd is never reported. As leader it renews leases without asking a majority, so if it
        still ran behind a firewall, an early election could end those leases too soon.
        """
        if self.is_kvorum and not self.message_writer.is_connected:
            self.link.member.peer_exited(self.link.peer_id)

    @property
    def is_heard(self) -> bool:
        """Whether the general stream from the member is open, which it stays only while data arrives."""
        return self._readers[1].state.is_open

    @property
    def has_stream(self) -> bool:
        """Whether the general stream is open in at least one direction."""
        return self.is_heard or self.message_writer.is_connected

    def broken_links(self, now: float) -> list[BrokenLink]:
        """Return the directions in which the link to the member is broken. A stream's reader opens it."""
        local, remote = self.link.identity.member_id, self.link.peer_id
        stalls = any(reader.state.keeps_stalling(now) for reader in self._readers)
        links = [] if self.message_writer.is_connected else [BrokenLink(remote, local)]
        if stalls or not self.is_heard:
            links.append(BrokenLink(local, remote, stalls))
        return links

    def reported_links(self) -> list[BrokenLink]:
        """Return the broken links in the member's last heartbeat, unless that stream has ended."""
        return decode_report(self._decoder.link_report) if self.is_heard else []

    def _new_msgapp_sink(self, response: Response) -> Sink:
        self._note_kind(response)
        return _Incoming(self.link, MsgAppDecoder(self.link.identity.member_id, self.link.peer_id)).take

    def _new_message_sink(self, response: Response) -> Sink:
        self._note_kind(response)
        self._decoder = MessageDecoder()
        return _Incoming(self.link, self._decoder).take

    def _note_kind(self, response: Response) -> None:
        """Note who sends a stream. Kvorum 0.3 names itself only in requests, and etcd may replace it."""
        self.is_kvorum = headers.is_kvorum(response) or (self.is_kvorum and self.message_writer.is_connected)

    def _posted(self, message: Message, has_succeeded: bool) -> None:
        if message is not self._large_append:
            if not has_succeeded:
                self._report_failed_post()
            return
        self._large_append = None
        if not has_succeeded:
            self._later_appends.clear()  # the member would reject them
            self.link.member.unreachable(self.link.peer_id)
        self._send_later_appends()

    def _send_later_appends(self) -> None:
        """Send the appends that have waited, until one of them is large again."""
        while self._later_appends and self._large_append is None:
            self.send(self._later_appends.popleft())
        self.flush()

    def _report_failed_post(self) -> None:
        """Report the member as unreachable, unless appends are on their way over another connection.

        POSTs still time out for seconds after a link is repaired, and each report makes Raft send all entries
        in flight again. Without a report, Raft finds a lost append after the next heartbeat.
        """
        if self._large_append is None and not self.msgapp_writer.is_connected:
            self.link.member.unreachable(self.link.peer_id)

    def _dropped(self, message: Message, name: str) -> None:
        link = self.link
        if name == SOURCE:
            self._report_failed_post()
        else:
            link.member.unreachable(link.peer_id)
        link.member.not_sent(message)
        link.metrics.sent_failures[link.name] += 1
        _log_dropped(link, message, {"remote-peer-name": name})


@final
class Remote:
    """A sender that is not in our member list yet: a new member that catches up.

    Messages are sent to it by POST only.
    """

    def __init__(self, link: Link) -> None:
        self.link: Final = link
        self.applies_v2: bool | None = None
        self.is_kvorum = False
        """Both as in `Peer`."""
        self._pipeline: Final = Pipeline(link, self._posted)

    def send(self, message: Message) -> None:
        if not self._pipeline.push(message):
            self.link.metrics.sent_failures[self.link.name] += 1
            _log_dropped(self.link, message, {})

    def stop(self) -> None:
        self._pipeline.stop()
        self.link.metrics.active.pop(self.link.name, None)

    def _posted(self, _message: Message, has_succeeded: bool) -> None:
        if not has_succeeded:
            self.link.member.unreachable(self.link.peer_id)


def _log_dropped(link: Link, message: Message, more: dict[str, object]) -> None:
    link.log.warn(
        "dropped internal Raft message since sending buffer is full (overloaded network)",
        {
            "message-type": MESSAGE_NAMES[message.type],
            "local-member-id": link.local_name,
            "from": hex_id(message.from_),
            "remote-peer-id": link.name,
            **more,
            "remote-peer-active": link.status.is_active,
        },
    )
