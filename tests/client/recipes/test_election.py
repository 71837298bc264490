"""Elections and barriers."""

import asyncio
import signal
import subprocess

import pytest

from kvorum.client import AsyncClient, Client, LeaseNotFoundError, Put, prefix
from tests.client.asynchronous import expire, wait_keys, with_clients
from tests.support.process import Member, clean_environment, distro_binary
from tests.support.waiting import wait_until


@with_clients(3)
async def test_candidates_lead_one_after_the_other(*clients: AsyncClient) -> None:
    async with (
        clients[0].election("turns") as first,
        clients[1].election("turns") as second,
        clients[2].election("turns").observe() as leaders,
    ):
        assert await first.leader() is None
        assert await first.campaign("a")
        assert (await anext(leaders)).text == "a"
        assert not await second.campaign("b", wait_seconds=0)
        with pytest.raises(RuntimeError, match="one campaign"):
            await first.campaign("a")
        waiting = asyncio.create_task(second.campaign("b"))
        await wait_keys(clients[0], "turns/", 2)
        await first.proclaim("a2")
        assert (await anext(leaders)).text == "a2"
        leader = await second.leader()
        assert leader is not None
        assert leader.text == "a2"
        token = first.token
        await first.resign()
        assert await waiting
        assert second.token > leader.create_revision == token
        assert (await anext(leaders)).text == "b", "the candidate's value is older than the last one"
    assert await first.leader() is None


@with_clients(1)
async def test_an_observer_waits_for_a_leader_until_it_is_closed(client: AsyncClient) -> None:
    leaders = client.election("observed").observe()
    waiting = asyncio.create_task(anext(leaders))
    async with client.election("observed") as election:
        await election.campaign("late")
        assert (await waiting).text == "late"

    async def read() -> list[str]:
        return [leader.text async for leader in leaders]

    reader = asyncio.create_task(read())
    await client.get("observed")
    leaders.close()
    assert await reader == []


@with_clients(2)
async def test_a_deposed_leader_cannot_write(one: AsyncClient, other: AsyncClient) -> None:
    old, new = one.election("deposed", ttl=2), other.election("deposed")
    await old.campaign("old")
    waiting = asyncio.create_task(new.campaign("new"))
    await wait_keys(one, "deposed/", 2)
    await expire(other, "deposed/")
    assert await waiting
    with pytest.raises(LeaseNotFoundError):
        await old.proclaim("still me")
    assert old.lost
    assert not await one.txn(when=[old.held], then=[Put("deposed", "old")])
    assert await one.txn(when=[new.held], then=[Put("deposed", "new")])
    await old.wait_lost()
    await old.resign()
    leader = await old.leader()
    assert leader is not None
    assert leader.text == "new"
    await new.resign()


@with_clients(1)
async def test_a_deposed_leader_can_campaign_again(client: AsyncClient) -> None:
    async with client.election("reelected", ttl=2) as election:
        await election.campaign("first")
        await expire(client, "reelected/")
        await election.wait_lost()
        assert await election.campaign("second", wait_seconds=0)
        assert not election.lost


def test_etcdctl_elect_takes_part(member: Member, client: Client) -> None:
    with client.election("etcdctl elect") as election, election.observe() as leaders:
        assert election.campaign("python")
        assert next(leaders).text == "python"
        command = [distro_binary("etcdctl"), f"--endpoints={member.endpoint}", "elect", "etcdctl elect", "go"]
        candidate = subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=clean_environment())
        wait_until(lambda: client.count(prefix("etcdctl elect/")) == 2)
        found = client.election("etcdctl elect").leader()
        assert found is not None
        assert found.text == "python"
        election.resign()
        assert next(leaders).text == "go"
        assert not election.campaign("python", wait_seconds=0.1)
        assert candidate.stdout is not None
        assert "go\n" in candidate.stdout, "etcdctl has not noticed that it leads"
        candidate.send_signal(signal.SIGINT)
        assert election.campaign("python again", wait_seconds=30)
        candidate.communicate(timeout=30)


@with_clients(3)
async def test_a_barrier_releases_all_waiting_clients(*clients: AsyncClient) -> None:
    barrier = clients[0].barrier("barrier")
    assert await barrier.wait()
    assert await barrier.hold()
    assert not await clients[1].barrier("barrier").hold()
    assert not await barrier.wait(wait_seconds=0.05)
    waiting = [asyncio.create_task(client.barrier("barrier").wait()) for client in clients]
    await clients[1].get("barrier")
    assert not any(task.done() for task in waiting)
    await barrier.release()
    assert await asyncio.gather(*waiting) == [True] * 3


@with_clients(1)
async def test_an_observer_refuses_a_second_reader(client: AsyncClient) -> None:
    async with client.election("readers").observe() as leaders:
        readers = [asyncio.ensure_future(anext(leaders, None)) for _ in range(2)]
        (refused,), (waiting,) = await asyncio.wait(readers, return_when=asyncio.FIRST_COMPLETED)
        assert "one reader" in str(refused.exception())
    assert await waiting is None
