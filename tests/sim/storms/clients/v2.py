"""Clients of the v2 API.

Each key is a register. ``kvorum.sim.checkers.linearizability`` searches for an order of operations that
explains all responses.
"""

import asyncio
import math
import random
from collections.abc import Callable
from typing import TYPE_CHECKING, Final, final

from kvorum.sim.checkers.linearizability import Step
from kvorum.sim.clients.kv import REFUSED, UNKNOWN, Answered, Connection, Outcome
from kvorum.storage.v2.errors import KEY_NOT_FOUND, V2Error
from kvorum.storage.v2.event import V2Event
from kvorum.storage.v2.request import V2Request

if TYPE_CHECKING:
    from kvorum.server.v2.store import Outcome as V2Outcome
    from kvorum.sim.member import Running
    from tests.sim.storms.cluster import StormCluster

PATIENCE_SECONDS: Final = 8.0
TTL_NANOSECONDS: Final = 2_000_000_000


@final
class V2Client:
    """One client of the v2 API. It adds what it does to each key to ``steps``."""

    def __init__(
        self, cluster: StormCluster, name: str, dice: random.Random, steps: dict[str, list[Step]]
    ) -> None:
        self._cluster: Final = cluster
        self._name: Final = name
        self._dice: Final = dice
        self._connection: Final = Connection(cluster, dice)
        self._steps: Final = steps
        self._seen: Final[dict[str, str]] = {}
        self._number = 0

    async def run(self) -> None:
        """Run one operation after another until the storm is over."""
        cluster, dice = self._cluster, self._dice
        while not cluster.is_closing:
            await asyncio.sleep(dice.expovariate(1.0) * 3 * cluster.profile.think_seconds)
            self._number += 1
            await self._do(self._next())

    def _next(self) -> V2Request:
        dice = self._dice
        draw = dice.random()
        value = f"{self._name}.{self._number}"
        path = f"/1/r{dice.randrange(3)}"
        if draw < 0.1:
            # A key that expires is not a register, so ``_do`` records no step for it.
            request = V2Request("PUT", f"/1/ttl{dice.randrange(3)}", value)
            request.expiration = int(self._cluster.members[0].machine.wall_seconds() * 1e9) + TTL_NANOSECONDS
            return request
        if draw < 0.4:
            return V2Request("PUT", path, value)
        if draw < 0.5:
            request = V2Request("PUT", path, value)
            request.prev_exist = False
            return request
        if draw < 0.65:
            request = V2Request("PUT", path, value)
            request.prev_value = self._seen.get(path, "c")
            return request
        return V2Request("DELETE" if draw < 0.75 else "QGET", path)

    async def _do(self, request: V2Request) -> None:
        cluster, started = self._cluster, self._cluster.loop.now
        member = cluster.shuffled(self._dice)[0]
        name = f"{self._name}.{self._number} {request.method} {request.path}"
        cluster.trace.note(f"{name} -> {member.name}")
        outcomes: list[V2Outcome] = []

        def work(running: Running, answered: Answered) -> None:
            def done(outcome: V2Outcome) -> None:
                outcomes.append(outcome)
                answered(Outcome(True) if isinstance(outcome, V2Event | V2Error) else UNKNOWN)

            v2 = running.node.v2
            if running.node.cluster.is_learner:
                answered(REFUSED)
            elif request.method == "QGET":
                running.node.ready.run_or_stop_member(lambda: v2.quorum_get(request.path, False, False, done))
            else:
                running.node.ready.run_or_stop_member(lambda: v2.propose(request, done))

        outcome = await self._connection.ask(member, work, PATIENCE_SECONDS)
        found = outcomes[0] if outcome.decided and outcomes else None
        cluster.trace.note(f"{name} <- {_shown(found)}")
        if not outcome.refused and "ttl" not in request.path:
            ended = cluster.loop.now if found is not None else math.inf
            step = self._step(name, request, found, started, ended)
            if step is not None:
                self._steps.setdefault(request.path, []).append(step)

    def _step(
        self, name: str, request: V2Request, found: V2Outcome | None, started: float, ended: float
    ) -> Step | None:
        """Return the operation's effect on its register, or None if it has none or an unknown one."""
        make: Callable[..., Step] = lambda **how: Step(name, started, ended, **how)  # noqa: E731
        after = request.val.encode() if request.method == "PUT" else None
        is_read = request.method == "QGET"
        if isinstance(found, V2Error):
            return make(looks=True) if found.code == KEY_NOT_FOUND else None
        if isinstance(found, V2Event):
            node = found.node if is_read else found.prev_node
            value = None if node is None or node.value is None else node.value.encode()
            self._seen[request.path] = request.val or (value or b"").decode()
            return make(looks=True, before=value, writes=not is_read, after=after)
        if is_read:
            return None
        if request.prev_value:
            before = request.prev_value.encode()
            return make(looks=True, before=before, writes=True, after=after, may_miss=True)
        if request.prev_exist is False:
            return make(looks=True, writes=True, after=after, may_miss=True)
        return make(writes=True, after=after)


def _shown(found: V2Outcome | None) -> str:
    if isinstance(found, V2Event):
        return f"{found.action} {found.node.value}"
    return "nothing" if found is None else str(found)
