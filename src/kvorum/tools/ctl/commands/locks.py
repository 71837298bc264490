"""``lock`` and ``elect``: hold a lock or a leadership with a lease that is renewed.

The commands wait in the same queue as etcd's clients, with the recipes of ``kvorum.client``. So they keep
their place while members fail. The lease is revoked when the command ends; etcdctl lets it expire. Source of
behaviour: etcdctl ``command/lock_command.go``, ``elect_command.go``.
"""

import os
import signal
import subprocess
import threading
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from typing import Final

from kvorum.client.limits import DOUBT_SHARE
from kvorum.client.recipes.election import AsyncLeaders
from kvorum.client.recipes.line import Place
from kvorum.client.transport.clusters import MIXED_CLUSTERS
from kvorum.config.flags import BOOL, INT, Flag
from kvorum.proto import rpc_pb2 as pb
from kvorum.tools.cli.errors import EXIT_BAD_ARGUMENTS, EXIT_ERROR, CtlError
from kvorum.tools.ctl.child import end_child, run_child
from kvorum.tools.ctl.commands.keys import Params, Words
from kvorum.tools.ctl.errors import CallError
from kvorum.tools.ctl.session import Session

_SESSION_TTL: Final = 60
_POLL_SECONDS: Final = 0.05

LOCK_FLAGS: Final = [Flag("ttl", INT, "10", "seconds until the lock expires if this process dies or hangs")]
ELECT_FLAGS: Final = [Flag("listen", BOOL, "false", "print the leaders and do not campaign", short="l")]


class Interrupted(Exception):  # noqa: N818 - nothing is wrong
    """SIGINT or SIGTERM requested the end of the command."""


@contextmanager
def _on_signals(handle: Callable[[], None]) -> Iterator[None]:
    """Call a function in the main thread each time that SIGINT, SIGTERM or SIGHUP arrives."""
    if threading.current_thread() is not threading.main_thread():
        yield  # only the main thread gets signals; tests also use other threads
        return
    numbers = [signal.SIGINT, signal.SIGTERM]
    hangup = getattr(signal, "SIGHUP", None)  # Windows has none
    if hangup is not None and signal.getsignal(hangup) != signal.SIG_IGN:  # nohup has it ignored
        numbers.append(hangup)
    before = {number: signal.signal(number, lambda *_: handle()) for number in numbers}
    try:
        yield
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)


def _interruptible() -> AbstractContextManager[None]:
    """Make SIGINT and SIGTERM raise Interrupted."""

    def interrupt() -> None:
        raise Interrupted

    return _on_signals(interrupt)


@contextmanager
def _own_turn(session: Session, name: bytes, ttl: int, value: bytes = b"") -> Iterator[Place]:
    """Wait until the command is first in a queue, and leave the queue after the block.

    A signal fails the command, unless the block handles it.
    """
    place = Place(session.client.for_recipes(), name, ttl, kind="election" if value else "lock")
    with _interruptible():
        try:
            session.client.run(place.take_if_available(value))
            yield place
        except BaseException as error:
            with suppress(CallError):
                _leave(session, place)
            if isinstance(error, Interrupted):
                raise CtlError(EXIT_ERROR, "context canceled") from None
            raise
        _leave(session, place)


def _leave(session: Session, place: Place) -> None:
    """Revoke the lease of a place, unless it is lost or another signal arrives. Raises CallError."""
    if not place.lost:
        with suppress(Interrupted):
            try:
                session.client.run(place.revoke())
            except CallError:  # its member may be cut off, and is now avoided
                session.client.run(place.revoke())


def run_lock(session: Session, words: Words, params: Params) -> None:
    """Acquire a lock, and hold it until a signal arrives or while a command runs."""
    if not words:
        raise CtlError(
            EXIT_BAD_ARGUMENTS, "lock takes a lock name argument and an optional command to execute"
        )
    name, *command = words
    with _own_turn(session, name, params["ttl"] if params["ttl"] > 0 else _SESSION_TTL) as place:
        if command:
            _run(session, command, place)
        else:
            _hold(session, place, "lock lost on init", "session expired")


def _run(session: Session, command: Words, place: Place) -> None:
    """Run a command until it ends or the lock is in doubt. As in etcdctl, a signal does not end it."""

    async def guard() -> None:
        place.guard()

    def supervise(child: subprocess.Popen[bytes]) -> None:
        while child.poll() is None and not place.in_doubt:
            with suppress(subprocess.TimeoutExpired):
                child.wait(_POLL_SECONDS)
        if child.returncode is None:
            end_child(child, place.ttl * DOUBT_SHARE)
            raise CtlError(EXIT_ERROR, "the lock may be lost, so the command was ended")
        if place.lost:
            raise CtlError(EXIT_ERROR, "the lock may have been lost before the command ended")

    environment = {"ETCD_LOCK_KEY": os.fsdecode(place.key), "ETCD_LOCK_REV": str(place.revision)}
    session.client.run(guard())
    with _on_signals(lambda: None):
        run_child(command, {**os.environ, **environment}, supervise, ends_with_parent=True)


def _hold(session: Session, place: Place, missing: str, expired: str) -> None:
    """Print the key of a place, and wait for a signal. The two texts are the errors if the place is lost."""
    with suppress(Interrupted):
        response = session.range(pb.RangeRequest(key=place.key))
        if not response.kvs:
            raise CtlError(EXIT_ERROR, missing)
        session.printer.answer(response)
        session.streams.flush()
        session.client.run(place.wait_lost())
        raise CtlError(EXIT_ERROR, expired)


def run_elect(session: Session, words: Words, params: Params) -> None:
    """Campaign in an election and lead until a signal arrives, or print the leaders."""
    if not 1 <= len(words) <= 2:
        raise CtlError(
            EXIT_BAD_ARGUMENTS, "elect takes one election name argument and an optional proposal argument"
        )
    if len(words) == 1:
        if not params["listen"]:
            raise CtlError(EXIT_BAD_ARGUMENTS, "no proposal argument but -l not set")
        _observe(session, words[0])
        return
    if params["listen"]:
        raise CtlError(EXIT_BAD_ARGUMENTS, "proposal given but -l is set")
    with _own_turn(session, words[0], _SESSION_TTL, words[1]) as place:
        _hold(session, place, "elect: session expired", "elect: session expired")


def _observe(session: Session, name: bytes) -> None:
    """Print each leader until a signal arrives."""
    client = session.client.for_recipes()
    leaders = AsyncLeaders(client, name, skips=False)
    with _interruptible(), suppress(Interrupted):
        try:
            session.client.run(client.election(name).leader())  # fails if no member answers at the beginning
            while True:
                found = session.client.run(leaders._next_response())
                session.printer.answer(pb.RangeResponse(header=found.header, kvs=found.kvs))
                session.streams.flush()
        except CallError as error:
            if MIXED_CLUSTERS in error.details:
                raise
            raise CtlError(EXIT_ERROR, "elect: observer lost") from None
