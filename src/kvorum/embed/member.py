"""``Member``: an etcd member in a process of its own, which ends with this program."""

import json
import os
import shutil
import signal
import subprocess
import tempfile
import threading
from collections import deque
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Final, NoReturn, Self, final

from kvorum.client.portal import has_green_threads
from kvorum.embed import log
from kvorum.embed.contexts import Started, uninterrupted
from kvorum.embed.flags import FlagValue, check_client_urls, kept_directory, merge_flags
from kvorum.embed.ports import ReservedPort
from kvorum.member.processes import FAILPOINTS_FROM_INPUT, MemberProcess, clean_environment, starter

START_SECONDS: Final = 60.0
STOP_SECONDS: Final = 20.0
_TAIL_LINES: Final = 40
_STDOUT: Final = ("stdout", "/dev/stdout")


class StartError(RuntimeError):
    """A member did not start. The text ends with its log."""


@final
class Member(Started):
    """An etcd member in a process of its own, a cluster of one.

        with Member() as etcd:
            etcd.client().put("greeting", "hello")

    ``async with`` works as well. The member stops at the end of the block, or when this program ends, even if
    it crashes. Without ``data_dir`` its data is removed then, and is never synced to disk.

    It can be stopped, killed, paused and started again. It keeps its data and its address meanwhile.
    """

    def __init__(
        self,
        flags: Mapping[str, FlagValue] | None = None,
        *,
        data_dir: str | os.PathLike[str] | None = None,
        in_memory: bool = False,
        name: str = "default",
        **more_flags: FlagValue,
    ) -> None:
        """Create a member without starting it.

        Args:
            flags: Flags of ``kvorum``, by name.
            data_dir: Where to keep the data. None is a temporary directory.
            in_memory: Whether the temporary directory is in memory. This has an effect only on Linux.
            name: The name of the member, also in the log.
            more_flags: More flags, with ``_`` in place of ``-``: ``quota_backend_bytes=1 << 20``.
        """
        super().__init__()
        self.name: Final = name
        self.ready: Final = threading.Event()
        """Set from when the member serves clients until its process ends, as Go's ``ReadyNotify``."""
        self._flags: Final = merge_flags(flags, more_flags)
        check_client_urls(self._flags)
        self._kept_dir: Final = kept_directory(self._flags, data_dir, in_memory)
        self._in_memory: Final = in_memory
        self._log: Final = log.member_logger(name)
        self._client_port: Final = ReservedPort()
        self._peer_port: Final = ReservedPort()
        self._temporary_dir = ""
        self._working_dir = ""
        self.initial_cluster = ""
        """The value of ``--initial-cluster``, if there shall be other members."""
        self._failpoints: Final[dict[str, str]] = {}
        self._process: MemberProcess | None = None
        self._paused = False
        self._was_paused = False
        self._stopping = False
        self._endpoints: Sequence[str] = ()
        self._has_served = False
        self._output_ended = False
        self._input = -1
        self._starting: Final = threading.RLock()
        """Makes threads that start the member at the same time share one process."""
        self._lock: Final = threading.RLock()
        """Enter this, not ``_changed``: Ctrl-C can interrupt a Condition that has just taken its lock."""
        self._changed: Final = threading.Condition(self._lock)
        self._asked = 0
        self._clock_error = 0.0
        self._answers: Final[list[str]] = []
        """The failpoints that the process has set, of the ``_asked`` ones."""
        self._lines: Final[deque[str]] = deque(maxlen=_TAIL_LINES)
        self._readers: list[threading.Thread] = []

    # -- state ---------------------------------------------------------------------------------------------

    @property
    def endpoints(self) -> Sequence[str]:
        """The URLs for clients. They stay the same after a restart.

        A URL for which a flag asks for port 0 is missing until the member is ready. It changes at each start.
        """
        if self._endpoints:
            return self._endpoints
        given = self._flags.get("advertise-client-urls") or self._flags.get("listen-client-urls")
        if not given:
            return (f"http://127.0.0.1:{self._client_port.number}",)
        urls = (url.strip() for url in given.split(","))
        return tuple(sorted(url for url in urls if not url.endswith(":0")))

    @property
    def peer_address(self) -> str:
        """``host:port`` for other members."""
        return f"127.0.0.1:{self._peer_port.number}"

    @property
    def data_dir(self) -> str:
        """The directory with the data. It exists from the first start on."""
        return self._kept_dir or self._temporary_dir

    @property
    def running(self) -> bool:
        """Whether the process runs. It may be paused."""
        return self._process is not None and self._process.poll() is None

    @property
    def paused(self) -> bool:
        """Whether ``pause`` has suspended the process."""
        return self._paused and self.running

    @property
    def pid(self) -> int:
        """The process ID of the present run, or of the last one."""
        assert self._process is not None, "the member was never started"
        return self._process.pid

    # -- life ----------------------------------------------------------------------------------------------

    def start(self, *, wait: bool = True) -> Self:
        """Start the member, and wait until it serves clients.

        Args:
            wait: False returns as soon as the process exists. ``wait_ready`` or ``ready`` can wait later.

        Raises:
            StartError: It ended, or took too long.
            RuntimeError: The program uses gevent or eventlet in place of threads.
        """
        if has_green_threads():
            raise RuntimeError(
                "gevent or eventlet has replaced the threads that read the member's output; "
                "run `kvorum --ephemeral` as a process of its own instead"
            )
        with self._starting:
            self._finish_stop()
            if not self.running:
                self._release()
                uninterrupted(self._spawn)
        if wait:
            self.wait_ready()
        return self

    def wait_ready(self, timeout: float = START_SECONDS) -> None:
        """Wait until the last start has succeeded.

        Raises:
            StartError: It has failed, or took too long. In that case, the call kills the member.
        """
        self._wait_start(timeout)
        if not self._endpoints:
            self._fail(timeout)

    def _wait_start(self, timeout: float) -> bool:
        """Wait until the member serves clients or has ended. Return False after the timeout."""
        with self._lock:
            return bool(self._changed.wait_for(lambda: self._endpoints or self._output_ended, timeout))

    def stop(self, timeout: float = STOP_SECONDS) -> int:
        """Stop the member and return its exit status. If it takes longer than ``timeout``, kill it."""
        self.begin_stop()
        return self._wait_end(timeout)

    def begin_stop(self) -> None:
        """Make the member stop, without waiting for that."""
        self._stopping = True
        self._signal(signal.SIGTERM)
        self.resume()

    def kill(self) -> None:
        """Kill the process, so that it cannot write or send anything more."""
        self._signal(signal.SIGKILL)
        self._wait_end(STOP_SECONDS)

    def restart(self) -> Self:
        """Stop the member if it runs, and start it with the same data."""
        self.stop()
        return self.start()

    def pause(self) -> None:
        """Suspend the process. Its connections stay open, but it does not answer."""
        self._signal(signal.SIGSTOP)
        self._paused = self._was_paused = True

    def resume(self) -> None:
        """Continue after ``pause``."""
        self._paused = False
        self._signal(signal.SIGCONT)

    def close(self) -> None:
        """Stop the member, close its clients, and remove temporary data."""
        self._close_clients()
        if self._is_inherited:
            return
        if self._failpoints and self._kept_dir is None:
            self.kill()  # a failpoint may keep it from stopping
        self.stop()
        self._release()
        for port in (self._client_port, self._peer_port):
            port.release()
        self._working_dir, self._has_served = "", False
        if self._temporary_dir:
            shutil.rmtree(self._temporary_dir, ignore_errors=True)
            self._temporary_dir = ""

    # -- faults --------------------------------------------------------------------------------------------

    def slow_disk(self, seconds: float) -> None:
        """Make each sync of the log take this much longer. 0 ends that."""
        if seconds < 0:
            raise ValueError(f"a sync cannot take {seconds} seconds")
        self.set_failpoint("walBeforeSync", f"sleep({round(seconds * 1000)})" if seconds else "")

    def step_clock(self, seconds: float) -> None:
        """Move the member's wall clock, as a wrong time server does. It lasts until the process ends.

        Leases and elections do not follow it. Log lines, expiring tokens and keys of the v2 API do.
        """
        assert self.running, "the member does not run"
        self._set_now(f"clock={seconds}")
        self._clock_error += seconds

    def set_failpoint(self, name: str, terms: str) -> None:
        """Set a failpoint of etcd, as in ``set_failpoint("raftBeforeSave", 'sleep("100ms")')``.

        Names and terms are those of ``GOFAIL_FAILPOINTS`` (docs/operating/operations.md).
        Empty terms disable it.

        Raises:
            ValueError: There is no such failpoint, or the terms are invalid.
        """
        from kvorum.runtime import failpoint  # imported here, because it reads settings from the environment

        if name not in failpoint.ETCD_NAMES:
            raise ValueError(f"no failpoint is named {name!r}; there are {', '.join(failpoint.ETCD_NAMES)}")
        if not failpoint.are_terms(terms or "off"):
            raise ValueError(f'{terms!r} are no terms of gofail, such as panic or sleep("1s")')
        if self.running:
            self._set_now(f"{name}={terms}")
        self._failpoints[name] = terms  # for the next start
        if not terms:
            del self._failpoints[name]

    def _set_now(self, failpoint: str) -> None:
        with self._lock:
            with suppress(BrokenPipeError):
                os.write(self._input, f"{failpoint}\n".encode())
            number = self._asked  # other threads may ask before the answer comes
            self._asked += 1
            if self.paused:
                return  # it reads that when it continues
            self._changed.wait_for(lambda: len(self._answers) > number or self._output_ended, STOP_SECONDS)
            if not self._output_ended and self._answers[number : number + 1] != [failpoint]:
                raise ValueError(f"the member did not accept {failpoint}")
        if self._output_ended:  # the process is ending, for example because of a failpoint
            self._wait_end(STOP_SECONDS)

    def heal(self) -> None:
        """End all faults: those of disk and clock, failpoints and ``pause``. Start the member if needed."""
        if self.paused:
            self.resume()
        self.clear_failpoints()
        if not self.running:
            self.start()

    def clear_failpoints(self) -> None:
        """Disable all failpoints, and set the clock right."""
        self._finish_stop()
        if self._clock_error and self.running:
            self._set_now(f"clock={-self._clock_error}")
            self._clock_error = 0.0
        for name in list(self._failpoints):
            self.set_failpoint(name, "")

    # -- within --------------------------------------------------------------------------------------------

    @property
    def _is_inherited(self) -> bool:
        """Whether this process is a fork of the one that has started the member."""
        return self._process is not None and not self._process.is_own

    def _spawn(self) -> None:
        parent = starter(in_memory=self._in_memory)
        if not os.path.isdir(self._working_dir):  # a restart must find the same files for relative paths
            try:
                self._working_dir = os.getcwd()
            except FileNotFoundError:  # it was deleted
                self._working_dir = parent.directory
        if not self.data_dir:
            self._temporary_dir = tempfile.mkdtemp(dir=parent.directory)
        self._endpoints, self._paused, self._output_ended = (), False, False
        self._stopping = self._was_paused = False
        self._asked = 0
        self._clock_error = 0.0
        self._answers.clear()
        self._lines.clear()
        pipes = [os.pipe() for _ in range(3)]
        (their_input, self._input), (output, their_output), (errors, their_errors) = pipes
        theirs = (their_input, their_output, their_errors)
        failpoints = ";".join(f"{name}={terms}" for name, terms in self._failpoints.items())
        environment = clean_environment({FAILPOINTS_FROM_INPUT: "1", "GOFAIL_FAILPOINTS": failpoints})
        try:
            self._process = parent.start(self._command(), environment, self._working_dir, theirs)
        finally:
            for descriptor in theirs:
                os.close(descriptor)
        self._readers = [
            threading.Thread(target=read, args=(descriptor,), name=f"kvorum-{self.name}", daemon=True)
            for read, descriptor in ((self._read_output, output), (self._read_log, errors))
        ]
        for reader in self._readers:
            reader.start()

    def _command(self) -> list[str]:
        flags = {
            "name": self.name,
            "data-dir": self.data_dir,
            "listen-client-urls": f"http://127.0.0.1:{self._client_port.number}",
            "listen-peer-urls": f"http://{self.peer_address}",
            "log-level": log.flag_for(self._log),
        }
        if self._kept_dir is None:
            flags["unsafe-no-fsync"] = "true"
        if self.initial_cluster:
            flags["initial-cluster"] = self.initial_cluster
        flags |= self._flags
        if "log-outputs" in flags:  # the standard output is for the address and the failpoints
            outputs = flags["log-outputs"].split(",")
            flags["log-outputs"] = ",".join("stderr" if name in _STDOUT else name for name in outputs)
        return ["kvorum", "--ephemeral", *(f"--{name}={text}" for name, text in flags.items())]

    def _read_output(self, descriptor: int) -> None:
        """Read the address, then the failpoints that were set."""
        with os.fdopen(descriptor) as output:
            for line in output:
                with self._lock:
                    if line.startswith("{"):
                        self._endpoints = tuple(json.loads(line)["endpoints"])
                        self._has_served = True
                        self.ready.set()
                    else:
                        self._answers.append(line.rstrip("\n"))
                    self._changed.notify_all()
        self.ready.clear()
        with self._lock:
            self._output_ended = True
            self._changed.notify_all()

    def _read_log(self, descriptor: int) -> None:
        with os.fdopen(descriptor, errors="replace") as errors:
            for line in errors:
                self._lines.append(log.forward_line(self._log, line.rstrip("\n")))

    def _fail(self, timeout: float) -> NoReturn:
        """Close the member that did not start, and raise StartError. Keep the data of one that has served."""
        reason = f"did not serve clients in {timeout:g} s"
        if self._output_ended:
            reason = f"ended with status {self._wait_end(STOP_SECONDS)}"
        self.kill()
        self._release()  # the end of the log is there when its reader has ended
        if not self._has_served:
            self.close()
        if "log-outputs" in self._flags:
            reason += f" (it logs to {self._flags['log-outputs']})"
        raise StartError("\n".join((f"{self.name} {reason}; the end of its log:", *self._lines)))

    def _interrupt_start(self) -> None:
        self._signal(signal.SIGKILL)  # it may wait for other members, or for a failpoint that delays SIGTERM

    def _signal(self, number: signal.Signals) -> None:
        if self._process is not None:
            self._process.send_signal(number)

    def _finish_stop(self) -> None:
        """Wait for the end that ``begin_stop`` has asked for."""
        if self._stopping:
            self._wait_end(STOP_SECONDS)

    def _wait_end(self, timeout: float) -> int:
        if self._process is None:
            return 0
        try:
            return self._process.wait(timeout)
        except subprocess.TimeoutExpired:
            self._process.send_signal(signal.SIGKILL)
            return self._process.wait()
        finally:
            self.ready.clear()

    def _release(self) -> None:
        """Close the pipes of a run that has ended."""
        readers, self._readers = self._readers, []
        if readers:
            os.close(self._input)
        for reader in readers:
            reader.join()
