"""Repeats why members do not serve, in their own words, and checks past repairs and the flags for them."""

from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from kvorum.advice.findings import Finding, Level
from kvorum.advice.messages import obstacle_named
from kvorum.base.duration import MILLISECOND, Duration
from kvorum.base.golang import human_bytes
from kvorum.base.limits import MAX_RECENT_REPAIRS
from kvorum.diagnosis import limits
from kvorum.diagnosis.doctor.facts import Facts
from kvorum.diagnosis.doctor.findings import ONLY_ROOT, reported_by
from kvorum.diagnosis.doctor.repair_status import WITHOUT_VOTE, Sighting
from kvorum.proto.checkup_pb2 import Conclusion, RepairStatus, WaitingMember
from kvorum.telemetry.problem_kinds import EXPIRY_KINDS

NO_REBUILDING: Final = (
    "Do not rebuild the cluster from it, even if its log suggests that, because it cannot tell lost members"
    " from unreachable ones."
)
_ADDRESSES: Final = ("address", "swap", "listener")
_NO_CAUSE: Final = "it responds only to health probes now, so only its log has the cause"


def duration_text(seconds: float) -> str:
    """Return a duration as a flag would have it."""
    return str(Duration(round(seconds * 1000) * MILLISECOND))


def concluded(status: RepairStatus | None, *kinds: str) -> list[Conclusion]:
    return [one for one in status.conclusions if one.kind in kinds] if status else []


def repair_findings(facts: Facts) -> Iterator[Finding]:
    """Yield what the members conclude, and the findings about waits, past repairs, and the flags."""
    statuses = facts.statuses
    yield from _conclusions(facts)
    told = {one.name: one for status in statuses for one in status.waiting}
    for sighting in facts.sightings:
        wait = told.pop(sighting.status.name, None) if sighting.status.state in WITHOUT_VOTE else None
        yield from _waiting(sighting, wait.cause if wait else "")
    joined = {at.member.name for at in facts.members if at.status or facts.reach.is_connected(at.member.id)}
    yield from (_unseen(wait) for name, wait in told.items() if name not in joined)
    voters = {one.member.id for one in facts.members if not one.member.is_learner}
    replaced = {at.name for at in statuses if at.member_id in voters and (at.recent_repairs or at.former_id)}
    if len(replaced) > len(voters) // 2:
        summary, names = "A majority of the voters was replaced within a day", ", ".join(sorted(replaced))
        advice = "Save a backup, and check --data-dir, the volumes and the disks before you restart a member."
        yield Finding("action", "replaced", "", summary, f"These have new IDs: {names}.", advice)
    for status in statuses:
        yield from _past_repairs(status)
        if status.force_new_cluster and status.leader_id:
            name, evidence = status.name, "The flag is meant for one start."
            advice = "Remove it from the member's settings. The member need not be restarted for that."
            yield Finding("warning", "flags", name, f"{name} has --force-new-cluster", evidence, advice)
    # During an upgrade, the same flags may imply other settings. That has a finding of its own.
    if len({one.release.version for one in facts.members} - {""}) <= 1:
        yield from _different_flags(statuses)


def _conclusions(facts: Facts) -> Iterable[Finding]:
    """Return each conclusion once, with any cause. An address counts only if it fails a peer."""
    found: dict[str, Finding] = {}
    for status in facts.statuses:
        is_reached = status.leader_id and all(link.target != status.member_id for link in facts.reach.broken)
        kinds = ("duplicate-id", "join", "repair", *([] if is_reached else _ADDRESSES))
        hidden = _NO_CAUSE if status.state in WITHOUT_VOTE else ONLY_ROOT
        for one in (one for one in concluded(status, *kinds) if one.cause or one.headline not in found):
            check = "address" if one.kind in _ADDRESSES else one.kind
            evidence = f"On {status.name}: {one.cause or hidden}."
            found[one.headline] = Finding("action", check, one.member, one.headline, evidence, one.advice)
    return found.values()


