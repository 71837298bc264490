"""Membership changes: proposing them, waiting for them, and applying them.

A change is a log entry of its own type. Before it is proposed, the strict check looks for danger to the
quorum (``reconfig_check.py``). The call then waits until the entry is applied here. Raft's configuration, the
members' names and addresses, and the connections all change together when the entry is applied. A change that
is no longer valid by then is ignored by every member, and the call gets the reason.

Raft accepts one change at a time. The leader keeps the next change until Raft can accept it. Then it repeats
the strict check, because two changes that are each safe may together end the quorum. A follower doesn't know
whether another member's change is in progress. If it forwards a change too early, the leader appends an empty
entry instead, and the call times out. (In etcd that also happens on the leader.)

    proposed -- no leader, or another change in progress --> kept --> proposed again on the next tick
        \\-- applied --> checked --> raft, cluster, connections --> answered
                             \\-- no longer valid --> raft, without effect --> answered with an error

A removal that leaves one voter needs more care. The commit index reaches that voter's disk late, and after a
crash it could commit the removal again only with the vote of a member that has exited. So it neither responds
nor reports the removal to the removed member until it is durable, and the removed member responds only after
that report.

Source: etcd ``server/etcdserver/server.go`` (AddMember, ..., configure, applyConfChange).
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import ExitStack, suppress
from dataclasses import KW_ONLY, dataclass, replace
from functools import partial
from typing import Final, Protocol, final

from kvorum import errors
from kvorum.base import limits
from kvorum.base.urls import is_valid_for_etcd, parse_dialled_urls
from kvorum.cluster import conf_changes, request_ids
from kvorum.cluster.conf_changes import BadContextError, Change, MemberInfo
from kvorum.cluster.forward import LeaderClient, UnknownOutcomeError
from kvorum.cluster.membership import Cluster
from kvorum.cluster.reconfig_check import Connections, StrictCheck
from kvorum.errors import EtcdError
from kvorum.raft.codec import CodecError, conf_change_of, encode_conf_change, encode_conf_state
from kvorum.raft.confchange import ConfChangeError
from kvorum.raft.core import ProposalDropped
from kvorum.raft.rawnode import Status
from kvorum.raft.types import (
    CONF_CHANGE_ADD_LEARNER_NODE,
    CONF_CHANGE_REMOVE_NODE,
    CONF_CHANGE_UPDATE_NODE,
    ENTRY_CONF_CHANGE,
    NONE,
    ConfChange,
    ConfChangeSingle,
    ConfChangeV2,
    ConfState,
    Entry,
)
from kvorum.runtime import failpoint
from kvorum.runtime.callbacks import call_back, settle
from kvorum.runtime.timers import Timers
from kvorum.telemetry.logging import Logger, hex_id

LEARNER_READY_SHARE: Final = 0.9
"""Share of the leader's log that a learner must have before it can be promoted (etcd: ``readyPercent``)."""
LEAVE_SECONDS: Final = 1.0
"""How long a removed member keeps running, so that the others learn of its removal (etcd:
``stopWithDelay``)."""

type Done = Callable[[EtcdError | None], None]
type Confirm = Callable[[], Awaitable[None]]
"""Raises if the newest users do not allow a change. It needs a quorum, so the strict check comes before."""
type Check = Callable[[], None]
"""Raises EtcdError if a change endangers the quorum of the current members."""
_NO_CHANGE: Final = ConfChange(CONF_CHANGE_UPDATE_NODE, NONE)
_VERSIONS_WITHOUT_PATHS: Final = (None, "3.0.0", "3.4.0", "3.5.0")
"""Clusters that may have members of etcd before 3.5.13. These need ``host:port`` also for a Unix socket."""


class RaftMembership(Protocol):
    """The parts of Raft that membership changes use (``raft.RawNode``)."""

    @property
    def is_leader(self) -> bool:
        """Whether this member is the leader."""

    @property
    def conf_change_under_way(self) -> bool:
        """Whether a leader cannot accept a change now."""

    def propose_conf_change(self, change: ConfChange | ConfChangeV2) -> None:
        """Propose a change. Raises ProposalDropped."""

    def apply_conf_change(self, change: ConfChange | ConfChangeV2) -> ConfState:
        """Apply a committed change to Raft's configuration. Raises ConfChangeError."""

    def transfer_leadership(self, transferee: int) -> None:
        """Start a transfer of leadership."""

    def status(self) -> Status:
        """Return a summary of Raft's state."""


