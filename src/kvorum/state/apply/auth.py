"""Checks permissions again when an entry is applied, and changes users and roles.

A permission may be revoked after a request was proposed and before its entry is applied. So the entry
contains the user's name, and the revision of users and roles at the time of the proposal. From these two,
every member makes the same decision. Source: etcd ``server/etcdserver/apply_auth.go`` as of 3.7.1 (its fixes
are named in the code), ``apply.go``.
"""

import re
from base64 import b64decode
from collections.abc import Callable
from dataclasses import KW_ONLY, dataclass
from typing import Any, Final, final

from google.protobuf.message import Message

from kvorum import errors
from kvorum.base.pieces import Piece
from kvorum.base.steps import Steps, finish
from kvorum.errors import EtcdError
from kvorum.proto.auth_pb2 import Permission, UserAddOptions
from kvorum.proto.go_messages import parse_from_go
from kvorum.proto.go_strings import text, with_bytes
from kvorum.proto.raft_internal_pb2 import InternalAuthenticateRequest
from kvorum.proto.rpc_pb2 import (
    AuthenticateResponse,
    AuthRoleAddRequest,
    AuthRoleDeleteRequest,
    AuthRoleGetRequest,
    AuthRoleGetResponse,
    AuthRoleGrantPermissionRequest,
    AuthRoleListResponse,
    AuthRoleRevokePermissionRequest,
    AuthStatusResponse,
    AuthUserAddRequest,
    AuthUserChangePasswordRequest,
    AuthUserDeleteRequest,
    AuthUserGetRequest,
    AuthUserGetResponse,
    AuthUserGrantRoleRequest,
    AuthUserListResponse,
    AuthUserRevokeRoleRequest,
    LeaseRevokeRequest,
    RangeRequest,
)
from kvorum.state import request_numbers as numbers
from kvorum.state.apply import decode
from kvorum.state.apply.access import LeaseKeys, refusal, refuses_lease
from kvorum.state.apply.operations import KvOp, TxnOp
from kvorum.state.auth import identity
from kvorum.state.auth.store import ERR_NO_PASSWORD_USER, ROOT, AuthStore
from kvorum.state.auth.tokens import TokenProvider
from kvorum.telemetry.logging import Logger

type _Answer = tuple[int, bytes]
"""As ``applier.Answer``."""
type _LongAnswer = Steps[tuple[int, list[Piece]]]
"""As ``applier.LongAnswer``."""

_BASE64: Final = re.compile(rb"[A-Za-z0-9+/]*+={0,2}")
"""What Go accepts, if the length is a multiple of four. Python's own check differs between its releases."""
_ALL_KEYS: Final = (Permission(permType=Permission.Type.READWRITE, range_end=b"\0"),)
"""What the role root has, as etcd describes it since 3.6."""
_NEED_ADMIN: Final = frozenset(
    {
        numbers.AUTH_ENABLE,
        numbers.AUTH_DISABLE,
        numbers.AUTH_USER_ADD,
        numbers.AUTH_USER_DELETE,
        numbers.AUTH_USER_CHANGE_PASSWORD,
        numbers.AUTH_USER_GRANT_ROLE,
        numbers.AUTH_USER_REVOKE_ROLE,
        numbers.AUTH_USER_LIST,
        numbers.AUTH_ROLE_LIST,
        numbers.AUTH_ROLE_ADD,
        numbers.AUTH_ROLE_DELETE,
        numbers.AUTH_ROLE_GRANT_PERMISSION,
        numbers.AUTH_ROLE_REVOKE_PERMISSION,
    }
)
"""Requests that need the root role (etcd ``needAdminPermission``; AuthStatus no longer does since 3.7)."""


