"""What a search covers. ``docs/design/model-checker.md`` explains each option."""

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
