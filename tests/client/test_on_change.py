"""``on_change``: callbacks get each change in order, and nothing ends them silently."""

import asyncio
import queue
import subprocess
import sys
import threading
from pathlib import Path
from typing import Any

import pytest

from kvorum.client import (
    AsyncClient,
    Client,
    CompactedError,
    EtcdError,
    Event,
    FutureRevisionError,
    Put,
    limits,
    prefix,
    span,
)
from tests.client.asynchronous import SECONDS, with_clients
from tests.support import process
from tests.support.process import Member


def test_a_callback_may_use_the_client_and_cancel_itself(client: Client) -> None:
    seen: list[bytes] = []

    def changed(event: Event) -> None:
        seen.append(event.key)
        client.on_change("own/other", print).cancel()
        client.put("own/copy", event.key)
        if len(seen) == 2:
            subscription.cancel()

    subscription = client.on_change(prefix("own/in/"), changed)
    revision = client.txn(then=[Put(f"own/in/{number}", "") for number in range(3)]).revision
    assert subscription.wait(wait_seconds=SECONDS)
    assert seen == [b"own/in/0", b"own/in/1"]
    assert (subscription.active, subscription.error, subscription.failures) == (False, None, 0)
    assert subscription.revision == revision - 1  # one change of the transaction is missing
    assert repr(subscription).endswith(f"changed for prefix(b'own/in/') revision={revision - 1} cancelled>")


def test_a_slow_callback_delays_only_its_own_events(client: Client) -> None:
    entered, release, others = threading.Event(), threading.Event(), queue.SimpleQueue()
    with client.on_change("slow", lambda _: (entered.set(), release.wait(SECONDS))) as slow:
        with client.on_change("slow", others.put), client.lease(60):
            client.put("slow", "1")
            assert entered.wait(SECONDS)
            revision = client.put("slow", "2").revision
            assert [others.get(timeout=SECONDS).value for _ in range(2)] == [b"1", b"2"]
        slow.cancel()
        assert not slow.wait(wait_seconds=0)
        release.set()
    assert slow.wait(wait_seconds=0)
    assert slow.revision < revision


def test_an_exception_is_logged_and_the_next_change_arrives(
    client: Client, caplog: pytest.LogCaptureFixture
) -> None:
    actions = [lambda: 1 / 0, sys.exit, lambda: asyncio.sleep(0), lambda: subscription.wait()]
    actions.append(lambda: subscription.cancel())
    subscription = client.on_change("raising", lambda event: actions[int(event.value)]())
    for number in range(len(actions)):
        client.put("raising", str(number))
    assert subscription.wait(wait_seconds=SECONDS)
    assert subscription.failures == 4
    logged = [record.exc_info[0] for record in caplog.records]
    assert logged == [ZeroDivisionError, SystemExit, TypeError, RuntimeError]


def test_mistakes_are_refused_at_the_call(client: Client) -> None:
    async def coroutine(_: Event) -> None: ...

    def generator(_: Event) -> Any:
        yield

    for wrong in (None, coroutine, generator, lambda: None):
        with pytest.raises(TypeError, match="callback"):
            client.on_change("mistake", wrong)
    with pytest.raises(EtcdError, match="range is empty"):
        client.on_change(span("z", "a"), print)


def test_a_closed_client_ends_its_subscriptions(client: Client) -> None:
    errors: list[Exception] = []
    subscription = client.on_change("closing", print, on_error=errors.append)
    client.close()
    assert not subscription.active
    with pytest.raises(EtcdError, match="the client was closed"):
        subscription.wait(wait_seconds=SECONDS)
    assert errors == [subscription.error]


@with_clients(1)
async def test_async_callbacks_run_one_after_the_other(client: AsyncClient) -> None:
    steps: list[bytes] = []
    plain: asyncio.Queue[Event] = asyncio.Queue()

    async def changed(event: Event) -> None:
        steps.append(event.key)
        await client.put("async/copy", event.key)
        steps.append(b"done")
        if event.key == b"async/in/0":
            (cancelled := asyncio.Future()).cancel()
            await cancelled
        subscription.cancel()

    subscription = await client.on_change(prefix("async/in/"), changed)
    async with await client.on_change(prefix("async/in/"), plain.put_nowait):
        await client.txn(then=[Put(f"async/in/{number}", "") for number in range(3)])
        assert [(await plain.get()).key[-1:] for _ in range(3)] == [b"0", b"1", b"2"]
    assert await subscription.wait()
    assert steps == [b"async/in/0", b"done", b"async/in/1", b"done"]
    assert subscription.failures == 1

    errors: asyncio.Queue[Exception] = asyncio.Queue()
    subscription = await client.on_change("async/closing", print, on_error=errors.put)
    await client.close()
    with pytest.raises(EtcdError, match="the client was closed"):
        await subscription.wait()
    assert errors.get_nowait() is subscription.error


