"""TCP connections between members, for the real peer protocol (``cluster/peer/``).

Data arrives complete and in order, or the connection breaks. While a link is cut, nothing arrives. The data
is kept and arrives late, as after a TCP retransmission. A killed process resets its connections. A machine
without power sends nothing: the other members notice by their own timeouts, or when the machine is back.
"""

import asyncio
import errno
import os
import random
import sys
from collections import deque
from collections.abc import Callable
from typing import Any, Final, final

from kvorum.net.sockets import TCP_KEEPALIVE_SECONDS
from kvorum.sim.platform.process import Process
lazy from kvorum.sim.member import SimulatedMember
lazy from kvorum.sim.platform.network import Network

AGAIN_SECONDS: Final = 0.2
"""Shortest delay before TCP retransmits lost data."""
REDIAL_SECONDS: Final = 1.0
"""Delay before TCP retries to connect."""
SPLIT_SHARE: Final = 0.02
"""The share of writes that arrive in two parts."""
BURST_BYTES: Final = 8 * 1024
"""How much a connection delivers at a time if bandwidth is limited, so that a link's connections share it."""
_END: Final = b""
"""Marks in a queue that the sender closed its side."""


def _reset_error() -> ConnectionResetError:
    return ConnectionResetError(errno.ECONNRESET, os.strerror(errno.ECONNRESET))


@final
class Wires:
    def __init__(
        self, network: Network, dice: random.Random, find: Callable[[str], SimulatedMember | None]
    ) -> None:
        """``find`` returns the member at a host name."""
        self.network: Final = network
        self.dice: Final = dice
        self._find: Final = find
        self.breaks = 0.0
        """The share of deliveries at which a connection breaks."""
        self.ends: Final[dict[ConnectionEnd, None]] = {}

    async def dial(
        self, caller: SimulatedMember, process: Process, factory: Callable[[], asyncio.Protocol], host: str
    ) -> tuple[asyncio.Transport, asyncio.Protocol]:
        """Open a connection to the member at ``host``.

        If the link is cut, the caller waits until its own timeout.

        Raises:
            OSError: nothing listens there.
        """
        answered: asyncio.Future[ConnectionEnd] = process.create_future()
        member = self._find(host)
        network = self.network

        def arrive() -> None:
            if not process.alive or answered.done():
                return
            if member is None or self._is_cut(caller, member) or not member.machine.has_power:
                network.loop.call_later(REDIAL_SECONDS, arrive)
                return
            protocol = member.accept()
            here = None
            if protocol is not None and member.process is not None:
                here, there = (
                    ConnectionEnd(self, caller, process),
                    ConnectionEnd(self, member, member.process),
                )
                here.other, there.other = there, here
                there.process.run(lambda: there.open(protocol))
            network.loop.call_later(network.delay(), process.run, lambda: answer(here))

        def answer(end: ConnectionEnd | None) -> None:
            if answered.done():
                if end is not None:
                    end.abort()
            elif end is None:
                answered.set_exception(OSError(errno.ECONNREFUSED, os.strerror(errno.ECONNREFUSED)))
            else:
                answered.set_result(end)

        network.loop.call_later(network.delay(), arrive)
        end = await answered
        protocol = factory()
        end.open(protocol)
        return end, protocol

    def _is_cut(self, sender: SimulatedMember, receiver: SimulatedMember) -> bool:
        one, other = sender.address, receiver.address
        return self.network.is_cut(one, other) or self.network.is_cut(other, one)

    def process_ended(self, member: SimulatedMember, *, power: bool) -> None:
        """End the connections of a dead process.

        The other members soon notice. If the machine lost power, they notice by TCP's keepalive.
        """
        for end in [end for end in self.ends if end.member is member]:
            end.drop()
            if power:
                self.network.loop.call_later(TCP_KEEPALIVE_SECONDS, end.other.schedule_probe)
            else:
                end.other.schedule_probe()


