"""The client while a leader hands over or hangs, and while members refuse calls for a while."""

import asyncio
import itertools
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import grpc
import pytest

from kvorum import embed
from kvorum.client import AsyncClient, Client, DeadlineExceededError, EtcdError, UnavailableError
from kvorum.client.address import parse_address
from kvorum.client.transport.channel import MemberPool
from kvorum.client.transport.connection import ConnectionOptions
from kvorum.proto import rpc_pb2 as pb
from kvorum.proto.kv_pb2 import Event, KeyValue
from tests.client.scripted import Served, serving
from tests.support import process
from tests.support.cluster import forming
from tests.support.waiting import wait_until


@pytest.mark.long
def test_a_proposal_that_etcd_drops_during_a_transfer_is_repeated(tmp_path: Path) -> None:
    """The target is paused, so the transfer lasts until the leader gives it up.

    A follower would forward the repeated put, and the leader would drop it without an answer.
    """
    with forming(tmp_path, [process.etcd()] * 3) as cluster:
        leader, (target, other) = cluster.wait_leader(), cluster.followers()
        target_id = cluster.id_of(target)
        with Client([leader.endpoint, other.endpoint], timeout=30) as client, ThreadPoolExecutor() as pool:
            other_id = client.maintenance.status(other.endpoint).member_id
            client.maintenance.status(leader.endpoint)
            wait_until(
                lambda: client.maintenance.status().member_id == other_id, "the leader is next in turn"
            )
            target.pause()
            moving = pool.submit(cluster.fresh_client(leader, 2).move_leader, target_id)
            leader.wait_log("starts to transfer leadership")
            client.put("during", "")
            assert [found.version for found in client.range("during")] == [1]
            with suppress(grpc.RpcError):
                moving.result()
        target.resume()


def test_a_member_that_does_not_answer_a_new_connection_is_chosen_last() -> None:
    """A short lease has two attempts. If the first waits for a leader that hangs, the second avoids it."""

    async def run(cluster: embed.Cluster) -> None:
        pool = MemberPool([parse_address(url) for url in cluster.endpoints], ConnectionOptions())
        connections = [await pool.reach(url, 20) for url in cluster.endpoints]
        cluster.pause(cluster.members[0])
        attempts = asyncio.Semaphore(0)
        pool.replace_connections(attempts.release)
        for _ in range(2):
            await attempts.acquire()
        for _ in range(4):  # also after the others have failed
            chosen = await pool.reach(None, 20)
            assert chosen is not connections[0]
            pool.avoid(chosen)
        await pool.close()

    with embed.Cluster(3) as cluster:
        asyncio.run(run(cluster))


TEMPORARY = [
    ("8", "etcdserver: too many requests", UnavailableError),
    ("2", "etcdserver: too many requests", UnavailableError),
    ("2", "raft: stopped", UnavailableError),
    ("2", "context deadline exceeded", DeadlineExceededError),
    ("4", "context deadline exceeded", DeadlineExceededError),
]
"""What Kvorum and etcd 3.4 to 3.7 answer when they are overloaded, are removed, or have no leader."""


@pytest.mark.parametrize(("status", "text", "kind"), TEMPORARY)
def test_a_temporary_refusal_ends_a_write_but_not_a_revocation(
    status: str, text: str, kind: type[EtcdError]
) -> None:
    paths: list[str] = []

    def answer(served: Served, stream_id: int, path: str) -> None:
        paths.append(path.rpartition("/")[2])
        if path.endswith("Grant"):
            served.reply(stream_id, pb.LeaseGrantResponse(ID=1, TTL=60))
        elif paths.count("LeaseRevoke") == 3:
            served.reply(stream_id, pb.LeaseRevokeResponse())
        else:
            served.reply(stream_id, status=status, text=text)

    async def run() -> None:
        async with serving(answer) as (endpoint, _), AsyncClient(endpoint) as client, client.lease(60):
            with pytest.raises(kind) as raised:
                await client.put("a", "")
            assert (raised.value.code, raised.value.message) == (int(status), text)
            assert not getattr(raised.value, "unprocessed", False)

    asyncio.run(run())
    assert paths == ["LeaseGrant", "Put", *["LeaseRevoke"] * 3]


def test_a_watch_continues_after_an_overloaded_member_has_refused_it() -> None:
    watches = itertools.count()
    event = Event(kv=KeyValue(key=b"a", mod_revision=6))

    def answer(served: Served, stream_id: int, path: str) -> None:
        created = pb.WatchResponse(header=pb.ResponseHeader(revision=5), created=True)
        if path.endswith("Range"):
            served.reply(stream_id, pb.RangeResponse(header=pb.ResponseHeader(revision=6)))
        elif next(watches) == 0:
            served.reply(stream_id, created, status="8", text="etcdserver: too many requests")
        else:
            served.reply(stream_id, created, pb.WatchResponse(events=[event]), status=None)

    async def run() -> None:
        async with (
            serving(answer) as (endpoint, _),
            AsyncClient(endpoint) as client,
            client.watch("a") as events,
        ):
            assert (await anext(events)).revision == 6

    asyncio.run(asyncio.wait_for(run(), 60))
