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
from typing import Final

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


def fast_forward(
    driver: Driver, raft: RawNode, config: Config, log: Logger, *, active_peers: Callable[[], int]
) -> None:
    """Wait a while for connections to other members, then advance Raft's clock once."""
    node, ticks = driver.node, config.election_ticks
    if len(node.cluster.members) == 1:
        return  # a single member already leads
    if not config.initial_election_tick_advance:
        log.info("skipping initial election tick advance", election_ticks=ticks)
        return
    log.info("starting initial election tick advance", election_ticks=ticks)
    deadline = node.timers.time() + TICK_ADVANCE_WAIT_SECONDS

    def check_connections() -> None:
        active, members = active_peers(), node.cluster.members
        if active <= 1 and node.timers.time() < deadline:
            node.timers.call_later(
                TICK_ADVANCE_POLL_SECONDS, lambda: node.ready.run_or_stop_member(check_connections)
            )
        elif active > 1 and not node.position.leader:
            log.info(
                "initialized peer connections; fast-forwarding election ticks",
                forward_ticks=ticks - _REMAINING_TICKS,
                election_ticks=ticks,
                active_remote_members=active,
            )
            driver.fast_forward(ticks - _REMAINING_TICKS)
            if raft.term == _FOUNDING_TERM and active >= len(members) // 2 and raft.id == min(members):
                raft.campaign()
                node.ready.schedule_round()

    check_connections()
