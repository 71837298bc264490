"""Limits how many lease renewals wait at the same time, over all keepalive streams."""

from contextlib import AbstractContextManager
from typing import Final, final

from kvorum.runtime.memory import Pool

MAX_WAITING_RENEWALS: Final = 2000
"""Renewals of all streams that wait together, and may continue in one turn of the loop. Beyond it, a stream
renews one lease at a time (etcd: always)."""
KEEPALIVES_PER_WRITE: Final = 300
"""Keepalive responses gathered for one write. At fifty bytes each they fit into one frame."""


@final
class RenewalBudget(Pool):
    """Counts the renewals that wait, and makes batches smaller as their number grows.

    The first renewal of a batch does not count, so each stream can always renew one lease.
    """

    def batch_size(self, client: object) -> int:
        """Return how many leases a stream of the connection ``client`` may renew together.

        The client's own renewals count twice, so that half of the limit is left for other clients.
        """
        room = MAX_WAITING_RENEWALS - self.used - self.owners.get(client, 0)
        return max(1, min(room // 4, KEEPALIVES_PER_WRITE))

    def spend(self, client: object, renewals: int) -> AbstractContextManager[None]:
        return self.reserve(renewals - 1, client)
