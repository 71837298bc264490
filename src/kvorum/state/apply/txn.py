"""Transactions: choose the branches, check the operations, then run them as one revision.

The compares of a nested transaction see the store as it was before the outer transaction. Its operations see
the results of earlier operations of the same request. The chosen operations form one flat list, in which a
nested transaction is enclosed by BEGIN and END. So nested transactions need no recursion; in etcd, only
``--max-txn-ops`` limits their depth. Source: etcd ``server/etcdserver/apply.go`` (Txn, compareToPath,
checkRequests, applyTxn).
"""

import sys
from collections.abc import Callable, Iterator, MutableSequence, Sequence
from contextlib import closing, suppress
from typing import Any, Final, final

from google.protobuf.message import DecodeError, Message

from kvorum import errors
from kvorum.base import limits
from kvorum.base.steps import Steps
from kvorum.proto.elements import takes_long_to_parse
from kvorum.proto.go_messages import fields_before_unknown, parse_from_go
from kvorum.proto.rpc_pb2 import Compare, PutRequest, RangeRequest, RequestOp, TxnRequest
from kvorum.proto.wire import delimited, varint
from kvorum.state.apply import kv
from kvorum.state.apply import range as ranges
from kvorum.state.apply.alarms import cost_of_put
from kvorum.state.apply.compares import failing_over_ranges, holds_for_key
from kvorum.state.apply.plain import response_op
from kvorum.state.apply.range import Readable
from kvorum.storage.mvcc.store import ReadView
from kvorum.storage.mvcc.write import WriteTxn

_SUCCEEDED: Final = b"\x10\x01"
_RESPONSES_TAG: Final = b"\x1a"
_RANGE_TAG: Final = b"\x0a"
_PUT_TAG: Final = b"\x12"
_DELETE_RANGE_TAG: Final = b"\x1a"
_TXN_TAG: Final = b"\x22"
_EMPTY_HEADER: Final = b"\x0a\x00"

_GROUP_COMPARES: Final = 1024
"""Compares over ranges that share one pass: as many as a client may send by default. The cost of a pass grows
with the square of their number, and a member of etcd may log 65,000 in branches that never run."""

_OPEN_END: Final = b"\0"
"""The range end that stands for all keys from the first one on."""
_STEP_WORK: Final = 256
"""The work of one step: this many operations on single keys with short values."""
_BYTES_PER_OPERATION: Final = 4096
"""Copying this many bytes takes about as long as an operation on a key with a short value."""
_UNMEASURED_WORK: Final = 64
"""The work of an operation that may read more than it returns."""
_OPERATION_MEMORY_BYTES: Final = 400
"""What a parsed operation needs. In a request it may have seven bytes."""
_SHORT_BYTES: Final = 64 * 1024
"""Responses up to this size are joined with their neighbours."""
_DISCARDED_LEVELS: Final = 16
"""Nested transactions that one call of ``DiscardUnknownFields`` certainly reaches."""
_ALLOWED_RESPONSE_BYTES = 256 * 1024 * 1024  # not final: tests change it
"""A response may have this size, or twice the size of the database. Only one that repeats keys is larger."""
ERR_RESPONSE_TOO_LARGE: Final = errors.known_error(
    errors.RESOURCE_EXHAUSTED, "grpc: trying to send message larger than max (the response of a transaction)"
)

# Field numbers of TxnRequest, and of the transaction in RequestOp.
_COMPARE_FIELD: Final = 1
_SUCCESS_FIELD: Final = 2
_FAILURE_FIELD: Final = 3
_NESTED_TXN_FIELD: Final = 4
_SUCCESS_TAG: Final = b"\x12"
_FAILURE_TAG: Final = b"\x1a"
_NESTED_TXN_TAG: Final = b"\x22"

PUT: Final = "request_put"
RANGE: Final = "request_range"
DELETE_RANGE: Final = "request_delete_range"
TXN: Final = "request_txn"
BEGIN: Final = "begin"
END: Final = "end"

Operation = tuple[str | None, Any]
"""The kind of an operation, and its request.

The kind is the name of a field of RequestOp, or None if all fields are empty. For BEGIN, the request is
whether the compares succeeded.
"""


