"""The Watch service of the v3 proxy: streams of clients, served by shared watches at the members.

A *watcher* is one watch of a client. A *broadcast* is one watch at a member, whose events go to many watchers
with the same keys and token (``watch_broadcast.py``).

Before the proxy creates a watcher, it reads the watcher's keys with the client's token. A member refuses this
read if the user lacks the permission, as with etcd's proxy. The response also contains the current revision.

If a client's buffer is full, a watcher that gets an event becomes *slow*, and leaves its broadcast so that it
delays no others. When the client has read, its slow watchers continue on a stream of their own, which the
proxy reads only as fast as the client does. The member thus keeps the backlog and sends it once, as for a
direct client. Once the client has kept up for a while, they are shared again. (etcd's proxy ends the stream
of such a client.)

A member whose memory for watches is full still accepts the first watches of each connection, but it sees only
the proxy's connection. So the proxy counts the watchers of each client. If a member refuses one of a client's
first watchers, the proxy asks again on a second stream, for which members keep a reserve.

A member checks the token again when the proxy reopens a watch. If the token has expired, the proxy ends the
client's stream as a failed member would. The client then logs in and resumes its watches.

A progress request goes to the member, unless that is an old release of etcd, which may respond before it has
sent all events. The client gets the lowest revision that all its watchers have reached, even if the member
does not respond. Source of behaviour: etcd ``server/proxy/grpcproxy/watch.go``, ``watcher.go``.
"""

import asyncio
from typing import Final, final

from kvorum.base.limits import ASSURED_WATCH_BYTES, MAX_REQUEST_ELEMENTS
from kvorum.client.namespace import Namespace
from kvorum.errors import (
    ERR_AUTH_OLD_REVISION,
    ERR_COMPACTED,
    ERR_INVALID_AUTH_TOKEN,
    ERR_PERMISSION_DENIED,
    ERR_REQUEST_TOO_LARGE,
    ERR_REQUEST_TOO_MANY_REQUESTS,
    UNAVAILABLE,
    EtcdError,
)
from kvorum.net.grpc.stream_call import StreamCall
from kvorum.proto import rpc_pb2
from kvorum.proto.elements import takes_long_to_parse
from kvorum.proxy.grpc.history import linearizable_count
from kvorum.proxy.grpc.kv import parsed
from kvorum.proxy.grpc.leader import Leader
from kvorum.proxy.grpc.responses import SharedResponse, with_id
from kvorum.proxy.grpc.upstream import CLIENT, CREDENTIALS, Metadata, Upstream, forwarded_metadata
from kvorum.proxy.grpc.upstream_watches import INVALID_ID, UpstreamWatches
from kvorum.proxy.grpc.watch_broadcast import ClientWatcher, StreamKey, WatchBroadcast, WatchBroadcasts
from kvorum.proxy.limits import PROXY_KEEPING_UP_SECONDS, PROXY_STREAM_RETRY_SECONDS
from kvorum.proxy.metrics import GrpcProxyMetrics
from kvorum.runtime.memory import Pool

_RANGE: Final = "/etcdserverpb.KV/Range"
_FROM_KEY: Final = b"\0"
_EMPTY: Final = "mvcc: watcher range is empty"
_RESTORED: Final = "grpcproxy: the cluster was restored from a backup"
_TAKEN: Final = "mvcc: duplicate watch ID provided on the WatchStream"
_LONGEST_INTERVAL_BYTES: Final = 256 * 1024
"""Every member reads such a request. A longer one could end the stream that many watchers share."""
_OLD_TOKEN: Final = (ERR_INVALID_AUTH_TOKEN.message, ERR_AUTH_OLD_REVISION.message)
_FEW_WATCHES_BYTES: Final = 16 * 1024


