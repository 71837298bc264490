"""``AsyncClient``, the client for asyncio. ``Client`` offers the same to other programs."""

import asyncio
import json
import os
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from numbers import Real
from operator import index
from typing import Any, SupportsIndex, final, overload

from google.protobuf.message import Message

from kvorum.client import limits
from kvorum.client.address import parse_endpoints
from kvorum.client.admin import AsyncLeases, AsyncMaintenance, AsyncMembers, AsyncRoles, AsyncUsers
from kvorum.client.expiry import Seconds, Ttl, put_expiring, seconds_of
from kvorum.client.hidden import hidden, hidden_urls, hidden_user
from kvorum.client.interruptions.blocks import guarded_async
from kvorum.client.keys import EVERYTHING, KeyRange, Keys, Text, encode, key_range
from kvorum.client.lease import AsyncLease
from kvorum.client.lower_bounds import execute
from kvorum.client.mistakes import (
    OMITTED,
    check_bounded,
    check_granted,
    check_not_negative,
    check_range,
    check_watch,
)
from kvorum.client.operations import Comparison, Get, LowerBoundError, Operation, SortBy, Txn
from kvorum.client.recipes.barrier import AsyncBarrier
from kvorum.client.recipes.cached import AsyncCached
from kvorum.client.recipes.current import watch_for_callback
from kvorum.client.recipes.election import AsyncElection
from kvorum.client.recipes.lock import AsyncLock
from kvorum.client.recipes.misuse import check_recipe
from kvorum.client.recipes.queue import AsyncQueue
from kvorum.client.recipes.registry import AsyncRegistry
from kvorum.client.recipes.semaphore import AsyncSemaphore
from kvorum.client.recipes.transaction import AsyncTransaction, create, transact
from kvorum.client.results import (
    DeleteResult,
    Event,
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
from kvorum.client.security import Tls, check_tls, hidden_tls
from kvorum.client.subscription import AsyncSubscription, check_callbacks
from kvorum.client.transport.calls import only_reads
from kvorum.client.transport.connection import options_for
from kvorum.client.transport.session import ClientSession, ClientSettings
from kvorum.client.transport.tracing import CallTracing, Tracer
from kvorum.client.watch import AsyncWatch
from kvorum.proto import rpc_pb2 as pb


@final
@guarded_async
class AsyncClient:
    """A client of an etcd or Kvorum cluster.

        async with AsyncClient("localhost:2379") as etcd:
            await etcd.put("greeting", "hello")
            found = await etcd.get("greeting")

    The client connects to all endpoints at the first call, balances calls among them round-robin, and avoids
    members that fail. A call waits for a usable member until its timeout, unless the TLS settings are
    certainly wrong. A write is retried only if it has certainly not been executed.

    All methods raise ``EtcdError`` or one of its subclasses.
    """

    def __init__(
        self,
        endpoints: str | Sequence[str] = "localhost:2379",
        *,
        user: str = "",
        password: str = "",
        token: str = "",
        tls: Tls | None = None,
        timeout: Seconds | None = limits.CALL_SECONDS,
        max_message_bytes: int = limits.MESSAGE_BYTES,
        tracer: Tracer | None = None,
        namespace: Text = OMITTED,
    ) -> None:
        """Create a client. This does not connect yet.

        Args:
            endpoints: ``host:port``, or URLs with ``http``, ``https`` or ``unix``; give several as a list or
                separated by commas.
            user: The user name for authentication. The client gets a new token whenever it needs one.
            password: The user's password.
            token: A token to use instead of a user.
            tls: TLS certificates, needed unless the members use certificates that this machine trusts.
            timeout: The timeout of each call in seconds, or None for no limit.
            max_message_bytes: The largest response to accept.
            tracer: An OpenTelemetry tracer, which gets a span for each call.
            namespace: A prefix for the keys of all calls, watches and recipes, such as ``/app/``. Results
                do not show it. It is prepended as it is, so end it with a separator.

        Raises:
            ValueError: An endpoint or the token is malformed, or a setting would have no effect.
            OSError: A certificate cannot be read.
        """
        endpoints, user = hidden_urls(endpoints), hidden_user(user)
        password, token, tls = hidden(password), hidden(token), hidden_tls(tls)
        addresses = parse_endpoints(endpoints, strict=True)
        _check_identity(user, password, token)
        _check_message_bytes(max_message_bytes)
        if tls is not None:
            check_tls(tls, addresses)
        if not isinstance(namespace, str | bytes):
            raise TypeError(f'namespace is str or bytes, such as "/app/", not {type(namespace).__name__}')
        if not namespace and namespace is not OMITTED:
            raise ValueError(
                'namespace is empty, so calls would reach all keys. Pass "/app/", or leave it out'
            )
        seconds = seconds_of(timeout, "timeout")
        if seconds is not None and seconds <= 0:
            raise ValueError(f"timeout={timeout} leaves no time for a call. Use timeout=None for no limit")
        self._session = ClientSession(
            ClientSettings(
                addresses,
                options_for(tls, addresses),
                user,
                password,
                token,
                max_message_bytes,
                None if tracer is None else CallTracing(tracer),
                namespace=encode(namespace),
            )
        )
        self._session.may_get_password = True
        self._timeout = seconds
        self._is_copy = False

    def __repr__(self) -> str:
        user = os.fsdecode(self._session._settings.user or "").partition(":")[0]  # may be `user:password`
        parts = [self._session.endpoints, user and f"user={user!r}", f"timeout={self._timeout}"]
        if namespace := self._session._settings.namespace:
            parts.append(f"namespace={namespace!r}")
        return f"<AsyncClient {', '.join(filter(None, parts))}{', closed' if self.closed else ''}>"

    async def __aenter__(self) -> AsyncClient:
        self._check_block()
        return self

    def _check_block(self) -> None:
        if self._is_copy:
            raise TypeError("this block would close the original client. Use `with_timeout` without `with`")

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Close the connections. The client's leases are no longer renewed."""
        await self._session.close()

    async def _close_unused(self) -> None:
        """Close a blocking client to which nothing refers, as soon as it has no lease to renew."""
        while self._session.renewals.active:  # noqa: ASYNC110 - this is rare, and not urgent
            await asyncio.sleep(limits.IDLE_RENEWALS_SECONDS)
        await self._session.close()

    def set_password(self, password: str) -> None:
        """Use another password for the next login, also in the clients of ``with_timeout``.

        Call this just before or after the password is changed in the cluster. In between, calls may raise
        AuthenticationError, while watches and the renewals of leases keep trying.
        """
        password = hidden(password)
        if not (password and self._session._settings.user):
            raise ValueError("set_password needs a password, and a client that was created with user=...")
        _check_identity(self._session._settings.user, password, "")
        self._session.set_password(password)

    async def set_endpoints(self, endpoints: str | Sequence[str]) -> None:
        """Use other endpoints of the same cluster, also in the clients of ``with_timeout``.

        Leases and locks stay. A watch stays with its member until that fails, and then resumes at a new one.
        After an error, the client keeps its endpoints.

        Raises:
            ValueError: An endpoint is malformed, would end the use of TLS, or belongs to another cluster.
            UnavailableError: None of them responds, or they belong to different clusters.
        """
        endpoints = hidden_urls(endpoints)
        await self._session.set_endpoints(parse_endpoints(endpoints, strict=True), self._timeout)

    @property
    def closed(self) -> bool:
        """Whether the client was closed."""
        return self._session.closed

    def with_timeout(self, seconds: Seconds | None) -> AsyncClient:
        """Return a client with another timeout: ``etcd.with_timeout(1).get("a")``.

        The two clients share their connections. Closing one of them closes both.
        """
        return self._of(self._session, seconds_of(seconds, "timeout"))

    @staticmethod
    def _of(session: ClientSession, timeout_seconds: float | None) -> AsyncClient:
        """Return a client that uses existing connections."""
        client = object.__new__(AsyncClient)
        client._session, client._timeout, client._is_copy = session, timeout_seconds, True
        return client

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
        request = pb.RangeRequest(key=encode(key), revision=revision, serializable=serializable)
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
        return key_values(await self._range(wanted.message()))

    async def count(self, keys: Keys, *, revision: int = 0, serializable: bool = False) -> int:
        """Return the number of keys in a range."""
        wanted = Get(keys, revision=revision, count_only=True, serializable=serializable)
        return (await self._range(wanted.message())).count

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
        check_range(keys)
        check_not_negative("page_size", page_size)
        start, end = key_range(keys)
        while True:
            wanted = Get(KeyRange(start, end), page_size, revision, keys_only=keys_only)
            found = key_values(await self._range(wanted.message()))
            if found:
                yield found
            if not found.more:
                return
            start = found[-1].key + b"\0"
            revision = revision or found.revision

    async def scan(
        self, keys: Keys, *, page_size: int = limits.PAGE_KEYS, revision: int = 0, keys_only: bool = False
    ) -> AsyncIterator[KeyValue]:
        """Yield the keys of a range one by one. The arguments are those of ``pages``."""
        async for page in self.pages(keys, page_size=page_size, revision=revision, keys_only=keys_only):
            for kv in page:
                yield kv

    async def put(
        self,
        key: Text,
        value: Text,
        *,
        lease: SupportsIndex = 0,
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
        check_granted(lease)
        request = pb.PutRequest(key=encode(key), value=encode(value), lease=index(lease), prev_kv=previous)
        if keep_lease:
            request.ignore_lease = True
        if ttl is not None:
            return put_result(await put_expiring(self._session, request, ttl, self._timeout))
        return put_result(await self._session.call("KV/Put", request, pb.PutResponse, self._timeout))

    async def create(
        self, key: Text, value: Text, *, lease: SupportsIndex = 0, ttl: Ttl | None = None
    ) -> bool:
        """Set a key only if it does not exist, and return whether this call has created it.

        ``lease`` and ``ttl`` are as in ``put``. A key that exists keeps its value and its expiry.
        """
        check_granted(lease)
        return await create(self, key, value, index(lease), ttl)

    async def get_json(self, key: Text, default: Any = None) -> Any:
        """Return the value of a key, parsed as JSON, or ``default`` if the key does not exist."""
        found = await self.get(key)
        return default if found is None else found.json()

    async def put_json(
        self,
        key: Text,
        value: Any,
        *,
        lease: SupportsIndex = 0,
        ttl: Ttl | None = None,
        keep_lease: bool = False,
    ) -> PutResult:
        """Set a key to a value as JSON. Raises TypeError or ValueError if JSON cannot express it."""
        return await self.put(
            key, json.dumps(value, allow_nan=False), lease=lease, ttl=ttl, keep_lease=keep_lease
        )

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
        return delete_result(response)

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
            return await execute(self, txn)
        repeatable = only_reads(request)
        return txn_result(
            await self._session.call("KV/Txn", request, pb.TxnResponse, self._timeout, repeatable=repeatable)
        )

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
        start_revision: int = 0,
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
        return AsyncWatch(
            self._session,
            keys,
            start_revision,
            previous=previous,
            puts=puts,
            deletes=deletes,
            max_bytes=max_bytes,
            timeout_seconds=self._timeout,
        )

    async def on_change(
        self,
        keys: Keys,
        callback: Callable[[Event], object],
        *,
        on_error: Callable[[Exception], object] | None = None,
        start_revision: int = 0,
        previous: bool = False,
        puts: bool = True,
        deletes: bool = True,
        current: bool = False,
    ) -> AsyncSubscription:
        """Call a function for each change of a key or a range, in order. Return once the watch is active.

        The callback may use the client. If it raises an exception, that is logged, and it gets the next
        change. After an outage, it gets the changes that it has missed.

        Args:
            keys: A key, or a range.
            callback: Gets an ``Event``. With asyncio, it may be a coroutine function.
            on_error: Gets the error if the watch ends without ``cancel``, for example after a compaction or
                because the client was closed. The error is also logged, and ``wait`` raises it.
            current: Begin with a put for each existing key, or a deletion if a single key is missing. After
                an interruption, read the keys again, and deliver only the differences. So neither a
                compaction nor a restore ends the subscription. The client keeps the values in memory.
            start_revision: As in ``watch``. It cannot be combined with ``current``.
            previous: Include the previous key-value in each event.
            puts: Deliver puts.
            deletes: Deliver deletions.
        """
        check_callbacks(callback, on_error)
        watch = watch_for_callback(self, keys, current, start_revision, previous, puts, deletes)
        return await AsyncSubscription._begin(watch, callback, on_error)

    def lease(self, ttl: Ttl) -> AsyncLease:
        """Return a lease that is granted by ``async with`` or ``grant``, and renewed until it is revoked.

        For keys that should expire while this program runs, use ``put`` with ``ttl``, or ``leases.grant``.

        Args:
            ttl: How long the lease lives without a renewal, in seconds.
        """
        return AsyncLease(self._session, ttl, self._timeout)

    # -- recipes -------------------------------------------------------------------------------------------

    def lock(
        self,
        name: Text,
        *,
        ttl: Ttl = 10,
        value: Text = "",
        wait_seconds: Seconds | None = None,
        hold_seconds: Seconds | None = None,
    ) -> AsyncLock:
        """Return a lock, which one client at a time can hold.

        Args:
            name: The lock's name. An election or a semaphore with the same name shares its line.
            ttl: After how many seconds the lock is free if its owner dies.
            value: What ``contenders`` shows of this client, such as its host name.
            wait_seconds: How long the beginning of the block waits for other owners before it raises
                ``WaitTimeoutError``. 0 only tries, and None means no limit.
            hold_seconds: The longest holding time. After it, the lock is ``lost`` and no longer renewed, so
                that another client gets it within ``ttl``. None means no limit.
        """
        check_recipe(name, 'lock("locks/report")', ttl, wait_seconds, hold_seconds)
        return AsyncLock(self, name, ttl, encode(value), wait_seconds, hold_seconds)

    def semaphore(
        self,
        name: Text,
        count: int,
        *,
        ttl: Ttl = 10,
        wait_seconds: Seconds | None = None,
        hold_seconds: Seconds | None = None,
    ) -> AsyncSemaphore:
        """Return a semaphore, which ``count`` clients at a time can hold. The times are as in ``lock``."""
        example = 'semaphore("downloads", 5)'
        check_recipe(name, example, ttl, wait_seconds, hold_seconds)
        if isinstance(count, bool) or not isinstance(count, SupportsIndex):
            raise TypeError(f"count is an int, not {type(count).__name__}. Use {example}")
        if count < 1:
            raise ValueError(f"count must be at least 1. Use {example}")
        return AsyncSemaphore(self, name, count, ttl, wait_seconds, hold_seconds)

    def election(
        self,
        name: Text,
        *,
        ttl: Ttl = 10,
        wait_seconds: Seconds | None = None,
        hold_seconds: Seconds | None = None,
    ) -> AsyncElection:
        """Return an election, in which one of several clients becomes the leader.

        Args:
            name: The election's name. A lock or a semaphore with the same name shares its line.
            ttl: After how many seconds there is another leader if the present one dies.
            wait_seconds: How long each campaign waits, also those of ``run_as_leader``. None means no limit.
            hold_seconds: The longest time as the leader. After it, the leadership is ``lost`` and no longer
                renewed, and ``run_as_leader`` campaigns again. None means no limit.
        """
        check_recipe(name, 'election("scheduler")', ttl, wait_seconds, hold_seconds)
        return AsyncElection(self, name, ttl, wait_seconds, hold_seconds)

    def queue(self, name: Text) -> AsyncQueue:
        """Return a queue of work for any number of processes. Its keys begin with the name."""
        return AsyncQueue(self, name)

    def barrier(self, name: Text) -> AsyncBarrier:
        """Return a barrier, at which clients wait until another one releases them. The name is its key."""
        check_recipe(name, 'barrier("migration")')
        return AsyncBarrier(self, name)

    def registry(self, name: Text) -> AsyncRegistry:
        """Return the running instances of a service. Their keys begin with the name."""
        check_recipe(name, 'registry("services/web")')
        return AsyncRegistry(self, name)

    @overload
    def cached(self, start: Keys, *, wait_seconds: Seconds | None = None) -> AsyncCached[str]: ...
    @overload
    def cached[T](
        self, start: Keys, decode: Callable[[bytes], T], *, wait_seconds: Seconds | None = None
    ) -> AsyncCached[T]: ...
    def cached(
        self,
        start: Keys,
        decode: Callable[[bytes], Any] = bytes.decode,
        *,
        wait_seconds: Seconds | None = None,
    ) -> AsyncCached[Any]:
        """Return the keys that begin with ``start``, as a mapping that follows the store.

        Args:
            start: What the keys begin with, such as ``config/``, or ``EVERYTHING``.
            decode: Converts each stored value: ``json.loads``, or ``bytes`` to keep
                them. The default returns text.
            wait_seconds: How long ``open`` or the beginning of the block waits during an outage before it
                raises an EtcdError. None means no limit.
        """
        is_all = start is EVERYTHING or (start in ("", b"") and self._session.namespace is not None)
        example = 'cached("config/"), or cached(EVERYTHING) for all keys'
        check_recipe("/" if is_all else start, example, wait_seconds=wait_seconds)
        if not callable(decode):
            raise TypeError('decode is a function. Use cached("config/", json.loads)')
        return AsyncCached(self, b"" if isinstance(start, KeyRange) else start, decode, wait_seconds)

    async def transact[T](
        self,
        function: Callable[[AsyncTransaction], Awaitable[T]],
        *,
        attempts: int = limits.TRANSACTION_ATTEMPTS,
        when: Sequence[Comparison] = (),
    ) -> T:
        """Call a function that reads and writes keys, commit its writes atomically, and return its result.

            async def next_id(txn: AsyncTransaction) -> int:
                found = await txn.get("id")
                number = int(found.text) + 1 if found else 1
                txn.put("id", str(number))
                return number

            number = await etcd.transact(next_id)

        All reads show one revision. The function is called again if another client changes a key that it has
        read before its writes are committed, or if a compaction or a restore removes that revision, so it
        should have no other effects. If it raises an exception, nothing is written.

        Args:
            function: Gets the transaction, which is valid until the function returns.
            when: Conditions that the commit checks atomically, even if there are no writes: the ``held`` of
                a lock, a leadership or a job, or any other comparison.
            attempts: The maximum number of times to call the function.

        Raises:
            ConditionFailedError: A condition is false. Nothing was written, and there is no further attempt.
            ConflictError: Other clients have changed the keys in each attempt. Nothing was written.
            UnavailableError, DeadlineExceededError: No member has responded. If this was the commit, the
                writes may have been executed, and a note of the exception says so.
            TypeError: The function is of the wrong kind for this client, or a generator.
        """
        return await transact(self, function, when, attempts)

    # -- the cluster ---------------------------------------------------------------------------------------

    @property
    def members(self) -> AsyncMembers:
        """The cluster's members."""
        return AsyncMembers(self._session, self._timeout)

    @property
    def maintenance(self) -> AsyncMaintenance:
        """Status, alarms, backups and defragmentation."""
        return AsyncMaintenance(self._session, self._timeout)

    @property
    def leases(self) -> AsyncLeases:
        """The leases of all clients, by their IDs."""
        return AsyncLeases(self._session, self._timeout)

    @property
    def users(self) -> AsyncUsers:
        """The users."""
        return AsyncUsers(self._session, self._timeout)

    @property
    def roles(self) -> AsyncRoles:
        """The roles and their permissions."""
        return AsyncRoles(self._session, self._timeout)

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

    async def _range(self, request: pb.RangeRequest) -> pb.RangeResponse:
        return await self._session.call("KV/Range", request, pb.RangeResponse, self._timeout, repeatable=True)


def _check_identity(user: str, password: str, token: str) -> None:
    """Raise an error for what no login or call could send, and for a password that would not be used."""
    for name, given in (("user", user), ("password", user and password), ("token", token)):
        if given and not isinstance(given, str | bytes):
            raise TypeError(f"{name} is a str, not {type(given).__name__}")
    if token and not (token.isascii() and token.isprintable()):
        raise ValueError("the token has a line break or another invalid character")
    if password and not user:
        raise ValueError("a password is useless without a user. Write Client(user=..., password=...)")


def _check_message_bytes(size: object) -> None:
    """Raise an error for a limit with which each call would fail, such as grpcio's -1."""
    if not isinstance(size, int | float | Real):
        raise TypeError(f"max_message_bytes is a number, not {type(size).__name__}")
    if float(size) <= 0:
        raise ValueError(f"max_message_bytes must be positive, not {size}")
