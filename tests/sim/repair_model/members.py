"""Carries out the planner's actions, as ``start_check.py``, ``watch.py`` and ``admission.py`` do."""

from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from typing import Final

from kvorum.base import limits
from kvorum.cluster import conf_changes
from kvorum.cluster.conf_changes import Change
from kvorum.cluster.request_ids import self_chosen_id
from kvorum.member.integrity import planner, states
from kvorum.member.integrity.history import FIRST_TERM
from kvorum.member.integrity.self_repair import admission_planner
from kvorum.member.integrity.self_repair.admission_planner import (
    JoinRefusedError,
    LeaderView,
    UnverifiedError,
)
from kvorum.member.integrity.states import Action, DataState, Decision
from kvorum.member.integrity.status import FileState, JoinRequest, PeerStatus
from tests.sim.repair_model import consensus, judge, logs, observing
from tests.sim.repair_model.bounds import SearchBound
from tests.sim.repair_model.logs import URLS, ModelLog
from tests.sim.repair_model.world import DelayedCheck, ModelDisk, ModelHost, ModelWorld, Move

AFTER_READING: Final = {
    FileState.BLANK: DataState.EMPTY,
    FileState.COPY: DataState.UNCONFIRMED,
    FileState.OUTDATED: DataState.UNCONFIRMED,
    FileState.DAMAGED: DataState.REPLACING,
}
"""With such files, the planner and the peers treat ``CHECKING`` as this state. A test holds them to it."""


def boot(world: ModelWorld, host: ModelHost) -> ModelWorld:
    """Start a new process, which reads its files."""
    if (cover := host.cover) is not None:
        if cover.forgot is not None and cover.log.lineage == host.disk.log.lineage:
            cover = cover._replace(forgot=cover.forgot | (host.disk.log.writes - cover.log.writes))
        host = host._replace(disk=cover, cover=None)
    if host.disk.damage == "found":
        host = host.storing(files=FileState.DAMAGED)
    return world.stopped(host, AFTER_READING.get(host.disk.files, DataState.CHECKING))


def can_force(host: ModelHost) -> bool:
    """Return whether the model has a forced start for a directory."""
    return host.disk.damage != "found" and host.disk.member_id in host.disk.log.members


def force(world: ModelWorld, host: ModelHost) -> ModelWorld:
    """Start a new process with ``--force-new-cluster``."""
    world = consensus.settled(boot(world, host))
    host = world.hosts[host.place]
    decision = planner.decide(DataState.UNREAD, observing.before_reading(world, host))
    judge.forced_start(world, host, decision)
    if decision.state is not DataState.RUNNING:
        return world.stopped(host)
    log = logs.forced(host.disk.log, host.disk.member_id, host.disk.term)
    if log is not host.disk.log:  # a drill that was forced at the same entry has the same lineage
        world = world._replace(
            acknowledged=frozenset(tag for tag in world.acknowledged if tag[0] != log.lineage)
        )
    host = host.storing(log=log, commit=len(log), files=FileState.INTACT, forgot=None)
    return adding_to_flags(world, host).stopped(host, DataState.RUNNING)


def adding_to_flags(world: ModelWorld, member: ModelHost) -> ModelWorld:
    """Add a member that was forced or has moved to the others' ``--initial-cluster``."""
    for host in () if member.is_outside else world.hosts:
        if host.name and not host.is_outside and member.place not in host.founders:
            world = world.put(host._replace(contacts=(member.place,)))
    return world


def checks(world: ModelWorld, bound: SearchBound, *, is_late: bool) -> Iterator[Move]:
    """Yield the next check of each member, unless it only waits."""
    for host in world.hosts:
        if world.delayed and world.delayed.asker.place == host.place:
            for decision in observing.stale_decisions(world, world.delayed):
                text = f"host {host.place + 1} decides on stale statuses: {_describe(decision)}"
                yield text, partial(_check, world._replace(delayed=None), host, decision, bound)
        elif host.is_up and not (is_late and host.leader):
            decision = observing.decision_of(world, host, is_late=is_late)
            is_new = decision.state is not host.state or observing.remembered(world, host) != host.earlier
            if (text := _describe(decision)) != decision.state.value or is_new:
                yield f"host {host.place + 1} decides: {text}", partial(_check, world, host, decision, bound)


def waited(world: ModelWorld) -> ModelWorld:
    """Return the state once the timeouts of all waiting members have passed."""
    for host in world.hosts:
        if host.is_up and not host.has_raft:
            world = world.put(host._replace(has_waited=True))
    return world


def delays(world: ModelWorld) -> Iterator[Move]:
    """Yield the beginning of a check that ends after other steps. One check at a time is so slow."""
    for host in world.hosts:
        if host.is_up and not world.delayed and (reached := tuple(world.reached_by(host))):
            yield (
                f"host {host.place + 1} asks for statuses",
                partial(world._replace, delayed=DelayedCheck(host, reached)),
            )


def _describe(decision: Decision) -> str:
    names = [type(action).__name__ for action in decision.actions if not isinstance(action, states.Wait)]
    return ", ".join([decision.state.value, *names])


def _check(world: ModelWorld, host: ModelHost, decision: Decision, bound: SearchBound) -> ModelWorld:
    judge.deciding(world, host, decision)
    has_waited = host.has_waited and decision.state not in states.WITH_RAFT
    earlier = observing.remembered(world, host)
    world = world.put(host._replace(state=decision.state, has_waited=has_waited, earlier=earlier))
    for action in decision.actions:
        world = _perform(world, world.hosts[host.place], action, bound)
    return world


