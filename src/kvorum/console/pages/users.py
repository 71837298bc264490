"""Users, roles and permissions.

Each read of them is an entry in the Raft log. So the page has no stream, and reads only the part that it
shows. Names are bytes, as keys are, because etcd accepts names that are not UTF-8.
"""

from collections.abc import Iterable, Sequence
from functools import partial
from hashlib import sha256
from itertools import accumulate
from typing import Any, Final

from kvorum.base.golang import MAX_INT64
from kvorum.client import AsyncClient, AuthenticationError, EtcdError, KeyRange, PermissionDeniedError, prefix
from kvorum.console import limits
from kvorum.console.calls import Answer, ConsoleError, before_write, encode
from kvorum.console.clusters import PageCall
from kvorum.console.pages.members import locate
from kvorum.console.polling import read_each
from kvorum.diagnosis.top import ask_members
from kvorum.errors import ERR_AUTH_NOT_ENABLED, ERR_NOT_CAPABLE, ERR_ROLE_NOT_FOUND, ERR_USER_NOT_FOUND
from kvorum.proto import rpc_pb2 as pb
from kvorum.proto.go_strings import with_bytes

_ROOT: Final = b"root"
"""The role that permits everything. Users can have it even if it was never added."""
_NO_END: Final = b"\0"
_ACCESS: Final = ("read", "write", "readwrite")
"""By their numbers in the API."""
_NOTHING_TO_COMPARE: Final = "auth: authentication failed, password was given for no password user"


async def matrix(call: PageCall) -> Answer:
    """Return a part of the users, of the roles, and of the ranges in these roles.

    ``users_filter`` and ``users_start`` choose the users, and likewise for ``roles`` and ``ranges``. Each
    user and range has ``cells``, one for each role. Without the role root, a user gets only itself.
    """
    all_users, all_roles, may_change = await _visible_names(call)
    users, users_part = _part(call, "users", all_users, limits.USERS)
    roles, roles_part = _part(call, "roles", all_roles, limits.ROLES)
    granted = await read_each(partial(_roles_of, call.client), users)
    permissions = await read_each(partial(_permissions_of, call.client), roles)
    ranges, ranges_part = _part(call, "ranges", sorted(set().union(*permissions)), limits.RANGES)
    return {
        "is_enabled": await _is_enabled(call),
        "may_change": may_change,
        "parts": {"users": users_part, "roles": roles_part, "ranges": ranges_part},
        "roles": roles,
        "users": [
            {"name": user, "cells": [role in own for role in roles], "role_count": len(own)}
            for user, own in zip(users, granted, strict=True)
        ],
        "ranges": [_described(keys) | {"cells": [own.get(keys) for own in permissions]} for keys in ranges],
    }


async def _visible_names(call: PageCall) -> tuple[Sequence[bytes], Sequence[bytes], bool]:
    """Return the users and roles that the caller may see, and whether it may change them."""
    try:
        users = (await _ask(call.client, "UserList")).users
    except PermissionDeniedError:
        if not (own := call.user.account.encode()):
            raise
        return [own], await _roles_of(call.client, own), False
    roles = (await _ask(call.client, "RoleList")).roles
    return users, [_ROOT, *(role for role in roles if role != _ROOT)], True


def _part[Item: (bytes, KeyRange)](
    call: PageCall, kind: str, items: Sequence[Item], size: int
) -> tuple[list[Item], Answer]:
    """Return the items that a call chooses, and their position among all that pass its filter."""
    wanted = call.data(f"{kind}_filter", b"")
    passing = [item for item in items if wanted in _bytes_of(item)[0]]
    start = call.number(f"{kind}_start", 0, MAX_INT64) if f"{kind}_start" in call else 0
    start = start if start < len(passing) else 0
    chosen = passing[start : start + size]
    sizes = accumulate(sum(map(len, _bytes_of(item))) for item in chosen)
    del chosen[1 + sum(total < limits.PAGE_BYTES for total in sizes) :]
    return chosen, {"start": start, "count": len(chosen), "size": size, "total": len(passing)}


def _bytes_of(item: bytes | KeyRange) -> Sequence[bytes]:
    return [item] if isinstance(item, bytes) else item


