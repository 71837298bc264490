"""The properties. They are judged from the entries and the true past of each disk, never from evidence."""

from collections.abc import Sequence
from itertools import combinations
from typing import Final

from kvorum.cluster.request_ids import is_self_chosen
from kvorum.member.self_repair.advice import Explanation, RemedyKind
from kvorum.member.self_repair.states import Decision, RepairState, Restart
from kvorum.member.self_repair.status import FileState, JoinRequest
from kvorum.sim.repair_model.logs import NO_LOG, SPARE, URLS, ModelLog
from kvorum.sim.repair_model.world import BrokenRuleError, ModelDisk, ModelHost, ModelWorld, Writes

_MAX_ENTRIES: Final = 80
"""No repair needs so many. Endless elections or repairs are no cycle of states, because the log grows."""


def _forbid(condition: object, text: str) -> None:
    if condition:
        raise BrokenRuleError(text)


def have_parted(one: ModelDisk, other: ModelDisk) -> bool:
    """Return whether two directories have different histories."""
    if not (one.commit and other.commit):
        return bool(one.member_id and other.member_id) and one.listing.lineage != other.listing.lineage
    is_prefix = one.committed.begins_with(other.committed) or other.committed.begins_with(one.committed)
    return one.log.lineage != other.log.lineage or not is_prefix


# --- transitions --------------------------------------------------------------------------------------------


def _lacking(world: ModelWorld, log: ModelLog, disks: Sequence[ModelDisk]) -> Writes:
    missing = (tag for tag in world.acknowledged - log.writes if tag[0] == log.lineage)
    return frozenset(tag for tag in missing if any(tag in one.log.writes for one in disks))


def continuation(world: ModelWorld, host: ModelHost, role: str) -> None:
    """Judge the member from whose log a history continues."""
    disks = [one.disk for one in world.hosts if not one.is_clone] + [one.disk for one in world.to_do]
    disks = [one for one in disks if not _is_removed_by_hand(world, one)]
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


def noting_clone(world: ModelWorld) -> ModelWorld:
    """Note that a member's directory is old once a clone has acknowledged more under its ID."""
    clone = world.hosts[SPARE]
    if not (clone.leader and clone.is_clone):
        return world

    def aged(disk: ModelDisk) -> ModelDisk:
        is_twin = disk.member_id == clone.disk.member_id and not have_parted(disk, clone.disk)
        is_behind = is_twin and not disk.log.begins_with(clone.disk.log)
        return disk._replace(forgot=clone.disk.log.writes - disk.log.writes) if is_behind else disk

    hosts = tuple(one._replace(disk=aged(one.disk)) for one in world.hosts)
    return world._replace(
        hosts=hosts, to_do=frozenset(one._replace(disk=aged(one.disk)) for one in world.to_do)
    )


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
    """Judge a member that gives up its files."""
    _forbid(host.disk.committed.writes - leader.disk.log.writes, "rule 1: a committed write is set aside")
    _replacement(world, host.disk.log, leader.disk.log, "set aside")


def removal(world: ModelWorld, leader: ModelHost, member_id: int, request: JoinRequest) -> None:
    """Judge a leader that removes a member for a request to join."""
    member = leader.disk.log.members[member_id]
    owners = [one for one in world.reached_by(leader) if one.disk.member_id == member_id]
    for host in owners:
        is_sound = host.disk.is_sound and not have_parted(host.disk, leader.disk)
        _forbid(is_sound and not host.is_clone, "rule 2: a member with sound files loses its ID")
        is_working = host.leader == leader.leader and not member.is_learner
        _forbid(is_working and leader.disk.damage, "rule 5: a working voter is removed without a good copy")
    if member.peer_urls == request.peer_urls:
        is_for_vote = not member.is_learner or is_self_chosen(member_id)
        _forbid(is_for_vote != is_self_chosen(request.member_id), "rule 5: a member returns in another role")


def ending(world: ModelWorld, host: ModelHost) -> None:
    """Judge a member that stops its Raft."""
    if host.leader and host.disk.is_sound and not host.is_clone:
        peers = [one for one in world.reached_by(host) if one.disk.member_id]
        inside = [one for one in peers if (one.leader, one.disk.log) == (host.leader, host.disk.log)]
        _forbid(
            inside and len(peers) - len(inside) <= 1, "rule 3: one process stops a member of a live quorum"
        )


