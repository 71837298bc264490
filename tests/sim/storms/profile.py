"""What a seed of ``python -m tests.sim`` selects. Changing the order of the draws changes every seed."""

import random
from dataclasses import dataclass, replace
from typing import Final

from kvorum.sim.profile import USUAL_SIZES, Profile

FAULTS: Final = (
    "kill", "stop", "power_cut", "blackout", "pause", "isolate", "split", "one_way", "bridge", "loss",
    "delay", "reorder", "breaks", "stall", "slow_disk", "sync_error", "disk_full", "commit_error",
    "cut_between_calls", "install_error", "transfer", "add", "remove", "joint", "update", "busy",
    "no_memory", "outage", "overwrite",
)  # fmt: skip
"""Every fault of the nemesis, in the order in which a seed draws them."""
REPAIR_FAULTS: Final = (
    "wipe", "lose_file", "flip_database", "flip_log", "flip_records", "lost_database_write", "old_copy",
    "flip_page", "volume_snapshot", "lost_log_write", "failing_disk", "twin", "operator_removes",
)  # fmt: skip
"""The faults of ``faults/self_repair.py`` for members with self-repair."""
DEFAULT_FAULTS: Final = (
    "wipe", "lose_file", "flip_log", "flip_records", "old_copy", "volume_snapshot", "lost_log_write",
    "retire", "clone", "operator_removes",
)  # fmt: skip
"""Those for members without it."""
_NOT_WITH_REPAIR: Final = ("add", "remove", "joint", "update", "no_memory", "busy", "reorder")


@dataclass(frozen=True)
class StormProfile(Profile):
    """The parameters of a run with all clients, faults and checkers."""

    watchers: int = 2
    leases: int = 2
    colliding_ids: bool = False
    """Whether the low 16 bits of all member IDs are equal. Connections then have no TLS."""
    lockers: int = 0
    """Clients that take locks and campaign in elections."""
    maintainers: int = 0
    """Clients that raise alarms, compare hashes, and wait for compactions."""
    v2_clients: int = 0
    users: bool = False
    """Whether authentication is enabled and disabled during the run."""
    users_seconds: float = 2.0
    """Average time between two changes of users."""
    quota_bytes: int = 0
    """The quota of the database; 0 means no limit."""
    loses_majority: bool = False
    """Whether all members but one are lost at the end, and that one continues as a new cluster."""
    negative_revisions: bool = False
    """Whether clients ask for hashes and watches at negative revisions."""
    unusual_requests: bool = False
    """Whether members get the requests of ``clients/unusual.py``, and promotions of unknown members."""
    small_steps: bool = False
    """Whether long requests run in steps of one key, with time passing between the steps."""
    watch_queue_bytes: int = 3000
    """How many bytes a watch stream may queue. The value is small, so that watchers fall behind."""
    small_limits: bool = False
    """Whether a few entries reach the limits on the log, and on entries that wait to be applied."""
    care: bool = False
    """Whether members do automatic maintenance, the later ones with higher priorities. Only with
    ``streams``."""
    archive: bool = False
    """Whether members keep an archive, while its store fails and their wall clocks step."""
    self_repair: bool = False
    """Whether members have ``--auto-repair`` and a scrubber, for the fields below. It needs ``streams``."""
    default_flags: bool = False
    """Whether those members lack ``--auto-repair`` after all. They run the same checks, and give advice."""
    repair_faults: tuple[str, ...] = ()
    repair_fault_seconds: float = 2.0
    """Average time between two of these faults."""
    harms_majority: bool = False
    """Whether the disks of a majority may fail."""
    step_crashes: float = 0.0
    """The probability that a member crashes at or after a failpoint of a repair."""
    remove_after_seconds: float = 0.0
    """``--auto-remove-after``."""
    wal_dir: bool = False
    history: bool = False
    """Whether members that would found a cluster find an archive, once a key was written."""
    scrub_seconds: float = 4.0


