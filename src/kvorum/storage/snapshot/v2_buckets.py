"""The v2 keys, users and roles in a backup, as two buckets that etcd ignores.

``v2_node`` has the records of that table (``storage/v2/tables.py``) without the members, and ``v2`` has the
index and the counts. A backup has these buckets only if clients have stored something through the v2 API.

etcd keeps unknown buckets in the database that it restores, and so in all its later backups. Therefore ``v2``
also records the log position and the revision of the backup, which show whether the buckets are outdated.
"""

from collections.abc import Iterable
from typing import Final

from kvorum.base.steps import Steps
from kvorum.storage.mvcc.lmdb.files import CommittedTables
from kvorum.storage.snapshot.bbolt_reader import BboltReader
from kvorum.storage.snapshot.bbolt_writer import BboltWriter, in_batches
from kvorum.storage.snapshot.schema import META, SnapshotPosition, etcds_position, own_position
from kvorum.storage.v2.tables import LACKS_KEY, NODE_TABLE, STATE_TABLE, has_client_nodes, select_nodes

_POSITION_KEY: Final = b"position"
_REVISION_KEY: Final = b"revision"
type Tables = dict[bytes, Iterable[tuple[bytes, bytes]]]


def write_v2(view: CommittedTables, writer: BboltWriter) -> Steps[None]:
    """Add the buckets to a backup. Raises OSError if the tree lacks writes (``server/v2/recovery.py``)."""
    if not has_client_nodes(view.records(NODE_TABLE)):
        return
    state = dict(view.records(STATE_TABLE))
    if LACKS_KEY in state:
        raise OSError("the member still waits for the v2 keys of another member: back up that one")
    state[_POSITION_KEY] = _encode(own_position(dict(view.records(META)).get))
    state[_REVISION_KEY] = view.revision().to_bytes(8, "big")
    yield from writer.bucket_in_steps(STATE_TABLE, in_batches(sorted(state.items())))
    nodes = select_nodes(view.records(NODE_TABLE), members=False)
    yield from writer.bucket_in_steps(NODE_TABLE, in_batches(nodes))


def read_v2(reader: BboltReader) -> Tables:
    """Return the records of the v2 tables, if the file is that backup. Raises BboltError and SchemaError."""
    position = _encode(etcds_position(dict(reader.records(META)).get))
    return read_any_v2(reader)[1] if dict(reader.records(STATE_TABLE)).get(_POSITION_KEY) == position else {}


def read_any_v2(reader: BboltReader) -> tuple[int, Tables]:
    """Return the revision of the backup from which a file has v2 tables, and these. Raises BboltError."""
    state = dict(reader.records(STATE_TABLE))
    if state.pop(_POSITION_KEY, None) is None:
        return 0, {}
    revision = int.from_bytes(state.pop(_REVISION_KEY, b""), "big")
    return revision, {STATE_TABLE: state.items(), NODE_TABLE: reader.records(NODE_TABLE)}


def _encode(position: SnapshotPosition) -> bytes:
    return b" ".join(
        b"%d" % one for one in (position.index, position.term, *sorted(position.conf_state.voters))
    )
