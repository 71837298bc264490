"""What the operator does at no cost: finish what an event has begun, and follow the members' advice."""

from collections.abc import Iterator
from dataclasses import replace
from functools import partial

from kvorum.cluster import conf_changes
from kvorum.cluster.conf_changes import MemberInfo
from kvorum.member.self_repair import planner
from kvorum.member.self_repair.advice import Explanation, Remedy, RemedyKind
from kvorum.member.self_repair.states import Directory, Wait
from kvorum.member.self_repair.status import FileState
from kvorum.sim.repair_model import consensus, events, judge, members, observing
from kvorum.sim.repair_model.logs import NAMES, SPARE, URLS
from kvorum.sim.repair_model.world import ManualStep, ModelHost, ModelWorld, Move


def manual_steps(world: ModelWorld, *, is_in_order: bool) -> Iterator[Move]:
    """Yield the steps that end an outage or continue some work. They are the remedies START and FINISH."""
    for host in world.hosts:
        where = f"host {host.place + 1}"
        if host.name and host.state is None:
            yield f"{where} starts", partial(members.boot, world, host)
        if host.is_cut_off:
            yield f"{where} is connected again", partial(world.put, host._replace(is_cut_off=False))
        if host.name not in ("", NAMES[host.place]) and not host.is_clone:
            yield f"{where} gets its own name", partial(members.boot, world, _with_own_flags(host))
    for step in sorted(world.to_do, key=lambda one: one[:2]):
        rest, host = world._replace(to_do=world.to_do - {step}), world.hosts[step.place]
        text = f"the operator continues on host {host.place + 1}: {step.kind}"
        if step.kind == "mount":
            yield text, partial(_mount, rest, host, step)
        elif step.kind == "restore":
            first = [(host.place, "mount"), *((at, "restore") for at in range(host.place) if is_in_order)]
            if not any(one[:2] in first for one in rest.to_do):
                yield text, partial(members.boot, rest, _with_own_flags(host)._replace(disk=step.disk))
        else:
            for leader in world.hosts:
                if leader.leads and leader is not host and _accepts_addition(world, leader, host):
                    yield text, partial(_add, rest, host, leader, step)


def _with_own_flags(host: ModelHost) -> ModelHost:
    return host._replace(name=NAMES[host.place], only_joins=host.place == SPARE)


def _mount(world: ModelWorld, host: ModelHost, step: ManualStep) -> ModelWorld:
    if host.state is not None and host.is_up:
        seen = replace(observing.observe(host, tuple(world.reached_by(host))), directory=Directory.CHANGED)
        judge.mounting(planner.decide(host.state, seen))
    return members.boot(world, host._replace(disk=step.disk))


def _accepts_addition(world: ModelWorld, leader: ModelHost, host: ModelHost) -> bool:
    """Return whether the address is free and all voters are connected, as ``member add`` demands."""
    log, group = leader.disk.log, (leader, *consensus.followers(world, leader))
    is_free = URLS[host.place] not in log.addresses
    return is_free and not leader.is_clone and log.voters <= {one.disk.member_id for one in group}


def _add(world: ModelWorld, host: ModelHost, leader: ModelHost, step: ManualStep) -> ModelWorld:
    member_id = members.new_id(leader, host.place, is_self_chosen=False)
    member = MemberInfo(member_id, (URLS[host.place],), is_learner=step.kind == "add a learner")
    world = consensus.reconfigure(world, leader, conf_changes.adding(member))
    return events.wipe(world, host._replace(name=NAMES[host.place], only_joins=True))


def advice_in(world: ModelWorld) -> list[tuple[ModelHost, Explanation]]:
    """Return what the members print."""
    return [
        (host, action.why)
        for host in world.hosts
        if host.is_up
        for action in observing.decision_of(world, host, is_late=True).actions
        if isinstance(action, Wait)
    ]


def remedies(world: ModelWorld) -> Iterator[Move]:
    """Yield the first remedy that applies of each member's advice, in a state without ``to_do``."""
    moves = {}
    for host, why in advice_in(world):
        options = (dict(_ways_to_follow(world, host, remedy)) for remedy in why.remedies)
        moves.update(next(filter(None, options), {}))
    for text, move in moves.items():
        yield f"the operator follows the advice: {text}", move


def _ways_to_follow(world: ModelWorld, adviser: ModelHost, remedy: Remedy) -> Iterator[Move]:
    named = [one for one in world.hosts if one.name in remedy.names and one.disk.member_id]
    text = f"{remedy.kind.value}, host {adviser.place + 1}"
    match remedy.kind:
        case RemedyKind.CONFIRM_COPY:
            copies = [one for one in named if one.disk.files is FileState.COPY and not one.is_clone]
            if copies and all(one.disk.forgot is None for one in copies):
                yield "confirm the copies", partial(_confirm, world, copies)
        case RemedyKind.FORCE:
            if members.can_force(
                best := max(
                    named, key=lambda one: (not one.is_clone, one.disk.log.end, -len(one.disk.damage))
                )
            ):
                yield f"force host {best.place + 1}", partial(_force, world, best)
        case RemedyKind.CHOOSE:
            with_data = [one for one in world.hosts if one.disk.commit and not one.is_clone]
            for kept in [one for one in with_data if one.disk.log.is_restored] or with_data:
                if others := [one for one in world.hosts if _is_told_apart(one, kept)]:
                    yield (
                        f"empty the hosts {[one.place + 1 for one in others]}",
                        partial(_discard, world, others),
                    )
        case RemedyKind.EMPTY | RemedyKind.STOP_CLONE:
            yield text, partial(_discard, world, [adviser])
        case RemedyKind.RESTART:
            yield text, partial(members.boot, world, adviser)


def _is_told_apart(host: ModelHost, kept: ModelHost) -> bool:
    """Return whether a host has another history. A restored directory whose ID a clone has used has one."""
    is_overtaken = host.disk.log.is_restored and not host.disk.log.writes and host.disk.forgot
    return bool(is_overtaken and kept.disk.log.writes) or judge.have_parted(host.disk, kept.disk)


def _confirm(world: ModelWorld, copies: list[ModelHost]) -> ModelWorld:
    for host in copies:
        world = members.boot(world, host.storing(files=FileState.INTACT))
    return world


def _force(world: ModelWorld, host: ModelHost) -> ModelWorld:
    judge.continuation(world, host, "the advised survivor")
    return members.force(world, host)


def _discard(world: ModelWorld, hosts: list[ModelHost]) -> ModelWorld:
    for host in hosts:
        world = world.stopped(ModelHost(SPARE)) if host.is_clone else events.wipe(world, host)
    return world
