"""What all checks of the doctor share: the form of a finding, and the names of members in it."""

import re
import time
from collections.abc import Iterable, Sequence
from typing import Any, Final, Literal, NamedTuple, final

from kvorum.diagnosis.doctor.facts import Facts, MemberFacts
from kvorum.diagnosis.doctor.observe import AtAddress, Sign
from kvorum.diagnosis.members import is_among
from kvorum.diagnosis.shell import Shell
from kvorum.proto.checkup_pb2 import CurrentProblem

type Level = Literal["action", "warning"]
ONLY_ROOT: Final = "only root may see the cause, which is also in the member's log"


@final
class Trouble(NamedTuple):
    """Something that is wrong. ``member`` is a name, or "" for the cluster and the caller."""

    level: Level
    check: str
    member: str
    summary: str
    evidence: str
    advice: str
    commands: Sequence[str] = ()
    symptoms: Sequence[Trouble] = ()
    """The findings that this one explains, and the same finding on other members."""
    cause: str = ""
    """Its name in ``causes.py``, if that is not ``check``."""

    def as_json(self) -> dict[str, Any]:
        """Return the public fields."""
        fields = {name: value for name, value in self._asdict().items() if name != "cause"}
        return fields | {"symptoms": [symptom.as_json() for symptom in self.symptoms]}


def name_of(one: MemberFacts) -> str:
    """Return a member's name, or its ID if it has not started yet."""
    return printable(one.member.name) or f"{one.member.id:x}"


def name_at(facts: Facts, endpoint: str) -> str:
    """Return the name of the member at an endpoint, or else the endpoint."""
    for one in facts.members:
        if is_among(endpoint, [one.endpoint] if one.status else one.member.client_urls):
            return name_of(one)
    return endpoint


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


def backup_command(shell: Shell, endpoint: str, now: float, *, is_rescue: bool = True) -> str:
    """Return a command that saves one member's data, under a name that overwrites no earlier backup."""
    public = shell.public.get(endpoint, endpoint)
    place = re.sub(r"[^\w.]+", "-", public.rpartition("://")[2]).strip("-")
    file = f"backup-{place}-{time.strftime('%Y%m%dT%H%M%SZ', time.gmtime(now))}.db"
    return shell.ctl("snapshot", "save", *["--allow-stale"] * is_rescue, file, endpoint=endpoint)


def printable(text: str) -> str:
    """Escape the characters that could control a terminal."""
    return re.sub(r"[^ -~]", lambda char: char[0] if char[0].isprintable() else ascii(char[0])[1:-1], text)


def observed_at(check: str, name: str, address: str, seen: AtAddress) -> Trouble:
    """Return the finding that says what was observed at an address, which may belong to a member."""
    words = seen.sign.words.format(name or address)
    evidence = f"At {address}: {seen.detail.rstrip('.') or 'gRPC gets no response'}."
    check = "connections" if seen.sign is Sign.FULL else check
    return Trouble("action", check, name, words[0].upper() + words[1:], evidence, seen.sign.advice)


def reported_by(name: str, problem: CurrentProblem, no_cause: str = ONLY_ROOT) -> Trouble:
    """Return the finding for a lasting failure that a member reports itself."""
    level: Level = "action" if problem.is_urgent else "warning"
    evidence = f"On {name}, for {problem.age_seconds:.0f} s: {(problem.cause or no_cause).rstrip('.')}."
    return Trouble(level, problem.kind, name, f"{name}: {problem.summary}", evidence, problem.advice)
