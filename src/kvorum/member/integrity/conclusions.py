"""Why a member does not serve or cannot be reached, in the form that ``doctor`` repeats."""

from collections.abc import Iterator, Sequence
from typing import Final

from kvorum.advice.findings import Finding
from kvorum.advice.obstacles import Obstacle
from kvorum.advice.remedies import Remedy, RemedyKind
from kvorum.base.urls import is_ip_address, is_loopback, parse_url
from kvorum.cluster.conf_changes import MemberInfo
from kvorum.member.integrity.advice import (
    absent_voters,
    copy_without_original,
    listing_of,
    original_runs,
    own_address,
)
from kvorum.member.integrity.evidence import Evidence
from kvorum.member.integrity.status import RETIRED, PeerStatus
from kvorum.telemetry.logging import hex_id

_REFUSALS: Final = (
    Obstacle.LEARNER_IN_THE_WAY,
    Obstacle.REMOVED,
    Obstacle.UNREACHABLE,
    Obstacle.ADDRESS_TAKEN,
    Obstacle.OTHER_TOKEN,
    Obstacle.OTHER_NAME,
    Obstacle.NO_FLAGS,
)
"""What keeps a member from getting a new ID until an operator acts."""


def conclude(
    evidence: Evidence, waits: Sequence[Finding] = (), *, is_clone: bool = False
) -> Iterator[Finding]:
    """Yield why a member does not serve or cannot be reached, and which copies of members it sees."""
    own, members = evidence.own, [evidence.own, *evidence.peers]
    place = own_address(evidence) if is_clone or own.is_running else None
    if own.entry and evidence.original:
        yield _duplicate(own, own.entry, has_original=True)
    elif own.entry and place and is_clone and evidence.quorum and place.kind != "swap":
        yield _duplicate(own, own.entry, has_original=False)
    elif place:
        yield place
    for peer in filter(own.has_cluster_of, evidence.responses if own.leader else ()):
        entry = own.member(peer.member_id)
        is_waiting = peer.state == RETIRED and peer.has_usable_files
        if entry and is_waiting and not any(map(peer.is_at, own.members)):
            same = (one for one in (own, *evidence.responses) if one.member_id == entry.id)
            yield _duplicate(peer, entry, has_original=any(one.is_at(entry) for one in same))
    for why in waits:
        yield from _from_wait(own, why)
    if not (own.leader or evidence.quorum) and (absent := absent_voters(members)):
        names = ", ".join(sorted(one.name or hex_id(one.id) for one in absent))
        yield Finding("action", "quorum", own.name, f"{own.name} is missing {names}", "", "")


def _from_wait(own: PeerStatus, why: Finding) -> Iterator[Finding]:
    if why.obstacle in _REFUSALS:
        kind = "repair" if own.is_running else "join"
        yield why._replace(kind=kind, summary=f"{own.name} cannot get a new ID: {why.summary}")
    elif why.obstacle is Obstacle.NEVER_FORMED:
        yield why._replace(kind="no-force", summary="The members that respond have never had a leader")
    for one in why.remedies:
        if one.kind is RemedyKind.NEWER_FILES:
            summary = f"{', '.join(one.names)} had newer files, under a later ID"
            yield Finding("action", "no-force", own.name, summary, "", one.text)
        elif one.kind is RemedyKind.RESTORE:
            yield Finding("action", "unrestored", own.name, "The restore may be unfinished", "", one.text)


def _duplicate(copy: PeerStatus, entry: MemberInfo, *, has_original: bool) -> Finding:
    where = f"the copy is {copy.name}, which is not at the listed address"
    cause = f"{listing_of(entry)}, but the copy advertises {', '.join(copy.peer_urls)}"
    found, summary = original_runs(copy), f"Two processes have the ID of {entry.name}: {where}"
    if not has_original:
        found = copy_without_original(copy, cause)
        summary = f"Two processes may have the ID of {entry.name}, which does not respond: {where}"
    return found._replace(kind="duplicate-id", summary=summary, cause=cause)


def listens_elsewhere(own: PeerStatus, listeners: Sequence[str]) -> Finding | None:
    """Return a conclusion if a member advertises its listed address, but no listener fits that address."""
    entry = own.entry
    if entry is None or len(own.members) == 1 or not own.is_at(entry):
        return None
    if any(_may_lead_to(url, listener) for url in entry.peer_urls for listener in listeners):
        return None
    summary = f"{own.name} does not listen at the peer address that the cluster lists"
    cause = f"{listing_of(entry)}, but it listens at {', '.join(listeners)}"
    return Finding("action", "listener", own.name, summary, cause, Remedy(RemedyKind.LISTEN).text)


def _may_lead_to(url: str, listener: str) -> bool:
    """Return whether a listener may receive the connections to a URL. A host name may have any address."""
    try:
        listed, bound = parse_url(url), parse_url(listener)
        if listed.is_unix or bound.is_unix:
            return True
        if (listed.scheme, listed.port) != (bound.scheme, bound.port):
            return False
    except ValueError:
        return True
    if listed.host == bound.host or not bound.host.strip("0.:"):  # or 0.0.0.0, or ::
        return True
    are_numeric = is_ip_address(listed.host) and is_ip_address(bound.host)
    return not are_numeric and is_loopback(listed.host) == is_loopback(bound.host)
