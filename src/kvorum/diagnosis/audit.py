"""Asks all members for the newest matching lines of their audit logs."""

import json
from collections.abc import Sequence
from typing import Any, NamedTuple, final

from kvorum.client import AsyncClient, EtcdError
from kvorum.diagnosis.inspect import ask
from kvorum.diagnosis.members import LocatedMember, ask_each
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
    lines: list[dict[str, Any]] = []
    members = []

    async def ask_one(endpoint: str) -> AuditSearchResponse | str:
        answer = await ask(client, endpoint, "Audit/Search", request, AuditSearchResponse)
        return answer if answer.enabled else "it runs without --audit-log"

    def is_refusal(error: EtcdError) -> bool:
        return error.code in (PERMISSION_DENIED, UNAUTHENTICATED, INVALID_ARGUMENT)

    for name, answer in await ask_each(located, ask_one, is_refusal, "it is etcd, and has no audit log"):
        if isinstance(answer, str):
            members.append(MemberAudit(name, False, answer))
        else:
            members.append(MemberAudit(name, True, _gaps(answer)))
            lines += ({**json.loads(line), "logged_by": name} for line in answer.lines)
    lines.sort(key=lambda line: line["time"], reverse=True)
    return AuditTrail(lines[:limit], members, len(lines) >= limit)


def _gaps(answer: AuditSearchResponse) -> str:
    gaps = []
    if not answer.complete:
        gaps.append(f"its lines before {answer.reached or 'the last rotation'} were not searched")
    if answer.lost:
        gaps.append(f"it has lost {answer.lost} lines since its start")
    return "; ".join(gaps)
