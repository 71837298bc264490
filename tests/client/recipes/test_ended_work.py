"""An object whose background work has ended does not call itself current, held or registered."""

import asyncio
import gc
import logging
from datetime import timedelta

import pytest

from kvorum.client import AsyncClient, Client, EtcdError
from kvorum.proto import rpc_pb2 as pb
from tests.client.asynchronous import SECONDS
from tests.client.scripted import serving

BRIEF = timedelta(milliseconds=10)
TTL = 600


class Abort(BaseException):
    """What ``except Exception`` does not catch."""


def run(test, member):
    async def main():
        async with asyncio.timeout(SECONDS), AsyncClient(member.endpoint) as client:
            await test(client)

    asyncio.run(main())


async def cancel_others():
    others = asyncio.all_tasks() - {asyncio.current_task()}
    for task in others:
        task.cancel()
    await asyncio.wait(others)


def warned(caplog, text):
    return sum(text in record.getMessage() for record in caplog.records if record.levelno >= logging.WARNING)


async def begin_all(client):
    lease = client.lease(TTL)
    await lease.grant()
    registration = await client.registry("ended/web").register("a:1", ttl=TTL).__aenter__()
    instances = await client.registry("ended/web").follow().__aenter__()
    cached = await client.cached("ended/").open()
    subscription = await client.on_change("ended/key", print)
    assert not (lease.lost)
    assert not (registration.lost)
    assert not (instances.stale)
    assert not (cached.stale)
    assert subscription.active
    return lease, registration, instances, cached, subscription


def assert_ended(lease, registration, instances, cached, subscription):
    assert lease.lost
    assert lease.remaining == 0
    assert "lost" in repr(lease)
    assert registration.lost
    assert "not registered" in repr(registration)
    assert instances.stale
    assert "stale" in repr(instances)
    assert cached.stale
    assert "stale" in repr(cached)
    assert not subscription.active
    assert "active" not in repr(subscription)


def assert_each_logged_once(caplog):
    for text in (
        "no longer renewed",
        "no longer maintained",
        "'ended/' no longer follows",
        "no further changes",
    ):
        assert warned(caplog, text) == 1, text


def test_all_tasks_are_cancelled(kvorum, caplog):
    async def test(client):
        objects = lease, _, _, cached, subscription = await begin_all(client)
        await cancel_others()
        assert_ended(*objects)
        assert await lease.wait_lost()
        assert await subscription.wait()
        assert list(cached) == ["web/a:1"]
        with pytest.raises(EtcdError, match="was cancelled"):
            await cached.wait((await client.put("ended/key", "")).revision)
        async with client.lease(TTL) as later:
            assert lease.lost
            assert not later.lost

    run(test, kvorum)
    assert_each_logged_once(caplog)


@pytest.mark.parametrize("steps", [0, 5])
def test_waits_end_with_the_task(kvorum, steps):
    """Without steps, the task is cancelled before it has begun."""

    async def after_cancellation(begin, wait):
        before = asyncio.all_tasks()
        await begin()
        for _ in range(steps):
            await asyncio.sleep(0)
        for task in asyncio.all_tasks() - before:
            task.cancel()
        return await wait()

    async def test(client):
        await client.get("connected")
        lease, cached = client.lease(TTL), client.cached("ended/")
        assert await after_cancellation(lease.grant, lease.wait_lost)

        async def read_changes():
            return [revision async for revision in cached.changes()]

        with pytest.raises(EtcdError, match="was cancelled"):
            await after_cancellation(cached.open, read_changes)
        assert not (await cached.open()).stale

    run(test, kvorum)


def test_the_client_is_closed(kvorum, caplog):
    async def test(client):
        objects = await begin_all(client)
        waiting = asyncio.create_task(objects[0].wait_lost())
        await asyncio.sleep(0)
        await client.close()
        assert_ended(*objects)
        assert await waiting

    run(test, kvorum)
    assert not warned(caplog, "")


def test_the_blocking_client_is_closed(kvorum):
    with Client(kvorum.endpoint) as client:
        lease = client.lease(TTL)
        lease.grant()
        registration = client.registry("ended/web").register("a:1", ttl=TTL).__enter__()
        instances = client.registry("ended/web").follow().__enter__()
        objects = lease, registration, instances, client.cached("a").open(), client.on_change("a", print)
    assert_ended(*objects)


@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning", "ignore::ResourceWarning")
def test_the_event_loop_is_stopped_and_closed(kvorum, caplog):
    loop = asyncio.new_event_loop()
    objects = loop.run_until_complete(begin_all(AsyncClient(kvorum.endpoint)))
    assert objects[3].stale
    assert not objects[0].lost
    assert objects[4].active

    async def is_current(cached):
        return await cached.wait() and not cached.stale

    assert loop.run_until_complete(is_current(objects[3]))
    loop.close()
    assert_ended(*objects)
    with pytest.raises(EtcdError, match="the event loop was closed"):
        asyncio.run(objects[4].wait())
    assert_each_logged_once(caplog)
    del objects, loop
    gc.collect()


