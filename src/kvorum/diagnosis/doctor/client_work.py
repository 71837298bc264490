"""Judges whether a member has recently refused, dropped or timed out a notable share of its clients' work.

Kvorum reports the outcomes of each recent second (``features/diagnostics/outcomes.py``). etcd has only totals
since its start, so two readings of them show just what has failed during the check.
"""

from collections.abc import Iterator
from typing import Final

from kvorum.advice.findings import Finding, Level
from kvorum.diagnosis import limits
from kvorum.diagnosis.doctor.facts import MemberFacts
from kvorum.diagnosis.doctor.findings import name_of
from kvorum.diagnosis.shell import Shell
from kvorum.proto.checkup_pb2 import FailedWork, WorkCounts
from kvorum.telemetry import work_kinds as kinds

_CHECK: Final = "requests"
_NOTABLE_FAILURES: Final = 3
_NOTABLE_SHARE: Final = 0.05
_NOTABLE_SHARE_OF_METRICS: Final = 0.5
"""The metrics do not tell which failures are the late timeouts of an election that is over."""
_PERIODS_SECONDS: Final = (60, 30, 15, 3)
"""A quiet client needs a long period, and a failure that has just begun under load needs a short one."""
_ACTION_SECONDS: Final = 15
"""Failures need action for this long, which is more than the 10 s between the attempts of Patroni."""
_WARNING_SECONDS: Final = 30
_FAILURE_CODES: Final = ("Unavailable", "ResourceExhausted", "DeadlineExceeded", "DataLoss")
_UNCLEAR_CODES: Final = ("Canceled", "Unknown", "Internal")

_CONNECTIONS: Final = (kinds.CONNECTIONS, kinds.IDLE_CONNECTIONS)
_LEAK: Final = "Check whether the client that holds the most leaks them. If it needs them all, "
_LIMIT_ADVICE: Final = {
    kinds.WATCHES: _LEAK + "raise --memory-budget-bytes, or its limit in --rate-limits if it has one.",
    kinds.STREAMS: _LEAK + "spread them over more connections, or raise --max-concurrent-streams.",
    **dict.fromkeys(_CONNECTIONS, _LEAK + "raise the limit of open files, or --memory-budget-bytes."),
}


def work_findings(one: MemberFacts, shell: Shell) -> Iterator[Finding]:
    yield from _refusals(one)
    if not one.is_kvorum:
        yield from _from_metrics(one)
        return
    for work in one.report.failed_work:
        last = min((second.age_seconds for second in work.seconds if second.failed), default=float("inf"))
        counts = _notable_counts(work) if last <= _WARNING_SECONDS else None
        if counts is None and not work.is_at_limit:
            continue
        is_urgent = last <= _ACTION_SECONDS and work.kind != kinds.IDLE_CONNECTIONS
        level: Level = "action" if is_urgent else "warning"
        evidence = " ".join(_evidence(work, counts, last, is_root=one.report.is_root))
        advice, words = _advice(work)
        command = shell.ctl(*words.split(), endpoint=one.endpoint)
        yield Finding(level, _CHECK, name_of(one), _summary(one, work), evidence, advice, [command])


def why_unchecked(one: MemberFacts) -> str:
    """Return why the member's work could not be judged, or "" if it was."""
    if one.is_kvorum or any(_from_metrics(one)):
        return ""
    if one.metrics is None or not one.metrics[1].total("grpc_server_started_total"):
        return "it has not reported the outcomes of its requests"
    before, after = one.metrics
    codes = _FAILURE_CODES + _UNCLEAR_CODES
    for methods in _methods_by_kind().values():
        failed = after.handled(methods, codes)
        ended = after.handled(methods) - before.handled(methods)
        if failed and failed - before.handled(methods, codes) >= _NOTABLE_SHARE * ended:
            return "etcd does not say when or why some of its requests have failed"
    return ""


def _refusals(one: MemberFacts) -> Iterator[Finding]:
    """Yield a finding for each reason for which the member keeps refusing connections or credentials."""
    for found in one.report.refusals:
        if (last := found.last_age_seconds) > _WARNING_SECONDS:
            continue
        evidence = f"In the last {found.first_age_seconds:.0f} s, {found.count:,} attempts have failed,"
        evidence += f" the last one {last:.0f} s ago"
        who = ": ".join(filter(None, (found.client, found.detail)))
        evidence += f", from {who}." if who else ". Only root may see where they come from."
        level: Level = "action" if found.is_urgent and last <= _ACTION_SECONDS else "warning"
        name, cause = name_of(one), "refused-peers" if found.port == "peer" else ""
        summary = f"{name} {found.summary}" + (f", from {found.client}" if cause and found.client else "")
        yield Finding(level, "refusals", name, summary, evidence, found.advice, group=cause)


