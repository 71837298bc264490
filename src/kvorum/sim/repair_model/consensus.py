"""Raft in coarse steps. It trusts IDs, terms and indexes, so only the real gate keeps histories apart."""

from collections.abc import Iterator
from functools import partial
from itertools import count

from kvorum.cluster.conf_changes import Change
from kvorum.sim.repair_model import judge, observing
from kvorum.sim.repair_model.logs import NO_LOG, Item, ModelLog, replicated
from kvorum.sim.repair_model.world import ModelHost, ModelWorld, Move


def connected(world: ModelWorld, host: ModelHost) -> list[ModelHost]:
    """Return the members with which a host exchanges Raft's messages."""
    return [
        one
        for one in world.hosts
        if host.admitted >> one.place & one.admitted >> host.place & 1
        and not (host.is_cut_off or one.is_cut_off)
        and one.disk.member_id in host.disk.log.members
        and host.disk.member_id not in one.disk.log.removed
    ]


def followers(world: ModelWorld, leader: ModelHost) -> list[ModelHost]:
    """Return the members that acknowledge a leader's entries."""
    return [one for one in connected(world, leader) if one.leader == leader.leader and one.disk.commit]


def settled(world: ModelWorld) -> ModelWorld:
    """Return the state once the gates have judged, followers caught up, and lone leaders resigned."""
    while True:
        for host in world.hosts:
            if host.has_raft:
                informed = host
                for peer in world.reached_by(host):
                    informed = observing.heard(informed, peer) or informed
                world = world if informed is host else world.put(informed)
        before, world = world, _heartbeats(world)
        if world is before:
            return judge.noting_clone(world)


def _heartbeats(world: ModelWorld) -> ModelWorld:
    led: set[int] = set()
    for leader in sorted((one for one in world.hosts if one.leads), key=lambda one: -one.disk.term):
        disk = leader.disk
        group = [leader, *(one for one in connected(world, leader) if one.place not in led)]
        able = [one for one in group if one.disk.commit or not disk.damage]
        if leader.place in led or any(one.disk.term > disk.term for one in group):
            continue
        if disk.member_id not in disk.log.voters or not disk.log.is_majority(
            {one.disk.member_id for one in able}
        ):
            continue
        if len(able) < len(group) and disk.damage == "latent":  # it reads all its data for a new member
            return world.put(leader.storing(damage="found"))
        led.update(one.place for one in group)
        for one in group[1:]:
            world = _follow(world, one, leader)
        if any(_must_publish(one, disk.log) for one in able):
            return write(world, leader)
    for one in world.hosts:
        if one.leader and one.place not in led:
            world = world.put(one._replace(leader=0))
    return world


def _must_publish(host: ModelHost, log: ModelLog) -> bool:
    member = log.members[host.disk.member_id]
    return not member.client_urls or (member.name != host.name and not host.is_clone)


def _follow(world: ModelWorld, host: ModelHost, leader: ModelHost) -> ModelWorld:
    disk, term = host.disk, leader.disk.term
    log = NO_LOG if leader.disk.damage and not disk.commit else replicated(disk.log, leader.disk.log)
    if (host.leader, disk.term, disk.log, disk.commit) == (leader.leader, term, log, len(log)):
        return world
    judge.replication(world, host, log, leader)
    disk = disk._replace(
        log=log,
        commit=len(log),
        term=term,
        vote=disk.vote if disk.term == term else 0,
        admitted_by=NO_LOG if log else disk.admitted_by,
        forgot=disk.forgot and disk.forgot - log.writes,
    )
    return world.put(host._replace(disk=disk, leader=leader.leader))


def with_write(world: ModelWorld, leader: ModelHost) -> ModelLog:
    """Return a leader's log with a write that no other log has."""
    log, disks = leader.disk.log, world.disks()
    tags = ((log.lineage, log.number, leader.disk.term, number) for number in count())
    tag = next(
        tag for tag in tags if not any(tag in one.log.writes or tag in (one.forgot or ()) for one in disks)
    )
    group = leader, *followers(world, leader)
    new = tuple(sorted((one.disk.member_id, one.name) for one in group if _must_publish(one, log)))
    return log.plus(Item(leader.disk.term, "write", tag, publishes=new))


def _commit(world: ModelWorld, leader: ModelHost, log: ModelLog) -> ModelWorld:
    group, leader = followers(world, leader), leader.storing(log=log, commit=len(log))
    judge.growth(log)
    for one in group:
        world = _follow(world, one, leader)
    return world.put(leader)


def write(world: ModelWorld, leader: ModelHost) -> ModelWorld:
    """Commit and acknowledge a write."""
    log = with_write(world, leader)
    return _commit(world._replace(acknowledged=world.acknowledged | {log.items[-1].tag}), leader, log)


def reconfigure(world: ModelWorld, leader: ModelHost, change: Change) -> ModelWorld:
    """Commit a membership change."""
    log = leader.disk.log
    return _commit(world, leader, log.plus(Item(leader.disk.term, "change", (log.number,), change)))


def _electors(world: ModelWorld, host: ModelHost) -> list[ModelHost]:
    log = host.disk.log
    return [
        one
        for one in (host, *connected(world, host))
        if one.leader == host.leader
        and one.disk.member_id in log.voters
        and log.end >= max(one.disk.log.end, one.floor or (0, 0))
    ]


def can_win(world: ModelWorld, host: ModelHost) -> bool:
    """Return whether a majority would vote for a host, and then accept its entries."""
    ids = {one.disk.member_id for one in _electors(world, host) if one.disk.commit or not host.disk.damage}
    return host.disk.member_id in ids and host.disk.log.is_majority(ids)


def elections(world: ModelWorld) -> Iterator[Move]:
    """Yield the elections. Of connected candidates with the same log and damage, the first stands."""
    covered: set[int] = set()
    for host in world.hosts:
        if host.has_raft and not host.leader and host.place not in covered and can_win(world, host):
            same = host.disk.log, host.disk.damage
            covered.update(
                one.place for one in connected(world, host) if (one.disk.log, one.disk.damage) == same
            )
            yield f"host {host.place + 1} is elected, and a client writes", partial(elect, world, host)


def elect(world: ModelWorld, host: ModelHost) -> ModelWorld:
    """Elect a leader, which commits its empty entry and a write."""
    judge.continuation(world, host, "an elected leader")
    group, own_id = connected(world, host), host.disk.member_id
    term = 1 + max(one.disk.term for one in (host, *group))
    for one in _electors(world, host):
        world = world.put(one.storing(term=term, vote=own_id))
    log = host.disk.log.plus(Item(term, "empty"))
    leader = world.hosts[host.place].storing(log=log, commit=len(log))._replace(leader=own_id)
    for one in group:
        world = _follow(world, world.hosts[one.place], leader)
    return write(world.put(leader), leader)
