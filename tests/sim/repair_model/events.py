"""The first state, and the accidents and the operator's work, each of which costs one event."""

from collections.abc import Callable, Iterator, Sequence
from functools import cache, partial
from itertools import combinations
from typing import Final, Literal

from kvorum.cluster import conf_changes
from kvorum.member.integrity.states import DataState
from kvorum.member.integrity.status import FileState
from tests.sim.repair_model import consensus, logs, members
from tests.sim.repair_model.bounds import SearchBound
from tests.sim.repair_model.consensus import settled
from tests.sim.repair_model.logs import NAMES
from tests.sim.repair_model.world import ManualStep, ModelDisk, ModelHost, ModelWorld, Move

MISTAKES: Final = ("address:", "drill:", "mount:", "reuse:", "test cluster:")
"""The kinds of event that ``--no-mistakes`` leaves out."""

type _Effect = Callable[[ModelWorld, ModelHost], ModelWorld]


@cache
def past(size: int = 3) -> tuple[ModelWorld, ModelWorld, ModelWorld]:
    """Return a healthy cluster before its last election, before its last write, and now. Host 1 leads."""
    places = tuple(range(size))
    log = logs.first_log("founding", places, 1)
    hosts = [
        ModelHost(at, NAMES[at], members.first_disk(log, at), founders=places, state=DataState.RUNNING)
        for at in places
    ]
    world = settled(ModelWorld((*hosts, ModelHost(size))))
    first = settled(consensus.elect(world, world.hosts[1]))
    second = settled(consensus.elect(first, first.hosts[0]))
    return first, second, settled(consensus.write(second, second.hosts[0]))


def possible(world: ModelWorld, bound: SearchBound) -> Iterator[Move]:
    """Yield the events. Each text begins with the kind of event and a colon."""
    unmounted = {step.place for step in world.to_do if step.kind == "mount"}
    hosts = [host for host in world.hosts if host.name and not host.is_outside]
    with_data = [
        host for host in hosts if host.disk.commit and not host.cover and host.place not in unmounted
    ]
    for size in (1, 2, 3) if bound.with_groups else (1,):
        for group in combinations(with_data, size):
            where = " and ".join(f"host {host.place + 1}" for host in group)
            for text, effect in _on_volumes(world, group):
                yield text.format(where), partial(_on_each, world, group, effect)
    for host in hosts:
        effects = list(_on_process(world, host, bound))
        if host in with_data:
            effects += [*_on_member(world, host), *_on_spare_host(world, host, bound)]
        for text, effect in effects:
            yield text.format(f"host {host.place + 1}"), partial(effect, world, host)
    places = world.founders
    if all(world.hosts[at] in hosts for at in places) and not any(
        disk.log.is_restored for disk in world.disks()
    ):
        yield (
            "restore: begins, with the old token",
            partial(_restore, world, logs.first_log("restore", places, 1)),
        )
        yield (
            "restore: begins, with a new token",
            partial(_restore, world, logs.first_log("restore", places, 2, 7)),
        )


def _on_each(world: ModelWorld, group: Sequence[ModelHost], effect: _Effect) -> ModelWorld:
    for host in group:
        world = effect(world, world.hosts[host.place])
    return world


def _on_volumes(world: ModelWorld, group: Sequence[ModelHost]) -> Iterator[tuple[str, _Effect]]:
    yield (
        "move: {} to a new disk",
        lambda world, host: members.boot(world, host._replace(disk=_copy(host.disk))),
    )
    yield "unmount: {} booted without the volume", _unmount
    if world.spare in group:  # it has no past
        return
    if all(host.leader for host in group):
        yield "mount: an old copy over the directory of {}", _mount_over
    if len(group) < len(world.founders):
        yield "rollback: {} to before an election, without a trace", partial(_roll_back, 0, FileState.INTACT)
        yield "rollback: {} to before a write, without a trace", partial(_roll_back, 1, FileState.INTACT)
        yield "old copy: {} to before an election", partial(_roll_back, 0, FileState.COPY)


