"""Answers "Is anything wrong?": judges the facts of ``facts.py``, and makes no calls.

All texts of a report are printable, although names, URLs and errors come from others.
"""

from collections.abc import Iterator, Sequence
from typing import Any, Final, NamedTuple, final

from kvorum.advice.findings import Finding, Level
from kvorum.base.limits import RECENT_ELECTION_SECONDS
from kvorum.diagnosis import limits
from kvorum.diagnosis.doctor.as_client import is_local
from kvorum.diagnosis.doctor.causes import with_symptoms
from kvorum.diagnosis.doctor.client_work import why_unchecked, work_findings
from kvorum.diagnosis.doctor.deleted_files import deletion_findings
from kvorum.diagnosis.doctor.facts import Facts, MemberFacts
from kvorum.diagnosis.doctor.findings import (
    backup_command,
    endpoints_of,
    name_at,
    name_of,
    names_of,
    printable,
    reported_by,
)
from kvorum.diagnosis.doctor.membership import DAMAGE, Membership
from kvorum.diagnosis.doctor.network import link_findings
from kvorum.diagnosis.doctor.observe import RENEW
from kvorum.diagnosis.doctor.quorum import quorum_findings, without_own_conclusion
from kvorum.diagnosis.doctor.quota import history_findings, large_other_data, lease_findings, quota_findings
from kvorum.diagnosis.doctor.self_repair import repair_findings
from kvorum.diagnosis.doctor.settings import settings_findings
from kvorum.diagnosis.doctor.symptoms import conflict_findings, read_findings
from kvorum.diagnosis.doctor.syncs import sync_trouble
from kvorum.diagnosis.other_data import OtherData
from kvorum.diagnosis.shell import Shell
from kvorum.net.tls.expiry.dates import CertificateExpiry
from kvorum.telemetry.problem_kinds import DELETED_FILES, OWN_CERTIFICATE_KINDS

_DAY_SECONDS: Final = 24 * 3600
_AFTER_SPLIT: Final = "Resolve the first finding, and then run doctor again."
_JUDGED_HERE: Final = (DAMAGE, DELETED_FILES, *OWN_CERTIFICATE_KINDS)
"""The problems for which ``doctor`` has more detailed findings of its own."""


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

    findings: Sequence[Finding]
    unchecked: Sequence[Unchecked] = ()
    members: Sequence[MemberSummary] = ()
    leader: str = ""
    can_lose: int | None = None
    other_data: Sequence[OtherData] = ()
    """What takes much space besides the keys."""
    shown: Sequence[str] = ()
    """What an all-clear rests on, as sentences."""

    @property
    def needs_action(self) -> bool:
        return any(finding.level == "action" for finding in self.findings)

    @property
    def fullest(self) -> MemberSummary | None:
        limited = (one for one in self.members if one.quota_bytes)
        return max(limited, key=lambda one: one.used_bytes / one.quota_bytes, default=None)

    def as_json(self) -> dict[str, Any]:
        full = self.fullest
        return {
            "needs_action": self.needs_action,
            "findings": [one.as_json() for one in self.findings],
            "shown": self.shown,
            "unchecked": [one._asdict() for one in self.unchecked],
            "members": [one._asdict() for one in self.members],
            "leader": self.leader,
            "can_lose": self.can_lose,
            "other_data": [one._asdict() for one in self.other_data],
            "quota": full and {"member": full.name, "used_bytes": full.used_bytes, "bytes": full.quota_bytes},
        }


def judge(facts: Facts, shell: Shell) -> Diagnosis:
    if facts.given.verified and (facts.given.foreign or facts.given.failed):
        shell = shell.only(facts.given.verified)  # a command may go to any of its endpoints
    membership = Membership(facts, shell)
    findings = [
        *conflict_findings(facts, shell),
        *deletion_findings(facts, membership, shell),
        *link_findings(facts, membership.broken_links),
        *quorum_findings(facts, membership, shell),
        *membership.findings(),
        *repair_findings(facts),
        *(_Cluster(facts, shell, membership).findings() if facts.members else ()),
        *settings_findings(facts.members),
        *_certificates(facts.own_certificates, "", facts.now),
        *read_findings(facts, shell),
        *(found for one in facts.members if one.status for found in work_findings(one, shell)),
    ]
    causes = with_symptoms(without_own_conclusion(found, facts) for found in findings)
    if facts.probed.has_hidden_split:  # a remedy that assumes one cluster might discard some writes
        causes[1:] = [one._replace(advice=_AFTER_SPLIT, commands=()) for one in causes[1:]]
    unchecked = _unchecked(facts, membership, findings)
    return Diagnosis(
        [_printable_finding(found) for found in causes],
        unchecked,
        [_summary(one, membership) for one in facts.members],
        name_of(membership.leader) if membership.leader else "",
        None if facts.probed.has_hidden_split else membership.can_lose,
        max(map(large_other_data, facts.members), key=len, default=[]),
        [] if any(one.level == "action" for one in causes) else _shown(facts, findings, unchecked),
    )