@final
class ConnectionEnd(asyncio.Transport):
    """One end of a connection, as the transport of the process there.

    Invariant: a timer runs exactly while ``_sent`` holds data and the other side reads.
    """

    other: ConnectionEnd

    def __init__(self, wires: Wires, member: SimulatedMember, process: Process) -> None:
        super().__init__()
        self.member: Final = member
        self.process: Final = process
        self._wires: Final = wires
        self._protocol: asyncio.Protocol | None = None
        self._sent: Final[deque[bytes]] = deque()
        """Data written at this end that the other end has not read yet."""
        self._size = 0
        self._high = 64 * 1024
        self._is_full = False
        self._timer = False
        self._reading = True
        self._closing = False
        self.is_gone = False
        """Whether the protocol was notified that the connection is lost, or the process is dead."""
        wires.ends[self] = None

    # --- called by the network ------------------------------------------------------------------------------

    def open(self, protocol: asyncio.Protocol) -> None:
        """Attach a protocol to this end. Called inside the process.

        The connection may be lost already: the other side may have given up while this process was paused.
        """
        self._protocol = protocol
        protocol.connection_made(self)
        if self.is_gone:
            self.process.call_soon(protocol.connection_lost, _reset_error())
        self.other.schedule_delivery()

    def schedule_delivery(self) -> None:
        """Schedule the delivery of written data to the other end, after the network's delay."""
        if self._sent and not self._timer:
            self._timer = True
            network = self._wires.network
            network.loop.call_later(max(network.delay(), network.busy_seconds(self._link)), self._transmit)

    @property
    def _link(self) -> tuple[int, int]:
        return self.member.address, self.other.member.address

    def schedule_probe(self) -> None:
        """Schedule a check of whether the other end still exists, as soon as the link lets it through."""
        if not self._timer and not self.is_gone:
            self._timer = True
            self._wires.network.loop.call_later(self._wires.network.delay(), self._transmit)

    def _transmit(self) -> None:
        self._timer = False
        if self.is_gone and not self._sent:
            return
        wires, other = self._wires, self.other
        network = wires.network
        is_lost = network.loss and wires.dice.random() < network.loss
        if (
            network.is_cut(self.member.address, other.member.address)
            or is_lost
            or not other.member.machine.has_power
        ):
            self._timer = True
            network.loop.call_later(AGAIN_SECONDS * (1 + wires.dice.random()), self._transmit)
        elif other.is_gone:
            self._sent.clear()
            self.reset()
        elif other._reading and other._protocol is not None and self._sent:
            breaks = wires.breaks > 0 and wires.dice.random() < wires.breaks
            if not breaks or wires.dice.random() < 0.5:
                self._deliver()
            if breaks:
                other.reset()
                self.reset()

    def _deliver(self) -> None:
        """Deliver everything up to the end of the stream, in one part or two, or in bursts on a slow link."""
        sent, network = self._sent, self._wires.network
        room = BURST_BYTES if network.bytes_per_second else sys.maxsize
        pieces: list[bytes] = []
        while sent and sent[0] and room > 0:
            piece = sent.popleft()
            if len(piece) > room:
                sent.appendleft(piece[room:])
            pieces.append(piece[:room])
            room -= len(piece)
        data = b"".join(pieces)
        if len(data) > 1 and self._wires.dice.random() < SPLIT_SHARE:
            at = self._wires.dice.randrange(1, len(data))
            sent.appendleft(data[at:])
            data = data[:at]
        self._size -= len(data)
        network.carry(self._link, len(data))
        if data:
            self.other.process.run(lambda: self.other.data_received(data))
        elif sent:
            sent.popleft()
            self.other.process.run(self.other.end_received)
        self.schedule_delivery()
        if self._is_full and self._size <= self._high // 4:
            self._is_full = False
            self.process.run(self._resume)

    def _resume(self) -> None:
        if self._protocol is not None and not self.is_gone:
            self._protocol.resume_writing()

    def data_received(self, data: bytes) -> None:
        """Pass received data to the protocol. Called inside the process."""
        if self._protocol is not None and not self.is_gone:
            self._protocol.data_received(data)

    def end_received(self) -> None:
        """Notify the protocol of the end of the stream. Called inside the process."""
        if self._protocol is not None and not self.is_gone and not self._protocol.eof_received():
            self.close()

    def drop(self) -> None:
        """Drop this end, because its process is dead."""
        self.is_gone = True
        self._sent.clear()
        self._wires.ends.pop(self, None)

    def reset(self) -> None:
        self._lose(_reset_error())

    def _lose(self, reason: Exception | None) -> None:
        if not self.is_gone:
            self.is_gone = True
            self._wires.ends.pop(self, None)
            protocol = self._protocol
            if protocol is not None:
                self.process.call_soon(protocol.connection_lost, reason)

    # --- called by the process ------------------------------------------------------------------------------

    def write(self, data: bytes | bytearray | memoryview) -> None:
        if data and not self._closing and not self.is_gone:
            self._sent.append(bytes(data))
            self._size += len(data)
            self.schedule_delivery()
            if self._size > self._high and not self._is_full and self._protocol is not None:
                self._is_full = True
                self._protocol.pause_writing()

    def write_eof(self) -> None:
        if not self._closing:
            self._closing = True
            self._sent.append(_END)
            self.schedule_delivery()

    def can_write_eof(self) -> bool:
        return True

    def close(self) -> None:
        """Send the buffered data and stop reading."""
        self.write_eof()
        self._lose(None)

    def abort(self) -> None:
        self._closing = True
        self._sent.clear()
        self._size = 0
        self._lose(None)
        self.other.schedule_probe()

    def is_closing(self) -> bool:
        return self._closing or self.is_gone

    def pause_reading(self) -> None:
        self._reading = False

    def resume_reading(self) -> None:
        self._reading = True
        self.other.schedule_delivery()

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        self._high = self._high if high is None else high

    def get_write_buffer_size(self) -> int:
        """Return how many bytes the other end has not read."""
        return self._size

    def set_protocol(self, protocol: asyncio.BaseProtocol) -> None:
        assert isinstance(protocol, asyncio.Protocol), "only byte streams are supported"
        self._protocol = protocol

    def get_protocol(self) -> asyncio.BaseProtocol:
        assert self._protocol is not None, "the connection is not open"
        return self._protocol

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        """Return the address of the other end for "peername". There is no socket."""
        return (f"{self.other.member.name}.sim", 1) if name == "peername" else default
