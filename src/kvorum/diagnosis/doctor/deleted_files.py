"""The findings about members whose files were deleted while they run (``member/deleted_files.py``).

Their open files may be the last copy of the data. So these findings come first, and they replace those that
only follow from the deletion, whose advice would stop a member or blame the archive's storage.
"""

from collections.abc import Sequence
from typing import Final

from kvorum.diagnosis.doctor.facts import Facts, MemberFacts
from kvorum.diagnosis.doctor.findings import Trouble, backup_command, name_of, names_of, trouble_of
from kvorum.diagnosis.doctor.membership import Membership
from kvorum.diagnosis.shell import Shell
from kvorum.telemetry.problem_kinds import DELETED_FILES, RESTORE_RESCUED

_INDEPENDENT: Final = ("history", "directory", "access", "certificate")
"""The checks of a member that its deleted files do not explain."""
_WITHOUT_QUORUM: Final = ("quorum", "survivor", "join", "repair", "read", "requests", "archive", "voters")
"""The checks that fail on any member once too few voters have their files."""


def with_deleted_files(
    facts: Facts, membership: Membership, shell: Shell, findings: Sequence[Trouble]
) -> Sequence[Trouble]:
    """Return the findings, with those about deleted files in the place of their consequences."""
    reports = [
        (one, trouble_of(one, problem))
        for one in facts.members
        for problem in one.problems
        if problem.kind == DELETED_FILES
    ]
    if not reports:
        return findings
    deleted = [one for one, _ in reports]
    names = set(map(name_of, deleted))
    rest = [found for found in findings if found.member not in names or found.check in _INDEPENDENT]
    intact = [one for one in membership.following if name_of(one) not in names]
    if len(intact) > len(membership.voters) // 2:
        return [*(_replacement(one, found, membership) for one, found in reports), *rest]
    evidence = " ".join(found.evidence for _, found in reports)
    rescue = _rescue(facts, deleted, evidence, shell)
    return [rescue, *(found for found in rest if found.check not in _WITHOUT_QUORUM)]


def _replacement(one: MemberFacts, found: Trouble, membership: Membership) -> Trouble:
    advice, commands = membership.replacement_after_deletion(one)
    advice = f"Find out what has deleted them. The other members have the data. {advice}"
    return found._replace(
        summary=f"The files of {name_of(one)} were deleted", advice=advice, commands=commands
    )


def _rescue(facts: Facts, deleted: Sequence[MemberFacts], evidence: str, shell: Shell) -> Trouble:
    """Choose the member that has applied the most, because each write was applied before its response."""
    best = max((*deleted, *facts.members), key=lambda one: one.status.raft_applied_index if one.status else 0)
    advice = (
        "Do not stop or restart any member yet, because the open files may be the last copy of the data. Save"
        f" that of {name_of(best)}, which is the newest, to another disk with the command below."
    )
    if silent := [one for one in facts.members if not one.status]:
        advice += (
            f" Newer data may be on {names_of(silent)}, so start what is down, and run doctor again before"
            " you restore."
        )
    return Trouble(
        "action",
        DELETED_FILES,
        name_of(deleted[0]) if len(deleted) == 1 else "",
        f"The files of {names_of(deleted)} were deleted, so the cluster accepts no writes",
        evidence,
        f"{advice} {RESTORE_RESCUED}",
        [backup_command(shell, best.endpoint, facts.now)],
    )
