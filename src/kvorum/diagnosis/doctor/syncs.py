"""Judges the slow syncs of a member's log, whose cause is its disk or a lack of CPU."""

from typing import Final

from kvorum.advice.findings import Finding, Level
from kvorum.base.limits import RECENT_SYNC_SECONDS, SLOW_SYNC_SECONDS
from kvorum.diagnosis import limits
from kvorum.diagnosis.doctor.facts import MemberFacts
from kvorum.diagnosis.doctor.findings import name_of

_FOR_DISK: Final = "Stop other users of its disk, or give its log a faster disk (--wal-dir)."
_FOR_CPU: Final = "Raise its CPU limit, or reduce the load on its machine."


def sync_trouble(one: MemberFacts) -> Finding | None:
    """Return the finding about a member's syncs, if there is one. It has no commands."""
    name, report = name_of(one), one.report
    window = limits.WATCH_DISK_SECONDS if one.metrics else RECENT_SYNC_SECONDS
    slow, seconds, stalled = report.slow_syncs, report.slow_sync_seconds, report.stalled_seconds
    of_cpu, of_disk = report.slow_sync_cpu_seconds, report.slow_sync_disk_seconds
    if stalled >= limits.STALLED_SECONDS:  # the member has responded meanwhile, so it had a CPU
        evidence = f"A sync of its log has been running for {stalled:.1f} s."
        return Finding("action", "disk", name, f"The disk of {name} hangs", evidence, _FOR_DISK)
    if not slow or seconds < limits.SLOW_DISK_SECONDS or (slow < limits.SLOW_SYNCS and seconds < window / 2):
        return None
    are_long = seconds / slow >= limits.SLOW_DISK_SECONDS
    level: Level = "action" if are_long or seconds >= limits.SLOW_DISK_SHARE * window else "warning"
    evidence = (
        f"In the last {window:g} s, {slow} of its log's syncs took over {SLOW_SYNC_SECONDS * 1000:g} ms:"
        f" {seconds / slow * 1000:.0f} ms on average."
    )
    if of_cpu >= limits.SYNC_CAUSE_SHARE * seconds:
        evidence += f" The member waited for a CPU for {of_cpu / seconds:.0%} of that time."
        if not are_long and (seconds - of_cpu) / slow <= SLOW_SYNC_SECONDS:
            advice = f"{_FOR_CPU} Only then do its syncs show the speed of its disk."
            return Finding(level, "cpu", name, f"{name} is short of CPU", evidence, advice)
    evidence += " A good disk needs less than 10 ms."
    summary, advice = f"The disk of {name} is slow", _FOR_DISK
    if of_disk <= limits.SYNC_CAUSE_SHARE * seconds:
        summary += ", or the member is short of CPU"
        advice = f"Either delays a sync, so check both. {_FOR_CPU} {_FOR_DISK}"
    return Finding(level, "disk", name, summary, evidence, advice)
