"""The leader's side of a join: removes the member's old ID, adds the new one as a learner, and promotes it.

Each step is an ordinary membership change, and the leader remembers nothing that a later leader needs. The
new member repeats its request until it has succeeded, so a crash between two steps only delays it.
"""

import asyncio
import math
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Final, NamedTuple, Protocol, final
from urllib.parse import quote

from kvorum import errors
from kvorum.advice.obstacles import Obstacle
from kvorum.cluster.conf_changes import Change, MemberInfo
from kvorum.cluster.reconfigure import parse_peer_urls
from kvorum.errors import EtcdError
from kvorum.member.integrity.exchange import StatusExchange
from kvorum.member.integrity.self_repair.admission_planner import (
    JoinRefusedError,
    LeaderView,
    UnverifiedError,
    next_change,
)
from kvorum.member.integrity.status import OBSTACLE_HEADER, Admitted, JoinRequest, PeerStatus
from kvorum.net.http1.types import APPLICATION_JSON, HttpRequest, HttpResponse, error_response
from kvorum.raft.rawnode import RawNode
from kvorum.runtime import failpoint
from kvorum.runtime.tasks import Tasks
from kvorum.server.node import Node
from kvorum.telemetry.logging import Logger, hex_id

_RESERVED_CHECKS: Final = 15
"""Election timeouts for which others wait for a member whose old ID is removed, but its new one not added."""
_VERIFIED_CHECKS: Final = 15
"""Election timeouts for which the result of a verification of the leader's files counts."""


class Absences(Protocol):
    """What the leader hears of each member, counted in election timeouts."""

    def hears(self, member_id: int) -> bool: ...
    def checks_without(self, member_id: int) -> int: ...


class AdmissionNeeds(NamedTuple):
    """What a leader needs of automatic maintenance and of the scrubber in order to admit members."""

    absences: Absences
    promote: Callable[[MemberInfo, str], Awaitable[None]]
    verify_files: Callable[[], Awaitable[str]]
    """Reads all files of the member, and returns why they may not be a good copy, or an empty text."""