class RangeFailedError(Exception):
    """A checked range of a write transaction has failed, which only a bug or the machine can cause.

    The other members leave the range out and apply the writes, so this member must not refuse the entry. It
    stops. After its restart no call waits, so it applies the entry as they did.
    """


@final
class ParsedTxn:
    """A TxnRequest in parsed form, because repeated access to a protobuf message's fields is slow.

    A nested transaction is an operation whose request is a ParsedTxn.
    """

    __slots__ = ("compares", "failure", "success")

    def __init__(
        self, compares: MutableSequence[Compare], success: list[Operation], failure: list[Operation]
    ) -> None:
        self.compares: Final = compares
        self.success: Final = success
        self.failure: Final = failure

    @property
    def is_read_only(self) -> bool:
        """Whether both branches contain only ranges; such a transaction needs no log entry.

        A nested transaction always counts as a write, as in etcd.
        """
        return all(kind == RANGE for kind, _ in self.success) and all(
            kind == RANGE for kind, _ in self.failure
        )

    @property
    def is_serializable(self) -> bool:
        """Whether the client asked for serializable ranges in a read-only transaction.

        One that only compares is linearizable. In etcd it is not, so an isolated member may answer it.
        """
        ranges_read = [request for _, request in (*self.success, *self.failure)]
        return bool(ranges_read) and all(request.serializable for request in ranges_read)

    @property
    def cost_bytes(self) -> int:
        """The bytes by which the larger branch may grow the backend. 0: it contains no put.

        Source: etcd ``costTxn``, which counts nested transactions since 3.5.33, 3.6.14 and 3.7.1.
        """
        costs: dict[ParsedTxn, int] = {}
        for transaction in reversed([*self.with_nested()]):  # a nested one before the one that contains it
            costs[transaction] = max(
                sum(
                    cost_of_put(part.key, part.value) if kind == PUT else costs[part]
                    for kind, part in branch
                    if kind in (PUT, TXN)
                )
                for branch in (transaction.success, transaction.failure)
            )
        return costs[self]

    @property
    def kept_values(self) -> int:
        """The number of puts with ``ignore_value``, in all branches."""
        count = 0
        for transaction in self.with_nested():
            for kind, part in (*transaction.success, *transaction.failure):
                count += kind == PUT and part.ignore_value
        return count

    @property
    def memory_bytes(self) -> int:
        """Roughly the memory of this object, without its keys and values and without nested transactions."""
        return _OPERATION_MEMORY_BYTES * (len(self.compares) + len(self.success) + len(self.failure))

    def with_nested(self) -> "Iterator[ParsedTxn]":
        """Yield this transaction and all transactions nested in its branches."""
        waiting = [self]
        while waiting:
            transaction = waiting.pop()
            yield transaction
            waiting += [part for kind, part in (*transaction.success, *transaction.failure) if kind == TXN]


def parse_txn(request: TxnRequest, max_total: int = sys.maxsize) -> ParsedTxn:
    """Convert a TxnRequest to a ParsedTxn.

    It discards the unknown fields of deeply nested transactions. protobuf's own function stops at 64 levels
    of messages, and members of etcd may panic at such fields.

    Raises:
        EtcdError: ERR_TOO_MANY_OPS: it has more than ``max_total`` compares and operations, including nested
            ones.
    """
    return _parse(request, [max_total], 0)


def _parse(request: TxnRequest, left: list[int], depth: int) -> ParsedTxn:
    """Convert a TxnRequest; ``left`` holds the number of compares and operations that are still allowed."""
    left[0] -= len(request.compare) + len(request.success) + len(request.failure)
    if left[0] < 0:
        raise errors.ERR_TOO_MANY_OPS
    if depth and not depth % _DISCARDED_LEVELS:
        request.DiscardUnknownFields()
    success, failure = _parse_all(request.success, left, depth), _parse_all(request.failure, left, depth)
    return ParsedTxn(request.compare, success, failure)


def _parse_all(ops: Sequence[RequestOp], left: list[int], depth: int = 0) -> list[Operation]:
    operations: list[Operation] = []
    for op in ops:
        kind = op.WhichOneof("request")
        if kind == TXN:
            operations.append((kind, _parse(op.request_txn, left, depth + 1)))
        else:
            operations.append((kind, None if kind is None else getattr(op, kind)))
    return operations


