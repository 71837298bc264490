"""Reports that a member without self-repair lacks log entries that it has acknowledged.

Such a member ignores its leader (``raft/validity.py``), so its start does not finish. etcd panics instead.
"""

from collections.abc import Callable
from typing import Final

from kvorum.raft.rawnode import RawNode
from kvorum.runtime.timers import next_period
from kvorum.telemetry.problems import Problems

_CHECK_SECONDS: Final = 1.0


async def report_lost_log(raft: RawNode, problems: Problems, answer_probes: Callable[[], None]) -> None:
    """Keep the problem current until the task is cancelled, which the end of the start does."""
    is_reported = False
    try:
        while True:
            await next_period(_CHECK_SECONDS)
            if (log := raft.core.log).lacks_lost_entries():
                cause = f"it has acknowledged entry {log.lost_end[1]}, but its log ends at {log.last_index}"
                problems.report("lost-log", cause)
                is_reported = True
                answer_probes()
    finally:
        if is_reported and not raft.core.log.lacks_lost_entries():
            problems.clear("lost-log")
