"""Runs a member as a process: event loop, signals, exit codes, and the last log messages.

The log messages are etcd's, because scripts wait for them. Source: etcd ``server/etcdmain/etcd.go``.
"""

import asyncio
import faulthandler
import os
import signal
import sys
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any, Final, NoReturn

from kvorum.cluster.discovery.errors import DiscoveryError, FullClusterError, log_startup_failure
from kvorum.config.settings import Config, ConfigError
from kvorum.member.member import Member
from kvorum.member.migrate.member_folders import TakeoverError
from kvorum.member.security import SecurityError
from kvorum.member.start.bootstrap import BootstrapError
from kvorum.member.start.catch_up_check import CatchUpCheckError
from kvorum.net.sockets import ListenError
from kvorum.runtime.garbage import collect_all, keep_collections_short
from kvorum.runtime.out_of_memory import has_ended_callback
from kvorum.runtime.system.health_socket import answer_health_checks
from kvorum.runtime.system.memory_limit import return_free_memory
from kvorum.runtime.system.process_end import end_at, end_process
from kvorum.runtime.system.systemd import notify_ready
from kvorum.server.damage import CorruptionError
from kvorum.state.auth.tokens import TokenOptionsError
from kvorum.storage.damage import DamageError
from kvorum.storage.mvcc.errors import BackendError
from kvorum.storage.own_directory import is_caused_by_replacement
from kvorum.storage.snapshot.pending_install import InterruptedInstallError
from kvorum.storage.wal.errors import WalError
from kvorum.telemetry.log_outputs import STREAMS
from kvorum.telemetry.logging import CONSOLE, Logger
from kvorum.telemetry.problem_kinds import KINDS
lazy from kvorum.member.serving import gofail

SWITCH_INTERVAL_SECONDS: Final = 0.0005
"""How long a busy loop may keep the interpreter from the WAL's thread, which is about to acknowledge a
batch."""

_REJOIN_STOP_SECONDS: Final = 60.0
_STOP_SIGNALS: Final = {signal.SIGTERM: "terminated", signal.SIGINT: "interrupt"}  # with Go's names
_SIGNAL_TURNS: Final = 3
"""Turns of the event loop within which a signal that has arrived reaches its callback."""

_UNDERSTOOD: Final = (
    DamageError,
    BackendError, BootstrapError, ConfigError, ImportError, InterruptedInstallError, CatchUpCheckError,
    OSError, SecurityError, TakeoverError, TokenOptionsError, WalError,
)  # fmt: skip
"""Errors at the start whose text tells the operator what to do."""


def run(config: Config, log: Logger, ready: Callable[[Config], None] | None = None) -> NoReturn:
    """Run a member until a signal or a failure, and end the process.

    ``ready`` is called with the configuration in use when the member first serves clients. A member that
    joins its cluster anew (``self_repair/``) starts again within this process, so it needs no supervisor.

    Raises:
        FullClusterError: the discovered cluster is full, and ``--discovery-fallback`` asks for a proxy.
    """
    try:
        import uvloop  # noqa: PLC0415

        factory: Callable[[], asyncio.AbstractEventLoop] | None = uvloop.new_event_loop
    except ImportError:  # uvloop doesn't exist for this platform; asyncio's own loop works, but is slower
        factory = None
    failpoints_at = os.environ.get("GOFAIL_HTTP", "")
    if failpoints_at:
        gofail.serve(failpoints_at)
    faulthandler.enable(c_stack=False)  # it runs no Python code, and takes no lock (``server/crashes.py``)
    sys.setswitchinterval(SWITCH_INTERVAL_SECONDS)
    keep_collections_short()
    callers = [] if ready is None else [ready]

    def ready_once(in_use: Config) -> None:
        while callers:
            callers.pop()(in_use)

    while True:
        with asyncio.Runner(loop_factory=factory) as runner:  # a member's timers and tasks end with its loop
            ending = runner.run(_run(config, log, ready and ready_once))
            if ending is not None:
                end_process(*ending)
        collect_all()


async def _run(
    config: Config, log: Logger, ready: Callable[[Config], None] | None
) -> tuple[int, signal.Signals | None] | None:
    """Run the member once. Returns the exit code and the signal, or None if it must start again."""
    loop = asyncio.get_running_loop()
    received_signal: asyncio.Future[signal.Signals] = loop.create_future()

    def note_signal(number: signal.Signals) -> None:
        if not received_signal.done():
            received_signal.set_result(number)

    for number in _STOP_SIGNALS:
        loop.add_signal_handler(number, note_signal, number)
    member = Member(config, log)
    loop.set_exception_handler(partial(_handle_uncaught, member))
    names = {
        "name": config.name,
        "data-dir": config.data_dir,
        "advertise-peer-urls": [str(url) for url in config.advertise_peer_urls],
        "advertise-client-urls": [str(url) for url in config.advertise_client_urls],
    }
    starting = loop.create_task(member.start())
    await asyncio.wait((starting, received_signal, member.removed), return_when=asyncio.FIRST_COMPLETED)
    failure = starting.exception() if starting.done() else None
    if failure is not None and not (member.rejoins or member.removed.done()):
        if isinstance(failure, FullClusterError) and config.discovery_fallback == "proxy":
            await member.stop()
            if ending := await _release_signals(received_signal):
                return ending
            raise failure
        return _failed_to_start(config, log, failure), None
    if starting.done() and failure is None and not member.failed.done():
        _announce(member, ready)
        return_free_memory()  # what the imports and the replay of the log have needed
    await asyncio.wait((received_signal, member.failed, member.removed), return_when=asyncio.FIRST_COMPLETED)
    if member.rejoins:
        return await _stop_to_rejoin(member, starting, received_signal)
    if member.failed.done():
        _exit_now(log, member.failed.result())
    received = received_signal.result() if received_signal.done() else None
    if received is not None:
        log.info("received signal; shutting down", signal=_STOP_SIGNALS[received])
    starting.cancel()
    log.info("closing etcd server", names)
    stopping = loop.create_task(member.stop())
    await asyncio.wait((stopping, member.failed), return_when=asyncio.FIRST_COMPLETED)
    error = member.failed.result() if member.failed.done() else stopping.exception()
    if error is not None:
        _exit_now(log, error)
    log.info("closed etcd server", names)
    return 0, received


