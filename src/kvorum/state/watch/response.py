"""WatchResponses as bytes, built around KeyValues that are already serialized.

    WatchResponse: header = 1 · watch_id = 2 · created = 3 · canceled = 4 · compact_revision = 5
                   · cancel_reason = 6 · fragment = 7 · events = 11
    Event: type = 1 (PUT 0, DELETE 1) · kv = 2 · prev_kv = 3

An event is serialized at most twice, with and without its previous KeyValue. The events of a response are
joined once for all watchers that receive the same ones (an ``EventBatch``). Only the few bytes before them
differ. Watchers with equal IDs, on different streams and mostly 0, share the whole message. Others share the
events of a long one (``LongResponse``).
"""

from collections.abc import Iterable, Iterator
from typing import Final, Protocol, final

from kvorum.base.limits import WATCH_CATCH_UP_BYTES
from kvorum.proto.wire import varint
from kvorum.state.watch.watcher import NO_DELETE, NO_PUT, PREV_KV, VARIANTS, Watcher, WatcherGroup, encode_id
from kvorum.storage.mvcc.keyvalue import is_creation, is_delete

_CREATED: Final = b"\x18\x01"
_CANCELED: Final = b"\x20\x01"
_COMPACT_REVISION_TAG: Final = b"\x28"
_CANCEL_REASON_TAG: Final = b"\x32"
_FRAGMENT: Final = b"\x38\x01"
_EVENTS_TAG: Final = b"\x5a"
_DELETE_TYPE: Final = b"\x08\x01"
_KV_TAG: Final = b"\x12"
_PREV_KV_TAG: Final = b"\x1a"

_COPIED_BYTES = 16 * 1024  # not final: tests change it
"""Events up to this size are copied for each watch ID. It is also the size of a frame of HTTP/2."""


@final
class LongResponse:
    """A response in pieces that are not joined: its own first bytes, and events shared with others."""

    __slots__ = ("_size", "events", "head")

    def __init__(self, head: bytes, events: list[bytes], events_bytes: int) -> None:
        self.head: Final = head
        self.events: Final = events
        self._size: Final = len(head) + events_bytes

    def __len__(self) -> int:
        return self._size

    def __bool__(self) -> bool:
        return self._size > 0

    def __bytes__(self) -> bytes:
        return b"".join([self.head, *self.events])


type Response = bytes | LongResponse


def _response(head: bytes, events: list[bytes], events_bytes: int) -> Response:
    """Return the response with the given events, in pieces if it is long."""
    if len(events) == 1 and events_bytes <= _COPIED_BYTES:
        return head + events[0]
    return LongResponse(head, events, events_bytes)


def _in_pieces(fields: list[bytes]) -> list[bytes]:
    """Join neighbouring events until each piece has some size. A long event is not copied."""
    if len(fields) == 1:
        return fields.copy()
    pieces: list[bytes] = []
    begin = size = 0
    for at, field in enumerate(fields):  # mypyc does not compile ``enumerate`` with a start
        end = at + 1
        if size and len(field) > _COPIED_BYTES:
            pieces.append(b"".join(fields[begin : end - 1]))
            begin = end - 1
        size += len(field)
        if size > _COPIED_BYTES or end == len(fields):
            pieces.append(b"".join(fields[begin:end]))
            begin, size = end, 0
    return pieces


class PreviousValues(Protocol):
    """Returns the previous KeyValues of events."""

    def previous(self, key: bytes, revision: int) -> bytes | None:
        """Return the serialized KeyValue of ``key`` at ``revision``; None if it is missing or compacted.

        An empty result means that the record is damaged.
        """


