"""The doctor's checks of the space: the quota, the history, and leases that clients have left behind."""

import math
from collections.abc import Iterator, Sequence
from typing import Final

from kvorum.advice.findings import Finding, Level
from kvorum.base.golang import human_bytes
from kvorum.base.procedures import compact_history
from kvorum.diagnosis import limits
from kvorum.diagnosis.doctor.facts import MemberFacts
from kvorum.diagnosis.doctor.findings import endpoints_of, name_of
from kvorum.diagnosis.doctor.key_space import KeySpace, seconds_until_full
from kvorum.diagnosis.leases import MIN_TTL_MINUTES
from kvorum.diagnosis.members import alarms_of, is_corrupt
from kvorum.diagnosis.other_data import LEASES, V2_KEYS, OtherData
from kvorum.diagnosis.shell import Shell

_PATIENT: Final = "10m"
"""With the default timeout of 5 s, the commands that free space would fail on a large database."""
_ABOUT_PRUNE: Final = "'lease prune' counts the leases that have no keys, and asks before it revokes them."
_ROOMY_SHARE: Final = 0.5
"""Data that takes less of the quota needs no compaction: the rest is free pages, or the alarm is old."""
_USEFUL_SHARE: Final = 0.1
"""The share of the quota that a compaction must free to be worth the history."""
_MARGIN_SHARE: Final = 0.02
"""When the quota is used up, this share is enough, because writes then work again."""
_MAKE_ROOM: Final = (
    "raise --quota-backend-bytes with a rolling restart. Or save a snapshot, delete data that you no"
    " longer need, and run doctor again, which advises a compaction once that frees enough."
)


def large_other_data(one: MemberFacts) -> list[OtherData]:
    """Return those kinds of data besides keys that take a notable part of a member's database."""
    least = max(limits.OTHER_DATA_BYTES, limits.OTHER_DATA_SHARE * one.report.quota_used_bytes)
    return [
        data
        for data in one.other_data
        if (data.records * limits.LEASE_BYTES if data.size_bytes is None else data.size_bytes) >= least
    ]


def quota_findings(
    members: Sequence[MemberFacts], shell: Shell, keys: KeySpace | None = None
) -> Iterator[Finding]:
    """Yield at most one finding, because all members have the same data and the same commands free it."""
    statuses = [one.status for one in members if one.status]
    alarmed = [member_id for member_id, kind in alarms_of(statuses) if kind == "NOSPACE"]
    full = max(members, key=_quota_share)
    share = _quota_share(full)
    if not alarmed and share < limits.QUOTA_WARNING_SHARE:
        return
    used, quota = map(human_bytes, (full.report.quota_used_bytes, full.report.quota_bytes))
    evidence = [f"{name_of(full)} uses {used} of {quota} ({share:.0%})."] if share else []
    others = [data for data in max(map(large_other_data, members), key=len) if data.kind != V2_KEYS]
    if others:
        evidence.append(f"Besides keys, it stores {', '.join(map(str, others))}.")
    elif not alarmed and share < limits.QUOTA_ACTION_SHARE and full.problem_of("quota-live-data"):
        return  # that problem names the cause, and dropping the history would not help for long
    if keys is not None:
        history = "" if keys.history_bytes is None else f", and the history {human_bytes(keys.history_bytes)}"
        evidence.append(f"Current values take {human_bytes(keys.current_bytes)}{history}.")
    advice, compaction = _compaction(members, full, keys, shell)
    if compaction and _is_uncompacted(members, limits.COMPACTION_PAUSE_SECONDS):
        advice += f" {_automatic_compaction(members)}"
    commands = [shell.ctl("du")]
    if any(data.kind == LEASES for data in others) and any(one.report.keyless_leases for one in members):
        about, prune = _pruning(members, shell)
        advice += about
        commands += prune
    commands += compaction
    voters = [one for one in members if not one.member.is_learner]  # a learner refuses the call
    commands.append(shell.ctl("defrag", timeout=_PATIENT, endpoint=endpoints_of(voters)))
    if any(not one.status for one in voters):
        advice += " Members of etcd that do not respond here need a defragmentation, too."
    if alarmed:
        known = {one.member.id: name_of(one) for one in members}
        names = [known.get(member_id, f"{member_id:x}") for member_id in alarmed]
        evidence.insert(0, f"The alarm NOSPACE is raised for {', '.join(names)}.")
        if not is_corrupt(statuses):  # the command disarms all alarms
            commands.append(shell.ctl("alarm", "disarm"))
        summary = f"The quota was exceeded on {', '.join(names)}, so the cluster refuses puts"
        yield Finding(
            "action", "quota", names[0], summary, " ".join(evidence), advice, commands, group="NOSPACE"
        )
    else:
        level: Level = "action" if share >= limits.QUOTA_ACTION_SHARE else "warning"
        summary = f"The quota of {name_of(full)} is nearly full"
        yield Finding(level, "quota", name_of(full), summary, " ".join(evidence), advice, commands)