@final
class Admission:
    """Answers the requests to join. ``listed`` are the names in ``--initial-cluster``."""

    def __init__(
        self,
        node: Node,
        raft: RawNode,
        exchange: StatusExchange,
        needs: AdmissionNeeds,
        log: Logger,
        listed: Iterable[str],
    ) -> None:
        self._node: Final = node
        self._cluster: Final = node.cluster
        self._raft: Final = raft
        self._exchange: Final = exchange
        self._absences, self._promote, self._verify_files = needs
        self._log: Final = log
        self._one_at_a_time: Final = asyncio.Lock()
        self._reserved = "", -math.inf
        """The name of the member whose old ID was removed last, and until when the others wait for it."""
        self._names: Final = {*listed, *(one.name for one in node.cluster.listed())} - {""}
        self._last_removal = 0, -math.inf
        """The ID of the last automatic removal, and until when running members wait for an absent one."""
        self._verifying: asyncio.Task[None] | None = None
        self._verified: dict[int, tuple[str, float]] = {}
        """By the ID of a damaged member, the result of the verification for it, and until when it counts."""
        self.steps_total: Final[Counter[str]] = Counter()
        """The completed membership changes, for the metrics."""

    def stop(self) -> None:
        """End a running verification."""
        if self._verifying is not None:
            self._verifying.cancel()

    async def answer(self, http_request: HttpRequest) -> HttpResponse:
        """Answer ``/members/join`` with the members, or with what the request must wait for."""
        try:
            request = JoinRequest.decode(http_request.body)
        except ValueError as error:
            return error_response(400, str(error))
        if self._one_at_a_time.locked():
            return error_response(503, "it is busy with another member's request")
        try:
            async with self._one_at_a_time:
                await self._step(request)
        except EtcdError as error:
            return error_response(503, error.message)
        except JoinRefusedError as refused:
            named = quote(refused.named, errors="replace")
            return error_response(503, str(refused), [(OBSTACLE_HEADER, f"{refused.obstacle.name} {named}")])
        admitted = Admitted(self._cluster.id, tuple(self._cluster.listed()))
        return HttpResponse(200, admitted.encode(), (APPLICATION_JSON,))

    async def _step(self, request: JoinRequest) -> None:
        node = self._node
        if request.token != self._exchange.own().token:
            raise JoinRefusedError(
                "its --initial-cluster-token is different, so this may be another cluster",
                Obstacle.OTHER_TOKEN,
            )
        if not node.position.is_leader:
            await self._take_over()
            raise errors.ERR_NOT_LEADER
        # A former leader, or one with unapplied changes, must not decide.
        await node.reader.linearizable_read()
        known = self._cluster.member(request.member_id)
        if known is None and request.is_caught_up:
            raise errors.ERR_MEMBER_NOT_FOUND
        if known is None:
            await self._replace(request)
        elif known.is_learner and request.is_caught_up:
            await self._promote(known, "it has joined and caught up")
            self.steps_total["promote"] += 1

    async def _take_over(self) -> None:
        """Ask for the leadership if the leader admits no members, as one of etcd does."""
        node = self._node
        leader = self._cluster.member(node.position.leader)
        status = "" if leader is None else await self._exchange.ask(leader.peer_urls)
        if isinstance(status, PeerStatus) and not status.admits and not self._cluster.is_learner:
            self._log.info("asking for the leadership, because the leader does not admit members")
            node.ready.run_or_stop_member(lambda: self._raft.transfer_leadership(self._cluster.local_id))
            node.ready.schedule_round()

    async def _replace(self, request: JoinRequest) -> None:
        """Remove the members that the new one replaces, and add it as a learner."""
        cluster = self._cluster
        urls = parse_peer_urls(request.peer_urls, cluster.version)
        if cluster.is_removed(request.member_id) or not (request.member_id and request.name):
            raise errors.ERR_MEMBER_NOT_FOUND
        peers = (await self._exchange.ask_all(one.peer_urls for one in cluster.others())).statuses
        applicant = await self._exchange.ask(urls)
        if isinstance(applicant, str):
            raise JoinRefusedError(
                f"it cannot reach the new member at {urls[0]}: {applicant}", Obstacle.UNREACHABLE
            )
        plan = partial(self._plan, replace(request, peer_urls=urls), applicant, peers)
        while not (change := plan()).is_addition:
            name = cluster.members[change.member_id].name
            await self._commit(change, plan)
            self._reserved = request.name, self._checks_from_now(_RESERVED_CHECKS)
            self.steps_total["remove"] += 1
            self._log.warn("removed a member that joins anew", name=name, member_id=hex_id(change.member_id))
        if failpoint.enabled:
            failpoint.hit("repair_before_addition")
        await self._commit(change, plan)
        self._reserved = "", -math.inf
        self.steps_total["add"] += 1
        self._log.info("added a member that joins", name=request.name, member_id=hex_id(request.member_id))

    async def _commit(self, change: Change, plan: Callable[[], Change]) -> None:
        """Make a change, unless another one for which it has to wait makes it wrong."""

        def check() -> None:
            with suppress(JoinRefusedError):  # the next request gets the reason
                if plan() == change:
                    return
            raise EtcdError(errors.FAILED_PRECONDITION, "the members have changed meanwhile")

        await self._node.reconfigure.change_as_leader(change, check)

    def _plan(self, request: JoinRequest, applicant: PeerStatus, peers: Sequence[PeerStatus]) -> Change:
        """Return the next change by what the leader knows now. Raises JoinRefusedError."""
        cluster, now = self._cluster, self._node.timers.time()
        self._verified = {one: result for one, result in self._verified.items() if now < result[1]}
        failure, _ = self._verified.get(request.former_id, (None, 0.0))
        view = LeaderView(
            own=self._exchange.own(),
            applicant=applicant,
            peers=peers,
            removed=cluster.removed,
            heard=set(filter(self._absences.hears, cluster.members)),
            absences={one: self._absences.checks_without(one) for one in cluster.members},
            max_learners=cluster.max_learners,
            reserved_for=self._reserved[0] if now < self._reserved[1] else "",
            expected=self._expected() if request.is_running else "",
            is_verified=failure == "",
        )
        try:
            return next_change(request, view)
        except UnverifiedError as unverified:
            if failure is None and (self._verifying is None or self._verifying.done()):
                self._verifying = Tasks(self._log).spawn(self._verify(request.former_id))
            raise JoinRefusedError(f"{unverified}: {failure}" if failure else str(unverified)) from None

    async def _verify(self, member_id: int) -> None:
        self._log.info("verifying the files before a damaged voter is replaced", member_id=hex_id(member_id))
        failure = await self._verify_files()
        self._verified[member_id] = failure, self._checks_from_now(_VERIFIED_CHECKS)

    def _checks_from_now(self, checks: int) -> float:
        return self._node.timers.time() + checks * self._node.options.election_seconds

    def _expected(self) -> str:
        """Return for a while a member that an earlier leader may have removed so that it joins anew."""
        cluster = self._cluster
        absent = self._names - {one.name for one in cluster.listed()}
        if not (absent and cluster.returning):
            return ""
        if self._last_removal[0] != (last := next(reversed(cluster.returning))):
            self._last_removal = last, self._checks_from_now(_RESERVED_CHECKS)
        return min(absent) if self._node.timers.time() < self._last_removal[1] else ""
