"""Answers "Is anything wrong?": judges the facts of ``facts.py``, and makes no calls.

All texts of a report are printable, although names, URLs and errors come from others.
"""

import re
import shlex
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime, timedelta
from typing import Any, Final, Literal, NamedTuple, TypeAlias, final

from kvorum.base.golang import human_bytes
from kvorum.base.limits import RECENT_ELECTION_SECONDS, SLOW_SYNC_SECONDS
from kvorum.diagnosis import limits
from kvorum.diagnosis.facts import Facts, MemberFacts
from kvorum.diagnosis.members import LocatedMember, alarms_of, leader_of
from kvorum.net.tls.ends import CertificateEnd

Level: TypeAlias = Literal["action", "warning"]
_DAY_SECONDS: Final = 24 * 3600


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


@final
class Unchecked(NamedTuple):
    """Checks that could not be made on some members, for the same reason."""

    checks: Sequence[str]
    members: Sequence[str]
    reason: str


@final
class MemberSummary(NamedTuple):
    """A member. ``role`` is leader, follower or learner, and ``state`` is up, down or unknown."""

    id: str
    name: str
    role: str
    state: str
    used_bytes: int
    quota_bytes: int
    """0 if there is no limit, or if it is not known."""


@final
class Diagnosis(NamedTuple):
    """The findings, the most urgent first. ``can_lose`` more voters may fail, if that is known."""

    findings: Sequence[Trouble]
    unchecked: Sequence[Unchecked] = ()
    members: Sequence[MemberSummary] = ()
    leader: str = ""
    can_lose: int | None = None

    @property
    def needs_action(self) -> bool:
        """Whether something needs action now."""
        return any(finding.level == "action" for finding in self.findings)

    @property
    def fullest(self) -> MemberSummary | None:
        """The member that uses the largest share of its quota."""
        limited = (one for one in self.members if one.quota_bytes)
        return max(limited, key=lambda one: one.used_bytes / one.quota_bytes, default=None)

    def as_json(self) -> dict[str, Any]:
        """Return the fields for ``-w json`` and the console."""
        full = self.fullest
        return {
            "needs_action": self.needs_action,
            "findings": [one._asdict() for one in self.findings],
            "unchecked": [one._asdict() for one in self.unchecked],
            "members": [one._asdict() for one in self.members],
            "leader": self.leader,
            "can_lose": self.can_lose,
            "quota": full and {"member": full.name, "used_bytes": full.used_bytes, "bytes": full.quota_bytes},
        }


@final
class Shell(NamedTuple):
    """Writes commands with the caller's ``flags`` and ``endpoints``."""

    flags: Sequence[str] = ()
    endpoints: str = ""
    has_variable: bool = False
    """Whether ``ETCDCTL_ENDPOINTS`` is set. ``kvorumctl`` then refuses the flag."""

    def ctl(self, *words: str, endpoint: str = "") -> str:
        """Return a command of ``kvorumctl``, for one endpoint if that is given."""
        endpoints = endpoint or self.endpoints
        if endpoints and self.has_variable:
            return (
                f"ETCDCTL_ENDPOINTS={shlex.quote(endpoints)} {shlex.join(['kvorumctl', *self.flags, *words])}"
            )
        return shlex.join(
            ["kvorumctl", *([f"--endpoints={endpoints}"] if endpoints else []), *self.flags, *words]
        )


def judge(facts: Facts, shell: Shell) -> Diagnosis:
    """Return the report about a cluster."""
    cluster = _Cluster(facts, shell)
    findings = [*cluster.findings(), *_certificates(facts.own_certificates, "", facts.now)]
    findings.sort(key=lambda finding: finding.level != "action")
    return Diagnosis(
        [_printable_finding(finding) for finding in findings],
        _unchecked(facts.members),
        [cluster.summary(one) for one in facts.members],
        _name(cluster.leader) if cluster.leader else "",
        cluster.can_lose,
    )