def _compaction(
    members: Sequence[MemberFacts], full: MemberFacts, keys: KeySpace | None, shell: Shell
) -> tuple[str, list[str]]:
    """Return the advice, and a compaction unless it is useless. If that is unknown, a backup precedes it."""
    in_use, quota = _bytes_in_use(full), full.report.quota_bytes
    if all(_bytes_in_use(one) < _ROOMY_SHARE * one.report.quota_bytes for one in members if one.status):
        return "The data fits in the quota, so the commands keep all keys and their history.", []
    revision = max(one.status.revision for one in members if one.status)
    if keys is None or quota <= 0:
        is_useless = bool(full.problem_of("quota-live-data-critical"))
    elif keys.history_bytes is None:  # etcd's other pages hold history, but also its own overhead
        is_useless = keys.current_bytes >= limits.QUOTA_WARNING_SHARE * min(in_use, quota)
    else:
        margin = _MARGIN_SHARE * quota
        is_urgent = in_use >= limits.QUOTA_ACTION_SHARE * quota
        ends_outage = is_urgent and keys.history_bytes >= margin + max(0, in_use - quota)
        is_useless = keys.history_bytes < _USEFUL_SHARE * quota and not ends_outage
    if is_useless or revision <= max(1, *(one.report.compact_revision for one in members)):
        return f"Current data fills the space, so a compaction would not help. First {_MAKE_ROOM}", []
    compaction = shell.ctl("compaction", "--physical", str(revision), timeout=_PATIENT)
    loss = compact_history(revision)
    if keys is not None and keys.history_bytes is not None:
        return f"The commands show what fills the space, and compact the history. {loss}", [compaction]
    voters = [one for one in members if one.status and not one.member.is_learner]
    source = max(voters, key=lambda one: one.status.revision if one.status else 0, default=full).endpoint
    backup = shell.ctl("snapshot", "save", f"before-compaction-{revision}.db", endpoint=source)
    advice = (
        f"The size of the history is unknown, so save a backup first, as the commands do. {loss} If"
        f" the first command shows that current data fills the space, do not compact, but {_MAKE_ROOM}"
    )
    return advice, [f"{backup} && {compaction}"]


def _bytes_in_use(member: MemberFacts) -> int:
    """Return what would count for the quota after a defragmentation."""
    if member.is_kvorum or member.status is None:
        return member.report.quota_used_bytes
    return member.status.size_in_use_bytes or member.report.quota_used_bytes


def lease_findings(members: Sequence[MemberFacts], shell: Shell) -> Iterator[Finding]:
    """Yield a finding if many leases have no keys, long before they fill the quota."""
    most = max(members, key=lambda one: one.report.keyless_leases)
    if most.report.keyless_leases >= limits.LEAKED_LEASES:
        find = [shell.ctl("top", "--once")] if most.is_kvorum else []
        about, prune = _pruning(members, shell)
        count = f"{'' if most.is_kvorum else 'At least '}{most.report.keyless_leases:,}"
        evidence = f"{count} leases have no keys. Each takes memory and space until it expires."
        advice = f"Find the client that calls LeaseGrant, and let it reuse or revoke its leases.{about}"
        yield Finding(
            "warning", "leases", "", "A client seems to leak leases", evidence, advice, [*find, *prune]
        )


def _pruning(members: Sequence[MemberFacts], shell: Shell) -> tuple[str, list[str]]:
    """Return more advice, and the form of ``lease prune`` that revokes most of the lasting leases, if any."""
    sample = next((one.lease_sample for one in members if one.lease_sample), None)
    if sample is None or not any(sample):
        return "", []
    if not sample.abandoned and not sample.recent:
        return f" The leases in a sample expire within {MIN_TTL_MINUTES} minutes unless they are renewed.", []
    if sample.abandoned >= sample.recent:
        return f" {_ABOUT_PRUNE}", [shell.ctl("lease", "prune")]
    risk = (
        "Most are so recent that only --include-recent revokes them. That flag also revokes the leases of"
        " live clients that have no key at the moment, which ends their sessions."
    )
    return f" {_ABOUT_PRUNE} {risk}", [shell.ctl("lease", "prune", "--include-recent")]


def history_findings(members: Sequence[MemberFacts], shell: Shell) -> Iterator[Finding]:
    """Yield a finding if the history is long or will soon fill the quota, and nothing seems to compact it."""
    revision = max((one.status.revision for one in members if one.status), default=0)
    compacted = max((one.report.compact_revision for one in members), default=0)
    kept = revision - compacted
    last = f"The last compaction was at revision {compacted}." if compacted else "It was never compacted."
    summary, evidence = "Nothing compacts the history", f"The history has {kept:,} revisions. {last}"
    growth = (
        "".join(map(_growth, members)) if _is_uncompacted(members, limits.COMPACTION_PAUSE_SECONDS) else ""
    )
    is_long = kept >= limits.LONG_HISTORY_REVISIONS and _is_uncompacted(members, limits.UNCOMPACTED_SECONDS)
    if not (is_long or growth):
        return
    evidence += growth
    revision -= min(limits.KEPT_REVISIONS, kept // 10)
    advice = f"{_automatic_compaction(members)} Or compact once. {compact_history(revision)}"
    commands = [shell.ctl("compaction", str(revision))]
    yield Finding("warning", "history", "", summary, evidence, advice, commands, group="long-history")


def _growth(one: MemberFacts) -> str:
    size = (one.key_space and one.key_space.history_bytes) or 0
    if (seconds := seconds_until_full(one.report, size, one.history_seconds)) is None:
        return ""
    hours = max(1, math.ceil(seconds / 3600))
    return f" It takes {human_bytes(size)}, and at this rate fills the quota within {hours} h."


def _is_uncompacted(members: Sequence[MemberFacts], seconds: float) -> bool:
    """Return whether no member compacts by itself, and no client has done so within that time."""
    known = [one.report for one in members if one.status and "history" not in one.unchecked]
    least = seconds if any(one.compact_revision for one in known) else 0
    return min((one.uncompacted_seconds for one in known), default=0.0) > least


def _automatic_compaction(members: Sequence[MemberFacts]) -> str:
    busy = ", and --auto-compaction-near-quota if two hours of it may not fit"
    flags = f"--auto-compaction-retention=1h{busy if all(one.is_kvorum for one in members) else ''}"
    return f"To keep the history from filling the quota, use {flags}."


def _quota_share(one: MemberFacts) -> float:
    return one.report.quota_used_bytes / one.report.quota_bytes if one.report.quota_bytes > 0 else 0.0
