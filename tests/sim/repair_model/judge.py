"""The properties. They are judged from the entries and the true past of each disk, never from evidence.

The members are *at rest* when no check, election or timeout changes anything. Each property is followed by a
planted bug that breaks it.

- Rule 1 (``set-aside-without-proof``). No committed write is set aside, and sound files keep their ID. A
  working voter is removed only if the leader is undamaged, and a member returns in its former role.
- Rule 2 (``refused-force-is-ignored``). A forced start is obeyed, or the member exits. It exits only beside a
  member of its cluster that has a leader, and always if it reaches that leader at an initial address.
- Rule 3 (``quorum-ignores-removal``). No member runs where etcd would stop as removed, and no member with a
  log follows a forced survivor. A member with a leader stops only for its removal or repair. Members of two
  serving histories both report a problem if one lists the other.
- Rule 4 (``clone-takes-over``). A copy at another address neither starts nor joins before ``member update``.
  A reused host or a test cluster serves, and no join connects it with the old cluster.
- Rule 5 (``restarts-on-older-files``). A running member whose directory was replaced takes no action. A
  waiting member reads a volume that is mounted late.
- Founding (``two-of-three-found``). No cluster is founded while a listed host has its data mounted, unless
  that host had none when it last responded. No empty member takes an ID that a sound voter has seen serve.
- Writes (``old-copy-is-trusted``). Each leader and each advised survivor has the acknowledged writes that are
  still on some disk, and no member discards one.
- Histories (``open-gate``). Raft never mixes two logs or overwrites a committed entry, and no member undoes a
  restore.
- Advice (``worst-survivor``). The members name the same survivor, which has the most data, and they advise a
  forced start only as the last remedy.
- Strength (a leader that refuses every join). A healthy majority gets all members back by itself, and there
  is no cycle of states without an exit. Without the flags, it elects a leader by itself, and the advice gets
  all members back.

These writes may be lost:

- A member may have older files without knowing it, because a rollback left no trace or the operator has
  confirmed a stale copy. Writes may be lost if it starts while it reaches no peer that remembers a later term
  or commit of it.
- A leader need not have the writes of another founding, restore or forced start. That includes a founding
  with the same IDs, after each member has responded without its volume.
- Nor does it need writes that survive only on a clone, on a member that the operator has removed, or on a
  damaged one that has exited for lack of ``--auto-repair``.
- Writes to a clone, a test cluster or a reused host are not tracked.

The rules have these exemptions:

- A copy of a single voter may serve as a cluster of its own.
- A copy that has logged its own removal may start Raft.
- Once a drill's copy has run in a volume's place, that volume counts as rolled back, and may lose its ID.
- A member that the operator has removed stays out.
- A reused host may wait while a running process still lists its address.
- A member need not report another history while its directory is replaced or its log is empty.

Advice is not compared while a link is broken, or if it comes from a clone or a host that is cut off. Two
kinds of host can name the wrong survivor, so their advice to force is neither checked nor followed: a reused
host, and a host that neither lists a later member nor is listed by it.

Even a healthy majority may need the operator to follow advice, in these cases:

- There is another history, or a restored directory that never had a leader.
- A directory is at an address that it does not list.
- An empty host has the name of a member at another address.
- The majority depends on copies, while another voter has lost data.
- A member waits for its own history, and a host is lost.
- A member has learned that a forced start has removed it.
- The quorum has forgotten the hash of a member's last commit.
"""

from collections.abc import Sequence
from itertools import permutations
from typing import Final

from kvorum.advice.remedies import RemedyKind
from kvorum.cluster.request_ids import is_self_chosen
from kvorum.member.integrity.history import FIRST_TERM
from kvorum.member.integrity.states import (
    HISTORY,
    WITH_RAFT,
    DataState,
    Decision,
    Exit,
    Join,
    ReadFiles,
    Wait,
)
from kvorum.member.integrity.status import FileState, JoinRequest
from tests.sim.repair_model.logs import NAMES, NO_LOG, URLS, ModelLog
from tests.sim.repair_model.world import BrokenRuleError, ModelDisk, ModelHost, ModelWorld, Writes

