"""Runs the real archiver on each member, while the store fails and the wall clocks step.

The checks are these. No removal takes a moment that should still be retained. After the storm, one lasting
fault of the store shows as a problem of a member, and a full store loses its expired files. Once the store is
repaired, all problems end and the archive restores the members' state. A search for a time, which reads only
a few files, selects what the times of all files give.
"""

import asyncio
import os
import random
from bisect import bisect_right
from collections.abc import Awaitable, Callable, Sequence
from contextlib import nullcontext, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final, final

from kvorum.base.time_search import crossings
from kvorum.errors import EtcdError
from kvorum.features.archive import names
from kvorum.features.archive.archiver import ArchiveOptions, Archiver
from kvorum.features.archive.batches import batches_in
from kvorum.features.archive.catalogue import ArchivedTimeline, Target
from kvorum.features.archive.errors import ArchiveError
from kvorum.features.archive.files import TimelineFiles
from kvorum.features.archive.planner import Schedule, Work
from kvorum.features.archive.restore import moments, replay
from kvorum.features.archive.surroundings import Surroundings
from kvorum.server.clocks.wall_clock import ClockReading, WallClock
from kvorum.sim.parts import silent_log
from kvorum.sim.platform.machine import START_OF_TIME
from kvorum.sim.trace import ViolationError
from kvorum.storage.mvcc.store import Store
from tests.sim.storms.platform.archive_store import REFUSALS, SimulatedStore

if TYPE_CHECKING:
    from kvorum.sim.member import Running
    from tests.sim.storms.cluster import StormCluster
    from tests.sim.storms.member import StormMember

CHECKER: Final = "archive"
SCHEDULE: Final = Schedule(max_lag_seconds=0.5, snapshot_seconds=3.0, retention_seconds=12.0)
CLOCK_ERRORS: Final = (8 * 3600.0, -8 * 3600.0, 365 * 86400.0, -START_OF_TIME)
_FAULT_SECONDS: Final = 2.0
"""The average length of a fault, and of the time between two."""
_PATIENCE_SECONDS: Final = 90.0
"""The time within which the members must react to a lasting fault, and to its end."""
_SEARCHES: Final = 20


