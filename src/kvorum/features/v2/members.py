"""``/v2/members`` and ``/v2/machines``: list and change the members of the cluster.

Source of behaviour: etcd 3.4.23 ``v2http/client.go`` (membersHandler, machinesHandler), ``httptypes``.
"""

from collections.abc import Coroutine
from functools import partial
from typing import Any, Final, final

from kvorum.api.membership_access import MembershipAccess
from kvorum.api.v2_auth.errors import NOT_AUTHORISED, MessageError
from kvorum.api.v2_auth.go_json import error_text, kind_of, valid_text
from kvorum.base.go_json import json_string
from kvorum.base.golang import MAX_UINT64
from kvorum.base.urls import parse_urls
from kvorum.cluster.conf_changes import ERR_ID_REMOVED, MemberInfo
from kvorum.errors import ERR_MEMBER_EXIST, ERR_MEMBER_NOT_FOUND, ERR_PEER_URL_EXIST, EtcdError
from kvorum.features.v2.limits import V2_MEMBER_BODY_BYTES
from kvorum.features.v2.responses import V2Responses, method_not_allowed
from kvorum.net.http1.server import HttpServer
from kvorum.net.http1.types import TEXT_PLAIN, HttpRequest, HttpResponse
from kvorum.server.node import Node
from kvorum.storage.v2 import deep_json
from kvorum.telemetry.logging import hex_id

PREFIX: Final = "/v2/members"
_METHODS: Final = ("GET", "POST", "DELETE", "PUT")
_HEX: Final = frozenset("0123456789abcdefABCDEF")


@final
class MembersHandler:
    def __init__(self, responses: V2Responses, access: MembershipAccess, node: Node) -> None:
        self._responses: Final = responses
        self._access: Final = access
        self._cluster: Final = node.cluster
        self._changes: Final = node.reconfigure
        self._position: Final = node.position

    def install(self, http: HttpServer) -> None:
        for path in (PREFIX, PREFIX + "/"):
            http.route(_METHODS, path, self)
        http.route(("GET", "HEAD"), "/v2/machines", self.machines)

    def __call__(self, request: HttpRequest) -> Coroutine[Any, Any, HttpResponse] | HttpResponse:
        if request.method != "GET":
            return self._change(request)
        try:
            return self._read(request.path[len(PREFIX) :].removeprefix("/"))
        except MessageError as error:
            return self._responses.refusal(error)

    def machines(self, request: HttpRequest) -> HttpResponse:
        urls = sorted(url for member in self._cluster.listed() for url in member.client_urls)
        return HttpResponse(200, ", ".join(urls).encode(), (TEXT_PLAIN,) if urls else ())

    # --- reads --------------------------------------------------------------------------------------------

    def _read(self, rest: str) -> HttpResponse:
        if not rest:
            members = ",".join(map(_json_of, self._cluster.listed()))
            return self._responses.json(f'{{"members":[{members}]}}\n')
        if rest == "leader":
            member = self._cluster.member(self._position.leader)
            if member is None:
                raise MessageError(503, "During election")
            return self._responses.json(_json_of(member) + "\n")
        raise MessageError(404, "Not found")

    # --- changes ------------------------------------------------------------------------------------------

    async def _change(self, request: HttpRequest) -> HttpResponse:
        rest = request.path[len(PREFIX) :].removeprefix("/")
        try:
            if not await self._access.allows(request):
                return NOT_AUTHORISED.response()
            if request.method == "POST":
                return await self._add(request)
            if not rest:
                return method_not_allowed((), self._responses.cluster)
            return await self._change_one(request, rest)
        except (MessageError, EtcdError) as error:
            return self._responses.refusal(error)

    async def _confirm(self, request: HttpRequest) -> None:
        """Check the permission again, because a follower that is behind may have outdated users."""
        await self._access.catch_up()
        if not await self._access.allows(request):
            raise MessageError(NOT_AUTHORISED.status, NOT_AUTHORISED.message)

    async def _add(self, request: HttpRequest) -> HttpResponse:
        urls = _urls_of(request)
        try:
            member, _ = await self._changes.add_member(urls, False, partial(self._confirm, request))
        except EtcdError as error:
            if error.message == ERR_MEMBER_EXIST.message:
                raise MessageError(409, "membership: ID exists") from None
            raise _url_conflict(error) from None
        return self._responses.json(_json_of(member) + "\n", 201)

    async def _change_one(self, request: HttpRequest, rest: str) -> HttpResponse:
        member_id = int(rest, 16) if len(rest.lstrip("0")) <= 16 and _HEX.issuperset(rest) else MAX_UINT64 + 1
        if member_id > MAX_UINT64:
            raise MessageError(404, f"No such member: {rest}")
        if not member_id:  # not a valid ID; in the log it marks a change without effect
            raise MessageError(404, "No such member: 0")
        urls = _urls_of(request) if request.method == "PUT" else []
        try:
            if request.method == "PUT":
                await self._changes.update_member(member_id, urls, partial(self._confirm, request))
            else:
                await self._changes.remove_member(member_id, partial(self._confirm, request))
        except EtcdError as error:
            if isinstance(error, ERR_ID_REMOVED) and request.method == "DELETE":
                raise MessageError(410, f"Member permanently removed: {hex_id(member_id)}") from None
            if isinstance(error, ERR_MEMBER_NOT_FOUND):
                raise MessageError(404, f"No such member: {hex_id(member_id)}") from None
            raise _url_conflict(error) from None
        return HttpResponse(204, b"", (self._responses.cluster,))


