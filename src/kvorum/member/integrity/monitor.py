"""Follows a running member: its history, its peers' promises, its directory, and who may reach its Raft."""

import math
import threading
from collections.abc import Awaitable, Callable
from typing import Final, final

from kvorum.cluster import request_ids
from kvorum.config.settings import Config
from kvorum.member.integrity.comparison import may_talk, unconfirmed_peers
from kvorum.member.integrity.history import FIRST_TERM
from kvorum.member.integrity.history_tracker import HistoryTracker
from kvorum.member.integrity.inspection import history_of, with_log
from kvorum.member.integrity.records import MemberRecords, SavedHistory
from kvorum.member.integrity.states import Directory
from kvorum.member.integrity.status import RUNNING, PeerStatus, Promise, is_permanent_learner
from kvorum.member.peer_connections import MemberTransport
from kvorum.member.start.bootstrap import OpenedFiles
from kvorum.server.node import Node

type RunInThread = Callable[[Callable[[], None]], Awaitable[None]]
"""Runs a call that may wait for the disk."""

_LAST_SAVE_SECONDS: Final = 10.0
"""How long a stop waits for a save, in case the disk hangs."""
_SAVE_CHECKS: Final = 10
"""Election timeouts between two versions of the files ``history`` and ``peers``, if only positions change."""


