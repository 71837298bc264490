"""What an archive can restore. It follows from the names of the files (``names.py``)."""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from itertools import groupby
from typing import Final, NamedTuple, final

from kvorum.base.utc import time_text
from kvorum.features.archive import names
from kvorum.features.archive.encryption import Identities
from kvorum.features.archive.errors import ArchiveError
from kvorum.features.archive.files import TimelineFiles
from kvorum.features.archive.names import ChangesFile, FullSnapshot, Position
from kvorum.features.archive.stores import RetryingStore, open_store


class Target(NamedTuple):
    """The moment to restore: a revision, or a time. Without either, it is the end of the timeline."""

    revision: int = 0
    time_ms: int = 0
    entry: int = 0
    """The index of the last log entry at that time, once ``moments.find`` has looked for it."""

    def __str__(self) -> str:
        if self.revision:
            return f"revision {self.revision}"
        return time_text(self.time_ms) if self.time_ms else "the last change"

    def compare(self, position: Position) -> int:
        """Return a number above 0 if the target is after a position, below 0 if it is before, or else 0."""
        if self.revision:
            return self.revision - position.revision
        if self.entry:
            return self.entry - position.mark.entry
        return self.time_ms - position.time_ms if self.time_ms else 1


@dataclass(frozen=True)
class Span:
    """Moments that can all be restored: snapshots, and the changes from the first of them on."""

    snapshots: list[FullSnapshot]
    changes: list[ChangesFile]

    @property
    def start(self) -> Position:
        return self.snapshots[0].position

    @property
    def end(self) -> Position:
        return self.changes[-1].end if self.changes else self.start


@final
class ArchivedTimeline:
    """One timeline. ``listed`` are the names of its files."""

    def __init__(self, files: TimelineFiles, listed: list[str]) -> None:
        self.files: Final = files
        self.listed: Final = listed
        self.snapshots: Final = names.snapshots_in(listed)
        self.changes: Final = names.changes_in(listed)
        self.missing: Final[list[str]] = []
        """A sentence for each part that was written and is gone."""
        chains = list(self._chains())
        spans = [span for chain in chains if (span := _span_of(chain, self.snapshots))]
        used = {snapshot for span in spans for snapshot in span.snapshots}
        spans += [Span([snapshot], []) for snapshot in self.snapshots if snapshot not in used]
        self.spans: Final = sorted(spans, key=lambda span: span.end.mark.entry)
        ends = [chain[-1].end for chain in chains] + [span.end for span in spans]
        self.end: Final = max(ends, key=lambda end: end.mark.entry, default=None)
        """The last state that the timeline mentions. It may be after the last span."""

    def _chains(self) -> Iterator[list[ChangesFile]]:
        """Yield the longest series of changes in which each file begins where the one before ends."""
        oldest = self.snapshots[0].position.mark.entry if self.snapshots else 0
        for _, group in groupby(sorted(self.changes, key=lambda each: each.base), lambda each: each.base):
            left = list(group)
            by_end = {each.end.mark: each for each in left}
            while left:
                chain = [left[-1]]
                while chain[-1].after in by_end:
                    chain.append(by_end[chain[-1].after])
                first = chain[-1]
                while left and left[-1].end.mark.entry > first.after.entry:
                    left.pop()  # in the chain, or a second upload of its entries
                if first.after.entry > max(first.base, oldest):
                    ending = f"*-{first.after.entry}-{first.after.digest}-after-*"
                    self.missing.insert(0, f"the file {ending}, which precedes {first.name}, is missing")
                yield chain[::-1]

    @property
    def is_complete(self) -> bool:
        """Whether the last state can be restored."""
        return bool(self.spans and self.end and self.spans[-1].end.mark == self.end.mark)

    def span_at(self, target: Target) -> Span | None:
        """Return the span that has a moment. If a gap divides a revision, the later span has its end."""
        if not any(target):
            return self.spans[-1] if self.is_complete else None
        spans = self.spans[::-1] if target.revision else self.spans
        inside = (span for span in spans if target.compare(span.start) >= 0 >= target.compare(span.end))
        return next(inside, None)

    def why_not(self, target: Target) -> str:
        """Return why no span has a moment, and which moments near it can be restored."""
        before = [span.end for span in self.spans if target.compare(span.end) > 0]
        after = [span.start for span in self.spans if target.compare(span.start) < 0]
        is_after_end = self.is_complete and len(before) == len(self.spans)
        reasons = list(self.missing) if before and not is_after_end else []
        if not self.spans:
            reasons.append("it has no full snapshot")
        elif is_after_end:
            reasons.append(f"its last change is {before[-1]}; without a target, that is restored")
        elif before:
            reasons.append(f"the last moment before it that can be restored is {before[-1]}")
        if after:
            reasons.append(f"the first moment after it is {after[0]}")
        return f"cannot restore {target} from {self.files.url}: {'; '.join(reasons)}"