async def _is_enabled(call: PageCall) -> bool:
    """Return whether the members check permissions.

    AuthStatus cannot be used: etcd 3.5 puts it into the log, and members of 3.4 panic at that entry. So the
    console reads without a user. If that works, a certificate may name one, and an empty login decides.
    """
    anonymous = call.cluster.logins.find(None).client
    try:
        await anonymous.count(b"\0", serializable=True)
        await anonymous.call(
            "Auth/Authenticate", pb.AuthenticateRequest(), pb.AuthenticateResponse, repeatable=True
        )
    except AuthenticationError, PermissionDeniedError:
        return True
    except EtcdError as error:
        if error.message != ERR_AUTH_NOT_ENABLED.message:
            raise
    return False


async def locked_out(call: PageCall) -> Answer:
    """Return the ``certificates`` of connected and recent clients that ``auth enable`` would lock out.

    Each has a ``name`` and a ``reason``: ``no_user``, ``no_roles``, or ``not_used`` if its member lacks
    ``--client-cert-auth``. ``unchecked`` counts further certificates. ``silent`` are the members that have
    not named theirs. ``root_has_certificate`` is true if a certificate is known to name root.
    """
    reports = await ask_members(call.client, await locate(call))
    is_used: dict[bytes, bool] = {}
    for _, answer in reports.answers:
        for name in answer.certificates:
            is_used[name] = is_used.get(name, True) and answer.certificates_name_users
    names = sorted(is_used)[: limits.LOCKED_OUT]
    users = set((await _ask(call.client, "UserList")).users) if names else set()

    async def reason_of(name: bytes) -> str:
        if not is_used[name]:
            return "not_used"
        if name not in users:
            return "no_user"
        return "" if await _roles_of(call.client, name) else "no_roles"

    reasons = zip(names, await read_each(reason_of, names), strict=True)
    return {
        "certificates": [{"name": name, "reason": reason} for name, reason in reasons if reason],
        "unchecked": len(is_used) - len(names),
        "root_has_certificate": is_used.get(_ROOT, False),
        "silent": [name for name, _ in reports.problems],
    }


async def check(call: PageCall) -> Answer:
    """Return the first permissions that let ``user`` read and write ``key`` while authentication is on."""
    key = call.key()
    roles = (await _ask(call.client, "UserGet", name=_name(call, "user"))).roles
    if _ROOT in roles:
        return {access: [{"role": _ROOT} | _described(prefix(b""))] for access in ("read", "write")}
    if len(roles) > limits.CHECKED_ROLES:
        raise ConsoleError("invalid", f"the user has more than {limits.CHECKED_ROLES} roles")
    reasons: Answer = {"read": [], "write": []}
    for role in roles:
        for keys, granted in (await _permissions_of(call.client, role)).items():
            for access, found in reasons.items():
                if access in granted and _covers(keys, key) and len(found) < limits.REASONS:
                    found.append({"role": role} | _described(keys))
    return reasons


def _covers(keys: KeyRange, key: bytes) -> bool:
    """Return whether a permission includes a key. For etcd, an empty start comes after all keys."""
    if not keys.end:
        return key == keys.start
    return b"" < keys.start <= key and (keys.end == _NO_END or key < keys.end)


def _described(keys: KeyRange) -> Answer:
    kinds = {
        prefix(keys.start): "prefix",
        (keys.start, b""): "key",
        (keys.start, _NO_END): "from",
        prefix(b""): "all",
    }
    return {"start": keys.start, "end": keys.end, "kind": kinds.get(keys, "range")}


# --- changes ------------------------------------------------------------------------------------------------


async def preview(call: PageCall) -> Answer:
    """Return what the call named ``change`` would take away. That call needs the ``digest`` as ``shown``.

    ``ranges`` are the first permissions that change, each with its access ``before`` and ``after``, and
    ``more`` counts the others. For ``set_permission``, the page knows the new access. ``users`` are the first
    of the ``user_count`` users of a role that is deleted. The count is null if the cluster has too many.
    """
    changes = ("set_permission", "revoke_role", "delete_user", "delete_role")
    return await _effect(call, call.choice("change", changes))


