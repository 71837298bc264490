"""The auth store compared with a simple model: errors, revisions, permissions; and etcd's encoding."""

from itertools import pairwise
from typing import Any, Final

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, rule

from kvorum import errors
from kvorum.base.keyset import KeySet
from kvorum.errors import EtcdError
from kvorum.proto.auth_pb2 import Permission, Role, User, UserAddOptions
from kvorum.proto.go_strings import text
from kvorum.state.auth.coverage import Coverage
from kvorum.state.auth.identity import ANONYMOUS, Identity
from kvorum.state.auth.store import AuthStore
from kvorum.storage.snapshot.schema import from_etcd, to_etcd
from tests.state.auth import model
from tests.support.counting.work import count_lines
from tests.support.examples import examples
from tests.support.tables import MemoryTables

WRITE: Final = Permission.Type.WRITE
KEYS: Final = st.sampled_from([b"", b"\0", b"a", b"aa", b"b", b"b\0", b"c", b"d", b"\xff"])
ENDS: Final = st.sampled_from([b"", b"\0", b"a", b"ab", b"b", b"b\0\0", b"c", b"d", b"e", b"\xff\xff"])
RANGES: Final = st.lists(st.tuples(KEYS, ENDS), max_size=6)


@given(RANGES, KEYS.filter(bool), ENDS)
@settings(max_examples=examples(300))
def test_coverage_equals_that_of_the_single_ranges(
    granted: list[tuple[bytes, bytes]], key: bytes, end: bytes
) -> None:
    coverage = Coverage(granted)
    assert coverage.has(key) == model.covered_points(granted, key)
    assert coverage.covers(key, end or key + b"\0") == model.covers(granted, key, end)
    merged = list(zip(coverage._begins, coverage._ends, strict=True))
    assert all(not one[1] or one[0] < one[1] for one in merged)
    assert all(one[1] and one[1] < other[0] for one, other in pairwise(merged))


@given(RANGES, st.sets(KEYS.filter(bool)))
@settings(max_examples=examples(300))
def test_coverage_has_all_keys_of_a_set_if_it_has_each(
    granted: list[tuple[bytes, bytes]], keys: set[bytes]
) -> None:
    coverage = Coverage(granted)
    assert coverage.has_all(KeySet.of(keys)) == all(map(coverage.has, keys))


USERS: Final = st.sampled_from(["root", "alice", "bob", "Ünï", ""])
ROLES: Final = st.sampled_from(["root", "r", "s", "t", ""])


class AgainstTheModel(RuleBasedStateMachine):
    def __init__(self) -> None:
        super().__init__()
        self.tables = MemoryTables()
        self.store = AuthStore(self.tables)
        self.model = model.Model()

    def same(self, expected: EtcdError | None, change: Any, *arguments: Any) -> None:
        if expected is None:
            change(*arguments)
            return
        with pytest.raises(EtcdError) as refused:
            change(*arguments)
        assert refused.value == expected

    @rule(name=USERS, password=st.sampled_from([None, b"h"]))
    def add_user(self, name: str, password: bytes | None) -> None:
        options = UserAddOptions(no_password=password is None)
        expected = self.model.add_user(name, password)
        self.same(expected, self.store.add_user, name, password or b"", options)

    @rule(name=USERS)
    def delete_user(self, name: str) -> None:
        self.same(self.model.delete_user(name), self.store.delete_user, name)

    @rule(name=USERS, role=ROLES)
    def grant_role(self, name: str, role: str) -> None:
        self.same(self.model.grant_role(name, role), self.store.grant_role, name, role)

    @rule(name=USERS, role=ROLES)
    def revoke_role(self, name: str, role: str) -> None:
        self.same(self.model.revoke_role(name, role), self.store.revoke_role, name, role)

    @rule(name=USERS)
    def change_password(self, name: str) -> None:
        self.same(self.model.change_password(name, b"n"), self.store.change_password, name, b"n")

    @rule(name=ROLES)
    def add_role(self, name: str) -> None:
        self.same(self.model.add_role(name), self.store.add_role, name)

    @rule(name=ROLES)
    def delete_role(self, name: str) -> None:
        self.same(self.model.delete_role(name), self.store.delete_role, name)

    @rule(name=ROLES, kind=st.sampled_from([0, 1, 2]), key=KEYS, end=ENDS)
    def grant_permission(self, name: str, kind: int, key: bytes, end: bytes) -> None:
        permission = Permission(permType=Permission.Type.Name(kind), key=key, range_end=end)
        expected = self.model.grant_permission(name, (kind, key, end))
        self.same(expected, self.store.grant_permission, name, permission)

    @rule(name=ROLES, key=KEYS, end=ENDS)
    def revoke_permission(self, name: str, key: bytes, end: bytes) -> None:
        expected = self.model.revoke_permission(name, key, end)
        self.same(expected, self.store.revoke_permission, name, key, end)

    @rule(name=USERS)
    def look(self, name: str) -> None:
        """Let the store compute the user's permissions, so that later changes have to update them."""
        assert not self.store.has_role(name, "unknown")

    @rule()
    def enable(self) -> None:
        self.same(self.model.enable(), self.store.enable)

    @rule()
    def disable(self) -> None:
        self.model.disable()
        self.store.disable()

    @rule()
    def reload(self) -> None:
        self.store.reload()

    @rule(name=USERS, key=KEYS.filter(bool), end=ENDS, old=st.booleans())
    def ask(self, name: str, key: bytes, end: bytes, old: bool) -> None:
        who = Identity(name, self.model.revision - old)
        assert self.store.refuses_admin(who) == self.model.admin(name)
        for asked, may in (
            (self.store.refuses_read, self.model.may_read),
            (self.store.refuses_write, self.model.may_write),
        ):
            refused = asked(who, key, end)
            if not self.model.enabled:
                assert refused is None
            elif old:
                assert refused in (errors.ERR_AUTH_OLD_REVISION(), errors.ERR_USER_EMPTY())
            else:
                assert refused == (None if may(name, key, end) else errors.ERR_PERMISSION_DENIED())

    @invariant()
    def alike(self) -> None:
        self.store.check_invariants()
        assert self.store.revision == self.model.revision
        assert self.store.enabled == self.model.enabled
        assert {
            user.name.decode(): {role.decode() for role in user.roles} for user in self.store.users()
        } == {name: user.roles for name, user in self.model.users.items()}
        assert {
            role.name.decode(): [
                (int(each.permType), each.key, each.range_end) for each in role.keyPermission
            ]
            for role in self.store.roles()
        } == self.model.roles