def _perform(world: ModelWorld, host: ModelHost, action: Action, bound: SearchBound) -> ModelWorld:
    match action:
        case states.Start(term=0):
            world = judge.excusing_rollback(world, host).put(host.storing(files=FileState.INTACT))
        case states.Start():
            world = world.put(host.storing(term=action.term, vote=0)._replace(floor=action.floor))
        case states.Found():
            cluster_id = action.cluster_id or 1 + max(2, *(disk.cluster_id for disk in world.disks()))
            log = logs.first_log("founding", host.founders, cluster_id, host.derived_ids[0] - host.place)
            world = judge.founding(world, host, first_disk(log, host.place))
        case states.TakeId():
            source = next(
                peer
                for peer in (*world.reached_by(host), *host.earlier)
                if URLS[peer.place] == action.cluster.address
            )
            judge.taking_id(world, source, action.member.id)
            world = _create(world, host, source, action.member.id)
        case states.Join():
            world = _join(world, host, action, is_split=bound.with_split_joins)
        case states.Promote():
            if (leader := _host_of(world, action.asked)).leads and host in consensus.followers(world, leader):
                world = consensus.reconfigure(world, leader, conf_changes.promoting(host.disk.member_id))
        case states.HandOver():
            for peer in consensus.followers(world, host):
                if peer.disk.member_id == action.member_id and consensus.can_win(world, peer):
                    return consensus.elect(world, peer)
        case states.RecordState():
            world = world.put(host.storing(files=action.files))
        case states.Restart():
            world = boot(world, host)
        case states.Exit() | states.StopAsRemoved():
            judge.staying_out(world, host)
            world = world.stopped(host, DataState.ENDED)
        case _:
            assert isinstance(action, states.Wait), f"the model lacks {action}"
    return world


def first_disk(log: ModelLog, place: int) -> ModelDisk:
    """Return a directory after a founding or a restore."""
    member_id = next(member.id for member in log.members.values() if URLS[place] in member.peer_urls)
    return ModelDisk(FileState.INTACT, log.items[0].tag[0], member_id, log, len(log), FIRST_TERM)


def new_id(leader: ModelHost, place: int, *, is_self_chosen: bool) -> int:
    """Return an unused ID that does not depend on the path to a state."""
    number = (leader.disk.log.number << 4) + 2 * place
    return self_chosen_id(number << 32) if is_self_chosen else number


def _host_of(world: ModelWorld, status: PeerStatus) -> ModelHost:
    return world.hosts[URLS.index(status.address)]


def _create(world: ModelWorld, host: ModelHost, source: ModelHost, member_id: int) -> ModelWorld:
    judge.setting_aside(world, host, source)
    disk = ModelDisk(FileState.INTACT, source.disk.cluster_id, member_id, admitted_by=source.disk.listing)
    return world.stopped(host._replace(disk=disk), DataState.RUNNING)


def _join(world: ModelWorld, host: ModelHost, join: states.Join, *, is_split: bool) -> ModelWorld:
    """Ask for a new ID. If ``is_split``, stop after each change, as if the response had been lost."""
    asked = _host_of(world, join.asked)
    if not (asked.leads and host.reaches(asked) and asked.token == host.token):
        return world
    is_added = host.joins_as in asked.disk.log.members
    request = JoinRequest(
        member_id=host.joins_as
        if is_added
        else new_id(asked, host.place, is_self_chosen=not join.stays_learner),
        name=host.name,
        peer_urls=(URLS[host.place],),
        token=host.token,
        former_id=host.disk.member_id,
        is_running=host.has_raft,
    )
    while request.member_id not in (leader := world.hosts[asked.place]).disk.log.members:
        if not leader.leads:
            return world
        try:
            change = _next_change(world, leader, host, request)
        except UnverifiedError:
            return world.put(leader.storing(damage="found"))
        except JoinRefusedError:
            return world
        world = _change_for(world, leader, change, request)
        if is_split:
            joins_as = request.member_id if change.is_addition else 0
            return world.put(
                world.hosts[host.place]._replace(joins_as=joins_as, stays_learner=join.stays_learner)
            )
    host = world.hosts[host.place]
    return boot(world, host) if request.is_running else _create(world, host, leader, request.member_id)


def _change_for(world: ModelWorld, leader: ModelHost, change: Change, request: JoinRequest) -> ModelWorld:
    if change.is_addition:
        return consensus.reconfigure(world, leader, change)
    judge.removal(world, leader, change.member_id, request)
    return consensus.settled(consensus.reconfigure(world, leader, change))


def _next_change(world: ModelWorld, leader: ModelHost, host: ModelHost, request: JoinRequest) -> Change:
    log = leader.disk.log
    applicant = replace(observing.response(leader, host), joins_as=request.member_id)
    peers = [peer for peer in world.reached_by(leader) if URLS[peer.place] in log.addresses]
    heard = {peer.disk.member_id for peer in (leader, *consensus.connected(world, leader))}
    view = LeaderView(
        own=observing.status_of(leader),
        applicant=applicant,
        peers=[applicant if peer.place == host.place else observing.response(leader, peer) for peer in peers],
        removed=log.removed,
        heard=heard,
        absences=dict.fromkeys(log.members.keys() - heard, limits.REPLACE_AFTER_CHECKS),
        max_learners=len(URLS),
        is_verified=not leader.disk.damage,
    )
    return admission_planner.next_change(request, view)
