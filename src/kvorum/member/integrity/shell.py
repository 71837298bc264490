"""Connects ``planner.py`` to one run of a member, real or simulated.

``start_check.py`` observes and acts until Raft may start, and ``watch.py`` from then on. This module has what
lasts through both: the planner's state, what the member tells its peers, and its request for a new ID.
"""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field, replace
from typing import Final, final

from kvorum.advice.findings import Finding
from kvorum.advice.obstacles import Obstacle
from kvorum.advice.remedies import RemedyKind
from kvorum.cluster import request_ids
from kvorum.config.settings import Config
from kvorum.member.integrity import planner, states
from kvorum.member.integrity.exchange import NotAdmittedError, Responses, StatusExchange
from kvorum.member.integrity.monitor import Monitor, RunInThread
from kvorum.member.integrity.records import EmptyJoin, FileCondition, FileSystem, MemberRecords
from kvorum.member.integrity.self_repair.admission import Admission
from kvorum.member.integrity.self_repair.set_aside import SetAside
from kvorum.member.integrity.states import WITH_RAFT, Action, DataState, Decision, Observation, Wait
from kvorum.member.integrity.status import (
    STARTING,
    Admitted,
    FileState,
    JoinRequest,
    PeerStatus,
    Promise,
    Urls,
    fingerprint,
)
from kvorum.member.start import joining
from kvorum.member.start.bootstrap import JoinedCluster, OpenedFiles
from kvorum.net.http1.client import HttpClient
from kvorum.server.integrity import TABLE, Integrity
from kvorum.storage.damage import DamageError
from kvorum.telemetry.logging import Logger, hex_id
from kvorum.telemetry.problems import Problems

WAITING_PAUSE: Final = 0.5
"""Election timeouts between two checks of a member that waits."""


class RetiredError(DamageError):
    """The member must not continue as it is. The planner's text has the remedy, if there is one."""

    remedy = ""


@final
@dataclass(frozen=True, kw_only=True)
class ChecksHost:
    """What the checks run on."""

    client: HttpClient
    files: FileSystem
    open_files: Callable[[Config, JoinedCluster | None], Awaitable[OpenedFiles]]
    """Opens or creates the member's files, as ``Bootstrap.open`` does."""
    find_members: Callable[[Config, Logger], Awaitable[Config]]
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
@dataclass
class DirectoryReading:
    """What a member has found when it last read its directory."""

    status: PeerStatus
    at: float
    condition: FileCondition = field(default=FileCondition(FileState.UNREAD))
    addresses: list[Urls] = field(default_factory=list)
    """The other members, by the files."""
    seen: dict[int, Promise] = field(default_factory=dict)
    removed: set[int] = field(default_factory=set)
    parts: OpenedFiles | None = None
    """The files while they are open. A member that waits closes them, so that they can be replaced."""


