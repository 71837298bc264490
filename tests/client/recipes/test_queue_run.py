"""A queue's ``run``, with asyncio and with threads, and what a forgotten ``await`` does."""

import asyncio
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from kvorum import embed
from kvorum.client import LeaseNotFoundError, PermissionDeniedError, QueueCounts, QueuedItem
from tests.client.asynchronous import SECONDS, with_clients, without_space
from tests.support.waiting import wait_until

NOT_AWAITED = pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
ERRORS = {
    "key": KeyError("k"),
    "exit": SystemExit(2),
    "next": StopIteration(),
    "cancel": asyncio.CancelledError(),
}


@with_clients(1)
async def test_a_failure_or_a_hang_costs_only_its_own_item(client):
    queue, done, ended = client.queue("run"), [], asyncio.Event()
    for name in (*ERRORS, "hang", "good"):
        await queue.put(name, id=name)

    async def handle(job):
        if job.id == "hang":
            await asyncio.sleep(SECONDS)
        if job.id in ERRORS:
            raise ERRORS[job.id]
        done.append(job.item.text)
        ended.set()

    running = asyncio.create_task(queue.run(handle, hold_seconds=0.2, attempts=1, ttl=600))
    await ended.wait()
    queue.stop()
    await running
    errors = {one.id: one.error for one in await queue.items("failed")}
    assert (done, errors.keys()) == (["good"], {*ERRORS, "hang"})
    assert errors["hang"].startswith("TimeoutError")
    assert await queue.size() == 0


def test_threads_that_fail_or_hang_cost_only_their_own_items(client):
    queue, free = client.queue("threads"), threading.Event()
    for name in (*ERRORS, "hang", "good"):
        queue.put(name, id=name)

    def handle(job):
        if job.id == "hang":
            free.wait(SECONDS)
        if job.id in ERRORS:
            raise ERRORS[job.id]
        queue.stop()

    queue.run(handle, hold_seconds=0.3, attempts=1, ttl=600)
    free.set()
    assert {one.id for one in queue.items("failed")} - {"good"} == {*ERRORS, "hang"}
    wait_until(lambda: all(one.name != "kvorum-worker" for one in threading.enumerate()), "the threads' end")


def test_after_the_grace_period_jobs_are_given_back_without_an_attempt(client):
    queue, all_run, free = client.queue("grace"), threading.Barrier(4), threading.Event()
    for number in range(4):
        queue.put(str(number))

    def handle(_job):
        all_run.wait(SECONDS)
        queue.stop()
        free.wait(SECONDS)

    queue.run(handle, concurrency=4, grace_seconds=0.05, ttl=600)
    wait_until(lambda: queue.counts().waiting == 4, "the items' return")
    free.set()
    assert [one.attempts for one in queue.items("waiting")] == [0] * 4


@with_clients(1)
async def test_a_cancellation_gives_the_item_back_and_a_wrong_handler_loses_none(client):
    queue, began = client.queue("cancelled"), asyncio.Event()
    await queue.put("item")

    async def handle(_job):
        began.set()
        await asyncio.sleep(SECONDS)

    running = asyncio.create_task(queue.run(handle, concurrency=2))
    await began.wait()
    running.cancel()
    await asyncio.wait([running])
    for wrong in (lambda _job: None, lambda: None):
        with pytest.raises(TypeError, match="needs an async function"):
            await queue.run(wrong)
    async with queue.job() as job:
        assert job.attempt == 1


@pytest.mark.long
def test_a_worker_that_starts_in_a_full_store_waits_for_space(caplog):
    async def scenario(member):
        async with asyncio.timeout(SECONDS), member.async_client() as client:
            queue = client.queue("full")
            await queue.put("item")

            async def handle(_job):
                queue.stop()

            async with without_space(client):
                running = asyncio.create_task(queue.run(handle))
                await asyncio.to_thread(
                    wait_until, lambda: "retries" in caplog.text or running.done(), "a retry"
                )
            await running
            assert await queue.size() == 0

    with embed.Member() as member:
        asyncio.run(scenario(member))


def test_threads_refuse_an_async_handler(client):
    async def handle(_job):
        sys.exit()

    client.queue("kinds").put("item")
    for wrong in (handle, lambda job: handle(job)):
        with pytest.raises(TypeError, match="needs a blocking function"):
            client.queue("kinds").run(wrong)
    assert client.queue("kinds").size() == 1


@NOT_AWAITED
@with_clients(1)
async def test_a_forgotten_await_loses_no_work(client):
    queue = client.queue("forgetful")
    await queue.put("item", id="item")
    async with queue.job() as job:
        job.release()
    async with queue.job() as job:
        job.reject("")
    assert await queue.counts() == QueueCounts(0, 0, 0, 1)

    async def nothing(_txn):
        pass

    for forget in (lambda: client.put("k", "v"), lambda: queue.put_json(1), lambda: client.transact(nothing)):
        await queue.put("item")
        with pytest.raises(RuntimeError, match="`await` is missing"):
            async with queue.job(attempts=1):
                kept = forget()
        kept.close()
    assert (await queue.counts()).failed == 4

    await queue.put("item")
    async with queue.job():
        task = asyncio.create_task(client.put("task", ""))
        cancelled = asyncio.create_task(client.put("cancelled", ""))
        cancelled.cancel()
    await task
    assert await queue.size() == 0