_MAX_ENTRIES: Final = 80
"""No repair needs so many. Endless elections or repairs are no cycle of states, because the log grows."""
_OWN_REMEDIES: Final = (
    RemedyKind.OWN_FILES,
    RemedyKind.REPLACE,
    RemedyKind.MOVE_BACK,
    RemedyKind.SWAP_BACK,
    RemedyKind.CONFIRM_NEW,
)
"""They concern only the member that gives them."""


def _forbid(condition: object, text: str) -> None:
    if condition:
        raise BrokenRuleError(text)


def have_parted(disk: ModelDisk, other: ModelDisk) -> bool:
    """Return whether two directories have different histories."""
    if not (disk.commit and other.commit):
        return bool(disk.member_id and other.member_id) and disk.listing.lineage != other.listing.lineage
    is_prefix = disk.committed.begins_with(other.committed) or other.committed.begins_with(disk.committed)
    return disk.log.lineage != other.log.lineage or not is_prefix


def removers(host: ModelHost, reached: Sequence[ModelHost]) -> list[ModelHost]:
    """Return the processes that would make a member without self-repair stop as removed."""
    disk = host.disk
    dialed = [entry.peer_urls[0] for entry in disk.listing.members.values() if entry.id != disk.member_id]
    return [
        peer
        for peer in reached
        if URLS[peer.place] in dialed
        and peer.disk.cluster_id == disk.cluster_id
        and disk.member_id in peer.disk.log.removed
    ]


def _is_removed_by_other_history(world: ModelWorld, disk: ModelDisk) -> bool:
    return any(disk.member_id in other.log.removed and have_parted(disk, other) for other in world.disks())


# --- transitions --------------------------------------------------------------------------------------------


def _lacking(world: ModelWorld, log: ModelLog, disks: Sequence[ModelDisk]) -> Writes:
    missing = (tag for tag in world.acknowledged - log.writes if tag[0] == log.lineage)
    return frozenset(tag for tag in missing if any(tag in disk.log.writes for disk in disks))


def continuation(world: ModelWorld, host: ModelHost, role: str) -> None:
    """Judge the member from whose log a history continues."""
    if host.is_outside and host.disk.log.voters == {host.disk.member_id}:
        return
    disks = world.put(ModelHost(world.spare.place)).disks() if world.spare.is_outside else world.disks()
    disks = [disk for disk in disks if not is_removed_by_hand(world, disk)]
    exited = [peer.disk for peer in world.hosts if peer.disk.damage and not (peer.is_up or peer.repairs)]
    disks = [disk for disk in disks if disk not in exited]
    _forbid(_lacking(world, host.disk.log, disks), f"writes: {role} lacks an acknowledged write")


def excusing_rollback(world: ModelWorld, host: ModelHost) -> ModelWorld:
    """Give up the writes that a starting member has lost, if that left no trace and no reachable witness."""
    disk = host.disk
    if not disk.forgot or disk.files is not FileState.INTACT:
        return world
    for peer in world.reached_by(host):
        seen = dict(peer.disk.seen).get(disk.member_id)
        is_witness = not (peer.is_clone or have_parted(disk, peer.disk))
        if is_witness and seen and (seen.term > disk.term or seen.committed > len(disk.log)):
            return world
    return world._replace(acknowledged=world.acknowledged - disk.forgot)


def _replacement(world: ModelWorld, old: ModelLog, new: ModelLog, how: str) -> None:
    _forbid(old.is_restored and not new.is_restored, f"restore: restored data is {how}")
    _forbid((old.writes - new.writes) & world.acknowledged, f"writes: an acknowledged write is {how}")


def replication(world: ModelWorld, host: ModelHost, log: ModelLog, leader: ModelHost) -> None:
    """Judge the log that a follower gets."""
    if not leader.disk.log.begins_with(host.disk.log):
        _replacement(world, host.disk.log, leader.disk.log, "overruled by a leader")
        _forbid(log not in (leader.disk.log, NO_LOG), "histories: Raft mixes two logs")
        _forbid(not log.begins_with(host.disk.committed), "histories: Raft overwrites a committed entry")


