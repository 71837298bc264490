"""The rule by which an empty member takes an ID: its own in a new cluster, or one from ``member add``.

A member that has lost its disk must not vote under its ID again, but it sees what a new member sees. Two
emptied members of three even see exactly what two founders see while the third is silent. No timeout can tell
them apart, so an empty member takes an ID only if:

1. no member that has responded has seen that ID serve; and
2. a majority of the other voters responds with data, or each of them has responded once to this process.
   An empty one does not count if it has served or belongs to a restore, because it may have been the witness.

A member serves only after a quorum has committed its client URLs, and every such quorum overlaps with a
majority of the other voters. ``--bootstrap-with-majority`` makes do with a majority of any responses.

Half of the other voters would be a quorum with this member, but prove nothing: it may have served with the
other half while they were cut off, and lost its disk since. Only an operator can rule that out.

Only first-hand responses from the same cluster count. A name or a URL is never a reason to refuse, because
hosts are reused, and ``member add`` gives an old address a new ID.
"""

from collections.abc import Iterable, Sequence

from kvorum.advice.findings import Finding
from kvorum.advice.obstacles import Obstacle
from kvorum.cluster.conf_changes import MemberInfo
from kvorum.member.integrity import advice
from kvorum.member.integrity.comparison import differ
from kvorum.member.integrity.evidence import Evidence, best_informed
from kvorum.member.integrity.history import FIRST_TERM
from kvorum.member.integrity.states import (
    DataState,
    Decision,
    Found,
    Observation,
    ReadArchive,
    TakeId,
    Wait,
    become,
)
from kvorum.member.integrity.status import FOREIGN, FileState, PeerStatus, Urls
from kvorum.raft.quorum import majority
from kvorum.telemetry.logging import hex_id


def decide(seen: Observation, evidence: Evidence) -> Decision:
    # What a silent address has said no longer counts against a live quorum, because it may have been wrong.
    heads = [quorum.head for quorum in evidence.quorums if own_entry(seen, quorum.head)]
    earlier = [peer for peer in seen.earlier if not any(differ(peer, head) for head in heads)]
    responses = [*seen.peers, *seen.callers, *earlier]
    cluster = _own_cluster(seen, responses)
    is_new = all(peer.is_pristine for peer in cluster) and not _has_served(seen.derived_id, cluster)
    if is_new and not seen.only_joins:
        return _found(seen, responses, cluster)
    if not cluster:
        return _wait(advice.not_listed(seen.own, [peer for peer in responses if peer.members], seen.silent))
    remembers_absent = any(peer in seen.earlier for peer in cluster)
    if several := advice.several_histories(Evidence(seen.own, cluster), remembers_absent=remembers_absent):
        return _wait(several)
    if announced := _unused_id(seen, cluster):
        return _take(seen, evidence, announced, responses)
    return _refuse(seen, evidence, cluster)


def _wait(why: Finding) -> Decision:
    return become(DataState.EMPTY, Wait(why))


def own_entry(seen: Observation, peer: PeerStatus) -> MemberInfo | None:
    """Return the entry for this member's address in a peer's member list."""
    urls = *seen.own.peer_urls, *seen.aliases  # in this order, because an alias may be a mistake in DNS
    return next((entry for url in urls for entry in peer.members if url in entry.peer_urls), None)


def _own_cluster(seen: Observation, responses: Sequence[PeerStatus]) -> list[PeerStatus]:
    """Return the members with data of the cluster that the flags describe."""
    if seen.only_joins:
        ids = {peer.cluster_id for peer in responses if own_entry(seen, peer)}
    else:  # a cluster that has grown, or was restored or founded with other flags, has another ID
        listed = filter(None, (_at(urls, responses) for urls in seen.listed_urls))
        ids = {seen.own.founds, *(peer.cluster_id for peer in listed if _expects(seen, peer))}
    return [peer for peer in responses if peer.cluster_id and peer.cluster_id in ids]


def _expects(seen: Observation, peer: PeerStatus) -> bool:
    """Return whether a member of ``--initial-cluster`` has this member in its cluster."""
    if peer.member(seen.derived_id):
        return True
    # Under another ID, it may be an old cluster on reused hosts, beside which a majority may found.
    return not seen.with_majority and own_entry(seen, peer) is not None


def _has_served(member_id: int, cluster: Sequence[PeerStatus]) -> bool:
    """Return whether a member has seen an ID publish its client URLs, vote, or acknowledge an entry."""
    for peer in cluster:
        promise = peer.seen.get(member_id)
        if peer.has_seen_serve(member_id) or (promise and promise.term > FIRST_TERM):
            return True
    return False


def _at(urls: Urls, responses: Sequence[PeerStatus], places: Iterable[Urls] = ()) -> PeerStatus | None:
    """Return the response from an address. A process whose own is another of ``places`` counts only there."""
    elsewhere = set[str]().union(*places).difference(urls)
    candidates = (peer for peer in responses if elsewhere.isdisjoint(peer.peer_urls[:1]))
    return next((peer for peer in candidates if peer.is_at(MemberInfo(0, urls))), None)


def _are_enough(seen: Observation, *, responded: int, listed: int) -> bool:
    """Return whether all other members have responded, or as many as the operator has asked for."""
    if seen.with_majority and not seen.only_joins:
        return responded + 1 >= majority(listed + 1)
    return responded == listed


# --- no member has data -------------------------------------------------------------------------------------


