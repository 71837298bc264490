"""The services of the package ``kvorumpb`` that show what etcd's API does not."""

from collections.abc import AsyncGenerator
from contextlib import aclosing
from functools import partial
from typing import Final

from kvorum.api.gate import OWN_SERVICES, SIZES, TIMING
from kvorum.api.v3.service import parse
from kvorum.base import limits
from kvorum.errors import ERR_REQUEST_TOO_LARGE
from kvorum.features.diagnostics.slow_calls import SlowCalls
from kvorum.features.host import Host
from kvorum.net.grpc.small_requests import parse_small
from kvorum.net.grpc.stream_call import StreamCall
from kvorum.net.grpc.unary_call import UnaryCall
from kvorum.proto import timing_pb2
from kvorum.proto.space_pb2 import SizesRequest, SizesResponse
from kvorum.proto.versions_pb2 import LastChangeRequest, LastChangeResponse
from kvorum.runtime.scheduler import scheduler_of
from kvorum.runtime.tasks import checkpoint
from kvorum.runtime.timers import pause
from kvorum.server.reads.reader import Reader
lazy from kvorum.storage.mvcc.maintenance.sizes import SizeWalk

_LONGEST_VARINT: Final = 10


def install(host: Host, slow: SlowCalls) -> None:
    """Register the handlers. Slow requests name keys and clients, so only root may list them."""
    grpc = host.ports.grpc
    grpc.unary(TIMING + "Slow", lambda call, _: call.reply(slow.response()))
    grpc.unary(TIMING + "RevisionTimes", partial(_revision_times, host))
    grpc.unary(OWN_SERVICES + "Versions/LastChange", partial(_last_change, host))
    grpc.stream(SIZES, partial(_sizes, host), "server_stream")


def _revision_times(host: Host, call: UnaryCall, body: bytes) -> None:
    if len(body) > (_LONGEST_VARINT + 1) * limits.TIMED_REVISIONS:
        raise ERR_REQUEST_TOO_LARGE
    revisions = parse(timing_pb2.RevisionTimesRequest, body).revisions
    if len(revisions) > limits.TIMED_REVISIONS:
        raise ERR_REQUEST_TOO_LARGE
    response = timing_pb2.RevisionTimesResponse()
    for earliest_ms, latest_ms in map(host.revision_clock.span_of, revisions):
        response.spans.add(earliest_ms=earliest_ms, latest_ms=latest_ms)
    call.reply(response.SerializeToString())


def _last_change(host: Host, call: UnaryCall, body: bytes) -> None:
    """Search the index once. With etcd's API, a client must try each revision to find a deletion."""
    request = parse_small(LastChangeRequest, body)
    if host.v3.gate.users.enabled:
        host.v3.gate.check_range(call, request.key, b"")
    revision = host.node.reader.view().unchanged_since(request.key, request.revision)
    call.reply(LastChangeResponse(revision=revision).SerializeToString())


async def _sizes(host: Host, call: StreamCall) -> None:
    """Send the sizes of keys and their history. The client adds them up, so a call keeps only a position."""
    with host.v3.streams.track(call):
        request = parse(SizesRequest, await call.read() or b"")
        key, end = request.key or b"\0", request.range_end
        host.v3.gate.check_range(call, key, end)
        with call.keeping(len(key) + len(end)):
            async with aclosing(_walk(host.node.reader, key, end, call.connection)) as steps:
                async for step in steps:
                    host.v3.gate.check_range(call, key, end)  # the user may have lost the permission
                    call.queue_pieces([step.SerializeToString()])
                    del step  # the client may never read on
                    await call.caught_up()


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
