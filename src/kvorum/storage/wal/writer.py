"""Makes batches durable, one at a time, while the event loop continues.

There are two methods. **The kernel's asynchronous sync** (``kernel_sync.py``), where supported: the event
loop writes the batch, which only copies it to the page cache, and submits the sync. An eventfd signals its
completion. **The WAL thread**: it waits on a lock, makes one write and sync, and returns the result by
``call_soon_threadsafe``. In both cases, the thread also does the rare and slow work: it cuts segments and
preallocates the next one.

The thread alone would be slow, because it must get the interpreter lock twice per batch: when it is woken,
and after the write. CPython forces the event loop to release the lock only after ``sys.getswitchinterval()``
(5 ms) without a switch. An event loop with many socket calls releases and retakes the lock far more often,
and each time the wait starts again. Measured on two shared cores: one 300-byte batch after another, beside
connections whose requests keep the event loop busy. Batches per second, and p50 and p99 from ``submit`` to
``done``:

| beside | kernel | thread |
|---|---|---|
| nothing | 7282/s, 0.13, 0.25 ms | 6760/s, 0.14, 0.24 ms |
| 64 connections, 10 µs a request | 373/s, 2.7, 11 ms | 298/s, 2.1, 4.7 ms |
| 16 connections, 50 µs a request | 296/s, 3.4, 6.4 ms | 184/s, 2.0, 63 ms (at 0.5 ms: 7/s, 120, 468 ms) |
| 8 connections, 1 ms a request | 65/s, 15, 16 ms | 11/s, 15, 1625 ms |

A shorter switch interval helps the thread in the last case only. Ways to wake the thread and to receive its
result, measured with an idle event loop (p50): lock and ``call_soon_threadsafe`` 119-133 µs, ``SimpleQueue``
126-145 µs, eventfds 112-128 µs.
"""

import asyncio
import logging
import threading
import time
from collections.abc import Callable
from typing import Final, final

from kvorum.base.limits import SLOW_FSYNC_SECONDS
from kvorum.runtime import failpoint
from kvorum.storage.wal.kernel_sync import KernelSync
from kvorum.storage.wal.wal import Batch, Wal

_LOGGER: Final = logging.getLogger(__name__)

type Done = Callable[[BaseException | None, float], None]
"""Called on the event loop with the error or None, and with the duration of write and sync in seconds."""


@final
class WalWriter:
    """Flushes the batches of one log. All methods must be called on the event loop.

    ``submitted_at`` is the clock's time when the current batch was submitted, 0.0 if there is none. The event
    loop uses it to detect a stalled sync.
    """

    __slots__ = (
        "_batch",
        "_clock",
        "_done",
        "_error",
        "_kernel",
        "_loop",
        "_observe_write",
        "_took",
        "_wake",
        "_wal",
        "_worker",
        "submitted_at",
        "synced",
    )

    def __init__(
        self,
        wal: Wal,
        loop: asyncio.AbstractEventLoop,
        *,
        clock: Callable[[], float] = time.perf_counter,
        kernel_sync: bool = True,
        observe_write: Callable[[float], None] = lambda seconds: None,
    ) -> None:
        """Start the thread.

        ``clock`` should be the Wal's. ``observe_write`` gets the seconds of each write that has a
        separate sync. With ``kernel_sync`` False, the thread makes all syncs.
        """
        self.submitted_at = 0.0
        self.synced = 0, 0
        """The segment and the offset at which the last durable batch ends."""
        self._wal: Final = wal
        self._loop: Final = loop
        self._observe_write: Final = observe_write
        self._clock: Final = clock
        self._batch: Batch | None = None
        self._done: Done | None = None
        self._error: BaseException | None = None
        self._took = 0.0
        self._kernel: KernelSync | None = None
        if kernel_sync and wal.allows_kernel_sync:
            try:
                self._kernel = KernelSync(loop, self._synced)
            except OSError as error:
                _LOGGER.info("syncing the log in a thread", extra={"error": str(error)})
        self._wake: Final = threading.Lock()
        self._wake.acquire()
        self._worker: Final = threading.Thread(target=self._run, name="kvorum-wal", daemon=True)
        self._worker.start()

    def submit(self, batch: Batch, done: Done) -> None:
        """Make ``batch`` durable, and later call ``done`` on the event loop with the result.

        Only one batch may be submitted at a time; ``done`` may submit the next.
        """
        assert self._done is None, "a batch is under way"
        self._done = done
        self.submitted_at = self._clock()
        # a failpoint may sleep, and a cut takes several syncs: the thread does both
        if self._kernel is None or batch.next_head or not batch.data or failpoint.enabled:
            self._batch = batch
            self._wake.release()
        else:
            self._submit_to_kernel(batch, self._kernel)

    def stalled_seconds(self) -> float:
        """Return how long ago the current batch was submitted; 0.0 if there is none."""
        return self._clock() - self.submitted_at if self._done is not None else 0.0

    @property
    def busy(self) -> bool:
        return self._done is not None

    def close(self) -> None:
        """End the thread; a second call does nothing. No batch may be submitted; the Wal stays open."""
        assert self._done is None, "a batch is under way"
        if self._kernel is not None:
            self._kernel.close()
            self._kernel = None
        if self._worker.is_alive():
            self._batch = None
            self._wake.release()
            self._worker.join()

    def _finish(self) -> None:
        done = self._done
        assert done is not None
        self._done = None
        self.submitted_at = 0.0
        error, self._error = self._error, None
        if error is None:
            self.synced = self._wal.sequence, self._wal.written
        done(error, self._took)

    # --- by the kernel --------------------------------------------------------------------------------------

    def _submit_to_kernel(self, batch: Batch, kernel: KernelSync) -> None:
        try:
            handle = self._wal.write_unsynced(batch)
            self._observe_write(self._clock() - self.submitted_at)
        except Exception as error:
            self._error = error
            self._loop.call_soon(self._finish)
            return
        try:
            kernel.submit(handle)
        except OSError as refusal:
            _LOGGER.info("syncing the log in a thread", extra={"error": str(refusal)})
            kernel.close()
            self._kernel = None
            self._batch = batch  # writing the same bytes again is harmless
            self._wake.release()

    def _synced(self, error: OSError | None) -> None:
        self._took = took = self._clock() - self.submitted_at
        if error is not None:
            self._wal.fail(error)
            self._error = error
        elif took > SLOW_FSYNC_SECONDS:
            _LOGGER.warning(
                "slow fdatasync",
                extra={"took": f"{took:.3f}s", "expected-duration": f"{SLOW_FSYNC_SECONDS:g}s"},
            )
        self._finish()

    # --- by the thread --------------------------------------------------------------------------------------

    def _run(self) -> None:
        wal = self._wal
        self._preallocate()
        while True:
            self._wake.acquire()
            batch = self._batch
            if batch is None:
                return
            self._batch = None
            try:
                self._took = wal.flush(batch)
            except BaseException as error:  # the event loop must receive any error
                self._error = error
            try:
                self._loop.call_soon_threadsafe(self._finish)
            except RuntimeError:
                return  # the event loop is closed
            self._preallocate()

    def _preallocate(self) -> None:
        """Preallocate the next segment while no batch waits. The cut tries again after a failure."""
        try:
            self._wal.make_next_segment()
        except Exception as error:  # the thread must stay, or batches would wait forever
            _LOGGER.warning(
                "failed to preallocate space when creating a new WAL", extra={"error": str(error)}
            )
