"""Recipes while the cluster is unavailable, and when the response to a write is lost."""

import asyncio
import itertools
import signal
import subprocess
import sys
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any, Final

import pytest

from kvorum import embed
from kvorum.client import (
    AsyncClient,
    CompactedError,
    DeadlineExceededError,
    Instance,
    UnavailableError,
    limits,
    prefix,
)
from tests.client.asynchronous import SECONDS, wait_keys
from tests.support.clients.lost_response import losing_response
from tests.support.process import Member
from tests.support.waiting import NEVER_SECONDS, wait_until

pytestmark = pytest.mark.long


async def until(condition: Callable[[], object], what: str) -> None:
    await asyncio.to_thread(wait_until, condition, what)


async def retried(step: Callable[[], Awaitable[Any]]) -> Any:
    """Repeat a write that fails because the restarted members elect another leader."""
    while True:
        with suppress(UnavailableError, DeadlineExceededError):
            return await step()


async def take_job(client: AsyncClient, name: str) -> str:
    async with client.queue(name).job(ttl=600) as job:
        return job.item.text


async def get_item(client: AsyncClient, name: str) -> object:
    """Wait for an item. Only its deletion may fail, if restarted members elect another leader just then."""
    try:
        return await client.queue(name).get()
    except (UnavailableError, DeadlineExceededError) as error:
        if "may have been deleted" not in "".join(getattr(error, "__notes__", ())):
            raise
        return error


@asynccontextmanager
async def cutting(
    endpoint: str, position: int, *, delays: bool = False
) -> AsyncIterator[tuple[embed.Link, asyncio.Event]]:
    """Relay connections. Drop one instead of the response to the transaction with this number.

    With ``delays``, only hold the response until the link is healed.
    """
    numbers, cut = itertools.count(), asyncio.Event()

    def is_chosen(data: bytes) -> bool:
        is_taking = b"/.q/running/" in data or data.count(b"/.q/ready/") > 1
        is_transaction = data.count(b"unknown") > 1 and (
            (b"/.q/data/" in data and is_taking) or b"unknown lock" in data
        )
        return is_transaction and next(numbers) == position

    report = partial(asyncio.get_running_loop().call_soon_threadsafe, cut.set)
    with losing_response(endpoint, is_chosen, report, delays=delays) as link:
        yield link, cut


@pytest.mark.parametrize(("kind", "position"), [("job", 0), ("job", 1), ("lock", 0)])
def test_a_write_without_a_response_neither_loses_nor_repeats_anything(
    member: Member, kind: str, position: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "LONGEST_CALL_RETRY_SECONDS", 0.05)
    name = f"unknown {kind} {position}"

    async def run() -> None:
        async with (
            asyncio.timeout(SECONDS),
            cutting(member.endpoint, position) as (link, cut),
            AsyncClient(link.endpoint) as client,
            AsyncClient(member.endpoint) as other,
        ):
            if kind == "lock":
                async with client.lock(name, ttl=600):
                    assert await other.count(prefix(name)) == 1
            else:
                for text in "ab":
                    await other.queue(name).put(text)
                taken = await take_job(client, name)
                assert taken + await take_job(other, name) in ("ab", "ba")
            assert cut.is_set()
            await wait_keys(other, name, 0)

    asyncio.run(run())


def test_a_get_without_a_response_says_so_and_takes_no_second_item(member: Member) -> None:
    async def run() -> None:
        async with (
            asyncio.timeout(SECONDS),
            cutting(member.endpoint, 0) as (link, _),
            AsyncClient(link.endpoint) as client,
        ):
            queue = client.queue("unknown get")
            for text in "ab":
                await queue.put(text)
            with pytest.raises(UnavailableError, match="may have been deleted"):
                await queue.get()
            assert await take_job(client, "unknown get") == "b"

    asyncio.run(run())


