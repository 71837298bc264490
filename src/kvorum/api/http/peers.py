"""HTTP requests from other members on the peer port: the member list, lease renewals, learner promotion.

Raft's own messages are in ``cluster/peer/handlers.py``, and requests for the v2 tree in
``server/v2/recovery.py``. Answers carry no gRPC codes: the other member sees only an HTTP status and a text.
Source: etcd ``etcdhttp/peer.go``, ``server/lease/leasehttp/http.go``, ``corrupt.go`` (hashKVHandler),
``server.go`` (downgradeEnabledHandler).
"""

import asyncio
import json
from collections.abc import AsyncIterator, Callable, Coroutine
from dataclasses import dataclass
from functools import partial
from typing import Any, Final, final

from google.protobuf.message import DecodeError

from kvorum.base import limits
from kvorum.base.go_json import json_text
from kvorum.base.golang import MAX_UINT64
from kvorum.base.pieces import Piece, joined
from kvorum.base.steps import Steps
from kvorum.cluster.conf_changes import MemberInfo
from kvorum.cluster.forward import LEASE_NOT_FOUND, NOT_PRIMARY, PROMOTE_PATH, promotion_refusal
from kvorum.cluster.membership import Cluster
from kvorum.cluster.peer.headers import PROTOBUF_CONTENT
from kvorum.cluster.reconfigure import Reconfigure
from kvorum.cluster.remote_lease_renewal import (
    BATCH_PATH,
    GONE,
    INTERNAL_PATH,
    LEASES_PATH,
    SENDER_HEADER,
    TTL_BATCH_PATH,
    Results,
    encode_renewals,
    read_sender,
)
from kvorum.errors import EtcdError
from kvorum.net.http1.server import HttpServer
from kvorum.net.http1.types import APPLICATION_JSON, HttpRequest, HttpResponse, error_response
from kvorum.proto.elements import has_more_fields
from kvorum.proto.lease_pb2 import LeaseInternalRequest
from kvorum.proto.rpc_pb2 import (
    LeaseCheckpointRequest,
    LeaseKeepAliveRequest,
    LeaseKeepAliveResponse,
    LeaseTimeToLiveResponse,
)
from kvorum.proto.wire import delimited, varint
from kvorum.runtime import failpoint
from kvorum.server.leases.keeper import Leases
from kvorum.server.leases.requests import LeaseRequests
from kvorum.server.maintenance.background_jobs import Hashes
from kvorum.server.maintenance.peer_hashes import OTHER_CLUSTER
from kvorum.server.position import MemberPosition
from kvorum.server.reads.reader import Reader
from kvorum.state.lease.types import NotPrimaryError
from kvorum.telemetry.logging import Logger, hex_id

LEASE_BODY_BYTES: Final = 256 * 1024
"""Body of a request about leases: at most 22 bytes for each lease."""

CANNOT_READ: Final = "error unmarshalling request"
TOO_MANY_LEASES: Final = "too many leases in one request"
NOT_COMPARABLE: Final = "the hashes of members may differ at this revision without a fault"
_INTERNAL_ERROR: Final = json_text({"message": "Internal Server Error"}).encode()
_RESPONSE_TAG: Final = b"\x0a"
"""The field LeaseTimeToLiveResponse = 1 of a LeaseInternalResponse."""
_NO_HEADER: Final = b"\x0a\x00"
"""An empty header, the field 1 of a LeaseTimeToLiveResponse."""
_FEW_PIECES: Final = 8
"""The keys of a lease in so few pieces, of a megabyte each, are sent at once."""

type _Response = HttpResponse | Coroutine[Any, Any, HttpResponse]


async def _each(pieces: list[Piece]) -> AsyncIterator[bytes]:
    for piece in pieces:
        yield joined([piece])
        await asyncio.sleep(0)  # a peer that reads quickly would otherwise get all pieces in one turn


def _answer_batch[T](
    request: HttpRequest, requests: LeaseRequests[T], encode: Callable[[list[int], list[T | None]], bytes]
) -> _Response:
    """Answer a follower's batch of leases, at once if the two members are a majority."""
    if has_more_fields(request.body, limits.MAX_LEASES_PER_REQUEST):
        return error_response(413, TOO_MANY_LEASES)
    try:
        asked = [lease.ID for lease in LeaseCheckpointRequest.FromString(request.body).checkpoints]
    except DecodeError:
        return error_response(400, CANNOT_READ)

    def respond(results: Results[T]) -> HttpResponse:
        if results is None:
            return error_response(400, NOT_PRIMARY)
        return HttpResponse(200, encode(asked, results), (PROTOBUF_CONTENT,))

    async def respond_later() -> HttpResponse:
        return respond(await requests.answer_as_leader(asked))

    results = requests.answer_now(asked, read_sender(request.header(SENDER_HEADER)))
    return respond_later() if results is None else respond(results)