def _url_conflict(error: EtcdError) -> MessageError | EtcdError:
    """Return etcd's error if a peer URL is in use. Other errors are returned unchanged."""
    if error.message == ERR_PEER_URL_EXIST.message:
        return MessageError(409, "membership: peerURL exists")
    return error


def _json_of(member: MemberInfo) -> str:
    peers = ",".join(map(json_string, member.peer_urls))
    clients = ",".join(map(json_string, member.client_urls))
    return (
        f'{{"id":"{hex_id(member.id)}","name":{json_string(member.name)},'
        f'"peerURLs":[{peers}],"clientURLs":[{clients}]}}'
    )


def _urls_of(request: HttpRequest) -> list[str]:
    """Return the peer URLs in a request. Raises MessageError with etcd's and Go's texts."""
    kind, semicolon, _ = (request.header("content-type") or "").partition(";")
    if semicolon:
        kind = kind.lower().strip()
    if kind != "application/json":
        raise MessageError(415, f"Bad Content-Type {kind}, accept application/json")
    try:
        return [str(url) for url in parse_urls(_peer_urls(request.body))]
    except ValueError as error:
        raise MessageError(400, str(error)) from None


def _peer_urls(body: bytes) -> list[str]:
    if len(body) > V2_MEMBER_BODY_BYTES:
        raise ValueError("http: request body too large")
    fault = error_text(body)
    if fault:
        raise ValueError(fault)
    text = body.decode("utf-8", "replace").lstrip()
    value = [] if text.startswith("[") else deep_json.parse(text)
    if value is not None and not isinstance(value, dict):
        struct = 'struct { PeerURLs []string "json:\\"peerURLs\\"" }'
        raise ValueError(f"json: cannot unmarshal {kind_of(value)} into Go value of type {struct}")
    # As in Go's decoder, the case of a name does not matter, and the last of equal names counts.
    found = [item for name, item in (value or {}).items() if name.lower() == "peerurls" and item is not None]
    urls = found[-1] if found else []
    where = "into Go struct field .peerURLs of type"
    if not isinstance(urls, list):
        raise ValueError(f"json: cannot unmarshal {kind_of(urls)} {where} []string")
    for url in urls:
        if url is not None and not isinstance(url, str):
            raise ValueError(f"json: cannot unmarshal {kind_of(url)} {where} string")
    if not urls:
        raise ValueError("no valid URLs given")
    return [valid_text(url or "") for url in urls]
