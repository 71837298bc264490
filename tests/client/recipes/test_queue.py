"""Queues: the order of items, and what happens to the items of workers that fail."""

import asyncio
import heapq
import random
import signal
import threading
import time
from collections import Counter
from contextlib import suppress
from functools import partial

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from kvorum import embed
from kvorum.client import (
    AsyncClient,
    Client,
    Delete,
    LeaseNotFoundError,
    Operation,
    Put,
    QueueCounts,
    QueueStoppedError,
    WaitTimeoutError,
    limits,
    prefix,
)
from tests.client.asynchronous import wait_keys, with_clients, without_space
from tests.support.examples import examples
from tests.support.waiting import wait_until

PRIORITIES = st.sampled_from((0, 0, 0, 1, -1, 2**31 - 1, -(2**31)))
STEPS = st.lists(st.one_of(PRIORITIES, st.sampled_from(("get", "job", "failed job"))), max_size=25)


async def expire(client: AsyncClient, name: str) -> None:
    """End the lease of the only job in a queue, as if it had expired."""
    (lease,) = (kv.lease for kv in await client.range(prefix(f"{name}/.q/running/")) if kv.lease)
    await client.leases.revoke(lease)


def skip_time(client: Client, name: str, seconds: int) -> None:
    """Move the clock of a queue forward."""
    lease, start, rest = client.get(f"{name}/.q/clock").text.split(maxsplit=2)
    client.put(f"{name}/.q/clock", f"{lease} {int(start) + seconds} {rest}")


@pytest.mark.long
@settings(max_examples=examples(60), suppress_health_check=[HealthCheck.function_scoped_fixture])
@given(STEPS)
def test_a_queue_is_a_heap_of_priorities_and_numbers(client: Client, steps: list[int | str]) -> None:
    queue = client.queue("model")
    model: list[tuple[int, int, str]] = []
    for number, step in enumerate(steps):
        if isinstance(step, int):
            queue.put(str(number), priority=step)
            heapq.heappush(model, (step, number, str(number)))
        elif step == "get":
            item = queue.get(wait_seconds=0)
            assert (item and item.text) == (heapq.heappop(model)[2] if model else None)
        elif model:
            try:
                with queue.job(attempts=99, retry_seconds=0) as job:
                    priority, _, text = heapq.heappop(model)
                    assert job.item.text == text
                    if step == "failed job":
                        raise InterruptedError
            except InterruptedError:
                heapq.heappush(model, (priority, number, text))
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
                async with client.queue("fail").job(wait_seconds=0.2, retry_seconds=0) as job:
                    name = job.item.text
                    if draw.random() < 0.3:
                        failed[name] += 1
                        raise InterruptedError
                    done[name] += 1
            except InterruptedError, TimeoutError:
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
    await expire(other, "cut")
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
    await wait_keys(one, "many/.q/data/", 68)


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


@with_clients(1)
async def test_the_attempts_of_dead_workers_count(client: AsyncClient) -> None:
    queue = client.queue("deadly")
    await queue.put("bad")
    await queue.put("good")
    for attempt in (1, 2):
        dead = await queue.job(attempts=2, retry_seconds=600).__aenter__()
        assert (dead.item.text, dead.attempt) == ("bad", attempt)
        await expire(client, "deadly")
    assert not await queue.failed()
    async with queue.job(attempts=2) as job:
        assert job.item.text == "good"
        await dead.__aexit__(InterruptedError)  # too late to have an effect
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


def test_an_item_keeps_its_last_error_until_it_is_discarded(client: Client) -> None:
    queue = client.queue("errors")
    queue.put("bad")
    for text in ("first", "\udc80." + "é" * 1000):
        with suppress(ValueError), queue.job(attempts=2, retry_seconds=0):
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


