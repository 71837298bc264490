"""Reports that a member without self-repair lacks log entries that it has acknowledged.

Such a member ignores its leader (``raft/validity.py``), so its start does not finish. etcd panics instead.
"""

from collections.abc import Callable
from typing import Final

from kvorum.raft.rawnode import RawNode
from kvorum.runtime.timers import next_period
from kvorum.telemetry.problem_kinds import Kind
from kvorum.telemetry.problems import Problems

_CHECK_SECONDS: Final = 1.0
_LOST_LOG: Final = Kind(
    "The member has lost a part of its log, and cannot follow its leader",
    "Stop it now, because the next leader would append to its files even if they come from a restore. If you"
    " are restoring the whole cluster, stop and restore the other members too. If its newer files exist,"
    " correct --data-dir or the mount. Otherwise check that the others serve without it. Back them up with"
    " kvorumctl snapshot save. Then move its data directory away and keep it, run kvorumctl member remove and"
    " member add for it, and start it with --initial-cluster-state existing.",
    is_urgent=True,
)


async def report_lost_log(raft: RawNode, problems: Problems, answer_probes: Callable[[], None]) -> None:
    """Keep the problem current until the task is cancelled, which the end of the start does."""
    is_reported = False
    try:
        while True:
            await next_period(_CHECK_SECONDS)
            if (log := raft.core.log).lacks_lost_entries():
                cause = f"it has acknowledged entry {log.lost_end[1]}, but its log ends at {log.last_index}"
                problems.report("join", cause, _LOST_LOG)
                is_reported = True
                answer_probes()
    finally:
        if is_reported and not raft.core.log.lacks_lost_entries():
            problems.clear("join")
