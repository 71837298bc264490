"""Password hashing with bcrypt, in low-priority threads and with a fair queue.

By design, one check takes about 60 ms of CPU time. Checks run in threads, because bcrypt releases the
interpreter lock. The threads yield to other work that needs the processor. ``state/auth/fair_queue.py``
decides whose password is next. Successful pairs of password and hash are cached as keyed hashes, which are
only valid in this process. So a client that logs in repeatedly costs one check. A new password has a new hash
in the store, and therefore forms a new pair. Source of behaviour: etcd ``server/auth/store.go``
(CheckPassword), Go's ``golang.org/x/crypto/bcrypt``.
"""

import asyncio
import os
import secrets
import sys
import threading
from collections.abc import Callable, Hashable
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import suppress
from hashlib import blake2b
from typing import Final, TypeVar, final

import bcrypt

from kvorum.base import limits
from kvorum.base.steps import Steps
from kvorum.errors import ERR_REQUEST_TOO_MANY_REQUESTS
from kvorum.state.auth.fair_queue import FairQueue
from kvorum.telemetry.logging import Logger

PASSWORD_THREADS: Final = 1
"""Threads that verify passwords, at low priority (etcd: one for each call)."""
PASSWORDS_REMEMBERED: Final = 1000
"""Verified pairs of password and hash, cached as keyed hashes so that a repeated login needs no bcrypt."""

DEFAULT_COST: Final = 10
"""Go's ``bcrypt.DefaultCost``."""
MIN_COST: Final = 4
MAX_COST: Final = 31

MAX_PASSWORD_BYTES: Final = 72
"""bcrypt only uses this many bytes of a password; Go's version in etcd 3.5.1 silently ignores the rest."""
_NICENESS: Final = 5
"""Gives a third of a normal process's share of a busy processor (Linux ``sched_prio_to_weight``). A lower
priority lets logins time out on a busy machine."""
_STEP_SECONDS: Final = 0.001

R = TypeVar("R")


def checked_cost(cost: int, log: Logger) -> int:
    """Return ``--bcrypt-cost`` if it is valid, else the default; warns as etcd does."""
    if MIN_COST <= cost <= MAX_COST:
        return cost
    log.warn(
        "use default bcrypt cost instead of the invalid given cost",
        {"min-cost": MIN_COST, "max-cost": MAX_COST, "default-cost": DEFAULT_COST, "given-cost": cost},
    )
    return DEFAULT_COST


def hash_now(password: bytes, cost: int = DEFAULT_COST) -> bytes:
    """Return a password's hash in Go's format. Slow: blocks the calling thread."""
    return bcrypt.hashpw(password[:MAX_PASSWORD_BYTES], bcrypt.gensalt(cost, b"2a"))


def hash_in_steps(password: bytes) -> Steps[bytes]:
    """Return a password's hash. A thread computes it, and each step waits for the thread for a moment.

    If no thread can start, the password is hashed at once: an error would make this member's users differ.
    """
    thread = ThreadPoolExecutor(1, "kvorum-apply-bcrypt")
    try:
        hashing = thread.submit(hash_now, password)
    except RuntimeError:
        return hash_now(password)
    thread.shutdown(wait=False)
    while not hashing.done():
        yield
        wait((hashing,), _STEP_SECONDS)
    return hashing.result()


def matches_now(password: bytes, hashed: bytes) -> bool:
    """Return whether a password matches a hash. Slow: blocks the calling thread."""
    try:
        return bcrypt.checkpw(password[:MAX_PASSWORD_BYTES], hashed)
    except ValueError:
        return False  # the stored value is not a hash


def _lower_priority() -> None:
    """Lower the priority of the current thread. Only Linux has one for each thread."""
    if sys.platform == "linux":
        with suppress(OSError):  # not permitted: the thread keeps the normal priority
            os.setpriority(os.PRIO_PROCESS, threading.get_native_id(), _NICENESS)


class _Waiting:
    """A call whose password is queued."""

    __slots__ = ("answer", "work")

    def __init__(self, work: Callable[[], object], answer: "asyncio.Future[object]") -> None:
        self.work: Final = work
        self.answer: Final = answer


@final
class PasswordHasher:
    """Hashes and checks passwords in threads.

    Invariants: at most ``PASSWORD_THREADS`` passwords are processed at once. At most
    ``PASSWORDS_REMEMBERED`` successful pairs are cached.
    """

    def __init__(self, cost: int = DEFAULT_COST) -> None:
        self._cost: Final = cost
        self._threads: Final = ThreadPoolExecutor(
            PASSWORD_THREADS, "kvorum-bcrypt", initializer=_lower_priority
        )
        self._queue: Final[FairQueue[_Waiting]] = FairQueue(
            limits.MAX_PASSWORDS_WAITING, limits.MAX_PASSWORDS_WAITING_PER_CONNECTION
        )
        self._busy = 0
        self._closed = False
        self._secret: Final = secrets.token_bytes(32)
        self._matched: Final[dict[bytes, None]] = {}

    async def hashed(self, password: bytes, user: str, connection: Hashable) -> bytes:
        """Return the hash to store for a password.

        Raises:
            EtcdError: ERR_REQUEST_TOO_MANY_REQUESTS.
        """
        return await self._take_turn(lambda: hash_now(password, self._cost), user, connection)

    async def match(self, password: bytes, hashed: bytes, user: str, connection: Hashable) -> bool:
        """Return whether a password matches a hash.

        Raises:
            EtcdError: ERR_REQUEST_TOO_MANY_REQUESTS.
        """
        raw = password[:MAX_PASSWORD_BYTES]
        pair = blake2b(len(hashed).to_bytes(4, "big") + hashed + raw, key=self._secret).digest()
        if pair in self._matched:
            return True
        if not await self._take_turn(lambda: matches_now(raw, hashed), user, connection):
            return False
        if len(self._matched) >= PASSWORDS_REMEMBERED:
            del self._matched[next(iter(self._matched))]
        self._matched[pair] = None
        return True

    async def _take_turn(self, work: Callable[[], R], user: str, connection: Hashable) -> R:
        answer: asyncio.Future[R] = asyncio.get_running_loop().create_future()
        waiting = _Waiting(work, answer)  # type: ignore[arg-type]
        if self._closed:
            raise ERR_REQUEST_TOO_MANY_REQUESTS
        dropped = self._queue.put(user, connection, waiting)
        if dropped is not None and not dropped.answer.done():
            dropped.answer.set_exception(ERR_REQUEST_TOO_MANY_REQUESTS)
        self._start_next()
        try:
            return await answer
        except asyncio.CancelledError:
            self._queue.discard(user, connection, waiting)
            raise

    def _start_next(self) -> None:
        """Start the next checks in free threads, skipping cancelled calls."""
        while self._busy < PASSWORD_THREADS and not self._closed:
            waiting = self._queue.take()
            if waiting is None:
                return
            if waiting.answer.cancelled():
                continue
            self._busy += 1
            working = asyncio.get_running_loop().run_in_executor(self._threads, waiting.work)
            working.add_done_callback(lambda done, waiting=waiting: self._done(waiting, done))  # type: ignore[misc]

    def _done(self, waiting: _Waiting, working: "asyncio.Future[object]") -> None:
        self._busy -= 1
        if not waiting.answer.done() and not working.cancelled():
            error = working.exception()
            if error is None:
                waiting.answer.set_result(working.result())
            else:
                waiting.answer.set_exception(error)
        self._start_next()

    def close(self) -> None:
        """Stop. Queued calls are cancelled together with their tasks."""
        self._closed = True
        self._threads.shutdown(wait=False, cancel_futures=True)
