"""Range requests: reads the store and encodes the RangeResponse.

Limit, revision bounds and sorting are applied here, above the store, as in etcd
(``server/etcdserver/apply.go``, ``txn/range.go``). ``count`` is the number of keys in the range, regardless
of limit and bounds.
"""

import sys
from collections.abc import Callable
from functools import cache, partial
from typing import Final, final

from kvorum import errors
from kvorum.base.pieces import GATHERED_BYTES, Keep, Piece, PieceWriter, keep_in_memory
from kvorum.base.steps import Steps
from kvorum.proto.rpc_pb2 import RangeRequest
from kvorum.proto.wire import SHORT, SHORT_VARINTS, varint
from kvorum.state.apply.operations import RangeOp
from kvorum.state.apply.value_order import ITEM_BYTES, SORTED_BYTES, sorted_by_value
from kvorum.storage.mvcc.index import create_revision_in, version_in
from kvorum.storage.mvcc.keyvalue import create_revision_of as create_revision_of
from kvorum.storage.mvcc.keyvalue import key_of as key_of
from kvorum.storage.mvcc.keyvalue import mod_revision_of as mod_revision_of
from kvorum.storage.mvcc.keyvalue import value_of, without_value
from kvorum.storage.mvcc.revision import REVISION_BYTES, main_of
from kvorum.storage.mvcc.scan import STEP_BYTES, CompactedError, FutureRevisionError, Scan
from kvorum.storage.mvcc.scan import STEP_KEYS as STEP_KEYS
from kvorum.storage.mvcc.scan import StoreReplacedError as StoreReplacedError
from kvorum.storage.mvcc.sorting import MOST_TOP_ITEMS, TopItems
from kvorum.storage.mvcc.sorting import Sorter as Sorter
from kvorum.storage.mvcc.view import ReadView, fits_one_step
from kvorum.storage.mvcc.write import WriteTxn

_NONE: Final = int(RangeRequest.SortOrder.NONE)
_DESCEND: Final = int(RangeRequest.SortOrder.DESCEND)
_KEY: Final = int(RangeRequest.SortTarget.KEY)
_VALUE: Final = int(RangeRequest.SortTarget.VALUE)

_PIECE_MARGIN_BYTES: Final = 2 * STEP_KEYS
"""A record is up to two bytes longer than its field in a response, and a batch should fill a piece."""
_SHORT_FIELD_BYTES: Final = 1024

_KVS_TAG: Final = b"\x12"
_MORE: Final = b"\x18\x01"
_COUNT_TAG: Final = b"\x20"
_COUNT_ONE: Final = b"\x20\x01"

_VERSION: Final = int(RangeRequest.SortTarget.VERSION)
_CREATE: Final = int(RangeRequest.SortTarget.CREATE)
_MOD: Final = int(RangeRequest.SortTarget.MOD)

_IN_STATE: Final[dict[int, Callable[[bytes], int]]] = {
    _VERSION: version_in, _CREATE: create_revision_in, _MOD: main_of
}  # fmt: skip
"""Sort fields that are in the index, so that no key-values need to be read for them."""
_SORT_TARGETS: Final = {_KEY, _VALUE, *_IN_STATE}


type Readable = ReadView | WriteTxn
"""What a range reads from: a view of the current state, or an open transaction with its own writes."""


def is_by_key(r: RangeOp) -> bool:
    """Return whether the response is sorted by key. Sort targets of later versions count as the key."""
    return r.sort_target == _KEY or r.sort_target not in _SORT_TARGETS


