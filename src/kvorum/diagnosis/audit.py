"""Asks all members for the newest matching lines of their audit logs."""

import asyncio
import json
from collections.abc import Sequence
from typing import Any, NamedTuple, final

from kvorum.client import AsyncClient, EtcdError
from kvorum.diagnosis.inspect import NeedsKvorumError, ask
from kvorum.diagnosis.members import LocatedMember, problem_of, with_unlisted
from kvorum.errors import INVALID_ARGUMENT, PERMISSION_DENIED, UNAUTHENTICATED
from kvorum.proto.audit_pb2 import AuditSearchRequest, AuditSearchResponse


@final
class MemberAudit(NamedTuple):
    """What a member has contributed. ``problem`` says why lines of it may be missing, or is empty."""

    name: str
    is_searched: bool
    problem: str


@final
class AuditTrail(NamedTuple):
    """The lines, newest first, each with the name of the member that wrote it as ``logged_by``."""

    lines: list[dict[str, Any]]
    members: list[MemberAudit]
    reached_limit: bool
    """Whether the search ended at its limit, so that older lines may match, too."""


async def search(
    client: AsyncClient,
    located: Sequence[LocatedMember],
    key: bytes = b"",
    *,
    prefix: bool = False,
    only_deletions: bool = False,
    since_ms: int = 0,
    limit: int = 20,
) -> AuditTrail:
    """Return the newest lines about a key or a prefix. Raises EtcdError if the user is not root."""
    request = AuditSearchRequest(
        key=key, prefix=prefix, limit=limit, since_ms=since_ms, only_deletions=only_deletions
    )
    located = with_unlisted(located)
    answers = await asyncio.gather(*(_ask(client, one, request) for one in located))
    lines: list[dict[str, Any]] = []
    members = []
    for one, answer in zip(located, answers, strict=True):
        name = one.member.name or f"{one.member.id:x}"
        if isinstance(answer, str):
            members.append(MemberAudit(name, False, answer))
        else:
            members.append(MemberAudit(name, True, _gaps(answer)))
            lines += ({**json.loads(line), "logged_by": name} for line in answer.lines)
    lines.sort(key=lambda line: line["time"], reverse=True)
    return AuditTrail(lines[:limit], members, len(lines) >= limit)


async def _ask(
    client: AsyncClient, one: LocatedMember, request: AuditSearchRequest
) -> AuditSearchResponse | str:
    if not one.endpoint:
        return one.problem
    try:
        answer = await ask(client, one.endpoint, "Audit/Search", request, AuditSearchResponse)
    except NeedsKvorumError:
        return "it is etcd, and has no audit log"
    except EtcdError as error:
        if error.code in (PERMISSION_DENIED, UNAUTHENTICATED, INVALID_ARGUMENT):
            raise
        return problem_of(error)
    return answer if answer.enabled else "it runs without --audit-log"


def _gaps(answer: AuditSearchResponse) -> str:
    gaps = []
    if not answer.complete:
        gaps.append(f"its lines before {answer.reached or 'the last rotation'} were not searched")
    if answer.lost:
        gaps.append(f"it has lost {answer.lost} lines since its start")
    return "; ".join(gaps)
