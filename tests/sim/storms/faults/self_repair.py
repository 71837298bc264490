"""The faults that self-repair must survive, and the operator who is needed after the loss of a majority.

They begin once the founded cluster has its full strength, and overlap with those of ``nemesis.py``. Unless
the profile has ``harms_majority``, a disk fails only while the other healthy voters are a majority.

With ``default_flags``, members only refuse and advise, and an operator replaces them (``follow_advice``).

A rollback that leaves no trace in the files can only be noticed by a peer that has seen the
later state. So ``volume_snapshot`` and ``lost_log_write`` provide one (see ``_with_informed_peer``). All
other faults happen under any partition.

Two endings pass without the final checks. Raft's invariants and all responses are still checked until then.

- ``history-lost``: a member recovers with older files, and no voter has the last committed entry any more.
  The simulator reads the log of each harmed voter from its disk, whether it runs or not. A log that cannot be
  read counts as empty.
- ``majority-lost``: a majority of the disks is harmed, and the members do not agree on an unharmed survivor
  that has all committed entries. Linearizability is checked as well.
"""

import asyncio
import random
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Final, final

from kvorum.base.procedures import rejoin_member
from kvorum.cluster import conf_changes
from kvorum.cluster.conf_changes import MemberInfo
from kvorum.errors import EtcdError
from kvorum.member.integrity.records import MemberRecords
from kvorum.member.integrity.states import REPAIR_LIMIT
from kvorum.sim.faults.membership import MembershipFaults
from kvorum.sim.member import Running
from kvorum.sim.parts import DISK_ERRORS
from kvorum.sim.trace import ViolationError
from kvorum.storage.layout import IDENTITY_FILE
from tests.sim.storms.faults.nemesis import StormNemesis
from tests.sim.storms.member import StormMember
from tests.sim.storms.platform.volume import VolumeCopy
from tests.sim.storms.self_repair import SimulatedRepair

if TYPE_CHECKING:
    from tests.sim.storms.cluster import StormCluster

RECOVERY_SECONDS: Final = 60.0
"""The time after the storm within which all members must vote again. Two repairs may have to wait for the
timeout of a request, and for each other."""
OPERATOR_SECONDS: Final = 6.0
"""How long a cluster without a healthy majority waits for its operator."""
EXCHANGE_CHECKS: Final = 2.5
"""Election timeouts after which every member has seen a state, through the exchange of statuses."""
_CHECK_SECONDS: Final = 0.1


def _unless_disk_fails(write: Callable[[], None]) -> None:
    with suppress(*DISK_ERRORS):
        write()


def _advises_replacement(member: StormMember) -> bool:
    """Return whether a member's problems or its last exit name the procedure replace-member."""
    shell = member.self_repair and member.self_repair.shell
    problems = member.running.node.problems if member.running else shell and shell.problems
    texts = member.start_error, *(one.advice for one in (problems.current() if problems else ()))
    return any("Procedure replace-member" in text for text in texts)


