"""One run of a member's program: an event loop that the simulator can pause, slow down and kill.

A ``Process`` is asyncio's running loop while the member's code runs. The tasks, futures and timers that the
code creates therefore belong to this one run. They wait while the process is paused, and they stop when it
ends. Time and order come from the ``SimulatedLoop`` that all members share.
"""

import asyncio
import contextvars
import signal
from asyncio import events
from collections import deque
from collections.abc import Callable, Coroutine, Iterator, Sequence
from concurrent.futures import Executor
from contextlib import contextmanager, suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Final, final

from kvorum.runtime.helpers.child import STANDARD_INPUT
from kvorum.sim.platform.loop import SimulatedLoop

if TYPE_CHECKING:
    from kvorum.sim.member import SimulatedMember

_SHORTEST_DELAY_SECONDS: Final = 1e-6
"""A real clock advances during any delay. Code that waits for the rest of a rounded time depends on that."""
UNWINDING_STEPS: Final = 100_000
"""More steps than the tasks of a killed process need to end."""


class Process(asyncio.BaseEventLoop):
    """One run of a member's program. ``after`` is called after each callback: that is one step."""

    def __init__(
        self, loop: SimulatedLoop, rate: float, after: Callable[[], None], environment: SimulatedMember
    ) -> None:
        """``rate`` is the speed of the process's clock; 1.0 is correct. ``environment`` is its world."""
        super().__init__()
        self._loop: Final = loop
        self._rate: Final = rate
        self._after: Final = after
        self._environment: Final = environment
        self._started: Final = loop.now
        self._backlog: list[asyncio.Handle] = []
        self._tasks: Final[dict[asyncio.Task[Any], None]] = {}
        self._last_steps: Final[deque[asyncio.Handle]] = deque()
        self._closings: Final[list[Callable[[], object]]] = []
        """The jobs that close files. The process may die before they run, and closing twice does no harm."""
        self._work_ends = 0.0
        self.alive = True
        self.paused = False
        loop.at_close[self] = self.unwind

    # --- time and order -----------------------------------------------------------------------------------

    def time(self) -> float:
        """Return the seconds on this process's clock. It starts at 1000 and runs at ``rate``."""
        return 1000.0 + (self._loop.now - self._started) * self._rate

    def call_later[*Ts](
        self,
        delay: float,
        callback: Callable[[*Ts], object],
        *args: *Ts,
        context: contextvars.Context | None = None,
    ) -> asyncio.TimerHandle:
        handle = asyncio.TimerHandle(self.time() + delay, callback, args, self, context)
        if self.alive:
            seconds = max(delay, _SHORTEST_DELAY_SECONDS) if delay > 0 else delay
            self._loop.call_later(seconds / self._rate, self._do, handle)
        return handle

    def call_at[*Ts](
        self,
        when: float,
        callback: Callable[[*Ts], object],
        *args: *Ts,
        context: contextvars.Context | None = None,
    ) -> asyncio.TimerHandle:
        return self.call_later(when - self.time(), callback, *args, context=context)

    def call_soon[*Ts](
        self, callback: Callable[[*Ts], object], *args: *Ts, context: contextvars.Context | None = None
    ) -> asyncio.Handle:
        handle = asyncio.Handle(callback, args, self, context)
        if self.alive:
            self._loop.call_soon(self._do, handle)
        else:
            self._last_steps.append(handle)
        return handle

    def run(self, callback: Callable[[], object]) -> None:
        """Run ``callback`` inside the process: now, after a pause, or never if the process has ended."""
        self._do(asyncio.Handle(callback, (), self))

    def _do(self, handle: asyncio.Handle) -> None:
        if handle.cancelled():
            return
        if self.paused:
            self._backlog.append(handle)
        elif self.alive:
            outside = events._get_running_loop()
            events._set_running_loop(self)
            try:
                self._step(handle)
            finally:
                events._set_running_loop(outside)
            if self.alive:
                self._after()

    def _step(self, handle: asyncio.Handle) -> None:
        handle._run()

    @contextmanager
    def inside(self) -> Iterator[None]:
        """Make this the running loop, for member code that is called from outside."""
        outside = events._get_running_loop()
        events._set_running_loop(self)
        try:
            yield
        finally:
            events._set_running_loop(outside)

    def resume(self) -> None:
        """Continue, and run the waiting callbacks: all in one turn of the loop, or each in its own turn."""
        self.paused = False
        backlog, self._backlog = self._backlog, []
        is_slow = len(backlog) % 2 == 1
        for number, handle in enumerate(backlog):
            if is_slow:
                self._loop.call_later(number * 1e-6, self._do, handle)
            else:
                self._loop.call_soon(self._do, handle)

    # --- the end ------------------------------------------------------------------------------------------

    def end(self) -> None:
        """End the process. None of its callbacks runs after that."""
        if self.alive:
            self.alive = self.paused = False
            self._backlog.clear()
            self._loop.call_soon(self.unwind)

    def unwind(self) -> None:
        """Cancel and close the coroutines of the dead process, so that Python prints no warnings about them.

        The code that runs meanwhile (``finally`` blocks) cannot reach a timer, thread, connection or client.
        """
        if self.is_closed():
            return
        self.alive = self.paused = False
        self._loop.at_close.pop(self)
        with self.inside():
            for task in list(self._tasks):
                task.cancel()
            for _ in range(UNWINDING_STEPS):
                if not self._last_steps:
                    break
                handle = self._last_steps.popleft()
                if not handle.cancelled():
                    handle._run()
            for task in list(self._tasks):  # their next step was dropped when the process ended
                coroutine = task.get_coro()
                if isinstance(coroutine, Coroutine):
                    with suppress(RuntimeError):  # it awaits something while it ends
                        coroutine.close()
        while self._closings:
            self._closings.pop()()
        self.close()

    # --- the rest of asyncio's loop interface ---------------------------------------------------------------

    def create_future(self) -> asyncio.Future[Any]:
        return asyncio.Future(loop=self)

    def create_task[T](
        self,
        coro: Coroutine[Any, Any, T],
        *,
        name: object = None,
        context: contextvars.Context | None = None,
        eager_start: bool | None = None,
    ) -> asyncio.Task[T]:
        assert not eager_start, "a task's first step runs inside its process"
        task = asyncio.Task(coro, loop=self, name=None if name is None else str(name), context=context)
        self._tasks[task] = None
        task.add_done_callback(self._tasks.pop)
        return task

    async def result_of[T](self, work: Callable[[], Coroutine[Any, Any, T]]) -> T:
        """Run ``work`` inside the process for a caller outside.

        The caller waits forever if the process dies.
        """
        done: asyncio.Future[T] = asyncio.get_running_loop().create_future()

        async def do() -> None:
            try:
                result = await work()
            except Exception as error:
                done.set_exception(error)
            else:
                done.set_result(result)

        self.run(lambda: self.create_task(do()))
        return await done

    def run_in_executor[*Ts, T](
        self, executor: Executor | None, func: Callable[[*Ts], T], *args: *Ts
    ) -> asyncio.Future[T]:
        """Run a thread's job in one moment, after the jobs submitted before it.

        The threads of a dead process do nothing, except for closing files: the member uses the default
        executor for that.
        """
        done: asyncio.Future[T] = self.create_future()
        if not self.alive:
            if executor is None:
                func(*args)
            done.cancel()
            return done
        if executor is None and getattr(func, "__name__", "") == "close":
            self._closings.append(partial(func, *args))
        self._work_ends = max(self._work_ends, self.time()) + self._environment.work_seconds()
        self.call_at(self._work_ends, _do_work, done, func, args)
        return done

    async def create_connection(  # only the arguments that the peer client uses
        self, protocol_factory: Callable[[], Any], host: Any = None, port: Any = None, **_: Any
    ) -> tuple[Any, Any]:
        return await self._environment.dial(self, protocol_factory, host)

    async def subprocess_exec(
        self, protocol_factory: Callable[[], Any], program: Any, *args: Any, **_: Any
    ) -> tuple[Any, Any]:
        """Start a program. All its work happens in one moment, after the end of its input if it reads any."""
        protocol = protocol_factory()
        transport = Program(self, protocol)
        protocol.connection_made(transport)

        def start(given: bytes) -> None:
            self.call_later(
                self._environment.work_seconds(),
                lambda: transport.run(lambda: self._environment.run_program((program, *args), given)),
            )

        if STANDARD_INPUT in args:
            transport.pipe.on_end = start
        else:
            start(b"")
        return transport, protocol

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        """End the run at the error of a callback, or of a task that is not awaited."""
        if self.alive:
            self._loop.call_exception_handler(context)

    def _timer_handle_cancelled(self, _handle: asyncio.TimerHandle) -> None:
        """Do nothing: a cancelled timer is ignored when its time comes."""


