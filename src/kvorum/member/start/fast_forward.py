"""Shortens the wait for the first election after a start.

A member that has just started has not heard from a leader, so most of the election timeout can be skipped.
Two ticks remain, so that an existing leader can send a heartbeat. Source: etcd
``server/etcdserver/server.go`` (adjustTicks).

A new cluster has no leader to wait for. Its member with the lowest ID campaigns once it reaches two others,
if that makes a quorum. Only one does, so that the votes are not split.

Before that, each member asks the others whether it has started before. Meanwhile it closes their connections,
because members that start together would otherwise wait for each other's responses.
"""

from collections.abc import Callable
from typing import Final, final

from kvorum.config.settings import Config
from kvorum.raft.rawnode import RawNode
from kvorum.server.driver import Driver
from kvorum.telemetry.logging import Logger

TICK_ADVANCE_WAIT_SECONDS: Final = 5.0
"""How long a starting member waits for connections to peers, in order to skip part of the first election
timeout (etcd ``rafthttp.ConnReadTimeout``)."""
TICK_ADVANCE_POLL_SECONDS: Final = 0.01
"""How often it checks for them (etcd ``adjustTicks``: 50 ms)."""

_REMAINING_TICKS: Final = 2
_FOUNDING_TERM: Final = 1
"""The term of a new cluster before its first election. A member that joins later begins with 0."""


@final
class FastForward:
    """Waits for connections to other members, then advances Raft's clock once."""

    def __init__(
        self, driver: Driver, raft: RawNode, config: Config, log: Logger, *, active_peers: Callable[[], int]
    ) -> None:
        self._driver: Final = driver
        self._raft: Final = raft
        self._node: Final = driver.node
        self._config: Final = config
        self._log: Final = log
        self._active_peers: Final = active_peers
        self._deadline = 0.0

    def start(self) -> None:
        """Check the connections repeatedly until there are some, or until the wait has ended."""
        ticks = self._config.election_ticks
        if len(self._node.cluster.members) == 1:
            return  # a single member already leads
        if not self._config.initial_election_tick_advance:
            self._log.info("skipping initial election tick advance", {"election-ticks": ticks})
            return
        self._log.info("starting initial election tick advance", {"election-ticks": ticks})
        self._deadline = self._node.timers.time() + TICK_ADVANCE_WAIT_SECONDS
        self._check_connections()

    def _check_connections(self) -> None:
        config = self._config
        active = self._active_peers()
        if active <= 1 and self._node.timers.time() < self._deadline:
            self._node.timers.call_later(
                TICK_ADVANCE_POLL_SECONDS,
                lambda: self._node.ready.run_or_stop_member(self._check_connections),
            )
        elif active > 1 and not self._node.position.leader:
            ticks = config.election_ticks - _REMAINING_TICKS
            self._log.info(
                "initialized peer connections; fast-forwarding election ticks",
                {
                    "forward-ticks": ticks,
                    "election-ticks": config.election_ticks,
                    "active-remote-members": active,
                },
            )
            self._driver.fast_forward(ticks)
            raft, members = self._raft, self._node.cluster.members
            if raft.term == _FOUNDING_TERM and active >= len(members) // 2 and raft.id == min(members):
                raft.campaign()
                self._node.ready.schedule_round()
