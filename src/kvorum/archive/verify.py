"""Reads all files of a history, and finds those that are damaged or missing."""

from contextlib import closing

from kvorum.archive import snapshots
from kvorum.archive.catalogue import ArchivedHistory
from kvorum.archive.errors import DamagedError
from kvorum.archive.replay import BeginStep, read_ahead


def verify(history: ArchivedHistory, step: BeginStep) -> tuple[list[str], ArchivedHistory]:
    """Return a sentence for each damaged file, and the history without these files. Raises ArchiveError."""
    files = history.files
    problems: dict[str, str] = {}
    owners = {each.name: each.name for each in history.changes}
    for snapshot in history.snapshots:
        try:
            blocks = range(snapshots.describe(files, snapshot).blocks)
        except DamagedError as error:
            problems[snapshot.name] = str(error)
        else:
            owners.update((snapshot.block(number), snapshot.name) for number in blocks)
    with step("Reading files", len(owners), str) as progress, closing(read_ahead(files, [*owners])) as bodies:
        for owner, body in zip(owners.values(), bodies, strict=True):
            try:
                body.result()
            except DamagedError as error:
                problems.setdefault(owner, str(error))
            progress.add()
    left = (
        set(files.names()) if problems else set(history.listed)
    )  # the cluster may have removed expired files
    intact = ArchivedHistory(
        files, [name for name in history.listed if name in left and name not in problems]
    )
    return [*history.missing, *(text for name, text in problems.items() if name in left)], intact
