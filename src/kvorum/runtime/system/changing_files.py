"""Values that are made again when their files change, such as TLS contexts.

File systems may be slow, so the files are checked in a thread, and at most once a second. A new connection
waits for a check that is due, but not for long: a file system that hangs must not block connections. Between
two checks, a handshake costs no system call.

etcd reads its files at every handshake, and refuses all connections while a renewal is half done. Here the
last valid set of files stays in use, and the log reports the error in etcd's words.
"""

import asyncio
from collections.abc import Callable, Sequence
from typing import Final, final

from kvorum.runtime.system.own_thread import in_own_thread
from kvorum.runtime.system.regular_files import check_reloadable, stamp_of

TLS_FILES_CHECK_SECONDS: Final = 1.0
"""How old the last check of all TLS files may be when a handshake begins (etcd reads them each time)."""
TLS_FILES_WAIT_SECONDS: Final = 0.25
"""Longest wait for such a check. Until it ends, the previous files are used."""


@final
class FileSource[T]:
    """A value that is made from files, and made again when one of them changes.

    Args:
        files: their paths; empty ones are ignored. A pipe never changes, because it is read once.
        load: makes the value. It runs in a thread, except the first time.
        failed: called once, on the event loop, for each new error of ``load``.

    The first ``load`` may raise any exception, which the constructor passes on.
    """

    def __init__(
        self, files: Sequence[str], load: Callable[[], T], failed: Callable[[Exception], None]
    ) -> None:
        self._files: Final = tuple(filter(None, files))
        self._load: Final = load
        self._failed: Final = failed
        self._seen = self._stamps()
        self._looked_at = float("-inf")
        self._checking: asyncio.Future[None] | None = None
        self.failure = ""
        """Why the present files cannot be loaded, or "" if they can."""
        self.latest: T = load()

    @property
    def is_due(self) -> bool:
        now = asyncio.get_running_loop().time()
        return bool(self._files) and now - self._looked_at >= TLS_FILES_CHECK_SECONDS

    def is_stale(self) -> bool:
        """Return whether a check could change ``latest`` or ``failure``. It blocks."""
        return self._stamps() != self._seen

    async def fresh(self) -> T:
        """Return the newest value. It is at most a second old if the file system answers in time."""
        if self.is_due:
            # After a fork, a check of the parent's event loop would never end.
            if self._checking is None or self._checking.get_loop() is not asyncio.get_running_loop():
                self._checking = asyncio.get_running_loop().create_task(self._check())
            done, _ = await asyncio.wait((self._checking,), timeout=TLS_FILES_WAIT_SECONDS)
            if not done:
                self._looked_at = asyncio.get_running_loop().time()  # spare other connections the wait
        return self.latest

    async def _check(self) -> None:
        loop = asyncio.get_running_loop()
        try:
            # Loading needs a thread that the program waits for, because OpenSSL frees its state at the exit.
            is_stale = await in_own_thread(self.is_stale, "kvorum-tls", daemon=True)
            if is_stale and (changed := await in_own_thread(self._changed, "kvorum-tls")):
                self._seen, self.latest = changed
            self.failure = ""
        except Exception as error:
            self._seen = None  # load again at the next check, even if the former files return
            if str(error) != self.failure:
                self.failure = str(error)
                self._failed(error)
        finally:
            self._looked_at = loop.time()
            self._checking = None

    def _changed(self) -> tuple[object, T] | None:
        stamps = self._stamps()
        if stamps == self._seen:
            return None
        for path in self._files:
            check_reloadable(path)
        return stamps, self._load()

    def _stamps(self) -> object:
        return list(map(stamp_of, self._files))
