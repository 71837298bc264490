"""Chooses the member from which a cluster continues after the loss of its quorum, for members and ``doctor``.

The choice follows Raft's rule for elections: the highest last term of the log, and then the highest last
index. The commit index would not do, because a follower learns it after the client has got its response.
Lost members look like members behind a broken network, so the advice has a condition that only the operator
can check.
"""

from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

# Better ways than a forced start or a restore.
FIRST_START: Final = "Start all members of --initial-cluster, or finish restoring them."
RETURN_TO_NEWER_FILES: Final = (
    "Give every member the --data-dir, --wal-dir and volume with which it last served. Only if the newer"
    " files of {} are permanently lost, move the older ones away, so that a survivor can be named."
)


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
    condition = "Only if a majority of the voters has lost its data permanently,"
    if not survivors[0].is_damaged:
        return (
            f"{condition} continue from the best survivor, which is {name}: stop it, keep a copy of its data"
            " directory, and start it once with --force-new-cluster. Give that flag to no other member, but"
            " move their data directories away, and make sure that their --initial-cluster has its current"
            " address. Writes that only the lost members had are lost."
        )
    intact = next((one.name for one in survivors if not one.is_damaged), "")
    instead = f"start {intact} once with --force-new-cluster" if intact else "restore a backup"
    return (
        f"{condition} continue from the best survivor, which is {name} although it is damaged: stop all"
        " members, run `kvorumutl repair --force-new-cluster` on its data directory, start it with the"
        " result, move the others' data directories away, and start them. Writes that only the lost"
        f" members had are lost. If that command reports greater losses, {instead} instead."
    )