@final
class WatchProxy:
    """All watchers of all clients."""

    def __init__(
        self, upstream: Upstream, leader: Leader, namespace: Namespace, metrics: GrpcProxyMetrics
    ) -> None:
        self._upstream: Final = upstream
        self._leader: Final = leader
        self.namespace: Final = namespace
        self._metrics: Final = metrics
        self._broadcasts: Final = WatchBroadcasts()
        self._upstream_watches: Final[dict[StreamKey, UpstreamWatches]] = {}
        self.memory: Final = Pool()
        """The size of the watchers of each client's connection."""
        self._streams: Final[set[_ClientStream]] = set()
        upstream.history.on_restore.append(self._end_all)

    async def watch(self, call: StreamCall) -> None:
        """Serve one stream until the client cancels it. As at a member, a half-close ends no watch."""
        CLIENT.set(call.connection)
        metadata = call.metadata()
        self._leader.require(call, metadata)
        stream = _ClientStream(self, call, forwarded_metadata(metadata))
        self._streams.add(stream)
        try:
            while (message := await call.read()) is not None:
                if takes_long_to_parse(message, rpc_pb2.WatchRequest, MAX_REQUEST_ELEMENTS):
                    raise ERR_REQUEST_TOO_LARGE
                await stream.take(parsed(rpc_pb2.WatchRequest, message))
                del message  # it may be long, and the next request may never come
            await asyncio.get_running_loop().create_future()
        finally:
            self._leader.release(call)
            self._streams.remove(stream)
            stream.close()

    async def close(self) -> None:
        """End all streams to members."""
        tasks = [watches.task for watches in self._upstream_watches.values()]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    async def read_header(self, key: bytes, end: bytes, metadata: Metadata) -> rpc_pb2.ResponseHeader:
        """Read an interval as the client's user, and return the response's header.

        Retries while no member answers. Raises EtcdError if the read is refused.
        """
        key = key or _FROM_KEY  # only a watch may have an empty key
        request = rpc_pb2.RangeRequest(key=key, range_end=end, serializable=True, count_only=True, limit=1)
        message = request.SerializeToString()
        known = self._upstream.history.revision
        while True:
            try:
                answer = await self._upstream.unary(_RANGE, message, metadata, repeatable=True)
            except EtcdError as error:
                if error.code != UNAVAILABLE:
                    raise
                await asyncio.sleep(PROXY_STREAM_RETRY_SECONDS)
            else:
                header = rpc_pb2.RangeResponse.FromString(answer).header
                if header.revision < known:  # the member lags, or the cluster was restored
                    message, known = linearizable_count(key, end), 0
                    continue
                header.revision = max(header.revision, self._upstream.history.written_revision)
                return header

    def add(self, watcher: ClientWatcher, *, from_now: bool = False) -> None:
        broadcast = self._broadcasts.add(watcher, from_now=from_now)
        if broadcast is not None:
            self._open(broadcast)
        self._metrics.watchers_shared = self._broadcasts.shared_watchers

    def delivered_revision(self, token: str, key: bytes, end: bytes) -> int:
        """Return the revision up to which a broadcast has delivered an interval's events; 0 without one."""
        return self._broadcasts.next_revision(token, key, end) - 1

    def request_progress(self, token: str, slow_client: object = None) -> set[asyncio.Task[bool]]:
        """Ask the member for the progress of a token's shared watches, or of a client's slow ones."""
        streams = (self._upstream_watches.get((token, reserve, slow_client)) for reserve in (False, True))
        return {watches.request_progress() for watches in streams if watches is not None}

    def reached_revision(self, watcher: ClientWatcher) -> int:
        """Return the revision up to which a watcher has all its events, according to its member."""
        broadcast = watcher.broadcast
        if broadcast is None:
            return watcher.sent_revision
        confirmed = self._upstream_watches[broadcast.stream_key].confirmed_revision(broadcast)
        return max(watcher.sent_revision, confirmed)

    def remove(self, watcher: ClientWatcher) -> None:
        broadcast = self._broadcasts.remove(watcher)
        if broadcast is not None:
            self._close(broadcast)
        self._metrics.watchers_shared = self._broadcasts.shared_watchers

    def share_again(self, watcher: ClientWatcher) -> None:
        """Let a slow watcher continue like any other, from the revision that its member has confirmed."""
        watcher.next_revision = self.reached_revision(watcher) + 1
        self.remove(watcher)
        watcher.is_slow = False
        self.add(watcher)

    # --- responses of members -----------------------------------------------------------------------------

    def handle_response(self, broadcast: WatchBroadcast, response: rpc_pb2.WatchResponse) -> None:
        if response.canceled:
            self._canceled(broadcast, response)
        elif response.events:
            self._events(broadcast, response)
        else:
            self._progress(broadcast, response)

    def handle_refusal(self, broadcast: WatchBroadcast, status: EtcdError) -> None:
        """End the watchers of a broadcast whose token is invalid, or whose user has lost the permission."""
        self._canceled(broadcast, rpc_pb2.WatchResponse(canceled=True, cancel_reason=status.go_text()))

    def _end_all(self, header: rpc_pb2.ResponseHeader) -> None:
        """End all watchers as compacted, which is the error after which every client reads its keys again."""
        response = rpc_pb2.WatchResponse(
            header=header, compact_revision=header.revision, cancel_reason=_RESTORED
        )
        for stream in list(self._streams):
            stream.end_all(response)

    def _events(self, broadcast: WatchBroadcast, response: rpc_pb2.WatchResponse) -> None:
        if self.namespace:
            self.namespace.leave_events(response.events)
        delivery = SharedResponse(response.header, response.events)
        waiting = []
        for watcher in broadcast.watchers:
            messages = delivery.messages(watcher)
            next_revision = delivery.last_revision + 1
            if messages and watcher.is_slow:
                _stream_of(watcher).send(messages)
            elif messages and not _stream_of(watcher).offer(messages):
                waiting.append(watcher)
                next_revision = delivery.first_revision  # the earlier ones may be compacted
            watcher.next_revision = max(watcher.next_revision, next_revision)
        self._metrics.events_shared += len(broadcast.watchers) - 1
        for watcher in waiting:
            self.remove(watcher)
            _stream_of(watcher).wait(watcher)
        broadcast.is_current |= delivery.last_revision >= max(
            response.header.revision, broadcast.created_revision
        )
        if broadcast.watchers:
            self._advance(broadcast, delivery.last_revision + 1)

    def _progress(self, broadcast: WatchBroadcast, response: rpc_pb2.WatchResponse) -> None:
        body = rpc_pb2.WatchResponse(header=response.header).SerializeToString()
        for watcher in broadcast.watchers:
            if watcher.progress and watcher.next_revision <= response.header.revision + 1:
                _stream_of(watcher).offer([with_id(body, watcher.id)])
        self._advance(broadcast, response.header.revision + 1)

    def _advance(self, broadcast: WatchBroadcast, next_revision: int) -> None:
        if self._broadcasts.advance(broadcast, next_revision):
            self._close(broadcast)
            self._metrics.watchers_shared = self._broadcasts.shared_watchers

    def _canceled(self, broadcast: WatchBroadcast, response: rpc_pb2.WatchResponse) -> None:
        is_full = response.cancel_reason == ERR_REQUEST_TOO_MANY_REQUESTS.message
        if is_full and not broadcast.uses_reserve and any(map(self._is_assured, broadcast.watchers)):
            self._reap(broadcast.stream_key)
            broadcast.uses_reserve = True
            self._open(broadcast)
            return
        compacted = response.compact_revision
        for watcher in self._broadcasts.dissolve(broadcast):
            if 0 < compacted <= watcher.next_revision:  # only the broadcast needed the compacted revisions
                self.add(watcher)
            else:
                _stream_of(watcher).ended(watcher, response)
        self._reap(broadcast.stream_key)

    def _is_assured(self, watcher: ClientWatcher) -> bool:
        """Return whether a watcher may use the reserve. The replicas of a leaking program share one part.

        Each client may have ``ASSURED_WATCH_BYTES``, divided by the number of other clients that have as many
        watches, but at least ``_FEW_WATCHES_BYTES``, which is about 30 watches.
        """
        size = watcher.connection_bytes
        if size > ASSURED_WATCH_BYTES or size <= _FEW_WATCHES_BYTES:
            return size <= _FEW_WATCHES_BYTES
        others = sum(each >= size for each in self.memory.owners.values()) - 1
        return size * others <= ASSURED_WATCH_BYTES

    def _open(self, broadcast: WatchBroadcast) -> None:
        key = broadcast.stream_key
        if key not in self._upstream_watches:
            slow = broadcast.slow_watcher
            wait = None if slow is None else _stream_of(slow).has_sent_all.wait
            self._upstream_watches[key] = UpstreamWatches(
                self._upstream, self, broadcast.token, broadcast.uses_reserve, wait
            )
        self._upstream_watches[key].open(broadcast)

    def _close(self, broadcast: WatchBroadcast) -> None:
        watches = self._upstream_watches.get(broadcast.stream_key)
        if watches is not None:
            watches.close(broadcast)
            self._reap(broadcast.stream_key)

    def _reap(self, key: StreamKey) -> None:
        watches = self._upstream_watches.get(key)
        if watches is not None and not len(watches):
            watches.task.cancel()
            del self._upstream_watches[key]