def txn_of_entry(body: bytes, proposed: object) -> Steps[ParsedTxn]:
    """Return the transaction to apply for an entry. Raises as ``decode_txn``.

    The member with the client passes the client's request as ``proposed``, parsed or serialized. The entry
    has the same effect, but may have another response (``for_lenient_members``).
    """
    if isinstance(proposed, ParsedTxn):
        return proposed
    return (yield from decode_txn(proposed if isinstance(proposed, bytes) else body))


def decode_txn(body: bytes) -> Steps[ParsedTxn]:
    """Decode a serialized TxnRequest with any depth of nested transactions.

    Protobuf's own parser refuses messages with more than 100 levels, but members of etcd accept them. The
    same holds for some unknown fields (``go_messages.py``). They also accept 200,000 operations, so such
    a request is decoded in steps.

    Raises:
        DecodeError: the bytes are not a TxnRequest.
    """
    if not takes_long_to_parse(body, TxnRequest, limits.MAX_REQUEST_ELEMENTS):
        with suppress(DecodeError):
            return parse_txn(TxnRequest.FromString(body))
    return (yield from _decode_in_steps(body))


def _decode_in_steps(body: bytes) -> Steps[ParsedTxn]:
    outermost = ParsedTxn([], [], [])
    work = 0
    waiting: list[tuple[ParsedTxn, bytes]] = [(outermost, body)]
    while waiting:
        transaction, data = waiting.pop()
        for number, content in _submessages(TxnRequest, data):
            work += 1 + len(content) // _BYTES_PER_OPERATION
            if work >= _STEP_WORK:
                work = 0
                yield
            if number == _COMPARE_FIELD:
                transaction.compares.append(parse_from_go(Compare, content))
                continue
            branch = {_SUCCESS_FIELD: transaction.success, _FAILURE_FIELD: transaction.failure}.get(number)
            if branch is None:
                continue
            requests = list(_submessages(RequestOp, content))
            if requests and requests[-1][0] == _NESTED_TXN_FIELD:  # in a oneof, the last field wins
                nested = ParsedTxn([], [], [])
                waiting.append((nested, requests[-1][1]))
                branch.append((TXN, nested))
            else:
                branch += _parse_all([parse_from_go(RequestOp, content)], [sys.maxsize])
    return outermost


def _submessages(kind: type[Message], data: bytes) -> Iterator[tuple[int, bytes]]:
    for number, content in fields_before_unknown(kind.DESCRIPTOR, data):
        if isinstance(content, bytes):
            yield number, content


def check(view: ReadView, transaction: ParsedTxn, leases: kv.LeaseSet) -> Steps[list[Operation]]:
    """Choose the operations to run, and check that all of them can succeed.

    No member proposes two puts of one key. A short entry could copy a large value a thousand times that way.

    Raises:
        EtcdError: ERR_KEY_NOT_FOUND, ERR_LEASE_NOT_FOUND, ERR_COMPACTED, ERR_FUTURE_REV, ERR_DUPLICATE_KEY.
            Nothing was written.
    """
    operations = yield from decide(view, transaction)
    written: set[bytes] = set()
    for number, (kind, part) in enumerate(operations, 1):
        if kind == PUT:
            if (key := part.key) in written:
                raise errors.ERR_DUPLICATE_KEY
            written.add(key)
            if part.lease or part.ignore_value or part.ignore_lease:
                kv.check_put(view, part, leases)
        if not number % _STEP_WORK:
            yield
    yield from _check_ranges(view, operations)
    return operations


