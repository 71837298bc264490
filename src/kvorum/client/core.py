"""The calls of etcd's API from which recipes are built: keys, transactions, watches and leases."""

import asyncio
import json
import random
from collections.abc import AsyncIterator, Sequence
from operator import index
from typing import Any, SupportsIndex

from google.protobuf.message import Message

from kvorum.client import limits
from kvorum.client.awaiting import must_await
from kvorum.client.errors import ConflictError
from kvorum.client.expiry import Ttl, put_expiring
from kvorum.client.forgotten_prefix import check_prefix, check_prefixes
from kvorum.client.hidden import hidden_urls
from kvorum.client.keys import KeyRange, Keys, Text, encode, encode_key, key_range
from kvorum.client.lease import AsyncLease
from kvorum.client.mistakes import check_bounded, check_not_negative, check_watch, granted_id
from kvorum.client.operations import (
    Comparison,
    Get,
    LowerBoundError,
    Operation,
    SortBy,
    Txn,
    missing,
    mod_revision,
    value,
)
from kvorum.client.results import (
    DeleteResult,
    KeyValue,
    KeyValues,
    PutResult,
    TxnResult,
    delete_result,
    key_value,
    key_values,
    put_result,
    txn_result,
)
from kvorum.client.transport.calls import only_reads
from kvorum.client.transport.session import ClientSession
from kvorum.client.watch import AsyncWatch
from kvorum.client.watching.stream import WatchStream
from kvorum.errors import ABORTED
from kvorum.proto import rpc_pb2 as pb
from kvorum.runtime.backoff import backoff


