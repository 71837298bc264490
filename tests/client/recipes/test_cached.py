"""Cached prefixes, and the registry of services, which is one."""

import asyncio
import json
import random
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any

import pytest

from kvorum.client import AsyncClient, Client, Delete, EtcdError, Instance, Operation, Put, prefix
from tests.client.asynchronous import expire, wait_keys, with_clients

pytestmark = pytest.mark.long


@with_clients(2)
async def test_a_cached_prefix_equals_the_store_at_its_revision(one: AsyncClient, other: AsyncClient) -> None:
    draw = random.Random(3)
    await other.put("cached/before", "0")
    async with one.cached("cached/") as cached:
        assert cached == {"before": "0"}
        for step in range(150):
            names = {f"cached/{draw.randrange(8)}" for _ in range(draw.randrange(1, 4))}
            writes: list[Operation] = [
                Put(name, str(step)) if draw.random() < 0.6 else Delete(name) for name in names
            ]
            done = await other.txn(then=writes)
            if step % 10 == 0:
                assert await cached.wait(done.revision)
            else:
                await asyncio.sleep(0)
            revision, shown = cached.revision, cached.copy()
            found = await other.range(prefix("cached/"), revision=revision)
            assert shown == {kv.name.removeprefix("cached/"): kv.text for kv in found}
        assert "before" in cached
        assert len(cached) == len(list(cached))


@with_clients(2)
async def test_waiting_for_a_revision_that_has_not_changed_the_prefix(
    one: AsyncClient, other: AsyncClient
) -> None:
    async with one.cached("quiet/") as cached:
        elsewhere = await other.put("elsewhere", "1")
        assert not await cached.wait(elsewhere.revision + 100, wait_seconds=0.3)
        assert await cached.wait(elsewhere.revision)
        put = await other.put("quiet/a", "1")
        assert await cached.wait()
        assert cached["a"] == "1"
        assert cached.revision >= put.revision


@with_clients(2)
async def test_a_mapping_can_begin_while_others_compact(one: AsyncClient, other: AsyncClient) -> None:
    for start in range(0, 1500, 100):
        await asyncio.gather(*(one.put(f"compacted/{start + number}", "") for number in range(100)))

    async def compact() -> None:
        while True:
            await other.compact((await other.put("history", "")).revision)

    compacting = asyncio.create_task(compact())
    for _ in range(10):
        async with one.cached("compacted/") as cached:
            assert len(cached) == 1500
    compacting.cancel()


@with_clients(1)
async def test_a_malformed_value_disturbs_only_its_readers(client: AsyncClient) -> None:
    async with client.cached("malformed/", json.loads) as cached:
        await client.put("malformed/good", "[1]")
        await client.put(b"malformed/\xff", "{")
        assert await cached.wait()
        assert cached["good"] == [1]
        assert list(cached) == ["good", "\udcff"]
        with pytest.raises(ValueError, match="Expecting property name"):
            _ = cached["\udcff"]
        with pytest.raises(KeyError):
            _ = cached["missing"]


@with_clients(2)
async def test_changes_are_returned_until_the_end(one: AsyncClient, other: AsyncClient) -> None:
    seen: list[int] = []
    async with one.cached("changes/", int) as cached:

        async def read() -> None:
            seen.extend([sum(cached.values()) async for _ in cached.changes()])

        reader = asyncio.create_task(read())
        for number in range(1, 20):
            await other.put(f"changes/{number}", "1")
        assert await cached.wait()
        await asyncio.sleep(0)
        cached.close()
        await reader
    assert seen[-1] == 19
    assert seen == sorted(set(seen))


@with_clients(1)
async def test_a_closed_client_ends_its_cached_prefixes(client: AsyncClient) -> None:
    async with client.cached("closed/") as cached:
        changes = cached.changes()
        await anext(changes)
        await client.close()
        with pytest.raises(EtcdError, match="the client was closed"):
            await anext(changes)
        with pytest.raises(EtcdError, match="the client was closed"):
            len(cached)


def test_threads_see_whole_transactions(client: Client, request: pytest.FixtureRequest) -> None:
    """Each transaction sets both keys to the same number."""
    request.addfinalizer(partial(sys.setswitchinterval, sys.getswitchinterval()))
    sys.setswitchinterval(1e-6)  # so that a thread can also run between the two keys
    client.txn(then=[Put("whole/a", "0"), Put("whole/b", "0")])
    with client.cached("whole/", int) as cached:

        def write() -> None:
            for number in range(200):
                client.txn(then=[Put("whole/a", str(number)), Put("whole/b", str(number))])

        writer = threading.Thread(target=write)
        writer.start()
        looks = 0
        while writer.is_alive():
            found = cached.copy()
            assert found["a"] == found["b"]
            looks += 1
        writer.join()
        assert cached.wait()
        assert cached.copy() == {"a": 199, "b": 199}
        assert looks > 10
        assert next(cached.changes()) <= cached.revision