def for_lenient_members(body: bytes, transaction: ParsedTxn) -> bytes:
    """Return a log entry with the same effect, which members of etcd 3.4 to 3.6 refuse if Kvorum does.

    They remove the ranges of a transaction that another member has proposed, and then execute it although a
    range has a compacted or future revision. They keep the ranges of nested transactions. So each range at a
    revision is nested.

    Before 3.5.33, 3.6.14 and 3.7.1, they also execute it without space if all its puts are nested. And older
    ones do not notice that users have changed, unless a write is not nested. So it gets another write, in a
    branch that never runs.
    """
    if any(kind == RANGE and part.revision for kind, part in (*transaction.success, *transaction.failure)):
        request = TxnRequest.FromString(body)
        for part in (*request.success, *request.failure):
            read = part.request_range
            if read.revision:  # only the member with the client needs the keys
                count = RangeRequest(
                    key=read.key, range_end=read.range_end, revision=read.revision, count_only=True
                )
                part.request_txn.CopyFrom(TxnRequest(success=[RequestOp(request_range=count)]))
        body = request.SerializeToString()
    unused = _missing_write(transaction)
    if unused is None:
        return body
    # The parser of protobuf would refuse the additional level of a deeply nested transaction.
    nested = delimited(_NESTED_TXN_TAG, body)
    return delimited(_SUCCESS_TAG, nested) + delimited(_FAILURE_TAG, unused.SerializeToString())


def _missing_write(transaction: ParsedTxn) -> RequestOp | None:
    """Return a write like a nested one, unless there is one that is not nested. A put counts more."""
    found: dict[str, RequestOp | None] = {}
    for one in transaction.with_nested():  # the outermost first
        for kind, part in (*one.success, *one.failure):
            if kind == PUT and kind not in found:
                put = RequestOp(request_put=PutRequest(key=part.key))
                found[kind] = None if one is transaction else put
            elif kind == DELETE_RANGE and kind not in found:
                found[kind] = None if one is transaction else RequestOp(request_delete_range=part)
    return found.get(PUT, found.get(DELETE_RANGE))


def refuse_lost_keys(transaction: ParsedTxn, deleted_from: bytes = b"") -> bytes:
    """Refuse a transaction if a put in it may keep the value or lease of a key that it has deleted.

    Members of etcd would panic. A delete without an end is the only one that may precede a put of its keys.
    Which branches run is known only when the transaction is applied.

    Returns the first key of such deletes; empty if there is none.

    Raises:
        EtcdError: ERR_KEY_NOT_FOUND.
    """
    found = []
    for branch in (transaction.success, transaction.failure):
        first = deleted_from
        for kind, part in branch:
            if kind == TXN:
                first = refuse_lost_keys(part, first)
            elif kind == DELETE_RANGE and part.range_end == _OPEN_END:
                first = min(first or part.key, part.key)
            elif kind == PUT and (part.ignore_value or part.ignore_lease) and first and part.key >= first:
                raise errors.ERR_KEY_NOT_FOUND
        found.append(first)
    return min(filter(None, found), default=b"")


def execute_write(
    txn: WriteTxn,
    operations: list[Operation],
    is_awaited: Callable[[], bool] = lambda: True,
    database_bytes: int = 0,
) -> Steps[tuple[int, list[bytes]]]:
    """Run the operations that ``check`` has returned for the same state. Returns the response in pieces.

    Ranges change nothing, and all other writes wait for them. So they are left out once ``is_awaited``
    returns False: the call is another member's, or has timed out. The response is useless then. There are
    no pieces if the response is too large for a database of ``database_bytes``. The writes are done anyway.

    Raises:
        EtcdError: ERR_KEY_NOT_FOUND: a put keeps the value or lease of a key that an earlier operation has
            deleted. The caller must roll the transaction back.
        RangeFailedError: the member must stop.
    """
    pieces = yield from _run(txn, operations, is_awaited, database_bytes)
    return txn.revision, pieces


def execute_read_only(
    view: ReadView, transaction: ParsedTxn, database_bytes: int = 0
) -> Steps[tuple[int, list[bytes]]]:
    """Run a transaction that contains only ranges, and return the response in pieces.

    All data is read at the revision of the view. Writes are allowed between the steps.

    Raises:
        EtcdError: ERR_COMPACTED, ERR_FUTURE_REV, ERR_RESPONSE_TOO_LARGE.
        StoreReplacedError: start again.
    """
    with view:
        operations = yield from decide(view, transaction)
        yield from _check_ranges(view, operations)
        pieces = yield from _run(view, operations, lambda: True, database_bytes)
    if not pieces:
        raise ERR_RESPONSE_TOO_LARGE
    return view.revision, pieces


