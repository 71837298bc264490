"""The node: the parts of one member's replicated state machine, by name.

``member/assembly.py`` builds them, and ``driver.py`` passes them the member's events. The API does not see
the node: each of its services is given the parts that it uses.
"""

from dataclasses import dataclass
from typing import final

from kvorum.cluster.membership import Cluster
from kvorum.cluster.reconfigure import Reconfigure
from kvorum.runtime.memory import MemoryBudget
from kvorum.runtime.timers import Timers
from kvorum.server.auth import Auth
from kvorum.server.damage import Damage
from kvorum.server.header import Header
from kvorum.server.key_observers import KeyObservers
from kvorum.server.leases.keeper import Leases
from kvorum.server.logins import PriorityLogins
from kvorum.server.maintenance.background_jobs import BackgroundJobs
from kvorum.server.observe.durations import NodeTimes
from kvorum.server.options import NodeOptions
from kvorum.server.position import MemberPosition
from kvorum.server.proposer import Proposer, Quota
from kvorum.server.reads.reader import Reader
from kvorum.server.ready import ReadyLoop
from kvorum.server.stalls import Stalls
from kvorum.server.v2.store import V2Server
from kvorum.state.apply.alarms import Alarms
from kvorum.state.lease.lessor import Lessor
from kvorum.state.watch.hub import WatchHub
from kvorum.storage.mvcc.store import Store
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
    logins: PriorityLogins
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
    damage: Damage
