"""What all checks of the doctor share: the form of a finding, and the names of members in it."""

import re
import time
from collections.abc import Iterable, Sequence
from typing import Literal, NamedTuple, TypeAlias, final

from kvorum.diagnosis.doctor.facts import MemberFacts
from kvorum.diagnosis.shell import Shell
from kvorum.proto.checkup_pb2 import CurrentProblem

Level: TypeAlias = Literal["action", "warning"]


@final
class Trouble(NamedTuple):
    """Something that is wrong. ``member`` is a name, or "" for the cluster and the caller."""

    level: Level
    check: str
    member: str
    summary: str
    evidence: str
    advice: str
    commands: Sequence[str]


def name_of(one: MemberFacts) -> str:
    """Return a member's name, or its ID if it has not started yet."""
    return printable(one.member.name) or f"{one.member.id:x}"


def names_of(members: Iterable[MemberFacts]) -> str:
    """Return the names of some members, with commas."""
    return ", ".join(map(name_of, members))


def endpoints_of(members: Iterable[MemberFacts]) -> str:
    """Return the endpoints at which these members have answered.

    Commands name them in place of ``--cluster``, which fails for members that are down or out of reach.
    """
    return ",".join(one.endpoint for one in members if one.status)


def keys_text(count: int) -> str:
    """Return a number of keys with its noun."""
    return "1 key" if count == 1 else f"{count:,} keys"


def backup_command(shell: Shell, endpoint: str, now: float) -> str:
    """Return a command that saves one member's data, under a name that overwrites no earlier backup."""
    public = shell.public.get(endpoint, endpoint)
    place = re.sub(r"[^\w.]+", "-", public.rpartition("://")[2]).strip("-")
    file = f"backup-{place}-{time.strftime('%Y%m%dT%H%M%SZ', time.gmtime(now))}.db"
    return shell.ctl("snapshot", "save", file, endpoint=endpoint)


def printable(text: str) -> str:
    """Escape the characters that could control a terminal."""
    return re.sub(r"[^ -~]", lambda char: char[0] if char[0].isprintable() else ascii(char[0])[1:-1], text)


def trouble_of(member: MemberFacts, problem: CurrentProblem) -> Trouble:
    """Return the finding for a lasting failure that a member reports itself."""
    return reported_by(
        name_of(member), problem, "only root may see the cause, which is also in the member's log"
    )


def reported_by(name: str, problem: CurrentProblem, no_cause: str) -> Trouble:
    """Return the same for a member that may not be listed."""
    cause = problem.cause or no_cause
    return Trouble(
        "action" if problem.is_urgent else "warning",
        problem.kind,
        name,
        problem.summary,
        f"On {name}, for {problem.age_seconds:.0f} s: {cause.rstrip('.')}.",
        problem.advice,
        [],
    )
