"""The Auth service. Changes go through Raft; passwords are hashed and compared beforehand, in a thread.

The log contains no password, except if the cluster may have members of etcd 3.4 (``_password_for_log``). A
new password is hashed here, and the log entry of Authenticate only names the user whose password was right.
If users change during the comparison, it is repeated. ``server/logins.py`` says what a login waits for.
Source: etcd ``server/etcdserver/api/v3rpc/auth.go``, ``server/etcdserver/v3_server.go`` (Authenticate,
UserAdd, UserChangePassword).
"""

import asyncio
import secrets
from base64 import b64encode
from collections.abc import Coroutine
from dataclasses import dataclass
from functools import partial
from typing import Any, Final, final

from google.protobuf.message import Message

from kvorum import errors
from kvorum.api.gate import Gate
from kvorum.api.v3.blocking_calls import BlockingCalls
from kvorum.api.v3.service import Methods, Responder, Writes, apply_request, known_fields, parse
from kvorum.base import limits
from kvorum.cluster.membership import Cluster
from kvorum.errors import EtcdError
from kvorum.net.grpc.unary_call import UnaryCall
from kvorum.proto import rpc_pb2 as pb
from kvorum.server.auth import Auth
from kvorum.server.logins import PriorityLogins
from kvorum.server.passwords import MAX_PASSWORD_BYTES, PasswordHasher
from kvorum.server.reads.reader import Reader
from kvorum.server.versions.cluster_version import MIN_CLUSTER_VERSION, Version, parse_version
from kvorum.state import request_numbers
from kvorum.state.auth.coverage import is_valid_permission_range
from kvorum.state.auth.identity import Identity
from kvorum.state.auth.store import ERR_NO_PASSWORD_USER, check_name
from kvorum.telemetry.logging import Logger
from kvorum.telemetry.problem_kinds import FILES_ARE_DELETED

_SERVICE: Final = "/etcdserverpb.Auth/"
_MAX_ROLE_BYTES: Final = 4 * 1024 * 1024
"""The permissions of a role. Each change parses and stores all of them, in 25 ms at this size (etcd: no
bound)."""

_ONLY_BY_CERTIFICATE: Final = (
    "kvorum: the user was added without a password and cannot get one; delete it and add it with a password"
)


_FORWARDED: Final[dict[str, tuple[int, type[Message]]]] = {
    "AuthEnable": (request_numbers.AUTH_ENABLE, pb.AuthEnableRequest),
    "AuthDisable": (request_numbers.AUTH_DISABLE, pb.AuthDisableRequest),
    "UserGet": (request_numbers.AUTH_USER_GET, pb.AuthUserGetRequest),
    "UserList": (request_numbers.AUTH_USER_LIST, pb.AuthUserListRequest),
    "UserDelete": (request_numbers.AUTH_USER_DELETE, pb.AuthUserDeleteRequest),
    "UserGrantRole": (request_numbers.AUTH_USER_GRANT_ROLE, pb.AuthUserGrantRoleRequest),
    "UserRevokeRole": (request_numbers.AUTH_USER_REVOKE_ROLE, pb.AuthUserRevokeRoleRequest),
    "RoleGet": (request_numbers.AUTH_ROLE_GET, pb.AuthRoleGetRequest),
    "RoleList": (request_numbers.AUTH_ROLE_LIST, pb.AuthRoleListRequest),
    "RoleDelete": (request_numbers.AUTH_ROLE_DELETE, pb.AuthRoleDeleteRequest),
    "RoleRevokePermission": (request_numbers.AUTH_ROLE_REVOKE_PERMISSION, pb.AuthRoleRevokePermissionRequest),
}
"""Methods whose requests enter the log unchanged: their field in the log entry, and the message type."""


