"""Reads of the store's history by revision, for watchers that catch up."""

from collections.abc import Iterator, Sequence
from typing import Protocol

from kvorum.base.limits import WATCH_CATCH_UP_BYTES
from kvorum.proto.wire import varint
from kvorum.storage.mvcc.errors import DamagedDatabaseError
from kvorum.storage.mvcc.keyvalue import key_of
from kvorum.storage.mvcc.revision import main_of, pack_revision
from kvorum.storage.mvcc.scan import CompactedError


class History(Protocol):
    """The part of ``mvcc.store.Store`` that watches use."""

    @property
    def compact_revision(self) -> int:
        """No watch can begin below it; -1 before the first compaction."""

    @property
    def intact_revision(self) -> int:
        """Revisions below it may have been removed. It follows ``compact_revision``, often at once."""

    def records(self, start: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Iterate over (packed revision, KeyValue as stored) from a packed revision on.

        It raises DamagedDatabaseError in place of a record that is damaged or missing.
        """

    def kv_at(self, key: bytes, revision: int) -> bytes | None:
        """Return the KeyValue of a key as of an intact revision, or None."""


def read_changes(
    history: History, start: int, until: int, limit: int, at_once: int
) -> tuple[list[tuple[int, bytes, bytes]], int]:
    """Return complete revisions from ``start`` on, before ``until``, and the revision to continue with.

    A change is (revision, key, KeyValue as an event carries it). The read stops after the revision that
    reaches ``limit`` changes or WATCH_CATCH_UP_BYTES. It also stops before a revision with more than
    ``at_once`` changes, or with several and twice these bytes. If that is ``start`` itself, no changes are
    returned, and the revision to continue with is ``start``. It stops before damage too, if it can.

    Raises:
        DamagedDatabaseError: a damaged record may belong to ``start``.
    """
    changes: list[tuple[int, bytes, bytes]] = []
    size = whole = whole_size = 0
    revision = 0
    try:
        for packed, kv in history.records(pack_revision(start, 0)):
            main = main_of(packed)
            if main != revision:
                if main >= until:
                    break
                if len(changes) >= limit or size >= WATCH_CATCH_UP_BYTES:
                    return changes, main
                revision, whole, whole_size = main, len(changes), size
            elif len(changes) - whole >= at_once or size - whole_size > 2 * WATCH_CATCH_UP_BYTES:
                del changes[whole:]
                return changes, main
            size += len(kv)
            changes.append(_change(main, packed, kv))
    except DamagedDatabaseError:
        if not whole:
            raise
        return changes[:whole], revision
    return changes, until


def read_large(history: History, revision: int, limit: int) -> Iterator[list[tuple[int, bytes, bytes]]]:
    """Yield the changes of one revision, ``limit`` at a time; writes may happen in between.

    Raises:
        CompactedError: the revision was compacted meanwhile.
        DamagedDatabaseError: a damaged record may belong to it.
    """
    position = pack_revision(revision, 0)
    while position:
        changes: list[tuple[int, bytes, bytes]] = []
        size, after = 0, b""
        for packed, kv in history.records(position):
            if main_of(packed) != revision:
                break
            if len(changes) >= limit or size >= WATCH_CATCH_UP_BYTES:
                after = packed
                break
            size += len(kv)
            changes.append(_change(revision, packed, kv))
        if revision < history.intact_revision:
            raise CompactedError
        position = after
        yield changes


def in_parts(revision: int, kvs: Sequence[bytes], limit: int) -> Iterator[list[tuple[int, bytes, bytes]]]:
    """Yield the changes of a revision that was just applied, like ``read_large``."""
    changes: list[tuple[int, bytes, bytes]] = []
    size = 0
    for kv in kvs:
        if len(changes) >= limit or size >= WATCH_CATCH_UP_BYTES:
            yield changes
            changes, size = [], 0
        size += len(kv)
        changes.append((revision, key_of(kv), kv))
    yield changes


def _change(revision: int, packed: bytes, kv: bytes) -> tuple[int, bytes, bytes]:
    # A tombstone is stored without its revision, but its event needs it.
    return revision, key_of(kv), kv + b"\x18" + varint(revision) if packed[11] & 1 else kv
