"""The service ``kvorumpb.Inspect``: what the console shows of a member beyond etcd's API."""

from typing import Final, final

from kvorum.api.gate import INSPECT
from kvorum.api.v3.service import Methods
from kvorum.proto import inspect_pb2 as pb
from kvorum.rpc.grpc import UnaryCall
from kvorum.rpc.small_requests import parse_small
from kvorum.server.recent import RecentPast


@final
class InspectService:
    """The handlers. Their answers contain no keys and no values, so each user may call them."""

    def __init__(self, recent: RecentPast) -> None:
        self._recent: Final = recent

    def register(self, methods: Methods) -> None:
        """Register the handlers."""
        methods.unary(INSPECT + "Samples", self._samples)
        methods.unary(INSPECT + "RevisionAt", self._revision_at)

    def _samples(self, call: UnaryCall, body: bytes) -> None:
        request = parse_small(pb.SamplesRequest, body)
        call.reply(self._recent.samples(request.run, request.after_ms))

    def _revision_at(self, call: UnaryCall, body: bytes) -> None:
        time_ms, revision = self._recent.revision_at(parse_small(pb.RevisionAtRequest, body).time_ms)
        call.reply(pb.RevisionAtResponse(revision=revision, time_ms=time_ms).SerializeToString())
