"""Encodes v2 responses: events and errors as JSON, with headers for the store's and Raft's indexes.

``/v2/keys`` builds its headers as bytes, because it answers tens of thousands of requests a second. Other
routes pass a list of headers. Headers are sorted by name, as Go sends them. Source: etcd 3.4.23
``v2http/client.go`` (writeKeyEvent, handleKeyWatch), ``v2error``, ``httptypes``.
"""

from collections import deque
from typing import Final, final

from kvorum.api.v2_auth.errors import MessageError, internal_error
from kvorum.errors import EtcdError
from kvorum.features.v2.long_values import line_in_steps
from kvorum.net.http1.types import APPLICATION_JSON, NO_SNIFF, TEXT_PLAIN, HttpRequest, HttpResponse
from kvorum.server.position import MemberPosition
from kvorum.server.v2.store import Outcome
from kvorum.storage.v2.errors import RAFT_INTERNAL, V2Error
from kvorum.storage.v2.event import LONG_VALUE, V2Event
from kvorum.telemetry.logging import hex_id

KEYS: Final = "/1"
"""The prefix that is removed from keys and causes (etcd ``StoreKeysPrefix``)."""


@final
class V2Responses:
    def __init__(self, position: MemberPosition, cluster_id: int) -> None:
        self._position: Final = position
        self._before_index: Final = (
            f"Content-Type: application/json\r\nX-Etcd-Cluster-Id: {hex_id(cluster_id)}\r\nX-Etcd-Index: "
        ).encode()
        self._indexes = (-1, -1, -1)
        self._index_headers = b""
        """The headers for those indexes of the store and of Raft. Reads between two writes share them."""
        self.cluster: Final = ("X-Etcd-Cluster-Id", hex_id(cluster_id))
        """The header for responses that are not about keys."""

    def outcome(self, request: HttpRequest, outcome: Outcome, no_value: bool = False) -> HttpResponse:
        """Return the response to a request for a key. ``no_value`` is ``noValueOnSuccess``."""
        if request.chain is not None:
            request.outcome = outcome
        if isinstance(outcome, V2Event):
            self._add_index_headers(request, outcome.etcd_index)
            status = 201 if outcome.is_created else 200
            if no_value and outcome.writes_value:
                return HttpResponse(status, f'{{"action":"{outcome.action}"}}\n'.encode(), ())
            if outcome.value_size < LONG_VALUE:
                return HttpResponse(status, outcome.to_json(KEYS, "\n"), ())
            return HttpResponse(status, line_in_steps(outcome.in_pieces(KEYS)), (), outcome.value_size)
        if isinstance(outcome, EtcdError):
            outcome = V2Error(RAFT_INTERNAL, outcome.message)
        request.extra_head += b"%b%d\r\n" % (self._before_index, outcome.index)
        if outcome.value_size < LONG_VALUE:
            return HttpResponse(outcome.status, outcome.to_json(KEYS, "\n"), ())
        return HttpResponse(outcome.status, line_in_steps(outcome.in_pieces(KEYS)), (), outcome.value_size)

    def listing(self, request: HttpRequest, node: deque[bytes], index: int) -> HttpResponse:
        """Return the response to a read of a directory. ``node`` contains the pieces of its JSON."""
        self._add_index_headers(request, index)
        node.appendleft(b'{"action":"get","node":')
        node.append(b"}\n")
        return HttpResponse(200, node, ())

    def begin_stream(self, request: HttpRequest, start_index: int) -> None:
        self._add_index_headers(request, start_index)
        request.begin(HttpResponse(200, b"", ()))

    def _add_index_headers(self, request: HttpRequest, index: int) -> None:
        position = self._position
        indexes = (index, position.committed_index, position.term)
        if indexes != self._indexes:
            self._indexes = indexes
            self._index_headers = b"%b%d\r\nX-Raft-Index: %d\r\nX-Raft-Term: %d\r\n" % (
                self._before_index,
                index,
                indexes[1],
                indexes[2],
            )
        request.extra_head += self._index_headers

    def json(self, text: str, status: int = 200) -> HttpResponse:
        """Return a response with a JSON text that is not about keys."""
        return HttpResponse(status, text.encode("utf-8", "surrogateescape"), (APPLICATION_JSON, self.cluster))

    def refusal(self, error: V2Error | EtcdError | MessageError) -> HttpResponse:
        """Return the response for an error that is not about a key (etcd ``etcdhttp.WriteError``)."""
        if isinstance(error, V2Error):
            index = ("X-Etcd-Index", str(error.index))
            return HttpResponse(
                error.status, error.to_json() + b"\n", (APPLICATION_JSON, self.cluster, index)
            )
        if isinstance(error, EtcdError):
            error = internal_error()
        return error.response((self.cluster,))


def method_not_allowed(allowed: tuple[str, ...], *more: tuple[str, str]) -> HttpResponse:
    """Return the response of Go's ``http.Error``, with the allowed methods if there are any."""
    allow = (("Allow", ",".join(allowed)),) if allowed else ()
    return HttpResponse(405, b"Method Not Allowed\n", (*allow, TEXT_PLAIN, NO_SNIFF, *more))
