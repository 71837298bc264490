"""What a seed selects for a run with an operator."""

import random
from dataclasses import dataclass, replace
from typing import Any, Final, final

from tests.sim.storms.profile import StormProfile

OPERATOR_TASKS: Final = (
    "move", "old_copy", "roll_back", "roll_back_unseen", "mount_late", "never_mount", "clone", "restore",
    "lose_verdict", "mistype", "remove_and_add", "replace_host", "force", "force_a_copy", "drill",
    "reuse_host", "change_address", "change_all_addresses", "mount_over", "fill_disk", "lose_site",
)  # fmt: skip
"""Every task of ``tasks.py``."""
OPERATOR_DEFAULTS: Final[dict[str, Any]] = {
    "self_repair": True, "streams": True, "think_seconds": 0.4, "patience_seconds": 0.5,
    "scrub_seconds": 3600.0,
}  # fmt: skip


@final
@dataclass(frozen=True)
class OperatorProfile(StormProfile):
    """The parameters of a run in which an operator replaces the clients and the faults of a storm."""

    operator_tasks: tuple[str, ...] = ()
    """What an operator does, in this order."""
    accidents: float = 0.0
    """The probability that a member fails during a task."""
    founded_as_etcd: bool = False
    """Whether the cluster's ID follows from the flags, so that a restore with the old token repeats it."""
    idle: bool = False
    """Whether the operator's cluster gets writes only between the tasks, and from the tasks themselves."""
    paired: bool = False
    """Whether the operator's first task runs with and without self-repair (``comparison.py``)."""
    etcd_members: int = 0
    """In a paired run, how many members behave as etcd does: they have no self-repair and no status route."""

    def __post_init__(self) -> None:
        if unknown := set(self.operator_tasks) - set(OPERATOR_TASKS):
            raise ValueError(f"an operator has no task {', '.join(sorted(unknown))}")
        if self.paired and not self.operator_tasks:
            raise ValueError("a paired run needs one of the operator_tasks")
        if self.etcd_members and not (self.paired and 0 < self.etcd_members < self.members):
            raise ValueError("etcd_members needs a paired run, and must leave a member with self-repair")


def draw_operator(seed: int) -> OperatorProfile:
    """Return the profile of a seed with an operator."""
    dice = random.Random(f"operator {seed}")
    return OperatorProfile(
        **OPERATOR_DEFAULTS,
        operator_tasks=tuple(dice.choices(OPERATOR_TASKS, k=3)),
        members=dice.choice((3, 3, 3, 3, 5)),
        accidents=dice.choice((0.0, 0.5, 1.0)),
        founded_as_etcd=dice.random() < 0.5,
        snapshot_count=dice.choice((15, 60, 1000)),
        catchup_entries=dice.choice((5, 40)),
        sync_seconds=dice.choice((0.002, 0.02)),
        delay_seconds=dice.choice((0.0005, 0.002, 0.02)),
        step_crashes=dice.choice((0.0, 0.0, 0.2)),
        idle=dice.random() < 0.3,
    )


def draw_paired(seed: int) -> OperatorProfile:
    """Return the profile of a seed that runs with and without self-repair. Seeds take the tasks in turn."""
    return replace(
        draw_operator(seed),
        paired=True,
        operator_tasks=(OPERATOR_TASKS[seed % len(OPERATOR_TASKS)],),
        etcd_members=random.Random(f"paired {seed}").choice((0, 0, 0, 0, 1, 2)),
        step_crashes=0.0,
    )
