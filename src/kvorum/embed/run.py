"""One run of a ``Member``: its process, from the start to the end, and the pipes to it."""

import json
import logging
import math
import os
import signal
import subprocess
import threading
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Final, final

from kvorum.embed.failures import Failures, died
from kvorum.embed.log import RunLog
from kvorum.member.process.fork_client import Starter, clean_environment
from kvorum.runtime.system import interpreter
from kvorum.storage.lock_files import remove_leftovers

STOP_SECONDS: Final = 20.0


@final
class Run:
    """A process that was started, and all that ends with it. Threads may share it."""

    _readers: Sequence[threading.Thread] = ()

    def __init__(
        self,
        parent: Starter,
        command: list[str],
        environment: Mapping[str, str],
        *,
        working_dir: str,
        data_dir: str,
        ready: threading.Event,
        logger: logging.Logger,
        is_awaited: bool,
    ) -> None:
        """Start the process. The caller must then call ``follow``. Raises OSError."""
        self.log: Final = RunLog(logger)
        self.endpoints: Sequence[str] = ()
        """The URLs for clients, once the member has served them."""
        self.is_awaited = is_awaited
        """Whether a call waits for the start, and raises its failure."""
        self.is_paused = self.was_paused = False
        self.is_stopping = False
        self.is_end_wanted = False
        self.has_output_ended = False
        self._parent: Final = parent
        self._data_dir: Final = os.path.join(working_dir, data_dir)
        self._ready: Final = ready
        self._lock: Final = threading.RLock()
        """Enter this, not ``_changed``: Ctrl-C can interrupt a Condition that has just taken its lock."""
        self._changed: Final = threading.Condition(self._lock)
        self._asked = 0
        self._answers: Final[list[str]] = []
        """The failpoints that the process has set, of the ``_asked`` ones."""
        self.clock_error = 0.0
        """The sum of the steps of the wall clock, in seconds."""
        self._cleaning: Final = threading.Lock()
        self._is_cleaned = False
        pipes = [os.pipe() for _ in range(3)]
        (their_input, self._input), (self._output, their_output), (self._errors, their_errors) = pipes
        theirs = (their_input, their_output, their_errors)
        try:
            self.process: Final = parent.start(command, environment, working_dir, theirs)
        finally:
            for descriptor in theirs:
                os.close(descriptor)

    def __del__(self) -> None:
        if self._readers:
            os.close(self._input)

    def follow(self, name: str, on_ready: Callable[[Sequence[str]], None], failures: Failures) -> None:
        """Read the output until the process ends. ``on_ready`` is referred to only until then."""
        reads = partial(self._read_output, on_ready), partial(self._read_log, name, failures)
        self._readers = [threading.Thread(target=read, name=f"kvorum-{name}", daemon=True) for read in reads]
        for reader in self._readers:
            reader.start()

    @property
    def running(self) -> bool:
        return self.process.poll() is None

    @property
    def state(self) -> str:
        """What the process does, in words."""
        if not self.running:
            return "stopped"
        if self.is_paused:
            return "paused"
        return "ready" if self.endpoints else self.log.waits_for or "starting"

    def wait_start(self, timeout: float) -> bool:
        """Wait until the member serves clients or has ended. Return False after the timeout."""
        limit = None if math.isinf(timeout) else timeout
        with self._lock:
            return bool(self._changed.wait_for(lambda: self.endpoints or self.has_output_ended, limit))

    def pause(self) -> None:
        self.process.send_signal(signal.SIGSTOP)
        self.is_paused = self.was_paused = True

    def resume(self) -> None:
        self.is_paused = False
        self.process.send_signal(signal.SIGCONT)

    def stop(self) -> None:
        """Ask the process to stop, also if it is paused."""
        self._end_by(signal.SIGTERM)
        self.is_stopping = True
        self.resume()

    def kill(self) -> None:
        """Kill the process, without waiting for its end."""
        self._end_by(signal.SIGKILL)

    def wait_end(self, timeout: float = STOP_SECONDS) -> int:
        """Return the exit status. Kill the process if it does not end in time."""
        try:
            return self.process.wait(timeout)
        except subprocess.TimeoutExpired:
            self.process.send_signal(signal.SIGKILL)
            return self.process.wait()
        finally:
            self._ready.clear()
            self._clean_up()

    def release(self) -> None:
        """Close the pipes after the end. The log is complete then."""
        readers, self._readers = self._readers, ()
        if readers:
            os.close(self._input)
        for reader in readers:
            reader.join()

    def set_failpoint(self, failpoint: str) -> None:
        """Set ``name=terms`` in the process. Raises ValueError if it refuses."""
        with self._lock:
            with suppress(BrokenPipeError):
                os.write(self._input, f"{failpoint}\n".encode())
            number = self._asked  # other threads may ask before the answer comes
            self._asked += 1
            if self.is_paused and self.running:
                return  # it reads that when it continues
            self._changed.wait_for(lambda: len(self._answers) > number or self.has_output_ended, STOP_SECONDS)
            if not self.has_output_ended and self._answers[number : number + 1] != [failpoint]:
                raise ValueError(f"the member did not accept {failpoint}")
        if self.has_output_ended:  # the process is ending, for example because of a failpoint
            self.wait_end()

    def step_clock(self, seconds: float) -> None:
        self.set_failpoint(f"clock={seconds}")
        self.clock_error += seconds

    def _end_by(self, number: signal.Signals) -> None:
        if self.running:
            self.is_end_wanted = True
            self.process.send_signal(number)

    def _read_output(self, on_ready: Callable[[Sequence[str]], None]) -> None:
        """Read the address, then the failpoints that were set."""
        with os.fdopen(self._output) as output:
            for line in output:
                if is_address := line.startswith("{"):
                    endpoints = tuple(json.loads(line)["endpoints"])
                    on_ready(endpoints)
                with self._lock:
                    if is_address:
                        self.endpoints = endpoints
                        self._ready.set()
                    else:
                        self._answers.append(line.rstrip("\n"))
                    self._changed.notify_all()
        self._ready.clear()
        with self._lock:
            self.has_output_ended = True
            self._changed.notify_all()

    def _read_log(self, name: str, failures: Failures) -> None:
        """Forward the log. It ends with the process, which is a failure unless the program has caused it."""
        with os.fdopen(self._errors, errors="replace") as errors:
            for line in errors:
                self.log.forward(line.rstrip("\n"))
        status = self.process.wait()
        self._clean_up()
        self.wait_start(math.inf)  # the other reader may still have the line that says that it was ready
        self._ready.clear()
        if not (self.is_end_wanted or self._parent.is_closed):
            reason = "the process that starts members was killed" if self.process.is_orphan else ""
            if status < 0 and -status not in (signal.SIGKILL, signal.SIGTERM):
                reason = _damage(status, self._data_dir)
            error = died(name, status, reason or self.log.last_words)
            failures.report(error, is_raised=self.is_awaited and not self.endpoints)

    def _clean_up(self) -> None:
        """Remove the leftovers of a killed process once, before the program can delete its directory."""
        if not self.process.is_own or not self.process.poll() or self.process.is_orphan:
            return
        with self._cleaning:
            if not self._is_cleaned:
                remove_leftovers(self._data_dir)
                self._is_cleaned = True


def _damage(status: int, data_dir: str) -> str:
    """Return the damage that explains a crash, if any. A child looks for it, which loads the storage code."""
    with suppress(OSError):
        command = [*interpreter.module_command("kvorum.member.process.after_crash"), str(status), data_dir]
        environment = clean_environment({"PYTHONPATH": os.pathsep.join(interpreter.search_path())})
        return os.fsdecode(subprocess.run(command, env=environment, capture_output=True, check=False).stdout)
    return ""
