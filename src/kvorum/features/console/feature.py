"""The entry point of the console, and the service ``kvorumpb.Inspect`` for what etcd's API lacks."""

import asyncio
from functools import partial

from kvorum.api.gate import INSPECT
from kvorum.api.v3.long_lived_streams import LongLivedStreams
from kvorum.features.console.raft_trace import RaftTracer
from kvorum.features.console.recent import RecentPast, take_sample
from kvorum.features.console.relay import MemberConsole
from kvorum.features.host import Host
from kvorum.net.grpc.small_requests import parse_small
from kvorum.net.grpc.stream_call import StreamCall
from kvorum.net.grpc.unary_call import UnaryCall
from kvorum.net.tls.handshake_queue import ServerTls
from kvorum.net.tls.info import TlsInfo
from kvorum.proto import inspect_pb2
from kvorum.server.clocks.revision_clock import RevisionClock
from kvorum.telemetry.metrics import Histogram


def install(host: Host, tls: ServerTls | None, tls_info: TlsInfo, fsyncs: Histogram) -> MemberConsole:
    """Serve the console at the client ports, whose TLS settings ``tls`` and ``tls_info`` are."""
    node, grpc = host.node, host.ports.grpc
    recent = RecentPast(node.timers, partial(take_sample, node, fsyncs, grpc.call_counters))
    host.services.add("samples for the console", start=recent.start, stop=recent.stop)
    tracer = RaftTracer(host.raft, node.ready, node.timers, host.log)
    # The service shows no keys and no values, so each user may call it.
    grpc.unary(INSPECT + "Samples", partial(_samples, recent))
    grpc.unary(INSPECT + "RevisionAt", partial(_revision_at, host.revision_clock))
    grpc.stream(INSPECT + "TraceRaft", partial(_trace_raft, tracer, host.v3.streams), "server_stream")
    console = MemberConsole(host.config, host.ports, tls, tls_info, host.log)
    console.install()
    host.services.add("console", stop=console.stop)
    return console


def _samples(recent: RecentPast, call: UnaryCall, body: bytes) -> None:
    request = parse_small(inspect_pb2.SamplesRequest, body)
    call.reply(recent.samples(request.run, request.after_ms))


def _revision_at(revisions: RevisionClock, call: UnaryCall, body: bytes) -> None:
    time_ms, revision, rival = revisions.revision_at(parse_small(inspect_pb2.RevisionAtRequest, body).time_ms)
    found = inspect_pb2.RevisionAtResponse(revision=revision, time_ms=time_ms, rival_revision=rival)
    for step in revisions.steps():
        found.clock_steps.add(revision=step.revision, from_ms=step.from_ms, to_ms=step.to_ms)
    call.reply(found.SerializeToString())


async def _trace_raft(tracer: RaftTracer, streams: LongLivedStreams, call: StreamCall) -> None:
    with streams.track(call):
        await call.read()  # the request has no fields
        tracer.add(call)
        try:
            await asyncio.Event().wait()  # the end of the call cancels this
        finally:
            tracer.remove(call)
