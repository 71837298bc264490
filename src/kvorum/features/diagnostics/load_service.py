"""The service ``kvorumpb.Load``, and the timer behind it."""

import asyncio
from collections import Counter, deque
from collections.abc import Callable, Iterator
from itertools import islice
from typing import Final, final

from kvorum.features.diagnostics.limits import LOAD_ROWS, LOAD_SECONDS
from kvorum.features.diagnostics.load_counter import V2, LoadCounter, v2_prefix
from kvorum.features.diagnostics.load_table import Counts, LoadTable, RowKey
from kvorum.features.diagnostics.prefixes import prefix_of
from kvorum.features.host import Host
from kvorum.net.calls import CallRecord
from kvorum.net.grpc.stream_call import StreamCall
from kvorum.net.http1.connection import HttpConnection
from kvorum.net.tls.identity import CERTIFICATE_NAME
from kvorum.proto import load_pb2 as pb
from kvorum.proto.go_strings import raw_bytes
from kvorum.runtime.tasks import checkpoint, lanes
from kvorum.runtime.timers import until_next_period
from kvorum.state.watch.stream import WatchStream

_WATCHES_SEEN: Final = 32
"""Watches of a stream whose keys are looked at. They stand for the others."""


@final
class LoadService:
    """Counts the load of a member, from its creation until ``stop``."""

    def __init__(self, host: Host, load: LoadCounter, on_second: Callable[[], None]) -> None:
        self._host: Final = host
        self._load: Final = load
        self._on_second: Final = on_second
        self._loop: Final = asyncio.get_running_loop()
        self._begun: Final = deque([self._loop.time()], LOAD_SECONDS + 1)
        """When each of the tables began."""
        self._timer = self._loop.call_later(until_next_period(self._loop, 1), self._next_second)

    def stop(self) -> None:
        self._timer.cancel()

    def _next_second(self) -> None:
        self._host.calls.meter.next_second()
        self._load.next_second()
        self._on_second()
        self._begun.append(self._loop.time())
        self._timer = self._loop.call_later(until_next_period(self._loop, 1), self._next_second)

    async def top(self, call: StreamCall) -> None:
        await call.read()  # the request has no fields
        seconds = max(1.0, self._loop.time() - self._begun[0])
        total, lane = LoadTable(), lanes().priority
        names: dict[str, None] = {}
        is_hidden = self._host.only_v2_has_users()  # then every client may call this handler
        for key, row in self._rows():
            if is_hidden and key[3].startswith("v2 "):
                total.row(("", *key[1:5], b"")).add(row)
            else:
                total.row(key).add(row)
            if key[1] and len(names) < LOAD_ROWS:
                names[key[1]] = None
            await checkpoint(lane, call.connection)
        for connection in list(self._host.ports.grpc.connections):
            if (name := connection.extra_info(CERTIFICATE_NAME)) and len(names) < LOAD_ROWS:
                names[name] = None
            await checkpoint(lane, call.connection)
        total.shrink()
        response = pb.TopResponse(
            seconds=seconds,
            rows=[_encoded(key, row) for key, row in total.rows.items()],
            certificates=map(raw_bytes, names),
            certificates_name_users=bool(self._host.config.value("client-cert-auth")),
        )
        await call.write(response.SerializeToString())

    def _rows(self) -> Iterator[tuple[RowKey, Counts]]:
        """Yield the counts of the recent seconds, then the open watches. Both may change meanwhile."""
        for table in list(self._load.tables):
            yield from list(table.rows.items())
        for stream in list(self._host.node.watch_hub.streams):
            if isinstance(stream.caller, StreamCall) and stream.live_watchers:
                yield from self._watches_of(stream.caller, stream)
        for connection in list(self._host.ports.http.connections):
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


def _encoded(key: RowKey, row: Counts) -> pb.LoadRow:
    user, certificate, host, method = map(raw_bytes, key[:4])
    return pb.LoadRow(
        user=user,
        certificate=certificate,
        host=host,
        method=method.rpartition(b"/")[2],
        is_console=key[4],
        prefix=key[5],
        address=raw_bytes(row.address),
        requests=row.requests,
        refused=row.refused,
        received_bytes=row.received,
        sent_bytes=row.sent,
        watches=row.watches,
        is_estimate=row.is_estimate,
    )
