"""The rule between a member's background jobs: work that a client waits for goes first.

1. A job for which another one waits *hurries*: it no longer rests.
2. A job *gives way* if it holds back a compaction while the quota is nearly full. It drops its work, and
   begins again once compactions have freed space.
3. Neither is a problem. But a job fails once it has given way ``ATTEMPTS`` times, and its caller
   reports that. A very long wait is the problem ``job-waiting``.

These jobs can make others wait:

- A hash of the keys (scrub, corruption check, HashKV, archive) and a defragmentation hold back compactions.
  They do so under a ``Hold``.
- A compaction's own hash reads all keys before anything is freed. It gives way earlier, because the next
  compaction has a hash again.
- Long reads, RangeStream among them, and watchers that catch up hold back compactions, too. They are the work
  of clients, so they never give way. A read does not wait for its client, and watchers get a few seconds.
- A compaction holds back a defragmentation, Hash, and writes that find the quota full.
- A reader that a defragmentation has made begin again holds back the next defragmentation.
- Hashes take turns, and so do the exports for one kind of receiver. Only the scrub's hashes rest.
- The child processes of scrubs, backups, defragmentations and snapshots are limited in number. The scrub's
  process rests, and that of a member's snapshot follows its receiver. A backup is sent from a complete file.

These processes and the hashes of whole tables also keep a read transaction open. It makes the file grow, but
holds back nothing, because the quota does not count free pages.
"""

from collections import deque
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from math import inf
from typing import Final, final

from kvorum.base import limits
from kvorum.errors import UNKNOWN, EtcdError
from kvorum.runtime.timers import Timers, pause
from kvorum.storage.mvcc.store import Store
from kvorum.telemetry.logging import Logger
from kvorum.telemetry.problems import Problems

ATTEMPTS: Final = 5
"""How often a job begins. If it never fits between two compactions, more attempts would only add load."""
GRACE_SECONDS: Final = 2.0
"""How long jobs may still hold a compaction at a nearly full quota, so that short ones finish under any load.
It leaves the compaction most of ``QUOTA_WAIT_SECONDS``."""
FULL_SHARE: Final = 0.95
"""The use at which the quota is nearly full. A lasting use above it pages an operator."""
LEAD_SECONDS: Final = 2.0
"""How long before that jobs give way if writes cannot wait. A compaction frees nothing at first."""
NEXT_COMPACTION_SECONDS: Final = 5.0
"""How long a job waits for the proposal of a compaction near the quota. With much live data, none comes."""
LONG_WAIT_SECONDS: Final = 600.0
"""A wait that is a problem. A job that hurries reads the largest database in less time."""

_PROBLEM: Final = "job-waiting"
_GIVES_WAY: Final = "a job gives way to a compaction, because the quota is near"

type RunOrStop = Callable[[Callable[[], None]], None]
"""Runs a part of the member's work, and stops the member if that fails."""


class GaveWayError(Exception):
    """The job must drop its work, because writes need a compaction."""


@final
class Hold:
    """A job's claim that the compactions after ``revision`` wait."""

    def __init__(self, job: str, revision: int) -> None:
        self.job: Final = job
        self.revision: Final = revision
        self.must_give_way = False
        self.let_go: Callable[[], None] = lambda: None
        """Called when the job must give way. A job sets it if its next ``check`` may be far off."""

    def check(self) -> None:
        if self.must_give_way:
            raise GaveWayError


