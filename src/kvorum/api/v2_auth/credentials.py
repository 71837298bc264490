"""Users and roles of the v2 API, stored below ``/2`` of the tree, and their permissions.

They are ordinary keys: each change goes through Raft, every member has them, and snapshots contain them. The
layout is etcd's, so a tree from etcd brings its users along. ``V2Access`` checks every request; while
authentication is off, that costs one lookup in the tree. Source: etcd 3.4.23 ``v2auth/auth.go``,
``auth_requests.go``, ``v2http/client_auth.go``.
"""

import json
from collections.abc import Awaitable, Callable, Hashable
from functools import lru_cache
from typing import Any, Final, final

from kvorum.api.gate import COMMON_NAME
from kvorum.api.http.v3_users import V3Users, basic_auth
from kvorum.api.v2_auth.errors import NOT_AUTHORISED, MessageError
from kvorum.api.v2_auth.users import GUEST, ROOT, ROOT_ROLE, Role, User, auth_error
from kvorum.base import limits
from kvorum.cluster.reconfigure import Confirm
from kvorum.errors import EtcdError
from kvorum.net.grpc.unary_call import UnaryCall
from kvorum.net.http1.types import HttpRequest
from kvorum.server.passwords import PasswordHasher
from kvorum.server.v2.store import V2Server
from kvorum.storage.v2.errors import KEY_NOT_FOUND, NODE_EXIST, TEST_FAILED, V2Error
from kvorum.storage.v2.request import V2Request
from kvorum.telemetry.closed_connections import Refusals
from kvorum.telemetry.logging import Logger

V2_PARSED_ROLES: Final = 512
"""Roles that are kept parsed, so that a request for a key need not parse them again."""

PREFIX: Final = "/2"
"""The directory of users and roles (etcd ``StorePermsPrefix``)."""


_ENABLED: Final = PREFIX + "/enabled"
_ENABLED_NAMES: Final = _ENABLED[1:].split("/")
_READ: Final = frozenset(("GET", "HEAD"))
_UPDATE_ATTEMPTS: Final = 100
"""Each round of concurrent updates of one user or role has one that succeeds."""
_NEEDS_V3_ROOT: Final = (
    ": the users of v3 are enabled, so the v2 API needs a v3 user with the role root. To admit others, enable"
    " the users of v2 as that user, and grant permissions to them or to the role guest"
)

type UpToDate = Callable[[], Awaitable[None]]
"""Returns once this member has applied all committed entries. Raises EtcdError."""


@final
class V2Passwords:
    """Hashes and checks passwords, in turn with those of v3's users.

    Results are cached: clients of the v2 API send their password with every request. All methods may raise
    EtcdError, ERR_STOPPED. Source: etcd 3.4.23 ``v2auth/auth.go`` (passwordStore).
    """

    def __init__(self, passwords: PasswordHasher) -> None:
        self._passwords: Final = passwords

    async def hashed(self, password: str) -> str:
        return (await self._passwords.hashed(_bytes_of(password), None)).decode()

    async def match(self, password: str, hashed: str, connection: Hashable) -> bool:
        """Return whether the hash belongs to the password. ``connection`` identifies the waiting client."""
        return await self._passwords.match(_bytes_of(password), hashed.encode("utf-8", "replace"), connection)


def _bytes_of(password: str) -> bytes:
    return password.encode("utf-8", "surrogateescape")


