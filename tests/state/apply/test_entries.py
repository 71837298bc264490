"""Entries that random requests rarely are: those of users, large ones, and those for older members."""

import json
from contextlib import closing

import pytest

from kvorum import errors
from kvorum.proto import rpc_pb2 as pb
from kvorum.proto.auth_pb2 import Permission
from kvorum.proto.raft_internal_pb2 import InternalAuthenticateRequest
from kvorum.server.checks.replay import Replica, digest
from kvorum.state import request_numbers as numbers
from kvorum.state.apply.decode import txn_of
from kvorum.state.apply.older_members import for_lenient_members
from kvorum.state.apply.operations import MANY_KEYS
from kvorum.state.auth.identity import Identity
from kvorum.storage.mvcc.errors import DamagedDatabaseError
from kvorum.storage.mvcc.scan import STEP_KEYS
from kvorum.storage.mvcc.store import Store
from tests.support.database import flipped
from tests.support.logs import silent_log

KINDS = {
    pb.RangeRequest: (numbers.RANGE, "request_range"),
    pb.PutRequest: (numbers.PUT, "request_put"),
    pb.DeleteRangeRequest: (numbers.DELETE_RANGE, "request_delete_range"),
    pb.TxnRequest: (numbers.TXN, "request_txn"),
}


def txn(*success, failure=()):
    branches = [[{KINDS[type(one)][1]: one} for one in branch] for branch in (success, failure)]
    return pb.TxnRequest(success=branches[0], failure=branches[1])


class Member:
    def __init__(self, store):
        self.log = silent_log()
        self.state = Replica(store, self.log)

    def entry(self, request, number=0, user="root"):
        identity = Identity(user, self.state.users.revision).encode()
        return number or KINDS[type(request)][0], request.SerializeToString(), None, identity

    def apply(self, request, number=0, user="root"):
        return self.state._applier.apply(*self.entry(request, number, user))

    def auth(self, action, by="root", **fields):
        """Apply a request such as "user add". Returns the type of its error, or else its response."""
        name = f"Auth{action.title().replace(' ', '')}"
        number = getattr(numbers, f"AUTH_{action.upper().replace(' ', '_')}")
        result = self.apply(getattr(pb, f"{name}Request")(**fields), number, by)
        return type(result.error) if result.error else getattr(pb, f"{name}Response").FromString(result.body)


@pytest.fixture
def member(tmp_path):
    """The user ann may read r and write w. Lease 1 has the key r."""
    with closing(Store.open(str(tmp_path / "db"), clock=lambda: 0.0, synced=False)) as store:
        member = Member(store)
        for user, role in (("root", "root"), ("ann", "some")):
            member.auth("user add", name=user, options={"no_password": True})
            member.auth("role add", name=role)
            member.auth("user grant role", user=user, role=role)
        for kind, key in (("READ", b"r"), ("WRITE", b"w")):
            member.auth("role grant permission", name="some", perm=Permission(permType=kind, key=key))
        member.auth("enable")
        member.apply(pb.LeaseGrantRequest(ID=1, TTL=60), numbers.LEASE_GRANT)
        member.apply(pb.PutRequest(key=b"r", lease=1))
        yield member
        member.state.check_invariants()


def test_an_operation_needs_the_same_permissions_alone_and_in_any_branch(member):
    allowed = [pb.RangeRequest(key=b"r"), pb.PutRequest(key=b"w"), pb.DeleteRangeRequest(key=b"w")]
    allowed.append(pb.TxnRequest(compare=[pb.Compare(key=b"r")]))
    for one in (
        *allowed,
        pb.RangeRequest(key=b"w"),
        pb.RangeRequest(key=b"r", range_end=b"s"),
        pb.PutRequest(key=b"r"),
        pb.PutRequest(key=b"w", prev_kv=True),
        pb.PutRequest(key=b"w", lease=1),
        pb.DeleteRangeRequest(key=b"r", prev_kv=True),
        pb.DeleteRangeRequest(key=b"w", prev_kv=True),
        pb.DeleteRangeRequest(key=b"w", range_end=b"x"),
        pb.TxnRequest(compare=[pb.Compare(key=b"r", range_end=b"s")]),
    ):
        expected = None if one in allowed else errors.ERR_PERMISSION_DENIED()
        for request in (one, txn(txn(), one), txn(allowed[1], failure=[txn(one)])):
            assert member.state._applier._auth.refusal(*member.entry(request, user="ann")) == expected, (
                request
            )
            assert member.apply(request, user="ann").error == expected, request


