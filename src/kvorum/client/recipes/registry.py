"""The running instances of a service."""

import asyncio
import json
import logging
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Final, final

from kvorum.client import limits
from kvorum.client.core import CoreClient
from kvorum.client.errors import EtcdError, LeaseNotFoundError
from kvorum.client.expiry import Seconds, Ttl, seconds_of
from kvorum.client.interruptions.background import Background
from kvorum.client.interruptions.blocks import guarded_async
from kvorum.client.keys import Text, encode, prefix
from kvorum.client.recipes.cached import AsyncCached
from kvorum.client.recipes.leases import lost_at_once, revoke, revoke_now
from kvorum.client.recipes.misuse import check_recipe, warn_if_unused
from kvorum.client.recipes.waiting import Wait, checked_wait, shown
from kvorum.client.results import Event
from kvorum.client.transport.deadlines import refusal_seconds

_LOGGER: Final = logging.getLogger(__name__)


@final
@dataclass(frozen=True, slots=True)
class Instance:
    """A running instance of a service."""

    address: str
    metadata: Any = None
    """The metadata that the instance has registered, as JSON data."""


@final
class AsyncRegistry:
    """The running instances of a service.

        web = client.registry("services/web")

        async with web.register("10.0.0.1:80", {"zone": "a"}):
            await serve()

        for instance in await web.instances():
            connect(instance.address)

    An instance is registered while its program runs and reaches the members. ``ttl`` seconds after it has
    died, or was paused or cut off, it is missing from the list. So the list can contain instances that do not
    respond. An instance that is back registers itself again. One whose key another client has deleted does
    not, and logs a warning. Processes that register the same address keep it listed until the last one ends.

    The list of ``web`` has neither the instances of ``web/admin`` nor other keys below its name.

    The keys are those of ``naming/endpoints`` of etcd's Go client, so gRPC clients in Go find the instances.
    """

    def __init__(self, client: CoreClient, name: Text) -> None:
        self._client: Final = client
        self._prefix: Final = encode(name) + b"/"

    def __repr__(self) -> str:
        return f"<AsyncRegistry {shown(self._prefix[:-1])}>"

    def register(
        self, address: str, metadata: Any = None, *, ttl: Ttl = 10, wait_seconds: Seconds | None = None
    ) -> AsyncRegistration:
        """Return a registration, which lasts for the block of its ``async with``.

        Args:
            address: Where clients reach the instance. Each instance has its own.
            metadata: Information for clients: anything that JSON can express.
            ttl: After how many seconds the instance disappears if its program dies.
            wait_seconds: How long the beginning of the block waits during an outage before it raises an
                EtcdError. None means no limit.
        """
        check_recipe(address, 'register("10.0.0.1:80")', ttl, wait_seconds)
        value = json.dumps({"Op": 0, "Addr": address, "Metadata": metadata}, allow_nan=False)
        return AsyncRegistration(self._client, self._prefix + address.encode(), value, ttl, wait_seconds)

    async def instances(self) -> Sequence[Instance]:
        """Return the instances that are registered now."""
        found = await self._client.range(prefix(self._prefix))
        return _known(
            (kv.key[len(self._prefix) :].decode(errors="surrogateescape"), _instance(kv.value))
            for kv in found
        )

    def follow(self, *, wait_seconds: Seconds | None = None) -> AsyncInstances:
        """Return the instances, which follow the store during the block of an ``async with``.

        ``wait_seconds`` is as in ``register``.
        """
        return AsyncInstances(AsyncCached(self._client, self._prefix, _instance, checked_wait(wait_seconds)))


