"""One connection through a link.

Each end receives a prefix of what the other has sent. A gap would corrupt the stream in a way that TCP
never does, so a connection that has lost a byte carries no further response, and ends with a reset.
"""

import enum
import errno
import select
import socket
import struct
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Any, Final, final

from kvorum.embed.links.responses import ResponseFinder

_BUFFER_BYTES: Final = 256 * 1024
"""When this much waits for one end, the relay stops reading from the other."""
_RESET_ON_CLOSE: Final = struct.pack("ii", 1, 0)

type Address = tuple[socket.AddressFamily, Any]
type Resolver = Callable[[], list[Address]]
"""Returns the present addresses of a member, in the order in which to try them."""
type Observer = Callable[["Connection", bytes, bool], None]
"""Sees bytes before they pass, and whether the client has sent them. It may set a fault on the connection."""


class Fault(enum.Enum):
    """The state of a link, or of one of its connections."""

    NONE = "working"
    CUT = "cut"
    DROP = "dropping responses"


@final
class _End:
    """The socket to the client or to the member, and what has come from it but has not passed yet."""

    def __init__(self, connected: socket.socket) -> None:
        self.socket: Final = connected
        self.received: Final = bytearray()
        self.has_ended = False
        self.is_broken = False
        self.is_end_passed = False
        connected.setblocking(False)
        with suppress(OSError):  # a Unix socket has no such option
            connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    @property
    def can_read(self) -> bool:
        return not self.has_ended and len(self.received) < _BUFFER_BYTES

    def read(self) -> bytes:
        """Return what has arrived, as far as there is room, and note the end of the stream."""
        data = b""
        try:
            while self.can_read and len(data) < _BUFFER_BYTES:
                more = self.socket.recv(_BUFFER_BYTES)
                self.has_ended = not more
                data += more
        except BlockingIOError:
            pass
        except OSError:
            self.has_ended = self.is_broken = True
        return data

    def pass_to(self, other: _End, *, with_end: bool) -> None:
        """Send as much as the other end takes. A half-close follows the last byte."""
        try:
            if self.received:
                del self.received[: other.socket.send(self.received)]
            if with_end and self.has_ended and not (self.received or self.is_end_passed):
                self.is_end_passed = True
                if not self.is_broken:
                    other.socket.shutdown(socket.SHUT_WR)
        except BlockingIOError:
            pass
        except OSError:
            other.is_broken = True
            self.received.clear()


@final
class Connection:
    """Carries bytes between a client and a member without blocking. The caller holds the relay's lock."""

    def __init__(
        self, client: socket.socket, resolve: Resolver, fault: Fault, observer: Observer | None
    ) -> None:
        self._client: Final = _End(client)
        self._member: _End | None = None
        self._resolve: Final = resolve
        self._addresses: list[Address] | None = None
        self._is_connected = False
        self._fault = fault
        self._observer: Final = observer
        self._finder: Final = ResponseFinder()
        self._has_lost = False
        self.closed = False

    def set_fault(self, fault: Fault) -> None:
        if fault is Fault.NONE and self._has_lost:
            self.reset()
        elif fault is Fault.DROP and self._member is not None and self._member.received:
            self._member.received.clear()
            self._has_lost = True
        self._fault = fault

    def reset(self) -> None:
        """Send a TCP reset to both ends, and discard what has not passed."""
        for end in filter(None, (self._client, self._member)):
            with suppress(OSError):
                end.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET_ON_CLOSE)
        self.close()

    def close(self) -> None:
        self.closed = True
        for end in filter(None, (self._client, self._member)):
            end.socket.close()

    def awaited(self) -> Iterator[tuple[int, int]]:
        """Yield the descriptors and the events of ``poll`` after which ``advance`` has work."""
        client, member, passes = self._client, self._member, self._fault is not Fault.CUT
        writes = passes and member is not None and bool(member.received)
        yield client.socket.fileno(), select.POLLIN * client.can_read | select.POLLOUT * writes
        if member is not None and passes:
            writes = bool(client.received) or not self._is_connected
            yield member.socket.fileno(), select.POLLIN * member.can_read | select.POLLOUT * writes

    def advance(self) -> None:
        """Read and write what is possible now."""
        if not self.closed and (data := self._client.read()):
            self._finder.from_client(data)
            self._client.received.extend(data)
            if self._observer is not None:
                self._observer(self, data, True)
        if self._fault is Fault.CUT and self._member is None and self._client.has_ended:
            self.reset()  # on a real network, this client would never have connected
        if self._passes() and (member := self._connected_member()):
            self._client.pass_to(member, with_end=True)
            self._read_responses(member)
            if self._passes():
                member.pass_to(self._client, with_end=not self._has_lost)
                self._close_if_ended(member)

    def _passes(self) -> bool:
        return not self.closed and self._fault is not Fault.CUT

    def _read_responses(self, member: _End) -> None:
        if not (data := member.read()):
            return
        if self._observer is not None:
            self._observer(self, data, False)
        if not self._has_lost:
            harmless = self._finder.from_member(data)
            self._has_lost = self._fault is Fault.DROP and harmless < len(data)
            member.received.extend(data[:harmless] if self._has_lost else data)

    def _close_if_ended(self, member: _End) -> None:
        if any(end.is_broken and end.is_end_passed for end in (self._client, member)):
            self.reset()
        elif self._client.is_end_passed and member.is_end_passed:
            self.close()
        elif self._client.is_end_passed and member.has_ended and self._has_lost:
            self.reset()

    def _connected_member(self) -> _End | None:
        """Return the member's end once it is connected. Reset the client if no address accepts."""
        while not self._is_connected:
            if self._member is not None:
                if not self._member.socket.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
                    try:
                        self._member.socket.getpeername()
                    except OSError:
                        return None
                    self._is_connected = True
                    break
                self._member.socket.close()
            self._member = self._dial()
            if self._member is None:
                self.reset()
                break
        return self._member

    def _dial(self) -> _End | None:
        """Begin to connect to the next address, if there is one."""
        if self._addresses is None:
            self._addresses = self._resolve()
        while self._addresses:
            family, address = self._addresses.pop(0)
            with suppress(OSError):
                end = _End(socket.socket(family))
                if end.socket.connect_ex(address) in (0, errno.EINPROGRESS):
                    return end
                end.socket.close()
        return None
