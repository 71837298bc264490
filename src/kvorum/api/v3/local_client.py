"""A client inside the member, for services that are built on other services: Lock and Election.

etcd builds them in the same way (``server/etcdserver/api/v3client``). Every step passes the same checks as a
client's request. The coroutines may be cancelled at any point; requests proposed before that may still be
applied.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Final, TypeVar, final

from kvorum import errors, limits
from kvorum.api.gate import Gate
from kvorum.api.v3 import kv_checks
from kvorum.apply import range as ranges
from kvorum.apply.alarms import LEASE_COST_BYTES
from kvorum.apply.applier import Result
from kvorum.apply.txn import parse_txn
from kvorum.callbacks import settle
from kvorum.key_range import prefix_end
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
from kvorum.rpc.grpc import StreamCall, UnaryCall
from kvorum.server import requests
from kvorum.server.node import Node
from kvorum.server.propose import Done
from kvorum.steps import Steps
from kvorum.turn_queue import TurnQueue

T = TypeVar("T")

SESSION_TTL_SECONDS: Final = 60
"""TTL of the lease that a call gets if it names none (etcd ``concurrency/session.go``)."""

NO_LEASE: Final = 0
_SUCCEEDED: Final = b"\x10\x01"
"""The first field of a TxnResponse without its header, if the conditions were true."""

_COPIES: Final = 4
"""Copies of a value that a call has while its transaction waits, beside the log entry: in the client's
request, as an argument, in the transaction, and serialized."""

_USERS_CHANGED: Final = (errors.ERR_AUTH_OLD_REVISION, errors.ERR_USER_EMPTY)
_NOT_APPLIED: Final = (
    *_USERS_CHANGED,
    errors.ERR_TIMEOUT,
    errors.ERR_TIMEOUT_DUE_TO_LEADER_FAIL,
    errors.ERR_TIMEOUT_DUE_TO_CONNECTION_LOST,
)
"""Errors of a request that has perhaps not been applied."""
_PUT_REPEATS: Final = 4
"""How often the put before a lock is repeated after such errors. An old signed token gets one each time."""

CreatedKey = tuple[bytes, int]
"""A key, and its create revision."""


def _ignore(_result: Result) -> None:
    """Ignore the result of a proposal."""


@final
class QueueEntry:
    """A call's key in the queue of a lock or election. While ``waiting``, cancelling the call deletes it.

    An earlier call may have created the key, and may hold the lock. The end of this call must not delete it.
    Several calls of this member may wait with the same key. Only the last one that leaves deletes it.
    """

    __slots__ = (
        "_client",
        "_has_left",
        "_has_lock",
        "create_revision",
        "has_created",
        "key",
        "put_revision",
        "waiting",
    )

    def __init__(self, client: "LocalClient") -> None:
        self._client: Final = client
        self.key = b""
        self.create_revision = 0
        self.put_revision = 0
        """When this call, or one that left the key to it, has put the key last."""
        self.waiting = self.has_created = self._has_lock = self._has_left = False

    def created(self, revision: int) -> None:
        """Note that this call has created the key. If the call was cancelled before, delete the key."""
        self.found(revision)
        self.has_created = True
        self.has_put(revision, must_delete=True)

    def has_put(self, revision: int, *, must_delete: bool) -> None:
        """Note that this call has put the key. With ``must_delete``, the end of the call deletes the key."""
        self.put_revision = revision
        self.waiting |= must_delete
        if self._has_left:
            self.leave()

    def found(self, create_revision: int) -> None:
        """Note that the key exists, and that this call uses it."""
        self.end()
        self.create_revision = create_revision
        if not self._has_left:
            self._client.entries.setdefault((self.key, create_revision), {})[self] = None

    def end(self) -> None:
        """Note that this call no longer uses the key."""
        entries, created = self._client.entries, (self.key, self.create_revision)
        if created in entries:
            entries[created].pop(self, None)
            if not entries[created]:
                del entries[created]

    def is_first(self) -> None:
        """Note that no older key is left. Until the call is answered, its own key may still be deleted."""
        self.waiting = self.has_created
        self._has_lock = True
        self._client.note_lock(self.create_revision)

    def leave(self) -> None:
        """Delete the key if the call is still waiting, or leave that to another call with the same key."""
        self._has_left = True
        self.end()
        if self._has_lock:
            self._has_lock = False
            self._client.forget_lock(self)
        if self.waiting:
            self.waiting = False
            other = next(iter(self._client.entries.get((self.key, self.create_revision), ())), None)
            if other is None:
                self._client.delete_own(self)
            else:
                other.waiting = True
                other.has_created |= self.has_created
                other.put_revision = max(other.put_revision, self.put_revision)


@final
class LocalClient:
    """Sends requests to this member with the permissions of the call that it works for."""

    def __init__(self, node: Node, gate: Gate, max_txn_ops: int) -> None:
        self.node: Final = node
        self._gate: Final = gate
        self._max_txn_ops: Final = max_txn_ops
        self._woken_calls: Final = TurnQueue(limits.WOKEN_CALLS_PER_TURN)
        """The calls that can continue."""
        self._puts: Final[dict[int, bool]] = {}
        """Revisions at which calls of this member have put keys of queues. False: the call has ended, and has
        proposed to delete the key. Old ones are forgotten."""
        self._locks: Final[dict[int, int]] = {}
        """How many calls may have got the lock with a key, by its create revision. Old ones are dropped."""
        self.entries: Final[dict[CreatedKey, dict[QueueEntry, None]]] = {}
        """The running calls that use each key."""
        self._last_waiting: Final[dict[bytes, CreatedKey]] = {}
        """For each prefix, the key of the last call that began to wait. The next call waits for that key, and
        so doesn't need to read all keys with the prefix."""

    async def txn(
        self, call: UnaryCall, request: TxnRequest, succeeded: Done = _ignore
    ) -> tuple[int, TxnResponse]:
        """Run a transaction that may write. Returns the revision for the header, and the response.

        ``succeeded`` is called when it is applied with true conditions, also after the end of the call.

        Raises:
            EtcdError: as KV.Txn.
        """
        opened = parse_txn(request)
        if not self.node.has_room_for(opened.cost_bytes):
            raise errors.ERR_NO_SPACE
        error = kv_checks.check_txn(opened, self._max_txn_ops)
        if error is not None:
            raise error

        def applied(result: Result) -> None:
            if result.error is None and result.body.startswith(_SUCCEEDED):
                self._note_put(result.revision)
                succeeded(result)

        body = request.SerializeToString()
        with self.node.background_jobs.reads.keep(_COPIES * len(body)):
            result = await self._apply(call, requests.TXN, body, opened, applied)
        response = TxnResponse.FromString(b"".join((result.body, *result.rest)))
        return result.revision or self.node.revision, response

    async def create(
        self, call: UnaryCall, request: TxnRequest, entry: QueueEntry
    ) -> tuple[int, TxnResponse]:
        """Run a transaction that creates the key of a call if its conditions are true. Raises as KV.Txn."""
        return await self.txn(call, request, lambda result: entry.created(result.revision))

    async def put_again(self, call: UnaryCall, entry: QueueEntry, operation: RequestOp) -> bool:
        """Put the key of a call again. Returns False if it no longer has its create revision.

        After that put, other members do not delete the key. So this call does that when it ends, if an older
        key exists at the put. Without an older key, the client may have the lock from another call.

        Raises:
            EtcdError: as KV.Txn.
        """
        # A range in the transaction would make all writes wait while it scans the keys of the name.
        prefix = entry.key[: entry.key.rindex(b"/") + 1]
        _, older = await self._newest_before(call, prefix, entry.create_revision)
        return await self._put_behind(call, entry, operation, older)

    async def _put_behind(
        self, call: UnaryCall, entry: QueueEntry, operation: RequestOp, older: CreatedKey | None
    ) -> bool:
        """Do the put of ``put_again``. ``older`` is the next older key before the put, if there is one."""
        operations = [operation] if older is None else [operation, get(older[0], keys_only=True)]

        def succeeded(result: Result) -> None:
            response = TxnResponse.FromString(b"".join((result.body, *result.rest)))
            has_older = older in [
                (kv.key, kv.create_revision) for kv in response.responses[-1].response_range.kvs
            ]
            if not has_older:
                self.note_lock(entry.create_revision)  # a call at another member may have the lock
            entry.has_put(result.revision, must_delete=has_older)

        request = TxnRequest(compare=[created_at(entry.key, entry.create_revision)], success=operations)
        return (await self.txn(call, request, succeeded))[1].succeeded

    async def take_lock(self, call: UnaryCall, entry: QueueEntry) -> bool:
        """Return whether a call without older keys has the lock, because its own key still exists.

        If another member has put the key last, it may have proposed to delete it. A further put defeats that.

        Raises:
            EtcdError: as KV.Txn.
        """
        entry.is_first()
        if not self.exists(entry.key, entry.create_revision):
            return False
        if self._own_put(entry):
            return True
        unchanged = RequestOp(request_put=PutRequest(key=entry.key, ignore_value=True, ignore_lease=True))
        try:
            for _ in range(_PUT_REPEATS):
                with suppress(*_NOT_APPLIED):
                    return await self._put_behind(call, entry, unchanged, None)
                with suppress(*_NOT_APPLIED, errors.ERR_LEADER_CHANGED):
                    await self.linearizable_read(call)
            return await self._put_behind(call, entry, unchanged, None)
        except errors.ERR_NO_SPACE:  # etcd grants the lock on a full database, too
            return self.exists(entry.key, entry.create_revision)

    def _own_put(self, entry: QueueEntry) -> int:
        """Return the revision at which this member has put a call's key, or 0 if that is not its last put."""
        kv = self.node.view().get(entry.key)
        if kv is None or ranges.create_revision_of(kv) != entry.create_revision:
            return 0
        revision = ranges.mod_revision_of(kv)
        return revision if revision == entry.put_revision or not self.must_put_again(revision) else 0

    def _note_put(self, revision: int, *, is_needed: bool = True) -> None:
        """Remember that a call of this member has put a key of a queue at this revision."""
        self._puts[revision] = is_needed
        _drop_oldest(self._puts)

    def note_lock(self, create_revision: int) -> None:
        """Remember that a call has got the lock. Other calls with its key must no longer delete the key."""
        self._locks[create_revision] = self._locks.get(create_revision, 0) + 1
        _drop_oldest(self._locks)

    def forget_lock(self, entry: QueueEntry) -> None:
        """Note that a call which got the lock ended before it was answered."""
        if (count := self._locks.pop(entry.create_revision, 0)) > 1:
            self._locks[entry.create_revision] = count - 1

    def must_put_again(self, mod_revision: int) -> bool:
        """Return whether a call that finds its key must put it again, so that no earlier call deletes it.

        Another member may have put it last, because the client has moved from one member to another. If the
        first one was suspended, it still has the client's first call, and notices the end of that call later.
        Or that call has ended at this member, but the deletion is still on its way to the leader.
        """
        return not self._puts.get(mod_revision, self.node.leases.is_alone())

    async def session(self, call: UnaryCall, lease: int, request_bytes: int = 0) -> int:
        """Return the lease for a call's key: the one that the call names, or a new one without keepalives.

        ``request_bytes`` is the size of a request that the caller keeps meanwhile.

        Raises:
            EtcdError: ERR_REQUEST_TOO_MANY_REQUESTS, or as Lease.LeaseGrant.
        """
        if lease != NO_LEASE:
            return lease
        if not self.node.has_room_for(LEASE_COST_BYTES):
            raise errors.ERR_NO_SPACE
        lease = self.node.leases.choose_id()
        grant = LeaseGrantRequest(ID=lease, TTL=SESSION_TTL_SECONDS)
        with self.node.background_jobs.reads.keep(request_bytes):
            await self._apply(call, requests.LEASE_GRANT, grant.SerializeToString())
        return lease

    async def _apply(
        self,
        call: UnaryCall,
        number: int,
        body: bytes,
        parsed: object = None,
        applied: Done = _ignore,
    ) -> Result:
        """Propose a request, and return its result. ``applied`` is called at once, also after the call."""
        user = self._gate.log_identity(call)
        if user and self._gate.must_check_entry(number, body, parsed, user):
            await self.linearizable_read(call, len(body))
            user = self._gate.log_identity(call)
            self._gate.check_entry(number, body, parsed, user)

        def propose(done: Done) -> None:
            def both(result: Result) -> None:
                applied(result)
                done(result)

            self.node.propose(number, body, both, parsed, user)

        result = await self._answer(call, propose)
        if result.error is not None:
            raise result.error
        return result

    async def _answer(self, call: UnaryCall | StreamCall, ask: Callable[[Callable[[T], None]], object]) -> T:
        """Pass a callback to ``ask``, and return what the callback is called with."""
        answered: asyncio.Future[T] = asyncio.get_running_loop().create_future()
        ask(lambda answer: self._woken_calls.add(partial(settle, answered, answer), call.connection))
        return await answered

    def delete_own(self, entry: QueueEntry) -> None:
        """Propose to delete a call's key, unless another member has put it last, or another call needs it."""
        if entry.create_revision not in self._locks and (revision := self._own_put(entry)):
            self._note_put(revision, is_needed=False)
            self.delete_in_background(entry.key, put_at(entry.key, revision))

    def delete_in_background(self, key: bytes, condition: Compare) -> None:
        """Propose to delete a call's own key on a condition. Returns at once.

        It needs no permission of the client, whose token may have expired during the wait. If users have
        changed before it is applied, it is repeated. If it may be lost with a leader, it is repeated only
        with the condition of ``put_at``, because the key may be in use again. Other errors are ignored: the
        key will expire with its lease.
        """
        repeated = _USERS_CHANGED if condition.target == Compare.CompareTarget.CREATE else _NOT_APPLIED

        def applied(result: Result) -> None:
            if isinstance(result.error, repeated):
                self._woken_calls.add(partial(self.delete_in_background, key, condition))

        request = TxnRequest(
            compare=[condition], success=[RequestOp(request_delete_range=DeleteRangeRequest(key=key))]
        )
        try:
            self.node.propose(requests.TXN, request.SerializeToString(), applied, None, self.node.auth.root())
        except errors.EtcdError:
            pass

    async def linearizable_read(self, call: UnaryCall | StreamCall, request_bytes: int = 0) -> None:
        """Wait like ``Node.linearizable_read``. Thousands of calls may wait for the same answer."""
        error = await self._answer(call, partial(self.node.reads.wait, request_bytes=request_bytes))
        if error is not None:
            raise error

    def check_read(self, call: UnaryCall, prefix: bytes) -> None:
        """Check that the client may read all keys with a prefix.

        Raises:
            EtcdError: as KV.Range.
        """
        self._gate.check_range(call, prefix, prefix_end(prefix) or b"\0")

    async def first_created(self, call: UnaryCall | StreamCall, prefix: bytes) -> tuple[int, bytes | None]:
        """Return the oldest key with a prefix, serialized, and the revision of the read.

        The read is serializable. A key that is returned is still the oldest, and its value is current. But
        if there was no key, one may have been created since the read.

        Raises:
            EtcdError: the client may not read the range.
        """
        while True:
            revision, kv = await self.node.background_jobs.reads.finish(
                call.connection, lambda: self.read_first_created(call, prefix)
            )
            if kv is None:
                return revision, None
            key, view = ranges.key_of(kv), self.node.view()
            if self.exists(key, ranges.create_revision_of(kv)):
                return view.revision, view.get(key)

    def read_first_created(
        self, call: UnaryCall | StreamCall, prefix: bytes
    ) -> Steps[tuple[int, bytes | None]]:
        """Run ``first_created`` in steps, so that other requests are answered meanwhile."""
        return self._read_first(call, first_created(prefix))

    def _read_first(
        self, call: UnaryCall | StreamCall, request: RangeRequest
    ) -> Steps[tuple[int, bytes | None]]:
        self._gate.check_range(call, request.key, request.range_end)
        revision, kvs, _, _ = yield from ranges.select_in_steps(self.node.view(), request)
        return revision, kvs[0] if kvs else None

    async def wait_deletes(self, call: UnaryCall, prefix: bytes, entry: QueueEntry) -> int:
        """Wait until all keys with ``prefix`` that are older than a call's own key are deleted.

        This member must have applied ``entry.create_revision``. The call waits for one key at a time, the
        newest, so that each deletion wakes only one call. After a wait, this member has applied everything
        that the cluster had committed. If there is an older key, ``entry.waiting`` becomes true.

        Returns:
            A revision without older keys.

        Raises:
            EtcdError: as a linearizable KV.Range.
        """
        self.check_read(call, prefix)
        older = self._last_waiting.get(prefix)
        self._last_waiting[prefix] = own = entry.key, entry.create_revision
        try:
            while True:
                if older is None or older[1] >= entry.create_revision:
                    revision, older = await self._newest_before(call, prefix, entry.create_revision)
                    if older is None:
                        return revision
                entry.waiting = True
                if self.exists(*older):
                    await self._deletion(call, older[0])
                await self.linearizable_read(call)
                older = None
        finally:
            if self._last_waiting.get(prefix) is own:
                del self._last_waiting[prefix]

    async def _newest_before(
        self, call: UnaryCall, prefix: bytes, create_revision: int
    ) -> tuple[int, CreatedKey | None]:
        """Return the newest key with a prefix that was created before a revision, and the read's revision."""
        request = RangeRequest(
            key=prefix,
            range_end=prefix_end(prefix) or b"\0",
            sort_order=RangeRequest.SortOrder.DESCEND,
            sort_target=RangeRequest.SortTarget.CREATE,
            limit=1,
            max_create_revision=create_revision - 1,
        )
        revision, serialized = await self.node.background_jobs.reads.finish(
            call.connection, lambda: self._read_first(call, request)
        )
        if serialized is None:
            return revision, None
        return revision, (self.shared_key(serialized), ranges.create_revision_of(serialized))

    def shared_key(self, kv: bytes) -> bytes:
        """Return the key of a serialized KeyValue as the index has it. Thousands of calls may keep it."""
        return self.node.view().shared_key(ranges.key_of(kv))

    async def _deletion(self, call: UnaryCall, key: bytes) -> None:
        """Wait until a key that exists is deleted."""
        gone: asyncio.Future[None] = asyncio.get_running_loop().create_future()

        def changed(_key: bytes, kv: bytes | None) -> None:
            if kv is None:
                self._woken_calls.add(partial(settle, gone, None), call.connection)

        observer = self.node.key_observers.observe_key(key, changed)
        try:
            await gone
        finally:
            self.node.key_observers.remove(observer)

    def exists(self, key: bytes, create_revision: int) -> bool:
        """Return whether a key still has this create revision. The read is serializable."""
        kv = self.node.view().get(key)
        return kv is not None and ranges.create_revision_of(kv) == create_revision


