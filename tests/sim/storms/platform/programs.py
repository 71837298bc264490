"""The helper programs of a member with a scrubber."""

import os
from collections.abc import Sequence
from typing import Final

from kvorum.features.scrub import file_process as scrub_files
from kvorum.runtime.helpers import child
from kvorum.sim.platform.programs import PROGRAMS, Programs, readable
from kvorum.storage.mvcc.lmdb.files import FileIdentity


def _scrub(arguments: Sequence[str]) -> int:
    path, map_bytes, data, lock = arguments
    if not os.path.exists(path) or FileIdentity.of(path) != (int(data), int(lock)):
        return child.DATABASE_REPLACED
    with readable(path) as (copy, identity):
        return scrub_files.main((copy, map_bytes, *identity))


STORM_PROGRAMS: Final[Programs] = {**PROGRAMS, "kvorum.features.scrub.file_process": _scrub}