def draw(seed: int) -> StormProfile:
    """Return the profile of a seed."""
    dice = random.Random(seed)
    chosen = tuple(fault for fault in FAULTS if dice.random() < 0.45)
    members = dice.choice((1, 3, 3, 3, 3, 5, 5))
    request_bytes, large_share = dice.choice((*USUAL_SIZES, (600, 0.2)))
    return StormProfile(
        members=members,
        seconds=dice.choice((10.0, 20.0, 20.0, 30.0)),
        clients=dice.choice((2, 4, 4, 8)),
        readers=dice.choice((0, 1, 3)),
        keys=dice.choice((2, 5, 12)),
        think_seconds=dice.choice((0.03, 0.08, 0.2)),
        watchers=dice.choice((0, 1, 3)),
        leases=dice.choice((0, 0, 2, 4)),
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
        lockers=dice.choice((0, 0, 2)),
        maintainers=dice.choice((0, 0, 1)),
        v2_clients=dice.choice((0, 0, 2)),
        users=dice.random() < 0.2,
        mixed_share=dice.choice((0.0, 0.1, 0.3)),
        negative_revisions=True,
        quota_bytes=dice.choice((0, 0, 0, 100_000)),
        # Not with removed members: the last entries of the surviving member may remove it.
        loses_majority=dice.random() < 0.15 and not {"remove", "joint"} & {*chosen},
        clock_steps=dice.random() < 0.3,
        colliding_ids=dice.random() < 0.3,
        small_steps=dice.random() < 0.3,
        streams=dice.random() < 0.5,
        keeps_log=dice.random() < 0.3,
        snapshot_seconds=dice.choice((0.1, 0.3, 2.0)),
        unusual_requests=dice.random() < 0.4,
        users_seconds=dice.choice((0.2, 2.0)),
        old_release=dice.random() < 0.3,
        small_limits=dice.random() < 0.25,
        tls=dice.random() < 0.5,
        care=dice.random() < 0.3,
        archive=dice.random() < 0.15,
        batch_interval_ms=dice.choice((2, 100)),
    )


def draw_repair(seed: int) -> StormProfile:
    """Return the profile of a seed with self-repair. Its load is light, because the faults need time."""
    dice = random.Random(f"repair {seed}")
    members = dice.choice((3, 3, 3, 5))
    share = dice.choice((0.1, 0.3))
    return StormProfile(
        self_repair=True,
        streams=True,
        members=members,
        seconds=dice.choice((15.0, 25.0)),
        clients=2,
        think_seconds=dice.choice((0.15, 0.4)),
        watchers=dice.choice((0, 1)),
        leases=0,
        faults=tuple(one for one in FAULTS if one not in _NOT_WITH_REPAIR and dice.random() < share),
        fault_seconds=dice.choice((1.0, 2.5)),
        snapshot_count=dice.choice((15, 60, 1000)),
        catchup_entries=dice.choice((5, 40)),
        patience_seconds=dice.choice((8.0, 0.5, 0.5)),
        sync_seconds=dice.choice((0.002, 0.02)),
        delay_seconds=dice.choice((0.0005, 0.002, 0.02)),
        users=dice.random() < 0.15,
        tls=dice.random() < 0.5,
        clock_steps=dice.random() < 0.3,
        repair_faults=tuple(dice.sample(REPAIR_FAULTS, dice.choice((0, 1, 2, 2, 3, 3, 5, 5)))),
        repair_fault_seconds=dice.choice((0.5, 2.0)),
        harms_majority=dice.random() < 0.3,
        step_crashes=dice.choice((0.0, 0.2, 0.4)),
        remove_after_seconds=3.0 if dice.random() < (0.5 if members > 3 else 0.15) else 0.0,
        fault_lasts=dice.choice((1.0, 2.0)),
        wal_dir=dice.random() < 0.3,
        history=dice.random() < 0.4,
    )


def draw_defaults(seed: int) -> StormProfile:
    """Return the profile of a seed whose members check their data, but leave repairs to an operator."""
    dice = random.Random(f"defaults {seed}")
    faults = tuple(dice.sample(DEFAULT_FAULTS, dice.choice((1, 2, 3, 5))))
    return replace(draw_repair(seed), default_flags=True, remove_after_seconds=0.0, repair_faults=faults)