class PeerConnections(Connections, Protocol):
    """Manages the connections to the other members (``peer.PeerTransport``)."""

    def add_peer(self, member_id: int, urls: Sequence[str]) -> None:
        """Connect to a member."""

    def remove_peer(self, member_id: int) -> None:
        """Close the connections to a member."""

    def update_peer(self, member_id: int, urls: Sequence[str]) -> None:
        """Change a member's addresses."""

    def remove_all(self) -> None:
        """Close all connections."""


class ReconfigureHost(Protocol):
    """The parts of the member that membership changes use (``member/assembly.py``)."""

    def schedule_round(self) -> None:
        """Run a round of the Ready loop, because Raft has new work."""

    def set_conf_state(self, encoded: bytes) -> None:
        """Store Raft's configuration in the open transaction, together with the data."""

    def make_durable(self, done: Callable[[], None]) -> None:
        """Commit the open transaction, and call ``done`` once a crash cannot undo it."""

    def drop_log(self, index: int) -> None:
        """Send members that lack the entry at ``index`` a snapshot instead of the log."""

    def timeout_error(self, started: float) -> EtcdError:
        """Return the error for a call that has waited since ``started`` and timed out."""

    def stop_after_removal(self) -> None:
        """Shut down: this member was removed and had time to notify the others."""


@final
@dataclass
class _Waiter:
    change: Change
    encoded: ConfChange
    check: Check | None
    started: float
    done: Done
    proposed: bool = False