async def _effect(call: PageCall, change: str) -> Answer:
    client, after = call.client, {}
    users: list[bytes] | None = []
    if change == "set_permission":
        keys = _range(call)
        before = {keys: (await _permissions_of(client, _name(call, "role"))).get(keys, "none")}
    elif change == "delete_role":
        role = _name(call, "role")
        users, before = await _users_of(client, role), await _permissions_of(client, role)
    else:
        roles = (await _ask(client, "UserGet", name=_name(call, "user"))).roles
        if len(roles) > limits.CHECKED_ROLES:
            raise ConsoleError("invalid", f"the user has more than {limits.CHECKED_ROLES} roles")
        granted = dict(zip(roles, await read_each(partial(_permissions_of, client), roles), strict=True))
        if _ROOT in granted:
            granted[_ROOT] = {prefix(b""): "readwrite"}
        before = _combined(one for own in granted.values() for one in own.items())
        if change == "revoke_role":
            granted.pop(_name(call, "role"), None)
            after = _combined(one for own in granted.values() for one in own.items())
    ranges = [
        _described(keys) | {"before": access, "after": after.get(keys, "none")}
        for keys, access in sorted(before.items())
        if after.get(keys) != access
    ]
    return {
        "ranges": ranges[: limits.RANGES],
        "more": len(ranges[limits.RANGES :]),
        "users": (users or [])[: limits.USERS],
        "user_count": None if users is None else len(users),
        "digest": sha256(encode({"ranges": ranges, "users": users})).hexdigest(),
    }


async def _check_shown(call: PageCall, change: str) -> None:
    """Refuse a change unless its effect is the one of the preview. The API cannot do both in one step."""
    with before_write():
        if (await _effect(call, change))["digest"] != call.text("shown"):
            raise ConsoleError("outdated", "the roles or permissions have changed")


async def add_user(call: PageCall) -> None:
    """Add ``user`` with ``password``. Without that field, only a certificate can name the user."""
    name, password = _new_name(call, "user"), _password(call) if "password" in call else b""
    await _ask(call.client, "UserAdd", name=name, password=password, options={"no_password": not password})


async def delete_user(call: PageCall) -> None:
    await _check_shown(call, "delete_user")
    await _ask(call.client, "UserDelete", name=_name(call, "user"))


async def change_password(call: PageCall) -> None:
    """Give ``user`` a new ``password``, and make sure that it counts.

    For a user that was added without a password, etcd ignores the change and reports success.
    """
    name, password = _name(call, "user"), _password(call)
    with before_write():
        is_enabled = await _is_enabled(call)
        if not is_enabled and any(
            one.status and one.status.version[:4] == "3.4." for one in await locate(call)
        ):
            raise ConsoleError(
                "refused",
                "while authentication is off, etcd 3.4 does not tell whether a new password counts;"
                " delete the user and add it again",
            )
    counts = is_enabled or await _reads_passwords(call.client, name)
    await _ask(call.client, "UserChangePassword", name=name, password=password)
    if not counts or (is_enabled and not await _can_log_in(call, name, password)):
        raise ConsoleError(
            "refused", "the user was added without a password and cannot get one; delete it and add it again"
        )


async def _reads_passwords(client: AsyncClient, user: bytes) -> bool:
    """Return whether a user has a password, while authentication is off.

    The API does not say so. But since 3.5, etcd refuses a malformed hash for exactly those users.
    """
    try:
        await _ask(client, "UserChangePassword", name=user, hashedPassword=b"?")
    except EtcdError as error:
        if error.message not in (_NOTHING_TO_COMPARE, ERR_NOT_CAPABLE.message):  # Kvorum checks by itself
            raise
        return True
    return False


async def _can_log_in(call: PageCall, user: bytes, password: bytes) -> bool:
    request = with_bytes(pb.AuthenticateRequest)(name=user, password=password)
    anonymous = call.cluster.logins.find(None).client
    try:
        await anonymous.call("Auth/Authenticate", request, pb.AuthenticateResponse, repeatable=True)
    except EtcdError as error:
        if isinstance(error, AuthenticationError) or error.message == _NOTHING_TO_COMPARE:
            return False
        raise ConsoleError("uncertain", f"the new password could not be tried: {error.message}") from None
    return True


async def add_role(call: PageCall) -> None:
    await _ask(call.client, "RoleAdd", name=_new_name(call, "role"))


async def delete_role(call: PageCall) -> None:
    await _check_shown(call, "delete_role")
    await _ask(call.client, "RoleDelete", role=_name(call, "role"))


async def grant_role(call: PageCall) -> None:
    await _ask(call.client, "UserGrantRole", user=_name(call, "user"), role=_name(call, "role"))


async def revoke_role(call: PageCall) -> None:
    await _check_shown(call, "revoke_role")
    await _ask(call.client, "UserRevokeRole", name=_name(call, "user"), role=_name(call, "role"))


