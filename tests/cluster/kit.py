"""One member's membership in a test: real Raft, tables in memory, and simulated connections and clock."""

import asyncio
from collections.abc import Callable, Iterable, Sequence
from typing import Final, final

from kvorum.cluster import conf_changes
from kvorum.cluster.conf_changes import MemberInfo
from kvorum.cluster.membership import Cluster
from kvorum.cluster.reconfigure import Reconfigure
from kvorum.errors import EtcdError
from kvorum.raft.codec import decode_conf_state, encode_conf_change, encode_conf_change_v2
from kvorum.raft.config import RaftConfig
from kvorum.raft.rawnode import RawNode
from kvorum.raft.types import (
    ENTRY_CONF_CHANGE,
    ENTRY_CONF_CHANGE_V2,
    ENTRY_NORMAL,
    ConfChange,
    ConfChangeV2,
    ConfState,
    Entry,
)
from kvorum.telemetry.logging import DEBUG, Logger
from tests.net.http1.serving import Lines
from tests.support.tables import MemoryTables

LOCAL: Final = 1
TIMEOUT_SECONDS: Final = 7.0
CLUSTER_ID: Final = 0xC1


class HandClock:
    """Timers whose clock the test advances."""

    def __init__(self) -> None:
        self.now = 100.0
        self.due: list[tuple[float, Callable[[], None]]] = []

    def time(self) -> float:
        return self.now

    def call_later(self, delay: float, callback: Callable[[], None]) -> object:
        self.due.append((self.now + delay, callback))
        return None

    def forward(self, seconds: float) -> None:
        end = self.now + seconds
        while self.due and min(at for at, _ in self.due) <= end:
            self.due.sort(key=lambda pair: pair[0])
            at, callback = self.due.pop(0)
            self.now = max(self.now, at)
            callback()
        self.now = end


class Connections:
    """Records which members are connected, and since when."""

    def __init__(self) -> None:
        self.peers: dict[int, tuple[str, ...]] = {}
        self.since: dict[int, float] = {}

    def active_since(self, member_id: int) -> float | None:
        return self.since.get(member_id)

    def add_peer(self, member_id: int, urls: Sequence[str]) -> None:
        self.peers[member_id] = tuple(urls)

    def update_peer(self, member_id: int, urls: Sequence[str]) -> None:
        assert member_id in self.peers
        self.peers[member_id] = tuple(urls)

    def remove_peer(self, member_id: int) -> None:
        del self.peers[member_id]

    def remove_all(self) -> None:
        self.peers.clear()


class Mirror:
    """Keeps a copy of the membership from the calls it receives."""

    def __init__(self) -> None:
        self.members: dict[int, MemberInfo] = {}
        self.removed: set[int] = set()
        self.versions: list[str] = []

    def member_added(self, member: MemberInfo) -> None:
        assert member.id not in self.members
        self.members[member.id] = member

    def member_removed(self, member_id: int) -> None:
        del self.members[member_id]
        self.removed.add(member_id)

    def attributes_set(self, member: MemberInfo) -> None:
        self.members[member.id] = member

    def raft_attributes_set(self, member: MemberInfo) -> None:
        self.members[member.id] = member

    def version_set(self, version: str) -> None:
        self.versions.append(version)


