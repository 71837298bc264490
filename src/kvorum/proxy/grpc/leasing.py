"""``--experimental-leasing-prefix``: linearizable reads of single keys from the proxy's memory.

A proxy that reads a key also creates its leasing key, whose name is the prefix and the key. The leasing key
is on the proxy's own lease. While it exists, the proxy owns the key: no other client writes it. So the
proxy can answer further reads by itself, even while it cannot reach the members.

A write checks, in the same transaction, that no other proxy owns the key. If one does, the writer sets the
leasing key to ``REVOKE``. The owner forgets its answers and deletes the leasing key, and the writer tries
again. All writers of these keys must use a proxy with the same prefix. This is the protocol of etcd's
``client/v3/leasing``, so proxies of etcd and of Kvorum can share a prefix.

An answer from memory is never old:

* It was read while the proxy owned the key, and no write through this proxy was running.
* A write through this proxy removes the answers. If its result is unknown, the proxy gives the key back. The
  write may still be applied later, but only if no leasing key was created since then.
* The proxy stops using its answers before its lease can expire, by its own clock.
* A key on a lease is not kept in memory, because it expires without a write.
* Nor is the answer that a key does not exist, unlike in etcd. The members themselves create such keys, with
  leases, for the Lock and Election services.
"""

import asyncio
from collections import OrderedDict
from collections.abc import Awaitable, Callable, Iterable, Sequence
from dataclasses import dataclass, field
from typing import Final, final

from kvorum.base.key_range import prefix_end
from kvorum.client.namespace import Namespace
from kvorum.client.transport.ends import may_resume
from kvorum.errors import ERR_TIMEOUT, EtcdError
from kvorum.proto import rpc_pb2
from kvorum.proto.kv_pb2 import Event, KeyValue
from kvorum.proxy.grpc.kv import parsed_txn, written_intervals
from kvorum.proxy.grpc.passthrough import MethodWrapper, SendRequest
from kvorum.proxy.grpc.proxy_lease import ProxyLease
from kvorum.proxy.grpc.upstream import CREDENTIALS, HAS_LEADER, Metadata, Upstream
from kvorum.proxy.limits import (
    PROXY_GRACE_SECONDS,
    PROXY_LEASED_KEYS,
    PROXY_LEASED_RESPONSE_BYTES,
    PROXY_LEASING_BATCH,
    PROXY_LEASING_PAUSE_SECONDS,
    PROXY_LEASING_WAIT_SECONDS,
    PROXY_STREAM_RETRY_SECONDS,
)
from kvorum.telemetry.logging import Logger

_TXN: Final = "/etcdserverpb.KV/Txn"
_REVOKE: Final = b"REVOKE"
_TTL: Final = 60
"""Seconds until others can write the keys of a proxy that has crashed, as in etcd."""
_CALL_SECONDS: Final = 10.0
"""Longest wait for a response. Members answer within seven seconds."""
_RETRY_SECONDS: Final = 1.0
"""Longest pause before a write tries again whether the owners have given its keys back."""
_LONGEST_KEY: Final = 4096
"""Bytes of the longest key that the proxy owns. A transaction names up to PROXY_LEASING_BATCH leasing keys,
each twice, and must be shorter than the members' ``--max-request-bytes`` (1.5 MiB)."""

type Interval = tuple[bytes, bytes]
type Send = Callable[[bytes, SendRequest, Metadata], Awaitable[bytes]]


class _MissedEventsError(Exception):
    """The members have ended the watch of the leasing keys, so owners may have been asked in vain."""


@final
@dataclass(slots=True)
class _OwnedKey:
    revision: int
    """The revision that created the leasing key."""
    answers: dict[bool, bytes] = field(default_factory=dict)
    """The responses with the value and without it, by ``keys_only``."""
    writes: int = 0
    """Writes through this proxy that are running."""
    changes: int = 0
    """How many writes have begun or ended."""


