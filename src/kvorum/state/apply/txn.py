"""Transactions: choose the branches, check their operations, then run them as one revision.

The compares of a nested transaction see the store as it was before the outer transaction. Its operations see
the results of earlier operations of the same request. The chosen operations form one flat list, in which a
nested transaction is enclosed by markers. So nested transactions need no recursion; in etcd, only
``--max-txn-ops`` limits their depth. Source: etcd ``server/etcdserver/txn/txn.go`` (Txn, compareToPath,
checkTxn, executeTxn).
"""

from collections.abc import Callable
from contextlib import closing
from typing import Final, final

from kvorum import errors
from kvorum.base import limits
from kvorum.base.pieces import Keep, Piece, joined, keep_in_memory
from kvorum.base.steps import Steps
from kvorum.proto.wire import SHORT_VARINTS, varint
from kvorum.state.apply import compares, kv
from kvorum.state.apply import range as ranges
from kvorum.state.apply.operations import Condition, DeleteOp, KvOp, PutOp, RangeOp, TxnOp
from kvorum.storage.damage import DamageError
from kvorum.storage.mvcc.view import ReadView
from kvorum.storage.mvcc.write import WriteTxn

_SUCCEEDED: Final = b"\x10\x01"
_RESPONSES_TAG: Final = b"\x1a"
_RANGE_TAG: Final = b"\x0a"
_PUT_TAG: Final = b"\x12"
_DELETE_RANGE_TAG: Final = b"\x1a"
_TXN_TAG: Final = b"\x22"
_EMPTY_HEADER: Final = b"\x0a\x00"

_STEP_WORK: Final = 256
"""The work of one step: this many operations on single keys with short values."""
_BYTES_PER_OPERATION: Final = 4096
"""Copying this many bytes takes about as long as an operation on a key with a short value."""
_UNMEASURED_WORK: Final = 64
"""The work of an operation that may read more than it returns."""
_SHORT_BYTES: Final = 64 * 1024
"""Pieces of a response up to this size are joined with their neighbours."""
_ALLOWED_RESPONSE_BYTES = 256 * 1024 * 1024  # not final: tests change it
"""A response may have this size, or twice the size of the database. Only one that repeats keys is larger."""
ERR_RESPONSE_TOO_LARGE: Final = errors.known_error(
    errors.RESOURCE_EXHAUSTED, "grpc: trying to send message larger than max (the response of a transaction)"
)

# The markers around the operations of a nested transaction.
_BEGIN_SUCCESS: Final = KvOp()
_BEGIN_FAILURE: Final = KvOp()
_END: Final = KvOp()


class RangeFailedError(Exception):
    """A checked range of a write transaction has failed, which only a bug or the machine can cause.

    The other members leave the range out and apply the writes, so this member must not refuse the entry. It
    stops. After its restart no call waits, so it applies the entry as they did.
    """


def _always() -> bool:
    return True


