"""The service ``kvorumpb.Load``, and the timer behind it."""

import asyncio
from collections import Counter, deque
from collections.abc import Callable, Iterator
from functools import partial
from itertools import islice
from typing import Final, final

from kvorum.api.gate import LOAD
from kvorum.api.v3.service import Methods
from kvorum.features.diagnostics.limits import LOAD_ROWS, LOAD_SECONDS
from kvorum.features.diagnostics.load_counter import V2, LoadCounter, v2_prefix
from kvorum.features.diagnostics.load_table import Counts, LoadTable, RowKey
from kvorum.features.diagnostics.prefixes import prefix_of
from kvorum.net.calls import CallRecord
from kvorum.net.grpc.server import GrpcServer
from kvorum.net.grpc.stream_call import StreamCall
from kvorum.net.http1.connection import HttpConnection
from kvorum.net.http1.server import HttpServer
from kvorum.net.metering import Meter
from kvorum.net.tls.identity import CERTIFICATE_NAME
from kvorum.proto import load_pb2 as pb
from kvorum.runtime.tasks import checkpoint, lanes
from kvorum.runtime.timers import until_next_period
from kvorum.state.watch.hub import WatchHub
from kvorum.state.watch.stream import WatchStream

_WATCHES_SEEN: Final = 32
"""Watches of a stream whose keys are looked at. They stand for the others."""


@final
class LoadService:
    """Counts the load of a member, from its creation until ``stop``."""

    def __init__(
        self,
        grpc: GrpcServer,
        http: HttpServer,
        load: LoadCounter,
        meter: Meter,
        hub: WatchHub,
        *,
        by_certificate: bool,
    ) -> None:
        self._grpc: Final = grpc
        self._http: Final = http
        self._load: Final = load
        self._hub: Final = hub
        self._by_certificate: Final = by_certificate
        self._loop: Final = asyncio.get_running_loop()
        self._meter: Final = meter
        self._begun: Final = deque([self._loop.time()], LOAD_SECONDS + 1)
        """When each of the tables began."""
        self._timer = self._loop.call_later(until_next_period(self._loop, 1), self._next_second)
        self.on_second: Callable[[], None] = lambda: None

    def install(self, methods: Methods, hides_v2: Callable[[], bool]) -> None:
        """Register the handler.

        ``hides_v2`` returns whether only the v2 API has users. Then every client may call the handler.
        """
        methods.stream(LOAD + "Top", partial(self._top, hides_v2), "server_stream")

    def stop(self) -> None:
        self._timer.cancel()

    def _next_second(self) -> None:
        self._meter.next_second()
        self._load.next_second()
        self.on_second()
        self._begun.append(self._loop.time())
        self._timer = self._loop.call_later(until_next_period(self._loop, 1), self._next_second)

    async def _top(self, hides_v2: Callable[[], bool], call: StreamCall) -> None:
        await call.read()  # the request has no fields
        seconds = max(1.0, self._loop.time() - self._begun[0])
        total, lane = LoadTable(), lanes().priority
        names: dict[str, None] = {}
        is_hidden = hides_v2()
        for key, row in self._rows():
            if is_hidden and key[3].startswith("v2 "):
                total.row(("", *key[1:5], b"")).add(row)
            else:
                total.row(key).add(row)
            if key[1] and len(names) < LOAD_ROWS:
                names[key[1]] = None
            await checkpoint(lane, call.connection)
        for connection in list(self._grpc.connections):
            if (name := connection.extra_info(CERTIFICATE_NAME)) and len(names) < LOAD_ROWS:
                names[name] = None
            await checkpoint(lane, call.connection)
        total.shrink()
        response = pb.TopResponse(
            seconds=seconds,
            rows=[_encoded(key, row) for key, row in total.rows.items()],
            certificates=map(_bytes_of, names),
            certificates_name_users=self._by_certificate,
        )
        await call.write(response.SerializeToString())

    def _rows(self) -> Iterator[tuple[RowKey, Counts]]:
        """Yield the counts of the recent seconds, then the open watches. Both may change meanwhile."""
        for table in list(self._load.tables):
            yield from list(table.rows.items())
        for stream in list(self._hub.streams):
            if isinstance(stream.caller, StreamCall) and stream.live_watchers:
                yield from self._watches_of(stream.caller, stream)
        for connection in list(self._http.connections):
            request = connection.current if isinstance(connection, HttpConnection) else None
            if request is not None and request.waits and request.path.startswith(V2):
                yield self._watching(request, v2_prefix(request), 1, False)

    def _watches_of(self, call: StreamCall, stream: WatchStream) -> list[tuple[RowKey, Counts]]:
        count = stream.live_watchers
        seen = Counter(prefix_of(one.key) for one in islice(stream.watchers.values(), _WATCHES_SEEN))
        shares = {prefix: count * number // seen.total() for prefix, number in seen.most_common()}
        for first in islice(shares, 1):
            shares[first] += count - sum(shares.values())
        return [
            self._watching(call, prefix, share, count > _WATCHES_SEEN) for prefix, share in shares.items()
        ]

    def _watching(
        self, call: CallRecord, prefix: bytes, watches: int, is_estimate: bool
    ) -> tuple[RowKey, Counts]:
        row = Counts()
        key, row.address = self._load.key_of(call, prefix)
        row.watches, row.is_estimate = watches, is_estimate
        return key, row


def _bytes_of(text: str) -> bytes:
    try:
        return text.encode("utf-8", "surrogateescape")
    except UnicodeEncodeError:
        return text.encode("utf-8", "replace")


def _encoded(key: RowKey, row: Counts) -> pb.LoadRow:
    user, certificate, host, method = map(_bytes_of, key[:4])
    return pb.LoadRow(
        user=user,
        certificate=certificate,
        host=host,
        method=method.rpartition(b"/")[2],
        is_console=key[4],
        prefix=key[5],
        address=_bytes_of(row.address),
        requests=row.requests,
        refused=row.refused,
        received_bytes=row.received,
        sent_bytes=row.sent,
        watches=row.watches,
        is_estimate=row.is_estimate,
    )
