"""Queues: the order of items, and what happens to the items of workers that fail."""

import asyncio
import heapq
import random
from collections import Counter
from contextlib import suppress

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from kvorum.client import AsyncClient, Client, Delete, LeaseNotFoundError, Operation, Put, prefix
from tests.client.asynchronous import expire, wait_keys, with_clients, without_space
from tests.support.examples import examples

PRIORITIES = st.sampled_from((0, 0, 0, 1, -1, 2**31 - 1, -(2**31)))
STEPS = st.lists(st.one_of(PRIORITIES, st.sampled_from(("get", "job", "failed job"))), max_size=25)


@pytest.mark.long
@settings(max_examples=examples(60), suppress_health_check=[HealthCheck.function_scoped_fixture])
@given(STEPS)
def test_a_queue_is_a_heap_of_priorities_and_numbers(client: Client, steps: list[int | str]) -> None:
    queue = client.queue("model")
    model: list[tuple[int, int]] = []
    for number, step in enumerate(steps):
        if isinstance(step, int):
            queue.put(str(number), priority=step)
            heapq.heappush(model, (step, number))
        elif step == "get":
            item = queue.get(wait_seconds=0)
            assert (item and item.text) == (str(heapq.heappop(model)[1]) if model else None)
        elif model:
            try:
                with queue.job() as job:
                    assert job.item.text == str(model[0][1])
                    if step == "failed job":
                        raise InterruptedError
                heapq.heappop(model)
            except InterruptedError:
                pass
        assert queue.size() == len(model)
    client.delete(prefix("model/"))


@with_clients(1)
async def test_get_is_one_deletion_and_can_drain_a_full_store(client: AsyncClient) -> None:
    """A second write would also leave a state in between, in which a killed worker blocks the item."""
    queue = client.queue("full")
    await queue.put("a")
    async with without_space(client):
        item = await queue.get()
    assert item is not None
    assert item.text == "a"
    async with client.watch(prefix("full/"), start_revision=item.mod_revision + 1) as changes:
        first = await anext(changes)
    assert (first.key, first.deleted) == (item.key, True)


@pytest.mark.long
@with_clients(4)
async def test_competing_workers_get_each_item_once(*clients: AsyncClient) -> None:
    taken: list[str] = []

    async def work(client: AsyncClient) -> None:
        while len(taken) < 60:
            item = await client.queue("compete").get(wait_seconds=0.2)
            if item is not None:
                taken.append(item.text)

    async with asyncio.TaskGroup() as group:
        for client in clients * 2:
            group.create_task(work(client))
        for number in range(60):
            await clients[number % 4].queue("compete").put(str(number))
    assert Counter(taken) == Counter(map(str, range(60)))


@with_clients(4)
@pytest.mark.long
async def test_items_of_failing_workers_are_processed_again(*clients: AsyncClient) -> None:
    draw = random.Random(7)
    done: Counter[str] = Counter()
    failed: Counter[str] = Counter()

    async def work(client: AsyncClient) -> None:
        while sum(done.values()) < 30:
            try:
                async with client.queue("fail").job(wait_seconds=0.2) as job:
                    name = job.item.text
                    if draw.random() < 0.3:
                        failed[name] += 1
                        raise InterruptedError
                    done[name] += 1
            except (InterruptedError, TimeoutError):
                continue

    for number in range(30):
        await clients[0].queue("fail").put(str(number))
    await asyncio.gather(*(work(client) for client in clients))
    assert done == Counter(map(str, range(30)))
    assert failed
    assert await clients[0].count(prefix("fail/")) == 0


@with_clients(2)
async def test_another_worker_gets_the_item_of_a_worker_that_was_cut_off(
    one: AsyncClient, other: AsyncClient
) -> None:
    await one.queue("cut").put("work")
    first = one.queue("cut").job(ttl=2)
    await first.__aenter__()
    assert await other.queue("cut").get(wait_seconds=0) is None
    second = other.queue("cut").job()
    waiting = asyncio.create_task(second.__aenter__())
    await expire(other, "cut/taken/")
    await waiting
    assert second.item == first.item
    write: list[Operation] = [Put("cut result", "done"), Delete(first.item.key)]
    assert not await one.txn(when=[first.held], then=write)
    assert await other.txn(when=[second.held], then=write)
    with pytest.raises(LeaseNotFoundError):
        await first.__aexit__()
    await second.__aexit__()
    assert await one.count(prefix("cut/")) == 0


