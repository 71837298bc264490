"""What all checks of the doctor share: the common findings, and the names of members in them."""

import re
import time
from collections.abc import Iterable
from typing import Final

from kvorum.advice.findings import Finding, Level
from kvorum.advice.messages import obstacle_named, remedies_in
from kvorum.diagnosis.doctor.facts import Facts, MemberFacts
from kvorum.diagnosis.doctor.observe import AtAddress, Sign
from kvorum.diagnosis.members import is_among
from kvorum.diagnosis.shell import Shell
from kvorum.proto.checkup_pb2 import CurrentProblem

ONLY_ROOT: Final = "only root may see the cause, which is also in the member's log"


def name_of(one: MemberFacts) -> str:
    return printable(one.member.name) or f"{one.member.id:x}"


def name_at(facts: Facts, endpoint: str) -> str:
    for one in facts.members:
        if is_among(endpoint, [one.endpoint] if one.status else one.member.client_urls):
            return name_of(one)
    return endpoint


def names_of(members: Iterable[MemberFacts]) -> str:
    return ", ".join(map(name_of, members))


def endpoints_of(members: Iterable[MemberFacts]) -> str:
    """Return the endpoints at which these members have answered.

    Commands name them in place of ``--cluster``, which fails for members that are down or out of reach.
    """
    return ",".join(one.endpoint for one in members if one.status)


def keys_text(count: int) -> str:
    return "1 key" if count == 1 else f"{count:,} keys"


def backup_command(shell: Shell, endpoint: str, now: float, *, is_rescue: bool = True) -> str:
    """Return a command that saves one member's data, under a name that overwrites no earlier backup."""
    public = shell.public.get(endpoint, endpoint)
    place = re.sub(r"[^\w.]+", "-", public.rpartition("://")[2]).strip("-")
    file = f"backup-{place}-{time.strftime('%Y%m%dT%H%M%SZ', time.gmtime(now))}.db"
    return shell.ctl("snapshot", "save", *["--allow-stale"] * is_rescue, file, endpoint=endpoint)


def printable(text: str) -> str:
    """Escape the characters that could control a terminal."""
    return re.sub(r"[^ -~]", lambda char: char[0] if char[0].isprintable() else ascii(char[0])[1:-1], text)


def observed_at(check: str, name: str, address: str, seen: AtAddress) -> Finding:
    words = seen.sign.words.format(name or address)
    evidence = f"At {address}: {seen.detail.rstrip('.') or 'gRPC gets no response'}."
    check = "connections" if seen.sign is Sign.FULL else check
    summary = words[0].upper() + words[1:]
    return Finding("action", check, name, summary, evidence, seen.sign.advice, remedies=seen.sign.remedies)


def reported_by(name: str, problem: CurrentProblem, no_cause: str = ONLY_ROOT) -> Finding:
    level: Level = "action" if problem.is_urgent else "warning"
    evidence = f"On {name}, for {problem.age_seconds:.0f} s: {(problem.cause or no_cause).rstrip('.')}."
    found = Finding(level, problem.kind, name, f"{name}: {problem.summary}", evidence, problem.advice)
    return found._replace(obstacle=obstacle_named(problem.wait.obstacle), remedies=remedies_in(problem.wait))
