"""The check before Raft starts: reads the directory and asks the peers, until the planner lets it start."""

import asyncio
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import Final, final

from kvorum.cluster.conf_changes import MemberInfo
from kvorum.cluster.peer.reader import PEER_DIAL_RETRY_SECONDS
from kvorum.config.settings import Config, ConfigError
from kvorum.member.integrity import inspection, planner, states
from kvorum.member.integrity.advice import REPEATED_FORCE, refused
from kvorum.member.integrity.comparison import entry_for
from kvorum.member.integrity.exchange import NotAdmittedError, Responses
from kvorum.member.integrity.plan_empty import LISTENING_AGE
from kvorum.member.integrity.records import EmptyJoin, FileCondition, LastStart, NextStart
from kvorum.member.integrity.shell import WAITING_PAUSE, IntegrityChecks, RetiredError
from kvorum.member.integrity.states import WITH_RAFT, Action, DataState, Directory, Force, Observation, Wait
from kvorum.member.integrity.status import STATUS_PATH, FileState, PeerStatus
from kvorum.member.start import joining
from kvorum.member.start.bootstrap import BootstrapError, JoinedCluster, OpenedFiles
from kvorum.net.http1.server import HttpServer
from kvorum.runtime import failpoint
from kvorum.storage.damage import REMEDY, DamageError
from kvorum.storage.mvcc.revision import MAX_MAIN
from kvorum.telemetry.logging import Logger, hex_id

_CALLS_SECONDS: Final = 2 * PEER_DIAL_RETRY_SECONDS
"""For so long, a founder waits for calls, because its flags may be from before its cluster has grown."""
_SHORT_PAUSE_SECONDS: Final = 0.1
"""Between two checks while nothing stands in the way, so that founders start before their first election."""

# These times are in election timeouts.
_SHORT_PAUSE: Final = 0.1
_FOUNDING: Final = 10.0
"""For so long, an empty member makes only short pauses while it waits for silent ones."""
_SETTLING: Final = 3.0
"""For so long, a directory that has changed must stay as it is before the member reads it."""

_EMPTY: Final = (FileState.BLANK, FileState.MOVED)
_STATES: Final[dict[NextStart | None, str]] = {NextStart.FOUND_OR_JOIN: "new", NextStart.JOIN: "existing"}


@final
@dataclass
class _Attempt:
    """What the check forgets when it reads the directory again."""

    force: Force = Force.OFF
    """What ``--force-new-cluster`` means for these files, until the member has opened them."""
    derived_id: int = 0
    has_missing_files: bool = False
    listing: object = None
    changed_at: float | None = None
    """When the listing was last found to be different."""
    remedy: str = REMEDY
    responses: dict[str, PeerStatus] = field(default_factory=dict)
    """While the member is empty, the last response from each address."""