@pytest.mark.long
@with_clients(2)
async def test_free_items_behind_many_taken_ones_are_found(one: AsyncClient, other: AsyncClient) -> None:
    """The first page of items, and more, belongs to other workers."""
    queue = one.queue("many")
    await asyncio.gather(*(queue.put(str(number)) for number in range(70)))
    jobs = [queue.job() for _ in range(69)]
    for job in jobs:
        await job.__aenter__()
    assert await other.queue("many").get(wait_seconds=0) is not None
    assert await other.queue("many").get(wait_seconds=0) is None
    waiting = asyncio.create_task(other.queue("many").get())
    await jobs[42].__aexit__(InterruptedError)
    assert await waiting == jobs[42].item
    await wait_keys(one, "many/items/", 68)


@with_clients(1)
async def test_a_job_has_one_item_at_a_time(client: AsyncClient) -> None:
    queue = client.queue("shared-job")
    await queue.put("first")
    await queue.put("second")
    job = queue.job(ttl=600)
    async with job:
        with pytest.raises(RuntimeError, match="one item"):
            await job.__aenter__()
    async with job:
        assert job.item.text == "second"


def test_an_item_that_keeps_failing_is_delayed_set_aside_and_put_back(client: Client) -> None:
    leases = set(client.leases.list())
    queue = client.queue("poison")
    queue.put("bad")
    queue.put("good")
    job = queue.job(attempts=2, retry_seconds=600, wait_seconds=0)
    with pytest.raises(InterruptedError), job:
        raise InterruptedError
    with job:
        assert (job.item.text, job.attempt) == ("good", 1)
    assert (queue.get(wait_seconds=0), queue.size(), queue.failed()) == (None, 1, [])
    client.leases.revoke(client.range(prefix("poison/taken/"))[0].lease)  # the delay ends
    with pytest.raises(InterruptedError), job:
        raise InterruptedError
    (failed,) = queue.failed()
    assert (failed.text, job.attempt, queue.size()) == ("bad", 2, 0)
    with pytest.raises(ValueError, match="not a failed item"):
        client.queue("another").retry(failed)
    assert [queue.retry(failed), queue.retry(failed)] == [True, False]
    with job:
        assert (job.item.text, job.attempt) == ("bad", 1)
    assert client.count(prefix("poison/")) == 0
    assert set(client.leases.list()) <= leases


@with_clients(1)
async def test_the_attempts_of_dead_workers_count(client: AsyncClient) -> None:
    queue = client.queue("deadly")
    await queue.put("bad")
    await queue.put("good")
    for attempt in (1, 2):
        dead = await queue.job(attempts=2, retry_seconds=600).__aenter__()
        assert (dead.item.text, dead.attempt) == ("bad", attempt)
        await expire(client, "deadly/taken/")
        await dead.__aexit__(InterruptedError)  # too late to have an effect
    assert not await queue.failed()
    async with queue.job(attempts=2) as job:
        assert job.item.text == "good"
        (failed,) = await queue.failed()
        assert "may have died" in await queue.last_error(failed)
        waiting = asyncio.create_task(queue.get())
        await queue.retry(failed)
        assert await waiting


def test_an_item_at_the_size_limit_is_set_aside_and_put_back(client: Client) -> None:
    queue = client.queue("huge")
    queue.put(bytes(1536 * 1024 - 100))
    with pytest.raises(InterruptedError), queue.job(attempts=1):
        raise InterruptedError
    assert queue.size() == 0
    assert queue.retry(*queue.failed())
    assert queue.get(wait_seconds=0)
    assert client.count(prefix("huge/")) == 0


