"""Builds statuses and observations as ``shell.py`` and ``monitor.py`` do, and asks the real functions."""

from dataclasses import replace
from functools import cache, lru_cache
from typing import Final

from kvorum.base import limits
from kvorum.cluster.request_ids import is_self_chosen
from kvorum.member.self_repair import evidence, planner, states
from kvorum.member.self_repair.history import FIRST_TERM
from kvorum.member.self_repair.states import Decision, Observation, RepairState
from kvorum.member.self_repair.status import FileState, PeerStatus, Promise
from kvorum.sim.repair_model.logs import FOUNDERS, SPARE, URLS
from kvorum.sim.repair_model.world import ModelHost, ModelWorld

_CACHED: Final = 200_000
_wants_vote: Final = cache(is_self_chosen)


@lru_cache(_CACHED)
def status_of(
    host: ModelHost,
    address: str = "",
    *,
    is_stranger: bool = False,
    removals: tuple[bool, bool] = (False, False),
) -> PeerStatus:
    """Return a status. ``removals`` is whether the asker has removed the host, and the reverse."""
    assert host.state is not None, "only a process responds"
    disk, log, has_raft = host.disk, host.disk.log, host.has_raft
    return PeerStatus(
        name=host.name,
        peer_urls=(URLS[host.place],),
        state=states.announced(host.state, disk.files, has_raft=has_raft),
        run=host.place + 1,
        admits=True,
        stays_learner=has_raft and not _wants_vote(disk.member_id),
        founds=int(not host.only_joins),
        may_found=host.state is RepairState.FOUNDING,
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
        last_write=log.last_write,
        marks=log.history.marks,
        is_restored=log.history.is_restored,
        leader=host.leader,
        members=tuple(disk.listing.members.values()),
        returning=log.returning,
        seen=dict(disk.seen),
        address=address,
        is_stranger=is_stranger,
        is_removed=removals[0] if address else has_raft and disk.member_id in log.removed,
        has_removed_asker=removals[1],
    )


def response(asker: ModelHost, peer: ModelHost, *, is_stranger: bool = False) -> PeerStatus:
    """Return the status of a peer as another host receives it."""
    removals = peer.disk.member_id in asker.disk.log.removed, asker.disk.member_id in peer.disk.log.removed
    return status_of(peer, URLS[peer.place], is_stranger=is_stranger, removals=removals)


def observe(host: ModelHost, reached: tuple[ModelHost, ...], *, is_late: bool = False) -> Observation:
    """Return the result of one exchange. ``is_late`` is whether all timeouts have passed."""
    disk, known = host.disk, set(host.disk.listing.addresses)
    listed = disk.listing.members.get(disk.member_id)
    if not (host.leader and len(known) >= len(FOUNDERS)):
        known.update(URLS[:SPARE])
    for one in reached:
        if not (host.leader and one.leader == host.leader) and (one.place != SPARE or URLS[SPARE] in known):
            known |= one.disk.listing.addresses
    peers = [
        response(host, one, is_stranger=one.place == SPARE and URLS[SPARE] not in known)
        for one in reached
        if URLS[one.place] in known or one.disk.member_id
    ]
    known -= {URLS[host.place], *(one.address for one in peers), *(listed.peer_urls if listed else ())}
    age = limits.REPLACE_AFTER_CHECKS if is_late else planner.LISTENING_AGE
    is_told = host.has_raft and any(
        disk.member_id in one.disk.log.removed and one.has_raft and one.disk.cluster_id == disk.cluster_id
        for one in (host, *reached)
    )
    return Observation(
        own=status_of(host),
        peers=peers,
        silent={(url,): "no response" for url in sorted(known)},
        age=age,
        only_joins=host.only_joins,
        stays_learner=listed is not None and listed.is_learner and not _wants_vote(listed.id),
        floor=host.floor or (0, 0),
        told_removed=age if is_told else None,
    )


def before_reading(world: ModelWorld, host: ModelHost) -> Observation:
    """Return the observation of a process that has just been started with ``--force-new-cluster``."""
    member_id = host.disk.member_id if host.disk.files is FileState.INTACT else 0
    state = states.announced(RepairState.UNREAD, FileState.UNREAD, has_raft=False)
    own = PeerStatus(
        name=host.name,
        peer_urls=(URLS[host.place],),
        state=state,
        files=FileState.UNREAD,
        member_id=member_id,
    )
    return replace(observe(host, tuple(world.reached_by(host))), own=own, force=states.Force.ASKED)


def decision_of(world: ModelWorld, host: ModelHost, *, is_late: bool = False) -> Decision:
    """Return what the real planner decides for a host."""
    return _decide(host, tuple(world.reached_by(host)), is_late=is_late and not host.leader)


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
    is_admitted = evidence.may_talk(status_of(host), status, has_talked=bool(host.admitted & bit))
    seen, listed = dict(disk.seen), disk.listing.members.get(peer_id)
    if is_admitted and peer.has_raft and listed is not None and status.address in listed.peer_urls:
        if status.is_current and status.term < seen.get(peer_id, status.promise).term > disk.term:
            del seen[peer_id]
        seen[peer_id] = seen.get(peer_id, status.promise).merged(status.promise)
    if is_admitted and host.leads and (peer.leader, peer.disk.log) == (host.leader, disk.log):
        matched = Promise(disk.term, 0, disk.commit, disk.commit)
        seen[peer_id] = seen.get(peer_id, matched).merged(matched)
    kept = tuple(sorted(one for one in seen.items() if one[0] not in disk.log.removed))
    admitted = host.admitted | bit if is_admitted else host.admitted & ~bit
    if (kept, admitted) == (disk.seen, host.admitted):
        return None
    return host._replace(disk=disk._replace(seen=kept), admitted=admitted)


def forget_results() -> None:
    """Empty the caches, because the real functions have been patched."""
    for cached in (status_of, _decide, heard):
        cached.cache_clear()
