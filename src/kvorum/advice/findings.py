"""The one form of all that is wrong: a member's wait, a lasting failure, or a finding of ``doctor``."""

from collections.abc import Sequence
from typing import Any, Literal, NamedTuple, final

from kvorum.advice.obstacles import Obstacle
from kvorum.advice.remedies import Remedy, RemedyKind

type Level = Literal["action", "warning"]


@final
class Finding(NamedTuple):
    """Something that is wrong. Any client may see all but ``cause``, which may name paths or URLs."""

    level: Level
    kind: str
    """The kind of problem, or the check of ``doctor``."""
    member: str
    """A name, or "" for the cluster and the caller."""
    summary: str
    cause: str
    advice: str
    commands: Sequence[str] = ()
    symptoms: Sequence[Finding] = ()
    """The findings that this one explains, and the same finding on other members."""
    group: str = ""
    """Its name in ``diagnosis/doctor/causes.py``, if that is not ``kind``."""
    obstacle: Obstacle | None = None
    remedies: tuple[Remedy, ...] = ()
    """For a wait, why it waits, and ``advice`` as data. A member of release 0.4.0 sends neither."""
    since: float = 0.0
    """When a member's problem began, by its own clock."""

    @property
    def is_urgent(self) -> bool:
        return self.level == "action"

    @property
    def survivor(self) -> str:
        """The member from which the way out would continue, or an empty text."""
        named = (one.names for one in self.remedies if one.kind in (RemedyKind.FORCE, RemedyKind.REPAIR))
        return "".join(next(named, ()))

    def as_json(self) -> dict[str, Any]:
        public = ("level", "check", "member", "summary", "evidence", "advice", "commands")
        return dict(zip(public, self, strict=False)) | {"symptoms": [one.as_json() for one in self.symptoms]}
