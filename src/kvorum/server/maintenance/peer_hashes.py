"""Asks the other members for the hash of their keys at a revision, to compare it with this member's.

Members answer at ``/members/hashkv`` of their peer URLs (``api/http/peers.py``); etcd does so since 3.5.
Source: etcd ``server/etcdserver/corrupt.go`` (getPeerHashKVs, HashByRev).
"""

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final, Protocol, final

from kvorum.base import limits
from kvorum.base.go_json import json_text
from kvorum.cluster.conf_changes import MemberInfo, read_response
from kvorum.cluster.forward import PeerHttpClient, PeerResponse
from kvorum.runtime.timers import Timers, pause
from kvorum.telemetry.logging import Logger, hex_id

PATH: Final = "/members/hashkv"
COMPACTED: Final = "mvcc: required revision has been compacted"
FUTURE_REVISION: Final = "mvcc: required revision is a future revision"
OTHER_CLUSTER: Final = "cluster ID mismatch"
_REASONS: Final = (COMPACTED, FUTURE_REVISION, OTHER_CLUSTER)
_CATCH_UP_CHECKS: Final = 5
_CATCH_UP_SECONDS: Final = 0.1


class PeerRequests(PeerHttpClient, Protocol):
    """Sends requests with a body to other members' peer URLs (``http1.client.HttpClient``)."""

    async def request(
        self,
        method: str,
        url: str,
        path: str,
        *,
        headers: Sequence[tuple[str, str]] = (),
        body: bytes = b"",
        timeout_seconds: float = 5.0,
        max_bytes: int = limits.PEER_RESPONSE_BYTES,
        is_transfer: bool = False,
    ) -> PeerResponse:
        """Send a request. Raises OSError, or ValueError for an invalid URL."""


@final
@dataclass(frozen=True, slots=True)
class PeerHash:
    member: MemberInfo
    hash: int
    compact_revision: int
    revision: int


@final
@dataclass(frozen=True, slots=True)
class NoHash:
    member: MemberInfo
    reason: str
    """COMPACTED, FUTURE_REVISION, OTHER_CLUSTER, or another text."""


@final
class PeerHashes:
    """Asks members of one cluster. ``timeout_seconds`` is the longest wait for one answer."""

    def __init__(self, client: PeerRequests, cluster_id: int, log: Logger, *, timeout_seconds: float) -> None:
        self._client: Final = client
        self._headers: Final = (
            ("X-Etcd-Cluster-ID", hex_id(cluster_id)),
            ("Content-Type", "application/json"),
        )
        self._log: Final = log
        self._timeout_seconds: Final = timeout_seconds

    async def ask(self, members: Sequence[MemberInfo], revision: int) -> list[PeerHash | NoHash]:
        """Ask all members at once, each at one of its URLs after the other."""
        return list(await asyncio.gather(*(self._ask(member, revision) for member in members)))

    async def ask_when_applied(self, member: MemberInfo, revision: int, timers: Timers) -> PeerHash | NoHash:
        """Ask one member, and give it a moment to reach the revision."""
        for _ in range(_CATCH_UP_CHECKS):
            answer = await self._ask(member, revision)
            if not isinstance(answer, NoHash) or answer.reason != FUTURE_REVISION:
                break
            await pause(timers, _CATCH_UP_SECONDS)
        return answer

    async def _ask(self, member: MemberInfo, revision: int) -> PeerHash | NoHash:
        body = json_text({"revision": revision}).encode()
        reason = "no peer URL"
        for url in member.peer_urls:
            try:
                answer = await self._client.request(
                    "GET",
                    url,
                    PATH,
                    headers=self._headers,
                    body=body,
                    timeout_seconds=self._timeout_seconds,
                )
                if answer.status == 200:
                    return _parse(member, answer.body, revision)
                text = answer.body.decode("utf-8", "replace").strip()
                reason = next((known for known in _REASONS if known in text), f"unknown error: {text}")
            except (OSError, ValueError) as error:
                reason = str(error)
            fields = {
                "remote-member-id": hex_id(member.id),
                "requested-revision": revision,
                "remote-peer-endpoint": url,
            }
            self._log.warn("failed hash kv request", fields, error=reason)
        return NoHash(member, reason)


def _parse(member: MemberInfo, body: bytes, revision: int) -> PeerHash:
    """Read an answer, in which Go leaves out numbers that are 0. Raises ValueError.

    etcd before 3.6 does not report which revision it has hashed.
    """
    fields = read_response(body)
    try:
        if revision and fields.get("hash_revision", revision) != revision:
            raise ValueError(f"a hash of revision {fields['hash_revision']}, not {revision}")
        header = fields.get("header") or {}
        numbers = (fields.get("hash", 0), fields.get("compact_revision", 0), header.get("revision", 0))
        return PeerHash(member, *map(int, numbers))
    except (AttributeError, TypeError, OverflowError) as error:
        raise ValueError(f"not a hash: {body[:100]!r}") from error