def _notable_counts(work: FailedWork) -> WorkCounts | None:
    """Return the sums of the longest period in which a notable share has failed."""
    for period in _PERIODS_SECONDS:
        seconds = [second for second in work.seconds if second.age_seconds <= period]
        failed, total = sum(one.failed for one in seconds), sum(one.total for one in seconds)
        if failed >= max(_NOTABLE_FAILURES, _NOTABLE_SHARE * total):
            return WorkCounts(age_seconds=period, failed=failed, total=max(failed, total))
    return None


def _summary(one: MemberFacts, work: FailedWork) -> str:
    if work.is_at_limit:
        return f"{name_of(one)} has reached its limit of {work.kind}"
    verb = "closed" if work.kind in _CONNECTIONS else "refused" if work.is_limited else "failed to serve"
    return f"{name_of(one)} has {verb} {work.kind} of its clients"


def _evidence(work: FailedWork, counts: WorkCounts | None, last: float, *, is_root: bool) -> Iterator[str]:
    if counts is None:
        yield f"A connection that has many {work.kind} cannot open another."
    elif work.kind in _CONNECTIONS:
        yield f"In the last {counts.age_seconds:g} s, {counts.failed:,} were {work.how},"
        yield f"the last one {last:.0f} s ago."
    else:
        yield f"In the last {counts.age_seconds:g} s, {counts.failed:,} of about {counts.total:,} were not"
        yield f"served, the last one {last:.0f} s ago. Most were {work.how}."
    if work.error:
        yield f'The most frequent error is "{work.error}".'
    if work.most_affected:
        yield f"The client with the most failures is {work.most_affected}."
    if work.holder:
        yield f"The client that holds the most is {work.holder}, with {work.held:,} of {work.held_by_all:,}."
    if not is_root:
        yield "Only root may see the errors and the clients."


def _advice(work: FailedWork) -> tuple[str, str]:
    """Return the advice, and the arguments of the command that it ends with."""
    if work.is_limited:
        other = "Slow down the busiest client, or raise the limit (--rate-limits, --memory-budget-bytes)."
        advice = _LIMIT_ADVICE.get(work.kind, other)
    elif work.kind == kinds.LOGINS:
        advice = (
            "Each login computes a password hash. Let clients reuse their tokens and wait longer, give the "
            "member more CPU, or lower --bcrypt-cost and set the passwords again."
        )
    else:
        return "Check the member's log, disk, CPU and network. To see where requests wait:", "slow"
    return advice + " To see the load of each client:", "top --once"


def _methods_by_kind() -> dict[str, list[str]]:
    """Return the methods whose codes are reliable. etcd counts a stream whose client left as Unavailable."""
    return {
        kind: [name for name, its in kinds.KIND_OF_METHOD.items() if its == kind and name != "RangeStream"]
        for kind in (kinds.READS, kinds.WRITES, kinds.LOGINS)
    }


def _from_metrics(one: MemberFacts) -> Iterator[Finding]:
    """Yield what has failed between two readings, unless an alarm, an election or the role explains it."""
    if one.metrics is None or one.status is None or one.status.is_learner or one.status.errors:
        return
    before, after = one.metrics
    changes = "etcd_server_leader_changes_seen_total"
    if not after.total("etcd_server_has_leader") or after.total(changes) != before.total(changes):
        return
    for kind, methods in _methods_by_kind().items():
        failed = after.handled(methods, _FAILURE_CODES) - before.handled(methods, _FAILURE_CODES)
        total = after.handled(methods) - before.handled(methods)
        if failed >= max(_NOTABLE_FAILURES, _NOTABLE_SHARE_OF_METRICS * total):
            summary = f"{name_of(one)} has failed to serve {kind} of its clients"
            seconds, advice = limits.WATCH_DISK_SECONDS, "Check the member's log, disk, CPU and network."
            evidence = f"Within {seconds:g} s, {failed:,.0f} of {total:,.0f} were refused or timed out."
            yield Finding("action", _CHECK, name_of(one), summary, evidence, advice)