@final
class TxnRun:
    """The execution of one transaction: call ``decide``, then ``run``, each until it returns True.

    Each call does one step of limited work, so a small transaction needs one call of each. Work on very many
    keys is a generator in ``_scan``, which ends before anything else continues.

    Args:
        view: the store before the transaction.
        is_awaited: ranges change nothing, and all other writes wait for them. So they are left out once this
            returns False: the call is another member's, or has timed out.
        keep: decides how much of the response stays in memory.
    """

    __slots__ = (
        "_chosen",
        "_compared",
        "_done",
        "_is_awaited",
        "_keep",
        "_leases",
        "_nested",
        "_pieces",
        "_request",
        "_scan",
        "_size",
        "_undecided",
        "_unreadable",
        "_view",
        "_work",
        "_written",
    )

    def __init__(
        self,
        view: ReadView,
        request: TxnOp,
        leases: kv.LeaseSet,
        is_awaited: Callable[[], bool] = _always,
        keep: Keep = keep_in_memory,
    ) -> None:
        self._view: Final = view
        self._request: Final = request
        self._leases: Final = leases
        self._is_awaited: Final = is_awaited
        self._keep: Final = keep
        self._work = 0
        self._scan: Steps[None] | None = None
        self._undecided: Final[list[KvOp]] = [request]
        """What ``decide`` has yet to look at, the next one last."""
        self._compared = 0
        """The compares of the next transaction that hold, or -1 once one has failed."""
        self._written: set[bytes] | None = set() if request.writes > 1 else None
        self._unreadable: type[errors.KnownError] | None = None
        self._chosen: Final[list[KvOp]] = []
        self._done = 0
        """The chosen operations that ``run`` has begun."""
        self._pieces: Final[list[Piece]] = []
        self._size = 0
        self._nested: list[tuple[int, int]] | None = None
        """For each open nested transaction: the piece for its tags and length, and the size before it."""

    def _scan_goes_on(self) -> bool:
        """Run a step of the scan, if there is one. Returns whether it needs another."""
        for _ in self._scan or ():
            return True
        self._scan = None
        return False

    def _must_pause(self) -> bool:
        """Continue the scan, and return whether this step is over."""
        if self._scan_goes_on() or self._work >= _STEP_WORK:
            self._work = 0
            return True
        return False

    def close(self) -> None:
        """Release the revisions that an unfinished scan holds."""
        if self._scan is not None:
            self._scan.close()

    # --- compares and checks --------------------------------------------------------------------------------

    def decide(self) -> bool:
        """Evaluate compares, and check that the chosen operations can succeed. Nothing is written.

        Raises:
            EtcdError: ERR_KEY_NOT_FOUND, ERR_LEASE_NOT_FOUND, ERR_DUPLICATE_KEY; or else ERR_COMPACTED,
                ERR_FUTURE_REV.
        """
        undecided = self._undecided
        while undecided:
            if (self._scan is not None or self._work >= _STEP_WORK) and self._must_pause():
                return False
            operation = undecided.pop()
            self._work += 1
            if isinstance(operation, TxnOp):
                self._compare(operation)
                continue
            if isinstance(operation, PutOp):
                self._check_put(operation)
            elif isinstance(operation, RangeOp) and operation.revision:
                self._unreadable = self._unreadable or _why_unreadable(self._view, operation.revision)
            self._chosen.append(operation)
        if self._unreadable is not None:
            raise self._unreadable
        return True

    def _compare(self, transaction: TxnOp) -> None:
        """Evaluate compares until the branch is known. At a pause, the transaction stays undecided.

        All compares, also nested ones, are evaluated before anything is written, as in etcd. The chosen
        branches become one flat list, in which markers enclose each nested transaction. So any depth runs
        without recursion, and can pause between two operations.
        """
        view = self._view
        while 0 <= self._compared < len(transaction.compares):
            compare = transaction.compares[self._compared]
            if compare.range_end:
                self._scan = self._compare_range(compare)
            elif compares.is_in_index(compare) and view.at_head:
                self._note(compares.holds_for_state(view.state(compare.key), compare), 1)
            else:
                found = view.get(compare.key)
                work = 1 if found is None else 1 + len(found) // _BYTES_PER_OPERATION
                self._note(compares.holds_for_key(found, compare), work)
            if self._scan is not None or self._work >= _STEP_WORK:
                self._undecided.append(transaction)
                return
        succeeded, self._compared = self._compared >= 0, 0
        if transaction is not self._request:
            self._chosen.append(_BEGIN_SUCCESS if succeeded else _BEGIN_FAILURE)
            self._undecided.append(_END)
        elif succeeded:
            self._add(_SUCCEEDED)
        branch = transaction.success if succeeded else transaction.failure
        self._undecided.extend(branch[::-1] if len(branch) > 1 else branch)

    def _compare_range(self, compare: Condition) -> Steps[None]:
        self._note((yield from compares.holds_for_range(self._view, compare)), _STEP_WORK)

    def _note(self, holds: bool, work: int) -> None:
        self._compared = self._compared + 1 if holds else -1
        self._work += work

    def _check_put(self, put: PutOp) -> None:
        """Check a put. No member proposes two of one key: they could copy a large value again and again."""
        if self._written is not None:
            if put.key in self._written:
                raise errors.ERR_DUPLICATE_KEY
            self._written.add(put.key)
        if put.ignore_value or put.ignore_lease:
            kv.check_key(self._view, put)
        if put.lease:
            kv.check_lease(put, self._leases)

    # --- operations -----------------------------------------------------------------------------------------

    def run(self, store: ranges.Readable) -> bool:
        """Run the chosen operations on a write transaction, or on the view if they only read.

        Once the response is too large, further ranges do not run. Otherwise, 128 ranges of the same keys
        would fill the member's memory.

        Raises:
            EtcdError: ERR_KEY_NOT_FOUND: a put keeps the value or lease of a key that an earlier operation
                has deleted. The caller must roll the transaction back.
            RangeFailedError: the member must stop.
        """
        chosen = self._chosen
        while self._done < len(chosen):
            if (self._scan is not None or self._work >= _STEP_WORK) and self._must_pause():
                return False
            operation = chosen[self._done]
            self._done += 1
            self._work += 1
            if isinstance(operation, RangeOp):
                if not self._is_too_large() and self._is_awaited():
                    self._range(store, operation)
            elif isinstance(operation, PutOp):
                assert isinstance(store, WriteTxn), "a read-only transaction contains only ranges"
                self._add(_response_op(_PUT_TAG, store.main, kv.put(store, operation)))
                self._work += len(store.changes[-1]) // _BYTES_PER_OPERATION
                self._work += _UNMEASURED_WORK if operation.ignore_lease else 0
            elif isinstance(operation, DeleteOp):
                assert isinstance(store, WriteTxn), "a read-only transaction contains only ranges"
                self._scan = self._delete(store, operation)
            else:
                self._mark(operation)
        return self._scan is None or not self._scan_goes_on()

    def _range(self, store: ranges.Readable, request: RangeOp) -> None:
        try:
            response = ranges.execute_if_small(store, request)
        except Exception as error:
            _raise_fatal_if_writing(store, error)
            raise
        if response is None:
            self._scan = self._long_range(store, request)
            return
        self._add(_response_op(_RANGE_TAG, store.revision, response))
        if request.range_end or request.keys_only or request.is_bounded:
            self._work += _UNMEASURED_WORK

    def _long_range(self, store: ranges.Readable, request: RangeOp) -> Steps[None]:
        """Run a range in steps, as long as a call waits for it."""
        try:
            with closing(ranges.execute_in_steps(store, request, self._keep, self._size)) as steps:
                while self._is_awaited():
                    next(steps)
                    yield
        except StopIteration as end:
            revision, pieces = end.value
            self._add_pieces(_RANGE_TAG, revision, pieces)
            self._work += _STEP_WORK
        except Exception as error:
            _raise_fatal_if_writing(store, error)
            raise

    def _delete(self, transaction: WriteTxn, request: DeleteOp) -> Steps[None]:
        before = len(transaction.changes)
        keep = self._keep if request.prev_kv and self._is_awaited() else None
        revision, pieces = yield from kv.delete_range(transaction, request, keep, self._size)
        self._add_pieces(_DELETE_RANGE_TAG, revision, pieces)
        self._work += len(transaction.changes) - before

    # --- the response ---------------------------------------------------------------------------------------

    def _add(self, piece: bytes) -> None:
        self._size += len(piece)
        if self._size <= _SHORT_BYTES:
            self._pieces.append(piece)
        else:
            self._pieces.append(self._keep(piece, self._size) if self._is_awaited() else b"")
        self._work += len(piece) // _BYTES_PER_OPERATION

    def _add_pieces(self, tag: bytes, revision: int, pieces: list[Piece]) -> None:
        """Add a ResponseOp whose body may be too large to be joined."""
        size = sum(map(len, pieces))
        self._add(_response_op(tag, revision, b"", size))
        self._pieces.extend(pieces)
        self._size += size
        self._work += size // _BYTES_PER_OPERATION

    def _mark(self, marker: KvOp) -> None:
        """Begin the response of a nested transaction, or end it: only then is its length known."""
        if self._nested is None:
            self._nested = []
        if marker is _END:
            at, before = self._nested.pop()
            size = self._size - before
            inner = _TXN_TAG + varint(size)
            self._pieces[at] = head = _RESPONSES_TAG + varint(len(inner) + size) + inner
            self._size += len(head)
            return
        assert marker is _BEGIN_SUCCESS or marker is _BEGIN_FAILURE, "no member proposes an empty operation"
        self._nested.append((len(self._pieces), self._size))
        self._add(b"")
        self._add(_EMPTY_HEADER + _SUCCEEDED if marker is _BEGIN_SUCCESS else _EMPTY_HEADER)

    def _is_too_large(self) -> bool:
        if self._size <= _SHORT_BYTES:
            return False
        allowed = max(_ALLOWED_RESPONSE_BYTES, 2 * self._view.database_bytes)
        return self._size > min(allowed, limits.MAX_SEND_BYTES)

    def whole_response(self) -> bytes:
        return joined(self._pieces if self._size <= _SHORT_BYTES else self.response())

    def response(self) -> list[Piece]:
        """Return the TxnResponse without its header, in pieces. A short one has one piece.

        Raises:
            EtcdError: ERR_RESPONSE_TOO_LARGE. The writes stay, as when gRPC refuses to send a response.
        """
        if self._size <= _SHORT_BYTES:
            return [joined(self._pieces)]
        if self._is_too_large():
            raise ERR_RESPONSE_TOO_LARGE
        pieces: list[Piece] = []
        short: list[bytes] = []
        for piece in self._pieces:
            if isinstance(piece, bytes) and len(piece) <= _SHORT_BYTES:
                short.append(piece)
            else:
                pieces += (b"".join(short), piece)
                short.clear()
        return [*pieces, b"".join(short)]


