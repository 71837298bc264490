"""A barrier, at which clients wait until another one opens it."""

from typing import Final, final

from kvorum.client.core import CoreClient
from kvorum.client.expiry import Seconds
from kvorum.client.keys import Text, encode
from kvorum.client.operations import Delete, Get, Put, missing, value
from kvorum.client.recipes.waiting import Wait, is_deletion, shown
from kvorum.client.results import KeyValues


@final
class AsyncBarrier:
    """A barrier, at which clients wait until another one releases them.

        barrier = client.barrier("migration")
        await barrier.hold()         # one client
        await barrier.wait()         # the others
        await barrier.release()      # the first client, when its work is done

    The barrier is a key without a lease. So it holds also if the process that has created it ends or is
    paused, until any client calls ``release``. It is the same as ``recipe.Barrier`` of etcd's Go client.

    Its key has no value. If one with a value has the name, the methods leave it alone and raise ValueError.
    """

    def __init__(self, client: CoreClient, name: Text) -> None:
        self._client: Final = client
        self._name: Final = encode(name)
        self._has_worked = False

    def __repr__(self) -> str:
        return f"<AsyncBarrier {shown(self._name)}>"

    async def hold(self) -> bool:
        """Make clients wait from now on. Return False if another call has done so already.

        Like any write, a call that is interrupted may have taken effect. Unlike a barrier, a lock expires.
        """
        held = await self._client.txn([missing(self._name)], [Put(self._name, "")], [Get(self._name)])
        self._check(held.results[0])
        return bool(held)

    async def release(self) -> None:
        """Release all clients that wait. Later ones do not wait."""
        freed = await self._client.txn([value(self._name) == ""], [Delete(self._name)], [Get(self._name)])
        self._check(freed.results[0])

    async def wait(self, *, wait_seconds: Seconds | None = None) -> bool:
        """Wait until the barrier is released. Return at once if it is not held.

        Args:
            wait_seconds: The longest time to wait. None means no limit.

        Returns:
            False if the barrier was held all the time.

        Raises:
            EtcdError: The first use is refused, or a failure lasts until the end of ``wait_seconds``.
        """
        wait = Wait(
            self._client, f"the barrier {shown(self._name)}", wait_seconds, has_worked=self._has_worked
        )
        held_since = 0
        while True:
            found = await wait.outlast(lambda client: client.range(self._name))
            self._check(found)
            wait.has_worked = self._has_worked = True
            if not found or 0 < held_since < found[0].create_revision:
                return True  # a newer key shows a release that the watch has missed; an older one, a restore
            held_since = found[0].create_revision
            if wait.is_over:
                return False
            if await wait.change(self._name, found.revision, wanted=is_deletion):
                return True

    def _check(self, found: object) -> None:
        if isinstance(found, KeyValues) and found and found[0].value:
            raise ValueError(f"the key {shown(self._name)} has other data. Give the barrier another name")
