"""``user``, ``role`` and ``auth``: users, their roles, and whether permissions are checked.

Source of behaviour: etcdctl ``command/user_command.go``, ``role_command.go``, ``auth_command.go``,
``printer_simple.go``.
"""

import secrets
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from google.protobuf.message import Message

from kvorum.base.key_range import prefix_end
from kvorum.base.presence import is_file
from kvorum.config.flags import BOOL, STRING, Flag
from kvorum.errors import (
    DEADLINE_EXCEEDED,
    ERR_AUTH_FAILED,
    ERR_ROLE_ALREADY_EXIST,
    ERR_ROOT_ROLE_NOT_EXIST,
    ERR_USER_EMPTY,
    PERMISSION_DENIED,
    UNAVAILABLE,
)
from kvorum.proto import rpc_pb2 as pb
from kvorum.proto.auth_pb2 import Permission, UserAddOptions
from kvorum.tools.cli.errors import EXIT_BAD_ARGUMENTS, EXIT_ERROR, CtlError
from kvorum.tools.ctl.client import Client
from kvorum.tools.ctl.commands.keys import Params, Words, refuse_empty_prefix, text_of, texts_of
from kvorum.tools.ctl.errors import CallError
from kvorum.tools.ctl.session import Session
lazy from kvorum.diagnosis.inspect import vitals
lazy from kvorum.net.tls.certificate import Certificate
lazy from kvorum.net.tls.pem import blocks_of
lazy from kvorum.tools.ctl.commands.inspection import doctor

_ROOT: Final = "root"
_V2_STAYS_OPEN: Final = (
    "Warning: the v2 API still accepts requests without credentials, because its role guest may use all keys."
    " Revoke that, or delete the role.\n"
)
_NOTHING_TO_COMPARE: Final = "password was given for no password user"
_ROOT_IS_KEPT: Final = (
    "the user root exists with another password, so authentication stays disabled; give that password, or"
    " change it with `user passwd root`"
)
_NEEDS_ROOT: Final = "--create-root needs --user root and a password that is not empty, or root's certificate"
_CERTIFICATE_IS_IGNORED: Final = (
    "the member does not take the certificate for root, so authentication stays disabled; connect directly to"
    " a member with --client-cert-auth, or give root a password with --user root"
)
_CREATE_ROOT: Final = (
    "first create root, with the password of --user root or for root's certificate (Kvorum only)"
)
_START_SECONDS: Final = 60
"""How long members may take to form their cluster."""
_NO_END: Final = b"\0"

PASSWORD_FLAGS: Final = [
    Flag("interactive", BOOL, "true", "ask for the password; otherwise read it from stdin")
]
ADD_FLAGS: Final = [
    *PASSWORD_FLAGS,
    Flag("new-user-password", STRING, "", "the password"),
    Flag("no-password", BOOL, "false", "create a user that can only authenticate by certificate"),
]
GET_FLAGS: Final = [Flag("detail", BOOL, "false", "print the permissions of the user's roles")]
PERMISSION_FLAGS: Final = [
    Flag("prefix", BOOL, "false", "all keys with this prefix"),
    Flag("from-key", BOOL, "false", "all keys from this one on"),
]
ENABLE_FLAGS: Final = [Flag("create-root", BOOL, "false", _CREATE_ROOT)]


# --- users ------------------------------------------------------------------------------------------------


def run_user_add(session: Session, words: Words, params: Params) -> None:
    (name,) = texts_of(words, 1, "user add command requires user name as its argument")
    password = ""
    if params["no_password"] and params["new_user_password"]:
        raise CtlError(EXIT_BAD_ARGUMENTS, "--no-password and --new-user-password are mutually exclusive")
    if not params["no_password"]:
        if params["new_user_password"]:
            password = params["new_user_password"]
        elif ":" in name:
            name, _, password = name.partition(":")
            if not name:
                raise CtlError(EXIT_BAD_ARGUMENTS, "empty user name is not allowed")
        else:
            password = session.streams.passwords.new(name, interactive=params["interactive"])
        _refuse_empty(password)
    options = UserAddOptions(no_password=params["no_password"])
    request = pb.AuthUserAddRequest(name=name, password=password, options=options)
    _change(session, "UserAdd", request, pb.AuthUserAddResponse, f"User {name} created")


def run_user_delete(session: Session, words: Words, params: Params) -> None:
    (name,) = texts_of(words, 1, "user delete command requires user name as its argument")
    request = pb.AuthUserDeleteRequest(name=name)
    _change(session, "UserDelete", request, pb.AuthUserDeleteResponse, f"User {name} deleted")


