"""Counts by client, method and prefix, in fixed memory. A full table loses detail, but no counts."""

from collections import defaultdict
from typing import Final, final

from kvorum.features.diagnostics.limits import LOAD_ROWS
from kvorum.features.diagnostics.prefixes import parent_of

type RowKey = tuple[str, str, str, str, bool, bytes]
"""User, certificate, host, method, whether a console has made the calls, and prefix."""

OTHERS: Final[RowKey] = ("", "", "", "", False, b"")
"""The row for all clients that have too little load for a row of their own."""

_PREFIXES_OF_CLIENT: Final = 16
"""If a client has more prefixes for one method, those below this share of its load join their parents."""


@final
class Counts:
    """The counts of one key. ``address`` is that of the last request, with its port."""

    __slots__ = ("address", "is_estimate", "received", "refused", "requests", "sent", "watches")

    def __init__(self) -> None:
        self.address = ""
        self.is_estimate = False
        self.requests = self.refused = self.received = self.sent = self.watches = 0

    def add(self, other: Counts) -> None:
        self.address = other.address or self.address
        self.is_estimate |= other.is_estimate
        self.requests += other.requests
        self.refused += other.refused
        self.received += other.received
        self.sent += other.sent
        self.watches += other.watches

    @property
    def load(self) -> int:
        """One number to compare rows. A request or a watch counts as much as a kilobyte."""
        return (self.requests + self.watches) * 1000 + self.received + self.sent


@final
class LoadTable:
    """At most ``LOAD_ROWS`` rows."""

    __slots__ = ("rows",)

    def __init__(self) -> None:
        self.rows: dict[RowKey, Counts] = {}

    def row(self, key: RowKey) -> Counts:
        """Return the row of a key. It is valid until the next call."""
        row = self.rows.get(key)
        if row is None:
            if len(self.rows) >= LOAD_ROWS:
                self.shrink()
            row = self.rows.setdefault(key, Counts())
        return row

    def shrink(self) -> None:
        """Free half of the table: join small prefixes, and then the smallest rows."""
        groups: dict[tuple[str, str, str, str, bool], dict[bytes, Counts]] = defaultdict(dict)
        for key, row in self.rows.items():
            groups[key[:-1]][key[-1]] = row
        rows = {(*who, prefix): row for who, own in groups.items() for prefix, row in _joined(own).items()}
        if len(rows) > LOAD_ROWS // 2:
            others = rows.pop(OTHERS, None) or Counts()
            for key in sorted(rows, key=lambda key: -rows[key].load)[LOAD_ROWS // 2 - 1 :]:
                others.add(rows.pop(key))
            others.address = ""
            rows[OTHERS] = others
        self.rows = rows


def _joined(rows: dict[bytes, Counts]) -> dict[bytes, Counts]:
    """Move the small rows of one client and method to shorter prefixes, until few are left."""
    if len(rows) <= _PREFIXES_OF_CLIENT:
        return rows
    least = sum(row.load for row in rows.values()) / _PREFIXES_OF_CLIENT
    while len(rows) > _PREFIXES_OF_CLIENT:
        small = {
            prefix: prefix.count(b"/") + prefix.count(b":")
            for prefix, row in rows.items()
            if prefix and row.load <= least
        }
        if not small:
            break
        deepest = max(small.values())
        for prefix, depth in small.items():
            if depth == deepest:
                rows.setdefault(parent_of(prefix), Counts()).add(rows.pop(prefix))
    return rows
