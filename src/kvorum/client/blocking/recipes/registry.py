"""The blocking form of ``recipes/registry.py``. Written by ``scripts/blocking_client.py``."""

from collections.abc import Sequence
from contextlib import suppress
from typing import Any, final

from kvorum.client.errors import EtcdError
from kvorum.client.expiry import Seconds, Ttl
from kvorum.client.interruptions.blocks import guarded
from kvorum.client.recipes.registry import AsyncInstances, AsyncRegistration, AsyncRegistry, Instance
from kvorum.client.threads.portal import Blocking, BlockingContext


@final
class Registry(Blocking[AsyncRegistry]):
    """The running instances of a service.

        web = client.registry("services/web")

        with web.register("10.0.0.1:80", {"zone": "a"}):
            serve()

        for instance in web.instances():
            connect(instance.address)

    An instance is registered while its program runs and reaches the members. ``ttl`` seconds after it has
    died, or was paused or cut off, it is missing from the list. So the list can contain instances that do not
    respond. An instance that is back registers itself again. One whose key another client has deleted does
    not, and logs a warning. Processes that register the same address keep it listed until the last one ends.

    The list of ``web`` has neither the instances of ``web/admin`` nor other keys below its name.

    The keys are those of ``naming/endpoints`` of etcd's Go client, so gRPC clients in Go find the instances.
    """

    def register(
        self, address: str, metadata: Any = None, *, ttl: Ttl = 10, wait_seconds: Seconds | None = None
    ) -> Registration:
        """Return a registration, which lasts for the block of its ``with``.

        Args:
            address: Where clients reach the instance. Each instance has its own.
            metadata: Information for clients: anything that JSON can express.
            ttl: After how many seconds the instance disappears if its program dies.
            wait_seconds: How long the beginning of the block waits during an outage before it raises an
                EtcdError. None means no limit.
        """
        return Registration.wrap(
            self._portal, self._inner.register(address, metadata, ttl=ttl, wait_seconds=wait_seconds)
        )

    def instances(self) -> Sequence[Instance]:
        """Return the instances that are registered now."""
        return self._portal.run(self._inner.instances())

    def follow(self, *, wait_seconds: Seconds | None = None) -> Instances:
        """Return the instances, which follow the store during the block of an ``with``.

        ``wait_seconds`` is as in ``register``.
        """
        return Instances.wrap(self._portal, self._inner.follow(wait_seconds=wait_seconds))


@final
@guarded
class Registration(BlockingContext[AsyncRegistration]):
    """An instance of a service, registered from the beginning of the block to its end."""

    @property
    def lost(self) -> bool:
        """Whether the instance may be missing from the list now, or nothing keeps it there any more."""
        return self._inner.lost


@final
@guarded
class Instances(BlockingContext[AsyncInstances]):
    """The instances of a service, as an iterator that returns all of them after each change.

        with client.registry("services/web").follow() as web:
            for instances in web:
                connect([instance.address for instance in instances])

    The first result comes at once. During an outage or a refusal, the last list stays, and is ``stale``.
    """

    @property
    def stale(self) -> bool:
        """Whether the list may be out of date, because the client does not follow the store now."""
        return self._inner.stale

    def __exit__(self, error: type[BaseException] | None = None, *_: object) -> None:
        with suppress(EtcdError):  # the client is closed already
            self._portal.leave(self._inner, error)

    def __iter__(self) -> Instances:
        return self

    def __next__(self) -> Sequence[Instance]:
        return self._portal.next(self._inner.__anext__(), self._inner._unread)

    def list(self) -> Sequence[Instance]:
        """Return the instances as they are now. This costs no call to the members."""
        return self._inner.list()

    def close(self) -> None:
        """Stop following the store, and end the iteration."""
        with suppress(EtcdError):  # the client is closed already
            self._portal.call(lambda: self._inner.close())