@final
class StartCheck:
    def __init__(self, checks: IntegrityChecks) -> None:
        self._checks: Final = checks
        self._records: Final = checks.records
        self._log: Final = checks.log
        self._flags: Final = checks.config
        self._attempt = _Attempt()
        self._has_found_members = False
        self._place: tuple[int, ...] | None = None
        self._lookup: asyncio.Task[Config] | None = None
        """With ``--discovery-srv``, the next lookup of the members."""
        self._may_force = checks.config.force_new_cluster
        """Whether the flag is still undecided. Once ignored, it must not take effect by itself later."""
        self._archive_obstacle: str | None = None
        self._replaced_id = self._namesake_id = 0
        """The last listed member whose place this one has asked for, and the last such one that has served.

        A request that fails may already remove it.
        """

    async def run(self, http: HttpServer) -> OpenedFiles:
        """Return the member's files once it may use them, if ever. ``http`` serves the peer port meanwhile.

        Raises:
            DamageError: the member was removed, or its files can be neither used nor repaired.
            Exception: as ``ChecksHost.open_files``.
        """
        checks = self._checks
        http.route(("GET", "POST"), STATUS_PATH, checks.exchange.answer)
        http.router.fallback = checks.exchange.refuse_raft
        try:
            while checks.state not in WITH_RAFT:
                before = checks.state
                await self._check()
                if checks.state is before:
                    await asyncio.sleep(self._seconds_between_checks())
            read, was_forced = checks.read, checks.config.force_new_cluster
            assert read.parts is not None, "each way to Raft opens the files"
            read.parts.peer_gate.run = read.status.run
            checks.joins_as = checks.new_id()  # the last one may be its ID now
            if self._records.is_confirmed_new:
                self._log.warn("an operator has confirmed that this member has never served")
            self._records.save_identity(LastStart(read.parts.member_id, read.condition, was_forced))
            self._records.drop_next_start()
            self._allow(None)
        except BaseException:
            self._close()
            raise
        finally:
            if self._lookup is not None:
                self._lookup.cancel()
        return read.parts

    def _seconds_between_checks(self) -> float:
        checks = self._checks
        is_founding = checks.state is DataState.EMPTY and checks.age(checks.read.at) < _FOUNDING
        if checks.waits and not (is_founding and checks.exchange.last.silent):
            return WAITING_PAUSE * checks.election_seconds
        return min(_SHORT_PAUSE * checks.election_seconds, _SHORT_PAUSE_SECONDS)

    async def _check(self) -> None:
        checks, seen = self._checks, await self._observe()
        before, actions = checks.state, checks.enter(planner.decide(checks.state, seen))
        if checks.state is DataState.REPLACING and before is not DataState.REPLACING:
            self._log.warn("the member will join its cluster anew, under a new ID", reason=seen.fault)
        elif checks.state is DataState.UNREAD and before is not DataState.UNREAD:
            self._log.info("the data directory has changed, so the member reads it again")
        waits = [action for action in actions if isinstance(action, Wait)]
        try:
            for action in actions:
                await self._perform(action, seen.fault)
        except (NotAdmittedError, joining.UndecidedError) as error:
            waits.append(Wait(refused(seen.own, error), states.JOIN))
        current = checks.set_waits(waits, checks.problems, "the member no longer waits for its cluster")
        fault = checks.read.condition.fault
        for kind, why in current.items() if checks.age(checks.read.at) >= LISTENING_AGE else ():
            cause = f"{why.cause}. It cannot continue: {fault}" if fault else why.cause
            checks.problems.report(kind, cause, wait=why)

    # --- observing ------------------------------------------------------------------------------------------

    async def _observe(self) -> Observation:
        checks, responses = self._checks, Responses([], {})
        if checks.state is DataState.UNREAD and self._attempt.force is Force.OFF:
            self._begin_reading()
        elif checks.config.discovery_srv and checks.read.condition.files in _EMPTY:
            self._follow_srv_records()
        if checks.state is not DataState.UNREAD or self._attempt.force is Force.ASKED:
            # At its own address, it may find the original whose copy it is, or itself under another name.
            members = [entry.peer_urls for entry in checks.read.status.members]
            responses = await checks.exchange.survey(members + checks.contacts(), self._is_enough)
        attempt, directory, config = self._attempt, self._directory(), checks.config
        own = checks.status()
        return replace(
            checks.observe(own, responses, directory),
            earlier=[] if own.member_id else self._earlier(responses),
            knows_peers=bool(checks.contacts()) or len(own.members) > 1,
            has_missing_files=attempt.has_missing_files,
            is_confirmed_new=self._is_confirmed_new() and not own.member_id,
            remedy=attempt.remedy,
            replaced_id=self._replaced_id,
            listed_urls=joining.listed_peer_urls(config),
            derived_id=attempt.derived_id,
            with_majority=config.bootstrap_with_majority,
            awaits_calls=checks.time() < checks.read.at + _CALLS_SECONDS
            and joining.has_fixed_peer_url(config),
            force=attempt.force,
            archive_obstacle=self._archive_obstacle,
        )

    def _is_confirmed_new(self) -> bool:
        """Count only a ``never-served`` that has appeared here. An ID may have served since an older one."""
        exists = self._records.is_confirmed_new  # first, in case the volume is mounted just now
        before, self._place = self._place, self._records.place()
        if before == self._place:
            return exists
        if self._records.drop_confirmation():
            self._log.warn("deleted the file never-served, which counts only if created during a wait")
        return False

    def _is_enough(self, responses: Responses) -> bool:
        checks = self._checks
        seen = checks.observe(checks.status(), responses, Directory.SAME)
        return planner.needs_no_more_responses(checks.state, seen)

    def _earlier(self, responses: Responses) -> list[PeerStatus]:
        """Remember the responses, and return the last ones of the members that are silent now."""
        known = self._attempt.responses
        known.update((one.address, one) for one in responses.statuses if one.files is not FileState.UNREAD)
        return [known[url] for urls in responses.silent for url in urls if url in known]

    def _directory(self) -> Directory:
        checks, attempt = self._checks, self._attempt
        if checks.state is not DataState.UNREAD and (listing := self._records.listing()) != attempt.listing:
            attempt.listing, attempt.changed_at = listing, checks.time()
        if attempt.changed_at is None:
            return Directory.SAME
        checks.read.condition = FileCondition(FileState.UNREAD)  # so that no other member takes it for empty
        return Directory.CHANGED if checks.age(attempt.changed_at) >= _SETTLING else Directory.CHANGING

    def _begin_reading(self) -> None:
        checks, records = self._checks, self._records
        self._close()
        checks.forget_files()
        checks.read.addresses, checks.read.seen = records.peers()
        self._attempt = _Attempt(has_missing_files=not (records.has_log and records.has_database))
        with suppress(OSError):  # the member starts all the same
            checks.empty_join = checks.set_aside.recent_empty_join()
        request, members = records.next_start()
        if members:
            checks.config = replace(
                checks.config, initial_cluster=",".join([self._flags.initial_cluster, *members])
            )
        self._allow(request)
        if request is NextStart.FORCE and records.has_data:
            # If the start is refused, a restart must not force it at the first moment without a leader.
            records.drop_next_start()
            self._may_force, self._attempt.force = False, self._meaning_of_force(may_be_forgotten=False)
        elif self._may_force and records.has_data:
            self._may_force, self._attempt.force = False, self._meaning_of_force(may_be_forgotten=True)
        elif self._may_force:
            self._log.warn("--force-new-cluster has no effect without data; check --data-dir and its mount")

    def _allow(self, request: NextStart | None) -> None:
        """Use the flags that the file ``next-start`` stands for, or else the member's own."""
        checks, flags = self._checks, self._flags
        if request is not None:
            self._log.info("kvorumutl has prepared this start", request=str(request))
        state = _STATES.get(request)
        checks.config = replace(
            checks.config,
            auto_join=flags.auto_join or state is not None,
            initial_cluster_state=state or flags.initial_cluster_state,
        )

    def _meaning_of_force(self, *, may_be_forgotten: bool) -> Force:
        checks, read, last = self._checks, self._checks.read, self._records.identity()
        # Opening the files would either force them or fail where only a forced start succeeds.
        found = inspection.describe_remains(read.status, checks.config, self._records)
        has_moved = found.entry is not None and not found.is_at_listed_address
        # Without a log, a backup has been copied in since.
        was_forced = may_be_forgotten and last.was_forced and self._records.has_log
        if was_forced and not (has_moved or last.condition.files is FileState.COPY):
            return Force.REPEATED
        read.status, read.at = replace(read.status, cluster_id=found.cluster_id), checks.time()
        read.addresses += [entry.peer_urls for entry in found.members if entry.id != found.member_id]
        return Force.UNCERTAIN if was_forced and read.addresses else Force.ASKED

    # --- acting ---------------------------------------------------------------------------------------------

    async def _perform(self, action: Action, fault: str) -> None:
        """Carry out an action. Raises NotAdmittedError if another member does not do its part."""
        checks = self._checks
        match action:
            case states.ReadFiles():
                await self._read_files(action)
            case states.ReadArchive():
                self._archive_obstacle = await checks.host.archive_obstacle()
            case states.Start():
                await self._start(action, fault)
            case states.Found():
                await self._found(action.cluster_id or checks.new_id())
            case states.TakeId(cluster, member):
                config, client = checks.config, checks.host.client
                if config.initial_cluster_state == "existing":  # a founding cluster has no version yet
                    await joining.check_compatible(config, cluster.members, member.id, client, self._log)
                await self._create(cluster.cluster_id, member.id, cluster.members)
            case states.Join():
                await self._join(action, fault)
            case states.RecordState():
                checks.record(action)
                self._attempt.listing = self._records.listing()
            case states.Exit():
                raise RetiredError(action.cause)
            case states.StopAsRemoved(why):
                checks.stop_as_removed(why)
                raise RetiredError(f"{why.cause}. {why.advice}")
            case Wait():
                self._close()

    async def _read_files(self, action: states.ReadFiles) -> None:
        checks, records, read, attempt = self._checks, self._records, self._checks.read, self._attempt
        force, attempt.force = attempt.force, Force.OFF
        if force is Force.REPEATED:
            self._log.warn("ignored --force-new-cluster; remove the flag", reason=REPEATED_FORCE)
        if action.is_forced:
            await self._open(is_forced=True)
            return
        attempt.listing = records.listing()
        condition = inspection.known_condition(checks.config, records)
        if condition is None:
            try:
                await self._open()
                condition = records.condition(read.status.log_end)
            except DamageError as error:
                condition = FileCondition(FileState.DAMAGED, error.finding)
                attempt.remedy = error.remedy
        if condition.files in (FileState.DAMAGED, FileState.GIVEN_UP):
            read.status = inspection.describe_remains(read.status, checks.config, records)
        if (saved := records.history()).member_id:
            checks.stays_learner = saved.stays_learner
        if condition.files in _EMPTY:
            await self._find_members()
        else:
            attempt.listing = records.listing()
        read.condition, read.at = condition, checks.time()

    async def _find_members(self) -> None:
        checks = self._checks
        if not self._has_found_members:  # a discovery service accepts each member only once
            checks.config = await checks.host.find_members(checks.config, self._log)
            self._has_found_members = True
        self._use_members(checks.config)

    def _use_members(self, config: Config) -> None:
        """Derive the IDs that the member would have as a founder."""
        checks = self._checks
        self._attempt.derived_id, founds = joining.derived_ids(config)
        checks.config, checks.read.status = config, replace(checks.read.status, founds=founds)

    def _follow_srv_records(self) -> None:
        """Take corrected records, unless they would hide a cluster that has this member."""
        checks, own = self._checks, self._checks.status()
        if self._lookup is not None:
            if not self._lookup.done():
                return
            found = self._lookup.result()
            old, new = (
                set[str]().union(*joining.listed_members(one).values()) for one in (checks.config, found)
            )
            dropped = filter(None, map(self._attempt.responses.get, old - new))
            if old != new and not any(entry_for(own, peer) and not peer.is_pristine for peer in dropped):
                self._log.info("the SRV records have changed", initial_cluster=found.initial_cluster)
                self._use_members(found)
                checks.read.at = checks.time()
        self._lookup = asyncio.create_task(self._look_up_again())

    async def _look_up_again(self) -> Config:
        checks = self._checks
        await asyncio.sleep(checks.election_seconds)
        with suppress(ConfigError, BootstrapError):
            flags = replace(self._flags, initial_cluster=checks.config.initial_cluster)
            return await checks.host.find_members(flags, Logger(()))
        return checks.config

    async def _open(self, joined: JoinedCluster | None = None, *, is_forced: bool = False) -> OpenedFiles:
        checks, read = self._checks, self._checks.read
        config = replace(checks.config, force_new_cluster=is_forced)
        parts = read.parts = await checks.host.open_files(config, joined)
        history, store = inspection.history_of(parts, self._records), parts.store
        restored = store.revision - store.applied.index  # an entry adds at most one revision
        checks.exchange.skipped_revision = restored if 1 < restored < store.compact_revision else 0
        if self._records.will_skip_revisions:  # no member of etcd can follow
            checks.exchange.skipped_revision = MAX_MAIN
        read.status, read.removed = inspection.describe(read.status, parts, history)
        return parts

    def _close(self) -> None:
        parts, self._checks.read.parts = self._checks.read.parts, None
        if parts is not None:
            parts.close()
            self._attempt.listing = self._records.listing()

    async def _start(self, start: states.Start, fault: str) -> None:
        read, self._checks.started = self._checks.read, start
        parts = read.parts or await self._open()
        if start.term:
            self._log.info("all voters have responded, so the member keeps its ID", reason=fault)
            parts.raft.distrust_disk(start.term, start.floor)
        else:
            read.condition = FileCondition()

    async def _found(self, cluster_id: int) -> None:
        self._log.info("founding a new cluster, because no listed member has data")
        checks, read = self._checks, self._checks.read
        checks.config = replace(checks.config, founding_id=cluster_id)
        read.status = replace(read.status, is_pristine=True, cluster_id=cluster_id)
        read.condition = FileCondition()
        await self._open()

    async def _create(self, cluster_id: int, member_id: int, members: tuple[MemberInfo, ...]) -> None:
        checks = self._checks
        checks.forget_files()
        checks.read.condition = FileCondition()
        checks.enter(planner.after_admission(checks.state))
        local = next(one for one in members if one.id == member_id)
        await self._open(JoinedCluster(cluster_id, local, tuple(one for one in members if one is not local)))

    async def _join(self, join: states.Join, fault: str) -> None:
        checks = self._checks
        self._close()
        request = checks.prepare_join(join, is_running=False)
        self._replaced_id = join.replaces or self._replaced_id
        if join.asked.has_seen_serve(join.replaces):
            self._namesake_id = join.replaces
        if not (request.former_id or checks.config.auto_join):
            # The leader refuses a former ID that an operator has removed meanwhile.
            request = replace(request, former_id=self._replaced_id)
        admitted = await checks.send(request, join.asked)
        if self._directory() is not Directory.SAME:
            return
        member_id = request.member_id
        self._log.info("the cluster has added this member as a learner", local_member_id=hex_id(member_id))
        if failpoint.enabled:
            failpoint.hit("repair_after_admission")
        is_repair = checks.read.condition.files in (FileState.DAMAGED, FileState.OUTDATED)
        if (folder := checks.set_aside.move(fault, is_repair=is_repair)) is not None:
            self._log.warn("set the member's old files aside", path=str(folder), reason=fault)
        checks.set_aside.prune()
        await self._create(admitted.cluster_id, member_id, admitted.members)
        if self._attempt.has_missing_files and self._namesake_id:
            checks.empty_join = EmptyJoin(checks.host.files.wall_clock(), self._namesake_id)
            with suppress(OSError):  # a restart then forgets it
                self._records.save_empty_join(checks.empty_join)
