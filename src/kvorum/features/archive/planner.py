"""Decides what a member does for the archive. It is a state machine without input, output or clocks.

Committed entries are the same on all members, so any member may upload them, and two uploads of the same
entries do no harm. The archive therefore does not depend on who leads. The leader only has the shortest wait.
If it dies, cannot reach the store, or is a member of etcd, the next member's wait ends, and that member
continues at the same entry.

The member works in rounds: it lists its timeline, uploads changes if they are due, and then starts the
background jobs that are due. Each listing decides the state from the *tip*, the changes that reach furthest:

| state | the tip | the member's next upload |
|---|---|---|
| ``SEARCHING`` | is not known yet | none |
| ``FOLLOWING`` | is in the member's log, and another member wrote it | continues, after the others' turn |
| ``UPLOADING`` | was written by this member | continues at once |
| ``AFTER_GAP`` | is the one that the member noted, but the next entries are dropped | continues after a gap |
| ``DETACHED`` | is missing, or may be another cluster's | begins a new timeline beside the old one |

Waits use the monotonic clock. The wall clock can only hasten a full snapshot, or delay a removal.
"""

from dataclasses import dataclass
from enum import Enum, StrEnum
from math import inf
from typing import Final, NamedTuple, final

from kvorum.features.archive import limits
from kvorum.features.archive.names import NO_DIGEST, ChangesFile, ClockStep, FullSnapshot, Mark
from kvorum.features.archive.retention import Retention
from kvorum.runtime.backoff import backoff

# These times are multiples of ``--archive-max-lag``.
_LEADER_WAIT: Final = 0.4
"""The age at which the leader uploads changes, and the pause after a failed round."""
_FOLLOWER_WAIT: Final = 0.6
_RANK_WAIT: Final = 0.1
"""Each follower waits this much longer than the one before, so that one of them takes over, not all."""
_GAP_WAIT: Final = 2.0
"""The turn of each member to continue a timeline, before another accepts a gap or begins a new one."""
_SNAPSHOT_WAIT: Final = 6.0
"""The turn of each member to upload a missing snapshot, while no changes arrive."""
_PATIENCE: Final = 12.0
"""After this time, a round that has not ended or a snapshot that is long overdue counts as a failure."""
_HASH_WAIT: Final = 12.0
"""The least time between two hashes of the store, unless a snapshot needs one."""
_IDLE_WAIT: Final = 60.0
"""How often an idle member checks that the archive is still there."""

_PAUSE_PER_HASH_STEP_SECONDS: Final = 0.2
"""A large store is hashed less often. A step takes 1 to 2 ms, so hashing takes at most 1% of a CPU."""
_TAKEOVER_SHARE: Final = 1 / 12
"""A member's turn for a snapshot while changes do arrive, as a share of ``--archive-snapshot-interval``."""
_LONGEST_PAUSE_SECONDS: Final = 600.0
"""Background jobs are retried with a growing pause, because each attempt is costly."""
_LONGEST_IDLE_SECONDS: Final = 300.0
"""The limit of ``_IDLE_WAIT``, which the default lag reaches."""
_FUTURE_MS: Final = 60_000
"""A snapshot whose time is further in the future has an unknown age, so the next one is due."""


class State(Enum):
    """The member's relation to the archive; see the table above."""

    SEARCHING = "searching"
    FOLLOWING = "following"
    UPLOADING = "uploading"
    AFTER_GAP = "after a gap"
    DETACHED = "detached"


class Work(StrEnum):
    """A kind of work. ``LISTING`` and ``CHANGES`` make a round, and the others run beside the rounds."""

    LISTING = "listing"
    CHANGES = "changes"
    SNAPSHOT = "snapshot"
    RETENTION = "retention"
    HASH = "hash"
    CLOCK = "clock"


@dataclass(frozen=True)
class Schedule:
    """The flags ``--archive-*`` that are times. A retention of 0 keeps everything."""

    max_lag_seconds: float
    snapshot_seconds: float
    retention_seconds: float


class Situation(NamedTuple):
    """The member at the moment of a decision."""

    now: float
    wall_ms: int
    rank: int
    """0 for the leader, and 1, 2 and so on for the others."""
    members: int
    first_kept: int
    """The index of the oldest entry that the member can still upload."""
    waiting_since: float | None
    """When the oldest change was applied that the archive lacks."""
    kept_bytes: int
    limit_bytes: int
    clock_step: ClockStep | None = None
    """What the archive does not know yet about a step of the member's clock."""
    repaired_at: int = 0
    """The entry at which the member has replaced its v2 tree. An earlier snapshot may have the wrong one."""