def test_by_default_an_item_is_retried_ever_later_and_then_set_aside(client: Client) -> None:
    queue, keys = client.queue("poison"), set()
    queue.put("bad")
    for attempt in range(1, 21):
        with suppress(KeyError), queue.job(wait_seconds=0) as job:
            assert job.attempt == attempt
            keys.add(client.put(job.item.key, "progress") and job.item.key)
            raise KeyError("guest")
        if attempt == 12:
            skip_time(client, "poison", 1000)
            assert (queue.get(wait_seconds=0), queue.counts()) == (None, QueueCounts(0, 1, 0, 0))
        skip_time(client, "poison", 3602)
    (failed,) = queue.failed()
    assert ({failed.key}, queue.last_error(failed)) == (keys, "KeyError: 'guest'")
    with pytest.raises(ValueError, match="not a failed item"):
        client.queue("another").retry(failed)
    assert [queue.retry(failed), queue.retry(failed)] == [True, False]
    with queue.job() as job:
        assert job.attempt == 1
    assert {kv.name for kv in client.range(prefix("poison/"))} <= {"poison/.q/clock"}


def test_a_retry_comes_before_later_items_whatever_the_clocks_say(
    client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "QUEUE_DELAY_CHECK_SECONDS", 0)
    queue = client.queue("fair")
    for text in ("bad", "earlier"):
        queue.put(text)
    with suppress(KeyError), queue.job(retry_seconds=600):
        raise KeyError
    queue.put("later")
    monkeypatch.setattr(time, "time", lambda: 2.0**32)
    queue.put("delayed", delay=6000, priority=-1)
    assert queue.counts() == QueueCounts(2, 2, 0, 0)
    skip_time(client, "fair", 602)
    assert queue.counts() == QueueCounts(3, 1, 0, 0)
    assert [queue.get().text for _ in range(3)] == ["earlier", "bad", "later"]
    assert queue.get(wait_seconds=0) is None


@pytest.mark.long
def test_a_delay_ends_although_the_lease_of_the_clock_is_gone(client: Client) -> None:
    queue, began = client.queue("timed"), time.monotonic()
    queue.put("soon", delay=0.5)
    client.leases.revoke(int(client.get("timed/.q/clock").text.split()[0]))
    assert queue.get().text == "soon"
    assert time.monotonic() - began >= 0.5


@pytest.mark.long
def test_a_delay_passes_while_the_member_is_down(tmp_path, monkeypatch):
    with embed.Member(data_dir=tmp_path) as member, member.client() as client:
        client.queue("nightly").put("soon", delay=600)
        client.queue("nightly").put("later", delay=6000)
    later = time.time() + 700
    monkeypatch.setattr(time, "time", lambda: later)
    with embed.Member(data_dir=tmp_path) as member, member.client() as client:
        assert client.queue("nightly").counts() == QueueCounts(1, 1, 0, 0)
        assert client.queue("nightly").get(wait_seconds=0).text == "soon"


def test_the_id_of_a_discarded_item_is_free(client):
    queue = client.queue("discarded")
    puts = (
        partial(queue.put, "a", id="1"),
        lambda: client.transact(lambda txn: queue.put("a", id="1", txn=txn)),
    )
    for put in (*puts, puts[0]):
        assert put()
        with queue.job(wait_seconds=0) as job:
            job.reject("bad")
        assert not put()
        client.delete(job.item.key)
    assert (queue.failed(), puts[0]()) == ([], True)


def test_a_cancellation_during_the_claim_costs_no_attempt(member):
    async def cancel_at_each_step():
        async with AsyncClient(member.endpoint) as other:
            queue = other.queue("cancelled claims")
            await queue.put("a")

            async def work():
                async with queue.job(attempts=1) as job:
                    attempts.append(job.attempt)

            for step in range(60):
                task = asyncio.create_task(work())
                await asyncio.sleep(step / 20_000)
                task.cancel()
                await asyncio.wait([task])
                if not await queue.size():
                    await queue.put("a")
            assert not await queue.failed()

    attempts = []
    asyncio.run(cancel_at_each_step())
    assert set(attempts) <= {1}


def test_an_id_is_known_until_some_time_after_its_item_is_done(client: Client) -> None:
    queue = client.queue("ids")
    for commits in (False, True):
        assert [queue.put("a", id="order/1"), queue.put("b", id=b"order/1")] == [True, False]
        with queue.job() as job:
            if commits:
                client.txn([job.held], [Delete(job.item.key)])
                assert queue.counts() == QueueCounts(0, 0, 0, 0)
        assert not queue.put("c", id="order/1")
        (known,) = client.range(prefix("ids/"))
        client.leases.revoke(known.lease)


