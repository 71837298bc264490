"""The names in an archive. They tell what can be restored, so a listing replaces an index.

    TIMELINE/blocks/SNAPSHOT/000000    the data of a snapshot
    TIMELINE/blocks/STATE-hash-TAG     the hash of a member's store, for a drill; it expires like a block
    TIMELINE/blocks/STATE-clock-STEP   a step of a member's clock, for a warning; it expires too
    TIMELINE/blocks/STATE-boot-STEP    the same; only release 0.2.0 wrote it
    TIMELINE/changes/HOUR/CHANGES      log entries
    TIMELINE/snapshots/SNAPSHOT        the description of a snapshot, written after its blocks
    recipients/MEMBER-KEY              a public key for which a member encrypts (``recipient_check.py``)

A *timeline* is the life of one cluster, from its start or its restoration on. No file is ever changed, and no
two members write different entries under one name. So the store needs no locks and no conditional writes.

A *mark* identifies a log entry and all entries before it, also among clusters: it has the index and the
digest of a request, and each request has a unique ID. Index and term would not do, because a restored cluster
uses them again. Each file of changes names the mark after which it begins, and the mark at which it ends.

Changes sort by time, and before the snapshots. So one listing from the newest known name on has all news.
If a clock has gone back, a member raises the time in a name to a millisecond after that of the file before.
"""

import hashlib
import re
from typing import Final, NamedTuple

from kvorum.base.utc import time_text, utc_time

BLOCKS: Final = "blocks"
CHANGES: Final = "changes"
SNAPSHOTS: Final = "snapshots"
NO_DIGEST: Final = "0" * 16
"""The digest before the first changes of a timeline, and before those that follow a gap."""

_TIMELINE: Final = re.compile(r"\d{8}T\d{6}Z-([0-9a-f]{1,16})-[0-9a-f]{4}")
_MARK: Final = r"(\d+)-([0-9a-f]{16})"
_POSITION: Final = rf"(\d{{13}})-r(\d+)-{_MARK}"
_CHANGES: Final = re.compile(rf"{CHANGES}/[-0-9T]+/{_POSITION}-after-{_MARK}-from-(\d+)")
_SNAPSHOT: Final = re.compile(rf"{SNAPSHOTS}/{_POSITION}-([0-9a-f]{{8}})")
_HASH: Final = re.compile(rf"{BLOCKS}/{_POSITION}-hash-([0-9a-f]{{8}})")
_CLOCK_STEP: Final = re.compile(rf"{BLOCKS}/{_POSITION}-(?:clock|boot)-\d+-(\d+)-(\d+)")
_ANY_FILE: Final = re.compile(rf"(?:{BLOCKS}|{CHANGES}/[-0-9T]+|{SNAPSHOTS})/{_POSITION}-")


class Mark(NamedTuple):
    """A log entry with a request."""

    entry: int
    """Its index in the log."""
    digest: str


class Position(NamedTuple):
    """A state of the cluster. Entries without a request may follow its mark; they change no key."""

    time_ms: int
    """When a member reached it, since 1970."""
    revision: int
    mark: Mark

    def __str__(self) -> str:
        return f"revision {self.revision} at {time_text(self.time_ms)}"


class ChangesFile(NamedTuple):
    """A file with the entries after one mark, up to another one."""

    end: Position
    after: Mark
    base: int
    """The index after which the files without a gap begin. So a gap and a lost file look different."""

    @property
    def name(self) -> str:
        """The name within the timeline."""
        after = f"after-{self.after.entry}-{self.after.digest}"
        return f"{changes_from(self.end.time_ms)}-{_rest(self.end)}-{after}-from-{self.base}"


class FullSnapshot(NamedTuple):
    position: Position
    tag: str
    """A random part of the name, because two members may write the same state with different bytes."""

    @property
    def name(self) -> str:
        """The name of the description within the timeline."""
        return f"{SNAPSHOTS}/{self._own_name()}"

    def block(self, number: int) -> str:
        return f"{BLOCKS}/{self._own_name()}/{number:06}"

    def _own_name(self) -> str:
        return f"{self.position.time_ms:013}-{_rest(self.position)}-{self.tag}"


