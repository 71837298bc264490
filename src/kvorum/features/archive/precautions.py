"""Two setups in which the archive works, but the operator is about to lose data."""

import asyncio
import os
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final, final

from kvorum.features.archive import names
from kvorum.features.archive.problems import KINDS
from kvorum.features.archive.stores import ArchiveStore, FolderStore
from kvorum.features.archive.surroundings import replace_text, run_in_thread
from kvorum.telemetry.problems import Problems

_SHORTEST_SECONDS: Final = 0.25
_LONGEST_SECONDS: Final = 60.0
"""The pause between two checks doubles from the shortest to the longest one."""
_UNDECIDED_SECONDS: Final = 2.0
"""The longest pause while the member has no timeline of its own."""


def timelines_in(store: ArchiveStore, candidates: Sequence[str] = ()) -> list[str]:
    """Return the timelines that have a snapshot, of the candidates if there are any. Raises ArchiveError."""
    return [
        name
        for name in candidates or store.folders()
        if names.cluster_of(name) and store.names(name, names.SNAPSHOTS)
    ]


@final
class Precautions:
    """Warns of an archive on the member's own disk, and of an empty start beside an archive with data.

    The empty start is recorded in the file ``marker``, so the warning outlasts restarts. The file is empty
    until the first listing, and then has the timelines that were there. If there were none, it has ``=`` and
    the member's own timeline, because the loss of that one means that another disk was mounted over it.
    """

    def __init__(self, store: ArchiveStore, data_folders: Sequence[Path], marker: Path) -> None:
        self._store: Final = store
        self._data_folders: Final = data_folders
        self._marker: Final = marker

    async def watch(self, problems: Problems, cluster_id: int, own: Callable[[], str | None]) -> None:
        """Check again and again. ``own`` gives the member's timeline, once it has one."""
        pause = _SHORTEST_SECONDS
        while True:
            with suppress(Exception):  # the archiver reports a store that fails
                found = await run_in_thread(partial(self._earlier_timelines, timeline := own()))
                if timeline is None:  # one of them may be the timeline that another founding member has begun
                    pause = min(pause, _UNDECIDED_SECONDS)
                else:
                    self._show_empty_start(problems, found, cluster_id)
            with suppress(Exception):
                problems.update("archive-disk", await run_in_thread(self._shared_disk))
            await asyncio.sleep(pause)
            pause = min(2 * pause, _LONGEST_SECONDS)

    def _shared_disk(self) -> str:
        """Say which of the member's folders is on the archive's file system, or return an empty text."""
        if isinstance(self._store, FolderStore):
            device = os.stat(self._store.root).st_dev
            for folder in self._data_folders:
                if os.stat(folder).st_dev == device:
                    return f"{self._store.url} is on the same file system as {folder}"
        return ""

    def _earlier_timelines(self, own: str | None) -> list[str]:
        """Return the other timelines that were there at an empty start, and still have a snapshot."""
        try:
            recorded = self._marker.read_text(errors="replace").split()
        except FileNotFoundError:
            return []
        candidates = recorded
        if recorded[:1] == ["="]:
            is_settled = own is None or own in recorded or recorded[-1] in self._store.folders()
            if is_settled:
                return []
            candidates = []
        found = [name for name in timelines_in(self._store, candidates) if name != own]
        lines = found or (["=", own] if own else [])
        if lines != recorded:
            with suppress(OSError):  # the warning matters more than its record, which the next check writes
                replace_text(self._marker, "".join(f"{line}\n" for line in lines))
        return found

    def _show_empty_start(self, problems: Problems, timelines: list[str], cluster_id: int) -> None:
        kind = "archive-empty-start"
        if not timelines:
            problems.clear(kind)
            return
        cause = f"{self._store.url} has the timeline {max(timelines)}; {self._marker} records that"
        is_own = any(names.cluster_of(name) == cluster_id for name in timelines)
        problems.report(kind, cause, KINDS[kind]._replace(is_urgent=is_own))
