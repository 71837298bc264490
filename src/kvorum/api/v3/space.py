"""The service ``kvorumpb.Space``: the sizes of keys and of their history."""

from contextlib import aclosing
from dataclasses import dataclass
from typing import final

from kvorum.api.gate import SIZES, Gate
from kvorum.api.v3.long_lived_streams import LongLivedStreams
from kvorum.api.v3.service import Methods, parse
from kvorum.net.grpc.server import StreamCall
from kvorum.proto.space_pb2 import SizesRequest
from kvorum.server.reads.reader import Reader


@final
@dataclass(kw_only=True, eq=False)
class SpaceService:
    """The handler. The client adds up the sizes, so a call keeps only its position in the member."""

    gate: Gate
    reader: Reader
    streams: LongLivedStreams

    def register(self, methods: Methods) -> None:
        """Register the handler."""
        methods.stream(SIZES, self._sizes, "server_stream")

    async def _sizes(self, call: StreamCall) -> None:
        from kvorum.server.observe.sizes import sizes  # imported late, because few members get this call

        with self.streams.track(call):
            request = parse(SizesRequest, await call.read() or b"")
            key, end = request.key or b"\0", request.range_end
            self.gate.check_range(call, key, end)
            with call.keeping(len(key) + len(end)):
                async with aclosing(sizes(self.reader, key, end, call.connection)) as steps:
                    async for step in steps:
                        self.gate.check_range(call, key, end)  # the user may have lost the permission
                        call.queue_pieces([step.SerializeToString()])
                        del step  # the client may never read on
                        await call.caught_up()