def execute_if_small(view: Readable, r: RangeOp) -> bytes | None:
    """Return the response to ``r`` without its header, or None if it needs ``execute_in_steps``.

    One key, a count and a range of few keys need no steps.

    Raises:
        EtcdError: ERR_COMPACTED, ERR_FUTURE_REV.
    """
    if not r.range_end:
        return _one(view, r)
    if r.sort_target or r.sort_order == _DESCEND or r.revision or r.keys_only or r.is_bounded:
        is_small = view.at_head and fits_one_step(view.store, r.key, r.range_end, r.revision, r.limit)
        return _execute_in_one_step(view, r) if is_small and r.sort_target != _VALUE else None
    if r.count_only:
        if not view.at_head:
            return None
        return encode([], view.range(r.key, r.range_end, count_only=True).count, False)
    few = view.small_range(r.key, r.range_end, r.limit)
    return None if few is None else encode(few.kvs, few.count, 0 < len(few.kvs) < few.count)


def _execute_in_one_step(view: Readable, r: RangeOp) -> bytes | None:
    """Return the response, or None if a count at an old revision needs a second step."""
    kvs: list[bytes] = []
    steps = find_in_steps(view, r, partial(_collect, kvs))
    try:
        next(steps)
    except StopIteration as end:
        return encode(kvs, end.value[1], end.value[2])
    steps.close()
    return None


def _collect(kvs: list[bytes], found: list[bytes]) -> int:
    kvs.extend(found)
    return sum(map(len, found))


type Selected = tuple[int, list[bytes], int, bool]
"""Store revision, serialized key-values, count, more."""


def select_in_steps(view: Readable, r: RangeOp) -> Steps[Selected]:
    """Return the key-values requested by ``r``, in steps. Writes are allowed between the steps.

    Raises:
        EtcdError: ERR_COMPACTED, ERR_FUTURE_REV.
        StoreReplacedError: start again.
    """
    kvs: list[bytes] = []
    revision, count, more = yield from find_in_steps(view, r, partial(_collect, kvs))
    return revision, kvs, count, more


def execute_in_steps(
    view: Readable, r: RangeOp, keep: Keep = keep_in_memory, size: int = 0
) -> Steps[tuple[int, list[Piece]]]:
    """Answer ``r`` in steps. Returns the revision for the header, and the rest of the response in pieces.

    All data is read at the revision of the view. Writes are allowed between the steps. ``size`` is that of
    the responses before this one in the same transaction.

    Raises:
        EtcdError: ERR_COMPACTED, ERR_FUTURE_REV.
        StoreReplacedError: start again.
    """
    writer = PieceWriter(keep, size)
    revision, count, more = yield from find_in_steps(view, r, partial(_write_kvs, writer))
    return revision, [*writer.finish(), encode([], count, more)]


def _write_kvs(writer: PieceWriter, kvs: list[bytes]) -> int:
    return writer.add(encode_fields(_KVS_TAG, kvs))


def _one(view: Readable, r: RangeOp) -> bytes:
    try:
        if r.count_only:  # without reading the value
            return encode([], view.range(r.key, b"", revision=r.revision, count_only=True).count, False)
        kv = view.read_key(r.key, r.revision)
    except CompactedError:
        raise errors.ERR_COMPACTED from None
    except FutureRevisionError:
        raise errors.ERR_FUTURE_REV from None
    if kv is None:
        return b""
    if r.is_bounded and not _within_bounds([kv], r, mod_revision_of, create_revision_of):
        return _COUNT_ONE
    if r.keys_only:
        kv = without_value(kv)
    return b"".join((_KVS_TAG, varint(len(kv)), kv, _COUNT_ONE))


type Take = Callable[[list[bytes]], int]
"""Gets the next key-values of a response. Returns the change in the memory that it needs."""


