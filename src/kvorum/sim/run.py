"""Run one seed, from start to verdict.

    create the cluster -> storm (faults and workload) -> repair everything -> settle -> final requests

After the storm all members must come back, elect a leader, catch up and agree. Agreement means equal HashKV,
equal keys (those of the model) and equal membership. Every watcher must have received all its events, and
every lease without keep-alives must have expired. Then some runs restart a member under load
(``checkers/catching_up.py``).
"""

import asyncio
import logging
import os
import random
import shutil
import tempfile
import warnings
from collections.abc import Callable, Coroutine, Sequence
from contextlib import nullcontext
from dataclasses import dataclass
from typing import Any, Final, final

from kvorum.proto.rpc_pb2 import PutRequest, RangeRequest
from kvorum.runtime import garbage
from kvorum.sim import profile as profiles
from kvorum.sim.archiving import SimulatedArchive
from kvorum.sim.checkers import catching_up, linearizability, replaying
from kvorum.sim.checkers.model import message_of
from kvorum.sim.checkers.raft_invariants import raft_of
from kvorum.sim.clients import unusual
from kvorum.sim.clients.access import AccessClient
from kvorum.sim.clients.kv import SimulatedClient
from kvorum.sim.clients.leases import Holder, Inspector
from kvorum.sim.clients.locks import Locker
from kvorum.sim.clients.maintenance import Maintainer
from kvorum.sim.clients.users import ROOT, WORKER, Administrator
from kvorum.sim.clients.v2 import V2Client
from kvorum.sim.clients.v2_watches import V2Streams
from kvorum.sim.clients.watches import SimulatedWatcher
from kvorum.sim.cluster import SimulatedCluster
from kvorum.sim.faults.nemesis import Nemesis
from kvorum.sim.faults.self_repair import RepairFaults
from kvorum.sim.member import SimulatedMember
from kvorum.sim.platform.loop import DeadlockError, SimulatedLoop
from kvorum.sim.profile import Profile
from kvorum.sim.self_repair import failpoints
from kvorum.sim.small_steps import hasty_maintenance, small_limits, small_steps
from kvorum.sim.trace import HistoryLostError, ViolationError

SETTLE_SECONDS: Final = 40.0
"""Simulated time within which a repaired cluster must agree."""
SETTLE_SYNCS: Final = 100
"""The cluster also gets the time of so many syncs, because tiny Raft windows leave few entries for each."""

logging.getLogger("kvorum").addHandler(logging.NullHandler())

LAST_SYNC_SECONDS: Final = 0.02
LAST_PATIENCE_SECONDS: Final = 8.0
ALONE_SECONDS: Final = 3.0
"""How long clients use the surviving member after the cluster lost its majority."""
QUOTA_MARGIN_BYTES: Final = 64 * 1024
"""By how much a database may exceed its quota: requests in flight, deletions, and data other than keys."""

_MEMORY: Final = "/dev/shm"  # noqa: S108 - databases of a run; removed with it


@final
@dataclass(frozen=True)
class Verdict:
    """The result of one seed. ``checker`` is empty if the seed passed."""

    seed: int
    profile: Profile
    digest: str
    lines: int
    simulated_seconds: float
    operations: int
    entries: int
    steps: int
    starts: int
    messages: int
    terms: int
    snapshots: int
    checker: str = ""
    what: str = ""
    tail: tuple[str, ...] = ()
    exemptions: tuple[str, ...] = ()
    """Why a check was left out: for example ``history-lost`` or ``majority-lost``."""


def run(
    seed: int,
    profile: Profile | None = None,
    *,
    echo: Callable[[str], None] | None = None,
) -> Verdict:
    """Run one seed, with the seed's own profile unless another one is given."""
    return Run(seed, profile or profiles.draw(seed), echo).verdict()


