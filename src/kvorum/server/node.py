"""The node: the parts of one member's replicated state machine, by name.

``member/assembly.py`` builds them, and ``driver.py`` passes them the member's events. The API does not see
the node: each of its services is given the parts that it uses.
"""

from dataclasses import dataclass
from typing import final

from kvorum.base.steps import Steps
from kvorum.cluster.membership import Cluster
from kvorum.cluster.reconfigure import Reconfigure
from kvorum.runtime.memory import MemoryBudget
from kvorum.runtime.timers import Timers
from kvorum.server.auth import Auth
from kvorum.server.header import Header
from kvorum.server.key_observers import KeyObservers
from kvorum.server.leases.keeper import Leases
from kvorum.server.maintenance.background_jobs import BackgroundJobs
from kvorum.server.observe.durations import NodeTimes
from kvorum.server.observe.timeline import Timeline
from kvorum.server.options import NodeOptions
from kvorum.server.position import MemberPosition
from kvorum.server.propose import Done, Proposals
from kvorum.server.proposer import Proposer, Quota
from kvorum.server.reads.linearizable import LinearizableReads
from kvorum.server.reads.reader import Reader
from kvorum.server.ready import ReadyLoop
from kvorum.server.stalls import Stalls
from kvorum.server.v2.store import V2Server
from kvorum.state.apply.alarms import Alarms
from kvorum.state.lease.lessor import Lessor
from kvorum.state.watch.hub import WatchHub
from kvorum.storage.mvcc.store import ReadView, Store
from kvorum.telemetry.problems import Problems


@final
@dataclass(kw_only=True)
class Node:
    """The parts. A node has no behaviour of its own."""

    # The replicated state
    store: Store
    cluster: Cluster
    lessor: Lessor
    auth: Auth
    alarms: Alarms
    v2: V2Server
    # What requests use
    proposer: Proposer
    quota: Quota
    reader: Reader
    header: Header
    leases: Leases
    watch_hub: WatchHub
    key_observers: KeyObservers
    reconfigure: Reconfigure
    background_jobs: BackgroundJobs
    # Consensus
    position: MemberPosition
    ready: ReadyLoop
    stalls: Stalls
    # Settings, time and measurements
    options: NodeOptions
    memory: MemoryBudget
    timers: Timers
    times: NodeTimes
    problems: Problems

    # --- for the services of the API that do not take their parts yet ---------------------------------------

    proposals: Proposals
    reads: LinearizableReads

    @property
    def revision(self) -> int:
        """The same as ``store.revision``."""
        return self.store.revision

    @property
    def is_finishing_write(self) -> bool:
        """The same as ``reader.is_finishing_write``."""
        return self.reader.is_finishing_write

    @property
    def timeline(self) -> Timeline:
        """The same as ``ready.timeline``."""
        return self.ready.timeline

    @property
    def db_size_bytes(self) -> int:
        """The same as ``quota.size_bytes``."""
        return self.quota.size_bytes

    @property
    def db_file_bytes(self) -> int:
        """The same as ``quota.file_bytes``."""
        return self.quota.file_bytes

    @property
    def db_size_in_use_bytes(self) -> int:
        """The same as ``quota.in_use_bytes``."""
        return self.quota.in_use_bytes

    @property
    def term(self) -> int:
        """The same as ``position.term``."""
        return self.position.term

    @property
    def leader(self) -> int:
        """The same as ``position.leader``."""
        return self.position.leader

    @property
    def applied_index(self) -> int:
        """The same as ``position.applied_index``."""
        return self.position.applied_index

    @property
    def committed_index(self) -> int:
        """The same as ``position.committed_index``."""
        return self.position.committed_index

    @property
    def is_learner(self) -> bool:
        """The same as ``cluster.is_learner``."""
        return self.cluster.is_learner

    @property
    def quota_bytes(self) -> int:
        """The same as ``quota.limit_bytes``."""
        return self.quota.limit_bytes

    def view(self) -> ReadView:
        """Call the part."""
        return self.store.read()

    def has_room_for(self, cost_bytes: int) -> bool:
        """Call the part."""
        return self.quota.has_room_for(cost_bytes)

    def propose(
        self, number: int, body: bytes, done: Done, parsed: object = None, identity: bytes = b""
    ) -> None:
        """Call the part."""
        self.proposer.propose(number, body, done, parsed, identity)

    def wait_for_lease_keys(self) -> Steps[None]:
        """Call the part."""
        return self.reader.wait_for_lease_keys()

    async def linearizable_read(self, *, request_bytes: int = 0) -> None:
        """Call the part."""
        await self.reader.linearizable_read(request_bytes=request_bytes)

    async def catch_up(self) -> None:
        """Call the part."""
        await self.reader.catch_up()