def setting_aside(world: ModelWorld, host: ModelHost, leader: ModelHost) -> None:
    """Judge a member that gives up its files, if it has any, and joins the cluster of ``leader``."""
    disk = host.disk
    _forbid(host.is_separate or leader.is_separate, "rule 4: a host joins a cluster that has no claim on it")
    _forbid(disk.committed.writes - leader.disk.log.writes, "rule 1: a committed write is set aside")
    _replacement(world, disk.log, leader.disk.log, "set aside")
    _forbid(leader.disk.log.returning.get(disk.member_id), "rule 3: a member with a log follows a survivor")


def founding(world: ModelWorld, host: ModelHost, new: ModelDisk) -> ModelWorld:
    """Judge a founder, and give it its files. If it repeats a founding, both of its volumes count as old."""
    were_empty = {peer.place for peer in host.earlier if not _has_data(peer.disk)}
    for place in set(host.founders + host.contacts) - were_empty:
        has_data = _has_data(world.hosts[place].disk)
        _forbid(has_data, "founding: a cluster is founded while a listed host has its data")
    logs = [disk.log for disk in world.disks() if _has_data(disk) and disk.log.begins_with(new.log)]
    lost = frozenset().union(*(log.writes for log in logs))
    world = world.put(host._replace(disk=new._replace(forgot=frozenset() if logs else None), earlier=()))
    old = {step for step in world.to_do if step.disk.log in logs}
    rolled_back = {step._replace(disk=step.disk._replace(forgot=frozenset())) for step in old}
    return world._replace(to_do=world.to_do - old | rolled_back, acknowledged=world.acknowledged - lost)


def _has_data(disk: ModelDisk) -> bool:
    return disk.log.is_restored or disk.log.end[0] > FIRST_TERM


def taking_id(world: ModelWorld, source: ModelHost, member_id: int) -> None:
    """Judge an empty member that takes an ID from the member list of ``source``."""
    for disk in (host.disk for host in world.hosts if not host.is_outside):
        entry = disk.committed.members.get(member_id)
        is_witness = (
            disk.is_sound and disk.member_id in disk.log.voters and not have_parted(disk, source.disk)
        )
        _forbid(is_witness and entry and entry.client_urls, "founding: an ID that has served is taken again")


def removal(world: ModelWorld, leader: ModelHost, member_id: int, request: JoinRequest) -> None:
    """Judge a leader that removes a member for a request to join."""
    member = leader.disk.log.members[member_id]
    owners = [peer for peer in world.reached_by(leader) if peer.disk.member_id == member_id]
    for host in owners:
        is_sound = host.disk.is_sound and not have_parted(host.disk, leader.disk)
        _forbid(is_sound and not host.is_clone, "rule 1: a member with sound files loses its ID")
        is_working = host.leader == leader.leader and not member.is_learner
        _forbid(is_working and leader.disk.damage, "rule 1: a working voter is removed without a good copy")
    if member.peer_urls == request.peer_urls:
        is_for_vote = not member.is_learner or is_self_chosen(member_id)
        _forbid(is_for_vote != is_self_chosen(request.member_id), "rule 1: a member returns in another role")


def forced_start(world: ModelWorld, host: ModelHost, decision: Decision) -> None:
    """Judge the decision about a first ``--force-new-cluster``."""
    serving = [
        peer
        for peer in world.reached_by(host)
        if peer.leader and peer.disk.cluster_id == host.disk.cluster_id
    ]
    if any(isinstance(action, Exit) for action in decision.actions):
        _forbid(not serving, "rule 2: a forced start is refused although its cluster has no leader")
        return
    _forbid(
        ReadFiles(is_forced=True) not in decision.actions, "rule 2: a forced start becomes an ordinary start"
    )
    _forbid(
        any(peer.leads and peer.place in host.founders for peer in serving),
        "rule 2: a start is forced beside a live leader",
    )


def deciding(world: ModelWorld, host: ModelHost, decision: Decision) -> None:
    """Judge the result of a check, before the member acts on it."""
    disk = host.disk
    acts = not all(isinstance(action, Wait) for action in decision.actions)
    _forbid(host.cover and acts, "rule 5: a member acts although its directory has been replaced")
    is_serving = host.leader and disk.member_id in disk.log.members
    if is_serving and decision.state not in WITH_RAFT:
        is_removed = any(disk.member_id in other.log.removed for other in world.disks())
        _forbid(not is_removed, "rule 3: a member of a serving quorum stops, although none has removed it")
    if not host.has_raft and decision.state in WITH_RAFT:
        _forbid(_would_split(world, host), "rule 3: a member starts although it knows of its removal")
    if host.is_clone and disk.member_id in disk.log.members and disk.log.voters != {disk.member_id}:
        enters = decision.state in WITH_RAFT or any(isinstance(action, Join) for action in decision.actions)
        _forbid(enters, "rule 4: a copy takes a member's place without member update")


