"""Answers "Is anything wrong?": judges the facts of ``facts.py``, and makes no calls.

All texts of a report are printable, although names, URLs and errors come from others.
"""

import shlex
from collections.abc import Iterator, Sequence
from typing import Any, Final, NamedTuple, final

from kvorum.base.limits import RECENT_ELECTION_SECONDS
from kvorum.diagnosis import limits
from kvorum.diagnosis.doctor.client_work import why_unchecked, work_findings
from kvorum.diagnosis.doctor.deleted_files import with_deleted_files
from kvorum.diagnosis.doctor.facts import Facts, MemberFacts
from kvorum.diagnosis.doctor.findings import (
    Trouble,
    endpoints_of,
    name_of,
    names_of,
    printable,
    trouble_of,
)
from kvorum.diagnosis.doctor.membership import DAMAGE, Membership
from kvorum.diagnosis.doctor.network import link_findings, without_last_resort, without_own_conclusion
from kvorum.diagnosis.doctor.quota import history_findings, large_other_data, lease_findings, quota_findings
from kvorum.diagnosis.doctor.self_repair import repair_findings
from kvorum.diagnosis.doctor.settings import settings_findings
from kvorum.diagnosis.doctor.symptoms import conflict_findings, read_findings, safe_despite_conflict
from kvorum.diagnosis.doctor.syncs import sync_trouble
from kvorum.diagnosis.doctor.upgrade import upgrade_findings
from kvorum.diagnosis.other_data import OtherData
from kvorum.diagnosis.shell import Shell
from kvorum.diagnosis.survivor import better_way
from kvorum.net.tls.expiry.dates import CertificateExpiry
from kvorum.telemetry.problem_kinds import OWN_CERTIFICATE_KINDS

_DAY_SECONDS: Final = 24 * 3600
_JUDGED_HERE: Final = (DAMAGE, *OWN_CERTIFICATE_KINDS)
"""The problems for which ``doctor`` has more detailed findings of its own."""
_MOST_SERIOUS: Final = (
    *("history", "directory", "lost-log", "unrestored-peer"),  # a wrong step may lose data
    *("link", "quorum", "survivor", "alarm", "quota"),  # the whole cluster may have stopped
    *(DAMAGE, "member", "connections", "read", "requests"),  # some clients fail
)
"""The order of the findings that need action. The others follow."""


@final
class Unchecked(NamedTuple):
    """Checks that could not be made on some members, for the same reason."""

    checks: Sequence[str]
    members: Sequence[str]
    reason: str


@final
class MemberSummary(NamedTuple):
    """A member. ``role`` is leader, follower or learner. ``Membership.state_of`` returns ``state``."""

    id: str
    name: str
    role: str
    state: str
    used_bytes: int
    quota_bytes: int
    """0 if there is no limit, or if it is not known."""
    release: str = ""
    commit: str = ""
    """The version of Kvorum and its commit. Each is empty for etcd, and if it is not known."""


@final
class Diagnosis(NamedTuple):
    """The findings, the most urgent first. ``can_lose`` more voters may fail, if that is known."""

    findings: Sequence[Trouble]
    unchecked: Sequence[Unchecked] = ()
    members: Sequence[MemberSummary] = ()
    leader: str = ""
    can_lose: int | None = None
    other_data: Sequence[OtherData] = ()
    """What takes much space besides the keys."""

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
            "other_data": [one._asdict() for one in self.other_data],
            "quota": full and {"member": full.name, "used_bytes": full.used_bytes, "bytes": full.quota_bytes},
        }


