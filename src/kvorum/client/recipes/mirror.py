"""A copy of the keys under a prefix, which a watch keeps up to date."""

import asyncio
import logging
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final, final

from kvorum.client import limits
from kvorum.client.core import CoreClient
from kvorum.client.errors import CompactedError, EtcdError, FutureRevisionError
from kvorum.client.interruptions.background import Background
from kvorum.client.interruptions.signals import acquire
from kvorum.client.keys import KeyRange, Text, encode_key, prefix
from kvorum.client.recipes.current import read_all
from kvorum.client.recipes.waiting import is_outage, shown
from kvorum.client.results import Event, KeyValue
from kvorum.client.threads import forks, uwsgi
from kvorum.client.threads.portal import Portal, has_green_threads
from kvorum.client.transport.deadlines import refusal_seconds
from kvorum.client.watch import AsyncWatch
from kvorum.errors import CANCELLED

_LOGGER: Final = logging.getLogger(__name__)
_CONFIRMED_SECONDS: Final = 0.1
"""How long readers rely on a confirmation by the members, where uWSGI suspends the client's thread."""


@final
class Entry[T]:
    """A value, which is decoded when it is first read. So a malformed one disturbs only its own readers."""

    __slots__ = ("_decode", "_decoded", "_raw", "revision")

    def __init__(self, kv: KeyValue, decode: Callable[[bytes], T]) -> None:
        self._raw: Final = kv.value
        self.revision: Final = kv.mod_revision
        self._decode: Final = decode
        self._decoded: tuple[T] | None = None

    def is_from(self, kv: KeyValue) -> bool:
        """Return whether the entry is the result of the same write."""
        return self.revision == kv.mod_revision and self._raw == kv.value

    def value(self, name: str) -> T:
        """Return the decoded value, or raise the decoder's exception with a note that has the name."""
        if self._decoded is None:
            try:
                self._decoded = (self._decode(self._raw),)
            except KeyError as error:  # ``Mapping.get`` would take it for a missing name
                raise ValueError(f"the decoder has raised {error!r} for {shown(name)}") from error
            except Exception as error:
                error.add_note(f"while decoding the cached value of {shown(name)}")
                raise
        return self._decoded[0]


