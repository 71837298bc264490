"""What the committed entries that a member has not applied yet mean for renewals of leases.

A renewal must not wait for these entries, because that can take longer than the lease lives. But a faster
member may have applied them, and answered a grant or a revocation already.
"""

from collections import OrderedDict
from collections.abc import Callable
from contextlib import suppress
from typing import Final, final

from google.protobuf.message import DecodeError

from kvorum.proto.rpc_pb2 import LeaseRevokeRequest
from kvorum.raft.rawnode import RawNode
from kvorum.raft.types import ENTRY_NORMAL
from kvorum.server import requests


@final
class LeaseBacklog:
    """Finds revocations in these entries. It reads each entry at most once, and only if asked."""

    def __init__(self, raft: RawNode, applied_index: Callable[[], int]) -> None:
        self._raft: Final = raft
        self._applied_index: Final = applied_index
        self._read_index = 0
        self._revoked_at: Final[OrderedDict[int, int]] = OrderedDict()
        """The index of the last revocation of each lease, in the order of the log."""

    def may_change(self, lease_id: int, *, exists: bool) -> bool:
        """Return whether the entries may revoke a lease that exists, or grant one that does not."""
        applied, commit = self._applied_index(), self._raft.commit
        if applied >= commit:
            return False
        if not exists:
            return True
        if self._read_index < commit:
            self._read(applied)
        return self._revoked_at.get(lease_id, 0) > applied

    def _read(self, applied: int) -> None:
        """Note the revocations in new entries, and forget those that are applied."""
        revoked_at = self._revoked_at
        while revoked_at and next(iter(revoked_at.values())) <= applied:
            revoked_at.popitem(last=False)
        for entry in self._raft.committed_after(max(applied, self._read_index)):
            if entry.type == ENTRY_NORMAL and entry.data:
                _, number, body, _ = requests.decode(entry.data)
                if number == requests.LEASE_REVOKE:
                    with suppress(DecodeError):  # such an entry changes nothing
                        lease_id = LeaseRevokeRequest.FromString(body).ID
                        revoked_at[lease_id] = entry.index
                        revoked_at.move_to_end(lease_id)
        self._read_index = self._raft.commit