class CoreClient:
    """The part of ``AsyncClient`` that recipes use. It imports none of them, so that no cycle arises."""

    def __init__(self, session: ClientSession, timeout_seconds: float | None) -> None:
        self._session = session
        self._timeout = timeout_seconds

    @property
    def closed(self) -> bool:
        """Whether the client was closed."""
        return self._session.closed

    # -- keys ----------------------------------------------------------------------------------------------

    async def get(self, key: Text, *, revision: int = 0, serializable: bool = False) -> KeyValue | None:
        """Return a key with its value, or None if it does not exist.

        Args:
            key: The key.
            revision: Return the key as it was at this revision. 0 means the latest.
            serializable: Read from one member without a quorum, so the result may be stale.
        """
        if revision:
            check_not_negative("revision", revision)
        # ``Get`` would take a seventh of the call's time.
        request = pb.RangeRequest(key=encode_key(key), revision=revision, serializable=serializable)
        kvs = (await self._range(request)).kvs
        return key_value(kvs[0]) if kvs else None

    async def range(
        self,
        keys: Keys,
        *,
        limit: int = 0,
        revision: int = 0,
        sort_by: SortBy | None = None,
        descending: bool = False,
        keys_only: bool = False,
        serializable: bool = False,
    ) -> KeyValues:
        """Return the keys of a range with their values, in one response. For very many keys, use ``scan``.

        Args:
            keys: A key, or a range: ``prefix("jobs/")``.
            limit: The largest number of keys to return. 0 means no limit.
            revision: Return the keys as they were at this revision. 0 means the latest.
            sort_by: What to sort by. The default is the key.
            descending: Sort in descending order.
            keys_only: Leave out the values.
            serializable: Read from one member without a quorum, so the result may be stale.
        """
        wanted = Get(keys, limit, revision, sort_by, descending, keys_only, serializable=serializable)
        return await self._read(wanted)

    async def count(self, keys: Keys, *, revision: int = 0, serializable: bool = False) -> int:
        """Return the number of keys in a range."""
        wanted = Get(keys, revision=revision, count_only=True, serializable=serializable)
        return (await self._read(wanted)).total

    async def pages(
        self, keys: Keys, *, page_size: int = limits.PAGE_KEYS, revision: int = 0, keys_only: bool = False
    ) -> AsyncIterator[Sequence[KeyValue]]:
        """Yield the keys of a range in parts, all as of the same revision.

        Args:
            keys: The range.
            page_size: The largest number of keys in one part.
            revision: The revision to read. 0 means the latest one when the iteration starts.
            keys_only: Leave out the values.
        """
        check_not_negative("page_size", page_size)
        while True:
            found = await self._read(Get(keys, page_size, revision, keys_only=keys_only))
            if found:
                yield found
            if not found.more:
                return
            keys = KeyRange(found[-1].key + b"\0", key_range(keys).end)
            revision = revision or found.revision

    async def scan(
        self, keys: Keys, *, page_size: int = limits.PAGE_KEYS, revision: int = 0, keys_only: bool = False
    ) -> AsyncIterator[KeyValue]:
        """Yield the keys of a range one by one. The arguments are those of ``pages``."""
        async for page in self.pages(keys, page_size=page_size, revision=revision, keys_only=keys_only):
            for kv in page:
                yield kv

    @must_await
    async def put(
        self,
        key: Text,
        value: Text,
        *,
        lease: SupportsIndex | None = 0,
        previous: bool = False,
        ttl: Ttl | None = None,
        keep_lease: bool = False,
    ) -> PutResult:
        """Set a key. Without ``lease``, ``ttl`` or ``keep_lease``, the key no longer expires.

        Args:
            key: The key.
            value: The value. ``str`` is stored as UTF-8.
            lease: The lease to attach the key to, or its ID.
            previous: Return the key-value that is replaced.
            ttl: Delete the key after this many seconds, by a lease of its own that is not renewed. The time
                is rounded up to whole seconds, and to the members' minimum, which is 2 s by default.
            keep_lease: Keep the key's present lease, and so its expiry. Raises KeyNotFoundError if the key
                does not exist.
        """
        attached = granted_id(lease)
        request = pb.PutRequest(key=encode_key(key), value=encode(value), lease=attached, prev_kv=previous)
        if keep_lease:
            request.ignore_lease = True
        if ttl is not None:
            return put_result(await put_expiring(self._session, request, ttl, self._timeout))
        return put_result(await self._session.call("KV/Put", request, pb.PutResponse, self._timeout))

    async def get_json(self, key: Text, default: Any = None) -> Any:
        """Return the value of a key, parsed as JSON, or ``default`` if the key does not exist."""
        found = await self.get(key)
        return default if found is None else found.json()

    @must_await
    async def put_json(
        self,
        key: Text,
        value: Any,
        *,
        lease: SupportsIndex | None = 0,
        ttl: Ttl | None = None,
        keep_lease: bool = False,
    ) -> PutResult:
        """Set a key to a value as JSON. Raises TypeError or ValueError if JSON cannot express it."""
        return await self.put(
            key, json.dumps(value, allow_nan=False), lease=lease, ttl=ttl, keep_lease=keep_lease
        )

    @must_await
    async def delete(self, keys: Keys, *, previous: bool = False) -> DeleteResult:
        """Delete a key or a range. The result is true if there was something to delete.

        Args:
            keys: A key, or a range.
            previous: Return what is deleted.
        """
        check_bounded(keys, "delete")
        start, end = key_range(keys)
        request = pb.DeleteRangeRequest(key=start, range_end=end, prev_kv=previous)
        response = await self._session.call("KV/DeleteRange", request, pb.DeleteRangeResponse, self._timeout)
        if not response.deleted:
            check_prefix(self._session, keys)
        return delete_result(response)

    @must_await
    async def txn(
        self,
        when: Sequence[Comparison] = (),
        then: Sequence[Operation] = (),
        otherwise: Sequence[Operation] = (),
    ) -> TxnResult:
        """Atomically execute ``then`` if all comparisons are true, and ``otherwise`` if not.

            taken = await etcd.txn(when=[missing("lock")], then=[Put("lock", "me")])

        Args:
            when: Comparisons, such as ``version("a") == 1``.
            then: ``Get``, ``Put``, ``Delete`` or ``Txn`` to execute if all comparisons are true.
            otherwise: The operations to execute if a comparison is false.

        Returns:
            The results of the operations. It is true if all comparisons were true.
        """
        txn = Txn(when, then, otherwise)
        try:
            request = txn.message(self._session._settings.namespace)
        except LowerBoundError:
            request = None
        if request is None:  # outside the handler, so that an error of the call has no misleading context
            return await _with_lower_bounds(self, txn)
        repeatable = only_reads(request)
        done = txn_result(
            await self._session.call("KV/Txn", request, pb.TxnResponse, self._timeout, repeatable=repeatable)
        )
        check_prefixes(self._session, txn, done)
        return done

    async def compact(self, revision: int, *, physical: bool = False) -> None:
        """Compact the history, which discards the versions before a revision.

        Args:
            revision: The oldest revision that stays readable.
            physical: Return when the space is free. The timeout then applies only to the connection.
        """
        if index(revision) < 0:
            raise ValueError(f"revision={revision} does not count from the end. Pass the oldest one to keep")
        request = pb.CompactionRequest(revision=revision, physical=physical)
        call = self._session.call_slow if physical else self._session.call
        await call("KV/Compact", request, pb.CompactionResponse, self._timeout)

    # -- watches and leases --------------------------------------------------------------------------------

    def watch(
        self,
        keys: Keys,
        *,
        start_revision: int | None = 0,
        previous: bool = False,
        puts: bool = True,
        deletes: bool = True,
        max_bytes: int = 0,
    ) -> AsyncWatch:
        """Return a watch for a key or a range. It begins now, and its block or first read raises any error.

        The blocking client returns once the watch is active. With asyncio, the watch begins in the
        background, and the event loop's writes to this cluster wait for it. Only entering its block also
        guarantees that it sees what other processes write next; a watch that may have missed that logs a
        warning.

        Args:
            keys: A key, or a range.
            start_revision: The first revision whose changes to return. 0 means now, after the writes of this
                client that have returned. To miss nothing after a ``range``, use its ``revision + 1``.
            previous: Include the previous key-value in each event.
            puts: Return puts.
            deletes: Return deletions.
            max_bytes: End with an EtcdError instead of reading a response that is larger. With 0, a response
                above ``max_message_bytes`` is read in parts.
        """
        check_watch(keys, start_revision)
        check_prefix(self._session, keys)
        start, end = key_range(keys)
        request = pb.WatchCreateRequest(key=start, range_end=end, prev_kv=previous)
        if not puts:
            request.filters.append(pb.WatchCreateRequest.NOPUT)
        if not deletes:
            request.filters.append(pb.WatchCreateRequest.NODELETE)
        return AsyncWatch(WatchStream(self._session, request, start_revision or 0, self._timeout, max_bytes))

    def lease(self, ttl: Ttl) -> AsyncLease:
        """Return a lease that is granted by ``async with`` or ``grant``, and renewed until it is revoked.

        For keys that should expire while this program runs, use ``put`` with ``ttl``, or ``leases.grant``.

        Args:
            ttl: How long the lease lives without a renewal, in seconds.
        """
        return AsyncLease(self._session, ttl, self._timeout)

    # -- any other call ------------------------------------------------------------------------------------

    async def call[R: Message](
        self,
        method: str,
        request: Message,
        response: type[R],
        *,
        repeatable: bool = False,
        endpoint: str | None = None,
    ) -> R:
        """Make any gRPC call with a single response.

        The client's namespace applies to ranges, puts, deletions, transactions and the keys of a lease. With
        a namespace, other requests that name keys, such as those of the Lock service, raise ValueError.

        Args:
            method: ``KV/Range`` and the like. The package is ``etcdserverpb`` unless another is given.
            request: The request message, from ``kvorum.proto``.
            response: The class of the response.
            repeatable: Whether the call only reads, so that it may be retried on another member.
            endpoint: The member to call, or None for any.
        """
        endpoint = hidden_urls(endpoint)
        return await self._session.call(
            method, request, response, self._timeout, repeatable=repeatable, endpoint=endpoint
        )

    def _held(self, condition: Comparison) -> Comparison:
        """Return a condition about a recipe's own key, which clients with another namespace refuse."""
        return Comparison(condition.message, namespace=self._session._settings.namespace)

    async def _read(self, wanted: Get) -> KeyValues:
        found = key_values(await self._range(wanted.message()))
        if not found.total:
            check_prefix(self._session, wanted.keys)
        return found

    async def _range(self, request: pb.RangeRequest) -> pb.RangeResponse:
        return await self._session.call("KV/Range", request, pb.RangeResponse, self._timeout, repeatable=True)