@final
class Machine:
    """A member with its own log. It is alone in its cluster, unless more members are added.

    ``drive`` does the work of the Ready loop. ``others`` are voters that never respond, so nothing is
    committed. ``apply`` applies an entry that was never in the log.
    """

    def __init__(self, others: Iterable[int] = (), *, strict: bool = False, max_learners: int = 1) -> None:
        self.clock: Final = HandClock()
        self.connections: Final = Connections()
        self.tables: Final = MemoryTables()
        self.lines: Final = Lines()
        self.log: Final = Logger((self.lines,), level=DEBUG)
        self.cluster: Final = Cluster(CLUSTER_ID, LOCAL, self.tables, log=self.log, max_learners=max_learners)
        self.mirror: Final = Mirror()
        self.cluster.mirror = self.mirror
        members = [member(one) for one in (LOCAL, *others)]
        config = RaftConfig(id=LOCAL, random=lambda bound: 0)
        self.raft: Final = RawNode.bootstrap(config, [(one.id, one.to_json()) for one in members])
        self.conf_state = ConfState()
        self.removed = 0
        self.entries: list[Entry] = []
        self.reconfigure: Final = Reconfigure(
            self.raft,
            self.cluster,
            self.connections,
            self,
            self.clock,
            self.log,
            next_id=iter(range(1000, 100_000)).__next__,
            unix_time=lambda: 1_700_000_000.0,
            timeout_seconds=TIMEOUT_SECONDS,
            strict=strict,
        )
        self.drive()

    def elect(self) -> Machine:
        self.raft.campaign()
        self.drive()
        assert self.raft.is_leader
        return self

    def drive(self) -> None:
        while self.raft.has_ready() or self.raft.has_write():
            ready = self.raft.ready()
            for entry in ready.committed_entries:
                self.entries.append(entry)
                if entry.type != ENTRY_NORMAL:
                    self.reconfigure.apply(entry)
                self.raft.applied_to(entry.index)
            self.raft.take_write()
            self.raft.written()
        self.check()

    def apply(self, change: ConfChange | ConfChangeV2) -> None:
        if isinstance(change, ConfChange):
            entry = Entry(1, 0, ENTRY_CONF_CHANGE, encode_conf_change(change))
        else:
            entry = Entry(1, 0, ENTRY_CONF_CHANGE_V2, encode_conf_change_v2(change))
        self.reconfigure.apply(entry)
        self.check()

    def apply_steps(self, *steps: conf_changes.Change) -> EtcdError | None:
        """Apply changes as if other members had proposed them. Returns the error of the last one."""
        told: list[EtcdError | None] = []
        for step in steps:
            number = self.reconfigure.propose(step, told.append)
            answered = len(told)
            self.apply(step.encoded(number))
            if len(told) == answered:  # this member has left one voter behind, and waits for its report
                self.reconfigure.removal_reported(self.conf_state.voters[0])
        return told[-1]

    def check(self) -> None:
        """Check that Raft, the cluster, its mirror and the connections agree after every entry."""
        cluster = self.cluster
        cluster.check_invariants()
        state = self.raft.status().conf_state
        if not self.conf_state.voters:
            return  # nothing applied yet
        assert self.conf_state == state
        if not state.voters_outgoing:
            assert set(state.voters) == {one.id for one in cluster.voters()}
            assert set(state.learners) == {one.id for one in cluster.listed() if one.is_learner}
        assert self.mirror.members == cluster.members
        assert self.mirror.removed == cluster.removed
        assert self.connections.peers == {one.id: one.peer_urls for one in cluster.others()}
        fresh = Cluster(CLUSTER_ID, LOCAL, self.tables)
        assert (fresh.members, fresh.removed, fresh.version) == (
            cluster.members,
            cluster.removed,
            cluster.version,
        )

    # --- ReconfigureHost ----------------------------------------------------------------------------------

    def schedule_round(self) -> None:
        pass

    def drop_log(self, index: int) -> None:
        """Do nothing: no other member gets the log."""

    def make_durable(self, done: Callable[[], None]) -> None:
        done()

    def set_conf_state(self, encoded: bytes) -> None:
        self.conf_state = decode_conf_state(encoded)

    def timeout_error(self, started: float) -> EtcdError:
        return EtcdError(14, f"late since {started:g}")

    def stop_after_removal(self) -> None:
        self.removed += 1


def member(number: int, *, learner: bool = False, name: str | None = None) -> MemberInfo:
    """Return a member named after its number, which has started unless ``name`` is empty."""
    called = f"m{number}" if name is None else name
    return MemberInfo(number, (f"http://10.0.0.{number}:2380",), called, is_learner=learner)


async def settle() -> None:
    """Let tasks run until they wait for something."""
    for _ in range(10):
        await asyncio.sleep(0)