@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning", "ignore::ResourceWarning")
def test_the_end_of_asyncio_run_is_no_reason_for_a_warning(kvorum, caplog):
    assert_ended(*asyncio.run(begin_all(AsyncClient(kvorum.endpoint))))
    assert not warned(caplog, "")
    gc.collect()


@pytest.mark.parametrize("error", [MemoryError, Abort])
def test_a_mapping_whose_task_has_failed_cannot_be_read(kvorum, caplog, error):
    class Full(dict):
        def __setitem__(self, *_):
            raise error

    async def test(client):
        async with client.cached("ended/") as cached:
            cached._mirror._entries = Full()
            with pytest.raises(EtcdError, match=error.__name__):
                await cached.wait((await client.put("ended/key", "")).revision + 1)
            assert cached.stale
            with pytest.raises(EtcdError, match=error.__name__):
                cached.copy()

    run(test, kvorum)
    assert warned(caplog, "") == 1


def test_a_lease_is_lost_if_sending_its_renewals_fails(kvorum, caplog, monkeypatch):
    def without_memory(**_):
        raise MemoryError

    async def test(client):
        monkeypatch.setattr(pb, "LeaseKeepAliveRequest", without_memory)
        async with client.lease(TTL) as lease:
            lease._grant.renew_at = 0
            client._session.renewals._plan(lease._grant)
            assert await lease.wait_lost()

    run(test, kvorum)
    assert warned(caplog, "") == warned(caplog, "MemoryError") == 1


def test_a_base_exception_of_a_callback_is_the_subscriptions_error(kvorum, caplog):
    def abort(_):
        raise Abort

    async def test(client):
        errors = []
        subscription = await client.on_change("ended/key", abort, on_error=errors.append)
        await client.put("ended/key", "")
        with pytest.raises(RuntimeError, match="Abort"):
            await subscription.wait()
        assert errors == [subscription.error]
        assert not subscription.active

    run(test, kvorum)
    assert warned(caplog, "") == 1


def test_durations_may_be_timedeltas(kvorum):
    with Client(kvorum.endpoint) as client:
        web, minute = client.registry("ended/web"), timedelta(minutes=1)
        with web.register("a:1", ttl=minute, wait_seconds=minute), web.follow(wait_seconds=minute) as found:
            assert len(found.list()) == 1
        with client.lease(minute) as lease, client.on_change("a", print) as subscription:
            assert not lease.wait_lost(wait_seconds=BRIEF)
            assert not subscription.wait(wait_seconds=BRIEF)
        assert lease.wait_lost(wait_seconds=BRIEF)
        with client.cached("ended/") as cached:
            assert not cached.wait(cached.revision + 100, wait_seconds=BRIEF)
        barrier = client.barrier("ended/barrier")
        assert barrier.hold()
        assert not barrier.wait(wait_seconds=BRIEF)

    async def test(client):
        async with await client.on_change("a", print) as subscription:
            assert not await subscription.wait(wait_seconds=BRIEF)

    run(test, kvorum)


def test_renewals_continue_after_not_a_primary_lessor():
    streams, renewed = [], asyncio.Event()

    def answer(served, stream, path):
        if path.endswith("LeaseGrant"):
            served.reply(stream, pb.LeaseGrantResponse(ID=7, TTL=TTL))
        elif not path.endswith("LeaseKeepAlive"):
            served.reply(stream, pb.LeaseRevokeResponse())
        elif streams:
            served.reply(stream, pb.LeaseKeepAliveResponse(ID=7, TTL=TTL), status=None)
            renewed.set()
        else:
            streams.append(stream)
            served.reply(stream, status="2", text="not a primary lessor")

    async def main():
        async with (
            serving(answer) as (endpoint, _),
            AsyncClient(endpoint) as client,
            client.lease(TTL) as lease,
        ):
            lease._grant.renew_at = 0
            client._session.renewals._plan(lease._grant)
            await asyncio.wait_for(renewed.wait(), SECONDS)
            assert not lease.lost

    asyncio.run(main())


@pytest.mark.long
def test_refused_renewals_are_logged_once_and_end_the_lease(caplog):
    def answer(served, stream, path):
        if path.endswith("LeaseKeepAlive"):
            served.reply(stream, status="7", text="etcdserver: permission denied")
        else:
            served.reply(stream, pb.LeaseGrantResponse(ID=7, TTL=2))

    async def main():
        async with (
            serving(answer) as (endpoint, _),
            AsyncClient(endpoint) as client,
            client.lease(2) as lease,
        ):
            assert await lease.wait_lost(wait_seconds=SECONDS)

    asyncio.run(main())
    assert warned(caplog, "may not write") == 1


def test_tasks_that_start_eagerly_have_not_ended(kvorum):
    async def test(client):
        asyncio.get_running_loop().set_task_factory(getattr(asyncio, "eager_task_factory", None))
        lease, *_ = await begin_all(client)
        assert not await lease.wait_lost(wait_seconds=BRIEF)

    run(test, kvorum)