class Run:
    """One run of one seed. A subclass can replace the storm with other work by overriding ``_run_phases``."""

    cluster_type: type[SimulatedCluster] = SimulatedCluster

    def __init__(self, seed: int, profile: Profile, echo: Callable[[str], None] | None) -> None:
        self._seed: Final = seed
        self._profile: Final = profile
        self._dice: Final = random.Random(f"kvorum {seed}")
        self._failure: BaseException | None = None
        self._loop: Final = SimulatedLoop(self._fail)
        memory = _MEMORY if os.path.isdir(_MEMORY) else None
        self.directory: Final = tempfile.mkdtemp(prefix="kvorum-sim-", dir=memory)
        self.cluster: Final = self.cluster_type(profile, self._dice, self.directory, self._loop, echo)
        self._nemesis: Final = Nemesis(self.cluster, random.Random(self._dice.random()))
        self.cluster.on_crash = self._nemesis.restart_later
        self._repairs: Final = RepairFaults(self.cluster, self._nemesis, random.Random(f"disks {seed}"))
        self.cluster.at_step = self._repairs.at_step
        self._clients: list[SimulatedClient] = []
        self._v2_steps: Final[dict[str, list[linearizability.Step]]] = {}
        self._v2_streams: V2Streams | None = None
        self._exemptions: tuple[str, ...] = ()

    def verdict(self) -> Verdict:
        """Run the seed and return its verdict."""
        with warnings.catch_warnings():
            if "no_memory" in self._profile.faults:  # it can run out just before a coroutine gets its task
                warnings.filterwarnings("ignore", "coroutine .* was never awaited")
            return self._run()

    def _run(self) -> Verdict:
        state = random.getstate()
        random.seed(self._seed)  # the watch hub's jitter uses the global generator
        failure: BaseException | None = None
        try:
            self._run_loop()
        except (ViolationError, AssertionError, DeadlockError) as error:
            failure = error
        finally:
            random.setstate(state)
            failure = self._failure or failure
            self._cancel_calls()
            for member in self.cluster.members:
                member.erase()
            shutil.rmtree(self.directory, ignore_errors=True)
            self._loop.close()
            garbage.collect_all()  # without it, a thousand runs take gigabytes
        if isinstance(failure, HistoryLostError):
            self.cluster.trace.note(f"done: {failure}")
            failure, self._exemptions = None, ("history-lost",)
        if failure is not None and not isinstance(failure, ViolationError):
            failure = ViolationError("program", repr(failure)).with_traceback(failure.__traceback__)
        return self._make_verdict(failure)

    def _run_loop(self) -> None:
        with (
            small_steps() if self._profile.small_steps else nullcontext(),
            small_limits() if self._profile.small_limits else nullcontext(),
            hasty_maintenance() if self._profile.care else nullcontext(),
            failpoints(self.cluster.at_step) if self._profile.self_repair else nullcontext(),
        ):
            self._loop.run_until_complete(self._guarded())

    def _cancel_calls(self) -> None:
        """Cancel the tasks of unanswered calls. All members have ended before."""
        for member in self.cluster.members:
            if member.process is not None:
                member.process.end()
        self._loop.cancel_tasks()

    def _make_verdict(self, failure: ViolationError | None) -> Verdict:
        cluster = self.cluster
        return Verdict(
            seed=self._seed,
            profile=self._profile,
            digest=cluster.trace.digest,
            lines=cluster.trace.lines,
            simulated_seconds=self._loop.now,
            operations=len(cluster.oracle.operations),
            entries=cluster.oracle.model.index,
            steps=cluster.raft_checker.steps,
            starts=sum(member.starts for member in cluster.members),
            messages=cluster.raft_checker.messages,
            terms=len(cluster.raft_checker.leaders),
            snapshots=cluster.snapshots,
            checker=failure.checker if failure else "",
            what=str(failure) if failure else "",
            tail=tuple(cluster.trace.tail) if failure else (),
            exemptions=self._exemptions,
        )

    def _fail(self, error: BaseException) -> None:
        """Record an error that no caller awaits, and end the run."""
        if self._failure is None:
            self._failure = error
        if self._main is not None:
            self._main.cancel()

    _main: "asyncio.Task[None] | None" = None

    async def _guarded(self) -> None:
        self.cluster.trace.note(f"seed {self._seed}: {self._profile}")
        self._main = asyncio.ensure_future(self._run_phases())
        try:
            await self._main
        except asyncio.CancelledError:
            if self._failure is None:
                raise
        finally:
            self.cluster.close()
            for task in self._tasks:
                task.cancel()

    # --- the run --------------------------------------------------------------------------------------------

    async def _run_phases(self) -> None:
        cluster, profile = self.cluster, self._profile
        cluster.create()
        self._start_workload()
        self._nemesis.start()
        if cluster.archive is not None:
            cluster.spawn(cluster.archive.cause_faults())
        if profile.self_repair:
            cluster.spawn(self._repairs.watch())
            cluster.spawn(self._repairs.cause_faults())
        if profile.default_flags:
            cluster.spawn(self._repairs.follow_advice())
        await asyncio.sleep(profile.seconds)
        if profile.self_repair and not await self._repairs.recover():
            linearizability.check(cluster.oracle.operations)
            cluster.trace.note("done: the cluster has no healthy majority, and has given no wrong answer")
            self._exemptions = ("majority-lost",)
            return
        if profile.loses_majority:
            await self._lose_majority()
        cluster.is_closing = True
        for member in cluster.up:
            member.end_maintenance()
        self._check_sizes()
        self._nemesis.end()
        await self._settle()
        await self._final_requests()
        self._check_all()
        if cluster.archive is not None:
            await self._check_archive(cluster.archive)
        if profile.keeps_log:  # without that, a member may need one snapshot after another
            await catching_up.check(cluster, random.Random(self._dice.random()))
            await self._settle()
            self._check_stores(self._current_members())
        cluster.trace.note(f"done: revision {cluster.oracle.model.revision}")

    def _start_workload(self) -> None:
        """Start the workload."""
        cluster, profile, dice = self.cluster, self._profile, self._dice
        self._clients = [
            SimulatedClient(
                cluster, f"c{number}", random.Random(dice.random()), user=(ROOT, WORKER)[number % 2]
            )
            for number in range(profile.clients)
        ]
        self._clients += [
            SimulatedClient(cluster, f"r{number}", random.Random(dice.random()), only_reads=True)
            for number in range(profile.readers)
        ]
        cluster.holders.extend(
            Holder(cluster, f"h{number}", random.Random(dice.random())) for number in range(profile.leases)
        )
        for number in range(profile.watchers):
            watcher = SimulatedWatcher(cluster, f"w{number}", number, random.Random(dice.random()))
            cluster.watchers.append(watcher)
            watcher.open()
        work = [*(client.run() for client in self._clients), *(holder.run() for holder in cluster.holders)]
        work += [Locker(cluster, n, random.Random(dice.random())).run() for n in range(profile.lockers)]
        work += [
            Maintainer(cluster, f"o{number}", random.Random(dice.random())).run()
            for number in range(profile.maintainers)
        ]
        work += [
            V2Client(cluster, f"v{number}", random.Random(dice.random()), self._v2_steps).run()
            for number in range(profile.v2_clients)
        ]
        if profile.v2_clients:
            self._v2_streams = V2Streams(cluster, random.Random(dice.random()))
            work.append(self._v2_streams.run())
        if profile.leases and not profile.small_steps:  # during long entries the lease clock stands still
            cluster.spawn(Inspector(cluster).run())
        if profile.users:
            work.append(Administrator(cluster, random.Random(dice.random())).run())
            work += [AccessClient(cluster, user, random.Random(dice.random())).run() for user in ("", WORKER)]
        if profile.unusual_requests:
            work.append(unusual.send_requests(cluster, random.Random(dice.random())))
        self._tasks = [self._loop.create_task(self._report_errors(each)) for each in work]

    _tasks: Sequence["asyncio.Task[None]"] = ()

    async def _report_errors(self, work: Coroutine[Any, Any, None]) -> None:
        try:
            await work
        except Exception as error:  # a client that ends silently would check nothing
            self._fail(error)

    async def _lose_majority(self) -> None:
        """Kill all members at once. Start the one with the newest log as a cluster of its own."""
        cluster = self.cluster
        survivor = max(
            self._current_members(), key=lambda member: cluster.raft_checker.newest_entry(member.id)
        )
        cluster.trace.fault(f"all members are killed, and only {survivor.name} comes back")
        for member in cluster.members:
            member.removed = True
            if member.running is not None:
                cluster.crashed(member, power=False)
        survivor.removed = False
        cluster.raft_checker.forget_uncommitted(survivor.id)
        cluster.oracle.forced_id = survivor.id
        survivor.start(alone=True)
        await asyncio.sleep(ALONE_SECONDS)

    def _check_sizes(self) -> None:
        """Check that members stopped taking writes when the database reached its quota."""
        profile = self._profile
        if not profile.quota_bytes:
            return
        for member in self.cluster.up:
            size = member.require().node.store.backend.quota_used_bytes
            if size > profile.quota_bytes + QUOTA_MARGIN_BYTES:
                raise ViolationError("quota", f"{member.name} holds {size} bytes")

    async def _settle(self) -> None:
        """Wait until all members have come back, applied everything, and written the commit index."""
        syncs = SETTLE_SYNCS
        if self._profile.tiny_raft:  # a new member may get each entry of the log by itself
            syncs += max(held.last for held in self.cluster.raft_checker.held.values())
        until = self._loop.now + SETTLE_SECONDS + syncs * self._profile.sync_seconds
        while True:
            await asyncio.sleep(0.5)
            if self._has_settled():
                return
            if self.cluster.oracle.model.alarms and all(task.done() for task in self._tasks):
                await self._repair()  # else no lease could expire
            if self._loop.now > until:
                raise ViolationError(
                    "liveness", f"no agreement after the storm: {self._describe_unsettled()}"
                )

    async def _repair(self) -> None:
        """Disarm all alarms, so that members accept every request."""
        await Maintainer(self.cluster, "repair", random.Random(self._dice.random())).repair()

    def _describe_unsettled(self) -> str:
        """Describe what has not settled, for the failure message."""
        cluster = self.cluster
        parts = [f"{member.name} {member.describe()}" for member in cluster.members if member.starts]
        parts += [f"lease {lease} is there" for lease in cluster.oracle.model.leases]
        parts += [f"{watcher.name} waits" for watcher in cluster.watchers if not watcher.is_complete]
        parts += ["a client waits" for task in self._tasks if not task.done()]
        parts += [f"{member.name} has written commit {member.commit_in_files()}" for member in cluster.up]
        return "; ".join(parts)

    def _current_members(self) -> list[SimulatedMember]:
        return [member for member in self.cluster.members if member.starts and not member.removed]

    def _has_settled(self) -> bool:
        cluster = self.cluster
        leader = cluster.leader()
        if leader is None or not all(task.done() for task in self._tasks):
            return False
        last = leader.require().parts.raft.commit
        for member in self._current_members():
            running = member.running
            if running is None or member.stopping or running.node.position.applied_index != last:
                return False
            if running.unfinished_work():
                return False
            if member.id not in running.node.cluster.members:
                return False  # it was removed, and stops in a moment
        if raft_of(leader.require()).log.last_index != last:
            return False
        if cluster.oracle.model.leases or not all(watcher.is_complete for watcher in cluster.watchers):
            return False
        return all(member.commit_in_files() == last for member in self._current_members())

    async def _final_requests(self) -> None:
        """Check that every member except learners accepts a write and answers a read."""
        cluster = self.cluster
        dice = random.Random(self._dice.random())
        client = SimulatedClient(cluster, "last", dice, patience_seconds=LAST_PATIENCE_SECONDS)
        if len(self._current_members()) > 1:  # a lone member's slow disk would cost a cluster its leader
            for member in self._current_members():
                member.machine.sync_seconds = min(member.machine.sync_seconds, LAST_SYNC_SECONDS)
        await self._repair()
        for member in self._current_members():
            if not member.removed and not member.require().published.is_set():
                await self._settle()  # an addition from the storm has waited until now
            if member.removed or member.require().node.cluster.is_learner:
                continue
            if cluster.oracle.model.users.enabled:  # by a request that was applied after its timeout
                await client.log_in(member)
            for kind, request in (
                ("put", PutRequest(key=b"k00", value=b"last.%s" % member.name.encode())),
                ("read", RangeRequest(key=b"k", range_end=b"l")),
            ):
                outcome = await client.do(kind, request, member)
                has_failed = not outcome.decided or outcome.refused or outcome.error
                if has_failed and not member.removed:  # a removal from the storm may still have waited
                    raise ViolationError("liveness", f"{member.name} does not answer a {kind}: {outcome}")
        await self._settle()

    # --- the verdict ----------------------------------------------------------------------------------------

    def _check_all(self) -> None:
        cluster = self.cluster
        there = self._current_members()
        for watcher in cluster.watchers:
            watcher.check_complete()
        for holder in cluster.holders:
            holder.check_ended()
        if self._v2_streams is not None:
            self._v2_streams.check()
        self._check_stores(there)
        replaying.check(cluster, there, self.directory)
        self._check_membership(there)
        undecided = linearizability.check(cluster.oracle.operations) + linearizability.check_steps(
            self._v2_steps
        )
        cluster.trace.note(f"registers: {undecided} undecided")

    async def _check_archive(self, archive: SimulatedArchive) -> None:
        dice = random.Random(self._dice.random())
        client = SimulatedClient(self.cluster, "archived", dice, patience_seconds=LAST_PATIENCE_SECONDS)
        member = next(one for one in self._current_members() if not one.require().node.cluster.is_learner)
        if self.cluster.oracle.model.users.enabled:
            await client.log_in(member)
        await archive.check(lambda: client.do("put", PutRequest(key=b"k00", value=b"archived"), member))
        await self._settle()
        await archive.check_restores(self.directory)

    def _check_stores(self, there: Sequence[SimulatedMember]) -> None:
        """Check that every store holds the model's keys and that all stores have the same hash."""
        model = self.cluster.oracle.model
        expected = {key: message_of(key, now) for key, now in model.keys.items()}
        hashes: dict[str, tuple[int, int]] = {}
        for member in there:
            store = member.require().node.store
            store.compactions.finish()
            store.check_invariants()
            kvs = store.range(b"\0", b"\0").kvs
            found = {}
            for kv in kvs:
                message = type(next(iter(expected.values()))).FromString(kv) if expected else None
                if message is not None:
                    found[message.key] = message
            if found != expected or len(kvs) != len(expected):
                raise ViolationError(
                    "final-state", f"{member.name} holds {sorted(found)}, not {sorted(expected)}"
                )
            if store.revision != model.revision:
                raise ViolationError(
                    "final-state", f"{member.name} is at {store.revision}, not {model.revision}"
                )
            hashes[member.name] = store.hash_kv().hash, store.compact_revision
            member.require().node.lessor.check_invariants()
        if len(set(hashes.values())) > 1:
            raise ViolationError("hash-kv", f"the stores differ: {hashes}")
        self.cluster.trace.note(f"hash {next(iter(hashes.values()), 0)}")

    def _check_membership(self, there: Sequence[SimulatedMember]) -> None:
        views = {}
        for member in there:
            node = member.require().node
            node.cluster.check_invariants()
            config = raft_of(member.require()).config
            voters = frozenset(info.id for info in node.cluster.voters())
            if config.voters != voters or config.members != frozenset(node.cluster.members):
                raise ViolationError("membership", f"{member.name}: {config}, and members {sorted(voters)}")
            views[member.name] = (
                tuple(node.cluster.listed()), tuple(sorted(node.cluster.removed)),
                node.store.applied.conf_state,
                raft_of(member.require()).config.conf_state(),
            )  # fmt: skip
        if len(set(views.values())) > 1:
            raise ViolationError("membership", f"the member lists differ: {views}")
