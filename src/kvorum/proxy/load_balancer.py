"""Chooses the gateway's endpoint for each connection, by priority and weight, without failed endpoints.

Only the best priority with a working endpoint is used. Among its endpoints, those with weights are chosen at
random in proportion to their weights. One choice in a hundred falls on an endpoint without a weight. If no
endpoint has a weight, they take turns. Sans-IO: random numbers are an argument. Source of behaviour: etcd
``server/proxy/tcpproxy/userspace.go``, after RFC 2782.
"""

from bisect import bisect_right
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from itertools import accumulate
from typing import Final, final

from kvorum.base.host_port import join_host_port

_UNWEIGHTED_SHARE: Final = 100
"""Beside weighted endpoints, one of weight 0 is chosen once in this many times."""


@final
@dataclass(slots=True, eq=False)
class GatewayEndpoint:
    host: str
    port: int
    priority: int = 0
    weight: int = 0
    active: bool = True

    @property
    def address(self) -> str:
        return join_host_port(self.host, self.port)


@final
class LoadBalancer:
    """The choice among endpoints. ``below`` returns a random number from 0 to below its argument."""

    def __init__(self, remotes: Sequence[GatewayEndpoint], below: Callable[[int], int]) -> None:
        self.all: Final = tuple(remotes)
        self._below: Final = below
        self._turn = 0

    def pick(self) -> GatewayEndpoint | None:
        """Return the endpoint for the next connection, or None if all have failed."""
        active = [remote for remote in self.all if remote.active]
        if not active:
            return None
        best = min(remote.priority for remote in active)
        class_ = [remote for remote in active if remote.priority == best]
        weighted = [remote for remote in class_ if remote.weight > 0]
        others = [remote for remote in class_ if remote.weight == 0]
        if weighted and not (others and self._below(_UNWEIGHTED_SHARE) == 1):
            sums = list(accumulate(remote.weight for remote in weighted))
            return weighted[bisect_right(sums, self._below(sums[-1]))]
        self._turn += 1
        return others[(self._turn - 1) % len(others)]
