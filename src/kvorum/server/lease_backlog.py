"""What the committed entries that a member has not applied yet mean for renewals of leases.

A renewal must not wait for these entries, because that can take longer than the lease lives. But a faster
member may have applied them, and answered a grant or a revocation already.
"""

from collections import OrderedDict
from contextlib import suppress
from typing import Final, final

from google.protobuf.message import DecodeError

from kvorum.proto.go_messages import parse_from_go
from kvorum.proto.rpc_pb2 import LeaseGrantRequest, LeaseRevokeRequest
from kvorum.raft.rawnode import RawNode
from kvorum.raft.types import ENTRY_NORMAL
from kvorum.server import requests

_REQUESTS: Final[dict[int, type[LeaseGrantRequest | LeaseRevokeRequest]]] = {
    requests.LEASE_GRANT: LeaseGrantRequest,
    requests.LEASE_REVOKE: LeaseRevokeRequest,
}


@final
class LeaseBacklog:
    """Finds grants and revocations in these entries. It reads each entry at most once, and only if asked."""

    def __init__(self, raft: RawNode) -> None:
        self._raft: Final = raft
        self._read_index = 0
        self._changed_at: Final[OrderedDict[tuple[int, int], int]] = OrderedDict()
        """By request number and lease: the index of the last such entry, in the order of the log."""

    def may_change(self, lease_id: int, applied: int, *, exists: bool) -> bool:
        """Return whether entries after ``applied`` may revoke a lease that exists, or grant a missing one."""
        if max(applied, self._read_index) < self._raft.commit:
            self._read(applied)
        number = requests.LEASE_REVOKE if exists else requests.LEASE_GRANT
        return self._changed_at.get((number, lease_id), 0) > applied

    def _read(self, applied: int) -> None:
        """Note the changes in new entries, and forget those that are applied."""
        changed_at = self._changed_at
        while changed_at and next(iter(changed_at.values())) <= applied:
            changed_at.popitem(last=False)
        for entry in self._raft.committed_after(max(applied, self._read_index)):
            if entry.type == ENTRY_NORMAL and entry.data:
                _, number, body, _ = requests.decode(entry.data)
                if number in _REQUESTS:
                    with suppress(DecodeError):  # such an entry changes nothing
                        change = number, parse_from_go(_REQUESTS[number], body).ID
                        changed_at[change] = entry.index
                        changed_at.move_to_end(change)
        self._read_index = self._raft.commit
