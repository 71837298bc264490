"""The state of the model: the hosts, and the writes that clients rely on."""

from collections.abc import Callable
from typing import Any, Literal, NamedTuple

from kvorum.member.integrity.states import WITH_RAFT, DataState
from kvorum.member.integrity.status import FileState, Promise
from tests.sim.repair_model.logs import NO_LOG, ModelLog

type Writes = frozenset[tuple[int, ...]]


class BrokenRuleError(Exception):
    """A property does not hold. The text begins with its name and a colon."""


class ModelDisk(NamedTuple):
    """A data directory."""

    files: FileState = FileState.BLANK
    cluster_id: int = 0
    member_id: int = 0
    log: ModelLog = NO_LOG
    commit: int = 0
    term: int = 0
    vote: int = 0
    seen: tuple[tuple[int, Promise], ...] = ()
    damage: Literal["", "latent", "found"] = ""
    admitted_by: ModelLog = NO_LOG
    """The source of a new member's list of members, until it has a log."""
    forgot: Writes | None = None
    """For the judge: unless None, the directory is older than its ID, and has lost these writes."""

    @property
    def listing(self) -> ModelLog:
        """The log whose membership it knows."""
        return self.admitted_by if self.log is NO_LOG else self.log

    @property
    def committed(self) -> ModelLog:
        """The part of the log that it knows to be committed."""
        return self.log.prefixes[self.commit]

    @property
    def is_sound(self) -> bool:
        """Whether it has all that its member ever had, undamaged."""
        return bool(self.member_id) and not self.damage and self.forgot is None


class ModelHost(NamedTuple):
    """An address, with its directory, its flags and its process."""

    place: int
    name: str = ""
    """Empty if the host does not exist."""
    disk: ModelDisk = ModelDisk()
    only_joins: bool = False
    founders: tuple[int, ...] = ()
    """The places in its ``--initial-cluster``."""
    contacts: tuple[int, ...] = ()
    """The places that the operator has added to that flag."""
    token: str = ""
    right_name: str = ""
    """Its name before a typing error."""
    is_clone: bool = False
    """For the judge: whether it has a member's files at an address that no ``member update`` has named."""
    is_separate: bool = False
    """For the judge: whether the operator means it to be a cluster of its own."""
    cover: ModelDisk | None = None
    """A volume that was mounted over ``disk`` while the member ran."""
    is_cut_off: bool = False
    broken_links: int = 0
    """A bit for each later place to which its link is broken."""
    state: DataState | None = None
    """None while the host is down."""
    leader: int = 0
    floor: tuple[int, int] | None = None
    admitted: int = 0
    """A bit for each place whose process its gate admits."""
    has_waited: bool = False
    """Whether its timeouts before the start of Raft have passed."""
    joins_as: int = 0
    """The ID that a leader has added for it, while the response is under way."""
    stays_learner: bool = False
    """The role that it has last asked for."""
    repairs: bool = True
    """Whether it has ``--auto-repair``."""
    earlier: tuple[ModelHost, ...] = ()
    """While it is empty and lacks that flag, each peer as it was at its last response."""

    @property
    def derived_ids(self) -> tuple[int, int]:
        """The IDs of the member and its cluster that follow from its flags. Those of ``past`` do."""
        if self.only_joins:
            return 0, 0
        if self.token or self.contacts:
            cluster_id = 1000 + sum(1 << place for place in self.founders + self.contacts)
            return self.place + (14 if self.token else 1), cluster_id
        return self.place + 1, 1

    def vacated(self) -> ModelHost:
        """Return the address without a host."""
        return ModelHost(self.place, repairs=self.repairs)

    @property
    def is_up(self) -> bool:
        """Whether it has a process."""
        return self.state is not None and self.state is not DataState.ENDED

    @property
    def has_raft(self) -> bool:
        """Whether its Raft runs."""
        return self.state in WITH_RAFT

    @property
    def leads(self) -> bool:
        """Whether it is a leader with a quorum."""
        return self.leader != 0 and self.leader == self.disk.member_id

    @property
    def is_outside(self) -> bool:
        """Whether it is not meant to be a member of the cluster."""
        return self.is_clone or self.is_separate

    def reaches(self, peer: ModelHost) -> bool:
        """Return whether the network connects it to another host."""
        return not (
            self.is_cut_off
            or peer.is_cut_off
            or self.broken_links >> peer.place & 1
            or peer.broken_links >> self.place & 1
        )

    def storing(self, **fields: Any) -> ModelHost:
        """Return the host with some fields of its directory changed."""
        return self._replace(disk=self.disk._replace(**fields))

    def describe(self) -> str:
        """Return a line for a trace."""
        disk = self.disk
        facts = [self.state.value if self.state else "down", str(disk.files)]
        if disk.member_id:
            facts.append(f"ID {disk.cluster_id:x}/{disk.member_id:x}, term {disk.term}, commit {disk.commit}")
            facts.append("log " + " ".join(f"{item.term}{item.kind[0]}" for item in disk.log.items))
        flags = {
            "leads": self.leads,
            "serves": self.leader,
            "cut off": self.is_cut_off,
            "damage": disk.damage,
            "mounted over": self.cover,
        }
        facts += [text for text, holds in flags.items() if holds]
        return f"host {self.place + 1} ({self.name}): {', '.join(facts)}"


