"""Locks and semaphores: one owner, in order, also together with etcd's programs."""

import asyncio
import signal
import subprocess
import sys
import threading

import pytest

from kvorum.client import AsyncClient, Client, LeaseNotFoundError, Put, prefix
from kvorum.proto.v3lock_pb2 import LockRequest, LockResponse, UnlockRequest, UnlockResponse
from tests.client.asynchronous import expire, wait_keys, with_clients
from tests.support.process import Member, clean_environment, distro_binary
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long


@with_clients(3)
async def test_clients_get_a_lock_one_by_one_in_the_order_of_their_requests(*clients: AsyncClient) -> None:
    owners: list[int] = []
    tokens: list[int] = []
    inside = 0

    async def work(number: int) -> None:
        nonlocal inside
        client = clients[number % 3]
        async with client.lock("order") as lock:
            inside += 1
            owners.append(number)
            tokens.append(lock.token)
            assert await client.txn(when=[lock.held], then=[Put("ordered", str(number))])
            assert inside == 1
            inside -= 1

    first = clients[0].lock("order")
    assert await first.acquire()
    async with asyncio.TaskGroup() as group:
        for number in range(10):
            group.create_task(work(number))
            await wait_keys(clients[0], "order/", number + 2)
        assert owners == []
        await first.release()
    assert owners == list(range(10))
    assert tokens == sorted(tokens)
    assert await clients[0].count(prefix("order/")) == 0


def test_a_lock_with_an_invalid_name_is_refused_each_time(client: Client) -> None:
    lock = client.lock("\ud800")
    for _ in range(2):
        with pytest.raises(UnicodeEncodeError):
            lock.acquire(wait_seconds=0)


@with_clients(2)
async def test_a_client_that_stops_waiting_leaves_the_line(one: AsyncClient, other: AsyncClient) -> None:
    async with one.lock("leave"):
        assert not await other.lock("leave").acquire(wait_seconds=0)
        assert not await other.lock("leave").acquire(wait_seconds=0.05)
        waiting = asyncio.create_task(other.lock("leave").acquire())
        await wait_keys(one, "leave/", 2)
        waiting.cancel()
        with pytest.raises(asyncio.CancelledError):
            await waiting
        assert await one.count(prefix("leave/")) == 1
    assert await other.lock("leave").acquire(wait_seconds=0)


@with_clients(2)
async def test_a_wait_is_cancelled_although_its_client_closes(one: AsyncClient, other: AsyncClient) -> None:
    async with one.lock("shutdown"):
        waiting = asyncio.create_task(other.lock("shutdown").acquire())
        await wait_keys(one, "shutdown/", 2)
        waiting.cancel()
        await other.close()
        await asyncio.wait([waiting])
        assert waiting.cancelled()


def test_a_lost_lock_does_not_replace_the_exception_of_its_block(client: Client) -> None:
    """A worker that catches LeaseNotFoundError and tries again would never end."""

    def work() -> None:
        with client.lock("exit"):
            client.delete(prefix("exit/"))
            sys.exit()

    with pytest.raises(SystemExit):
        work()


@with_clients(2)
async def test_a_lost_lock_cannot_write_and_its_owner_gets_an_error(
    one: AsyncClient, other: AsyncClient
) -> None:
    lock = one.lock("lost", ttl=2)
    await lock.acquire()
    next_owner = other.lock("lost")
    waiting = asyncio.create_task(next_owner.acquire())
    await wait_keys(one, "lost/", 2)
    await expire(other, "lost/")
    assert await waiting
    assert next_owner.token > lock.token
    assert not await one.txn(when=[lock.held], then=[Put("lost", "by the old owner")])
    await lock.wait_lost()
    assert lock.lost
    with pytest.raises(LeaseNotFoundError):
        await lock.release()
    assert not next_owner.lost
    await next_owner.release()


@with_clients(2)
async def test_a_client_whose_lease_expires_while_it_waits_joins_again(
    one: AsyncClient, other: AsyncClient
) -> None:
    async with one.lock("again"):
        lock = other.lock("again", ttl=2)
        waiting = asyncio.create_task(lock.acquire())
        await wait_keys(one, "again/", 2)
        await expire(one, "again/", position=1)
        await wait_keys(one, "again/", 1)
        await wait_keys(one, "again/", 2)
        assert not waiting.done()
    assert await waiting
    assert await one.txn(when=[lock.held])
    await lock.release()