def _unseen(wait: WaitingMember) -> Finding:
    """Return the finding for a process that only the members have heard from, such as a new one."""
    name = wait.name
    level: Level = "warning" if wait.age_seconds < limits.USUAL_JOIN_SECONDS else "action"
    evidence = f"It has told the members so for {wait.age_seconds:.0f} s: {wait.cause.rstrip('.')}."
    advice = "It retries by itself. Remove the obstacle, or stop that process if it should not join."
    advice += f" {wait.advice}" * bool(wait.advice) if wait.obstacle else f" {NO_REBUILDING}"
    summary, obstacle = f"A member named {name} waits to join the cluster", obstacle_named(wait.obstacle)
    return Finding(level, "join", name, summary, evidence, advice, obstacle=obstacle)


def _waiting(sighting: Sighting, told_cause: str) -> Iterator[Finding]:
    """Yield what a member says that serves no clients, or that cannot check the caller's login."""
    status, name = sighting.status, sighting.status.name
    for problem in status.problems:
        cause = "" if problem.kind in EXPIRY_KINDS else told_cause
        found = reported_by(name, problem, cause or _NO_CAUSE)
        if problem.kind == "join" and problem.age_seconds >= limits.USUAL_JOIN_SECONDS:
            found = found._replace(level="action")
        is_explained = problem.kind == "duplicate-id" and concluded(status, "duplicate-id", *_ADDRESSES)
        yield found._replace(group="waiting") if is_explained else found
    if status.state in WITHOUT_VOTE and all(one.kind in EXPIRY_KINDS for one in status.problems):
        evidence = f"It responds at {sighting.endpoint}, and does not vote yet."
        advice = "It does that by itself, and reports any obstacle. Run doctor again in a minute."
        yield Finding("warning", "join", name, f"{name} is joining the cluster", evidence, advice)


def _past_repairs(status: RepairStatus) -> Iterator[Finding]:
    """Yield findings, because a successful repair would otherwise hide a failing disk or a missing mount."""
    name, count = status.name, status.recent_repairs
    copies = (
        f"Copies of its former files: {status.set_aside_copies}, with {human_bytes(status.set_aside_bytes)},"
        f" in {status.set_aside_path or 'the folder set-aside of its data directory'}."
    )
    deletion = (
        "Delete the numbered folders there once you have a current backup and no longer need them. They"
        " contain the keys as they were before the repair, which kvorumutl dump keys shows."
    )
    if count:
        evidence = (
            f"Repairs within a day: {count}, the last one {status.last_repair_age_seconds / 60:.0f} min ago."
            f" After {MAX_RECENT_REPAIRS}, it is not repaired again."
        )
        advice = (
            "The member's log names the cause. If its files were an old copy, find out what put them back,"
            " such as a restored volume or virtual machine. Otherwise, check its disk and the kernel's log."
        )
        if status.set_aside_copies:
            evidence, advice = f"{evidence} {copies}", f"{advice} {deletion}"
        yield Finding("warning", "repaired", name, f"{name} was damaged, and was repaired", evidence, advice)
    elif status.set_aside_copies:
        yield Finding("warning", "set-aside", name, f"{name} keeps its former files", copies, deletion)
    if former_id := status.former_id:  # the member may now run on the disk below its mount point
        minutes = status.empty_join_age_seconds / 60
        summary = f"{name} started without its files, and was repaired"
        evidence = f"It joined with an empty directory {minutes:.0f} min ago, in place of {former_id:x}."
        advice = (
            "A missing mount looks like a lost disk, so check that its volume is mounted. If it is not, the"
            " volume has older files than the member: stop the member, mount the volume, and start it again,"
            " one member at a time and only while the others have a quorum."
        )
        yield Finding("warning", "repaired", name, summary, evidence, advice)


def _different_flags(statuses: Sequence[RepairStatus]) -> Iterator[Finding]:
    groups: dict[str, list[str]] = {}
    for one in statuses:
        flags = ["--auto-join"] * one.auto_join + ["--auto-repair"] * one.auto_repair
        if one.auto_remove_after_seconds:
            flags.append(f"--auto-remove-after={duration_text(one.auto_remove_after_seconds)}")
        groups.setdefault(" ".join(flags) or "none", []).append(one.name)
    if len(groups) > 1:
        evidence = " ".join(f"{', '.join(names)}: {flags}." for flags, names in groups.items())
        advice = (
            "Give all members the same flags, with a rolling restart. Whether a member rejoins depends on "
            "its own flags, and only the leader's --auto-remove-after takes effect."
        )
        summary = "The members have different flags for self-repair"
        yield Finding("warning", "flags", "", summary, evidence, advice)
