"""The two formats of message streams: sequences of length-prefixed pieces.

A ``message`` stream carries, for each message, eight bytes of length (big-endian) and the protobuf.

A ``msgapp`` stream carries only MsgApp. It is made for replication, where almost all fields of a message
follow from the previous one. The first byte of each piece is its kind:

* 0: the stream's heartbeat, without content.
* 1: entries only. It contains the number of entries, the length and protobuf of each entry, then the sender's
  commit index (all numbers in eight bytes). Term and index follow from the previous message.
* 2: a complete message with its length. It sets term and index for the following pieces of kind 1.

So both sides keep ``(term, index)``: the term of the last complete message, and the index of the last entry
sent.

Encoders return the bytes of a batch of messages. A heartbeat may be sent between any two messages.
Decoders take any number of bytes, return the complete messages, and keep the rest. They do not allocate
memory for a length before its bytes arrive. Source of behaviour: etcd ``rafthttp/msgappv2_codec.go``,
``rafthttp/msg_codec.go``.
"""

from collections.abc import Sequence
from typing import Final, final

from kvorum.base import limits
from kvorum.raft.codec import (
    CodecError,
    decode_message,
    encode_message,
    entry_at,
    entry_head,
    message_parts,
)
from kvorum.raft.types import MSG_APP, MSG_HEARTBEAT, NONE, Entry, Message

MSGAPP_HEARTBEAT: Final = b"\x00"
_HEARTBEAT: Final = 0
_ENTRIES: Final = 1
_MESSAGE: Final = 2
_ENTRIES_TAG: Final = b"\x01"
_MESSAGE_TAG: Final = b"\x02"
_CACHED_OBJECT_BYTES: Final = 384
"""Memory that a cached batch holds besides its bytes. For one small entry, that is most of its memory."""

_NOTHING: Final[list[Message]] = []


class StreamError(ValueError):
    """Invalid data on a stream. The stream cannot be used any more."""


def _pack(number: int) -> bytes:
    return number.to_bytes(8, "big")


def _unpack(data: bytes, at: int) -> int:
    """Return the number in eight bytes. Compiled, this is several times faster than ``struct``."""
    high = data[at] << 24 | data[at + 1] << 16 | data[at + 2] << 8 | data[at + 3]
    return high << 32 | data[at + 4] << 24 | data[at + 5] << 16 | data[at + 6] << 8 | data[at + 7]


def status_heartbeat(is_terminating: bool, link_report: bytes) -> bytes:
    """Return the heartbeat of a ``message`` stream, with what ``/stopz`` needs to know of its sender.

    That is whether it only waits for its turn to stop, and its broken links (``link_state.py``).
    etcd ignores the fields. A request would not do: the names of pods vanish with their Service.
    """
    return frame(Message(MSG_HEARTBEAT, reject=is_terminating, context=link_report))


def is_link_heartbeat(message: Message) -> bool:
    """Return whether a message is the stream's heartbeat, which has no sender, unlike those of Raft."""
    return message.type == MSG_HEARTBEAT and message.from_ == NONE and message.to == NONE


@final
class MessageEncoder:
    """Encodes a ``message`` stream, which carries every kind of message."""

    def encode(self, messages: Sequence[Message]) -> bytes:
        if len(messages) == 1:
            return frame(messages[0])
        return b"".join([frame(message) for message in messages])


def frame(message: Message) -> bytes:
    """Return a message with its length, as in ``message`` streams."""
    body = encode_message(message)
    return _pack(len(body)) + body


def frame_parts(message: Message) -> list[bytes]:
    """Return the parts of ``frame``, for the start of a snapshot upload. The v2 tree is not copied."""
    parts = message_parts(message)
    return [_pack(sum(map(len, parts))), *parts]


