"""The auth store: users, roles and their permissions.

All state is in three tables of the backend, in etcd's encoding. So it is part of snapshots and changes
together with the consistent index. ``revision`` grows with every change. A request carries the revision at
which its user was looked up. It is rejected if that revision is older, because permissions may have been
revoked since. Source of behaviour: etcd ``server/auth/store.go``, ``range_perm_cache.go``.

The permissions of a user are computed at their first use and cached until the next change. Invariants:
``enabled`` and ``revision`` equal their values in the tables; ``_permissions`` has only existing users, with
their permissions at ``revision``, and ``_by_roles`` has the same permissions by roles.
"""

from bisect import bisect_left, bisect_right, insort
from collections.abc import Callable, Iterable, Iterator
from typing import Final, final

from kvorum import errors
from kvorum.base.keyset import KeySet
from kvorum.base.limits import MAX_AUTH_NAME_BYTES
from kvorum.base.tables import BackendTable, BackendTables, key_of_name
from kvorum.errors import EtcdError, known_error
from kvorum.proto.auth_pb2 import Permission, Role, User, UserAddOptions
from kvorum.proto.go_messages import parse_from_go
from kvorum.proto.go_strings import raw_bytes, text
from kvorum.state.auth import go_sort
from kvorum.state.auth.coverage import OPEN_END, Coverage, Range, bounds_of, is_valid_permission_range
from kvorum.state.auth.identity import Identity
from kvorum.state.auth.search_tree import SearchTree

ROOT: Final = "root"
"""The user that must exist, and the role with all permissions."""

ERR_NO_PASSWORD_USER: Final = known_error(
    errors.UNKNOWN, "auth: authentication failed, password was given for no password user"
)

_ENABLED_KEY: Final = b"authEnabled"
_REVISION_KEY: Final = b"authRevision"
_ON: Final = b"\x01"
_OFF: Final = b"\x00"


LENIENT_VERSIONS: Final = frozenset((None, "3.0.0", "3.4.0", "3.5.0", "3.6.0"))
"""Cluster versions with members of etcd that check less than Kvorum when they apply an entry.

The first two are those of a new cluster until all members have answered.

Up to 3.6 they skip the ranges of a transaction that another member has proposed. Up to 3.5 they check no
permission while an alarm is active. So they would execute what the others refuse, and have other data.
These releases also have another ``SearchTree``.
"""


READ: Final = int(Permission.Type.READ)
WRITE: Final = int(Permission.Type.WRITE)
READWRITE: Final = int(Permission.Type.READWRITE)
_READ_KINDS: Final = (READ, READWRITE)
_WRITE_KINDS: Final = (WRITE, READWRITE)
_ALL_KEYS: Final = Coverage([(b"\0", OPEN_END)])


@final
class UserPermissions:
    """The combined permissions of a user's roles, valid until the next change."""

    __slots__ = ("is_root", "readable", "roles", "trees", "writable")

    def __init__(self, roles: frozenset[str], readable: Iterable[Range], writable: Iterable[Range]) -> None:
        self.roles: Final = roles
        self.is_root: Final = ROOT in roles
        self.readable: Final = Coverage(readable)
        self.writable: Final = Coverage(writable)
        self.trees: Final[dict[tuple[tuple[int, int], str | None], SearchTree]] = {}
        """For reversed ranges, by the kinds of permissions and the cluster version."""


