"""``Member``: an etcd member in a process of its own, which ends with this program."""

import os
import shutil
import tempfile
import threading
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Final, NoReturn, Self, final

from kvorum.client import hints
from kvorum.client.hidden import hidden
from kvorum.client.threads.portal import has_green_threads
from kvorum.embed import log
from kvorum.embed.contexts import Started, uninterrupted
from kvorum.embed.failures import Failures, MemberDiedError, OnFailure
from kvorum.embed.flags import TEMPORARY, FlagValue, check_client_urls, hidden_flags, merge_flags
from kvorum.embed.options import NO_PEERS, USUAL_TIMEOUT, Options
from kvorum.embed.peers import Peers, hidden_peers
from kvorum.embed.ports import MemberPorts
from kvorum.embed.run import STOP_SECONDS, Run
from kvorum.member.process.fork_client import FAILPOINTS_FROM_INPUT, FOLLOWS_PEERS, clean_environment, starter
from kvorum.storage.lock_files import is_in_use
lazy from kvorum.runtime import failpoint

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
        self._run: Run | None = None
        """The present run of the process, or the last one."""
        self._has_served = False
        self._starting: Final = threading.RLock()
        """Makes threads that start the member at the same time share one process."""
        hints.explain(self.endpoints, self)

    def __del__(self) -> None:
        """Free what a stopped member has kept for a restart. A thread refers to one that runs."""
        with suppress(AttributeError):  # ``__init__`` has failed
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
        if self._run is not None and self._run.endpoints:
            return self._run.endpoints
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
        run = self._run
        return run.log.waits_for if run is not None and run.running and not run.endpoints else ""

    @property
    def data_dir(self) -> str:
        """The directory with the data. It exists from the first start on."""
        return self._kept_dir or self._temporary_dir

    @property
    def running(self) -> bool:
        """Whether the process runs. It may be paused."""
        return self._run is not None and self._run.running

    @property
    def paused(self) -> bool:
        """Whether ``pause`` has suspended the process."""
        return self._run is not None and self._run.is_paused and self._run.running

    @property
    def pid(self) -> int:
        """The process ID of the present run, or of the last one."""
        assert self._run is not None, "the member was never started"
        return self._run.process.pid

    # -- life ----------------------------------------------------------------------------------------------

    def start(self, *, wait: bool = True) -> Self:
        """Start the member, and wait until it serves clients.

        Args:
            wait: False returns as soon as the process exists. ``wait_ready`` or ``ready`` can wait later.

        Raises:
            StartError: It ended, or took longer than ``start_timeout``.
            RuntimeError: The program uses gevent or eventlet in place of threads.
        """
        if (run := self._run) is not None:
            if self._is_inherited and run.running and run.endpoints:
                return self
            if run.running or not run.is_end_wanted:  # a fork may start one that its owner has stopped
                self._check_owner()
        if has_green_threads():
            raise RuntimeError(
                "gevent or eventlet has replaced the threads that read the member's output; "
                "run `kvorum --ephemeral` as a process of its own instead"
            )
        with self._starting:
            self._finish_stop()
            if not self.running:
                if self._run is not None:
                    self._run.release()
                try:
                    self._addresses = self._options.address_flags(self._ports)
                    uninterrupted(partial(self._spawn, is_awaited=wait))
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
        if (run := self._run) is None:
            raise StartError(f"{self.name} was never started; call start() or use a `with` block")
        if self._is_inherited and run.endpoints:
            return
        self._check_owner()
        seconds = self._start_seconds if timeout is USUAL_TIMEOUT else self._options.start_seconds(timeout)
        try:
            run.wait_start(seconds)
        except BaseException:
            run.is_awaited = False
            raise
        if not run.endpoints:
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

    def stop(self, timeout: float = STOP_SECONDS) -> int:
        """Stop the member and return its exit status. If it takes longer than ``timeout``, kill it."""
        self.begin_stop()
        return 0 if self._run is None else self._run.wait_end(timeout)

    def begin_stop(self) -> None:
        """Make the member stop, without waiting for that."""
        if run := self._own_run():
            run.stop()

    def kill(self) -> None:
        """Kill the process, so that it cannot write or send anything more."""
        if run := self._own_run():
            run.kill()
            run.wait_end()

    def restart(self) -> Self:
        """Stop the member if it runs, and start it with the same data."""
        self.stop()
        return self.start()

    def pause(self) -> None:
        """Suspend the process. Its connections stay open, but it does not respond."""
        if run := self._own_run():
            run.pause()

    def resume(self) -> None:
        """Resume the process after ``pause``."""
        if run := self._own_run():
            run.resume()

    def close(self) -> None:
        """Stop the member, close its clients, and remove temporary data. A fork closes only the clients."""
        self._close_clients()
        if self._is_inherited:
            return
        if self._failpoints and self._kept_dir is None:
            self.kill()  # a failpoint may keep it from stopping
        self.stop()
        if self._run is not None:
            self._run.release()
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
        if run := self._own_run():
            run.step_clock(seconds)

    def set_failpoint(self, name: str, terms: str) -> None:
        """Set a failpoint of etcd, as in ``set_failpoint("raftBeforeSave", 'sleep("100ms")')``.

        Names and terms are those of ``GOFAIL_FAILPOINTS`` (docs/design/testing.md).
        Empty terms disable it.

        Raises:
            ValueError: There is no such failpoint, or the terms are invalid.
        """
        if name not in failpoint.ETCD_NAMES:
            raise ValueError(f"no failpoint is named {name!r}; there are {', '.join(failpoint.ETCD_NAMES)}")
        if not failpoint.are_terms(terms or "off"):
            raise ValueError(f'{terms!r} are no terms of gofail, such as panic or sleep("1s")')
        if self.running and (run := self._own_run()):
            run.set_failpoint(f"{name}={terms}")
        self._failpoints[name] = terms  # for the next start
        if not terms:
            del self._failpoints[name]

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
        if self._run is not None and self._run.clock_error and self.running:
            self.step_clock(-self._run.clock_error)
        for name in list(self._failpoints):
            self.set_failpoint(name, "")

    # -- within --------------------------------------------------------------------------------------------

    @property
    def _is_inherited(self) -> bool:
        """Whether this process is a fork of the one that has started the member."""
        return self._run is not None and not self._run.process.is_own

    def _check_owner(self) -> None:
        if self._is_inherited:
            raise RuntimeError(
                f"this process is a fork of the one that started {self.name}, and can only use its clients"
            )

    def _own_run(self) -> Run | None:
        """Return the last run, if there is one. Raises RuntimeError in a fork."""
        self._check_owner()
        return self._run

    def _state(self) -> str:
        if self._failures.error is not None:
            return str(self._failures.error)
        return "not started" if self._run is None else self._run.state

    def _why_silent(self) -> str:
        state = self._state()
        if self._failures.error is not None:
            return state
        return "" if state == "ready" else f"the state of the embedded member {self.name} is: {state}"

    def _spawn(self, *, is_awaited: bool) -> None:
        parent = starter(in_memory=self._in_memory)
        if not os.path.isdir(self._working_dir):  # a restart must find the same files for relative paths
            try:
                self._working_dir = os.getcwd()
            except FileNotFoundError:  # it was deleted
                self._working_dir = parent.directory
        if not self.data_dir:
            self._temporary_dir = tempfile.mkdtemp(dir=parent.directory)
        self._failures.start()
        failpoints = ";".join(f"{name}={terms}" for name, terms in self._failpoints.items())
        environment = clean_environment({FAILPOINTS_FROM_INPUT: "1", "GOFAIL_FAILPOINTS": failpoints})
        if self._options.follows_peers and not self.initial_cluster:
            environment[FOLLOWS_PEERS] = "1"
        self._run = Run(
            parent,
            self._command(),
            environment,
            working_dir=self._working_dir,
            data_dir=self.data_dir,
            ready=self.ready,
            logger=self._log,
            is_awaited=is_awaited,
        )
        self._run.follow(self.name, self._note_ready, self._failures)

    def _note_ready(self, endpoints: Sequence[str]) -> None:
        self._options.after_start(self._ports, self._log)
        hints.explain(endpoints, self)
        self._has_served = True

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

    def _fail(self, timeout: float) -> NoReturn:
        """Close the member that did not start, and raise StartError. Keep the data of one that has served."""
        run = self._run
        assert run is not None
        reason = f"did not serve clients in {timeout:g} s"
        if self.waiting_for:
            reason += f" ({self.waiting_for})"
        if run.has_output_ended:
            reason = f"ended with status {run.wait_end()}"
        self.kill()
        run.release()
        if self._kept_dir is not None and is_in_use(self._kept_dir):  # the log may only name a port
            reason += f", and another member is using its data directory {self._kept_dir}"
        if not self._has_served:
            self.close()
        if "log-outputs" in self._flags:
            reason += f" (it logs to {self._flags['log-outputs']})"
        raise StartError("\n".join((f"{self.name} {reason}; the end of its log:", *run.log.tail)))

    def _interrupt_start(self) -> None:
        if run := self._own_run():
            run.kill()  # it may wait for other members, or for a failpoint that delays SIGTERM

    def _finish_stop(self) -> None:
        """Wait for the end that ``begin_stop`` has asked for."""
        if self._run is not None and self._run.is_stopping:
            self._run.wait_end()
