"""The rules of self-repair, checked against the log and against what the simulator has done to the disks.

| checker | rule |
|---|---|
| ``lost-promise`` | a member that has lost entries or its vote takes part only if nothing relies on them |
| ``founding`` | blank members found no cluster beside one with data, or beside an archive with history |
| ``forced-quorum`` | a start is forced once for each decision of an operator, and never otherwise |
| ``twin`` | a member is not replaced by a process with its name, or a clone at another address |
| ``one-at-a-time`` | while one member joins, no other one is added, and no running one is taken out |
| ``repair-limit`` | a member is repaired only a few times, and then reports that its disk fails |
| ``etcd-entries`` | a member of etcd could apply each entry |
| ``three-voters`` | the removal of an unreachable member leaves at least three voters |
| ``stays-removed`` | a member that an operator has removed does not return with its files |
| ``copies`` | a member keeps a bounded number of copies of its former files |
| ``keeps-id`` | a member whose disk is intact keeps its ID, whatever crashes |
| ``full-strength`` | with a healthy majority, all members soon vote again (``faults/self_repair.py``) |

``lost_data.py`` has the first check, because it knows what each member has synced and sent.
"""

import json
from typing import TYPE_CHECKING, Final

from kvorum.base import limits
from kvorum.cluster.conf_changes import Change, MemberInfo, decode_steps
from kvorum.member.integrity.states import DataState
from kvorum.member.start.bootstrap import JoinedCluster
from kvorum.raft.codec import conf_change_of
from kvorum.raft.types import CONF_CHANGE_REMOVE_NODE, ENTRY_CONF_CHANGE, ENTRY_NORMAL, Entry
from kvorum.sim.trace import ViolationError

if TYPE_CHECKING:
    from tests.sim.storms.cluster import StormCluster
    from tests.sim.storms.member import StormMember

TURN_SECONDS: Final = 8.0
"""For how long a member keeps its turn between the removal of its old ID and the addition of its new one."""
_DOUBTING: Final = (
    DataState.UNCONFIRMED,
    DataState.REPLACING,
    DataState.OTHER_HISTORY,
    DataState.REMOVED,
    DataState.CLONE,
)
_MEMBER_FIELDS: Final = {
    "id": int, "peerURLs": list, "isLearner": bool, "name": str, "clientURLs": list, "isPromote": bool,
}  # fmt: skip
"""The fields of etcd's ``ConfigChangeContext``."""


def check_membership_change(entry: Entry) -> None:
    """Raise ViolationError if a member of etcd would panic at a change, or read it differently.

    It knows only the first form of a change, and does not read the context of a removal.
    """
    if entry.type != ENTRY_CONF_CHANGE:
        raise ViolationError("etcd-entries", f"entry {entry.index} has a type that etcd does not apply")
    change = conf_change_of(entry).as_v2()
    if change.changes[0].type == CONF_CHANGE_REMOVE_NODE:
        return
    member = json.loads(change.context)
    is_known = all(type(value) is _MEMBER_FIELDS.get(name) for name, value in member.items() if value)
    if not is_known or member["id"] != change.changes[0].node_id:
        raise ViolationError("etcd-entries", f"entry {entry.index} has the context {member}")


