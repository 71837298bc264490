"""Calls that wait are refused if their users lose the permission meanwhile."""

import asyncio
from collections.abc import Coroutine, Iterator
from contextlib import closing, contextmanager
from typing import Any, Final

import grpc
import pytest

from kvorum import errors
from kvorum.proto.v3election_pb2 import CampaignRequest
from kvorum.proto.v3lock_pb2 import LockRequest
from tests.state.auth.users import Users
from tests.support.inside import Inside, running_inside
from tests.support.waiting import wait_until

DENIED: Final = errors.ERR_PERMISSION_DENIED()
TRACE: Final = "/kvorumpb.Inspect/TraceRaft"
"""A stream for any user, whose handler makes no check of its own."""


@pytest.fixture(scope="module")
def inside(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Inside]:
    with running_inside(tmp_path_factory.mktemp("permits"), ("--bcrypt-cost=4",), replay=False) as running:
        yield running


@pytest.fixture(scope="module")
def users(inside: Inside) -> Iterator[Users]:
    with closing(Users(inside.endpoint)) as users:
        users.add("root", "root")
        users.enable()
        users.log_in("root")
        yield users


@contextmanager
def tasks_queued(inside: Inside) -> Iterator[list[object]]:
    """Let new tasks wait for their turn until the block ends, as on a busy member. Yields their work."""
    turn, queued = asyncio.Event(), []

    async def later(work: Coroutine[Any, Any, Any]) -> Any:
        queued.append(work)
        await turn.wait()
        return await work

    inside.loop.set_task_factory(lambda _loop, work, **options: asyncio.Task(later(work), **options))
    try:
        yield queued
    finally:
        inside.loop.set_task_factory(None)
        inside.call(turn.set)


def test_a_queued_stream_is_checked_again_in_its_turn(inside: Inside, users: Users) -> None:
    users.add("operator")
    operator = users.log_in("operator")
    with tasks_queued(inside) as queued:
        trace = operator.channel.unary_stream(TRACE)(b"", 60, operator.metadata)
        wait_until(lambda: queued)
        users.log_in("root").auth("UserDelete", name="operator")
    with pytest.raises(grpc.RpcError, match=DENIED.message):
        next(trace)


def test_a_stream_that_has_waited_for_the_entry_of_its_token_is_checked_again(users: Users) -> None:
    stranger = users.with_metadata("token", f"unknown.{1 << 40}")
    with pytest.raises(grpc.RpcError, match=errors.ERR_INVALID_AUTH_TOKEN.message):
        next(stranger.channel.unary_stream(TRACE)(b"", 60, stranger.metadata))


@pytest.mark.parametrize(
    ("name", "method", "kind"),
    [
        ("locker", "/v3lockpb.Lock/Lock", LockRequest),
        ("candidate", "/v3electionpb.Election/Campaign", CampaignRequest),
    ],
    ids=["lock", "campaign"],
)
def test_a_waiting_call_whose_permission_is_gone_leaves_its_queue(
    users: Users, name: str, method: str, kind: Any
) -> None:
    """Otherwise its key would get the lock, and keep everyone out until its lease ends."""
    root, queue = users.log_in("root"), name.encode()
    keys = queue + b"/", queue + b"0"
    users.role(name, ("READWRITE", *keys))
    users.add(name, name)
    user, lease = users.log_in(name), root.grant(3600, 0).ID
    root.put(queue + b"/holder", b"")
    request = kind(name=queue, lease=lease).SerializeToString()
    waiting = user.channel.unary_unary(method).future(request, 60, user.metadata)
    wait_until(lambda: root.range(*keys).count == 2)
    root.auth("UserRevokeRole", name=name, role=name)
    assert (waiting.code(), waiting.details()) == (grpc.StatusCode.UNKNOWN, DENIED.message)
    wait_until(lambda: root.range(*keys).count == 1)