def judge(facts: Facts, shell: Shell) -> Diagnosis:
    """Return the report about a cluster."""
    if facts.given.verified and (facts.given.foreign or facts.given.failed):
        shell = shell.only(facts.given.verified)  # a command may go to any of its endpoints
    membership = Membership(facts, shell)
    findings = [
        *link_findings(facts, membership.broken_links),
        *membership.findings(),
        *repair_findings(facts),
        *(_Cluster(facts, shell, membership).findings() if facts.members else ()),
        *settings_findings(facts.members),
        *upgrade_findings(facts.members),
        *_certificates(facts.own_certificates, "", facts.now),
    ]
    if membership.has_running_majority:
        findings = [without_own_conclusion(found) if found.member else found for found in findings]
    if instead := better_way(facts):
        findings = [without_last_resort(found, instead) for found in findings]
    findings += list(read_findings(facts, findings, shell))
    findings += [found for one in facts.members if one.status for found in work_findings(one, shell)]
    findings = [safe_despite_conflict(facts, found) for found in sorted(findings, key=_seriousness)]
    findings = [*conflict_findings(facts, shell), *findings]
    return Diagnosis(
        [_printable_finding(found) for found in with_deleted_files(facts, membership, shell, findings)],
        _unchecked(facts, membership),
        [_summary(one, membership) for one in facts.members],
        name_of(membership.leader) if membership.leader else "",
        None if facts.probed.has_hidden_split else membership.can_lose,
        max(map(large_other_data, facts.members), key=len, default=[]),
    )


def _seriousness(finding: Trouble) -> tuple[bool, int]:
    is_ranked = finding.level == "action" and finding.check in _MOST_SERIOUS
    return finding.level != "action", _MOST_SERIOUS.index(finding.check) if is_ranked else len(_MOST_SERIOUS)


def _summary(one: MemberFacts, membership: Membership) -> MemberSummary:
    role = "learner" if one.member.is_learner else "leader" if one is membership.leader else "follower"
    state = membership.state_of(one)
    release, commit = map(printable, one.release)
    return MemberSummary(
        f"{one.member.id:x}", name_of(one), role, state, one.used_bytes, one.quota_bytes, release, commit
    )


