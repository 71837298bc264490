"""The whole result of an entry: its revision, its response, and what the log says about it."""

import json
from contextlib import closing

import pytest

from kvorum import errors
from kvorum.base.pieces import joined
from kvorum.proto import rpc_pb2 as pb
from kvorum.runtime import failpoint
from kvorum.state import request_numbers as numbers
from kvorum.state.apply.applier import ERR_NOT_APPLIED, STEPS_AT_ONCE, LocalWork
from kvorum.state.apply.decode import range_of
from kvorum.state.apply.range import execute_if_small
from kvorum.state.auth.identity import Identity, decode
from kvorum.state.auth.jwt_tokens import JwtTokens, make_keys
from kvorum.storage.mvcc.store import Store
from tests.state.apply.test_entries import Member, txn


@pytest.fixture
def member(tmp_path):
    """The key k was created at revision 2, and changed at revision 3."""
    with closing(Store.open(str(tmp_path / "db"), clock=float, synced=False)) as store:
        member = Member(store)
        for value in (b"old", b"new"):
            member.apply(pb.PutRequest(key=b"k", value=value))
        yield member


def last_line(member):
    return json.loads(member.log.outputs[0].lines.pop())


def test_a_range_of_one_key_follows_all_options(member):
    for fields, values, count in (
        ({"count_only": True}, [], 1),
        ({"count_only": True, "revision": 1}, [], 0),
        ({"revision": 2}, [b"old"], 1),
        ({"keys_only": True}, [b""], 1),
        ({"min_mod_revision": 3, "max_create_revision": 2}, [b"new"], 1),
        ({"max_mod_revision": 2}, [], 1),
        ({"min_create_revision": 3}, [], 1),
    ):
        body = execute_if_small(member.state.store.read(), range_of(pb.RangeRequest(key=b"k", **fields)))
        found = pb.RangeResponse.FromString(body)
        assert ([kv.value for kv in found.kvs], found.count, found.more) == (values, count, False), fields


def test_requests_without_changes_of_keys_report_the_current_revision(member):
    for number, request, body in (
        (numbers.LEASE_GRANT, pb.LeaseGrantRequest(ID=7, TTL=60), pb.LeaseGrantResponse(ID=7, TTL=60)),
        (numbers.LEASE_CHECKPOINT, pb.LeaseCheckpointRequest(checkpoints=[{"ID": 7}]), None),
        (numbers.LEASE_REVOKE, pb.LeaseRevokeRequest(ID=7), None),
        (numbers.RANGE, pb.RangeRequest(key=b"k"), None),
        (numbers.COMPACTION, pb.CompactionRequest(revision=2), None),
        (numbers.AUTH_DISABLE, pb.AuthDisableRequest(), None),
    ):
        result, expected = member.apply(request, number), b"" if body is None else body.SerializeToString()
        assert (result.error, result.revision, result.body) == (None, 3, expected), request


def test_a_failed_request_has_only_its_error(member):
    for number, error in ((numbers.COMPACTION, errors.ERR_FUTURE_REV), (9999, ERR_NOT_APPLIED)):
        result = member.apply(pb.CompactionRequest(revision=9), number)
        assert (result.error, result.revision, result.body) == (error(), 0, b"")
    line = last_line(member)
    assert ("cannot be applied" in line["msg"], line["request-field"]) == (True, 9999)
    assert "unknown request" in line["error"]
    assert member.apply(pb.TxnRequest(success=[{}])).error == ERR_NOT_APPLIED()
    assert last_line(member)["request-field"] == numbers.TXN


def test_local_work_pauses_after_its_first_steps(member):
    done = []

    def work():
        for number in range(STEPS_AT_ONCE + 1):
            yield done.append(number)

    request = member.state._applier.begin(0, b"", LocalWork(work))
    assert (len(done), request.step()) == (STEPS_AT_ONCE, None)
    result = request.step()
    assert (result.error, result.revision, result.body) == (None, 0, b"")


