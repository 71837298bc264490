"""A member in the test's process, to check internal counters and to skip hours of time.

It is a complete member with its files and its port, on an event loop whose clock can be advanced.
"""

import asyncio
import selectors
import sys
import threading
import time
from collections.abc import Callable, Coroutine, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final, Protocol, final

from kvorum.config.sources import load
from kvorum.member.member import Member
from kvorum.server.node import Node
from kvorum.telemetry.logging import ERROR, Logger
from tests.support.memory import FIXED_BUDGET
from tests.support.ports import free_port
from tests.support.replaying import check_replay

WAIT_SECONDS: Final = 30.0


class Work(Protocol):
    """Counts what an event loop does."""

    def seconds(self) -> float: ...

    def end_turn(self) -> None: ...


class _Selector(selectors.DefaultSelector):
    """The loop calls ``select`` once between two turns."""

    work: Work | None = None
    idle_seconds = 0.0

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        if self.work is None:
            return super().select(timeout)
        self.work.end_turn()
        began = time.monotonic()
        ready = super().select(timeout)
        self.idle_seconds += min(time.monotonic() - began, timeout or 0.0)
        return ready


class _SkippingLoop(asyncio.SelectorEventLoop):
    """An event loop whose time is the machine's plus the skipped time."""

    skipped_seconds = 0.0

    def __init__(self) -> None:
        self._turns: Final = _Selector()
        self._source: tuple[Work | None, float] = None, 0.0
        """What drives the clock, and an offset. They change together, because other threads read them."""
        super().__init__(self._turns)

    def time(self) -> float:
        work, offset = self._source
        seconds = time.monotonic() if work is None else work.seconds() + self._turns.idle_seconds
        return seconds + offset + self.skipped_seconds

    def drive_clock(self, work: Work | None) -> None:
        """Let time pass only by counted work and while the loop is idle. None returns to the real clock."""
        seconds = time.monotonic() if work is None else work.seconds() + self._turns.idle_seconds
        self._source = work, self.time() - self.skipped_seconds - seconds
        self._turns.work = work


@final
class _Stderr:
    def write(self, level: int, line: bytes) -> None:
        sys.stderr.write(line.decode())


@final
class Inside:
    """The running member. Use ``call`` for all access to it."""

    def __init__(self, endpoint: str) -> None:
        self.endpoint: Final = endpoint
        self.loop: Final = _SkippingLoop()
        self.member: Member
        self._thread: Final = threading.Thread(target=self.loop.run_forever, daemon=True)
        self._thread.start()

    @property
    def node(self) -> Node:
        return self.member.running.node

    def run[T](self, coroutine: Coroutine[Any, Any, T]) -> T:
        return asyncio.run_coroutine_threadsafe(coroutine, self.loop).result(WAIT_SECONDS)

    def call[T](self, function: Callable[[], T]) -> T:
        """Call a function on the member's loop and return its result."""

        async def once() -> T:
            return function()

        return self.run(once())

    def skip(self, seconds: float) -> None:
        """Advance the member's clock, and wait for a tick."""
        ticked = threading.Event()

        def forward() -> None:
            self.loop.skipped_seconds += seconds
            # Longer than a tick, so that at least one tick happens.
            self.loop.call_later(0.25, ticked.set)

        self.loop.call_soon_threadsafe(forward)
        assert ticked.wait(WAIT_SECONDS)

    def end(self) -> None:
        self.loop.call_soon_threadsafe(self.loop.stop)
        self._thread.join(WAIT_SECONDS)
        self.loop.close()


@contextmanager
def running_inside(data_dir: Path, flags: Sequence[str] = (), *, replay: bool = True) -> Iterator[Inside]:
    """Start a member on a new or existing data directory, and stop it cleanly after the block."""
    port = free_port()
    inside = Inside(f"127.0.0.1:{port}")
    log = Logger([_Stderr()], level=ERROR)
    urls, peer_urls = f"http://127.0.0.1:{port}", f"http://127.0.0.1:{free_port()}"
    arguments = [
        f"--data-dir={data_dir}",
        f"--listen-client-urls={urls}",
        f"--advertise-client-urls={urls}",
        f"--listen-peer-urls={peer_urls}",
        f"--initial-advertise-peer-urls={peer_urls}",
        f"--initial-cluster=default={peer_urls}",
        FIXED_BUDGET,
        *flags,
    ]
    config = load(arguments, {}, log, default_host=lambda: "")
    config.validate()

    async def start() -> None:
        inside.member = Member(config, log)
        await inside.member.start()

    try:
        inside.run(start())
        try:
            yield inside
            assert not inside.member.failed.done(), inside.member.failed.result()
        finally:
            inside.run(inside.member.stop())  # an open socket would fail a later test
    finally:
        inside.end()
    if replay:
        check_replay(data_dir, compare=False)  # tests write to such a member's store without the log