def decide(view: Readable, transaction: ParsedTxn) -> Steps[list[Operation]]:
    """Evaluate the compares, and return the operations of the chosen branches in order."""
    operations: list[Operation] = []
    waiting: list[Operation] = [(TXN, transaction)]
    work = 0
    groups: dict[bytes, _CompareGroup] = {}
    while waiting:
        kind, part = waiting.pop()
        if kind == TXN:
            succeeded = True
            for compare in part.compares:
                if work >= _STEP_WORK:
                    work = 0
                    yield
                if compare.range_end:
                    groups = groups or (yield from _group_compares(transaction))
                    group = groups[name := compare.SerializeToString()]
                    if group.failing is None:
                        group.failing = yield from failing_over_ranges(view, group.compares)
                    succeeded = name not in group.failing
                    work += 1
                else:
                    found = view.get(compare.key)
                    succeeded = holds_for_key(found, compare)
                    work += 1 + len(found or b"") // _BYTES_PER_OPERATION
                if not succeeded:
                    break
            operations.append((BEGIN, succeeded))
            waiting.append((END, None))
            waiting += reversed(part.success if succeeded else part.failure)
        else:
            operations.append((kind, part))
    return operations


@final
class _CompareGroup:
    """Compares over ranges that share one pass over the keys, and those that have failed in it."""

    __slots__ = ("compares", "failing")

    def __init__(self) -> None:
        self.compares: Final[list[Compare]] = []
        self.failing: set[bytes] | None = None


def _group_compares(transaction: ParsedTxn) -> Steps[dict[bytes, _CompareGroup]]:
    """Return the group of each serialized compare over a range, in all branches. Equal ones count once."""
    groups: dict[bytes, _CompareGroup] = {}
    group = _CompareGroup()
    for number, compare in enumerate(_compares_over_ranges(transaction), 1):
        if (name := compare.SerializeToString()) not in groups:
            if len(group.compares) == _GROUP_COMPARES:
                group = _CompareGroup()
            group.compares.append(compare)
            groups[name] = group
        if not number % _GROUP_COMPARES:
            yield
    return groups


def _compares_over_ranges(transaction: ParsedTxn) -> Iterator[Compare]:
    for one in transaction.with_nested():
        for compare in one.compares:
            if compare.range_end:
                yield compare


def _check_ranges(view: ReadView, operations: list[Operation]) -> Steps[None]:
    """Check that the revision of each range is readable, before anything is written.

    As in etcd, -1 stands for the current revision until the first compaction.
    """
    for number, (kind, part) in enumerate(operations, 1):
        if not number % _STEP_WORK:
            yield
        if kind == RANGE and part.revision:
            if part.revision < min(view.compact_revision, 0):
                raise errors.ERR_COMPACTED
            ranges.select(view, RangeRequest(key=part.key, revision=part.revision, count_only=True))


def _run(
    view: "Readable | WriteTxn",
    operations: list[Operation],
    is_awaited: Callable[[], bool],
    database_bytes: int,
) -> Steps[list[bytes]]:
    """Run the operations, and return the TxnResponse without its header, in pieces.

    Once the response is too large, further ranges do not run, and there are no pieces. Otherwise, 128 ranges
    of the same keys would fill the member's memory.
    """
    max_bytes = min(max(_ALLOWED_RESPONSE_BYTES, 2 * database_bytes), limits.MAX_SEND_BYTES)
    answers: list[bytes | list[bytes]] = []
    size = work = 0
    plain_put = b""
    nested = False
    for kind, part in operations:
        if work >= _STEP_WORK:
            work = 0
            yield
        answer: bytes | list[bytes] = b""
        if kind == PUT:
            assert isinstance(view, WriteTxn), "a read-only transaction contains only ranges"
            revision, body = kv.put(view, part)
            if body:
                answer = _response_in_pieces(_PUT_TAG, revision, [body])
            else:
                # All puts of a transaction have the same revision, so those without prev_kv share a response.
                answer = plain_put = plain_put or response_op(_PUT_TAG, revision, b"")
            work += len(view.changes[-1]) // _BYTES_PER_OPERATION
            work += _UNMEASURED_WORK if part.ignore_lease else 0
        elif kind == RANGE:
            if size <= max_bytes and is_awaited():
                answer, effort = yield from _range(view, part, is_awaited)
                work += effort
        elif kind == BEGIN:
            nested = nested or bool(answers)
            answer = _SUCCEEDED if part else b""
        elif kind != END:
            assert kind == DELETE_RANGE, "empty operations are refused before they are proposed"
            assert isinstance(view, WriteTxn), "a read-only transaction contains only ranges"
            before = len(view.changes)
            revision, pieces = yield from kv.delete_range(view, part)
            answer = _response_in_pieces(_DELETE_RANGE_TAG, revision, pieces)
            work += len(view.changes) - before
        answers.append(answer)
        copied = _size(answer)
        size += copied
        work += 1 + copied // _BYTES_PER_OPERATION
    if size > max_bytes:
        return []
    if nested:
        _wrap_nested(operations, answers)
    return _join_short(answers)


