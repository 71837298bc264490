"""What the operator does at no cost: finish what an event has begun, and follow the members' advice.

The operator follows advice last, when the members are at rest, and takes the first remedy that applies. That
includes confirming a stale copy and choosing either history. The model assumes that the operator:

- restarts without the flag after a forced start, whether it was obeyed or refused;
- takes either way out for a member that a forced start has removed, and restarts it once the forced member is
  gone;
- restarts a running member on its volume that was mounted late, but unmounts an old copy that hides newer
  files;
- can tell a clone from a member that has moved, and confirms no copy at another address;
- runs ``member update`` after forcing a moved member, and adds a moved or forced member to the others'
  ``--initial-cluster``;
- without self-repair, removes the member of a lost host, and adds a replacement as a voter at once;
- begins no restore while a disk has the data of an earlier one, and skips an empty host that has joined it.
"""

from collections.abc import Callable, Iterator
from functools import partial

from kvorum.advice.remedies import Remedy, RemedyKind
from kvorum.cluster import conf_changes
from kvorum.cluster.conf_changes import MemberInfo
from kvorum.member.integrity.states import DataState, Exit, StopAsRemoved, Wait
from kvorum.member.integrity.status import FileState
from tests.sim.repair_model import consensus, events, judge, members, observing
from tests.sim.repair_model.logs import URLS
from tests.sim.repair_model.world import ManualStep, ModelHost, ModelWorld, Move


def manual_steps(world: ModelWorld, *, is_in_order: bool) -> Iterator[Move]:
    """Yield the steps that end an outage or continue some work. They are the remedies START and FINISH."""
    for host in world.hosts:
        where = f"host {host.place + 1}"
        if (host.name and host.state is None) or (_is_ousted(world, host) and not _last_words(world, host)):
            yield f"{where} starts", partial(members.boot, world, host)
        if host.is_cut_off:
            yield f"{where} is connected again", partial(world.put, host._replace(is_cut_off=False))
        if host.broken_links:
            yield f"the links of {where} work again", partial(world.put, host._replace(broken_links=0))
        if host.right_name:
            yield f"{where} gets its own name", partial(members.boot, world, _with_own_flags(host))
        if not (host.name or host.repairs):
            yield from _removals_of_lost(world, host)
        if host.cover:
            yield f"{where} gets its directory back", partial(world.put, host._replace(cover=None))
    if world.spare in world.leaders():  # the runbook's next step after a forced start at a new address
        yield from _updates(world, world.spare)
    for step in sorted(world.to_do, key=lambda step: step[:2]):
        rest, host = world._replace(to_do=world.to_do - {step}), world.hosts[step.place]
        text = f"the operator continues on host {host.place + 1}: {step.kind}"
        if step.kind == "mount":
            yield text, partial(_mount, rest, host, step)
        elif step.kind == "restore":
            first = [(host.place, "mount"), *((at, "restore") for at in range(host.place) if is_in_order)]
            if host.disk.member_id == step.disk.member_id and host.disk.listing.is_restored:
                yield f"host {host.place + 1} needs no restore", partial(rest.put, host)
            elif not host.cover and not any(other[:2] in first for other in rest.to_do):
                yield text, partial(members.boot, rest, _with_own_flags(host)._replace(disk=step.disk))
        else:
            for leader in world.leaders():
                if leader is not host and _accepts_addition(world, leader, host):
                    yield text, partial(_add, rest, host, leader, step)


def _removals_of_lost(world: ModelWorld, host: ModelHost) -> Iterator[Move]:
    """Yield ``member remove`` for the member of a lost host, unless its files have moved."""
    for leader in world.leaders():
        if (entry := _entry_at(leader, host)) and entry.id != world.spare.disk.member_id:
            change = conf_changes.removing(entry.id)
            yield f"host {host.place + 1} is removed", partial(consensus.reconfigure, world, leader, change)


def _entry_at(leader: ModelHost, host: ModelHost) -> MemberInfo | None:
    return next((one for one in leader.disk.log.members.values() if URLS[host.place] in one.peer_urls), None)


def _is_ousted(world: ModelWorld, host: ModelHost) -> bool:
    """Return whether a member has exited because another history has removed it."""
    return host.state is DataState.ENDED and not judge.is_removed_by_hand(world, host.disk)


