"""Put and DeleteRange as operations on a transaction of the store.

A request alone and an operation of a TxnRequest use the same functions. They return the response without its
header. Source: etcd ``server/etcdserver/txn/`` (put.go, delete.go).
"""

from typing import Final, Protocol

from kvorum import errors
from kvorum.base.pieces import Keep, Piece, PieceWriter
from kvorum.base.steps import Steps
from kvorum.proto.wire import varint
from kvorum.state.apply.operations import DeleteOp, PutOp
from kvorum.state.apply.range import encode_fields
from kvorum.storage.mvcc.keyvalue import parse, value_of
from kvorum.storage.mvcc.scan import FETCHED_AT_ONCE, STEP_KEYS
from kvorum.storage.mvcc.view import ReadView
from kvorum.storage.mvcc.write import WriteTxn

_PREV_KV_TAG: Final = b"\x12"
_DELETED_TAG: Final = b"\x10"
_PREV_KVS_TAG: Final = b"\x1a"


class LeaseSet(Protocol):
    """The existing leases, by ID."""

    def __contains__(self, lease_id: int, /) -> bool:
        """Return whether the lease exists."""


def check_key(view: ReadView, request: PutOp) -> None:
    """Check that the key exists, for a put that keeps its value or lease.

    Raises:
        EtcdError: ERR_KEY_NOT_FOUND.
    """
    if not view.range(request.key, b"", count_only=True).count:  # without reading the value
        raise errors.ERR_KEY_NOT_FOUND


def check_lease(request: PutOp, leases: LeaseSet) -> None:
    """Check that the put's lease exists.

    Raises:
        EtcdError: ERR_LEASE_NOT_FOUND.
    """
    if request.lease and request.lease not in leases:
        raise errors.ERR_LEASE_NOT_FOUND


def put(txn: WriteTxn, request: PutOp) -> bytes:
    """Write a key. Its checks must have succeeded on the store's state before the transaction.

    Raises:
        EtcdError: ERR_KEY_NOT_FOUND: the put keeps the value or lease of a key that the same transaction has
            deleted (etcd panics). ERR_EMPTY_KEY: no member proposes an empty key for its clients.
    """
    key, value, lease = request.key, request.value, request.lease
    if not key:
        raise errors.ERR_EMPTY_KEY
    if not (request.prev_kv or request.ignore_value or request.ignore_lease):
        txn.put(key, value, lease)
        return b""
    previous = txn.read_key(key, 0)
    if previous is None and (request.ignore_value or request.ignore_lease):
        raise errors.ERR_KEY_NOT_FOUND
    if previous is not None and request.ignore_value:
        value = value_of(previous)
    if previous is not None and request.ignore_lease:
        lease = parse(previous).lease
    txn.put(key, value, lease)
    if not request.prev_kv or previous is None:
        return b""
    return _PREV_KV_TAG + varint(len(previous)) + previous


def delete_range(
    txn: WriteTxn, request: DeleteOp, keep: Keep | None, size: int = 0
) -> Steps[tuple[int, list[Piece]]]:
    """Delete a range of keys. Returns the response in pieces. Without keys, the revision is unchanged.

    ``size`` is that of the responses before this one in the same transaction. Without ``keep``, no call
    waits for the previous values, so they are not read.
    """
    writer = PieceWriter(keep, size) if request.prev_kv and keep is not None else None
    key, range_end, fetch = request.key, request.range_end, writer is not None
    at_once = FETCHED_AT_ONCE if fetch else STEP_KEYS
    txn.deletes += 1
    deleted = 0
    while True:
        count, previous, more = txn.delete_batch(key, range_end, at_once, fetch=fetch)
        deleted += count
        if writer is not None:
            writer.add(encode_fields(_PREV_KVS_TAG, previous))
        if not more:
            break
        yield
    head = _DELETED_TAG + varint(deleted) if deleted else b""
    return txn.revision, [head] if writer is None else [head, *writer.finish()]
