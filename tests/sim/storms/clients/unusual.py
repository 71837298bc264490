"""Requests that no usual client sends. They must not end a member, or make members differ.

Some are entries that only a member of etcd would log. Kvorum's API refuses them, so they go to the node
directly. The model applies them like all other entries. Other requests have a callback that raises, as a
handler with a bug would.
"""

import asyncio
import random
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final

from kvorum.cluster.conf_changes import MemberInfo, updating
from kvorum.errors import EtcdError
from kvorum.proto.go_strings import with_bytes
from kvorum.proto.rpc_pb2 import (
    AuthRoleAddRequest,
    AuthUserAddRequest,
    DeleteRangeRequest,
    PutRequest,
    RequestOp,
    TxnRequest,
)
from kvorum.proto.wire import delimited
from kvorum.sim.clients.kv import METHODS
from kvorum.sim.member import Running
from kvorum.sim.parts import DELIBERATE_FAULT
from kvorum.sim.services import Call, new_connection
from kvorum.state import request_numbers

if TYPE_CHECKING:
    from tests.sim.storms.cluster import StormCluster

DEPTH: Final = 60
"""Levels of a nested transaction. Python's protobuf reads about 50."""
NOT_UTF_8: Final = b"name\xff"

_PUT: Final = PutRequest(key=b"t0", value=b"unusual")
_SUCCESS_TAG: Final = b"\x12"
_NESTED_TXN_TAG: Final = b"\x22"
_LEASE_AS_BYTES_TAG: Final = b"\x1a"


async def send_requests(cluster: StormCluster, dice: random.Random) -> None:
    """Send unusual requests to random members until the storm is over."""
    while not cluster.is_closing:
        member, send = cluster.shuffled(dice)[0], dice.choice(_REQUESTS)
        if member.running is not None and not member.stopping:
            cluster.trace.note(f"unusual request at {member.name}: {send.__name__}")
            member.running.process.run(partial(_try, send, member.running))
        await asyncio.sleep(dice.random())


def _try(send: Callable[[Running], None], at: Running) -> None:
    with suppress(EtcdError):
        send(at)


def _propose(at: Running, number: int, body: bytes) -> None:
    at.node.proposer.propose(number, body, lambda _result: None, identity=at.node.auth.root())


def _nest_deeply(at: Running) -> None:
    body = TxnRequest(success=[RequestOp(request_put=_PUT)]).SerializeToString()
    for _ in range(DEPTH):
        body = delimited(_SUCCESS_TAG, delimited(_NESTED_TXN_TAG, body))
    _propose(at, request_numbers.TXN, body)


def _keep_a_deleted_value(at: Running) -> None:
    """Propose a transaction that fails after it has deleted keys."""
    delete = RequestOp(request_delete_range=DeleteRangeRequest(key=b"k", range_end=b"\0"))
    put = RequestOp(request_put=PutRequest(key=b"k00", ignore_value=True))
    _propose(at, request_numbers.TXN, TxnRequest(success=[delete, put]).SerializeToString())


def _add_names_that_are_not_text(at: Running) -> None:
    user = with_bytes(AuthUserAddRequest)(name=NOT_UTF_8, options={"no_password": True})
    _propose(at, request_numbers.AUTH_USER_ADD, user.SerializeToString())
    _propose(
        at, request_numbers.AUTH_ROLE_ADD, with_bytes(AuthRoleAddRequest)(name=NOT_UTF_8).SerializeToString()
    )


def _put_with_wrong_wire_type(at: Running) -> None:
    body = _PUT.SerializeToString() + delimited(_LEASE_AS_BYTES_TAG, b"1")
    at.services.call(Call(METHODS["put"], "", new_connection(), lambda _error, _response: None), body)


def _update_with_a_lone_surrogate(at: Running) -> None:
    """Propose a change of members that cannot be encoded."""
    with suppress(UnicodeEncodeError):
        at.node.reconfigure.propose(updating(MemberInfo(1, ("http://\ud800:2380",))), lambda _error: None)


def _fail(_outcome: object) -> None:
    raise RuntimeError(DELIBERATE_FAULT)


def _fail_in_callbacks(at: Running) -> None:
    """Write, read, and update a member that does not exist. Each callback raises."""
    at.node.proposer.propose(
        request_numbers.PUT, _PUT.SerializeToString(), _fail, identity=at.node.auth.root()
    )
    at.node.reader.linearizable.wait(_fail)
    at.node.reconfigure.propose(updating(MemberInfo(1, ("http://unknown.sim:2380",))), _fail)


_REQUESTS: Final = (
    _nest_deeply,
    _keep_a_deleted_value,
    _add_names_that_are_not_text,
    _put_with_wrong_wire_type,
    _update_with_a_lone_surrogate,
    _fail_in_callbacks,
)