def _last_words(world: ModelWorld, host: ModelHost) -> list[StopAsRemoved | Exit]:
    """Return with which advice a member would exit again after a restart."""
    world = members.boot(world, host)
    actions = observing.decision_of(world, world.hosts[host.place]).actions
    return [action for action in actions if isinstance(action, StopAsRemoved | Exit)]


def _with_own_flags(host: ModelHost) -> ModelHost:
    return host._replace(
        name=host.right_name or host.name, right_name="", only_joins=host.place not in host.founders
    )


def _mount(world: ModelWorld, host: ModelHost, step: ManualStep) -> ModelWorld:
    """Mount a volume late. A member that waits reads it, and the operator restarts a member that runs."""
    host = host._replace(cover=step.disk)
    if host.has_raft:
        judge.deciding(world, host, observing.decision_of(world, host))
    elif host.is_up:
        judge.mounting(observing.decision_of(world, host))
    return members.boot(world, host)


def _accepts_addition(world: ModelWorld, leader: ModelHost, host: ModelHost) -> bool:
    """Return whether the address is free and all voters are connected, as ``member add`` demands."""
    log, group = leader.disk.log, (leader, *consensus.followers(world, leader))
    is_free = URLS[host.place] not in log.addresses
    return is_free and log.voters <= {host.disk.member_id for host in group}


def _add(world: ModelWorld, host: ModelHost, leader: ModelHost, step: ManualStep) -> ModelWorld:
    member_id = members.new_id(leader, host.place, is_self_chosen=False)
    member = MemberInfo(member_id, (URLS[host.place],), is_learner=step.kind == "add a learner")
    world = consensus.reconfigure(world, leader, conf_changes.adding(member))
    return events.wipe(world, _with_own_flags(host)._replace(only_joins=True))


def advice_in(world: ModelWorld) -> list[tuple[ModelHost, Wait]]:
    """Return what the members print."""
    return [
        (host, action)
        for host in world.hosts
        if host.is_up
        for action in observing.decision_of(world, host, is_late=True).actions
        if isinstance(action, Wait)
    ]


def remedies(world: ModelWorld) -> Iterator[Move]:
    """Yield the first remedy that applies of each member's advice, in a state without ``to_do``."""
    moves: dict[str, Callable[[], ModelWorld]] = {}
    for host in filter(partial(_is_ousted, world), world.hosts):
        if isinstance(last := _last_words(world, host)[0], StopAsRemoved):
            for remedy in last.why.remedies:  # the operator may take either way out
                moves.update(_ways_to_follow(world, host, remedy))
    for host in world.hosts:  # the advice for damage does not come from the planner
        if host.disk.damage == "found" and not host.repairs:
            moves.update(_replacements(world, host))
    for host, wait in [] if moves else advice_in(world):
        options = (dict(_ways_to_follow(world, host, remedy)) for remedy in wait.why.remedies)
        moves.update(next(filter(None, options), {}))
    for text, move in moves.items():
        yield f"the operator follows the advice: {text}", move