@final
class Event:
    """One change of one key, shared by all its watchers.

    Args:
        revision: the transaction's main revision.
        kv: a put's KeyValue; a deletion's has only key and mod_revision.
    """

    __slots__ = ("_plain", "_with_prev", "deleted", "is_damaged", "key", "kv", "revision")

    def __init__(self, revision: int, key: bytes, kv: bytes) -> None:
        self.revision: Final = revision
        self.key: Final = key
        self.kv: Final = kv
        self.deleted: Final = is_delete(kv)
        self.is_damaged = False
        """Whether its previous KeyValue was read and is damaged. That form must not be sent."""
        self._plain: bytes | None = None
        self._with_prev: bytes | None = None

    def field(self, with_prev: bool, past: PreviousValues) -> bytes:
        """Return the event as a field of a WatchResponse; each form is serialized only once."""
        if with_prev:
            if self._with_prev is None:
                prev = None if is_creation(self.kv) else past.previous(self.key, self.revision - 1)
                self.is_damaged = prev is not None and not prev
                self._with_prev = self.field(False, past) if prev is None else self._serialize(prev)
            return self._with_prev
        if self._plain is None:
            self._plain = self._serialize(None)
        return self._plain

    @property
    def size_bytes(self) -> int:
        """The size of the KeyValue, together with the previous one if that was read."""
        return len(self._with_prev or self.kv)

    def _serialize(self, prev: bytes | None) -> bytes:
        kind = _DELETE_TYPE + _KV_TAG if self.deleted else _KV_TAG
        kv, kv_size = self.kv, varint(len(self.kv))
        size = len(kind) + len(kv_size) + len(kv)
        if prev is None:
            return b"".join((_EVENTS_TAG, varint(size), kind, kv_size, kv))
        prev_size = varint(len(prev))
        size += len(_PREV_KV_TAG) + len(prev_size) + len(prev)
        return b"".join((_EVENTS_TAG, varint(size), kind, kv_size, kv, _PREV_KV_TAG, prev_size, prev))


@final
class EventBatch:
    """The events of one response, shared by all watchers that receive the same ones.

    Args:
        header: the response header, encoded as field 1.
        events: at least one event, in the order of revisions.
        past: returns previous KeyValues.
    """

    __slots__ = (
        "_bodies",
        "_fields",
        "_fragments",
        "_messages",
        "_past",
        "_sizes",
        "copied_bytes",
        "events",
        "header",
    )

    def __init__(self, header: bytes, events: list[Event], past: PreviousValues) -> None:
        self.header: Final = header
        self.events: Final = events
        self.copied_bytes = 0
        """The size of the short events that `message` has joined for all variants."""
        self._past: Final = past
        self._fields: list[list[bytes] | None] = [None] * VARIANTS
        self._bodies: list[list[bytes] | None] = [None] * VARIANTS
        self._messages: list[dict[bytes, Response] | None] = [None] * VARIANTS
        self._fragments: dict[tuple[int, int], list[tuple[list[bytes], int, int]]] = {}
        """By variant and room: the pieces of each fragment, their size, and the number of its events."""
        self._sizes = [0] * VARIANTS

    def fields(self, variant: int) -> list[bytes]:
        fields = self._fields[variant]
        if fields is None:
            unwanted, with_prev = _options_of(variant)
            fields = self._fields[variant] = [
                event.field(with_prev, self._past) for event in self.events if not unwanted[event.deleted]
            ]
        return fields

    def is_damaged(self, variant: int) -> bool:
        """Return whether the ``fields`` of a variant lack a previous KeyValue, because it is damaged."""
        unwanted, with_prev = _options_of(variant)
        return with_prev and any(event.is_damaged and not unwanted[event.deleted] for event in self.events)

    def build(self, variant: int, at_once: int) -> Iterator[int]:
        """Prepare the responses to a variant in steps. Yield the work of each step, up to ``at_once``."""
        if self._fields[variant] is not None:
            return
        fields: list[bytes] = []
        body: list[bytes] = []
        unwanted, with_prev = _options_of(variant)
        done = 0
        while done < len(self.events):
            until = min(done + at_once, len(self.events))
            some: list[bytes] = []
            size = 0
            while done < until and size < WATCH_CATCH_UP_BYTES:
                event = self.events[done]
                done += 1
                if not unwanted[event.deleted]:
                    some.append(event.field(with_prev, self._past))
                    size += len(some[-1])
            fields += some
            body += _in_pieces(some)
            yield at_once
        self._fields[variant], self._bodies[variant] = fields, body

    def messages(self, variant: int) -> dict[bytes, Response]:
        """Return the complete responses built so far, by encoded watch ID."""
        messages = self._messages[variant]
        if messages is None:
            messages = self._messages[variant] = {}
        return messages

    def message(self, variant: int, id_field: bytes) -> Response:
        """Return the complete response. At least one event must pass the filters."""
        messages = self.messages(variant)
        message = messages.get(id_field)
        if message is None:
            body = self._body(variant)
            assert body, "a response without events is a progress notification"
            message = messages[id_field] = _response(self.header + id_field, body, self._size(variant))
        return message

    def _size(self, variant: int) -> int:
        """Return the size of a variant's events. Thousands of watchers may need it."""
        if not self._sizes[variant]:
            self._sizes[variant] = sum(map(len, self._body(variant)))
        return self._sizes[variant]

    def fragment_count(self, variant: int, max_bytes: int) -> int:
        """Return roughly how many fragments a response has."""
        return self._size(variant) // max_bytes + 1

    def _body(self, variant: int) -> list[bytes]:
        body = self._bodies[variant]
        if body is None:
            fields = self.fields(variant)
            body = self._bodies[variant] = _in_pieces(fields)
            if len(fields) > 1:
                self.copied_bytes += sum(size for size in map(len, fields) if size <= _COPIED_BYTES)
        return body

    def build_fragments(self, variant: int, id_field: bytes, max_bytes: int) -> Iterator[None]:
        """Prepare the result of ``fragments``, one fragment in each step."""
        room = max_bytes - len(self.header) - len(id_field)
        if (variant, room) in self._fragments:
            return
        parts: list[tuple[list[bytes], int, int]] = []
        if self._size(variant) >= room:
            for part in _split(self.fields(variant), room - len(_FRAGMENT)):
                parts.append((_in_pieces(part), sum(map(len, part)), len(part)))
                yield
        self._fragments[variant, room] = parts

    def fragments(self, variant: int, id_field: bytes, max_bytes: int) -> list[tuple[Response, int]]:
        """Split the response into parts smaller than ``max_bytes``; return each with its number of events.

        An event is never split. All parts except the last have ``fragment`` set. The parts equal etcd's
        (``v3rpc/watch.go``: sendFragments).
        """
        head = self.header + id_field
        for _ in self.build_fragments(variant, id_field, max_bytes):
            pass
        parts = self._fragments[variant, max_bytes - len(head)]
        if len(parts) <= 1:
            return [(self.message(variant, id_field), len(self.fields(variant)))]
        fragments = [(_response(head + _FRAGMENT, body, size), count) for body, size, count in parts[:-1]]
        body, size, count = parts[-1]
        return [*fragments, (_response(head, body, size), count)]