@final
@guarded_async
class AsyncRegistration:
    """An instance of a service, registered from the beginning of the block to its end."""

    def __init__(
        self, client: CoreClient, key: bytes, value: str, ttl: Ttl, wait_seconds: Seconds | None = None
    ) -> None:
        self._client: Final = client
        self._key: Final = key
        self._value: Final = value
        self._ttl: Final = ttl
        self._wait_seconds: Final = seconds_of(wait_seconds)
        self._subject: Final = f"the registration {shown(key)}"
        self._lease = client.lease(ttl)
        self._is_listed = False
        self._reading: Final = Wait(client, self._subject)
        self._keeper: Background | None = None
        self._unused: Final = warn_if_unused(client, "%s never began: use `with`", self._subject)

    def __repr__(self) -> str:
        return f"<AsyncRegistration {shown(self._key)}, {'not registered' if self.lost else 'registered'}>"

    @property
    def lost(self) -> bool:
        """Whether the instance may be missing from the list now, or nothing keeps it there any more."""
        if self._keeper is None or self._lease._inherited:
            return True
        return self._keeper.ended or self._lease.lost or not self._is_listed or self._reading.refusals > 0

    async def __aenter__(self) -> AsyncRegistration:
        self._unused.cancel()
        if self._keeper is not None and not self._lease._inherited:
            self._keeper.cancel()
        wait = Wait(self._client, self._subject, self._wait_seconds)
        try:
            await wait.outlast(self._register)
        except BaseException:  # also a cancellation
            await revoke(self._client, self._lease, wait.cleanup_seconds)
            raise
        session = self._client._session
        keeping = session.renewals.spawn(self._keep())
        self._keeper = Background(keeping, session, f"{self._subject} is no longer maintained")
        return self

    async def __aexit__(self, *_: object) -> None:
        if self._lease._inherited:
            return  # the registration and its task stay the parent's
        if self._keeper is not None:
            self._keeper.cancel()
        await revoke(self._client, self._lease, limits.WAIT_OVERRUN_SECONDS)

    async def _register(self, client: CoreClient) -> None:
        """Put the key. A lost lease is revoked afterwards, so that a key which still exists stays listed."""
        for _ in range(limits.RETRIES):
            former = None
            if not self._lease.remaining:
                former, self._lease, self._is_listed = self._lease, client.lease(self._ttl), False
            try:
                await self._lease.grant()
                await client.put(self._key, self._value, lease=self._lease)
            except LeaseNotFoundError:
                await revoke_now(client, self._lease)
            else:
                self._is_listed = True
                return
            finally:
                if former is not None and self._is_listed:
                    await revoke(self._client, former, 0)
        raise lost_at_once(self._subject)

    async def _keep(self) -> None:
        """Register the instance again whenever it is missing, until the client is closed."""
        wait = Wait(self._client, self._subject, has_worked=True)
        while True:
            with suppress(EtcdError):  # a user may be allowed to write the key, but not to read it
                await self._watch_key(self._reading)
            if self._is_listed:
                await self._lease.wait_lost()
            if self._lease.lost:
                _LOGGER.warning("%s has lost its lease, and is made again", self._subject)
            refusals = 0
            while self._lease.lost or not self._is_listed:
                try:
                    await wait.outlast(self._register)
                except EtcdError as error:
                    if self._client.closed:
                        return
                    if not refusals:
                        _LOGGER.warning("%s was refused, and is retried: %s", self._subject, error.message)
                    await asyncio.sleep(refusal_seconds(refusals))
                    refusals += 1

    async def _watch_key(self, wait: Wait) -> None:
        """Return when the lease is lost, or the key has ended with the lease of another process."""
        is_own = is_removed = False

        def note(event: Event) -> bool:
            nonlocal is_own, is_removed
            is_own, is_removed = event.kv.lease == self._lease.id, event.deleted and is_own
            return event.deleted

        while not self._lease.lost and not is_removed:
            with suppress(TimeoutError):
                async with asyncio.timeout(self._lease.remaining):
                    found = await wait.outlast(lambda client: client.range(self._key))
                    wait.has_worked = True
                    if not found:
                        self._is_listed = False
                        return
                    is_own = found[0].lease == self._lease.id
                    await wait.change(self._key, found.revision, wanted=note)
        self._is_listed = False
        with suppress(TimeoutError):
            async with asyncio.timeout(self._lease.ttl):  # the next renewal shows whether the lease has ended
                await self._lease.wait_lost()
        if not self._lease.lost:
            _LOGGER.warning("another client has deleted %s; the instance stays unlisted", self._subject)
            await self._lease.wait_lost()


@final
@guarded_async
class AsyncInstances:
    """The instances of a service, as an asynchronous iterator that returns all of them after each change.

        async with client.registry("services/web").follow() as web:
            async for instances in web:
                connect([instance.address for instance in instances])

    The first result comes at once. During an outage or a refusal, the last list stays, and is ``stale``.
    """

    def __init__(self, cached: AsyncCached[Instance | None]) -> None:
        self._cached: Final = cached
        self._changes = cached.changes()
        self._last: Sequence[Instance] | None = None

    def __repr__(self) -> str:
        return f"<AsyncInstances {self._cached._mirror.describe()}>"

    @property
    def stale(self) -> bool:
        """Whether the list may be out of date, because the client does not follow the store now."""
        return self._cached.stale

    async def __aenter__(self) -> AsyncInstances:
        await self._cached.__aenter__()
        self._changes, self._last = self._cached.changes(), None
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()

    def __aiter__(self) -> AsyncInstances:
        return self

    async def __anext__(self) -> Sequence[Instance]:
        while True:
            await anext(self._changes)
            if (found := self.list()) != self._last:  # the change may be that of another key
                self._last = found
                return found

    def _unread(self, _: object) -> None:
        self._last = None
        self._changes._unread(_)

    def list(self) -> Sequence[Instance]:
        """Return the instances as they are now. This costs no call to the members."""
        return _known(self._cached.items())

    def close(self) -> None:
        """Stop following the store, and end the iteration."""
        self._cached.close()


def _instance(value: bytes) -> Instance | None:
    """Return what a key says, or None if another program has written something else."""
    try:
        fields = json.loads(value)
    except ValueError, RecursionError:
        return None
    if not isinstance(fields, dict) or not isinstance(fields.get("Addr"), str):
        return None
    return Instance(fields["Addr"], fields.get("Metadata"))


def _known(found: Iterable[tuple[str, Instance | None]]) -> Sequence[Instance]:
    """Return the instances among the keys below a service's name, without those of longer names.

    A program in Go may end its key with something else than its address.
    """
    return tuple(each for name, each in found if each and (name == each.address or "/" not in name))