def _stream_of(watcher: ClientWatcher) -> _ClientStream:
    assert isinstance(watcher.stream, _ClientStream)
    return watcher.stream


@final
class _ClientStream:
    """One client's stream and its watchers. Each watcher gets events or waits for the client to read."""

    def __init__(self, service: WatchProxy, call: StreamCall, metadata: Metadata) -> None:
        self._service: Final = service
        self._call: Final = call
        self._connection: Final = call.connection
        self._metadata: Final = metadata
        self._token: Final = next((value for name, value in metadata if name in CREDENTIALS), "")
        self._watchers: Final[dict[int, ClientWatcher]] = {}
        self._waiting: Final[dict[ClientWatcher, None]] = {}
        self._unsent: Final[list[bytes]] = []
        """At most one progress response, one cancellation for each watcher, and one response of events for
        each stream of slow watchers."""
        self.has_sent_all: Final = asyncio.Event()
        self.has_sent_all.set()
        self._has_unsent_progress = False
        self._progress: set[asyncio.Task[bool]] = set()
        self._sharing_again: asyncio.Task[None] | None = None
        self._has_kept_up = True
        self._header: rpc_pb2.ResponseHeader | None = None
        self._next_id = 0
        self._is_waiting_for_client = False

    async def take(self, request: rpc_pb2.WatchRequest) -> None:
        kind = request.WhichOneof("request_union")
        if kind == "create_request":
            await self._create(request.create_request)
        elif kind == "cancel_request":
            await self._cancel(request.cancel_request.watch_id)
        elif kind == "progress_request":
            asked = self._service.request_progress(self._token)
            asked |= self._service.request_progress(self._token, self)
            if not asked:
                self._send_progress()
            elif asked != self._progress:
                responses = asyncio.gather(*asked, return_exceptions=True)
                responses.add_done_callback(lambda _: self._send_progress())
            self._progress = asked

    def offer(self, messages: list[bytes]) -> bool:
        """Send events to the client. Return False, and send nothing, if the client does not read."""
        return not self._unsent and self._call.write_batch(messages)

    def send(self, messages: list[bytes]) -> None:
        """Send responses now, or once the client has read. The caller must bound them (``has_sent_all``)."""
        self._unsent.extend(messages)
        self._resume()

    def wait(self, watcher: ClientWatcher) -> None:
        """Pause a watcher until the client has read. It then continues as a slow one."""
        watcher.is_slow = True
        self._waiting[watcher] = None
        self._wait_until_writable()
        if self._sharing_again is None or self._sharing_again.done():
            self._sharing_again = asyncio.get_running_loop().create_task(self._share_again())

    def ended(self, watcher: ClientWatcher, response: rpc_pb2.WatchResponse) -> None:
        """Tell the client that a watcher has ended at the members."""
        if response.cancel_reason.endswith(_OLD_TOKEN):
            self._call.close(UNAVAILABLE, "grpcproxy: the token of the watch has expired")
            return
        if self._forget(watcher.id) is None:
            return
        if not self._watchers and response.cancel_reason.endswith(ERR_PERMISSION_DENIED.message):
            self._call.close(ERR_PERMISSION_DENIED.code, ERR_PERMISSION_DENIED.message)  # as a member does
            return
        told = rpc_pb2.WatchResponse(
            header=response.header,
            watch_id=watcher.id,
            canceled=True,
            compact_revision=response.compact_revision,
            cancel_reason=response.cancel_reason,
        )
        if not response.compact_revision:
            told.header.revision = min(response.header.revision, watcher.sent_revision)
        self.send([told.SerializeToString()])

    def end_all(self, response: rpc_pb2.WatchResponse) -> None:
        """End all watchers, including the paused ones."""
        self._waiting.clear()
        for watcher in list(self._watchers.values()):
            self._service.remove(watcher)
            self.ended(watcher, response)

    def close(self) -> None:
        if self._sharing_again is not None:
            self._sharing_again.cancel()
        for watcher in list(self._watchers.values()):
            self._service.remove(watcher)
            self._forget(watcher.id)
        self._waiting.clear()

    # --- within -------------------------------------------------------------------------------------------

    async def _create(self, create: rpc_pb2.WatchCreateRequest) -> None:
        key, end = self._service.namespace.interval(create.key, create.range_end)
        response = rpc_pb2.WatchResponse(watch_id=INVALID_ID, created=True, canceled=True)
        try:
            response.header.CopyFrom(await self._service.read_header(key, end, self._metadata))
        except EtcdError as error:
            # Go's client logs in again if the reason has the form that members use.
            response.cancel_reason = error.go_text()
            await self._call.write(response.SerializeToString())
            return
        if create.start_revision < 0:
            response.cancel_reason = ERR_COMPACTED.message
        elif len(key) + len(end) > _LONGEST_INTERVAL_BYTES:
            response.cancel_reason = ERR_REQUEST_TOO_LARGE.message
        elif end and end != _FROM_KEY and end <= (key or _FROM_KEY):
            response.cancel_reason = _EMPTY
        elif create.watch_id and create.watch_id in self._watchers:
            response.cancel_reason = _TAKEN
        else:
            response.watch_id, response.canceled = create.watch_id or self._free_id(), False
        self._header = response.header
        if response.canceled:
            await self._call.write(response.SerializeToString())
            return
        self._follow_broadcasts(create, response, key, end)
        while not self._call.write_nowait(response.SerializeToString()):
            await self._call.drained()
            self._follow_broadcasts(create, response, key, end)
        self._start(create, response.watch_id, key, end, response.header.revision)

    def _follow_broadcasts(
        self, create: rpc_pb2.WatchCreateRequest, response: rpc_pb2.WatchResponse, key: bytes, end: bytes
    ) -> None:
        """Raise a response's revision to that of the broadcast which a watcher without start revision joins.

        The client gets all events after the revision in the response. Call it in the same turn as the write.
        """
        if not create.start_revision:
            delivered = self._service.delivered_revision(self._token, key, end)
            response.header.revision = max(response.header.revision, delivered)

    def _start(
        self, create: rpc_pb2.WatchCreateRequest, watch_id: int, key: bytes, end: bytes, revision: int
    ) -> None:
        from_now = create.start_revision == 0
        watcher = ClientWatcher(self, watch_id, key, end, revision + 1 if from_now else create.start_revision)
        if create.start_revision > revision + 1:
            watcher.begins_later = create.start_revision
        watcher.token = self._token
        watcher.progress = create.progress_notify
        watcher.prev_kv = create.prev_kv
        watcher.no_put = create.NOPUT in create.filters
        watcher.no_delete = create.NODELETE in create.filters
        watcher.fragment = create.fragment
        self._watchers[watch_id] = watcher
        memory = self._service.memory
        memory.add(watcher.size_bytes, self._connection)
        watcher.connection_bytes = memory.owners[self._connection]
        self._service.add(watcher, from_now=from_now)

    def _forget(self, watch_id: int) -> ClientWatcher | None:
        watcher = self._watchers.pop(watch_id, None)
        if watcher is not None:
            self._service.memory.add(-watcher.size_bytes, self._connection)
        return watcher

    def _free_id(self) -> int:
        while self._next_id in self._watchers:
            self._next_id += 1
        self._next_id += 1
        return self._next_id - 1

    async def _cancel(self, watch_id: int) -> None:
        watcher = self._forget(watch_id)
        if watcher is None:
            return
        response = rpc_pb2.WatchResponse(header=self._header, watch_id=watch_id, canceled=True)
        response.header.revision = watcher.sent_revision
        self._service.remove(watcher)
        self._waiting.pop(watcher, None)
        self.send([response.SerializeToString()])
        await self.has_sent_all.wait()

    async def _share_again(self) -> None:
        """Share the slow watchers again once the client keeps up.

        They need the member's progress for that, because the revision of their last event may be compacted.
        """
        while True:
            self._has_kept_up = not self._is_waiting_for_client
            await asyncio.sleep(PROXY_KEEPING_UP_SECONDS)
            if not self._has_kept_up:
                continue
            asked = self._service.request_progress(self._token, self)
            responded = await asyncio.shield(asyncio.gather(*asked))  # requests of the client may share them
            if all(responded) and self._has_kept_up:
                for watcher in self._watchers.values():
                    if watcher.is_slow:
                        self._service.share_again(watcher)
                return

    def _send_progress(self) -> None:
        """Send the revision up to which all events have been delivered.

        Sends nothing while a watch has not reached its start revision, or the last progress is not sent.
        """
        if self._has_unsent_progress:
            return
        reached = {watcher: self._service.reached_revision(watcher) for watcher in self._watchers.values()}
        if not reached or any(at < watcher.begins_later for watcher, at in reached.items()):
            return
        response = rpc_pb2.WatchResponse(header=self._header, watch_id=INVALID_ID)
        response.header.revision = min(reached.values())
        self._has_unsent_progress = True
        self.send([response.SerializeToString()])

    def _wait_until_writable(self) -> None:
        self._has_kept_up = False
        if not self._is_waiting_for_client:
            self._is_waiting_for_client = True
            self._call.when_writable(self._schedule_resume)

    def _schedule_resume(self) -> None:
        # this is called while the connection is sending, when writing is not allowed
        asyncio.get_running_loop().call_soon(self._client_has_read)

    def _client_has_read(self) -> None:
        self._is_waiting_for_client = False
        self._resume()

    def _resume(self) -> None:
        """Send pending responses and restart waiting watchers after the client may have read."""
        if self._unsent:
            if not self._call.write_batch(self._unsent):
                self.has_sent_all.clear()
                self._wait_until_writable()
                return
            self._unsent.clear()
            self._has_unsent_progress = False
            self.has_sent_all.set()
        waiting = list(self._waiting)
        self._waiting.clear()
        for watcher in waiting:
            self._service.add(watcher)
