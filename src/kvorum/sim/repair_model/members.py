"""Carries out the planner's actions, as ``shell.py`` and ``admission.py`` do."""

from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from typing import Final

from kvorum.base import limits
from kvorum.cluster import conf_changes
from kvorum.cluster.conf_changes import Change
from kvorum.cluster.request_ids import self_chosen_id
from kvorum.member.self_repair import admission_planner, planner, states
from kvorum.member.self_repair.admission_planner import JoinRefusedError, LeaderView, UnverifiedError
from kvorum.member.self_repair.history import FIRST_TERM
from kvorum.member.self_repair.states import Action, Decision, RepairState
from kvorum.member.self_repair.status import FileState, JoinRequest, PeerStatus
from kvorum.sim.repair_model import consensus, judge, logs, observing
from kvorum.sim.repair_model.logs import URLS, ModelLog
from kvorum.sim.repair_model.world import ModelDisk, ModelHost, ModelWorld, Move

AFTER_READING: Final = {
    FileState.BLANK: RepairState.EMPTY,
    FileState.COPY: RepairState.UNCONFIRMED,
    FileState.OUTDATED: RepairState.UNCONFIRMED,
    FileState.DAMAGED: RepairState.REPLACING,
}
"""With such files, the planner and the peers treat ``CHECKING`` as this state. A test holds them to it."""


def boot(world: ModelWorld, host: ModelHost) -> ModelWorld:
    """Start a new process, which reads its files."""
    if host.disk.damage == "found":
        host = host.storing(files=FileState.DAMAGED)
    return world.stopped(host, AFTER_READING.get(host.disk.files, RepairState.CHECKING))


def can_force(host: ModelHost) -> bool:
    """Return whether the model has a forced start for a directory."""
    return host.disk.damage != "found" and host.disk.member_id in host.disk.log.members


def force(world: ModelWorld, host: ModelHost) -> ModelWorld:
    """Start a new process with ``--force-new-cluster``."""
    world = consensus.settled(boot(world, host))
    host = world.hosts[host.place]
    if (
        planner.decide(RepairState.UNREAD, observing.before_reading(world, host)).state
        is not RepairState.RUNNING
    ):
        return world
    log = logs.forced(host.disk.log, host.disk.member_id, host.disk.term)
    host = host.storing(log=log, commit=len(log), files=FileState.INTACT, forgot=None)
    return world.stopped(host, RepairState.RUNNING)


def checks(world: ModelWorld, *, is_late: bool) -> Iterator[Move]:
    """Yield the next check of each member, unless it only waits."""
    for host in world.hosts:
        if host.is_up and not (is_late and host.leader):
            decision = observing.decision_of(world, host, is_late=is_late)
            names = [type(one).__name__ for one in decision.actions if not isinstance(one, states.Wait)]
            if names or decision.state is not host.state:
                text = f"host {host.place + 1} decides: {', '.join([decision.state.value, *names])}"
                yield text, partial(_check, world, host, decision)


def _check(world: ModelWorld, host: ModelHost, decision: Decision) -> ModelWorld:
    if decision.state is RepairState.ENDED:
        judge.ending(world, host)
    world = world.put(host._replace(state=decision.state))
    for action in decision.actions:
        world = _perform(world, world.hosts[host.place], action)
    return world


def _perform(world: ModelWorld, host: ModelHost, action: Action) -> ModelWorld:
    match action:
        case states.Start(term=0):
            world = judge.excusing_rollback(world, host).put(host.storing(files=FileState.INTACT))
        case states.Start():
            world = world.put(host.storing(term=action.term, vote=0)._replace(floor=action.floor))
        case states.Found():
            cluster_id = action.cluster_id or 1 + max(2, *(one.cluster_id for one in world.disks()))
            world = world.put(
                host._replace(disk=first_disk(logs.first_log("founding", cluster_id), host.place))
            )
        case states.TakeId():
            world = _create(world, host, _host_of(world, action.cluster), action.member.id)
        case states.Join():
            world = _join(world, host, action)
        case states.Promote():
            if (leader := _host_of(world, action.asked)).leads and host in consensus.followers(world, leader):
                world = consensus.reconfigure(world, leader, conf_changes.promoting(host.disk.member_id))
        case states.HandOver():
            for one in consensus.followers(world, host):
                if one.disk.member_id == action.member_id and consensus.can_win(world, one):
                    return consensus.elect(world, one)
        case states.RecordState():
            world = world.put(host.storing(files=action.files))
        case states.Restart():
            world = boot(world, host)
        case states.Exit() | states.StayOut():
            judge.staying_out(world, host)
            world = world.stopped(host, RepairState.ENDED)
        case _:
            assert isinstance(action, states.Wait), f"the model lacks {action}"
    return world


def first_disk(log: ModelLog, place: int) -> ModelDisk:
    """Return a directory after a founding or a restore."""
    return ModelDisk(
        FileState.INTACT, log.items[0].tag[0], sorted(log.members)[place], log, len(log), FIRST_TERM
    )


def new_id(leader: ModelHost, place: int, *, is_self_chosen: bool) -> int:
    """Return an unused ID that does not depend on the path to a state."""
    number = (leader.disk.log.number << 4) + 2 * place
    return self_chosen_id(number << 32) if is_self_chosen else number


def _host_of(world: ModelWorld, status: PeerStatus) -> ModelHost:
    return world.hosts[URLS.index(status.address)]


def _create(world: ModelWorld, host: ModelHost, source: ModelHost, member_id: int) -> ModelWorld:
    judge.setting_aside(world, host, source)
    disk = ModelDisk(FileState.INTACT, source.disk.cluster_id, member_id, admitted_by=source.disk.listing)
    return world.stopped(host._replace(disk=disk), RepairState.RUNNING)


def _join(world: ModelWorld, host: ModelHost, join: states.Join) -> ModelWorld:
    first = _host_of(world, join.asked)
    request = JoinRequest(
        member_id=new_id(first, host.place, is_self_chosen=not join.stays_learner),
        name=host.name,
        peer_urls=(URLS[host.place],),
        token="",
        former_id=host.disk.member_id,
        is_running=host.has_raft,
    )
    while (leader := world.hosts[first.place]).leads:
        try:
            change = _next_change(world, leader, host, request)
        except UnverifiedError:
            return world.put(leader.storing(damage="found"))
        except JoinRefusedError:
            break
        if change.is_addition:
            world = consensus.reconfigure(world, leader, change)
            host = world.hosts[host.place]
            if request.is_running:
                return boot(world, host)
            return _create(world, host, world.hosts[leader.place], request.member_id)
        judge.removal(world, leader, change.member_id, request)
        world = consensus.settled(consensus.reconfigure(world, leader, change))
    return world


def _next_change(world: ModelWorld, leader: ModelHost, host: ModelHost, request: JoinRequest) -> Change:
    log = leader.disk.log
    applicant = replace(observing.response(leader, host), joins_as=request.member_id)
    peers = [one for one in world.reached_by(leader) if URLS[one.place] in log.addresses]
    heard = {one.disk.member_id for one in (leader, *consensus.connected(world, leader))}
    view = LeaderView(
        own=observing.status_of(leader),
        applicant=applicant,
        peers=[applicant if one.place == host.place else observing.response(leader, one) for one in peers],
        removed=log.removed,
        heard=heard,
        absences=dict.fromkeys(log.members.keys() - heard, limits.REPLACE_AFTER_CHECKS),
        max_learners=len(URLS),
        is_verified=not leader.disk.damage,
    )
    return admission_planner.next_change(request, view)
