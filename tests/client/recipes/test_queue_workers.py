"""Queues with many workers or delayed items: what a job costs, and workers that die or are older."""

import asyncio
import sys
from contextlib import asynccontextmanager, suppress
from urllib.request import urlopen

import pytest

from kvorum.client import (
    AsyncClient,
    DeadlineExceededError,
    PermissionDeniedError,
    WaitTimeoutError,
    limits,
    prefix,
)
from tests.client.asynchronous import SECONDS, wait_keys, with_clients, without_space
from tests.support import process
from tests.support.waiting import wait_until
from tests.system.upgrades.old_releases import RELEASE_0_3, source_of

pytestmark = pytest.mark.long

WORKER = """
import sys
from contextlib import suppress
from kvorum.client import Client, Put, missing

with Client(sys.argv[1], timeout=60) as client:
    queue = client.queue("versions")
    if sys.argv[2] == "store":
        for text, attempts in (("aside", 1), ("delayed", 2)):
            queue.put(text)
            with suppress(InterruptedError), queue.job(attempts=attempts, retry_seconds=2):
                raise InterruptedError
        queue.put("stored")
        sys.exit()
    if sys.argv[2] == "put":
        for number in range(30):
            queue.put_json(int(sys.argv[3]) + number)
        sys.exit()
    client.put(f"versions ready/{sys.argv[2]}", "")
    while True:
        job = queue.job(ttl=60, attempts=99, retry_seconds=int(sys.argv[3]))
        with suppress(InterruptedError), job:
            name = job.item.text
            if not client.txn([missing(f"versions held/{name}")], [Put(f"versions held/{name}", "")]):
                client.put("versions twice", name)
            client.put(f"versions attempts/{name}", "")
            client.put(f"versions worked/{sys.argv[2]}", "")
            client.delete(f"versions held/{name}")
            if client.get(f"versions attempts/{name}").version < 3:
                raise InterruptedError
"""


def metric(member, name):
    with urlopen(f"{member.url}/metrics", timeout=SECONDS) as response:
        lines = response.read().decode().splitlines()
    return sum(float(line.split()[-1]) for line in lines if line.startswith(name))


def run(member, scenario):
    async def connected():
        async with asyncio.timeout(SECONDS), AsyncClient(member.endpoint, timeout=SECONDS) as client:
            await scenario(client)

    asyncio.run(connected())


@asynccontextmanager
async def idle_workers(client, name, count):
    """Yield the texts of finished jobs, once all workers wait."""
    done = asyncio.Queue()

    async def work():
        while True:
            async with client.queue(name).job(attempts=5, ttl=60) as job:
                pass
            done.put_nowait(job.item.text)

    before = await client.count(prefix(f"{name}/.q/idle/"))
    async with asyncio.TaskGroup() as group:
        workers = [group.create_task(work()) for _ in range(count)]
        await wait_keys(client, f"{name}/.q/idle/", before + count)
        yield done
        for worker in workers:
            worker.cancel()


@pytest.fixture(params=process.RELEASES)
def own_member(request, tmp_path):
    with process.Member(request.param(), tmp_path / "member", flags=("--max-txn-ops=32",)) as member:
        yield member


