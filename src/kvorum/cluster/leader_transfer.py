"""Transferring leadership to another member, on request or before this member stops.

Source: etcd ``server.go`` (MoveLeader, TransferLeadership).
"""

from collections.abc import Callable
from dataclasses import KW_ONLY, dataclass
from functools import partial
from typing import Final, final

from kvorum import errors
from kvorum.cluster.forward import Follower
from kvorum.cluster.membership import Cluster
from kvorum.cluster.reconfig_check import Connections
from kvorum.cluster.reconfigure import longest_connected
from kvorum.errors import EtcdError, known_error
from kvorum.raft.rawnode import RawNode
from kvorum.runtime.timers import Timers, pause
from kvorum.telemetry.logging import Logger, hex_id

ERR_TIMEOUT_LEADER_TRANSFER: Final = known_error(
    errors.UNKNOWN, "etcdserver: request timed out, leader transfer took too long"
)
"""etcd has no error code for this."""
_CHECK_SECONDS: Final = 0.01
"""How often to check whether a transfer is complete. It takes a few round trips."""

_FORWARD_SECONDS: Final = 0.1
"""How long a stopping member passes on the requests of those that do not know the new leader yet. Their
clients would otherwise wait for the request timeout."""


@final
@dataclass(eq=False)
class LeaderTransfer:
    """Transfers leadership from this member to another one.

    Args:
        schedule_round: runs a round of the Ready loop.
        timeout_seconds: how long a transfer may take.
    """

    raft: RawNode
    cluster: Cluster
    connections: Connections
    member: Follower
    timers: Timers
    log: Logger
    _: KW_ONLY
    schedule_round: Callable[[], None]
    timeout_seconds: float

    async def move_leader(self, transferee: int) -> None:
        """Transfer leadership to a voter, and return once it is the leader.

        Raises:
            EtcdError: ERR_NOT_LEADER, ERR_BAD_LEADER_TRANSFEREE, ERR_TIMEOUT_LEADER_TRANSFER.
        """
        if self.member.leader != self.cluster.local_id:
            raise errors.ERR_NOT_LEADER
        voter = self.cluster.member(transferee)
        if voter is None or voter.is_learner:
            raise errors.ERR_BAD_LEADER_TRANSFEREE
        await self._transfer(transferee, lambda: True)

    async def before_stop(self) -> None:
        """Transfer leadership if this member is the leader, so that the cluster need not detect its absence.

        The new leader may stop at the same time, as all members do when a whole cluster stops. It may even
        give the leadership back. So this member waits only while it is connected to the new leader, and then
        tries the next one. Never raises EtcdError, because the member stops in any case.
        """
        local, cluster, connections = self.cluster.local_id, self.cluster, self.connections
        try:
            for _ in range(len(cluster.voters()) - 1):
                if self.member.leader != local:
                    return
                others = [voter for voter in cluster.voters() if voter.id != local]
                transferee = longest_connected(others, connections)
                if transferee is None:
                    raise errors.ERR_UNHEALTHY
                await self._transfer(transferee, partial(self._is_connected, transferee))
                if self.member.leader != local:
                    await pause(self.timers, _FORWARD_SECONDS)
        except EtcdError as error:
            self.log.warn("leadership transfer failed", local_member_id=hex_id(local), error=error.message)

    def _is_connected(self, member_id: int) -> bool:
        return self.connections.active_since(member_id) is not None

    async def _transfer(self, transferee: int, may_succeed: Callable[[], bool]) -> None:
        """Transfer leadership, and return once the transferee leads or ``may_succeed`` returns False.

        Raises:
            EtcdError: ERR_TIMEOUT_LEADER_TRANSFER.
        """
        started = self.timers.time()
        local = hex_id(self.cluster.local_id)
        self.log.info(
            "leadership transfer starting",
            local_member_id=local,
            current_leader_member_id=local,
            transferee_member_id=hex_id(transferee),
        )
        self.raft.transfer_leadership(transferee)
        self.schedule_round()
        while self.member.leader != transferee:
            if not may_succeed():
                return
            if self.timers.time() - started >= self.timeout_seconds:
                raise ERR_TIMEOUT_LEADER_TRANSFER
            await pause(self.timers, _CHECK_SECONDS)
        self.log.info(
            "leadership transfer finished",
            local_member_id=local,
            old_leader_member_id=local,
            new_leader_member_id=hex_id(transferee),
            took=f"{self.timers.time() - started:.6f}s",
        )
