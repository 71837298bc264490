"""``AsyncClient``, the client for asyncio. ``Client`` offers the same to other programs.

It adds the settings, the recipes and the administration to the calls of ``core.py``.
"""

import asyncio
import os
from collections.abc import Awaitable, Callable, Sequence
from numbers import Real
from typing import Any, SupportsIndex, final, overload

from kvorum.client import limits
from kvorum.client.address import parse_endpoints
from kvorum.client.admin import AsyncLeases, AsyncMaintenance, AsyncMembers, AsyncRoles, AsyncUsers
from kvorum.client.awaiting import must_await
from kvorum.client.core import CoreClient
from kvorum.client.expiry import Seconds, Ttl, seconds_of
from kvorum.client.forgotten_prefix import CLOSING_SECONDS
from kvorum.client.hidden import hidden, hidden_urls, hidden_user
from kvorum.client.interruptions.blocks import guarded_async
from kvorum.client.keys import EVERYTHING, KeyRange, Keys, Text, encode, prefix
from kvorum.client.mistakes import granted_id
from kvorum.client.operations import Comparison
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
from kvorum.client.results import Event
from kvorum.client.security import Tls, check_tls, hidden_tls
from kvorum.client.subscription import AsyncSubscription, check_callbacks
from kvorum.client.transport.connection import options_for
from kvorum.client.transport.session import ClientSession, ClientSettings
from kvorum.client.transport.tracing import CallTracing, Tracer


@final
@guarded_async
class AsyncClient(CoreClient):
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
        namespace: Text | None = None,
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
        if not isinstance(namespace, str | bytes | None):
            raise TypeError(f'namespace is str or bytes, such as "/app/", not {type(namespace).__name__}')
        if not namespace and namespace is not None:
            raise ValueError(
                'namespace is empty, so calls would reach all keys. Pass "/app/", or leave it out'
            )
        seconds = seconds_of(timeout, "timeout")
        if seconds is not None and seconds <= 0:
            raise ValueError(f"timeout={timeout} leaves no time for a call. Use timeout=None for no limit")
        session = ClientSession(
            ClientSettings(
                addresses,
                options_for(tls, addresses),
                user,
                password,
                token,
                max_message_bytes,
                None if tracer is None else CallTracing(tracer),
                namespace=encode(namespace or ""),
            )
        )
        session.may_get_password = True
        super().__init__(session, seconds)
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
        try:
            if self._session.checks:
                await asyncio.wait(self._session.checks, timeout=CLOSING_SECONDS)
        finally:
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

    # -- recipes -------------------------------------------------------------------------------------------

    @must_await
    async def create(
        self, key: Text, value: Text, *, lease: SupportsIndex | None = 0, ttl: Ttl | None = None
    ) -> bool:
        """Set a key only if it does not exist, and return whether this call has created it.

        ``lease`` and ``ttl`` are as in ``put``. A key that exists keeps its value and its expiry.
        """
        return await create(self, key, value, granted_id(lease), ttl)

    async def on_change(
        self,
        keys: Keys,
        callback: Callable[[Event], object],
        *,
        on_error: Callable[[Exception], object] | None = None,
        start_revision: int | None = 0,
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
        return await AsyncSubscription(watch, callback, on_error)._start()

    def lock(
        self,
        name: Text,
        *,
        ttl: Ttl = 10,
        value: Text | None = "",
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
        return AsyncLock(self, name, ttl, encode("" if value is None else value), wait_seconds, hold_seconds)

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
            start: What the keys begin with, as ``"config/"`` or ``prefix("config/")``, or ``EVERYTHING``.
            decode: Converts each stored value: ``json.loads``, or ``bytes`` to keep
                them. The default returns text.
            wait_seconds: How long ``open`` or the beginning of the block waits during an outage before it
                raises an EtcdError. None means no limit.
        """
        allows_all = start is EVERYTHING or self._session.namespace is not None
        example = 'cached("config/"), or cached(EVERYTHING) for all keys'
        if isinstance(start, KeyRange):
            if start not in (EVERYTHING, prefix(start.start)):
                raise ValueError(f"the range is not a prefix, which the names would leave out. Use {example}")
            start = b"" if start == EVERYTHING else start.start
        check_recipe("/" if allows_all and start in ("", b"") else start, example, wait_seconds=wait_seconds)
        if not callable(decode):
            raise TypeError('decode is a function. Use cached("config/", json.loads)')
        return AsyncCached(self, start, decode, wait_seconds)

    @must_await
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
