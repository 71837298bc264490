"""The doctor's check of the releases and settings that must agree, as far as the members report them."""

from collections.abc import Iterator, Sequence
from typing import Final

from kvorum.advice.findings import Finding
from kvorum.diagnosis.doctor.facts import MemberFacts
from kvorum.diagnosis.doctor.findings import name_of, names_of

_REFUSED: Final = "A request that one member accepts may be refused by another."
_EFFECTS: Final = {
    "quota-backend-bytes": "The member with the lowest quota stops the writes of the whole cluster.",
    "max-learners": "Add no learner until then, because the members might disagree on the membership.",
    "max-request-bytes": _REFUSED,
    "max-txn-ops": _REFUSED,
    "auth-token": "A token that one member issues is invalid at another.",
    "archive-url": "Continuous backup stops while the members that have the flag are down.",
}
_HEARTBEATS_PER_TIMEOUT: Final = 5
"""The ratio that each member requires of its own flags."""


def settings_findings(members: Sequence[MemberFacts]) -> Iterator[Finding]:
    yield from (*_releases(members), *_token(members))
    for flag, effect in _EFFECTS.items():
        groups: dict[str, list[MemberFacts]] = {}
        for member in members:
            if value := _value(member, flag):
                groups.setdefault(value, []).append(member)
        if len(groups) > 1:
            evidence = " ".join(f"{names_of(group)}: {value}." for value, group in groups.items())
            yield _difference(flag, evidence, effect)
    yield from _timing([member for member in members if member.report.election_timeout_ms])


def _value(member: MemberFacts, flag: str) -> str:
    report = member.report
    if flag == "quota-backend-bytes":  # for etcd, 0 means that the quota is unknown
        is_unlimited = report.quota_bytes < 0 or (member.is_kvorum and not report.quota_bytes)
        return "no limit" if is_unlimited else str(report.quota_bytes or "")
    if flag == "archive-url":
        return ("set" if report.archive_max_lag_seconds else "not set") if member.is_kvorum else ""
    name = "auth_token_type" if flag == "auth-token" else flag.replace("-", "_")
    return str(getattr(report, name)) if report.election_timeout_ms else ""  # etcd sends none


def _token(members: Sequence[MemberFacts]) -> Iterator[Finding]:
    """Rely on the members' own comparison, because even a hash would reveal a token that is a word."""
    pairs = {(one.member.id, peer) for one in members for peer in one.report.peers_with_other_token}
    pairs |= {(second, first) for first, second in pairs}

    def differing(member: MemberFacts) -> list[MemberFacts]:
        return [other for other in members if (member.member.id, other.member.id) in pairs]

    odd = max(members, key=lambda member: len(differing(member)), default=None)
    if odd is not None and (others := differing(odd)):
        evidence = f"The token of {name_of(odd)} is not that of {names_of(others)}."
        effect = "Self-repair fails for a member whose token is not the leader's. A change keeps all IDs."
        yield _difference("initial-cluster-token", evidence, effect)


def _timing(members: Sequence[MemberFacts]) -> Iterator[Finding]:
    """Accept different values as long as any leader's heartbeats are frequent enough for any follower."""
    if not members:
        return
    sender = max(members, key=lambda member: member.report.heartbeat_interval_ms)
    receiver = min(members, key=lambda member: member.report.election_timeout_ms)
    interval, timeout = sender.report.heartbeat_interval_ms, receiver.report.election_timeout_ms
    if _HEARTBEATS_PER_TIMEOUT * interval > timeout:
        evidence = (
            f"That of {name_of(receiver)} is {timeout} ms, but the --heartbeat-interval of {name_of(sender)}"
            f" is {interval} ms."
        )
        yield _difference("election-timeout", evidence, "A follower may otherwise give up a healthy leader.")


def _releases(members: Sequence[MemberFacts]) -> Iterator[Finding]:
    """Yield a finding if the members are known to run different releases. etcd is not compared."""
    releases = sorted({one.release for one in members if one.release.version})
    versions = {release.version for release in releases}
    # All commits of a released version have the same source, unlike those of a development version.
    commits = {release.commit for release in releases if release.commit and ".dev" in release.version}
    if len(versions) > 1 or len(commits) > 1:
        evidence = " ".join(
            f"{names_of(one for one in members if one.release == release)}: {release}."
            for release in releases
        )
        summary = "A rolling upgrade is unfinished: the members run different releases of Kvorum"
        advice = (
            "Install the same release on all hosts. Once all members are healthy, restart the remaining ones"
            " one at a time, and wait until each is healthy again, because the others must keep a quorum."
            " A member keeps its release until it restarts."
        )
        yield Finding("warning", "upgrade", "", summary, evidence, advice)


def _difference(flag: str, evidence: str, effect: str) -> Finding:
    summary = f"The members have different values of --{flag}"
    advice = f"Give all members the same --{flag}, with a rolling restart. {effect}"
    return Finding("warning", "settings", "", summary, evidence, advice)
