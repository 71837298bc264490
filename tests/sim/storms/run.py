"""Run one seed with all clients, faults and checkers.

In addition to the checks of ``kvorum.sim.run``, every watcher must have received all its events, and every
lease without keep-alives must have expired. Then some runs check the archive, or restart a member under load
(``checkers/catching_up.py``).
"""

import asyncio
import random
import warnings
from collections.abc import Callable, Coroutine
from contextlib import nullcontext
from dataclasses import replace
from typing import Any, Final, cast

from kvorum.proto.rpc_pb2 import PutRequest
from kvorum.sim.checkers import linearizability
from kvorum.sim.clients.kv import SimulatedClient
from kvorum.sim.member import SimulatedMember
from kvorum.sim.run import LAST_PATIENCE_SECONDS, Run, Verdict
from kvorum.sim.trace import ViolationError
from tests.sim.storms.archiving import SimulatedArchive
from tests.sim.storms.checkers import catching_up, replaying
from tests.sim.storms.checkers.lost_data import HistoryLostError
from tests.sim.storms.clients import unusual
from tests.sim.storms.clients.access import AccessClient
from tests.sim.storms.clients.kv import StormClient
from tests.sim.storms.clients.leases import Holder, Inspector
from tests.sim.storms.clients.locks import Locker
from tests.sim.storms.clients.maintenance import Maintainer
from tests.sim.storms.clients.users import ROOT, WORKER, Administrator
from tests.sim.storms.clients.v2 import V2Client
from tests.sim.storms.clients.v2_watches import V2Streams
from tests.sim.storms.clients.watches import SimulatedWatcher
from tests.sim.storms.cluster import StormCluster
from tests.sim.storms.faults.nemesis import StormNemesis
from tests.sim.storms.faults.self_repair import RepairFaults
from tests.sim.storms.member import StormMember
from tests.sim.storms.profile import StormProfile, draw
from tests.sim.storms.self_repair import failpoints
from tests.sim.storms.small_steps import hasty_maintenance, small_limits, small_steps

ALONE_SECONDS: Final = 3.0
"""How long clients use the surviving member after the cluster lost its majority."""
QUOTA_MARGIN_BYTES: Final = 64 * 1024
"""By how much a database may exceed its quota: requests in flight, deletions, and data other than keys."""


def run(
    seed: int,
    profile: StormProfile | None = None,
    *,
    echo: Callable[[str], None] | None = None,
) -> Verdict:
    """Run one seed, with the seed's own profile unless another one is given."""
    return StormRun(seed, profile or draw(seed), echo).verdict()


class StormRun(Run):
    """One storm."""

    cluster_type: type[StormCluster] = StormCluster
    nemesis_type = StormNemesis

    cluster: StormCluster
    _profile: StormProfile
    _nemesis: StormNemesis
    _current_members: Callable[[], list[StormMember]]  # type: ignore[assignment]

    def __init__(self, seed: int, profile: StormProfile, echo: Callable[[str], None] | None) -> None:
        super().__init__(seed, profile, echo)
        self._repairs: Final = RepairFaults(self.cluster, self._nemesis, random.Random(f"disks {seed}"))
        self.cluster.at_step = self._repairs.at_step
        self._v2_steps: Final[dict[str, list[linearizability.Step]]] = {}
        self._v2_streams: V2Streams | None = None
        self._exemptions: tuple[str, ...] = ()

    def verdict(self) -> Verdict:
        """Run the seed and return its verdict."""
        with warnings.catch_warnings():
            if "no_memory" in self._profile.faults:  # it can run out just before a coroutine gets its task
                warnings.filterwarnings("ignore", "coroutine .* was never awaited")
            return super().verdict()

    def _run_loop(self) -> None:
        with (
            small_steps() if self._profile.small_steps else nullcontext(),
            small_limits() if self._profile.small_limits else nullcontext(),
            hasty_maintenance() if self._profile.care else nullcontext(),
            failpoints(self.cluster.at_step) if self._profile.self_repair else nullcontext(),
        ):
            super()._run_loop()

    def _make_verdict(self, failure: BaseException | None) -> Verdict:
        if isinstance(failure, HistoryLostError):
            self.cluster.trace.note(f"done: {failure}")
            failure, self._exemptions = None, ("history-lost",)
        return replace(super()._make_verdict(failure), exemptions=self._exemptions)

    # --- the storm ------------------------------------------------------------------------------------------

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

    def _client(self, name: str, **options: Any) -> StormClient:
        return StormClient(self.cluster, name, random.Random(self._dice.random()), **options)

    def _workload(self) -> list[Coroutine[Any, Any, None]]:
        cluster, profile, dice = self.cluster, self._profile, self._dice
        clients = [self._client(f"c{n}", user=(ROOT, WORKER)[n % 2]) for n in range(profile.clients)]
        clients += [self._client(f"r{n}", only_reads=True) for n in range(profile.readers)]
        cluster.holders.extend(
            Holder(cluster, f"h{number}", random.Random(dice.random())) for number in range(profile.leases)
        )
        for number in range(profile.watchers):
            watcher = SimulatedWatcher(cluster, f"w{number}", number, random.Random(dice.random()))
            cluster.watchers.append(watcher)
            watcher.open()
        work = [*(client.run() for client in clients), *(holder.run() for holder in cluster.holders)]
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
        return work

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

    # --- after the storm ------------------------------------------------------------------------------------

    async def _has_settled(self) -> bool:
        cluster, model = self.cluster, self.cluster.oracle.model
        is_complete = not model.leases and all(watcher.is_complete for watcher in cluster.watchers)
        if is_complete and await super()._has_settled():
            return True
        if model.alarms and all(task.done() for task in self._tasks):
            await self._repair()  # else no lease could expire
        return False

    async def _repair(self) -> None:
        """Disarm all alarms, so that members accept every request."""
        await Maintainer(self.cluster, "repair", random.Random(self._dice.random())).repair()

    def _describe_unsettled(self) -> str:
        cluster, parts = self.cluster, [super()._describe_unsettled()]
        parts += [f"lease {lease} is there" for lease in cluster.oracle.model.leases]
        parts += [f"{watcher.name} waits" for watcher in cluster.watchers if not watcher.is_complete]
        return "; ".join(parts)

    async def _ask_members(self, client: SimulatedClient) -> None:
        await self._repair()
        await super()._ask_members(client)

    async def _ask(self, client: SimulatedClient, member: SimulatedMember) -> None:
        if self.cluster.oracle.model.users.enabled:  # by a request that was applied after its timeout
            await cast("StormClient", client).log_in(member)
        await super()._ask(client, member)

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
        client = self._client("archived", patience_seconds=LAST_PATIENCE_SECONDS)
        member = next(one for one in self._current_members() if not one.require().node.cluster.is_learner)
        if self.cluster.oracle.model.users.enabled:
            await client.log_in(member)
        await archive.check(lambda: client.do("put", PutRequest(key=b"k00", value=b"archived"), member))
        await self._settle()
        await archive.check_restores(self.directory)
