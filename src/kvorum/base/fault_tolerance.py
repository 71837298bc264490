"""How many voters may fail, given the links that work. Members, ``doctor`` and the console all use this.

A quorum counts only if each of its voters can connect to each other one. Raft often continues with less, such
as one voter that reaches all others. But that is not guaranteed: the others refuse to elect this voter if its
log is shorter than theirs.
"""

from collections.abc import Collection, Iterable
from itertools import combinations
from typing import NamedTuple, final


@final
class BrokenLink(NamedTuple):
    """The member ``source`` has no working connection to the peer URL of the member ``target``."""

    source: int
    target: int
    stalls: bool = False
    """Whether connections open, but repeatedly stop carrying data."""


def links_among(members: Collection[int], links: Iterable[BrokenLink]) -> list[BrokenLink]:
    """Return the links between two of these members, sorted, and each direction only once."""
    unique = {(link.source, link.target): link for link in sorted(links)}
    return [link for ends, link in unique.items() if len({*ends}.intersection(members)) == 2]


def fault_tolerance(voter_count: int, working: Collection[int], broken: Iterable[BrokenLink]) -> int:
    """Return how many working voters may fail, whichever they are, or -1 if they have no quorum now."""
    quorum, members = voter_count // 2 + 1, frozenset(working)
    pairs = {frozenset((link.source, link.target)) for link in links_among(members, broken)}
    affected = frozenset[int]().union(*pairs)
    # The other voters can join any group, so in the worst case they fail first.
    unaffected = len(members - affected)
    largest = _largest_group(affected, pairs)
    if largest < quorum:
        return max(-1, unaffected + largest - quorum)
    failures = 1
    while all(
        _largest_group(affected.difference(failed), pairs) >= quorum
        for failed in combinations(affected, failures)
    ):
        failures += 1
    return unaffected + failures - 1


def _largest_group(members: frozenset[int], broken_pairs: set[frozenset[int]]) -> int:
    """Return the size of the largest group of members that has no broken link."""
    pairs = {pair for pair in broken_pairs if pair <= members}
    if not pairs:
        return len(members)
    member = min(map(min, pairs))
    its_peers = members.difference(*(pair for pair in pairs if member in pair))
    return max(1 + _largest_group(its_peers, pairs), _largest_group(members - {member}, pairs))