def staying_out(world: ModelWorld, host: ModelHost) -> None:
    """Judge a member whose process ends for good."""
    _forbid(
        not _is_removed_by_hand(world, host.disk), "strength: a member that no operator has removed stays out"
    )


def mounting(decision: Decision) -> None:
    """Judge the decision of a member whose volume has appeared."""
    reads = decision.state is RepairState.UNREAD or any(isinstance(one, Restart) for one in decision.actions)
    _forbid(not reads, "rule 6: a member does not read a volume that is mounted late")


def growth(log: ModelLog) -> None:
    """Judge the length of a log."""
    _forbid(len(log) > _MAX_ENTRIES, "strength: elections or repairs never end")


# --- states in which no member has anything left to do ------------------------------------------------------


def rest(world: ModelWorld, advice: Sequence[tuple[ModelHost, Explanation]]) -> None:
    """Judge who serves, and what the members advise."""
    reachable = [one for one in world.hosts if one.is_up and not one.is_cut_off]
    for one, other in combinations([one.disk for one in reachable if one.leader], 2):
        _forbid(
            one.cluster_id == other.cluster_id and have_parted(one, other), "histories: two of them serve"
        )
    reachable = [one for one in reachable if not one.is_clone]
    naming = [why for host, why in advice if why.survivor and host in reachable]
    _forbid(len({why.survivor for why in naming}) > 1, "rule 8: members name different survivors")
    _forbid(len({why.advice for why in naming}) > 1, "rule 8: members give different advice")
    for why in naming[:1]:
        named = [one.disk.log for one in world.hosts if one.name == why.survivor and one.disk.commit]
        disks = [one.disk for one in reachable]
        _forbid(all(_lacking(world, log, disks) for log in named), "rule 8: another survivor has more data")
        is_last = why.remedies[-1].kind in (RemedyKind.FORCE, RemedyKind.REPAIR)
        _forbid(not is_last, "rule 8: the harmless remedy does not come first")


def strength(world: ModelWorld, *, has_remedy: bool) -> None:
    """Judge a state in which the operator has brought back all that still exists."""
    hosts = [
        one for one in world.hosts if one.is_up and not (one.is_clone or _is_removed_by_hand(world, one.disk))
    ]
    spare = world.hosts[SPARE]
    if spare.is_clone and spare.leader and URLS[SPARE] in spare.disk.listing.addresses:
        hosts = [spare if one.name == spare.name else one for one in hosts]  # it has replaced its original
    is_restoring = any(one.disk.log.is_restored and not one.disk.log.writes for one in hosts)
    is_one_lost = not all(one.name for one in world.hosts[:SPARE])
    has_yielded = is_one_lost and any(one.state is RepairState.OTHER_HISTORY for one in hosts)
    if all(map(_has_its_role, hosts)):
        return
    for host in hosts:
        same = [one.disk for one in world.hosts if not have_parted(one.disk, host.disk)]
        newest = max((one.log for one in same), key=lambda log: log.end)
        sound = [one.disk for one in hosts if one.disk in same and one.disk.is_sound and one.disk.commit]
        ids = {one.member_id for one in sound}
        if host.disk in sound and newest.is_majority(ids):
            _forbid(
                not has_remedy, "strength: a healthy majority stays short of members, and no advice helps"
            )
            if len(same) == len(world.hosts) and not (spare.is_clone or is_restoring or has_yielded):
                originals = {one.member_id for one in sound if one.files is not FileState.COPY}
                _forbid(newest.is_majority(originals), "strength: a healthy majority needs an operator")
                _forbid(newest.voters <= ids, "rule 2: a move needs an operator")


def _is_removed_by_hand(world: ModelWorld, disk: ModelDisk) -> bool:
    logs = [one.log for one in world.disks() if disk.member_id in one.log.removed]
    return any(disk.member_id not in log.returning and log.items[:1] == disk.log.items[:1] for log in logs)


def _has_its_role(host: ModelHost) -> bool:
    disk = host.disk
    is_placed = disk.member_id in disk.log.voters or not is_self_chosen(disk.member_id)
    return bool(host.leader and disk.commit) and is_placed and disk.damage != "found"
