"""The client while a leader hands over or hangs."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import grpc

from kvorum import embed
from kvorum.client import Client
from kvorum.client.address import parse_address
from kvorum.client.channel import MemberPool
from kvorum.client.connection import ConnectionOptions
from tests.support import process
from tests.support.cluster import forming


def test_a_proposal_that_etcd_drops_during_a_transfer_is_repeated(tmp_path: Path) -> None:
    """The target is paused, so the transfer lasts until the leader gives it up."""
    with forming(tmp_path, [process.etcd()] * 3) as cluster:
        leader, target = cluster.wait_leader(), cluster.followers()[0]
        target_id = cluster.id_of(target)
        with Client(leader.endpoint, timeout=30) as client, ThreadPoolExecutor() as pool:
            client.put("before", "")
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