@final
class Monitor:
    """Runs beside one node. ``seen`` is what the member knows of the others' disks, and is kept current."""

    def __init__(
        self,
        config: Config,
        parts: OpenedFiles,
        node: Node,
        transport: MemberTransport,
        records: MemberRecords,
        seen: dict[int, Promise],
    ) -> None:
        self._config: Final = config
        self._parts: Final = parts
        self.node: Final = node
        self._transport: Final = transport
        self._records: Final = records
        self._seen: Final = seen
        self._saved = records.history(), records.peers()
        self._saved_at = -math.inf
        self._has_failed = self._is_closed = False
        self._saving: Final = threading.Lock()
        """Held by the thread that saves, which outlives a cancelled task but must not outlive the member."""
        self._history: Final = HistoryTracker(parts.raft, parts.store, history_of(parts, records))
        self.node.position.when_applied.append(self._history.applied)

    @property
    def wants_vote(self) -> bool:
        """Whether the member, as a learner, asks for a promotion. Its ID tells the role that it joins for."""
        return self._config.manages_membership and request_ids.is_self_chosen(self._parts.member_id)

    def describe(self, at_start: PeerStatus) -> PeerStatus:
        node, raft, cluster = self.node, self._parts.raft, self.node.cluster
        current, synced, history = raft.status(), raft.synced_state, self._history.committed()
        for member_id, progress in current.progress.items():
            if progress.match and member_id != current.id:
                self._note(
                    member_id, Promise(current.term, 0, progress.match, min(progress.match, raft.commit))
                )
        promise = Promise(synced.term, synced.vote, 0, min(raft.commit, raft.durable_index))
        is_connected = self._transport.connections.active_since
        return with_log(at_start, history.extended(raft.entries_after(history.end)), promise).changed(
            member_id=cluster.local_id,
            cluster_id=cluster.id,
            term=current.term,
            vote=current.vote,
            # A restored cluster is in the first term, too, but its log begins after a snapshot.
            is_pristine=raft.core.log.last_term == FIRST_TERM and raft.first_index == 1,
            founds=request_ids.cluster_id(cluster.members),
            is_damaged=bool(node.damage.cause),
            has_deleted_files=not node.position.integrity.may_acknowledge,
            is_removed=cluster.is_removed(cluster.local_id),
            stays_learner=not self.wants_vote,
            leader=node.position.leader,
            members=tuple([one for one in cluster.listed() if one.id not in at_start.returning]),
            connected=tuple([one.id for one in cluster.others() if is_connected(one.id) is not None]),
            returning={**at_start.returning, **cluster.returning},
        )

    def inputs(self) -> tuple[object, ...]:
        """Return what changes with ``describe``. The periodic survey notices anything else."""
        node, raft, since = self.node, self._parts.raft, self._transport.connections.active_since
        log = raft.term, raft.last_index, raft.durable_index, raft.commit, node.position.applied_index
        health = node.damage.cause, node.position.integrity.may_acknowledge, self.wants_vote
        return log, health, node.position.leader, list(map(since, node.cluster.members))

    def _note(self, member_id: int, promise: Promise) -> None:
        if promise != self._seen.get(member_id):
            self._seen[member_id] = self._seen.get(member_id, promise).merged(promise)

    def heard(self, own: PeerStatus, peer: PeerStatus) -> None:
        """Decide whether a process may reach Raft. If it is a member, remember its promise."""
        if not peer.member_id or peer.member_id == own.member_id or peer.cluster_id != own.cluster_id:
            return
        gate, listed = self._parts.peer_gate, own.member(peer.member_id)
        is_admitted = may_talk(own, peer, has_talked=gate.admits_run(peer.run))
        gate.judge_run(peer.run, is_admitted=is_admitted)
        # A clone has the ID of a member, but says nothing about that member.
        is_member = listed is not None and peer.address in listed.peer_urls
        if is_admitted:
            gate.ignored.discard(peer.member_id)
        elif is_member:
            gate.ignored.add(peer.member_id)
        if is_admitted and is_member:  # it has the restored history, and so has each member that it saw serve
            for member_id in unconfirmed_peers(own):
                if member_id == peer.member_id or peer.has_seen_serve(member_id):
                    self._note(member_id, Promise())
        if is_admitted and is_member and peer.state == RUNNING:
            if peer.is_current and peer.term < self._seen.get(peer.member_id, peer.promise).term > own.term:
                del self._seen[peer.member_id]  # a majority was rolled back, and this member follows it
            self._note(peer.member_id, peer.promise)
            if peer.is_current and (peer.leader, peer.term) == (own.leader, own.term):
                self._history.learn(peer)

    def is_save_due(self) -> bool:
        """Return whether the records must be saved although only positions have changed."""
        seconds = _SAVE_CHECKS * self.node.options.election_seconds
        return (
            self._has_failed or self.node.timers.time() >= self._saved_at + seconds or self._lags_snapshot()
        )

    async def check_directory(self, run_in_thread: RunInThread) -> Directory:
        """Return whether the data directory is still the member's own, and if so, save the records there."""
        node, records, cluster = self.node, self._records, self.node.cluster
        for member_id in [one for one in self._seen if cluster.is_removed(one)]:
            del self._seen[member_id]
        history = self._durable_history()
        durable = history.history
        peers = [member.peer_urls for member in cluster.others()], dict(self._seen)
        now, (old_history, old_peers) = node.timers.time(), self._saved
        is_due = self.is_save_due() or peers[1].keys() != self._saved[1][1].keys()
        is_due |= (durable.marks, peers[0]) != (old_history.history.marks, old_peers[0])
        is_replaced = False

        def check() -> None:
            nonlocal is_replaced
            is_replaced = records.is_replaced()
            if not is_due or is_replaced or not records.has_log:  # ``deleted_files.py`` reports a missing one
                return
            with self._saving:
                if not self._is_closed:
                    if peers != old_peers:
                        records.save_peers(*peers)
                    if history != old_history and durable.end:
                        records.save_history(history)
                    self._saved, self._saved_at = (history, peers), now

        try:
            await run_in_thread(check)
        except OSError as error:
            node.problems.report("peers-file", error)
            self._has_failed = True
        else:
            node.problems.clear("peers-file")
            self._has_failed = False
        return Directory.CHANGED if is_replaced else Directory.SAME

    def close(self) -> None:
        """Save the history if the next start could not derive its end from the log. Raises OSError."""
        self._is_closed = True
        if self._saving.acquire(timeout=_LAST_SAVE_SECONDS):
            self._saving.release()
        if self._lags_snapshot() and self._records.has_log and not self._records.is_replaced():
            self._records.save_history(history := self._durable_history())
            self._saved = history, self._saved[1]

    def _lags_snapshot(self) -> bool:
        raft = self._parts.raft
        return self._saved[0].history.end < min(raft.core.log.snapshot.metadata.index, raft.durable_index)

    def _durable_history(self) -> SavedHistory:
        cluster, durable = self.node.cluster, self._history.committed().until(self._parts.raft.durable_index)
        stays_learner = cluster.local is not None and is_permanent_learner(cluster.local)
        return SavedHistory(cluster.local_id, cluster.id, durable, stays_learner)
