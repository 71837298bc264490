"""A simple model of etcd: the effect of each log entry on a dictionary, and the expected response.

The model receives the entries that members apply, each once, in the order of their indexes. It is written to
be read, not to be fast. It does not use ``mvcc``, ``apply`` or ``lease``, only protobuf messages. Its history
answers reads at any past revision.

It covers put, delete, transactions, compaction and leases. Other requests change no key.
"""

from bisect import bisect_right
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final, final

from google.protobuf.message import Message

from kvorum.proto.kv_pb2 import KeyValue
from kvorum.proto.raft_internal_pb2 import InternalRaftRequest
from kvorum.proto.rpc_pb2 import (
    CompactionRequest,
    Compare,
    DeleteRangeRequest,
    DeleteRangeResponse,
    LeaseGrantRequest,
    LeaseRevokeRequest,
    PutRequest,
    PutResponse,
    RangeRequest,
    RangeResponse,
    RequestOp,
    ResponseHeader,
    TxnRequest,
    TxnResponse,
)
from kvorum.raft.types import ENTRY_NORMAL, Entry
from kvorum.server import requests
from kvorum.state.apply.revision_skip import BUMP

LEASE_NOT_FOUND: Final = "etcdserver: requested lease not found"
LEASE_EXISTS: Final = "etcdserver: lease already exists"
KEY_NOT_FOUND: Final = "etcdserver: key not found"
COMPACTED: Final = "etcdserver: mvcc: required revision has been compacted"
FUTURE: Final = "etcdserver: mvcc: required revision is a future revision"


class RefusedError(Exception):
    """A request fails and changes nothing. The text is the error that the client receives."""


@final
@dataclass(frozen=True)
class Value:
    """A key's value and metadata at some revision."""

    create: int
    mod: int
    version: int
    value: bytes
    lease: int = 0


@final
@dataclass(frozen=True)
class KeyChange:
    """The change of one key at one revision. ``now`` is None for a deletion."""

    revision: int
    key: bytes
    now: Value | None


@final
@dataclass(frozen=True)
class Answer:
    """The expected response to an entry: an error's text, or a revision and a response."""

    revision: int
    response: object = None
    error: str = ""


def in_range(key: bytes, start: bytes, end: bytes) -> bool:
    """Return whether ``key`` is in etcd's range from ``start`` to ``end``."""
    if not end:
        return key == start
    return key >= start and (end == b"\0" or key < end)


@final
@dataclass(frozen=True)
class _Branch:
    """The chosen branch of a transaction: the operations to run, with the branches of nested transactions."""

    succeeded: bool
    operations: Sequence[RequestOp | _Branch]

    def all(self) -> Iterator[RequestOp]:
        """Yield all operations in order, including those of nested transactions."""
        for op in self.operations:
            if isinstance(op, _Branch):
                yield from op.all()
            else:
                yield op