def test_a_cancelled_get_leaves_its_item_in_the_queue(member: Member) -> None:
    async def run() -> None:
        async with asyncio.timeout(SECONDS), AsyncClient(member.endpoint) as other:
            await other.queue("unknown cancelled").put("a")
            async with (
                other.watch(prefix("unknown cancelled/.q/data/")) as events,
                cutting(member.endpoint, 0, delays=True) as (link, cut),
                AsyncClient(link.endpoint, timeout=SECONDS) as client,
            ):
                getting = asyncio.create_task(client.queue("unknown cancelled").get())
                deletion = await anext(events)
                assert deletion.deleted
                await cut.wait()
                getting.cancel()
                link.heal()
                restored = await anext(events)
                assert (restored.key, restored.value) == (deletion.key, b"a")
                await asyncio.wait([getting])
                assert getting.cancelled()

    asyncio.run(run())


async def entered(stack: AsyncExitStack, recipe: Any) -> Any:
    return await stack.enter_async_context(recipe)


def waits(stack: AsyncExitStack, client: AsyncClient, name: str) -> list[Awaitable[Any]]:
    return [
        client.lock(f"{name} lock", ttl=2).acquire(),
        client.semaphore(f"{name} semaphore", 1, ttl=2).acquire(),
        client.election(f"{name} election", ttl=2).campaign("me"),
        anext(client.election(f"{name} election").observe()),
        get_item(client, f"{name} get"),
        take_job(client, f"{name} job"),
        client.barrier(f"{name} barrier").wait(),
        entered(stack, client.registry(f"{name} web").register("a", ttl=2)),
    ]


