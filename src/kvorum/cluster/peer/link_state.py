"""Whether a stream works, and the report about broken links that members add to their streams' heartbeats.

A member needs these reports to know whether the others reach each other. The report is empty while all links
work, so it adds no traffic to a healthy cluster. etcd ignores it, and sends none.
"""

import struct
from collections.abc import Iterable
from typing import Final, final

from kvorum.base import limits
from kvorum.base.fault_tolerance import BrokenLink

_LINK: Final = struct.Struct(">QQ?")
_MAX_REPORT_BYTES: Final = 256 * _LINK.size
_SILENT_SECONDS: Final = 2 * limits.PEER_HEARTBEAT_SECONDS
"""A stream that was silent for this long before its end has stalled, whichever side has closed it."""
_RECOVERED_SECONDS: Final = 3 * limits.PEER_READ_SECONDS
"""A stream that stays open for this long works again."""


@final
class StreamState:
    """The recent connections of an incoming stream.

    If a network drops only large packets, each connection opens, and then stalls at its first large message.
    A single stall proves nothing, because any short outage causes one.
    """

    def __init__(self) -> None:
        self.is_open = False
        self._opened_at = 0.0
        self._stalls = 0

    def opened(self, now: float) -> None:
        self.is_open, self._opened_at = True, now

    def closed(self, now: float, received_at: float) -> None:
        """Note the end of a stream whose last bytes arrived at ``received_at``."""
        earlier = self._stalls if now - self._opened_at < _RECOVERED_SECONDS else 0
        self.is_open = False
        self._stalls = earlier + 1 if now - received_at >= _SILENT_SECONDS else 0

    def dial_failed(self) -> None:
        self._stalls = 0

    def keeps_stalling(self, now: float) -> bool:
        """Return whether the last two connections have stalled, and the present one may do so too."""
        return self._stalls >= 2 and now - self._opened_at < _RECOVERED_SECONDS


def encode_report(links: Iterable[BrokenLink]) -> bytes:
    return b"".join(_LINK.pack(*link) for link in links)


def decode_report(report: bytes) -> list[BrokenLink]:
    """Return the links of a report, or none if it has an unknown format."""
    if len(report) % _LINK.size:
        return []
    return [BrokenLink(*fields) for fields in _LINK.iter_unpack(report[:_MAX_REPORT_BYTES])]