def run_user_get(session: Session, words: Words, params: Params) -> None:
    (name,) = texts_of(words, 1, "user get command requires user name as its argument")
    user = session.call("Auth/UserGet", pb.AuthUserGetRequest(name=name), pb.AuthUserGetResponse)
    if params["detail"]:
        session.printer.line(f"User: {name}")
        for role in user.roles:
            session.printer.line()
            _print_role(session, role)
    else:
        session.show(user, [f"User: {name}", " ".join(("Roles:", *user.roles))])


def run_user_list(session: Session, words: Words, params: Params) -> None:
    found = session.call("Auth/UserList", pb.AuthUserListRequest(), pb.AuthUserListResponse)
    session.show(found, found.users)


def run_user_password(session: Session, words: Words, params: Params) -> None:
    (name,) = texts_of(words, 1, "user passwd command requires user name as its argument")
    password = session.streams.passwords.new(name, interactive=params["interactive"])
    _refuse_empty(password)
    request = pb.AuthUserChangePasswordRequest(name=name, password=password)
    _change(session, "UserChangePassword", request, pb.AuthUserChangePasswordResponse, "Password updated")


def run_user_grant_role(session: Session, words: Words, params: Params) -> None:
    user, role = texts_of(words, 2, "user grant command requires user name and role name as its argument")
    request = pb.AuthUserGrantRoleRequest(user=user, role=role)
    text = f"Role {role} is granted to user {user}"
    _change(session, "UserGrantRole", request, pb.AuthUserGrantRoleResponse, text)


def run_user_revoke_role(session: Session, words: Words, params: Params) -> None:
    user, role = texts_of(words, 2, "user revoke-role requires user name and role name as its argument")
    request = pb.AuthUserRevokeRoleRequest(name=user, role=role)
    text = f"Role {role} is revoked from user {user}"
    _change(session, "UserRevokeRole", request, pb.AuthUserRevokeRoleResponse, text)


def _refuse_empty(password: str) -> None:
    """Raise CtlError, because an unset variable would otherwise let every client log in as the user."""
    if not password:
        raise CtlError(EXIT_BAD_ARGUMENTS, "empty password")


# --- roles ------------------------------------------------------------------------------------------------


def run_role_add(session: Session, words: Words, params: Params) -> None:
    (role,) = texts_of(words, 1, "role add command requires role name as its argument")
    _change(
        session, "RoleAdd", pb.AuthRoleAddRequest(name=role), pb.AuthRoleAddResponse, f"Role {role} created"
    )


def run_role_delete(session: Session, words: Words, params: Params) -> None:
    (role,) = texts_of(words, 1, "role delete command requires role name as its argument")
    request = pb.AuthRoleDeleteRequest(role=role)
    _change(session, "RoleDelete", request, pb.AuthRoleDeleteResponse, f"Role {role} deleted")


def run_role_get(session: Session, words: Words, params: Params) -> None:
    (role,) = texts_of(words, 1, "role get command requires role name as its argument")
    _print_role(session, role)


def run_role_list(session: Session, words: Words, params: Params) -> None:
    found = session.call("Auth/RoleList", pb.AuthRoleListRequest(), pb.AuthRoleListResponse)
    session.show(found, found.roles)


def run_role_grant_permission(session: Session, words: Words, params: Params) -> None:
    if len(words) < 3:
        raise CtlError(
            EXIT_BAD_ARGUMENTS,
            "role grant command requires role name, permission type, and key [endkey] as its argument",
        )
    role, kind = (text_of(word) for word in words[:2])
    if kind.upper() not in Permission.Type.keys():  # noqa: SIM118 - this is no dict
        raise CtlError(EXIT_BAD_ARGUMENTS, f"invalid permission type: {kind}")
    key, end = _keys_of(words[2:], params)
    if params["prefix"]:
        refuse_empty_prefix(words[2], "grant")
    permission = Permission(permType=kind.upper(), key=key, range_end=end)
    request = pb.AuthRoleGrantPermissionRequest(name=role, perm=permission)
    _change(
        session, "RoleGrantPermission", request, pb.AuthRoleGrantPermissionResponse, f"Role {role} updated"
    )


def run_role_revoke_permission(session: Session, words: Words, params: Params) -> None:
    if len(words) < 2:
        raise CtlError(
            EXIT_BAD_ARGUMENTS,
            "role revoke-permission command requires role name and key [endkey] as its argument",
        )
    role = text_of(words[0])
    key, end = _keys_of(words[1:], params)
    request = pb.AuthRoleRevokePermissionRequest(role=role, key=key, range_end=end)
    what = f"range {_range(words[1], end)}" if end else f"key {text_of(words[1])}"
    text = f"Permission of {what} is revoked from role {role}"
    _change(session, "RoleRevokePermission", request, pb.AuthRoleRevokePermissionResponse, text)


