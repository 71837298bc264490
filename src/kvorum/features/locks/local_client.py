"""An in-process client, through which the Lock and Election services use keys and leases.

etcd has the same design (``server/etcdserver/api/v3client``). Each request passes the same checks as a
client's request. The coroutines may be cancelled at any point; requests proposed before that may still be
applied.
"""

import asyncio
from collections.abc import Callable
from contextlib import AbstractContextManager
from copy import copy
from functools import partial
from typing import Final, final

from kvorum import errors
from kvorum.api.gate import Gate
from kvorum.api.v3 import kv_checks
from kvorum.base.key_range import prefix_end
from kvorum.base.pieces import joined
from kvorum.base.steps import Steps
from kvorum.net.grpc.stream_call import StreamCall
from kvorum.net.grpc.unary_call import UnaryCall
from kvorum.proto.rpc_pb2 import (
    Compare,
    DeleteRangeRequest,
    LeaseGrantRequest,
    PutRequest,
    RangeRequest,
    RequestOp,
    TxnRequest,
    TxnResponse,
)
from kvorum.runtime.callbacks import settle
from kvorum.runtime.memory import long_bytes
from kvorum.runtime.scheduler import scheduler_of
from kvorum.server.node import Node
from kvorum.server.proposals import Done
from kvorum.state import request_numbers
from kvorum.state.apply import range as ranges
from kvorum.state.apply.alarms import LEASE_COST_BYTES
from kvorum.state.apply.applier import Result
from kvorum.state.apply.decode import txn_of
from kvorum.state.apply.operations import RangeOp
from kvorum.state.apply.quick_decode import read_txn
from kvorum.state.auth.identity import Identity

SESSION_TTL_SECONDS: Final = 60
"""TTL of the lease that a call gets if it names none (etcd ``concurrency/session.go``)."""

NO_LEASE: Final = 0
_SUCCEEDED: Final = b"\x10\x01"
"""The first field of a TxnResponse without its header, if the conditions were true."""

_COPIES: Final = 4
"""Copies of a value that a call has while its transaction waits, beside the log entry: in the client's
request, as an argument, in the transaction, and serialized."""

_REFUSAL_SECONDS: Final = 0.1
"""The delay of the result if the member refuses its own deletion. The caller may then try again at once."""

type CreatedKey = tuple[bytes, int]
"""A key, and its create revision."""


def _without_other_value(result: Result, own: bytes) -> Result:
    """Shorten a found value that differs from ``own``. No pool counts it while its call waits for a turn."""
    response = TxnResponse.FromString(joined([result.body, *result.rest]))
    for found in response.responses[0].response_range.kvs:
        if found.value != own:
            found.value = b"" if own else b"other"
    return Result(result.revision, response.SerializeToString(), None)