@final
class RepairFaults:
    """Harms disks, starts twins, removes members as an operator, and waits for the cluster's recovery."""

    def __init__(self, cluster: StormCluster, nemesis: StormNemesis, dice: random.Random) -> None:
        self._cluster: Final = cluster
        self._checker: Final = cluster.repair_checker
        self._nemesis: Final = nemesis
        self._dice: Final = dice
        self._commands: Final = MembershipFaults(cluster, dice)
        self._copies: Final[dict[str, VolumeCopy]] = {}
        self._knows: Final[dict[int, int]] = {}
        """The commit index that each ID has synced."""
        self._leaving: Final[set[int]] = set()
        """The IDs whose removal an operator has asked for."""
        self._is_founded: Final = asyncio.Event()
        self._is_over = False
        self._faults: Final[dict[str, Callable[[StormMember], None]]] = {
            "wipe": self._wipe,
            "lose_file": self._lose_file,
            "flip_database": self._flip_database,
            "flip_page": self._flip_page,
            "flip_log": self._flip_log,
            "flip_records": self._flip_records,
            "lost_database_write": self._lose_database_write,
            "old_copy": self._old_copy,
            "retire": self._retire,
        }

    @property
    def _members(self) -> list[StormMember]:
        return self._cluster.members[: self._cluster.profile.members]

    def _note(self, text: str) -> None:
        self._cluster.trace.fault(text)

    # --- the storm ------------------------------------------------------------------------------------------

    async def watch(self) -> None:
        """Follow the members until the end of the run."""
        while True:
            await asyncio.sleep(_CHECK_SECONDS)
            self._checker.check()
            if not (self._is_founded.is_set() or self._weakness()):
                self._is_founded.set()
            for member in self._cluster.up:
                self._knows[member.id] = member.require().parts.raft.synced_state.commit

    async def cause_faults(self) -> None:
        """Cause one fault after another until the storm is over."""
        cluster, dice = self._cluster, self._dice
        await self._is_founded.wait()
        while cluster.profile.repair_faults:
            for member in cluster.up:
                if member.name not in self._copies or dice.random() < 0.3:
                    self._copies[member.name] = member.volume.copy()
            await asyncio.sleep(dice.expovariate(1 / cluster.profile.repair_fault_seconds))
            if self._is_over:
                return
            name, member, leader = dice.choice(cluster.profile.repair_faults), self._any(), cluster.leader()
            if leader is not None and leader in self._members and dice.random() < 0.3:
                member = leader
            await self._cause(name, member)

    def _any(self) -> StormMember:
        return self._dice.choice(self._members)

    async def _cause(self, name: str, member: StormMember) -> None:
        if name == "twin":
            self._start_twin(member)
        elif name == "clone":
            self._start_twin(member, is_clone=True)
        elif name == "operator_removes":
            self._remove(member)
        elif name == "failing_disk":  # always the same one, as soon as it is repaired
            self._fail_again(self._members[0])
        elif name in ("volume_snapshot", "lost_log_write"):
            await self._with_informed_peer(member, is_snapshot=name == "volume_snapshot")
        elif self._may_harm(member):
            self._faults[name](member)

    def at_step(self, name: str) -> None:
        """End the process that has reached a failpoint of a repair: now, a few calls later, or not at all."""
        loop = asyncio.get_running_loop()
        member = next(one for one in self._cluster.members if one.process is loop)
        if self._is_over or self._dice.random() >= self._cluster.profile.step_crashes:
            return
        assert member.self_repair is not None, "the member has a process"
        if self._dice.random() < 0.5:
            calls = member.machine.disk.fail_at = self._dice.randrange(self._dice.choice((8, 40)))
            self._note(f"{member.name} loses its power {calls} calls after {name}")
            return
        self._note(f"{member.name} ends at {name}")
        member.self_repair.die(power=self._dice.random() < 0.5)
        raise asyncio.CancelledError

    # --- who is healthy -------------------------------------------------------------------------------------

    def _is_healthy(self, member: StormMember) -> bool:
        is_intact = member.id not in self._checker.harmed and member.id not in self._leaving
        return is_intact and member.id in self._checker.voters

    def _has_majority(self, without: StormMember | None = None) -> bool:
        """Return whether the healthy voters are a majority, also after the promotion of a harmed learner."""
        healthy = {one.id for one in self._members if self._is_healthy(one) and one is not without}
        harmed = self._checker.harmed | {0 if without is None else without.id}
        counted = [one for one in self._checker.listed.values() if not one.is_learner or one.id in harmed]
        return 2 * len(healthy) > len(counted)

    def _may_harm(self, member: StormMember) -> bool:
        cluster = self._cluster
        others = [one for one in self._members if one is not member]
        if member.id in self._leaving:
            return False
        if cluster.profile.harms_majority:  # without any trace of the cluster, a new one would be right
            return self._checker.archive_has_history or any(map(self._is_healthy, others))
        shrinks = cluster.profile.remove_after_seconds or self._leaving
        if shrinks and any(self._checker.is_harmed(one) or one.id in self._leaving for one in others):
            return False
        # A voter that does not know the last change may count by the members before it.
        knowing = (self._knows.get(one.id, 0) for one in others if self._is_healthy(one))
        return self._has_majority(member) and min(knowing) >= self._checker.changed_at

    def _weakness(self) -> str:
        """Return why the cluster lacks its full strength, or an empty text."""
        for member in self._members:
            running = member.running
            if running is None or running.failed.done() or not running.published.is_set():
                return f"{member.name} does not serve"
            if running.node.damage.cause:
                return f"{member.name} is damaged"
            if {one.id for one in running.node.cluster.voters()} != {one.id for one in self._members}:
                return f"{member.name} does not know all members as voters"
        return ""

    # --- disks ----------------------------------------------------------------------------------------------

    def _when_stopped(
        self, member: StormMember, what: str, harm: Callable[..., None], *given: object
    ) -> None:
        """End a member in one of three ways, and change its files before its next start."""
        self._checker.harmed.add(member.id)
        self._note(f"{member.name} {what}")
        member.before_start.append(partial(harm, *given))
        process = member.process
        if process is None:
            return
        if member.running is not None and not process.paused and self._dice.random() < 0.3:
            member.stop()
        else:
            self._cluster.crashed(member, power=self._dice.random() < 0.5)

    def _at_any_time(self, member: StormMember, what: str, harm: Callable[[], None]) -> None:
        if member.running is None or member.machine.has_fault or self._dice.random() < 0.4:
            self._when_stopped(member, f"{what} while it is down", harm)
        else:
            self._checker.harmed.add(member.id)
            self._note(f"{member.name} {what} while it runs")
            harm()

    def _wipe(self, member: StormMember) -> None:
        if self._cluster.profile.default_flags:
            state = self._dice.choice(("new", "existing"))
            member.config = replace(member.config, initial_cluster_state=state)
        self._when_stopped(member, "gets an empty disk", member.volume.wipe)

    def _retire(self, member: StormMember) -> None:
        """Leave the record of a repair that has begun while the member still had ``--auto-repair``."""
        retire = partial(MemberRecords(member.config, member.volume.files).retire, "it has found damage")
        self._when_stopped(member, "is retired", _unless_disk_fails, retire)

    def _lose_file(self, member: StormMember) -> None:
        config = member.config
        path = str(self._dice.choice((config.data_dir, config.wal_path, config.database_path)))
        what = f"loses {path.removeprefix(self._cluster.directory)}"
        self._when_stopped(member, what, member.volume.wipe, path)

    def _fail_again(self, member: StormMember) -> None:
        if member.id not in self._checker.voters or member.running is None or not self._may_harm(member):
            return
        if self._dice.random() < 0.3:
            self._flip_log(member)
        else:
            self._when_stopped(member, "loses its log", member.volume.wipe, str(member.config.wal_path))

    def _flip_database(self, member: StormMember) -> None:
        values = [now.value for now in self._cluster.oracle.model.keys.values() if len(now.value) > 3]
        if values:
            flip = partial(member.volume.flip_in_database, self._dice.choice(values), self._dice)
            self._at_any_time(member, "has a bit flipped in its database", flip)

    def _flip_page(self, member: StormMember) -> None:
        """Damage LMDB's structure. Under a running member, that could end the simulator with a signal."""
        self._when_stopped(member, "has a bit flipped in a page", member.volume.flip_in_page, self._dice)

    def _flip_log(self, member: StormMember) -> None:
        flip = partial(member.volume.flip_in_log, self._dice)
        self._at_any_time(member, "has a bit flipped in its log", flip)

    def _flip_records(self, member: StormMember) -> None:
        flip = partial(member.volume.flip_in_records, self._dice)
        self._at_any_time(member, "has a bit flipped in a small file", flip)

    def _lose_database_write(self, member: StormMember) -> None:
        """Return a page to older contents. As in ``_flip_page``, that can damage LMDB's structure."""
        if (copy := self._copies.get(member.name)) is not None:
            lose = partial(member.volume.lose_write_of_database, copy, self._dice)
            self._when_stopped(member, "loses a write of its database", lose)

    def _old_copy(self, member: StormMember) -> None:
        if (copy := self._copies.get(member.name)) is not None:
            restore = partial(member.volume.restore, copy, leaves_trace=True)
            self._when_stopped(member, "gets an old copy of its files", restore)

    async def _with_informed_peer(self, member: StormMember, *, is_snapshot: bool) -> None:
        """Roll a member back without a trace, under one of the three conditions that make this safe.

        - A follower reaches the leader, which knows of each acknowledgement at once.
        - A leader reaches the others, which elect its successor before it takes part again.
        - Any member reaches one other member, with which it has exchanged statuses since it had more.
        """
        cluster, dice = self._cluster, self._dice
        election_seconds = cluster.profile.election_ms / 1000
        with self._nemesis.calm():
            await asyncio.sleep(election_seconds)
            if self._weakness() or (leader := cluster.leader()) is None:
                return
            runs, raft = [one.running for one in self._members], leader.require().parts.raft
            copy, last, term = member.volume.copy(), member.require().parts.raft.last_index, raft.term
            await asyncio.sleep(dice.choice((0.02, 0.2, 1.0)))
            others = [one for one in self._members if one is not member]
            peers = others if member is leader else [leader]
            is_old = is_snapshot and dice.random() < 0.3 and member.running is not None
            if is_old := is_old and member.require().parts.raft.commit > last:
                peers = [dice.choice(others)]
                await asyncio.sleep(EXCHANGE_CHECKS * election_seconds)
            is_same = all(one.running is run for one, run in zip(self._members, runs, strict=True))
            if not (is_same and raft.is_leader and raft.term == term) or self._is_over or self._weakness():
                return
            if not self._may_harm(member) or any(map(self._checker.is_harmed, peers)):
                return
            if member is not leader:  # what the leader has not received yet was promised to no member
                cluster.raft_checker.excuse(member.id, raft.status().progress[member.id].match)
            elif not is_old:
                cluster.raft_checker.former_leaders.add(member.id)
                # It cannot have counted its own copy of an entry that no follower has acknowledged.
                progress = raft.status().progress
                matches = (each.match for one, each in progress.items() if one != member.id)
                acknowledged = max(matches, default=raft.last_index)  # 0 just after its election
                cluster.raft_checker.excuse(member.id, max(raft.commit, acknowledged))
            self._roll_back(member, copy if is_snapshot else None, peers)
            await asyncio.sleep(election_seconds * (1 if len(peers) == 1 else 4))

    def _roll_back(self, member: StormMember, copy: VolumeCopy | None, peers: list[StormMember]) -> None:
        self._checker.harmed.add(member.id)
        self._cluster.crashed(member, power=False)
        names = " ".join(one.name for one in peers)
        self._note(f"{member.name} is rolled back without a trace, and can reach {names}")
        if copy is None:
            member.volume.lose_write_of_log(self._dice)
        else:
            member.volume.restore(copy, leaves_trace=False)
        apart = [one for one in self._members if one not in (member, *peers) and self._dice.random() < 0.5]
        self._nemesis.separate(member, apart)
        member.start()

    # --- operators ------------------------------------------------------------------------------------------

    def _start_twin(self, member: StormMember, *, is_clone: bool = False) -> None:
        """Start a process with a member's name for a while: a blank one, or a clone at its own address."""
        cluster = self._cluster
        if cluster.profile.remove_after_seconds or any(one.process for one in cluster.members if one.removed):
            return
        if is_clone and self._weakness():
            return
        twin = cluster.new_twin(member, has_own_address=is_clone or self._dice.random() < 0.6)
        if is_clone:
            twin.volume.mount(member.volume.copy())
            self._checker.clones.append(twin)
            self._checker.harmed.add(twin.id)
        self._note(f"{twin.name} starts as {member.name} at {twin.config.advertise_peer_urls[0]}")
        twin.start()
        cluster.loop.call_later(self._dice.uniform(2.0, 8.0), self._end_twin, twin)

    def _end_twin(self, twin: StormMember) -> None:
        self._checker.harmed.add(twin.id)
        if twin.process is not None and not self._cluster.is_over:
            self._cluster.crashed(twin, power=False)

    def _remove(self, member: StormMember) -> None:
        """Remove a member as an operator does, and leave it running with its files."""
        leader = self._cluster.leader()
        if (
            leader is None
            or self._leaving
            or self._weakness()
            or not all(map(self._is_healthy, self._members))
        ):
            return
        self._note(f"an operator removes {member.name}")
        self._leaving.add(member.id)
        running, member_id = leader.require(), member.id

        async def remove() -> None:
            with suppress(EtcdError):
                await running.process.result_of(lambda: running.node.reconfigure.remove_member(member_id))

        self._cluster.spawn(remove())

    def _replace_disks(self) -> None:
        """Empty the directory of each member that an operator has removed, or that asks for it."""
        for member in self._members:
            repair = None if member.self_repair is None else member.self_repair.shell
            problems = member.running.node.problems if member.running else repair and repair.problems
            has_alert = bool(problems and any(one.kind == REPAIR_LIMIT for one in problems.current()))
            advice = [member.exit_advice, *(one.advice for one in (problems.current() if problems else ()))]
            wanted = rejoin_member(member.name)
            is_forced_out = member.id in self._checker.forced_out and any(wanted in one for one in advice)
            if (
                has_alert or is_forced_out or member.name in self._checker.barred
            ) and not member.before_start:
                member.exit_advice = ""
                self._checker.barred.discard(member.name)
                self._when_stopped(member, "gets a new disk from an operator", member.volume.wipe)

    def _remove_successors(self) -> None:
        """Remove a twin that has rightly joined at its own address, after an operator had removed a member.

        The twin has ended, and the member with its name advises this.
        """
        cluster = self._cluster
        if not self._leaving or (leader := cluster.leader()) is None:
            return
        freed = {cluster.by_id[one].config.name for one in self._leaving & self._checker.removed}
        addresses = {tuple(map(str, one.config.advertise_peer_urls)) for one in self._members}
        for twin in cluster.members[cluster.profile.members :]:
            entry = self._checker.listed.get(twin.id)
            if entry is not None and twin.config.name in freed and entry.peer_urls not in addresses:
                self._commands.propose(leader.require(), conf_changes.removing(twin.id))

    async def follow_advice(self) -> None:
        """Replace each member that advises it, and promote the new ones. Any command may fail."""
        cluster = self._cluster
        await self._is_founded.wait()
        while not cluster.is_closing:
            await asyncio.sleep(self._dice.uniform(0.2, 1.5))
            for member in self._members:
                if (leader := cluster.leader()) is not None and not leader.require().process.paused:
                    self._look_after(member, leader.require())

    def _look_after(self, member: StormMember, leader: Running) -> None:
        """Take the next step of the procedure replace-member."""
        checker, urls = self._checker, tuple(map(str, member.config.advertise_peer_urls))
        entry = next((one for one in checker.listed.values() if one.peer_urls == urls), None)
        if entry is None:
            checker.barred.discard(member.name)
            member.start_error = ""
            member.config = replace(member.config, initial_cluster_state="existing")
            self._when_stopped(member, "is emptied and added by an operator", member.volume.wipe)
            added = MemberInfo(1 + self._dice.getrandbits(63), urls, is_learner=True)
            self._commands.propose(leader, conf_changes.adding(added))
        elif _advises_replacement(member):
            if not checker.is_harmed(member):
                raise ViolationError("keeps-id", f"{member.name} is intact, but advises its replacement")
            if self._has_majority() and not self._leaving - checker.removed:
                self._commands.propose(leader, conf_changes.removing(entry.id))
        elif entry.is_learner and member.running and member.running.published.is_set():
            self._commands.promote(leader, entry.id)

    # --- after the storm ------------------------------------------------------------------------------------

    async def recover(self) -> bool:
        """Wait under load until all members vote. Returns False if the cluster is lost, as it may be."""
        cluster, self._is_over = self._cluster, True
        for twin in cluster.members[cluster.profile.members :]:
            self._end_twin(twin)
        self._nemesis.end()
        if cluster.profile.harms_majority and not self._has_majority():
            await asyncio.sleep(OPERATOR_SECONDS)
            if not self._has_majority():
                return await self._force()
        await self._wait_for_full_strength()
        return True

    async def _wait_for_full_strength(self) -> None:
        """Also wait for a scrub of each member whose damage has not been noticed. It may be harmless."""
        cluster = self._cluster
        until = cluster.loop.now + RECOVERY_SECONDS
        scrubs: dict[SimulatedRepair, asyncio.Task[None]] = {}
        while True:
            await asyncio.sleep(5 * _CHECK_SECONDS)
            if not cluster.profile.default_flags:
                self._replace_disks()
                self._remove_successors()
            if weakness := self._weakness():
                if cluster.loop.now > until:
                    states = "; ".join(f"{one.name} {one.describe()}" for one in self._members)
                    raise ViolationError("full-strength", f"{weakness}: {states}")
                continue
            latent = [
                one.self_repair for one in self._members if one.self_repair and self._checker.is_harmed(one)
            ]
            scrubs |= {one: one.process.create_task(one.scrub()) for one in latent if one not in scrubs}
            if all(scrubs[one].done() for one in latent):
                break
            until += 5 * _CHECK_SECONDS  # a scrub waits a minute for a member that has lost its power
        cluster.trace.fault("the cluster has its full strength")

    async def _force(self) -> bool:
        """Force the survivor that the members name, unless that would lose a committed entry."""
        cluster, checker = self._cluster, self._checker
        repairs = [one.self_repair.shell for one in self._members if one.self_repair]
        advised = {wait.why.survivor for repair in repairs for wait in repair.waits}
        survivor = next((one for one in self._members if advised == {one.name}), None)
        if survivor is None or len(repairs) < len(self._members):
            return False
        raft_checker = cluster.raft_checker
        last = raft_checker.last_committed
        if checker.is_harmed(survivor) or not raft_checker.held[survivor.id].has(
            last, raft_checker.committed[last]
        ):
            return False
        if survivor.id in self._leaving or survivor.id not in checker.listed:
            return False
        self._note(f"an operator starts {survivor.name} with --force-new-cluster")
        cluster.crashed(survivor, power=False)
        checker.may_force = survivor
        cluster.oracle.forced_id = survivor.id
        checker.forced_out.update({*checker.listed, *(one.id for one in self._members)} - {survivor.id})
        raft_checker.forget_uncommitted(survivor.id)
        survivor.config = replace(survivor.config, force_new_cluster=True)
        survivor.start()
        await self._wait_for_full_strength()
        await self._forget_flag(survivor, is_record_damaged=False)
        await self._forget_flag(survivor, is_record_damaged=True)
        return True

    async def _forget_flag(self, survivor: StormMember, *, is_record_damaged: bool) -> None:
        """Start the survivor again with ``--force-new-cluster``, at a moment without a quorum."""
        self._note(f"the power fails, and {survivor.name} starts first, still with --force-new-cluster")
        for member in self._members:
            self._cluster.crashed(member, power=True)
        if is_record_damaged:
            self._checker.harmed.add(survivor.id)
            survivor.volume.flip_in_records(self._dice, IDENTITY_FILE)
        survivor.start()
        if is_record_damaged:  # so the member refuses to start, and asks whether the flag is left over
            await asyncio.sleep(OPERATOR_SECONDS)
            self._note(f"an operator removes --force-new-cluster from {survivor.name}")
            survivor.config = replace(survivor.config, force_new_cluster=False)
        await self._wait_for_full_strength()
