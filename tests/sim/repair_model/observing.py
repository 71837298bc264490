"""Builds statuses and observations as a real member does, and asks the real functions."""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import cache, lru_cache
from itertools import product
from typing import Final

from kvorum.base import limits
from kvorum.cluster.request_ids import is_self_chosen
from kvorum.member.integrity import comparison, plan_empty, planner, states
from kvorum.member.integrity.history import FIRST_TERM
from kvorum.member.integrity.states import DataState, Decision, Observation
from kvorum.member.integrity.status import FileState, PeerStatus, Promise, is_permanent_learner
from tests.sim.repair_model.judge import removers
from tests.sim.repair_model.logs import NAMES, URLS
from tests.sim.repair_model.world import DelayedCheck, ModelHost, ModelWorld

_CACHED: Final = 200_000
_wants_vote: Final = cache(is_self_chosen)


@lru_cache(_CACHED)
def status_of(
    host: ModelHost,
    address: str = "",
    *,
    removals: tuple[bool, bool] = (False, False),
) -> PeerStatus:
    """Return a status. ``removals`` is whether the asker has removed the host, and the reverse."""
    assert host.state is not None, "only a process responds"
    disk, log, has_raft = host.disk, host.disk.log, host.has_raft
    return PeerStatus(
        name=host.name,
        peer_urls=(URLS[host.place],),
        state=states.announced(host.state, disk.files, has_raft=has_raft),
        token=host.token,
        run=host.place + 1,
        admits=host.repairs,
        stays_learner=has_raft and not _wants_vote(disk.member_id),
        founds=host.derived_ids[1],
        may_found=host.state is DataState.FOUNDING,
        is_pristine=has_raft and disk.term == FIRST_TERM and not log.is_restored,
        files=disk.files,
        is_damaged=disk.damage == "found",
        has_recovered=host.floor is not None,
        member_id=disk.member_id,
        cluster_id=disk.cluster_id,
        term=disk.term,
        vote=disk.vote,
        promise=Promise(disk.term, disk.vote, 0, disk.commit),
        committed_term=disk.committed.end[0],
        last_term=log.end[0],
        last_index=log.end[1],
        marks=log.history.marks,
        is_restored=log.history.is_restored,
        leader=host.leader,
        members=tuple(disk.listing.members.values()),
        returning=log.returning,
        seen=dict(disk.seen),
        address=address,
        is_removed=removals[0] if address else has_raft and disk.member_id in log.removed,
        has_removed_asker=removals[1],
    )


def response(asker: ModelHost, peer: ModelHost) -> PeerStatus:
    """Return the status of a peer as another host receives it."""
    removals = peer.disk.member_id in asker.disk.log.removed, asker.disk.member_id in peer.disk.log.removed
    return status_of(peer, URLS[peer.place], removals=removals)


def _known_addresses(host: ModelHost, reached: Sequence[ModelHost]) -> set[str]:
    """Return the addresses that a host asks without having been called from them."""
    known = set(host.disk.listing.addresses)
    if not host.leader:
        known.update(URLS[place] for place in host.founders + host.contacts)
        for peer in reached:
            if URLS[peer.place] in known:
                known |= peer.disk.listing.addresses
    return known


def _calls(peer: ModelHost, host: ModelHost, reached: Sequence[ModelHost]) -> bool:
    """Return whether a peer asks for a host's status, and the host notes it as a caller."""
    return bool(comparison.entry_for(status_of(host), status_of(peer))) and URLS[
        host.place
    ] in _known_addresses(peer, reached)


def observe(host: ModelHost, reached: tuple[ModelHost, ...], *, is_late: bool = False) -> Observation:
    """Return the result of one exchange. ``is_late`` is whether all timeouts have passed."""
    disk, known = host.disk, _known_addresses(host, reached)
    listed = disk.listing.members.get(disk.member_id)
    peers = [response(host, peer) for peer in reached if URLS[peer.place] in known]
    unknown = [peer for peer in reached if URLS[peer.place] not in known]
    callers = [response(host, peer) for peer in unknown if _calls(peer, host, reached)]
    known -= {URLS[host.place], *(peer.address for peer in peers), *(listed.peer_urls if listed else ())}
    age = limits.REPLACE_AFTER_CHECKS if is_late or host.has_waited else plan_empty.LISTENING_AGE
    is_told = host.has_raft and (
        disk.member_id in disk.log.removed or any(peer.has_raft for peer in removers(host, reached))
    )
    flagged = host.founders + host.contacts
    return Observation(
        own=status_of(host),
        peers=peers,
        callers=callers,
        earlier=[response(host, peer) for peer in host.earlier if URLS[peer.place] in known],
        has_been_alone=len(disk.listing.members) == 1 and not (disk.log.is_restored or disk.log.removed),
        auto_join=host.repairs,
        auto_repair=host.repairs,
        listed_names=[host.name, *(NAMES[place] for place in flagged)],
        listed_urls=[(URLS[place],) for place in flagged if place != host.place],
        derived_id=0 if disk.member_id else host.derived_ids[0],
        silent={(url,): "no response" for url in sorted(known)},
        age=age,
        only_joins=host.only_joins,
        directory=states.Directory.CHANGED if host.cover else states.Directory.SAME,
        stays_learner=host.stays_learner or (listed is not None and is_permanent_learner(listed)),
        floor=host.floor or (0, 0),
        told_removed=age if is_told else None,
    )


