"""Exchanges statuses with the other members, from the moment at which the peer port is bound.

A request carries the sender's status and the response the receiver's. Decisions rest only on responses,
because any process can call, but only one can respond at a member's address.

While all members are healthy and only their logs grow, there is nothing to decide, but each member still
learns what the others have promised. One request between two members serves both for that.
"""

import asyncio
from collections.abc import Callable, Container, Iterable, Mapping, Sequence
from contextlib import suppress
from math import inf
from typing import Final, NamedTuple, final
from urllib.parse import unquote

from kvorum.advice.messages import obstacle_named
from kvorum.advice.obstacles import Obstacle
from kvorum.cluster.conf_changes import MemberInfo
from kvorum.cluster.forward import PeerResponse
from kvorum.cluster.peer.headers import sender_urls
from kvorum.member.integrity.advice import ObstacleError
from kvorum.member.integrity.comparison import caller_counts, entry_for, unconfirmed_peers
from kvorum.member.integrity.status import (
    BLANK,
    FOREIGN,
    JOIN_PATH,
    OBSTACLE_HEADER,
    STATUS_PATH,
    Admitted,
    FileState,
    JoinRequest,
    PeerStatus,
    Promise,
    Urls,
)
from kvorum.member.start.joining import fetch_cluster
from kvorum.net.http1.client import HttpClient
from kvorum.net.http1.types import APPLICATION_JSON, HttpRequest, HttpResponse, error_response
from kvorum.runtime.timers import next_period
from kvorum.server.maintenance import peer_hashes

_MAX_CALLERS: Final = 32
_IDLE_SURVEYS: Final = 10
"""A healthy cluster makes one in so many surveys. A member whose status changes calls at once."""
IDLE_CONNECTION_TIMEOUTS: Final = 1.5 * _IDLE_SURVEYS
"""Election timeouts for which an unused connection is kept, so that a survey needs no TLS handshake."""
_OVERDUE_TIMEOUTS: Final = 1.02
"""Election timeouts after a peer's request at which its next one is overdue. Timers and networks jitter."""
_GRACE_TIMEOUTS: Final = 0.1
"""Election timeouts for which slower peers are still heard once the responses are enough."""
_REDIAL_TIMEOUTS: Final = 0.5
_MAX_TEXT: Final = 500
"""The longest part of a refusal that is shown, because any server may have sent it."""


class NotAdmittedError(ObstacleError):
    """The request to join has not succeeded yet. The text says what it waits for."""


class Responses(NamedTuple):
    statuses: list[PeerStatus]
    silent: dict[Urls, str]
    """The members that gave no status, each with the reason."""
    callers: Sequence[PeerStatus] = ()
    """The statuses from addresses that the member knows only because it was called from there."""


type IsEnough = Callable[[Responses], bool]
"""Returns whether an exchange may end, although some of the members that seem silent may still respond."""


class WaitingPeer(NamedTuple):
    """Another process that has said what it waits for. The times are those of the event loop."""

    status: PeerStatus
    since: float
    heard_at: float


def _may_list(peer: PeerStatus, own: PeerStatus) -> bool:
    """Return whether a peer's member list has this member, or is unknown."""
    return not peer.members or entry_for(own, peer) is not None


def _is_healthy(own: PeerStatus, responses: Responses) -> bool:
    """Return whether all members follow one leader and need nothing. They would call if that changed."""
    if responses.silent or responses.callers:
        return False
    members = own, *responses.statuses
    return all(
        member.is_current and member.leader == own.leader and not member.is_damaged for member in members
    )


def _addresses_in(statuses: Iterable[PeerStatus]) -> list[Urls]:
    return [member.peer_urls for status in statuses for member in status.members]


