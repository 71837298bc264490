"""The node's options, which come from the command line."""

import secrets
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final, final

from kvorum.base import limits
from kvorum.runtime.memory import MemoryBudget
from kvorum.state.auth.tokens import TokenProvider
from kvorum.state.lease.types import minimum_ttl

LEASE_CHECKPOINT_INTERVAL_SECONDS: Final = 300.0
"""How often a lease's remaining TTL is written to the log (etcd: ``defaultLeaseCheckpointInterval``)."""


@final
@dataclass(frozen=True)
class NodeOptions:
    """The node's options; all times are in seconds."""

    heartbeat_seconds: float = 0.1
    election_seconds: float = 1.0
    max_request_bytes: int = limits.MAX_REQUEST_BYTES
    memory: MemoryBudget = field(default_factory=MemoryBudget)
    compaction_batch: int = 0
    """The most changes that a compaction visits before it pauses; 0 if only the time counts."""
    compaction_sleep_seconds: float = 0.01
    watch_progress_seconds: float = limits.WATCH_PROGRESS_INTERVAL_SECONDS
    slow_apply_seconds: float = 0.1
    """Entries that take longer to apply are logged (``--warning-apply-duration``)."""
    quota_bytes: int = 0
    """The maximum size of the database; 0 for no limit."""
    lease_checkpoints: bool = False
    """Whether the leader writes the leases' remaining TTLs to the log (feature gate ``LeaseCheckpoint``)."""
    strict_reconfig_check: bool = True
    tokens: TokenProvider | None = None
    """Issues and checks tokens; None for simple tokens."""
    token_ttl_seconds: float = limits.SIMPLE_TOKEN_TTL_SECONDS
    """The lifetime of a simple token (``--auth-token-ttl``)."""
    random: Callable[[int], int] = secrets.randbelow
    """Returns a random number below its argument, for simple tokens."""

    @property
    def lease_checkpoint_seconds(self) -> float | None:
        """The time between two checkpoints of a lease; None for no checkpoints."""
        return LEASE_CHECKPOINT_INTERVAL_SECONDS if self.lease_checkpoints else None

    @property
    def minimum_lease_ttl_seconds(self) -> int:
        """The shortest lease TTL; shorter leases could expire during an election (etcd: ``minTTL``)."""
        tick_ms = round(self.heartbeat_seconds * 1000)
        return minimum_ttl(round(self.election_seconds * 1000) // tick_ms, tick_ms)

    @property
    def request_timeout_seconds(self) -> float:
        """The timeout of a proposal: 5 s for queue and disk, plus two election timeouts for a lost leader.

        Source: etcd ``config.ReqTimeout``.
        """
        return 5 + 2 * self.election_seconds
