"""Watches with callbacks. Each is a watch of ``kvorum.client``, so it resumes after a lost connection."""

import asyncio
import inspect
import itertools
import logging
import queue
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from math import inf
from typing import Any, Final, TypedDict, final

from kvorum.client.errors import CompactedError, EtcdError
from kvorum.client.hidden import safe_repr
from kvorum.client.threads import forks
from kvorum.client.threads.portal import has_green_threads
from kvorum.client.transport.session import MORE_FIELDS, ClientSession
from kvorum.errors import CANCELLED
from kvorum.etcd3.events import Event, WatchResponse
from kvorum.etcd3.exceptions import RevisionCompactedError, RpcError, StatusCode, WatchTimedOut, rpc_error
from kvorum.etcd3.record import Record
from kvorum.etcd3.transport import Channel, Metadata
from kvorum.etcd3.utils import Text, refuse_negative, to_bytes
from kvorum.proto import rpc_pb2 as pb
lazy from kvorum.client.watching.stream import WatchStream
lazy from kvorum.etcd3.client import MultiEndpointEtcd3Client
lazy from kvorum.etcd3.etcdrpc import WatchStub
lazy from kvorum.etcd3.source import Source

__all__ = ["Watch", "WatchResponse", "Watcher"]

_LOGGER: Final = logging.getLogger(__name__)
_BACKLOG: Final = 1000
"""Responses that may wait for slow callbacks. Further ones wait at the member, to save memory."""
_BACKLOG_SECONDS: Final = 0.01
"""How often a watch looks whether the callbacks have caught up."""


class PrefixWatchOptions(TypedDict, total=False):
    """The options of a watch, which ``Watcher.add_callback`` describes."""

    start_revision: int | None
    progress_notify: bool
    filters: Iterable[int | str] | None
    prev_kv: bool


class WatchOptions(PrefixWatchOptions, total=False):
    """The options of a watch for a key or a range."""

    range_end: Text | None


class Watch(Record):
    """A watch ID with its client."""

    def __init__(
        self,
        watch_id: int,
        iterator: Iterator[Event] | None = None,
        etcd_client: MultiEndpointEtcd3Client | None = None,
    ) -> None:
        self.watch_id = watch_id
        self.iterator = iterator
        self.etcd_client = etcd_client

    def cancel(self) -> None:
        """End the watch."""
        if self.etcd_client is None:
            raise ValueError("the watch has no client")
        self.etcd_client.cancel_watch(self.watch_id)


@final
class Inbox:
    """A callback that keeps responses for a reader. It never blocks, so it needs no thread for callbacks."""

    def __init__(self, timeout: float | None = None) -> None:
        self.deadline: Final = inf if timeout is None else time.monotonic() + timeout
        """When the reader gives up (``time.monotonic``)."""
        self._items: Final[queue.SimpleQueue[WatchResponse | Exception | None]] = _new_queue()
        self._generation: Final = forks.generation()

    def __call__(self, item: WatchResponse | Exception | None) -> None:
        """Keep a response, the error that has ended the watch, or None for its cancellation."""
        self._items.put(item)

    def take(self, timeout: float | None = None) -> WatchResponse | Exception | None:
        """Return the next item. Raises WatchTimedOut."""
        if self._generation != forks.generation():
            raise forks.parents("the watch")
        try:
            return self._items.get(timeout=timeout and min(timeout, threading.TIMEOUT_MAX))
        except queue.Empty:
            raise WatchTimedOut from None


@final
class _Running:
    """The watches of a watcher in one process, and the thread that runs their callbacks in order."""

    def __init__(self) -> None:
        self.generation: Final = forks.generation()
        self.callbacks: Final[dict[int, Callable[[Any], object]]] = {}
        self.tasks: Final[dict[int, asyncio.Task[None]]] = {}
        self.backlog: Final[queue.SimpleQueue[tuple[int, WatchResponse | Exception | None]]] = _new_queue()
        self._lock: Final = threading.Lock()
        self._users = 0
        """The watches whose last item the thread has not handled yet. It ends without any."""

    def need_thread(self) -> None:
        """Keep the thread running until it gets an item None, which is the last one of each watch."""
        with self._lock:
            if not self._users:
                threading.Thread(target=self._run, name="etcd3_watch", daemon=True).start()
            self._users += 1

    def _run(self) -> None:
        while True:
            watch_id, item = self.backlog.get()
            if item is not None:
                self._call_back(watch_id, item)
                continue
            self.callbacks.pop(watch_id, None)
            with self._lock:
                self._users -= 1
                if not self._users:
                    return

    def _call_back(self, watch_id: int, item: WatchResponse | Exception) -> None:
        if (callback := self.callbacks.get(watch_id)) is not None:
            try:
                callback(item)
            except BaseException:  # after sys.exit() in one callback, the others must still run
                _LOGGER.exception("the callback of watch %d has failed", watch_id)


