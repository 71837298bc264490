"""The service ``kvorumpb.Inspect``: what the console shows, and etcd's API lacks."""

import asyncio
from typing import Final, final

from kvorum.api.gate import INSPECT
from kvorum.api.v3.long_lived_streams import LongLivedStreams
from kvorum.api.v3.service import Methods
from kvorum.features.console.raft_trace import RaftTracer
from kvorum.features.console.recent import RecentPast
from kvorum.net.grpc.small_requests import parse_small
from kvorum.net.grpc.stream_call import StreamCall
from kvorum.net.grpc.unary_call import UnaryCall
from kvorum.proto import inspect_pb2
from kvorum.server.clocks.revision_clock import RevisionClock


@final
class InspectService:
    """What the console shows of a member. It contains no keys and no values, so each user may ask for it."""

    def __init__(
        self, recent: RecentPast, revisions: RevisionClock, tracer: RaftTracer, streams: LongLivedStreams
    ) -> None:
        self._recent: Final = recent
        self._revisions: Final = revisions
        self._tracer: Final = tracer
        self._streams: Final = streams

    def install(self, methods: Methods) -> None:
        methods.unary(INSPECT + "Samples", self._samples)
        methods.unary(INSPECT + "RevisionAt", self._revision_at)
        methods.stream(INSPECT + "TraceRaft", self._trace_raft, "server_stream")

    def _samples(self, call: UnaryCall, body: bytes) -> None:
        request = parse_small(inspect_pb2.SamplesRequest, body)
        call.reply(self._recent.samples(request.run, request.after_ms))

    def _revision_at(self, call: UnaryCall, body: bytes) -> None:
        asked_ms = parse_small(inspect_pb2.RevisionAtRequest, body).time_ms
        time_ms, revision, rival = self._revisions.revision_at(asked_ms)
        found = inspect_pb2.RevisionAtResponse(revision=revision, time_ms=time_ms, rival_revision=rival)
        for step in self._revisions.steps():
            found.clock_steps.add(revision=step.revision, from_ms=step.from_ms, to_ms=step.to_ms)
        call.reply(found.SerializeToString())

    async def _trace_raft(self, call: StreamCall) -> None:
        with self._streams.track(call):
            await call.read()  # the request has no fields
            self._tracer.add(call)
            try:
                await asyncio.Event().wait()  # the end of the call cancels this
            finally:
                self._tracer.remove(call)
