"""The doctor's check of the settings that must agree. A member that does not report one is not compared."""

from collections.abc import Iterator, Sequence
from typing import Final

from kvorum.diagnosis.doctor.facts import MemberFacts
from kvorum.diagnosis.doctor.findings import Trouble, name_of, names_of

_REFUSED: Final = "A request that one member accepts may be refused by another."
_EFFECTS: Final = {
    "quota-backend-bytes": "The member with the lowest quota stops the writes of the whole cluster.",
    "max-learners": "Add no learner until then, because the members might disagree on the membership.",
    "max-request-bytes": _REFUSED,
    "max-txn-ops": _REFUSED,
    "auth-token": "A token that one member issues is invalid at another.",
    "archive-url": "Continuous backup stops while the members that have the flag are down.",
}
_ALIGN: Final = "Give all members the same value, with a rolling restart."
_HEARTBEATS_PER_TIMEOUT: Final = 5
"""The ratio that each member requires of its own flags."""


def settings_findings(members: Sequence[MemberFacts]) -> Iterator[Trouble]:
    """Yield a finding for each setting that differs."""
    yield from _token(members)
    for flag, effect in _EFFECTS.items():
        groups: dict[str, list[MemberFacts]] = {}
        for member in members:
            if value := member.settings.get(flag):
                groups.setdefault(value, []).append(member)
        if len(groups) > 1:
            evidence = " ".join(f"{names_of(group)}: {value}." for value, group in groups.items())
            yield _difference(flag, evidence, effect)
    yield from _timing([member for member in members if member.election_timeout_ms])


def _token(members: Sequence[MemberFacts]) -> Iterator[Trouble]:
    """Rely on the members' own comparison, because even a hash would reveal a token that is a word."""

    def differing(member: MemberFacts) -> list[MemberFacts]:
        return [
            other
            for other in members
            if other.member.id in member.other_tokens or member.member.id in other.other_tokens
        ]

    odd = max(members, key=lambda member: len(differing(member)), default=None)
    if odd is not None and (others := differing(odd)):
        evidence = f"The token of {name_of(odd)} is not that of {names_of(others)}."
        effect = "Self-repair fails for a member whose token is not the leader's. A change keeps all IDs."
        yield _difference("initial-cluster-token", evidence, effect)


def _timing(members: Sequence[MemberFacts]) -> Iterator[Trouble]:
    """Accept different values as long as any leader's heartbeats are frequent enough for any follower."""
    if not members:
        return
    sender = max(members, key=lambda member: member.heartbeat_interval_ms)
    receiver = min(members, key=lambda member: member.election_timeout_ms)
    if _HEARTBEATS_PER_TIMEOUT * sender.heartbeat_interval_ms > receiver.election_timeout_ms:
        evidence = (
            f"That of {name_of(receiver)} is {receiver.election_timeout_ms} ms, but the"
            f" --heartbeat-interval of {name_of(sender)} is {sender.heartbeat_interval_ms} ms."
        )
        yield _difference("election-timeout", evidence, "A follower may otherwise give up a healthy leader.")


def _difference(flag: str, evidence: str, effect: str) -> Trouble:
    summary = f"The members have different values of --{flag}"
    return Trouble("warning", "settings", "", summary, evidence, f"{_ALIGN} {effect}", [])
