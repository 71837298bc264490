"""The Cluster service: list and change the members of the cluster.

Source: etcd ``server/etcdserver/api/v3rpc/member.go``.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass
from functools import partial
from typing import Any, NamedTuple, final

from google.protobuf.message import Message

from kvorum.api.gate import USER, Gate, token_of
from kvorum.api.v3.blocking_calls import BlockingCalls
from kvorum.api.v3.service import Methods, Responder, parse
from kvorum.cluster.conf_changes import MemberInfo
from kvorum.cluster.membership import Cluster
from kvorum.cluster.reconfigure import Confirm, Reconfigure
from kvorum.errors import EtcdError
from kvorum.net.grpc.unary_call import UnaryCall
from kvorum.proto.rpc_pb2 import (
    Member,
    MemberAddRequest,
    MemberAddResponse,
    MemberListRequest,
    MemberListResponse,
    MemberPromoteRequest,
    MemberPromoteResponse,
    MemberRemoveRequest,
    MemberRemoveResponse,
    MemberUpdateRequest,
    MemberUpdateResponse,
)
from kvorum.server.reads.reader import Reader

type Change = Callable[[Any, "_Caller"], Awaitable[Message]]
type CheckChange = Callable[[UnaryCall], Awaitable[None]]
"""Raises EtcdError if the client may not change members."""


class _Caller(NamedTuple):
    """The check of a client's permission, and its token if users are enabled."""

    confirm: Confirm
    token: str


@final
@dataclass(kw_only=True, eq=False)
class ClusterService:
    gate: Gate
    responder: Responder
    reader: Reader
    cluster: Cluster
    reconfigure: Reconfigure
    blocking_calls: BlockingCalls
    check_change: CheckChange | None
    """Checks permission beyond the gate's rules. It is None without the v2 API."""

    def install(self, server: Methods) -> None:
        server.unary("/etcdserverpb.Cluster/MemberList", self.member_list)
        changes: tuple[tuple[str, type[Message], Change], ...] = (
            ("MemberAdd", MemberAddRequest, self._add),
            ("MemberRemove", MemberRemoveRequest, self._remove),
            ("MemberUpdate", MemberUpdateRequest, self._update),
            ("MemberPromote", MemberPromoteRequest, self._promote),
        )
        for name, kind, change in changes:
            server.unary(f"/etcdserverpb.Cluster/{name}", partial(self._start, kind, change))

    def member_list(self, call: UnaryCall, body: bytes) -> None:
        """List the members. With ``linearizable``, confirm first that this member's list is current."""
        if parse(MemberListRequest, body).linearizable:
            reads = self.reader.linearizable
            reads.wait_with_priority(lambda error: call.run_deferred(partial(self._list, call, error)))
        else:
            self._list(call, None)

    def _list(self, call: UnaryCall, error: EtcdError | None) -> None:
        if error is not None:
            call.fail(error.code, error.message)
            return
        if self.gate.users.enabled:  # the read may have waited for AuthEnable
            self.gate.check(USER, call, final=True)
        members = _messages(self.cluster.listed())
        self.responder.reply(call, 0, MemberListResponse(members=members).SerializeToString())

    # --- changes ------------------------------------------------------------------------------------------

    def _start(self, kind: type[Message], change: Change, call: UnaryCall, body: bytes) -> None:
        """Start a change. The call is answered when the change is applied or refused."""
        request = parse(kind, body)
        answer = self._answer(call, partial(change, request))
        self.blocking_calls.start(call, answer, result_of=asyncio.Task.result, name_bytes=request.ByteSize())

    async def _answer(self, call: UnaryCall, change: Callable[[_Caller], Awaitable[Message]]) -> bytes:
        async def check() -> None:
            if self.check_change is not None:
                await self.check_change(call)
            self.gate.check_root(call)  # last, because the other check may wait for a password

        async def confirm() -> None:  # a follower that is behind may not have applied AuthEnable
            await self.reader.catch_up()
            await check()

        await check()
        token = token_of(call.request.fields) if self.gate.users.enabled else None
        response = await change(_Caller(confirm, token or ""))
        return self.responder.header(0) + response.SerializeToString()

    async def _add(self, request: MemberAddRequest, caller: _Caller) -> MemberAddResponse:
        member, members = await self.reconfigure.add_member(
            request.peerURLs, request.isLearner, caller.confirm
        )
        return MemberAddResponse(member=_message(member), members=_messages(members))

    async def _remove(self, request: MemberRemoveRequest, caller: _Caller) -> MemberRemoveResponse:
        members = await self.reconfigure.remove_member(request.ID, caller.confirm)
        return MemberRemoveResponse(members=_messages(members))

    async def _update(self, request: MemberUpdateRequest, caller: _Caller) -> MemberUpdateResponse:
        members = await self.reconfigure.update_member(request.ID, request.peerURLs, caller.confirm)
        return MemberUpdateResponse(members=_messages(members))

    async def _promote(self, request: MemberPromoteRequest, caller: _Caller) -> MemberPromoteResponse:
        members = await self.reconfigure.promote_member(request.ID, caller.confirm, caller.token)
        return MemberPromoteResponse(members=_messages(members))


def _message(member: MemberInfo) -> Member:
    return Member(
        ID=member.id,
        name=member.name,
        peerURLs=member.peer_urls,
        clientURLs=member.client_urls,
        isLearner=member.is_learner,
    )


def _messages(members: Iterable[MemberInfo]) -> list[Member]:
    return [_message(member) for member in members]
