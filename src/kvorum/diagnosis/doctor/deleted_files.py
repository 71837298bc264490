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
from kvorum.errors import ERR_INVALID_AUTH_TOKEN
from kvorum.telemetry.problem_kinds import DELETED_FILES, RESTORE_RESCUED

_KEEP_RUNNING: Final = "Do not stop or restart any member yet, because the open files may be the last copy."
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
        return [_without_login(facts, shell)] if facts.without_files else findings
    deleted = [one for one, _ in reports]
    names = set(map(name_of, deleted))
    rest = [found for found in findings if found.member not in names or found.check in _INDEPENDENT]
    intact = [one for one in membership.following if name_of(one) not in names]
    if len(intact) > len(membership.voters) // 2:
        return [*(_replacement(one, found, membership) for one, found in reports), *rest]
    evidence = " ".join(found.evidence for _, found in reports)
    # Without a quorum, a simple token is valid only at the member that has issued it.
    locked = [one for one in facts.members if ERR_INVALID_AUTH_TOKEN.message in one.problem]
    names = set(map(name_of, locked))
    rest = [found for found in rest if found.check not in _WITHOUT_QUORUM and found.member not in names]
    return [_rescue(facts, deleted, locked, evidence, shell), *rest]


def _without_login(facts: Facts, shell: Shell) -> Trouble:
    return Trouble(
        "action",
        DELETED_FILES,
        "",
        f"The files of the members at {', '.join(facts.without_files)} were deleted",
        f"Their /health reports that, but they do not accept this login. {facts.problem}".rstrip(),
        f"{_KEEP_RUNNING} Save them to another disk with the commands below. Then run doctor again with only"
        " one of these endpoints, because each of them accepts only its own logins.",
        [backup_command(shell, endpoint, facts.now) for endpoint in facts.without_files],
    )


def _replacement(one: MemberFacts, found: Trouble, membership: Membership) -> Trouble:
    advice, commands = membership.replacement_after_deletion(one)
    advice = f"Find out what has deleted them. The other members have the data. {advice}"
    return found._replace(
        summary=f"The files of {name_of(one)} were deleted", advice=advice, commands=commands
    )


def _rescue(
    facts: Facts, deleted: Sequence[MemberFacts], locked: Sequence[MemberFacts], evidence: str, shell: Shell
) -> Trouble:
    """Choose the member that has applied the most, because each write was applied before its response."""
    best = max((*deleted, *facts.members), key=lambda one: one.status.raft_applied_index if one.status else 0)
    endpoints = [best.endpoint, *(url for one in locked for url in one.member.client_urls[:1])]
    advice = f"{_KEEP_RUNNING} Save the data of {name_of(best)} to another disk with the command below."
    if locked:
        advice += (
            f" Also save {names_of(locked)}, which this login cannot examine, and choose the file with the"
            " highest revision."
        )
    if silent := [one for one in facts.members if not one.status and one not in locked]:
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
        [backup_command(shell, endpoint, facts.now) for endpoint in endpoints],
    )
