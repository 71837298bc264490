"""Notices that the event loop, the disk or a connection stalls, and names the cause of a timeout."""

import math
from collections.abc import Callable
from dataclasses import dataclass
from typing import final

from kvorum import errors
from kvorum.base import limits
from kvorum.base.duration import SECOND, Duration
from kvorum.cluster.membership import Cluster
from kvorum.raft.rawnode import RawNode
from kvorum.server.options import NodeOptions
from kvorum.server.position import MemberPosition
from kvorum.server.ready import ReadyLoop
from kvorum.storage.mvcc.store import Store
from kvorum.telemetry.logging import Logger, hex_id


@final
@dataclass(kw_only=True)
class Stalls:
    raft: RawNode
    position: MemberPosition
    cluster: Cluster
    store: Store
    ready: ReadyLoop
    is_alone: Callable[[], bool]
    active_since: Callable[[int], float | None]
    """Returns since when a member has been connected, or None."""
    options: NodeOptions
    log: Logger
    ticked_at: float
    late_heartbeats_total: int = 0
    _warned_of_slow_disk: bool = False
    _has_tried_transfer: bool = False

    def stalled_seconds(self) -> float:
        """Return how long writes have been waiting for the disk; 0 if the cluster has no other member.

        A member whose files are deleted writes nothing more, so another voter should take over at once.
        """
        if not (self.position.integrity.may_acknowledge or self.raft.is_sole_voter):
            return math.inf
        seconds = self.waited_for_disk()
        return 0.0 if not seconds or self.is_alone() else seconds

    def waited_for_disk(self) -> float:
        """Return the seconds of the running sync: of the log, or of the database if entries wait for it."""
        loop = self.ready
        return max(loop.stalled_seconds, loop.database_stalled_seconds if self.store.backend.is_held else 0.0)

    def do_writes_time_out(self) -> bool:
        return self.waited_for_disk() >= self.options.request_timeout_seconds

    def check_heartbeat(self, now: float) -> None:
        """Count and log heartbeats that the leader sends too late, because other work blocked the loop."""
        expected = 2 * self.options.heartbeat_seconds
        late, self.ticked_at = now - self.ticked_at - expected, now
        if late <= 0 or not self.position.is_leader or self.is_alone():
            return
        for member_id in self.cluster.members:
            if member_id != self.position.member_id:
                self.late_heartbeats_total += 1
                self.log.warn(
                    "leader failed to send out heartbeat on time; took too long, leader is overloaded likely"
                    " from slow disk",
                    to=hex_id(member_id),
                    heartbeat_interval=Duration(round(self.options.heartbeat_seconds * SECOND)),
                    expected_duration=Duration(round(expected * SECOND)),
                    exceeded_duration=Duration(round(late * SECOND)),
                    advice="a lack of CPU has the same effect: check the CPU limit and the load, too",
                )

    def check_disk(self) -> None:
        """Log once that the disk is slow, while a sync is still running: it may never return.

        A leader whose disk stalls for a whole election timeout gives up leadership (etcd issue 13527).
        """
        if not self.position.integrity.may_campaign:
            self.raft.forget_silent_leader()
        if self.raft.is_leader and self.stalled_seconds() >= self.options.election_seconds:
            self._give_up_leadership()
        else:
            self._has_tried_transfer = False
        of_log = self.ready.stalled_seconds
        stalled_seconds = max(of_log, self.ready.database_stalled_seconds)
        if stalled_seconds < limits.SLOW_FSYNC_SECONDS:
            self._warned_of_slow_disk = False
        elif not self._warned_of_slow_disk:
            self._warned_of_slow_disk = True
            self.log.warn(
                "slow fdatasync of the Raft log; no entry can be written until it returns"
                if of_log >= limits.SLOW_FSYNC_SECONDS
                else "slow fdatasync of the database; the Raft log grows until it returns",
                {"waited": f"{stalled_seconds:.3f}s", "expected-duration": f"{limits.SLOW_FSYNC_SECONDS:g}s"},
            )

    def _give_up_leadership(self) -> None:
        """Transfer leadership to the voter with the longest log. Step down if that has failed."""
        status = self.raft.status()
        voters = [member for member in status.conf_state.voters if member != self.position.member_id]
        if status.lead_transferee:
            return  # Raft ends a transfer after an election timeout
        reason = "the disk stalls" if self.position.integrity.may_acknowledge else "its files were deleted"
        if not voters or self._has_tried_transfer:
            self.raft.step_down()
            self.log.warn(f"stepped down as leader, because {reason}")
        else:
            self._has_tried_transfer = True
            transferee = max(voters, key=lambda member: status.progress[member].match)
            self.raft.transfer_leadership(transferee)
            self.log.warn(f"transferring leadership, because {reason}", to=hex_id(transferee))

    def timeout_error(self, started: float) -> errors.EtcdError:
        """Return the error for a proposal that timed out; ``started`` is its time.

        Source: etcd ``parseProposeCtxErr``.
        """
        lost = self.position.leader_since - 2 * self.options.election_seconds
        if lost < started < self.position.leader_since:
            return errors.ERR_TIMEOUT_DUE_TO_LEADER_FAIL()
        if self.position.leader and not self._was_connected(started):
            return errors.ERR_TIMEOUT_DUE_TO_CONNECTION_LOST()
        return errors.ERR_TIMEOUT()

    def _was_connected(self, since: float) -> bool:
        """Return whether this member was connected since then: to the leader, or as leader to a quorum."""

        def reaches(member_id: int) -> bool:
            active_since = self.active_since(member_id)
            return active_since is not None and active_since < since

        if not self.position.is_leader:
            return reaches(self.position.leader)
        others = [member_id for member_id in self.cluster.members if member_id != self.position.member_id]
        return 1 + sum(map(reaches, others)) > (len(others) + 1) // 2
