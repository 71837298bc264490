"""Runs the scrubs of one member, and acts on their findings.

The schedule follows the monotonic clock. The wall clock only carries it over a restart, so a step of that
clock moves at most one scrub. The members begin at different shares of the interval, and each keeps its
phase, also after a long stop and after ``kvorumctl scrub``.

A member whose data differs from that of a majority would give wrong answers. It sets
``Cause.WRONG_DATA``, which closes its API for keys, and it leads no longer. Its log is intact,
so it still votes and acknowledges entries, and the cluster's writes continue.

A member that cannot read its stored verdict is in doubt. It refuses the same calls, and all logins, until a
comparison gives a new verdict. Doubt is not reported as damage, so it starts no repair.
"""

import asyncio
import math
import time
from collections.abc import Awaitable, Callable
from typing import Final, NamedTuple, final

from kvorum.base import limits
from kvorum.config.settings import Config
from kvorum.errors import EtcdError
from kvorum.features.scrub import record
from kvorum.features.scrub.comparison import Agreement, PeerComparison
from kvorum.features.scrub.digests import PATH, Digests
from kvorum.features.scrub.files import FileCheck
from kvorum.features.scrub.pace import Pace
from kvorum.features.scrub.problems import KINDS
from kvorum.net.http1.server import HttpServer
from kvorum.raft.rawnode import RawNode
from kvorum.runtime.tasks import Tasks
from kvorum.runtime.timers import pause
from kvorum.server.checks.state_hash import USERS
from kvorum.server.integrity import WRONG_DATA, Cause
from kvorum.server.maintenance.peer_hashes import PeerRequests
from kvorum.server.node import Node
from kvorum.server.snapshots.transfer import SnapshotSource
from kvorum.storage.damage import DamageError
from kvorum.storage.layout import SCRUB_FILE
from kvorum.storage.wal.disk import Disk, OsDisk
from kvorum.storage.wal.wal import Wal
from kvorum.telemetry.logging import Logger, hex_id

_CHECK_SECONDS: Final = 60.0
_GRACE_SECONDS: Final = 600.0
"""The wait after a start for a scrub that is due, for each member before this one. Also the first retry."""
_DOUBT_SECONDS: Final = 30.0
"""The longest wait between two comparisons of a member in doubt. The first is an election timeout."""
_OVERDUE_INTERVALS: Final = 2
_OVERDUE_RESERVE_SECONDS: Final = 3600.0
"""Keeps a short interval from making each scrub overdue that takes a while."""
_FILES: Final = "files"
_COMPARISON: Final = "comparison"
_PROBLEMS: Final = ("scrub", "scrub-overdue", "scrub-file", "scrub-verdict", "members-differ")


class ScrubResult(NamedTuple):
    """The outcome of one scrub; ``proto/scrub.proto`` describes the fields."""

    damage: list[str]
    difference: str
    failures: list[str]
    records: int
    log_files: int
    equal_members: int
    seconds: float


