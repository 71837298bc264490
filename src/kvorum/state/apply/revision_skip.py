"""The revision at which a cluster continues after it has gone back: after a restore or a forced start.

Clients may have seen any number of revisions that the data lacks, also in clusters that were restored from
it before. If those were used again, fencing tokens would repeat, and resumed watches would miss changes. No
file knows the highest one, but the clock bounds it: the cluster continues at a revision that grows with the
time, faster than a cluster can write. All earlier revisions count as compacted.

The hosts of a restore read their clocks at different times, so the log chooses one reading. Each member
appends its own to the request that publishes its client URLs, which it applies before it serves clients, and
the first such request counts. A forced start appends one request to the log by itself.

etcd and Kvorum 0.4.0 see only the client URLs in such an entry, so they must not apply one that counts. After
a forced start they get a snapshot instead (``Snapshots.drop_log``). After a restore they are another history.
"""

from typing import Final

from kvorum.proto.revision_skip_pb2 import RevisionSkip

BUMP: Final = 1_000_000_000
"""The revisions to skip if the clock is of no use. Replaying a log depends on this number."""
UNSKIPPED_BELOW: Final = 10**12
"""No clock has given a smaller revision, and each one exceeds it by more than ``BUMP``."""
_EPOCH_MS: Final = 1_767_225_600_000
"""1 January 2026."""
_REVISIONS_PER_MS: Final = 100
_LAST_CLOCK_REVISION: Final = 9 * 10**13
"""The clock reaches it in 2054. Revisions must stay below 10^14, because Lua prints no more digits."""


def clock_revision(time_ns: int) -> int:
    """Return the revision that belongs to a time, or 1 if the time is out of range."""
    revision = (time_ns // 1_000_000 - _EPOCH_MS) * _REVISIONS_PER_MS
    return revision if 0 < revision <= _LAST_CLOCK_REVISION else 1


def revision_after(revision: int, by_clock: int) -> int:
    """Return where data with a revision continues, given a ``clock_revision``."""
    return by_clock if by_clock > revision else revision + BUMP


def fields(time_ns: int, *, is_forced: bool) -> bytes:
    """Return the bytes that turn a ClusterMemberAttrSetRequest into a request to skip revisions."""
    return RevisionSkip(clock_revision=clock_revision(time_ns), is_forced=is_forced).SerializeToString()