async def pause_after_conflict(attempt: int) -> None:
    """Wait for a random time, so that the clients of a conflict do not meet again."""
    longest = backoff(attempt, limits.FIRST_CONFLICT_SECONDS, limits.LONGEST_CONFLICT_SECONDS)
    await asyncio.sleep(random.uniform(0, longest))


async def _with_lower_bounds(client: CoreClient, txn: Txn) -> TxnResult:
    """Execute a transaction with ``value(keys) >= bound``, which etcd's protocol cannot express.

    The protocol has ``==``, ``!=``, ``<`` and ``>``. The other comparisons become ``<`` or ``>`` with the
    neighbour of their bound, but a value has no next smaller one: ``a``, ``az``, ``azz`` and so on all
    precede ``b``. So the client reads the smallest value, decides the comparison, and wraps the transaction
    in another one, whose conditions hold only while that decision is right. If they fail, it begins again.
    """
    for attempt in range(1, limits.TRANSACTION_ATTEMPTS + 1):
        guards: list[Comparison] = []
        decided = await _decided(client, txn, guards)
        guarded = await client.txn(when=guards, then=[decided])
        if guarded:
            (result,) = guarded.results
            assert isinstance(result, TxnResult)
            return result
        await pause_after_conflict(attempt)
    raise ConflictError(ABORTED, "other clients have changed a value compared with >= in each attempt")


async def _decided(client: CoreClient, txn: Txn, guards: list[Comparison]) -> Txn:
    """Return the transaction without such comparisons, and add the conditions under which it is the same.

    The members evaluate the comparisons of nested transactions before any write, as they do the guards.
    """

    async def branch(operations: Sequence[Operation]) -> list[Operation]:
        return [await _decided(client, one, guards) if isinstance(one, Txn) else one for one in operations]

    when = []
    for comparison in txn.when:
        keys = KeyRange(comparison.message.key, comparison.message.range_end)
        if not comparison.or_equal:
            when.append(comparison)
        elif not await _is_at_least(client, keys, comparison.message.value, guards):
            when.append(value(keys) < b"")  # never true
    return Txn(when, await branch(txn.then), await branch(txn.otherwise))


async def _is_at_least(client: CoreClient, keys: KeyRange, bound: bytes, guards: list[Comparison]) -> bool:
    """Decide one comparison. Its guards tolerate as many changes of the keys as they can."""
    found = await client.range(keys, limit=1, sort_by="value")
    if not found:
        guards.append(missing(keys))
        return False
    smallest = found[0]
    if smallest.value < bound:
        guards.append(value(smallest.key) < bound)
        return False
    if smallest.value > bound:
        guards.append(value(keys) > bound)
        return True
    guards.append(value(smallest.key) == bound)
    if keys.end:
        guards.append(mod_revision(keys) <= found.revision)
    return True
