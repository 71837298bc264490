"""The driver: passes each event of a member to the parts of its node that it concerns.

The events are ticks of the clock, messages from other members, and what the Ready loop reports: a new leader,
committed entries, or a snapshot. Time comes from ``Timers``, so the same code runs on a real loop or a
simulated one.
"""

import asyncio
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final, cast, final

from kvorum.errors import ERR_STOPPED
from kvorum.raft.codec import encode_conf_state
from kvorum.raft.rawnode import RawNode
from kvorum.raft.types import MSG_APP, MSG_HEARTBEAT, MSG_PROP, Entry, Message, Snapshot
from kvorum.runtime import failpoint
from kvorum.runtime.timers import Timer, until_next_period
from kvorum.server.apply_queue import ApplyQueue
from kvorum.server.forwarded import ForwardedRequests
from kvorum.server.node import Node
from kvorum.server.proposer import ignore_result
from kvorum.server.snapshots.local import Snapshots
from kvorum.server.watch_driver import WatchDriver
from kvorum.state import request_numbers
from kvorum.telemetry.logging import Logger, hex_id

_FIRST_TURN_HEARTBEATS: Final = 0.25
"""How long the first voter waits to campaign after the leader's exit, so that the others notice it too."""
_TURN_HEARTBEATS: Final = 0.75
"""How much longer each further voter waits. Votes split only if a message takes longer than that."""
_TURNS_PER_VOTER: Final = 2
"""A second turn is needed if the others still believed in the leader during the first."""
_EARLIEST_TICK: Final = 0.85
"""The heartbeat intervals between two ticks that messages of the leader cause."""
_LATE_TICK: Final = 1.15
_TICK_SPREAD: Final = 0.7
"""The timer follows such a tick after 1.15 to 1.85 intervals. From 2 on, a new leader would seem late."""