@final
class _Page:
    """Passes on the first key-values of a scan, up to the request's limit."""

    __slots__ = ("_keys_only", "_scan", "_take", "more", "room")

    def __init__(self, scan: Scan, r: RangeOp, take: Take) -> None:
        self._scan: Final = scan
        self._take: Final = take
        self._keys_only: Final = r.keys_only
        self.room = r.limit if r.limit > 0 else sys.maxsize
        self.more = False
        """Whether there were more key-values than the limit."""

    def read(self) -> None:
        """Pass on the key-values of the scan's next step."""
        scan, limit = self._scan, min(self.room + 1, STEP_KEYS)
        if self._keys_only:
            self._pass_on(scan.read_without_values(limit))
            return
        # Each piece of the response is finished while its bytes are in the processor's cache.
        size = keys = 0
        while size + GATHERED_BYTES <= STEP_BYTES:
            kvs = scan.read(min(self.room + 1, limit), GATHERED_BYTES + _PIECE_MARGIN_BYTES)
            self._pass_on(kvs)
            keys += len(kvs)
            if self.more or not scan.has_unread or keys >= STEP_KEYS:
                break
            size += sum(map(len, kvs))

    def add(self, kvs: list[bytes]) -> None:
        self._pass_on([without_value(kv) for kv in kvs] if self._keys_only else kvs)

    def _pass_on(self, kvs: list[bytes]) -> None:
        if len(kvs) > self.room:
            self.more = True
            del kvs[self.room :]
        self.room -= len(kvs)
        if kvs:
            self._scan.count_memory(self._take(kvs))


def find_in_steps(view: Readable, r: RangeOp, take: Take) -> Steps[tuple[int, int, bool]]:
    """Pass the key-values of a range to ``take`` in groups. Returns (revision, count, more)."""
    limit = max(r.limit, 0)
    backwards = is_by_key(r) and r.sort_order == _DESCEND
    try:
        scan = view.scan(r.key, r.range_end or r.key + b"\0", r.revision, backwards=backwards)
    except CompactedError:
        raise errors.ERR_COMPACTED from None
    except FutureRevisionError:
        raise errors.ERR_FUTURE_REV from None
    with scan:
        page = _Page(scan, r, take)
        count = yield from _find_in(scan, r, limit, page)
    return scan.current, count, page.more


def _find_in(scan: Scan, r: RangeOp, limit: int, page: _Page) -> Steps[int]:
    """Read a range by the cheapest way that its order allows. Returns the number of its keys.

    In the order of keys, the read ends with the page. Bounds, and orders by revision or version, need only
    the index to choose the keys. An order by value must read the values, and keeps just the best ones if they
    fit into memory. The count ignores limit and bounds, so a read that may end early counts first.
    """
    count = -1
    if limit or r.count_only or scan.main == scan.current:
        count = yield from scan.count()
        if r.count_only:
            return count
    # One key more than the limit shows whether there are more. Without a sort order, etcd only sorts the
    # first ``limit`` keys, unless the request has bounds.
    in_page = limit and r.sort_order == _NONE and not r.is_bounded
    wanted = limit + 1 if in_page else sys.maxsize
    if r.sort_target == _VALUE:
        if in_page or not 0 < limit < MOST_TOP_ITEMS:
            yield from _read_by_value(scan, r, wanted, page)
        elif not (yield from _read_top_values(scan, r, limit, page)):
            with Scan(scan.store, scan.main, r.key, r.range_end or r.key + b"\0", 0, False) as again:
                yield from _read_by_value(again, r, wanted, page)
    elif r.is_bounded or not is_by_key(r):
        yield from _read_chosen(scan, r, limit, wanted, page)
    else:
        page.read()
        while not (scan.done or page.more):
            yield
            page.read()
    return scan.seen if count < 0 else count


def _read_chosen(scan: Scan, r: RangeOp, limit: int, wanted: int, page: _Page) -> Steps[None]:
    """Select and sort key-values by fields in the index, and read only the requested ones."""
    sorter = None
    if not is_by_key(r):
        sorter = Sorter(_IN_STATE[r.sort_target], r.sort_order == _DESCEND, limit and limit + 1)
    while True:
        states = scan.states(min(wanted, STEP_KEYS))
        wanted -= len(states)
        if r.is_bounded:
            states = _within_bounds(states, r, main_of, create_revision_in)
        if sorter:
            sorter.add(states)
            if not 0 < limit < MOST_TOP_ITEMS:  # with a small limit, the sorter drops most of them
                scan.count_memory(sum(map(len, states)) + ITEM_BYTES * len(states))
        else:
            yield from _fetch(scan, states, page)
        if not wanted or scan.done or page.more:
            break
        yield
    for number, states in enumerate(sorter.parts() if sorter else ()):
        if number:
            yield
        yield from _fetch(scan, states, page)
        if page.more:
            break