async def set_permission(call: PageCall) -> None:
    """Set the ``access`` of ``role`` to a range, which has the fields that ``matrix`` returns.

    A grant replaces only the first permission with the same start. If there are several, the old permission
    is revoked first, or it would stay beside the new one.
    """
    role, access, keys = _name(call, "role"), call.choice("access", ("none", *_ACCESS)), _range(call)
    if access != "none" and not (keys.start and _covers(keys, keys.start)):  # releases differ in the result
        raise ConsoleError("invalid", "the range contains no key")
    with before_write():
        granted = (await _ask(call.client, "RoleGet", role=role)).perm
    await _check_shown(call, "set_permission")
    ends = [one.range_end for one in granted if one.key == keys.start]
    if revokes := keys.end in ends and (access == "none" or len(ends) > 1):
        await _ask(call.client, "RoleRevokePermission", role=role, key=keys.start, range_end=keys.end)
    if access != "none":
        permission = {"permType": _ACCESS.index(access), "key": keys.start, "range_end": keys.end}
        try:
            await _ask(call.client, "RoleGrantPermission", name=role, perm=permission)
        except EtcdError as error:
            if not revokes:
                raise
            message = f"the old permission is revoked, but the new one is not confirmed: {error.message}"
            raise ConsoleError("uncertain", message) from None


def _range(call: PageCall) -> KeyRange:
    start = call.data("start")
    ends = {"key": b"", "prefix": prefix(start).end, "from": _NO_END, "range": call.data("end", b"")}
    kind = call.choice("kind", ("all", *ends))
    return prefix(b"") if kind == "all" else KeyRange(start, ends[kind])


def _name(call: PageCall, field: str) -> bytes:
    if not (name := call.data(field)):
        raise ConsoleError("invalid", f"the name of the {field} is empty")
    return name


def _new_name(call: PageCall, field: str) -> bytes:
    name = _name(call, field)
    if len(name) > limits.NEW_NAME_BYTES or name.decode(errors="ignore").encode() != name:
        raise ConsoleError("invalid", f"a name must be UTF-8, and have at most {limits.NEW_NAME_BYTES} bytes")
    return name


def _password(call: PageCall) -> bytes:
    if not (password := call.text("password")):
        raise ConsoleError("invalid", "the password is empty")
    return password.encode()


# --- the Auth service ---------------------------------------------------------------------------------------


async def _ask(client: AsyncClient, method: str, **fields: object) -> Any:
    """Call a method of the Auth service, with bytes in place of strings."""
    request, response = (with_bytes(getattr(pb, f"Auth{method}{kind}")) for kind in ("Request", "Response"))
    only_reads = method.endswith(("Get", "List"))
    return await client.call(f"Auth/{method}", request(**fields), response, repeatable=only_reads)


async def _roles_of(client: AsyncClient, user: bytes) -> Sequence[bytes]:
    """Return the roles of a user, which may have been deleted meanwhile."""
    try:
        return list((await _ask(client, "UserGet", name=user)).roles)
    except EtcdError as error:
        if error.message != ERR_USER_NOT_FOUND.message:
            raise
        return ()


async def _users_of(client: AsyncClient, role: bytes) -> list[bytes] | None:
    """Return the users that have a role, or None if there are too many to ask for each."""
    users = (await _ask(client, "UserList")).users
    if len(users) > limits.CHECKED_ROLES:
        return None
    granted = await read_each(partial(_roles_of, client), users)
    return [user for user, roles in zip(users, granted, strict=True) if role in roles]


async def _permissions_of(client: AsyncClient, role: bytes) -> dict[KeyRange, str]:
    try:
        permissions = () if role == _ROOT else (await _ask(client, "RoleGet", role=role)).perm
    except EtcdError as error:
        if error.message != ERR_ROLE_NOT_FOUND.message:
            raise
        return {}
    known = (one for one in permissions if one.permType in range(len(_ACCESS)))  # members store any number
    return _combined((KeyRange(one.key, one.range_end), _ACCESS[one.permType]) for one in known)


def _combined(permissions: Iterable[tuple[KeyRange, str]]) -> dict[KeyRange, str]:
    """Return the access to each range. Several permissions for one range add up."""
    found: dict[KeyRange, str] = {}
    for keys, access in permissions:
        found[keys] = access if found.get(keys, access) == access else "readwrite"
    return found
