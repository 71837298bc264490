"""What a search covers. These options change the model:

- ``--defaults``: no member has a flag of self-repair, so the operator replaces members as they advise.
- ``--idle``: elections and outages happen both with and without a client's write.
- ``--mistakes``: the operator also boots a drill's copy in a member's place, forces a copy as a test cluster,
  reuses a removed host with a new token, moves a member without ``member update``, and mounts an old copy
  over a running member.
- ``--groups``: one event concerns up to three volumes.
- ``--links``: a single link breaks in both directions.
- ``--compaction``: a quorum forgets the hashes of all earlier terms, as after a hundred elections.
- ``--anytime``: the operator acts between any two steps, not only at rest or directly after an event.
- ``--split-joins``: the removal, the addition and the response of a join are separate steps.
- ``--stale``: one check at a time uses responses from an earlier step, of any subset of its peers.
- ``--reduced``: the first event spares the last member, and a restore takes the hosts in order. This omits
  cases, because names break ties.
"""

from typing import NamedTuple


class SearchBound(NamedTuple):
    """The greatest number of events, and the options of the model."""

    events: int
    with_groups: bool = False
    is_anytime: bool = False
    is_reduced: bool = False
    kinds: tuple[str, ...] = ()
    """How the texts of the allowed events begin. If it is empty, all events are allowed."""
    with_mistakes: bool = True
    with_idle: bool = True
    with_split_joins: bool = False
    with_stale: bool = False
    with_links: bool = False
    with_compaction: bool = False
    members: int = 3
    with_defaults: bool = False


def usual_bound(count: int) -> SearchBound:
    """Return the bound that the command uses for a number of events."""
    return SearchBound(
        count,
        with_groups=count <= 2,
        is_anytime=count <= 1,
        is_reduced=count >= 3,
        with_mistakes=count <= 2,
        with_idle=count <= 2,
        with_split_joins=count <= 1,
        with_links=count <= 2,
        with_compaction=count <= 2,
    )