@final
class Scrubber:
    """The scrubber of one member. Create it before the member serves, because it may have to refuse clients.

    Args:
        hand_over: transfers the leadership to another member.
        disk: in the simulator, the disk of the log and of the scrubber's own file.
    """

    def __init__(
        self,
        config: Config,
        node: Node,
        raft: RawNode,
        wal: Wal,
        client: PeerRequests,
        snapshots: SnapshotSource,
        hand_over: Callable[[], Awaitable[None]],
        log: Logger,
        *,
        disk: Disk | None = None,
        wall_clock: Callable[[], float] = time.time,
    ) -> None:
        self._node: Final = node
        self._snapshots: Final = snapshots
        self._hand_over: Final = hand_over
        self._log: Final = log
        self._disk: Final = disk or OsDisk(synced=not config.unsafe_no_fsync)
        self._wall_clock: Final = wall_clock
        self._now: Final = node.timers.time
        self._interval: Final = float(config.scrub_interval.seconds)
        self._path: Final = config.member_path / SCRUB_FILE
        pace = Pace(node)
        self._digests: Final = Digests(node, pace, time.perf_counter if disk is None else self._now)
        self._files: Final = FileCheck(config, node, raft, wal, pace, disk)
        self._comparison: Final = PeerComparison(node, self._digests, client, log)
        self._tasks: Final = Tasks(log)
        self._running: asyncio.Task[ScrubResult] | None = None
        self._saving: Final = asyncio.Lock()
        self._is_saved = False
        self._due = self._not_before = self._unchecked_since = self._now()
        self._retry_at: float | None = None
        self._retry_seconds = _GRACE_SECONDS
        self._are_files_checked = self._has_succeeded = self._is_scheduled = False
        self._is_on = False
        """Whether the schedule runs."""
        self._outvoted = ""
        self._wrong_parts: tuple[str, ...] = ()
        self._doubt = ""
        """Why the stored verdict is unknown, until a comparison has given a new one."""
        self.last_seconds = 0.0
        self._suspected_at = -math.inf
        self._digests.when_suspected = self._suspected
        self.when_outvoted: Callable[[], None] = lambda: None
        """Called when the member begins to refuse clients, to end their open calls."""
        node.problems.add_kinds(KINDS)
        for kind in _PROBLEMS:  # so that the metric has each kind from the start
            self._node.problems.clear(kind)
        self._load()

    def install(self, http: HttpServer) -> None:
        """Serve digests on the peer port. As a long poll, a digest stops when its client has left."""
        http.route("GET", PATH, self._digests.answer, max_body_bytes=limits.PEER_PROBE_BYTES, long_poll=True)

    def last_success(self) -> int:
        """Return the Unix time at which the last complete scrub ended, or 0."""
        return round(self._on_wall_clock(self._unchecked_since)) if self._has_succeeded else 0

    def start(self) -> None:
        """Begin the schedule, once the member knows its cluster."""
        members = sorted(self._node.cluster.members)
        own = self._node.position.member_id
        place = 1 + sum(member < own for member in members)
        share = place / (len(members) + 1)
        if not self._is_scheduled:
            self._due += self._interval * share
        self._not_before = self._now() + min(_GRACE_SECONDS * place, self._interval * share)
        if self._doubt:
            if not self._node.cluster.others():  # before the first client calls
                self._set_verdict()
            self._tasks.spawn(self._resolve_doubt())
        if self._wrong_parts:
            self._tasks.spawn(self._avoid_leading())
            self._start_scrub()
        self._is_on = self._interval > 0
        if self._is_on:
            self._tasks.spawn(self._follow_schedule())

    async def stop(self) -> None:
        self._digests.is_stopped, self._is_on = True, False
        await self._tasks.stop()

    async def run(self) -> ScrubResult:
        """Scrub now, or join the running scrub. Cancelling the call does not end the scrub."""
        while self._running is not None and self._are_files_checked:
            await asyncio.wait([self._running])  # it is a retry, which only compares
        self._are_files_checked = False
        return await asyncio.shield(self._start_scrub())

    async def verify_files(self) -> str:
        """Read all files now. Returns why they may not be a good copy, or an empty text."""
        *_, failure = await self._check_files()
        return self._node.damage.cause or self._doubt or failure

    # --- the schedule -------------------------------------------------------------------------------------

    async def _follow_schedule(self) -> None:
        interval = self._interval
        while True:
            await pause(self._node.timers, max(min(_CHECK_SECONDS, interval / 8), limits.HASH_POLL_SECONDS))
            now = self._now()
            if self._running is None and now >= max(self._due, self._not_before):
                self._are_files_checked = False
                self._start_scrub()
            elif self._running is None and self._retry_at is not None and now >= self._retry_at:
                self._start_scrub()
            age = now - self._unchecked_since
            is_overdue = age > _OVERDUE_INTERVALS * interval + _OVERDUE_RESERVE_SECONDS
            cause = f"no complete scrub for {age // 3600:.0f} hours"
            self._node.problems.update("scrub-overdue", cause if is_overdue else "")
            if not self._is_saved:
                await self._save()

    def _plan(self, began: float, *, needs_retry: bool) -> None:
        """Plan the next scrub after one has ended. An interrupted scrub therefore stays due."""
        now, interval = self._now(), self._interval
        if interval and began >= self._due:
            self._due += interval * (1 + (now - self._due) // interval)
        self._retry_at = now + self._retry_seconds if needs_retry else None
        self._retry_seconds = min(2 * self._retry_seconds, interval) if needs_retry else _GRACE_SECONDS

    def _on_wall_clock(self, moment: float) -> float:
        return self._wall_clock() + moment - self._now()

    def _load(self) -> None:
        try:
            stored = record.load(self._disk, self._path, hex_id(self._node.position.member_id))
        except (OSError, ValueError) as error:
            self._set_verdict(doubt=f"cannot read {self._path}: {error}")
            self._is_scheduled = True  # so a scrub is due
            return
        if stored is not None:
            wall, self._is_scheduled = self._wall_clock(), True
            if stored.due - wall <= self._interval:  # otherwise the clock or the interval was set back
                self._due += stored.due - wall
            self._unchecked_since -= max(wall - stored.unchecked_since, 0)
            self._has_succeeded = stored.has_succeeded
            self._set_verdict(stored.parts, stored.outvoted)

    async def _save(self) -> None:
        if self._doubt:  # the unreadable file carries the doubt over a restart
            return
        async with self._saving:
            due, since = map(self._on_wall_clock, (self._due, self._unchecked_since))
            member = hex_id(self._node.position.member_id)
            content = record.Record(
                member, due, since, self._has_succeeded, self._outvoted, self._wrong_parts
            )
            try:
                await asyncio.to_thread(record.save, self._disk, self._path, content)
            except (OSError, RuntimeError) as error:  # the second if no thread can start
                self._is_saved = False
                self._node.problems.update("scrub-file", str(error))
            else:
                self._is_saved = True
                self._node.problems.clear("scrub-file")

    # --- one scrub ----------------------------------------------------------------------------------------

    def _start_scrub(self) -> asyncio.Task[ScrubResult]:
        if self._running is None:
            self._running = self._tasks.spawn(self._scrub())
        return self._running

    async def _scrub(self) -> ScrubResult:
        began, is_retry = self._now(), self._are_files_checked
        self._log.info("starting a scrub", only_compares=is_retry)
        try:
            records, log_files, failure = (0, 0, "") if is_retry else await self._check_files()
            agreement = await self._compare()
            failures = [text for text in (failure, agreement.failure) if text]
            self._node.problems.update("scrub", "; ".join(failures))
            seconds = self._now() - began
            if not failures:
                self._unchecked_since, self._has_succeeded = self._now(), True
                self._node.problems.clear("scrub-overdue")
            if not is_retry:
                self.last_seconds = seconds
            self._plan(-math.inf if is_retry else began, needs_retry=bool(failures or agreement.difference))
            await self._save()
            self._are_files_checked = not failure
        finally:
            self._running = None
        damage, equal = self._node.damage.causes, agreement.equal_members
        result = ScrubResult(damage, agreement.difference, failures, records, log_files, equal, seconds)
        (self._log.warn if damage or failures or agreement.difference else self._log.info)(
            "finished a scrub", {name.replace("_", "-"): value for name, value in result._asdict().items()}
        )
        return result

    async def _check_files(self) -> tuple[int, int, str]:
        """Return the numbers of records and log files that were read, and why the check has failed."""
        try:
            found, failure = await self._files.run()
        except Exception as error:  # otherwise the scrub would fail unnoticed
            return 0, 0, f"cannot read the files: {_text_of(error)}"
        if found.faults:
            self._node.damage.found("; ".join(found.faults), source=_FILES)
        elif not failure:
            self._node.damage.clear(_FILES)
        return found.records, found.log_files, failure

    async def _compare(self) -> Agreement:
        try:
            agreement = await self._comparison.run()
        except DamageError as error:
            if not self._node.damage.cause:
                self._node.damage.found(error, source=_FILES)
            return Agreement()
        except Exception as error:  # as above
            return Agreement(failure=f"cannot compare with the other members: {_text_of(error)}")
        if agreement.parts:
            if not self._wrong_parts:
                self._tasks.spawn(self._avoid_leading())
            self._set_verdict(agreement.parts, agreement.outvoted)
        elif agreement.is_confirmed:
            self._set_verdict()
        if agreement.difference or not agreement.failure:
            self._node.problems.update("members-differ", agreement.difference)
        return agreement

    def _suspected(self) -> None:
        """Compare now, because only a member's own finding ends its wrong answers."""
        is_due = self._now() - self._suspected_at >= _GRACE_SECONDS
        if is_due and self._is_on and not self._wrong_parts:
            self._suspected_at = math.inf  # two members that differ must not wake each other without end
            self._tasks.spawn(self._compare_on_suspicion())

    async def _compare_on_suspicion(self) -> None:
        self._log.info("comparing the data, because another member has found a difference")
        agreement = await self._compare()
        self._suspected_at = self._now()
        if (agreement.difference or agreement.failure) and self._retry_at is None:
            self._retry_at = self._now() + _GRACE_SECONDS
        await self._save()

    async def _resolve_doubt(self) -> None:
        """Compare until there is a verdict, also without a schedule.

        The member hands over its leadership only between comparisons. They need a leader, and all members
        may be in doubt.
        """
        node, seconds = self._node, self._node.options.election_seconds
        while self._doubt:
            if node.position.is_leader:
                await self._hand_over()
            agreement = await self._compare()
            if self._doubt:
                obstacle = agreement.failure or agreement.difference or node.damage.cause
                self._node.problems.update("scrub-verdict", f"{self._doubt}; {obstacle}")
                await pause(node.timers, seconds)
                seconds = min(2 * seconds, _DOUBT_SECONDS)
        await self._save()

    def _set_verdict(self, parts: tuple[str, ...] = (), how: str = "", *, doubt: str = "") -> None:
        """Refuse what may be wrong. Without arguments, the member's data is right."""
        node = self._node
        self._wrong_parts, self._outvoted, self._doubt = parts, how, doubt
        node.position.integrity.update(Cause.WRONG_DATA, holds=bool(parts or doubt))
        node.position.integrity.update(Cause.WRONG_USERS, holds=USERS in parts or bool(doubt))
        self._snapshots.refusal = WRONG_DATA if parts or doubt else ""
        self._node.problems.update("scrub-verdict", doubt)
        if parts:
            cause = f"the database {node.store.backend.path} is wrong: {how}; the member refuses its clients"
            node.damage.found(cause, source=_COMPARISON)
            self.when_outvoted()
        else:
            node.damage.clear(_COMPARISON)

    async def _avoid_leading(self) -> None:
        """Hand over each leadership, because a leader sends its data to others and expires the leases.

        Also compare again after a repair of the v2 tree, which may have ended the difference.
        """
        node, replaced_at = self._node, 0
        while self._wrong_parts:
            if replaced_at != node.v2.replaced_at and self._running is None:
                replaced_at = node.v2.replaced_at
                self._start_scrub()
            if node.position.is_leader:
                await self._hand_over()
            await pause(node.timers, node.options.election_seconds)


def _text_of(error: Exception) -> str:
    return str(error) if isinstance(error, OSError | EtcdError) else repr(error)
