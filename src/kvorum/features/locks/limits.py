"""The bounds of locks and elections, each with its reason."""

from typing import Final

TRACKED_LOCK_KEYS: Final = 65_536
"""Keys of granted locks that are remembered, and abandoned keys that wait for their deletion: as many as the
calls in the largest pool ``waiting_calls``."""
ELECTION_OBSERVER_QUEUE_VALUES: Final = 256
"""Values queued for an observer. Small ones need more memory than their bytes, 20 KB for each observer."""
ELECTION_OBSERVER_QUEUE_BYTES: Final = 4 * 1024 * 1024
"""Values queued for an observer that does not read. Beyond it, only the newest is kept (etcd: no bound)."""
