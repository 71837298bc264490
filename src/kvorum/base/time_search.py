"""Finds a time among the recorded times of changes, for ``--to-time``.

The changes are in the order of the log. The answer is the last change before the first one that was recorded
after the time, as in PostgreSQL's point-in-time recovery. If the times later go back and pass it once more,
that place is a further answer, and the caller must not choose between them.
"""

from collections.abc import Container, Sequence
from typing import Final

from kvorum.base.utc import both_zones

_UNSET_MS: Final = 30 * 86_400_000
"""A clock that is further from the time than this, and later corrected, was not set when its host booted."""


def answers_at(times: Sequence[int], time_ms: int, jumps: Container[int] = ()) -> list[int]:
    """Return the places of the answers, in order. -1 means that the time is before all changes.

    ``jumps`` are the places after which a member saw its clock step over the time. That clock never showed
    the time there, and neither did one that was not set, so these places yield to any other answer.
    """
    first = next((at for at, each in enumerate(times) if each > time_ms), len(times)) - 1
    least_ms = (times[first] if first >= 0 else time_ms) - _UNSET_MS
    again = (at for at in range(first + 2, len(times)) if least_ms <= times[at] <= time_ms)
    places = [first, *(at for at in again if at + 1 == len(times) or times[at + 1] > time_ms)]
    shown = (at for at in places if at == places[-1] or times[at + 1] <= time_ms + _UNSET_MS)
    return [at for at in shown if at not in jumps] or [first]


def choice_text(time_ms: int, chosen: tuple[int, int], following: tuple[int, int] | None) -> str:
    """Return the lines that show what a time selects. A change is a revision and its time, or 0."""

    def change(revision: int, made_ms: int) -> str:
        return f"revision {revision}, recorded at {both_zones(made_ms) if made_ms else 'an unknown time'}"

    return (
        f"--to-time is {both_zones(time_ms)}\n  selected: {change(*chosen)}\n"
        f"  next:     {change(*following) if following else 'no later revision is recorded'}"
    )


def step_text(revision: int, time_ms: int, step_ms: int, by: str = "by") -> str:
    """Return the warning about a step of a clock after a revision. 0 means that its size is unknown."""
    size = f" {'forward' if step_ms > 0 else 'back'} {by} {abs(step_ms) / 1000:.1f} s" if step_ms else ""
    return (
        f"a member's clock stepped{size} after revision {revision}, near {both_zones(time_ms)}, so the times"
        " that it recorded before or after that may be wrong"
    )
