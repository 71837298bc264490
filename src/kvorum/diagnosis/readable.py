"""The parts of a range that a user may read. Members refuse a read that goes beyond them."""

from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

lazy from cryptography import x509

from kvorum.base.golang import MAX_INT64
from kvorum.client import AsyncClient, EtcdError, FutureRevisionError, KeyRange, PermissionDeniedError
from kvorum.errors import ERR_ROLE_NOT_FOUND, ERR_USER_NOT_FOUND

NO_END: Final = b"\0"


def certificate_user(path: str) -> str:
    """Return the user that a certificate names, or nothing."""
    if not path:
        return ""
    try:
        subject = x509.load_pem_x509_certificate(Path(path).read_bytes()).subject
        return str(subject.get_attributes_for_oid(x509.NameOID.COMMON_NAME)[-1].value)
    except OSError, ValueError, IndexError:
        return ""


async def permitted_ranges(client: AsyncClient, user: str, access: str = "read") -> list[KeyRange]:
    """Return the ranges that the roles of the client's user may read, or "write", in order."""
    ranges: dict[KeyRange, None] = {}
    try:
        roles = await client.users.roles(user) if user else []
    except EtcdError as error:
        if error.message != ERR_USER_NOT_FOUND.message:  # a certificate may have any name
            raise
        return []
    for role in roles:
        try:
            permissions = await client.roles.permissions(role)
        except EtcdError as error:
            # Either the role was deleted meanwhile, or the user has lost it.
            if isinstance(error, PermissionDeniedError) or error.message == ERR_ROLE_NOT_FOUND.message:
                continue
            raise
        ranges |= {KeyRange(one.start, one.end): None for one in permissions if access in one.access}
    return sorted(ranges)


async def readable_parts(client: AsyncClient, user: str, keys: KeyRange) -> list[KeyRange]:
    """Return the parts of a range that the client's user may read, in order and without overlaps.

    Raises:
        PermissionDeniedError: There is no such part.
    """
    try:
        # A member checks the permission first. It does not count the keys of a future revision.
        with suppress(FutureRevisionError):
            await client.count(keys, revision=MAX_INT64, serializable=True)
    except PermissionDeniedError:
        parts = intersection(keys, await permitted_ranges(client, user))
        if not parts:
            raise
        return parts
    return [keys]


def intersection(keys: KeyRange, permitted: Sequence[KeyRange]) -> list[KeyRange]:
    """Return the parts of ``keys`` that are in the sorted ranges ``permitted``."""
    parts: list[KeyRange] = []
    reached = keys.start
    for one in permitted:
        start = max(reached, one.start)
        end = min({keys.end, one.end or one.start + b"\0"} - {NO_END}, default=NO_END)
        if end == NO_END:
            return [*parts, KeyRange(start, end)]
        if start < end:
            parts.append(KeyRange(start, end if one.end else b""))
            reached = end
    return parts