def _keys_of(words: Words, params: Params) -> tuple[bytes, bytes]:
    """Return first key and end of a permission. Raises CtlError if words and flags contradict each other."""
    key, prefix, from_key = words[0], params["prefix"], params["from_key"]
    if prefix and from_key and (len(words) == 1 or not key):
        raise CtlError(EXIT_BAD_ARGUMENTS, "--from-key and --prefix flags are mutually exclusive")
    if not key:  # permissions have no empty key
        if any(words[1:]):
            raise CtlError(EXIT_BAD_ARGUMENTS, 'the key before endkey is empty; "" --from-key means all keys')
        return b"\0", _NO_END if prefix or from_key else b""
    if len(words) == 1:
        return key, _prefix_end(key) if prefix else _NO_END if from_key else b""
    if prefix or from_key:
        flag = "--prefix" if prefix else "--from-key"
        raise CtlError(EXIT_BAD_ARGUMENTS, f"unexpected endkey argument with {flag} flag")
    return key, words[1]


def _print_role(session: Session, role: str) -> None:
    found = session.call("Auth/RoleGet", pb.AuthRoleGetRequest(role=role), pb.AuthRoleGetResponse)
    session.show(found, _role_lines(role, found.perm))


def _role_lines(role: str, permissions: Sequence[Permission]) -> Iterator[str]:
    yield f"Role {role}"
    for title, kind in (("KV Read:", Permission.READ), ("KV Write:", Permission.WRITE)):
        yield title
        if role == _ROOT and not permissions:
            yield "\t[, <open ended>"
        for one in permissions:
            if one.permType not in (kind, Permission.READWRITE):
                continue
            if not one.range_end:
                yield f"\t{text_of(one.key)}"
            elif one.key and _prefix_end(one.key) == one.range_end:
                yield f"\t{_range(one.key, one.range_end)} (prefix {text_of(one.key)})"
            else:
                yield f"\t{_range(one.key, one.range_end)}"


def _prefix_end(prefix: bytes) -> bytes:
    return prefix_end(prefix) or _NO_END


def _range(key: bytes, end: bytes) -> str:
    return f"[{text_of(key)}, <open ended>" if end == _NO_END else f"[{text_of(key)}, {text_of(end)})"


# --- authentication ---------------------------------------------------------------------------------------


def run_auth_enable(session: Session, words: Words, params: Params) -> None:
    """Enable the check of permissions. Create the role of the user ``root`` if it is missing."""
    by_certificate = params["create_root"] and session.settings.cert and not session.settings.user
    if by_certificate:
        _create_root_for_certificate(session)
    elif params["create_root"]:
        _create_root(session)
    is_v2_open = _v2_ignores_auth(session)  # afterwards, this caller may lack the permission to ask
    try:
        session.call("Auth/AuthEnable", pb.AuthEnableRequest(), pb.AuthEnableResponse)
    except CallError as error:
        if error.message != ERR_ROOT_ROLE_NOT_EXIST.message:
            raise
        _grant_root(session, _ROOT)
        session.call("Auth/AuthEnable", pb.AuthEnableRequest(), pb.AuthEnableResponse)
    session.printer.line("Authentication Enabled")
    if is_v2_open:
        session.streams.error(_V2_STAYS_OPEN)
    if by_certificate:
        session.streams.error(f"Next, check the cluster:\n  {doctor.shell_of(session).ctl('doctor')}\n")


def _create_root_for_certificate(session: Session) -> None:
    """Enable authentication if the session's certificate then identifies root, who needs no password."""
    _ = session.client  # it reports a file that is no certificate
    if is_file(path := Path(session.settings.cert)):  # a pipe can be read only once
        leaf = next(block.der for block in blocks_of(path.read_bytes()) if "CERTIFICATE" in block.kind)
        if Certificate.parse(leaf).common_name != _ROOT:
            raise CtlError(EXIT_BAD_ARGUMENTS, f"the common name in {path} is not root; {_NEEDS_ROOT}")
    if _first_status(session).enabled:
        return
    if _ROOT not in session.call("Auth/UserList", pb.AuthUserListRequest(), pb.AuthUserListResponse).users:
        request = pb.AuthUserAddRequest(name=_ROOT, options=UserAddOptions(no_password=True))
        session.call("Auth/UserAdd", request, pb.AuthUserAddResponse)
    _try_root(session, "")


def _first_status(session: Session) -> pb.AuthStatusResponse:
    """Wait for members that have only just been started, unless ``--command-timeout`` sets the limit."""
    end = time.monotonic() + (0 if "command_timeout" in session.given else _START_SECONDS)
    while True:
        try:
            return session.call("Auth/AuthStatus", pb.AuthStatusRequest(), pb.AuthStatusResponse)
        except CallError as error:
            if error.status not in (DEADLINE_EXCEEDED, UNAVAILABLE):
                raise
            problem = f"the cluster is not ready: {error.message}{session.client.unreachable()}"
        if time.monotonic() >= end:
            raise CtlError(
                EXIT_ERROR, f"{problem}; see `systemctl status kvorum` on each host, and try again"
            )
        session.streams.error(f"Waiting, because {problem}\n")
        time.sleep(1)


