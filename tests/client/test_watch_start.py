"""A watch begins at the call, also without ``with``."""

import asyncio
import gc
from collections.abc import Callable

import pytest

from kvorum.client import AsyncClient, Client, DeadlineExceededError, EtcdError, prefix, span
from kvorum.client.transport.watch_start import _WARNED, STARTING
from kvorum.proto import rpc_pb2 as pb
from tests.client.asynchronous import SECONDS, with_clients
from tests.client.scripted import Served, serving
from tests.support.process import Member


async def until(condition: Callable[[], object]) -> None:
    while not condition():  # noqa: ASYNC110 - the scripted server announces nothing
        await asyncio.sleep(0.005)


def test_a_change_before_the_first_read_arrives(client: Client, member: Member) -> None:
    client.put("start/blocking", "old")
    events = client.watch("start/blocking")
    with Client(member.endpoint) as other:
        other.put("start/blocking", "new")
    assert [event.value for event in events.batch(wait_seconds=SECONDS)] == [b"new"]


def test_a_blocking_watch_does_not_use_the_callers_event_loop(client: Client) -> None:
    async def run() -> None:
        events = client.watch("start/in a loop")
        client.put("start/in a loop", "new")
        assert events.batch(wait_seconds=SECONDS)

    asyncio.run(run())


@with_clients(2)
async def test_writes_of_the_event_loop_do_not_overtake_a_new_watch(
    client: AsyncClient, other: AsyncClient
) -> None:
    for writer in (other, client):
        await writer.put("start/async", "old")
        events = client.watch("start/async")  # at first, this client has no connection
        await writer.put("start/async", "new")
        assert (await anext(events)).value == b"new"

        events = client.watch("start/async")
        writing = asyncio.create_task(writer.delete("start/async"))
        assert (await anext(events)).deleted
        await writing
    assert not STARTING


def test_a_watch_that_may_have_missed_a_change_says_so(
    client: Client, member: Member, caplog: pytest.LogCaptureFixture
) -> None:
    async def run() -> None:
        async with AsyncClient(member.endpoint) as watcher:
            _WARNED.clear()  # each line is named once
            client.put("start/gap", "old")
            await watcher.watch("start/gap").batch(wait_seconds=0)
            async with watcher.watch("start/gap") as entered:
                await entered.batch(wait_seconds=0)
            assert not caplog.records
            events = watcher.watch("start/gap")
            client.put("start/gap", "new")  # the event loop stands still meanwhile
            await events.batch(wait_seconds=0)

    asyncio.run(run())
    assert f"the watch created at {__file__}:" in caplog.text


@pytest.mark.parametrize("use", [next, lambda watch: watch.batch(), lambda watch: watch.__enter__()])
def test_the_block_or_the_reader_gets_the_error_of_the_start(client: Client, use: Callable) -> None:
    watch = client.watch(span("z", "a"))
    assert not watch.closed
    with pytest.raises(EtcdError, match="range is empty"):
        use(watch)
    assert watch.closed


@with_clients(1)
async def test_an_error_in_the_background_waits_for_the_reader(client: AsyncClient) -> None:
    watch = client.watch(span("z", "a"))
    await client.put("start/refused", "")
    with pytest.raises(EtcdError, match="range is empty"):
        await anext(watch)


def test_a_write_is_not_sent_before_the_watch_has_begun() -> None:
    async def run() -> None:
        async with (
            serving(lambda *_: None) as (endpoint, served),
            AsyncClient(endpoint, timeout=None) as client,
        ):
            watch = client.watch("a")
            await until(lambda: served and served[0].requests)
            with pytest.raises(DeadlineExceededError, match="was not sent"):
                await client.with_timeout(0.05).put("a", "")
            assert len(served[0].requests) == 1
            watch.close()
            await until(lambda: not STARTING)

    asyncio.run(asyncio.wait_for(run(), SECONDS))


def test_a_watch_that_is_dropped_unread_ends_its_stream() -> None:
    def answer(served: Served, stream: int, _: str) -> None:
        served.reply(stream, pb.WatchResponse(created=True), status=None)

    async def run() -> None:
        async with serving(answer) as (endpoint, served), AsyncClient(endpoint, timeout=None) as client:
            client.watch("a")
            await until(lambda: served and served[0].cancelled)
            with Client(endpoint, timeout=None) as blocking:
                await asyncio.to_thread(lambda: bool(blocking.watch("a")))
                await until(lambda: served[1].cancelled)

    gc.disable()  # an idle program may not collect cycles for hours
    try:
        asyncio.run(asyncio.wait_for(run(), SECONDS))
    finally:
        gc.enable()


def test_the_iterators_of_recipes_lose_nothing_before_their_first_read(client: Client) -> None:
    """They return the present state first, or need a block."""
    election = client.election("start/election")
    leaders = election.observe()
    with election:
        election.campaign("first")
        assert next(leaders).value == b"first"
    with client.cached("start/cached/") as cached:
        changes = cached.changes()
        revision = client.put("start/cached/a", "").revision
        assert revision in changes
    with pytest.raises(RuntimeError, match="`with`"):
        next(client.registry("start/registry").follow())
    with pytest.raises(RuntimeError, match="`with`"):
        list(client.cached("start/cached/").changes())


def test_the_repr_of_a_watch_has_its_keys_and_state(client: Client) -> None:
    with client.watch(prefix("start/")) as events:
        assert repr(events) == f"<Watch prefix(b'start/') revision={events.revision} active>"
    assert repr(events).endswith(" closed>")
