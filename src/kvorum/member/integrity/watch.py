"""The watch while Raft runs: keeps asking the peers, and ends the member when the planner says so."""

import asyncio
from contextlib import suppress
from dataclasses import replace
from typing import Final, final

from kvorum.base import limits
from kvorum.errors import EtcdError
from kvorum.member.integrity import planner, states
from kvorum.member.integrity.advice import passing, refused
from kvorum.member.integrity.comparison import unconfirmed_peers
from kvorum.member.integrity.exchange import NotAdmittedError, Responses
from kvorum.member.integrity.history import FIRST_TERM
from kvorum.member.integrity.monitor import Monitor
from kvorum.member.integrity.self_repair.admission import Admission, AdmissionNeeds
from kvorum.member.integrity.shell import WAITING_PAUSE, IntegrityChecks, RetiredError
from kvorum.member.integrity.states import WITH_RAFT, Action, DataState, Directory, Observation, Wait
from kvorum.member.integrity.status import JOIN_PATH, PeerStatus
from kvorum.member.peer_connections import MemberTransport
from kvorum.member.start import joining
from kvorum.net.http1.server import HttpServer
from kvorum.net.http1.types import HttpRequest
from kvorum.runtime.tasks import Tasks
from kvorum.server.driver import Driver
from kvorum.storage.damage import DamageError, without_remedy
from kvorum.storage.own_directory import is_caused_by_replacement
from kvorum.telemetry.problem_kinds import JOIN_AS_LEARNER, JOIN_WITHOUT_LEADER, KINDS

_PROMOTION_WAIT: Final = 5.0
"""Election timeouts for which a new member waits for its promotion before it serves clients as a learner."""


