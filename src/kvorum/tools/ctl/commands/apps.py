"""``app add``: an application's certificate, user and role, with one command.

The folder is written first and the role is granted last. So a folder whose user has no role is the rest of an
interrupted call, which the next call completes.
"""

import os
import secrets
import shlex
import tempfile
from collections.abc import Mapping
from datetime import timedelta
from pathlib import Path
from typing import Final

from kvorum.base.key_range import prefix_end
from kvorum.base.presence import is_file
from kvorum.config.env_file import CLIENT_SETTINGS, read_variables
from kvorum.config.flags import BOOL, STRING, Flag
from kvorum.errors import ERR_USER_EMPTY
from kvorum.proto import rpc_pb2 as pb
from kvorum.proto.auth_pb2 import Permission, UserAddOptions
from kvorum.tools.cli.errors import EXIT_BAD_ARGUMENTS, EXIT_ERROR, CtlError
from kvorum.tools.ctl.client import Client
from kvorum.tools.ctl.commands.keys import Params, Words
from kvorum.tools.ctl.commands.users import delete_user
from kvorum.tools.ctl.errors import CallError
from kvorum.tools.ctl.session import Session
lazy from kvorum.tools.utl.cert.create import client_folder, write_files

_LIFETIME: Final = timedelta(days=365)
_PASSWORD: Final = "ETCDCTL_PASSWORD"  # noqa: S105 - the name of a variable

ADD_FLAGS: Final = [
    Flag("json-gateway", BOOL, "false", "identify the user by a password, as the JSON gateway requires"),
    Flag("certs-dir", STRING, ".", "the directory with ca.crt and ca.key, in which the folder is created"),
]


def run_add(session: Session, words: Words, params: Params) -> None:
    """Write the application's folder, and create its user with a role that may use the prefix."""
    session.require_format("simple")
    if len(words) != 2 or not all(words) or not params["certs_dir"]:
        raise CtlError(
            EXIT_BAD_ARGUMENTS, "give a name and a prefix, as in `app add shop /shop/`; none may be empty"
        )
    name, prefix = map(os.fsdecode, words)
    folder = Path(params["certs_dir"], name)
    wanted = Permission(permType="READWRITE", key=words[1], range_end=prefix_end(words[1]) or b"\0")
    _check_cluster(session, name)
    try:
        has_user, has_role = _leftovers(session, folder, name, wanted)
        password = _make_folder(session, folder, name, params)
    except OSError as error:
        raise CtlError(EXIT_ERROR, f"{error.filename}: {error.strerror}") from None
    if not has_role:
        session.call("Auth/RoleAdd", pb.AuthRoleAddRequest(name=name), pb.AuthRoleAddResponse)
    permit = pb.AuthRoleGrantPermissionRequest(name=name, perm=wanted)
    session.call("Auth/RoleGrantPermission", permit, pb.AuthRoleGrantPermissionResponse)
    if has_user:  # it must get the folder's password
        delete_user(session, name)
    user = pb.AuthUserAddRequest(
        name=name, password=password, options=UserAddOptions(no_password=not password)
    )
    session.call("Auth/UserAdd", user, pb.AuthUserAddResponse)
    grant = pb.AuthUserGrantRoleRequest(user=name, role=name)
    session.call("Auth/UserGrantRole", grant, pb.AuthUserGrantRoleResponse)
    print(f"User {name} may read and write the keys that begin with {prefix}")
    read = shlex.join(["kvorumctl", "get", "--prefix", *["--"] * prefix.startswith("-"), prefix])
    print(f"Next, copy the folder {folder} to the application's hosts. To try it here:")
    print(f"  ETCDCTL_CLIENT_DIR={shlex.quote(str(folder))} {read}")


