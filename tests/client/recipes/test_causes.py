"""Results and errors of recipes tell their cause: another client, an outage, or a loss."""

import asyncio

import pytest

from kvorum.client import (
    AsyncClient,
    Client,
    DeadlineExceededError,
    LeaseNotFoundError,
    UnavailableError,
    WaitTimeoutError,
    prefix,
)
from tests.client.asynchronous import SECONDS, wait_keys, with_clients
from tests.support.process import Member

pytestmark = pytest.mark.long


def test_a_hung_member_does_not_look_like_an_expired_wait(member: Member) -> None:
    async def scenario() -> dict[str, object]:
        async with (
            asyncio.timeout(SECONDS),
            AsyncClient(member.endpoint) as client,
            client.cached("hung/cached/") as cached,
        ):
            lock = client.lock("hung/lock")
            waits = {
                "lock": lock.acquire(wait_seconds=0),
                "second user of the lock": lock.acquire(wait_seconds=0),
                "semaphore": client.semaphore("hung/semaphore", 1).acquire(wait_seconds=0),
                "election": client.election("hung/election").campaign("", wait_seconds=0),
                "barrier": client.barrier("hung/barrier").wait(wait_seconds=0),
                "cached": cached.wait(cached.revision + 1, wait_seconds=0),
                "register": client.registry("hung/web").register("a", wait_seconds=0).__aenter__(),
                "follow": client.registry("hung/web").follow(wait_seconds=0).__aenter__(),
            }
            member.pause()
            try:
                outcomes = await asyncio.gather(*waits.values(), return_exceptions=True)
            finally:
                member.resume()
            return dict(zip(waits, outcomes, strict=True))

    outcomes = asyncio.run(scenario())
    outages = (UnavailableError, DeadlineExceededError)
    assert not {name: outcome for name, outcome in outcomes.items() if not isinstance(outcome, outages)}
    assert not any(isinstance(outcome, WaitTimeoutError) for outcome in outcomes.values())


@with_clients(1)
async def test_a_second_user_of_a_lock_that_is_taken_gets_false(client: AsyncClient) -> None:
    shared = client.lock("second user")
    async with client.lock("second user"):
        waiting = asyncio.create_task(shared.acquire())
        await wait_keys(client, "second user/", 2)
        assert not await shared.acquire(wait_seconds=0)
    assert await waiting
    assert not await shared.acquire(wait_seconds=0)
    await shared.release()


def test_a_mapping_asks_the_cluster_before_it_reports_that_it_is_behind(client: Client) -> None:
    with client.cached("confirmed/") as cached:
        revision = client.put("not in the mapping", "").revision
        assert cached.wait(revision, wait_seconds=0)
        assert not cached.wait(revision + 1000, wait_seconds=0)


def test_the_error_of_a_loss_names_what_was_lost(client: Client) -> None:
    with pytest.raises(LeaseNotFoundError, match="the lock 'named loss'"), client.lock("named loss"):
        client.delete(prefix("named loss/"))
    with client.election("named loss") as election:
        election.campaign("first")
        client.delete(prefix("named loss/"))
        with pytest.raises(LeaseNotFoundError, match="the election 'named loss'"):
            election.proclaim("second")
