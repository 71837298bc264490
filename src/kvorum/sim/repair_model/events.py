"""The first state, and the accidents and the operator's work, each of which costs one event."""

from collections.abc import Callable, Iterator, Sequence
from functools import cache, partial
from itertools import combinations
from typing import Literal, TypeAlias

from kvorum.cluster import conf_changes
from kvorum.member.self_repair.states import RepairState
from kvorum.member.self_repair.status import FileState
from kvorum.sim.repair_model import consensus, logs, members
from kvorum.sim.repair_model.consensus import settled
from kvorum.sim.repair_model.logs import FOUNDERS, NAMES, SPARE
from kvorum.sim.repair_model.world import ManualStep, ModelDisk, ModelHost, ModelWorld, Move

_Effect: TypeAlias = Callable[[ModelWorld, ModelHost], ModelWorld]


@cache
def past() -> tuple[ModelWorld, ModelWorld, ModelWorld]:
    """Return a healthy cluster before its last election, before its last write, and now. Host 1 leads."""
    log = logs.first_log("founding", 1)
    hosts = [
        ModelHost(at, NAMES[at], members.first_disk(log, at), state=RepairState.RUNNING) for at in FOUNDERS
    ]
    world = settled(ModelWorld((*hosts, ModelHost(SPARE))))
    first = settled(consensus.elect(world, world.hosts[1]))
    second = settled(consensus.elect(first, first.hosts[0]))
    return first, second, settled(consensus.write(second, second.hosts[0]))


def possible(world: ModelWorld, *, with_groups: bool) -> Iterator[Move]:
    """Yield the events. Each text begins with the kind of event and a colon."""
    unmounted = {one.place for one in world.to_do if one.kind == "mount"}
    hosts = [one for one in world.hosts if one.name and not one.is_clone]
    with_data = [one for one in hosts if one.disk.commit and one.place not in unmounted]
    for size in (1, 2, 3) if with_groups else (1,):
        for group in combinations(with_data, size):
            where = " and ".join(f"host {one.place + 1}" for one in group)
            for text, effect in _on_volumes(group):
                yield text.format(where), partial(_on_each, world, group, effect)
    for host in hosts:
        effects = [*_on_process(world, host), *(_on_member(world, host) if host in with_data else ())]
        for text, effect in effects:
            yield text.format(f"host {host.place + 1}"), partial(effect, world, host)
    if all(world.hosts[at].name for at in FOUNDERS) and not any(one.log.is_restored for one in world.disks()):
        yield "restore: begins, with the old token", partial(_restore, world, logs.first_log("restore", 1))
        yield "restore: begins, with a new token", partial(_restore, world, logs.first_log("restore", 2, 5))


def _on_each(world: ModelWorld, group: Sequence[ModelHost], effect: _Effect) -> ModelWorld:
    for host in group:
        world = effect(world, world.hosts[host.place])
    return world


def _on_volumes(group: Sequence[ModelHost]) -> Iterator[tuple[str, _Effect]]:
    yield (
        "move: {} to a new disk",
        lambda world, host: members.boot(world, host._replace(disk=_copy(host.disk))),
    )
    yield "unmount: {} booted without the volume", _unmount
    if len(group) < len(FOUNDERS) and all(one.place in FOUNDERS for one in group):
        yield "rollback: {} to before an election, without a trace", partial(_roll_back, 0, FileState.INTACT)
        yield "rollback: {} to before a write, without a trace", partial(_roll_back, 1, FileState.INTACT)
        yield "old copy: {} to before an election", partial(_roll_back, 0, FileState.COPY)


def _on_process(world: ModelWorld, host: ModelHost) -> Iterator[tuple[str, _Effect]]:
    if host.is_up:
        yield "down: {}, and a client writes", lambda world, host: _write(world.stopped(host))
    if host.is_up and not host.is_cut_off:
        yield "cut: {} is cut off, and a client writes", _cut_off
    if host.leads:
        for one in consensus.followers(world, host):
            if host.disk.log.is_majority({host.leader, one.disk.member_id}):
                yield (
                    f"down: {{}}, after a write that only host {one.place + 1} has, too",
                    partial(_crash, one),
                )


