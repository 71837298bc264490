"""The kinds of problems of automatic compaction."""

from typing import Final

from kvorum.telemetry.problem_kinds import RETRIES, Kind, urgent

_GROWS: Final = f"{RETRIES} Until it succeeds, the history grows toward the quota."

KINDS: Final = {
    "auto-compaction": Kind("Automatic compaction fails", _GROWS),
    "quota-compaction": Kind("The member cannot compact although its quota is near", _GROWS),
    "quota-live-data": Kind(
        "Live data is filling the quota, and compaction cannot free it",
        "Raise --quota-backend-bytes on each member, or save a snapshot and delete keys that you no longer"
        " need, which kvorumctl du helps to find.",
    ),
    "quota-live-data-critical": urgent(
        "Live data has nearly filled the quota, so writes are in danger",
        "Raise the quota, or save a snapshot and delete keys that you no longer need, until the live data"
        " takes less than 80% of it. At 90%, compaction near the quota ends, and the cluster refuses writes"
        " as soon as history has filled the rest.",
    ),
}