class RepairChecker:
    """Follows the membership in the log, and checks each change and each start."""

    def __init__(self, cluster: StormCluster) -> None:
        self._cluster: Final = cluster
        self.listed: Final[dict[int, MemberInfo]] = {}
        self.changed_at = 0
        """The index of the last change."""
        self.removed: Final[set[int]] = set()
        self.harmed: Final = cluster.raft_checker.harmed
        """The IDs whose files a fault has changed."""
        self.barred: Final[set[str]] = set()
        """The members that an operator has removed, and whose directories are not emptied yet."""
        self.may_force: StormMember | None = None
        """The member that an operator starts with ``--force-new-cluster``, until that start has succeeded."""
        self.clones: Final[list[StormMember]] = []
        self.forced_out: Final[set[int]] = set()
        self._out_since: Final[dict[str, float]] = {}
        """When the old ID was removed, for each damaged member that has no new one yet."""

    @property
    def voters(self) -> list[int]:
        """The IDs of the voters."""
        return [one.id for one in self.listed.values() if not one.is_learner]

    @property
    def archive_has_history(self) -> bool:
        """Whether the cluster has an archive, and has written a key."""
        return self._cluster.profile.history and self._cluster.oracle.model.revision > 1

    def is_harmed(self, member: StormMember) -> bool:
        """Return whether a fault has changed a member's files since it got its ID."""
        return member.id in self.harmed

    # --- starts ---------------------------------------------------------------------------------------------

    def opens(
        self, member: StormMember, *, founds: bool, joined: JoinedCluster | None, is_forced: bool
    ) -> None:
        """Check a member that opens or creates its files."""
        if member.id in self.listed and member.id not in self._cluster.raft_checker.held:
            founds = False  # the last founder may start just after the others have elected a leader
        if founds and self.archive_has_history:
            raise ViolationError("founding", f"{member.name} founds a cluster beside an archive with history")
        if founds and self._cluster.raft_checker.leaders:
            raise ViolationError("founding", f"{member.name} founds a cluster beside one that has data")
        if is_forced and member is not self.may_force:
            raise ViolationError("forced-quorum", f"{member.name} forces a quorum that no operator wants")
        if joined is not None and member.name in self.barred:  # the log cannot tell it from a twin
            raise ViolationError("stays-removed", f"{member.name} joins, although an operator has removed it")
        if joined is not None and len(copies := self._copies(member)) > limits.MAX_SET_ASIDE_COPIES:
            raise ViolationError("copies", f"{member.name} keeps the copies {copies} of its files")

    def _copies(self, member: StormMember) -> list[str]:
        volume, folders = member.volume, (member.config.data_dir, member.config.wal_path)
        paths = [f"{folder}/set-aside" for folder in folders if volume.exists(f"{folder}/set-aside")]
        return sorted({name for path in paths for name in volume.list(path) if name.isdigit()})

    def started(self, member: StormMember) -> None:
        """Check a member whose node starts."""
        if member in self.clones:
            raise ViolationError("twin", f"{member.name} starts on a copy of {member.config.name}")
        if member is self.may_force:
            self.may_force = None
        if member.volume.repairs > limits.MAX_RECENT_REPAIRS:
            raise ViolationError("repair-limit", f"{member.name} is repaired {member.volume.repairs} times")

    def check(self) -> None:
        """Check the members that wait. A restart alone gives up no ID."""
        excused = self.harmed | self.removed | self.forced_out
        for member in self._cluster.members:
            if member.self_repair is None or member.id in excused:
                continue
            if member.self_repair.shell.state in _DOUBTING and member.id in self._cluster.raft_checker.held:
                raise ViolationError(
                    "keeps-id", f"{member.name} gives up its ID, although its disk is intact"
                )

    # --- the log --------------------------------------------------------------------------------------------

    def applied(self, entry: Entry) -> None:
        """Check an entry when the first member applies it."""
        if entry.type == ENTRY_NORMAL:
            return
        check_membership_change(entry)
        self.changed_at = entry.index
        for change in decode_steps(conf_change_of(entry)):
            known, info = self.listed.get(change.member_id), change.member
            if change.kind == CONF_CHANGE_REMOVE_NODE and known is not None:
                self._check_removal(change, known)
                del self.listed[known.id]
                self.removed.add(known.id)
            elif change.is_promotion and known is not None:
                self.listed[known.id] = MemberInfo(known.id, known.peer_urls, known.name)
            elif change.is_addition and info is not None and self._is_new(info):
                self._check_addition(info)
                self.listed[info.id] = info

    def _is_new(self, info: MemberInfo) -> bool:
        is_taken = any(one.id == info.id or one.peer_urls == info.peer_urls for one in self.listed.values())
        return not is_taken and info.id not in self.removed

    def _is_twin(self, info: MemberInfo) -> bool:
        """Return whether another machine runs with this name and address. It has none of the old files."""
        return any(
            one.name != one.config.name == info.name
            and str(one.config.advertise_peer_urls[0]) in info.peer_urls
            for one in self._cluster.members
            if one.process is not None
        )

    def _check_addition(self, info: MemberInfo) -> None:
        if self._cluster.profile.default_flags:  # an operator adds it, and without a name
            return
        self._out_since.pop(info.name, None)
        if info.name in self.barred and not self._is_twin(info):
            raise ViolationError("stays-removed", f"{info.name} returns, although an operator has removed it")
        if learner := next((one for one in self.listed.values() if one.is_learner), None):
            raise ViolationError("one-at-a-time", f"{info.name} is added before {learner.name} votes")

    def _check_removal(self, change: Change, known: MemberInfo) -> None:
        cluster = self._cluster
        member = cluster.by_id.get(known.id)
        if known.id in self.forced_out or member is None or known.id not in cluster.raft_checker.held:
            return
        if not change.may_return:
            self.barred.add(known.name or member.name)
        elif known.id in self.harmed:
            if member.id == known.id and member.running is not None and not member.running.failed.done():
                self._check_turn(known)
            self._out_since[known.name] = cluster.loop.now
        elif not cluster.profile.remove_after_seconds:
            has_twin = any(one is not member and one.config.name == known.name for one in cluster.members)
            checker = "twin" if has_twin else "keeps-id"
            raise ViolationError(checker, f"{known.name} is removed, although its disk is intact")
        elif not known.is_learner and len(self.voters) <= limits.FEWEST_VOTERS_AFTER_REMOVAL:
            raise ViolationError("three-voters", f"{known.name} is removed, one of {len(self.voters)} voters")

    def _check_turn(self, running: MemberInfo) -> None:
        """Check that the cluster gives up a member that still votes only while it misses no other one."""
        if self._cluster.profile.remove_after_seconds:  # the member may have been unreachable instead
            return
        now = self._cluster.loop.now
        joining = [one.name for one in self.listed.values() if one.is_learner]
        joining += [name for name, since in self._out_since.items() if now < since + TURN_SECONDS]
        if not running.is_learner and joining:
            raise ViolationError("one-at-a-time", f"{running.name} is removed before {joining[0]} votes")
