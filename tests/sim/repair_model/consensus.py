"""Raft in coarse steps. It trusts IDs, terms and indexes, so only the real gate keeps histories apart."""

from collections.abc import Iterator
from functools import partial
from itertools import count
from typing import Literal

from kvorum.cluster.conf_changes import Change
from tests.sim.repair_model import judge, observing
from tests.sim.repair_model.logs import NO_LOG, Item, ModelLog, replicated
from tests.sim.repair_model.world import ModelHost, ModelWorld, Move


def connected(world: ModelWorld, host: ModelHost) -> list[ModelHost]:
    """Return the members with which a host exchanges Raft's messages."""
    return [
        peer
        for peer in world.hosts
        if host.admitted >> peer.place & peer.admitted >> host.place & 1
        and host.reaches(peer)
        and peer.disk.member_id in host.disk.log.members
        and host.disk.member_id not in peer.disk.log.removed
    ]


def followers(world: ModelWorld, leader: ModelHost) -> list[ModelHost]:
    """Return the members that acknowledge a leader's entries."""
    return [peer for peer in connected(world, leader) if peer.leader == leader.leader and peer.disk.commit]


def leader_of(world: ModelWorld, host: ModelHost) -> ModelHost:
    """Return the leader of a host that has a leader."""
    return next(peer for peer in (host, *connected(world, host), *world.hosts) if peer.leads)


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
            return world


def _heartbeats(world: ModelWorld) -> ModelWorld:
    led: set[int] = set()
    for leader in sorted((peer for peer in world.hosts if peer.leads), key=lambda peer: -peer.disk.term):
        disk = leader.disk
        group = [leader, *(peer for peer in connected(world, leader) if peer.place not in led)]
        able = [peer for peer in group if peer.disk.commit or not disk.damage]
        if leader.place in led or any(peer.disk.term > disk.term for peer in group):
            continue
        if disk.member_id not in disk.log.voters or not disk.log.is_majority(
            {peer.disk.member_id for peer in able}
        ):
            continue
        if len(able) < len(group) and disk.damage == "latent":  # it reads all its data for a new member
            return world.put(leader.storing(damage="found"))
        led.update(peer.place for peer in group)
        for peer in group[1:]:
            world = _follow(world, peer, leader)
        if any(_must_publish(peer, disk.log) for peer in able):
            return propose(world, leader)
    for peer in world.hosts:
        if peer.leader and peer.place not in led:
            world = world.put(peer._replace(leader=0))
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
        tag for tag in tags if not any(tag in disk.log.writes or tag in (disk.forgot or ()) for disk in disks)
    )
    return log.plus(Item(leader.disk.term, "write", tag))


def _commit(world: ModelWorld, leader: ModelHost, log: ModelLog) -> ModelWorld:
    group, leader = followers(world, leader), leader.storing(log=log, commit=len(log))
    judge.growth(log)
    for peer in group:
        world = _follow(world, peer, leader)
    return world.put(leader)


def write(world: ModelWorld, leader: ModelHost) -> ModelWorld:
    """Commit and acknowledge a write."""
    log = with_write(world, leader)
    if not leader.is_outside:
        world = world._replace(acknowledged=world.acknowledged | {log.items[-1].tag})
    return _commit(world, leader, log)


def propose(
    world: ModelWorld, leader: ModelHost, kind: Literal["notice", "compaction"] = "notice"
) -> ModelWorld:
    """Commit an entry that no client has asked for. New members announce themselves with it."""
    log, group = leader.disk.log, (leader, *followers(world, leader))
    new = tuple(sorted((peer.disk.member_id, peer.name) for peer in group if _must_publish(peer, log)))
    items = (Item(leader.disk.term, kind, (log.number, number), publishes=new) for number in count())
    unique = next(
        item
        for item in items
        if not any(item[:3] == old[:3] for disk in world.disks() for old in disk.log.items[len(log) :])
    )
    return _commit(world, leader, log.plus(unique))


def reconfigure(world: ModelWorld, leader: ModelHost, change: Change) -> ModelWorld:
    """Commit a membership change."""
    log = leader.disk.log
    return _commit(world, leader, log.plus(Item(leader.disk.term, "change", (log.number,), change)))


def _electors(world: ModelWorld, host: ModelHost) -> list[ModelHost]:
    log = host.disk.log
    return [
        peer
        for peer in (host, *connected(world, host))
        if peer.leader == host.leader
        and peer.disk.member_id in log.voters
        and log.end >= max(peer.disk.log.end, peer.floor or (0, 0))
    ]


def can_win(world: ModelWorld, host: ModelHost) -> bool:
    """Return whether a majority would vote for a host, and then accept its entries."""
    ids = {peer.disk.member_id for peer in _electors(world, host) if peer.disk.commit or not host.disk.damage}
    return host.disk.member_id in ids and host.disk.log.is_majority(ids)


def elections(world: ModelWorld, *, with_idle: bool) -> Iterator[Move]:
    """Yield the elections. Of connected candidates with the same log and damage, the first stands."""
    covered: set[int] = set()
    for host in world.hosts:
        if host.has_raft and not host.leader and host.place not in covered and can_win(world, host):
            same = host.disk.log, host.disk.damage
            covered.update(
                peer.place for peer in connected(world, host) if (peer.disk.log, peer.disk.damage) == same
            )
            yield f"host {host.place + 1} is elected, and a client writes", partial(elect, world, host)
            if with_idle:
                yield f"host {host.place + 1} is elected", partial(elect, world, host, is_idle=True)


def elect(world: ModelWorld, host: ModelHost, *, is_idle: bool = False) -> ModelWorld:
    """Elect a leader, which commits its empty entry and, unless the clients are idle, a write."""
    judge.continuation(world, host, "an elected leader")
    group, own_id = connected(world, host), host.disk.member_id
    term = 1 + max(peer.disk.term for peer in (host, *group))
    for peer in _electors(world, host):
        world = world.put(peer.storing(term=term, vote=own_id))
    log = host.disk.log.plus(Item(term, "empty"))
    leader = world.hosts[host.place].storing(log=log, commit=len(log))._replace(leader=own_id)
    for peer in group:
        world = _follow(world, world.hosts[peer.place], leader)
    judge.growth(log)
    return world.put(leader) if is_idle else write(world.put(leader), leader)
