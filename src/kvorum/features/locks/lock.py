"""The Lock service. The oldest key under a name holds the lock; each client waits for all older keys.

A Lock call creates the key ``<name>/<lease>``, bound to the lease, unless that key exists. Then it waits
until all older keys under the name are deleted. After the wait it checks that its own key still exists.
Without this check, a client whose lease expired meanwhile would hold the lock together with the next client
in the queue (etcd issue 11456). ``queues.py`` has the rules for calls that are cancelled or repeated.

The transaction that creates the key doesn't look for older keys, as it does in etcd. Every member would have
to read all keys of the queue, and all writes would wait meanwhile.

Source: etcd ``server/etcdserver/api/v3lock/lock.go``, ``client/v3/concurrency/mutex.go``.
"""

from dataclasses import dataclass
from functools import partial
from typing import Final, final

from kvorum import errors
from kvorum.api.v3.blocking_calls import without_code
from kvorum.api.v3.service import Methods, parse
from kvorum.api.v3.shared import V3Api
from kvorum.base.key_range import queue_key
from kvorum.errors import EtcdError, known_error
from kvorum.features.locks.local_client import created_at, get, put
from kvorum.features.locks.queues import QueueEntry, Queues
from kvorum.net.grpc.unary_call import UnaryCall
from kvorum.proto.rpc_pb2 import DeleteRangeRequest, TxnRequest
from kvorum.proto.v3lock_pb2 import LockRequest, LockResponse, UnlockRequest
from kvorum.state import request_numbers
from kvorum.state.apply.applier import Result

ERR_SESSION_EXPIRED: Final = known_error(errors.UNKNOWN, "mutex: session is expired")


@final
@dataclass(eq=False)
class LockService:
    v3: V3Api
    queues: Queues

    def install(self, server: Methods) -> None:
        server.unary("/v3lockpb.Lock/Lock", self.lock)
        server.unary("/v3lockpb.Lock/Unlock", self.unlock)

    def lock(self, call: UnaryCall, body: bytes) -> None:
        """Answer when the client's key is the oldest under the name."""
        request = parse(LockRequest, body)
        entry = QueueEntry(self.queues)
        name_bytes = len(request.name)
        self.v3.blocking_calls.start(call, self._lock(call, request, entry), entry, name_bytes=name_bytes)

    async def _lock(self, call: UnaryCall, request: LockRequest, entry: QueueEntry) -> bytes:
        client = self.queues.client
        lease = await client.session(call, request.lease)
        client.check_read(call, request.name + b"/")
        await entry.join(call, _creation(queue_key(request.name, lease), lease))
        revision, own = await entry.wait(call)
        if own is None:
            raise ERR_SESSION_EXPIRED
        return self.v3.responder.header(revision) + LockResponse(key=own[0]).SerializeToString()

    def unlock(self, call: UnaryCall, body: bytes) -> None:
        """Delete the key that a Lock call returned."""
        key = parse(UnlockRequest, body).key
        if not key:
            raise without_code(errors.ERR_EMPTY_KEY())
        request = DeleteRangeRequest(key=key)
        try:
            self.v3.writes.propose(call, request_numbers.DELETE_RANGE, request, partial(self._unlocked, call))
        except EtcdError as refused:
            raise without_code(refused) from None

    def _unlocked(self, call: UnaryCall, result: Result) -> None:
        if result.error is not None:
            call.fail(errors.UNKNOWN, result.error.message)
        else:
            self.v3.responder.reply(call, result.revision or self.v3.responder.revision, b"")


def _creation(key: bytes, lease: int) -> TxnRequest:
    """Return the transaction that creates a key. Like etcd's, it needs a ``--max-txn-ops`` of two."""
    own = get(key, keys_only=True)
    return TxnRequest(compare=[created_at(key, 0)], success=[put(key, b"", lease), own], failure=[own])
