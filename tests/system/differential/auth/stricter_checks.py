"""The calls that Kvorum refuses although etcd 3.5.1 allows them, according to the model of the auth store.

Each is a security hole that later releases of etcd closed. The expected error is that of etcd 3.7.1.
"""

from collections.abc import Callable, Sequence
from typing import Any, Final

from kvorum import errors
from kvorum.errors import EtcdError
from kvorum.proto import rpc_pb2 as pb
from tests.state.auth.model import Model
from tests.system.differential.auth.servers import KEEP_ALIVE, WATCH, Refusal, Step, refusal_of

LeaseKeys = Callable[[int], Sequence[bytes]]
"""Returns the current keys of a lease."""

_FOR_USERS: Final = frozenset(
    {
        "etcdserverpb.Maintenance/Status",
        "etcdserverpb.Maintenance/Alarm",
        "etcdserverpb.Cluster/MemberList",
        "etcdserverpb.Lease/LeaseGrant",
        "etcdserverpb.Lease/LeaseRevoke",
        "etcdserverpb.Lease/LeaseTimeToLive",
        "etcdserverpb.Lease/LeaseLeases",
        KEEP_ALIVE,
        WATCH,
    }
)
"""Methods that etcd 3.5.1 answers without authentication (CVE-2026-33413).

It refuses a watch, but with another text.
"""
_FOR_ROOT: Final = frozenset({"etcdserverpb.KV/Compact", "etcdserverpb.Maintenance/Alarm"})


def stricter(model: Model, step: Step, lease_keys: LeaseKeys, *, shown: bool, valid: bool) -> Refusal | None:
    """Return the error by which Kvorum is stricter than etcd 3.5.1 at this step, or None if both are alike.

    ``shown`` says whether the actor sends a token, ``valid`` whether that token is valid.
    """
    method = step.method
    request: Any = step.request
    if method.endswith("/RoleGrantPermission") and not _covers(request.perm.key, request.perm.range_end):
        may = not model.enabled or (valid and model.is_root(step.actor))
        return refusal_of(errors.ERR_INVALID_AUTH_MGMT()) if may else None
    if not model.enabled:
        return None
    if not valid:
        if method in _FOR_USERS or method in ("etcdserverpb.KV/Compact", "etcdserverpb.KV/Txn"):
            error = errors.ERR_INVALID_AUTH_TOKEN() if shown else errors.ERR_USER_EMPTY()
            return _watch_refusal(error) if method == WATCH else refusal_of(error)
        return None
    refused = _of_user(model, step.actor, method, request, lease_keys)
    if refused is None:
        return None
    return _watch_refusal(refused) if method == WATCH else refusal_of(refused)


def _watch_refusal(error: EtcdError) -> Any:
    code, text = refusal_of(error)
    return True, True, f"rpc error: code = {code} desc = {text}"


def _of_user(model: Model, user: str, method: str, request: Any, lease_keys: LeaseKeys) -> EtcdError | None:
    if model.is_root(user):
        return None
    if method in _FOR_ROOT and not _only_looks(request):
        return model.admin(user)
    denied = errors.ERR_PERMISSION_DENIED()
    if method == "etcdserverpb.KV/Txn":
        return _of_txn(model, user, request, lease_keys, nested=False)
    if method == KEEP_ALIVE and not _all(model.may_write, user, lease_keys(request.ID)):
        return denied
    if method.endswith("/LeaseTimeToLive") and request.keys:
        return None if _all(model.may_read, user, lease_keys(request.ID)) else denied
    if method.endswith("/LeaseLeases"):
        return None if _all(model.may_read, user, lease_keys(0)) else denied
    if method == WATCH:  # GHSA-xg4h-6gfc-h4m8
        create = request.create_request
        if create.range_end == b"\0" and not model.may_read(user, create.key or b"\0", b"\0"):
            return denied
    return None


def _of_txn(
    model: Model, user: str, request: pb.TxnRequest, lease_keys: LeaseKeys, *, nested: bool
) -> EtcdError | None:
    """Return the error that only Kvorum gives to a transaction.

    Its reason is a nested operation (CVE-2026-33343), or the lease or ``prev_kv`` of a put (CVE-2026-44283).
    Other errors of 3.5.1 have the same text anyway.
    """
    denied = errors.ERR_PERMISSION_DENIED()
    if nested and not all(model.may_read(user, each.key, each.range_end) for each in request.compare):
        return denied
    for operation in (*request.success, *request.failure):
        kind = operation.WhichOneof("request")
        part: Any = getattr(operation, kind)
        if kind == "request_txn":
            if _of_txn(model, user, part, lease_keys, nested=True) is not None:
                return denied
        elif kind == "request_put":
            if part.prev_kv and not model.may_read(user, part.key):
                return denied
            if part.lease and not _all(model.may_write, user, lease_keys(part.lease)):
                return denied
            if nested and not model.may_write(user, part.key):
                return denied
        elif nested and kind == "request_range":
            if not model.may_read(user, part.key, part.range_end):
                return denied
        elif nested:
            if not model.may_write(user, part.key, part.range_end):
                return denied
            if part.prev_kv and not model.may_read(user, part.key, part.range_end):
                return denied
    return None


def _all(may: Callable[[str, bytes], bool], user: str, keys: Sequence[bytes]) -> bool:
    return all(may(user, key) for key in keys)


def _only_looks(request: Any) -> bool:
    return isinstance(request, pb.AlarmRequest) and request.action == pb.AlarmRequest.AlarmAction.GET


def _covers(key: bytes, end: bytes) -> bool:
    return bool(key) and (not end or end == b"\0" or key < end)