def test_an_item_is_set_aside_with_its_last_value(client: Client) -> None:
    queue = client.queue("checkpoints")
    queue.put("begun")
    with suppress(InterruptedError), queue.job(attempts=1) as job:
        client.put(job.item.key, "half done")
        raise InterruptedError
    assert [item.text for item in queue.failed()] == ["half done"]


def test_failed_items_come_after_all_others_and_keep_their_keys(client: Client) -> None:
    queue, order, keys = client.queue("fair"), [], set()
    for priority, text in enumerate("abc"):
        queue.put(text, priority=priority)
    while queue.size():
        with suppress(InterruptedError), queue.job(attempts=3) as job:
            order.append(f"{job.item.text}{job.attempt}")
            keys.add(job.item.key)
            if order[-1] == "a2":
                queue.put("d", priority=2**31 - 1)
            if job.item.text in "ab":
                raise InterruptedError
    assert order == ["a1", "b1", "c1", "a2", "d1", "b2", "a3", "b3"]
    assert len(keys) == 4


@with_clients(1)
async def test_a_worker_that_dies_during_a_retry_loses_no_count(client: AsyncClient) -> None:
    queue = client.queue("recount")
    await queue.put("bad")
    for attempt, dies in enumerate((False, True, False, True), 1):
        job = await queue.job(attempts=9).__aenter__()
        assert job.attempt == attempt
        if dies:
            await expire(client, job.item.key.decode().replace("/items/", "/taken/"))
        await job.__aexit__(InterruptedError)
    assert await queue.get()
    assert await client.count(prefix("recount/")) == 0


@pytest.mark.long
def test_delays_may_end_in_any_order(client: Client) -> None:
    queue = client.queue("skew")
    for number in range(12):
        queue.put_json(number)
        with suppress(InterruptedError), queue.job(retry_seconds=600):
            raise InterruptedError
    claims = client.range(prefix("skew/taken/"))
    client.delete(client.range(prefix("skew/items/"))[0].key)  # its claim stays
    for number in random.Random(1).sample(range(1, 12), 11):
        assert queue.get(wait_seconds=0) is None
        client.leases.revoke(claims[number].lease)
        assert queue.get_json(wait_seconds=0) == number


@pytest.mark.long
@pytest.mark.parametrize("room", [100, 420, 530])
def test_an_item_that_is_too_large_to_move_is_retried(client: Client, room: int) -> None:
    queue = client.queue("vast")
    queue.put(bytes(1536 * 1024 - room))
    with suppress(InterruptedError), queue.job(retry_seconds=600):
        raise InterruptedError
    assert (queue.get(wait_seconds=0), queue.size()) == (None, 1)
    client.leases.revoke(client.range(prefix("vast/taken/"))[0].lease)
    with queue.job(retry_seconds=600) as job:
        assert job.attempt == 2
    assert client.count(prefix("vast/")) == 0


def test_an_item_keeps_its_last_error_until_it_is_discarded(client: Client) -> None:
    queue = client.queue("errors")
    queue.put("bad")
    for text in ("first", "\udc80." + "é" * 1000):
        with suppress(ValueError), queue.job(attempts=2):
            raise ValueError(text)
    (failed,) = queue.failed()
    assert queue.last_error(failed) == "ValueError: \\udc80." + "é" * 490
    client.delete(failed.key)
    assert queue.failed() == []
    assert client.count(prefix("errors/")) == 0


def test_items_may_be_json(client: Client) -> None:
    queue = client.queue("json items")
    queue.put_json(None)
    queue.put_json({"to": "ada"}, priority=-1)
    with pytest.raises(ValueError, match="JSON"):
        queue.put_json(float("nan"))
    assert [queue.get_json("empty", wait_seconds=0) for _ in range(3)] == [{"to": "ada"}, None, "empty"]


def test_a_delayed_item_can_be_deleted_after_its_block(client: Client) -> None:
    queue = client.queue("hopeless")
    queue.put("bad")
    with suppress(ValueError), queue.job(retry_seconds=600) as job:
        raise ValueError
    client.delete(job.item.key)
    assert queue.size() == 0
