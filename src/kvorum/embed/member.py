"""``Member``: an etcd member in a process of its own, which ends with this program."""

import json
import math
import os
import shutil
import signal
import subprocess
import tempfile
import threading
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Final, NoReturn, Self, final

from kvorum.client import hints
from kvorum.client.threads.portal import has_green_threads
from kvorum.client.transport.hidden import hidden
from kvorum.embed import log
from kvorum.embed.contexts import Started, uninterrupted
from kvorum.embed.failures import Failures, MemberDiedError, OnFailure, died
from kvorum.embed.flags import TEMPORARY, FlagValue, check_client_urls, hidden_flags, merge_flags
from kvorum.embed.options import NO_PEERS, USUAL_TIMEOUT, Options
from kvorum.embed.peers import Peers, hidden_peers
from kvorum.embed.ports import MemberPorts, is_in_use
from kvorum.member.process.fork_client import (
    FAILPOINTS_FROM_INPUT,
    FOLLOWS_PEERS,
    MemberProcess,
    Starter,
    clean_environment,
    starter,
)

STOP_SECONDS: Final = 20.0
_STDOUT: Final = ("stdout", "/dev/stdout")


class StartError(RuntimeError):
    """A member did not start. The text ends with its log."""


@final
class _Ready(threading.Event):
    """An event for which ``if member.ready:`` means what it says."""

    def __bool__(self) -> bool:
        return self.is_set()