@pytest.mark.slow
def test_all_recipes_outlast_an_outage(
    caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    """First no quorum, then a hung member, then none. The restart also ends all tokens."""
    monkeypatch.setattr(limits, "QUIET_OUTAGE_SECONDS", 0.5)

    async def run(cluster: embed.Cluster, stack: AsyncExitStack) -> None:
        login: dict[str, Any] = {"user": "root", "password": "secret"}
        other = await entered(stack, AsyncClient(cluster.endpoints, timeout=SECONDS, **login))
        client = await entered(stack, AsyncClient(cluster.endpoints, timeout=2, **login))
        owned = [other.lock(f"early {name}", ttl=600) for name in ("lock", "semaphore", "election")]
        for lock in owned:
            await lock.acquire()
        await other.barrier("early barrier").hold()
        config, released = await entered(stack, client.cached("config/")), client.lock("released", ttl=600)
        await released.acquire()
        tasks = [asyncio.ensure_future(wait) for wait in waits(stack, client, "early")]
        for name in ("lock", "semaphore", "election"):
            await wait_keys(other, f"early {name}/", 2)
        await wait_keys(other, "early web/", 1)

        cluster.kill(*cluster.members[1:])
        late = [*waits(stack, client, "late"), entered(stack, client.cached("config/")), config.wait()]
        tasks += map(asyncio.ensure_future, late)
        await until(lambda: "'late lock' waits until" in caplog.text and config.stale, "the warning")
        cluster.members[0].pause()
        await released.release()
        with pytest.raises((UnavailableError, DeadlineExceededError)):
            await other.with_timeout(NEVER_SECONDS).lock("limited").acquire(wait_seconds=0.5)
        cluster.kill(cluster.members[0])
        await until(lambda: "'config/' is out of date" in caplog.text, "the warning of the mapping")
        assert sum(task.done() for task in tasks) <= 2, "only the early observer and registration are done"
        assert caplog.text.count("'late lock' waits until") == 1

        await asyncio.to_thread(cluster.restart, *cluster.members)
        for name in ("early get", "early job", "late get", "late job"):
            await retried(partial(other.queue(name).put, name))
        written = await retried(partial(other.put, "config/a", "new"))
        with suppress(CompactedError):  # by an attempt without a response
            await retried(partial(other.compact, written.revision))
        await retried(other.barrier("early barrier").release)
        for lock in owned:
            await lock.release()
        assert all(await asyncio.gather(*tasks))
        await config.wait()
        assert config == {"a": "new"}
        await until(lambda: not config.stale, "the watch of the mapping")
        await wait_keys(other, "released/", 0)
        for name in ("early get", "early job", "late get", "late job"):
            await wait_keys(other, f"{name}/.q/running/", 0)
        async with other.registry("early web").follow() as followed:
            async for instances in followed:
                if instances == (Instance("a"),):
                    break

    async def limited(cluster: embed.Cluster) -> None:
        async with asyncio.timeout(4 * SECONDS), AsyncExitStack() as stack:
            await run(cluster, stack)

    with embed.Cluster(3, bcrypt_cost=4) as cluster:
        with cluster.client() as root:
            root.users.add("root", "secret")
            root.users.grant("root", "root")
            root.users.enable_auth()
        asyncio.run(limited(cluster))


CANDIDATE: Final = """
import asyncio, os, signal, sys
from kvorum.client import AsyncClient, Client
endpoints, directory, kind = sys.argv[1:]
log = os.open(f"{directory}/steps", os.O_WRONLY | os.O_APPEND)

def step(token):
    os.write(log, f"{token} {os.getpid()}\\n".encode())
    try:
        os.rename(f"{directory}/pause", f"{directory}/paused {os.getpid()}")
    except FileNotFoundError:
        return
    os.kill(os.getpid(), signal.SIGSTOP)

def lead(leadership):
    while not leadership.wait(0.05):
        step(leadership.token)

async def lead_in_task():
    token = election.token
    while True:
        await asyncio.sleep(0.05)
        step(token)

election = (Client if kind == "thread" else AsyncClient)(endpoints, timeout=2).election("one", ttl=4)
election.run_as_leader(lead) if kind == "thread" else asyncio.run(election.run_as_leader(lead_in_task))
"""


@pytest.mark.slow
def test_two_processes_never_lead_at_once(tmp_path: Path) -> None:
    """Each leader appends its token to a file. A smaller token after a larger one would be an overlap."""
    (steps := tmp_path / "steps").touch()

    def tokens() -> list[int]:
        return [int(line.split()[0]) for line in steps.read_text().split("\n")[:-1]]

    def wait_steps(after: int = 0) -> None:
        count = len(tokens())
        wait_until(lambda: sum(token > after for token in tokens()[count:]) > 3, "a leader", 2 * SECONDS)

    with embed.Cluster(3) as cluster, cluster.client() as client:
        command = [sys.executable, "-c", CANDIDATE, ",".join(cluster.endpoints), str(tmp_path)]
        candidates = [subprocess.Popen([*command, kind]) for kind in ("thread", "task")]
        try:
            wait_steps()
            for _ in candidates:  # one after the other, while it leads
                wait_until(lambda: client.count(prefix("one/")) == 2)
                (tmp_path / "pause").touch()
                wait_until(lambda: any(tmp_path.glob("paused *")))
                (paused,) = tmp_path.glob("paused *")
                pid = paused.name.split()[1]
                wait_steps(
                    max(
                        int(line.split()[0])
                        for line in steps.read_text().splitlines()
                        if line.endswith(f" {pid}")
                    )
                )
                next(each for each in candidates if str(each.pid) == pid).send_signal(signal.SIGCONT)
                paused.unlink()
            cluster.kill(cluster.leader())
            wait_steps()
            cluster.kill(*(member for member in cluster.members if member.running))
            with suppress(subprocess.TimeoutExpired):
                candidates[0].wait(7)  # the outage is longer than the lease and the timeout
            last = max(tokens())
            cluster.restart(*cluster.members)
            wait_steps(last)
            assert [candidate.poll() for candidate in candidates] == [None, None]
        finally:
            for candidate in candidates:
                candidate.kill()
                candidate.wait()
    assert tokens() == sorted(tokens())
