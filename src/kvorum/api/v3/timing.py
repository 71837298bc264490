"""The service ``kvorumpb.Timing``: the slow requests of a member, and the times of its revisions."""

from typing import Final, final

from kvorum.api.gate import TIMING
from kvorum.api.v3.interceptors.slow_calls import SlowCalls
from kvorum.api.v3.service import Methods, parse
from kvorum.base import limits
from kvorum.errors import ERR_REQUEST_TOO_LARGE
from kvorum.net.grpc.server import UnaryCall
from kvorum.proto import timing_pb2 as pb
from kvorum.server.clocks.revision_clock import RevisionClock

_LONGEST_VARINT: Final = 10


@final
class TimingService:
    """The handlers. Slow requests name keys and clients, so only root may list them."""

    def __init__(self, slow: SlowCalls, revisions: RevisionClock) -> None:
        self._slow: Final = slow
        self._revisions: Final = revisions

    def register(self, methods: Methods) -> None:
        """Register the handlers."""
        methods.unary(TIMING + "Slow", lambda call, _: call.reply(self._slow.response()))
        methods.unary(TIMING + "RevisionTimes", self._revision_times)

    def _revision_times(self, call: UnaryCall, body: bytes) -> None:
        if len(body) > (_LONGEST_VARINT + 1) * limits.TIMED_REVISIONS:
            raise ERR_REQUEST_TOO_LARGE
        revisions = parse(pb.RevisionTimesRequest, body).revisions
        if len(revisions) > limits.TIMED_REVISIONS:
            raise ERR_REQUEST_TOO_LARGE
        response = pb.RevisionTimesResponse()
        for earliest_ms, latest_ms in map(self._revisions.span_of, revisions):
            response.spans.add(earliest_ms=earliest_ms, latest_ms=latest_ms)
        call.reply(response.SerializeToString())
