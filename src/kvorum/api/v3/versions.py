"""The service ``kvorumpb.Versions``. With etcd's API, a client must try each revision to find a deletion."""

from typing import final

from kvorum.api.gate import OWN_SERVICES
from kvorum.api.v3.service import Methods, V3Service
from kvorum.net.grpc.server import UnaryCall
from kvorum.net.grpc.small_requests import parse_small
from kvorum.proto.versions_pb2 import LastChangeRequest, LastChangeResponse
from kvorum.storage.mvcc.revision import after_main, main_of


@final
class VersionsService(V3Service):
    """Handles LastChange, with one search in the index."""

    def register(self, methods: Methods) -> None:
        """Register the handler."""
        methods.unary(OWN_SERVICES + "Versions/LastChange", self._last_change)

    def _last_change(self, call: UnaryCall, body: bytes) -> None:
        request, store = parse_small(LastChangeRequest, body), self.node.store
        if self.users.enabled:
            self.gate.check_range(call, request.key, b"")
        revision = request.revision
        if max(store.compact_revision, 0) < revision <= self.node.revision:
            found = store.index.newest_before(request.key, after_main(revision))
            revision = max(1 if found is None else main_of(found), store.compact_revision)
        call.reply(LastChangeResponse(revision=revision).SerializeToString())
