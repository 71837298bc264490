"""A model of users and roles, which decides the log entries that are rejected because of missing permissions.

Part of the model (``model.py``). It imports nothing from ``auth`` or ``apply``.
"""

from typing import Any, Final, NamedTuple, final

from kvorum.proto.auth_pb2 import Permission
from kvorum.proto.raft_internal_pb2 import InternalRaftRequest
from kvorum.proto.rpc_pb2 import TxnRequest
from kvorum.sim.checkers.model import RefusedError

USER_EMPTY: Final = "etcdserver: user name is empty"
USER_EXISTS: Final = "etcdserver: user name already exists"
USER_NOT_FOUND: Final = "etcdserver: user name not found"
ROLE_EXISTS: Final = "etcdserver: role name already exists"
ROLE_NOT_FOUND: Final = "etcdserver: role name not found"
ROLE_NOT_GRANTED: Final = "etcdserver: role is not granted to the user"
DENIED: Final = "etcdserver: permission denied"
OLD_REVISION: Final = "etcdserver: revision of auth store is old"
NOT_ENABLED: Final = "etcdserver: authentication is not enabled"

ROOT: Final = "root"
Keys = tuple[bytes, bytes]


class Access(NamedTuple):
    """Whether authentication is enabled, and the roles of each user, between two changes."""

    enabled: bool
    roles: dict[str, frozenset[str]]


@final
class Users:
    """Users with their roles, and roles with the key ranges that they may read and write."""

    def __init__(self) -> None:
        self.enabled = False
        self.revision = 1
        self.history: Final = [Access(False, {})]
        """The access after each request about users, oldest first."""
        self._users: Final[dict[str, set[str]]] = {}
        self._roles: Final[dict[str, dict[Keys, int]]] = {}
        self._changes: Final = {
            "auth_user_add": self._add_user,
            "auth_user_change_password": self._change_password,
            "auth_user_grant_role": self._grant_role,
            "auth_user_revoke_role": self._revoke_role,
            "auth_role_add": self._add_role,
            "auth_role_grant_permission": self._grant_permission,
        }

    def check(self, kind: str, request: InternalRaftRequest, keys_of_lease: list[bytes]) -> None:
        """Raise RefusedError if the user of this entry lacks the permission for it."""
        if not self.enabled:
            return
        who = request.header.username
        if kind in self._changes or kind in ("auth_enable", "auth_disable"):
            if not who:
                raise RefusedError(USER_EMPTY)
            if who not in self._users:
                raise RefusedError(USER_NOT_FOUND)
            if ROOT not in self._users[who]:
                raise RefusedError(DENIED)
            return
        writes, reads = _touched(kind, getattr(request, kind), keys_of_lease)
        if (not writes and not reads) or (kind == "lease_revoke" and ROOT in self._users.get(who, ())):
            return
        if not request.header.auth_revision:
            raise RefusedError(USER_EMPTY)
        if request.header.auth_revision < self.revision:
            raise RefusedError(OLD_REVISION)
        if ROOT in self._users.get(who, ()):
            return
        written = all(self._may(who, keys, Permission.Type.WRITE) for keys in writes)
        if not written or not all(self._may(who, keys, Permission.Type.READ) for keys in reads):
            raise RefusedError(DENIED)

    def _may(self, who: str, keys: Keys, kind: int) -> bool:
        """Return whether one permission covers all of these keys. The workload grants no adjacent ranges."""
        for role in self._users.get(who, ()):
            for granted, permitted in self._roles.get(role, {}).items():
                if permitted in (kind, Permission.Type.READWRITE) and _covers(granted, keys):
                    return True
        return False

    def apply(self, kind: str, request: Any) -> bool:
        """Apply a request about users. Returns False for any other request."""
        change = self._changes.get(kind)
        if change is not None:
            if change(request):
                self.revision += 1
        elif kind == "auth_enable":
            if ROOT not in self._users:
                raise RefusedError("etcdserver: root user does not exist")
            if ROOT not in self._users[ROOT]:
                raise RefusedError("etcdserver: root user does not have root role")
            self.enabled = True
        elif kind == "auth_disable":
            self.revision += self.enabled
            self.enabled = False
        elif kind == "authenticate":
            if not self.enabled:
                raise RefusedError(NOT_ENABLED)
        else:
            return False
        roles = {user: frozenset(granted) for user, granted in self._users.items()}
        self.history.append(Access(self.enabled, roles))
        return True

    def _add_user(self, request: Any) -> bool:
        if request.name in self._users:
            raise RefusedError(USER_EXISTS)
        self._users[request.name] = set()
        return True

    def _known(self, user: str) -> set[str]:
        if user not in self._users:
            raise RefusedError(USER_NOT_FOUND)
        return self._users[user]

    def _change_password(self, request: Any) -> bool:
        self._known(request.name)
        return True

    def _grant_role(self, request: Any) -> bool:
        roles = self._known(request.user)
        if request.role != ROOT and request.role not in self._roles:
            raise RefusedError(ROLE_NOT_FOUND)
        if request.role in roles:
            return False
        roles.add(request.role)
        return True

    def _revoke_role(self, request: Any) -> bool:
        roles = self._known(request.name)
        if request.role not in roles:
            raise RefusedError(ROLE_NOT_GRANTED)
        roles.remove(request.role)
        return True

    def _add_role(self, request: Any) -> bool:
        if request.name in self._roles:
            raise RefusedError(ROLE_EXISTS)
        self._roles[request.name] = {}
        return True

    def _grant_permission(self, request: Any) -> bool:
        if request.name not in self._roles:
            raise RefusedError(ROLE_NOT_FOUND)
        self._roles[request.name][request.perm.key, request.perm.range_end] = int(request.perm.permType)
        return True


def _covers(granted: Keys, keys: Keys) -> bool:
    (start, end), (key, key_end) = granted, keys
    if not end:
        return not key_end and key == start
    if key_end == b"\0":
        return end == b"\0" and key >= start
    return key >= start and (end == b"\0" or (key_end <= end if key_end else key < end))


def _touched(kind: str, request: Any, keys_of_lease: list[bytes]) -> tuple[list[Keys], list[Keys]]:
    """Return the ranges that a request writes, and those that it reads."""
    if kind == "put":
        own = (request.key, b"")
        return [own, *((key, b"") for key in keys_of_lease)], [own] if request.prev_kv else []
    if kind == "delete_range":
        own = (request.key, request.range_end)
        return [own], [own] if request.prev_kv else []
    if kind == "range":
        return [], [(request.key, request.range_end)]
    if kind == "txn":
        return _touched_by_txn(request)
    if kind == "lease_revoke":
        return [(key, b"") for key in keys_of_lease], []
    return [], []


def _touched_by_txn(request: TxnRequest) -> tuple[list[Keys], list[Keys]]:
    writes: list[Keys] = []
    reads = [(compare.key, compare.range_end) for compare in request.compare]
    for op in (*request.success, *request.failure):
        name = op.WhichOneof("request") or ""
        inner_writes, inner_reads = _touched(name.removeprefix("request_"), getattr(op, name), [])
        writes += inner_writes
        reads += inner_reads
    return writes, reads
