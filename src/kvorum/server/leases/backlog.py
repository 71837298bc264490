"""What the entries that a member has not applied yet mean for leases.

A renewal must not wait for these entries, because that can take longer than the lease lives. But a faster
member may have applied them, and answered a grant or a revocation already.

The leader proposes expiries and checkpoints for the leases that it has applied. They enter the log after
these entries, which may have renewed a lease or given its ID to a new one.
"""

from collections import OrderedDict
from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import Final, final

from google.protobuf.message import DecodeError

from kvorum.proto.go_messages import parse_from_go
from kvorum.proto.rpc_pb2 import LeaseCheckpointRequest, LeaseGrantRequest, LeaseRevokeRequest
from kvorum.raft.rawnode import RawNode
from kvorum.raft.types import ENTRY_NORMAL, Entry
from kvorum.server import requests
from kvorum.server.position import MemberPosition
from kvorum.state.lease.lessor import Lessor
from kvorum.state.request_numbers import LEASE_CHECKPOINT, LEASE_GRANT, LEASE_REVOKE

_TAGS: Final = tuple(bytes([number << 3 | 2]) for number in (LEASE_GRANT, LEASE_REVOKE, LEASE_CHECKPOINT))
"""Kvorum and etcd begin the entries of these requests so. An expiry does not decode the other entries."""


@final
class _LastIndexes:
    """The index of the last entry for each request number and lease, in the order of the log."""

    def __init__(self) -> None:
        self._indexes: Final[OrderedDict[tuple[int, int], int]] = OrderedDict()
        self.read_index = 0

    def get(self, number: int, lease_id: int) -> int:
        return self._indexes.get((number, lease_id), 0)

    def note(self, index: int, number: int, lease_id: int) -> None:
        """Add an entry, which is the newest one."""
        self._indexes[number, lease_id] = index
        self._indexes.move_to_end((number, lease_id))

    def forget(self, applied: int) -> None:
        while self._indexes and next(iter(self._indexes.values())) <= applied:
            self._indexes.popitem(last=False)


@final
class LeaseBacklog:
    """Finds the requests about leases in these entries. Each method reads an entry at most once."""

    def __init__(self, raft: RawNode, position: MemberPosition, lessor: Lessor) -> None:
        self._position: Final = position
        self._lessor: Final = lessor
        self._raft: Final = raft
        self._committed: Final = _LastIndexes()
        self._logged = _LastIndexes()
        """Also entries that are not committed, but of the grants only those that follow a revocation."""
        self._logged_term = 0
        """The term for which ``_logged`` is valid. During its term, a leader replaces no entry."""

    def may_change(self, lease_id: int) -> bool:
        """Return whether committed entries may revoke a lease that exists, or grant a missing one."""
        committed, applied = self._committed, self._position.applied_index
        if applied >= self._raft.commit:
            return False
        if (start := max(applied, committed.read_index)) < self._raft.commit:
            committed.forget(applied)
            for change in _changes(self._raft.committed_after(start)):
                committed.note(*change)
            committed.read_index = self._raft.commit
        return committed.get(LEASE_REVOKE if lease_id in self._lessor else LEASE_GRANT, lease_id) > applied

    def logged_at(self, number: int, lease_id: int) -> int:
        """Return the index of a leader's last entry with this request about a lease, or 0.

        A grant counts only after a revocation, and a checkpoint only if it is a reset.
        """
        if self._logged_term != self._raft.term:
            self._logged, self._logged_term = _LastIndexes(), self._raft.term
        logged, applied = self._logged, self._position.applied_index
        logged.forget(applied)
        if (start := max(applied, logged.read_index)) < self._raft.last_index:
            entries = [entry for entry in self._raft.entries_after(start) if entry.data.startswith(_TAGS)]
            for index, request, changed in _changes(entries):
                if request != LEASE_GRANT or logged.get(LEASE_REVOKE, changed):
                    logged.note(index, request, changed)
            logged.read_index = self._raft.last_index
        return logged.get(number, lease_id)


def _changes(entries: Iterable[Entry]) -> Iterator[tuple[int, int, int]]:
    """Yield the index, the request number and the lease of each grant, revocation and reset."""
    for entry in entries:
        if entry.type == ENTRY_NORMAL and entry.data:
            _, number, body, _ = requests.decode(entry.data)
            for lease_id in _lease_ids(number, body):
                yield entry.index, number, lease_id


def _lease_ids(number: int, body: bytes) -> list[int]:
    with suppress(DecodeError):  # such an entry changes nothing
        if number == LEASE_GRANT:
            return [parse_from_go(LeaseGrantRequest, body).ID]
        if number == LEASE_REVOKE:
            return [parse_from_go(LeaseRevokeRequest, body).ID]
        if number == LEASE_CHECKPOINT:
            checkpoints = parse_from_go(LeaseCheckpointRequest, body).checkpoints
            return [checkpoint.ID for checkpoint in checkpoints if checkpoint.remaining_TTL <= 0]
    return []
