"""The blocking form of ``asynchronous.py``. Written by ``scripts/blocking_client.py``."""

import weakref
from collections.abc import Callable, Iterator, Sequence
from typing import Any, SupportsIndex, final, overload

from google.protobuf.message import Message

from kvorum.client import limits
from kvorum.client.asynchronous import AsyncClient
from kvorum.client.blocking.admin import Leases, Maintenance, Members, Roles, Users
from kvorum.client.blocking.lease import Lease
from kvorum.client.blocking.recipes.barrier import Barrier
from kvorum.client.blocking.recipes.cached import Cached
from kvorum.client.blocking.recipes.election import Election
from kvorum.client.blocking.recipes.lock import Lock
from kvorum.client.blocking.recipes.queue import Queue
from kvorum.client.blocking.recipes.registry import Registry
from kvorum.client.blocking.recipes.semaphore import Semaphore
from kvorum.client.blocking.recipes.transaction import Transaction
from kvorum.client.blocking.watch import Watch
from kvorum.client.expiry import Seconds, Ttl
from kvorum.client.hidden import hidden, hidden_urls, hidden_user
from kvorum.client.interruptions.blocks import guarded_by
from kvorum.client.keys import Keys, Text
from kvorum.client.operations import (
    Comparison,
    Operation,
    SortBy,
)
from kvorum.client.recipes.current import watch_for_callback
from kvorum.client.recipes.transaction import transact_blocking
from kvorum.client.results import (
    DeleteResult,
    Event,
    KeyValue,
    KeyValues,
    PutResult,
    TxnResult,
)
from kvorum.client.security import Tls, hidden_tls
from kvorum.client.subscription import Subscription, check_callbacks
from kvorum.client.threads.portal import Blocking, Portal
from kvorum.client.transport.tracing import Tracer
from kvorum.client.watch import started


