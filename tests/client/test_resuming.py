"""A watch whose stream has failed, at a scripted server."""

import asyncio

import pytest

from kvorum.client import AsyncClient
from kvorum.proto import kv_pb2
from kvorum.proto import rpc_pb2 as pb
from tests.client.scripted import Served, serving


def test_a_watch_resumes_for_a_reader_that_polls() -> None:
    """The reader gives up several times while the client checks for a compaction."""
    reads: list[tuple[Served, int]] = []
    resumed = asyncio.Event()

    def answer(served: Served, stream: int, path: str) -> None:
        created = pb.WatchResponse(created=True)
        if path.endswith("Range"):
            reads.append((served, stream))
        elif reads:
            event = kv_pb2.Event(kv=kv_pb2.KeyValue(key=b"a", mod_revision=5))
            served.reply(stream, created, pb.WatchResponse(events=[event]), status=None)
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