@final
class SimulatedArchive:
    """The archive of one run."""

    def __init__(self, cluster: StormCluster, dice: random.Random) -> None:
        self._cluster: Final = cluster
        self._dice: Final = dice
        self.store: Final = SimulatedStore(dice, self._check_removal)
        self._archivers: Final[dict[str, Archiver]] = {}
        self._clock_errors: Final[dict[str, float]] = {}
        self._written_ms: Final[dict[str, int]] = {}
        self._calm: Final = asyncio.Event()
        self._times: Final = [0.0]
        self._revisions: Final = [1]
        """By the index of an entry: when it was first applied, and the revision after it."""

    # --- the members --------------------------------------------------------------------------------------

    def _wall_seconds(self, member: StormMember) -> float:
        return member.machine.wall_seconds() + self._clock_errors.get(member.name, 0.0)

    def attach(self, member: StormMember, running: Running) -> None:
        """Give a member its archiver, before its node starts."""
        loop = self._cluster.loop
        clock = WallClock(silent_log(), lambda: self._wall_seconds(member), lambda: loop.now)
        confirmed: list[ClockReading | None] = [None]
        note = Path(member.machine.directory, "archive-history")
        archiver = self._archivers[member.name] = Archiver(
            self.store,
            ArchiveOptions(SCHEDULE, note, self._written_ms.get(member.name, 0)),
            silent_log(),
            node=running.node,
            raft=running.parts.raft,
            source=running.peers.peering.source,
            clock=clock,
            confirmed=lambda: confirmed[0],
            surroundings=Surroundings(
                self.store.run_in_thread, lambda size: self._dice.randbytes(size).hex()
            ),
        )

        async def run() -> None:
            await running.published.wait()
            if not member.stopping:
                archiver.start()
            while not member.stopping:  # as ``RevisionClock`` does
                asked = clock.read()
                with suppress(EtcdError):
                    await running.node.reader.linearizable_read()
                    confirmed[0] = asked
                await asyncio.sleep(1)

        running.process.create_task(run())

    async def stop(self, member: StormMember) -> None:
        """Stop a member's archiver in order."""
        await self._archivers[member.name].stop()

    def wrote_log(self, member: StormMember) -> None:
        """Record the time of a member's log file. The member has ended, and may have written to the last."""
        self._written_ms[member.name] = max(1, int(1000 * self._wall_seconds(member)))

    def applied(self, index: int) -> None:
        """Record the true time of an entry that the model has just applied."""
        assert index == len(self._times), "the model applies each entry once"
        self._times.append(self._cluster.loop.now)
        self._revisions.append(self._cluster.oracle.model.revision)

    # --- the faults ---------------------------------------------------------------------------------------

    async def cause_faults(self) -> None:
        """Let the store fail and a clock be wrong, again and again, until the storm is over."""
        cluster, dice = self._cluster, self._dice
        await asyncio.sleep(dice.expovariate(1 / _FAULT_SECONDS))
        while not cluster.is_closing:
            if dice.random() < 0.5:
                name, error = dice.choice(cluster.members).name, dice.choice(CLOCK_ERRORS)
                cluster.trace.fault(f"the clock of {name} steps by {error:.0f} s")
                self._clock_errors[name] = error
            self._break_store(dice.choice((*REFUSALS, "full", "slow", "silent", "")))
            await asyncio.sleep(dice.expovariate(1 / _FAULT_SECONDS))
            cluster.trace.fault("the archive's store and the clocks are repaired")
            self.store.repair()
            self._clock_errors.clear()
            await asyncio.sleep(dice.expovariate(1 / _FAULT_SECONDS))
        self._calm.set()

    def _break_store(self, fault: str) -> None:
        store = self.store
        if fault:
            self._cluster.trace.fault(f"the archive's store has the fault {fault}")
        if fault == "full":
            store.capacity_bytes = store.used_bytes
        elif fault == "slow":
            store.request_seconds = 2.0
        elif fault == "silent":
            store.loses_responses = True
        else:
            store.refused = fault

    # --- the checks ---------------------------------------------------------------------------------------

    def _check_removal(self, removed: Sequence[str]) -> None:
        """Check that a timeline keeps a snapshot from before the retention, or at most an interval later."""
        timeline = removed[0].partition("/")[0] if removed else ""
        if any(f"/{names.SNAPSHOTS}/" in name for name in removed):
            left = [name.partition("/")[2] for name in self.store.files.keys() - removed if timeline in name]
            oldest = [self._times[each.position.mark.entry] for each in names.snapshots_in(left)[:1]]
            age = self._cluster.loop.now - oldest[0] if oldest else 0.0
            age *= 1 + self._cluster.profile.clock_drift  # as the fastest monotonic clock measures it
            if age < SCHEDULE.retention_seconds - 2 * SCHEDULE.snapshot_seconds:
                # The archiver would take an error of this call for one of the store.
                self._cluster.loop.call_soon(
                    _fail, f"after a removal, the oldest snapshot is {age:.1f} s old"
                )

    async def check(self, put: Callable[[], Awaitable[object]]) -> None:
        """Search for times, and check the reaction to a lasting fault. The cluster must have settled."""
        await self._calm.wait()
        for member in self._cluster.members:  # a time server corrects the clocks at last
            member.machine.wall_error_seconds = 0.0
        await asyncio.sleep(SCHEDULE.max_lag_seconds)
        await self._until(self._is_up_to_date, "the archive does not recover from the storm")
        await self._until(self._has_recorded_steps, "a step of a clock is not recorded")
        self._check_times(self._timeline())
        snapshots = self._timeline().snapshots
        self._break_store(fault := self._dice.choice(("put", "blocks", "list", "full")))
        if fault == "full":
            self.store.capacity_bytes = 0
        await self._until(lambda: bool(self._problems()), f"no member reports the fault {fault}", put)
        if fault == "full" and len({each.position.mark for each in snapshots}) > 1:
            oldest = f"{self._timeline().files.name}/{snapshots[0].name}"
            if not self._cluster.profile.clock_steps:  # a clock that is behind delays each removal
                await self._until(lambda: oldest not in self.store.files, "a full store keeps expired files")
        self.store.repair()
        await self._until(self._is_up_to_date, f"the archive does not recover from the fault {fault}")

    async def _until(
        self, holds: Callable[[], bool], failure: str, act: Callable[[], Awaitable[object]] | None = None
    ) -> None:
        deadline = self._cluster.loop.now + _PATIENCE_SECONDS
        while not holds():
            if self._cluster.loop.now > deadline:
                states = {one.name: self._archivers[one.name].planner.state.value for one in self._cluster.up}
                raise ViolationError(CHECKER, f"{failure}: {states} {self._problems()}")
            if act is not None:
                await act()
            await asyncio.sleep(1)

    def _problems(self) -> list[str]:
        kinds = {f"archive-{job.value}" for job in Work}
        problems = (each for one in self._cluster.up for each in one.require().node.problems.current())
        return [f"{each.kind}: {each.cause}" for each in problems if each.kind in kinds]

    def _is_up_to_date(self) -> bool:
        lags = [self._archivers[member.name].lag_seconds for member in self._cluster.up]
        return not self._problems() and min(lags, default=1) == 0

    def _has_recorded_steps(self) -> bool:
        return not any(self._archivers[member.name].clock_steps for member in self._cluster.up)

    def _timeline(self) -> ArchivedTimeline:
        archivers = (self._archivers[member.name] for member in self._cluster.up)
        note = min(archivers, key=lambda archiver: archiver.lag_seconds).planner.note
        assert note is not None, "a member without a lag has a timeline"
        files = TimelineFiles(self.store, note.timeline)
        return ArchivedTimeline(files, files.names())

    async def check_restores(self, directory: str) -> None:
        """Restore the last state."""
        await self._until(self._is_up_to_date, "the archive lacks the last changes")
        timeline, path = self._timeline(), os.path.join(directory, "restored")
        span = timeline.span_at(Target())
        if span is None or timeline.missing:
            raise ViolationError(CHECKER, f"{timeline.why_not(Target())} {timeline.missing}")
        try:
            replay.restore(timeline.files, span, Target(), Path(path), _silent_step, _fail)
        except ArchiveError as error:
            raise ViolationError(CHECKER, str(error)) from error
        store, live = Store.open(path, clock=lambda: 0.0), self._cluster.up[0].require().node.store
        try:
            live.compactions.finish()
            if (found := store.hash_kv()) != (expected := live.hash_kv()):
                raise ViolationError(CHECKER, f"the restore has {found}, and the members {expected}")
        finally:
            store.backend.abandon()

    def _check_times(self, timeline: ArchivedTimeline) -> None:
        if len(timeline.spans) > 1:
            return
        span, steps = timeline.spans[0], names.clock_steps_in(timeline.listed).values()
        entries, times = [span.start.mark.entry], [span.start.time_ms]
        for batch in (one for each in span.changes for one in batches_in(timeline.files.read(each.name))):
            if (mark := batch.last_mark()) and mark.entry > entries[-1]:
                entries.append(mark.entry)
                times.append(batch.time_ms)
        answered = 0
        for time_ms in self._dice.choices(times, k=_SEARCHES):
            with suppress(ArchiveError):
                entry = moments.find(timeline, Target(time_ms=time_ms)).target.entry
                jumps = [one.position.mark.entry for one in steps if one.from_ms <= time_ms < one.to_ms]
                skipped = {bisect_right(entries, one) - 1 for one in jumps}
                if -1 in skipped:  # the time in the snapshot's name may not show that step yet
                    skipped.add(0)
                places = crossings(times, time_ms, skipped)
                revisions = {self._revisions[entries[at]] for at in places if at >= 0}
                if revisions - {self._revisions[entry]}:
                    raise ViolationError(CHECKER, f"{time_ms} ms gives entry {entry}, not one of {revisions}")
                answered += 1
        self._cluster.trace.note(f"archive: {answered} of {_SEARCHES} times were found")


class _NoProgress:
    def add(self, amount: int = 1) -> None:
        """Do nothing: a simulated restore shows no progress."""


def _silent_step(_name: str, _total: int, _text: Callable[[int], str]) -> nullcontext[_NoProgress]:
    return nullcontext(_NoProgress())


def _fail(text: str) -> None:
    raise ViolationError(CHECKER, text)