@NOT_AWAITED
@with_clients(1)
async def test_a_transaction_never_commits_without_its_item(client):
    queue = client.queue("orders of a transaction")

    async def forgets_await(txn):
        txn.put("order", "")
        queue.put_json(1, txn=txn)

    async def forgets_txn(txn):
        txn.put("order", "")
        await queue.put("ship")

    with pytest.raises(RuntimeError, match="`await` is missing"):
        await client.transact(forgets_await)
    with pytest.raises(ValueError, match="without txn=txn"):
        await client.transact(forgets_txn)
    assert (await client.get("order"), await queue.size()) == (None, 0)


def test_a_blocking_transaction_needs_txn_and_a_delay_is_no_time(client):
    queue = client.queue("arguments")
    with pytest.raises(ValueError, match="without txn=txn"):
        client.transact(lambda _txn: queue.put("ship"))
    with pytest.raises(ValueError, match="delay"):
        queue.put("late", delay=time.time() + 60)
    assert queue.put("due", id=None, delay=-0.01)
    assert [(one.item.text, one.id) for one in queue.items("waiting")] == [("due", None)]


def test_items_are_listed_in_pages_and_cancelled_by_id(client):
    queue, odd = client.queue("listed"), b"\xff"
    queue.put("failed", id="failed")
    with queue.job() as job:
        job.reject("no such user")
    queue.put("running", id=odd)
    queue.put("delayed", id="delayed", delay=600)
    with queue.job(ttl=600) as job:
        for number in range(70):
            queue.put(str(number), id=str(number))
        listed, page = [], queue.items("waiting", limit=33)
        while page:
            listed += page
            page = queue.items("waiting", limit=33, after=page[-1].position)
        assert [one.id for one in listed] == [*map(str, range(70))]
        assert isinstance(listed[0], QueuedItem)
        others = [one for state in ("running", "delayed", "failed") for one in queue.items(state)]
        assert [(one.item.text, one.id, one.attempts, one.error) for one in others] == [
            ("running", job.id, 1, ""),
            ("delayed", "delayed", 0, ""),
            ("failed", "failed", 1, "no such user"),
        ]
        names = (odd, job.id, "unknown", "69", "69", "delayed", "failed")
        assert [*map(queue.cancel, names)] == [False, False, False, True, False, True, True]
    assert queue.put("again", id="69", delay=600)
    assert queue.counts() == QueueCounts(69, 1, 0, 0)


@pytest.mark.slow
@pytest.mark.parametrize("has_seen_loss", [False, True])
def test_a_job_that_ends_during_an_outage_is_done_if_it_still_has_its_item(has_seen_loss):
    with embed.Member() as member, member.client() as client, ThreadPoolExecutor() as pool:
        queue = client.queue("outage")
        queue.put("item")

        def work():
            with queue.job(ttl=5, attempts=1) as job:
                member.kill()
                wait_until(lambda: "lost" in repr(job), "the end of the lease")
                assert not has_seen_loss or job.lost
                member.restart()

        assert isinstance(pool.submit(work).exception(), LeaseNotFoundError if has_seen_loss else type(None))
        wait_until(lambda: queue.counts() == QueueCounts(0, 0, 0, int(has_seen_loss)), "the job's end")


@pytest.mark.slow
@pytest.mark.parametrize("accident", ["outage", "password"])
@pytest.mark.parametrize("end", ["return", "release"])
def test_a_stopped_worker_exits(accident, end):
    with embed.Member(bcrypt_cost=4) as member, member.client() as admin:
        admin.users.add("root", "first")
        admin.roles.add("root")
        admin.users.grant("root", "root")
        admin.users.enable_auth()
        with member.client(user="root", password="first") as client:
            queue = client.queue("stopped")
            queue.put("item")

            def handle(job):
                member.kill() if accident == "outage" else client.users.change_password("root", "second")
                queue.stop()
                if end == "release":
                    job.release()

            queue.run(handle, concurrency=2, ttl=2, grace_seconds=None)
            assert queue.stopped


@pytest.mark.long
def test_a_refusal_at_the_start_ends_the_worker():
    with embed.Member(bcrypt_cost=4) as member, member.client() as admin:
        for name in ("root", "app"):
            admin.users.add(name, "secret")
        admin.roles.add("root")
        admin.users.grant("root", "root")
        admin.users.enable_auth()
        with member.client(user="app", password="secret") as client, pytest.raises(PermissionDeniedError):
            client.queue("refused").run(print, concurrency=3)