class TimelineListing(NamedTuple):
    """What a member has seen of a timeline."""

    timeline: str
    tip: ChangesFile | None
    snapshots: list[FullSnapshot]


class NotedTip(NamedTuple):
    """The last tip that a member has found in its own log. It outlasts a restart."""

    timeline: str
    mark: Mark


class ListTimeline(NamedTuple):
    """List a timeline from its known tip on. Without ``known``, search all timelines of the cluster."""

    known: TimelineListing | None


class UploadChanges(NamedTuple):
    """Upload the entries after the tip of ``known``. After a gap or in a new timeline, upload the newest."""

    known: TimelineListing | None
    is_gap: bool = False


class UploadSnapshot(NamedTuple):
    timeline: str


class RemoveExpired(NamedTuple):
    """Remove what only the moments before a snapshot need."""

    timeline: str
    kept: FullSnapshot


class RecordHash(NamedTuple):
    """Upload a hash of the member's store, with which a drill can check a restore."""

    timeline: str


class RecordClockStep(NamedTuple):
    """Record that the times of some entries are in doubt."""

    timeline: str
    step: ClockStep


type Action = ListTimeline | UploadChanges | UploadSnapshot | RemoveExpired | RecordHash | RecordClockStep
JOB_OF: Final[dict[type, Work]] = {
    ListTimeline: Work.LISTING,
    UploadChanges: Work.CHANGES,
    UploadSnapshot: Work.SNAPSHOT,
    RemoveExpired: Work.RETENTION,
    RecordHash: Work.HASH,
    RecordClockStep: Work.CLOCK,
}


@dataclass
class _Attempts:
    began: float | None = None
    """When the running attempt began."""
    failures: int = 0
    """The failures in a row, of which the last one had ``cause``."""
    cause: str = ""
    not_before: float = -inf


class _Step(Enum):
    """What a round does next."""

    LIST = 1
    UPLOAD = 2
    START_JOBS = 3


def enough_bytes(at: Situation) -> int:
    """Return the size from which the member uploads its changes without a wait."""
    return at.limit_bytes // 2 if at.rank else min(limits.ARCHIVE_FILE_BYTES, at.limit_bytes // 4)


def _wait_of(at: Situation) -> float:
    """Return the age at which the member uploads changes."""
    if at.kept_bytes >= enough_bytes(at):
        return 0
    return _FOLLOWER_WAIT + at.rank * _RANK_WAIT if at.rank else _LEADER_WAIT


