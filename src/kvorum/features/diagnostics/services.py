"""The services of the package ``kvorumpb`` that show what etcd's API does not."""

from collections.abc import AsyncGenerator
from contextlib import aclosing
from dataclasses import dataclass
from typing import Final, final

from kvorum.api.gate import OWN_SERVICES, SIZES, TIMING, Gate
from kvorum.api.v3.long_lived_streams import LongLivedStreams
from kvorum.api.v3.service import Methods, parse
from kvorum.base import limits
from kvorum.errors import ERR_REQUEST_TOO_LARGE
from kvorum.features.diagnostics.slow_calls import SlowCalls
from kvorum.net.grpc.small_requests import parse_small
from kvorum.net.grpc.stream_call import StreamCall
from kvorum.net.grpc.unary_call import UnaryCall
from kvorum.proto import timing_pb2
from kvorum.proto.space_pb2 import SizesRequest, SizesResponse
from kvorum.proto.versions_pb2 import LastChangeRequest, LastChangeResponse
from kvorum.runtime.scheduler import scheduler_of
from kvorum.runtime.tasks import checkpoint
from kvorum.runtime.timers import pause
from kvorum.server.clocks.revision_clock import RevisionClock
from kvorum.server.reads.reader import Reader
lazy from kvorum.storage.mvcc.maintenance.sizes import SizeWalk

_LONGEST_VARINT: Final = 10


@final
class TimingService:
    """The slow requests of a member, and the times of its revisions.

    Slow requests name keys and clients, so only root may list them.
    """

    def __init__(self, slow: SlowCalls, revisions: RevisionClock) -> None:
        self._slow: Final = slow
        self._revisions: Final = revisions

    def install(self, methods: Methods) -> None:
        methods.unary(TIMING + "Slow", lambda call, _: call.reply(self._slow.response()))
        methods.unary(TIMING + "RevisionTimes", self._revision_times)

    def _revision_times(self, call: UnaryCall, body: bytes) -> None:
        if len(body) > (_LONGEST_VARINT + 1) * limits.TIMED_REVISIONS:
            raise ERR_REQUEST_TOO_LARGE
        revisions = parse(timing_pb2.RevisionTimesRequest, body).revisions
        if len(revisions) > limits.TIMED_REVISIONS:
            raise ERR_REQUEST_TOO_LARGE
        response = timing_pb2.RevisionTimesResponse()
        for earliest_ms, latest_ms in map(self._revisions.span_of, revisions):
            response.spans.add(earliest_ms=earliest_ms, latest_ms=latest_ms)
        call.reply(response.SerializeToString())


@final
@dataclass(kw_only=True, eq=False)
class SpaceService:
    """The sizes of keys and of their history. The client adds them up, so a call keeps only its position."""

    gate: Gate
    reader: Reader
    streams: LongLivedStreams

    def install(self, methods: Methods) -> None:
        methods.stream(SIZES, self._sizes, "server_stream")

    async def _sizes(self, call: StreamCall) -> None:
        with self.streams.track(call):
            request = parse(SizesRequest, await call.read() or b"")
            key, end = request.key or b"\0", request.range_end
            self.gate.check_range(call, key, end)
            with call.keeping(len(key) + len(end)):
                async with aclosing(_walk(self.reader, key, end, call.connection)) as steps:
                    async for step in steps:
                        self.gate.check_range(call, key, end)  # the user may have lost the permission
                        call.queue_pieces([step.SerializeToString()])
                        del step  # the client may never read on
                        await call.caught_up()


@final
@dataclass(kw_only=True, eq=False)
class VersionsService:
    """The last change of a key, found with one search in the index.

    With etcd's API, a client must try each revision to find a deletion.
    """

    gate: Gate
    reader: Reader

    def install(self, methods: Methods) -> None:
        methods.unary(OWN_SERVICES + "Versions/LastChange", self._last_change)

    def _last_change(self, call: UnaryCall, body: bytes) -> None:
        request = parse_small(LastChangeRequest, body)
        if self.gate.users.enabled:
            self.gate.check_range(call, request.key, b"")
        revision = self.reader.view().unchanged_since(request.key, request.revision)
        call.reply(LastChangeResponse(revision=revision).SerializeToString())


async def _walk(reader: Reader, key: bytes, range_end: bytes, owner: object) -> AsyncGenerator[SizesResponse]:
    """Yield the sizes of the keys in the range of a request. Each item is one step in the lane ``long``."""
    end = None if range_end == b"\0" else range_end or key + b"\0"
    walk = SizeWalk(reader.store, key, end)
    while not walk.is_done:
        await checkpoint(scheduler_of(reader.timers).long, owner)
        if reader.store.must_wait():
            await pause(reader.timers, limits.HASH_POLL_SECONDS)
        else:
            yield walk.step()
