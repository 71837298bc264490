"""Users, roles and permissions of the v2 API: their JSON, and how they are changed and checked.

None stands for Go's nil slice. Its JSON is ``null``, and etcd distinguishes it from an empty slice when it
checks whether an update changes anything. Source: etcd 3.4.23 ``v2auth/auth.go``.
"""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Final, final

from kvorum.api.v2_auth.errors import MessageError
from kvorum.api.v2_auth.go_json import field_of, strings_of, text_of
from kvorum.base.go_json import json_string

ROOT: Final = "root"
"""The administrator, and the role that allows everything."""
GUEST: Final = "guest"
"""The role of requests without a password."""

type Names = tuple[str, ...] | None


def auth_error(status: int, text: str) -> MessageError:
    """Return an error with etcd's prefix for authentication errors."""
    return MessageError(status, f"auth: {text}")


@final
@dataclass(frozen=True)
class Permissions:
    """Patterns of keys: a whole key, or a prefix followed by ``*``."""

    read: Names = None
    write: Names = None

    @property
    def is_empty(self) -> bool:
        return not self.read and not self.write

    def grant(self, more: Permissions) -> Permissions:
        """Return these permissions and ``more``. Raises MessageError if one exists already."""
        return Permissions(
            _with(self.read, more.read, "read permission"), _with(self.write, more.write, "write permission")
        )

    def revoke(self, less: Permissions) -> Permissions:
        """Return these permissions without ``less``. Missing ones are ignored."""
        return Permissions(_without(self.read, less.read), _without(self.write, less.write))

    def allow(self, key: str, *, write: bool, recursive: bool) -> bool:
        """Return whether a key, or all keys below it, may be read or written."""
        if key.startswith(self._prefixes[write]):
            return True
        return not recursive and key in ((self.write if write else self.read) or ())

    @cached_property
    def _prefixes(self) -> list[tuple[str, ...]]:
        """The prefixes to read, and those to write. A user may have 100,000 patterns."""
        both = self.read or (), self.write or ()
        return [tuple(pattern[:-1] for pattern in some if pattern.endswith("*")) for some in both]

    def to_json(self) -> str:
        return f'{{"kv":{{"read":{_json_names(self.read)},"write":{_json_names(self.write)}}}}}'

    @staticmethod
    def from_fields(value: object) -> Permissions | None:
        """Create permissions from parsed JSON. Returns None for null. Raises ValueError."""
        fields = field_of(value, "kv", Mapping)
        if value is None:
            return None
        return Permissions(strings_of(fields, "read"), strings_of(fields, "write"))


_ALL: Final = Permissions(("/*",), ("/*",))


@final
@dataclass(frozen=True)
class Role:
    """A role. ``grant`` and ``revoke`` are the changes that a request asks for."""

    name: str
    permissions: Permissions = Permissions()
    grant: Permissions | None = None
    revoke: Permissions | None = None

    def merged(self, change: Role) -> Role:
        """Return the role after a request's grants and revocations. Raises MessageError."""
        permissions = self.permissions
        if change.grant is not None:
            permissions = permissions.grant(change.grant)
        if change.revoke is not None:
            permissions = permissions.revoke(change.revoke)
        return Role(self.name, permissions)

    def allows(self, key: str, *, write: bool, recursive: bool) -> bool:
        return self.name == ROOT or self.permissions.allow(key, write=write, recursive=recursive)

    def to_json(self) -> str:
        grant = "" if self.grant is None else f',"grant":{self.grant.to_json()}'
        revoke = "" if self.revoke is None else f',"revoke":{self.revoke.to_json()}'
        return (
            f'{{"role":{json_string(self.name)},"permissions":{self.permissions.to_json()}{grant}{revoke}}}'
        )

    @staticmethod
    def from_fields(value: object) -> Role:
        """Create a role from parsed JSON. Raises ValueError."""
        return Role(
            text_of(value, "role"),
            Permissions.from_fields(field_of(value, "permissions", Mapping)) or Permissions(),
            Permissions.from_fields(field_of(value, "grant", Mapping)),
            Permissions.from_fields(field_of(value, "revoke", Mapping)),
        )


ROOT_ROLE: Final = Role(ROOT, _ALL)


@final
@dataclass(frozen=True)
class User:
    """A user. A stored ``password`` is a bcrypt hash. ``grant`` and ``revoke`` are requested changes."""

    name: str
    password: str = ""
    roles: Names = None
    grant: Names = None
    revoke: Names = None

    def as_stored(self) -> User:
        """Return the user with its effective roles: root always has the role root."""
        if self.name != ROOT or ROOT in (self.roles or ()):
            return self
        return replace(self, roles=(*(self.roles or ()), ROOT))

    def merged(self, change: User, password_hash: str) -> User:
        """Return the user after a request's grants and revocations, with the new hash unless that is empty.

        Raises:
            MessageError: a granted role exists already, or a revoked one is missing.
        """
        roles = set(self.roles or ())
        for name in change.grant or ():
            if name in roles:
                raise auth_error(409, f"Granting duplicate role {name} for user {change.name}")
            roles.add(name)
        for name in change.revoke or ():
            if name not in roles:
                raise auth_error(409, f"Revoking ungranted role {name} for user {change.name}")
            roles.discard(name)
        return User(self.name, password_hash or self.password, _in_order(roles))

    def to_json(self) -> str:
        password = f'"password":{json_string(self.password)},' if self.password else ""
        grant = f',"grant":{_json_names(self.grant)}' if self.grant else ""
        revoke = f',"revoke":{_json_names(self.revoke)}' if self.revoke else ""
        return (
            f'{{"user":{json_string(self.name)},{password}"roles":{_json_names(self.roles)}{grant}{revoke}}}'
        )

    @staticmethod
    def from_fields(value: object) -> User:
        """Create a user from parsed JSON. Raises ValueError."""
        return User(
            text_of(value, "user"),
            text_of(value, "password"),
            strings_of(value, "roles"),
            strings_of(value, "grant"),
            strings_of(value, "revoke"),
        )


def with_roles_json(user: User, roles: Iterable[Role]) -> Iterator[str]:
    """Yield the JSON of a user with its complete roles, with a piece for each role."""
    yield f'{{"user":{json_string(user.name)}'
    count = 0
    for count, role in enumerate(roles, 1):
        yield (',"roles":[' if count == 1 else ",") + role.to_json()
    yield "]}" if count else "}"


def _json_names(names: Names) -> str:
    return "null" if names is None else f"[{','.join(map(json_string, names))}]"


def _in_order(names: set[str]) -> tuple[str, ...]:
    """Return names sorted by their bytes, as Go sorts strings."""
    return tuple(sorted(names, key=lambda name: name.encode("utf-8", "surrogatepass")))


def _with(names: Names, more: Names, what: str) -> Names:
    known = set(names or ())
    for name in more or ():
        if name in known:
            raise auth_error(409, f"Granting duplicate {what} {name}")
        known.add(name)
    return _in_order(known)


def _without(names: Names, less: Names) -> Names:
    return _in_order(set(names or ()).difference(less or ()))