def test_delayed_items_do_not_double_the_bytes_of_a_job(own_member):
    delayed = 150

    async def scenario(client):
        queue = client.queue("delays")

        async def cost():
            before = metric(own_member, "etcd_network_client_grpc_sent_bytes_total")
            await queue.put("good")
            async with queue.job(attempts=5, ttl=600):
                pass
            assert await queue.get(wait_seconds=0) is None
            return metric(own_member, "etcd_network_client_grpc_sent_bytes_total") - before

        async def fail(count):
            for _ in range(count):
                await queue.put("bad")
                with suppress(InterruptedError):
                    async with queue.job(retry_seconds=3600, ttl=600):
                        raise InterruptedError

        await fail(1)
        usual = await cost()
        await asyncio.gather(*(fail(delayed // 10) for _ in range(10)))
        assert await queue.size() == delayed + 1
        assert 0 < await cost() <= 2 * usual

    run(own_member, scenario)


def test_an_item_costs_at_most_30_requests_beside_100_idle_workers(member):
    async def scenario(client):
        async with idle_workers(client, "herd", 100) as done:
            for _ in range(2):  # the first round includes the end of the workers' start
                before = metric(member, "grpc_server_started_total")
                for _ in range(10):
                    await client.queue("herd").put("")
                    await done.get()
            assert 0 < metric(member, "grpc_server_started_total") - before <= 10 * 30
        await wait_keys(client, "herd/", 0)

    run(member, scenario)


def test_dead_idle_workers_and_a_compaction_do_not_block_an_item(own_member, monkeypatch):
    monkeypatch.setattr(limits, "POLL_SECONDS", 3600)

    async def scenario(client):
        async with AsyncClient(own_member.endpoint) as dying:
            waits = [asyncio.create_task(dying.queue("q").job(ttl=600).__aenter__()) for _ in range(20)]
            await wait_keys(client, "q/.q/idle/", 20)
            async with idle_workers(client, "q", 2) as done:
                await dying.close()  # it revokes no lease
                await asyncio.gather(*waits, return_exceptions=True)
                await client.queue("q").put("item")
                await client.compact((await client.put("other", "")).revision)
                assert await done.get() == "item"

    run(own_member, scenario)


@with_clients(1)
async def test_a_burst_of_items_reaches_all_idle_workers(client):
    await client.put("burst/.q/idle/copied without its lease", "")
    queue = client.queue("burst")
    waits = asyncio.gather(*(queue.get_json() for _ in range(20)))
    await wait_keys(client, "burst/.q/idle/", 21)
    await asyncio.gather(*map(queue.put_json, range(20)))
    assert sorted(await waits) == list(range(20))
    assert await client.count(prefix("burst/")) == 1


@with_clients(1)
async def test_a_worker_can_wait_while_the_store_is_full(client):
    async with without_space(client):
        assert await client.queue("no space").get(wait_seconds=1.2) is None


def test_a_hung_member_does_not_look_like_an_empty_queue(own_member):
    async def scenario(client):
        job = client.queue("q").job(wait_seconds=2)
        with pytest.raises(WaitTimeoutError):
            await job.__aenter__()
        own_member.pause()
        try:
            with pytest.raises(DeadlineExceededError) as raised:
                await client.with_timeout(0.2).queue("q").job(wait_seconds=0).__aenter__()
        finally:
            own_member.resume()
        assert not isinstance(raised.value, WaitTimeoutError)

    run(own_member, scenario)


def test_a_worker_needs_only_the_prefix_of_the_queue_and_32_operations(own_member):
    async def scenario(root):
        for name in ("root", "worker"):
            await root.users.add(name, "secret")
            await root.roles.add(name)
            await root.users.grant(name, name)
        await root.roles.grant("worker", prefix("q/"))
        await root.users.enable_auth()
        async with AsyncClient(own_member.endpoint, user="worker", password="secret") as client:
            queue = client.queue("q")
            await asyncio.gather(*(queue.put("") for _ in range(20)))
            assert await queue.get()
            while await queue.size():
                with suppress(KeyError):
                    async with queue.job(attempts=2, retry_seconds=0):
                        raise KeyError("guest")
            failed = await queue.failed()
            assert await queue.last_error(failed[0]) == "KeyError: 'guest'"
            async with idle_workers(client, "q", 2) as done:
                assert await queue.retry(failed[0])
                await done.get()
            for item in failed:
                await client.delete(item.key)
            assert not await queue.failed()
            await wait_keys(client, "q/", 0)

    run(own_member, scenario)


def test_old_and_new_workers_neither_lose_an_item_nor_hold_it_twice(member):
    old = source_of(RELEASE_0_3)

    def start(name, delay=0):
        source = [] if name.startswith("new") else [f"PYTHONPATH={old}"]
        command = [sys.executable, "-c", WORKER, member.endpoint, name, str(delay)]
        return asyncio.create_subprocess_exec("env", *source, *command)

    async def scenario(client):
        queue = client.queue("versions")
        assert await (await start("store")).wait() == 0
        (failed,) = await queue.failed()
        assert await queue.last_error(failed) == "InterruptedError"
        assert await queue.size() == 2
        assert await queue.retry(failed)
        assert {(await queue.get()).text for _ in range(3)} == {"aside", "delayed", "stored"}
        workers = [await start(f"{age} {delay}", delay) for age in ("old", "new") for delay in (0, 2)]
        try:
            await wait_keys(client, "versions ready/", 4)
            count = 0
            while await client.count(prefix("versions worked/")) < 4:
                assert await (await start("put", count)).wait() == 0
                await asyncio.gather(*map(queue.put_json, range(count + 30, count + 40)))
                count += 40
                await wait_keys(client, "versions/items/", 0)
                await wait_keys(client, "versions/.q/data/", 0)
        finally:
            for worker in workers:
                worker.kill()
                await worker.wait()
        assert await client.get("versions twice") is None
        assert [kv.version for kv in await client.range(prefix("versions attempts/"))] == [3] * count

    run(member, scenario)


def test_a_worker_that_has_worked_outlasts_a_loss_of_permission(own_member, caplog):
    async def scenario(admin):
        for name in ("root", "worker"):
            await admin.users.add(name, "secret")
            await admin.roles.add(name)
            await admin.users.grant(name, name)
        await admin.users.enable_auth()
        async with (
            AsyncClient(own_member.endpoint, user="root", password="secret") as root,
            AsyncClient(own_member.endpoint, user="worker", password="secret") as client,
        ):
            with pytest.raises(PermissionDeniedError):
                await client.queue("q").job().__aenter__()
            await root.roles.grant("worker", prefix("q/"))
            await root.queue("q").put("a")
            assert await client.queue("q").get()
            await root.roles.revoke("worker", prefix("q/"))
            waiting = asyncio.create_task(client.queue("q").job().__aenter__())
            await asyncio.to_thread(wait_until, lambda: "was refused" in caplog.text)
            await root.queue("q").put("b")
            await root.roles.grant("worker", prefix("q/"))
            assert (await waiting).item.text == "b"

    run(own_member, scenario)