@with_clients(1)
async def test_a_full_store_is_drained_of_items_in_every_state(client: AsyncClient) -> None:
    queue = client.queue("drained")
    await queue.put("lost", id="1")
    await queue.put("running", id="2")
    await queue.put("waiting", id="3")
    await queue.job().__aenter__()
    lease = (await client.range(prefix("drained/.q/running/")))[1].lease
    job = await queue.job().__aenter__()
    await client.leases.revoke(lease)
    async with without_space(client):
        await job.__aexit__()
        assert [(await queue.get()).text for _ in range(2)] == ["lost", "waiting"]
    assert await client.count(prefix("drained/")) == 0


@with_clients(2)
async def test_puts_in_transactions_are_atomic_ordered_and_do_not_conflict(
    client: AsyncClient, other: AsyncClient
) -> None:
    queue = client.queue("atomic")

    async def body(txn) -> None:
        for text in "abc":
            assert await queue.put(text, txn=txn, id=text)
        assert not await queue.put("again", txn=txn, id="a")
        await queue.put("delayed", txn=txn, delay=600)
        await other.queue("atomic").put("other", priority=1, delay=600)

    async def failing(txn) -> None:
        await queue.put("never", txn=txn)
        await other.queue("atomic").put("never", txn=txn)

    await client.transact(body, attempts=1)
    with pytest.raises(ValueError, match="no transaction of this client"):
        await client.transact(failing)
    assert await queue.counts() == QueueCounts(3, 2, 0, 0)
    assert [(await queue.get()).text for _ in range(3)] == list("abc")


def test_a_job_can_be_released_or_rejected(client: Client) -> None:
    queue = client.queue("verdicts")
    client.transact(lambda txn: queue.put("a", txn=txn))
    with queue.job(attempts=1) as job:
        assert queue.counts() == QueueCounts(0, 0, 1, 0)
        job.release(delay=600)
        assert job.lost
        assert not client.txn([job.held])
    skip_time(client, "verdicts", 602)
    with queue.job() as job:
        assert job.attempt == 1
        job.reject("no such user")
        with pytest.raises(RuntimeError, match="once"):
            job.release()
    assert queue.last_error(*queue.failed()) == "no such user"
    client.delete(job.item.key)
    assert queue.counts() == QueueCounts(0, 0, 0, 0)


@pytest.mark.parametrize("stop", [SystemExit, KeyboardInterrupt, asyncio.CancelledError])
def test_a_stop_costs_no_attempt_and_cannot_block_the_queue(
    client: Client, stop: type[BaseException]
) -> None:
    queue, seen = client.queue(stop.__name__), []
    queue.put("stops")
    queue.put("other")
    for _ in range(5):
        with suppress(stop), queue.job(attempts=1) as job:
            seen.append((job.item.text, job.attempt))
            raise stop
    assert seen == [("stops", 1)] * 4 + [("other", 1)]


def test_an_item_that_always_exceeds_a_time_limit_is_set_aside(
    client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "QUEUE_FREE_STOPS", 2)
    queue = client.queue("endless")
    queue.put("a")
    for _ in range(3):
        with suppress(asyncio.CancelledError), queue.job(attempts=1):
            raise asyncio.CancelledError
    assert "CancelledError" in queue.last_error(*queue.failed())


@pytest.mark.parametrize("call", ["get", "job"])
def test_a_signal_handler_stops_a_waiting_worker(client: Client, call: str) -> None:
    queue, main = client.queue(f"stopped {call}"), threading.get_ident()

    def interrupt() -> None:
        wait_until(lambda: client.count(prefix(f"stopped {call}/")) > 0, "the wait")
        signal.pthread_kill(main, signal.SIGUSR1)

    before = signal.signal(signal.SIGUSR1, lambda *_: queue.stop())
    try:
        threading.Thread(target=interrupt).start()
        with pytest.raises(QueueStoppedError):
            queue.get() if call == "get" else queue.job().__enter__()
    finally:
        signal.signal(signal.SIGUSR1, before)
    wait_until(lambda: client.count(prefix(f"stopped {call}/")) == 0, "the end of the wait")


