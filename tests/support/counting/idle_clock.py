"""An event loop with real sockets whose clock advances only while nothing is ready.

Work then takes no time, so a test of timeouts has the same result on a busy machine. Both ends of each
connection must run on this loop.
"""

import asyncio
import selectors

_DELIVERY_SECONDS = 0.02
"""The kernel usually delivers on loopback before the send returns."""


class _Selector(selectors.DefaultSelector):
    now = 1000.0

    def select(self, timeout=None):
        ready = super().select(timeout and _DELIVERY_SECONDS)
        if timeout and not ready:
            self.now += timeout
        return ready


def run_with_idle_clock(coroutine):
    """Run a coroutine like ``asyncio.run``."""
    selector = _Selector()
    with asyncio.Runner(loop_factory=lambda: asyncio.SelectorEventLoop(selector)) as runner:
        runner.get_loop().time = lambda: selector.now
        return runner.run(coroutine)
