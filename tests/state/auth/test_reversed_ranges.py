"""Permission to read a range whose end is not after its key. etcd's answer depends on its search tree."""

from itertools import product
from random import Random
from typing import Final

import grpc
import pytest

from kvorum.state.auth.search_tree import SearchTree
from tests.conftest import StartMember
from tests.state.auth.users import AuthClient, Kind, Users
from tests.support import process
from tests.support.counting.work import count_lines
from tests.support.process import Member

KEYS: Final = [b"a", b"b", b"b\0", b"c", b"d", b"e", b"f", b"g", b"h"]
REVERSED: Final = [(key, end) for key, end in product(KEYS, KEYS) if end <= key]
KINDS: Final[tuple[Kind, ...]] = ("READ", "READ", "READWRITE", "WRITE")
USERS: Final = 6


def may_read(user: AuthClient, key: bytes, end: bytes) -> bool:
    try:
        user.range(key, end)
    except grpc.RpcError as error:
        if error.code() != grpc.StatusCode.PERMISSION_DENIED:
            raise
        return False
    return True


def permitted(member: Member, seed: int) -> dict[tuple[str, bytes, bytes], bool]:
    """Create users with random permissions. Return whether each may read each reversed range."""
    random = Random(seed)
    users = Users(member.endpoint)
    users.role("root")
    users.add("root", "root")
    for number in range(USERS):
        granted = [
            (random.choice(KINDS), begin, random.choice([b"", b"\0", *(end for end in KEYS if end > begin)]))
            for begin in random.sample(KEYS, len(KEYS))  # releases differ for ranges with the same first key
        ]
        users.role(f"first{number}", *granted[:4])
        users.role(f"second{number}", *granted[4:])
        users.add(f"user{number}", f"first{number}", f"second{number}")
    users.enable()
    found = {
        (f"user{number}", key, end): may_read(users.log_in(f"user{number}"), key, end)
        for number, (key, end) in product(range(USERS), REVERSED)
    }
    users.close()
    return found


@pytest.mark.parametrize("seed", range(2))
@pytest.mark.long
def test_reversed_ranges_are_permitted_as_in_etcd(start_member: StartMember, seed: int) -> None:
    """Members of both kinds in one cluster must agree about each transaction."""
    flags = ("--bcrypt-cost=4",)
    expected = permitted(start_member(process.etcd37(), flags=flags), seed)
    assert {True, False} == set(expected.values())
    assert permitted(start_member(process.kvorum(), flags=flags), seed) == expected


@pytest.mark.interpreted
def test_checks_among_many_permissions_are_short() -> None:
    """A transaction may contain a thousand such ranges. The range with the key is the last in the tree."""
    ranges = [(b"a", b"z"), *((b"b%04d" % at, b"b%04d\0" % at) for at in range(999))]
    tree = SearchTree(ranges, sorts_ends=True)
    assert tree.finds(b"y", b"x")
    assert count_lines(tree.finds, b"y", b"x") < 300
