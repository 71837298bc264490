"""The header of every response: cluster, member, revision and Raft term."""

from typing import Final, final

from kvorum.proto.wire import SHORT_VARINTS, varint


@final
class Header:
    """Encodes response headers, as the field 1 of every response.

    Only the revision and the term change, so most of the header is encoded once. The last header is cached,
    because all reads between two writes return the same one. Fields with the value 0 are omitted, as in
    proto3.
    """

    __slots__ = ("_fixed", "_last", "_revision", "_term", "_term_field")

    def __init__(self, cluster_id: int, member_id: int) -> None:
        self._fixed: Final = b"\x08" + varint(cluster_id) + b"\x10" + varint(member_id)
        self._term = 0
        self._term_field = b""
        self._revision = -1
        self._last = b""

    def encode(self, revision: int, term: int) -> bytes:
        """Return the header field for a response at ``revision``; ``term`` is Raft's current term.

        Revision 0 omits the revision, as the Cluster service does.
        """
        if revision == self._revision and term == self._term:
            return self._last
        if term != self._term:
            self._term = term
            self._term_field = b"\x20" + varint(term)
        field = b"\x18" + varint(revision) if revision else b""
        size = SHORT_VARINTS[len(self._fixed) + len(field) + len(self._term_field)]
        self._revision = revision
        self._last = b"".join((b"\x0a", size, self._fixed, field, self._term_field))
        return self._last