def _found(seen: Observation, responses: Sequence[PeerStatus], pristine: Sequence[PeerStatus]) -> Decision:
    if seen.own.files is not FileState.BLANK:
        return _wait(advice.set_aside_only(seen.own))
    places = seen.listed_urls
    obstacles = {urls: _obstacle(seen, urls, _at(urls, responses, places)) for urls in places}
    missing = [obstacle for obstacle in obstacles.values() if obstacle]
    if not _are_enough(seen, responded=len(obstacles) - len(missing), listed=len(obstacles)):
        listed = filter(None, (_at(urls, responses) for urls in seen.listed_urls))
        with_data = [peer for peer in listed if peer.members and not peer.is_pristine]
        return _wait(advice.founders_missing(seen.own, missing, with_data))
    if seen.awaits_calls:
        return become(DataState.EMPTY)
    return archive_first(seen) or become(
        DataState.RUNNING, Found(min((peer.cluster_id for peer in pristine), default=seen.own.founds))
    )


def _obstacle(seen: Observation, urls: tuple[str, ...], peer: PeerStatus | None) -> str:
    """Return why a listed member does not count as a founder, or an empty text."""
    is_founder = peer is not None and (peer.files is FileState.BLANK or peer.is_pristine)
    if peer and is_founder and peer.founds in (0, seen.own.founds):  # 0 is from the state ``existing``
        return ""
    if peer is None or peer in seen.earlier:
        return _silence(seen, urls)
    return advice.other_founders(peer) if is_founder else _unusable(peer)


def unheard(seen: Observation, responses: Sequence[PeerStatus]) -> str:
    """Return which listed member has not responded itself, or an empty text."""
    places = seen.listed_urls
    return next((_silence(seen, urls) for urls in places if not _at(urls, responses, places)), "")


def _silence(seen: Observation, urls: tuple[str, ...]) -> str:
    key = tuple(sorted(urls))
    return advice.silence({key: seen.silent.get(key, "not asked yet, or another member responds there")})


def _unusable(peer: PeerStatus) -> str:
    if peer.files is FileState.UNREAD:
        return f"{peer.name} is still starting"
    return f"{peer.name} has files of the cluster {hex_id(peer.cluster_id)} that do not list this member"


def archive_first(seen: Observation) -> Decision | None:
    """Keep a founder waiting for the archive. After the loss of all disks, only that shows the cluster."""
    if seen.archive_obstacle is None:
        return become(DataState.EMPTY, ReadArchive())
    if seen.archive_obstacle:
        why = advice.waits(seen.own, Obstacle.ARCHIVE, seen.archive_obstacle)
        return become(DataState.EMPTY, Wait(why), ReadArchive())
    return None


# --- the cluster exists -------------------------------------------------------------------------------------


def _unused_id(seen: Observation, cluster: Sequence[PeerStatus]) -> TakeId | None:
    """Return the ID at this member's address that has not served. An older list may still have another."""
    newest = best_informed(cluster)
    for peer in (newest, *(peer for peer in cluster if peer.state == FOREIGN)):  # etcd tells no commit index
        entry = own_entry(seen, peer)
        if entry and not _has_served(entry.id, cluster):
            return TakeId(peer, entry)
    return None


def _take(
    seen: Observation, evidence: Evidence, announced: TakeId, responses: Sequence[PeerStatus]
) -> Decision:
    source, own_id = announced.cluster, announced.member.id
    voters = [entry for entry in source.members if entry.id != own_id and not entry.is_learner]
    cluster = [peer for peer in responses if peer.has_cluster_of(source)]
    missing, emptied, with_data = [], [], 0
    for entry in voters:
        peer = _at(entry.peer_urls, responses, (one.peer_urls for one in source.members))
        if peer is None:
            missing.append(_silence(seen, entry.peer_urls))
        elif peer.has_cluster_of(source) and peer.member(own_id):
            # Old files may have forgotten the ID, and a member without a log only repeats another one's list.
            with_data += peer.could_vote and bool(peer.last_index or peer.state == FOREIGN)
        elif peer.files is not FileState.BLANK:
            missing.append(_silence(seen, entry.peer_urls) if peer in seen.earlier else _unusable(peer))
        elif source.is_restored or _has_served(entry.id, cluster):
            if peer in (*seen.peers, *seen.callers):
                emptied.append(peer)
            else:  # it may have got its data since that response
                missing.append(_silence(seen, entry.peer_urls))
    responded = len(voters) - len(missing) - len(emptied)
    if with_data >= majority(len(voters)) or _are_enough(seen, responded=responded, listed=len(voters)):
        return become(DataState.EMPTY, announced)
    completes_quorum = not announced.member.is_learner and with_data + 1 >= majority(len(voters) + 1)
    if completes_quorum and seen.is_confirmed_new:
        return become(DataState.EMPTY, announced)
    may_be_new = completes_quorum and not (source.is_restored and announced.member.name)  # or to be restored
    if missing:
        return _wait(advice.witnesses_missing(own_id, missing, evidence, seen.silent, may_be_new=may_be_new))
    return _wait(advice.witness_emptied(own_id, emptied[0], evidence, seen.silent, may_be_new=may_be_new))


def _refuse(seen: Observation, evidence: Evidence, cluster: Sequence[PeerStatus]) -> Decision:
    newest = best_informed(cluster)
    entry = own_entry(seen, newest) or newest.member(seen.derived_id)
    if entry is None and newest.members:
        return _wait(advice.not_listed(seen.own, [newest], {}))
    member_id = seen.derived_id if entry is None else entry.id
    return become(DataState.EMPTIED, Wait(advice.emptied(member_id, newest, evidence, seen.silent)))