def _would_split(world: ModelWorld, host: ModelHost) -> bool:
    """Return whether a member's flags lead to a survivor that has removed it, and no old member runs."""
    disk, peers = host.disk, world.reached_by(host)
    if disk.log.removed or any(peer.has_raft and not have_parted(disk, peer.disk) for peer in peers):
        return False
    listed = [peer.disk for peer in peers if peer.place in host.contacts]
    return any(one.cluster_id == disk.cluster_id and one.log.returning.get(disk.member_id) for one in listed)


def staying_out(world: ModelWorld, host: ModelHost) -> None:
    """Judge a member whose process ends for good."""
    is_removed = is_removed_by_hand(world, host.disk) or _is_removed_by_other_history(world, host.disk)
    needs_operator = not host.repairs and host.disk.damage == "found"
    _forbid(not (is_removed or needs_operator), "strength: a member that no operator has removed stays out")


def mounting(decision: Decision) -> None:
    """Judge the decision of a waiting member whose volume has appeared."""
    reads = decision.state is DataState.UNREAD
    _forbid(not reads, "rule 5: a member does not read a volume that is mounted late")


def growth(log: ModelLog) -> None:
    """Judge the length of a log."""
    _forbid(len(log) > _MAX_ENTRIES, "strength: elections or repairs never end")


# --- states in which no member has anything left to do ------------------------------------------------------


def rest(world: ModelWorld, waits: Sequence[tuple[ModelHost, Wait]]) -> None:
    """Judge who serves, and what the members report."""
    alarmed = {host.place for host, wait in waits if wait.kind == HISTORY}
    for host, peer in permutations(
        [host for host in world.hosts if host.leader and host.disk.commit and not host.cover], 2
    ):
        has_met = host.reaches(peer) and _lists(host, peer)
        if has_met and host.disk.cluster_id == peer.disk.cluster_id and have_parted(host.disk, peer.disk):
            _forbid(
                {host.place, peer.place} - alarmed,
                "rule 3: two histories serve, and a member reports no problem",
            )
    for host in world.hosts:
        if host.is_separate and not host.leads:
            _forbid(not _is_listed_by_peer(world, host), "rule 4: a separate cluster is kept from serving")
        if host.has_raft and not host.cover:
            _forbid(removers(host, world.reached_by(host)), "rule 3: a member runs where etcd would stop")
        _forbid(
            _runs_alone_beside_survivor(world, host), "rule 3: a member that was left behind does not wait"
        )
    if not any(host.broken_links for host in world.hosts):
        _advice(world, waits)


def _runs_alone_beside_survivor(world: ModelWorld, host: ModelHost) -> bool:
    if host.state is not DataState.RUNNING or host.leader or host.cover:
        return False
    peers = world.reached_by(host)
    survivors = [peer for peer in peers if peer.leads and peer.disk.log.returning.get(host.disk.member_id)]
    is_alone = all(have_parted(host.disk, peer.disk) for peer in peers)
    return is_alone and any(
        peer.place in host.founders and peer.disk.cluster_id == host.disk.cluster_id for peer in survivors
    )


def _is_listed_by_peer(world: ModelWorld, host: ModelHost) -> bool:
    return any(URLS[host.place] in peer.disk.listing.addresses for peer in world.reached_by(host))


def hears_all(world: ModelWorld, host: ModelHost) -> bool:
    """Return whether a host knows all members' addresses or is called from them, as its advice assumes."""
    spare = world.spare
    if host.is_separate:
        return False
    if host is spare or spare.is_outside or not spare.disk.commit or host.contacts:
        return True
    return _lists(host, spare) or _lists(spare, host)