@final
class _Cluster:
    """The checks that compare members, or whose commands need the cluster."""

    def __init__(self, facts: Facts, shell: Shell) -> None:
        self._facts: Final = facts
        self._ctl: Final = shell.ctl
        self._statuses: Final = [one.status for one in facts.members if one.status]
        self._revision: Final = max((status.revision for status in self._statuses), default=0)
        self._voters: Final = [one for one in facts.members if not one.member.is_learner]
        self._quorum: Final = len(self._voters) // 2 + 1
        leader_id = leader_of(LocatedMember(one.member, status=one.status) for one in facts.members)
        self.leader: Final = next((one for one in facts.members if one.member.id == leader_id), None)
        self._working: Final = sum(one.is_hidden or _follows(one) for one in self._voters)
        is_known = any(one.status for one in self._voters) and not any(one.is_hidden for one in self._voters)
        self.can_lose: Final = max(0, self._working - self._quorum) if is_known else None
        self._has_quorum: Final = self._working >= self._quorum

    def summary(self, one: MemberFacts) -> MemberSummary:
        role = "learner" if one.member.is_learner else "leader" if one is self.leader else "follower"
        state = "up" if one.status else "unknown" if one.is_hidden else "down"
        return MemberSummary(f"{one.member.id:x}", _name(one), role, state, one.used_bytes, one.quota_bytes)

    def findings(self) -> Iterator[Trouble]:
        if not self._facts.members:
            yield self._silence()
            return
        if self._voters and not self._has_quorum:
            yield self._no_quorum()
        yield from self._space()
        yield from self._corruption()
        for one in self._facts.members:
            yield from self._absence(one)
            yield from self._disk(one)
            yield from self._lag(one)
            yield from _problems(one)
            yield from _certificates(one.certificates, _name(one), self._facts.now)
        yield from self._elections()
        yield from self._history()
        yield from self._archive()
        yield from self._access()

    # --- members ------------------------------------------------------------------------------------------

    def _silence(self) -> Trouble:
        if leaderless := self._facts.leaderless:
            evidence = f"The metrics of {', '.join(leaderless)} show no leader. A login needs one."
            advice = "Start the members that are down, or repair the network between them."
            return Trouble("action", "quorum", "", "The cluster has no quorum", evidence, advice, [])
        advice = "Start the members. If they run, check the endpoints, certificates and disks."
        commands = [self._ctl("endpoint", "health")]
        return Trouble("action", "quorum", "", "No member answers", self._facts.problem, advice, commands)

    def _no_quorum(self) -> Trouble:
        evidence = (
            f"Voters that answer and have a leader: {self._working} of {len(self._voters)}."
            f" Writes need {self._quorum}."
        )
        advice = (
            "Start the members that are down, or repair the network between them. If most are lost for good,"
            " restart one member with --force-new-cluster, or restore a backup."
        )
        commands = [self._ctl("endpoint", "status")]
        return Trouble("action", "quorum", "", "The cluster has no quorum", evidence, advice, commands)

    def _absence(self, one: MemberFacts) -> Iterator[Trouble]:
        member, name = one.member, _name(one)
        level: Level = "warning" if member.is_learner else "action"
        if one.status and not one.status.leader_id and self._has_quorum:
            advice = (
                f"Check that its peers reach it at {', '.join(member.peer_urls)}, and that it reaches them."
            )
            commands = [self._ctl("endpoint", "status", "--cluster")]
            evidence = "It answers, but it has no leader."
            yield Trouble(level, "member", name, f"{name} is cut off", evidence, advice, commands)
        elif not one.status and not one.is_hidden:
            advice, commands = "Start it, or repair the network to it.", []
            if self._has_quorum:
                advice += " Only if its data is lost, replace it:"
                is_plain = member.name == name and not name.startswith("-")
                add = ["member", "add", name if is_plain else f"{member.id:x}", "--learner"]
                commands = [
                    self._ctl("member", "remove", f"{member.id:x}"),
                    self._ctl(*add, f"--peer-urls={','.join(member.peer_urls)}"),
                ]
            yield Trouble(level, "member", name, f"{name} does not answer", one.problem, advice, commands)

    def _lag(self, one: MemberFacts) -> Iterator[Trouble]:
        if one.behind_entries and _follows(one):
            is_far = one.behind_entries >= limits.FAR_BEHIND_ENTRIES and not one.member.is_learner
            yield Trouble(
                "action" if is_far else "warning",
                "lag",
                _name(one),
                f"{_name(one)} lags behind",
                f"It has not applied {one.behind_entries:,} of the entries that were committed"
                f" {limits.CATCH_UP_SECONDS:g} s before.",
                "Check its disk, processor and network. After a start, it catches up by itself. To watch it:",
                [self._ctl("endpoint", "status", "--cluster")],
            )

    def _disk(self, one: MemberFacts) -> Iterator[Trouble]:
        if not (trouble := _disk_trouble(one)):
            return
        advice = "Stop other users of its disk, or give its log a faster disk (--wal-dir)."
        commands = [self._ctl("slow")]
        others = [other for other in self._voters if _follows(other) and not _disk_trouble(other)]
        if one is self.leader and others:
            best = min(others, key=lambda other: other.behind_entries)
            advice += f" Until then, let {_name(best)} lead:"
            commands = [self._ctl("move-leader", f"{best.member.id:x}", endpoint=one.endpoint)]
        else:
            advice += " To see the requests that it delays:"
        level, verb, evidence = trouble
        yield Trouble(
            level, "disk", _name(one), f"The disk of {_name(one)} {verb}", evidence, advice, commands
        )

    def _elections(self) -> Iterator[Trouble]:
        most = max(self._facts.members, key=lambda one: one.elections)
        if most.elections >= limits.FREQUENT_ELECTIONS:
            yield Trouble(
                "warning",
                "elections",
                _name(most),
                "The leader changes often",
                f"{_name(most)} has seen {most.elections} elections"
                f" in the last {RECENT_ELECTION_SECONDS / 60:g} minutes.",
                "Look for slow disks, overload and lost packets. On a slow network,"
                " raise --election-timeout.",
                [self._ctl("slow"), self._ctl("top", "--once")],
            )

    # --- data ---------------------------------------------------------------------------------------------

    def _space(self) -> Iterator[Trouble]:
        """Yield one finding, because all members have the same data and the same commands mend them."""
        alarmed = [member_id for member_id, kind in alarms_of(self._statuses) if kind == "NOSPACE"]
        full = max(self._facts.members, key=_quota_share)
        share = _quota_share(full)
        if not alarmed and share < limits.QUOTA_WARNING_SHARE:
            return
        used = (
            f"{_name(full)} uses {human_bytes(full.used_bytes)}"
            f" of {human_bytes(full.quota_bytes)} ({share:.0%})."
        )
        evidence = [used] if full.quota_bytes else []
        commands = [self._ctl("du")]
        if self._revision > max(one.compact_revision for one in self._facts.members):
            commands.append(self._ctl("compaction", "--physical", str(self._revision)))
        commands.append(self._ctl("defrag", "--cluster"))
        advice = "See what fills the space. Delete keys, raise --quota-backend-bytes, or drop all history:"
        if alarmed:
            names = [self._name_of(member_id) for member_id in alarmed]
            evidence.insert(0, f"The alarm NOSPACE is raised for {', '.join(names)}.")
            commands.append(self._ctl("alarm", "disarm"))
            summary = "The quota was exceeded, so the cluster refuses puts"
            yield Trouble("action", "quota", names[0], summary, " ".join(evidence), advice, commands)
        else:
            level: Level = "action" if share >= limits.QUOTA_ACTION_SHARE else "warning"
            yield Trouble(level, "quota", _name(full), "The quota is nearly full", used, advice, commands)

    def _corruption(self) -> Iterator[Trouble]:
        for member_id, kind in alarms_of(self._statuses):
            if kind == "CORRUPT":
                name = self._name_of(member_id) if member_id else ""
                yield Trouble(
                    "action",
                    "alarm",
                    name,
                    f"The data of {name or 'a member'} differs from that of the others",
                    "The alarm CORRUPT is raised, so the cluster refuses requests.",
                    "Replace the member whose hash differs, and disarm the alarm. To compare the hashes:",
                    [self._ctl("endpoint", "hashkv", "--cluster", f"--rev={self._revision}")],
                )

    def _history(self) -> Iterator[Trouble]:
        known = [one for one in self._facts.members if one.status and "history" not in one.unchecked]
        compacted = max((one.compact_revision for one in known), default=0)
        idle_seconds = min((one.uncompacted_seconds for one in known), default=0.0)
        kept = self._revision - compacted
        if kept < limits.LONG_HISTORY_REVISIONS or idle_seconds <= (
            limits.UNCOMPACTED_SECONDS if compacted else 0
        ):
            return
        last = f"The last compaction was at revision {compacted}." if compacted else "It was never compacted."
        yield Trouble(
            "warning",
            "history",
            "",
            "Nothing compacts the history",
            f"The history has {kept:,} revisions. {last}",
            "Start the members with --auto-compaction-retention=1h. To compact once:",
            [self._ctl("compaction", str(self._revision - limits.KEPT_REVISIONS))],
        )

    def _archive(self) -> Iterator[Trouble]:
        """Judge the lowest lag, because one member that knows a change to be restorable is enough."""
        archiving = (one for one in self._facts.members if one.archive_max_lag_seconds)
        best = min(archiving, key=lambda one: one.archive_lag_seconds, default=None)
        if best is None:
            return
        lag, allowed = best.archive_lag_seconds, best.archive_max_lag_seconds
        if lag >= limits.ARCHIVE_WARNING_LAGS * allowed:
            yield Trouble(
                "action" if lag >= limits.ARCHIVE_ACTION_LAGS * allowed else "warning",
                "archive",
                _name(best),
                "The archive lags behind",
                f"The changes of the last {lag:.0f} s cannot be restored."
                f" --archive-max-lag is {allowed:g} s.",
                "The leader's log says why uploads fail. Until they work, save backups:",
                [self._ctl("snapshot", "save", f"revision-{self._revision}.db", endpoint=best.endpoint)],
            )

    def _access(self) -> Iterator[Trouble]:
        if exposed := [one for one in self._facts.members if one.open_client_urls]:
            urls = ", ".join(dict.fromkeys(url for one in exposed for url in one.open_client_urls))
            yield Trouble(
                "warning",
                "access",
                _name(exposed[0]) if len(exposed) == 1 else "",
                "Anyone who reaches the cluster can read and change all keys",
                f"Neither a user nor a certificate is needed at {urls}.",
                "Require certificates (--client-cert-auth), or users. Give each client a user first,"
                " because the last command locks all others out:",
                [
                    self._ctl(*words.split())
                    for words in ("user add root", "user grant-role root root", "auth enable")
                ],
            )
        if exposed := [one for one in self._facts.members if one.open_peer_urls]:
            urls = ", ".join(dict.fromkeys(url for one in exposed for url in one.open_peer_urls))
            yield Trouble(
                "warning",
                "access",
                _name(exposed[0]) if len(exposed) == 1 else "",
                "Anyone who reaches the peer port can act as a member",
                f"No certificate is needed at {urls}.",
                "Use https for the peer URLs, with --peer-client-cert-auth and --peer-trusted-ca-file.",
                [],
            )

    def _name_of(self, member_id: int) -> str:
        return next(
            (_name(one) for one in self._facts.members if one.member.id == member_id), f"{member_id:x}"
        )


