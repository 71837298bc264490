"""Large responses need few round trips, and readers that stop hold a bounded amount of memory."""

import asyncio
import struct

import pytest

from kvorum.client import limits
from kvorum.client.address import parse_address
from kvorum.client.transport.calls import ClientStream
from kvorum.client.transport.connection import ConnectionOptions, MemberConnection
from kvorum.net.http2 import frames
from kvorum.net.http2.client import STREAM_WINDOW, WIDE_CALLS, WIDE_WINDOW


class Sender:
    """A member that fills a stream's window in each round trip, with messages of one size."""

    def __init__(self, connection: MemberConnection, size: int) -> None:
        self.engine = connection.engine
        self.call = ClientStream(connection, limits.MESSAGE_BYTES)
        self.engine.start(self.call, b"", b"", last=True)
        self.engine.out.clear()
        self.message = struct.pack(">BI", 0, size) + bytes(size)
        self.sent, self.allowed = 0, STREAM_WINDOW

    async def round_trip(self, *, read: bool) -> None:
        while self.sent < self.allowed:
            start = self.sent % len(self.message)
            piece = self.message[start : start + min(65536, self.allowed - self.sent)]
            self.engine.receive(frames.frame(frames.DATA, 0, self.call.id, piece))
            self.sent += len(piece)
        while read and self.call.is_readable:
            await self.call.read()
        self.allowed += sum(int.from_bytes(update[frames.HEADER_SIZE :]) for update in self.engine.out)
        self.engine.out.clear()


def unconnected() -> MemberConnection:
    return MemberConnection(parse_address("127.0.0.1:1"), ConnectionOptions())


@pytest.mark.parametrize(("size", "round_trips"), [(20_000_000, 2), (1_500_000, 4), (32_768, 3)])
def test_twenty_megabytes_need_few_round_trips(size: int, round_trips: int) -> None:
    async def run() -> None:
        sender = Sender(unconnected(), size)
        for _ in range(round_trips):
            await sender.round_trip(read=True)
        assert sender.sent > 20_000_000

    asyncio.run(run())


@pytest.mark.parametrize("size", [32_768, 3_000_000])
@pytest.mark.parametrize(("reads", "window"), [(0, STREAM_WINDOW), (2, WIDE_WINDOW)])
def test_a_reader_that_stops_gets_a_bounded_amount(size: int, reads: int, window: int) -> None:
    async def run() -> None:
        sender = Sender(unconnected(), size)
        for number in range(20):
            await sender.round_trip(read=number < reads)
        assert sender.call.unread + len(sender.call.body or b"") <= window + STREAM_WINDOW + size

    asyncio.run(run())


def test_few_streams_of_a_connection_have_a_large_window() -> None:
    async def run() -> None:
        connection = unconnected()
        senders = [Sender(connection, 32_768) for _ in range(WIDE_CALLS + 1)]
        for sender in senders:
            await sender.round_trip(read=True)
        assert [sender.allowed > WIDE_WINDOW for sender in senders] == [True] * WIDE_CALLS + [False]
        senders[0].call.cancel()
        connection.engine.out.clear()
        await senders[-1].round_trip(read=True)
        assert senders[-1].allowed > WIDE_WINDOW

    asyncio.run(run())
