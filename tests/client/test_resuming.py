"""A watch whose stream has failed."""

import asyncio
import shutil
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Final

import pytest

from kvorum.client import AsyncClient, AsyncWatch, DeadlineExceededError, FutureRevisionError, prefix
from kvorum.proto import kv_pb2
from kvorum.proto import rpc_pb2 as pb
from tests.client.scripted import Served, serving
from tests.support.process import Member, kvorum

EVENT: Final = kv_pb2.Event(kv=kv_pb2.KeyValue(key=b"a", mod_revision=5))


def test_a_watch_resumes_for_a_reader_that_polls() -> None:
    """The reader gives up several times while the client checks for a compaction."""
    reads: list[tuple[Served, int]] = []
    resumed = asyncio.Event()

    def answer(served: Served, stream: int, path: str) -> None:
        created = pb.WatchResponse(created=True)
        if path.endswith("Range"):
            reads.append((served, stream))
        elif reads:
            served.reply(stream, created, pb.WatchResponse(events=[EVENT]), status=None)
            resumed.set()
        else:
            served.reply(stream, created, status="14")

    async def run() -> None:
        async with (
            asyncio.timeout(20),
            serving(answer) as (endpoint, _),
            AsyncClient(endpoint) as client,
            client.watch("a", start_revision=5) as watch,
        ):
            polls = 0
            while polls < 3:
                with pytest.raises(TimeoutError):
                    await asyncio.wait_for(anext(watch), 0.02)
                polls += bool(reads)
            ((served, stream),) = reads
            served.reply(stream, pb.RangeResponse())
            served.flush()
            await resumed.wait()  # without the reader, because the result of the check would become old
            assert (await anext(watch)).revision == 5

    asyncio.run(run())


def test_a_batch_is_empty_only_after_progress_or_at_the_end() -> None:
    streams: list[int] = []

    def answer(served: Served, stream: int, path: str) -> None:
        if path.endswith("Range"):
            served.reply(stream, pb.RangeResponse())
            return
        streams.append(stream)
        created, progress = pb.WatchResponse(created=True), pb.WatchResponse(header={"revision": 9})
        if len(streams) < 3:
            served.reply(stream, created, status="14")
        else:
            served.reply(stream, created, progress, status=None)

    async def run() -> None:
        async with asyncio.timeout(20), serving(answer) as (endpoint, _), AsyncClient(endpoint) as client:
            watch = client.watch("a", start_revision=5)
            assert (await watch.batch(), watch.revision, watch.closed) == ((), 9, False)
            assert (await watch.batch(wait_seconds=0.01), watch.revision) == ((), 9)
            watch.close()
            other = asyncio.create_task(asyncio.Event().wait())
            other.cancel()
            assert (await watch.batch(), watch.closed, other.done()) == ((), True, True)

    asyncio.run(run())


def test_a_stream_that_ends_with_a_deadline_is_not_taken_for_a_silent_member() -> None:
    def answer(served: Served, stream: int, _: str) -> None:
        served.reply(stream, status="4", text="too late")

    async def run() -> None:
        async with (
            serving(answer) as (first, _),
            serving(answer) as (second, _),
            AsyncClient([first, second], timeout=1) as client,
        ):
            with pytest.raises(DeadlineExceededError, match="too late"):
                await client.watch("a").batch()

    asyncio.run(run())


def go_back(member: Member) -> None:
    """Start a member without its data. For clients, that is a restored backup."""
    member.stop()
    shutil.rmtree(member.data_dir)
    member.start()


@pytest.mark.parametrize("asks", [False, True])
def test_a_store_that_goes_back_is_noticed(tmp_path: Path, asks: bool) -> None:
    async def run(member: Member) -> None:
        async with asyncio.timeout(30), AsyncClient(member.endpoint) as client:
            for _ in range(5):
                await client.put("c/gone", "")
            async with client.cached("c/") as cached, client.watch(prefix("c/")) as watch:
                changes = cached.changes()
                await anext(changes)
                await asyncio.to_thread(go_back, member)
                await client.put("c/new", "")
                if asks:
                    assert await cached.wait()
                while not asks and "new" not in cached:
                    await anext(changes)
                assert list(cached) == ["new"]
                with pytest.raises(FutureRevisionError):
                    await anext(watch)

    with Member(kvorum(), tmp_path / "member") as member:
        asyncio.run(run(member))