def _encode_times_to_live(_asked: list[int], told: list[LeaseTimeToLiveResponse | None]) -> bytes:
    return b"".join(delimited(_RESPONSE_TAG, one.SerializeToString()) for one in told if one is not None)


@final
@dataclass(kw_only=True, eq=False)
class PeerApi:
    """Handles the requests of other members, except Raft's messages."""

    cluster: Cluster
    position: MemberPosition
    reader: Reader
    leases: Leases
    hashes: Hashes
    reconfigure: Reconfigure
    log: Logger

    @property
    def _cluster_header(self) -> tuple[str, str]:
        return "X-Etcd-Cluster-ID", hex_id(self.cluster.id)

    def install(self, http: HttpServer) -> None:
        """Register all routes except Raft's own and ``/version``."""
        http.route("GET", "/members", self.members)
        # As a long poll, the hash stops when its client closes the connection.
        http.route(
            "GET", "/members/hashkv", self.hash_kv, max_body_bytes=limits.PEER_PROBE_BYTES, long_poll=True
        )
        http.route("POST", PROMOTE_PATH, self.promote)
        http.route("GET", "/downgrade/enabled", self.downgrade_enabled)
        for path, handler in (
            (LEASES_PATH, self.renew),
            (INTERNAL_PATH, self.time_to_live),
            (BATCH_PATH, self.renew_many),
            (TTL_BATCH_PATH, self.times_to_live),
        ):
            http.route("POST", path, handler, max_body_bytes=LEASE_BODY_BYTES)

    # --- members ------------------------------------------------------------------------------------------

    def members(self, request: HttpRequest) -> HttpResponse:
        return self._members(self.cluster.listed())

    def _members(self, members: list[MemberInfo]) -> HttpResponse:
        body = json_text([member.fields() for member in members]).encode() + b"\n"
        return HttpResponse(200, body, (self._cluster_header, APPLICATION_JSON))

    async def promote(self, request: HttpRequest) -> HttpResponse:
        """Promote a learner (``/members/promote/<id>``). Only the leader knows whether it has caught up."""
        text = request.path.removeprefix(PROMOTE_PATH)
        digits = text.lstrip("0")[:21] or "0"  # int() refuses very long numbers
        if not (text.isascii() and text.isdigit()) or int(digits) > MAX_UINT64:
            return error_response(404, f"member {text} not found in cluster", (self._cluster_header,))
        member_id = int(digits)
        token = request.header("authorization") or ""
        try:
            return self._members(await self.reconfigure.promote_member(member_id, token=token))
        except EtcdError as error:
            self.log.warn("failed to promote a member", member_id=hex_id(member_id), error=error.message)
            refusal = promotion_refusal(error)
        if refusal is None:
            return HttpResponse(500, _INTERNAL_ERROR, (self._cluster_header, APPLICATION_JSON))
        return error_response(*refusal, (self._cluster_header,))

    async def downgrade_enabled(self, request: HttpRequest) -> HttpResponse:
        """Answer ``/downgrade/enabled``: whether a downgrade of the cluster is enabled."""
        try:
            await self.reader.linearizable_read()
        except EtcdError as error:
            text = f"failed linearized read: {error.message}"
            return error_response(500, text, (self._cluster_header,))
        enabled = b"false" if self.cluster.downgrade_target is None else b"true"
        return HttpResponse(200, enabled, (self._cluster_header, ("Content-Type", "text/plain")))

    async def hash_kv(self, request: HttpRequest) -> HttpResponse:
        """Answer ``/members/hashkv`` with a checksum of all keys up to the revision in the JSON body.

        Members compare these hashes, and raise an alarm if they differ. So a hash that may differ without a
        fault is refused (``storage/mvcc/maintenance/hash.py``).
        """
        if request.header("X-Etcd-Cluster-ID") not in (None, "", self._cluster_header[1]):
            return error_response(412, OTHER_CLUSTER)
        try:
            revision = int(json.loads(request.body).get("revision", 0))
        except ValueError, TypeError, AttributeError, OverflowError, RecursionError:
            return error_response(400, CANNOT_READ)
        if not revision:
            # After a compaction at revision 0, etcd 3.6 means that compaction's hash, not the newest one.
            return error_response(400, NOT_COMPARABLE)
        try:
            result = await self.hashes.hash_kv(revision)
        except EtcdError as error:
            return error_response(400, error.message.removeprefix("etcdserver: "))
        if not result.is_comparable:
            return error_response(400, NOT_COMPARABLE)
        fields: dict[str, Any] = {
            "header": {"revision": result.revision},
            "hash": result.hash,
            "compact_revision": result.compact_revision,
            "hash_revision": result.hash_revision,
        }
        present = {name: value for name, value in fields.items() if value}
        return HttpResponse(200, json_text(present).encode(), (self._cluster_header, APPLICATION_JSON))

    # --- leases -------------------------------------------------------------------------------------------

    async def renew(self, request: HttpRequest) -> HttpResponse:
        """Renew one lease (``/leases``)."""
        try:
            lease_id = LeaseKeepAliveRequest.FromString(request.body).ID
        except DecodeError:
            return error_response(400, CANNOT_READ)
        try:
            if failpoint.enabled:
                failpoint.hit("beforeServeHTTPLeaseRenew")
            ttl = await self.leases.renewals.answer_one(lease_id)
        except EtcdError as error:
            return error_response(400, error.message)
        if ttl is None:
            return error_response(400, NOT_PRIMARY)
        if ttl == GONE:
            return error_response(404, LEASE_NOT_FOUND)
        body = LeaseKeepAliveResponse(ID=lease_id, TTL=ttl).SerializeToString()
        return HttpResponse(200, body, (PROTOBUF_CONTENT,))

    def renew_many(self, request: HttpRequest) -> _Response:
        """Renew many leases (``/leases/kvorum``). The follower sends those that must wait to ``/leases``."""
        if failpoint.enabled:
            failpoint.hit("beforeServeHTTPLeaseRenew")
        return _answer_batch(request, self.leases.renewals, encode_renewals)

    async def time_to_live(self, request: HttpRequest) -> HttpResponse:
        """Answer ``/leases/internal`` with a lease's remaining TTL and its keys."""
        try:
            asked = LeaseInternalRequest.FromString(request.body).LeaseTimeToLiveRequest
        except DecodeError:
            return error_response(400, CANNOT_READ)
        if not await self.leases.confirm_leadership():
            return error_response(400, NOT_PRIMARY)  # etcd would answer with a TTL of 292 years
        if failpoint.enabled:
            failpoint.hit("beforeLookupWhenForwardLeaseTimeToLive")
        leases = self.leases
        if asked.ID not in leases.lessor:
            return error_response(404, LEASE_NOT_FOUND)
        if asked.keys:
            look = partial(self._describe_in_steps, asked.ID)
            try:
                pieces = await self.reader.long_reads.finish(request.peer, look)
            except NotPrimaryError:
                return error_response(400, NOT_PRIMARY)
            except EtcdError as error:
                return error_response(400, error.message)
        else:
            pieces = [leases.describe(asked.ID).SerializeToString()]
        pieces.insert(0, _NO_HEADER)
        pieces.insert(0, _RESPONSE_TAG + varint(sum(map(len, pieces))))
        # Joining hundreds of megabytes would take long.
        return HttpResponse(
            200, joined(pieces) if len(pieces) <= _FEW_PIECES else _each(pieces), (PROTOBUF_CONTENT,)
        )

    def times_to_live(self, request: HttpRequest) -> _Response:
        """Answer ``/leases/kvorum-ttl`` with the remaining TTLs of many leases."""
        if failpoint.enabled:
            failpoint.hit("beforeLookupWhenForwardLeaseTimeToLive")
        return _answer_batch(request, self.leases.queries, _encode_times_to_live)

    def _describe_in_steps(self, lease_id: int) -> Steps[list[Piece]]:
        """Return a lease's TTL and keys, once the leases have the keys of the store's revision."""
        yield from self.reader.wait_for_lease_keys()
        if not self.leases.lessor.primary:
            raise NotPrimaryError
        described = self.leases.describe(lease_id).SerializeToString()
        return [described, *(yield from self.leases.keys_in_steps(lease_id, self.reader.spool.for_read()))]