def test_a_large_previous_value_is_returned_whole(member):
    put = pb.PutRequest(key=b"k", value=bytes(70_000), prev_kv=True)
    member.apply(put)
    alone, nested = member.apply(put), member.apply(txn(txn(put), pb.RangeRequest(key=b"k")))
    assert (alone.revision, nested.revision) == (5, 6)
    assert pb.PutResponse.FromString(joined([alone.body, *alone.rest])).prev_kv.value == put.value
    inner, read = pb.TxnResponse.FromString(joined([nested.body, *nested.rest])).responses
    assert inner.response_txn.responses[0].response_put.prev_kv.value == put.value
    assert read.response_range.kvs[0].value == put.value


@pytest.mark.parametrize(
    ("name", "revisions"),
    [
        ("compactBeforeCommitScheduledCompact", (3, -1)),
        ("compactAfterCommitScheduledCompact", (3, 2)),
        ("beforeWritebackBuf", (3, 2)),
        ("afterWritebackBuf", (4, 2)),
    ],
)
def test_an_error_of_the_disk_never_becomes_a_result(member, name, revisions):
    def apply():
        member.apply(pb.CompactionRequest(revision=2), numbers.COMPACTION)
        member.apply(pb.PutRequest(key=b"k"))

    store = member.state.store
    failpoint.configure(f"{name}=eio")
    try:
        with pytest.raises(OSError, match="Input/output error"):
            apply()
    finally:
        failpoint.configure("")
    assert (store.revision, store.compact_revision) == revisions
    store.abandon_write()


def test_alarms_are_counted_and_named_even_if_their_type_is_unknown(member):
    alarms = member.state._applier.alarms
    for member_id, kind in ((1, 9), (1, pb.NOSPACE), (2, pb.NOSPACE)):
        member.apply(pb.AlarmRequest(action="ACTIVATE", memberID=member_id, alarm=kind), numbers.ALARM)
    assert (len(alarms), alarms.names()) == (3, ["NOSPACE", "9"])
    assert [*map(alarms.is_raised, (pb.NOSPACE, pb.CORRUPT))] == [True, False]


def test_the_log_shows_changes_of_authentication_and_attempts_to_remove_root(member):
    member.auth("user add", name="root")
    member.auth("user grant role", user="root", role="root")
    for action, fields, message, named in (
        ("enable", {}, "enabled authentication", []),
        ("enable", {}, "authentication is already enabled", []),
        ("user delete", {"name": "root"}, "cannot delete 'root' user", ["user-name"]),
        ("role delete", {"role": "root"}, "cannot delete 'root' role", ["role-name"]),
        ("user revoke role", {"name": "root", "role": "root"}, "cannot revoke", ["user-name", "role-name"]),
        ("disable", {}, "disabled authentication", []),
    ):
        member.auth(action, **fields)
        line = last_line(member)
        assert message in line["msg"]
        assert [name for name, value in line.items() if value == "root"] == named


def test_a_hash_of_a_password_is_base64_as_go_reads_it(member):
    member.auth("user add", name="ann", hashedPassword="aGFz\r\naA==")
    for wrong in ("aGFzaA", "aGF*", "a==="):
        assert issubclass(member.auth("user change password", name="ann", hashedPassword=wrong), Exception)
    assert member.state.users.user("ann").password == b"hash"


def test_the_identity_of_an_entry_has_no_other_fields():
    for identity in (Identity("ann", 300), Identity("ann", 0), Identity("", 3)):
        assert {decode(identity.encode())} == {identity}
        with pytest.raises(ValueError, match="not a request header"):
            decode(identity.encode() + b"\x20\1")


def test_only_a_valid_signed_token_has_an_owner():
    tokens = JwtTokens(make_keys("HS256", b"", b"k" * 32), 60.0, float)
    token = tokens.assign("ann", 3, "", 9)
    assert (tokens.owner_of(token), tokens.owner_of(token[:-4]), tokens.index_of(token)) == ("ann", "", 0)