def test_a_user_reads_only_its_own_record_and_roles(member):
    assert member.auth("user get", by="ann", name="ann").roles == ["some"]
    assert [one.key for one in member.auth("role get", by="ann", role="some").perm] == [b"r", b"w"]
    assert member.auth("user get", by="ann", name="root") is errors.ERR_PERMISSION_DENIED
    assert member.auth("role get", by="ann", role="root") is errors.ERR_PERMISSION_DENIED
    assert [one.range_end for one in member.auth("role get", role="root").perm] == [b"\0"]
    assert (member.auth("user list").users, member.auth("role list").roles) == (
        ["ann", "root"],
        ["root", "some"],
    )
    assert member.auth("status") == pb.AuthStatusResponse(
        enabled=True, authRevision=member.state.users.revision
    )


def test_refused_changes_of_users_change_nothing(member):
    before = digest(member.state.store)
    assert member.auth("user add", name="ann") is errors.ERR_USER_ALREADY_EXIST
    assert member.auth("role grant permission", name="some") is errors.ERR_PERMISSION_NOT_GIVEN
    assert member.auth("user delete", name="root") is errors.ERR_INVALID_AUTH_MGMT
    assert member.auth("role delete", role="root") is errors.ERR_INVALID_AUTH_MGMT
    assert member.auth("user revoke role", name="root", role="root") is errors.ERR_INVALID_AUTH_MGMT
    for name in ("ann", "deleted"):
        login = InternalAuthenticateRequest(name=name, simple_token="letters")
        assert member.apply(login, numbers.AUTHENTICATE).error == errors.ERR_AUTH_FAILED()
    assert digest(member.state.store) == before


def test_the_log_names_each_changed_user_and_role(member):
    lines = member.log.outputs[0].lines
    for action, fields, named in (
        ("user add", {"name": "bob"}, ["bob"]),
        ("role add", {"name": "new"}, ["new"]),
        *[("user grant role", {"user": "bob", "role": "new"}, ["bob", "new"])] * 2,
        ("user change password", {"name": "bob"}, ["bob", ["new"]]),
        ("user revoke role", {"name": "bob", "role": "new"}, ["bob", "new"]),
        ("role grant permission", {"name": "new", "perm": {"key": b"k"}}, ["READ"]),
        ("role revoke permission", {"role": "new", "key": b"k"}, ["new"]),
        ("role delete", {"role": "new"}, ["new"]),
        ("user delete", {"name": "ann"}, ["ann", ["some"]]),
    ):
        lines.clear()
        assert member.auth(action, **fields).ByteSize() == 0
        (line,) = map(json.loads, lines)
        assert line["msg"]
        assert [*line.values()][-len(named) :] == named


def test_a_lease_gains_and_loses_more_keys_than_fit_in_a_step(member):
    keys = [b"k%05d" % number for number in range(STEP_KEYS + 2)]
    assert member.apply(txn(*(pb.PutRequest(key=key, lease=1) for key in keys))).revision == 3
    assert [*member.state.lessor.attached(1)] == [*keys, b"r"]
    assert member.apply(pb.LeaseRevokeRequest(ID=1), numbers.LEASE_REVOKE).revision == 4
    assert member.state.store.range(b"\0", b"\0").count == 0