@final
@dataclass(eq=False)
class Reconfigure:
    """Proposes and applies one member's membership changes.

    Invariant: each waiting call is answered exactly once: applied, refused, timed out, or stopped.

    Args:
        next_id: returns a number that no member has returned before.
        unix_time: returns the time in seconds; IDs of new members are derived from it.
        timeout_seconds: how long a call may wait for its change.
        strict: ``--strict-reconfig-check``.
    """

    raft: RaftMembership
    cluster: Cluster
    transport: PeerConnections
    host: ReconfigureHost
    timers: Timers
    log: Logger
    _: KW_ONLY
    next_id: Callable[[], int]
    unix_time: Callable[[], float]
    timeout_seconds: float
    strict: bool

    def __post_init__(self) -> None:
        self._strict = StrictCheck(self.cluster, self.transport, self.timers, self.log, enabled=self.strict)
        self._waiting: dict[int, _Waiter] = {}
        self._one_at_a_time = asyncio.Lock()
        """A client's change holds it from its confirmation until it is applied or refused."""
        self._promotion: tuple[int, ExitStack] | None = None
        """The leader to which the last promotion was forwarded, or NONE, and that promotion's turn."""
        self._waiting_for_turn = 0
        self._stopped = False
        self._own_removal: tuple[int, int] | None = None
        """The call that has removed this member, and the last voter, whose report it waits for."""
        self.unsynced_removals: set[int] = set()
        """The removed members that this one, the last voter, would need again after a crash."""
        self.to_leader: LeaderClient | None = None
        """Forwards requests to the leader; None for a member without peers."""
        self.promotions_total = 0
        """Learners that this member promoted while it was the leader."""

    # --- requests -----------------------------------------------------------------------------------------

    async def add_member(
        self, urls: Sequence[str], is_learner: bool, confirm: Confirm | None = None
    ) -> tuple[MemberInfo, list[MemberInfo]]:
        """Add a member with these peer URLs. Returns the new member, and all members.

        Raises:
            EtcdError: ERR_MEMBER_BAD_URLS; or the error of the strict check, the change, or a timeout.
        """
        peer_urls = parse_peer_urls(urls, self.cluster.version)
        member_id = request_ids.member_id(peer_urls, "", int(self.unix_time()))
        member = MemberInfo(member_id, peer_urls, is_learner=is_learner)
        check = partial(self._strict.before_add, member)
        return member, await self._configure(conf_changes.adding(member), check, confirm)

    async def remove_member(self, member_id: int, confirm: Confirm | None = None) -> list[MemberInfo]:
        """Remove a member permanently. Returns the remaining members. Raises EtcdError."""
        check = partial(self._strict.before_remove, member_id)
        return await self._configure(conf_changes.removing(member_id), check, confirm)

    async def update_member(
        self, member_id: int, urls: Sequence[str], confirm: Confirm | None = None
    ) -> list[MemberInfo]:
        """Change a member's peer URLs. Returns all members.

        Raises:
            EtcdError: ERR_MEMBER_BAD_URLS (etcd accepts bad URLs, and every member that applies them panics);
                or the error of the change, or a timeout.
        """
        peer_urls = parse_peer_urls(urls, self.cluster.version)
        return await self._configure(conf_changes.updating(MemberInfo(member_id, peer_urls)), confirm=confirm)

    async def promote_member(
        self, member_id: int, confirm: Confirm | None = None, token: str = ""
    ) -> list[MemberInfo]:
        """Promote a learner that has caught up to a voter. Returns all members.

        Only the leader knows whether the learner has caught up, so other members forward the request, with
        the client's ``token``.

        Raises:
            EtcdError: ERR_LEARNER_NOT_READY, ERR_MEMBER_NOT_LEARNER, ERR_MEMBER_NOT_FOUND; or the error of a
                timeout.
        """
        return await self._in_turn(confirm, partial(self._promote, member_id, token), is_promotion=True)

    async def _promote(self, member_id: int, token: str) -> list[MemberInfo]:
        to_leader = self.to_leader
        deadline = self.timers.time() + self.timeout_seconds
        while to_leader is not None:
            with suppress(errors.ERR_NOT_LEADER):
                return await self.promote_as_leader(member_id)
            try:
                members = await to_leader.promote(member_id, token)
            except UnknownOutcomeError:
                return await self._wait_until_promoted(member_id, to_leader, deadline)
            if members is not None:
                return members
            await to_leader.wait_to_retry(deadline)
        return await self.promote_as_leader(member_id)

    async def _wait_until_promoted(
        self, member_id: int, to_leader: LeaderClient, deadline: float
    ) -> list[MemberInfo]:
        """Wait until a promotion whose response was lost is applied here. Returns all members.

        Raises:
            EtcdError: ERR_NO_LEADER, ERR_TIMEOUT: it was not applied in time, but may be applied later.
        """
        while True:
            known = self.cluster.member(member_id)
            if known is not None and not known.is_learner:
                return self.cluster.listed()
            await to_leader.wait_to_retry(deadline)

    async def promote_as_leader(self, member_id: int) -> list[MemberInfo]:
        """Promote a learner as ``promote_member`` does, or raise ERR_NOT_LEADER."""
        check = partial(self._check_promotion, member_id)
        members = await self._configure(conf_changes.promoting(member_id), check)
        self.promotions_total += 1
        return members

    async def change_as_leader(self, change: Change, check: Check) -> None:
        """Add or remove a member on this leader's own decision, which is never forwarded to another one.

        Raises:
            EtcdError: ERR_NOT_LEADER; or the error of ``check``, the strict check, the change, or a timeout.
        """
        await self._configure(change, partial(self._check_own_change, change, check))

    def _check_own_change(self, change: Change, check: Check) -> None:
        if not self.raft.is_leader:
            raise errors.ERR_NOT_LEADER
        check()
        if change.member is None:
            self._strict.before_remove(change.member_id)
        elif not change.member.is_learner:  # etcd counts a learner as a voter, and refuses it if one is down
            self._strict.before_add(change.member)

    def _check_promotion(self, member_id: int) -> None:
        """Raise an error if this member does not lead, or the learner lags. Applying rejects an unknown ID.

        This runs again when the earlier changes are applied, because one of them may add the learner.
        """
        if not self.raft.is_leader:
            raise errors.ERR_NOT_LEADER
        progress = self.raft.status().progress
        learner, own = progress.get(member_id), progress.get(self.cluster.local_id)
        if learner is not None and own is not None and learner.match < own.match * LEARNER_READY_SHARE:
            raise errors.ERR_LEARNER_NOT_READY
        self._strict.before_promote(member_id)

    async def _configure(
        self, change: Change, check: Check | None = None, confirm: Confirm | None = None
    ) -> list[MemberInfo]:
        if check is not None:
            check()
        if not change.member_id:  # not an ID: such a change is invalid in the log
            raise errors.ERR_MEMBER_NOT_FOUND
        return await self._in_turn(confirm, partial(self._propose_and_wait, change, check))

    async def _in_turn(
        self,
        confirm: Confirm | None,
        change: Callable[[], Awaitable[list[MemberInfo]]],
        *,
        is_promotion: bool = False,
    ) -> list[MemberInfo]:
        """Confirm and make a client's change in its turn. Its access may end while it waits for others."""
        if confirm is None:
            return await change()
        await self._wait_turn()
        with ExitStack() as turn:
            turn.callback(self._one_at_a_time.release)
            await self._confirm(confirm)
            if is_promotion:
                self._promotion = self._other_leader(), turn
            return await change()

    def _other_leader(self) -> int:
        """Return the leader's ID, or NONE if there is no leader or this member leads."""
        leader = None if self.to_leader is None else self.to_leader.leader()
        return NONE if leader is None else leader.id

    def _end_turn_of_promotion(self) -> None:
        """End the turn of a promotion whose leader is gone. The next change may remove that member."""
        if self._promotion is not None:
            leader, turn = self._promotion
            if leader != self._other_leader():
                self._promotion = None
                turn.close()  # does nothing if the promotion has ended

    async def _confirm(self, confirm: Confirm) -> None:
        started = self.timers.time()
        try:
            await confirm()
        except errors.ERR_TIMEOUT:
            raise self.host.timeout_error(started) from None

    async def _wait_turn(self) -> None:
        """Wait until the changes of earlier calls have ended, and take ``_one_at_a_time``.

        Raises:
            EtcdError: ERR_REQUEST_TOO_MANY_REQUESTS, or the error of a timeout.
        """
        if self._waiting_for_turn >= limits.MAX_WAITING_MEMBER_CHANGES:
            raise errors.ERR_REQUEST_TOO_MANY_REQUESTS
        started = self.timers.time()
        self._waiting_for_turn += 1
        try:
            async with asyncio.timeout(self.timeout_seconds):
                await self._one_at_a_time.acquire()
        except TimeoutError:
            raise self.host.timeout_error(started) from None
        finally:
            self._waiting_for_turn -= 1

    async def _propose_and_wait(self, change: Change, check: Check | None) -> list[MemberInfo]:
        applied: asyncio.Future[EtcdError | None] = asyncio.get_running_loop().create_future()
        request_id = self.propose(change, partial(settle, applied), check)
        try:
            error = await applied
        finally:
            self._waiting.pop(request_id, None)
        if error is not None:
            raise error
        return self.cluster.listed()

    # --- proposing and applying ---------------------------------------------------------------------------

    def propose(self, change: Change, done: Done, check: Check | None = None) -> int:
        """Propose a change. Returns the ID of the waiting call.

        ``done`` is called once, with the error or None. ``check`` runs just before Raft gets the change.

        Raises:
            EtcdError: ERR_STOPPED, ERR_REQUEST_TOO_MANY_REQUESTS.
        """
        if self._stopped:
            raise errors.ERR_STOPPED
        if len(self._waiting) >= limits.MAX_WAITING_MEMBER_CHANGES:
            raise errors.ERR_REQUEST_TOO_MANY_REQUESTS
        request_id = self.next_id()
        encoded = change.encoded(request_id)  # raises here, and not on every tick, if it can't be encoded
        self._waiting[request_id] = _Waiter(change, encoded, check, self.timers.time(), done)
        self._try_to_propose(request_id)
        return request_id

    def _try_to_propose(self, request_id: int) -> None:
        waiter = self._waiting[request_id]
        if self.raft.conf_change_under_way:
            return
        try:
            if waiter.check is not None:
                waiter.check()
            waiter.encoded = self._with_current_role(waiter.change).encoded(request_id)
            self.raft.propose_conf_change(waiter.encoded)
        except EtcdError as refused:
            self._answer(request_id, refused.with_traceback(None))
            return
        except ProposalDropped:
            return  # no leader: retried on the next tick
        waiter.proposed = True
        self.host.schedule_round()

    def _with_current_role(self, change: Change) -> Change:
        """Return an update with the role that its member has now, and other changes as they are.

        Members of etcd before 3.5.31 and 3.6.12 list the member with the role in the update.
        """
        known = self.cluster.member(change.member_id)
        if change.kind != CONF_CHANGE_UPDATE_NODE or change.member is None or known is None:
            return change
        return conf_changes.updating(replace(change.member, is_learner=known.is_learner))

    def repeat(self, entries: Sequence[Entry]) -> None:
        """Propose the waiting changes among these entries again on the next tick. They were not forwarded."""
        unsent = {entry.data for entry in entries if entry.type == ENTRY_CONF_CHANGE}
        for waiter in self._waiting.values() if unsent else ():
            if encode_conf_change(waiter.encoded) in unsent:
                waiter.proposed = False

    def tick(self, now: float) -> None:
        """Propose the changes that found no leader, and time out the overdue ones; called on every tick."""
        if self._promotion is None and not self._waiting:
            return
        self._end_turn_of_promotion()
        for request_id, waiter in list(self._waiting.items()):
            if waiter.started + self.timeout_seconds <= now:
                self._answer(request_id, self.host.timeout_error(waiter.started))
            elif not waiter.proposed:
                self._try_to_propose(request_id)

    def fail_all(self, error: EtcdError) -> None:
        """Answer ``error`` to all waiting calls and accept no more, because the member stops."""
        self._stopped = True
        for request_id in list(self._waiting):
            self._answer(request_id, error)

    def apply(self, entry: Entry) -> None:
        """Apply a committed entry of type ENTRY_CONF_CHANGE or ENTRY_CONF_CHANGE_V2.

        A malformed change is ignored. It is in every member's log, so raising here would stop all members
        permanently.
        """
        if failpoint.enabled:
            failpoint.hit("beforeApplyOneConfChange")
        change: ConfChange | ConfChangeV2 = _NO_CHANGE
        steps: list[Change] = []
        error: EtcdError | None = None
        try:
            change = conf_change_of(entry)
            steps = conf_changes.decode_steps(change)
            self.cluster.check(steps)
        except EtcdError as refused:
            error = refused.with_traceback(None)
            change, steps = _without_effect(change), []
        except (CodecError, BadContextError) as bad:
            self.log.warn("ignored a malformed membership change", error=bad)
            error = errors.ERR_MEMBER_BAD_URLS()
            change, steps = _without_effect(change), []
        try:
            conf_state = self.raft.apply_conf_change(change)
        except ConfChangeError as refused:
            # The change would leave no voter (in etcd, all members panic).
            self.log.warn("Raft refused a membership change", error=refused)
            error = errors.ERR_MEMBER_NOT_ENOUGH_STARTED()
        else:
            # This also applies to a change without effect: one of several steps makes the configuration
            # joint.
            self.host.set_conf_state(encode_conf_state(conf_state))
            for step in steps:
                self._apply_step(step, is_last_voter=conf_state.voters == (self.cluster.local_id,))
        if self._depended_on_limit(steps, error):
            self.host.drop_log(entry.index)
        if self.unsynced_removals:
            self.host.make_durable(partial(self._disconnect, tuple(self.unsynced_removals)))
        if not isinstance(change, ConfChange):
            return
        local_id = self.cluster.local_id
        leaves_one = error is None and change.type == CONF_CHANGE_REMOVE_NODE and len(conf_state.voters) == 1
        if leaves_one and conf_state.voters == (local_id,):
            self.host.make_durable(partial(self._answer, change.id, None))
        elif leaves_one and change.node_id == local_id and change.id in self._waiting:
            self._own_removal = change.id, conf_state.voters[0]
        else:
            self._answer(change.id, error)

    def _depended_on_limit(self, steps: Sequence[Change], error: EtcdError | None) -> bool:
        """Return whether a member with another ``--max-learners`` could apply a change differently.

        The limit of a cluster may change, so a new member must not get such an entry.
        """
        if error is not None:
            return isinstance(error, errors.ERR_TOO_MANY_LEARNERS)
        adds_learner = any(step.kind == CONF_CHANGE_ADD_LEARNER_NODE for step in steps)
        return adds_learner and sum(member.is_learner for member in self.cluster.applied.values()) > 1

    def _apply_step(self, step: Change, *, is_last_voter: bool) -> None:
        """Update the list of members and the connections."""
        self.cluster.apply(step)
        member_id = step.member_id
        if member_id == self.cluster.local_id:
            if step.kind == CONF_CHANGE_REMOVE_NODE:
                self._leave()
        elif step.kind == CONF_CHANGE_REMOVE_NODE and is_last_voter:
            self.unsynced_removals.add(member_id)
        elif step.kind == CONF_CHANGE_REMOVE_NODE:
            self.transport.remove_peer(member_id)
        elif step.member is not None and not step.is_promotion:
            if step.kind == CONF_CHANGE_UPDATE_NODE:
                self.transport.update_peer(member_id, step.member.peer_urls)
            else:
                self.transport.add_peer(member_id, step.member.peer_urls)

    def _disconnect(self, removed: Sequence[int]) -> None:
        """Close the connections to members whose removal is durable. They learn of it when they reconnect."""
        for member_id in removed:
            self.unsynced_removals.discard(member_id)
            self.transport.remove_peer(member_id)

    def reconnect(self) -> None:
        """Replace all connections, because a snapshot has replaced the list of members."""
        self.start()
        self.transport.remove_all()
        for member in self.cluster.others():
            self.transport.add_peer(member.id, member.peer_urls)

    # --- leaving ------------------------------------------------------------------------------------------

    def start(self) -> None:
        """Start. If the member's data show that it was removed, it shuts down after a while."""
        if self.cluster.is_removed(self.cluster.local_id):
            self.timers.call_later(LEAVE_SECONDS, self.host.stop_after_removal)

    def _leave(self) -> None:
        """Shut down after a while, because this member was removed.

        If it is the leader, it first needs two heartbeats to tell the others that the change is committed.
        Then it transfers leadership, so that the cluster need not wait for an election timeout.
        """
        self.timers.call_later(LEAVE_SECONDS / 2, self._transfer_leadership)
        self.timers.call_later(LEAVE_SECONDS, self._stop_unless_needed)

    def _stop_unless_needed(self) -> None:
        """Keep voting while the call that has removed this member waits, and until its response is sent."""
        if self._own_removal is None:
            self.host.stop_after_removal()
            return
        if self._own_removal[0] not in self._waiting:
            self._own_removal = None
        self.timers.call_later(LEAVE_SECONDS / 4, self._stop_unless_needed)

    def removal_reported(self, reporter: int) -> None:
        """Handle another member's report that this one was removed."""
        if self._own_removal is None:
            self.host.stop_after_removal()
        elif reporter == self._own_removal[1]:
            self._answer(self._own_removal[0], None)

    def _transfer_leadership(self) -> None:
        transferee = longest_connected(self.cluster.voters(), self.transport)
        if self.raft.is_leader and transferee is not None and not self._stopped:
            self.raft.transfer_leadership(transferee)
            self.host.schedule_round()

    def _answer(self, request_id: int, error: EtcdError | None) -> None:
        waiter = self._waiting.pop(request_id, None)
        if waiter is None:
            return
        self.log.info(
            "applied a configuration change through raft"
            if error is None
            else "refused a configuration change",
            {
                "local-member-id": hex_id(self.cluster.local_id),
                "raft-conf-change": conf_changes.KIND_NAMES[waiter.change.kind],
                "raft-conf-change-node-id": hex_id(waiter.change.member_id),
            },
            **({} if error is None else {"error": error.message}),
        )
        call_back(self.log, waiter.done, error)


