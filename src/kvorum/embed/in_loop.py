"""``LoopMember``: an etcd member in the event loop of the program."""

import asyncio
import math
import os
import shutil
import weakref
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Final, Self, final

from kvorum.client import hints
from kvorum.client.hidden import HiddenText
from kvorum.embed import log
from kvorum.embed.contexts import despite_cancellation
from kvorum.embed.endpoints import Served
from kvorum.embed.failures import MemberDiedError, check_callback
from kvorum.embed.flags import TEMPORARY, FlagValue, check_client_urls, hidden_flags, merge_flags
from kvorum.embed.member import StartError
from kvorum.embed.options import NO_PEERS, Options
from kvorum.embed.peers import Peers, hidden_peers
from kvorum.embed.ports import MemberPorts
from kvorum.member.process.fork_client import temporary_directory
from kvorum.runtime.system.interpreter import NoInterpreterError, module_command
from kvorum.runtime.system.own_thread import in_own_thread
lazy from kvorum.config.sources import load
lazy from kvorum.member.member import Member as ServerMember
lazy from kvorum.member.process.ephemeral import complete_flags
lazy from kvorum.telemetry.logging import Logger, parse_level


@final
class LoopMember(Served):
    """An etcd member in the event loop of the program, for programs that must not start another process.

        async with LoopMember(
            data_dir="orders.etcd", auto_compaction_retention="1h", auto_compaction_near_quota=True
        ) as etcd:
            async with etcd.async_client() as client:
                await client.put("greeting", "hello")

    Work of the program that blocks the loop blocks the member, too. A blocking ``client()`` must be used in
    another thread. Use ``Member`` if there is no reason against another process.

    Await the end of the block before the event loop ends. Otherwise the member keeps its ports and its data
    directory until the program ends.
    """

    def __init__(
        self,
        flags: Mapping[str, FlagValue] | None = None,
        *,
        data_dir: str | os.PathLike[str] = TEMPORARY,
        in_memory: bool = False,
        name: str = "default",
        peers: Peers = NO_PEERS,
        start_timeout: float | None = None,
        on_failure: Callable[[BaseException], object] | None = None,
        **more_flags: FlagValue,
    ) -> None:
        """Create a member without starting it. The arguments are those of ``Member``.

        A start has no limit by default, and ``on_failure`` is called in the event loop.
        """
        flags, more_flags, peers = hidden_flags(flags), hidden_flags(more_flags), hidden_peers(peers)
        super().__init__()
        self.name: Final = name
        self._flags: Final = merge_flags(flags, more_flags)
        check_client_urls({"listen-client-urls": "http://127.0.0.1:0"} | self._flags)  # its default
        self._options: Final = Options(name, self._flags, data_dir, peers, in_memory=in_memory)
        self._start_seconds: Final = self._options.start_seconds(start_timeout)
        check_callback(on_failure)
        self._on_failure: Final = on_failure
        self._log: Final = log.member_logger(name)
        self._run_log = log.RunLog(self._log)
        self._ports: MemberPorts | None = None
        self._error: BaseException | None = None
        self._in_memory: Final = in_memory
        self._remove_data: Callable[[], object] | None = None
        self._member: ServerMember | None = None
        self._needs_stop = False
        self._stopping: asyncio.Task[None] | None = None
        self._starting: asyncio.Task[None] | None = None
        self._closing: asyncio.Task[None] | None = None
        """Concurrent calls of ``start`` and ``close`` share these tasks. The end of a close clears both."""
        self._starters = 0
        """Calls of ``start`` that wait or have succeeded. If the last one fails, it closes the member."""

    def _describe(self) -> str:
        place = "" if self._member is None else f" at {','.join(self.endpoints)}"
        return f"<LoopMember {self.name!r}{place}: {self._state()}>"

    def _state(self) -> str:
        if self._error is not None:
            return f"failed: {self._error}"
        if self._starting is None:
            return "not started" if self._member is None else "stopped"
        return "ready" if self._starting.done() else self._run_log.waits_for or "starting"

    def _why_silent(self) -> str:
        if (state := self._state()) == "ready":
            return (
                f"the LoopMember {self.name} cannot respond while a blocking call or other work holds its "
                "loop"
            )
        return f"the state of the embedded member {self.name} is: {state}"

    async def __aenter__(self) -> Self:
        await self.start()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    @property
    def endpoints(self) -> Sequence[str]:
        """The URLs for clients. They exist from the start on."""
        if self._member is None:
            raise RuntimeError(f"{self.name} was never started; await start(), or use `async with`")
        return tuple(str(url) for url in self._member.config.advertise_client_urls)

    @property
    def waiting_for(self) -> str:
        """The reason why a starting member does not serve clients yet, or empty if it has given none."""
        return "" if self._starting is None or self._starting.done() else self._run_log.waits_for

    async def start(self) -> None:
        """Start the member, and return when it serves clients. If it runs already, this does nothing.

        Raises:
            FlagError, ConfigError: A flag is invalid.
            StartError: It took longer than ``start_timeout``, or another task has closed the member.
            Exception: The member cannot use its files or ports.
        """
        while self._closing is not None:
            await asyncio.wait([self._closing])
        starting = self._starting = self._starting or asyncio.create_task(self._start())
        self._starters += 1
        try:
            if not starting.done():
                seconds = self._start_seconds
                await asyncio.wait([starting], timeout=None if math.isinf(seconds) else seconds)
                if not starting.done():
                    raise StartError(f"{self.name} did not serve clients in {seconds:g} s ({self._state()})")
            if starting.cancelled():
                raise StartError(f"{self.name} was closed during its start")
            error = starting.exception()
            if error is not None and any(isinstance(text, HiddenText) for text in self._flags.values()):
                raise error.with_traceback(None) from None  # the variables of the server hold all flags
            starting.result()
        except BaseException:
            if self._starting is starting:
                self._starters -= 1
                if not self._starters:
                    await self.close()
            raise

    async def _start(self) -> None:
        self._check_interpreter()
        self._error, self._run_log = None, log.RunLog(self._log)
        data_dir = self._options.kept_dir
        if data_dir is None:
            data_dir = temporary_directory(in_memory=self._in_memory)
            # The class exists until the program ends. Then this removes the data of members never closed.
            self._remove_data = weakref.finalize(LoopMember, _remove, data_dir, os.getpid())
        server_log = Logger([self._run_log], level=parse_level(log.flag_for(self._log)))
        own = {"name": self.name, "data-dir": data_dir}
        if self._options.kept_dir is None:
            own["unsafe-no-fsync"] = "true"
        else:
            own |= await self._address_flags()
        arguments = [f"--{name}={text}" for name, text in (own | self._flags).items()]
        config = load(complete_flags(arguments), {}, server_log)
        config.validate()
        config = replace(config, follows_peers=self._options.follows_peers)
        await self._run(partial(ServerMember, config, server_log))
        if self._ports is not None:
            self._options.after_start(self._ports, self._log)

    def _check_interpreter(self) -> None:
        """Complain if the member cannot start child processes, which it needs to send its data to peers."""
        try:
            module_command(__name__)
        except NoInterpreterError as error:
            if self._options.peers is not None:
                raise StartError(f"{self.name} cannot start: {error}") from error
            self._log.warning("snapshots, scrubs and defragmentation will fail: %s", error)

    async def _address_flags(self) -> Mapping[str, str]:
        ports = self._ports = MemberPorts(self._options.kept_dir)
        try:
            if self._options.peers is None:
                return self._options.address_flags(ports)
            return await in_own_thread(partial(self._options.address_flags, ports), "kvorum-dns", daemon=True)
        except OSError as error:
            raise StartError(f"{self.name} cannot start: {error}") from error

    async def _run(self, create: Callable[[], ServerMember], previous: ServerMember | None = None) -> None:
        """Start a member, and another one in place of each that has ended in order to join anew."""
        while True:
            if previous is not None:
                with suppress(Exception):  # it is logged, and all services have stopped
                    await previous.stop(grace_seconds=0)
                await previous.wait_for_directory()
            member = previous = self._member = create()
            self._needs_stop, self._stopping = True, None
            member.removed.add_done_callback(partial(_fail_after_removal, member))
            try:
                await member.start()
            except Exception:
                if not member.rejoins:
                    raise
            if not member.rejoins:
                break
        hints.explain(self.endpoints, self)
        member.failed.add_done_callback(lambda _: self._after_failure(create, member))

    def _after_failure(self, create: Callable[[], ServerMember], member: ServerMember) -> None:
        """Close the ports of a failed member, because its answers could be wrong."""
        is_current = member is self._member and self._stopping is None
        if is_current and member.rejoins and self._closing is None:
            self._starting = asyncio.create_task(self._run(create, member))
            self._starting.add_done_callback(self._after_rejoining)
            return
        member.log.error("the member has failed, and stops", error=member.failed.result())
        if is_current:
            self._stop_failed(member, member.failed.result())

    def _after_rejoining(self, starting: asyncio.Task[None]) -> None:
        if not starting.cancelled() and (error := starting.exception()) is not None:
            assert self._member is not None, "it has run before"
            self._member.log.error("the member has failed, and stops", error=error)
            self._stop_failed(self._member, error)

    def _stop_failed(self, member: ServerMember, error: BaseException) -> None:
        self._stopping = self._stopping or asyncio.create_task(member.stop(grace_seconds=0))
        self._error = error
        if self._on_failure is not None:
            asyncio.get_running_loop().call_soon(self._on_failure, error)

    async def failure(self) -> BaseException:
        """Wait until the member fails, for example because of its disk or a removal. Return the reason.

        The member then stops by itself. Writes that it has acknowledged are on the disk. To start it again,
        call ``close`` and then ``start``. Damage that ``auto_repair`` repairs is not a failure.
        """
        while True:
            member = self._member
            assert member is not None, "the member was never started"
            error = await asyncio.shield(member.failed)
            starting = self._starting
            if not member.rejoins or starting is None:
                return error
            await asyncio.wait([starting])
            if starting.cancelled() or starting.exception() is not None or self._member is member:
                return (None if starting.cancelled() else starting.exception()) or error

    async def close(self) -> None:
        """Stop the member, close its clients, and remove temporary data. A cancellation waits for that."""
        self._closing = self._closing or asyncio.create_task(self._close())
        await despite_cancellation(self._closing)

    async def _close(self) -> None:
        try:
            try:
                await in_own_thread(self._close_clients, "kvorum-close")
            finally:
                await self._stop()
        finally:
            if self._ports is not None:
                self._ports.release()
            self._starting = self._closing = None
            self._starters = 0

    async def _stop(self) -> None:
        if self._starting is not None:
            self._starting.cancel()
            await asyncio.gather(self._starting, return_exceptions=True)
        if self._member is not None and self._needs_stop:
            self._needs_stop = False
            self._stopping = self._stopping or asyncio.create_task(self._member.stop())
            await self._stopping
        if self._remove_data is not None:
            self._remove_data()


def _fail_after_removal(member: ServerMember, _removed: object) -> None:
    """End a member that its cluster has removed, as its process would."""
    if not member.failed.done():
        member.failed.set_result(MemberDiedError("the member has been permanently removed from the cluster"))


def _remove(directory: str, process: int) -> None:
    """Remove temporary data, unless this is a fork of the process that uses it."""
    if os.getpid() == process:
        shutil.rmtree(directory, ignore_errors=True)
