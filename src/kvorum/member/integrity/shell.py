"""Connects ``planner.py`` to one run of a member, real or simulated: observes, decides, acts, and repeats."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import Final, final

from kvorum.base import limits
from kvorum.cluster import request_ids
from kvorum.cluster.conf_changes import MemberInfo
from kvorum.cluster.peer.reader import PEER_DIAL_RETRY_SECONDS
from kvorum.config.settings import Config
from kvorum.errors import EtcdError
from kvorum.member.integrity import inspection, planner, states
from kvorum.member.integrity.advice import REPEATED_FORCE, Explanation, RemedyKind
from kvorum.member.integrity.comparison import unconfirmed_peers
from kvorum.member.integrity.exchange import NotAdmittedError, Responses, StatusExchange, Urls
from kvorum.member.integrity.history import FIRST_TERM
from kvorum.member.integrity.monitor import Monitor, RunInThread
from kvorum.member.integrity.plan_empty import LISTENING_AGE
from kvorum.member.integrity.records import EmptyJoin, FileCondition, FileSystem, LastStart, MemberRecords
from kvorum.member.integrity.self_repair.admission import Admission, AdmissionNeeds
from kvorum.member.integrity.self_repair.set_aside import SetAside
from kvorum.member.integrity.states import (
    WITH_RAFT,
    Action,
    DataState,
    Directory,
    Force,
    Observation,
    Wait,
)
from kvorum.member.integrity.status import (
    JOIN_PATH,
    STARTING,
    STATUS_PATH,
    Admitted,
    FileState,
    JoinRequest,
    PeerStatus,
    Promise,
    fingerprint,
)
from kvorum.member.peer_connections import MemberTransport
from kvorum.member.start import joining
from kvorum.member.start.bootstrap import JoinedCluster, OpenedFiles
from kvorum.net.http1.server import HttpServer
from kvorum.net.http1.types import HttpRequest
from kvorum.runtime import failpoint
from kvorum.runtime.tasks import Tasks
from kvorum.server.driver import Driver
from kvorum.server.integrity import TABLE, Integrity
from kvorum.server.maintenance.peer_hashes import PeerRequests
from kvorum.storage.damage import DamageError
from kvorum.storage.mvcc.revision import MAX_MAIN
from kvorum.storage.own_directory import is_caused_by_replacement
from kvorum.telemetry.logging import Logger, hex_id
from kvorum.telemetry.problem_kinds import JOIN_AS_LEARNER, JOIN_WITHOUT_LEADER, KINDS
from kvorum.telemetry.problems import Problems

_CALLS_SECONDS: Final = 2 * PEER_DIAL_RETRY_SECONDS
"""For so long, a founder waits for calls, because its flags may be from before its cluster has grown."""
_SHORT_PAUSE_SECONDS: Final = 0.1
"""Between two checks while nothing stands in the way, so that founders start before their first election."""

# These times are in election timeouts.
_SHORT_PAUSE: Final = 0.1
_WAITING_PAUSE: Final = 0.5
_FOUNDING: Final = 10.0
"""For so long, an empty member makes only short pauses while it waits for silent ones."""
_SETTLING: Final = 3.0
"""For so long, a directory that has changed must stay as it is before the member reads it."""
_PROMOTION_WAIT: Final = 5.0
"""For so long, a new member waits for its promotion before it serves clients as a learner."""


class RetiredError(DamageError):
    """The member must not continue as it is."""


@final
@dataclass(frozen=True, kw_only=True)
class ChecksHost:
    """What the checks run on."""

    client: PeerRequests
    files: FileSystem
    open_files: Callable[[Config, JoinedCluster | None], Awaitable[OpenedFiles]]
    """Opens or creates the member's files, as ``Bootstrap.open`` does."""
    find_members: Callable[[Config], Awaitable[Config]]
    """Checks the flags of an empty member, and returns them with the members from any discovery."""
    new_id: Callable[[], int]
    """Returns 63 random bits."""
    run_in_thread: RunInThread
    archive_obstacle: Callable[[], Awaitable[str]]
    """Returns why the archive forbids an empty cluster, or an empty text."""
    fail: Callable[[BaseException], None]
    """Ends this run of the member."""
    stop_serving: Callable[[], None]
    """Closes the client ports."""
    stop_as_removed: Callable[[], None]
    """Ends a member that ``member remove`` or a forced start has removed."""


