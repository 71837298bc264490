"""What the entries that a member has not applied yet mean for renewals and expiries of leases.

A renewal must not wait for these entries, because that can take longer than the lease lives. But a faster
member may have applied them, and answered a grant or a revocation already.
"""

from collections import OrderedDict
from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import Final, final

from google.protobuf.message import DecodeError

from kvorum.proto.go_messages import parse_from_go
from kvorum.proto.rpc_pb2 import LeaseGrantRequest, LeaseRevokeRequest
from kvorum.raft.rawnode import RawNode
from kvorum.raft.types import ENTRY_NORMAL, Entry
from kvorum.server import requests

_REQUESTS: Final[dict[int, type[LeaseGrantRequest | LeaseRevokeRequest]]] = {
    requests.LEASE_GRANT: LeaseGrantRequest,
    requests.LEASE_REVOKE: LeaseRevokeRequest,
}
_TAGS: Final = tuple(bytes([number << 3 | 2]) for number in _REQUESTS)
"""Kvorum and etcd begin the entries of these requests so. Decoding all entries on each tick would be slow."""


@final
class LeaseBacklog:
    """Finds grants and revocations in these entries. It reads them only if asked, and for renewals once."""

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
        for index, number, lease_id in _changes(self._raft.committed_after(max(applied, self._read_index))):
            changed_at[number, lease_id] = index
            changed_at.move_to_end((number, lease_id))
        self._read_index = self._raft.commit

    def granted_again(self, applied: int) -> dict[int, int]:
        """Return the leases that later entries may revoke and grant again, with the grant's index."""
        revoked: set[int] = set()
        granted: dict[int, int] = {}
        entries = [entry for entry in self._raft.entries_after(applied) if entry.data.startswith(_TAGS)]
        for index, number, lease_id in _changes(entries):
            if number == requests.LEASE_REVOKE:
                revoked.add(lease_id)
            elif lease_id in revoked:
                granted[lease_id] = index
        return granted


def _changes(entries: Iterable[Entry]) -> Iterator[tuple[int, int, int]]:
    """Yield the index, the request number and the lease of each grant and revocation."""
    for entry in entries:
        if entry.type == ENTRY_NORMAL and entry.data:
            _, number, body, _ = requests.decode(entry.data)
            if number in _REQUESTS:
                with suppress(DecodeError):  # such an entry changes nothing
                    yield entry.index, number, parse_from_go(_REQUESTS[number], body).ID
