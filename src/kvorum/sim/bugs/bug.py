"""The description of one deliberate bug. ``injected_bugs.py`` has the table."""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any, final

from kvorum.sim import profile as profiles
from kvorum.sim.bugs.bug_patches import Function


@final
@dataclass(frozen=True)
class Bug:
    """One deliberate bug.

    Args:
        what: a description of the bug.
        patches: (owner, name, function that returns the wrong version).
        caught_by: the checkers of which one must find it.
        within: the number of seeds, counted from 1, within which a checker must find it.
        profile: changes to ``base``.
        base: the default profile of the kind of run that finds the bug.
    """

    what: str
    patches: tuple[tuple[object, str, Callable[[Function], Function]], ...]
    caught_by: tuple[str, ...]
    within: int
    profile: dict[str, Any] = field(default_factory=dict)
    base: profiles.Profile = field(default_factory=profiles.Profile)

    def profile_with(self, changes: dict[str, Any]) -> profiles.Profile:
        """Return the profile that exposes the bug, with some fields changed."""
        return profiles.adjusted(self.base, {**self.profile, **changes})