@final
class Credentials:
    """Reads users and roles, and changes them through Raft.

    All methods may also raise V2Error and EtcdError, from the store and the cluster. The caller awaits
    ``catch_up`` before a change.
    """

    def __init__(self, v2: V2Server, up_to_date: UpToDate, passwords: V2Passwords, log: Logger) -> None:
        self._v2: Final = v2
        self.catch_up: Final = up_to_date
        self.check_complete: Final = v2.check_complete
        self._log: Final = log
        self.passwords: Final = passwords

    @property
    def enabled(self) -> bool:
        return self._v2.store.peek_below(_ENABLED_NAMES) == "true"

    # --- reading ------------------------------------------------------------------------------------------

    def user(self, name: str) -> User:
        """Return a user. Raises MessageError if it doesn't exist."""
        text = self._read("users", name)
        if text is None:
            raise auth_error(404, f"User {name} does not exist.")
        return User.from_fields(json.loads(text)).as_stored()

    def find_user(self, name: str | None) -> User | None:
        """Return a user, or None if it doesn't exist or cannot be parsed."""
        try:
            return self.user(name) if name else None
        except MessageError, ValueError:
            return None

    def role(self, name: str) -> Role:
        """Return a role. Raises MessageError if it doesn't exist."""
        if name == ROOT:
            return ROOT_ROLE
        text = self._read("roles", name)
        if text is None:
            raise auth_error(404, f"Role {name} does not exist.")
        return _parse_role(text)

    def user_names(self) -> list[str]:
        """Return the names of all users, sorted."""
        return sorted(self._names("users"))

    def role_names(self) -> list[str]:
        """Return the names of all roles including root, sorted."""
        return sorted([ROOT, *self._names("roles")])

    def _read(self, kind: str, name: str) -> str | None:
        """Return the stored record of a user or role, or None if it doesn't exist.

        The name comes from the client, by Basic auth. With a slash or dots it could lead to an ordinary key,
        whose value any client may write. In etcd it does.
        """
        if not name or "/" in name or name in (".", ".."):
            return None
        return self._v2.peek(_path(kind, name))

    def _names(self, kind: str) -> list[str]:
        """Return the names of all users or roles, without the hidden ones."""
        return [name for name in self._v2.store.names_in(_path(kind)) if not name.startswith("_")]

    # --- changing users -----------------------------------------------------------------------------------

    async def put_user(self, user: User, confirm: Confirm) -> tuple[User, bool]:
        """Create or change a user, depending on the request. Returns the user, and whether it is new.

        ``confirm`` is awaited after each wait: for the hash of a password, and after a conflict.

        Raises:
            MessageError: the request is invalid or conflicts with the existing user.
        """
        if user.grant or user.revoke:
            if user.roles:
                raise MessageError(400, "User JSON contains both roles and grant/revoke")
            return await self._update_user(user, confirm), False
        if user.roles:
            return await self._create_user(user, confirm), False  # answered with 200, as etcd does
        try:
            self.user(user.name)
        except MessageError:
            return await self._create_user(user, confirm), True
        return await self._update_user(user, confirm), False

    async def _create_user(self, user: User, confirm: Confirm) -> User:
        user = user.as_stored()
        if not user.password:
            raise auth_error(400, f"Cannot create user {user.name} with an empty password")
        hashed = await self.passwords.hashed(user.password)
        await confirm()
        user = User(user.name, hashed, user.roles, user.grant, user.revoke)
        try:
            await self._store_user(user, exists=False)
        except V2Error as error:
            if error.code == NODE_EXIST:
                raise auth_error(409, f"User {user.name} already exists.") from None
            raise
        self._log.info("created a user", user_name=user.name)
        return user

    async def _update_user(self, change: User, confirm: Confirm) -> User:
        self.user(change.name)  # an unknown user is refused before the hash is computed
        hashed = ""
        if change.password:
            hashed = await self.passwords.hashed(change.password)
            await confirm()

        async def update() -> User:
            old = self.user(change.name)
            new = old.merged(change, hashed)
            if new == old:
                raise auth_error(400, "User not updated. Use grant/revoke/password to update the user.")
            await self._store_user(new, exists=True)
            return new

        new = await _until_no_conflict(update, confirm)
        self._log.info("updated a user", user_name=change.name)
        return new

    async def delete_user(self, name: str) -> None:
        """Delete a user. Raises MessageError."""
        if name == ROOT and self.enabled:
            raise auth_error(403, "Cannot delete root user while auth is enabled.")
        try:
            await self._delete(_path("users", name))
        except V2Error as error:
            if error.code == KEY_NOT_FOUND:
                raise auth_error(404, f"User {name} does not exist") from None
            raise
        self._log.info("deleted a user", user_name=name)

    # --- changing roles -----------------------------------------------------------------------------------

    async def create_role(self, role: Role) -> None:
        """Create a role. Raises MessageError."""
        self._check_not_root(role.name)
        try:
            await self._store_role(role, exists=False)
        except V2Error as error:
            if error.code == NODE_EXIST:
                raise auth_error(409, f"Role {role.name} already exists.") from None
            raise
        self._log.info("created a new role", role_name=role.name)

    async def update_role(self, change: Role, confirm: Confirm) -> Role:
        """Grant and revoke permissions of a role. Raises MessageError."""
        self._check_not_root(change.name)

        async def update() -> Role:
            old = self.role(change.name)
            new = old.merged(change)
            if new == old:
                if change.name == GUEST and change.grant is None:
                    return old  # scripts revoke what etcd's guest has from the start
                raise auth_error(400, "Role not updated. Use grant/revoke to update the role.")
            await self._store_role(new, exists=True)
            return new

        new = await _until_no_conflict(update, confirm)
        self._log.info("updated a new role", role_name=change.name)
        return new

    async def delete_role(self, name: str) -> None:
        """Delete a role. Raises MessageError."""
        self._check_not_root(name)
        try:
            await self._delete(_path("roles", name))
        except V2Error as error:
            if error.code == KEY_NOT_FOUND:
                raise auth_error(404, f"Role {name} doesn't exist.") from None
            raise
        self._log.info("deleted a new role", role_name=name)

    def _check_not_root(self, name: str) -> None:
        if name == ROOT:
            raise auth_error(403, f"Cannot modify role {name}: is root role.")

    # --- authentication on and off ------------------------------------------------------------------------

    async def enable(self) -> None:
        """Enable authentication. Unlike in etcd, a new role guest has no permissions. Raises MessageError."""
        if self.enabled:
            raise auth_error(409, "already enabled")
        if self._v2.peek(_path("users", ROOT)) is None:
            raise auth_error(409, "No root user available, please create one")
        if self._v2.peek(_path("roles", GUEST)) is None:
            self._log.info("no guest role access found; creating default", role_name=GUEST)
            await self.create_role(Role(GUEST))
        await self._put(_ENABLED, "true", exists=True)
        self._log.info("enabled auth")

    async def disable(self) -> None:
        """Disable authentication. Raises MessageError."""
        if not self.enabled:
            raise auth_error(409, "already disabled")
        await self._put(_ENABLED, "false", exists=True)
        self._log.info("disabled auth")

    # --- proposals ----------------------------------------------------------------------------------------

    async def _store_user(self, user: User, *, exists: bool) -> None:
        if len(user.roles or ()) > limits.V2_MAX_ROLES_OF_USER:
            raise auth_error(400, f"A user may have at most {limits.V2_MAX_ROLES_OF_USER} roles.")
        await self._store("users", user.name, user.to_json(), exists=exists)

    async def _store_role(self, role: Role, *, exists: bool) -> None:
        most = limits.V2_MAX_PATTERNS_OF_ROLE
        if max(len(role.permissions.read or ()), len(role.permissions.write or ())) > most:
            raise auth_error(400, f"A role may have at most {most} permissions to read, and {most} to write.")
        await self._store("roles", role.name, role.to_json(), exists=exists)

    async def _store(self, kind: str, name: str, text: str, *, exists: bool) -> None:
        """Store the record of a user or role. An existing one is replaced only if it is unchanged.

        Raises:
            MessageError: the record is too large, or one too many.
            V2Error: TEST_FAILED: another request has changed it since this call began.
        """
        if len(text) > limits.V2_USER_BODY_BYTES:
            raise auth_error(400, f"A user or role may have at most {limits.V2_USER_BODY_BYTES} bytes.")
        if not exists and len(self._v2.store.names_in(_path(kind))) >= limits.V2_MAX_USERS:
            raise auth_error(400, f"There may be at most {limits.V2_MAX_USERS} {kind}.")
        path = _path(kind, name)
        await self._put(path, text, exists=exists, old=(self._v2.peek(path) or "") if exists else "")

    async def _put(self, path: str, value: str, *, exists: bool, old: str = "") -> None:
        await self._create_directories()
        request = V2Request("PUT", path, value)
        request.prev_exist, request.prev_value = exists, old
        await self._v2.do(request)

    async def _delete(self, path: str) -> None:
        await self._create_directories()
        await self._v2.do(V2Request("DELETE", path))

    async def _create_directories(self) -> None:
        """Create the directories for users and roles, unless the key that comes after them exists."""
        if self._v2.peek(_ENABLED) is not None:
            return
        for path in (PREFIX, _path("users"), _path("roles")):
            directory = V2Request("PUT", path)
            directory.dir = True
            await self._create(directory)
        await self._create(V2Request("PUT", _ENABLED, "false"))

    async def _create(self, request: V2Request) -> None:
        request.prev_exist = False
        try:
            await self._v2.do(request)
        except V2Error as error:
            if error.code != NODE_EXIST:
                raise


