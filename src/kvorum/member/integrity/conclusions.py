"""Why a member does not serve or cannot be reached, in the form that ``doctor`` repeats."""

import re
from collections.abc import Iterator, Sequence
from typing import Final

from kvorum.base.procedures import rejoin_member
from kvorum.base.urls import is_ip_address, is_loopback, parse_url
from kvorum.cluster.conf_changes import MemberInfo
from kvorum.member.integrity.advice import (
    Conclusion,
    Explanation,
    RemedyKind,
    absent_voters,
    listing_of,
    own_address,
    remedy,
    stop_or_announce,
)
from kvorum.member.integrity.evidence import Evidence
from kvorum.member.integrity.status import RETIRED, PeerStatus
from kvorum.telemetry.logging import hex_id

_LISTEN: Final = (
    "Correct its --listen-peer-urls, and restart it. If a proxy or a forwarded port is meant to lead there,"
    " check that and the firewalls instead."
)
_LASTING_REFUSALS: Final = {
    r"but (.+) is one already": (
        "another learner is in the way, {}",
        "Promote that learner with `kvorumctl member promote ID`, or remove it with `kvorumctl member remove"
        " ID`, or raise --max-learners on all members. The waiting member then continues by itself.",
    ),
    r"an operator has removed the member (\w+)": (
        "an operator has removed its ID {}",
        f"Stop it, unless it is meant to return. {rejoin_member('it')}",
    ),
    r"cannot reach the new member": (
        "the leader cannot reach it at its advertised peer URL",
        f"Stop it if it is a test machine with a member's settings. {_LISTEN}",
    ),
    r"another process, (.+), responds at the new member's address": (
        "another process, {}, has its peer URL",
        "Stop it if it is a test machine. Otherwise correct its --initial-advertise-peer-urls.",
    ),
    r"--initial-cluster-token is different": (
        "its --initial-cluster-token is not the leader's",
        "If this is its cluster, restart it with the token of the others.",
    ),
    r"check --name": (
        "its name, address or files belong to another member",
        "Correct its --name, --data-dir and --wal-dir, and restart it.",
    ),
    r"no voter that responds has a leader and one of the flags": (
        "no voter with a leader has a flag of self-repair",
        "Give all members --auto-repair, with a rolling restart.",
    ),
}
"""What keeps a member from getting a new ID until an operator acts. A leader refuses only in words."""


def conclude(
    evidence: Evidence, waits: Sequence[Explanation] = (), *, is_clone: bool = False
) -> Iterator[Conclusion]:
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
        yield Conclusion("quorum", own.name, f"{own.name} is missing {names}")


def _from_wait(own: PeerStatus, why: Explanation) -> Iterator[Conclusion]:
    name = own.name
    for pattern, (obstacle, text) in _LASTING_REFUSALS.items():
        if not why.remedies and (found := re.search(pattern, why.cause)):
            headline = f"{name} cannot get a new ID: {obstacle.format(*found.groups())}"
            yield Conclusion("repair" if own.is_running else "join", name, headline, text, why.cause)
    for one in why.remedies:
        if one.kind is RemedyKind.NEWER_FILES:
            headline = f"{', '.join(one.names)} had newer files, under a later ID"
            yield Conclusion("no-force", name, headline, one.text)
        elif one.kind is RemedyKind.RESTORE:
            yield Conclusion("unrestored", name, "The restore may be unfinished", one.text)
        elif one.kind is RemedyKind.FOUND and why.remedies == (one,):  # an empty founder cannot know that
            yield Conclusion("no-force", name, "The members that respond have never had a leader", one.text)


def _duplicate(copy: PeerStatus, entry: MemberInfo, *, has_original: bool) -> Conclusion:
    where = f"the copy is {copy.name}, which is not at the listed address"
    cause = f"{listing_of(entry)}, but the copy advertises {', '.join(copy.peer_urls)}"
    if has_original:
        headline = f"Two processes have the ID of {entry.name}: {where}"
        text = remedy(RemedyKind.STOP_CLONE, copy.name).text
    else:
        headline = f"Two processes may have the ID of {entry.name}, which does not respond: {where}"
        text = " ".join(one.text for one in stop_or_announce(copy))
    return Conclusion("duplicate-id", copy.name, headline, text, cause)


def listens_elsewhere(own: PeerStatus, listeners: Sequence[str]) -> Conclusion | None:
    """Return a conclusion if a member advertises its listed address, but no listener fits that address."""
    entry = own.entry
    if entry is None or len(own.members) == 1 or not own.is_at(entry):
        return None
    if any(_may_lead_to(url, listener) for url in entry.peer_urls for listener in listeners):
        return None
    headline = f"{own.name} does not listen at the peer address that the cluster lists"
    cause = f"{listing_of(entry)}, but it listens at {', '.join(listeners)}"
    return Conclusion("listener", own.name, headline, _LISTEN, cause)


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
