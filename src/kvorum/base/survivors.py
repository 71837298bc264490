"""Chooses the member from which a cluster continues after the loss of its quorum, for members and ``doctor``.

The choice follows Raft's rule for elections: the highest last term of the log, and then the highest last
index. The commit index would not do, because a follower learns it after the client has got its response.
Lost members look like members behind a broken network, so the advice has a condition that only the operator
can check.
"""

from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

from kvorum.base.procedures import force_new_cluster, rejoin_member, repair_files

# Better ways than a forced start or a restore.
FIRST_START: Final = "Start all members of --initial-cluster, or finish restoring them."
RETURN_TO_NEWER_FILES: Final = (
    "Give every member the --data-dir, --wal-dir and volume with which it last served. Only if the newer"
    " files of {0} are permanently lost, give up the older ones, so that a survivor can be named."
    f" {rejoin_member('{0}')}"
)
MAJORITY_IS_LOST: Final = "Only if a majority of the voters has lost its data permanently"


class Survivor(NamedTuple):
    """A member that has a log."""

    name: str
    last_term: int
    last_index: int
    is_damaged: bool
    is_voter: bool


def ranked(survivors: Iterable[Survivor]) -> list[Survivor]:
    """Return the members, first the one with the most data. Names break a tie, so that all agree."""
    return sorted(
        survivors,
        key=lambda one: (-one.last_term, -one.last_index, one.is_damaged, not one.is_voter, one.name),
    )


def last_resort(survivors: Sequence[Survivor]) -> str:
    """Return how to continue from the first of the ``ranked`` members."""
    name = survivors[0].name
    choice = f"{MAJORITY_IS_LOST}, continue from the best survivor, which is {name}"
    if not survivors[0].is_damaged:
        return f"{choice}. {force_new_cluster(name)}"
    intact = [f"force-new-cluster from {one.name}" for one in survivors if not one.is_damaged]
    return (
        f"{choice} although it is damaged. {repair_files(name, has_peers=True)} If the repair reports greater"
        f" losses, follow the procedure {intact[0] if intact else 'restore-backup'} instead."
    )
