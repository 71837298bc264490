"""The v3 proxy's watch service with simulated members and clients."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Any, Final, cast

import pytest

from kvorum.client.namespace import Namespace
from kvorum.net.grpc.stream_call import StreamCall
from kvorum.proto import kv_pb2
from kvorum.proto import rpc_pb2 as pb
from kvorum.proxy.grpc.history import SeenHistory
from kvorum.proxy.grpc.leader import Leader
from kvorum.proxy.grpc.upstream import Upstream
from kvorum.proxy.grpc.watching import WatchProxy
from kvorum.proxy.metrics import GrpcProxyMetrics

pytestmark = pytest.mark.long


class SilentStream:
    """A watch stream to a member, whose events the test passes to the proxy itself."""

    def __init__(self, has_confirmed: asyncio.Event) -> None:
        self._has_confirmed: Final = has_confirmed
        self._responses: Final[asyncio.Queue[bytes]] = asyncio.Queue()

    def write(self, message: bytes) -> None:
        """Accept a request, and confirm a new watch."""
        if watch_id := pb.WatchRequest.FromString(message).create_request.watch_id:
            created = pb.WatchResponse(header={"revision": 5}, watch_id=watch_id, created=True)
            self._responses.put_nowait(created.SerializeToString())

    async def read(self) -> bytes:
        """Return the next confirmation."""
        response = await self._responses.get()
        self._has_confirmed.set()
        return response


class SimulatedMember:
    """A member whose store is at revision 5, and which can do something before it answers a read."""

    def __init__(self) -> None:
        self.history: Final = SeenHistory()
        self.has_confirmed: Final = asyncio.Event()
        self.before_answer: Callable[[], None] = lambda: None

    async def unary(self, *_: object, **__: object) -> bytes:
        """Answer a range."""
        self.before_answer()
        return pb.RangeResponse(header=pb.ResponseHeader(revision=5)).SerializeToString()

    async def has_reliable_progress(self, *_: object) -> bool:
        """It is an old release."""
        return False

    @asynccontextmanager
    async def watch_stream(self, *_: object, **__: object) -> AsyncIterator[SilentStream]:
        """Open a watch stream."""
        yield SilentStream(self.has_confirmed)


class SimulatedCall:
    """A client's stream. The client reads, unless ``full`` is set."""

    def __init__(self, token: str = "") -> None:
        self._token: Final = token
        self.connection: Final = object()
        self.requests: Final[asyncio.Queue[bytes | None]] = asyncio.Queue()
        self.responses: Final[list[pb.WatchResponse]] = []
        self.answered: Final = asyncio.Event()
        self.full = False
        self.when_drained: Callable[[], None] = lambda: None

    def metadata(self) -> dict[str, list[str]]:
        """Return the client's token."""
        return {"token": [self._token]} if self._token else {}

    async def read(self) -> bytes | None:
        """Return the next request."""
        return await self.requests.get()

    async def write(self, message: bytes) -> None:
        """Send a response."""
        while not self.write_nowait(message):
            await self.drained()

    def write_nowait(self, message: bytes) -> bool:
        """Send a response if the client reads."""
        return self.write_batch([message])

    def write_batch(self, messages: list[bytes]) -> bool:
        """Send responses if the client reads."""
        if not self.full:
            self.responses.extend(map(pb.WatchResponse.FromString, messages))
            self.answered.set()
        return not self.full

    async def drained(self) -> None:
        """Wait until the client reads."""
        await asyncio.sleep(0)
        self.full = False
        self.when_drained()


def event_response(revision: int) -> pb.WatchResponse:
    kv = kv_pb2.KeyValue(key=b"k", mod_revision=revision)
    return pb.WatchResponse(header=pb.ResponseHeader(revision=revision), events=[kv_pb2.Event(kv=kv)])