def _create_root(session: Session) -> None:
    """Make sure that root can log in with the session's password, also after an interrupted attempt.

    While authentication is enabled, the first call logs in, so another password is an error.
    """
    password = session.settings.password
    if session.settings.user != _ROOT or not password:
        raise CtlError(EXIT_BAD_ARGUMENTS, _NEEDS_ROOT)
    if session.call("Auth/AuthStatus", pb.AuthStatusRequest(), pb.AuthStatusResponse).enabled:
        return
    exists = _ROOT in session.call("Auth/UserList", pb.AuthUserListRequest(), pb.AuthUserListResponse).users
    if exists and _try_root(session, password):
        return
    session.streams.passwords.confirm(_ROOT, password)
    if exists:
        delete_user(session, _ROOT)  # a user that was added with --no-password cannot get one
    _add_admin(session, _ROOT, password)


def _try_root(session: Session, password: str) -> bool:
    """Enable authentication if root has this password. Return False if it has none, or raise CtlError.

    Members check a password only while authentication is enabled. So a temporary user with the role root,
    whose password only this process knows, disables it again after a failure. Without a password, this
    tries the session's certificate.
    """
    name, secret = f"create-root-{secrets.token_hex(4)}", secrets.token_hex(16)
    _add_admin(session, name, secret)
    with Client(session.settings._replace(user=name, password=secret)) as admin:
        works = False
        try:
            _grant_root(session, _ROOT)
            session.call("Auth/AuthEnable", pb.AuthEnableRequest(), pb.AuthEnableResponse)
            if password:
                request = pb.AuthenticateRequest(name=_ROOT, password=password)
                admin.call("Auth/Authenticate", request, pb.AuthenticateResponse)
            else:
                session.call("Auth/UserList", pb.AuthUserListRequest(), pb.AuthUserListResponse)
            works = True
        except CallError as error:
            if error.details == ERR_AUTH_FAILED.message:
                raise CtlError(EXIT_ERROR, _ROOT_IS_KEPT) from None
            if not password and (
                error.status == PERMISSION_DENIED or error.details == ERR_USER_EMPTY().message
            ):
                raise CtlError(EXIT_ERROR, _CERTIFICATE_IS_IGNORED) from None
            if _NOTHING_TO_COMPARE not in error.details:
                raise
        finally:
            if not works:  # also after a signal or a timeout
                admin.call("Auth/AuthDisable", pb.AuthDisableRequest(), pb.AuthDisableResponse)
            delete_user(session if works and not password else admin, name)
    return works


def _add_admin(session: Session, name: str, password: str) -> None:
    request = pb.AuthUserAddRequest(name=name, password=password, options=UserAddOptions())
    session.call("Auth/UserAdd", request, pb.AuthUserAddResponse)
    _grant_root(session, name)


def delete_user(caller: Session | Client, name: str) -> None:
    caller.call("Auth/UserDelete", pb.AuthUserDeleteRequest(name=name), pb.AuthUserDeleteResponse)


def _grant_root(session: Session, user: str) -> None:
    try:
        session.call("Auth/RoleAdd", pb.AuthRoleAddRequest(name=_ROOT), pb.AuthRoleAddResponse)
    except CallError as error:
        if error.message != ERR_ROLE_ALREADY_EXIST.message:
            raise
    request = pb.AuthUserGrantRoleRequest(user=user, role=_ROOT)
    session.call("Auth/UserGrantRole", request, pb.AuthUserGrantRoleResponse)


def _v2_ignores_auth(session: Session) -> bool:
    client = session.client.for_recipes()
    with suppress(CallError):  # etcd lacks the call
        return session.client.run(vitals(client, None)).v2_ignores_auth
    return False


def run_auth_disable(session: Session, words: Words, params: Params) -> None:
    session.call("Auth/AuthDisable", pb.AuthDisableRequest(), pb.AuthDisableResponse)
    session.printer.line("Authentication Disabled")


def run_auth_status(session: Session, words: Words, params: Params) -> None:
    found = session.call("Auth/AuthStatus", pb.AuthStatusRequest(), pb.AuthStatusResponse)
    enabled = "true" if found.enabled else "false"
    session.show(found, [f"Authentication Status: {enabled}", f"AuthRevision: {found.authRevision}"])


def _change[R: Message](
    session: Session, method: str, request: Message, response: type[R], text: str
) -> None:
    session.show(session.call(f"Auth/{method}", request, response), [text])