def _linked(statuses: Sequence[PeerStatus], given: Iterable[Urls]) -> Sequence[PeerStatus]:
    """Return the statuses that member lists link to the given addresses, or all if those are silent.

    The members of a cluster list each other, so one wrong response would otherwise lead to them for ever.
    """
    urls, linked = set[str]().union(*given), list[PeerStatus]()
    if not any(peer.address in urls for peer in statuses):
        return statuses
    for _ in statuses:
        for peer in statuses:
            named = {peer.address}.union(peer.peer_urls, *_addresses_in([peer]))
            if peer not in linked and not named.isdisjoint(urls):
                linked.append(peer)
                urls |= named
    return linked


@final
class StatusExchange:
    """This member's side of the exchange.

    Args:
        timeout_seconds: the election timeout, which is also the longest wait at one URL.
        own: returns this member's status.
        is_removed: returns whether this member's data says that a member was removed.
    """

    def __init__(
        self,
        client: HttpClient,
        timeout_seconds: float,
        *,
        own: Callable[[], PeerStatus],
        is_removed: Callable[[int], bool],
    ) -> None:
        self._client: Final = client
        self._timeout_seconds: Final = timeout_seconds
        self.own: Final = own
        self._is_removed: Final = is_removed
        self.heard: Callable[[PeerStatus, PeerStatus], None] = lambda _own, _peer: None
        """Is called at once with this member's current status and each status of another process."""
        self._callers: Final[dict[Urls, None]] = {}
        """The members with data that have contacted this one. Its flags may not list them."""
        self._listed_as: Final[dict[str, int]] = {}
        """By the address of a caller, the ID under which it last listed this member while that waited."""
        self.last = Responses([], {})
        self._healthy_as: PeerStatus | None = None
        """This member's status at the last survey, if all was healthy and no peer has changed since."""
        self._skipped = 0
        self._dialed_at = -inf
        self._told: dict[str, Promise] = {}
        """By address, this member's last promise that a peer has received."""
        self._will_call: Final[dict[str, asyncio.TimerHandle]] = {}
        """By address, the peers that make the request for both, each with a timer for its next request."""
        self._awaited: Final[set[str]] = set()
        """The addresses that the last check has left out for that reason, until they call."""
        self._resting: asyncio.Future[None] | None = None
        self._just_failed: dict[str, str] = {}
        """Why addresses gave ``share_promises`` no response. The survey must not wait for them again."""
        self.aliases: Final[dict[str, None]] = {}
        """The URLs at which this process last reached itself, although its flags spell them differently."""
        self.waiting: Final[dict[int, WaitingPeer]] = {}
        """By ``joins_as``, the most recently heard one last."""
        self.skipped_revision = 0
        """A compacted revision that every member of the same restore has had from the beginning, or 0."""

    def answer(self, request: HttpRequest) -> HttpResponse:
        """Answer ``/members/standing``. A GET has no status in its body."""
        own = self.own()
        if request.body:
            try:
                sender = PeerStatus.decode(request.body)
            except ValueError as error:
                return error_response(400, str(error))
            if sender.run and sender.joins_as != own.joins_as:
                self._called_by(sender, own)
            if self._is_removed(sender.member_id):
                own = own.changed(has_removed_asker=True)
        return HttpResponse(200, own.encode(), (APPLICATION_JSON,))

    def _called_by(self, sender: PeerStatus, own: PeerStatus) -> None:
        if sender.state != BLANK and _may_list(sender, own):
            self._note_caller(sender.peer_urls)
        known = next(filter(sender.continues, self.last.statuses), None) if self._healthy_as else None
        if known is None:
            self._healthy_as = None
            self._note(own, sender)
            return
        self._note(own, sender.changed(address=known.address))  # this very process has responded there
        self._told[known.address] = own.promise
        if sender.member_id < own.member_id:  # otherwise each could wait for the other's request
            self._expect_call(known.address)

    def _expect_call(self, address: str) -> None:
        self._awaited.discard(address)
        if (timer := self._will_call.get(address)) is not None:
            timer.cancel()
        seconds = _OVERDUE_TIMEOUTS * self._timeout_seconds
        self._will_call[address] = asyncio.get_running_loop().call_later(seconds, self._overdue, address)

    def _overdue(self, address: str) -> None:
        del self._will_call[address]
        if address in self._awaited and self._resting is not None and not self._resting.done():
            self._resting.set_result(None)

    async def rest(self) -> None:
        """Wait an election timeout, or until a request on which the last check has relied is overdue."""
        if self._awaited <= self._will_call.keys():
            self._resting = next_period(self._timeout_seconds)
            await self._resting
        self._awaited.clear()

    def refuse_raft(self, request: HttpRequest) -> HttpResponse:
        """Answer any other request while Raft does not run. Its sender shows that a cluster exists."""
        self.note_sender(request)
        return error_response(503, "the member has not joined a cluster yet")

    def note_sender(self, request: HttpRequest) -> None:
        """Ask the sender of a refused request for its status, from the next survey on."""
        if (sender := sender_urls(request)) is not None:
            self._note_caller(tuple(map(str, sender[1])))
            self._healthy_as = None

    def _note_caller(self, urls: Urls) -> None:
        if urls:
            self._callers[tuple(sorted(urls))] = None
        if len(self._callers) > _MAX_CALLERS:
            del self._callers[next(iter(self._callers))]

    def _note(self, own: PeerStatus, peer: PeerStatus) -> None:
        known, now = self.waiting.pop(peer.joins_as, None), asyncio.get_running_loop().time()
        if peer.waits_for:
            since = known.since if known else now
            self.waiting[peer.joins_as] = WaitingPeer(peer, since, now)
            if len(self.waiting) > _MAX_CALLERS:
                del self.waiting[next(iter(self.waiting))]
        self.heard(own, peer)

    async def share_promises(self, own: PeerStatus) -> bool:
        """Replace a survey while only the logs grow. Returns False if a survey is needed."""
        healthy, due = self._healthy_as, []
        if healthy is None or self._skipped + 1 >= _IDLE_SURVEYS or not own.continues(healthy):
            return False
        for peer in self.last.statuses:
            if peer.marks[-1:] != own.marks[-1:]:  # longer logs could then show a conflict
                return False
            if self._told.get(peer.address) == own.promise:
                continue
            if peer.address in self._will_call:
                self._awaited.add(peer.address)
            else:
                due.append(peer)
        self._skipped += 1
        results = await asyncio.gather(*(self.ask([peer.address], own=own) for peer in due)) if due else []
        for peer, result in zip(due, results, strict=True):
            self._told[peer.address] = own.promise
            if isinstance(result, str):
                self._just_failed[peer.address] = result
            if isinstance(result, str) or not result.continues(peer):
                self._healthy_as = None
        return self._healthy_as is not None

    def redial(self) -> None:
        """Let the next survey use new connections. A kept one may be from when an address was wrong."""
        now = asyncio.get_running_loop().time()
        if now >= self._dialed_at + _REDIAL_TIMEOUTS * self._timeout_seconds:
            self._dialed_at = now
            self._client.redial()

    async def survey(self, known: Sequence[Urls], is_enough: IsEnough | None = None) -> Responses:
        """Ask the known addresses and the callers. Without a leader, also ask the members that they list."""
        own, called_from = self.own(), list(self._callers)
        self._skipped = (self._skipped + 1) % _IDLE_SURVEYS if own == self._healthy_as else 0
        if self._skipped:
            return self.last
        self._healthy_as, others = own, called_from.copy()
        failed, self._just_failed = self._just_failed, {}
        if not own.leader:
            known = [*known, *_addresses_in(_linked(self.last.statuses, [*known, *called_from]))]
            others += _addresses_in(caller for caller in self.last.callers if caller_counts(own, caller))
        statuses, silent, _ = await self.ask_all([*known, *others], failed, is_enough)

        known_urls = {url for urls in known for url in urls}
        peers = [peer for peer in statuses if peer.address in known_urls or self._awaits_return(own, peer)]
        callers = [peer for peer in statuses if peer not in peers]
        self._forget_callers(own, called_from, statuses, silent)
        for urls in (own.peer_urls, own.entry.peer_urls if own.entry else ()):  # it need not reach itself
            silent.pop(tuple(sorted(urls)), None)
        self.last = Responses(peers, silent, callers)
        self._told = {peer.address: own.promise for peer in peers}
        if not _is_healthy(own, self.last):
            self._healthy_as = None
        return self.last

    async def with_removed(self, responses: Responses, former: Sequence[Urls]) -> Responses:
        """Add the members at former addresses that were removed as unreachable, and have been forced since.

        Neither side of such a partition dials the other, so both would keep serving after it has healed.
        """
        own = self.own()
        listed = {url for urls in _addresses_in([own]) for url in urls}
        found = (await self.ask_all(filter(listed.isdisjoint, former if own.returning else ()))).statuses
        forced = [peer for peer in found if own.lets_return(peer) and peer.has_removed_asker]
        return responses._replace(statuses=responses.statuses + forced)

    def _awaits_return(self, own: PeerStatus, caller: PeerStatus) -> bool:
        """Note under which ID a caller lists a waiting member, and return whether it is replacing that ID.

        Between a removal or a forced start and the addition, no list has the member. It must not forget its
        cluster then, and found another one.
        """
        if own.is_running or not caller.is_at_listed_address:
            return False
        if entry := entry_for(own, caller):
            self._listed_as[caller.address] = entry.id
        return self._listed_as.get(caller.address) in caller.returning

    def _forget_callers(
        self, own: PeerStatus, asked: Sequence[Urls], statuses: Sequence[PeerStatus], silent: Container[Urls]
    ) -> None:
        """Forget the callers that no longer list this member."""
        listing = {
            peer.address for peer in statuses if _may_list(peer, own) or self._awaits_return(own, peer)
        }
        for urls in asked:
            may_have_the_data = urls in silent and not own.is_running
            if listing.isdisjoint(urls) and not may_have_the_data:
                self._callers.pop(urls, None)

    async def ask_all(
        self,
        contacts: Iterable[Sequence[str]],
        failed: Mapping[str, str] = {},
        is_enough: IsEnough | None = None,
    ) -> Responses:
        """Ask several members at once. Each process counts once, and this one never."""
        unique = dict.fromkeys(tuple(sorted(urls)) for urls in contacts)
        asking = {urls: asyncio.create_task(self.ask(urls, failed)) for urls in unique}
        try:
            while is_enough and (pending := [task for task in asking.values() if not task.done()]):
                await asyncio.wait(pending, return_when=asyncio.FIRST_COMPLETED)
                if is_enough(self._responses(asking)):
                    await asyncio.wait(pending, timeout=_GRACE_TIMEOUTS * self._timeout_seconds)
                    if is_enough(responses := self._responses(asking)):
                        return responses
            await asyncio.gather(*asking.values())
            return self._responses(asking)
        finally:
            for task in asking.values():
                task.cancel()

    def _responses(self, asking: Mapping[Urls, asyncio.Task[PeerStatus | str]]) -> Responses:
        responses = Responses([], {})
        known = {self.own().joins_as}
        for urls, task in asking.items():
            result = task.result() if task.done() else "no response yet"
            if isinstance(result, str):
                responses.silent[urls] = result
            elif result.state == FOREIGN or result.joins_as not in known:
                known.add(result.joins_as)
                responses.statuses.append(result)
        return responses

    async def ask(
        self, urls: Sequence[str], failed: Mapping[str, str] = {}, own: PeerStatus | None = None
    ) -> PeerStatus | str:
        """Return the status of the process at some URLs, or why there is no response.

        ``failed`` has the reasons for URLs that need not be tried. ``own`` is this member's status, if the
        caller has just computed it.
        """
        reason = "it has no URL"
        for url in urls:
            if url in failed:
                reason = failed[url]
                continue
            sent = own or self.own()
            try:
                peer = await self._ask_at(url, sent)
            except (OSError, ValueError) as error:
                self.aliases.pop(url, None)
                reason = str(error) or "no response in time"
                continue
            peer = peer.changed(address=url, is_removed=self._is_removed(peer.member_id))
            if peer.joins_as != sent.joins_as:
                self.aliases.pop(url, None)
                self._note(self.own(), peer)  # its own status may have changed during the request
            elif url not in sent.peer_urls:
                self.aliases[url] = None
            return peer
        return reason

    async def _ask_at(self, url: str, own: PeerStatus) -> PeerStatus:
        client, seconds = self._client, self._timeout_seconds
        answer = await client.post(url, STATUS_PATH, own.encode(), timeout_seconds=seconds, repeatable=True)
        if answer.status == 200 and (status := PeerStatus.decode(answer.body)).run:
            return status
        try:
            cluster = await fetch_cluster(url, client, seconds)
        except ValueError:
            raise ValueError(
                f"{url} is not the peer port of a member (HTTP status {answer.status})"
            ) from None
        local = next((one for one in cluster.members if url in one.peer_urls), MemberInfo(0, (url,)))
        return PeerStatus(
            name=local.name or url,
            peer_urls=local.peer_urls,
            state=FOREIGN,
            member_id=local.id,
            cluster_id=cluster.id,
            stays_learner=True,
            members=cluster.members,
            has_removed_asker=all(one.id != own.member_id for one in cluster.members),
            has_quorum=own.files is FileState.COPY and await self._serves_read(url),
            lacks_bump=local.id in unconfirmed_peers(own) and await self._lacks_bump(url),
        )

    async def _lacks_bump(self, url: str) -> bool:
        """Return whether a member of etcd was restored with a smaller bump, as its tool does by default."""
        if not self.skipped_revision:
            return False
        body = b'{"revision":%d}' % self.skipped_revision
        answer = await self._client.request(
            "GET", url, peer_hashes.PATH, body=body, timeout_seconds=self._timeout_seconds
        )
        return peer_hashes.FUTURE_REVISION.encode() in answer.body

    async def _serves_read(self, url: str) -> bool:
        """Return whether a member of etcd has a quorum. From 3.5 on, it needs one to answer this request."""
        with suppress(OSError):
            answer = await self._client.get(url, "/downgrade/enabled", timeout_seconds=self._timeout_seconds)
            return answer.status == 200
        return False

    async def request(self, request: JoinRequest, asked: PeerStatus, timeout_seconds: float) -> Admitted:
        """Send a request to join. Raises NotAdmittedError if it is refused, or if the outcome is unknown."""
        try:
            answer = await self._post_while_alive(asked, request.encode(), timeout_seconds)
            if answer.status == 200:
                with suppress(ValueError):
                    return Admitted.decode(answer.body)
        except (OSError, ValueError) as error:
            raise NotAdmittedError(f"{asked.name} does not respond: {str(error) or 'timeout'}") from None
        cause = f"{asked.name} says: {answer.body[:_MAX_TEXT].decode('utf-8', 'replace').strip()}"
        obstacle, _, named = answer.header(OBSTACLE_HEADER)[:_MAX_TEXT].partition(" ")
        raise NotAdmittedError(cause, obstacle_named(obstacle) or Obstacle.PASSING, unquote(named))

    async def _post_while_alive(self, asked: PeerStatus, body: bytes, seconds: float) -> PeerResponse:
        """Send a request to join, but wait only while the same process still answers other requests.

        A machine that loses its power closes no connection. The cluster may lack a voter meanwhile.
        """
        url = asked.address
        posting = asyncio.ensure_future(self._client.post(url, JOIN_PATH, body, timeout_seconds=seconds))
        try:
            while not (await asyncio.wait([posting], timeout=self._timeout_seconds))[0]:
                there = await self.ask([url])
                if not posting.done() and (isinstance(there, str) or there.joins_as != asked.joins_as):
                    raise TimeoutError
            return posting.result()
        finally:
            if not posting.cancel() and not posting.cancelled():
                posting.exception()  # or asyncio would log it