def _on_member(world: ModelWorld, host: ModelHost) -> Iterator[tuple[str, _Effect]]:
    yield "wipe: {}", wipe
    yield (
        "damage: {} finds it at a start",
        lambda world, host: members.boot(world, host.storing(damage="found")),
    )
    if host.has_raft and not host.disk.damage:
        yield "damage: {} finds it while it runs", lambda world, host: world.put(host.storing(damage="found"))
        yield "latent: all have the same damage, and {} finds it", _damage_all
    yield "name: {} starts empty, with the name of the next host", _mistype
    if members.can_force(host):
        yield "force: {}", members.force
    if not world.hosts[SPARE].name:
        yield "replace: {} is lost, and host 4 starts with a new name", _replace
        yield "clone: of {} starts on host 4", _clone
        if members.can_force(host):
            yield "clone: of {} is forced in isolation, and then starts on host 4", _drill
    if (
        host.leader
        and len(host.disk.log.voters) > 1
        and not any(one.place == host.place for one in world.to_do)
    ):
        yield "remove: {}, to add it again", partial(_remove, "add a voter")
        yield "remove: {}, to add it as a learner", partial(_remove, "add a learner")


def wipe(world: ModelWorld, host: ModelHost) -> ModelWorld:
    """Start a host with an empty directory."""
    return members.boot(world, host._replace(disk=ModelDisk()))


def _copy(disk: ModelDisk) -> ModelDisk:
    return disk._replace(files=FileState.COPY) if disk.files is FileState.INTACT else disk


def _unmount(world: ModelWorld, host: ModelHost) -> ModelWorld:
    return wipe(world._replace(to_do=world.to_do | {ManualStep(host.place, "mount", host.disk)}), host)


def _roll_back(moment: int, files: FileState, world: ModelWorld, host: ModelHost) -> ModelWorld:
    old = past()[moment].hosts[host.place].disk
    had = host.disk.log.writes.union(host.disk.forgot or (), past()[-1].acknowledged)
    return members.boot(world, host._replace(disk=old._replace(files=files, forgot=had - old.log.writes)))


def _write(world: ModelWorld) -> ModelWorld:
    world = settled(world)
    return _on_each(world, [one for one in world.hosts if one.leads], consensus.write)


def _cut_off(world: ModelWorld, host: ModelHost) -> ModelWorld:
    if host.leads and len(host.disk.log.voters) > 1:  # this entry is not acknowledged
        host = host.storing(log=consensus.with_write(world, host))
    return _write(world.put(host._replace(is_cut_off=True)))


def _crash(follower: ModelHost, world: ModelWorld, leader: ModelHost) -> ModelWorld:
    log = consensus.with_write(world, leader)
    world = world._replace(acknowledged=world.acknowledged | {log.items[-1].tag})
    return world.put(follower.storing(log=log)).stopped(leader.storing(log=log, commit=len(log)))


def _damage_all(world: ModelWorld, host: ModelHost) -> ModelWorld:
    for one in world.hosts:
        if one.disk.commit and not one.disk.damage:
            world = world.put(one.storing(damage="found" if one is host else "latent"))
    return world


def _mistype(world: ModelWorld, host: ModelHost) -> ModelWorld:
    return wipe(world, host._replace(name=NAMES[(host.place + 1) % len(FOUNDERS)], only_joins=True))


def _replace(world: ModelWorld, host: ModelHost) -> ModelWorld:
    world = world._replace(to_do=frozenset(one for one in world.to_do if one.place != host.place))
    return members.boot(world.stopped(ModelHost(host.place)), ModelHost(SPARE, NAMES[SPARE], only_joins=True))


def _clone(world: ModelWorld, host: ModelHost) -> ModelWorld:
    return members.boot(world, ModelHost(SPARE, host.name, _copy(host.disk), only_joins=True))


def _drill(world: ModelWorld, host: ModelHost) -> ModelWorld:
    drill = members.force(world, ModelHost(SPARE, host.name, _copy(host.disk), is_cut_off=True))
    drill = consensus.elect(drill._replace(acknowledged=frozenset()), drill.hosts[SPARE])
    return members.boot(world, ModelHost(SPARE, host.name, drill.hosts[SPARE].disk, only_joins=True))


def _remove(then: Literal["add a voter", "add a learner"], world: ModelWorld, host: ModelHost) -> ModelWorld:
    leader = next(one for one in (host, *consensus.connected(world, host), *world.hosts) if one.leads)
    world = world._replace(to_do=world.to_do | {ManualStep(host.place, then)})
    return consensus.reconfigure(world, leader, conf_changes.removing(host.disk.member_id))


def _restore(world: ModelWorld, log: logs.ModelLog) -> ModelWorld:
    return world._replace(
        to_do=frozenset(ManualStep(at, "restore", members.first_disk(log, at)) for at in FOUNDERS)
    )
