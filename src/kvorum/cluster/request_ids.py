"""IDs of members and clusters, and of requests.

The IDs of members and clusters are hashes, so that every member computes the same ones. Source: etcd
``membership/member.go`` and ``membership/cluster.go`` (SHA-1, first eight bytes, big-endian).
"""

import hashlib
from collections.abc import Iterable, Sequence
from typing import Final

from kvorum.base.subclasses import mypyc_attr
from kvorum.proto.wire import varint

_HIGHEST_BIT: Final = 1 << 49
"""The highest bit of an ID without its lowest 14 bits."""


_MARK_BITS: Final = 24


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


@mypyc_attr(allow_interpreted_subclasses=True)
class RequestIdGenerator:
    """Generates request IDs that no other member and no earlier run of this member uses.

    IDs count up from a random 63-bit number, drawn at each start. So neither members with similar IDs nor a
    clock that stops or goes backwards can cause repetitions. The highest bit is always set, which gives all
    IDs the same length.

    Invariant: the current ID is ``_high << 14 | _low``, and ``_high_varint`` is the varint of ``_high``. Both
    parts are small integers, which are much faster than the whole.
    """

    __slots__ = ("_high", "_high_varint", "_low")

    def __init__(self, random_start: int) -> None:
        self._low = random_start & 0x3FFF
        self._set_high(random_start >> 14)

    def _set_high(self, high: int) -> None:
        self._high = high & _HIGHEST_BIT - 1 | _HIGHEST_BIT
        self._high_varint = varint(self._high)

    def next(self) -> int:
        """Return the next ID, an unsigned 64-bit number."""
        RequestIdGenerator.next_varint(self)  # the simulator's override observes only the IDs of entries
        return self._high << 14 | self._low

    def next_varint(self) -> bytes:
        self._low = low = self._low + 1 & 0x3FFF
        if not low:
            self._set_high(self._high + 1)
        return (low + (low & 0x3F80) + 0x8080).to_bytes(2, "little") + self._high_varint


def self_chosen_id(random_bits: int) -> int:
    """Return the ID of a member that joins by itself. Its last bits are a checksum of the others.

    So every member recognizes such a learner, also after a snapshot from etcd, which would drop a record.
    """
    high = random_bits >> _MARK_BITS | 1
    return high << _MARK_BITS | _first_eight(high.to_bytes(8, "big")) % (1 << _MARK_BITS)


def is_self_chosen(member: int) -> bool:
    """Return whether an ID comes from ``self_chosen_id``. One in 33 million other IDs passes, too."""
    return member == self_chosen_id(member)
