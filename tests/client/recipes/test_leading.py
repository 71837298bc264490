"""``is_leader`` and ``run_as_leader`` with a healthy member. ``test_outage.py`` has the failures."""

import asyncio
import queue
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from kvorum.client import AsyncClient, Client, EtcdError, Leadership, limits, prefix
from tests.client.asynchronous import SECONDS, expire, wait_keys, with_clients, without_space
from tests.support.process import Member

pytestmark = pytest.mark.long


@with_clients(2)
async def test_a_leader_notices_the_end_of_its_key_before_a_renewal(
    one: AsyncClient, other: AsyncClient
) -> None:
    async with one.election("noticed", ttl=600) as election:
        assert not election.is_leader
        for depose in (lambda: other.delete(prefix("noticed/")), lambda: expire(other, "noticed/")):
            await election.campaign("a")
            assert election.is_leader
            await depose()
            await election.wait_lost()
            assert not election.is_leader


@with_clients(2)
async def test_the_next_leader_begins_after_the_cleanup_of_a_cancelled_one(*clients: AsyncClient) -> None:
    steps: asyncio.Queue[str] = asyncio.Queue()
    cleaned = asyncio.Event()

    async def first() -> None:
        steps.put_nowait("first")
        try:
            await asyncio.Event().wait()
        finally:
            steps.put_nowait("cleaning")
            await cleaned.wait()

    async def second() -> int:
        return 7

    running = asyncio.create_task(clients[0].election("handed", ttl=600).run_as_leader(first))
    assert await steps.get() == "first"
    await clients[1].delete(prefix("handed/"))
    assert await steps.get() == "cleaning"
    assert await clients[0].count(prefix("handed/")) == 0, "it campaigns before its function has ended"
    cleaned.set()
    assert await steps.get() == "first"
    cleaned.clear()
    following = asyncio.create_task(clients[1].election("handed", ttl=600).run_as_leader(second))
    await wait_keys(clients[0], "handed/", 2)
    running.cancel()
    assert await steps.get() == "cleaning"
    assert await clients[0].count(prefix("handed/")) == 2
    cleaned.set()
    assert await following == 7
    await asyncio.wait([running])
    assert running.cancelled()
    assert await clients[0].count(prefix("handed/")) == 0


def test_a_blocking_function_learns_of_its_end_and_can_be_stopped(client: Client) -> None:
    periods: queue.Queue[Leadership] = queue.Queue()

    def lead(leadership: Leadership) -> None:
        periods.put(leadership)
        assert leadership.wait()

    with ThreadPoolExecutor() as pool, client.election("thread", ttl=600) as election:
        running = pool.submit(election.run_as_leader, lead, "me")
        first = periods.get(timeout=SECONDS)
        assert first
        assert not first.wait(0)
        client.delete(prefix("thread/"))
        second = periods.get(timeout=SECONDS)
        assert first.lost
        assert not client.txn(when=[first.held])
        assert client.txn(when=[second.held])
        with pytest.raises(RuntimeError, match="one campaign"):
            election.run_as_leader(lead)
        election.resign()
        assert periods.get(timeout=SECONDS).token > second.token
        waiting = client.election("thread")
        candidate = pool.submit(waiting.run_as_leader, lead)
        waiting.stop()
        assert candidate.result(SECONDS) is None
        election.stop()
        assert client.count(prefix("thread/")) == 0
        assert running.result(SECONDS) is None
        assert election.run_as_leader(lead) is None
        assert periods.empty()


def test_a_failure_of_the_function_is_logged_and_it_runs_again(
    member: Member, client: Client, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "LONGEST_CALL_RETRY_SECONDS", 0.01)
    divisors = [1, 0, 1, 0]

    async def divide() -> float:
        return 1 / divisors.pop()

    async def run() -> float | None:
        async with AsyncClient(member.endpoint) as other:
            return await other.election("failing").run_as_leader(divide)

    assert client.election("failing").run_as_leader(lambda _: 1 / divisors.pop()) == 1
    assert asyncio.run(run()) == 1
    assert caplog.text.count("ZeroDivisionError") == 2
    assert client.count(prefix("failing/")) == 0


def test_the_campaign_continues_after_an_alarm(
    member: Member, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "LONGEST_CALL_RETRY_SECONDS", 0.05)

    async def lead() -> str:
        return "led"

    async def run() -> str | None:
        async with asyncio.timeout(SECONDS), AsyncClient(member.endpoint) as client:
            async with without_space(client):
                running = asyncio.create_task(client.election("alarm").run_as_leader(lead))
                while "space exceeded" not in caplog.text:  # noqa: ASYNC110
                    await asyncio.sleep(0.05)
            return await running

    assert asyncio.run(run()) == "led"
    assert caplog.text.count("space exceeded") == 1


@with_clients(1)
async def test_a_wrong_function_is_refused(client: AsyncClient) -> None:
    async def asynchronous(_: object) -> None: ...

    with pytest.raises(TypeError, match="without arguments"):
        await client.election("wrong").run_as_leader(asynchronous)
    with pytest.raises(TypeError, match="an async function"):
        await client.election("wrong").run_as_leader(lambda: None)
    with Client(str(client._session.channel.addresses[0])) as unconnected:
        for function in (asynchronous, lambda: None):
            with pytest.raises(TypeError, match="a blocking function"):
                unconnected.election("wrong").run_as_leader(function)
    assert await client.count(prefix("wrong/")) == 0


def test_closing_the_client_ends_the_function(member: Member) -> None:
    with Client(member.endpoint) as client, pytest.raises(EtcdError, match="closed"):
        client.election("closed 1", ttl=600).run_as_leader(lambda leading: (client.close(), leading.wait()))

    async def run() -> None:
        async def lead() -> None:
            await other.close()
            await asyncio.Event().wait()

        async with asyncio.timeout(SECONDS), AsyncClient(member.endpoint) as other:
            await other.election("closed 2", ttl=600).run_as_leader(lead)

    with pytest.raises(EtcdError, match="closed"):
        asyncio.run(run())


def test_a_function_takes_no_step_after_a_blocked_loop_and_is_reported_if_it_goes_on(
    member: Member, caplog: pytest.LogCaptureFixture
) -> None:
    async def run() -> None:
        async def lead() -> None:
            while election.is_leader:
                time.sleep(0.01)  # noqa: ASYNC251 - no renewal is sent meanwhile
            with pytest.raises(asyncio.CancelledError):
                await asyncio.sleep(0)
            while "still runs" not in caplog.text:  # noqa: ASYNC110
                await asyncio.sleep(0.05)
            await election.stop()

        async with asyncio.timeout(SECONDS), AsyncClient(member.endpoint) as client:
            election = client.election("blocked", ttl=2)
            await election.run_as_leader(lead)

    asyncio.run(run())
    assert "has failed" not in caplog.text