def longest_connected(members: Sequence[MemberInfo], connections: Connections) -> int | None:
    """Return the member to which this one has been connected longest, or None without any connection."""
    since = {member.id: connections.active_since(member.id) for member in members}
    active = {member_id: at for member_id, at in since.items() if at is not None}
    return min(active, key=lambda member_id: active[member_id]) if active else None


def _without_effect(change: ConfChange | ConfChangeV2) -> ConfChange | ConfChangeV2:
    """Return the change with member ID 0, which Raft accepts and ignores."""
    if isinstance(change, ConfChange):
        return replace(change, node_id=0)
    return replace(change, changes=tuple(ConfChangeSingle(step.type, 0) for step in change.changes))


def parse_peer_urls(urls: Sequence[str], cluster_version: str | None) -> tuple[str, ...]:
    """Return URLs in etcd's normal form. Raises EtcdError: ERR_MEMBER_BAD_URLS.

    Members of etcd panic when they apply a URL that they cannot parse, also after each restart.
    """
    if len(urls) > limits.MAX_PEER_URLS or any(len(url) > limits.MAX_PEER_URL_CHARACTERS for url in urls):
        raise errors.ERR_MEMBER_BAD_URLS
    try:
        checked = parse_dialled_urls(urls)
    except ValueError:
        raise errors.ERR_MEMBER_BAD_URLS from None
    if not checked or not all(map(is_valid_for_etcd, checked)):
        raise errors.ERR_MEMBER_BAD_URLS
    if cluster_version in _VERSIONS_WITHOUT_PATHS and any(url.is_path for url in checked):
        raise errors.ERR_MEMBER_BAD_URLS
    return tuple(map(str, checked))
