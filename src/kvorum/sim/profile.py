"""What a seed selects: the size of the cluster, the workload and the faults.

Each seed draws some of the faults and leaves out the others (swarm testing). Faults that always occur
together hide what one of them alone would show.
"""

import random
from dataclasses import dataclass, fields, replace
from typing import Any, Final

from kvorum.base import limits

FAULTS: Final = (
    "kill", "stop", "power_cut", "blackout", "pause", "isolate", "split", "one_way", "bridge", "loss",
    "delay", "reorder", "breaks", "stall", "slow_disk", "sync_error", "disk_full", "commit_error",
    "cut_between_calls", "install_error", "transfer", "add", "remove", "joint", "update",
    "outage", "overwrite",
)  # fmt: skip
"""Every fault that ``faults/nemesis.py`` can cause."""


@dataclass(frozen=True)
class Profile:
    """The parameters of one run. Times are in seconds of simulated time."""

    members: int = 3
    seconds: float = 20.0
    """How long the storm lasts. Repair comes after it."""
    clients: int = 4
    readers: int = 1
    """Clients that only read, linearizably, each time from another member."""
    keys: int = 5
    think_seconds: float = 0.08
    """Average pause of a client between two operations."""
    faults: tuple[str, ...] = ()
    fault_seconds: float = 1.2
    """Average time between two faults."""
    fault_lasts: float = 1.0
    """Factor for the duration of faults."""
    leader_share: float = 0.4
    """The probability that a fault hits the leader instead of a random member."""
    batch_interval_ms: int = 100
    """``--backend-batch-interval``. With 2, a crash more often meets a commit that is not yet synced."""
    snapshot_count: int = 60
    catchup_entries: int = 20
    compactions: bool = True
    clock_drift: float = 0.01
    election_ms: int = 1000
    pre_vote: bool = True
    sync_seconds: float = 0.001
    delay_seconds: float = 0.001
    link_bytes_per_second: int = 0
    """The bandwidth between two members in each direction; 0 means no limit."""
    client_delay_seconds: float = 0.001
    patience_seconds: float = 8.0
    """How long a client waits. A member answers every request within seven seconds."""
    loss: float = 0.0
    """Share of the messages between members that are lost even without a fault."""
    clock_steps: bool = False
    """Whether wall clocks go back, stand still or jump between two runs of a member."""
    tiny_raft: bool = False
    """Whether Raft's messages and windows hold only a few entries."""
    request_bytes: int = limits.MAX_REQUEST_BYTES
    """The largest request that members accept (``--max-request-bytes``)."""
    large_share: float = 0.0
    """The share of puts that are about as large as ``request_bytes``."""
    mixed_share: float = 0.0
    """The share of requests that are random transactions."""
    streams: bool = False
    """Whether members use the real peer protocol over connections, or exchange single messages."""
    keeps_log: bool = False
    """Whether members keep the whole log for a while after sending a snapshot, as real members do (30 s)."""
    snapshot_seconds: float = 0.3
    """Average time that a snapshot needs to arrive."""
    old_release: bool = False
    """Whether the cluster's version is 3.5. Some requests then enter the log in another form, or later."""
    tls: bool = False
    """Whether the connections of ``streams`` begin with a handshake."""


USUAL_SIZES: Final = 3 * ((limits.MAX_REQUEST_BYTES, 0.0),)
"""The request limit and the share of puts near it, as most seeds have them."""


def draw(seed: int) -> Profile:
    dice = random.Random(seed)
    chosen = tuple(fault for fault in FAULTS if dice.random() < 0.45)
    members = dice.choice((1, 3, 3, 3, 3, 5, 5))
    request_bytes, large_share = dice.choice((*USUAL_SIZES, (600, 0.2)))
    return Profile(
        members=members,
        seconds=dice.choice((10.0, 20.0, 20.0, 30.0)),
        clients=dice.choice((2, 4, 4, 8)),
        readers=dice.choice((0, 1, 3)),
        keys=dice.choice((2, 5, 12)),
        think_seconds=dice.choice((0.03, 0.08, 0.2)),
        faults=chosen,
        fault_seconds=dice.choice((0.4, 1.0, 2.5)),
        snapshot_count=dice.choice((15, 60, 1000)),
        catchup_entries=dice.choice((1, 5, 40)),
        compactions=dice.random() < 0.6,
        clock_drift=dice.choice((0.0, 0.01, 0.05)),
        client_delay_seconds=dice.choice((0.0002, 0.002, 0.02)),
        patience_seconds=dice.choice((8.0, 8.0, 0.5)),
        loss=dice.choice((0.0, 0.0, 0.01)),
        pre_vote=dice.random() < 0.8,
        sync_seconds=dice.choice((0.0002, 0.002, 0.02) if members > 1 else (0.0002, 0.02, 0.3)),
        delay_seconds=dice.choice((0.0005, 0.002, 0.02)),
        tiny_raft=dice.random() < 0.25,
        request_bytes=request_bytes,
        large_share=large_share,
        mixed_share=dice.choice((0.0, 0.1, 0.3)),
        clock_steps=dice.random() < 0.3,
        streams=dice.random() < 0.5,
        keeps_log=dice.random() < 0.3,
        snapshot_seconds=dice.choice((0.1, 0.3, 2.0)),
        old_release=dice.random() < 0.3,
        tls=dice.random() < 0.5,
        batch_interval_ms=dice.choice((2, 100)),
    )


def adjusted(profile: Profile, changes: dict[str, Any]) -> Profile:
    """Return a profile with some fields changed. Raises ValueError for unknown fields and conflicts."""
    unknown = changes.keys() - {field.name for field in fields(profile)}
    if unknown:
        raise ValueError(f"a profile has no {', '.join(sorted(unknown))}")
    return replace(profile, **changes)