class Watcher:
    """Runs the watches of a client. One thread calls all their callbacks."""

    def __init__(
        self,
        watchstub: WatchStub,
        timeout: float | None = None,
        call_credentials: object = None,
        metadata: Metadata | None = None,
    ) -> None:
        if not isinstance(watchstub._channel, Channel):
            raise TypeError("a watcher needs a stub for the `channel` of a client")
        self.timeout = timeout
        self._channel: Final = watchstub._channel
        self._credentials = call_credentials
        self._metadata = metadata
        self._ids: Final = itertools.count()
        self._state = _Running()

    @safe_repr
    def __repr__(self) -> str:
        return f"<Watcher with {len(self._running.callbacks)} watches>"

    @property
    def _running(self) -> _Running:
        self.leave_parent()
        return self._state

    def leave_parent(self) -> None:
        """Forget the watches of the parent after a fork, and report those that have callbacks."""
        if (inherited := self._state).generation != forks.generation():
            forks.keep(inherited)
            self._state = _Running()
            if not all(isinstance(callback, Inbox) for callback in inherited.callbacks.values()):
                _LOGGER.warning("watch callbacks run only in the parent process; add them again after a fork")

    def add_callback(
        self,
        key: Text,
        callback: Callable[[Any], object],
        range_end: Text | None = None,
        start_revision: int | None = None,
        progress_notify: bool = False,
        filters: Iterable[int | str] | None = None,
        prev_kv: bool = False,
    ) -> int:
        """Begin a watch, and return its ID when a member has confirmed it.

        Args:
            key: The key, or the beginning of the range.
            callback: Gets each ``WatchResponse``. If an error ends the watch, it gets that exception.
            range_end: The end of the range, which is not included.
            start_revision: The first revision whose changes to report. The default is the next one.
            progress_notify: Also report the store's revision from time to time, without events.
            filters: ``etcdrpc.WatchCreateRequest.NOPUT`` or ``NODELETE``, to leave out such events.
            prev_kv: Give events the fields of the former key-value.
        """
        _check_callback(callback)
        refuse_negative("start_revision", start_revision)
        if not (key or range_end):
            raise ValueError(f'no key is named {key!r}; to watch all keys, call watch_prefix("")')
        left_out: Any = filters
        request = pb.WatchCreateRequest(
            key=to_bytes(key) or b"\0",
            range_end=to_bytes(range_end or b""),
            start_revision=start_revision,
            progress_notify=progress_notify,
            filters=left_out,
            prev_kv=prev_kv,
        )
        session, fields = self._channel.identify(self._metadata, self._credentials)
        watch_id = next(self._ids)
        try:
            self._channel.run(self._start(watch_id, session, fields, request, callback), self.timeout)
        except BaseException as error:  # also KeyboardInterrupt
            self.cancel(watch_id)
            if isinstance(error, RpcError) and error.code() == StatusCode.DEADLINE_EXCEEDED:
                raise WatchTimedOut from error
            raise
        return watch_id

    def cancel(self, watch_id: int) -> None:
        """End a watch. Its callback is not called again, but a call that has begun continues."""
        running = self._running
        callback = running.callbacks.pop(watch_id, None)
        if isinstance(callback, Inbox):
            callback(None)
        if (task := running.tasks.get(watch_id)) is not None:
            with suppress(RuntimeError):  # the client is closed
                task.get_loop().call_soon_threadsafe(task.cancel)

    def close(self) -> None:
        """End all watches."""
        for watch_id in [*self._running.callbacks]:
            self.cancel(watch_id)

    async def _start(
        self,
        watch_id: int,
        session: ClientSession,
        fields: bytes,
        request: pb.WatchCreateRequest,
        callback: Callable[[Any], object],
    ) -> None:
        MORE_FIELDS.set(fields)
        running = self._running
        is_direct = isinstance(callback, Inbox)
        deliver: Callable[[Any], Any] = (
            callback if is_direct else lambda item: running.backlog.put((watch_id, item))
        )
        stream = WatchStream(session, request, request.start_revision, self.timeout)
        source = Source(stream, deliver, reports_progress=request.progress_notify)
        if isinstance(callback, Inbox):
            source.leader_deadline = callback.deadline
        try:
            await stream.start(source.receive)
            if not is_direct:
                running.need_thread()
        except BaseException:
            stream.close()
            raise

        def end(task: asyncio.Task[None]) -> None:
            stream.close()
            del running.tasks[watch_id]
            if watch_id in running.callbacks:
                closed = task.cancelled() or self._channel.closed
                failure = None if task.cancelled() else task.exception()
                deliver(rpc_error(CANCELLED, "Channel closed!") if closed else failure)
            if is_direct:
                running.callbacks.pop(watch_id, None)
            else:
                deliver(None)

        running.callbacks[watch_id] = callback
        running.tasks[watch_id] = task = asyncio.create_task(_follow(source, None if is_direct else running))
        task.add_done_callback(end)


def _new_queue() -> Any:
    """Return a queue that signal handlers may use, except with eventlet, which that kind would block."""
    return queue.Queue() if has_green_threads() else queue.SimpleQueue()


def _check_callback(callback: object) -> None:
    if not callable(callback) or inspect.iscoroutinefunction(callback):
        raise TypeError("the callback must be a function, and not an async one")


async def _follow(source: Source, running: _Running | None) -> None:
    """Pass responses on until an error ends the watch. Raise what the callback shall get."""
    try:
        while True:
            await source.receive()
            while running is not None and running.backlog.qsize() > _BACKLOG:  # noqa: ASYNC110 - seldom
                await asyncio.sleep(_BACKLOG_SECONDS)
    except CompactedError as error:
        raise RevisionCompactedError(error.compact_revision) from None
    except EtcdError as error:
        raise rpc_error(error.code, error.message) from None