class Model:
    """The state after all entries so far, with its whole history."""

    def __init__(self) -> None:
        self.revision = 1
        self.compacted = -1
        self.keys: dict[bytes, Value] = {}
        self.past: dict[bytes, list[KeyChange]] = {}
        self.changes: list[KeyChange] = []
        self.leases: dict[int, int] = {}
        self.index_of_revision: dict[int, int] = {1: 0}
        """The index of the entry that made each revision."""
        self.end_of_revision: dict[int, int] = {}
        """The index of the last entry before the next revision."""
        self.index = 0
        self._new: list[KeyChange] = []
        self._old: list[tuple[bytes, Value | None]] = []
        """The keys that the current entry has changed, with their previous values."""
        self._operations: Final[dict[str, Callable[[Any], object]]] = {
            "put": self._put_alone,
            "delete_range": self._delete,
            "txn": self._txn,
            "compaction": self._compact,
            "lease_grant": self._grant,
            "lease_revoke": self._revoke,
        }

    # --- reading ------------------------------------------------------------------------------------------

    def at(self, key: bytes, revision: int) -> Value | None:
        """Return the value of a key at a revision, or None."""
        history = self.past.get(key, [])
        position = bisect_right(history, revision, key=lambda change: change.revision)
        return history[position - 1].now if position else None

    def range(self, request: RangeRequest, revision: int) -> RangeResponse:
        """Return the expected response to a range request at ``revision``."""
        end = request.range_end
        at = request.revision or revision
        names = [request.key] if not end else sorted(k for k in self.past if in_range(k, request.key, end))
        return _response(request, [(name, now) for name in names if (now := self.at(name, at)) is not None])

    # --- applying -----------------------------------------------------------------------------------------

    def apply(self, entry: Entry, request: InternalRaftRequest | None) -> Answer:
        """Apply the next entry and return the expected response.

        ``request`` is its content, or None without one.
        """
        assert entry.index == self.index + 1, "entries must come in order"
        self.index = entry.index
        if request is None or entry.type != ENTRY_NORMAL:
            return Answer(0)
        self._new, self._old = [], []
        try:
            response = self._apply(request)
        except RefusedError as refused:
            for key, before in reversed(self._old):
                self._restore(key, before)
            return Answer(0, error=str(refused))
        if requests.is_forced_skip(entry):  # the simulated clock is too early to count
            self._advance(BUMP)
            self.compacted = self.revision
        if self._new:
            self._advance(1)
            self.changes += self._new
            for change in self._new:
                self.past.setdefault(change.key, []).append(change)
        return Answer(self.revision, response)

    def _advance(self, count: int) -> None:
        self.end_of_revision[self.revision] = self.index - 1
        self.revision += count
        self.index_of_revision[self.revision] = self.index

    def _restore(self, key: bytes, before: Value | None) -> None:
        if before is None:
            del self.keys[key]
        else:
            self.keys[key] = before

    def _apply(self, request: InternalRaftRequest) -> object:
        kind = next(
            (field.name for field, _ in request.ListFields() if field.name not in ("header", "ID")), ""
        )
        return self._execute(kind, request) if kind else None

    def _execute(self, kind: str, request: InternalRaftRequest) -> object:
        apply = self._operations.get(kind)
        return None if apply is None else apply(getattr(request, kind))

    # --- keys ---------------------------------------------------------------------------------------------

    def _put_alone(self, request: PutRequest) -> PutResponse:
        self._check_lease(request)
        return self._put(request)

    def _check_lease(self, request: PutRequest) -> None:
        if request.lease and request.lease not in self.leases:
            raise RefusedError(LEASE_NOT_FOUND)

    def _put(self, request: PutRequest) -> PutResponse:
        before = self.keys.get(request.key)
        main = self.revision + 1
        value, lease = request.value, request.lease
        if request.ignore_value or request.ignore_lease:
            if before is None:
                raise RefusedError(KEY_NOT_FOUND)
            value = before.value if request.ignore_value else value
            lease = before.lease if request.ignore_lease else lease
        if before is None:
            now = Value(main, main, 1, value, lease)
        else:
            now = replace(before, mod=main, version=before.version + 1, value=value, lease=lease)
        self._change(request.key, now)
        if request.prev_kv and before is not None:
            return PutResponse(prev_kv=message_of(request.key, before))
        return PutResponse()

    def _change(self, key: bytes, now: Value | None) -> None:
        self._old.append((key, self.keys.get(key)))
        self._new.append(KeyChange(self.revision + 1, key, now))
        if now is None:
            del self.keys[key]
        else:
            self.keys[key] = now

    def _delete(self, request: DeleteRangeRequest) -> DeleteRangeResponse:
        keys = sorted(key for key in self.keys if in_range(key, request.key, request.range_end))
        gone = [(key, self.keys[key]) for key in keys]
        for key in keys:
            self._change(key, None)
        previous = [message_of(key, was) for key, was in gone] if request.prev_kv else []
        return DeleteRangeResponse(deleted=len(gone), prev_kvs=previous)

    def _compact(self, request: CompactionRequest) -> None:
        revision = request.revision
        if revision <= self.compacted:
            raise RefusedError(COMPACTED)
        if revision > self.revision:
            raise RefusedError(FUTURE)
        self.compacted = revision

    # --- transactions -------------------------------------------------------------------------------------

    def _txn(self, request: TxnRequest) -> TxnResponse:
        """Choose the operations to run, check them, then run them.

        Each sees the changes of those before it.
        """
        branch = self._decide(request)
        self._check(branch)
        return self._run(branch, TxnResponse())

    def _decide(self, request: TxnRequest) -> _Branch:
        succeeded = all(self._holds(compare) for compare in request.compare)
        operations: list[RequestOp | _Branch] = [
            self._decide(op.request_txn) if op.HasField("request_txn") else op
            for op in (request.success if succeeded else request.failure)
        ]
        return _Branch(succeeded, operations)

    def _check(self, branch: _Branch) -> None:
        """Check first all puts, then all ranges, against the keys as they were before the transaction."""
        operations = list(branch.all())
        for op in operations:
            if op.HasField("request_put"):
                put = op.request_put
                if (put.ignore_value or put.ignore_lease) and put.key not in self.keys:
                    raise RefusedError(KEY_NOT_FOUND)
                self._check_lease(put)
        for op in operations:
            revision = op.request_range.revision
            if revision and revision < max(self.compacted, 0):
                raise RefusedError(COMPACTED)
            if revision > self.revision:
                raise RefusedError(FUTURE)

    def _run(self, branch: _Branch, response: TxnResponse) -> TxnResponse:
        """Run a branch and fill in ``response``. Protobuf may refuse to copy a deeply nested one."""
        response.succeeded = branch.succeeded
        for op in branch.operations:
            answer = response.responses.add()
            if isinstance(op, _Branch):
                self._run(op, answer.response_txn)
                answer.response_txn.header.SetInParent()
                continue
            if op.HasField("request_put"):
                answer.response_put.CopyFrom(self._put(op.request_put))
            elif op.HasField("request_range"):
                answer.response_range.CopyFrom(self._range_now(op.request_range))
            else:
                answer.response_delete_range.CopyFrom(self._delete(op.request_delete_range))
            inner = getattr(answer, answer.WhichOneof("response") or "")
            revision = self.revision + 1 if self._new else self.revision
            inner.header.CopyFrom(ResponseHeader(revision=revision))
        return response

    def _range_now(self, request: RangeRequest) -> RangeResponse:
        """Read inside a transaction.

        It sees the transaction's own changes, unless it asks for an old revision.
        """
        if request.revision:
            return self.range(request, request.revision)
        names = sorted(key for key in self.keys if in_range(key, request.key, request.range_end))
        return _response(request, [(name, self.keys[name]) for name in names])

    def _holds(self, compare: Compare) -> bool:
        """Return whether a comparison holds for all keys of its range.

        An empty range compares as a missing key.
        """
        found = [now for key, now in self.keys.items() if in_range(key, compare.key, compare.range_end)]
        if compare.target == Compare.CompareTarget.VALUE:
            return bool(found) and all(_compared(compare, now.value, compare.value) for now in found)
        of_key, of_request = _NUMBERS.get(int(compare.target), _ZEROS)
        return all(
            _compared(compare, of_key(now), of_request(compare)) for now in found or [Value(0, 0, 0, b"")]
        )

    # --- leases -------------------------------------------------------------------------------------------

    def _grant(self, request: LeaseGrantRequest) -> None:
        if request.ID in self.leases:
            raise RefusedError(LEASE_EXISTS)
        self.leases[request.ID] = request.TTL

    def _keys_of(self, lease: int) -> list[bytes]:
        return sorted(key for key, now in self.keys.items() if lease and now.lease == lease)

    def _revoke(self, request: LeaseRevokeRequest) -> None:
        if self.leases.pop(request.ID, None) is None:
            raise RefusedError(LEASE_NOT_FOUND)
        for key in self._keys_of(request.ID):
            self._change(key, None)