def _on_process(world: ModelWorld, host: ModelHost, bound: SearchBound) -> Iterator[tuple[str, _Effect]]:
    if not host.is_up:
        return
    yield "down: {}, and a client writes", lambda world, host: _write(world.stopped(host))
    if bound.with_idle:
        yield "down: {}, while the clients are idle", ModelWorld.stopped
    if not host.is_cut_off:
        yield "cut: {} is cut off, and a client writes", _cut_off
        if bound.with_idle:
            yield (
                "cut: {} is cut off, while the clients are idle",
                lambda world, host: world.put(host._replace(is_cut_off=True)),
            )
    for peer in world.reached_by(host) if bound.with_links else ():
        if peer.place > host.place:
            yield f"link: {{}} loses host {peer.place + 1}, and a client writes", partial(_break_link, peer)
    if host.leads:
        if bound.with_compaction and consensus.can_win(world, host):
            yield "compaction: {} and its followers forget all earlier terms", _compact
        for peer in consensus.followers(world, host):
            if host.disk.log.is_majority({host.leader, peer.disk.member_id}):
                yield (
                    f"down: {{}}, after a write that only host {peer.place + 1} has, too",
                    partial(_crash, peer),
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
        yield "drill: {} boots on a copy that was forced in isolation", _boot_drill
    is_pending = any(step.place == host.place for step in world.to_do)
    if host.leader and len(host.disk.log.voters) > 1 and not is_pending:
        yield "remove: {}, to add it again", partial(_remove_to_add, "add a voter")
        yield "remove: {}, to add it as a learner", partial(_remove_to_add, "add a learner")
        yield "reuse: {} is removed and emptied, and starts a cluster of its own", _reuse


def _on_spare_host(world: ModelWorld, host: ModelHost, bound: SearchBound) -> Iterator[tuple[str, _Effect]]:
    if world.spare.name:
        return
    spare = f"host {world.spare.place + 1}"
    yield f"replace: {{}} is lost, and {spare} starts with a new name", _replace
    if host.disk.member_id in host.disk.log.returning:
        return  # no member list has an address with which that of a copy could be compared
    if len(host.disk.log.members) > len(host.disk.log.voters) == 1:
        return  # while the only voter is down, nothing keeps its learners from following a copy
    yield f"clone: of {{}} starts on {spare}", _clone
    yield (
        f"address: {{}} moves to {spare}, without member update",
        lambda world, host: _clone(_lose(world, host), host),
    )
    if members.can_force(host):
        yield (
            f"clone: of {{}} is forced in isolation, and then starts on {spare}",
            lambda world, host: _clone(world, _drilled(world, host)),
        )
        yield f"test cluster: a copy of {{}} is forced on {spare}, with a new name and token", _force_copy
        if bound.events == 1 or bound.kinds:  # it would enlarge the long searches by more than half
            yield f"site: all hosts fail, and the files of {{}} are forced on {spare}", _lose_site


def wipe(world: ModelWorld, host: ModelHost) -> ModelWorld:
    """Start a host with an empty directory."""
    return members.boot(world, host._replace(disk=ModelDisk(), cover=None))


def _copy(disk: ModelDisk) -> ModelDisk:
    return disk._replace(files=FileState.COPY) if disk.files is FileState.INTACT else disk


def _unmount(world: ModelWorld, host: ModelHost) -> ModelWorld:
    return wipe(world._replace(to_do=world.to_do | {ManualStep(host.place, "mount", host.disk)}), host)


def _old_disk(moment: int, files: FileState, world: ModelWorld, host: ModelHost) -> ModelDisk:
    moments = past(len(world.founders))
    old = moments[moment].hosts[host.place].disk
    had = host.disk.log.writes.union(host.disk.forgot or (), moments[-1].acknowledged)
    if host.disk.member_id != old.member_id and host.disk.log.returning.get(old.member_id):
        # It was emptied to join a forced survivor, so its log no longer shows what the old ID has had.
        had |= {tag for tag in world.acknowledged if tag[0] == old.log.lineage}
    return old._replace(files=files, forgot=had - old.log.writes)


def _roll_back(moment: int, files: FileState, world: ModelWorld, host: ModelHost) -> ModelWorld:
    return members.boot(world, host._replace(disk=_old_disk(moment, files, world, host)))


def _mount_over(world: ModelWorld, host: ModelHost) -> ModelWorld:
    return world.put(host._replace(cover=_old_disk(0, FileState.COPY, world, host)))


def _break_link(peer: ModelHost, world: ModelWorld, host: ModelHost) -> ModelWorld:
    return _write(world.put(host._replace(broken_links=host.broken_links | 1 << peer.place)))


def _compact(world: ModelWorld, leader: ModelHost) -> ModelWorld:
    """Stand for so many elections that ``MAX_MARKS`` leaves no mark of the present log."""
    world = consensus.elect(world, leader, is_idle=True)
    return consensus.propose(world, world.hosts[leader.place], "compaction")


def _write(world: ModelWorld) -> ModelWorld:
    world = settled(world)
    return _on_each(world, [peer for peer in world.hosts if peer.leads], consensus.write)


def _cut_off(world: ModelWorld, host: ModelHost) -> ModelWorld:
    if host.leads and len(host.disk.log.voters) > 1:  # this entry is not acknowledged
        host = host.storing(log=consensus.with_write(world, host))
    return _write(world.put(host._replace(is_cut_off=True)))


def _crash(follower: ModelHost, world: ModelWorld, leader: ModelHost) -> ModelWorld:
    log = consensus.with_write(world, leader)
    world = world._replace(acknowledged=world.acknowledged | {log.items[-1].tag})
    return world.put(follower.storing(log=log)).stopped(leader.storing(log=log, commit=len(log)))


def _damage_all(world: ModelWorld, host: ModelHost) -> ModelWorld:
    for peer in world.hosts:
        if peer.disk.commit and not peer.disk.damage:
            world = world.put(peer.storing(damage="found" if peer is host else "latent"))
    return world


def _mistype(world: ModelWorld, host: ModelHost) -> ModelWorld:
    name = NAMES[(host.place + 1) % len(world.founders)]
    return wipe(world, host._replace(name=name, right_name=host.right_name or host.name, only_joins=True))


def _lose(world: ModelWorld, host: ModelHost) -> ModelWorld:
    world = world._replace(to_do=frozenset(step for step in world.to_do if step.place != host.place))
    return world.stopped(host.vacated())


def _replace(world: ModelWorld, host: ModelHost) -> ModelWorld:
    new = world.spare._replace(name=NAMES[world.spare.place], only_joins=True, founders=world.founders)
    return members.boot(_lose(world, host), new)


def _clone(world: ModelWorld, host: ModelHost) -> ModelWorld:
    clone = world.spare._replace(
        name=host.name, disk=_copy(host.disk), only_joins=True, founders=world.founders, is_clone=True
    )
    return members.boot(world, clone)


def _lose_site(world: ModelWorld, host: ModelHost) -> ModelWorld:
    site = [peer for peer in world.hosts if peer.is_up and not peer.is_outside]
    world = _on_each(world, site, ModelWorld.stopped)
    world = _clone(_lose(world, host), host)
    return members.force(world, world.spare._replace(is_clone=False))


def _drilled(world: ModelWorld, host: ModelHost) -> ModelHost:
    """Return a host with the directory that a recovery drill leaves: forced, and written to."""
    drill = members.force(world._replace(acknowledged=frozenset()), host._replace(is_cut_off=True))
    drill = consensus.elect(drill, drill.hosts[host.place])
    return host._replace(disk=drill.hosts[host.place].disk)


def _boot_drill(world: ModelWorld, host: ModelHost) -> ModelWorld:
    """Boot on the drill's copy. It makes promises under the member's ID, so the real volume counts as old."""
    to_do = world.to_do | {
        ManualStep(host.place, "mount", host.disk._replace(forgot=host.disk.forgot or frozenset()))
    }
    return members.boot(members.adding_to_flags(world._replace(to_do=to_do), host), _drilled(world, host))


def _separate(host: ModelHost) -> ModelHost:
    name = NAMES[host.place]
    return host.vacated()._replace(name=name, founders=(host.place,), token=name, is_separate=True)


def _force_copy(world: ModelWorld, host: ModelHost) -> ModelWorld:
    """Start a test cluster. The operator gives it up if the start is refused."""
    forced = members.force(world, _separate(world.spare)._replace(disk=_copy(host.disk)))
    return forced if forced.spare.is_up else world


def _remove(world: ModelWorld, host: ModelHost) -> ModelWorld:
    return consensus.reconfigure(
        world, consensus.leader_of(world, host), conf_changes.removing(host.disk.member_id)
    )


def _remove_to_add(
    then: Literal["add a voter", "add a learner"], world: ModelWorld, host: ModelHost
) -> ModelWorld:
    return _remove(world._replace(to_do=world.to_do | {ManualStep(host.place, then)}), host)


def _reuse(world: ModelWorld, host: ModelHost) -> ModelWorld:
    return members.boot(_remove(world, host), _separate(host))


def _restore(world: ModelWorld, log: logs.ModelLog) -> ModelWorld:
    return world._replace(
        to_do=frozenset(ManualStep(at, "restore", members.first_disk(log, at)) for at in world.founders)
    )