@with_clients(2)
async def test_a_registry_lists_the_running_instances(one: AsyncClient, other: AsyncClient) -> None:
    web = one.registry("services/web")
    first, second = Instance("10.0.0.1:80", {"zone": "a"}), Instance("10.0.0.2:80")
    async with other.registry("services/web").follow() as followed:
        assert await anext(followed) == ()
        async with web.register(first.address, first.metadata):
            assert await anext(followed) == (first,)
            async with web.register(second.address):
                await other.put("services/web/stranger", "of another program")
                await other.put("services/web/deep", "[" * 100_000)
                assert await web.instances() == (first, second)
            assert await web.instances() == (first,)
        while await anext(followed):
            pass
        assert followed.list() == await web.instances() == ()


@with_clients(1)
async def test_an_instance_registers_itself_again(client: AsyncClient) -> None:
    async with client.registry("services/back").register("here", ttl=2):
        await expire(client, "services/back/")
        assert await client.registry("services/back").instances() == ()
        await wait_keys(client, "services/back/", 1)
    assert await client.registry("services/back").instances() == ()


@with_clients(1)
async def test_a_cancelled_registration_does_not_stay(client: AsyncClient) -> None:
    """Otherwise the client would renew the lease of an instance that does not serve."""
    web = client.registry("services/cancelled")

    async def serve(number: int) -> None:
        async with web.register(str(number), ttl=60):
            await asyncio.Event().wait()

    for number in range(40):
        serving = asyncio.create_task(serve(number))
        await asyncio.sleep(number / 4000)
        while not serving.done():
            serving.cancel()
            await asyncio.sleep(0)
    async with asyncio.timeout(5):
        await wait_keys(client, "services/cancelled/", 0)


@with_clients(1)
async def test_the_registry_uses_the_format_of_etcds_go_client(client: AsyncClient) -> None:
    await client.put("services/go/any key", '{"Op":0,"Addr":"10.0.0.1:80","Metadata":null}')
    assert await client.registry("services/go").instances() == (Instance("10.0.0.1:80"),)
    async with client.registry("services/go").register("10.0.0.2:80", "blue"):
        found = await client.get("services/go/10.0.0.2:80")
        assert found is not None
        assert found.json() == {"Op": 0, "Addr": "10.0.0.2:80", "Metadata": "blue"}


def test_a_mapping_cannot_be_used_before_its_block(client: Client) -> None:
    client.put("unopened/a", "1")
    config = client.cached("unopened/")
    with pytest.raises(RuntimeError, match="use `with`"):
        config.get("a")
    with pytest.raises(RuntimeError, match="use `with`"):
        config.wait()


@with_clients(1)
async def test_a_cached_prefix_follows_the_store_in_a_second_block(client: AsyncClient) -> None:
    cached = client.cached("twice/")
    async with cached:
        pass
    async with cached:
        changes = cached.changes()
        await anext(changes)
        revision, put = await asyncio.gather(anext(changes, None), client.put("twice/a", "1"))
        assert revision == put.revision


@with_clients(1)
async def test_each_block_of_instances_begins_with_the_present_ones(client: AsyncClient) -> None:
    instances = client.registry("followed-twice").follow()
    for _ in range(2):
        async with instances, asyncio.timeout(0):
            assert await anext(instances) == ()


@with_clients(1)
async def test_nested_blocks_of_one_object_leave_no_task(client: AsyncClient) -> None:
    def tasks_of_recipes() -> set[asyncio.Task[Any]]:
        return {task for task in asyncio.all_tasks() if "/client/recipes/" in repr(task)}

    for recipe in (client.registry("nested").register("a", ttl=600), client.cached("nested/")):
        before = tasks_of_recipes()
        async with recipe:
            (task,) = tasks_of_recipes() - before
            async with recipe:
                pass
        assert task.cancelling()


def test_values_are_decoded_in_the_thread_that_reads_them(client: Client) -> None:
    """The client's own thread has to renew leases, and cannot make calls."""
    client.put("decoded/a", "colour")
    client.put("colour", "green")
    with client.cached("decoded/", client.count) as cached:
        assert cached.copy() == {"a": 1}
        assert list(cached.items()) == [("a", 1)]


def test_a_thread_never_counts_half_of_a_deletion(client: Client, request: pytest.FixtureRequest) -> None:
    request.addfinalizer(partial(sys.setswitchinterval, sys.getswitchinterval()))
    sys.setswitchinterval(1e-6)
    for first in range(0, 1000, 100):
        client.txn(then=[Put(f"half/{number}", "") for number in range(first, first + 100)])
    with client.cached("half/") as cached, ThreadPoolExecutor() as pool:
        deleting = pool.submit(client.delete, prefix("half/"))
        while (count := len(cached)) and not (deleting.done() and deleting.exception()):
            assert count == 1000
        assert not count


def test_a_key_error_of_the_decoder_is_not_a_missing_name(client: Client) -> None:
    client.put("fields/a", "{}")
    with (
        client.cached("fields/", lambda value: json.loads(value)["size"]) as cached,
        pytest.raises(ValueError, match="KeyError"),
    ):
        cached.get("a")


def test_a_mapping_does_not_show_old_values_after_its_client_was_closed(client: Client) -> None:
    cached = client.cached("closed/").__enter__()
    client.close()
    for read in (cached.copy, cached.__len__):
        with pytest.raises(EtcdError, match="the client was closed"):
            read()