def _name(one: MemberFacts) -> str:
    return _printable(one.member.name) or f"{one.member.id:x}"


def _follows(one: MemberFacts) -> bool:
    return bool(one.status and one.status.leader_id)


def _quota_share(one: MemberFacts) -> float:
    return one.used_bytes / one.quota_bytes if one.quota_bytes else 0.0


def _disk_trouble(one: MemberFacts) -> tuple[Level, str, str] | None:
    """Return the level, the end of the summary and the evidence, if a member's disk is a finding."""
    window, slow, seconds, stalled = one.disk
    if stalled >= limits.STALLED_SECONDS:
        return "action", "stalls", f"A sync of its log has been running for {stalled:.1f} s."
    if not slow or seconds < limits.SLOW_DISK_SECONDS or (slow < limits.SLOW_SYNCS and seconds < window / 2):
        return None
    is_urgent = seconds / slow >= limits.SLOW_DISK_SECONDS or seconds >= limits.SLOW_DISK_SHARE * window
    evidence = (
        f"In the last {window:g} s, {slow} of its log's syncs took over {SLOW_SYNC_SECONDS * 1000:g} ms:"
        f" {seconds / slow * 1000:.0f} ms on average. A good disk needs less than 10 ms."
    )
    return "action" if is_urgent else "warning", "is slow", evidence


