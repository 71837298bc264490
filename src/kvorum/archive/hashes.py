"""Hashes of a member's live store in the archive. A drill compares a restore with them (``drill.py``).

The hash comes from the store that serves clients, and not from an exported snapshot or from the changes. So
it also shows a fault in the export, in the upload or in the replay, after which all checksums would be right.
The body of a file is JSON: the member's ID, and the parts of ``state_hash.py``.
"""

import json
import secrets
import time
from functools import partial
from typing import Final, NamedTuple, final

from kvorum.archive.backlog import Backlog
from kvorum.archive.errors import DamagedError
from kvorum.archive.files import HistoryFiles
from kvorum.archive.names import HashFile, Position
from kvorum.archive.state_hash import V2_KEYS, StateHash, hash_state
from kvorum.archive.surroundings import beside_loop
from kvorum.server.node import Node
from kvorum.storage.mvcc.backend import BackendError, SnapshotExpiredError
from kvorum.storage.mvcc.store import Store
from kvorum.storage.v2.tables import Records

_STEP_SECONDS: Final = 0.001


class RecordedHash(NamedTuple):
    """The body of a file."""

    member: str
    parts: StateHash


@final
class _Job:
    """Hashes the present state in steps, for ``Hashes.run``. It has no result if it was interrupted."""

    def __init__(self, store: Store, backlog: Backlog) -> None:
        self._store: Final = store
        self._generation: Final = store.generation
        self._position: Final = backlog.newest if backlog.last == store.consistent_index else None
        self._has_v2: Final = Records(store).load_lacks_after() is None
        self._steps: Final = hash_state(store)
        self.result: tuple[Position, StateHash] | Exception | None = None

    def step(self) -> bool:
        if self._position is None or self._store.generation != self._generation:
            return True
        until = time.perf_counter() + _STEP_SECONDS
        try:
            next(self._steps)
            while time.perf_counter() < until:
                next(self._steps)
        except StopIteration as end:
            parts = {name: part for name, part in end.value.items() if self._has_v2 or name != V2_KEYS}
            self.result = self._position, parts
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


async def record(files: HistoryFiles, node: Node, backlog: Backlog) -> tuple[Position, int] | None:
    """Hash the member's store in short steps, and upload the hash.

    Returns:
        The state that was hashed, and the size of the file. None if the database was replaced or had to grow
        meanwhile, or if the backlog did not know the state; a later call will succeed then.

    Raises:
        ArchiveError: the upload failed.
        EtcdError: the member stops.
    """
    found = await node.background_jobs.hashes.run(partial(_Job, node.store, backlog))
    if isinstance(found, Exception):
        raise found
    if found is None:
        return None
    position, parts = found
    body = json.dumps(RecordedHash(f"{node.member_id:x}", parts)._asdict()).encode()
    name = HashFile(position, secrets.token_hex(4)).name
    return position, await beside_loop(partial(files.write, name, [body]))


def read(files: HistoryFiles, file: HashFile) -> RecordedHash:
    """Read a hash, and ignore the fields of later releases. Raises ArchiveError."""
    try:
        fields = json.loads(files.read(file.name))
        return RecordedHash(str(fields["member"]), dict(fields["parts"]))
    except (ValueError, KeyError, TypeError):
        raise DamagedError(file.name, "is damaged: it is not a hash") from None