def read_if_small(view: ReadView, request: TxnOp) -> bytes | None:
    """Return the response to a read-only transaction, or None if it needs more than one step.

    Raises:
        EtcdError: ERR_COMPACTED, ERR_FUTURE_REV.
    """
    execution = TxnRun(view, request, ())
    try:
        return execution.whole_response() if execution.decide() and execution.run(view) else None
    finally:
        execution.close()


def read_in_steps(
    view: ReadView, request: TxnOp, keep: Keep = keep_in_memory
) -> Steps[tuple[int, list[Piece]]]:
    """Run a read-only transaction at the view's revision. Writes are allowed between the steps.

    Raises:
        EtcdError: ERR_COMPACTED, ERR_FUTURE_REV, ERR_RESPONSE_TOO_LARGE.
        StoreReplacedError: start again.
    """
    with view, closing(TxnRun(view, request, (), keep=keep)) as execution:
        while not execution.decide():
            yield
        while not execution.run(view):
            yield
    return view.revision, execution.response()


def _why_unreadable(view: ReadView, revision: int) -> type[errors.KnownError] | None:
    """Return the error of a range at a revision. As in etcd, -1 is the current one until a compaction."""
    if revision > view.revision:
        return errors.ERR_FUTURE_REV
    is_gone = revision < (view.compact_revision if revision > 0 else min(view.compact_revision, 0))
    return errors.ERR_COMPACTED if is_gone and revision != view.revision else None


def _raise_fatal_if_writing(store: ranges.Readable, error: Exception) -> None:
    if isinstance(store, WriteTxn) and not isinstance(error, DamageError):  # which is fatal by itself
        raise RangeFailedError("a range of a transaction with writes has failed") from error


def _response_op(tag: bytes, revision: int, body: bytes, more_bytes: int = 0) -> bytes:
    """Encode a ResponseOp, of which ``more_bytes`` follow. Its inner header contains only the revision."""
    number = varint(revision)
    size = 3 + len(number) + len(body) + more_bytes
    inner = varint(size)
    outer = varint(1 + len(inner) + size)
    return b"\x1a%b%b%b\x0a%b\x18%b%b" % (outer, tag, inner, SHORT_VARINTS[1 + len(number)], number, body)