def _fetch(scan: Scan, states: list[bytes], page: _Page) -> Steps[None]:
    """Read the key-values of these states until the page is full."""
    done = 0
    while done < len(states) and not page.more:
        if done:
            yield
        page.add(scan.fetch(states[done : done + min(page.room + 1, STEP_KEYS)]))
        done += len(scan.fetched)


def _read_top_values(scan: Scan, r: RangeOp, limit: int, page: _Page) -> Steps[bool]:
    """Find the first few key-values by value in one pass. Returns False if they may not fit into memory."""
    top = TopItems(value_of, r.sort_order == _DESCEND, limit + 1)
    held = 0
    while True:
        kvs = scan.read_unordered(top.is_candidate)
        most = 2 * (limit + 1) * max(map(len, kvs), default=0)  # each is kept with a copy of its value
        if most > SORTED_BYTES:
            return False
        scan.count_memory(max(most - held, 0))
        held = max(most, held)
        top.add(_within_bounds(kvs, r, mod_revision_of, create_revision_of) if r.is_bounded else kvs)
        if scan.done:
            break
        yield
    page.add(top.result())
    return True


def _read_by_value(scan: Scan, r: RangeOp, wanted: int, page: _Page) -> Steps[None]:
    """Sort the first ``wanted`` key-values by value."""
    revisions = bytearray()
    while wanted and not scan.done:
        states = scan.states(min(wanted, STEP_KEYS))
        wanted -= len(states)
        if r.is_bounded:
            states = _within_bounds(states, r, main_of, create_revision_in)
        revisions += b"".join([state[:REVISION_BYTES] for state in states])
        scan.count_memory(REVISION_BYTES * len(states))
        yield
    for part in sorted_by_value(scan, revisions, r.sort_order == _DESCEND):
        yield from _fetch(scan, part, page)
        if page.more:
            break
        yield


@cache
def _short_heads(tag: bytes) -> list[bytes]:
    """Return the tag and length of a field for each short length, because each part of a join takes time."""
    return [tag + varint(size) for size in range(_SHORT_FIELD_BYTES)]


def encode_fields(tag: bytes, kvs: list[bytes], tail: bytes = b"") -> bytes:
    """Encode key-values as the repeated field with this tag. ``tail`` follows them."""
    heads = _short_heads(tag)
    parts: list[bytes] = []
    for kv in kvs:
        size = len(kv)
        if size < _SHORT_FIELD_BYTES:
            parts.append(heads[size])
        else:
            parts.append(tag)
            parts.append(SHORT_VARINTS[size] if size < SHORT else varint(size))
        parts.append(kv)
    parts.append(tail)
    return b"".join(parts)


def encode(kvs: list[bytes], count: int, more: bool) -> bytes:
    """Encode a RangeResponse without its header: kvs, more, count."""
    tail = (_MORE if more else b"") + (_COUNT_TAG + varint(count) if count else b"")
    return encode_fields(_KVS_TAG, kvs, tail) if kvs else tail


def _within_bounds(
    found: list[bytes], r: RangeOp, mod_of: Callable[[bytes], int], create_of: Callable[[bytes], int]
) -> list[bytes]:
    """Return the key-values, or states, whose revisions are within the request's bounds."""
    # 0 means no bound. A negative upper bound excludes everything, as in etcd.
    for of, lowest, highest in (
        (mod_of, r.min_mod_revision, r.max_mod_revision),
        (create_of, r.min_create_revision, r.max_create_revision),
    ):
        if lowest:
            found = [one for one in found if of(one) >= lowest]
        if highest:
            found = [one for one in found if of(one) <= highest]
    return found
