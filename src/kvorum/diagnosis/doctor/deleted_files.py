"""The findings about members whose files were deleted while they run."""

from collections.abc import Iterator
from typing import Final

from kvorum.advice.findings import Finding
from kvorum.base.procedures import restore_backup
from kvorum.diagnosis.doctor.facts import Facts
from kvorum.diagnosis.doctor.findings import backup_command, name_of, names_of, reported_by
from kvorum.diagnosis.doctor.membership import Membership
from kvorum.diagnosis.shell import Shell
from kvorum.telemetry.problem_kinds import DELETED_FILES

_SAVE: Final = (
    "Do not stop or restart any member yet, because the open files may be the last copy. Save them to another"
    " disk with the commands below."
)


def deletion_findings(facts: Facts, membership: Membership, shell: Shell) -> Iterator[Finding]:
    """Yield a finding for each such member, or one for all if no quorum has its files."""
    reports = [(one, problem) for one in facts.members if (problem := one.problem_of(DELETED_FILES))]
    intact = [one for one in membership.following if not one.problem_of(DELETED_FILES)]
    if reports and len(intact) >= membership.quorum:
        for one, problem in reports:
            steps, commands = membership.replacement(one)
            summary, found = f"The files of {name_of(one)} were deleted", reported_by(name_of(one), problem)
            advice = f"Find out what has deleted them. The other members have the data. {steps}"
            yield found._replace(summary=summary, advice=advice, commands=commands)
    elif reports:
        # Each write was applied before its response, so this member has all that were acknowledged.
        deleted = [one for one, _ in reports]
        best = max(
            (*deleted, *facts.members), key=lambda one: one.status.raft_applied_index if one.status else 0
        )
        summary = f"The files of {names_of(deleted)} were deleted, so the cluster accepts no writes"
        evidence = " ".join(reported_by(name_of(one), problem).cause for one, problem in reports)
        # Without a quorum, a simple token is valid only at the member that has issued it.
        locked = [at for at, accepts in facts.accepts_token.items() if not accepts]
        advice = _SAVE + " Choose the file with the highest revision." * bool(locked)
        if silent := [one for one in facts.members if not one.status and not one.is_locked]:
            advice += f" Newer data may be on {names_of(silent)}, so bring that back before you restore."
        commands = [backup_command(shell, at, facts.now) for at in dict.fromkeys((best.endpoint, *locked))]
        name, advice = name_of(deleted[0]) * (len(deleted) == 1), f"{advice} {restore_backup()}"
        yield Finding("action", DELETED_FILES, name, summary, evidence, advice, commands, group="last-copy")
    elif facts.without_files:
        summary = f"The files of the members at {', '.join(facts.without_files)} were deleted"
        evidence = f"Their /health reports that, but they do not accept this login. {facts.problem}".rstrip()
        advice = (
            f"{_SAVE} Then run doctor with only one of these endpoints; each accepts only its own logins."
        )
        commands = [backup_command(shell, endpoint, facts.now) for endpoint in facts.without_files]
        yield Finding("action", DELETED_FILES, "", summary, evidence, advice, commands, group="last-copy")
