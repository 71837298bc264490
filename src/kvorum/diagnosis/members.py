"""Finds the members of a cluster, each with its status. This also works while the cluster has no leader."""

import asyncio
import re
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from typing import Final, NamedTuple, Self, final

from kvorum.client import AsyncClient, EtcdError, ListedMember, Status
from kvorum.client.address import Address, parse_address
from kvorum.diagnosis import limits
from kvorum.diagnosis.inspect import NeedsKvorumError
from kvorum.errors import ERR_PERMISSION_DENIED, ERR_USER_EMPTY
from kvorum.proto import rpc_pb2 as pb

_TLS_ERROR: Final = re.compile(r"[ _]certificate\b(?![-.:]\w)")
"""A refused certificate in the error of a connection. The name of a host may contain the word, too."""
ALARM: Final = re.compile(r"(?:memberID:(\d{1,20})\s+)?alarm:(NOSPACE|CORRUPT)")
"""An alarm among the errors of a status. The call that lists alarms would add an entry to the Raft log."""
_NO_CERTIFICATE: Final = "the console needs certificates to ask it; use kvorum console --cacert --cert --key"
_UNLISTED: Final = "a learner does not list the other members; add the endpoint of a voting member"


@final
class Failure(str):
    """Why a member gives no status, in the console's words, and what code needs to know about that."""

    __slots__ = ("is_barred", "is_displaced", "plain")
    plain: str
    """Words that also fit outside the console."""
    is_barred: bool
    """Whether the console's own settings cause it, so that the member may be healthy."""
    is_displaced: bool
    """Whether another member responds at its address."""

    def __new__(
        cls, text: str, plain: str = "", *, is_barred: bool = False, is_displaced: bool = False
    ) -> Self:
        failure = super().__new__(cls, text)
        failure.plain, failure.is_barred, failure.is_displaced = plain or text, is_barred, is_displaced
        return failure


_NO_URL: Final = Failure(
    "it advertises no URL that the console can use", "it advertises no usable URL", is_barred=True
)


@final
class LocatedMember(NamedTuple):
    """A member with its ``status`` and the ``endpoint`` that has sent it, or else with a ``problem``."""

    member: ListedMember
    endpoint: str = ""
    status: Status | None = None
    problem: str = ""


@final
class GivenEndpoints(NamedTuple):
    """The caller's endpoints, by what has answered there."""

    verified: Sequence[str] = ()
    """Those of the cluster that has the most of them. In a tie, the first endpoint decides."""
    foreign: Sequence[str] = ()
    """Those of other clusters."""
    failed: Sequence[str] = ()


async def ask_endpoints(client: AsyncClient, endpoints: Sequence[Address]) -> dict[Address, Status | str]:
    """Return for each endpoint the status of its member, or the text of the error."""
    quick = client.with_timeout(limits.STATUS_SECONDS)
    asked = await asyncio.gather(*(_ask(quick, address.endpoint) for address in endpoints))
    return dict(zip(endpoints, asked, strict=True))


def sort_endpoints(answers: Mapping[Address, Status | str]) -> GivenEndpoints:
    """Compare the cluster IDs. A member that was started anew, alone, may have its old member ID."""
    cluster_id = _cluster_of(answers)
    ids = {at.endpoint: one.cluster_id for at, one in answers.items() if isinstance(one, Status)}
    return GivenEndpoints(
        [endpoint for endpoint, one in ids.items() if one == cluster_id],
        [endpoint for endpoint, one in ids.items() if one != cluster_id],
        [at.endpoint for at in answers if at.endpoint not in ids],
    )


def _cluster_of(answers: Mapping[Address, Status | str]) -> int | None:
    counts = Counter(one.cluster_id for one in answers.values() if isinstance(one, Status))
    return counts.most_common(1)[0][0] if counts else None


async def locate(client: AsyncClient, endpoints: Sequence[Address], *, has_tls: bool) -> list[LocatedMember]:
    """Return the members in the order of their names. Raises EtcdError if no member lists them.

    The endpoints are asked first, because they may be tunnels to members that cannot be reached in another
    way. Each other member is asked at the URLs that it advertises.

    A learner does not list the members. If only learners answer, the result has only them, with their IDs as
    names and without URLs.
    """
    return await locate_from(client, await ask_endpoints(client, endpoints), has_tls=has_tls)


async def locate_from(
    client: AsyncClient, answers: Mapping[Address, Status | str], *, has_tls: bool
) -> list[LocatedMember]:
    """Return the same as ``locate``, for the result of ``ask_endpoints``. Other clusters are left out."""
    quick, given = client.with_timeout(limits.STATUS_SECONDS), sort_endpoints(answers)
    own = {
        at.endpoint: one
        for at, one in answers.items()
        if isinstance(one, Status) and at.endpoint in given.verified
    }
    voters = [endpoint for endpoint, status in own.items() if not status.is_learner]
    voters.sort(key=lambda endpoint: not own[endpoint].leader_id)  # without one, the list may be outdated
    if own and not voters:
        ids = {status.member_id for status in own.values()}
        members = [ListedMember(one, f"{one:x}", (), (), is_learner=True) for one in ids]
    elif voters:
        members = await _list_members(quick, voters)
    else:
        members = list(await quick.members.list(serializable=True))
    members.sort(key=lambda member: (member.name, member.id))
    needs_tls = has_tls or any(address.secured for address in answers)
    return await asyncio.gather(*(_find(member, quick, answers, needs_tls) for member in members))


