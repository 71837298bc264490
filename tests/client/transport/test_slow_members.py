"""A new watch asks one more member while all that it has asked are silent, and takes the first answer."""

import asyncio
import gc
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from typing import Final

import pytest
from h2.stream import StreamState

from kvorum.client import AsyncClient, limits
from kvorum.errors import ERR_NO_LEADER, PERMISSION_DENIED, UNAVAILABLE
from kvorum.proto import kv_pb2
from kvorum.proto import rpc_pb2 as pb
from tests.client.scripted import Served, serving
from tests.support.waiting import wait_until

CREATED: Final = pb.WatchResponse(header=pb.ResponseHeader(revision=5), created=True)
HANGS: Final = "hangs"
REFUSES: Final = "refuses"


@pytest.fixture(autouse=True)
def little_patience(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "READ_PATIENCE_SECONDS", 0.05)


@asynccontextmanager
async def members(kinds: Sequence[str | float]) -> AsyncIterator[tuple[AsyncClient, list[Served]]]:
    """Yield a client, and the members in the order in which it asks them. A number is a delay in seconds."""
    asked: list[Served] = []

    def confirm(served: Served, stream_id: int) -> None:
        if stream_id not in served.cancelled:
            served.reply(stream_id, CREATED, status=None)
            served.flush()

    def answer(served: Served, stream_id: int, path: str) -> None:
        if served not in asked:
            asked.append(served)
        kind = kinds[asked.index(served)]
        if kind == REFUSES:
            served.reply(stream_id, status=str(UNAVAILABLE), text=ERR_NO_LEADER.message)
        elif not isinstance(kind, str):
            asyncio.get_running_loop().call_later(kind, confirm, served, stream_id)

    async with AsyncExitStack() as stack:
        endpoints = [(await stack.enter_async_context(serving(answer)))[0] for _ in kinds]
        async with AsyncClient(endpoints) as client:
            yield client, asked


async def wait_for_streams(asked: list[Served], count: int) -> None:
    """Wait until the members have this many open streams."""

    def states() -> list[StreamState]:
        return [stream.state_machine.state for one in asked for stream in [*one.http.streams.values()]]

    await asyncio.to_thread(wait_until, lambda: states().count(StreamState.OPEN) == count)


@pytest.mark.long
@pytest.mark.parametrize(
    "kinds",
    [
        [HANGS, HANGS, HANGS, 0, 0, 0, 0],
        [1] * 7,
        [HANGS, 1],
        [HANGS, HANGS, 1],
        [1, HANGS, 1, HANGS, HANGS],
        [1, REFUSES, REFUSES],
        [HANGS, REFUSES, 0],
    ],
    ids=str,
)
def test_a_new_watch_keeps_the_first_stream_with_an_answer(kinds: list[str | float]) -> None:
    async def run() -> None:
        async with members(kinds) as (client, asked), client.watch("a") as watch:
            assert watch.revision == CREATED.header.revision
            await wait_for_streams(asked, 1)
            assert all(
                len(one.requests) == 1 for one, kind in zip(asked, kinds, strict=False) if kind != REFUSES
            )

    asyncio.run(run())


@pytest.mark.parametrize("end", ["closed", "forgotten"])
def test_the_end_of_a_new_watch_ends_all_its_streams(end: str) -> None:
    async def run() -> None:
        async with members([HANGS] * 3) as (client, asked):
            watch = client.watch("a")
            reader = asyncio.create_task(watch.batch())
            await wait_for_streams(asked, 3)
            if end == "closed":
                watch.close()
                assert await reader == ()
            else:
                reader.cancel()
                await asyncio.wait([reader])
                del watch, reader
                gc.collect()
            await wait_for_streams(asked, 0)

    asyncio.run(run())


def test_two_refusals_of_an_old_token_count_as_one() -> None:
    """etcd 3.5.1 says "permission denied" for an old token. That error is final only after a new login."""
    logins = 0
    with_old_token: list[tuple[Served, int]] = []

    def answer(served: Served, stream_id: int, path: str) -> None:
        nonlocal logins
        if path.endswith("/Authenticate"):
            logins += 1
            served.reply(stream_id, pb.AuthenticateResponse(token=str(logins)))
        elif logins > 1:
            served.reply(stream_id, CREATED, status=None)
        else:
            with_old_token.append((served, stream_id))
            if len(with_old_token) == 2:
                for member, stream in with_old_token:
                    member.reply(stream, status=str(PERMISSION_DENIED), text="etcdserver: permission denied")
                    member.flush()

    async def run() -> None:
        async with (
            serving(answer) as (first, _),
            serving(answer) as (second, _),
            AsyncClient([first, second], user="a", password="b") as client,
            client.watch("a") as watch,
        ):
            assert watch.revision == CREATED.header.revision

    asyncio.run(run())


def test_an_answer_ends_the_preparation_of_the_next_attempt() -> None:
    """Each attempt to resume begins with a read. That of the second attempt hangs."""
    watches: list[tuple[Served, int]] = []
    changed = pb.WatchResponse(events=[kv_pb2.Event(kv=kv_pb2.KeyValue(key=b"a", mod_revision=6))])
    reads = 0

    def answer(served: Served, stream_id: int, path: str) -> None:
        nonlocal reads
        if path.endswith("/Watch"):
            watches.append((served, stream_id))
            if len(watches) == 1:
                served.reply(stream_id, CREATED, status=str(UNAVAILABLE))
        elif (reads := reads + 1) == 1:
            served.reply(stream_id, pb.RangeResponse(header=CREATED.header))
        elif len(watches) == 2:
            member, stream = watches.pop()
            member.reply(stream, CREATED, changed, status=None)
            member.flush()

    async def run() -> None:
        async with (
            serving(answer) as (first, _),
            serving(answer) as (second, _),
            AsyncClient([first, second], timeout=None) as client,
            client.watch("a") as watch,
        ):
            assert [event.revision for event in await watch.batch(wait_seconds=10)] == [6]

    asyncio.run(run())


def test_a_second_reader_is_refused_in_the_turn_of_the_first_answer() -> None:
    async def run() -> None:
        async with members([0]) as (client, asked):
            watch = client.watch("a")
            first = asyncio.create_task(watch.__aenter__())
            await asyncio.sleep(0)
            while not first.done():
                with pytest.raises(RuntimeError, match="one reader"):
                    await watch.__aenter__()
                await asyncio.sleep(0)
            (await first).close()
            await wait_for_streams(asked, 0)

    asyncio.run(run())
