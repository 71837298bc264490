"""Chooses the remedies from what the members report.

The choice does not depend on the member that makes it, so members that reach each other agree, and ``doctor``
agrees with them. The harmless remedies come first, and the operator takes the first that applies. Lost
members look like members behind a broken network, so each way out has a condition for the operator to check.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Final, NamedTuple, final

from kvorum.advice.findings import Finding
from kvorum.advice.obstacles import Obstacle
from kvorum.advice.remedies import NEW_ID, About, Remedy, RemedyKind, words_of

_BEFORE_REPLACING: Final = (RemedyKind.START, RemedyKind.FINISH)


@final
class MemberReport(NamedTuple):
    """What a member that responds says about its data. ``last_index`` is 0 if it has no log."""

    name: str
    last_term: int
    last_index: int
    is_damaged: bool
    is_voter: bool
    has_leader: bool = False
    is_reading: bool = False
    had_newer_files: bool = False
    """Whether its name has served under a later ID."""
    runs_etcd: bool = False


@final
class WaitCause(NamedTuple):
    """A cause as data: the obstacle of the member ``member``, and its parameters."""

    obstacle: Obstacle
    member: str = ""
    named: Sequence[str] = ()
    """The other members that the obstacle is about."""
    option: str = ""
    reports: Sequence[MemberReport] = ()
    absent: Sequence[str] = ()
    is_restoring: bool = False
    """Whether the cluster was restored, and has had no leader since."""
    copies: Sequence[str] = ()
    """The members that would complete a quorum if their files were known to be current."""
    clones: Sequence[str] = ()
    """The processes that have a member's files at another address."""
    has_self_repair: bool = False
    lacks_files: bool = False
    may_be_new: bool = False
    """Whether it is empty, and would complete a quorum if its ID were known never to have served."""
    has_other_history: bool = False
    remembers_absent: bool = False
    """Whether it waits because of an earlier response, which only a restart makes it forget."""
    has_moved: bool = False
    is_swapped: bool = False
    """Whether it runs at an unlisted address, or at another member's. Only the member itself knows that."""


def advise(situation: WaitCause, cause: str = "") -> Finding:
    """Return the finding for a wait, with the remedies that apply. The last one is the way out."""
    obstacle, subjects = situation.obstacle, _subjects(situation)
    steps = [kind for kind in obstacle.steps if subjects[kind.value.about] is not None]
    way_out = next(kind for kind in obstacle.ways_out if subjects[kind.value.about] is not None)
    if situation.lacks_files:
        restore = [kind for kind in steps if kind is RemedyKind.RESTORE]  # the likeliest cause
        harmless = [kind for kind in steps if kind in _BEFORE_REPLACING]
        # Beside another history, its files may have writes that the others lack.
        replace = [] if situation.has_other_history else [RemedyKind.REPLACE]
        steps = list(dict.fromkeys([*restore, RemedyKind.OWN_FILES, *harmless, *replace, *steps]))
    if situation.may_be_new:
        steps.insert(1, RemedyKind.CONFIRM_NEW)
    if situation.is_swapped or situation.has_moved:
        steps.insert(0, RemedyKind.SWAP_BACK if situation.is_swapped else RemedyKind.MOVE_BACK)
    remedies = tuple(
        Remedy(kind, tuple(subjects[kind.value.about] or ()), _option(kind, situation))
        for kind in (*steps, way_out)
    )
    is_passing = obstacle is Obstacle.PASSING and steps == [RemedyKind.RETRY]
    summary, advice = obstacle.meaning.format(", ".join(situation.named)), words_of(remedies)
    found = Finding("warning" if is_passing else "action", "", situation.member, summary, cause, advice)
    return found._replace(obstacle=obstacle, remedies=remedies)


def ranked(reports: Iterable[MemberReport]) -> list[MemberReport]:
    """Return the members, first the one with the most data. Names break a tie, so that all agree.

    This is Raft's rule for elections. The commit index would not do, because a follower learns it after the
    client has got its response.
    """
    return sorted(
        reports, key=lambda one: (-one.last_term, -one.last_index, one.is_damaged, not one.is_voter, one.name)
    )


def survivors(reports: Iterable[MemberReport]) -> list[MemberReport]:
    """Return the members that have a log, the best one first."""
    return ranked(one for one in reports if one.last_index)


def _subjects(situation: WaitCause) -> Mapping[About, Sequence[str] | None]:
    """Return the members that each kind of remedy would name, or None if it does not apply."""
    reports, best = situation.reports, survivors(situation.reports)[:1]
    is_remembering = situation.remembers_absent or situation.obstacle is Obstacle.LEFT_BEHIND
    found = {
        About.ABSENT: situation.absent,
        About.UNRESTORED: situation.absent if situation.is_restoring else (),
        About.COPIES: situation.copies,
        About.CLONES: situation.clones,
        About.REMEMBERING: [situation.member] if is_remembering else (),
        # One that reads its files may be the best survivor.
        About.UNSETTLED: sorted(
            at.name for at in reports if at.is_reading or (at.has_leader and at.is_voter)
        ),
        About.OUTDATED: sorted(one.name for one in reports if one.had_newer_files),
        About.ETCD: sorted(one.name for one in reports if one.runs_etcd),
        About.SURVIVOR: [one.name for one in best if not one.is_damaged],
        About.DAMAGED_SURVIVOR: [one.name for one in best if one.is_damaged],
    }
    always = {About.CLUSTER: (), About.MEMBER: [situation.member], About.NAMED: situation.named}
    return {about: names or None for about, names in found.items()} | always


def _option(kind: RemedyKind, situation: WaitCause) -> str:
    if kind.value.procedure == NEW_ID:
        return "rejoin-member" if situation.has_self_repair else "replace-member"
    if kind is RemedyKind.REPAIR:
        return next((one.name for one in survivors(situation.reports) if not one.is_damaged), "")
    return situation.option
