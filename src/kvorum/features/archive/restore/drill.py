"""A drill: restores a timeline's end into a temporary directory, and compares it with a recorded hash."""

import struct
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final, NamedTuple

from kvorum.base.golang import human_bytes
from kvorum.base.steps import finish
from kvorum.features.archive import hashes, names, snapshots
from kvorum.features.archive.catalogue import ArchivedTimeline, Span, Target
from kvorum.features.archive.errors import ArchiveError
from kvorum.features.archive.names import FullSnapshot, Position
from kvorum.features.archive.restore import replay
from kvorum.features.archive.restore.replay import BeginStep, Inspection, Restored
from kvorum.runtime.system.disk_space import disk_space
from kvorum.server.checks.state_hash import StateHash, hash_state
from kvorum.storage.mvcc.errors import BackendError
from kvorum.storage.mvcc.store import Store
from kvorum.storage.snapshot.bbolt_format import BboltError
from kvorum.storage.snapshot.schema import SchemaError
from kvorum.storage.v2.dump import TreeError

_INVALID: Final = (BboltError, SchemaError, TreeError, struct.error, ValueError, IndexError)
"""What a restore raises for files whose checksums are right, but whose contents are not."""


class Comparison(NamedTuple):
    """A restored state, compared with the hash that a member has recorded for it."""

    position: Position
    member: str
    equal: list[str]
    different: list[str]
    """The names of the parts of the hash."""


class Drill(NamedTuple):
    """The result of a drill. It has no comparison if the span has no hash."""

    span: Span
    snapshot: FullSnapshot
    restored: Restored
    seconds: float
    comparison: Comparison | None


def drill(timeline: ArchivedTimeline, step: BeginStep, warn: Callable[[str], None]) -> Drill:
    """Restore the last span of a timeline from its newest snapshot that a hash follows.

    The replay stops for the comparison at the newest hash, and then continues to the last change.

    Raises:
        ArchiveError: the restore has failed.
    """
    files, span = timeline.files, timeline.spans[-1]
    inside = range(span.start.mark.entry, span.end.mark.entry + 1)
    known = [each for each in names.hashes_in(timeline.listed) if each.position.mark.entry in inside]
    at = known[-1].position if known else span.end
    recorded = hashes.read(files, known[-1]) if known else None
    snapshot = [each for each in span.snapshots if each.position.mark.entry <= at.mark.entry][-1]
    found: StateHash = {}

    def look(store: Store) -> None:
        found.update(finish(hash_state(store)))

    began = time.monotonic()
    try:
        with tempfile.TemporaryDirectory(prefix="kvorumutl-") as folder:
            _check_room(folder, snapshots.describe(files, snapshot).size)
            only, inspection = Span([snapshot], span.changes), Inspection(at.mark.entry, look)
            restored = replay.restore(files, only, Target(), Path(folder, "db"), step, warn, inspection)
            seconds = time.monotonic() - began
    except (BackendError, OSError) as error:
        raise ArchiveError(
            f"cannot restore into {tempfile.gettempdir()}, which TMPDIR chooses: {error}"
        ) from None
    except _INVALID as error:
        raise ArchiveError(f"the files have correct checksums, but invalid contents: {error}") from None
    if recorded is None:
        return Drill(span, snapshot, restored, seconds, None)
    shared = [name for name in found if name in recorded.parts]
    if not shared:
        raise ArchiveError(f"the hash of {at} has no part that this release knows: use a newer release")
    equal = [name for name in shared if found[name] == recorded.parts[name]]
    different = [name for name in shared if name not in equal]
    return Drill(span, snapshot, restored, seconds, Comparison(at, recorded.member, equal, different))


def _check_room(folder: str, snapshot_bytes: int) -> None:
    """Raise OSError unless the downloaded snapshot and the database that is made of it fit."""
    free = disk_space(folder).free
    if free < 2 * snapshot_bytes:
        needed = human_bytes(2 * snapshot_bytes)
        raise OSError(
            f"not enough space: the drill needs at least {needed}, and {human_bytes(free)} are free"
        )
