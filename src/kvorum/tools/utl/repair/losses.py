"""The list of what a repair has lost, or cannot vouch for."""

import base64
from collections import Counter
from collections.abc import Iterator
from typing import Final, NamedTuple

from kvorum.base.golang import quote

LOG_ENTRIES: Final = "log entries"
REVISIONS: Final = "revisions"
KEY: Final = "key"
DOUBTFUL_KEY: Final = "doubtful key"
DOUBTFUL_RANGE: Final = "doubtful range"
LEASE: Final = "lease"
USER: Final = "user"
ROLE: Final = "role"
AUTHENTICATION: Final = "authentication"
V2: Final = "v2"
METADATA: Final = "metadata"
_ORDER: Final = (
    AUTHENTICATION, LOG_ENTRIES, REVISIONS, METADATA, USER, ROLE, V2, LEASE, KEY, DOUBTFUL_RANGE, DOUBTFUL_KEY
)  # fmt: skip
_SHOWN_PER_KIND: Final = 10


class Loss(NamedTuple):
    kind: str
    note: str
    """What has happened, and what the new directory has in its place."""
    name: bytes | None = None
    """The key, or the name of the user or role."""
    end: bytes | None = None
    """The end of a range of keys, as in a request."""
    first: int | None = None
    last: int | None = None
    """A range of revisions or log indexes, with both ends. Without ``last``, the end is not known."""

    @property
    def line(self) -> str:
        """The item as one line. Users' bytes are quoted, so they cannot add lines or control a terminal."""
        subject = "" if self.name is None else f" {quote(self.name)}"
        if self.end is not None:
            subject += f" to {quote(self.end)}"
        if self.first is not None:
            subject += f" {self.first} " + ("and later" if self.last is None else f"to {self.last}")
        return f"{self.kind}{subject}: {self.note}"

    @property
    def as_json(self) -> dict[str, object]:
        return {
            name: base64.b64encode(value).decode() if isinstance(value, bytes) else value
            for name, value in self._asdict().items()
            if value is not None
        }


def in_order(losses: list[Loss]) -> list[Loss]:
    """Return the items with the gravest kinds first."""
    return sorted(losses, key=lambda loss: _ORDER.index(loss.kind))


def summary(losses: list[Loss]) -> Iterator[str]:
    """Yield the lines of the first items of each kind, and the number of the others."""
    totals, shown = Counter(loss.kind for loss in losses), Counter[str]()
    for loss in losses:
        shown[loss.kind] += 1
        if shown[loss.kind] <= _SHOWN_PER_KIND:
            yield loss.line
        elif shown[loss.kind] == _SHOWN_PER_KIND + 1:
            yield f"{loss.kind}: {totals[loss.kind] - _SHOWN_PER_KIND} more (-w json lists all)"
