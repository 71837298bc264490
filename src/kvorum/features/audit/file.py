"""Collects audit lines on the event loop, and writes them in a thread. The loop never waits for the disk."""

import queue
import threading
import time
from typing import Final, final

from kvorum.base.utc import time_text
from kvorum.features.audit.limits import AUDIT_FLUSH_SECONDS, AUDIT_QUEUE_BYTES
from kvorum.runtime.timers import Timers
from kvorum.telemetry.log_outputs import RotatingFileOutput
from kvorum.telemetry.logging import Logger

_BATCH_CHARACTERS: Final = 1024 * 1024
_WARNING_SECONDS: Final = 10.0


@final
class AuditFile:
    """The lines on their way to the file.

    Invariant: each line is in the file, waits, or counts in ``lost_total``. The loop and the thread have
    separate counters, so that they need no lock.
    """

    def __init__(self, output: RotatingFileOutput, timers: Timers, log: Logger) -> None:
        self.output: Final = output
        self._timers: Final = timers
        self._log: Final = log
        self._lines: Final[list[str]] = []
        self._characters = 0
        self._time_ms = 0
        self._second_text = ""
        self._start = ""
        self._batches: Final[queue.SimpleQueue[bytes | threading.Event | None]] = queue.SimpleQueue()
        self._queued_bytes = 0
        self._done_bytes = 0
        self._dropped = 0
        self._unwritten = 0
        self._quiet_until = self._lost_at = 0.0
        self.failure = ""
        """Why lines were lost, until the next lines are written."""
        self._writer: Final = threading.Thread(target=self._run, name="audit-log", daemon=True)
        self._writer.start()

    @property
    def lost_total(self) -> int:
        return self._dropped + self._unwritten

    @property
    def seconds_since_loss(self) -> float:
        return time.monotonic() - self._lost_at

    def add(self, fields: str) -> None:
        """Add a line with the present time. Each of the fields has a comma before it."""
        time_ms = time.time_ns() // 1_000_000
        if time_ms != self._time_ms:
            if time_ms // 1000 != self._time_ms // 1000:
                self._second_text = '{"time":"' + time_text(time_ms)[:-4]
            self._time_ms = time_ms
            self._start = f'{self._second_text}{str(1000 + time_ms % 1000)[1:]}Z"'
        if not self._lines:
            self._timers.call_later(AUDIT_FLUSH_SECONDS, self._flush)
        self._lines.append(self._start + fields)
        self._characters += len(fields)
        if self._characters > _BATCH_CHARACTERS:
            self._flush()

    def written(self) -> threading.Event:
        """Return an event that is set when the thread has handled all lines so far."""
        self._flush()
        done = threading.Event()
        self._batches.put(done)
        return done

    def close(self) -> None:
        """Let the thread end after the lines so far."""
        self._flush()
        self._batches.put(None)

    def wait_closed(self, seconds: float) -> None:
        """Wait for the end of the thread. This blocks."""
        self._writer.join(seconds)
        if self._writer.is_alive():
            self._log.warn("the last lines of the audit log are lost, because its disk does not respond")

    def _flush(self) -> None:
        lines = self._lines
        if not lines:
            return
        batch = ("}\n".join(lines) + "}\n").encode()
        if self._queued_bytes - self._done_bytes + len(batch) > AUDIT_QUEUE_BYTES:
            self._dropped += len(lines)
            self._warn("the disk is too slow")
        else:
            self._queued_bytes += len(batch)
            self._batches.put(batch)
        lines.clear()
        self._characters = 0

    def _run(self) -> None:
        while True:
            batch = self._batches.get()
            if batch is None:
                self.output.close()
                return
            if isinstance(batch, bytes):
                lost, reason = self.output.write_lines(batch)
                self._done_bytes += len(batch)
                if lost:
                    self._unwritten += lost
                    self._warn(reason)
                else:
                    self.failure = ""
            else:
                batch.set()

    def _warn(self, reason: str) -> None:
        now = self._lost_at = time.monotonic()
        self.failure = reason
        if now >= self._quiet_until:
            self._quiet_until = now + _WARNING_SECONDS
            self._log.warn("lost lines of the audit log", {"error": reason, "lost-total": self.lost_total})