@final
class Planner:
    """Call ``decide`` often, run its actions, and report the end of each with ``ended``."""

    def __init__(self, schedule: Schedule, note: NotedTip | None, now: float) -> None:
        self.state = State.SEARCHING
        self.note = note
        self.listing: TimelineListing | None = None
        self.unprotected_since: float | None = now
        """Since when the newest changes lack a snapshot, so that they cannot be restored."""
        self._schedule: Final = schedule
        self._retention: Final = Retention(schedule.retention_seconds, schedule.snapshot_seconds)
        self._idle_seconds: Final = min(_IDLE_WAIT * schedule.max_lag_seconds, _LONGEST_IDLE_SECONDS)
        self._jobs: Final = {job: _Attempts() for job in Work}
        self._step = _Step.LIST
        self._listed_at = -inf
        """When the last successful listing began."""
        self._unconfirmed_since: float | None = None
        """When this member uploaded changes, unless a listing has followed."""
        self._quiet_since = inf
        """Since when rounds have worked, and have shown no upload of another member."""
        self._unlisted_at: float | None = None
        """When a listing lacked even the first file of the timeline that this member had just begun."""
        self._snapshot: FullSnapshot | None = None
        """The newest snapshot after the last gap."""
        self._snapshot_seen_at = now
        self._snapshot_due_at = inf
        self._damaged: Final[list[FullSnapshot]] = []
        self._hashed_entry = 0
        self._hash_due_at = -inf
        self._has_taken_snapshot = False
        """Whether this member has completed a snapshot since its last hash."""

    @property
    def is_attached(self) -> bool:
        """Whether the member can continue at the tip."""
        return self.state in (State.FOLLOWING, State.UPLOADING)

    # --- decisions ---------------------------------------------------------------------------------------

    def decide(self, at: Situation) -> list[Action]:
        """Return the actions to start now."""
        if self._jobs[Work.LISTING].began is not None or self._jobs[Work.CHANGES].began is not None:
            return []
        actions: list[Action] = []
        if self._step is _Step.UPLOAD:
            self._step = _Step.START_JOBS
            actions = self._due_upload(at)
        if self._step is _Step.START_JOBS and not actions:
            self._step = _Step.LIST
            due = self._due_jobs(at)  # also after a failed upload, because the store may be full
            actions = [one for one in due if self._listed_at > self._jobs[JOB_OF[type(one)]].not_before]
            is_busy = self.state is State.UPLOADING and self._has_due_changes(at)
            pause = _LEADER_WAIT if self._jobs[Work.CHANGES].failures else 0 if is_busy else _RANK_WAIT
            self._jobs[Work.LISTING].not_before = at.now + pause * self._schedule.max_lag_seconds
        elif self._step is _Step.LIST and self._needs_round(at):
            actions = [ListTimeline(self.listing if self.is_attached else None)]
        for action in actions:
            self._jobs[JOB_OF[type(action)]].began = at.now
        return actions

    def rests_until(self, at: Situation) -> float:
        """Return a time before which no action is due and no job fails, unless the situation changes."""
        if not self.is_attached or self._step is not _Step.LIST or self.unprotected_since is not None:
            return at.now
        for job in self._jobs.values():
            if job.began is not None or job.failures or at.now <= job.not_before:
                return at.now
        lag = self._schedule.max_lag_seconds
        return min(
            inf if at.waiting_since is None else at.waiting_since + _wait_of(at) * lag,
            inf if self._unconfirmed_since is None else self._unconfirmed_since + lag,
            inf if self._hash_due_at <= at.now else self._hash_due_at,
            self._snapshot_due_at,
            self._retention.next_expiry(at.now),
            self._listed_at + self._idle_seconds,
        )

    def _needs_round(self, at: Situation) -> bool:
        if at.now < self._jobs[Work.LISTING].not_before:
            return False
        if self._has_due_changes(at) or self._due_jobs(at) or self._jobs[Work.LISTING].failures:
            return True
        if self.unprotected_since is not None:
            return self._has_waited(at, self._listed_at, _LEADER_WAIT)
        # One more listing after the last upload shows whether a copy of this member has written beside it.
        is_unconfirmed = self._has_waited(at, self._unconfirmed_since, 1)
        return is_unconfirmed or at.now - self._listed_at >= self._idle_seconds

    def _has_waited(self, at: Situation, since: float | None, lags: float) -> bool:
        return since is not None and at.now - since >= lags * self._schedule.max_lag_seconds

    def _has_due_changes(self, at: Situation) -> bool:
        return self._has_waited(at, at.waiting_since, _wait_of(at))

    def _due_upload(self, at: Situation) -> list[Action]:
        self._detach_if_dropped(at)
        if self.is_attached:
            is_turn = self.state is State.UPLOADING or self._has_waited(
                at, self._quiet_since, at.rank * _RANK_WAIT
            )
            return [UploadChanges(self.listing)] if is_turn and self._has_due_changes(at) else []
        is_gap = self.state is State.AFTER_GAP
        if self._unlisted_at is not None and not self._has_waited(at, self._unlisted_at, _PATIENCE):
            return []  # a store that lists nothing would get a timeline in each round
        # A new timeline beside an old one comes last, after each member's turn for a gap.
        turn = 1 + at.rank + (at.members if self.listing and not is_gap else 0)
        if at.members == 1 or self._has_waited(at, self._quiet_since, turn * _GAP_WAIT):
            return [UploadChanges(self.listing if is_gap else None, is_gap)]
        return []

    def _due_jobs(self, at: Situation) -> list[Action]:
        if self.listing is None or self.state is State.DETACHED:
            return []
        due: list[Action] = []
        if self.is_attached and self._is_snapshot_turn(at) and not self._jobs[Work.CHANGES].failures:
            due.append(UploadSnapshot(self.listing.timeline))
        # Members that only follow leave the removal to the uploader and the leader, unless they must retry.
        may_remove = self.state is not State.FOLLOWING or not at.rank or self._jobs[Work.RETENTION].failures
        if may_remove and (kept := self._retention.due(at.now)):
            due.append(RemoveExpired(self.listing.timeline, kept))
        if self.is_attached and self._is_hash_due(at) and not self._jobs[Work.CHANGES].failures:
            due.append(RecordHash(self.listing.timeline))
        if at.clock_step is not None:
            due.append(RecordClockStep(self.listing.timeline, at.clock_step))
        jobs = [self._jobs[JOB_OF[type(action)]] for action in due]
        return [
            one for one, job in zip(due, jobs, strict=True) if job.began is None and at.now > job.not_before
        ]

    def _is_snapshot_turn(self, at: Situation) -> bool:
        """Return whether a snapshot is due, and this member's turn for it has come."""
        if self._snapshot is not None and self._snapshot.position.mark.entry < at.repaired_at:
            return True
        late, turn = at.now - self._snapshot_due_at, 1 + at.rank
        if late < 0 or self.state is State.UPLOADING or self._jobs[Work.SNAPSHOT].failures:
            return late >= 0
        if self._snapshot is None and self._has_waited(at, self._quiet_since, turn * _SNAPSHOT_WAIT):
            return True
        # The member that uploads the changes may be unable to export its database.
        lag, interval = self._schedule.max_lag_seconds, self._schedule.snapshot_seconds
        return late >= turn * max(_SNAPSHOT_WAIT * lag, _TAKEOVER_SHARE * interval)

    def _is_hash_due(self, at: Situation) -> bool:
        """Return whether this member has uploaded a snapshot or changes that no hash of its own follows."""
        if self._jobs[Work.HASH].failures:
            return True
        is_uploader = self.state is State.UPLOADING
        if self._snapshot is None or self.note is None or not (is_uploader or self._has_taken_snapshot):
            return False
        is_new = is_uploader and self.note.mark.entry > self._hashed_entry and at.now >= self._hash_due_at
        return is_new or self._snapshot.position.mark.entry > self._hashed_entry

    def failures(self, at: Situation) -> dict[Work, str]:
        causes = {job: attempts.cause for job, attempts in self._jobs.items() if attempts.failures}
        patience = _PATIENCE * self._schedule.max_lag_seconds
        for job in (Work.LISTING, Work.CHANGES):
            if self._has_waited(at, self._jobs[job].began, _PATIENCE):
                causes.setdefault(
                    job,
                    f"the archive's storage has not responded for more than {patience:g} s,"
                    " or this member's disk stalls",
                )
        # This follows from the names alone, so it also shows a snapshot that hangs or ends the process.
        last, interval = self._snapshot, self._schedule.snapshot_seconds
        is_old = last is not None and at.wall_ms - last.position.time_ms >= 2000 * interval
        if last is not None and is_old and at.now - self._snapshot_due_at >= patience:
            causes.setdefault(Work.SNAPSHOT, f"no member has completed one since {last.position}")
        return causes

    # --- events ------------------------------------------------------------------------------------------

    def listed(self, at: Situation, listing: TimelineListing | None, is_own: bool) -> None:
        """Take a listing. ``is_own`` says that its tip is new, and is an entry in the member's log."""
        if listing is not None:
            listing = listing._replace(
                snapshots=[one for one in listing.snapshots if one not in self._damaged]
            )
        tip = listing.tip if listing else None
        is_unchanged = self.is_attached and self.listing is not None and tip == self.listing.tip
        former = self.listing.tip if self.listing and self._unconfirmed_since is not None else None
        if tip is None and former is not None and former.after.digest == NO_DIGEST:
            self._unlisted_at = at.now
        self.listing, began = listing, self._jobs[Work.LISTING].began
        self._listed_at, self._unconfirmed_since = at.now if began is None else began, None
        if is_own:
            self.state, self._quiet_since = State.FOLLOWING, inf
            self._forget(Work.CHANGES)
        elif not is_unchanged:
            self._detach()
        self._note_tip()
        self._detach_if_dropped(at)
        self._quiet_since = min(self._quiet_since, at.now)
        self._retention.listed(listing.snapshots if listing else [], at.now, at.wall_ms)
        if self._retention.due(at.now) is None or self.state is State.DETACHED:
            self._forget(Work.RETENTION)
        if at.clock_step is None:
            self._forget(Work.CLOCK)
        self._plan_snapshot(at)

    def uploaded(self, at: Situation, timeline: str, changes: ChangesFile) -> None:
        """Take the changes that this member has written."""
        snapshots = self.listing.snapshots if self.listing and self.listing.timeline == timeline else []
        if not snapshots:
            self._retention.listed([], at.now, at.wall_ms)
        self.state, self.listing = State.UPLOADING, TimelineListing(timeline, changes, snapshots)
        self._unconfirmed_since = at.now
        self._note_tip()
        self._plan_snapshot(at)

    def found_damaged(self, snapshot: FullSnapshot) -> None:
        """Ignore a snapshot from the next listing on. So the one before it stays, and a new one is due."""
        self._damaged.append(snapshot)

    def hashed(self, now: float, entry: int, steps: int) -> None:
        """Take the hash that this member has written: the index of its entry, and the steps that it took."""
        pause = max(_HASH_WAIT * self._schedule.max_lag_seconds, steps * _PAUSE_PER_HASH_STEP_SECONDS)
        self._hashed_entry, self._hash_due_at = entry, now + pause
        self._has_taken_snapshot = False

    def ended(self, now: float, action: Action, cause: str | None) -> None:
        """Take the end of an action. ``cause`` is None after a success, and "" if there was no quorum."""
        job = JOB_OF[type(action)]
        attempts, lag = self._jobs[job], self._schedule.max_lag_seconds
        attempts.began = None
        if cause is None:
            attempts.failures = 0
        elif cause:
            attempts.failures, attempts.cause = attempts.failures + 1, cause
        if job in (Work.LISTING, Work.CHANGES):
            if cause is not None:
                self._quiet_since = inf  # this member may have missed an upload, so its wait begins anew
                self._jobs[Work.LISTING].not_before = now + _LEADER_WAIT * lag
            elif job is Work.LISTING:
                self._step = _Step.UPLOAD
            return
        pause = 0.0 if cause is None else backoff(max(0, attempts.failures - 1), lag, _LONGEST_PAUSE_SECONDS)
        attempts.not_before = now + pause
        if cause is None and isinstance(action, RemoveExpired):
            self._retention.removed_before(action.kept)
        if cause is None and job is Work.SNAPSHOT:
            self._has_taken_snapshot = True

    def _forget(self, job: Work) -> None:
        """End a job's failure, because another member or job has done the work."""
        self._jobs[job].failures = 0

    def _note_tip(self) -> None:
        if self.is_attached and self.listing and self.listing.tip:
            self.note = NotedTip(self.listing.timeline, self.listing.tip.end.mark)

    def _detach_if_dropped(self, at: Situation) -> None:
        if self.is_attached and self.note and at.first_kept > self.note.mark.entry + 1:
            self._detach()

    def _detach(self) -> None:
        if self.is_attached:
            self._quiet_since = inf
        seen = self.listing
        is_noted = seen and seen.tip and self.note == NotedTip(seen.timeline, seen.tip.end.mark)
        self.state = State.AFTER_GAP if is_noted else State.DETACHED

    def _plan_snapshot(self, at: Situation) -> None:
        """Find the newest usable snapshot, and when the next one is due."""
        seen = self.listing if self.is_attached else None
        tip = seen.tip if seen else None
        last = seen.snapshots[-1] if seen and seen.snapshots else None
        # No changes lead across a gap, so a snapshot from before it protects nothing after it.
        if last is not None and (tip is None or last.position.mark.entry <= tip.base):
            last = None
        if last != self._snapshot or tip is None:
            self._snapshot, self._snapshot_seen_at, self._snapshot_due_at = last, at.now, inf
            self._forget(Work.SNAPSHOT)
        due_at = inf if tip is None else at.now
        if last is not None and tip is not None:
            self.unprotected_since = None
            age_ms, interval = at.wall_ms - last.position.time_ms, self._schedule.snapshot_seconds
            if tip.end.mark.entry <= last.position.mark.entry:
                due_at = inf  # nothing has changed since the snapshot
            elif age_ms > -_FUTURE_MS:
                # Whatever the clocks say, the snapshot existed when this member first saw it.
                due_at = max(at.now, min(self._snapshot_seen_at, at.now - age_ms / 1000) + interval)
        elif self.unprotected_since is None:
            self.unprotected_since = at.waiting_since or at.now
        self._snapshot_due_at = min(self._snapshot_due_at, due_at)