def _shown(facts: Facts, findings: Sequence[Finding], unchecked: Sequence[Unchecked]) -> list[str]:
    """Return a sentence for each fact that was established, with where it holds."""

    def passed(check: str) -> list[str]:
        left_out = {name for one in unchecked if check in one.checks for name in one.members}
        left_out |= {one.member for one in findings if one.kind == check}
        return [name_of(one) for one in facts.members if one.status and name_of(one) not in left_out]

    probes = [one for one in facts.probed.probes if one.members or one.revision]
    served = [name_at(facts, one.endpoint) for one in probes]
    compared = "data" if all(one.data_hash for one in probes) else "revisions"
    sentences = {
        "A linearizable read has succeeded at {}. No write was tried.": served,
        f"{{}} are one cluster, and agree on their {compared}.": served * (len(served) > 1),
        "The advertised client URLs of {} work from here.": passed("client-urls"),
        "One token is valid at {}.": [name_at(facts, at) for at, ok in facts.accepts_token.items() if ok],
        "No notable share of recent requests has failed at {}.": passed("requests"),
        "No clients or peers keep being refused at {}.": passed("refusals"),
    }
    return [printable(text.format(", ".join(sorted({*at})))) for text, at in sentences.items() if at]


def _summary(one: MemberFacts, membership: Membership) -> MemberSummary:
    role = "learner" if one.member.is_learner else "leader" if one is membership.leader else "follower"
    state = membership.state_of(one)
    sizes = one.report.quota_used_bytes, max(0, one.report.quota_bytes)
    release = map(printable, one.release)
    return MemberSummary(f"{one.member.id:x}", name_of(one), role, state, *sizes, *release)


