"""What clients may still use under ``--rate-limits``: a token bucket for each line of the file.

A budget fills at its rate, and holds one second of it. The size of an answer is not known in advance, so
bytes may become a debt. The client is refused until that is paid.
"""

import ipaddress
import math
from collections.abc import Callable
from typing import Final, final

from kvorum.features.rate_limits.limit_file import (
    ADDRESS,
    CERTIFICATE,
    EACH,
    KINDS,
    USER,
    Limit,
    Network,
    Rules,
)
from kvorum.features.rate_limits.limits import RATE_LIMITED_CLIENTS


@final
class Budget:
    """The requests and bytes that are left for one client, or for one network."""

    __slots__ = ("_filled_at", "kind", "limit", "requests", "size")

    def __init__(self, kind: str, limit: Limit, now: float) -> None:
        self.kind: Final = kind
        self.limit: Final = limit
        self.requests = max(1.0, limit.requests) if limit.requests else 0.0
        self.size = limit.size
        self._filled_at = now

    def has_room(self, now: float) -> bool:
        seconds = now - self._filled_at
        if seconds > 0:
            self._filled_at = now
            requests, size = self.limit
            self.requests = min(max(1.0, requests), self.requests + seconds * requests)
            self.size = min(size, self.size + seconds * size)
        return self.requests >= 1 and self.size > 0


@final
class Budgets:
    """The budgets of all clients. ``refused`` counts by the kind of the line that has refused."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock: Final = clock
        self.rules: Rules = {}
        self.refused: Final = dict.fromkeys(KINDS, 0)
        self._named: dict[tuple[str, str | Network], Budget] = {}
        self._lengths: list[tuple[int, int]] = []
        """The IP versions and prefix lengths of the networks, the longest first."""
        self._each: Final[dict[tuple[str, str], Budget]] = {}
        self._found: Final[dict[tuple[str, str, str], tuple[Budget, ...]]] = {}

    def set_rules(self, rules: Rules) -> None:
        """Replace the rules. A named client whose line is the same keeps its budget."""
        now, old = self._clock(), self._named
        self._named = {
            client: old[client] if self.rules.get(client) == limit else Budget(client[0], limit, now)
            for client, limit in rules.items()
        }
        networks = {(name.version, name.prefixlen) for _, name in rules if not isinstance(name, str)}
        self._lengths = sorted(networks, reverse=True)
        self.rules = rules
        self._each.clear()
        self._found.clear()

    def of(self, user: str, certificate: str, host: str) -> tuple[Budget, ...]:
        """Return the budgets of a client: of each kind, that of the most exact line."""
        found = self._found.get((user, certificate, host))
        if found is None:
            if len(self._found) >= RATE_LIMITED_CLIENTS:
                self._found.clear()
                self._each.clear()
            own = (self._find(USER, user), self._find(CERTIFICATE, certificate), self._find(ADDRESS, host))
            found = tuple(one for one in own if one is not None and min(one.limit) < math.inf)
            self._found[user, certificate, host] = found
        return found

    def admit(self, budgets: tuple[Budget, ...], size: int) -> bool:
        """Take a request from all budgets, if each has room. A refused request takes nothing."""
        now = self._clock()
        for budget in budgets:
            if not budget.has_room(now):
                self.refused[budget.kind] += 1
                return False
        for budget in budgets:
            budget.requests -= 1
            budget.size -= size
        return True

    def _find(self, kind: str, name: str) -> Budget | None:
        if not name:
            return None
        named = self._of_network(name) if kind == ADDRESS else self._named.get((kind, name))
        limit = self.rules.get((kind, EACH))
        if named is not None or limit is None:
            return named
        return self._each.setdefault((kind, name), Budget(kind, limit, self._clock()))

    def _of_network(self, host: str) -> Budget | None:
        try:
            address = ipaddress.ip_address(host.partition("%")[0])
        except ValueError:  # a Unix socket
            return None
        for version, length in self._lengths:
            if version == address.version:
                budget = self._named.get((ADDRESS, ipaddress.ip_network((address, length), strict=False)))
                if budget is not None:
                    return budget
        return None