@final
@dataclass(kw_only=True, eq=False)
class AuthService:
    gate: Gate
    responder: Responder
    writes: Writes
    reader: Reader
    cluster: Cluster
    auth: Auth
    logins: PriorityLogins
    passwords: PasswordHasher
    blocking_calls: BlockingCalls
    log: Logger

    def install(self, server: Methods) -> None:
        for name, (number, kind) in _FORWARDED.items():
            server.unary(_SERVICE + name, partial(self._forward, number, kind))
        server.unary(_SERVICE + "AuthStatus", self.status)
        server.unary(_SERVICE + "RoleAdd", self.role_add)
        server.unary(_SERVICE + "RoleGrantPermission", self.grant_permission)
        server.unary(_SERVICE + "UserAdd", self.user_add)
        server.unary(_SERVICE + "UserChangePassword", self.user_change_password)
        server.unary(_SERVICE + "Authenticate", self.authenticate)

    def _forward(self, number: int, kind: type[Message], call: UnaryCall, body: bytes) -> None:
        self.writes.propose(call, number, parse(kind, body))

    def status(self, call: UnaryCall, body: bytes) -> None:
        """Return whether authentication is enabled. This needs no user, as in etcd 3.7.

        It is a read without a log entry. Members of etcd 3.4 would panic at such an entry.
        """
        parse(pb.AuthStatusRequest, body)
        self.reader.linearizable.wait(partial(self._answer_status, call), call.request.text_bytes())

    def _answer_status(self, call: UnaryCall, error: EtcdError | None) -> None:
        if error is not None:
            call.fail(error.code, error.message)
            return
        users = self.gate.users
        response = pb.AuthStatusResponse(enabled=users.enabled, authRevision=users.revision)
        self.responder.reply(call, self.reader.revision, response.SerializeToString())

    def role_add(self, call: UnaryCall, body: bytes) -> None:
        """Add a role. Too long a name must not enter the log."""
        request = parse(pb.AuthRoleAddRequest, body)
        check_name(request.name)
        self.writes.propose(call, request_numbers.AUTH_ROLE_ADD, request)

    def grant_permission(self, call: UnaryCall, body: bytes) -> None:
        """Add a permission to a role. A permission that covers no key is refused, as in etcd 3.6.

        It is refused before it enters the log, because members of etcd before 3.5.8 would apply it. Those of
        3.4 would panic at a request without a permission, also after each restart.
        """
        request = parse(pb.AuthRoleGrantPermissionRequest, body)
        if not request.HasField("perm"):
            raise errors.ERR_PERMISSION_NOT_GIVEN
        if not is_valid_permission_range(request.perm.key, request.perm.range_end):
            raise errors.ERR_INVALID_AUTH_MGMT
        if self.gate.users.role_bytes(request.name) + request.perm.ByteSize() > _MAX_ROLE_BYTES:
            raise errors.ERR_REQUEST_TOO_LARGE
        self.writes.propose(call, request_numbers.AUTH_ROLE_GRANT_PERMISSION, request)

    # --- passwords ----------------------------------------------------------------------------------------

    def user_add(self, call: UnaryCall, body: bytes) -> None:
        request = parse(pb.AuthUserAddRequest, body)
        if request.options.no_password:
            request.password = ""  # Kamaji sends one, and etcd ignores it
        password = _take_password(request)
        check_name(request.name)
        number = request_numbers.AUTH_USER_ADD
        if request.options.no_password or not request.name:
            self.writes.propose(call, number, request)
        else:
            self._start(call, self._hash_and_propose(call, number, request, password), request.ByteSize())

    def user_change_password(self, call: UnaryCall, body: bytes) -> None:
        request = parse(pb.AuthUserChangePasswordRequest, body)
        password = _take_password(request)
        if len(request.name) > limits.MAX_AUTH_NAME_BYTES and self.gate.users.user(request.name) is None:
            raise errors.ERR_USER_NOT_FOUND
        if not password and not request.hashedPassword:
            self.writes.propose(call, request_numbers.AUTH_USER_CHANGE_PASSWORD, request)
            return
        if not password and not self._all_members_read_hashes():
            raise errors.ERR_NOT_CAPABLE
        self._start(call, self._change_password(call, request, password), request.ByteSize())

    async def _change_password(
        self, call: UnaryCall, request: pb.AuthUserChangePasswordRequest, password: str
    ) -> bytes:
        """Refuse a user without a password. All members would ignore the entry, and report success."""
        await self.reader.catch_up()
        user = self.gate.users.user(request.name)
        if user is not None and user.options.no_password:
            self.gate.check_root(call)  # authentication may have been enabled meanwhile
            raise EtcdError(errors.FAILED_PRECONDITION, _ONLY_BY_CERTIFICATE)
        number = request_numbers.AUTH_USER_CHANGE_PASSWORD
        if password:
            return await self._hash_and_propose(call, number, request, password)
        return await self._apply_for(call, number, known_fields(request))

    async def _hash_and_propose(
        self,
        call: UnaryCall,
        number: int,
        request: pb.AuthUserAddRequest | pb.AuthUserChangePasswordRequest,
        password: str,
    ) -> bytes:
        hashed = await self.passwords.hashed(password.encode(), call.connection)
        request.hashedPassword = b64encode(hashed).decode()
        request.password = self._password_for_log(password)
        return await self._apply_for(call, number, known_fields(request))

    def _password_for_log(self, password: str) -> str:
        """Return the password that a log entry needs beside the hash.

        Members of etcd 3.4 ignore the hash. Without the password, they would accept an empty one. While the
        cluster version is not decided, such a member may still start. It gets a random password, unless
        members of an old release are connected already.
        """
        version = self.cluster.version
        if version is None or parse_version(version) == MIN_CLUSTER_VERSION:
            return password if self.auth.has_old_peers() else secrets.token_hex()
        return "" if self._all_members_read_hashes() else password

    def _all_members_read_hashes(self) -> bool:
        """Return whether the cluster certainly has no member of etcd 3.4."""
        version = self.cluster.version
        return version is not None and parse_version(version) >= Version(3, 5)

    def authenticate(self, call: UnaryCall, body: bytes) -> None:
        """Return a token if the password is right."""
        request = parse(pb.AuthenticateRequest, body)
        if len(request.name) > limits.MAX_AUTH_NAME_BYTES:
            self._password_of(request.name, call)  # fails at once if there is no such user
        # Thousands of calls may wait, and the rest of a long password does not count.
        password = request.password[:MAX_PASSWORD_BYTES].encode()
        self._start(call, self._authenticate(call, request.name, password), len(request.name))

    async def _authenticate(self, call: UnaryCall, name: str, password: bytes) -> bytes:
        v2_login = self.gate.v2_login
        if v2_login is not None and not self.gate.users.enabled:
            answer = pb.AuthenticateResponse(token=await v2_login(call, name, password.decode()))
            return self.responder.header(self.reader.revision) + answer.SerializeToString()
        if not self.writes.proposer.position.integrity.may_acknowledge:
            return await self._authenticate_for_rescue(call, name, password)
        # An election must not fail a login, because etcd's client then gives up the watch that it reopens.
        await self.logins.catch_up(name)
        while True:
            revision = self.gate.users.revision
            await self._check_password(call, name, password)
            response = await self.logins.issue_token(name)
            if revision == self.gate.users.revision:
                return self.responder.header(self.reader.revision) + response
            self.log.info("revision when password checked became stale; retrying")

    async def _authenticate_for_rescue(self, call: UnaryCall, name: str, password: bytes) -> bytes:
        """Let root log in at a member whose files were deleted, because ``snapshot save`` needs a token.

        The member no longer follows the cluster, so its users may be outdated. Only it accepts the token.
        """
        users = self.gate.users
        revision = users.revision
        await self._check_password(call, name, password)
        if revision != users.revision or users.refuses_admin(Identity(name, revision)) is not None:
            raise EtcdError(errors.UNAVAILABLE, FILES_ARE_DELETED)
        response = pb.AuthenticateResponse(token=self.auth.rescue_token(name))
        return self.responder.header(self.reader.revision) + response.SerializeToString()

    async def _check_password(self, call: UnaryCall, name: str, password: bytes) -> None:
        if not await self.passwords.match(password, self._password_of(name, call), call.connection):
            self.log.info("invalid password", user_name=name)
            self.gate.refusals.count_login(name, call.peer, is_user=True)
            raise errors.ERR_AUTH_FAILED

    def _password_of(self, name: str, call: UnaryCall) -> bytes:
        """Return the hash of a user's password.

        Raises:
            EtcdError: ERR_AUTH_NOT_ENABLED, ERR_AUTH_FAILED, ERR_NO_PASSWORD_USER.
        """
        if not self.gate.users.enabled:
            raise errors.ERR_AUTH_NOT_ENABLED
        user = self.gate.users.user(name)
        if user is None:
            self.log.warn("invalid authentication was requested", user=name)
            self.gate.refusals.count_login(name, call.peer, is_user=False)
            raise errors.ERR_AUTH_FAILED
        if user.options.no_password:
            raise ERR_NO_PASSWORD_USER
        return user.password

    # --- proposals ----------------------------------------------------------------------------------------

    def _start(self, call: UnaryCall, answer: Coroutine[Any, Any, bytes], kept_bytes: int) -> None:
        self.blocking_calls.start(call, answer, result_of=asyncio.Task.result, name_bytes=kept_bytes)

    async def _apply_for(self, call: UnaryCall, number: int, body: bytes) -> bytes:
        """Apply the request of a call that has waited. Its user may have lost the role root meanwhile."""
        user = self.gate.log_identity(call)
        self.gate.check_entry(number, body, None, user)
        result = await apply_request(self.writes.proposer, number, body, user)
        return self.responder.header(result.revision or self.reader.revision) + result.body


def _take_password(request: pb.AuthUserAddRequest | pb.AuthUserChangePasswordRequest) -> str:
    """Remove the password from a request, and return it.

    Raises:
        EtcdError: bcrypt would ignore the end of the password. The text is that of etcd 3.7.
    """
    password = request.password
    if len(password.encode()) > MAX_PASSWORD_BYTES:
        raise EtcdError(errors.UNKNOWN, f"bcrypt: password length exceeds {MAX_PASSWORD_BYTES} bytes")
    request.password = ""
    return password