@final
class AuthStore:
    """Users and roles, which only ``apply`` changes, and permission checks."""

    __slots__ = (
        "_auth",
        "_by_roles",
        "_cluster_version",
        "_permissions",
        "_roles",
        "_users",
        "enabled",
        "on_narrowed",
        "revision",
    )

    def __init__(
        self, tables: BackendTables, cluster_version: Callable[[], str | None] = lambda: None
    ) -> None:
        self._cluster_version: Final = cluster_version
        self._auth: Final = tables.table(b"auth")
        self._users: Final = tables.table(b"authUsers")
        self._roles: Final = tables.table(b"authRoles")
        self._permissions: Final[dict[str, UserPermissions]] = {}
        self._by_roles: Final[dict[frozenset[str], UserPermissions]] = {}
        self.enabled = False
        self.revision = 0
        self.on_narrowed: Callable[[], None] = lambda: None
        """Called after each change that may have taken a permission from a client. It must not raise."""
        self.reload()
        if not self.revision:
            self._changed()

    def reload(self) -> None:
        """Read the tables again, after a snapshot may have replaced the store."""
        self.enabled = self._auth.get(_ENABLED_KEY) == _ON
        self.revision = int.from_bytes(self._auth.get(_REVISION_KEY) or b"", "big")
        self._forget_permissions()
        self.on_narrowed()

    def _changed(self) -> None:
        self.revision += 1
        self._auth.put(_REVISION_KEY, self.revision.to_bytes(8, "big"))
        self._forget_permissions()

    def _forget_permissions(self) -> None:
        self._permissions.clear()
        self._by_roles.clear()

    # --- on and off ---------------------------------------------------------------------------------------

    def enable(self) -> bool:
        """Enable authentication; return False if it was enabled already.

        Raises:
            EtcdError: ERR_ROOT_USER_NOT_EXIST, ERR_ROOT_ROLE_NOT_EXIST.
        """
        if self.enabled:
            return False
        root = self.user(ROOT)
        if root is None:
            raise errors.ERR_ROOT_USER_NOT_EXIST
        if raw_bytes(ROOT) not in root.roles:
            raise errors.ERR_ROOT_ROLE_NOT_EXIST
        self._auth.put(_ENABLED_KEY, _ON)
        self.enabled = True
        self.on_narrowed()
        return True

    def disable(self) -> bool:
        """Disable authentication; return False if it was disabled already."""
        if not self.enabled:
            return False
        self._auth.put(_ENABLED_KEY, _OFF)
        self.enabled = False
        self._changed()
        return True

    # --- looking ------------------------------------------------------------------------------------------

    def user(self, name: str) -> User | None:
        return _record(self._users, name, User)

    def role(self, name: str) -> Role | None:
        return _record(self._roles, name, Role)

    def role_bytes(self, name: str) -> int:
        """Return the size of a role's record, 0 if it does not exist."""
        return len(self._roles.get(key_of_name(raw_bytes(name))) or b"") if name else 0

    def users(self) -> list[User]:
        """Return all users, sorted by name."""
        return sorted((parse_from_go(User, value) for _, value in self._users.iterate()), key=_name_of)

    def roles(self) -> list[Role]:
        """Return all roles, sorted by name."""
        return sorted((Role.FromString(value) for _, value in self._roles.iterate()), key=_name_of)

    def known_user(self, name: str) -> User:
        """Return a user that must exist.

        Raises:
            EtcdError: ERR_USER_NOT_FOUND.
        """
        user = self.user(name)
        if user is None:
            raise errors.ERR_USER_NOT_FOUND
        return user

    def known_role(self, name: str) -> Role:
        """Return a role that must exist.

        Raises:
            EtcdError: ERR_ROLE_NOT_FOUND.
        """
        role = self.role(name)
        if role is None:
            raise errors.ERR_ROLE_NOT_FOUND
        return role

    # --- users --------------------------------------------------------------------------------------------

    def add_user(self, name: str, password_hash: bytes, options: UserAddOptions | None) -> None:
        """Create a user without roles. ``password_hash`` is bcrypt's, empty for a user without password.

        Raises:
            EtcdError: ERR_USER_EMPTY, ERR_USER_ALREADY_EXIST, ERR_INVALID_AUTH_MGMT for a name that is too
                long.
        """
        if not name:
            raise errors.ERR_USER_EMPTY
        check_name(name)
        if self.user(name) is not None:
            raise errors.ERR_USER_ALREADY_EXIST
        user = User(name=raw_bytes(name), password=password_hash)
        user.options.CopyFrom(options if options is not None else UserAddOptions())
        self._put_user(user)
        self._changed()

    def delete_user(self, name: str) -> User:
        """Remove a user and return it.

        Raises:
            EtcdError: ERR_USER_NOT_FOUND, ERR_INVALID_AUTH_MGMT for root while authentication is enabled.
        """
        if self.enabled and name == ROOT:
            raise errors.ERR_INVALID_AUTH_MGMT
        user = self.known_user(name)
        self._users.delete(key_of_name(user.name))
        self._changed()
        self.on_narrowed()
        return user

    def change_password(self, name: str, password_hash: bytes) -> User:
        """Set a user's password, except for a user without password; return the user.

        Raises:
            EtcdError: ERR_USER_NOT_FOUND.
        """
        user = self.known_user(name)
        user.password = b"" if user.options.no_password else password_hash
        self._put_user(user)
        self._changed()
        return user

    def grant_role(self, name: str, role: str) -> bool:
        """Add a role to a user; return False if the user has it already. The role root need not exist.

        Raises:
            EtcdError: ERR_USER_NOT_FOUND, ERR_ROLE_NOT_FOUND.
        """
        user = self.known_user(name)
        if role != ROOT:
            self.known_role(role)
        roles = list(user.roles)
        if raw_bytes(role) in roles:
            return False
        insort(roles, raw_bytes(role))
        user.roles[:] = roles
        self._put_user(user)
        self._changed()
        return True

    def revoke_role(self, name: str, role: str) -> None:
        """Remove a role from a user.

        Raises:
            EtcdError: ERR_USER_NOT_FOUND, ERR_ROLE_NOT_GRANTED, ERR_INVALID_AUTH_MGMT for root's role root
                while authentication is enabled.
        """
        if self.enabled and name == role == ROOT:
            raise errors.ERR_INVALID_AUTH_MGMT
        user = self.known_user(name)
        if raw_bytes(role) not in user.roles:
            raise errors.ERR_ROLE_NOT_GRANTED
        self._without_role(user, role)
        self._changed()
        self.on_narrowed()

    def _without_role(self, user: User, role: str) -> None:
        user.roles[:] = [each for each in user.roles if each != raw_bytes(role)]
        self._put_user(user)

    def _put_user(self, user: User) -> None:
        self._users.put(key_of_name(user.name), user.SerializeToString(deterministic=True))

    # --- roles --------------------------------------------------------------------------------------------

    def add_role(self, name: str) -> None:
        """Create a role without permissions.

        Raises:
            EtcdError: ERR_ROLE_EMPTY, ERR_ROLE_ALREADY_EXIST, ERR_INVALID_AUTH_MGMT for a name that is too
                long.
        """
        if not name:
            raise errors.ERR_ROLE_EMPTY
        check_name(name)
        if self.role(name) is not None:
            raise errors.ERR_ROLE_ALREADY_EXIST
        self._put_role(Role(name=raw_bytes(name)))
        self._changed()

    def delete_role(self, name: str) -> None:
        """Remove a role, also from the users that have it.

        Raises:
            EtcdError: ERR_ROLE_NOT_FOUND, ERR_INVALID_AUTH_MGMT for root while authentication is enabled.
        """
        if self.enabled and name == ROOT:
            raise errors.ERR_INVALID_AUTH_MGMT
        self._roles.delete(key_of_name(self.known_role(name).name))
        for user in self.users():
            if raw_bytes(name) in user.roles:
                self._without_role(user, name)
        self._changed()
        self.on_narrowed()

    def grant_permission(self, name: str, permission: Permission) -> None:
        """Add a permission to a role, or change the type of an existing one for the same range.

        Permissions are sorted by key (``go_sort.py``). As in etcd, only the first permission of a key is
        compared. If a later one has the same range end, the role has two permissions for that range
        afterwards.

        Raises:
            EtcdError: ERR_ROLE_NOT_FOUND, ERR_INVALID_AUTH_MGMT for a range without keys.
        """
        if not is_valid_permission_range(*_keys_of(permission)):
            raise errors.ERR_INVALID_AUTH_MGMT
        role = self.known_role(name)
        permissions = role.keyPermission
        at = bisect_left(permissions, permission.key, key=_key_of)
        replaces = at < len(permissions) and _keys_of(permissions[at]) == _keys_of(permission)
        if replaces:
            permissions[at].permType = permission.permType
        elif len(permissions) + 1 < go_sort.STABLE_FROM:
            pairs = [(each.key, each) for each in (*permissions, permission)]
            go_sort.sort_appended(pairs)
            role = Role(name=role.name, keyPermission=[each for _, each in pairs])
        else:
            insort(permissions, permission, key=_key_of)
        self._put_role(role)
        self._changed()
        if replaces:
            self.on_narrowed()

    def revoke_permission(self, name: str, key: bytes, range_end: bytes) -> None:
        """Remove all permissions for exactly this range from a role.

        Raises:
            EtcdError: ERR_ROLE_NOT_FOUND, ERR_PERMISSION_NOT_GRANTED.
        """
        role = self.known_role(name)
        permissions = role.keyPermission
        begin, end = bisect_left(permissions, key, key=_key_of), bisect_right(permissions, key, key=_key_of)
        found = [at for at in range(begin, end) if permissions[at].range_end == range_end]
        if not found:
            raise errors.ERR_PERMISSION_NOT_GRANTED
        for at in reversed(found):
            del permissions[at]
        self._put_role(role)
        self._changed()
        self.on_narrowed()

    def _put_role(self, role: Role) -> None:
        self._roles.put(key_of_name(role.name), role.SerializeToString(deterministic=True))

    # --- what is permitted --------------------------------------------------------------------------------

    def _permissions_of(self, name: str) -> UserPermissions | None:
        access = self._permissions.get(name)
        if access is None:
            user = self.user(name)
            if user is None:
                return None
            names = frozenset(map(text, user.roles))
            access = self._by_roles.get(names)
            if access is None:
                readable, writable = self._granted(names, _READ_KINDS), self._granted(names, _WRITE_KINDS)
                access = self._by_roles[names] = UserPermissions(names, readable, writable)
            self._permissions[name] = access
        return access

    def readable_by(self, name: str) -> Coverage | None:
        """Return the keys that a user may read; None if the user does not exist."""
        access = self._permissions_of(name)
        if access is None:
            return None
        return _ALL_KEYS if access.is_root else access.readable

    def has_role(self, name: str, role: str) -> bool:
        access = self._permissions_of(name)
        return access is not None and role in access.roles

    def refuses_admin(self, identity: Identity) -> EtcdError | None:
        """Return why a user may not make calls that need the role root; None if the user may."""
        if not self.enabled:
            return None
        if not identity.username:
            return errors.ERR_USER_EMPTY()
        access = self._permissions_of(identity.username)
        if access is None:
            return errors.ERR_USER_NOT_FOUND()
        return None if access.is_root else errors.ERR_PERMISSION_DENIED()

    def _current_permissions(self, identity: Identity) -> UserPermissions | EtcdError:
        if not identity.revision:
            return errors.ERR_USER_EMPTY()
        if identity.revision < self.revision:
            return errors.ERR_AUTH_OLD_REVISION()
        access = self._permissions_of(identity.username)
        return errors.ERR_PERMISSION_DENIED() if access is None else access

    def refuses_read(self, identity: Identity, key: bytes, range_end: bytes = b"") -> EtcdError | None:
        if not self.enabled:
            return None
        access = self._current_permissions(identity)
        if not isinstance(access, UserPermissions):
            return access
        if access.is_root or self._covers(access, _READ_KINDS, key, range_end):
            return None
        return errors.ERR_PERMISSION_DENIED()

    def refuses_write(self, identity: Identity, key: bytes, range_end: bytes = b"") -> EtcdError | None:
        """Return why a user may not put a key or delete a range; None if the user may."""
        if not self.enabled:
            return None
        access = self._current_permissions(identity)
        if not isinstance(access, UserPermissions):
            return access
        if access.is_root or self._covers(access, _WRITE_KINDS, key, range_end):
            return None
        return errors.ERR_PERMISSION_DENIED()

    def _covers(self, access: UserPermissions, kinds: tuple[int, int], key: bytes, range_end: bytes) -> bool:
        permitted = access.readable if kinds == _READ_KINDS else access.writable
        if not range_end:
            return permitted.has(key)
        if key < range_end or range_end == OPEN_END:
            return permitted.covers(key, range_end)
        if not permitted.has(key):
            return False
        which = kinds, self._cluster_version()
        if which not in access.trees:
            ranges = filter(None, map(bounds_of, self._granted(access.roles, kinds)))
            access.trees[which] = SearchTree(ranges, sorts_ends=which[1] not in LENIENT_VERSIONS)
        return access.trees[which].finds(key, range_end)

    def _granted(self, roles: frozenset[str], kinds: tuple[int, int]) -> Iterator[Range]:
        """Yield the ranges of the roles' permissions, in the order in which etcd reads them."""
        for role in filter(None, map(self.role, sorted(roles, key=raw_bytes))):
            yield from [_keys_of(each) for each in role.keyPermission if each.permType in kinds]

    def refuses_keys(self, identity: Identity, keys: KeySet, *, write: bool) -> EtcdError | None:
        """Return why a user may not read or write one of the keys of a lease; None if the user may."""
        if not self.enabled or not keys:
            return None
        access = self._current_permissions(identity)
        if not isinstance(access, UserPermissions):
            return access
        if access.is_root or (access.writable if write else access.readable).has_all(keys):
            return None
        return errors.ERR_PERMISSION_DENIED()

    def check_invariants(self) -> None:
        """Assert the invariants of the module docstring; O(n)."""
        assert self.enabled == (self._auth.get(_ENABLED_KEY) == _ON), "enabled differs from the table"
        assert self.revision == int.from_bytes(self._auth.get(_REVISION_KEY) or b"", "big") > 0
        assert all(self.user(name) is not None for name in self._permissions), (
            "cached permissions of a user that does not exist"
        )
        for user in self.users():
            assert list(user.roles) == sorted(set(user.roles)), "roles must be sorted and unique"


def _name_of(record: User | Role) -> bytes:
    return record.name


def _key_of(permission: Permission) -> bytes:
    return permission.key


def _keys_of(permission: Permission) -> tuple[bytes, bytes]:
    return permission.key, permission.range_end


def check_name(name: str) -> None:
    """Check the length of a new name. Raises EtcdError: ERR_INVALID_AUTH_MGMT."""
    if len(raw_bytes(name)) > MAX_AUTH_NAME_BYTES:
        raise errors.ERR_INVALID_AUTH_MGMT


def _record[R: (User, Role)](table: BackendTable, name: str, kind: type[R]) -> R | None:
    value = table.get(key_of_name(raw_bytes(name))) if name else None
    return None if value is None else parse_from_go(kind, value)