def remembered(world: ModelWorld, host: ModelHost) -> tuple[ModelHost, ...]:
    """Return ``ModelHost.earlier`` after a check."""
    if host.repairs or host.disk.member_id:
        return ()
    reached = world.reached_by(host)
    known = _known_addresses(host, reached)
    now = [peer._replace(earlier=(), admitted=0, has_waited=False) for peer in reached]
    last = {peer.place: peer for peer in (*host.earlier, *now) if URLS[peer.place] in known}
    return tuple(last[place] for place in sorted(last))


def before_reading(world: ModelWorld, host: ModelHost) -> Observation:
    """Return the observation of a process that has just been started with ``--force-new-cluster``."""
    state = states.announced(DataState.UNREAD, FileState.UNREAD, has_raft=False)
    own = PeerStatus(
        name=host.name,
        peer_urls=(URLS[host.place],),
        state=state,
        files=FileState.UNREAD,
        cluster_id=host.disk.cluster_id,
    )
    return replace(
        observe(host, tuple(world.reached_by(host)), is_late=True), own=own, force=states.Force.ASKED
    )


def decision_of(world: ModelWorld, host: ModelHost, *, is_late: bool = False) -> Decision:
    """Return what the real planner decides for a host."""
    return _decide(host, tuple(world.reached_by(host)), is_late=is_late and not host.leader)


def stale_decisions(world: ModelWorld, delayed: DelayedCheck) -> Iterator[Decision]:
    """Yield a decision for each choice of the peers that responded early. The others respond now."""
    host, before = world.hosts[delayed.asker.place], status_of(delayed.asker)
    assert host.state is not None, "a check ends with its process"
    own = replace(
        status_of(host),
        promise=before.promise,
        committed_term=before.committed_term,
        members=before.members,
        seen=before.seen,
    )
    early = {peer.place: peer for peer in delayed.reached}
    late = {peer.place: peer for peer in world.reached_by(host)}
    choices = [dict.fromkeys((early.get(place), late.get(place))) for place in sorted(early | late)]
    for reached in product(*choices):
        yield planner.decide(host.state, replace(observe(host, tuple(filter(None, reached))), own=own))


@lru_cache(_CACHED)
def _decide(host: ModelHost, reached: tuple[ModelHost, ...], *, is_late: bool) -> Decision:
    assert host.state is not None, "only a process decides"
    return planner.decide(host.state, observe(host, reached, is_late=is_late))


@lru_cache(_CACHED)
def heard(host: ModelHost, peer: ModelHost) -> ModelHost | None:
    """Return a running host after ``Monitor.heard``, or None if that changes nothing."""
    disk, peer_id, bit = host.disk, peer.disk.member_id, 1 << peer.place
    if peer_id in (0, disk.member_id) or peer.disk.cluster_id != disk.cluster_id:
        return None
    status = response(host, peer)
    is_admitted = comparison.may_talk(status_of(host), status, has_talked=bool(host.admitted & bit))
    seen, listed = dict(disk.seen), disk.listing.members.get(peer_id)
    if is_admitted and peer.has_raft and listed is not None and status.address in listed.peer_urls:
        if status.is_current and status.term < seen.get(peer_id, status.promise).term > disk.term:
            del seen[peer_id]
        seen[peer_id] = seen.get(peer_id, status.promise).merged(status.promise)
    if is_admitted and host.leads and (peer.leader, peer.disk.log) == (host.leader, disk.log):
        matched = Promise(disk.term, 0, disk.commit, disk.commit)
        seen[peer_id] = seen.get(peer_id, matched).merged(matched)
    kept = tuple(sorted(item for item in seen.items() if item[0] not in disk.log.removed))
    admitted = host.admitted | bit if is_admitted else host.admitted & ~bit
    if (kept, admitted) == (disk.seen, host.admitted):
        return None
    return host._replace(disk=disk._replace(seen=kept), admitted=admitted)


def forget_results() -> None:
    """Empty the caches, because the real functions have been patched."""
    for cached in (status_of, _decide, heard):
        cached.cache_clear()
