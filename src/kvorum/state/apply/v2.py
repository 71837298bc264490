"""Applies committed v2 requests to the v2 tree.

A request is an ``etcdserverpb.Request``. It is field 2 of an InternalRaftRequest, or a whole log entry if a
member of etcd proposed it (``storage/v2/request.py``). Members of etcd 3.4 and earlier also publish their
names and the cluster's version in this way. Those two paths are passed to the membership. Source: etcd 3.4.23
``etcdserver/apply_v2.go``.
"""

import re
from collections.abc import Generator
from typing import Final, Protocol, final

from kvorum.base.steps import Steps, finish
from kvorum.state.apply.revision_skip import revision_after
from kvorum.storage.v2.comparison import INDEX_KEY, apply_announcement, is_unused
from kvorum.storage.v2.errors import KEY_IS_PRESERVED, V2Error
from kvorum.storage.v2.event import GET, V2Event
from kvorum.storage.v2.paths import clean
from kvorum.storage.v2.request import V2Request
from kvorum.storage.v2.store import V2Store

type V2Outcome = V2Event | V2Error | None


_OF_ETCD_3_5: Final = "3.5.0"
"""The cluster version while the oldest members run etcd 3.5. They do not change when directories expire."""
_MEMBERS_TREE: Final = "/0"
_BELOW_MEMBERS_TREE: Final = "/0/"
_ATTRIBUTES: Final = re.compile("/0/members/[0-9a-fA-F]{1,16}/attributes")


def is_taken_for_attributes(request: V2Request) -> bool:
    """Return whether etcd takes a request for one with which a member publishes its name and client URLs.

    etcd looks for their path anywhere in the key. It panics unless the value and the member are valid.
    """
    path = request.path
    return "/0/members/" in path and _is_plain_put(request) and _ATTRIBUTES.search(path) is not None


def _is_plain_put(request: V2Request) -> bool:
    has_condition = request.prev_exist is not None or request.prev_index or request.prev_value
    return request.method == "PUT" and not has_condition


class MembershipRequests(Protocol):
    """The part of the member list that takes v2 requests (``cluster/membership.py``)."""

    version: str | None
    """The cluster version, which changes only by log entries."""

    def apply_v2_put(self, path: str, value: str) -> bool:
        """Process a PUT that concerns the membership. Returns False if the path is an ordinary key."""


@final
class UnknownMethodError(Exception):
    """A request has a method that no member proposes. Ignoring it could make members diverge."""


@final
class V2Applier:
    """Applies v2 requests to the tree and the membership, in log order."""

    __slots__ = ("_membership", "_store")

    def __init__(self, store: V2Store, membership: MembershipRequests) -> None:
        self._store: Final = store
        self._membership: Final = membership

    def apply(self, body: bytes, parsed: object = None) -> V2Outcome:
        """Apply a request. Like ``begin``, but runs all steps at once."""
        outcome = self.begin(body, parsed)
        return finish(outcome) if isinstance(outcome, Generator) else outcome

    def begin(self, body: bytes, parsed: object = None) -> V2Outcome | Steps[V2Outcome]:
        """Apply the request in ``body``, or ``parsed`` if this member proposed it and kept it.

        Returns the event or error, or None for requests without a waiting client. A request that may remove
        very many nodes returns its steps instead.

        Raises:
            MalformedRequestError, UnknownMethodError, ValueError: no member proposes such a request.
        """
        request = parsed if isinstance(parsed, V2Request) else V2Request.decode(body)
        method = request.method
        if method == "SYNC":
            if request.path == INDEX_KEY:
                return apply_announcement(self._store, request)
            return self._expire(request.time)
        is_write = method in ("PUT", "POST", "DELETE")
        if is_write and (clean(request.path) + "/").startswith(_BELOW_MEMBERS_TREE):
            return self._publish(request)
        if method == "DELETE" and not (request.prev_index or request.prev_value):
            return self._delete(request)
        try:
            return self._put(request) if method == "PUT" else self._apply(request)
        except V2Error as error:
            error.__traceback__ = None
            return error

    def skip_indexes(self, by_clock: int) -> None:
        """Skip indexes as the store skips revisions, unless no client has used the tree."""
        if not is_unused(self._store):
            self._store.mark_changed()
            self._store.adopt_index(revision_after(self._store.index, by_clock))

    def _publish(self, request: V2Request) -> V2Error | None:
        """Apply a write below ``/0``. Only those with which members publish themselves are allowed.

        etcd executes all others, too. Then it panics at the next change of the members, or at its next start.
        """
        if _is_plain_put(request) and self._membership.apply_v2_put(request.path, request.val):
            return None
        return V2Error(KEY_IS_PRESERVED, _MEMBERS_TREE, self._store.index)

    def _expire(self, cutoff: int) -> Steps[V2Outcome]:
        yield from self._store.expire_in_steps(cutoff)
        return None

    def _delete(self, request: V2Request) -> Steps[V2Outcome]:
        try:
            return (yield from self._store.delete_in_steps(request.path, request.dir, request.recursive))
        except V2Error as error:
            error.__traceback__ = None
            return error

    def _apply(self, request: V2Request) -> V2Event | None:
        method = request.method
        store = self._store
        if method == "POST":
            return store.create(request.path, request.dir, request.val, True, request.expiration)
        if method == "DELETE":
            return store.compare_and_delete(request.path, request.prev_value, request.prev_index)
        if method == "QGET":
            # Only a member of etcd proposes this, and no client of this member waits for the content.
            node, now = store.read(request.path, request.recursive)
            return V2Event(GET, node.view(clean(request.path), now), None, store.index)
        raise UnknownMethodError(f"the log holds a v2 request of method {method!r}")

    def _put(self, request: V2Request) -> V2Event | None:
        store = self._store
        path, value, expires = request.path, request.val, request.expiration
        refresh = bool(request.refresh)
        compares = bool(request.prev_index or request.prev_value)
        if request.prev_exist is False:
            return store.create(path, request.dir, value, False, expires)
        if compares:
            return store.compare_and_swap(
                path, request.prev_value, request.prev_index, value, expires, refresh
            )
        if request.prev_exist:
            only_files = self._membership.version == _OF_ETCD_3_5
            return store.update(path, value, expires, refresh, only_files=only_files)
        if is_taken_for_attributes(request):  # from a member of etcd; the next to last part is the ID
            self._membership.apply_v2_put(f"/0/members/{path.split('/')[-2]}/attributes", value)
            return None
        return store.set(path, request.dir, value, expires, refresh)