def _check_cluster(session: Session, name: str) -> None:
    if not session.call("Auth/AuthStatus", pb.AuthStatusRequest(), pb.AuthStatusResponse).enabled:
        problem = "authentication is disabled, so the certificate would give access to everything"
        raise CtlError(EXIT_ERROR, f"{problem}; first run kvorumctl auth enable --create-root")
    if not all(address.secured for address in session.client.addresses):
        raise CtlError(EXIT_ERROR, "a certificate needs https:// endpoints; without TLS, use `user add`")
    members = session.call("Cluster/MemberList", pb.MemberListRequest(), pb.MemberListResponse).members
    if name in ("root", "admin", *(one.name for one in members)):  # a member's certificate has its name
        raise CtlError(EXIT_ERROR, f"{name} names the administrator or a member; choose another name")


def _leftovers(session: Session, folder: Path, name: str, wanted: Permission) -> tuple[bool, bool]:
    """Return whether an interrupted call has left the user, and the role. Raises CtlError for any others."""
    is_begun = os.path.lexists(folder)
    if is_begun and not (is_file(folder / CLIENT_SETTINGS) and is_file(folder / f"{name}.key")):
        raise CtlError(EXIT_ERROR, f"{folder} exists, and is no application's folder; choose another name")
    has_user = name in session.call("Auth/UserList", pb.AuthUserListRequest(), pb.AuthUserListResponse).users
    has_role = name in session.call("Auth/RoleList", pb.AuthRoleListRequest(), pb.AuthRoleListResponse).roles
    user, role = pb.AuthUserGetRequest(name=name), pb.AuthRoleGetRequest(role=name)
    if has_user and (not is_begun or session.call("Auth/UserGet", user, pb.AuthUserGetResponse).roles):
        raise CtlError(
            EXIT_ERROR, f"the user {name} exists already; see `user get --detail`, or choose another name"
        )
    if has_role:
        permissions = session.call("Auth/RoleGet", role, pb.AuthRoleGetResponse).perm
        if not is_begun or any(one != wanted for one in permissions):
            raise CtlError(
                EXIT_ERROR, f"the role {name} exists already; see `role get`, or choose another name"
            )
    return has_user, has_role


def _make_folder(session: Session, folder: Path, name: str, params: Params) -> str:
    """Write the folder unless it exists, and return its password or nothing."""
    if os.path.lexists(folder):
        password = read_variables(folder / CLIENT_SETTINGS).get(_PASSWORD, "")
        if bool(password) != params["json_gateway"]:
            raise CtlError(
                EXIT_ERROR, f"{folder} was created {'with' if password else 'without'} --json-gateway"
            )
        _try_files(
            session, {path: path.read_bytes() for path in folder.iterdir() if is_file(path)}, name, params
        )
        return password
    variables = {"ETCDCTL_ENDPOINTS": ",".join(address.endpoint for address in session.client.addresses)}
    if params["json_gateway"]:
        variables |= {"ETCDCTL_USER": name, _PASSWORD: secrets.token_hex(16)}
    files = client_folder(Path(params["certs_dir"]), name, name, _LIFETIME, variables)
    _try_files(session, files, name, params)
    write_files(files)
    return variables.get(_PASSWORD, "")


def _try_files(session: Session, files: Mapping[Path, bytes], name: str, params: Params) -> None:
    """Connect with the certificate, because only a member knows which CAs it trusts. Raises CtlError."""
    with tempfile.TemporaryDirectory() as place:
        for path, content in files.items():
            Path(place, path.name).write_bytes(content)
        ca, cert, key = (os.path.join(place, file) for file in ("ca.crt", f"{name}.crt", f"{name}.key"))
        settings = session.settings._replace(
            user="", password="", auth_jwt_token="", insecure_skip_tls_verify=False
        )
        with Client(settings._replace(cacert=ca, cert=cert, key=key)) as client:
            try:
                client.call("Cluster/MemberList", pb.MemberListRequest(), pb.MemberListResponse)
            except CallError as error:
                if error.details != ERR_USER_EMPTY().message:
                    problem = f"the certificate does not work: {error.message}{client.unreachable()}"
                    raise CtlError(
                        EXIT_ERROR, f"{problem}; --certs-dir must have this cluster's CA"
                    ) from None
                if not params["json_gateway"]:
                    problem = "the member lacks --client-cert-auth, so a certificate identifies no user"
                    raise CtlError(EXIT_ERROR, f"{problem}; add --json-gateway to get a password") from None