def _options_of(variant: int) -> tuple[tuple[bool, bool], bool]:
    """Return whether a variant drops puts and deletions, and whether it has previous values."""
    return (bool(variant & NO_PUT), bool(variant & NO_DELETE)), bool(variant & PREV_KV)


def _split(fields: list[bytes], room: int) -> Iterator[list[bytes]]:
    """Yield the events of each fragment, which has ``room`` bytes."""
    begin = size = 0
    for end, field in enumerate(fields):
        if end > begin and size + len(field) >= room:
            yield fields[begin:end]
            begin, size = end, 0
        size += len(field)
    yield fields[begin:]


def match_events(
    group: WatcherGroup, changes: Iterable[tuple[int, bytes, bytes]], header: bytes, past: PreviousValues
) -> tuple[list[tuple[list[Watcher], EventBatch]], int]:
    """Match changes (revision, key, KeyValue) with a group; return subscriber lists with their events.

    Lists that receive the same events share one batch. Also returns the number of events created.
    """
    events: list[Event] = []
    matched: dict[int, tuple[list[Watcher], list[int]]] = {}
    for revision, key, kv in changes:
        subscriber_lists = group.match(key)
        if not subscriber_lists:
            continue
        for subscribers in subscriber_lists:
            matched.setdefault(id(subscribers), (subscribers, []))[1].append(len(events))
        events.append(Event(revision, key, kv))
    batches: dict[tuple[int, ...], EventBatch] = {}
    batched = []
    for subscribers, places in matched.values():
        name = tuple(places)
        batch = batches.get(name)
        if batch is None:
            batch = batches[name] = EventBatch(header, [events[place] for place in places], past)
        batched.append((subscribers, batch))
    return batched, len(events)


def created(header: bytes, watch_id: int) -> bytes:
    return header + encode_id(watch_id) + _CREATED


def refused(header: bytes, watch_id: int, reason: str) -> bytes:
    """Return the response to a create request that was rejected."""
    return header + encode_id(watch_id) + _CREATED + _CANCELED + _reason_field(reason)


def canceled(header: bytes, watch_id: int, reason: str = "") -> bytes:
    """Return the response to a cancel request, or with a reason the end of a watch that cannot be served."""
    return header + encode_id(watch_id) + _CANCELED + (_reason_field(reason) if reason else b"")


def compacted(header: bytes, watch_id: int, compact_revision: int) -> bytes:
    """Return the end of a watch whose history was compacted.

    Like etcd's, it has no reason, and its header has no revision.
    """
    return header + encode_id(watch_id) + _CANCELED + _COMPACT_REVISION_TAG + varint(compact_revision)


def progress(header: bytes, watch_id: int) -> bytes:
    """Return a response without events: everything up to the header's revision has been sent."""
    return header + encode_id(watch_id)


def _reason_field(reason: str) -> bytes:
    text = reason.encode()
    return _CANCEL_REASON_TAG + varint(len(text)) + text