class ManualStep(NamedTuple):
    """The rest of an event, which the operator does at any later time, or never."""

    place: int
    kind: Literal["mount", "restore", "add a voter", "add a learner"]
    disk: ModelDisk = ModelDisk()


class DelayedCheck(NamedTuple):
    """A host and the processes that it reached, as they were when it asked for their statuses."""

    asker: ModelHost
    reached: tuple[ModelHost, ...]


class ModelWorld(NamedTuple):
    """One state."""

    hosts: tuple[ModelHost, ...]
    to_do: frozenset[ManualStep] = frozenset()
    acknowledged: Writes = frozenset()
    delayed: DelayedCheck | None = None

    @property
    def founders(self) -> tuple[int, ...]:
        """The places of the first members."""
        return tuple(range(len(self.hosts) - 1))

    @property
    def spare(self) -> ModelHost:
        """The host for a copy or a replacement."""
        return self.hosts[-1]

    def put(self, host: ModelHost) -> ModelWorld:
        """Return the state with one host changed."""
        hosts = list(self.hosts)
        hosts[host.place] = host
        return ModelWorld(tuple(hosts), self.to_do, self.acknowledged, self.delayed)

    def reached_by(self, host: ModelHost) -> list[ModelHost]:
        """Return the other processes that a host can reach."""
        return [peer for peer in self.hosts if peer.place != host.place and peer.is_up and host.reaches(peer)]

    def leaders(self) -> list[ModelHost]:
        """Return the leaders, except those of a test cluster or a reused host."""
        return [host for host in self.hosts if host.leads and not host.is_outside]

    def disks(self) -> list[ModelDisk]:
        """Return all directories, also those that are not mounted."""
        covers = [host.cover for host in self.hosts if host.cover]
        return [host.disk for host in self.hosts] + [step.disk for step in self.to_do] + covers

    def stopped(self, host: ModelHost, state: DataState | None = None) -> ModelWorld:
        """Return the state with a host whose process has ended, and is unknown to all gates."""
        bit = 1 << host.place
        hosts = [
            peer._replace(admitted=peer.admitted ^ bit) if peer.admitted & bit else peer
            for peer in self.hosts
        ]
        hosts[host.place] = host._replace(
            state=state,
            leader=0,
            floor=None,
            admitted=0,
            has_waited=False,
            joins_as=0,
            stays_learner=False,
            earlier=(),
        )
        delayed = None if self.delayed and self.delayed.asker.place == host.place else self.delayed
        return ModelWorld(tuple(hosts), self.to_do, self.acknowledged, delayed)


type Move = tuple[str, Callable[[], ModelWorld]]
"""A transition: its line in a trace, and a function that returns the next state."""