def test_a_mapping_notices_a_restore_to_a_revision_that_its_watch_has_not_passed(tmp_path: Path) -> None:
    async def run(member: Member) -> None:
        async with asyncio.timeout(30), AsyncClient(member.endpoint) as client, client.cached("c/") as cached:
            for _ in range(5):
                await client.put("other", "")
            assert await cached.wait()
            await asyncio.to_thread(go_back, member)
            await client.put("c/new", "")
            async for _ in cached.changes():
                if "new" in cached:
                    break

    with Member(kvorum(), tmp_path / "member") as member:
        asyncio.run(run(member))


@asynccontextmanager
async def interrupted_watch(
    created: pb.WatchResponse, *checks: pb.RangeResponse | None
) -> AsyncIterator[AsyncWatch]:
    """Yield a watch whose first stream fails after ``created``. The next stream has an event.

    ``checks`` are the answers to the reads before it resumes. None is an error.
    """
    waiting = list(checks)

    def answer(served: Served, stream: int, path: str) -> None:
        if path.endswith("Range"):
            if (check := waiting.pop(0)) is not None:
                served.reply(stream, check)
            else:
                served.reply(stream, status="13")
        elif waiting:
            served.reply(stream, created, status="14")
        else:
            served.reply(stream, pb.WatchResponse(events=[EVENT]), status=None)

    async with (
        asyncio.timeout(10),
        serving(answer) as (endpoint, _),
        AsyncClient(endpoint) as client,
        client.watch("a", start_revision=5) as watch,
    ):
        yield watch


def test_a_reader_that_never_waits_gets_past_a_failed_resume() -> None:
    async def run() -> None:
        async with interrupted_watch(pb.WatchResponse(created=True), None, pb.RangeResponse()) as watch:
            while not (events := await watch.batch(wait_seconds=0)):
                pass
            assert [event.revision for event in events] == [5]

    asyncio.run(run())


def test_a_confirmation_with_the_start_revision_is_no_sign_of_a_restore() -> None:
    """The gRPC proxy of etcd confirms a watch that way if it shares it with another client."""
    created = pb.WatchResponse(created=True, header={"revision": 5})

    async def run() -> None:
        async with interrupted_watch(created, pb.RangeResponse(header={"revision": 4})) as watch:
            assert (await anext(watch)).revision == 5

    asyncio.run(run())


def test_a_reader_that_never_waits_leaves_a_silent_member() -> None:
    streams: list[int] = []

    def answer(served: Served, stream: int, path: str) -> None:
        if path.endswith("Range"):
            served.reply(stream, pb.RangeResponse())
            return
        streams.append(stream)
        if len(streams) == 1:
            served.reply(stream, pb.WatchResponse(created=True), status="14")
        elif len(streams) == 2:
            served.silent = True
        else:
            served.reply(stream, pb.WatchResponse(events=[EVENT]), status=None)

    async def run() -> None:
        async with (
            asyncio.timeout(8),  # the connection's own check takes 15 s
            serving(answer) as (first, _),
            serving(answer) as (second, _),
            AsyncClient([first, second], timeout=1) as client,
            client.watch("a", start_revision=5) as watch,
        ):
            while not await watch.batch(wait_seconds=0):
                pass

    asyncio.run(run())


def test_progress_that_is_reported_too_early_skips_no_event() -> None:
    """etcd before 3.5.8 answers a request for progress at once."""

    def answer(served: Served, stream: int, _path: str) -> None:
        early = pb.WatchResponse(watch_id=-1, header={"revision": 9})
        served.reply(
            stream, pb.WatchResponse(created=True), early, pb.WatchResponse(events=[EVENT]), status=None
        )

    async def run() -> None:
        async with asyncio.timeout(20), serving(answer) as (endpoint, _), AsyncClient(endpoint) as client:
            watch = client.watch("a", start_revision=5)
            watch.request_progress()
            assert (await watch.batch(), watch.revision) == ((), 9)
            assert (await anext(watch)).revision == 5
            watch.close()

    asyncio.run(run())