@final
class Precedence:
    """Applies the rule on one member. The slices of a compaction drive it, so it is idle without one."""

    def __init__(
        self, store: Store, timers: Timers, quota_bytes: int, problems: Problems, log: Logger
    ) -> None:
        self._store: Final = store
        self._timers: Final = timers
        self._quota_bytes: Final = quota_bytes
        self._problems: Final = problems
        self._log: Final = log
        self._holds: Final[list[Hold]] = []
        self._finished = store.compactions.finished_revision
        """The compaction before the one that the next four fields describe."""
        self._urgent_bytes = 0
        """The use of the quota at which the compaction becomes urgent, or 0 until the use is measured."""
        self._urgent_since = inf
        self._give_way_at = inf
        self._sizes: Final[deque[tuple[float, int]]] = deque()
        """Times within ``LEAD_SECONDS``, each with the use of the quota."""
        self._waits: Final[dict[object, tuple[float, str]]] = {}
        """When each wait becomes a problem, and its description, oldest first."""
        self._has_timer = False
        self.can_writes_wait: Callable[[], bool] = lambda: False
        """Whether the member compacts near its quota, so that a full one delays writes and fails none."""
        self.is_stopped = False
        """Whether the store is about to be closed."""

    async def until_finished[T](self, attempt: Callable[[int], Awaitable[T]]) -> T:
        """Run a job, and again if it gives way. It gets the number of earlier attempts. Raises EtcdError."""
        for number in range(ATTEMPTS):
            if number:
                await self.wait_for_space()
            with suppress(GaveWayError):
                return await attempt(number)
        raise EtcdError(
            UNKNOWN,
            f"gave way to a compaction {ATTEMPTS} times, because writes fill the quota faster than this job"
            " runs; raise --quota-backend-bytes",
        )

    async def wait_for_space(self) -> None:
        """Return when a job that begins again has the most time.

        A compaction that was held back frees nothing that was written meanwhile, so another one may be due
        at once. Later ones are not awaited, because they may follow each other without end.
        """
        store, now = self._store, self._timers.time
        held, near_bytes = store.compact_revision, int(self._quota_bytes * limits.NEAR_QUOTA_START_SHARE)
        with self.waiting("a job waits for compactions before it begins again"):
            await self._wait_while(lambda: store.compactions.finished_revision < held)
            if self.can_writes_wait():
                end = now() + NEXT_COMPACTION_SECONDS
                await self._wait_while(
                    lambda: (
                        store.compact_revision == held
                        and now() < end
                        and store.backend.quota_used_bytes >= near_bytes
                    )
                )
            following = store.compact_revision
            await self._wait_while(lambda: store.compactions.finished_revision < following)

    async def _wait_while(self, condition: Callable[[], bool]) -> None:
        while not self.is_stopped and not self._store.compactions.fault and condition():
            await pause(self._timers, limits.HASH_POLL_SECONDS)

    @contextmanager
    def holding(self, job: str) -> Iterator[Hold]:
        """Put a job under the rule while it holds back the compactions that are requested from now on."""
        hold = Hold(job, self._store.compact_revision)
        self._holds.append(hold)
        try:
            yield hold
        finally:
            self._holds.remove(hold)
            self._end_wait(hold)

    @property
    def must_hurry(self) -> bool:
        return any(hold in self._waits for hold in self._holds)

    @property
    def is_urgent(self) -> bool:
        """Whether writes need the oldest compaction, which then hurries as well.

        They do once they have used half of the space that was free at its start. The other half is for the
        time that the compaction itself takes.
        """
        return self._urgent_since < inf

    def make_urgent(self) -> None:
        """Note that writes wait for the oldest compaction, or soon will."""
        self._give_way_in(GRACE_SECONDS)

    def _give_way_in(self, seconds: float) -> None:
        now = self._timers.time()
        self._urgent_since = min(self._urgent_since, now)
        self._give_way_at = min(self._give_way_at, now + seconds)

    def _note_use(self, used: int) -> None:
        now, sizes, quota = self._timers.time(), self._sizes, self._quota_bytes
        self._urgent_bytes = self._urgent_bytes or (used + quota) // 2
        if used >= self._urgent_bytes:
            self._urgent_since = min(self._urgent_since, now)
        sizes.append((now, used))
        growth = used - sizes[0][1]
        while sizes[0][0] < now - LEAD_SECONDS:
            sizes.popleft()
        if not self.can_writes_wait() and used + growth >= quota * FULL_SHARE:
            self._give_way_in(0)
        elif used >= quota * FULL_SHARE:
            self._give_way_in(GRACE_SECONDS)

    def after_slice(self) -> None:
        """Apply the rule after a slice of a compaction, also if that could do nothing.

        A hold delays only the compactions after its revision. So a job hurries as soon as any of them is
        requested, but gives way only if it blocks the oldest unfinished one: nothing else frees space sooner.
        """
        store, backend, quota = self._store, self._store.backend, self._quota_bytes
        if self._finished != store.compactions.finished_revision or not store.compactions.is_pending:
            self._finished = store.compactions.finished_revision
            self._urgent_bytes, self._urgent_since = 0, inf
            self._give_way_at = inf
            self._sizes.clear()
        if not store.compactions.is_pending or store.compactions.fault:
            return
        if 0 < quota < 2 * backend.size:  # a smaller file cannot be near the quota
            self._note_use(backend.quota_used_bytes)
        now = self._timers.time()
        is_overdue = now >= self._give_way_at
        if (is_overdue or now >= self._urgent_since + GRACE_SECONDS) and store.compactions.skip_hash():
            self._log.info(_GIVES_WAY, job="the compaction's hash")
        for hold in self._holds:
            if hold.revision < store.compact_revision and hold not in self._waits:
                self._begin_wait(hold, f"a compaction waits for {hold.job}")
            if is_overdue and hold.revision <= self._finished and not hold.must_give_way:
                self._log.info(_GIVES_WAY, job=hold.job)
                hold.must_give_way = True
                hold.let_go()

    @contextmanager
    def waiting(self, description: str) -> Iterator[None]:
        """Report a problem for as long as the block lasts beyond ``LONG_WAIT_SECONDS``."""
        key = object()
        self._begin_wait(key, description)
        try:
            yield
        finally:
            self._end_wait(key)

    def _begin_wait(self, key: object, description: str) -> None:
        self._waits[key] = self._timers.time() + LONG_WAIT_SECONDS, description
        self._report()

    def _end_wait(self, key: object) -> None:
        if self._waits.pop(key, None):
            self._report()

    def _report(self) -> None:
        now = self._timers.time()
        due, description = next(iter(self._waits.values()), (inf, ""))
        self._problems.update(_PROBLEM, description if due <= now else "")
        if now < due < inf and not self._has_timer:
            self._has_timer = True
            self._timers.call_later(due - now + 1, self._wake)  # a timer may fire slightly early

    def _wake(self) -> None:
        self._has_timer = False
        self._report()