def test_a_large_previous_value_is_returned_whole(member):
    member.apply(pb.PutRequest(key=b"k", value=bytes(1 << 20)))
    result = member.apply(pb.PutRequest(key=b"k", prev_kv=True))
    assert result.revision == 4
    assert pb.PutResponse.FromString(b"".join([result.body, *result.rest])).prev_kv.value == bytes(1 << 20)


def test_a_range_outside_the_history_refuses_its_whole_transaction(member):
    member.apply(pb.CompactionRequest(revision=2), numbers.COMPACTION)
    for revision, error in ((1, errors.ERR_COMPACTED), (3, errors.ERR_FUTURE_REV)):
        for end in (b"", b"s"):
            read = pb.RangeRequest(key=b"r", range_end=end, revision=revision)
            assert member.apply(txn(pb.PutRequest(key=b"k"), read)).error == error()
    assert member.state.store.revision == 2


def test_older_members_get_old_ranges_nested_and_one_write_that_is_not():
    def logged(request):
        return pb.TxnRequest.FromString(for_lenient_members(request.SerializeToString(), txn_of(request)))

    put, delete = pb.PutRequest(key=b"p"), pb.DeleteRangeRequest(key=b"d", range_end=b"e", prev_kv=True)
    now, old = pb.RangeRequest(key=b"a"), pb.RangeRequest(key=b"a", range_end=b"b", revision=2)
    count = txn(pb.RangeRequest(key=b"a", range_end=b"b", revision=2, count_only=True))
    assert logged(txn(now, put, old, failure=[old])) == txn(now, put, count, failure=[count])
    assert logged(txn(now, delete)) == txn(now, delete)
    for request, added in ((txn(delete, txn(now, put)), put), (txn(txn(failure=[delete])), delete)):
        assert logged(request) == txn(request, failure=[added])


def test_authentication_needs_a_root_with_the_role_root(member):
    member.auth("disable")
    member.auth("user revoke role", name="root", role="root")
    assert member.auth("user revoke role", name="root", role="root") is errors.ERR_ROLE_NOT_GRANTED
    assert member.auth("enable") is errors.ERR_ROOT_ROLE_NOT_EXIST


def test_a_transaction_counts_its_writes_and_results_in_all_branches():
    for one, writes, returned in (
        (pb.RangeRequest(key=b"a"), 0, 1),
        (pb.RangeRequest(key=b"a", range_end=b"b", limit=1), 0, 1),
        (pb.RangeRequest(key=b"a", range_end=b"b"), 0, MANY_KEYS),
        (pb.PutRequest(key=b"a"), 1, 0),
        (pb.PutRequest(key=b"a", prev_kv=True), 1, 1),
        (pb.DeleteRangeRequest(key=b"a"), 1, 0),
        (pb.DeleteRangeRequest(key=b"a", prev_kv=True), 1, 1),
        (pb.DeleteRangeRequest(key=b"a", range_end=b"b", prev_kv=True), 1, MANY_KEYS),
    ):
        alone, four = txn_of(txn(one)), txn_of(txn(one, one, txn(one), failure=[one]))
        assert (four.writes, four.returned, four.cost_bytes) == (
            4 * writes,
            4 * returned,
            3 * alone.cost_bytes,
        )
        assert (alone.is_read_only, alone.cost_bytes > 0) == (not writes, isinstance(one, pb.PutRequest))


def test_a_transaction_is_serializable_only_if_all_its_operations_are():
    local, linear = pb.RangeRequest(serializable=True), pb.RangeRequest()
    assert txn_of(txn(failure=[local])).serializable
    for request in (txn(), txn(linear, local), txn(local, pb.PutRequest())):
        assert not txn_of(request).serializable


def test_damage_in_a_range_beside_writes_is_reported_as_damage(member, tmp_path):
    member.apply(pb.PutRequest(key=b"k", value=b"precious"))
    member.state.store.commit()
    with flipped(tmp_path / "db", b"precious", 0), pytest.raises(DamagedDatabaseError):
        member.apply(txn(pb.RangeRequest(key=b"k"), pb.PutRequest(key=b"w")))
    member.state.store.abandon_write()