@final
@dataclass(kw_only=True)
class _Reading:
    """What a member has found when it last read its directory."""

    status: PeerStatus
    condition: FileCondition
    at: float
    addresses: list[Urls]
    """The other members, by the files."""
    seen: dict[int, Promise]
    removed: set[int]
    responses: dict[str, PeerStatus] = field(default_factory=dict)
    """While the member is empty, the last response from each address."""
    parts: OpenedFiles | None = None
    """The files while they are open. A member that waits closes them, so that they can be replaced."""
    force: Force = Force.OFF
    """What ``--force-new-cluster`` means for these files, until the member has opened them."""
    derived_id: int = 0
    has_missing_files: bool = False
    listing: object = None
    changed_at: float | None = None
    """When the listing was last found to be different."""


@final
class IntegrityChecks:
    """Call ``enter``, then ``begin``, ``stop`` and ``close``."""

    def __init__(self, config: Config, host: ChecksHost, log: Logger) -> None:
        self._config = config
        self._host: Final = host
        self._log: Final = log
        self._time: Final = asyncio.get_running_loop().time
        self._election_seconds: Final = config.election_timeout_ms / 1000
        self.records: Final = MemberRecords(config, host.files)
        self.set_aside: Final = SetAside(config, host.files, self.records)
        self.problems: Final = Problems(log, self._time)
        """The problems of the member while it has no node."""
        self.exchange: Final = StatusExchange(
            host.client,
            self._election_seconds,
            own=self.status,
            is_removed=self._is_removed,
            heard=self._heard,
        )
        self.integrity: Final = Integrity()
        """The causes that this and the other checks have found. The node reads its permissions there."""
        self._has_found_members = False
        self.waits: list[Wait] = []
        """What the last check has found in the way."""
        self.rejoins = False
        """Whether the member has ended in order to begin again. Its owner must then start another one."""
        self.admission: Admission | None = None
        self._stays_learner = config.stays_learner
        self._joins_as = self._new_id()
        self._replaced_id = self._namesake_id = 0
        """The last listed member whose place this one has asked for, and the last such one that has served.

        An attempt that fails may already remove it.
        """
        self._empty_join: EmptyJoin | None = None
        self._may_force = config.force_new_cluster
        """Whether the flag is still undecided. Once ignored, it must not take effect by itself later."""
        self._read = self._unread()
        self._enter(DataState.UNREAD)
        self._start = states.Start()
        self._archive_obstacle: str | None = None
        self._waiting_since: float | None = None
        self._told_removed_at: float | None = None
        self._settled: Observation | None = None
        """What the last check has observed, if the member runs and had nothing to do."""
        self._monitor: Monitor | None = None
        self._task: asyncio.Task[None] | None = None

    # --- the run of a member --------------------------------------------------------------------------------

    async def enter(self, http: HttpServer) -> OpenedFiles:
        """Return the member's files once it may use them, if ever. ``http`` serves the peer port meanwhile.

        Raises:
            DamageError: the member was removed, or its files can be neither used nor repaired.
            Exception: as ``ChecksHost.open_files``.
        """
        http.route(("GET", "POST"), STATUS_PATH, self.exchange.answer)
        http.router.fallback = self.exchange.refuse_raft
        try:
            while not (self.integrity.may_vote and self.integrity.may_acknowledge):
                before = self.state
                await self._check()
                if self.state is before:
                    await asyncio.sleep(self._seconds_between_checks())
            assert self._read.parts is not None, "each way to Raft opens the files"
            self._claim(self._read.parts)
        except BaseException:
            self._close()
            raise
        return self._read.parts

    def _enter(self, state: DataState) -> None:
        """Change the state, and report its cause."""
        self.state = state
        found = states.cause_of(state, self._read.condition.files)
        for cause in states.CAUSES if state is not DataState.ENDED else ():
            self.integrity.update(cause, holds=cause is found)

    def _seconds_between_checks(self) -> float:
        is_founding = self.state is DataState.EMPTY and self._age(self._read.at) < _FOUNDING
        if self.waits and not (is_founding and self.exchange.last.silent):
            return _WAITING_PAUSE * self._election_seconds
        return min(_SHORT_PAUSE * self._election_seconds, _SHORT_PAUSE_SECONDS)

    def _claim(self, parts: OpenedFiles) -> None:
        read = self._read
        parts.peer_gate.run = read.status.run
        self._joins_as = self._new_id()  # the last one may be its ID now
        self.records.save_identity(LastStart(parts.member_id, read.condition, self._config.force_new_cluster))

    def start(
        self, http: HttpServer, driver: Driver, transport: MemberTransport, needs: AdmissionNeeds | None
    ) -> None:
        """Start beside a node. Call it before the node receives its first message. Raises OSError."""
        config, parts = self._config, self._read.parts
        assert parts is not None, "entered before"
        self._monitor = Monitor(config, parts, driver, transport, self.records, self._read.seen)
        http.router.fallback = None
        if config.manages_membership:
            assert needs is not None, "these flags turn on automatic maintenance"
            node, names = driver.node, joining.listed_members(config)
            self.admission = Admission(node, parts.raft, self.exchange, needs, self._log, names)
            http.route("POST", JOIN_PATH, self.admission.answer)
        own = self.status()
        parts.peer_gate.is_stranger = self._is_stranger
        parts.peer_gate.ignored.update(unconfirmed_peers(own))  # members of etcd name no run
        for peer in (*self.exchange.last.statuses, *self.exchange.last.callers):
            self._monitor.heard(own, peer)
        self._task = Tasks(self._log).spawn(self._run())

    async def _run(self) -> None:
        while True:
            try:
                if not await self._stays_settled():
                    await self._check()
            except Exception as error:  # otherwise the loop would end for good, unnoticed
                self._settled = None
                self._log.error("unexpected error in the checks of the member's data", error=error)
                if self.state is DataState.ENDED:
                    self._host.fail(error)
                self._report([Wait(Explanation(repr(error)), states.REPAIR)])
            if self.state is DataState.ENDED:
                return
            if self._running.node.position.leader:
                await self.exchange.rest()
            else:
                await self._pause(_WAITING_PAUSE)

    async def _stays_settled(self) -> bool:
        """Return whether only the logs have grown since the last decision, which was to do nothing."""
        seen, monitor = self._settled, self._running
        if seen is None or seen.peers != self.exchange.last.statuses:
            return False
        if seen.own.returning and self._config.auto_remove_after.seconds:  # each check asks removed members
            return False
        own = self.status()
        if not own.continues(seen.own) or not await self.exchange.share_promises(own):
            return False
        if monitor.is_save_due():
            await monitor.check_directory(self._host.run_in_thread)
        return not (monitor.node.damage.cause or self._has_lost_entries())

    async def wait_for_first_entry(self, failed: asyncio.Future[BaseException]) -> None:
        """Return when a restored member may publish its client URLs, or has failed.

        If it crashed after that with no entry on its disk, it would look as if it had been restored again.
        """
        log, node = self._running.parts.raft.core.log, self._running.node
        is_restored = log.offset > 0 and bool(node.cluster.others())
        while is_restored and log.term(log.durable) == FIRST_TERM and not failed.done():
            await asyncio.wait([failed], timeout=node.options.heartbeat_seconds)

    async def wait_for_promotion(self) -> None:
        """Wait a moment until a new member votes, because a learner refuses most requests of clients."""
        monitor, began = self._running, self._time()
        while monitor.wants_vote and monitor.node.cluster.is_learner:
            if self._age(began) >= _PROMOTION_WAIT or self.rejoins:
                return
            await asyncio.sleep(monitor.node.options.heartbeat_seconds)

    def stop(self) -> None:
        """Begin no further action."""
        if self._task is not None:
            self._task.cancel()
        if self.admission is not None:
            self.admission.stop()

    def close(self) -> None:
        """Save what the next start should know. Call it after the node has stopped."""
        if self._task is not None:
            with suppress(OSError):  # the history then has a gap, as after a crash
                self._running.close()

    def failed(self, error: BaseException) -> None:
        """Decide whether a member that has opened its files and cannot continue begins again, or exits."""
        config, parts = self._config, self._read.parts
        if parts is None or self.state not in WITH_RAFT:
            return
        if is_caused_by_replacement(error) or self.records.is_replaced():
            # Its owner waits for the directory. After an exit, a supervisor would start it on other files.
            self.state, self.rejoins = DataState.ENDED, True
        elif isinstance(error, DamageError) and config.auto_repair and parts.cluster.others():
            with suppress(OSError):  # the member then ends with the first error
                self.records.retire(str(error))
                self.state, self.rejoins = DataState.ENDED, True

    def removed(self) -> None:
        """Stop serving at once (rule 3). With self-repair, the next check decides whether to join anew."""
        if self.admission is None:
            self._host.stop_as_removed()
        elif self._told_removed_at is None:
            self._told_removed_at = self._time()
            self._running.driver.stop()
            self._host.stop_serving()

    # --- observing ------------------------------------------------------------------------------------------

    def status(self) -> PeerStatus:
        """Return what this member says about itself now."""
        read, monitor = self._read, self._monitor
        status = read.status if monitor is None else monitor.describe(read.status)
        # A founder only repeats what another one waits for, and a running member tells doctor itself.
        told = [one.why for one in self.waits if self._is_told_to_peers(one)]
        return status.changed(
            state=states.announced(self.state, read.condition.files, has_raft=monitor is not None),
            joins_as=self._joins_as,
            peer_urls=(*status.peer_urls, *(self.exchange.aliases if status.member_id else ())),
            waits_for=" ".join(f"{one.cause}. {one.advice}" if one.remedies else one.cause for one in told),
            may_found=self.state is DataState.FOUNDING,
            files=read.condition.files,
            is_damaged=status.is_damaged or read.condition.files is FileState.DAMAGED,
            has_joined_empty=self._empty_join is not None and self.set_aside.is_recent(self._empty_join.at),
            has_recovered=bool(self._start.term),
            leader=status.leader if self.state in WITH_RAFT and self._told_removed_at is None else 0,
            seen=dict(read.seen),
        )

    def _is_told_to_peers(self, wait: Wait) -> bool:
        if self._monitor is None:
            return self.state is not DataState.FOUNDING
        return wait.kind in ("", states.JOIN) and any(
            one.kind is RemedyKind.CHOOSE for one in wait.why.remedies
        )

    def _is_removed(self, member_id: int) -> bool:
        monitor = self._monitor
        return member_id in self._read.removed or (
            monitor is not None and monitor.node.cluster.is_removed(member_id)
        )

    def _is_stranger(self, request: HttpRequest) -> bool:
        """Return whether this member is a whole cluster, so that any sender has another history."""
        node = self._running.node
        is_alone = node.position.is_leader and not node.cluster.others()
        if is_alone:
            self.exchange.note_sender(request)
        return is_alone

    def _heard(self, own: PeerStatus, peer: PeerStatus) -> None:
        if self._task is not None and self.state in WITH_RAFT:
            self._running.heard(own, peer)

    async def _observe(self) -> Observation:
        config = self._config
        if self.state is DataState.UNREAD and self._read.force is Force.OFF:
            self._begin_reading()
        before, read, listed = self.status(), self._read, joining.listed_members(config)
        listed_urls = [urls for name, urls in listed.items() if name != config.name]
        responses = await self._survey(before, listed_urls + read.addresses)
        directory = await self._directory()
        own = self.status().changed(
            promise=before.promise,
            committed_term=before.committed_term,
            members=before.members,
            seen=before.seen,
        )
        needs_repair = config.manages_membership and (own.is_damaged or self._monitor is None)
        return Observation(
            own=own,
            peers=responses.statuses,
            callers=responses.callers,
            silent=responses.silent,
            earlier=[] if own.member_id else self._earlier(responses),
            knows_peers=bool(listed_urls or read.addresses or len(before.members) > 1),
            age=self._age(read.at),
            directory=directory,
            fault=self._fault,
            has_been_alone=self._has_been_alone(own),
            has_missing_files=read.has_missing_files,
            is_confirmed_new=not own.member_id and self.records.is_confirmed_new,
            replaced_id=self._replaced_id,
            auto_join=config.auto_join,
            auto_repair=config.auto_repair,
            listed_names=tuple(listed),
            listed_urls=listed_urls,
            aliases=(*listed.get(config.name, ()), *self.exchange.aliases),
            derived_id=read.derived_id,
            with_majority=config.bootstrap_with_majority,
            awaits_calls=self._time() < read.at + _CALLS_SECONDS and joining.has_fixed_peer_url(config),
            only_joins=config.initial_cluster_state == "existing",
            force=read.force,
            stays_learner=self._stays_learner,
            archive_obstacle=self._archive_obstacle,
            move_obstacle=self.set_aside.obstacle_to_moving() if needs_repair else "",
            repair_limit=self.set_aside.limit_of_repairs() if needs_repair else "",
            floor=self._start.floor,
            has_lost_entries=self._has_lost_entries(),
            told_removed=None if self._told_removed_at is None else self._age(self._told_removed_at),
        )

    async def _survey(self, own: PeerStatus, former: list[Urls]) -> Responses:
        """Ask the other members. ``former`` are the addresses in the flags and from earlier runs."""
        # At its own address, it may find the original whose copy it is, or itself under another host name.
        members = [entry.peer_urls for entry in own.members]
        others = [entry.peer_urls for entry in own.members if entry.id != own.member_id]
        if not own.leader:
            is_unread = self.state is DataState.UNREAD and self._read.force is not Force.ASKED
            return Responses([], {}) if is_unread else await self.exchange.survey(members + former)
        # Its member list is current, and the former addresses may have been reused.
        responses = await self.exchange.survey(others if own.is_at_listed_address else members)
        if self._config.auto_remove_after.seconds:
            self._read.addresses += [urls for urls in others if urls not in former]
            responses = await self.exchange.with_removed(responses, former)
        return responses

    def _earlier(self, responses: Responses) -> list[PeerStatus]:
        """Remember the responses, and return the last ones of the members that are silent now."""
        known = self._read.responses
        known.update(
            (peer.address, peer) for peer in responses.statuses if peer.files is not FileState.UNREAD
        )
        return [known[url] for urls in responses.silent for url in urls if url in known]

    def _has_been_alone(self, own: PeerStatus) -> bool:
        """Return ``Observation.has_been_alone``. An embedded member has ``start/listed_peers.py`` instead."""
        if len(own.members) != 1 or own.is_restored or self._config.follows_peers:
            return False
        return not (self._read.removed or (self._monitor and self._monitor.node.cluster.removed))

    def _unread(self) -> _Reading:
        config = self._config
        process = PeerStatus(
            name=config.name,
            peer_urls=tuple(map(str, config.advertise_peer_urls)),
            state=STARTING,
            token=fingerprint(config.initial_cluster_token),
            run=self._host.new_id(),
            admits=config.manages_membership,
            calls=True,
        )
        condition = FileCondition(FileState.UNREAD)
        return _Reading(
            status=process, condition=condition, at=self._time(), addresses=[], seen={}, removed=set()
        )

    def _begin_reading(self) -> None:
        """Forget the last reading, and find out whether the files are to be forced."""
        self._close()
        read = self._read = self._unread()
        read.addresses, read.seen = self.records.peers()
        read.has_missing_files = not (self.records.has_log and self.records.has_database)
        with suppress(OSError):  # the member starts all the same
            self._empty_join = self.set_aside.recent_empty_join()
        if not self._may_force:
            return
        if not self.records.has_data:
            self._log.warn("--force-new-cluster has no effect without data; check --data-dir and its mount")
            return
        self._may_force, last = False, self.records.identity()
        # Opening the files would either force them or fail where only a forced start succeeds.
        found = inspection.describe_remains(read.status, self._config, self.records)
        has_moved = found.entry is not None and not found.is_at_listed_address
        was_forced = last.was_forced and self.records.has_log  # a backup has been copied in since
        if was_forced and not (has_moved or last.condition.files is FileState.COPY):
            read.force = Force.REPEATED
            return
        read.status, read.at = replace(read.status, cluster_id=found.cluster_id), self._time()
        read.addresses += [entry.peer_urls for entry in found.members if entry.id != found.member_id]
        read.force = Force.UNCERTAIN if was_forced and read.addresses else Force.ASKED

    async def _directory(self) -> Directory:
        read = self._read
        if self._monitor is not None:
            return await self._monitor.check_directory(self._host.run_in_thread)
        if self.state is not DataState.UNREAD and (listing := self.records.listing()) != read.listing:
            read.listing, read.changed_at = listing, self._time()
        if read.changed_at is None:
            return Directory.SAME
        read.condition = FileCondition(FileState.UNREAD)  # so that no other member takes it for empty
        return Directory.CHANGED if self._age(read.changed_at) >= _SETTLING else Directory.CHANGING

    def _has_lost_entries(self) -> bool:
        log = None if self._monitor is None else self._monitor.parts.raft.core.log
        return log is not None and log.lacks_lost_entries() and log.lost_end != self._start.floor

    # --- acting ---------------------------------------------------------------------------------------------

    async def _check(self) -> None:
        """Make one transition."""
        seen = await self._observe()
        if self.state is DataState.ENDED:  # it has failed meanwhile
            return
        before, (after, actions) = self.state, planner.decide(self.state, seen)
        self._enter(after)
        is_settled = before is self.state is DataState.RUNNING and seen.directory is Directory.SAME
        self._settled = seen if is_settled and not actions else None
        if self.state is DataState.REPLACING and before is not DataState.REPLACING:
            self._log.warn("the member will join its cluster anew, under a new ID", reason=self._fault)
        elif self.state is DataState.UNREAD and before is not DataState.UNREAD:
            self._log.info("the data directory has changed, so the member reads it again")
        waits = [action for action in actions if isinstance(action, Wait)]
        try:
            for action in actions:
                await self._perform(action)
        except (NotAdmittedError, joining.UndecidedError) as error:
            is_repair = self._monitor is not None and seen.own.is_damaged
            waits.append(Wait(Explanation(str(error)), states.REPAIR if is_repair else states.JOIN))
        self._report(waits)

    async def _perform(self, action: Action) -> None:
        """Carry out an action. Raises NotAdmittedError if another member does not do its part."""
        match action:
            case states.ReadFiles():
                await self._read_files(action)
            case states.ReadArchive():
                self._archive_obstacle = await self._host.archive_obstacle()
            case states.Start():
                await self._continue(action)
            case states.Found():
                await self._found(action.cluster_id or self._new_id())
            case states.TakeId():
                await self._take_id(action)
            case states.Join():
                await self._join(action)
            case states.Promote() | states.HandOver():
                await self._change_role(action)
            case states.RecordState():
                self._record(FileCondition(action.files, action.cause))
            case states.Restart():
                self.rejoins = True
                self._running.driver.stop()
                self._host.fail(RetiredError(action.cause))
            case states.Exit():
                raise RetiredError(action.cause)
            case states.StopAsRemoved():
                self._stop_as_removed(action.why)
            case Wait() if self._monitor is None:
                self._close()

    def _stop_as_removed(self, why: Explanation) -> None:
        self._host.stop_as_removed()
        self._log.warn("the member stops, and keeps its files", error=why.cause, advice=why.advice)
        if self._monitor is None:
            raise RetiredError(f"{why.cause}. {why.advice}")
        self._monitor.driver.stop()

    def _report(self, waits: list[Wait]) -> None:
        """Show the waits as problems, except those that usually end in a moment."""
        self.waits, monitor = waits, self._monitor
        self._waiting_since = (self._waiting_since or self._time()) if waits else None
        age = self._age(self._waiting_since or 0.0)
        problems = self.problems if monitor is None else monitor.node.problems
        ended = "the member no longer waits for its cluster" if monitor is None else "a problem has ended"
        found = states.cause_of(self.state, self._read.condition.files)
        usual = (found and TABLE[found].problem) or states.JOIN
        for kind in states.PROBLEMS:
            why, entry = next((one.why for one in waits if (one.kind or usual) == kind), None), KINDS[kind]
            if why is None:
                problems.clear(kind, line=ended)
            elif kind == states.REPAIR_LIMIT:
                problems.report(kind, why.cause, entry._replace(advice=why.advice))
            elif monitor is None and self._age(self._read.at) >= LISTENING_AGE:
                fault = self._read.condition.fault
                cause = f"{why.cause}. It cannot continue: {fault}" if fault else why.cause
                problems.report(kind, cause, entry._replace(advice=why.advice))
            elif monitor is not None and age >= limits.MAINTENANCE_STEADY_CHECKS:
                if kind == states.JOIN:
                    entry = JOIN_AS_LEARNER if self.status().leader else JOIN_WITHOUT_LEADER
                is_urgent = kind == states.HISTORY or bool(why.remedies)
                problems.report(kind, why.cause, entry._replace(advice=why.advice, is_urgent=is_urgent))

    async def _read_files(self, action: states.ReadFiles) -> None:
        config, records, read = self._config, self.records, self._read
        force, read.force = read.force, Force.OFF
        if force is Force.REPEATED:
            self._log.warn("ignored --force-new-cluster; remove the flag", reason=REPEATED_FORCE)
        if action.is_forced:
            await self._open(None, is_forced=True)
            return
        read.listing = records.listing()
        condition = inspection.known_condition(config, records)
        if condition is None:
            try:
                await self._open(None)
                condition = records.condition(read.status.log_end)
            except DamageError as error:
                condition = FileCondition(FileState.DAMAGED, str(error))
        if condition.files in (FileState.DAMAGED, FileState.GIVEN_UP):
            read.status = inspection.describe_remains(read.status, config, records)
        if (saved := records.history()).member_id:
            self._stays_learner = saved.stays_learner
        if condition.files in (FileState.BLANK, FileState.MOVED):
            await self._find_members()
        else:
            read.listing = records.listing()
        read.condition, read.at = condition, self._time()

    async def _find_members(self) -> None:
        """Check the flags of an empty member, and derive the IDs that it would have as a founder."""
        if not self._has_found_members:  # a discovery service accepts each member only once
            self._config, self._has_found_members = await self._host.find_members(self._config), True
        read = self._read
        read.derived_id, founds = joining.derived_ids(self._config)
        read.status = replace(read.status, founds=founds)

    async def _open(self, joined: JoinedCluster | None, *, is_forced: bool = False) -> OpenedFiles:
        read = self._read
        parts = read.parts = await self._host.open_files(
            replace(self._config, force_new_cluster=is_forced), joined
        )
        history, store = inspection.history_of(parts, self.records), parts.store
        restored = store.revision - store.applied.index  # an entry adds at most one revision
        self.exchange.skipped_revision = restored if 1 < restored < store.compact_revision else 0
        if self.records.will_skip_revisions:  # no member of etcd can follow
            self.exchange.skipped_revision = MAX_MAIN
        read.status, read.removed = inspection.describe(read.status, parts, history)
        return parts

    def _close(self) -> None:
        read = self._read
        parts, read.parts = read.parts, None
        if parts is not None:
            parts.close()
            read.listing = self.records.listing()

    async def _continue(self, start: states.Start) -> None:
        read, self._start = self._read, start
        parts = read.parts or await self._open(None)
        if start.term:
            self._log.info("all voters have responded, so the member keeps its ID", reason=self._fault)
            parts.raft.distrust_disk(start.term, start.floor)
        else:
            read.condition = FileCondition()

    async def _found(self, cluster_id: int) -> None:
        self._log.info("founding a new cluster, because no listed member has data")
        read, self._config = self._read, replace(self._config, founding_id=cluster_id)
        read.status, read.condition = (
            replace(read.status, is_pristine=True, cluster_id=cluster_id),
            FileCondition(),
        )
        await self._open(None)

    async def _take_id(self, announced: states.TakeId) -> None:
        config, cluster, own_id = self._config, announced.cluster, announced.member.id
        if config.initial_cluster_state == "existing":  # a cluster that is being founded has no version
            await joining.check_compatible(config, cluster.members, own_id, self._host.client, self._log)
        await self._create(cluster.cluster_id, own_id, cluster.members)

    async def _create(self, cluster_id: int, member_id: int, members: tuple[MemberInfo, ...]) -> None:
        self._read = replace(self._unread(), condition=FileCondition())
        self._enter(DataState.RUNNING)
        local = next(one for one in members if one.id == member_id)
        await self._open(JoinedCluster(cluster_id, local, tuple(one for one in members if one is not local)))

    async def _join(self, join: states.Join) -> None:
        is_running, self._stays_learner = self._monitor is not None, join.stays_learner
        is_spent = self._joins_as in join.asked.returning  # an earlier response was lost
        if is_spent or request_ids.is_self_chosen(self._joins_as) == join.stays_learner:
            self._joins_as = self._new_id()
        if not is_running:
            self._close()
        if obstacle := self.set_aside.make_room(with_database=is_running):
            raise NotAdmittedError(obstacle)
        self._replaced_id = join.replaces or self._replaced_id
        if join.asked.has_seen_serve(join.replaces):
            self._namesake_id = join.replaces
        # The leader refuses a former ID that an operator has removed meanwhile.
        former_id = self.status().member_id or (0 if self._config.auto_join else self._replaced_id)
        request = replace(self._request(self._joins_as), former_id=former_id, is_running=is_running)
        admitted = await self._send(request, join.asked)
        if await self._directory() is not Directory.SAME or self.state is DataState.ENDED:
            return
        if is_running:
            self.state = DataState.ENDED
            self._record(FileCondition(FileState.DAMAGED, self._fault))
            await self._perform(states.Restart(self._fault))
            return
        self._log.info(
            "the cluster has added this member as a learner", local_member_id=hex_id(request.member_id)
        )
        if failpoint.enabled:
            failpoint.hit("repair_after_admission")
        had_missing_files = self._read.has_missing_files
        is_repair = self._read.condition.files in (FileState.DAMAGED, FileState.OUTDATED)
        if (folder := self.set_aside.move(self._fault, is_repair=is_repair)) is not None:
            self._log.warn("set the member's old files aside", path=str(folder), reason=self._fault)
        self.set_aside.prune()
        await self._create(admitted.cluster_id, request.member_id, admitted.members)
        if had_missing_files and self._namesake_id:
            self._empty_join = EmptyJoin(self._host.files.wall_clock(), self._namesake_id)
            with suppress(OSError):  # a restart then forgets it
                self.records.save_empty_join(self._empty_join)

    async def _change_role(self, action: states.Promote | states.HandOver) -> None:
        node, began = self._running.node, self._time()
        try:
            if isinstance(action, states.HandOver):
                await self._running.transport.leader_transfer.move_leader(action.member_id)
                return
            if node.cluster.local is None or not node.cluster.local.client_urls:
                raise NotAdmittedError("it has not yet received and applied the cluster's data")
            await node.reader.linearizable_read()
        except EtcdError as error:
            raise NotAdmittedError(error.message) from None
        if self._age(began) >= 1:
            raise NotAdmittedError("it applies the log too slowly")
        await self._send(replace(self._request(node.cluster.local_id), is_caught_up=True), action.asked)

    def _record(self, condition: FileCondition) -> None:
        read, records = self._read, self.records
        read.condition = condition
        self._enter(self.state)
        if condition.files is FileState.DAMAGED:
            records.retire(condition.fault)
        else:
            records.save_identity(
                records.identity()._replace(member_id=self.status().member_id, condition=condition)
            )
        read.listing = records.listing()

    def _request(self, member_id: int) -> JoinRequest:
        own = self._read.status
        return JoinRequest(member_id=member_id, name=own.name, peer_urls=own.peer_urls, token=own.token)

    async def _send(self, request: JoinRequest, asked: PeerStatus) -> Admitted:
        return await self.exchange.request(request, asked, 3 * self._config.request_timeout.seconds)

    @property
    def _running(self) -> Monitor:
        assert self._monitor is not None, "begun before"
        return self._monitor

    @property
    def _fault(self) -> str:
        """Why the member doubts or gives up its files. Sound ones it gives up only after its removal."""
        damage = "" if self._monitor is None else self._monitor.node.damage.cause
        removal = f"the cluster has removed the member {hex_id(self._read.status.member_id)}"
        return damage or self._read.condition.fault or removal

    def _new_id(self) -> int:
        """Return a random ID. That of a member which stays a learner is like one from ``member add``."""
        bits = self._host.new_id()
        return bits if self._stays_learner else request_ids.self_chosen_id(bits)

    def _age(self, since: float) -> float:
        return (self._time() - since) / self._election_seconds

    async def _pause(self, election_timeouts: float) -> None:
        await asyncio.sleep(election_timeouts * self._election_seconds)
