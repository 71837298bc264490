"""The clients that cause the load: the recent requests of all members, by client, method and prefix."""

import asyncio
from collections import defaultdict
from collections.abc import Callable, Collection, Sequence
from contextlib import aclosing
from typing import Final, NamedTuple, final

from kvorum.client import AsyncClient, AuthenticationError, EtcdError, PermissionDeniedError
from kvorum.diagnosis import inspect, limits
from kvorum.diagnosis.members import LocatedMember, ask_each
from kvorum.proto import load_pb2 as pb

COLUMNS: Final = ("client", "address", "method", "prefix")
"""What rows can be grouped by. A client is a user and a certificate's name."""


@final
class GroupLoad(NamedTuple):
    """The load of one group. Rates are for one second, and ``requests`` includes the ``refused`` ones.

    A column that is not grouped by is empty. ``last_address`` has the port of one recent request.
    ``is_others`` marks the sum of the clients for which a member has no room.
    """

    user: bytes
    certificate: bytes
    address: bytes
    method: bytes
    prefix: bytes
    is_others: bool
    requests: float
    refused: float
    received_bytes: float
    sent_bytes: float
    watches: int
    is_estimate: bool
    last_address: bytes
    members: tuple[str, ...]


ORDERS: Final[dict[str, Callable[[GroupLoad], float]]] = {
    "load": lambda row: row.requests + (row.received_bytes + row.sent_bytes) / 10_000 + row.watches / 100,
    "requests": lambda row: row.requests,
    "bytes": lambda row: row.received_bytes + row.sent_bytes,
    "watches": lambda row: row.watches,
}
"""For ``load``, a request in each second counts as much as 10 kB in each second, or as 100 watches."""


@final
class Reports(NamedTuple):
    """The ``answers`` of the members by name, and the ``problems`` of those that have given none."""

    answers: list[tuple[str, pb.TopResponse]]
    problems: list[tuple[str, str]]

    @property
    def seconds(self) -> float:
        return max((answer.seconds for _, answer in self.answers), default=0.0)


async def ask_members(client: AsyncClient, located: Sequence[LocatedMember]) -> Reports:
    """Return what all members have counted. Raises EtcdError if the user lacks the role root."""

    async def ask(endpoint: str) -> pb.TopResponse | str:
        answers = inspect.stream(client, endpoint, "Load/Top", pb.TopRequest(), pb.TopResponse)
        try:
            async with asyncio.timeout(limits.TOP_SECONDS), aclosing(answers):
                return await anext(answers, "it has sent no response")
        except EtcdError:
            raise  # A DeadlineExceededError is a TimeoutError too, and has a message of its own.
        except TimeoutError:
            return "it does not respond in time"

    def is_refusal(error: EtcdError) -> bool:
        return isinstance(error, AuthenticationError | PermissionDeniedError)

    found = await ask_each(located, ask, is_refusal, "it is etcd, and does not count its clients")
    return Reports(
        [(name, answer) for name, answer in found if not isinstance(answer, str)],
        [(name, answer) for name, answer in found if isinstance(answer, str)],
    )


def split_consoles(reports: Reports) -> tuple[Reports, Reports]:
    """Return the reports without the calls of consoles, and with only these calls."""

    def part(*, is_console: bool) -> Reports:
        answers = []
        for name, whole in reports.answers:
            rows = [row for row in whole.rows if row.is_console == is_console]
            answers.append((name, pb.TopResponse(seconds=whole.seconds, rows=rows)))
        return Reports(answers, reports.problems)

    return part(is_console=False), part(is_console=True)


def grouped(reports: Reports, by: Collection[str] = COLUMNS, order: str = "load") -> list[GroupLoad]:
    """Return the sums over all members for some of ``COLUMNS``, the largest first by one of ``ORDERS``."""
    groups: dict[tuple[bytes, ...], list[tuple[str, float, pb.LoadRow]]] = defaultdict(list)
    kept = [column in by for column in ("client", *COLUMNS)]
    for name, answer in reports.answers:
        for row in answer.rows:
            parts = (row.user, row.certificate, row.host, row.method, row.prefix)
            key = tuple(part if keep else b"" for part, keep in zip(parts, kept, strict=True))
            groups[key if row.method else ()].append((name, max(1.0, answer.seconds), row))
    return sorted((_sum(*group) for group in sorted(groups.items())), key=ORDERS[order], reverse=True)


def _sum(key: tuple[bytes, ...], rows: list[tuple[str, float, pb.LoadRow]]) -> GroupLoad:
    user, certificate, address, method, prefix = key or (b"",) * 5

    def rate(field: str) -> float:
        return round(sum(float(getattr(row, field)) / seconds for _, seconds, row in rows), 2)

    return GroupLoad(
        user,
        certificate,
        address,
        method,
        prefix,
        is_others=not key,
        requests=rate("requests"),
        refused=rate("refused"),
        received_bytes=rate("received_bytes"),
        sent_bytes=rate("sent_bytes"),
        watches=sum(row.watches for _, _, row in rows),
        is_estimate=any(row.is_estimate for _, _, row in rows),
        last_address=max((row for _, _, row in rows), key=lambda row: row.requests).address,
        members=tuple(dict.fromkeys(name for name, _, _ in rows)),
    )
