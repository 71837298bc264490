"""Streams of v2 events, which often end and begin again a few events earlier.

All streams watch all keys. So they must agree on the event of each index, and none may skip an event that
another one has got.
"""

import asyncio
import random
from functools import partial
from typing import TYPE_CHECKING, Final, final

from kvorum.sim.clients.kv import Answered, Connection, Outcome
from kvorum.sim.trace import ViolationError
from kvorum.storage.v2.errors import V2Error
from kvorum.storage.v2.hub import V2Watcher
from kvorum.storage.v2.request import V2Request

if TYPE_CHECKING:
    from kvorum.sim.member import Running
    from tests.sim.storms.cluster import StormCluster

_CHECKER: Final = "v2-watch"
_ROUND_SECONDS: Final = 0.3
_STREAMS_IN_A_ROUND: Final = 12


@final
class V2Streams:
    """Opens streams in rounds, at one member in each round, and checks their events."""

    def __init__(self, cluster: StormCluster, dice: random.Random) -> None:
        self._cluster: Final = cluster
        self._dice: Final = dice
        self._connection: Final = Connection(cluster, dice)
        self._streams: Final[list[tuple[str, int, V2Watcher]]] = []
        """Each stream's member, first index, and watcher. A stream keeps its events until the check."""

    async def run(self) -> None:
        """Run one round after another until the storm is over."""
        cluster = self._cluster
        while not cluster.is_closing:
            member, first = cluster.shuffled(self._dice)[0], len(self._streams)
            await self._connection.ask(member, partial(self._begin_round, member.name), _ROUND_SECONDS)
            await asyncio.sleep(_ROUND_SECONDS)
            if self._dice.random() < 0.9:  # the others stay open across faults and snapshots
                for _, _, watcher in self._streams[first:]:
                    watcher.remove()

    def _begin_round(self, name: str, running: Running, answered: Answered) -> None:
        """Fill a directory and delete it, and open the first stream."""
        answered(Outcome(True))
        node = running.node
        if node.cluster.is_learner:
            return
        deletion = V2Request("DELETE", "/1/d")
        deletion.recursive = True
        for request in (*(V2Request("PUT", f"/1/d/{number}", name) for number in range(3)), deletion):
            node.ready.run_or_stop_member(partial(node.v2.propose, request, lambda _: None))
        self._open(running, name, _STREAMS_IN_A_ROUND)

    def _open(self, running: Running, name: str, count: int) -> None:
        """Open a stream. The next one opens some turns after its first new event, perhaps in a deletion."""
        since = max(running.node.v2.index - self._dice.randrange(4), 1)
        try:
            watcher = running.node.v2.watch("/1", recursive=True, stream=True, since=since)
        except V2Error:  # the history is too short
            return
        self._streams.append((name, since, watcher))

        def after_turns(turns: int) -> None:
            watcher.wake = lambda: None
            if turns:
                running.process.call_soon(after_turns, turns - 1)
            else:
                self._open(running, name, count - 1)

        if count > 1:
            watcher.wake = partial(after_turns, 1 + self._dice.randrange(8))

    def check(self) -> None:
        """Check the events of all streams."""
        events: dict[int, tuple[str, str, str | None]] = {}
        for name, _, watcher in self._streams:
            for event in watcher.events:
                seen = event.action, event.node.key, event.node.value
                if events.setdefault(event.index, seen) != seen:
                    other = events[event.index]
                    raise ViolationError(
                        _CHECKER, f"event {event.index} is {seen} at {name}, and also {other}"
                    )
        for name, since, watcher in self._streams:
            got = [event.index for event in watcher.events]
            wanted = [index for index in range(since, max(got, default=0) + 1) if index in events]
            if got != wanted:
                raise ViolationError(_CHECKER, f"a stream at {name} has the events {got}, not {wanted}")
