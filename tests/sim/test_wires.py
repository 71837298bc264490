"""Connections between simulated members: data arrives late over a cut link, and never at a dead member."""

import asyncio
from pathlib import Path

import pytest

from kvorum.net.http1.client import HttpClient
from kvorum.sim.peers import connect_to_member
from tests.sim.storms.cluster import StormCluster
from tests.support.simulated import simulate

pytestmark = pytest.mark.long


def test_a_request_waits_while_its_link_is_cut(tmp_path: Path) -> None:
    async def scenario(cluster: StormCluster) -> None:
        caller, other = cluster.members[:2]
        links = {(caller.id, other.id), (other.id, caller.id)}
        url = other.config.advertise_peer_urls[0]

        async def ask() -> int:
            client = HttpClient(connect=connect_to_member)
            await client.get(url, "/version")
            cluster.network.cuts |= links
            cluster.loop.call_later(1.5, cluster.network.cuts.clear)
            answer = await client.get(url, "/version")  # on the open connection
            client.close()
            return answer.status

        began = cluster.loop.now
        assert await caller.require().process.result_of(ask) == 200
        assert 1.5 < cluster.loop.now - began < 2.5

    simulate(scenario, tmp_path, streams=True)


@pytest.mark.parametrize("power", [False, True])
def test_a_connection_to_a_dead_member(tmp_path: Path, power: bool) -> None:
    """The caller notices a killed process at once, and a machine without power after its timeout."""

    async def scenario(cluster: StormCluster) -> None:
        caller, other = cluster.members[:2]
        url = other.config.advertise_peer_urls[0]

        async def ask() -> float:
            client = HttpClient(connect=connect_to_member)
            await client.get(url, "/version")
            cluster.loop.call_soon(lambda: cluster.crashed(other, power=power))
            await asyncio.sleep(0.1)
            began = cluster.loop.now
            with pytest.raises(OSError, match=r"refused|deadline|timeout"):
                await client.get(url, "/version", timeout_seconds=3.0)
            client.close()
            return cluster.loop.now - began

        took = await caller.require().process.result_of(ask)
        assert took > 0.9 if power else took < 0.1

    simulate(scenario, tmp_path, streams=True)


def test_a_caller_that_gives_up_while_the_other_process_is_paused(tmp_path: Path) -> None:
    """The other process gets the connection when it goes on, and then notices that it is lost."""

    async def scenario(cluster: StormCluster) -> None:
        caller, other = cluster.members[:2]
        process = other.require().process

        async def ask() -> None:
            client = HttpClient(keep_alive=False, connect=connect_to_member)
            with pytest.raises(OSError, match=r"deadline|timeout"):
                await client.get(other.config.advertise_peer_urls[0], "/version", timeout_seconds=0.2)
            client.close()

        process.paused = True
        await caller.require().process.result_of(ask)
        await asyncio.sleep(0.1)
        process.resume()
        await process.result_of(lambda: other.require().peers.stop())

    simulate(scenario, tmp_path, streams=True)