@final
class Driver:
    def __init__(
        self,
        node: Node,
        *,
        raft: RawNode,
        apply_queue: ApplyQueue,
        snapshots: Snapshots,
        watch_driver: WatchDriver,
        removed: Callable[[], None],
        log: Logger,
    ) -> None:
        """``removed`` is called after this member was removed and had time to notify the others."""
        self.node: Final = node
        self.position = node.position
        self.snapshots: Final = snapshots
        self.watch_driver: Final = watch_driver
        self._raft: Final = raft
        self._loop: Final = node.ready
        self._apply_queue: Final = apply_queue
        self._forwarded: Final = ForwardedRequests(
            raft, node.memory.forwarded, node.options.request_timeout_seconds, node.proposer.is_full
        )
        self._removed: Final = removed
        self._log: Final = log
        self._stopped = self._is_removed = False
        self._timer: Timer | None = None
        self._next_tick_with_leader = 0.0

    # --- messages from other members ---------------------------------------------------------------------

    def receive(self, message: Message, is_only_message: bool = False) -> None:
        """Handle a Raft message from another member.

        Messages that arrive together share one round. If it ``is_only_message``, the round runs at once.
        """
        if self._stopped or self._loop.has_failed:
            return
        if not self.position.integrity.may_vote and not self._raft.is_leader:
            heard = self.position.on_ignored_heartbeat
            if heard is not None and message.type == MSG_HEARTBEAT and message.term >= self._raft.term:
                heard(message.from_)
            return  # a response would let a leader without a quorum look healthy
        try:
            if message.type == MSG_PROP:
                self._forwarded.receive(message, self.node.timers.time())
            elif message.type == MSG_APP and message.entries and self.node.proposer.is_full():
                return  # as if the message were lost: the leader sends the entries again
            else:
                self._raft.step(message)
        except Exception as error:
            self._loop.fail(error)
        if is_only_message:
            self._loop.run_round()
        else:
            self._loop.schedule_round()
        if (message.type == MSG_HEARTBEAT or message.type == MSG_APP) and message.term == self._raft.term:
            self._tick_with_leader()

    def unreachable(self, member_id: int) -> None:
        if not self._stopped:
            self._raft.report_unreachable(member_id)

    def peer_exited(self, member_id: int) -> None:
        """Begin an election early if the member whose process seems to have exited is the leader.

        A firewall can give the same impression, so this is only a pre-vote, which the members that still hear
        the leader ignore. The voters take turns in the order of their IDs, to avoid a split vote. A
        learner forgets the leader too, because it may not know of its promotion yet.
        """
        raft, node = self._raft, self.node
        if self._stopped or member_id != raft.lead:
            return
        voters = sorted(set(raft.status().conf_state.voters) - {member_id})
        if not raft.forget_leader():
            return
        self._log.info("leader refuses connections; starting an election early", leader_id=hex_id(member_id))
        self._loop.schedule_round()
        campaign = partial(self._campaign_if_leaderless, raft.term)
        for turn, voter in enumerate(voters * _TURNS_PER_VOTER):
            if voter == self.position.member_id:
                heartbeats = _FIRST_TURN_HEARTBEATS + turn * _TURN_HEARTBEATS
                node.timers.call_later(heartbeats * node.options.heartbeat_seconds, campaign)

    def _campaign_if_leaderless(self, term: int) -> None:
        if not self._stopped and self._raft.term == term and not self._raft.lead:
            self._loop.run_or_stop_member(self._raft.campaign)
            self._loop.schedule_round()

    def not_sent(self, message: Message) -> None:
        """Keep requests that could not be forwarded to the leader for the next tick, or the next leader.

        A leader that has died may remain the leader until the election timeout.
        """
        if not self._stopped and message.type == MSG_PROP:
            self.node.proposer.proposals.repeat([entry.data for entry in message.entries if entry.data])
            self.node.reconfigure.repeat(message.entries)

    def snapshot_sent(self, member_id: int, ok: bool) -> None:
        """Record whether the snapshot sent to a member arrived.

        A member of etcd 3.6 or later that has installed a snapshot refuses all proposals, even its own, until
        it applies another entry. So an entry without effect follows each snapshot.
        """
        if not self._stopped:
            self.snapshots.have_all_caught_up = False
            self._raft.report_snapshot(member_id, ok)
            self._loop.schedule_round()
            if ok:
                self.node.proposer.propose_as_leader([(request_numbers.RANGE, b"", ignore_result)])

    # --- callbacks of the Ready loop -------------------------------------------------------------------

    def leader_changed(self, leader: int) -> None:
        node = self.node
        if leader == self.position.leader:
            return
        self._log.named("raft").info(self.position.describe_change(leader))
        self.position.set_leader(leader, node.timers.time())
        node.reader.linearizable.leader_changed()
        node.proposer.proposals.leader_changed()
        node.leases.interrupt()
        if not self.position.is_leader:
            node.lessor.demote()
        if leader:
            self._forwarded.retry(node.timers.time())
            self._loop.schedule_round()  # forwards the proposals that waited for a leader

    def apply(self, entries: Sequence[Entry]) -> None:
        if failpoint.enabled:
            failpoint.hit("apply_before")
        self._apply_queue.apply(entries)

    def save_snapshot(self, snapshot: Snapshot, done: Callable[[], None]) -> None:
        self.snapshots.save_received(snapshot, done)

    def install_snapshot(self, snapshot: Snapshot) -> None:
        """Replace the whole state by the snapshot's database, which was received before Raft got the message.

        Every part that caches data from the store is reloaded. Source: etcd ``server.go`` (applySnapshot).
        """
        node = self.node
        metadata = snapshot.metadata
        fields = {
            "current-snapshot-index": self.position.applied_index,
            "incoming-leader-snapshot-index": metadata.index,
        }
        self._log.info("applying snapshot", fields)
        self._apply_queue.discard()
        store = node.store
        loaded = self.snapshots.install(snapshot)
        assert store.applied.index <= metadata.index, "the database is newer than its snapshot"
        store.applied.index, store.applied.term = metadata.index, metadata.term
        store.applied.conf_state = encode_conf_state(metadata.conf_state)
        self.position.applied_index, self.position.term = metadata.index, self._raft.term
        node.cluster.recover(store)
        node.cluster.report_recovered()
        node.v2.reload(store, loaded.v2_tree)
        node.alarms.restore()
        node.auth.reload()
        node.lessor.restore(loaded.leases)
        node.watch_hub.restore(store.revision)
        node.key_observers.restored()
        node.background_jobs.compact()
        node.reconfigure.reconnect()
        node.proposer.proposals.fail_after_snapshot()
        self._raft.applied_to(metadata.index)
        self._log.info("applied snapshot", fields)

    # --- time ------------------------------------------------------------------------------------------

    def start(self) -> None:
        """Start ticking. A member that is the only voter starts an election at once."""
        node = self.node
        if self._raft.status().conf_state.voters == (self.position.member_id,):
            self._raft.campaign()
        if node.cluster.downgrade_target is not None:
            # Each member restarts before the downgrade ends. After that, members of the older release can
            # join, and would panic at the entry with the newer version.
            self.snapshots.drop_log(self.position.applied_index)
        self._set_timer(1.0)
        node.reconfigure.start()
        self._loop.schedule_round()

    def fast_forward(self, ticks: int) -> None:
        """Advance Raft's clock by some ticks, so that a new member waits less for its first election.

        This is ``--initial-election-tick-advance``.
        """
        if not self._stopped:
            for _ in range(ticks):
                self._raft.tick()
            self._loop.schedule_round()

    def _set_timer(self, heartbeats: float) -> None:
        timers, seconds = self.node.timers, heartbeats * self.node.options.heartbeat_seconds
        if self.position.is_leader:  # the periodic jobs then need no wake-up of their own
            seconds = until_next_period(timers, seconds)
        self._timer = cast("Timer", timers.call_later(seconds, self._tick))

    def _tick(self, heartbeats_to_next: float = 1.0) -> None:
        if not self._stopped:
            self._set_timer(heartbeats_to_next)
            self._loop.run_or_stop_member(self._on_tick)

    def _tick_with_leader(self) -> None:
        """Tick on a message of the leader, because a wake-up for the timer would cost more than the tick.

        The timer is then set so late that it fires only if the leader falls silent. This tick already counts
        towards the election timeout, which thus stays the same. The delay differs among the members, because
        they would otherwise tick together and split their votes.
        """
        now, timer = self.node.timers.time(), self._timer
        if timer is not None and now >= self._next_tick_with_leader:
            self._next_tick_with_leader = now + _EARLIEST_TICK * self.node.options.heartbeat_seconds
            timer.cancel()
            self._tick(_LATE_TICK + self.position.member_id % 997 / 997 * _TICK_SPREAD)

    def _on_tick(self) -> None:
        node = self.node
        if self._is_removed:
            self._fail_waiting_calls()
        now = node.timers.time()
        node.stalls.check_heartbeat(now)
        self._raft.tick()
        if not self.position.leader and self.snapshots.is_alone():
            self._raft.campaign()  # no other member can lead, so there is no election timeout to wait for
        if node.lessor.has_timed_work:
            node.leases.propose_due(node.leases.clock.time())
        self.watch_driver.tick(now)
        self._forwarded.retry(now)
        node.proposer.proposals.expire(now, self.position.applied_index, self._raft.commit)
        node.reader.linearizable.expire(now)
        node.reconfigure.tick(now)
        node.v2.tick(now)
        node.stalls.check_disk()
        node.store.backend.count_uncommitted()
        node.store.commit_if_due(now)
        for listener in self.position.when_ticked:
            listener(now)
        self._loop.tick()

    # --- the end -------------------------------------------------------------------------------------------

    def stop_after_removal(self) -> None:
        """Shut down: this member was removed, and the others know it.

        Waiting calls get no other answer, because this member receives no more log entries. Until it has
        stopped, each tick ends those that have arrived since.
        """
        self._is_removed = True
        self._fail_waiting_calls()
        self._removed()

    def stop(self) -> None:
        """Answer all waiting calls with "server stopped" and stop applying."""
        if self._stopped:
            return
        self._stopped = self.node.proposer.is_stopped = True
        self._apply_queue.stop()
        self.watch_driver.stop()
        self.snapshots.stop()
        self.node.background_jobs.stop()
        self._fail_waiting_calls()

    async def close(self) -> None:
        """Stop, and wait until the log on disk has all entries. The caller closes the files."""
        self.stop()
        idle = asyncio.Event()
        self._loop.stop(idle.set)
        await idle.wait()

    def _fail_waiting_calls(self) -> None:
        self.node.proposer.proposals.fail_all(ERR_STOPPED())
        self.node.reader.linearizable.fail_all(ERR_STOPPED())
        self.node.reconfigure.fail_all(ERR_STOPPED())
