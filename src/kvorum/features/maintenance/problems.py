"""The kinds of problems of automatic maintenance: one for each task."""

from typing import Final

from kvorum.telemetry.problem_kinds import RETRIES, Kind

_LEADER_RETRIES: Final = "The leader retries by itself. Check the voters."

KINDS: Final = {
    "defragment": Kind(
        "Automatic defragmentation fails",
        f"It needs free disk space for a copy of the data. {RETRIES}",
    ),
    "disarm-nospace": Kind(
        "The member cannot disarm its NOSPACE alarm",
        "It retries by itself, or run kvorumctl doctor for the steps.",
    ),
    "promote-learner": Kind("The automatic promotion of a learner fails", _LEADER_RETRIES),
    "remove-member": Kind("The automatic removal of an unreachable member fails", _LEADER_RETRIES),
    "take-leadership": Kind(
        "The member with the higher --leader-priority cannot take the leadership",
        "It retries by itself. Check its disk, and its network to the other members.",
    ),
}