async def _until_no_conflict[T](update: Callable[[], Awaitable[T]], confirm: Confirm) -> T:
    """Repeat an update while other requests change its record first. A revocation must not be undone."""
    for _ in range(_UPDATE_ATTEMPTS):
        try:
            return await update()
        except V2Error as error:
            if error.code != TEST_FAILED:
                raise
        await confirm()
    raise auth_error(409, "Too many changes at the same time, try again.")


@lru_cache(V2_PARSED_ROLES)
def _parse_role(text: str) -> Role:
    return Role.from_fields(json.loads(text))


def _path(kind: str, name: str = "") -> str:
    return f"{PREFIX}/{kind}/{name}" if name else f"{PREFIX}/{kind}"


@final
class CallCredentials:
    """The credentials of a gRPC call in the form of an HTTP request."""

    def __init__(self, call: UnaryCall) -> None:
        self._call: Final = call
        self.method: Final = "POST"
        self.path: Final = call.method
        self.peer: Final = call.peer

    def header(self, name: str) -> str | None:
        return next((value for key, value in self._call.request.fields if key == name), None)

    def extra_info(self, name: str) -> Any:
        return self._call.connection.extra_info(name)


@final
class V2Access:
    """Checks permissions: of a user if the request has a password or certificate, otherwise of a guest.

    While only the users of ``v3`` are enabled, it admits only their root.
    """

    def __init__(self, credentials: Credentials, v3: V3Users, log: Logger, refusals: Refusals) -> None:
        self._refusals: Final = refusals
        self._credentials: Final = credentials
        self._v3: Final = v3
        self._log: Final = log

    @property
    def enabled(self) -> bool:
        return self._credentials.enabled

    def when_narrowed(self, check: Callable[[], None]) -> None:
        """Call ``check`` whenever a change of either API's users may take a permission from a client."""
        self._v3.when_narrowed(check)

    def is_open(self) -> bool:
        """Return whether all requests are allowed."""
        return not self._credentials.enabled and not self._v3.store.enabled

    def guest_has_all_keys(self) -> bool:
        """Return whether the users of v2 are enabled, and yet any client may read and write every key."""
        guest = self._role_or_none(GUEST) if self.enabled else None
        return guest is not None and all(
            guest.allows("/", write=write, recursive=True) for write in (False, True)
        )

    @property
    def refusal(self) -> str:
        """The text for a request without permission."""
        return NOT_AUTHORISED.message + ("" if self.enabled or self.is_open() else _NEEDS_V3_ROOT)

    async def is_root(self, request: HttpRequest) -> bool:
        """Return whether the request may administer the users of v2."""
        if self.enabled:
            return await self.is_root_of_v2(request)
        return self.is_open() or (await self._check_of_v3_root(request))()

    async def _check_of_v3_root(self, request: HttpRequest) -> Callable[[], bool]:
        v3 = self._v3
        try:
            user = await v3.identify(request)
        except EtcdError as error:
            self._log.warn("refused a v2 request", {"error": error.message, "remote-addr": request.peer})
            return self.is_open
        return lambda: not self.enabled and v3.store.refuses_admin(user) is None

    async def is_root_of_v2(self, request: HttpRequest | CallCredentials) -> bool:
        """Return whether the users of v2 are off, or the request comes from one with the role root."""
        if not self.enabled:
            return True
        user = await self._user(request)
        if user is None:
            return False
        if ROOT in (user.roles or ()):
            return True
        self._log.warn(
            "a user does not have root role for resource",
            root_user=user.name,
            root_role_name=ROOT,
            resource_path=request.path,
        )
        return False

    async def check_of_key(self, request: HttpRequest, key: str, *, recursive: bool) -> Callable[[], bool]:
        """Identify the user of a request for a key, or for all keys below it.

        Returns a function that returns whether the user has permission at the time of its call.
        """
        if not self.enabled:
            return await self._check_of_v3_root(request)
        return self._check_of(await self._user(request), request, key, recursive)

    def check_without_password(
        self, request: HttpRequest, key: str, *, recursive: bool
    ) -> Callable[[], bool]:
        """Return the check for a request that begins while all are allowed, and may outlast that."""
        name = None if request.header("authorization") else request.extra_info(COMMON_NAME)
        return lambda: self._check_of(self._credentials.find_user(name), request, key, recursive)()

    def _check_of(
        self, user: User | None, request: HttpRequest, key: str, recursive: bool
    ) -> Callable[[], bool]:
        write = request.method not in _READ
        is_guest = user is None and not request.header("authorization")

        def is_allowed() -> bool:
            if not self.enabled:
                return self.is_open()
            present = None if user is None else self._credentials.find_user(user.name)
            for name in (present.roles or ()) if present is not None else (GUEST,) * is_guest:
                role = self._role_or_none(name)
                if role is not None and role.allows(key, write=write, recursive=recursive):
                    return True
            if user is not None:
                self._log.warn("invalid access for user on key", user_name=user.name, key=key)
            return False

        return is_allowed

    def _role_or_none(self, name: str) -> Role | None:
        try:
            return self._credentials.role(name)
        except MessageError, ValueError:
            return None

    async def _user(self, request: HttpRequest | CallCredentials) -> User | None:
        user = await self._proved_user(request)
        if user is not None and isinstance(request, HttpRequest):
            request.user = user.name
        return user

    async def _proved_user(self, request: HttpRequest | CallCredentials) -> User | None:
        """Return the user of the request's password or, without a password, of its certificate."""
        header = request.header("authorization")
        if not header:
            return self._credentials.find_user(request.extra_info(COMMON_NAME))
        shown = basic_auth(header)
        if shown is None:
            self._log.warn("malformed basic auth encoding")
            return None
        return await self.log_in(*shown, request.peer)

    async def log_in(self, name: str, password: str, peer: str) -> User | None:
        """Return the user with this name and password, or None. ``peer`` is the client's address."""
        user = self._credentials.find_user(name)
        if user is None:
            self._refusals.count_login(name, peer, is_user=False)
            return None
        passwords = self._credentials.passwords
        try:
            if await passwords.match(password, user.password, peer):
                current = self._credentials.find_user(name)  # the check may have waited for seconds
                return current if current is not None and current.password == user.password else None
        except EtcdError as auth_error:
            self._log.warn("cannot check a password", user_name=name, error=auth_error)
            return None
        self._log.warn("incorrect password", user_name=name)
        self._refusals.count_login(name, peer, is_user=True)
        return None


OPERATION_ERRORS: Final = (MessageError, V2Error, EtcdError)
"""Errors of an operation on users and roles."""
