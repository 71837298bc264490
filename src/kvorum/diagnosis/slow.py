"""Why was that slow? The recent slow requests of all members, with the time of each step."""

from collections import defaultdict
from collections.abc import Sequence
from typing import Final, NamedTuple, final

from kvorum.client import AsyncClient, EtcdError
from kvorum.diagnosis import inspect, limits
from kvorum.diagnosis.members import LocatedMember, ask_each
from kvorum.errors import PERMISSION_DENIED, UNAUTHENTICATED
from kvorum.proto import timing_pb2 as pb

STEPS: Final = ("queue", "consensus", "disk", "apply", "sending")


@final
class SlowRequest(NamedTuple):
    """``time_ms`` is the arrival. The ``steps`` add up to ``seconds``, and ``cause`` is the longest."""

    member: str
    time_ms: int
    method: str
    key: bytes
    range_end: bytes
    user: str
    certificate: str
    address: str
    result: str
    response_bytes: int
    seconds: float
    steps: dict[str, float]
    cause: str


@final
class AskedMember(NamedTuple):
    """A member with the ``total`` of its slow requests since its start, or with a ``problem``."""

    name: str
    total: int = 0
    threshold_seconds: float = 0.0
    problem: str = ""


@final
class SlowRequests(NamedTuple):
    """The requests, newest first, and the members that were asked."""

    requests: list[SlowRequest]
    members: list[AskedMember]


@final
class SlowGroup(NamedTuple):
    """The requests of one caller with one method, by their ``positions`` in a list.

    A caller is a user, a certificate and a host, because each connection has another port. ``seconds`` is the
    sum of the requests, and ``cause`` is the step that has the largest part of it.
    """

    user: str
    certificate: str
    host: str
    method: str
    positions: list[int]
    seconds: float
    longest_seconds: float
    cause: str


def grouped(requests: Sequence[SlowRequest]) -> list[SlowGroup]:
    """Return the groups of some requests, beginning with the one that took the most time."""
    positions: dict[tuple[str, str, str, str], list[int]] = defaultdict(list)
    for at, one in enumerate(requests):
        host = (one.address.rpartition(":")[0] or one.address).strip("[]")
        positions[one.user, one.certificate, host, one.method].append(at)
    groups = []
    for key, own in positions.items():
        seconds = [requests[at].seconds for at in own]
        steps = {step: sum(requests[at].steps[step] for at in own) for step in STEPS}
        cause = max(steps, key=steps.__getitem__)
        groups.append(SlowGroup(*key, own, round(sum(seconds), 6), max(seconds), cause))
    return sorted(groups, key=lambda group: -group.seconds)


async def slow_requests(client: AsyncClient, located: Sequence[LocatedMember]) -> SlowRequests:
    """Ask all members. Raises EtcdError if the user is not root."""
    quick = client.with_timeout(limits.STATUS_SECONDS)

    async def ask(endpoint: str) -> pb.SlowResponse | str:
        return await inspect.ask(quick, endpoint, "Timing/Slow", pb.SlowRequest(), pb.SlowResponse)

    def is_refusal(error: EtcdError) -> bool:
        return error.code in (PERMISSION_DENIED, UNAUTHENTICATED)

    found = SlowRequests([], [])
    for name, answer in await ask_each(located, ask, is_refusal, "it is etcd, which lists no slow requests"):
        if isinstance(answer, str):
            found.members.append(AskedMember(name, problem=answer))
        else:
            found.members.append(AskedMember(name, answer.total, answer.threshold_seconds))
            found.requests.extend(_request(name, call) for call in answer.calls if call.steps)
    found.requests.sort(key=lambda request: -request.time_ms)
    return found


def _request(member: str, call: pb.SlowCall) -> SlowRequest:
    steps = dict.fromkeys(STEPS, 0.0) | {k: round(v, 6) for k, v in zip(STEPS, call.steps, strict=False)}
    return SlowRequest(
        member, call.time_ms, call.method, call.key, call.range_end, call.user, call.certificate,
        call.address, call.result, call.response_bytes, round(sum(steps.values()), 6), steps,
        max(steps, key=steps.__getitem__),
    )  # fmt: skip