@with_clients(2)
async def test_a_client_without_a_key_does_not_get_the_lock(one: AsyncClient, other: AsyncClient) -> None:
    """Its lease has expired when its turn comes, but it has not noticed that (etcd issue 11456)."""
    async with one.lock("expired"):
        lock = other.lock("expired", ttl=60)
        waiting = asyncio.create_task(lock.acquire())
        await wait_keys(one, "expired/", 2)
        await expire(one, "expired/", position=1)
    assert await waiting
    assert await one.txn(when=[lock.held])
    await lock.release()


@with_clients(1)
async def test_tasks_that_share_a_lock_exclude_each_other(client: AsyncClient) -> None:
    lock = client.lock("shared")
    with pytest.raises(RuntimeError, match="not acquired"):
        await lock.release()
    inside = 0

    async def work() -> None:
        nonlocal inside
        async with lock:
            inside += 1
            await client.get("shared")
            assert inside == 1
            inside -= 1

    async with lock:
        assert not await lock.acquire(wait_seconds=0.01)
    await asyncio.gather(*(work() for _ in range(5)))


def test_threads_count_without_a_mistake(member: Member) -> None:
    def work() -> None:
        with Client(member.endpoint) as client:
            for _ in range(5):
                with client.lock("threads"):
                    found = client.get("threads")
                    client.put("threads", str(int(found.text) + 1 if found else 1))

    threads = [threading.Thread(target=work) for _ in range(4)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    with Client(member.endpoint) as client:
        found = client.get("threads")
        assert found is not None
        assert found.text == "20"


def test_etcdctl_lock_and_this_lock_exclude_each_other(member: Member, client: Client) -> None:
    def etcdctl(*command: str) -> subprocess.Popen[str]:
        return subprocess.Popen(
            [distro_binary("etcdctl"), f"--endpoints={member.endpoint}", "lock", "etcdctl", *command],
            stdout=subprocess.PIPE,
            text=True,
            env=clean_environment(),
        )

    with client.lock("etcdctl") as lock:
        waiting = etcdctl("printenv", "ETCD_LOCK_KEY")
        wait_until(lambda: client.count(prefix("etcdctl/")) == 2)
        assert waiting.poll() is None
        assert client.txn(when=[lock.held])
    output, _ = waiting.communicate(timeout=30)
    assert output.startswith("etcdctl/")

    owner = etcdctl()
    assert owner.stdout is not None
    assert owner.stdout.readline().startswith("etcdctl/")
    assert not client.lock("etcdctl").acquire(wait_seconds=0.1)
    owner.send_signal(signal.SIGINT)
    assert client.lock("etcdctl").acquire(wait_seconds=30)
    owner.communicate(timeout=30)


def test_the_lock_service_and_this_lock_exclude_each_other(client: Client) -> None:
    with client.lease(30) as lease:
        request = LockRequest(name=b"service", lease=lease.id)
        key = client.call("v3lockpb.Lock/Lock", request, LockResponse).key
        lock = client.lock("service")
        assert not lock.acquire(wait_seconds=0.1)
        client.call("v3lockpb.Lock/Unlock", UnlockRequest(key=key), UnlockResponse)
        assert lock.acquire(wait_seconds=0)
        with pytest.raises(TimeoutError):
            client.with_timeout(0.2).call("v3lockpb.Lock/Lock", request, LockResponse)
        lock.release()


PAUSED = """
import sys
from kvorum.client import Client, LeaseNotFoundError, Put
with Client(sys.argv[1]) as client:
    lock = client.lock("paused", ttl=2)
    lock.acquire()
    print("locked", flush=True)
    sys.stdin.readline()  # the process is paused here
    print(lock.lost, client.txn(when=[lock.held], then=[Put("paused", "late")]).succeeded, flush=True)
    try:
        lock.release()
    except LeaseNotFoundError:
        print("lost", flush=True)
"""


def test_a_paused_process_loses_the_lock_and_cannot_write(member: Member, client: Client) -> None:
    process = subprocess.Popen(
        [sys.executable, "-c", PAUSED, member.endpoint],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    )
    assert process.stdout is not None
    assert process.stdout.readline() == "locked\n"
    process.send_signal(signal.SIGSTOP)
    with client.lock("paused") as lock:
        process.send_signal(signal.SIGCONT)
        output, _ = process.communicate("continue\n", timeout=30)
        assert output == "True False\nlost\n"
        assert client.txn(when=[lock.held], then=[Put("paused", "in time")])


@with_clients(2)
async def test_a_semaphore_has_a_fixed_number_of_places(*clients: AsyncClient) -> None:
    inside = 0
    most = 0
    shared = clients[0].semaphore("places", 3)

    async def work(number: int) -> None:
        nonlocal inside, most
        async with shared if number % 2 else clients[1].semaphore("places", 3):
            inside += 1
            most = max(most, inside)
            for _ in range(5):
                await clients[0].get("places")
            inside -= 1

    await asyncio.gather(*(work(number) for number in range(12)))
    assert most == 3
    assert await clients[0].count(prefix("places/")) == 0


@with_clients(1)
async def test_a_place_is_free_again_when_its_lease_expires(client: AsyncClient) -> None:
    semaphore = client.semaphore("expiry", 2, ttl=2)
    assert await semaphore.acquire()
    assert await semaphore.acquire()
    assert not await semaphore.acquire(wait_seconds=0)
    waiting = asyncio.create_task(client.semaphore("expiry", 2).acquire())
    await wait_keys(client, "expiry/", 3)
    await expire(client, "expiry/", position=1)
    assert await waiting
    await semaphore.release()
    await semaphore.release()
    with pytest.raises(RuntimeError, match="no place"):
        await semaphore.release()


@with_clients(2)
async def test_a_repeated_cancellation_gives_up_the_lock(one: AsyncClient, other: AsyncClient) -> None:
    """anyio cancels a task again and again until its block has ended, so also while that cleans up."""

    async def work() -> None:
        async with one.lock("repeated"):
            pass

    async with other.lock("repeated"):
        task = asyncio.create_task(work())
        await wait_keys(other, "repeated/", 2)
        while not task.done():
            task.cancel()
            await asyncio.sleep(0)
        async with asyncio.timeout(5):
            await wait_keys(other, "repeated/", 1)


@with_clients(2)
async def test_a_release_reports_a_loss_before_the_next_renewal(one: AsyncClient, other: AsyncClient) -> None:
    lock = one.lock("broken", ttl=600)
    await lock.acquire()
    await expire(other, "broken/")
    with pytest.raises(LeaseNotFoundError):
        await lock.release()
    await lock.acquire()
    await other.delete(prefix("broken/"))
    with pytest.raises(LeaseNotFoundError):
        await lock.release()


@with_clients(1)
async def test_only_one_of_two_concurrent_releases_gives_the_lock_back(client: AsyncClient) -> None:
    lock = client.lock("released-twice", ttl=600)
    await lock.acquire()
    waiting = asyncio.create_task(lock.acquire())
    first, second = await asyncio.gather(lock.release(), lock.release(), return_exceptions=True)
    assert await waiting
    await lock.release()
    assert first is None
    assert str(second) == "the lock is not acquired"


@with_clients(1)
async def test_a_shared_semaphore_keeps_the_place_that_is_not_lost(client: AsyncClient) -> None:
    semaphore = client.semaphore("kept", 2, ttl=600)
    async with semaphore:
        async with semaphore:
            await list(semaphore._places)[1].leave()  # a renewal would take long to show a loss
        assert await client.count(prefix("kept/")) == 1
        assert not semaphore.lost


def test_contenders_are_the_owner_and_then_those_who_wait(client: Client) -> None:
    assert not client.lock("contended").contenders()
    with client.lock("contended", value="ann") as lock:
        client.put("contended/1", "bob", lease=client.leases.grant(60, id=1))
        owner, waiter = client.lock("contended").contenders()
        assert (owner.text, owner.create_revision, waiter.text) == ("ann", lock.token, "bob")
