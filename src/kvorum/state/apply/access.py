"""Decides whether a user may make a KV request. Reads, proposals and applied entries all ask here.

Source: etcd ``server/etcdserver/apply/auth.go`` as of 3.7.1.
"""

from typing import Protocol

from kvorum.base.keyset import KeySet
from kvorum.errors import EtcdError
from kvorum.state.apply.operations import DeleteOp, KvOp, PutOp, RangeOp, TxnOp
from kvorum.state.auth.identity import Identity
from kvorum.state.auth.store import ROOT, AuthStore


class LeaseKeys(Protocol):
    """The keys attached to leases (``lease.Lessor``)."""

    def __contains__(self, lease_id: int, /) -> bool:
        """Return whether the lease exists."""

    def attached(self, lease_id: int, /) -> KeySet:
        """Return the keys attached to a lease."""


def refusal(users: AuthStore, leases: LeaseKeys, user: Identity, request: KvOp) -> EtcdError | None:
    """Return why a user may not make a request, or None if the user may.

    Every compare and operation of a transaction counts, in both branches and at any depth (CVE-2026-33343).
    Its puts are checked like separate ones (CVE-2026-44283).
    """
    if not isinstance(request, TxnOp):
        return _of_operation(users, leases, user, request, 0)
    waiting = [request]
    allowed_lease = 0
    while waiting:
        transaction = waiting.pop()
        for compare in transaction.compares:
            refused = users.refuses_read(user, compare.key, compare.range_end)
            if refused is not None:
                return refused
        for operation in transaction.success + transaction.failure:
            if isinstance(operation, TxnOp):
                waiting.append(operation)
                continue
            refused = _of_operation(users, leases, user, operation, allowed_lease)
            if refused is not None:
                return refused
            if isinstance(operation, PutOp):
                allowed_lease = operation.lease
    return None


def _of_operation(
    users: AuthStore, leases: LeaseKeys, user: Identity, operation: KvOp, allowed_lease: int
) -> EtcdError | None:
    """Check one operation. A put with a lease needs the right to revoke it, and ``prev_kv`` is a read."""
    if isinstance(operation, RangeOp):
        return users.refuses_read(user, operation.key, operation.range_end)
    refused = None
    if isinstance(operation, PutOp):
        refused = users.refuses_write(user, operation.key)
        if refused is None and operation.lease and operation.lease != allowed_lease:
            refused = refuses_lease(users, leases, user, operation.lease)
        if refused is None and operation.prev_kv:
            refused = users.refuses_read(user, operation.key)
    elif isinstance(operation, DeleteOp):
        refused = users.refuses_write(user, operation.key, operation.range_end)
        if refused is None and operation.prev_kv:
            refused = users.refuses_read(user, operation.key, operation.range_end)
    return refused


def refuses_lease(users: AuthStore, leases: LeaseKeys, user: Identity, lease_id: int) -> EtcdError | None:
    """Return the error if a user may not delete the keys attached to a lease; None if it does not exist."""
    if lease_id not in leases or users.has_role(user.username, ROOT):
        return None
    return users.refuses_keys(user, leases.attached(lease_id), write=True)
