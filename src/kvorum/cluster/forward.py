"""Requests that a follower forwards to the leader outside Raft: HTTP requests to the leader's peer port.

Only the leader can renew leases and report their remaining TTL, and only the leader knows whether a learner
has caught up. So a follower forwards these calls. A lease request is retried if the leader changed, was
unreachable, or was not ready. A promotion is retried only if the leader certainly did not receive it. Each
call has a deadline. Source: etcd ``v3_server.go`` (waitLeader, LeaseRenew), ``server.go`` (PromoteMember),
``cluster_util.go`` (promoteMemberHTTP).
"""

import asyncio
from collections import deque
from collections.abc import Sequence
from functools import partial
from typing import Final, Protocol, final

from kvorum import errors
from kvorum.base import limits
from kvorum.cluster.conf_changes import MemberInfo, read_response
from kvorum.cluster.membership import Cluster
from kvorum.cluster.peer.headers import PROTOBUF_CONTENT
from kvorum.errors import EtcdError
from kvorum.net.http1.client_connection import Headers, NotSentError
from kvorum.runtime.timers import Timers, pause

PROMOTE_PATH: Final = "/members/promote/"
_NEXT_URL_SECONDS: Final = 0.25
"""How long a URL of the leader may be silent before the next one is tried, too, as in RFC 8305. The
shortest lease expires if its renewal waits much longer than a second (etcd: the dial timeout, each time)."""

LEASE_NOT_FOUND: Final = "lease not found"
NOT_PRIMARY: Final = "not a primary lessor"
NOT_FOUND_TEXT: Final = "membership: ID not found"
NOT_LEARNER_TEXT: Final = "membership: can only promote a learner member"
"""etcd's error texts on the peer port, which carries no error codes."""


class UnknownOutcomeError(Exception):
    """The leader received a request that must not be sent twice, and its result is unknown."""


class PeerResponse(Protocol):
    """A complete HTTP response (``http1.client.ClientResponse``)."""

    @property
    def status(self) -> int:
        """The HTTP status code."""

    @property
    def body(self) -> bytes:
        """The whole body."""

    def header(self, name: str) -> str:
        """Return a header's first value, or an empty string."""


class PeerHttpClient(Protocol):
    """Sends requests to other members' peer URLs (``http1.client.HttpClient``).

    Each method raises OSError, or ValueError for an invalid URL.
    """

    async def get(
        self, url: str, path: str, *, headers: Sequence[tuple[str, str]] = (), timeout_seconds: float = 5.0
    ) -> PeerResponse:
        """Send a GET request."""

    async def post(
        self,
        url: str,
        path: str,
        body: bytes = b"",
        *,
        headers: Sequence[tuple[str, str]] = (),
        timeout_seconds: float = 5.0,
        repeatable: bool = False,
    ) -> PeerResponse:
        """Send a POST request; ``repeatable`` says whether the member may safely execute it twice."""


class Follower(Protocol):
    """Knows the current leader (``server/position.py``)."""

    leader: int
    """The leader's ID; 0 if there is none."""


