"""What clients have written, and the comparison with what a member has."""

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

TRANSACTION_GROUPS = 8


class Stored(NamedTuple):
    """The checksum of a value, or None for a missing one, and its revision. Leases and v2 keys have 0."""

    checksum: int | None
    revision: int = 0


_MISSING = Stored(None)


def group_keys(group: int) -> list[str]:
    """Return keys that only one transaction writes at a time, all with the same value."""
    return [f"t/{group}/{number}" for number in range(4)]


@dataclass
class Ledger:
    """The acknowledged state. A write without a response may be applied or not, and stays ``undecided``."""

    acknowledged: dict[str, Stored] = field(default_factory=dict)
    undecided: dict[str, int | None] = field(default_factory=dict)
    revision: int = 0
    writes: int = 0

    def has(self, key: str) -> bool:
        return self.acknowledged.get(key, _MISSING).checksum is not None

    async def write(self, changes: Mapping[str, int | None], call: Callable[[], Awaitable[object]]) -> None:
        """Make a call that changes these keys, unless an earlier write of one of them is undecided."""
        if any(key in self.undecided for key in changes):
            return
        self.undecided.update(changes)
        revision = getattr(await call(), "revision", 0)
        self.revision = max(self.revision, revision)
        for key, checksum in changes.items():
            self.acknowledged[key] = Stored(checksum, revision)
            del self.undecided[key]
        self.writes += 1

    def settle(self, name: str, found: dict[str, Stored]) -> None:
        """Check everything that a member has. All other members must then have exactly the same."""
        for key in {*found, *self.acknowledged}:
            now, was = found.get(key, _MISSING), self.acknowledged.get(key, _MISSING)
            is_unchanged = now == was or (now.checksum is None and was.checksum is None)
            is_applied = key in self.undecided and now.checksum == self.undecided[key]
            assert is_unchanged or is_applied, f"lost: {name} has {key} as {now}, but {was} was acknowledged"
        for group in range(TRANSACTION_GROUPS):
            parts = {found.get(key) for key in group_keys(group)}
            assert len(parts) == 1, f"{name} has a part of a transaction: {parts}"
        self.acknowledged, self.undecided = found, {}