def _ways_to_follow(world: ModelWorld, adviser: ModelHost, remedy: Remedy) -> Iterator[Move]:
    named = [host for host in world.hosts if host.name in remedy.names and host.disk.member_id]
    text = f"{remedy.kind.name}, host {adviser.place + 1}"
    match remedy.kind:
        case RemedyKind.CONFIRM_COPY:
            copies = [host for host in named if host.disk.files is FileState.COPY and not host.is_clone]
            if copies:  # the operator cannot see whether they are current
                yield "confirm the copies", partial(_confirm, world, copies)
        case RemedyKind.FORCE if judge.hears_all(world, adviser):
            if members.can_force(
                best := max(
                    named, key=lambda host: (not host.is_outside, host.disk.log.end, -len(host.disk.damage))
                )
            ):
                yield f"force host {best.place + 1}", partial(_force, world, best)
        case RemedyKind.CHOOSE:
            with_data = [host for host in world.hosts if host.disk.commit and not host.is_outside]
            for kept in with_data:
                if others := [host for host in world.hosts if judge.have_parted(host.disk, kept.disk)]:
                    yield (
                        f"empty the hosts {[host.place + 1 for host in others]}",
                        partial(_discard, world, others),
                    )
            is_single = not any(judge.have_parted(host.disk, adviser.disk) for host in world.hosts)
            if is_single and adviser.disk.log.is_restored and adviser.state is DataState.OTHER_HISTORY:
                yield text, partial(_discard, world, [adviser])  # it was restored after its ID had served
        case RemedyKind.REPLACE | RemedyKind.ADD | RemedyKind.REMOVE_AND_ADD:
            yield from _replacements(world, adviser)
        case RemedyKind.EMPTY | RemedyKind.REJOIN:
            yield text, partial(_discard, world, [adviser])
        case RemedyKind.STOP_FORCED:
            others = [host for host in world.hosts if judge.have_parted(host.disk, adviser.disk)]
            if others and not adviser.is_outside:
                yield text, partial(_discard, world, others)
        case RemedyKind.NEWER_FILES:
            yield text, partial(_discard, world, named)
        case RemedyKind.STOP_CLONE | RemedyKind.STOP_COPY if _is_surplus(world, adviser):
            yield text, partial(_discard, world, [adviser])
        case RemedyKind.UPDATE_MEMBER | RemedyKind.SEPARATE_COPY | RemedyKind.ANNOUNCE_COPY if (
            world.spare in named
        ):
            yield from _updates(world, world.spare)
        case RemedyKind.TAKE_NAME:
            for leader in world.leaders():
                for entry in leader.disk.log.members.values():
                    is_gone = all(
                        not host.name or URLS[host.place] not in entry.peer_urls for host in world.hosts
                    )
                    if entry.name in remedy.names and is_gone:
                        yield (
                            text,
                            partial(consensus.reconfigure, world, leader, conf_changes.removing(entry.id)),
                        )
        case RemedyKind.RESTART:
            yield text, partial(members.boot, world, adviser)


def _replacements(world: ModelWorld, host: ModelHost) -> Iterator[Move]:
    """Yield the beginning of the procedure replace-member, where the others have a quorum without it."""
    if host.is_outside or any(step.place == host.place for step in world.to_do):
        return
    for leader in world.leaders():
        others = [peer for peer in (leader, *consensus.followers(world, leader)) if peer is not host]
        ids = {peer.disk.member_id for peer in others if not peer.disk.damage}
        if leader is not host and leader.disk.log.is_majority(ids):
            text = f"replace host {host.place + 1} at host {leader.place + 1}"
            yield text, partial(_replace, world, host, leader)


def _replace(world: ModelWorld, host: ModelHost, leader: ModelHost) -> ModelWorld:
    if not judge.have_parted(host.disk, leader.disk):  # or the operator chooses a history
        judge.setting_aside(world, host, leader)
    world = events.wipe(world._replace(to_do=world.to_do | {ManualStep(host.place, "add a voter")}), host)
    if entry := _entry_at(leader, host):
        return consensus.reconfigure(world, world.hosts[leader.place], conf_changes.removing(entry.id))
    return world


def _is_surplus(world: ModelWorld, host: ModelHost) -> bool:
    """Return whether a host is a test cluster, or a clone whose original still exists."""
    names = [peer.right_name or peer.name for peer in world.hosts if not peer.is_clone]
    return host.is_separate or (host.is_clone and host.name in names)


def _updates(world: ModelWorld, host: ModelHost) -> Iterator[Move]:
    """Yield ``member update`` for a member that has moved, or for a copy in its own cluster."""
    change = conf_changes.updating(MemberInfo(host.disk.member_id, (URLS[host.place],)))
    is_surplus = _is_surplus(world, host)
    world = world.put(host._replace(is_clone=False, is_separate=is_surplus))
    world = members.adding_to_flags(world, world.spare)
    for leader in [world.spare] if is_surplus else world.leaders():
        log = leader.disk.log
        if leader.leads and change.member_id in log.members and URLS[host.place] not in log.addresses:
            yield (
                f"member update at host {leader.place + 1}",
                partial(consensus.reconfigure, world, leader, change),
            )


def _confirm(world: ModelWorld, copies: list[ModelHost]) -> ModelWorld:
    for host in copies:
        world = members.boot(world, host.storing(files=FileState.INTACT))
    return world


def _force(world: ModelWorld, host: ModelHost) -> ModelWorld:
    judge.continuation(world, host, "the advised survivor")
    return members.force(world, host._replace(is_clone=host.is_clone and _is_surplus(world, host)))


def _discard(world: ModelWorld, hosts: list[ModelHost]) -> ModelWorld:
    for host in hosts:
        world = (
            world.stopped(host.vacated())
            if _is_surplus(world, host)
            else events.wipe(world, host._replace(is_clone=False))
        )
    return world