async def _list_members(client: AsyncClient, endpoints: Sequence[str]) -> list[ListedMember]:
    """Return the list of the first endpoint that responds and is no gRPC proxy, or else of the last."""

    async def ask(endpoint: str) -> list[ListedMember]:
        request, response = pb.MemberListRequest(), pb.MemberListResponse
        return listed_in(await client.call("Cluster/MemberList", request, response, endpoint=endpoint))

    for endpoint in endpoints[:-1]:
        with suppress(EtcdError):
            members = await ask(endpoint)
            if any(member.id for member in members):
                return members
    return await ask(endpoints[-1])


def listed_in(response: pb.MemberListResponse) -> list[ListedMember]:
    """Return the members of a response. A gRPC proxy lists itself instead, with the ID 0."""
    return [
        ListedMember(one.ID, one.name, tuple(one.peerURLs), tuple(one.clientURLs), one.isLearner)
        for one in response.members
    ]


async def ask_each[R](
    located: Sequence[LocatedMember],
    ask: Callable[[str], Awaitable[R | str]],
    is_refusal: Callable[[EtcdError], bool],
    of_etcd: str,
) -> list[tuple[str, R | str]]:
    """Return each member's name with its answer, or with the reason why it has none. Raises a refusal.

    If only learners have answered, a last item says that the other members are unknown.
    """

    async def answer_of(one: LocatedMember) -> R | str:
        try:
            return await ask(one.endpoint) if one.endpoint else one.problem
        except NeedsKvorumError:
            return of_etcd
        except EtcdError as error:
            if is_refusal(error):
                raise
            return problem_of(error)

    names = [one.member.name or f"{one.member.id:x}" for one in located]
    answers = list(zip(names, await asyncio.gather(*map(answer_of, located)), strict=True))
    is_listed = not located or any(one.member.peer_urls for one in located)
    return answers if is_listed else [*answers, ("(others)", _UNLISTED)]


async def _ask(client: AsyncClient, endpoint: str) -> Status | str:
    try:
        return await client.maintenance.status(endpoint)
    except EtcdError as error:
        return problem_of(error)


def problem_of(error: EtcdError) -> str:
    before, is_silent, details = error.message.partition("no member responds")
    if is_silent and _TLS_ERROR.search(details):
        return Failure(
            f"{before}{_NO_CERTIFICATE}{details}", f"{before}TLS fails{details}", is_barred=not before
        )
    return f"{before}it does not respond{details}" if is_silent else error.message


def is_barred(problem: str) -> bool:
    return isinstance(problem, Failure) and problem.is_barred


def is_denied(problem: str) -> bool:
    """Return whether a member has responded, but refuses the caller's user."""
    return ERR_PERMISSION_DENIED.message in problem or ERR_USER_EMPTY.message in problem


def without_advice(problem: str) -> str:
    """Return a problem in words that also fit outside the console."""
    return problem.plain if isinstance(problem, Failure) else problem


def is_displaced(problem: str) -> bool:
    return isinstance(problem, Failure) and problem.is_displaced


async def _find(
    member: ListedMember, client: AsyncClient, answers: Mapping[Address, Status | str], needs_tls: bool
) -> LocatedMember:
    """Find one member. ``answers`` are those of the endpoints."""
    cluster_id = _cluster_of(answers)
    # The member's own address goes before a proxy, which may send the next call to another member.
    for address in sorted(answers, key=lambda at: not is_among(at.endpoint, member.client_urls)):
        answer = answers[address]
        if isinstance(answer, Status) and (answer.cluster_id, answer.member_id) == (cluster_id, member.id):
            return LocatedMember(member, address.endpoint, answer)
    problems, has_other = [], False
    for url in member.client_urls[: limits.CLIENT_URLS]:
        with suppress(ValueError):  # the client does not support this URL
            address = parse_address(url)
            if needs_tls and not address.secured:
                continue  # the call has the user's token
            answer = answers.get(address) or await _ask(client, url)
            if isinstance(answer, str):
                problems.append(answer)
                continue
            if cluster_id not in (None, answer.cluster_id):
                problems.append(f"another member responds at {url}, which belongs to another cluster")
            elif answer.member_id != member.id:
                problems.append(f"another member responds at {url}")
            else:
                return LocatedMember(member, address.endpoint, answer)
            has_other = True
    if not problems:
        return LocatedMember(member, problem=_NO_URL if member.client_urls else "it has not started yet")
    text, plain = "; ".join(problems), "; ".join(map(without_advice, problems))
    problem = Failure(text, plain, is_barred=is_barred(problems[0]), is_displaced=has_other)
    return LocatedMember(member, problem=problem)


def is_among(endpoint: str, urls: Iterable[str]) -> bool:
    """Return whether one of the URLs has the host and port of an endpoint, which may lack a scheme."""

    def place(url: str) -> str:
        return url.rpartition("://")[2].rstrip("/").lower().replace("localhost:", "127.0.0.1:")

    return place(endpoint) in map(place, urls)


def leader_of(located: Iterable[LocatedMember]) -> int:
    """Return the ID of the leader, or 0.

    A former leader that is cut off reports itself, with an old term. A learner reports its last leader until
    there is a new one.
    """
    statuses = [one.status for one in located if one.status and not one.status.is_learner]
    return max(((one.raft_term, one.leader_id) for one in statuses if one.leader_id), default=(0, 0))[1]


def is_corrupt(statuses: Iterable[Status]) -> bool:
    return any(kind == "CORRUPT" for _, kind in alarms_of(statuses))


def alarms_of(statuses: Iterable[Status]) -> list[tuple[int, str]]:
    """Return the alarms that any status has, each as the ID of a member and a kind."""
    matches = (ALARM.match(error) for status in statuses for error in status.errors)
    return sorted({(int(found[1] or 0), found[2]) for found in matches if found})