def _do_work[T](done: asyncio.Future[T], work: Callable[..., T], arguments: Sequence[Any]) -> None:
    try:
        result = work(*arguments)
    except Exception as error:
        if not done.cancelled():
            done.set_exception(error)
    else:
        if not done.cancelled():
            done.set_result(result)


@final
class _Pipe(asyncio.Transport):
    """A pipe between the member and a program. ``on_end`` gets all that the member has written to it."""

    def __init__(self) -> None:
        super().__init__()
        self._written: Final = bytearray()
        self.on_end: Callable[[bytes], None] = lambda _written: None

    def write(self, data: bytes | bytearray | memoryview) -> None:
        self._written.extend(data)

    def write_eof(self) -> None:
        self.on_end(bytes(self._written))

    def is_closing(self) -> bool:
        """Return True: there is nothing to close."""
        return True

    def close(self) -> None:
        """Do nothing."""


@final
class Program(asyncio.SubprocessTransport):
    def __init__(self, process: Process, protocol: asyncio.SubprocessProtocol) -> None:
        super().__init__()
        self._protocol: Final = protocol
        self.pipe: Final = _Pipe()
        self._code: int | None = None
        self._exited: Final[asyncio.Future[int]] = process.create_future()

    def run(self, work: Callable[[], tuple[int, bytes, bytes]]) -> None:
        """Do the program's work unless it was killed, and report its output and exit code to the member."""
        if self._code is not None:
            return
        code, output, errors = work()
        for number, data in ((1, output), (2, errors)):
            if data:
                self._protocol.pipe_data_received(number, data)
            self._protocol.pipe_connection_lost(number, None)
        self._exit(code)

    def kill(self) -> None:
        """Kill the program before it has done anything."""
        self.run(lambda: (-signal.SIGKILL, b"", b""))

    def _exit(self, code: int) -> None:
        self._code = code
        if not self._exited.done():
            self._exited.set_result(code)
        self._protocol.process_exited()

    def get_pid(self) -> int:
        return 1

    def get_returncode(self) -> int | None:
        return self._code

    def get_pipe_transport(self, fd: int) -> asyncio.BaseTransport | None:
        return self.pipe

    def is_closing(self) -> bool:
        return self._code is not None

    def close(self) -> None:
        """Do nothing: there is nothing to release."""

    async def _wait(self) -> int:
        """Return the exit code once the program has ended (``asyncio.subprocess.Process.wait``)."""
        return await self._exited