TestAgainstTheModel = AgainstTheModel.TestCase
TestAgainstTheModel.settings = settings(max_examples=examples(60), stateful_step_count=30)


@pytest.mark.interpreted
def test_adjacent_ranges_of_two_roles_are_merged_once() -> None:
    """One role has every even range and the other every odd one. The users may read them all together."""
    tables = MemoryTables()
    store = enabled(tables)
    for role in range(2):
        store.add_role(f"{role}")
        permissions = [
            Permission(permType=WRITE, key=b"%06d" % number, range_end=b"%06d" % (number + 1))
            for number in range(role, 1000, 2)
        ]
        record = Role(name=b"%d" % role, keyPermission=permissions)
        tables.table(b"authRoles").put(b"%d" % role, record.SerializeToString())
    users = [f"user {number}" for number in range(20)]
    for user in users:
        store.add_user(user, b"", None)
        store.grant_role(user, "0")
        store.grant_role(user, "1")

    def check(user: str) -> None:
        who = Identity(user, store.revision)
        assert store.refuses_write(who, b"000000", b"001000") is None
        assert store.refuses_write(who, b"000000", b"001001") is not None

    first, *others = (count_lines(check, user) for user in users)
    assert first < 50 * 1000
    assert max(others) < 300


def test_requests_without_a_user_are_rejected_once_enabled() -> None:
    store = enabled()
    assert store.refuses_admin(ANONYMOUS) == errors.ERR_USER_EMPTY()
    assert store.refuses_read(ANONYMOUS, b"k") == errors.ERR_USER_EMPTY()
    assert store.refuses_write(ANONYMOUS, b"k") == errors.ERR_USER_EMPTY()
    assert store.refuses_admin(Identity("gone", 5)) == errors.ERR_USER_NOT_FOUND()
    assert store.refuses_read(Identity("gone", 5), b"k") == errors.ERR_PERMISSION_DENIED()


def enabled(tables: MemoryTables | None = None) -> AuthStore:
    store = AuthStore(tables or MemoryTables())
    store.add_user("root", b"$2a$", None)
    store.grant_role("root", "root")
    store.enable()
    return store


def test_the_tables_equal_etcds() -> None:
    tables = MemoryTables()
    store = enabled(tables)
    store.add_role("r")
    store.grant_permission("r", Permission(permType=Permission.Type.READWRITE, key=b"a", range_end=b"b"))
    assert tables.table(b"auth").records == {
        b"authEnabled": b"\x01",
        b"authRevision": (5).to_bytes(8, "big"),
    }
    root = User(name=b"root", password=b"$2a$", roles=[b"root"])
    root.options.SetInParent()
    assert tables.table(b"authUsers").records == {b"root": root.SerializeToString()}
    permission = Permission(permType=Permission.Type.READWRITE, key=b"a", range_end=b"b")
    role = Role(name=b"r", keyPermission=[permission])
    assert tables.table(b"authRoles").records == {b"r": role.SerializeToString()}
    store.disable()
    assert tables.table(b"auth").records[b"authEnabled"] == b"\0"


def test_the_password_of_a_user_without_options_can_be_changed() -> None:
    tables = MemoryTables()
    tables.table(b"authUsers").put(b"old", User(name=b"old", password=b"x").SerializeToString())
    store = AuthStore(tables)
    assert store.change_password("old", b"y").password == b"y"


@pytest.mark.parametrize("size", [510, 511, 512, 32_768])
def test_long_names_are_kept(size: int) -> None:
    """Members of etcd accept them, so they may be in the log or in a snapshot."""
    tables = MemoryTables()
    store = AuthStore(tables)
    names = sorted("x" * (size - 1) + last for last in "abcdef")
    for name in names:
        store.add_user(name, b"", None)
        store.add_role(name)
        store.grant_role(name, name)
    assert [text(user.name) for user in store.users()] == [text(role.name) for role in store.roles()] == names
    for bucket in (b"authUsers", b"authRoles"):
        records = list(tables.records(bucket))
        exported = list(to_etcd(bucket, records))
        assert [text(key) for key, _ in exported] == names
        assert list(from_etcd(bucket, exported)) == records
    store.delete_role(names[0])
    store.delete_user(names[1])
    assert len(store.users()) == len(store.roles()) == 5
    assert store.user(names[0]) == User(name=names[0].encode(), options=UserAddOptions())


def test_a_name_cannot_take_the_place_of_a_longer_one() -> None:
    tables = MemoryTables()
    store = AuthStore(tables)
    store.add_user("x" * 600, b"", None)
    ((key, _),) = tables.records(b"authUsers")
    assert store.user(text(key)) is None


def test_names_too_long_for_etcd_are_rejected() -> None:
    store = AuthStore(MemoryTables())
    for add in (lambda name: store.add_user(name, b"", None), store.add_role):
        with pytest.raises(EtcdError) as refused:
            add("x" * 32_769)
        assert refused.value == errors.ERR_INVALID_AUTH_MGMT()
