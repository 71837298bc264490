"""``archive verify --restore``: runs the drill of a timeline, and describes its result."""

from typing import NamedTuple

from kvorum.base.utc import time_text
from kvorum.features.archive.catalogue import ArchivedTimeline
from kvorum.features.archive.errors import ArchiveError
from kvorum.features.archive.restore.drill import Comparison, Drill, drill
from kvorum.server.checks.state_hash import V2_KEYS
from kvorum.tools.cli.terminal import ProgressLine
from kvorum.tools.utl.backup import warn


class DrillReport(NamedTuple):
    """What is printed about a drill. It has passed if there are no problems."""

    lines: list[str]
    problems: list[str]
    as_json: dict[str, object] | None


def run_drill(timeline: ArchivedTimeline) -> DrillReport:
    """Restore a timeline and check the result. A restore that no hash confirms does not pass."""
    if not timeline.spans:
        return DrillReport([], ["the restore failed: there is no full snapshot"], None)
    try:
        done = drill(timeline, ProgressLine, warn)
    except ArchiveError as error:
        return DrillReport([], [f"the restore failed: {error}"], None)
    start, compared = done.snapshot.position, done.comparison
    lines = [
        f"restored revision {done.restored.revision} in {done.seconds:.1f} s, from the snapshot of revision"
        f" {start.revision} and {done.restored.entry - start.mark.entry} later log entries"
    ]
    problems = []
    if compared is None:
        problems.append(
            "the result was not checked: the cluster has recorded no hash of these revisions. Members of"
            " earlier releases record none"
        )
    elif compared.different:
        problems.append(f"the restored {_listed(compared.different)} differ from {_hash_text(compared)}")
    else:
        lines += [f"the {_listed(compared.equal)} match {_hash_text(compared)}", *_unchecked(done, compared)]
    return DrillReport(lines, problems, _as_json(done))


def _unchecked(done: Drill, compared: Comparison) -> list[str]:
    lines = []
    if compared.position.mark != done.span.end.mark:
        lines.append(f"no hash covers the later changes yet, up to {done.span.end}")
    if done.snapshot != done.span.snapshots[-1]:
        lines.append(f"no hash covers the newest snapshot yet, of {done.span.snapshots[-1].position}")
    if V2_KEYS not in compared.equal:
        lines.append("the hash does not cover v2 keys, because that member had missed v2 writes")
    return lines


def _hash_text(compared: Comparison) -> str:
    return f"the hash that member {compared.member} recorded for {compared.position}"


def _listed(parts: list[str]) -> str:
    return " and ".join(filter(None, (", ".join(parts[:-1]), parts[-1])))


def _as_json(done: Drill) -> dict[str, object]:
    compared = done.comparison
    return {
        "revision": done.restored.revision,
        "time": time_text(done.restored.time_ms),
        "seconds": round(done.seconds, 3),
        "snapshot_revision": done.snapshot.position.revision,
        "hash": compared
        and {
            "revision": compared.position.revision,
            "time": time_text(compared.position.time_ms),
            "member": compared.member,
            "equal": compared.equal,
            "different": compared.different,
            "covers_last_change": compared.position.mark == done.span.end.mark,
        },
    }