def _drop_oldest(revisions: dict[int, T]) -> None:
    """Drop the oldest revision if there are more than calls can wait."""
    if len(revisions) > limits.MAX_WAITING_CALLS:
        del revisions[next(iter(revisions))]


def put_at(key: bytes, revision: int) -> Compare:
    """Return the condition that a key was put last at a revision."""
    return Compare(
        key=key,
        target=Compare.CompareTarget.MOD,
        result=Compare.CompareResult.EQUAL,
        mod_revision=revision,
    )


def created_at(key: bytes, revision: int) -> Compare:
    """Return the condition that a key was created at a revision. Revision 0: the key doesn't exist."""
    return Compare(
        key=key,
        target=Compare.CompareTarget.CREATE,
        result=Compare.CompareResult.EQUAL,
        create_revision=revision,
    )


def first_created(prefix: bytes) -> RangeRequest:
    """Return the request for the oldest key with a prefix."""
    return RangeRequest(
        key=prefix,
        range_end=prefix_end(prefix) or b"\0",
        sort_order=RangeRequest.SortOrder.ASCEND,
        sort_target=RangeRequest.SortTarget.CREATE,
        limit=1,
    )


def put(key: bytes, value: bytes, lease: int) -> RequestOp:
    """Return a put with a lease, as an operation of a transaction."""
    return RequestOp(request_put=PutRequest(key=key, value=value, lease=lease))


def get(key: bytes, *, keys_only: bool = False) -> RequestOp:
    """Return a get, as an operation of a transaction."""
    return RequestOp(request_range=RangeRequest(key=key, keys_only=keys_only))


def queue_key(name: bytes, lease: int) -> bytes:
    """Return the key of a lease in the queue of a lock or election: ``<name>/<lease in hexadecimal>``."""
    return b"%s/%s" % (name, f"{lease:x}".encode())