@final
class _Cluster:
    """The checks that compare members, or whose commands need the cluster."""

    def __init__(self, facts: Facts, shell: Shell, membership: Membership) -> None:
        self._facts: Final = facts
        self._shell: Final = shell
        self._ctl: Final = shell.ctl
        self._membership: Final = membership
        self._revision: Final = max((one.status.revision for one in facts.members if one.status), default=0)

    def findings(self) -> Iterator[Trouble]:
        members = self._facts.members
        # Any endpoint may have measured the keys, so the sizes count only if all are of this cluster.
        keys = next((one.key_space for one in members if one.key_space), None)
        yield from quota_findings(members, self._shell, None if self._facts.given.foreign else keys)
        for one in members:
            yield from self._syncs(one)
            yield from self._lag(one)
            yield from (
                trouble_of(one, problem) for problem in one.problems if problem.kind not in _JUDGED_HERE
            )
            yield from _lost_audit_lines(one)
            yield from _certificates(one.certificates, name_of(one), self._facts.now)
        yield from self._elections()
        yield from self._downgrade()
        yield from history_findings(members, self._shell)
        yield from lease_findings(members, self._shell)
        yield from self._archive()
        yield from self._archive_encryption()
        yield from self._access()
        yield from self._open_v2()

    # --- members ------------------------------------------------------------------------------------------

    def _lag(self, one: MemberFacts) -> Iterator[Trouble]:
        if self._facts.probed.has_hidden_split:
            return  # the indexes of different logs cannot be compared
        if one.behind_entries and one.status and one.status.leader_id:
            is_far = one.behind_entries >= limits.FAR_BEHIND_ENTRIES and not one.member.is_learner
            yield Trouble(
                "action" if is_far else "warning",
                "lag",
                name_of(one),
                f"{name_of(one)} lags behind",
                f"It has not applied {one.behind_entries:,} of the entries that were committed"
                f" {limits.CATCH_UP_SECONDS:g} s before.",
                "Check its disk, CPU and network. After a start, it catches up by itself. To watch it:",
                [self._ctl("endpoint", "status", endpoint=endpoints_of(self._facts.members))],
            )

    def _syncs(self, one: MemberFacts) -> Iterator[Trouble]:
        if not (trouble := sync_trouble(one)):
            return
        advice = trouble.advice
        commands = []
        others = [other for other in self._membership.following if not sync_trouble(other)]
        if one is self._membership.leader and others:
            best = min(others, key=lambda other: other.behind_entries)
            advice += f" Until then, let {name_of(best)} lead:"
            commands = [self._ctl("move-leader", f"{best.member.id:x}", endpoint=one.endpoint)]
        elif one.is_kvorum:
            advice += " To see the requests that it delays:"
            commands = [self._ctl("slow")]
        yield trouble._replace(advice=advice, commands=commands)

    def _elections(self) -> Iterator[Trouble]:
        most = max(self._facts.members, key=lambda one: one.elections)
        # Behind a broken link, etcd counts each return of the same leader, and no timeout would help.
        if most.elections >= limits.FREQUENT_ELECTIONS and not self._membership.broken_links:
            yield Trouble(
                "warning",
                "elections",
                name_of(most),
                "The leader changes often",
                f"{name_of(most)} has seen {most.elections} elections"
                f" in the last {RECENT_ELECTION_SECONDS / 60:g} minutes.",
                "Check for slow disks, a lack of CPU and lost packets. On a slow network, raise "
                "--election-timeout.",
                [self._ctl("slow"), self._ctl("top", "--once")] if most.is_kvorum else [],
            )

    def _downgrade(self) -> Iterator[Trouble]:
        """Advise a cancellation only while no member is known to run the older release."""
        statuses = [probe.status for probe in self._facts.probed.probes if probe.status]
        enabled = next((one.downgradeInfo for one in statuses if one.downgradeInfo.enabled), None)
        if enabled is None or self._facts.given.foreign:
            return
        target = ".".join(enabled.targetVersion.split(".")[:2])
        evidence = f"Until it is complete or cancelled, the cluster has only the features of etcd {target}."
        advice, commands = f"To complete it, replace each remaining member with etcd {target}.", []
        if not any(one.status and one.status.version.startswith(f"{target}.") for one in self._facts.members):
            advice += " If you no longer intend that, cancel it:"
            commands = [self._ctl("downgrade", "cancel")]
        summary = f"A downgrade to {target} is enabled"
        yield Trouble("warning", "downgrade", "", summary, evidence, advice, commands)

    # --- data ---------------------------------------------------------------------------------------------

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
                name_of(best),
                "The archive lags behind",
                f"The changes of the last {lag:.0f} s cannot be restored."
                f" --archive-max-lag is {allowed:g} s.",
                "The leader's log says why uploads fail. Until they work, save backups:",
                [self._ctl("snapshot", "save", f"revision-{self._revision}.db", endpoint=best.endpoint)],
            )

    def _archive_encryption(self) -> Iterator[Trouble]:
        archiving = [one for one in self._facts.members if one.archive_max_lag_seconds]
        if any(one.encrypts_archive for one in archiving):
            for one in (one for one in archiving if not one.encrypts_archive):
                yield Trouble(
                    "action",
                    "archive-encryption",
                    name_of(one),
                    f"{name_of(one)} does not encrypt the archive, although other members do",
                    "It has no --archive-recipient, and any member may upload.",
                    "Restart it with the flag. kvorumutl archive verify counts the unencrypted files.",
                    [],
                )

    def _access(self) -> Iterator[Trouble]:
        if exposed := [one for one in self._facts.members if one.open_client_urls]:
            urls = ", ".join(dict.fromkeys(url for one in exposed for url in one.open_client_urls))
            yield Trouble(
                "warning",
                "access",
                name_of(exposed[0]) if len(exposed) == 1 else "",
                "Anyone who reaches the cluster can read and change all keys",
                f"Neither authentication nor a client certificate is required at {urls}.",
                "Require client certificates (--client-cert-auth), or enable authentication. Create a user "
                "for each client first, because the last command locks out all clients without one:",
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
                name_of(exposed[0]) if len(exposed) == 1 else "",
                "Anyone who reaches the peer port can act as a member",
                f"No certificate is needed at {urls}.",
                "Use https for the peer URLs, with --peer-client-cert-auth and --peer-trusted-ca-file.",
                [],
            )

    def _open_v2(self) -> Iterator[Trouble]:
        if exposed := [one for one in self._facts.members if one.is_v2_open]:
            yield Trouble(
                "warning",
                "access",
                name_of(exposed[0]) if len(exposed) == 1 else "",
                "Anyone can read and change the keys of the v2 API",
                f"Authentication is enabled only for the v3 API. On {names_of(exposed)}, --enable-v2 or"
                " ETCD_ENABLE_V2 keeps the v2 API open, as in etcd 3.4.",
                "Remove that setting with a rolling restart. The v2 API then admits only root. If clients "
                "need it, enable its own authentication instead.",
                [],
            )