def _problems(member: MemberFacts) -> Iterator[Trouble]:
    """Yield the lasting failures that a member reports itself."""
    for one in member.problems:
        cause = one.cause or "only root may see the cause, which is also in the member's log"
        yield Trouble(
            "action" if one.is_urgent else "warning",
            one.kind,
            _name(member),
            one.summary,
            f"On {_name(member)}, for {one.age_seconds:.0f} s: {cause.rstrip('.')}.",
            one.advice,
            [],
        )


def _certificates(certificates: Sequence[CertificateEnd], member: str, now: float) -> Iterator[Trouble]:
    """Yield one finding for each certificate near its end, also if it has several uses."""
    uses: dict[CertificateEnd, list[str]] = {}
    for one in certificates:
        uses.setdefault(one._replace(use=""), []).append(one.use)
    for one, used_for in uses.items():
        days = (one.end_seconds - now) / _DAY_SECONDS
        if days > limits.CERTIFICATE_WARNING_DAYS:
            continue
        left = (
            f"{days:.0f} days"
            if days >= 2
            else f"{days * 24:.0f} hours"
            if days >= 1 / 12
            else "under 2 hours"
        )
        whose = f"{member}'s " if member else "the "
        end = datetime(1970, 1, 1, tzinfo=UTC) + timedelta(seconds=max(one.end_seconds, 0))
        named = " in ".join(filter(None, (one.subject, one.file))) or "It"
        when = f"ends in {left}" if days > 0 else "has ended"
        advice = "Issue a new one, and replace its file."
        yield Trouble(
            "action" if days <= limits.CERTIFICATE_ACTION_DAYS else "warning",
            "certificate",
            member,
            f"The certificate of {whose}{' and '.join(used_for)} {when}",
            f"{named} is valid until {end:%Y-%m-%d %H:%M} UTC.",
            advice + (" To check the new one:" if one.file else ""),
            [shlex.join(["openssl", "x509", "-noout", "-subject", "-enddate", "-in", one.file])]
            if one.file
            else [],
        )


def _unchecked(members: Sequence[MemberFacts]) -> list[Unchecked]:
    groups: dict[tuple[tuple[str, ...], str], list[str]] = {}
    for one in members:
        for reason in dict.fromkeys(one.unchecked.values()):
            checks = tuple(check for check, why in one.unchecked.items() if why == reason)
            groups.setdefault((checks, _printable(reason)), []).append(_name(one))
    return [Unchecked(checks, names, reason) for (checks, reason), names in groups.items()]


def _printable_finding(found: Trouble) -> Trouble:
    return found._replace(
        summary=_printable(found.summary),
        evidence=_printable(found.evidence),
        advice=_printable(found.advice),
        commands=[_printable(command) for command in found.commands],
    )


def _printable(text: str) -> str:
    return re.sub(r"[^ -~]", lambda char: char[0] if char[0].isprintable() else ascii(char[0])[1:-1], text)