@final
class LeaderClient:
    """Sends requests to the current leader.

    Args:
        timeout_seconds: the time limit of a call including all attempts (etcd: ReqTimeout).
    """

    def __init__(
        self,
        cluster: Cluster,
        member: Follower,
        client: PeerHttpClient,
        timers: Timers,
        *,
        timeout_seconds: float,
    ) -> None:
        self._cluster: Final = cluster
        self._member: Final = member
        self._client: Final = client
        self._timers: Final = timers
        self.timeout_seconds: Final = timeout_seconds
        self._working_url = ""

    def leader(self) -> MemberInfo | None:
        """Return the leader, or None if there is none or this member is the leader."""
        leader = self._member.leader
        return None if leader == self._cluster.local_id else self._cluster.member(leader)

    async def post(
        self, path: str, body: bytes, timeout_seconds: float, *, headers: Headers = (), optional: bool = False
    ) -> PeerResponse | None:
        """Send the leader a request that may be repeated. Returns None without another leader or a response.

        The URL that has worked last gets the request first. If it fails or is slow, the next URL gets it as
        well. So a URL that drops packets delays only one request, and briefly. A URL may lead to a web
        server or to another member, so a refusal counts only if there is no better response.

        Args:
            path: the path of the request.
            body: its message.
            timeout_seconds: the limit for each URL.
            headers: further headers.
            optional: whether a leader may lack the path, so that any 404 counts at once.
        """
        leader = self.leader()
        if leader is None:
            return None
        if len(leader.peer_urls) == 1:
            return await self._post_to(leader.peer_urls[0], path, body, headers, timeout_seconds)
        untried = deque(sorted(leader.peer_urls, key=self._working_url.__ne__))
        doubtful: PeerResponse | None = None
        attempts: dict[asyncio.Task[PeerResponse | None], str] = {}
        try:
            while untried or attempts:
                if untried:
                    url = untried.popleft()
                    posting = self._post_to(url, path, body, headers, timeout_seconds)
                    attempts[asyncio.create_task(posting)] = url
                delay: asyncio.Future[PeerResponse | None] = asyncio.get_running_loop().create_future()
                if untried:
                    self._timers.call_later(_NEXT_URL_SECONDS, partial(delay.set_result, None))
                await asyncio.wait([delay, *attempts], return_when=asyncio.FIRST_COMPLETED)
                for attempt in [one for one in attempts if one.done()]:
                    url = attempts.pop(attempt)
                    if (response := attempt.result()) is None:
                        continue
                    if _is_from_leader(response):
                        self._working_url = url
                        return response
                    if optional and response.status == 404:
                        return response
                    doubtful = doubtful or response
        finally:
            for attempt in attempts:
                attempt.cancel()
        return doubtful

    async def _post_to(
        self, url: str, path: str, body: bytes, headers: Headers, timeout_seconds: float
    ) -> PeerResponse | None:
        headers = [PROTOBUF_CONTENT, *headers] if body else headers
        try:
            return await self._client.post(
                url, path, body, headers=headers, timeout_seconds=timeout_seconds, repeatable=True
            )
        except OSError, ValueError:
            return None

    async def wait_to_retry(self, deadline: float) -> None:
        """Wait before the next attempt.

        Raises:
            EtcdError: ERR_NO_LEADER, ERR_TIMEOUT: the deadline is too close.
        """
        if self._timers.time() + limits.LEASE_PRIMARY_RETRY_SECONDS >= deadline:
            raise errors.ERR_TIMEOUT if self._member.leader else errors.ERR_NO_LEADER
        await pause(self._timers, limits.LEASE_PRIMARY_RETRY_SECONDS)

    async def promote(self, member_id: int, token: str) -> list[MemberInfo] | None:
        """Ask the leader to promote a learner. Returns the members, or None if nothing was sent: try again.

        ``token`` is the client's, or empty. A leader of etcd 3.6 or later requires one of root.

        Raises:
            UnknownOutcomeError: the leader may have promoted the learner, or may still do so.
            EtcdError: ERR_LEARNER_NOT_READY, ERR_MEMBER_NOT_LEARNER, ERR_MEMBER_NOT_FOUND.
        """
        leader = self.leader()
        path = f"{PROMOTE_PATH}{member_id}"
        is_usable = bool(token) and token.isascii() and token.isprintable()
        headers: Headers = (("Authorization", token),) if is_usable else ()
        for url in leader.peer_urls if leader is not None else ():
            try:
                answer = await self._client.post(
                    url, path, headers=headers, timeout_seconds=self.timeout_seconds
                )
            except NotSentError, ValueError:
                continue  # nothing was sent: try the next URL
            except OSError as error:
                raise UnknownOutcomeError from error
            return read_promotion(answer.status, answer.body)
        return None


def is_unknown_lease(status: int, body: bytes) -> bool:
    """Return whether a response says that a lease does not exist. A web server's 404 has another text."""
    return status == 404 and body.strip() == LEASE_NOT_FOUND.encode()


def _is_from_leader(response: PeerResponse) -> bool:
    """Return whether a response to a request about leases is one that only the leader gives."""
    if response.status == 200:
        return ("Content-Type", response.header("Content-Type")) == PROTOBUF_CONTENT
    return is_unknown_lease(response.status, response.body)


def read_promotion(status: int, body: bytes) -> list[MemberInfo]:
    """Return the members from the leader's response to a promotion.

    Raises:
        UnknownOutcomeError: the response does not say whether the learner was promoted.
        EtcdError: ERR_LEARNER_NOT_READY, ERR_MEMBER_NOT_LEARNER, ERR_MEMBER_NOT_FOUND.
    """
    text = body.decode("utf-8", "replace")
    if status == 404:
        raise errors.ERR_MEMBER_NOT_FOUND
    if status == 412 and errors.ERR_LEARNER_NOT_READY.message in text:
        raise errors.ERR_LEARNER_NOT_READY
    if status == 412 and NOT_LEARNER_TEXT in text:
        raise errors.ERR_MEMBER_NOT_LEARNER
    if status != 200:
        raise UnknownOutcomeError
    try:
        return [MemberInfo.from_fields(fields) for fields in read_response(body)]
    except (ValueError, TypeError) as error:
        raise UnknownOutcomeError from error


def promotion_refusal(error: EtcdError) -> tuple[int, str] | None:
    """Return the status and text that tell a follower why a promotion failed; None for internal errors."""
    if isinstance(error, errors.ERR_MEMBER_NOT_FOUND):
        return 404, NOT_FOUND_TEXT
    if isinstance(error, errors.ERR_MEMBER_NOT_LEARNER):
        return 412, NOT_LEARNER_TEXT
    if isinstance(error, errors.ERR_LEARNER_NOT_READY):
        return 412, error.message
    return None