@final
@dataclass(eq=False)
class AuthApplier:
    """Applies the requests of the Auth service, and checks the permissions for all other requests.

    Args:
        revision: returns the store's revision.
        index: returns the index of the entry being applied.
        hash_password: computes a bcrypt hash in steps, for entries of members before 3.5, which contain
            passwords.
    """

    store: AuthStore
    tokens: TokenProvider
    leases: LeaseKeys
    _: KW_ONLY
    revision: Callable[[], int]
    index: Callable[[], int]
    hash_password: Callable[[bytes], Steps[bytes]]
    log: Logger

    def __post_init__(self) -> None:
        self.operations: dict[int, Callable[[bytes, object], _Answer | _LongAnswer]] = {
            numbers.AUTH_ENABLE: self._enable,
            numbers.AUTH_DISABLE: self._disable,
            numbers.AUTHENTICATE: self._authenticate,
            numbers.AUTH_STATUS: self._status,
            numbers.AUTH_USER_ADD: self._user_add,
            numbers.AUTH_USER_DELETE: self._user_delete,
            numbers.AUTH_USER_GET: self._user_get,
            numbers.AUTH_USER_CHANGE_PASSWORD: self._user_change_password,
            numbers.AUTH_USER_GRANT_ROLE: self._user_grant_role,
            numbers.AUTH_USER_REVOKE_ROLE: self._user_revoke_role,
            numbers.AUTH_USER_LIST: self._user_list,
            numbers.AUTH_ROLE_LIST: self._role_list,
            numbers.AUTH_ROLE_ADD: self._role_add,
            numbers.AUTH_ROLE_DELETE: self._role_delete,
            numbers.AUTH_ROLE_GET: self._role_get,
            numbers.AUTH_ROLE_GRANT_PERMISSION: self._role_grant_permission,
            numbers.AUTH_ROLE_REVOKE_PERMISSION: self._role_revoke_permission,
        }
        """The operations by field number."""

    # --- permissions --------------------------------------------------------------------------------------

    def refusal(self, number: int, body: bytes, parsed: object, encoded_identity: bytes) -> EtcdError | None:
        """Return the error if the user lacks permission for a request, else None.

        Only called while auth is enabled.
        """
        user = identity.decode(encoded_identity)
        if number in _NEED_ADMIN:
            return self.store.refuses_admin(user)
        if number == numbers.LEASE_REVOKE:
            return refuses_lease(self.store, self.leases, user, parse_from_go(LeaseRevokeRequest, body).ID)
        if number in (numbers.AUTH_USER_GET, numbers.AUTH_ROLE_GET):
            refused = self.store.refuses_admin(user)
            return None if refused is None or self._reads_own(user.username, number, body) else refused
        request = _kv_request(number, body, parsed)
        return None if request is None else refusal(self.store, self.leases, user, request)

    def _reads_own(self, name: str, number: int, body: bytes) -> bool:
        """Return whether a user asks for its own record or for one of its roles, which needs no root."""
        if number == numbers.AUTH_USER_GET:
            return text(_parse(AuthUserGetRequest, body).name) == name
        return self.store.has_role(name, text(_parse(AuthRoleGetRequest, body).role))

    # --- enabling and authentication ----------------------------------------------------------------------

    def _enable(self, _body: bytes, _parsed: object) -> tuple[int, bytes]:
        if self.store.enable():
            self.log.info("enabled authentication")
        else:
            self.log.info("authentication is already enabled; ignored auth enable request")
        return self.revision(), b""

    def _disable(self, _body: bytes, _parsed: object) -> tuple[int, bytes]:
        if self.store.disable():
            self.tokens.invalidate_all()
            self.log.info("disabled authentication")
        return self.revision(), b""

    def _status(self, _body: bytes, _parsed: object) -> tuple[int, bytes]:
        store = self.store
        response = AuthStatusResponse(enabled=store.enabled, authRevision=store.revision)
        return self.revision(), response.SerializeToString()

    def _authenticate(self, body: bytes, _parsed: object) -> tuple[int, bytes]:
        return self.revision(), self.log_in(body, self.index())

    def log_in(self, body: bytes, index: int) -> bytes:
        """Assign the token of an entry whose proposer has checked the password. Returns the response."""
        request = _parse(InternalAuthenticateRequest, body)
        if not self.store.enabled:
            raise errors.ERR_AUTH_NOT_ENABLED
        name = text(request.name)
        user = self.store.user(name)
        if user is None or user.options.no_password:
            raise errors.ERR_AUTH_FAILED
        if not self.tokens.is_logged:  # etcd logs all logins
            return b""
        token = self.tokens.assign(name, self.store.revision, text(request.simple_token), index)
        self.log.debug("authenticated a user", user_name=name)
        return AuthenticateResponse(token=token).SerializeToString()

    # --- users --------------------------------------------------------------------------------------------

    def _password(self, password: bytes, hashed: bytes) -> Steps[bytes]:
        """Return the hash to store. Members before 3.5 send the password without a hash.

        Raises:
            EtcdError: ERR_NO_PASSWORD_USER: the hash is not valid base64.
        """
        if password and not hashed:
            return (yield from self.hash_password(password))
        encoded = hashed.replace(b"\r", b"").replace(b"\n", b"")
        if len(encoded) % 4 or not _BASE64.fullmatch(encoded):
            raise ERR_NO_PASSWORD_USER
        return b64decode(encoded)

    def _user_add(self, body: bytes, _parsed: object) -> _LongAnswer:
        request = _parse(AuthUserAddRequest, body)
        store = self.store
        options = (
            UserAddOptions(no_password=request.options.no_password) if request.HasField("options") else None
        )
        name = text(request.name)
        if not name:
            raise errors.ERR_USER_EMPTY
        if store.user(name) is not None:
            raise errors.ERR_USER_ALREADY_EXIST
        hashed = b""
        if options is None or not options.no_password:
            hashed = yield from self._password(request.password, request.hashedPassword)
        store.add_user(name, hashed, options)
        self.log.info("added a user", user_name=name)
        return self.revision(), [b""]

    def _user_delete(self, body: bytes, _parsed: object) -> tuple[int, bytes]:
        name = text(_parse(AuthUserDeleteRequest, body).name)
        if self.store.enabled and name == ROOT:
            self.log.error("cannot delete 'root' user", user_name=name)
        user = self.store.delete_user(name)
        self.tokens.invalidate_user(name, self.store.revision)
        self.log.info("deleted a user", user_name=name, user_roles=list(map(text, user.roles)))
        return self.revision(), b""

    def _user_change_password(self, body: bytes, _parsed: object) -> _LongAnswer:
        request = _parse(AuthUserChangePasswordRequest, body)
        name = text(request.name)
        user = self.store.known_user(name)
        hashed = b""
        if not user.options.no_password:
            hashed = yield from self._password(request.password, request.hashedPassword)
        self.store.change_password(name, hashed)
        self.tokens.invalidate_user(name, self.store.revision)
        self.log.info("changed a password of a user", user_name=name, user_roles=list(map(text, user.roles)))
        return self.revision(), [b""]

    def _user_get(self, body: bytes, _parsed: object) -> tuple[int, bytes]:
        user = self.store.known_user(text(_parse(AuthUserGetRequest, body).name))
        return self.revision(), with_bytes(AuthUserGetResponse)(roles=user.roles).SerializeToString()

    def _user_list(self, _body: bytes, _parsed: object) -> tuple[int, bytes]:
        names = [user.name for user in self.store.users()]
        return self.revision(), with_bytes(AuthUserListResponse)(users=names).SerializeToString()

    def _user_grant_role(self, body: bytes, _parsed: object) -> tuple[int, bytes]:
        request = _parse(AuthUserGrantRoleRequest, body)
        name, role = text(request.user), text(request.role)
        if self.store.grant_role(name, role):
            self.log.info("granted a role to a user", user_name=name, added_role_name=role)
        else:
            self.log.warn("ignored grant role request to a user", user_name=name, duplicate_role_name=role)
        return self.revision(), b""

    def _user_revoke_role(self, body: bytes, _parsed: object) -> tuple[int, bytes]:
        request = _parse(AuthUserRevokeRoleRequest, body)
        name, role = text(request.name), text(request.role)
        if self.store.enabled and name == role == ROOT:
            self.log.error("'root' user cannot revoke 'root' role", user_name=name, role_name=role)
        self.store.revoke_role(name, role)
        self.log.info("revoked a role from a user", user_name=name, revoked_role_name=role)
        return self.revision(), b""

    # --- roles --------------------------------------------------------------------------------------------

    def _role_add(self, body: bytes, _parsed: object) -> tuple[int, bytes]:
        name = text(_parse(AuthRoleAddRequest, body).name)
        self.store.add_role(name)
        self.log.info("created a role", role_name=name)
        return self.revision(), b""

    def _role_delete(self, body: bytes, _parsed: object) -> tuple[int, bytes]:
        role = text(_parse(AuthRoleDeleteRequest, body).role)
        if self.store.enabled and role == ROOT:
            self.log.error("cannot delete 'root' role", role_name=role)
        self.store.delete_role(role)
        self.log.info("deleted a role", role_name=role)
        return self.revision(), b""

    def _role_get(self, body: bytes, _parsed: object) -> tuple[int, bytes]:
        name = text(_parse(AuthRoleGetRequest, body).role)
        role = self.store.known_role(name)
        if name == ROOT:
            return self.revision(), AuthRoleGetResponse(perm=_ALL_KEYS).SerializeToString()
        role.ClearField("name")  # the rest is a response: to copy 100,000 permissions would take 100 ms
        return self.revision(), role.SerializeToString()

    def _role_list(self, _body: bytes, _parsed: object) -> tuple[int, bytes]:
        names = [role.name for role in self.store.roles()]
        return self.revision(), with_bytes(AuthRoleListResponse)(roles=names).SerializeToString()

    def _role_grant_permission(self, body: bytes, _parsed: object) -> tuple[int, bytes]:
        request = _parse(AuthRoleGrantPermissionRequest, body)
        if not request.HasField("perm"):
            raise errors.ERR_PERMISSION_NOT_GIVEN
        permission = Permission.FromString(request.perm.SerializeToString())
        self.store.grant_permission(text(request.name), permission)
        kind = permission.permType
        known = Permission.Type.Name(kind) if kind in Permission.Type.values() else ""
        self.log.info("granted/updated a permission to a user", user_name=request.name, permission_name=known)
        return self.revision(), b""

    def _role_revoke_permission(self, body: bytes, _parsed: object) -> tuple[int, bytes]:
        request = _parse(AuthRoleRevokePermissionRequest, body)
        role = text(request.role)
        self.store.revoke_permission(role, request.key, request.range_end)
        self.log.info("revoked a permission on range", role_name=role)
        return self.revision(), b""


def _kv_request(number: int, body: bytes, parsed: object) -> KvOp | None:
    if number == numbers.RANGE:
        return decode.range_of(parse_from_go(RangeRequest, body))
    if number == numbers.PUT:
        return decode.put_of_entry(body, parsed)
    if number == numbers.DELETE_RANGE:
        return decode.delete_of_entry(body, parsed)
    if number == numbers.TXN:
        request = decode.txn_of_entry(body, parsed)
        return request if isinstance(request, TxnOp) else finish(request)
    return None


def _parse(kind: type[Message], body: bytes) -> Any:
    """Parse a request whose strings may hold any bytes (``proto/go_strings.py``)."""
    return parse_from_go(with_bytes(kind), body)