class Scenario:
    """A proxy with a simulated member. Its clients watch the same key."""

    def __init__(self) -> None:
        self.member: Final = SimulatedMember()
        upstream = cast(Upstream, self.member)
        self.proxy: Final = WatchProxy(upstream, Leader(upstream), Namespace(b""), GrpcProxyMetrics())
        self._tasks: Final[list[asyncio.Task[None]]] = []

    async def watch(self, call: SimulatedCall, start_revision: int = 0) -> None:
        """Let a client create its watch, and wait for the response."""
        create = pb.WatchRequest(
            create_request=pb.WatchCreateRequest(key=b"k", start_revision=start_revision)
        )
        self._tasks.append(asyncio.create_task(self.proxy.watch(cast(StreamCall, call))))
        call.requests.put_nowait(create.SerializeToString())
        await call.answered.wait()

    def respond(self, response: pb.WatchResponse) -> None:
        """Pass a response of the member to the only broadcast."""
        (broadcast,) = cast(Any, self.proxy)._broadcasts
        self.proxy.handle_response(broadcast, response)

    def respond_to(self, number: int, response: pb.WatchResponse) -> None:
        """Pass a response of the member to one of the broadcasts, counted in the order of their creation."""
        self.proxy.handle_response([*cast(Any, self.proxy)._broadcasts][number], response)

    async def __aenter__(self) -> Scenario:
        return self

    async def __aexit__(self, *_: object) -> None:
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        await self.proxy.close()


def test_a_watch_from_now_gets_all_events_after_the_revision_of_its_creation() -> None:
    async def run() -> None:
        first, second = SimulatedCall(), SimulatedCall()
        async with Scenario() as scenario:
            await scenario.watch(first)
            scenario.member.before_answer = lambda: scenario.respond(event_response(6))
            second.full = True
            second.when_drained = lambda: scenario.respond(event_response(7))
            await scenario.watch(second)
            scenario.respond(event_response(8))
        assert [one.header.revision for one in first.responses] == [5, 6, 7, 8]
        assert [(one.created, one.header.revision) for one in second.responses] == [(True, 7), (False, 8)]

    asyncio.run(run())


def test_a_watch_from_now_does_not_join_one_of_a_future_revision() -> None:
    async def run() -> None:
        future, now = SimulatedCall(), SimulatedCall()
        async with Scenario() as scenario:
            await scenario.watch(future, start_revision=1 << 62)
            await scenario.watch(now)
            scenario.respond_to(1, event_response(6))
        assert [(one.created, one.header.revision) for one in now.responses] == [(True, 5), (False, 6)]
        assert len(future.responses) == 1

    asyncio.run(run())


@pytest.mark.parametrize("start", [0, 6])
@pytest.mark.parametrize("is_first", [True, False])
def test_a_watch_of_the_past_does_not_hold_up_one_from_now(is_first: bool, start: int) -> None:
    async def run() -> None:
        past, now = SimulatedCall(), SimulatedCall()
        async with Scenario() as scenario:
            for call in (past, now) if is_first else (now, past):
                await scenario.watch(call, start_revision=1 if call is past else start)
            for revision in (6, 7):
                scenario.respond_to(int(is_first), event_response(revision))
            assert [one.header.revision for one in now.responses] == [5, 6, 7]
            scenario.respond_to(int(not is_first), event_response(7))
            scenario.respond(event_response(8))  # there is only one broadcast now
        assert [call.responses[-1].header.revision for call in (past, now)] == [8, 8]

    asyncio.run(run())


def test_a_watch_from_now_does_not_join_one_that_has_begun_to_catch_up() -> None:
    async def run() -> None:
        past, now = SimulatedCall(), SimulatedCall()
        async with Scenario() as scenario:
            await scenario.watch(past, start_revision=1)
            await scenario.member.has_confirmed.wait()
            scenario.respond(event_response(2))
            await scenario.watch(now)
            scenario.respond_to(1, event_response(6))
            past.answered.clear()
            past.requests.put_nowait(pb.WatchRequest(cancel_request={}).SerializeToString())
            await past.answered.wait()
        assert [one.header.revision for one in now.responses] == [5, 6]
        assert [(one.canceled, one.header.revision) for one in past.responses[1:]] == [(False, 2), (True, 2)]

    asyncio.run(run())


def test_progress_is_not_behind_the_start_of_a_watch() -> None:
    """A client continues at that revision after a reconnect."""

    async def run() -> None:
        older, newer = SimulatedCall(), SimulatedCall()
        async with Scenario() as scenario:
            await scenario.watch(older)
            scenario.member.history.written_revision = 9
            await scenario.watch(newer, start_revision=9)
            newer.answered.clear()
            newer.requests.put_nowait(pb.WatchRequest(progress_request={}).SerializeToString())
            await newer.answered.wait()
        assert newer.responses[-1].header.revision == 8

    asyncio.run(run())