@final
class Mirror[T]:
    """The entries under a prefix at ``revision``, by their names without the prefix.

    Only the event loop's thread changes the entries, and each revision within one turn of the loop.

    After each failure of the watch, the keys are read again. The cluster may have been restored meanwhile,
    and neither its ID nor its revision need show that.

    A child process reads the keys again when it first uses the mirror or its client, and follows them from
    then on. Readers wait for that. If no member responds in time, they get the inherited entries, as in any
    outage. Asking for ``stale`` counts as a use, because a readiness check does nothing else.

    Where uWSGI suspends the client's thread between requests, the watch proves nothing. Readers then let the
    members confirm the entries first.
    """

    def __init__(self, client: CoreClient, start: Text, decode: Callable[[bytes], T]) -> None:
        self._client: Final = client
        self._prefix: Final = encode_key(start)
        self._range: Final[KeyRange] = prefix(start)
        self._decode: Final = decode
        self._entries: dict[str, Entry[T]] = {}
        self._changing = threading.RLock()
        """Held while the entries change. Other threads take it, so that they never read half a revision."""
        self._news = asyncio.Event()
        """Set, and replaced, when ``revision`` has grown or the mirror has ended."""
        self._task: Background | None = None
        self._started = False
        self._watch: AsyncWatch | None = None
        self._inherited = False
        """Whether the entries are those of a parent process, and readers must wait for newer ones."""
        self.revision = 0
        """0 while the entries are not those of any revision of the store."""
        self.changed_at = 0
        """The revision of the last change of an entry."""
        self.changes = 0
        """How often the entries have changed. After a restore, ``changed_at`` can repeat."""
        self.closed = False
        self.subject: Final = f"the copy of the prefix {shown(start)}"
        self._has_warned = False
        self._is_suspended: Final = uwsgi.suspends_threads(green=has_green_threads())
        self._confirm_at = 0.0
        self._is_behind = False
        """Whether the last confirmation has failed."""
        forks.register(self)

    @property
    def stale(self) -> bool:
        """Whether no member sends the changes now. Any thread may ask."""
        forks.generation()
        if self._is_suspended or (self._inherited and self._task is None):
            self._catch_up_briefly()
        return self._is_stale()

    def _is_open(self) -> bool:
        if not self._started or self.closed or self._client.closed:
            return False
        return (task := self._task) is None or not task.ended

    def _is_stale(self) -> bool:
        forks.generation()
        if self._is_behind or not self._is_open() or ((task := self._task) is not None and task.paused):
            return True
        watch = self._watch
        if watch is None or not (watch._stream.phase.is_confirmed or watch._stream.phase.is_closed):
            return self._inherited or self._has_warned
        return watch._stream.phase.is_closed or _is_interrupted(watch)

    @property
    def in_doubt(self) -> bool:
        """Whether the keys must be read again before ``revision`` can be compared with the store's."""
        if self.closed or (watch := self._watch) is None:
            return False
        return watch._stream.phase.is_closed or _is_interrupted(watch)

    def describe(self) -> str:
        """Return the prefix and the state for a ``repr``, without values."""
        state = "closed" if self.closed else "stale" if self._is_stale() else "current"
        state = (
            f"{len(self._entries)} keys, revision {self.revision}, {state}" if self._started else "not read"
        )
        return f"{shown(self._prefix)}, {state}"

    def read[R](self, look: Callable[[dict[str, Entry[T]]], R]) -> R:
        """Return what a quick function finds in the entries of one revision. Any thread may call this.

        Raises:
            EtcdError: The task has failed, or the client was closed.
            RuntimeError: The mirror is not open.
        """
        self._check_following()
        if self._inherited:
            if (portal := self._portal()) is None:
                raise RuntimeError(
                    "after a fork, this mapping is out of date: use `await mapping.wait()` first"
                )
            portal.run(self.resume())
            self._check_following()
        elif self._is_suspended:
            self._catch_up_briefly()
        if self.closed:
            raise RuntimeError(
                f"{self.subject} is closed, so it no longer follows the store. Read it inside its `with`"
                " block, keep its `copy()`, or use `cached(...).open()` without a block"
            )
        acquire(lock := self._changing)
        try:
            return look(self._entries)
        finally:
            lock.release()

    async def start(self, client: CoreClient) -> None:
        """Read the keys, and follow them from now on."""
        for _ in range(limits.RETRIES):
            with suppress(CompactedError):  # by another client, between two pages
                await self._load(client)
                break
        else:
            await self._load(client)
        self.closed = self._has_warned = False
        self._watch = None
        self._follow_again()

    async def resume(self) -> None:
        """Wait until this process follows the keys, if only a parent process has done so."""
        forks.generation()
        while self._inherited:
            self._follow_in_child()
            await self._news.wait()

    def close(self) -> None:
        forks.generation()
        self.closed = True
        self._stop_task()
        self._wake()

    def abandon(self) -> None:
        """Close the mirror, because nothing can read it any more. Any thread may call this."""
        forks.generation()
        self.closed, self._inherited = True, False
        if (task := self._task) is not None:
            with suppress(RuntimeError):  # the event loop is closed
                task._loop.call_soon_threadsafe(self.close)

    async def wait_news(self, until: float | None = None) -> bool:
        """Wait until ``revision`` has grown. Return False if the time has come before.

        Raises:
            EtcdError: Nothing follows the keys any more, so ``revision`` will not grow.
        """
        self._check_following()
        if self._task is not None and (error := self._task.error) is not None:
            raise error.with_traceback(None)
        try:
            async with asyncio.timeout_at(until):
                await self._news.wait()
        except TimeoutError:
            return False
        return True

    async def check(self, client: CoreClient) -> int:
        """Return the store's revision. If the entries are still the same then, ``revision`` grows to it.

        A watch tells nothing while its keys do not change. But if the store has as many keys as the mirror,
        and the newest write of both is the same, they are the same keys with the same values.
        """
        before = self.revision
        newest = await client.range(self._range, limit=1, sort_by="mod_revision", descending=True)
        if self.in_doubt:
            return newest.revision
        last = max((entry.revision for entry in self._entries.values()), default=0)
        is_same = newest.total == len(self._entries) and all(
            kv.mod_revision == last and self._entry_of(kv) for kv in newest
        )
        is_restored = newest.revision < before <= self.revision or (
            newest.revision == self.revision and not is_same
        )
        if is_restored and self._is_open():
            self.revision = 0
            self._follow_again()
        elif is_same and newest.revision > self.revision > 0:
            self.revision = newest.revision
            if self._watch is not None:
                self._watch._stream.cursor.note_revision(newest.revision)
            self._wake()
        return newest.revision

    # -- within --------------------------------------------------------------------------------------------

    def _check_following(self) -> None:
        forks.generation()
        if not self._started:
            raise RuntimeError(
                "the keys are not read yet: use `with` first, or `open` for the mapping of `cached`"
            )
        task = self._task
        if task is not None and (error := task.failure) is not None:
            raise error.with_traceback(None)  # each raise would add its frames to those before
        if not self.closed and self._client.closed:
            raise EtcdError(CANCELLED, "the client was closed")

    def _after_fork(self) -> None:
        forks.keep(self._task, self._watch, self._news)
        self._task = self._watch = None
        self._confirm_at = 0.0
        self._changing, self._news = threading.RLock(), asyncio.Event()
        self._inherited = self._started and not self.closed
        if self._inherited:
            self._client._session.at_first_call.append(self._follow_in_child)

    def _follow_in_child(self) -> None:
        if self._inherited and self._task is None:
            self._follow_again()

    def _portal(self) -> Portal | None:
        reference = self._client._session.portal
        return None if reference is None else reference()

    def _catch_up_briefly(self) -> None:
        if not self._is_open() or time.monotonic() < self._confirm_at:
            return
        loop, own_loop = asyncio._get_running_loop(), self._client._session._loop
        if (portal := self._portal()) is None:
            if loop is not None and own_loop in (None, loop):
                self._follow_in_child()
        elif not portal._blocks_loop():
            with suppress(EtcdError, RuntimeError):  # the client was just closed, or cannot run here
                portal.run(self._catch_up())

    async def _catch_up(self) -> None:
        """Wait shortly for current entries. After a failure, spare the next readers that wait."""
        is_behind = self._is_suspended
        with suppress(TimeoutError, EtcdError):
            async with asyncio.timeout(limits.FORK_SECONDS):
                await self.resume()
                revision = await self.check(self._client) if self._is_suspended else 0
                while self.revision < revision or self.in_doubt:
                    if not await self.wait_news(asyncio.get_running_loop().time() + limits.CHECK_SECONDS):
                        await self.check(self._client)
                is_behind = False
        self._is_behind = is_behind
        self._confirm_at = time.monotonic() + (limits.CALL_SECONDS if is_behind else _CONFIRMED_SECONDS)

    async def _load(self, client: CoreClient) -> None:
        """Read all keys as of one revision."""
        before = self.revision
        revision, found = await read_all(client, self._range)
        entries: dict[str, Entry[T]] = {}
        for number, kv in enumerate(found, 1):
            entries[self._name(kv.key)] = self._entry_of(kv) or Entry(kv, self._decode)
            if not number % limits.EVENTS_PER_TURN:
                await asyncio.sleep(0)
        if max(revision, before) < self.revision:
            return  # ``check`` has found meanwhile that the former entries are those of a later revision
        if entries != self._entries or not self.changes:
            self.changed_at, self.changes = revision, self.changes + 1
        self._entries, self.revision, self._watch = entries, revision, None
        self._wake()

    def _entry_of(self, kv: KeyValue) -> Entry[T] | None:
        entry = self._entries.get(self._name(kv.key))
        return entry if entry is not None and entry.is_from(kv) else None

    def _follow_again(self) -> None:
        self._stop_task()
        following = asyncio.create_task(self._follow())
        consequence = f"{self.subject} no longer follows the store"
        self._task = Background(following, self._client._session, consequence, on_end=self._wake)
        self._started = True

    def _stop_task(self) -> None:
        if self._task is not None:
            self._task.cancel()
        self._task = None

    async def _follow(self) -> None:
        """Apply all changes. Read the keys again whenever the watch has failed."""
        must_load = self._inherited or not self.revision
        refusals = 0
        while True:
            try:
                if must_load:
                    await self._load(self._client)
                must_load = True
                watch = self._watch = self._client.watch(self._range, start_revision=self.revision + 1)
                watch._stream.cursor.note_revision(self.revision)
                watch._stream.resumes = False
                async with watch:
                    refusals = 0
                    watch._stream.keep_current()
                    self._wake()  # an attempt may have failed, and ``in_doubt`` is over
                    await self._apply_all(watch)
            except CompactedError, FutureRevisionError:
                continue
            except EtcdError as error:
                if self._client.closed:
                    return
                self._warn(error)
                if self._inherited:
                    self._wake()
                pause = limits.LONGEST_CALL_RETRY_SECONDS
                if not is_outage(self._client, error):
                    pause, refusals = refusal_seconds(refusals), refusals + 1
                await asyncio.sleep(pause)

    async def _apply_all(self, watch: AsyncWatch) -> None:
        """Apply the changes of a watch. It outlasts an outage in silence, so log one that lasts."""
        was_interrupted = False
        while True:
            if self._has_warned and not _is_interrupted(watch):
                self._has_warned = False
                _LOGGER.info("%s follows the store again", self.subject)
            events = await watch.batch(wait_seconds=limits.QUIET_OUTAGE_SECONDS)
            self._apply(events, watch.revision)
            if was_interrupted and _is_interrupted(watch):
                error = watch._stream.retries.last_error
                self._warn(error[1] if error else "no member responds")
            was_interrupted = _is_interrupted(watch)

    def _warn(self, reason: object) -> None:
        if not self._has_warned:
            self._has_warned = True
            _LOGGER.warning("%s is out of date: %s", self.subject, reason)

    def _apply(self, events: Sequence[Event], revision: int) -> None:
        """Apply the changes up to a revision.

        If ``check`` was faster, the entries already are those of a later revision, and must not go back.
        """
        if revision <= self.revision:
            return
        with self._changing:
            for event in events:
                if event.deleted:
                    self._entries.pop(self._name(event.key), None)
                else:
                    self._entries[self._name(event.key)] = Entry(event.kv, self._decode)
        if events:
            self.changed_at, self.changes = revision, self.changes + 1
        self.revision = revision
        self._wake()

    def _name(self, key: bytes) -> str:
        """Return a key without the prefix. Bytes that are not UTF-8 become surrogates: names stay unique."""
        return key[len(self._prefix) :].decode(errors="surrogateescape")

    def _wake(self) -> None:
        self._inherited = False
        news, self._news = self._news, asyncio.Event()
        news.set()


def _is_interrupted(watch: AsyncWatch) -> bool:
    """Return whether a watch has failed, and no member has confirmed it since."""
    stream = watch._stream
    return stream.retries.failures > 0 or (stream.phase.is_confirmed and stream.call is None)