_NUMBERS: Final[dict[int, tuple[Callable[[Value], int], Callable[[Compare], int]]]] = {
    int(Compare.CompareTarget.VERSION): (lambda now: now.version, lambda c: c.version),
    int(Compare.CompareTarget.CREATE): (lambda now: now.create, lambda c: c.create_revision),
    int(Compare.CompareTarget.MOD): (lambda now: now.mod, lambda c: c.mod_revision),
    int(Compare.CompareTarget.LEASE): (lambda now: now.lease, lambda c: c.lease),
}
_ZEROS: Final[tuple[Callable[[Value], int], Callable[[Compare], int]]] = (lambda _: 0, lambda _: 0)
"""As in etcd, an unknown target compares as equal."""


def _compared(compare: Compare, mine: Any, theirs: Any) -> bool:
    """Return whether a comparison has the requested result. As in etcd, an unknown result always holds."""
    results = Compare.CompareResult
    if compare.result == results.EQUAL:
        return bool(mine == theirs)
    if compare.result == results.GREATER:
        return bool(mine > theirs)
    if compare.result == results.LESS:
        return bool(mine < theirs)
    return compare.result != results.NOT_EQUAL or bool(mine != theirs)


_SORT_KEYS: Final[dict[int, Callable[[tuple[bytes, Value]], Any]]] = {
    int(RangeRequest.SortTarget.KEY): lambda found: found[0],
    int(RangeRequest.SortTarget.VERSION): lambda found: found[1].version,
    int(RangeRequest.SortTarget.CREATE): lambda found: found[1].create,
    int(RangeRequest.SortTarget.MOD): lambda found: found[1].mod,
    int(RangeRequest.SortTarget.VALUE): lambda found: found[1].value,
}


def _response(request: RangeRequest, found: Sequence[tuple[bytes, Value]]) -> RangeResponse:
    """Return the response to a range request that matches these keys, given in key order."""
    if request.count_only:
        return RangeResponse(count=len(found))
    bounds = (
        request.min_mod_revision, request.max_mod_revision,
        request.min_create_revision, request.max_create_revision,
    )  # fmt: skip
    is_cut_first = request.limit and not request.sort_order and not any(bounds)
    """As in etcd, a limit without an order is applied before sorting by a target."""
    kept = [
        (key, now)
        for key, now in (found[: request.limit + 1] if is_cut_first else found)
        if now.mod >= request.min_mod_revision and now.create >= request.min_create_revision
        if now.mod <= (request.max_mod_revision or now.mod)
        if now.create <= (request.max_create_revision or now.create)
    ]
    if request.sort_order != RangeRequest.SortOrder.NONE or request.sort_target:
        descends = request.sort_order == RangeRequest.SortOrder.DESCEND
        kept.sort(key=_SORT_KEYS[int(request.sort_target)], reverse=descends)
    shown = kept[: request.limit] if request.limit else kept
    kvs = [message_of(key, now, with_value=not request.keys_only) for key, now in shown]
    return RangeResponse(kvs=kvs, count=len(found), more=len(shown) < len(kept))


def message_of(key: bytes, now: Value, *, with_value: bool = True) -> KeyValue:
    return KeyValue(
        key=key,
        create_revision=now.create,
        mod_revision=now.mod,
        version=now.version,
        value=now.value if with_value else b"",
        lease=now.lease,
    )


def set_number(message: Message, field: str, number: int) -> None:
    """Set an enum field to any number, even to one without a name."""
    setattr(message, field, number)
