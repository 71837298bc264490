"""The state of the model: four hosts, and the writes that clients rely on."""

from collections.abc import Callable
from typing import Any, Literal, NamedTuple, TypeAlias

from kvorum.member.self_repair.states import WITH_RAFT, RepairState
from kvorum.member.self_repair.status import FileState, Promise
from kvorum.sim.repair_model.logs import NAMES, NO_LOG, SPARE, ModelLog

Writes: TypeAlias = frozenset[tuple[int, ...]]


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
    is_cut_off: bool = False
    state: RepairState | None = None
    """None while the host is down."""
    leader: int = 0
    floor: tuple[int, int] | None = None
    admitted: int = 0
    """A bit for each place whose process its gate admits."""

    @property
    def is_up(self) -> bool:
        """Whether it has a process."""
        return self.state is not None and self.state is not RepairState.ENDED

    @property
    def has_raft(self) -> bool:
        """Whether its Raft runs."""
        return self.state in WITH_RAFT

    @property
    def leads(self) -> bool:
        """Whether it is a leader with a quorum."""
        return self.leader != 0 and self.leader == self.disk.member_id

    @property
    def is_clone(self) -> bool:
        """Whether it runs on a copy of another host's directory and flags."""
        return self.place == SPARE and self.name not in ("", NAMES[SPARE])

    def storing(self, **fields: Any) -> "ModelHost":
        """Return the host with some fields of its directory changed."""
        return self._replace(disk=self.disk._replace(**fields))

    def describe(self) -> str:
        """Return a line for a trace."""
        disk = self.disk
        facts = [self.state.value if self.state else "down", str(disk.files)]
        if disk.member_id:
            facts.append(f"ID {disk.cluster_id:x}/{disk.member_id:x}, term {disk.term}, commit {disk.commit}")
            facts.append("log " + " ".join(f"{one.term}{one.kind[0]}" for one in disk.log.items))
        flags = {
            "leads": self.leads,
            "serves": self.leader,
            "cut off": self.is_cut_off,
            "damage": disk.damage,
        }
        facts += [text for text, holds in flags.items() if holds]
        return f"host {self.place + 1} ({self.name}): {', '.join(facts)}"


class ManualStep(NamedTuple):
    """The rest of an event, which the operator does at any later time, or never."""

    place: int
    kind: Literal["mount", "restore", "add a voter", "add a learner"]
    disk: ModelDisk = ModelDisk()


class ModelWorld(NamedTuple):
    """One state."""

    hosts: tuple[ModelHost, ...]
    to_do: frozenset[ManualStep] = frozenset()
    acknowledged: Writes = frozenset()

    def put(self, host: ModelHost) -> "ModelWorld":
        """Return the state with one host changed."""
        hosts = list(self.hosts)
        hosts[host.place] = host
        return ModelWorld(tuple(hosts), self.to_do, self.acknowledged)

    def reached_by(self, host: ModelHost) -> list[ModelHost]:
        """Return the other processes that a host can reach."""
        if host.is_cut_off:
            return []
        return [one for one in self.hosts if one.place != host.place and not one.is_cut_off and one.is_up]

    def disks(self) -> list[ModelDisk]:
        """Return all directories, also those that are not mounted."""
        return [one.disk for one in self.hosts] + [one.disk for one in self.to_do]

    def stopped(self, host: ModelHost, state: RepairState | None = None) -> "ModelWorld":
        """Return the state with a host whose process has ended, and is unknown to all gates."""
        bit = 1 << host.place
        hosts = [
            one._replace(admitted=one.admitted ^ bit) if one.admitted & bit else one for one in self.hosts
        ]
        hosts[host.place] = host._replace(state=state, leader=0, floor=None, admitted=0)
        return ModelWorld(tuple(hosts), self.to_do, self.acknowledged)


Move: TypeAlias = tuple[str, Callable[[], ModelWorld]]
"""A transition: its line in a trace, and a function that returns the next state."""
