"""The order of a role's permissions for the same key, which decides what later requests change."""

from random import Random
from typing import Any, Final

import pytest

from kvorum.proto.auth_pb2 import Permission
from tests.conftest import StartMember
from tests.state.auth.users import Users
from tests.support import process
from tests.support.process import Member

pytestmark = pytest.mark.long

GRANTS: Final = 60
KEYS: Final = (1, 2, 3, 7, 20)
KINDS: Final = (Permission.Type.READ, Permission.Type.WRITE)


def granted(member: Member, keys: int) -> list[Any]:
    """Grant a role random permissions for a few keys, and return those that it has after each of them."""
    random = Random(keys)
    role = f"r{keys}"
    users = Users(member.endpoint)
    users.role(role)
    found = []
    for number in range(GRANTS):
        key = b"%d" % random.randrange(keys)
        permission = Permission(key=key, range_end=b"x%d" % (number * 7 % 50), permType=random.choice(KINDS))
        users.anonymous.auth("RoleGrantPermission", name=role, perm=permission)
        found.append(list(users.anonymous.auth("RoleGet", role=role).perm))
    users.close()
    return found


def test_permissions_have_the_same_order_as_in_etcd(start_member: StartMember) -> None:
    etcd, kvorum = start_member(process.etcd37()), start_member(process.kvorum())
    for keys in KEYS:
        assert granted(kvorum, keys) == granted(etcd, keys)