def _announce(member: Member, ready: Callable[[Config], None] | None) -> None:
    """Tell the supervisor, the caller or the user that the member serves clients."""
    notify_ready()
    console = member.running.console
    answer_health_checks(member.running.api.find_fault)
    if ready is not None:
        ready(member.config)
    elif console and (where := console.command or console.address) and _may_print_text(member.config):
        how = "with your client certificate" if console.command else "in a browser"
        with suppress(OSError):  # the address is easy to miss in the log
            os.write(2, f"\nOpen the console {how}: {where}\n\n".encode())


async def _stop_to_rejoin(
    member: Member, starting: asyncio.Task[None], received_signal: asyncio.Future[signal.Signals]
) -> tuple[int, signal.Signals] | None:
    """Stop a member that must begin again. If that fails, a supervisor's restart continues the repair."""
    reason = member.failed.result()
    purpose = "to join its cluster anew" if isinstance(reason, DamageError) else "to open its files again"
    member.log.warn(f"stopping the member, {purpose}", reason=str(reason))
    starting.cancel()
    await asyncio.gather(starting, return_exceptions=True)
    has_stopped = True
    try:
        async with asyncio.timeout(_REJOIN_STOP_SECONDS):
            with suppress(OSError, BackendError, WalError):  # logged; the next start checks the files
                await member.stop(grace_seconds=0)
    except Exception as error:
        member.log.error("failed to stop the member", error=error)
        has_stopped = False
    waiting = asyncio.create_task(member.wait_for_directory())
    await asyncio.wait((waiting, received_signal), return_when=asyncio.FIRST_COMPLETED)
    if waiting.done():
        waiting.result()  # otherwise a signal ends the process
    if not has_stopped:
        _exit_now(member.log, member.failed.result())
    return await _release_signals(received_signal)


async def _release_signals(
    received_signal: asyncio.Future[signal.Signals],
) -> tuple[int, signal.Signals] | None:
    """Take the signals from a loop that ends, which would lose them. Returns the ending if one has come."""
    for number in _STOP_SIGNALS:
        end_at(number)
    for _ in range(_SIGNAL_TURNS):
        await asyncio.sleep(0)
    for number in _STOP_SIGNALS:
        asyncio.get_running_loop().remove_signal_handler(number)  # this also resets the handler
        end_at(number)
    return (0, received_signal.result()) if received_signal.done() else None


def _may_print_text(config: Config) -> bool:
    """Return whether stderr is a terminal that shows no JSON log."""
    is_log_shown = not config.log_outputs or any(name in STREAMS for name in config.log_outputs)
    return os.isatty(2) and (config.log_format == CONSOLE or not is_log_shown)


def _handle_uncaught(member: Member, loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
    """Log an error that no code has caught, or stop the member because of it."""
    if has_ended_callback(context):
        member.fail(context["exception"])
    else:
        loop.default_exception_handler(context)


def _failed_to_start(config: Config, log: Logger, error: BaseException) -> int:
    """Report in one line why the member can't start. Returns the exit code.

    The error can have any type: the records of a damaged database are parsed during the start.
    """
    if isinstance(error, _UNDERSTOOD):
        error.__traceback__ = None  # so that the log has no stack trace
    if isinstance(error, SecurityError):
        log.fatal(error.message, error=error)
        return 1
    if isinstance(error, DiscoveryError):
        log_startup_failure(config, error, log)
        return 1
    # etcd logs "discovery failed" for most reasons, even without discovery
    if isinstance(error, CorruptionError):
        log.error("checkInitialHashKV failed", error=error)
    is_etcds = isinstance(error, (ConfigError, ListenError, CorruptionError))
    log.fatal("discovery failed" if is_etcds else "failed to start etcd", error=error)
    return 1


def _exit_now(log: Logger, error: BaseException) -> NoReturn:
    """End the process without flushing buffers: after a failure, their content may be wrong."""
    if isinstance(error, DamageError):
        error.__traceback__ = None
        log.fatal("the member's files are damaged; stopping", error=error)
    elif is_caused_by_replacement(error):
        log.fatal(
            "the member's directory was replaced; stopping",
            error=str(error),
            advice=KINDS["directory"].advice,
        )
    elif isinstance(error, (OSError, BackendError, WalError)):
        log.fatal(
            "the disk failed; stopping without acknowledging anything that may not be on it", error=error
        )
    elif isinstance(error, MemoryError):
        log.fatal("out of memory; give the member more, and start it again", error=error)
    else:
        log.fatal("internal error: invariant violated; shutting down", error=error)
    sys.stderr.flush()
    os._exit(1)