class HashFile(NamedTuple):
    """The hash of a state. It lies among the blocks, and expires with them."""

    position: Position
    tag: str
    """A random part of the name, because two members may hash the same state."""

    @property
    def name(self) -> str:
        """The name within the timeline."""
        return f"{BLOCKS}/{self.position.time_ms:013}-{_rest(self.position)}-hash-{self.tag}"


class ClockStep(NamedTuple):
    """Says that a member's clock has stepped after an entry. Of the state, only the index matters.

    The name has that index twice. Up to release 0.2.0, it had a range of entries and one of times instead,
    and the file had the size of the step. Both times are 0 for such a record.
    """

    position: Position
    from_ms: int
    to_ms: int

    @property
    def name(self) -> str:
        """The name within the timeline."""
        numbers = f"{self.position.mark.entry}-{self.from_ms}-{self.to_ms}"
        return f"{BLOCKS}/{self.position.time_ms:013}-{_rest(self.position)}-clock-{numbers}"


def _rest(position: Position) -> str:
    return f"r{position.revision}-{position.mark.entry}-{position.mark.digest}"


def mark_of(index: int, request: bytes) -> Mark:
    return Mark(index, hashlib.sha256(request).hexdigest()[:16])


def changes_from(time_ms: int) -> str:
    """Return the beginning of the names of changes at a time. A folder for each hour keeps listings short."""
    return f"{CHANGES}/{utc_time(time_ms):%Y-%m-%dT%H}/{time_ms:013}"


def changes_in(names: list[str]) -> list[ChangesFile]:
    """Return the changes among some names, in the order of the log."""
    found = filter(None, map(_CHANGES.fullmatch, names))
    changes = (ChangesFile(_position(each), Mark(int(each[5]), each[6]), int(each[7])) for each in found)
    return sorted(changes, key=lambda each: each.end.mark.entry)


def snapshots_in(names: list[str]) -> list[FullSnapshot]:
    """Return the complete snapshots among some names, in the order of the log."""
    snapshots = (
        FullSnapshot(_position(each), each[5]) for each in filter(None, map(_SNAPSHOT.fullmatch, names))
    )
    return sorted(snapshots, key=lambda each: each.position.mark.entry)


def hashes_in(names: list[str]) -> list[HashFile]:
    """Return the hashes among some names, in the order of the log."""
    hashes = (HashFile(_position(each), each[5]) for each in filter(None, map(_HASH.fullmatch, names)))
    return sorted(hashes, key=lambda each: each.position.mark.entry)


def clock_steps_in(names: list[str]) -> dict[str, ClockStep]:
    """Return the steps of clocks among some names, by name."""
    steps = {}
    for found in filter(None, map(_CLOCK_STEP.fullmatch, names)):
        step = ClockStep(_position(found), int(found[5]), int(found[6]))
        steps[found[0]] = step if step.name == found[0] else ClockStep(step.position, 0, 0)
    return steps


def ending_before(names: list[str], index: int) -> list[str]:
    """Return the names of all files, also unfinished ones, that end before the entry at ``index``."""
    return [name for name in names if (found := _ANY_FILE.match(name)) and int(found[3]) < index]


def _position(found: re.Match[str]) -> Position:
    return Position(int(found[1]), int(found[2]), Mark(int(found[3]), found[4]))


def new_timeline(cluster_id: int, time_ms: int, tag: str) -> str:
    """Return the name of a timeline that begins now. ``tag`` has four random hexadecimal digits."""
    return f"{utc_time(time_ms):%Y%m%dT%H%M%SZ}-{cluster_id:x}-{tag}"


def cluster_of(timeline: str) -> int | None:
    """Return the cluster ID in the name of a timeline; None for other names."""
    found = _TIMELINE.fullmatch(timeline)
    return None if found is None else int(found[1], 16)


def has_begun(timeline: str, time_ms: int) -> bool:
    """Return whether a timeline had begun at a time, by its name."""
    return timeline.partition("-")[0] <= f"{utc_time(time_ms):%Y%m%dT%H%M%SZ}"
