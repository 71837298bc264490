"""Run one seed, from start to verdict.

    create the cluster -> storm (faults and workload) -> repair everything -> settle -> final requests

After the storm all members must come back, elect a leader, catch up and agree. Agreement means equal HashKV,
equal keys (those of the model) and equal membership.
"""

import asyncio
import logging
import os
import random
import shutil
import tempfile
from collections.abc import Callable, Coroutine, Sequence
from dataclasses import dataclass
from typing import Any, Final, final

from kvorum.proto.kv_pb2 import KeyValue
from kvorum.proto.rpc_pb2 import PutRequest, RangeRequest
from kvorum.runtime import garbage
from kvorum.sim.checkers import linearizability
from kvorum.sim.checkers.model import message_of
from kvorum.sim.checkers.raft_invariants import raft_of
from kvorum.sim.clients.kv import SimulatedClient
from kvorum.sim.cluster import SimulatedCluster
from kvorum.sim.faults.nemesis import Nemesis
from kvorum.sim.member import SimulatedMember
from kvorum.sim.platform.loop import DeadlockError, SimulatedLoop
from kvorum.sim.profile import Profile
from kvorum.sim.trace import ViolationError

SETTLE_SECONDS: Final = 40.0
"""Simulated time within which a repaired cluster must agree."""
SETTLE_SYNCS: Final = 100
"""The cluster also gets the time of so many syncs, because tiny Raft windows leave few entries for each."""

logging.getLogger("kvorum").addHandler(logging.NullHandler())

LAST_SYNC_SECONDS: Final = 0.02
LAST_PATIENCE_SECONDS: Final = 8.0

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
    """Why a check was left out, if a subclass of ``Run`` has done that."""


class Run:
    """One run of one seed. A subclass can add clients and checks, or replace the phases."""

    cluster_type: type[SimulatedCluster] = SimulatedCluster
    nemesis_type: type[Nemesis] = Nemesis

    def __init__(self, seed: int, profile: Profile, echo: Callable[[str], None] | None) -> None:
        self._seed: Final = seed
        self._profile = profile
        self._dice: Final = random.Random(f"kvorum {seed}")
        self._failure: BaseException | None = None
        self._loop: Final = SimulatedLoop(self._fail)
        memory = _MEMORY if os.path.isdir(_MEMORY) else None
        self.directory: Final = tempfile.mkdtemp(prefix="kvorum-sim-", dir=memory)
        self.cluster = self.cluster_type(profile, self._dice, self.directory, self._loop, echo)
        self._nemesis = self.nemesis_type(self.cluster, random.Random(self._dice.random()))
        self.cluster.on_crash = self._nemesis.restart_later

    def verdict(self) -> Verdict:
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
        return self._make_verdict(failure)

    def _run_loop(self) -> None:
        self._loop.run_until_complete(self._guarded())

    def _cancel_calls(self) -> None:
        """Cancel the tasks of unanswered calls. All members have ended before."""
        for member in self.cluster.members:
            if member.process is not None:
                member.process.end()
        self._loop.cancel_tasks()

    def _make_verdict(self, failure: BaseException | None) -> Verdict:
        if failure is not None and not isinstance(failure, ViolationError):
            failure = ViolationError("program", repr(failure)).with_traceback(failure.__traceback__)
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
        )

    def _fail(self, error: BaseException) -> None:
        """Record an error that no caller awaits, and end the run."""
        if self._failure is None:
            self._failure = error
        if self._main is not None:
            self._main.cancel()

    _main: asyncio.Task[None] | None = None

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
        cluster = self.cluster
        cluster.create()
        self._start_workload()
        self._nemesis.start()
        await asyncio.sleep(self._profile.seconds)
        cluster.is_closing = True
        self._nemesis.end()
        await self._settle()
        await self._final_requests()
        self._check_all()
        cluster.trace.note(f"done: revision {cluster.oracle.model.revision}")

    def _start_workload(self) -> None:
        self._tasks = [self._loop.create_task(self._report_errors(each)) for each in self._workload()]

    def _workload(self) -> list[Coroutine[Any, Any, None]]:
        clients = [self._client(f"c{number}") for number in range(self._profile.clients)]
        clients += [self._client(f"r{number}", only_reads=True) for number in range(self._profile.readers)]
        return [client.run() for client in clients]

    def _client(self, name: str, **options: Any) -> SimulatedClient:
        return SimulatedClient(self.cluster, name, random.Random(self._dice.random()), **options)

    _tasks: Sequence[asyncio.Task[None]] = ()

    async def _report_errors(self, work: Coroutine[Any, Any, None]) -> None:
        try:
            await work
        except Exception as error:  # a client that ends silently would check nothing
            self._fail(error)

    async def _settle(self) -> None:
        """Wait until all members have come back, applied everything, and written the commit index."""
        syncs = SETTLE_SYNCS
        if self._profile.tiny_raft:  # a new member may get each entry of the log by itself
            syncs += max(held.last for held in self.cluster.raft_checker.held.values())
        until = self._loop.now + SETTLE_SECONDS + syncs * self._profile.sync_seconds
        while True:
            await asyncio.sleep(0.5)
            if await self._has_settled():
                return
            if self._loop.now > until:
                raise ViolationError(
                    "liveness", f"no agreement after the storm: {self._describe_unsettled()}"
                )

    def _describe_unsettled(self) -> str:
        cluster = self.cluster
        parts = [f"{member.name} {member.describe()}" for member in cluster.members if member.starts]
        parts += ["a client waits" for task in self._tasks if not task.done()]
        parts += [f"{member.name} has written commit {member.commit_in_files()}" for member in cluster.up]
        return "; ".join(parts)

    def _current_members(self) -> list[SimulatedMember]:
        return [member for member in self.cluster.members if member.starts and not member.removed]

    async def _has_settled(self) -> bool:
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
        return all(member.commit_in_files() == last for member in self._current_members())

    async def _final_requests(self) -> None:
        """Check that every member except learners accepts a write and answers a read."""
        client = self._client("last", patience_seconds=LAST_PATIENCE_SECONDS)
        if len(self._current_members()) > 1:  # a lone member's slow disk would cost a cluster its leader
            for member in self._current_members():
                member.machine.sync_seconds = min(member.machine.sync_seconds, LAST_SYNC_SECONDS)
        await self._ask_members(client)
        await self._settle()

    async def _ask_members(self, client: SimulatedClient) -> None:
        for member in self._current_members():
            if not member.removed and not member.require().published.is_set():
                await self._settle()  # an addition from the storm has waited until now
            if not (member.removed or member.require().node.cluster.is_learner):
                await self._ask(client, member)

    async def _ask(self, client: SimulatedClient, member: SimulatedMember) -> None:
        for kind, request in (
            ("put", PutRequest(key=b"k00", value=b"last.%s" % member.name.encode())),
            ("read", RangeRequest(key=b"k", range_end=b"l")),
        ):
            outcome = await client.do(kind, request, member)
            has_failed = not outcome.decided or outcome.refused or outcome.error
            if has_failed and not member.removed:  # a removal from the storm may still have waited
                raise ViolationError("liveness", f"{member.name} does not answer a {kind}: {outcome}")

    # --- the verdict ----------------------------------------------------------------------------------------

    def _check_all(self) -> None:
        there = self._current_members()
        self._check_stores(there)
        self._check_membership(there)
        undecided = linearizability.check(self.cluster.oracle.operations)
        self.cluster.trace.note(f"registers: {undecided} undecided")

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
            found = {message.key: message for message in map(KeyValue.FromString, kvs)}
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