@with_clients(1)
async def test_a_failed_block_interrupts_its_async_callback(client: AsyncClient) -> None:
    entered = asyncio.Event()

    async def hang(_: Event) -> None:
        entered.set()
        await asyncio.Future()

    subscription = await client.on_change("async/hanging", hang)
    await client.put("async/hanging", "")
    await entered.wait()
    with pytest.raises(KeyError):
        async with subscription:
            raise KeyError
    assert await subscription.wait(wait_seconds=0)


def test_a_plain_callback_that_blocks_the_event_loop_is_named(
    member: Member, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def run() -> None:
        async with AsyncClient(member.endpoint) as client:
            subscription = await client.on_change("async/blocking", lambda _: subscription.cancel())
            await client.put("async/blocking", "")
            assert await subscription.wait(wait_seconds=SECONDS)

    monkeypatch.setattr(limits, "BLOCKED_LOOP_SECONDS", -1)
    asyncio.run(run())
    assert "for b'async/blocking' has blocked the event loop" in caplog.text


@pytest.mark.long
def test_outages_compactions_and_restores(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    seen, errors = queue.SimpleQueue(), queue.SimpleQueue()
    with (
        Member(process.kvorum(), tmp_path / "member.etcd") as member,
        Client(member.endpoint, timeout=SECONDS) as client,
    ):
        subscription = client.on_change("a", seen.put, on_error=errors.put)
        first = client.put("a", "1").revision
        member.restart()
        client.compact(client.put("b", "").revision - 1)
        client.put("a", "2")
        assert [seen.get(timeout=SECONDS).value for _ in range(2)] == [b"1", b"2"]

        client.compact(first + 2)
        late = client.on_change("a", seen.put, on_error=errors.put, start_revision=first)
        assert isinstance(errors.get(timeout=SECONDS), CompactedError)
        assert "ended by CompactedError" in repr(late)
        assert "gets no further changes: CompactedError" in caplog.text

        member.kill()
        (tmp_path / "member.etcd").rename(tmp_path / "lost.etcd")
        member.start()
        with pytest.raises(FutureRevisionError):
            subscription.wait(wait_seconds=SECONDS)


FORK_AND_EXIT = """
import gc, os, queue, sys, threading, warnings
from kvorum.client import Client

warnings.simplefilter("ignore", DeprecationWarning)  # of a fork with threads
etcd, seen = Client(sys.argv[1], timeout=60), queue.SimpleQueue()
inherited = etcd.on_change("program/fork", seen.put)
watch = etcd.watch("program/fork")
if os.fork() == 0:
    try:
        inherited.wait()
    except RuntimeError as error:
        print(inherited.active, error)
    inherited.cancel()
    etcd.on_change("program/fork", seen.put)
    etcd.put("program/fork", "child")
    print(seen.get().value, next(watch).value)
    watch.close()
    sys.exit()
os.wait()
print(inherited.active, seen.get().value, next(watch).value)

def hang(event):
    seen.put(event)
    threading.Event().wait()

Client(sys.argv[1], timeout=60).on_change("program/exit", hang)
gc.collect()
etcd.put("program/exit", "")
seen.get()
"""


@pytest.mark.long
def test_a_fork_is_reported_and_a_callback_does_not_prevent_the_exit(member: Member) -> None:
    command = [sys.executable, "-c", FORK_AND_EXIT, member.endpoint]
    done = subprocess.run(command, capture_output=True, text=True, timeout=SECONDS, check=True)
    assert done.stdout.splitlines() == [
        "False this callback runs only in the parent process; call on_change after a fork",
        "b'child' b'child'",
        "True b'child' b'child'",
    ]
    assert done.stderr.count("\n") == 1, done.stderr
    assert "the process has forked, and the callback SimpleQueue.put for b'program/fork'" in done.stderr
