"""Reads the text of a member's ``/metrics``."""

import math
import re
from collections import defaultdict
from collections.abc import Collection, Iterator
from typing import Final, NamedTuple, final

from kvorum.client import Tls
from kvorum.client.address import parse_address
from kvorum.diagnosis import limits, member_http
from kvorum.diagnosis.member_http import MemberResponse, NoResponseError

_LINE: Final = re.compile(r"^(\w+)(?:\{(.{0,300})\})? (\d{1,20}(?:\.\d+)?(?:e[+-]\d\d)?)$", re.MULTILINE)
_METHOD: Final = re.compile(r'\b(?:grpc_method|method|type)="(\w+)"')
_REMOTE: Final = re.compile(r'\bRemote="([0-9a-f]{1,16})"')
_SERVER_ID: Final = re.compile(r'\bserver_id="([0-9a-f]{1,16})"')
_BOUND: Final = re.compile(r'\ble="(\d{1,9}(?:\.\d+)?(?:e-\d\d)?|\+Inf)"')


@final
class Timings(NamedTuple):
    """A histogram. ``within`` has the number of durations up to each bound, and up to infinity."""

    within: dict[float, float]
    total_seconds: float


@final
class MetricLines:
    """The text format of Prometheus. ``methods`` selects the lines of some requests."""

    def __init__(self, text: str) -> None:
        self._lines: Final[defaultdict[str, list[tuple[str, float]]]] = defaultdict(list)
        for name, labels, value in _LINE.findall(text):
            self._lines[name].append((labels, float(value)))

    def total(self, name: str, methods: Collection[str] = ()) -> float:
        """Return the sum of a metric's lines, or 0 if there is none."""
        return sum(value for _, value in self._select(name, methods))

    def handled(self, methods: Collection[str], codes: Collection[str] = ()) -> float:
        """Return the number of gRPC calls that have ended with one of the codes, or with any."""
        return sum(
            value
            for labels, value in self._select("grpc_server_handled_total", methods)
            if not codes or any(f'grpc_code="{code}"' in labels for code in codes)
        )

    def timings(self, name: str, methods: Collection[str] = ()) -> Timings:
        within = defaultdict(float, {math.inf: 0.0})
        for labels, value in self._select(f"{name}_bucket", methods):
            if bound := _BOUND.search(labels):
                within[float(bound[1])] += value
        return Timings(dict(within), self.total(f"{name}_sum", methods))

    def active_peers(self) -> frozenset[int]:
        found = (
            _REMOTE.search(labels) for labels, value in self._lines["etcd_network_active_peers"] if value
        )
        return frozenset(int(remote[1], 16) for remote in found if remote)

    def member_id(self) -> int:
        found = (_SERVER_ID.search(labels) for labels, _ in self._lines["etcd_server_id"])
        return next((int(one[1], 16) for one in found if one), 0)

    def has_problem(self, kind: str) -> bool:
        return (f'kind="{kind}"', 1.0) in self._lines["kvorum_problem"]

    def _select(self, name: str, methods: Collection[str]) -> Iterator[tuple[str, float]]:
        for labels, value in self._lines[name]:
            if not methods or ((method := _METHOD.search(labels)) and method[1] in methods):
                yield labels, value


async def fetch(endpoint: str, tls: Tls | None) -> MemberResponse:
    """Return the response with a member's metrics. Raises NoResponseError, also for any other page."""
    response = await member_http.request(
        parse_address(endpoint), tls, "GET", "/metrics", limits.STATUS_SECONDS
    )
    if not response.is_complete or b"\netcd_server_has_leader " not in response.body:
        message = f"/metrics has no metrics of a member (status {response.status})"
        raise NoResponseError(message, is_uncertain=False)
    return response


async def read(endpoint: str, tls: Tls | None) -> MetricLines:
    """Return a member's metrics. Raises as ``fetch``."""
    return MetricLines((await fetch(endpoint, tls)).body.decode("latin-1"))