@final
class EntryFrames:
    """A cache of encoded entries for ``msgapp`` streams, shared by all followers.

    The leader sends the same entries to each follower, mostly within one turn of the event loop. A cached
    batch is used only if it ends with the same ``Entry`` object, which implies the same entries before it
    (Raft §5.3, Log Matching). The cache is cleared when it holds more than a few turns' worth.
    """

    __slots__ = ("_frames", "_size")

    def __init__(self) -> None:
        self._frames: dict[int, tuple[Entry, bytes]] = {}
        self._size = 0

    def of(self, entries: Sequence[Entry]) -> bytes:
        """Return the length and protobuf of each of some consecutive entries."""
        if not entries:
            return b""
        found = self._frames.get(entries[0].index)
        if found is not None and found[0] is entries[-1]:
            return found[1]
        parts: list[bytes] = []
        for entry in entries:
            head = entry_head(entry)
            parts.append(_pack(len(head) + len(entry.data)) + head)
            parts.append(entry.data)
        framed = b"".join(parts)
        if self._size > limits.PEER_ENTRY_FRAMES_BYTES:
            self._frames.clear()
            self._size = 0
        self._frames[entries[0].index] = (entries[-1], framed)
        self._size += len(framed) + _CACHED_OBJECT_BYTES
        return framed


@final
class MsgAppEncoder:
    """Encodes a ``msgapp`` stream. ``(_term, _index)`` is the receiver's current position."""

    __slots__ = ("_frames", "_index", "_term")

    def __init__(self, frames: EntryFrames) -> None:
        self._frames: Final = frames
        self._term = 0
        self._index = 0

    def encode(self, messages: Sequence[Message]) -> bytes:
        """Return the bytes of these messages, which must all be MsgApp."""
        parts: list[bytes] = []
        for message in messages:
            term = message.term
            entries = message.entries
            if self._index == message.index and self._term == message.log_term == term:
                parts.append(_ENTRIES_TAG + _pack(len(entries)))
                parts.append(self._frames.of(entries))
                parts.append(_pack(message.commit))
                self._index += len(entries)
            else:
                body = encode_message(message)
                parts += (_MESSAGE_TAG, _pack(len(body)), body)
                self._term = term
                self._index = entries[-1].index if entries else message.index
        return b"".join(parts)


@final
class _Held:
    __slots__ = ("_need", "_pieces", "_size")

    def __init__(self) -> None:
        self._pieces: list[bytes] = []
        self._size = 0
        self._need = 1

    def add(self, data: bytes) -> bytes:
        """Add bytes. Returns all buffered bytes once there are enough, else b""."""
        pieces = self._pieces
        if not pieces and len(data) >= self._need:
            return data
        pieces.append(data)
        self._size += len(data)
        if self._size < self._need:
            return b""
        whole = b"".join(pieces)
        pieces.clear()
        self._size = 0
        return whole

    def keep(self, rest: bytes, need: int) -> None:
        """Buffer the rest until at least ``need`` bytes are there. The buffer must be empty."""
        if rest:
            self._pieces.append(rest)
        self._size = len(rest)
        self._need = need


@final
class MessageDecoder:
    __slots__ = ("_held", "_limit", "is_terminating", "link_report")

    def __init__(self, limit_bytes: int = limits.PEER_MESSAGE_BYTES) -> None:
        self._held: Final = _Held()
        self._limit: Final = limit_bytes
        self._held.keep(b"", 8)
        self.is_terminating = False
        self.link_report = b""
        """Both are those of the last ``status_heartbeat``."""

    def feed(self, data: bytes) -> list[Message]:
        """Add bytes. Returns the messages that are now complete, without heartbeats. Raises StreamError."""
        data = self._held.add(data)
        if not data:
            return _NOTHING
        messages: list[Message] = []
        at, end, need = 0, len(data), 8
        while at + 8 <= end:
            size = _unpack(data, at)
            if size > self._limit:
                raise StreamError("rafthttp: error limit exceeded")
            if at + 8 + size > end:
                need = 8 + size
                break
            at += 8 + size
            message = decoded(data[at - size : at])
            if is_link_heartbeat(message):
                self.is_terminating = message.reject
                self.link_report = message.context
            else:
                messages.append(message)
        self._held.keep(data[at:], need)
        return messages


def decoded(data: bytes) -> Message:
    try:
        return decode_message(data)
    except CodecError as error:
        raise StreamError(str(error)) from error


