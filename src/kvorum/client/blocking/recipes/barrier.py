"""The blocking form of ``recipes/barrier.py``. Written by ``scripts/blocking_client.py``."""

from typing import final

from kvorum.client.expiry import Seconds
from kvorum.client.recipes.barrier import AsyncBarrier
from kvorum.client.threads.portal import Blocking


@final
class Barrier(Blocking[AsyncBarrier]):
    """A barrier, at which clients wait until another one releases them.

        barrier = client.barrier("migration")
        barrier.hold()         # one client
        barrier.wait()         # the others
        barrier.release()      # the first client, when its work is done

    The barrier is a key without a lease. So it holds also if the process that has created it ends or is
    paused, until any client calls ``release``. It is the same as ``recipe.Barrier`` of etcd's Go client.

    Its key has no value. If one with a value has the name, the methods leave it alone and raise ValueError.
    """

    def hold(self) -> bool:
        """Make clients wait from now on. Return False if another call has done so already.

        Like any write, a call that is interrupted may have taken effect. Unlike a barrier, a lock expires.
        """
        return self._portal.run(self._inner.hold())

    def release(self) -> None:
        """Release all clients that wait. Later ones do not wait."""
        self._portal.finish(self._inner.release())

    def wait(self, *, wait_seconds: Seconds | None = None) -> bool:
        """Wait until the barrier is released. Return at once if it is not held.

        Args:
            wait_seconds: The longest time to wait. None means no limit.

        Returns:
            False if the barrier was held all the time.

        Raises:
            EtcdError: The first use is refused, or a failure lasts until the end of ``wait_seconds``.
        """
        return self._portal.run(self._inner.wait(wait_seconds=wait_seconds))
