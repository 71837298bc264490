"""Reads all files of a timeline, and finds those that are damaged or missing."""

from collections import Counter
from contextlib import closing
from typing import NamedTuple

from kvorum.features.archive import names, snapshots
from kvorum.features.archive.catalogue import ArchivedTimeline
from kvorum.features.archive.errors import DamagedError
from kvorum.features.archive.restore.replay import BeginStep, read_ahead


class Verified(NamedTuple):
    problems: list[str]
    """A sentence for each damaged or missing file."""
    intact: ArchivedTimeline
    """The timeline without these files."""
    recipients: Counter[tuple[str, ...]]
    """The number of intact files with data, by the public keys that they are encrypted for, if any."""

    @property
    def undecrypted(self) -> int:
        """The number of files of which only the checksum could be checked."""
        can_decrypt = self.intact.files.identities.can_decrypt
        return sum(count for keys, count in self.recipients.items() if keys and not can_decrypt(keys))


def verify(timeline: ArchivedTimeline, step: BeginStep) -> Verified:
    """Read all files. A missing secret key is not a problem of a file. Raises ArchiveError."""
    recipients: Counter[tuple[str, ...]] = Counter()
    files = timeline.files
    problems: dict[str, str] = {}
    owners = {each.name: each.name for each in timeline.changes}
    owners.update((each.name, each.name) for each in names.hashes_in(timeline.listed))
    for snapshot in timeline.snapshots:
        try:
            blocks = range(snapshots.describe(files, snapshot).blocks)
        except DamagedError as error:
            problems[snapshot.name] = str(error)
        else:
            owners.update((snapshot.block(number), snapshot.name) for number in blocks)
    with (
        step("Reading files", len(owners), str) as progress,
        closing(read_ahead(files.check, [*owners])) as checks,
    ):
        for owner, check in zip(owners.values(), checks, strict=True):
            try:
                recipients[check.result()] += 1
            except DamagedError as error:
                problems.setdefault(owner, str(error))
            progress.add()
    left = set(files.names() if problems else timeline.listed)  # the cluster may have removed expired files
    intact = ArchivedTimeline(
        files, [name for name in timeline.listed if name in left and name not in problems]
    )
    damage = [text for name, text in problems.items() if name in left]
    return Verified([*timeline.missing, *damage], intact, recipients)