@final
class _Cluster:
    """The checks that compare members, or whose commands need the cluster."""

    def __init__(self, facts: Facts, shell: Shell, membership: Membership) -> None:
        self._facts: Final = facts
        self._shell: Final = shell
        self._ctl: Final = shell.ctl
        self._membership: Final = membership

    def findings(self) -> Iterator[Finding]:
        members = self._facts.members
        # Any endpoint may have measured the keys, so the sizes count only if all are of this cluster.
        keys = next((one.key_space for one in members if one.key_space), None)
        yield from quota_findings(members, self._shell, None if self._facts.given.foreign else keys)
        for one in members:
            yield from self._syncs(one)
            yield from self._lag(one)
            problems = (problem for problem in one.report.problems if problem.kind not in _JUDGED_HERE)
            yield from (reported_by(name_of(one), problem) for problem in problems)
            yield from _lost_audit_lines(one)
            yield from _certificates(one.certificates, name_of(one), self._facts.now)
        yield from self._elections()
        yield from self._downgrade()
        yield from history_findings(members, self._shell)
        yield from lease_findings(members, self._shell)
        yield from self._archive()
        yield from self._access()
        yield from self._token()

    # --- members ------------------------------------------------------------------------------------------

    def _lag(self, one: MemberFacts) -> Iterator[Finding]:
        if one.behind_entries and one.status and one.status.leader_id:
            is_far = one.behind_entries >= limits.FAR_BEHIND_ENTRIES and not one.member.is_learner
            name, seconds = name_of(one), limits.CATCH_UP_SECONDS
            evidence = f"After {seconds:g} s, it has not applied {one.behind_entries:,} committed entries."
            advice = "Check its disk, CPU and network. After a start, it catches up by itself. To watch it:"
            commands = [self._ctl("endpoint", "status", endpoint=endpoints_of(self._facts.members))]
            level: Level = "action" if is_far else "warning"
            yield Finding(level, "lag", name, f"{name} lags behind", evidence, advice, commands)

    def _syncs(self, one: MemberFacts) -> Iterator[Finding]:
        if not (found := sync_trouble(one)):
            return
        others = [other for other in self._membership.following if not sync_trouble(other)]
        if one is self._membership.leader and others:
            best = min(others, key=lambda other: other.behind_entries)
            advice = f" Until then, let {name_of(best)} lead:"
            commands = [self._ctl("move-leader", f"{best.member.id:x}", endpoint=one.endpoint)]
        else:
            advice, commands = " To see the requests that it delays:", [self._ctl("slow")] * one.is_kvorum
        yield found._replace(advice=found.advice + advice * bool(commands), commands=commands)

    def _elections(self) -> Iterator[Finding]:
        most = max(self._facts.members, key=lambda one: one.report.elections)
        if most.report.elections >= limits.FREQUENT_ELECTIONS:
            name, summary, minutes = name_of(most), "The leader changes often", RECENT_ELECTION_SECONDS / 60
            evidence = f"{name} has seen {most.report.elections} elections in the last {minutes:g} minutes."
            advice = "Look for slow disks, busy CPUs and lost packets. Otherwise raise --election-timeout."
            commands = [self._ctl("slow"), self._ctl("top", "--once")] if most.is_kvorum else []
            yield Finding("warning", "elections", name, summary, evidence, advice, commands)

    def _downgrade(self) -> Iterator[Finding]:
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
        yield Finding("warning", "downgrade", "", summary, evidence, advice, commands)

    # --- data ---------------------------------------------------------------------------------------------

    def _archive(self) -> Iterator[Finding]:
        """Judge the lowest lag, because one member that knows a change to be restorable is enough."""
        archiving = (one for one in self._facts.members if one.report.archive_max_lag_seconds)
        best = min(archiving, key=lambda one: one.report.archive_lag_seconds, default=None)
        if best is None:
            return
        lag, allowed = best.report.archive_lag_seconds, best.report.archive_max_lag_seconds
        if lag >= limits.ARCHIVE_WARNING_LAGS * allowed:
            level: Level = "action" if lag >= limits.ARCHIVE_ACTION_LAGS * allowed else "warning"
            name, evidence = name_of(best), f"The changes of the last {lag:.0f} s cannot be restored."
            advice = "The leader's log says why uploads fail. Until they work, save backups:"
            commands = [backup_command(self._shell, best.endpoint, self._facts.now, is_rescue=False)]
            yield Finding(level, "archive", name, "The archive lags behind", evidence, advice, commands)

    # --- clients ------------------------------------------------------------------------------------------

    def _token(self) -> Iterator[Finding]:
        accepts = {name_at(self._facts, at): ok for at, ok in self._facts.accepts_token.items()}
        if refusing := [name for name in accepts if not accepts[name]]:
            summary = f"A token of the cluster is invalid at {', '.join(refusing)}"
            evidence = f"It is new, and valid at {', '.join(filter(accepts.get, accepts)) or 'no member'}."
            advice = "Give all members the same --auth-token and JWT key files, and check their clocks."
            yield Finding("action", "token", refusing[0], summary, evidence, advice)

    def _access(self) -> Iterator[Finding]:
        members = self._facts.members

        def warning(exposed: Sequence[MemberFacts], summary: str, evidence: str, advice: str) -> Finding:
            name = name_of(exposed[0]) if len(exposed) == 1 else ""
            return Finding("warning", "access", name, summary, evidence, advice)

        if exposed := [one for one in members if one.report.open_client_urls]:
            urls = ", ".join(dict.fromkeys(url for one in exposed for url in one.report.open_client_urls))
            steps = ("user add root", "user grant-role root root", "auth enable")
            yield warning(
                exposed,
                "Anyone who reaches the cluster can read and change all keys",
                f"Neither authentication nor a client certificate is required at {urls}.",
                "Require client certificates (--client-cert-auth), or enable authentication. Create a user "
                "for each client first, because the last command locks out all clients without one:",
            )._replace(commands=[self._ctl(*words.split()) for words in steps])
        elif _lacks_authentication(self._facts):
            yield warning(
                members,
                "Every client with a certificate can read and change all keys",
                "Your certificate names the user root, but authentication is disabled.",
                "Create a user for each client first, because this command locks out all others:",
            )._replace(commands=[self._ctl("auth", "enable", "--create-root")])
        if exposed := [one for one in members if one.report.open_peer_urls]:
            urls = ", ".join(dict.fromkeys(url for one in exposed for url in one.report.open_peer_urls))
            summary = "Anyone who reaches the peer port can act as a member"
            advice = "Use https for the peer URLs, with --peer-client-cert-auth and --peer-trusted-ca-file."
            yield warning(exposed, summary, f"No certificate is needed at {urls}.", advice)
        if exposed := [one for one in members if _has_open_v2(one)]:
            yield warning(
                exposed,
                "Anyone can read and change the keys of the v2 API",
                f"Authentication is enabled, but v2 allows everything without it on {names_of(exposed)}.",
                "Give each v2 client a user, then delete the role guest: curl -u root -X DELETE "
                "ENDPOINT/v2/auth/roles/guest. On Kvorum 0.4.0, also remove --enable-v2 and ETCD_ENABLE_V2.",
            )


def _serving_other_hosts(members: Sequence[MemberFacts]) -> list[MemberFacts]:
    """Return the members of Kvorum that advertise more than loopback, unlike those of a trial or a test."""
    return [one for one in members if one.is_kvorum and not is_local(*one.member.client_urls)]