@final
class LeasedKeys:
    """The keys that this proxy owns, and the requests of the KV service that depend on them."""

    def __init__(self, upstream: Upstream, namespace: Namespace, prefix: bytes, log: Logger) -> None:
        self._upstream: Final = upstream
        self._namespace: Final = namespace.prefix
        self._prefix: Final = namespace.prefix + prefix
        self._end: Final = prefix_end(self._prefix) or b"\0"
        self._log: Final = log
        self._loop: Final = asyncio.get_running_loop()
        self._session: ProxyLease | None = None
        self._owned: Final[OrderedDict[bytes, _OwnedKey]] = OrderedDict()
        """Least recently read first."""
        self._paused: Final[OrderedDict[bytes, float]] = OrderedDict()
        """When a key was given back, or could not be acquired. This proxy does not try again for a moment, so
        that others can write the key."""
        self._unwanted: Final[dict[bytes, int]] = {}
        """Leasing keys to delete, with the revisions that created them."""
        self._has_unwanted: Final = asyncio.Event()
        self._deleted: Final = asyncio.Event()
        """Set and cleared again when leasing keys are deleted."""

        self.senders: Final[dict[str, Send]] = {
            "Range": self.range,
            "Put": self.put,
            "DeleteRange": self.delete_range,
            "Txn": self.txn,
        }

    def wrap(self, inner: MethodWrapper, send_leased: Send) -> MethodWrapper:
        """Return ``inner``, whose requests are sent by one of this object's methods."""

        async def wrapper(message: bytes, send: SendRequest, metadata: Metadata) -> bytes:
            return await inner(message, lambda request: send_leased(request, send, metadata), metadata)

        return wrapper

    # --- requests -----------------------------------------------------------------------------------------

    async def range(self, message: bytes, send: SendRequest, metadata: Metadata) -> bytes:
        """Answer a read of one key from memory if possible."""
        request = rpc_pb2.RangeRequest.FromString(message)
        session = self._session
        plain = rpc_pb2.RangeRequest(key=request.key, keys_only=request.keys_only)
        if session is None or request != plain or any(name in CREDENTIALS for name, _ in metadata):
            return await send(message)
        owned = self._owned.get(request.key)
        if owned is None or not session.is_good:
            return await self._acquire(request, session, send)
        kept = owned.answers.get(request.keys_only)
        if kept is not None:
            self._owned.move_to_end(request.key)
            return kept
        changes = owned.changes
        if request.keys_only:
            answer, may_keep = await self._read_keys_only(request, metadata)
        else:
            answer, may_keep = await send(message), True
        # The answer may be older than a write that has overlapped the read, or that is still in flight.
        if may_keep and not owned.writes and owned.changes == changes:
            _keep(owned, answer, keys_only=request.keys_only)
        return answer

    async def put(self, message: bytes, _: SendRequest, metadata: Metadata) -> bytes:
        request = rpc_pb2.PutRequest.FromString(message)
        done = await self._write(rpc_pb2.RequestOp(request_put=request), [(request.key, b"")], metadata)
        return _first_response(done, "response_put")

    async def delete_range(self, message: bytes, _: SendRequest, metadata: Metadata) -> bytes:
        request = rpc_pb2.DeleteRangeRequest.FromString(message)
        operation = rpc_pb2.RequestOp(request_delete_range=request)
        done = await self._write(operation, [(request.key, request.range_end)], metadata)
        return _first_response(done, "response_delete_range")

    async def txn(self, message: bytes, send: SendRequest, metadata: Metadata) -> bytes:
        request = parsed_txn(message)
        written = list(dict.fromkeys(written_intervals(request)))
        if not written:
            return await send(message)
        done = await self._write(rpc_pb2.RequestOp(request_txn=request), written, metadata)
        return _first_response(done, "response_txn")

    # --- the session --------------------------------------------------------------------------------------

    async def run(self) -> None:
        """Hold a lease for the leasing keys until cancelled. A lost lease is replaced."""
        while True:
            session = ProxyLease(self._upstream, _TTL)
            try:
                await session.grant()
                self._session = session
                async with asyncio.TaskGroup() as tasks:
                    helpers = [tasks.create_task(self._follow(session)), tasks.create_task(self._delete())]
                    await session.keep_alive()
                    for helper in helpers:
                        helper.cancel()
            except* (EtcdError, _MissedEventsError) as errors:
                self._log.warn("failed to keep the lease of leased keys", error=errors.exceptions[0])
            finally:
                self._session = None
                self._owned.clear()
                self._unwanted.clear()
                self._has_unwanted.clear()
                await self._revoke(session)
            await asyncio.sleep(1)

    async def _revoke(self, session: ProxyLease) -> None:
        """Revoke a lease, so that others need not wait until it expires."""
        if session.lease:
            try:
                async with asyncio.timeout(PROXY_GRACE_SECONDS):
                    await session.revoke()
            except (EtcdError, TimeoutError) as error:
                self._log.debug("failed to revoke the lease of leased keys", error=str(error))

    async def _follow(self, session: ProxyLease) -> None:
        """Watch the leasing keys until cancelled. Raises _MissedEventsError."""
        revision = session.revision + 1
        while True:
            create = rpc_pb2.WatchCreateRequest(
                key=self._prefix, range_end=self._end, start_revision=revision
            )
            try:
                async with self._upstream.watch_stream((HAS_LEADER,)) as stream:
                    stream.write(rpc_pb2.WatchRequest(create_request=create).SerializeToString())
                    while (message := await stream.read()) is not None:
                        response = rpc_pb2.WatchResponse.FromString(message)
                        if response.canceled:
                            raise _MissedEventsError(response.cancel_reason)
                        self._handle(response.events, session)
                        if response.events:  # the header's revision may be newer than events that follow
                            revision = response.events[-1].kv.mod_revision + 1
            except EtcdError as error:
                if not may_resume(error.code, error.message):
                    raise _MissedEventsError(error.message) from None
                self._log.debug("lost the watch of leased keys", error=error.message)
            await asyncio.sleep(PROXY_STREAM_RETRY_SECONDS)

    def _handle(self, events: Iterable[Event], session: ProxyLease) -> None:
        """Give back keys that others want to write, and wake writers whose keys were given back."""
        is_deleted = False
        for event in events:
            pair = event.kv
            if event.type == Event.DELETE:
                is_deleted = True
                owned = self._owned.get(key := self._key_of(pair.key))
                if owned is None:
                    self._pause(key)  # the answer that makes this proxy the owner may arrive later
                elif owned.revision < pair.mod_revision:  # a client has deleted it
                    del self._owned[key]
            elif pair.value == _REVOKE and pair.lease == session.lease:
                self._give_back(self._key_of(pair.key), pair.create_revision)
        if is_deleted:
            self._deleted.set()
            self._deleted.clear()

    async def _delete(self) -> None:
        """Delete unwanted leasing keys until cancelled."""
        size = PROXY_LEASING_BATCH
        while True:
            await self._has_unwanted.wait()
            batch = dict(list(self._unwanted.items())[:size])
            request = rpc_pb2.TxnRequest()
            for key, revision in batch.items():
                leasing_key = self._leasing_key(key)
                step = request.success.add().request_txn
                step.compare.append(_created(leasing_key, b"", rpc_pb2.Compare.EQUAL, revision))
                step.success.add().request_delete_range.key = leasing_key
            try:
                await self._call(request, ())
            except EtcdError:
                size = max(1, size // 2)  # the members may allow fewer operations (--max-txn-ops)
                await asyncio.sleep(PROXY_STREAM_RETRY_SECONDS)
                continue
            size = PROXY_LEASING_BATCH
            for key, revision in batch.items():
                if self._unwanted.get(key) == revision:
                    del self._unwanted[key]
            if not self._unwanted:
                self._has_unwanted.clear()

    # --- owned keys ---------------------------------------------------------------------------------------

    async def _read_keys_only(self, request: rpc_pb2.RangeRequest, metadata: Metadata) -> tuple[bytes, bool]:
        """Return the response, and whether the key has no lease. etcd 3.7 omits it from such a response."""
        read = rpc_pb2.RequestOp(request_range=request)
        txn = rpc_pb2.TxnRequest(compare=[_on_no_lease(request.key)], success=[read], failure=[read])
        answer = await self._upstream.unary(_TXN, txn.SerializeToString(), metadata, repeatable=True)
        done = rpc_pb2.TxnResponse.FromString(answer)
        return _first_response(done, "response_range"), done.succeeded

    async def _acquire(self, request: rpc_pb2.RangeRequest, session: ProxyLease, send: SendRequest) -> bytes:
        """Read a key, and try to become its owner."""
        key, message = request.key, request.SerializeToString()
        began = self._loop.time()
        last = self._paused.get(key)
        is_paused = last is not None and began - last < PROXY_LEASING_PAUSE_SECONDS
        if is_paused or not session.is_good or len(key) > _LONGEST_KEY:
            return await send(message)
        leasing_key = self._leasing_key(key)
        read = rpc_pb2.RequestOp(request_range=request)
        take = rpc_pb2.RequestOp(request_put=rpc_pb2.PutRequest(key=leasing_key, lease=session.lease))
        txn = rpc_pb2.TxnRequest(
            compare=[
                _created(leasing_key, b"", rpc_pb2.Compare.EQUAL, 0),
                _created(key, b"", rpc_pb2.Compare.GREATER, 0),
                _on_no_lease(key),
            ],
            success=[read, take],
            failure=[read],
        )
        try:
            done = await self._call(txn, ())
        except EtcdError:  # for example, the members' quota is exceeded
            return await send(message)
        data = _first_response(done, "response_range")
        if not done.succeeded:  # another proxy owns the key, it does not exist, or it is on a lease
            self._pause(key)
        elif (
            session is not self._session
            or self._paused.get(key, 0.0) >= began
            or self._loop.time() - began > PROXY_LEASING_PAUSE_SECONDS  # _paused may be incomplete
        ):
            self._discard(key, done.header.revision)
        else:
            owned = self._owned[key] = _OwnedKey(done.header.revision)
            _keep(owned, data, keys_only=request.keys_only)
            while len(self._owned) > PROXY_LEASED_KEYS:
                oldest = next(iter(self._owned))
                self._discard(oldest, self._owned.pop(oldest).revision)
        return data

    def _give_back(self, key: bytes, revision: int) -> None:
        """Stop owning a key. ``revision`` created its leasing key."""
        self._owned.pop(key, None)
        self._pause(key)
        self._discard(key, revision)

    def _pause(self, key: bytes) -> None:
        now = self._loop.time()
        self._paused[key] = now
        self._paused.move_to_end(key)
        while now - next(iter(self._paused.values())) > PROXY_LEASING_PAUSE_SECONDS:
            self._paused.popitem(last=False)

    def _discard(self, key: bytes, revision: int) -> None:
        self._unwanted[key] = revision
        self._has_unwanted.set()

    # --- writes -------------------------------------------------------------------------------------------

    async def _write(
        self, operation: rpc_pb2.RequestOp, written: Sequence[Interval], metadata: Metadata
    ) -> rpc_pb2.TxnResponse:
        """Run an operation once no other proxy owns a key that it writes. Raises EtcdError."""
        end = self._loop.time() + PROXY_LEASING_WAIT_SECONDS
        while self._loop.time() < end:
            owned = {key: self._owned[key] for key, end in written if not end and key in self._owned}
            request = rpc_pb2.TxnRequest(success=[operation])
            for start, stop in written:
                ours = 0 if start not in owned or stop else owned[start].revision
                leasing_key, leasing_end = self._leasing_key(start), self._leasing_end(stop)
                request.compare.append(_created(leasing_key, leasing_end, rpc_pb2.Compare.LESS, ours + 1))
                read = rpc_pb2.RangeRequest(key=leasing_key, range_end=leasing_end, limit=PROXY_LEASING_BATCH)
                request.failure.add(request_range=read)
            for one in owned.values():
                one.answers.clear()
                one.changes += 1
                one.writes += 1
            try:
                done = await self._call(request, metadata)
            except BaseException:  # the members may still apply it
                for key, one in owned.items():
                    if self._owned.get(key) is one:
                        self._give_back(key, one.revision)
                raise
            finally:
                for one in owned.values():
                    one.changes += 1
                    one.writes -= 1
            if done.succeeded:
                return done
            await self._ask_owners(
                [pair for part in done.responses for pair in part.response_range.kvs], metadata
            )
        raise ERR_TIMEOUT

    async def _ask_owners(self, pairs: Sequence[KeyValue], metadata: Metadata) -> None:
        """Ask the owners of leasing keys to delete them, and wait for a moment."""
        session = self._session
        request = rpc_pb2.TxnRequest()
        for pair in pairs:
            if session is not None and pair.lease == session.lease:
                self._give_back(self._key_of(pair.key), pair.create_revision)
            elif pair.value != _REVOKE and len(request.success) < PROXY_LEASING_BATCH:
                step = request.success.add().request_txn
                step.compare.append(_created(pair.key, b"", rpc_pb2.Compare.EQUAL, pair.create_revision))
                step.success.add(
                    request_put=rpc_pb2.PutRequest(key=pair.key, value=_REVOKE, ignore_lease=True)
                )
        deleted = self._loop.create_task(self._deleted.wait())
        try:
            if request.success:
                await self._call(request, metadata)
            await asyncio.wait((deleted,), timeout=_RETRY_SECONDS)
        finally:
            deleted.cancel()

    async def _call(self, request: rpc_pb2.TxnRequest, metadata: Metadata) -> rpc_pb2.TxnResponse:
        answer = await self._upstream.unary(
            _TXN, request.SerializeToString(), metadata, _CALL_SECONDS, repeatable=False
        )
        return rpc_pb2.TxnResponse.FromString(answer)

    # --- names --------------------------------------------------------------------------------------------

    def _leasing_key(self, key: bytes) -> bytes:
        return self._prefix + key[len(self._namespace) :]

    def _leasing_end(self, end: bytes) -> bytes:
        """Return the end of the leasing keys for keys that end here."""
        if not end:
            return b""
        return self._leasing_key(end) if end != b"\0" and end.startswith(self._namespace) else self._end

    def _key_of(self, leasing_key: bytes) -> bytes:
        return self._namespace + leasing_key[len(self._prefix) :]


def _keep(owned: _OwnedKey, answer: bytes, *, keys_only: bool) -> None:
    """Keep an answer in memory, unless it is too long, the key does not exist, or it is on a lease."""
    if len(answer) > PROXY_LEASED_RESPONSE_BYTES:
        return
    pairs = rpc_pb2.RangeResponse.FromString(answer).kvs
    if pairs and not pairs[0].lease:
        owned.answers[keys_only] = answer


def _first_response(done: rpc_pb2.TxnResponse, kind: str) -> bytes:
    """Return the response to the operation with which a transaction begins, as if it had run alone."""
    answer = getattr(done.responses[0], kind)
    answer.header.CopyFrom(done.header)
    return bytes(answer.SerializeToString())


def _on_no_lease(key: bytes) -> rpc_pb2.Compare:
    return rpc_pb2.Compare(key=key, target=rpc_pb2.Compare.LEASE, result=rpc_pb2.Compare.EQUAL, lease=0)


def _created(key: bytes, end: bytes, result: rpc_pb2.Compare.CompareResult, revision: int) -> rpc_pb2.Compare:
    """Return the comparison of the revision that created a key, which is 0 if it does not exist."""
    return rpc_pb2.Compare(
        key=key, range_end=end, target=rpc_pb2.Compare.CREATE, result=result, create_revision=revision
    )
