"""Limits how many lease renewals wait at the same time, over all keepalive streams."""

from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final, final

MAX_WAITING_RENEWALS: Final = 2000
"""Renewals of all streams that wait together, and may continue in one turn of the loop. Beyond it, a stream
renews one lease at a time (etcd: always)."""
KEEPALIVES_PER_WRITE: Final = 300
"""Keepalive responses gathered for one write. At fifty bytes each they fit into one frame."""


@final
class RenewalBudget:
    """Counts the renewals that wait, and makes batches smaller as their number grows.

    The first renewal of a batch does not count, so each stream can always renew one lease.
    """

    def __init__(self) -> None:
        self.waiting = 0
        self._by_client: Final[Counter[object]] = Counter()

    def batch_size(self, client: object) -> int:
        """Return how many leases a stream of the connection ``client`` may renew together.

        The client's own renewals count twice, so that half of the limit is left for other clients.
        """
        room = MAX_WAITING_RENEWALS - self.waiting - self._by_client[client]
        return max(1, min(room // 4, KEEPALIVES_PER_WRITE))

    @contextmanager
    def spend(self, client: object, renewals: int) -> Iterator[None]:
        """Count a batch of renewals until the block ends."""
        self.waiting += renewals - 1
        self._by_client[client] += renewals - 1
        try:
            yield
        finally:
            self.waiting -= renewals - 1
            self._by_client[client] -= renewals - 1
            if not self._by_client[client]:
                del self._by_client[client]