@final
class MsgAppDecoder:
    """Decodes a ``msgapp`` stream.

    ``_awaited`` is the number of missing entries in a piece of kind 1, or -1 between pieces. The entries
    received so far are in ``_entries``, so that a long piece is not parsed twice. At 0, only the piece's
    commit index is missing.

    Such a piece has neither term nor index. It continues the append before it, whose end is in ``_term`` and
    ``_index``, so a decoder serves only one connection. ``_size`` adds up the entries of the piece, because
    the limit applies to the whole message.
    """

    __slots__ = ("_awaited", "_entries", "_held", "_index", "_limit", "_local", "_remote",
                 "_size", "_term")  # fmt: skip

    def __init__(self, local: int, remote: int, limit_bytes: int = limits.PEER_MESSAGE_BYTES) -> None:
        self._local: Final = local
        self._remote: Final = remote
        self._limit: Final = limit_bytes
        self._held: Final = _Held()
        self._term = 0
        self._index = 0
        self._awaited = -1
        self._entries: list[Entry] = []
        self._size = 0

    def feed(self, data: bytes) -> list[Message]:
        """Add bytes. Returns the messages that are now complete, without heartbeats. Raises StreamError."""
        data = self._held.add(data)
        if not data:
            return _NOTHING
        messages: list[Message] = []
        at, end, need = 0, len(data), 1
        while at < end or self._awaited == 0:
            if self._awaited >= 0:
                at, need = self._read_entries(data, at, messages)
                if need:
                    break
            elif data[at] == _HEARTBEAT:
                at += 1
            elif data[at] not in (_ENTRIES, _MESSAGE):
                raise StreamError(f"failed to parse type {data[at]} in msgappv2 stream")
            elif at + 9 > end:
                need = 9
                break
            elif data[at] == _ENTRIES:
                self._awaited = _unpack(data, at + 1)
                if self._awaited > limits.RAFT_MAX_FIELDS_PER_MESSAGE:
                    raise StreamError("rafthttp: error limit exceeded")
                self._size = 0
                at += 9
            else:
                size = _unpack(data, at + 1)
                if size > self._limit:
                    raise StreamError("rafthttp: error limit exceeded")
                if at + 9 + size > end:
                    need = 9 + size
                    break
                at += 9 + size
                messages.append(self._whole(data[at - size : at]))
            need = 1
        self._held.keep(data[at:], max(need, 1))
        return messages

    def _read_entries(self, data: bytes, at: int, messages: list[Message]) -> tuple[int, int]:
        """Continue to read a piece of kind 1.

        Returns the new position, and how many bytes are needed to continue (0: the piece is complete).
        """
        end = len(data)
        entries = self._entries
        awaited = self._awaited
        start = at
        try:
            while awaited:
                if at + 8 > end:
                    return at, 8
                size = _unpack(data, at)
                if self._size + at - start + size > self._limit:
                    raise StreamError("rafthttp: error limit exceeded")
                if at + 8 + size > end:
                    return at, 8 + size
                at += 8
                entries.append(entry_at(data, at, at + size))
                at += size
                awaited -= 1
        except CodecError as error:
            raise StreamError(str(error)) from error
        finally:
            self._awaited = awaited
            self._size += at - start
        if at + 8 > end:
            return at, 8
        commit = _unpack(data, at)
        term, index = self._term, self._index
        self._index = index + len(entries)
        if entries and (entries[0].index != index + 1 or entries[-1].index != self._index):
            raise StreamError("entries do not follow the ones before them in msgappv2 stream")
        self._awaited = -1
        self._entries = []
        messages.append(
            Message(
                MSG_APP,
                to=self._local,
                from_=self._remote,
                term=term,
                log_term=term,
                index=index,
                entries=entries,
                commit=commit,
            )
        )
        return at + 8, 0

    def _whole(self, body: bytes) -> Message:
        message = decoded(body)
        self._term = message.term
        entries = message.entries
        self._index = entries[-1].index if entries else message.index
        return message