def _lost_audit_lines(one: MemberFacts) -> Iterator[Trouble]:
    """Yield a finding for a loss that has ended. The member itself reports one that lasts."""
    is_reported = any(problem.kind == "audit-log" for problem in one.problems)
    if one.lost_audit_lines and one.audit_loss_age_seconds < limits.LOST_AUDIT_SECONDS and not is_reported:
        yield Trouble(
            "warning",
            "audit-log",
            name_of(one),
            f"The audit log of {name_of(one)} is incomplete",
            f"Lines lost since its start: {one.lost_audit_lines:,}."
            f" The last loss was {one.audit_loss_age_seconds / 60:.0f} min ago.",
            "Writing works again. The member's log has the cause; give the file a disk of its own.",
            [],
        )


def _certificates(certificates: Sequence[CertificateExpiry], member: str, now: float) -> Iterator[Trouble]:
    """Yield one finding for each certificate near its end, also if it has several uses."""
    uses: dict[CertificateExpiry, list[str]] = {}
    for one in certificates:
        uses.setdefault(one._replace(use="", kind=""), []).append(one.use)
    for one, used_for in uses.items():
        days = (one.end_seconds - now) / _DAY_SECONDS
        if not one.is_due(now):
            continue
        left = (
            f"{days:.0f} days"
            if days >= 2
            else f"{days * 24:.0f} hours"
            if days >= 1 / 12
            else "under 2 hours"
        )
        whose = f"{member}'s " if member else "the "
        named = " in ".join(filter(None, (one.subject, one.file))) or "It"
        when = f"expires in {left}" if days > 0 else "has expired"
        advice = "Issue a new one, and replace its file."
        yield Trouble(
            "action" if one.is_urgent(now) else "warning",
            "certificate",
            member,
            f"The certificate of {whose}{' and '.join(used_for)} {when}",
            f"{named} is valid until {one.end_text}.",
            advice + (" To check the new one:" if one.file else ""),
            [shlex.join(["openssl", "x509", "-noout", "-subject", "-enddate", "-in", one.file])]
            if one.file
            else [],
        )


def _unchecked(facts: Facts, membership: Membership) -> list[Unchecked]:
    groups: dict[tuple[tuple[str, ...], str], list[str]] = {}
    if facts.is_behind_proxy:
        groups[("everything",), "a gRPC proxy hides them; add a member to the endpoints"] = ["the members"]
    if facts.members and not membership.voters:
        groups[("everything",), "a learner does not list them; add a voter to the endpoints"] = ["the voters"]
    for one in facts.members:
        reasons = dict(one.unchecked)
        if one.status:
            reasons["requests"] = why_unchecked(one)
            reasons.setdefault("hash", "" if one.member.is_learner else facts.probed.why_unhashed)
        elif not reasons and membership.state_of(one) == "unreachable":
            reasons = dict.fromkeys(("read", "hash", "requests"), "it does not respond here")
        for reason in filter(None, dict.fromkeys(reasons.values())):
            checks = tuple(check for check, why in reasons.items() if why == reason)
            groups.setdefault((checks, printable(reason)), []).append(name_of(one))
    for probe in facts.probed.probes:
        if not (probe.problem or probe.members or probe.revision):
            groups.setdefault((("read",), "the user may not read all keys"), []).append(
                printable(probe.endpoint)
            )
    if facts.only_http:
        groups[("read",), "it passes /health, but does not serve gRPC"] = [*map(printable, facts.only_http)]
    return [Unchecked(checks, names, reason) for (checks, reason), names in groups.items()]


def _printable_finding(found: Trouble) -> Trouble:
    return found._replace(
        summary=printable(found.summary),
        evidence=printable(found.evidence),
        advice=printable(found.advice),
        commands=[printable(command) for command in found.commands],
    )