def _span_of(chain: Sequence[ChangesFile], snapshots: Sequence[FullSnapshot]) -> Span | None:
    """Return the part of a chain from its first snapshot on."""
    digests = dict([chain[0].after, *(each.end.mark for each in chain)])
    inside = [
        snapshot
        for snapshot in snapshots
        if chain[0].after.entry <= (mark := snapshot.position.mark).entry <= chain[-1].end.mark.entry
        and digests.get(mark.entry, mark.digest) == mark.digest
    ]
    return Span(inside, changes_after(chain, inside[0])) if inside else None


def changes_after(chain: Sequence[ChangesFile], snapshot: FullSnapshot) -> list[ChangesFile]:
    """Return the files that have entries after a snapshot."""
    return [each for each in chain if each.end.mark.entry > snapshot.position.mark.entry]


def split_url(url: str) -> tuple[str, str]:
    """Return the URL of the whole archive, and the name of the timeline that ends the URL, if one does."""
    url = open_store(url).url
    parent, _, last = url.rpartition("/")
    return (url, "") if names.cluster_of(last) is None else (parent, last)


def read_timelines(
    url: str,
    cluster_id: int = 0,
    *,
    identities: Identities | None = None,
    warn: Callable[[str], None] | None = None,
    with_leftovers: bool = False,
) -> list[ArchivedTimeline]:
    """Return the timelines of an archive, oldest first, or the one that ends the URL. Raises ArchiveError.

    Args:
        url: The archive, or one of its timelines.
        cluster_id: If it is given, a URL of a whole archive gives only the timelines of that cluster.
        identities: The secret keys for encrypted files.
        warn: If it is given, requests are repeated while the store is unavailable, and it is notified.
        with_leftovers: Whether to return timelines that have nothing but unfinished files.
    """
    archive, only = split_url(url)
    store = open_store(archive) if warn is None else RetryingStore(open_store(archive), warn)
    found = [only] if only else sorted(name for name in store.folders() if names.cluster_of(name) is not None)
    own = [name for name in found if only or not cluster_id or names.cluster_of(name) == cluster_id]
    if found and not own:
        urls = ", ".join(f"{store.url}/{name}" for name in found)
        raise ArchiveError(f"the archive has no timeline of cluster {cluster_id:x}; name one of {urls}")
    all_files = (TimelineFiles(store, name, identities=identities) for name in own)
    listed = (ArchivedTimeline(files, files.names()) for files in all_files)
    timelines = [timeline for timeline in listed if timeline.end or (with_leftovers and timeline.listed)]
    if not timelines:
        raise ArchiveError(f"there is no archive at {open_store(url).url}")
    return timelines


def choose(timelines: Sequence[ArchivedTimeline], target: Target) -> ArchivedTimeline:
    """Return the one timeline that may have a moment. Raises ArchiveError.

    The newest timeline is never preferred. After the loss of its disks, a cluster may have started empty.
    For a time, each timeline that had begun counts, because an idle cluster uploads nothing.
    """

    def may_have_target(timeline: ArchivedTimeline) -> bool:
        if timeline.span_at(target):
            return True
        return bool(target.time_ms) and names.has_begun(timeline.files.name, target.time_ms)

    is_only_one, wants_newest_state = len(timelines) == 1, not any(target)
    rivals = [one for one in timelines if is_only_one or wants_newest_state or may_have_target(one)]
    if len(rivals) > 1:
        listed = "".join(f"\n  {timeline.files.url}  (up to {timeline.end})" for timeline in rivals)
        raise ArchiveError(f"several timelines have {target}; give the URL of one:{listed}")
    if not rivals:
        raise ArchiveError("\n".join(timeline.why_not(target) for timeline in timelines))
    return rivals[0]