def _lacks_authentication(facts: Facts) -> bool:
    """Return whether users were intended but never enabled. Kubernetes relies on certificates alone."""
    own = (one.subject for one in facts.own_certificates if (one.kind, one.position) == ("certificate", 1))
    names_root = "CN=root" in next(own, "").split(",")
    reports = [one.report for one in _serving_other_hosts(facts.members) if one.report.is_root]
    return names_root and bool(reports) and not any(report.is_auth_enabled for report in reports)


def _has_open_v2(one: MemberFacts) -> bool:
    """Return whether v2 is open despite authentication. 0.4.0 sets the field also before that is enabled."""
    report = one.report
    return report.v2_ignores_auth and (report.is_auth_enabled or report.release != "0.4.0")


def _lost_audit_lines(one: MemberFacts) -> Iterator[Finding]:
    """Yield a finding for a loss that has ended. The member itself reports one that lasts."""
    name, lost, age = name_of(one), one.report.lost_audit_lines, one.report.audit_loss_age_seconds
    if lost and age < limits.LOST_AUDIT_SECONDS and not one.problem_of("audit-log"):
        evidence = f"Lines lost since its start: {lost:,}. The last loss was {age / 60:.0f} min ago."
        advice = "Writing works again. The member's log has the cause; give the file a disk of its own."
        summary = f"The audit log of {name} is incomplete"
        yield Finding("warning", "audit-log", name, summary, evidence, advice)


def _certificates(certificates: Sequence[CertificateExpiry], member: str, now: float) -> Iterator[Finding]:
    """Yield one finding for each certificate near its end, also if it has several uses."""
    uses: dict[CertificateExpiry, list[str]] = {}
    for one in certificates:
        uses.setdefault(one._replace(use="", kind=""), []).append(one.use)
    for one, used_for in ((one, used_for) for one, used_for in uses.items() if one.is_due(now)):
        days = (one.end_seconds - now) / _DAY_SECONDS
        hours = f"{days * 24:.0f} hours" if days >= 1 / 12 else "under 2 hours"
        left = f"{days:.0f} days" if days >= 2 else hours
        whose = f"{member}'s " if member else "the "
        when = f"expires in {left}" if days > 0 else "has expired"
        summary = f"The certificate of {whose}{' and '.join(used_for)} {when}"
        named = " in ".join(filter(None, (one.subject, one.file))) or "It"
        evidence = f"{named} is valid until {one.end_text}."
        level: Level = "action" if one.is_urgent(now) else "warning"
        found = Finding(level, "certificate", member, summary, evidence, RENEW.text, remedies=(RENEW,))
        yield found._replace(group="expired" * (days <= 0))


def _unchecked(facts: Facts, membership: Membership, findings: Sequence[Finding]) -> list[Unchecked]:
    groups: dict[tuple[tuple[str, ...], str], list[str]] = {}
    if facts.is_behind_proxy:
        groups[("everything",), "a gRPC proxy hides them; add a member to the endpoints"] = ["the members"]
    if facts.members and not membership.voters:
        groups[("everything",), "a learner does not list them; add a voter to the endpoints"] = ["the voters"]
    for one in facts.members:
        reasons = dict(one.unchecked)
        if one.status:
            reasons["requests"] = why_unchecked(one)
            if one.seen and not any(found.kind == "client-urls" for found in findings):
                reasons["client-urls"] = "they do not work from here, as through a tunnel"
            reasons.setdefault("hash", "" if one.member.is_learner else facts.probed.why_unhashed)
        elif not reasons and membership.state_of(one) == "unreachable":
            reasons = dict.fromkeys(("read", "hash", "requests"), "it does not respond here")
        for reason in filter(None, dict.fromkeys(reasons.values())):
            checks = tuple(check for check, why in reasons.items() if why == reason)
            groups.setdefault((checks, printable(reason)), []).append(name_of(one))
    if denied := [one for one in facts.probed.probes if not (one.problem or one.members or one.revision)]:
        groups[("read",), "the user may not read all keys"] = [printable(one.endpoint) for one in denied]
    serving = _serving_other_hosts(facts.members)
    if serving and not any(one.report.archive_max_lag_seconds for one in facts.members):
        reason = "no member has --archive-url, so make sure that you save snapshots"
        groups[("backups",), reason] = [*map(name_of, serving)]
    if facts.only_http:
        groups[("read",), "it passes /health, but does not serve gRPC"] = [*map(printable, facts.only_http)]
    return [Unchecked(checks, names, reason) for (checks, reason), names in groups.items()]


def _printable_finding(found: Finding) -> Finding:
    return found._replace(
        member=printable(found.member),
        summary=printable(found.summary),
        cause=printable(found.cause),
        advice=printable(found.advice),
        commands=[printable(command) for command in found.commands],
        symptoms=[_printable_finding(one._replace(advice="", commands=())) for one in found.symptoms],
    )