@final
class Watch:
    """Call ``start`` after ``StartCheck.run``, then ``stop`` and ``close``."""

    def __init__(self, checks: IntegrityChecks) -> None:
        self._checks: Final = checks
        self._task: asyncio.Task[None] | None = None
        self._waiting_since: float | None = None
        self._settled: Observation | None = None
        """What the last check has observed, if it had nothing to do."""
        self._own: tuple[object, PeerStatus] = None, checks.read.status
        """This member's status since then, after the values from which it was made."""

    def start(
        self, http: HttpServer, driver: Driver, transport: MemberTransport, needs: AdmissionNeeds | None
    ) -> None:
        """Start beside a node. Call it before the node receives its first message. Raises OSError."""
        checks = self._checks
        config, exchange, parts = checks.config, checks.exchange, checks.read.parts
        assert parts is not None, "the start has been checked"
        self._driver, self._node, self._raft_log = driver, driver.node, parts.raft.core.log
        self._transport = transport
        self._monitor = Monitor(config, parts, driver.node, transport, checks.records, checks.read.seen)
        checks.monitor, exchange.heard, http.router.fallback = self._monitor, self._heard, None
        if config.manages_membership:
            assert needs is not None, "these flags turn on automatic maintenance"
            names = joining.listed_members(config)
            checks.admission = Admission(driver.node, parts.raft, exchange, needs, checks.log, names)
            http.route("POST", JOIN_PATH, checks.admission.answer)
        own = checks.status()
        parts.peer_gate.is_stranger = self._is_stranger
        parts.peer_gate.ignored.update(unconfirmed_peers(own))  # members of etcd name no run
        for peer in (*exchange.last.statuses, *exchange.last.callers):
            self._heard(own, peer)
        self._task = Tasks(checks.log).spawn(self._run())

    async def wait_for_first_entry(self, failed: asyncio.Future[BaseException]) -> None:
        """Return when a restored member may publish its client URLs, or has failed.

        If it crashed after that with no entry on its disk, it would look as if it had been restored again.
        """
        log, node = self._raft_log, self._node
        is_restored = log.offset > 0 and bool(node.cluster.others())
        while is_restored and log.term(log.durable) == FIRST_TERM and not failed.done():
            await asyncio.wait([failed], timeout=node.options.heartbeat_seconds)

    async def wait_for_promotion(self) -> None:
        """Wait a moment until a new member votes, because a learner refuses most requests of clients."""
        checks, began = self._checks, self._checks.time()
        while self._monitor.wants_vote and self._node.cluster.is_learner:
            if checks.age(began) >= _PROMOTION_WAIT or checks.rejoins:
                return
            await asyncio.sleep(self._node.options.heartbeat_seconds)

    def stop(self) -> None:
        if self._task is not None:
            self._task.cancel()
        if self._checks.admission is not None:
            self._checks.admission.stop()

    def close(self) -> None:
        """Save what the next start should know. Call it after the node has stopped."""
        if self._task is not None:
            with suppress(OSError):  # the history then has a gap, as after a crash
                self._monitor.close()

    def failed(self, error: BaseException) -> None:
        """Set ``rejoins`` if a member that cannot continue is to begin again instead of exiting."""
        checks, parts = self._checks, self._checks.read.parts
        if parts is None or checks.state not in WITH_RAFT:
            return
        decision = planner.after_failure(
            checks.state,
            without_remedy(error),
            is_replaced=is_caused_by_replacement(error) or checks.records.is_replaced(),
            is_damage=isinstance(error, DamageError),
            may_repair=checks.config.auto_repair and bool(parts.cluster.others()),
        )
        with suppress(OSError):  # the member then ends with the first error
            for action in checks.enter(decision):
                if isinstance(action, states.RecordState):
                    checks.record(action)
                checks.rejoins |= isinstance(action, states.Restart)

    def removed(self) -> None:
        """Stop serving at once (rule 3). With self-repair, the next check decides whether to join anew."""
        checks = self._checks
        if checks.admission is None:
            checks.host.stop_as_removed()
        elif checks.told_removed_at is None:
            checks.told_removed_at = checks.time()
            self._driver.stop()
            checks.host.stop_serving()

    def _is_stranger(self, request: HttpRequest) -> bool:
        """Return whether this member is a whole cluster, so that any sender has another history."""
        is_alone = self._node.position.is_leader and not self._node.cluster.others()
        if is_alone:
            self._checks.exchange.note_sender(request)
        return is_alone

    def _heard(self, own: PeerStatus, peer: PeerStatus) -> None:
        if self._checks.state in WITH_RAFT:
            self._monitor.heard(own, peer)

    async def _run(self) -> None:
        checks = self._checks
        while True:
            try:
                if not await self._stays_settled():
                    await self._check()
            except Exception as error:  # otherwise the loop would end for good, unnoticed
                self._settled = None
                checks.log.error("unexpected error in the checks of the member's data", error=error)
                if checks.state is DataState.ENDED:
                    checks.host.fail(error)
                self._report([Wait(passing(repr(error)), states.REPAIR)])
            if checks.state is DataState.ENDED:
                return
            if self._node.position.leader:
                await checks.exchange.rest()
            else:
                await asyncio.sleep(WAITING_PAUSE * checks.election_seconds)

    async def _stays_settled(self) -> bool:
        """Return whether only the logs have grown since the last decision, which was to do nothing."""
        checks, seen = self._checks, self._settled
        if seen is None or seen.peers != checks.exchange.last.statuses:
            return False
        if seen.own.returning and checks.config.auto_remove_after.seconds:  # each check asks removed members
            return False
        if (inputs := (self._monitor.inputs(), checks.state, checks.told_removed_at)) != self._own[0]:
            self._own = inputs, checks.status()  # this costs an idle member more than any other job
        own = self._own[1]
        if not own.continues(seen.own) or not await checks.exchange.share_promises(own):
            return False
        if self._monitor.is_save_due():
            await self._directory()
        return not (self._node.damage.cause or self._has_lost_entries())

    async def _check(self) -> None:
        checks, seen = self._checks, await self._observe()
        if checks.state is DataState.ENDED:  # it has failed meanwhile
            return
        before, actions = checks.state, checks.enter(planner.decide(checks.state, seen))
        is_settled = before is checks.state is DataState.RUNNING and seen.directory is Directory.SAME
        self._settled, self._own = seen if is_settled and not actions else None, (None, seen.own)
        waits = [action for action in actions if isinstance(action, Wait)]
        try:
            for action in actions:
                await self._perform(action, seen.fault)
        except (NotAdmittedError, EtcdError) as error:
            waits.append(
                Wait(refused(seen.own, error), states.REPAIR if seen.own.is_damaged else states.JOIN)
            )
        self._report(waits)

    def _report(self, waits: list[Wait]) -> None:
        checks, problems = self._checks, self._node.problems
        self._waiting_since = (self._waiting_since or checks.time()) if waits else None
        is_lasting = checks.age(self._waiting_since or 0.0) >= limits.MAINTENANCE_STEADY_CHECKS
        current = checks.set_waits(waits, problems, "a problem has ended")
        for kind, why in current.items() if is_lasting else ():
            entry = KINDS[kind]
            if kind == states.JOIN:
                entry = JOIN_AS_LEARNER if checks.status().leader else JOIN_WITHOUT_LEADER
            is_urgent = kind == states.HISTORY or why.is_urgent
            problems.report(kind, why.cause, entry._replace(is_urgent=is_urgent), wait=why)

    # --- observing ------------------------------------------------------------------------------------------

    async def _observe(self) -> Observation:
        checks, before = self._checks, self._checks.status()
        responses, directory = await self._survey(before), await self._directory()
        own = checks.status().changed(
            promise=before.promise,
            committed_term=before.committed_term,
            members=before.members,
            seen=before.seen,
        )
        seen, told_at = checks.observe(own, responses, directory), checks.told_removed_at
        return replace(
            seen,
            fault=self._node.damage.finding or seen.fault,
            floor=checks.started.floor,
            has_lost_entries=self._has_lost_entries(),
            told_removed=None if told_at is None else checks.age(told_at),
        )

    async def _survey(self, own: PeerStatus) -> Responses:
        checks, exchange, former = self._checks, self._checks.exchange, self._checks.contacts()
        members = [entry.peer_urls for entry in own.members]  # at its own address, it may find its original
        if not own.leader:
            return await exchange.survey(members + former)
        # Its member list is current, and the former addresses may have been reused.
        others = [entry.peer_urls for entry in own.members if entry.id != own.member_id]
        responses = await exchange.survey(others if own.is_at_listed_address else members)
        if checks.config.auto_remove_after.seconds:
            checks.read.addresses += [urls for urls in others if urls not in former]
            responses = await exchange.with_removed(responses, former)
        return responses

    async def _directory(self) -> Directory:
        return await self._monitor.check_directory(self._checks.host.run_in_thread)

    def _has_lost_entries(self) -> bool:
        return self._raft_log.lacks_lost_entries() and self._raft_log.lost_end != self._checks.started.floor

    # --- acting ---------------------------------------------------------------------------------------------

    async def _perform(self, action: Action, fault: str) -> None:
        """Carry out an action. Raises NotAdmittedError or EtcdError if the cluster does not do its part."""
        checks = self._checks
        match action:
            case states.Join():
                await checks.send(checks.prepare_join(action, is_running=True), action.asked)
                if await self._directory() is Directory.SAME:
                    for following in checks.enter(planner.after_admission(checks.state, fault)):
                        await self._perform(following, fault)
            case states.Promote():
                await self._ask_for_promotion(action.asked)
            case states.HandOver():
                await self._transport.leader_transfer.move_leader(action.member_id)
            case states.RecordState():
                checks.record(action)
            case states.Restart():
                checks.rejoins = True
                self._driver.stop()
                checks.host.fail(RetiredError(action.cause))
            case states.StopAsRemoved():
                checks.stop_as_removed(action.why)
                self._driver.stop()

    async def _ask_for_promotion(self, asked: PeerStatus) -> None:
        checks, cluster, began = self._checks, self._node.cluster, self._checks.time()
        if cluster.local is None or not cluster.local.client_urls:
            raise NotAdmittedError("it has not yet received and applied the cluster's data")
        await self._node.reader.linearizable_read()
        if checks.age(began) >= 1:
            raise NotAdmittedError("it applies the log too slowly")
        await checks.send(replace(checks.request(cluster.local_id), is_caught_up=True), asked)
