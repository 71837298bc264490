"""The position in the Raft log up to which the store has applied entries.

Every commit writes it into the same LMDB transaction as the data. After a crash, it therefore tells the
member with which entry to continue, so that none is applied twice. (etcd: ``server/etcdserver/cindex``.)
"""

from typing import Final, final

from kvorum.storage.mvcc.backend import CONF_STATE, CONSISTENT_INDEX, TERM, Backend
from kvorum.storage.mvcc.checksum import META_TABLE
from kvorum.storage.mvcc.revision import pack_revision
from kvorum.storage.mvcc.unfinished import UNFINISHED_REVISION


@final
class AppliedPosition:
    """The last applied entry. Set ``index`` and ``term`` before applying the changes of an entry."""

    __slots__ = ("_backend", "_has_part", "_meta", "_written", "conf_state", "index", "term", "written_index")

    def __init__(self, backend: Backend) -> None:
        self._backend: Final = backend
        self._meta: Final = backend.table(META_TABLE)
        self.index = 0
        """The entry's index, which etcd calls the consistent index."""
        self.term = 0
        self.conf_state = b""
        """The Raft configuration, serialized by ``raft.codec``."""
        self.written_index = 0
        """The index that the database has."""
        self._written = (0, b"")
        """The term and the configuration that the database has."""
        self._has_part = False
        """Whether the last commit contains a part of an unfinished revision."""

    def load(self) -> None:
        """Read the position from a database that has no unfinished revision."""
        get = self._meta.get
        self.index = self.written_index = int.from_bytes(get(CONSISTENT_INDEX) or b"", "big")
        self.term = int.from_bytes(get(TERM) or b"", "big")
        self.conf_state = get(CONF_STATE) or b""
        self._written = (self.term, self.conf_state)
        self._has_part = False

    def write(self, unfinished_revision: int) -> None:
        """Write the position into the LMDB transaction that is about to be committed.

        ``unfinished_revision`` is the revision of which the commit has only a part, or 0 (``unfinished.py``).
        """
        if unfinished_revision:
            self._has_part = True
            self._meta.put(UNFINISHED_REVISION, pack_revision(unfinished_revision, 0))
        elif self._has_part:
            self._has_part = False
            self._meta.delete(UNFINISHED_REVISION)
        syncs = self._backend.syncs
        syncs.index = self.index
        if self.index == self.written_index and (self.term, self.conf_state) == self._written:
            return
        assert self.index >= self.written_index or not syncs.is_deferred, "applied twice"
        self._meta.put(CONSISTENT_INDEX, self.index.to_bytes(8, "big"))
        self._meta.put(TERM, self.term.to_bytes(8, "big"))
        if self.conf_state != self._written[1]:
            self._meta.put(CONF_STATE, self.conf_state)
        self.written_index, self._written = self.index, (self.term, self.conf_state)