@final
class LocalClient:
    """Sends requests to this member with the permissions of the call that it works for."""

    def __init__(self, node: Node, gate: Gate, max_txn_ops: int) -> None:
        self.gate: Final = gate
        self.proposer: Final = node.proposer
        self.quota: Final = node.quota
        self.reader: Final = node.reader
        self.leases: Final = node.leases
        self.key_observers: Final = node.key_observers
        self.long_requests: Final = node.memory.long_requests
        self.max_txn_ops: Final = max_txn_ops

    async def txn(
        self, call: UnaryCall, request: TxnRequest, succeeded: Done = lambda _: None
    ) -> tuple[int, TxnResponse]:
        """Run a transaction that may write. Returns the revision for the header, and the response.

        ``succeeded`` is called when it is applied with true conditions, also after the end of the call.
        Otherwise it may get one key. Its value only shows whether it equals that of the first put.

        Raises:
            EtcdError: as KV.Txn.
        """
        body = request.SerializeToString()
        opened = read_txn(body) or txn_of(request)
        if not self.quota.has_room_for(opened.cost_bytes):
            raise errors.ERR_NO_SPACE
        kv_checks.check_txn(opened, self.max_txn_ops)

        def applied(result: Result) -> Result:
            if result.error is None and result.body.startswith(_SUCCEEDED):
                succeeded(result)
            elif result.error is None and (result.rest or long_bytes(len(result.body))):
                return _without_other_value(result, request.success[0].request_put.value)
            return result

        with self.long_requests.reserve(long_bytes(_COPIES * len(body))):
            result = await self._apply(call, request_numbers.TXN, body, opened, applied)
        response = TxnResponse.FromString(joined([result.body, *result.rest]))
        return result.revision or self.reader.revision, response

    async def session(self, call: UnaryCall, lease: int, request_bytes: int = 0) -> int:
        """Return the lease for a call's key: the one that the call names, or a new one without keepalives.

        ``request_bytes`` is the size of a request that the caller keeps meanwhile.

        Raises:
            EtcdError: ERR_REQUEST_TOO_MANY_REQUESTS, or as Lease.LeaseGrant.
        """
        if lease != NO_LEASE:
            return lease
        if not self.quota.has_room_for(LEASE_COST_BYTES):
            raise errors.ERR_NO_SPACE
        lease = self.leases.choose_id()
        grant = LeaseGrantRequest(ID=lease, TTL=SESSION_TTL_SECONDS)
        with self.long_requests.reserve(long_bytes(request_bytes)):
            await self._apply(call, request_numbers.LEASE_GRANT, grant.SerializeToString())
        return lease

    async def _apply(
        self,
        call: UnaryCall,
        number: int,
        body: bytes,
        parsed: object = None,
        applied: Callable[[Result], Result] = lambda result: result,
    ) -> Result:
        """Propose a request. Its result passes ``applied`` at once, also after the end of the call."""
        user = self.gate.log_identity(call)
        if user and self.gate.must_check_entry(number, body, parsed, user):
            await self.linearizable_read(call, len(body))
            user = self.gate.log_identity(call)
            self.gate.check_entry(number, body, parsed, user)

        def propose(done: Done) -> None:
            self.proposer.propose(number, body, lambda result: done(applied(result)), parsed, user)

        result = await self._answer(call, propose)
        if result.error is not None:
            raise result.error
        return result

    async def _answer[T](
        self, call: UnaryCall | StreamCall, ask: Callable[[Callable[[T], None]], object]
    ) -> T:
        """Pass a callback to ``ask``, and return what the callback is called with."""
        answered: asyncio.Future[T] = asyncio.get_running_loop().create_future()
        ask(
            lambda answer: scheduler_of(self.reader.timers).requests.wake(
                call.connection, partial(settle, answered, answer)
            )
        )
        return await answered

    def delete_as_root(self, key: bytes, conditions: list[Compare], done: Done) -> None:
        """Propose to delete a key on conditions. Returns at once; ``done`` is called with the result.

        It needs no permission of the client, whose token may have expired during a wait.
        """
        request = TxnRequest(compare=conditions, success=[delete(key)])

        def applied(result: Result) -> None:
            scheduler_of(self.reader.timers).requests.wake(self, partial(done, result))

        try:
            self.proposer.propose(
                request_numbers.TXN, request.SerializeToString(), applied, None, self.proposer.root()
            )
        except errors.EtcdError as error:
            refusal = Result(0, b"", error.with_traceback(None))
            self.reader.timers.call_later(_REFUSAL_SECONDS, partial(applied, refusal))

    async def linearizable_read(self, call: UnaryCall | StreamCall, request_bytes: int = 0) -> None:
        """Wait like ``Reader.linearizable_read``. Thousands of calls may wait for the same answer."""
        error = await self._answer(call, partial(self.reader.linearizable.wait, request_bytes=request_bytes))
        if error is not None:
            raise copy(error)

    def check_read(self, call: UnaryCall, prefix: bytes) -> None:
        """Check that the client may read all keys with a prefix.

        Raises:
            EtcdError: as KV.Range.
        """
        self.gate.check_range(call, prefix, prefix_end(prefix) or b"\0")

    def while_permitted(
        self, call: UnaryCall | StreamCall, prefix: bytes, own_key: bytes = b""
    ) -> AbstractContextManager[None]:
        """End a call in the ``with`` block once its user may not read a prefix, or write ``own_key``."""
        return self.gate.permits.hold(call, partial(self._refuses, prefix, own_key))

    def _refuses(self, prefix: bytes, own_key: bytes, user: Identity) -> errors.EtcdError | None:
        users = self.gate.users
        refused = users.refuses_read(user, prefix, prefix_end(prefix) or b"\0")
        return users.refuses_write(user, own_key) if refused is None and own_key else refused

    async def first_created(
        self, call: UnaryCall | StreamCall | None, prefix: bytes
    ) -> tuple[int, bytes | None]:
        """Return the oldest key with a prefix, serialized, and the revision of the read.

        The read is serializable. A key that is returned is still the oldest, and its value is current. But
        if there was no key, one may have been created since the read. Without a call, the member reads for
        itself and needs no permission.

        Raises:
            EtcdError: the client may not read the range.
        """
        while True:
            revision, kv = await self.reader.long_reads.finish(
                self if call is None else call.connection, lambda: self.read_first_created(call, prefix)
            )
            if kv is None:
                return revision, None
            key, view = ranges.key_of(kv), self.reader.view()
            if self.exists(key, ranges.create_revision_of(kv)):
                return view.revision, view.get(key)

    def read_first_created(
        self, call: UnaryCall | StreamCall | None, prefix: bytes
    ) -> Steps[tuple[int, bytes | None]]:
        """Run ``first_created`` in steps, so that other requests are answered meanwhile."""
        return self._read_first(call, _by_creation(prefix, RangeRequest.ASCEND))

    def _read_first(
        self, call: UnaryCall | StreamCall | None, request: RangeOp
    ) -> Steps[tuple[int, bytes | None]]:
        if call is not None:
            self.gate.check_range(call, request.key, request.range_end)
        revision, kvs, _, _ = yield from ranges.select_in_steps(self.reader.view(), request)
        return revision, kvs[0] if kvs else None

    def is_only_key(self, prefix: bytes, created: CreatedKey) -> bool:
        """Return True if the index shows that a key is the only one with its prefix, which saves a scan."""
        view = self.reader.view()
        return (
            view.at_head
            and view.range(prefix, prefix_end(prefix) or b"\0", count_only=True).count == 1
            and self.exists(*created)
        )

    async def newest_before(
        self, call: UnaryCall, prefix: bytes, create_revision: int
    ) -> tuple[int, CreatedKey | None]:
        """Return the revision of a read, and the newest key with a prefix that was created before a revision.

        Raises:
            EtcdError: as a serializable KV.Range.
        """
        request = _by_creation(prefix, RangeRequest.DESCEND, create_revision - 1)
        revision, serialized = await self.reader.long_reads.finish(
            call.connection, lambda: self._read_first(call, request)
        )
        if serialized is None:
            return revision, None
        return revision, (self.shared_key(serialized), ranges.create_revision_of(serialized))

    def shared_key(self, kv: bytes) -> bytes:
        """Return the key of a serialized KeyValue as the index has it. Thousands of calls may keep it."""
        return self.reader.view().shared_key(ranges.key_of(kv))

    async def deletion(self, call: UnaryCall, key: bytes) -> None:
        """Wait until a key that exists is deleted."""
        gone: asyncio.Future[None] = asyncio.get_running_loop().create_future()

        def changed(_key: bytes, kv: bytes | None) -> None:
            if kv is None:
                scheduler_of(self.reader.timers).requests.wake(call.connection, partial(settle, gone, None))

        observer = self.key_observers.observe_key(key, changed)
        try:
            await gone
        finally:
            self.key_observers.remove(observer)

    def exists(self, key: bytes, create_revision: int) -> bool:
        """Return whether a key still has this create revision. The read is serializable."""
        kv = self.reader.view().get(key)
        return kv is not None and ranges.create_revision_of(kv) == create_revision


def put_at(key: bytes, revision: int) -> Compare:
    return Compare(key=key, target=Compare.MOD, mod_revision=revision)


def created_at(key: bytes, revision: int) -> Compare:
    """Return the condition that a key was created at a revision. Revision 0: the key doesn't exist."""
    return Compare(key=key, target=Compare.CREATE, create_revision=revision)


def _by_creation(prefix: bytes, order: int, max_create_revision: int = 0) -> RangeOp:
    """Return the request for the oldest or the newest key with a prefix."""
    return RangeOp(
        key=prefix,
        range_end=prefix_end(prefix) or b"\0",
        sort_order=order,
        sort_target=RangeRequest.CREATE,
        limit=1,
        max_create_revision=max_create_revision,
    )


def put(key: bytes, value: bytes, lease: int) -> RequestOp:
    return RequestOp(request_put=PutRequest(key=key, value=value, lease=lease))


def get(key: bytes, *, keys_only: bool = False) -> RequestOp:
    return RequestOp(request_range=RangeRequest(key=key, keys_only=keys_only))


def delete(key: bytes) -> RequestOp:
    return RequestOp(request_delete_range=DeleteRangeRequest(key=key))