def test_a_stopped_worker_finishes_its_item_and_takes_no_other(client: Client) -> None:
    queue = client.queue("graceful")
    queue.put("a")
    queue.put("b")
    with queue.job():
        queue.stop()
    with pytest.raises(QueueStoppedError), queue.job():
        pass
    assert (queue.stopped, queue.counts()) == (True, QueueCounts(1, 0, 0, 0))


@pytest.mark.parametrize("cause", ["hold_seconds", "a deleted claim"])
def test_the_end_of_a_lost_job_keeps_the_item(
    client: Client, cause: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "UNWATCHED_SECONDS", 0)
    queue = client.queue(cause)
    queue.put("a")
    job = queue.job(
        ttl=600, retry_seconds=600, hold_seconds=0.01 if cause == "hold_seconds" else None
    ).__enter__()
    if cause == "a deleted claim":
        client.delete(client.range(prefix(f"{cause}/"))[-1].key)
    wait_until(lambda: job.lost, "the loss")
    with pytest.raises(LeaseNotFoundError):
        job.__exit__()
    assert queue.counts() == QueueCounts(0, 1, 0, 0)


def test_a_queue_leaves_other_keys_alone(client: Client) -> None:
    others = [client.queue(f"own/{name}") for name in ("items", "aside", ".q", "items/7")]
    for other in others:
        other.put("theirs")
    kinds = ("items", "aside", ".q/ready", ".q/later", ".q/running", ".q/failed", ".q/data")
    for kind in kinds:
        client.put(f"own/{kind}/17", "a record")
    queue = client.queue("own")
    queue.put("ours")
    assert (queue.counts(), queue.failed(), queue.get().text) == (QueueCounts(1, 0, 0, 0), [], "ours")
    with pytest.raises(WaitTimeoutError), queue.job(wait_seconds=0):
        pass
    assert [other.size() for other in others] == [1] * 4
    assert all(client.get(f"own/{kind}/17") for kind in kinds)


def test_a_missing_setting_raises_before_anything_is_sent(client: Client) -> None:
    queue = client.queue("q")
    for call, name, values in (
        (client.queue, "name", (None, "", "a/.q/ready")),
        (queue.job, "attempts", (None, 0, -1, "3")),
        (queue.job, "ttl", (None, 0, -1)),
        (queue.job, "retry_seconds", (-1, "")),
        (partial(queue.put, ""), "id", ("", b"", 17)),
        (partial(queue.put, ""), "delay", (None, float("inf"))),
        (partial(queue.put, ""), "priority", (None, 2**31)),
    ):
        for wrong in values:
            with pytest.raises((TypeError, ValueError)):
                call(**{name: wrong})


@pytest.mark.long
def test_a_long_queue_keeps_its_order_although_workers_read_only_a_part(
    client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "QUEUE_HORIZON_ITEMS", 3)
    queue, draw, model = client.queue("long"), random.Random(1), []
    for number in range(120):
        if number < 30 or (number < 90 and number % 2):
            priority = draw.choice((0, 0, 0, -5, draw.randrange(99), 2**31 - 1))
            queue.put_json(number, priority=priority)
            heapq.heappush(model, (priority, number))
        else:
            assert queue.get_json(wait_seconds=0) == heapq.heappop(model)[1]


@pytest.mark.long
@with_clients(1)
async def test_items_of_an_older_release_keep_their_places_and_claims(client: AsyncClient) -> None:
    queue, order = client.queue("old"), "80000000-0000000000000000-0000000{}".format
    await queue.put("new")
    await client.put(f"old/items/{order(1)}", "claimed")
    await client.put(f"old/taken/{order(1)}", "")
    await client.put(f"old/items/{order(2)}", "first")
    await client.put(f"old/items/~0000000000000001-2-{order(3)}", bytes(1536 * 1024 - 110))
    assert await queue.counts() == QueueCounts(3, 0, 1, 0)
    async with without_space(client):
        assert (await queue.get()).text == "first"
    async with queue.job() as job:
        assert (job.attempt, len(job.item.value)) == (3, 1536 * 1024 - 110)
    assert ((await queue.get()).text, await queue.get(wait_seconds=0)) == ("new", None)
    waiting = asyncio.create_task(queue.get())
    await client.delete(f"old/taken/{order(1)}")
    assert (await waiting).text == "claimed"
