"""Hashes of a member's live store in the archive. A drill compares a restore with them.

The hash comes from the store that serves clients, and not from an exported snapshot or from the changes. So
it also shows a fault in the export, in the upload or in the replay, after which all checksums would be right.
The body of a file is JSON: the member's ID, and the parts of ``state_hash.py``.
"""

import json
from functools import partial
from typing import Final, NamedTuple, final

from kvorum.errors import ERR_STOPPED, EtcdError
from kvorum.features.archive.backlog import Backlog
from kvorum.features.archive.errors import ArchiveError, DamagedError
from kvorum.features.archive.files import TimelineFiles
from kvorum.features.archive.names import HashFile, Position
from kvorum.server.checks.state_hash import V2_KEYS, StateHash, hash_state
from kvorum.server.node import Node
from kvorum.storage.mvcc.backend import SnapshotExpiredError
from kvorum.storage.mvcc.errors import BackendError
from kvorum.storage.mvcc.store import Store
from kvorum.storage.v2.tables import Records


class RecordedHash(NamedTuple):
    """The body of a file."""

    member: str
    parts: StateHash


class LiveHash(NamedTuple):
    """A hash of a member's store, the state that it belongs to, and the number of steps that it took."""

    body: RecordedHash
    position: Position
    steps: int


@final
class _Job:
    """Hashes the present state in steps, for ``Hashes.run``. It has no result if it was interrupted."""

    def __init__(self, member_id: int, backlog: Backlog, store: Store) -> None:
        self._store: Final = store
        self._member: Final = f"{member_id:x}"
        self._count = 0
        self._generation: Final = store.generation
        self._position: Final = backlog.newest if backlog.last == store.applied.index else None
        self._has_v2: Final = Records(store).load_lacks_after() is None
        self._steps: Final = hash_state(store)
        self.result: LiveHash | Exception | None = None

    def step(self) -> bool:
        if self._position is None or self._store.generation != self._generation:
            return True
        self._count += 1
        try:
            next(self._steps)
        except StopIteration as end:
            parts = {name: part for name, part in end.value.items() if self._has_v2 or name != V2_KEYS}
            self.result = LiveHash(RecordedHash(self._member, parts), self._position, self._count)
        except SnapshotExpiredError:
            pass
        except BackendError:
            raise  # the member must stop
        except Exception as error:
            self.result = error
        else:
            return False
        return True

    def close(self) -> None:
        self._steps.close()


async def compute(node: Node, backlog: Backlog) -> LiveHash | None:
    """Hash the member's store in short steps, between which it serves requests.

    Returns:
        None if the database was replaced or had to grow meanwhile, or if the backlog did not know the state.
        A later call will succeed then.

    Raises:
        EtcdError: the member stops.
        ArchiveError: the hash had to give way too often.
    """
    try:
        found = await node.background_jobs.hashes.run(partial(_Job, node.position.member_id, backlog))
    except ERR_STOPPED:
        raise
    except EtcdError as error:
        raise ArchiveError(error.message) from None
    if isinstance(found, Exception):
        raise found
    return found


def write(files: TimelineFiles, found: LiveHash, tag: str) -> int:
    """Upload a hash, and return the size of its file. It blocks, and raises ArchiveError."""
    return files.write(HashFile(found.position, tag).name, [json.dumps(found.body._asdict()).encode()])


def read(files: TimelineFiles, file: HashFile) -> RecordedHash:
    """Read a hash, and ignore the fields of later releases. Raises ArchiveError."""
    try:
        fields = json.loads(files.read(file.name))
        return RecordedHash(str(fields["member"]), dict(fields["parts"]))
    except ValueError, KeyError, TypeError:
        raise DamagedError(file.name, "is damaged: it is not a hash") from None
