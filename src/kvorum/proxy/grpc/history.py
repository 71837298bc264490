"""Notices that the cluster was restored from a backup, which voids every revision that the proxy remembers.

The signs are another cluster ID, or a linearizable response with a lower revision than one that had arrived
before its request was sent. A restored cluster that keeps its ID and has passed that revision shows neither.
"""

from collections.abc import Callable
from typing import Final, final

from kvorum.proto import rpc_pb2
from kvorum.proto.wire import read_varint

_HEADER_TAG: Final = 0x0A


@final
class SeenHistory:
    """The cluster's ID and its highest revision in any response."""

    def __init__(self) -> None:
        self.cluster_id = self.revision = self.restores = 0
        self.written_revision = 0
        """The highest revision in a response to a call that may have changed keys."""
        self.on_restore: Final[list[Callable[[rpc_pb2.ResponseHeader], None]]] = []

    def note(
        self, header: rpc_pb2.ResponseHeader, *, has_gone_back: bool = False, is_write: bool = False
    ) -> None:
        """Record the header of a response, and call ``on_restore`` if it is from another history."""
        if not header.cluster_id:
            return
        is_restored = has_gone_back or self.cluster_id not in (0, header.cluster_id)
        self.cluster_id = header.cluster_id
        self.revision = header.revision if is_restored else max(self.revision, header.revision)
        if is_write or is_restored:
            self.written_revision = max(0 if is_restored else self.written_revision, header.revision)
        if is_restored:
            self.restores += 1
            for callback in self.on_restore:
                callback(header)


def linearizable_count(key: bytes, end: bytes) -> bytes:
    """Return a request for the newest revision. It is a range, which no leasing proxy answers from memory."""
    request = rpc_pb2.RangeRequest(key=key, range_end=end or key + b"\0", count_only=True, limit=1)
    return request.SerializeToString()


def header_of(answer: bytes) -> rpc_pb2.ResponseHeader:
    """Return a response's header, or an empty one."""
    if not answer or answer[0] != _HEADER_TAG:
        return rpc_pb2.ResponseHeader()
    size, at = read_varint(answer, 1)
    return rpc_pb2.ResponseHeader.FromString(answer[at : at + size])
