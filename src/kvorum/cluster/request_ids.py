"""IDs of members and clusters, and of requests.

The IDs of members and clusters are hashes, so that every member computes the same ones. Source: etcd
``membership/member.go`` and ``membership/cluster.go`` (SHA-1, first eight bytes, big-endian).
"""

import hashlib
from collections.abc import Iterable, Sequence
from typing import Final, final

from kvorum.proto.wire import LOW_14_BITS, varint

_HIGHEST_BIT: Final = 1 << 63
_LOW_63_BITS: Final = _HIGHEST_BIT - 1


def _first_eight(data: bytes) -> int:
    return int.from_bytes(hashlib.sha1(data, usedforsecurity=False).digest()[:8], "big")


def member_id(peer_urls: Sequence[str], cluster_token: str, added_at_unix_seconds: int | None = None) -> int:
    """Return a member's ID, computed from its peer URLs and the cluster's token.

    For a member added at run time, the time is included, so that a removed member's ID is never reused.
    """
    text = "".join(sorted(peer_urls)) + cluster_token
    if added_at_unix_seconds is not None:
        text += str(added_at_unix_seconds)
    return _first_eight(text.encode())


def cluster_id(member_ids: Iterable[int]) -> int:
    """Return a cluster's ID, computed from the members that it was bootstrapped with."""
    return _first_eight(b"".join(m.to_bytes(8, "big") for m in sorted(member_ids)))


@final
class RequestIdGenerator:
    """Generates request IDs that no other member and no earlier run of this member uses.

    IDs count up from a random 63-bit number, drawn at each start. So neither members with similar IDs nor a
    clock that stops or goes backwards can cause repetitions. The highest bit is always set, which gives all
    IDs the same length.

    Invariant: ``_high`` is the varint of the current ID without its lowest 14 bits.
    """

    __slots__ = ("_high", "_number")

    def __init__(self, random_start: int) -> None:
        self._number = random_start & _LOW_63_BITS | _HIGHEST_BIT
        self._high = varint(self._number >> 14)

    def next(self) -> int:
        """Return the next ID, an unsigned 64-bit number."""
        self._number = self._number + 1 & _LOW_63_BITS | _HIGHEST_BIT
        if not self._number & 0x3FFF:
            self._high = varint(self._number >> 14)
        return self._number

    def next_varint(self) -> bytes:
        """Return the next ID as a varint. Its two lowest bytes come from a table."""
        return LOW_14_BITS[self.next() & 0x3FFF] + self._high
