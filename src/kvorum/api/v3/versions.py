"""The service ``kvorumpb.Versions``. With etcd's API, a client must try each revision to find a deletion."""

from typing import final

from kvorum.api.gate import OWN_SERVICES
from kvorum.api.v3.service import Methods, V3Service
from kvorum.net.grpc.server import UnaryCall
from kvorum.net.grpc.small_requests import parse_small
from kvorum.proto.versions_pb2 import LastChangeRequest, LastChangeResponse


@final
class VersionsService(V3Service):
    """Handles LastChange, with one search in the index."""

    def register(self, methods: Methods) -> None:
        """Register the handler."""
        methods.unary(OWN_SERVICES + "Versions/LastChange", self._last_change)

    def _last_change(self, call: UnaryCall, body: bytes) -> None:
        request = parse_small(LastChangeRequest, body)
        if self.users.enabled:
            self.gate.check_range(call, request.key, b"")
        revision = self.node.view().unchanged_since(request.key, request.revision)
        call.reply(LastChangeResponse(revision=revision).SerializeToString())