@final
@guarded_by("close")
class Client(Blocking[AsyncClient]):
    """A client of an etcd or Kvorum cluster.

        with Client("localhost:2379") as etcd:
            etcd.put("greeting", "hello")
            found = etcd.get("greeting")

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
        endpoints, user = (hidden_urls(endpoints), hidden_user(user))
        password, token, tls = (hidden(password), hidden(token), hidden_tls(tls))
        self._portal = Portal()
        self._inner = AsyncClient(
            endpoints,
            user=user,
            password=password,
            token=token,
            tls=tls,
            timeout=timeout,
            max_message_bytes=max_message_bytes,
            tracer=tracer,
            namespace=namespace,
        )
        self._portal.close_unused = self._inner._close_unused
        self._inner._session.portal = weakref.ref(self._portal)

    def __enter__(self) -> Client:
        self._inner._check_block()
        return self

    def __exit__(self, error: type[BaseException] | None = None, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the connections. The client's leases are no longer renewed."""
        self._portal.close(self._inner.close())
        self._inner._session.closed = True  # also if no call has started the thread

    def set_password(self, password: str) -> None:
        """Use another password for the next login, also in the clients of ``with_timeout``.

        Call this just before or after the password is changed in the cluster. In between, calls may raise
        AuthenticationError, while watches and the renewals of leases keep trying.
        """
        password = hidden(password)
        self._portal.call(lambda: self._inner.set_password(password))

    def set_endpoints(self, endpoints: str | Sequence[str]) -> None:
        """Use other endpoints of the same cluster, also in the clients of ``with_timeout``.

        Leases and locks stay. A watch stays with its member until that fails, and then resumes at a new one.
        After an error, the client keeps its endpoints.

        Raises:
            ValueError: An endpoint is malformed, would end the use of TLS, or belongs to another cluster.
            UnavailableError: None of them responds, or they belong to different clusters.
        """
        endpoints = hidden_urls(endpoints)
        self._portal.run(self._inner.set_endpoints(endpoints))

    @property
    def closed(self) -> bool:
        """Whether the client was closed."""
        return self._inner.closed

    def with_timeout(self, seconds: Seconds | None) -> Client:
        """Return a client with another timeout: ``etcd.with_timeout(1).get("a")``.

        The two clients share their connections. Closing one of them closes both.
        """
        return Client.wrap(self._portal, self._inner.with_timeout(seconds))

    def get(self, key: Text, *, revision: int = 0, serializable: bool = False) -> KeyValue | None:
        """Return a key with its value, or None if it does not exist.

        Args:
            key: The key.
            revision: Return the key as it was at this revision. 0 means the latest.
            serializable: Read from one member without a quorum, so the result may be stale.
        """
        return self._portal.run(self._inner.get(key, revision=revision, serializable=serializable))

    def range(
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
        return self._portal.run(
            self._inner.range(
                keys,
                limit=limit,
                revision=revision,
                sort_by=sort_by,
                descending=descending,
                keys_only=keys_only,
                serializable=serializable,
            )
        )

    def count(self, keys: Keys, *, revision: int = 0, serializable: bool = False) -> int:
        """Return the number of keys in a range."""
        return self._portal.run(self._inner.count(keys, revision=revision, serializable=serializable))

    def pages(
        self, keys: Keys, *, page_size: int = limits.PAGE_KEYS, revision: int = 0, keys_only: bool = False
    ) -> Iterator[Sequence[KeyValue]]:
        """Yield the keys of a range in parts, all as of the same revision.

        Args:
            keys: The range.
            page_size: The largest number of keys in one part.
            revision: The revision to read. 0 means the latest one when the iteration starts.
            keys_only: Leave out the values.
        """
        return self._portal.iterate(
            self._inner.pages(keys, page_size=page_size, revision=revision, keys_only=keys_only)
        )

    def scan(
        self, keys: Keys, *, page_size: int = limits.PAGE_KEYS, revision: int = 0, keys_only: bool = False
    ) -> Iterator[KeyValue]:
        """Yield the keys of a range one by one. The arguments are those of ``pages``."""
        return self._portal.iterate(
            self._inner.scan(keys, page_size=page_size, revision=revision, keys_only=keys_only)
        )

    def put(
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
        return self._portal.run(
            self._inner.put(key, value, lease=lease, previous=previous, ttl=ttl, keep_lease=keep_lease)
        )

    def create(
        self, key: Text, value: Text, *, lease: SupportsIndex | None = 0, ttl: Ttl | None = None
    ) -> bool:
        """Set a key only if it does not exist, and return whether this call has created it.

        ``lease`` and ``ttl`` are as in ``put``. A key that exists keeps its value and its expiry.
        """
        return self._portal.run(self._inner.create(key, value, lease=lease, ttl=ttl))

    def get_json(self, key: Text, default: Any = None) -> Any:
        """Return the value of a key, parsed as JSON, or ``default`` if the key does not exist."""
        return self._portal.run(self._inner.get_json(key, default))

    def put_json(
        self,
        key: Text,
        value: Any,
        *,
        lease: SupportsIndex | None = 0,
        ttl: Ttl | None = None,
        keep_lease: bool = False,
    ) -> PutResult:
        """Set a key to a value as JSON. Raises TypeError or ValueError if JSON cannot express it."""
        return self._portal.run(self._inner.put_json(key, value, lease=lease, ttl=ttl, keep_lease=keep_lease))

    def delete(self, keys: Keys, *, previous: bool = False) -> DeleteResult:
        """Delete a key or a range. The result is true if there was something to delete.

        Args:
            keys: A key, or a range.
            previous: Return what is deleted.
        """
        return self._portal.run(self._inner.delete(keys, previous=previous))

    def txn(
        self,
        when: Sequence[Comparison] = (),
        then: Sequence[Operation] = (),
        otherwise: Sequence[Operation] = (),
    ) -> TxnResult:
        """Atomically execute ``then`` if all comparisons are true, and ``otherwise`` if not.

            taken = etcd.txn(when=[missing("lock")], then=[Put("lock", "me")])

        Args:
            when: Comparisons, such as ``version("a") == 1``.
            then: ``Get``, ``Put``, ``Delete`` or ``Txn`` to execute if all comparisons are true.
            otherwise: The operations to execute if a comparison is false.

        Returns:
            The results of the operations. It is true if all comparisons were true.
        """
        return self._portal.run(self._inner.txn(when, then, otherwise))

    def compact(self, revision: int, *, physical: bool = False) -> None:
        """Compact the history, which discards the versions before a revision.

        Args:
            revision: The oldest revision that stays readable.
            physical: Return when the space is free. The timeout then applies only to the connection.
        """
        self._portal.run(self._inner.compact(revision, physical=physical))

    def watch(
        self,
        keys: Keys,
        *,
        start_revision: int | None = 0,
        previous: bool = False,
        puts: bool = True,
        deletes: bool = True,
        max_bytes: int = 0,
    ) -> Watch:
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
        return Watch.wrap(
            self._portal,
            self._portal.run(
                started(
                    lambda: self._inner.watch(
                        keys,
                        start_revision=start_revision,
                        previous=previous,
                        puts=puts,
                        deletes=deletes,
                        max_bytes=max_bytes,
                    )
                )
            ),
        )

    def on_change(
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
    ) -> Subscription:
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
        check_callbacks(callback, on_error, blocking=True)
        watch = self._portal.run(
            started(
                lambda: watch_for_callback(
                    self._inner, keys, current, start_revision, previous, puts, deletes
                )
            )
        )
        return Subscription(watch, callback, on_error)._start(Watch.wrap(self._portal, watch))

    def lease(self, ttl: Ttl) -> Lease:
        """Return a lease that is granted by ``with`` or ``grant``, and renewed until it is revoked.

        For keys that should expire while this program runs, use ``put`` with ``ttl``, or ``leases.grant``.

        Args:
            ttl: How long the lease lives without a renewal, in seconds.
        """
        return Lease.wrap(self._portal, self._inner.lease(ttl))

    def lock(
        self,
        name: Text,
        *,
        ttl: Ttl = 10,
        value: Text | None = "",
        wait_seconds: Seconds | None = None,
        hold_seconds: Seconds | None = None,
    ) -> Lock:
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
        return Lock.wrap(
            self._portal,
            self._inner.lock(
                name, ttl=ttl, value=value, wait_seconds=wait_seconds, hold_seconds=hold_seconds
            ),
        )

    def semaphore(
        self,
        name: Text,
        count: int,
        *,
        ttl: Ttl = 10,
        wait_seconds: Seconds | None = None,
        hold_seconds: Seconds | None = None,
    ) -> Semaphore:
        """Return a semaphore, which ``count`` clients at a time can hold. The times are as in ``lock``."""
        return Semaphore.wrap(
            self._portal,
            self._inner.semaphore(name, count, ttl=ttl, wait_seconds=wait_seconds, hold_seconds=hold_seconds),
        )

    def election(
        self,
        name: Text,
        *,
        ttl: Ttl = 10,
        wait_seconds: Seconds | None = None,
        hold_seconds: Seconds | None = None,
    ) -> Election:
        """Return an election, in which one of several clients becomes the leader.

        Args:
            name: The election's name. A lock or a semaphore with the same name shares its line.
            ttl: After how many seconds there is another leader if the present one dies.
            wait_seconds: How long each campaign waits, also those of ``run_as_leader``. None means no limit.
            hold_seconds: The longest time as the leader. After it, the leadership is ``lost`` and no longer
                renewed, and ``run_as_leader`` campaigns again. None means no limit.
        """
        return Election.wrap(
            self._portal,
            self._inner.election(name, ttl=ttl, wait_seconds=wait_seconds, hold_seconds=hold_seconds),
        )

    def queue(self, name: Text) -> Queue:
        """Return a queue of work for any number of processes. Its keys begin with the name."""
        return Queue.wrap(self._portal, self._inner.queue(name))

    def barrier(self, name: Text) -> Barrier:
        """Return a barrier, at which clients wait until another one releases them. The name is its key."""
        return Barrier.wrap(self._portal, self._inner.barrier(name))

    def registry(self, name: Text) -> Registry:
        """Return the running instances of a service. Their keys begin with the name."""
        return Registry.wrap(self._portal, self._inner.registry(name))

    @overload
    def cached(self, start: Keys, *, wait_seconds: Seconds | None = None) -> Cached[str]: ...

    @overload
    def cached[T](
        self, start: Keys, decode: Callable[[bytes], T], *, wait_seconds: Seconds | None = None
    ) -> Cached[T]: ...

    def cached(
        self,
        start: Keys,
        decode: Callable[[bytes], Any] = bytes.decode,
        *,
        wait_seconds: Seconds | None = None,
    ) -> Cached[Any]:
        """Return the keys that begin with ``start``, as a mapping that follows the store.

        Args:
            start: What the keys begin with, as ``"config/"`` or ``prefix("config/")``, or ``EVERYTHING``.
            decode: Converts each stored value: ``json.loads``, or ``bytes`` to keep
                them. The default returns text.
            wait_seconds: How long ``open`` or the beginning of the block waits during an outage before it
                raises an EtcdError. None means no limit.
        """
        return Cached.wrap(self._portal, self._inner.cached(start, decode, wait_seconds=wait_seconds))

    def transact[T](
        self,
        function: Callable[[Transaction], T],
        *,
        attempts: int = limits.TRANSACTION_ATTEMPTS,
        when: Sequence[Comparison] = (),
    ) -> T:
        """Call a function that reads and writes keys, commit its writes atomically, and return its result.

            def next_id(txn: Transaction) -> int:
                found = txn.get("id")
                number = int(found.text) + 1 if found else 1
                txn.put("id", str(number))
                return number

            number = etcd.transact(next_id)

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
        return transact_blocking(
            self._inner,
            lambda txn: function(Transaction.wrap(self._portal, txn)),
            when,
            attempts,
            self._portal.run,
        )

    @property
    def members(self) -> Members:
        """The cluster's members."""
        return Members.wrap(self._portal, self._inner.members)

    @property
    def maintenance(self) -> Maintenance:
        """Status, alarms, backups and defragmentation."""
        return Maintenance.wrap(self._portal, self._inner.maintenance)

    @property
    def leases(self) -> Leases:
        """The leases of all clients, by their IDs."""
        return Leases.wrap(self._portal, self._inner.leases)

    @property
    def users(self) -> Users:
        """The users."""
        return Users.wrap(self._portal, self._inner.users)

    @property
    def roles(self) -> Roles:
        """The roles and their permissions."""
        return Roles.wrap(self._portal, self._inner.roles)

    def call[R: Message](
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
        return self._portal.run(
            self._inner.call(method, request, response, repeatable=repeatable, endpoint=endpoint)
        )
