"""The kinds of problems of scrubs and of etcd's corruption checks."""

from typing import Final

from kvorum.base.procedures import choose_history
from kvorum.telemetry.problem_kinds import Kind, urgent

_UNCOMPARED: Final = Kind(
    "The corruption check cannot compare all members",
    "Check that all members run and keep up. Until then, damaged data stays unnoticed.",
)

KINDS: Final = {
    "compaction-hash-check": _UNCOMPARED,
    "corruption-check": _UNCOMPARED,
    "members-differ": urgent(
        "The members have different data",
        "Run kvorumctl scrub --cluster, in which a member that differs from a majority finds itself"
        f" damaged. If none does, you must decide which member is right. {choose_history()}",
    ),
    "scrub": Kind(
        "The last scrub was incomplete",
        "Check that all members run and keep up. Until a scrub succeeds, damage may stay unnoticed. To retry"
        " now, run kvorumctl scrub.",
    ),
    "scrub-file": Kind(
        "The scrubber cannot save its schedule and findings",
        "Free or repair the disk. Until then, a restart makes the member forget them. A member whose data is"
        " wrong empties the file if it can, so that it still refuses clients after a restart.",
    ),
    "scrub-overdue": Kind(
        "The scrub is overdue",
        "Run kvorumctl scrub, which says why if it cannot finish. A restart interrupts a scrub.",
    ),
    "scrub-verdict": urgent(
        "The member refuses its clients, because it cannot read whether its data was found wrong",
        "Check that the other members run: it serves again once a majority has the same data. Also check the"
        " disk. If no majority can return and you trust this member's data, delete the file and restart it.",
    ),
}