@final
class IntegrityChecks:
    """Pass it to ``StartCheck``, and then to ``Watch``."""

    def __init__(self, config: Config, host: ChecksHost, log: Logger) -> None:
        self.config = config
        self.host: Final = host
        self.log: Final = log
        self.time: Final = asyncio.get_running_loop().time
        self.election_seconds: Final = config.election_timeout_ms / 1000
        self.records: Final = MemberRecords(config, host.files)
        self.set_aside: Final = SetAside(config, host.files, self.records)
        self.problems: Final = Problems(log, self.time)
        """The problems of the member while it has no node."""
        self.exchange: Final = StatusExchange(
            host.client, self.election_seconds, own=self.status, is_removed=self._is_removed
        )
        self.integrity: Final = Integrity()
        """The causes that this and the other checks have found. The node reads its permissions there."""
        self.waits: list[Wait] = []
        self.rejoins = False
        """Whether the member has ended in order to begin again. Its owner must then start another one."""
        self.monitor: Monitor | None = None
        self.admission: Admission | None = None
        self.stays_learner = config.stays_learner
        self.joins_as = self.new_id()
        self.empty_join: EmptyJoin | None = None
        self.started = states.Start()
        self.told_removed_at: float | None = None
        self.forget_files()
        self.enter(planner.FIRST)

    def forget_files(self) -> None:
        config = self.config
        process = PeerStatus(
            name=config.name,
            peer_urls=tuple(map(str, config.advertise_peer_urls)),
            state=STARTING,
            token=fingerprint(config.initial_cluster_token),
            run=self.host.new_id(),
            admits=config.manages_membership,
            calls=True,
        )
        self.read = DirectoryReading(process, self.time())

    def new_id(self) -> int:
        """Return a random ID. That of a member which stays a learner is like one from ``member add``."""
        bits = self.host.new_id()
        return bits if self.stays_learner else request_ids.self_chosen_id(bits)

    def age(self, since: float) -> float:
        """Return the election timeouts since a time."""
        return (self.time() - since) / self.election_seconds

    # --- observing ------------------------------------------------------------------------------------------

    def status(self) -> PeerStatus:
        """Return what this member says about itself now."""
        read, monitor = self.read, self.monitor
        status = read.status if monitor is None else monitor.describe(read.status)
        # A founder only repeats what another one waits for, and a running member tells doctor itself.
        told = [one.why for one in self.waits if self._is_told_to_peers(one)]
        return status.changed(
            state=states.announced(self.state, read.condition.files, has_raft=monitor is not None),
            joins_as=self.joins_as,
            peer_urls=(*status.peer_urls, *(self.exchange.aliases if status.member_id else ())),
            waits_for="; ".join(one.cause for one in told),
            obstacle=told[0].obstacle.name if told and told[0].obstacle else "",
            advice=" ".join(one.advice for one in told if one.is_urgent),
            may_found=self.state is DataState.FOUNDING,
            files=read.condition.files,
            is_damaged=status.is_damaged or read.condition.files is FileState.DAMAGED,
            has_joined_empty=self.empty_join is not None and self.set_aside.is_recent(self.empty_join.at),
            has_recovered=bool(self.started.term),
            leader=status.leader if self.state in WITH_RAFT and self.told_removed_at is None else 0,
            seen=dict(read.seen),
        )

    def _is_told_to_peers(self, wait: Wait) -> bool:
        if self.monitor is None:
            return self.state is not DataState.FOUNDING
        return wait.kind in ("", states.JOIN) and any(
            one.kind is RemedyKind.CHOOSE for one in wait.why.remedies
        )

    def _is_removed(self, member_id: int) -> bool:
        is_applied = self.monitor is not None and self.monitor.node.cluster.is_removed(member_id)
        return is_applied or member_id in self.read.removed

    def contacts(self) -> list[Urls]:
        """Return the addresses of the other members in the flags, and from earlier runs."""
        return joining.listed_peer_urls(self.config) + self.read.addresses

    def observe(self, own: PeerStatus, responses: Responses, directory: states.Directory) -> Observation:
        """Return the facts that count both before and after the start of Raft."""
        config, read, listed = self.config, self.read, joining.listed_members(self.config)
        may_repair = config.manages_membership and (own.is_damaged or not own.is_running)
        has_removed = read.removed or (read.parts and read.parts.cluster.removed)
        # An embedded member has ``start/listed_peers.py`` instead.
        has_been_alone = len(own.members) == 1 and not (
            own.is_restored or has_removed or config.follows_peers
        )
        return Observation(
            own=own,
            peers=responses.statuses,
            callers=responses.callers,
            silent=responses.silent,
            age=self.age(read.at),
            directory=directory,
            fault=read.condition.fault or f"the cluster has removed the member {hex_id(own.member_id)}",
            has_been_alone=has_been_alone,
            auto_join=config.auto_join,
            auto_repair=config.auto_repair,
            listed_names=tuple(listed),
            aliases=(*listed.get(config.name, ()), *self.exchange.aliases),
            only_joins=config.initial_cluster_state == "existing",
            stays_learner=self.stays_learner,
            move_obstacle=self.set_aside.obstacle_to_moving() if may_repair else "",
            repair_limit=self.set_aside.limit_of_repairs() if may_repair else "",
        )

    # --- acting ---------------------------------------------------------------------------------------------

    def enter(self, decision: Decision) -> tuple[Action, ...]:
        """Take the state that the planner has decided on, and return the actions that remain to be done."""
        self.state = decision.state
        self._report_cause()
        return decision.actions

    def _report_cause(self) -> None:
        found = states.cause_of(self.state, self.read.condition.files)
        for cause in states.CAUSES if self.state is not DataState.ENDED else ():
            self.integrity.update(cause, holds=cause is found)

    def record(self, action: states.RecordState) -> None:
        records, condition = self.records, FileCondition(action.files, action.cause)
        self.read.condition = condition
        self._report_cause()
        if condition.files is FileState.DAMAGED:
            records.retire(condition.fault)
        else:
            member_id = self.read.status.member_id
            records.save_identity(records.identity()._replace(member_id=member_id, condition=condition))

    def stop_as_removed(self, why: Finding) -> None:
        self.host.stop_as_removed()
        fields = {"obstacle": why.obstacle and why.obstacle.name, "error": why.cause, "advice": why.advice}
        self.log.warn("the member stops, and keeps its files", fields)

    def set_waits(self, waits: list[Wait], problems: Problems, ended: str) -> dict[str, Finding]:
        """Clear the problems that have ended, and return those that the caller may report, by kind."""
        self.waits = waits
        if waits or self.state not in WITH_RAFT:
            self.exchange.redial()
        found = states.cause_of(self.state, self.read.condition.files)
        usual = (found and TABLE[found].problem) or states.JOIN
        current = {one.kind or usual: one.why for one in reversed(waits)}
        for kind in states.PROBLEMS:
            if kind not in current:
                problems.clear(kind, line=ended)
        if why := current.pop(states.REPAIR_LIMIT, None):  # unlike the others, it never ends in a moment
            problems.report(states.REPAIR_LIMIT, why.cause, wait=why)
        return current

    def prepare_join(self, join: states.Join, *, is_running: bool) -> JoinRequest:
        """Return the request for a new ID. Raises NotAdmittedError if the disk has no room for new files."""
        self.stays_learner = join.stays_learner
        is_spent = self.joins_as in join.asked.returning  # an earlier response was lost
        if is_spent or request_ids.is_self_chosen(self.joins_as) == join.stays_learner:
            self.joins_as = self.new_id()
        if obstacle := self.set_aside.make_room(with_database=is_running):
            raise NotAdmittedError(obstacle, Obstacle.OWN_DISK)
        return replace(
            self.request(self.joins_as), former_id=self.read.status.member_id, is_running=is_running
        )

    def request(self, member_id: int) -> JoinRequest:
        own = self.read.status
        return JoinRequest(member_id=member_id, name=own.name, peer_urls=own.peer_urls, token=own.token)

    async def send(self, request: JoinRequest, asked: PeerStatus) -> Admitted:
        return await self.exchange.request(request, asked, 3 * self.config.request_timeout.seconds)