def _lists(host: ModelHost, peer: ModelHost) -> bool:
    entries = host.disk.listing.members.values()
    return any(entry.name == peer.name and URLS[peer.place] in entry.peer_urls for entry in entries)


def _advice(world: ModelWorld, waits: Sequence[tuple[ModelHost, Wait]]) -> None:
    reachable = [host for host in world.hosts if host.is_up and not (host.is_cut_off or host.is_outside)]
    naming = [
        wait.why for host, wait in waits if wait.why.survivor and host in reachable and hears_all(world, host)
    ]
    _forbid(len({why.survivor for why in naming}) > 1, "advice: members name different survivors")
    shared = {tuple(one.text for one in why.remedies if one.kind not in _OWN_REMEDIES) for why in naming}
    _forbid(len(shared) > 1, "advice: members give different advice")
    for why in naming[:1]:
        named = [peer.disk.log for peer in world.hosts if peer.name == why.survivor and peer.disk.commit]
        disks = [peer.disk for peer in reachable]
        _forbid(all(_lacking(world, log, disks) for log in named), "advice: another survivor has more data")
        is_last = why.remedies[-1].kind in (RemedyKind.FORCE, RemedyKind.REPAIR)
        _forbid(not is_last, "advice: the harmless remedy does not come first")


def strength(world: ModelWorld, *, has_remedy: bool) -> None:
    """Judge a state in which the operator has brought back all that still exists."""
    hosts = [
        peer
        for peer in world.hosts
        if (peer.is_up or (peer.name and not peer.repairs))
        and not (peer.is_outside or is_removed_by_hand(world, peer.disk))
    ]
    if all(map(_has_its_role, hosts)):
        return
    for host in hosts:
        same = [peer.disk for peer in world.hosts if not have_parted(peer.disk, host.disk)]
        newest = max((disk.log for disk in same), key=lambda log: log.end)
        sound = [peer.disk for peer in hosts if peer.disk in same and peer.disk.is_sound and peer.disk.commit]
        ids = {disk.member_id for disk in sound}
        if host.disk in sound and newest.is_majority(ids):
            _forbid(
                not has_remedy, "strength: a healthy majority stays short of members, and no advice helps"
            )
            if len(same) == len(world.hosts) and not _may_need_advice(world, hosts):
                originals = {disk.member_id for disk in sound if disk.files is not FileState.COPY}
                if host.repairs or not any(peer.leads for peer in hosts):  # or it serves meanwhile
                    _forbid(newest.is_majority(originals), "strength: a healthy majority needs an operator")
                    _forbid(newest.voters <= ids, "strength: a move needs an operator")


def _may_need_advice(world: ModelWorld, hosts: Sequence[ModelHost]) -> bool:
    """Return whether a healthy majority is allowed to wait for the operator, although it has one history."""
    is_restoring = any(host.disk.log.is_restored and host.disk.log.end[0] == FIRST_TERM for host in hosts)
    is_host_lost = not all(host.name for host in world.hosts[:-1])
    waits_for_lost_host = is_host_lost and any(host.state is DataState.OTHER_HISTORY for host in hosts)
    first_mark = max((host.disk.log.history.marks[0].first for host in hosts if host.disk.commit), default=0)
    is_proof_forgotten = any(0 < host.disk.commit < first_mark for host in hosts)
    spare = world.spare
    has_old_address = bool(spare.disk.commit) and URLS[spare.place] not in spare.disk.log.addresses
    is_namesake = spare.name in NAMES[: spare.place] and not spare.disk.commit
    if is_namesake or any(host.state is DataState.REMOVED for host in hosts):
        return True
    return has_old_address or is_restoring or waits_for_lost_host or is_proof_forgotten


def is_removed_by_hand(world: ModelWorld, disk: ModelDisk) -> bool:
    """Return whether ``member remove`` has removed the member of a directory."""
    logs = [other.log for other in world.disks() if disk.member_id in other.log.removed]
    return any(disk.member_id not in log.returning and log.items[:1] == disk.log.items[:1] for log in logs)


def _has_its_role(host: ModelHost) -> bool:
    disk = host.disk
    is_placed = disk.member_id in disk.log.voters or not is_self_chosen(disk.member_id)
    return bool(host.leader and disk.commit) and is_placed and disk.damage != "found"