@final
class Member(Started):
    """An etcd member in a process of its own: a cluster of one, or one of several ``peers``.

        with Member() as etcd:
            etcd.client().put("greeting", "hello")

    ``async with`` works as well. The member stops at the end of the block, or when this program ends, even if
    it crashes. Without ``data_dir`` its data is removed then, and is never synced to disk. Dropping the
    object does not stop it, because clients may still use it.

    It can be stopped, killed, paused and started again. It keeps its data and its address meanwhile.
    """

    def __init__(
        self,
        flags: Mapping[str, FlagValue] | None = None,
        *,
        data_dir: str | os.PathLike[str] = TEMPORARY,
        in_memory: bool = False,
        name: str = "default",
        peers: Peers = NO_PEERS,
        start_timeout: float | None = USUAL_TIMEOUT,
        on_failure: OnFailure | None = None,
        **more_flags: FlagValue,
    ) -> None:
        """Create a member without starting it.

        Args:
            flags: Flags of ``kvorum``, by name.
            data_dir: Where to keep the data. Without this argument it is temporary. None is an error.
            in_memory: Whether the temporary directory is in memory. This has an effect only on Linux.
            name: The name of the member, also in the log.
            peers: The peer addresses of all members of the cluster by name, including this one.
            start_timeout: The seconds that a start may take, or None for no limit. By default, a member with
                peers waits for them without a limit, and another one has 60 seconds.
            on_failure: A function to call with the cause, in a thread of its own, if the member dies.
            more_flags: More flags, with ``_`` in place of ``-``: ``quota_backend_bytes=1 << 20``.

        Raises:
            ValueError, TypeError: The arguments are invalid, or contradict each other.
        """
        flags, more_flags, peers = hidden_flags(flags), hidden_flags(more_flags), hidden_peers(peers)
        super().__init__()
        self.name: Final = name
        self.ready: Final[threading.Event] = _Ready()
        """Set from when the member serves clients until its process ends, as Go's ``ReadyNotify``."""
        self._flags: Final = merge_flags(flags, more_flags)
        check_client_urls(self._flags)
        self._options: Final = Options(name, self._flags, data_dir, peers, in_memory=in_memory)
        self._kept_dir: Final = self._options.kept_dir
        self._start_seconds: Final = self._options.start_seconds(start_timeout)
        self._in_memory: Final = in_memory
        self._log: Final = log.member_logger(name)
        self._failures: Final = Failures(self._log, on_failure)
        self._ports: Final = MemberPorts(self._kept_dir)
        self._addresses: Mapping[str, str] = {}
        self._temporary_dir = ""
        self._working_dir = ""
        self.initial_cluster = ""
        """The value of ``--initial-cluster``, if there shall be other members."""
        self._failpoints: Final[dict[str, str]] = {}
        self._process: MemberProcess | None = None
        self._paused = False
        self._was_paused = False
        self._stopping = False
        self._is_end_wanted = False
        self._is_start_awaited = False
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
        self._run_log = log.RunLog(self._log)
        self._readers: list[threading.Thread] = []
        self._cleaning: Final = threading.Lock()
        self._cleaned: MemberProcess | None = None
        """The last process whose leftovers were removed."""
        hints.explain(self.endpoints, self)

    def __del__(self) -> None:
        """Free what a stopped member has kept for a restart. The readers refer to one that runs."""
        with suppress(AttributeError):  # ``__init__`` has failed
            if self._readers:
                os.close(self._input)
            if self._temporary_dir and not self._is_inherited:
                shutil.rmtree(self._temporary_dir, ignore_errors=True)

    def _describe(self) -> str:
        return f"<Member {self.name!r} at {','.join(self.endpoints) or 'port 0'}: {self._state()}>"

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
            return (f"http://127.0.0.1:{self._ports.client.number}",)
        urls = (url.strip() for url in given.split(","))
        return tuple(sorted(url for url in urls if not url.endswith(":0")))

    @property
    def peer_address(self) -> str:
        """``host:port`` for other members."""
        if self._options.peers is not None:
            return self._options.peers.own.address
        given = self._flags.get("initial-advertise-peer-urls") or self._flags.get("listen-peer-urls")
        if given:
            return given.partition(",")[0].strip().rpartition("://")[2]
        return f"127.0.0.1:{self._ports.peer.number}"

    @property
    def waiting_for(self) -> str:
        """The reason why a starting member does not serve clients yet, or empty if it has given none."""
        return self._run_log.waits_for if self.running and not self._endpoints else ""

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
            StartError: It ended, or took longer than ``start_timeout``.
            RuntimeError: The program uses gevent or eventlet in place of threads.
        """
        if self._is_inherited and self.running and self._endpoints:
            return self
        if self.running or not self._is_end_wanted:  # a fork may start one that its owner has stopped
            self._check_owner()
        if has_green_threads():
            raise RuntimeError(
                "gevent or eventlet has replaced the threads that read the member's output; "
                "run `kvorum --ephemeral` as a process of its own instead"
            )
        with self._starting:
            self._finish_stop()
            if not self.running:
                self._release()
                self._is_start_awaited = wait
                try:
                    self._addresses = self._options.address_flags(self._ports)
                    uninterrupted(self._spawn)
                except OSError as error:
                    self._ports.release()
                    raise StartError(f"{self.name} cannot start: {error}") from error
        if wait:
            self.wait_ready()
        return self

    def wait_ready(self, timeout: float | None = USUAL_TIMEOUT) -> None:
        """Wait until the last start has succeeded, by default as long as ``start_timeout`` says.

        Raises:
            StartError: It has failed, or took too long. In that case, the call kills the member.
                ``ready.wait(seconds)`` leaves it running.
        """
        if self._process is None:
            raise StartError(f"{self.name} was never started; call start() or use a `with` block")
        if self._is_inherited and self._endpoints:
            return
        self._check_owner()
        seconds = self._start_seconds if timeout is USUAL_TIMEOUT else self._options.start_seconds(timeout)
        try:
            self._wait_start(seconds)
        except BaseException:
            self._is_start_awaited = False
            raise
        if not self._endpoints:
            self._fail(seconds)

    def wait_failure(self, timeout: float | None = None) -> MemberDiedError | None:
        """Wait until the member dies, and return the cause. Return None after the timeout or ``close``.

        ``stop`` and ``kill`` are not failures, nor is damage that the member repairs. ``start`` runs it
        again.
        """
        self._check_owner()
        return self._failures.wait(timeout)

    async def failure(self) -> MemberDiedError:
        """Wait with asyncio until the member dies, and return the cause."""
        self._check_owner()
        return await self._failures.wait_in_loop()

    def _wait_start(self, timeout: float) -> bool:
        """Wait until the member serves clients or has ended. Return False after the timeout."""
        limit = None if math.isinf(timeout) else timeout
        with self._lock:
            return bool(self._changed.wait_for(lambda: self._endpoints or self._output_ended, limit))

    def stop(self, timeout: float = STOP_SECONDS) -> int:
        """Stop the member and return its exit status. If it takes longer than ``timeout``, kill it."""
        self.begin_stop()
        return self._wait_end(timeout)

    def begin_stop(self) -> None:
        """Make the member stop, without waiting for that."""
        self._signal(signal.SIGTERM)
        self._stopping = True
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
        """Suspend the process. Its connections stay open, but it does not respond."""
        self._signal(signal.SIGSTOP)
        self._paused = self._was_paused = True

    def resume(self) -> None:
        """Resume the process after ``pause``."""
        self._paused = False
        self._signal(signal.SIGCONT)

    def close(self) -> None:
        """Stop the member, close its clients, and remove temporary data. A fork closes only the clients."""
        self._close_clients()
        if self._is_inherited:
            return
        if self._failpoints and self._kept_dir is None:
            self.kill()  # a failpoint may keep it from stopping
        self.stop()
        self._release()
        self._ports.release()
        self._failures.close()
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

        Names and terms are those of ``GOFAIL_FAILPOINTS`` (docs/design/failpoints.md).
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
        self._check_owner()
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
        """Disable all failpoints, and undo ``step_clock``."""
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

    def _check_owner(self) -> None:
        if self._is_inherited:
            raise RuntimeError(
                f"this process is a fork of the one that started {self.name}, and can only use its clients"
            )

    def _state(self) -> str:
        if self._failures.error is not None:
            return str(self._failures.error)
        if not self.running:
            return "not started" if self._process is None else "stopped"
        if self._paused:
            return "paused"
        return "ready" if self._endpoints else self._run_log.waits_for or "starting"

    def _why_silent(self) -> str:
        state = self._state()
        if self._failures.error is not None:
            return state
        return "" if state == "ready" else f"the state of the embedded member {self.name} is: {state}"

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
        self._stopping = self._was_paused = self._is_end_wanted = False
        self._asked = 0
        self._clock_error = 0.0
        self._answers.clear()
        self._run_log = log.RunLog(self._log)
        self._failures.begin()
        pipes = [os.pipe() for _ in range(3)]
        (their_input, self._input), (output, their_output), (errors, their_errors) = pipes
        theirs = (their_input, their_output, their_errors)
        failpoints = ";".join(f"{name}={terms}" for name, terms in self._failpoints.items())
        environment = clean_environment({FAILPOINTS_FROM_INPUT: "1", "GOFAIL_FAILPOINTS": failpoints})
        if self._options.follows_peers and not self.initial_cluster:
            environment[FOLLOWS_PEERS] = "1"
        try:
            self._process = parent.start(self._command(), environment, self._working_dir, theirs)
        finally:
            for descriptor in theirs:
                os.close(descriptor)
        reads = partial(self._read_output, output), partial(self._read_log, errors, self._process, parent)
        self._readers = [
            threading.Thread(target=read, name=f"kvorum-{self.name}", daemon=True) for read in reads
        ]
        for reader in self._readers:
            reader.start()

    def _command(self) -> list[str]:
        flags = {
            "name": self.name,
            "data-dir": self.data_dir,
            **self._addresses,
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
        return ["kvorum", "--ephemeral", *(hidden(f"--{name}={text}") for name, text in flags.items())]

    def _read_output(self, descriptor: int) -> None:
        """Read the address, then the failpoints that were set."""
        with os.fdopen(descriptor) as output:
            for line in output:
                if line.startswith("{"):
                    self._options.after_start(self._ports, self._log)
                with self._lock:
                    if line.startswith("{"):
                        self._endpoints = tuple(json.loads(line)["endpoints"])
                        hints.explain(self._endpoints, self)
                        self._has_served = True
                        self.ready.set()
                    else:
                        self._answers.append(line.rstrip("\n"))
                    self._changed.notify_all()
        self.ready.clear()
        with self._lock:
            self._output_ended = True
            self._changed.notify_all()

    def _read_log(self, descriptor: int, process: MemberProcess, parent: Starter) -> None:
        """Forward the log. It ends with the process, which is a failure unless the program has caused it."""
        with os.fdopen(descriptor, errors="replace") as errors:
            for line in errors:
                self._run_log.forward(line.rstrip("\n"))
        status = process.wait()
        self._clean_up_after(process)
        self._wait_start(math.inf)  # the other reader may still have the line that says that it was ready
        self.ready.clear()
        if not (self._is_end_wanted or parent.is_closed):
            reason = "the process that starts members was killed" if process.is_orphan else ""
            error = died(self.name, status, reason or self._run_log.last_words)
            self._failures.report(error, is_raised=self._is_start_awaited and not self._endpoints)

    def _fail(self, timeout: float) -> NoReturn:
        """Close the member that did not start, and raise StartError. Keep the data of one that has served."""
        reason = f"did not serve clients in {timeout:g} s"
        if self.waiting_for:
            reason += f" ({self.waiting_for})"
        if self._output_ended:
            reason = f"ended with status {self._wait_end(STOP_SECONDS)}"
        self.kill()
        self._release()  # the end of the log is there when its reader has ended
        if self._kept_dir is not None and is_in_use(self._kept_dir):  # the log may only name a port
            reason += f", and another member is using its data directory {self._kept_dir}"
        if not self._has_served:
            self.close()
        if "log-outputs" in self._flags:
            reason += f" (it logs to {self._flags['log-outputs']})"
        raise StartError("\n".join((f"{self.name} {reason}; the end of its log:", *self._run_log.tail)))

    def _interrupt_start(self) -> None:
        self._signal(signal.SIGKILL)  # it may wait for other members, or for a failpoint that delays SIGTERM

    def _signal(self, number: signal.Signals) -> None:
        self._check_owner()
        if self._process is not None and self.running:
            self._is_end_wanted |= number in (signal.SIGTERM, signal.SIGKILL)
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
            self._clean_up_after(self._process)

    def _clean_up_after(self, process: MemberProcess) -> None:
        """Remove the leftovers of a killed process once, before the program can delete its directory."""
        if not process.is_own or not process.poll() or process.is_orphan:
            return
        with self._cleaning:
            if self._cleaned is not process and self.data_dir:
                from kvorum.embed.leftovers import remove_leftovers  # imported here, because it loads LMDB

                remove_leftovers(os.path.join(self._working_dir, self.data_dir))
                self._cleaned = process

    def _release(self) -> None:
        """Close the pipes of a run that has ended."""
        readers, self._readers = self._readers, []
        if readers:
            os.close(self._input)
        for reader in readers:
            reader.join()
