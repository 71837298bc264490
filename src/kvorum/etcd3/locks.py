"""Locks with python-etcd3's keys, so that programs with either library exclude each other.

The owner of the lock NAME is the process that has created the key ``/locks/NAME``. The value is 16 random
bytes, its ``uuid``, and the key has a lease. Waiting processes are not served in order.
"""

import logging
import os
import threading
import time
from contextlib import suppress
from typing import Any, Final, Self

from kvorum.client import limits
from kvorum.client.hidden import safe_repr
from kvorum.client.threads import forks
from kvorum.etcd3.exceptions import RevisionCompactedError, RpcError, WatchTimedOut
from kvorum.etcd3.leases import Lease
from kvorum.etcd3.transactions import Create, Delete, Get, Put, Value
from kvorum.etcd3.utils import Text
from kvorum.proto import rpc_pb2 as pb
lazy from kvorum.etcd3.client import MultiEndpointEtcd3Client

__all__ = ["Lock"]

_LOGGER: Final = logging.getLogger(__name__)


class Lock:
    """A lock that is free again ``ttl`` seconds after it was acquired or last refreshed.

    ``with`` waits until it has the lock, however long that takes. Nothing refreshes the lock by itself.
    """

    lock_prefix = "/locks/"
    revision: int
    """After an attempt to acquire the lock, the revision at which its present owner has got it."""

    def __init__(
        self, name: Text, ttl: int = 60, etcd_client: MultiEndpointEtcd3Client | None = None
    ) -> None:
        self.name = name
        self.ttl = ttl
        if etcd_client is not None:  # a subclass may have it as an attribute of the class
            self.etcd_client = etcd_client
        self.key: Any = self.lock_prefix + name if isinstance(name, str) else self.lock_prefix.encode() + name
        self.lease: Lease | None = None
        self.uuid = os.urandom(16)
        self._first_owner = forks.generation(), self.uuid

    @safe_repr
    def __repr__(self) -> str:
        return f"<Lock {self.key!r} ttl={self.ttl} lease={self.lease and self.lease.id}>"

    def __enter__(self) -> Self:
        if not self.acquire():
            _LOGGER.warning("the lock %r is still taken; `with` waits until it is free", self.key)
            self.acquire(None)
        return self

    def __exit__(self, *_: object) -> None:
        self.release()

    def acquire(self, timeout: float | None = 10) -> bool:
        """Take the lock. Return False if it is not free within ``timeout`` seconds. None is no limit."""
        self._leave_parent()
        started = time.monotonic()
        while (taken_at := self._attempt()) is not None:
            left = None if timeout is None else started + timeout - time.monotonic()
            if left is not None and left <= 0:
                return False
            self._wait_for_deletion(taken_at, left)
        return True

    def release(self) -> bool:
        """Free the lock. Return False if this object did not have it, for example because it had expired."""
        self._leave_parent()
        return self.etcd_client.transaction([Value(self.key) == self.uuid], [Delete(self.key)], [])[0]

    def refresh(self) -> list[pb.LeaseKeepAliveResponse]:
        """Renew the lock's lease once. The ``TTL`` of the only response is 0 if the lock has expired."""
        self._leave_parent()
        if self.lease is None:
            raise ValueError("the lock has no lease to refresh, because it was not acquired")
        return self.lease.refresh()

    def is_acquired(self) -> bool:
        """Ask the cluster whether this object has the lock."""
        self._leave_parent()
        return self.etcd_client.get(self.key)[0] == self.uuid

    def _leave_parent(self) -> None:
        """Become another owner after a fork, unless the program has chosen the UUID."""
        generation, uuid = self._first_owner
        if generation != forks.generation() and uuid == self.uuid:
            self.uuid, self.lease = os.urandom(16), None
            self._first_owner = forks.generation(), self.uuid

    def _attempt(self) -> int | None:
        """Take the lock if it is free. Otherwise return a revision at which it was taken."""
        lease = self.etcd_client.lease(self.ttl)
        try:
            is_free, (result,) = self.etcd_client.transaction(
                [Create(self.key) == 0], [Put(self.key, self.uuid, lease)], [Get(self.key)]
            )
        except BaseException:  # the key may have been written, and would block all others for ``ttl``
            self._discard(lease)
            raise
        if is_free:
            self.lease, self.revision = lease, result.response_put.header.revision
            return None
        self._discard(lease)
        ((owner, metadata),) = result
        self.revision = metadata.mod_revision
        if owner != self.uuid:
            self.lease = None
        return int(metadata.response_header.revision)

    def _discard(self, lease: Lease) -> None:
        """Revoke a lease if that is quick. Otherwise it expires."""
        client, request = self.etcd_client, pb.LeaseRevokeRequest(ID=lease.id)
        with suppress(RpcError, ValueError):  # the second: the client is closed
            client.leasestub.LeaseRevoke(request, limits.CANCEL_SECONDS, metadata=client.metadata)

    def _wait_for_deletion(self, taken_at: int, seconds: float | None) -> None:
        with suppress(WatchTimedOut, RevisionCompactedError):  # the next attempt finds out what has happened
            deletions, cancel = self.etcd_client.watch(
                self.key, start_revision=taken_at + 1, filters=[pb.WatchCreateRequest.NOPUT]
            )
            timer = threading.Timer(min(seconds or 0, threading.TIMEOUT_MAX), cancel)
            timer.daemon = True
            try:
                if seconds is not None:
                    timer.start()
                next(deletions, None)
            finally:
                timer.cancel()
                cancel()
