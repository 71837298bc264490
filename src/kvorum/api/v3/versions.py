"""The service ``kvorumpb.Versions``. With etcd's API, a client must try each revision to find a deletion."""

from dataclasses import dataclass
from typing import final

from kvorum.api.gate import OWN_SERVICES, Gate
from kvorum.api.v3.service import Methods
from kvorum.net.grpc.server import UnaryCall
from kvorum.net.grpc.small_requests import parse_small
from kvorum.proto.versions_pb2 import LastChangeRequest, LastChangeResponse
from kvorum.server.reads.reader import Reader


@final
@dataclass(kw_only=True, eq=False)
class VersionsService:
    """Handles LastChange, with one search in the index."""

    gate: Gate
    reader: Reader

    def register(self, methods: Methods) -> None:
        """Register the handler."""
        methods.unary(OWN_SERVICES + "Versions/LastChange", self._last_change)

    def _last_change(self, call: UnaryCall, body: bytes) -> None:
        request = parse_small(LastChangeRequest, body)
        if self.gate.users.enabled:
            self.gate.check_range(call, request.key, b"")
        revision = self.reader.view().unchanged_since(request.key, request.revision)
        call.reply(LastChangeResponse(revision=revision).SerializeToString())
