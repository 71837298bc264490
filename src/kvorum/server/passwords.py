"""Password hashing with bcrypt, in low-priority threads.

By design, one check takes about 60 ms of CPU time. Checks run in threads, because bcrypt releases the
interpreter lock. Connections take turns, so a client that retries a wrong password delays others by a check.
Successful pairs of password and hash are cached as keyed hashes, which are only valid in this process. So a
client that logs in repeatedly costs one check, and so do many clients with the same password. A new password
has a new hash in the store, and therefore forms a new pair.

Source of behaviour: etcd ``server/auth/store.go``
(CheckPassword), Go's ``golang.org/x/crypto/bcrypt``.
"""

import asyncio
import secrets
import sys
from collections.abc import Callable, Hashable
from concurrent.futures import ThreadPoolExecutor, wait
from functools import partial
from hashlib import blake2b
from typing import Final, final

import bcrypt

from kvorum.base.steps import Steps
from kvorum.errors import ERR_STOPPED
from kvorum.runtime.system.priority import lower_priority
from kvorum.server.fair_lock import FairLock
from kvorum.telemetry.logging import Logger

PASSWORDS_REMEMBERED: Final = 10_000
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


@final
class PasswordHasher:
    """Hashes and checks passwords in one thread. The callers count the memory of the calls that wait.

    Invariants: only that thread changes the cache, which has at most ``PASSWORDS_REMEMBERED`` pairs.
    """

    def __init__(self, cost: int = DEFAULT_COST) -> None:
        self._cost: Final = cost
        # Only Linux has a priority for each thread.
        begin = partial(lower_priority, _NICENESS) if sys.platform == "linux" else None
        self._threads: Final = ThreadPoolExecutor(1, "kvorum-bcrypt", initializer=begin)
        self._turns: Final = FairLock()
        self._closed = False
        self._secret: Final = secrets.token_bytes(32)
        self._matched: Final[dict[bytes, None]] = {}

    async def hashed(self, password: bytes, connection: Hashable) -> bytes:
        """Return the hash to store for a password. Raises ERR_STOPPED."""
        async with self._turns.held_for(connection):
            return await self._in_thread(partial(hash_now, password, self._cost))

    async def match(self, password: bytes, hashed: bytes, connection: Hashable) -> bool:
        """Return whether a password matches a hash. Raises ERR_STOPPED."""
        raw = password[:MAX_PASSWORD_BYTES]
        pair = blake2b(len(hashed).to_bytes(4, "big") + hashed + raw, key=self._secret).digest()
        if pair in self._matched:
            return True
        async with self._turns.held_for(connection):
            # A call before this one may have had the same password.
            return pair in self._matched or await self._in_thread(partial(self._check, raw, hashed, pair))

    def _check(self, password: bytes, hashed: bytes, pair: bytes) -> bool:
        """Check a password in the thread. A match is cached even if its client has given up."""
        if pair not in self._matched:
            if not matches_now(password, hashed):
                return False
            if len(self._matched) >= PASSWORDS_REMEMBERED:
                del self._matched[next(iter(self._matched))]
            self._matched[pair] = None
        return True

    def _in_thread[R](self, work: Callable[[], R]) -> asyncio.Future[R]:
        if self._closed:
            raise ERR_STOPPED
        return asyncio.get_running_loop().run_in_executor(self._threads, work)

    def close(self) -> None:
        """Stop. The calls that still wait are refused."""
        self._closed = True
        self._threads.shutdown(wait=False, cancel_futures=True)
