"""Runs a proxy as a process: event loop, signals, exit codes.

The process ends by the signal that stopped it, like etcd's proxies. Source of behaviour: etcd
``server/etcdmain/etcd.go``, ``gateway.go``, ``grpc_proxy.go``.
"""

import asyncio
import signal
from collections.abc import Callable, Coroutine
from typing import Any, Final, NoReturn

from kvorum.runtime.system import kept_files
from kvorum.runtime.system.process_end import end_process
from kvorum.telemetry.logging import Logger

_SIGNALS: Final = {signal.SIGTERM: "terminated", signal.SIGINT: "interrupt"}
"""The signals with Go's names."""


def serve(serving: Callable[[], Coroutine[Any, Any, int]], log: Logger) -> NoReturn:
    """Run a proxy until it returns an exit code or a signal cancels it, and end the process."""
    kept_files.keep(log.warn)
    factory: Callable[[], asyncio.AbstractEventLoop] | None = None
    try:
        import uvloop  # noqa: PLC0415

        factory = uvloop.new_event_loop
    except ImportError:  # not available on this platform: use asyncio's own, slower loop
        pass
    with asyncio.Runner(loop_factory=factory) as runner:
        code, received = runner.run(_serve(serving, log))
        end_process(code, received)


async def _serve(
    serving: Callable[[], Coroutine[Any, Any, int]], log: Logger
) -> tuple[int, signal.Signals | None]:
    loop = asyncio.get_running_loop()
    asked: asyncio.Future[signal.Signals] = loop.create_future()

    def ask(number: signal.Signals) -> None:
        if not asked.done():
            asked.set_result(number)

    for number in _SIGNALS:
        loop.add_signal_handler(number, ask, number)
    task = loop.create_task(serving())
    await asyncio.wait((task, asked), return_when=asyncio.FIRST_COMPLETED)
    if not asked.done():
        return task.result(), None
    log.info("received signal; shutting down", signal=_SIGNALS[asked.result()])
    task.cancel()
    await asyncio.wait((task,))
    return 0, asked.result()