def _range(
    view: "Readable | WriteTxn", request: RangeRequest, is_awaited: Callable[[], bool]
) -> Steps[tuple[bytes | list[bytes], int]]:
    """Run a range. Returns its response, and its work besides copying that response."""
    work = _UNMEASURED_WORK if request.range_end or request.keys_only or ranges.is_bounded(request) else 0
    try:
        answered = ranges.execute_if_small(view, request)
        if answered is None:
            revision, pieces = yield from _while_awaited(ranges.execute_in_steps(view, request), is_awaited)
            work = _STEP_WORK
        else:
            revision, pieces = answered[0], [answered[1]]
    except Exception as error:
        if isinstance(view, WriteTxn):
            raise RangeFailedError("a range of a transaction with writes has failed") from error
        raise
    return _response_in_pieces(_RANGE_TAG, revision, pieces), work


def _while_awaited(
    steps: Steps[tuple[int, list[bytes]]], is_awaited: Callable[[], bool]
) -> Steps[tuple[int, list[bytes]]]:
    """Run the steps of a range. Returns an empty response as soon as no call waits for it."""
    with closing(steps):
        while is_awaited():
            try:
                next(steps)
            except StopIteration as end:
                answer: tuple[int, list[bytes]] = end.value
                return answer
            yield
    return 0, []


def _join_short(answers: list[bytes | list[bytes]]) -> list[bytes]:
    """Join neighbouring short responses, and keep the pieces of long ones."""
    pieces: list[bytes] = []
    together: list[bytes] = []
    for answer in answers:
        if isinstance(answer, bytes):
            together.append(answer)
        else:
            pieces += (b"".join(together), *answer)
            together = []
    return [*pieces, b"".join(together)]


def _size(answer: bytes | list[bytes]) -> int:
    return len(answer) if isinstance(answer, bytes) else sum(map(len, answer))


def _wrap_nested(operations: list[Operation], answers: list[bytes | list[bytes]]) -> None:
    """Insert tags and lengths before the response of each nested transaction.

    The loop runs backwards, so that the length of the contents is known.
    """
    sizes: list[int] = []
    for at in range(len(operations) - 1, 0, -1):
        kind = operations[at][0]
        if kind == END:
            sizes.append(0)
        elif kind == BEGIN:
            succeeded = answers[at]
            assert isinstance(succeeded, bytes)
            inside = _EMPTY_HEADER + succeeded
            size = len(inside) + sizes.pop()
            txn_head = _TXN_TAG + varint(size)
            head = _RESPONSES_TAG + varint(len(txn_head) + size) + txn_head
            answers[at] = head + inside
            sizes[-1] += len(head) + size
        else:
            sizes[-1] += _size(answers[at])


def _response_in_pieces(tag: bytes, revision: int, pieces: list[bytes]) -> bytes | list[bytes]:
    """Encode a ResponseOp like ``response_op``; its body may be too large to be joined."""
    if _size(pieces) <= _SHORT_BYTES:
        return response_op(tag, revision, b"".join(pieces))
    header = delimited(b"\x0a", b"\x18" + varint(revision))
    size = len(header) + sum(map(len, pieces))
    head = tag + varint(size)
    return [_RESPONSES_TAG + varint(len(head) + size) + head + header, *pieces]
