"""Applying any entry gives a complete change or an error, and the same one on every member."""

import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from kvorum import errors
from kvorum.base.steps import finish
from kvorum.proto import rpc_pb2 as pb
from kvorum.proto.wire import delimited, fields, varint
from kvorum.raft.types import ENTRY_NORMAL, Entry
from kvorum.server import requests
from kvorum.server.checks.replay import Replica, digest
from kvorum.state import request_numbers
from kvorum.state.apply.applier import ERR_NOT_APPLIED, Result
from kvorum.state.apply.decode import decode_txn
from kvorum.state.apply.operations import KvOp
from kvorum.state.auth.store import AuthStore
from kvorum.storage.mvcc.backend import ReadError
from kvorum.storage.mvcc.errors import BackendError
from kvorum.storage.mvcc.store import Store
from kvorum.storage.v2.errors import V2Error
from kvorum.storage.v2.event import V2Event
from tests.state.apply.requests import ENTRIES, PRESENT_KEYS, REQUESTS
from tests.support.examples import examples
from tests.support.logs import silent_log


@contextmanager
def replica() -> Iterator[Replica]:
    """Open an empty replica, check its invariants at the end, and start it again."""
    with tempfile.TemporaryDirectory() as directory:
        store = Store.open(str(Path(directory) / "db"), clock=lambda: 0.0)
        there = Replica(store, silent_log())
        yield there
        there.check_invariants()
        before = digest(there.store)
        store.close()
        store = Store.open(str(Path(directory) / "db"), clock=lambda: 0.0)
        there = Replica(store, silent_log())
        there.check_invariants()
        assert digest(there.store) == before
        store.close()


def shown(result: Result | None) -> tuple[object, ...]:
    """Return the comparable parts of a result."""
    if result is None:
        return ()
    value = result.value.to_json() if isinstance(result.value, V2Event | V2Error) else result.value
    return result.revision, result.body, result.error, value


@pytest.mark.long
@settings(max_examples=examples(100))
@given(st.lists(ENTRIES, max_size=12))
def test_any_entries_have_the_same_results_and_keep_the_invariants(log: list[tuple[int, bytes]]) -> None:
    with replica() as first, replica() as second:
        for index, (kind, data) in enumerate(log, 1):
            entry = Entry(1, index, kind, data)
            before = first.store.revision
            result = first.apply([entry])
            assert shown(second.apply([entry])) == shown(result)
            if result is not None and result.error is not None:
                assert first.store.revision == before
        assert digest(first.store) == digest(second.store)


@pytest.mark.long
@settings(max_examples=examples(300))
@given(st.lists(REQUESTS, min_size=4, max_size=12))
def test_a_request_that_can_be_decoded_is_executed_or_changes_nothing(log: list[tuple[int, bytes]]) -> None:
    """Its error is one of etcd's, and not the result of an exception that the applier has caught."""
    present = [(request_numbers.PUT, pb.PutRequest(key=key).SerializeToString()) for key in PRESENT_KEYS]
    with replica() as there:
        for index, (number, body) in enumerate(present + log, 1):
            before = digest(there.store)
            result = there.apply([Entry(1, index, ENTRY_NORMAL, data_of(number, body))])
            assert result is not None
            if result.error is not None:
                assert digest(there.store) == before
            assert result.error != ERR_NOT_APPLIED() or may_be_made_up(number, body)


def may_be_made_up(number: int, body: bytes) -> bool:
    """Return whether a request has an empty operation, or a version, which may be invalid."""
    if number in (request_numbers.CLUSTER_VERSION_SET, request_numbers.DOWNGRADE_INFO_SET):
        return True
    nested = finish(decode_txn(body)).with_nested() if number == request_numbers.TXN else ()
    return any(type(part) is KvOp for one in nested for part in one.success + one.failure)


def put(key: bytes, **more: Any) -> pb.RequestOp:
    return pb.RequestOp(request_put=pb.PutRequest(key=key, **more))


def data_of(number: int, body: bytes) -> bytes:
    return requests.encode(number, body, varint(7))


def test_a_range_that_fails_on_one_member_does_not_refuse_the_writes() -> None:
    """The other members do not run it. If this one went on without the writes, its data would differ."""
    calls: list[None] = []

    def fail_during_the_range() -> bool:
        calls.append(None)
        if len(calls) > 1:
            raise ValueError("a bug")
        return True

    in_steps = pb.RangeRequest(key=b"a", range_end=b"z", sort_target=pb.RangeRequest.VALUE)
    body = pb.TxnRequest(success=[put(b"k"), pb.RequestOp(request_range=in_steps)]).SerializeToString()
    with replica() as there:
        there._applier.is_awaited = fail_during_the_range
        with pytest.raises(Exception, match="a range of a transaction with writes has failed"):
            there._applier.apply(request_numbers.TXN, body)
        there._applier.is_awaited = lambda: False  # as after the restart
        assert there._applier.apply(request_numbers.TXN, body).error is None
        assert there.store.get(b"k") is not None


def nested(depth: int) -> bytes:
    """Return a put nested in this many transactions."""
    body = pb.TxnRequest(success=[put(b"deep", value=b"1")]).SerializeToString()
    for _ in range(depth):
        body = delimited(b"\x12", delimited(b"\x22", body))
    return body


@pytest.mark.parametrize("kept", ["ignore_value", "ignore_lease"])
def test_a_put_that_keeps_a_part_of_a_deleted_key_undoes_the_transaction(kept: str) -> None:
    delete = pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=b"a", range_end=b"\0"))
    txn = pb.TxnRequest(success=[put(b"b", value=b"2"), delete, put(b"a", **{kept: True})])
    with replica() as there:
        there.apply([Entry(1, 1, ENTRY_NORMAL, data_of(request_numbers.PUT, b"\x0a\x01a\x12\x011"))])
        before = digest(there.store)
        result = there.apply(
            [Entry(1, 2, ENTRY_NORMAL, data_of(request_numbers.TXN, txn.SerializeToString()))]
        )
        assert result is not None
        assert result.error == errors.ERR_KEY_NOT_FOUND()
        assert digest(there.store) == before


@pytest.mark.parametrize("compacted", [None, 0, 1])
def test_a_negative_revision_is_refused_only_after_a_compaction(compacted: int | None) -> None:
    """Members of etcd apply the same entry, so the results must be equal."""
    read = pb.RequestOp(request_range=pb.RangeRequest(key=b"a", revision=-1))
    txn = pb.TxnRequest(success=[put(b"a", value=b"1"), read])
    with replica() as there:
        if compacted is not None:
            there.store.compact(compacted)
        result = there.apply(
            [Entry(1, 1, ENTRY_NORMAL, data_of(request_numbers.TXN, txn.SerializeToString()))]
        )
        assert result is not None
        if compacted is None:
            assert pb.TxnResponse.FromString(result.body).responses[1].response_range.kvs[0].value == b"1"
        else:
            assert result.error == errors.ERR_COMPACTED()


@pytest.mark.parametrize("depth", [0, 1, 49, 60, 5000])
def test_transactions_may_be_nested_to_any_depth(depth: int) -> None:
    with replica() as there:
        result = there.apply([Entry(1, 1, ENTRY_NORMAL, data_of(request_numbers.TXN, nested(depth)))])
        assert result is not None
        assert result.error is None
        assert there.store.get(b"deep") is not None
        body = result.body
        for _ in range(depth):
            (_, succeeded), (_, response) = fields(body)
            assert succeeded == 1
            assert isinstance(response, bytes)
            ((_, txn_response),) = fields(response)
            assert isinstance(txn_response, bytes)
            body = txn_response.removeprefix(b"\x0a\x00")
        assert pb.TxnResponse.FromString(body).responses[0].response_put.header.revision == 2


@pytest.mark.parametrize("depth", [0, 1, 2, 5000])
def test_a_full_database_accepts_no_put_of_a_nested_transaction(depth: int) -> None:
    alarm = pb.AlarmRequest(action=pb.AlarmRequest.ACTIVATE, memberID=1, alarm=pb.NOSPACE)
    with replica() as there:
        there.apply([Entry(1, 1, ENTRY_NORMAL, data_of(request_numbers.ALARM, alarm.SerializeToString()))])
        result = there.apply([Entry(1, 2, ENTRY_NORMAL, data_of(request_numbers.TXN, nested(depth)))])
        assert result is not None
        assert result.error == errors.ERR_NO_SPACE()
        assert there.store.revision == 1


def test_names_that_are_not_utf_8_are_stored_unchanged() -> None:
    log = [
        data_of(request_numbers.AUTH_USER_ADD, b"\x0a\x02\xff\xfe"),
        data_of(request_numbers.AUTH_ROLE_ADD, b"\x0a\x01\xfd"),
        data_of(request_numbers.AUTH_USER_GRANT_ROLE, b"\x0a\x02\xff\xfe\x12\x01\xfd"),
        data_of(request_numbers.AUTH_USER_GET, b"\x0a\x02\xff\xfe"),
    ]
    with replica() as there:
        results = [there.apply([Entry(1, n, ENTRY_NORMAL, data)]) for n, data in enumerate(log, 1)]
        assert [result and result.error for result in results] == [None] * 4
        assert results[-1] is not None
        assert results[-1].body == b"\x12\x01\xfd"


@pytest.mark.parametrize(
    "data",
    [
        b"\xff" * 9,
        data_of(request_numbers.LEASE_GRANT, b"\xff"),
        varint(1303 << 3 | 2) + b"\x00",
        data_of(request_numbers.TXN, pb.TxnRequest(success=[pb.RequestOp()]).SerializeToString()),
    ],
)
def test_malformed_entries_change_nothing(data: bytes) -> None:
    with replica() as there:
        before = digest(there.store)
        result = there.apply([Entry(1, 1, ENTRY_NORMAL, data)])
        assert result is not None
        assert result.error == ERR_NOT_APPLIED()
        assert digest(there.store) == before


@pytest.mark.parametrize("in_txn", [False, True])
def test_an_empty_key_is_refused(in_txn: bool) -> None:
    """After its deletion, the database could not be opened any more."""
    request = pb.PutRequest(value=b"1", lease=5)
    op = pb.RequestOp(request_put=request)
    log = [
        data_of(request_numbers.LEASE_GRANT, pb.LeaseGrantRequest(ID=5, TTL=100).SerializeToString()),
        data_of(request_numbers.TXN, pb.TxnRequest(success=[put(b"a"), op]).SerializeToString())
        if in_txn
        else data_of(request_numbers.PUT, request.SerializeToString()),
        data_of(request_numbers.LEASE_REVOKE, pb.LeaseRevokeRequest(ID=5).SerializeToString()),
    ]
    with replica() as there:
        results = [there.apply([Entry(1, n, ENTRY_NORMAL, data)]) for n, data in enumerate(log, 1)]
        assert [result and result.error for result in results] == [None, errors.ERR_EMPTY_KEY(), None]
        assert there.store.revision == 1


def test_an_alarm_of_a_later_version_is_raised_and_disarmed() -> None:
    with replica() as there:
        for action in (b"\x08\x01", b"", b"\x08\x02"):
            data = data_of(request_numbers.ALARM, action + b"\x10\x05\x18\x07")
            result = there.apply([Entry(1, there.store.applied.index + 1, ENTRY_NORMAL, data)])
            assert result is not None
            (alarm,) = pb.AlarmResponse.FromString(result.body).alarms
            assert (alarm.memberID, alarm.alarm) == (5, 7)


def test_a_transaction_cannot_copy_a_value_again_and_again() -> None:
    """A short entry must not copy a large value many times, because each start applies it again."""
    txn = pb.TxnRequest(success=[put(b"a", ignore_value=True)] * 2)
    with replica() as there:
        there.apply([Entry(1, 1, ENTRY_NORMAL, data_of(request_numbers.PUT, b"\x0a\x01a\x12\x011"))])
        before = digest(there.store)
        result = there.apply(
            [Entry(1, 2, ENTRY_NORMAL, data_of(request_numbers.TXN, txn.SerializeToString()))]
        )
        assert result is not None
        assert (result.error, digest(there.store)) == (errors.ERR_DUPLICATE_KEY(), before)


def test_a_logged_range_reads_no_keys() -> None:
    """A hundred such entries, of 13 bytes each, could read the whole database a hundred times."""
    everything = pb.RangeRequest(key=b"\0", range_end=b"\0").SerializeToString()
    with replica() as there:
        there.apply([Entry(1, 1, ENTRY_NORMAL, data_of(request_numbers.PUT, b"\x0a\x01a\x12\x011"))])
        before = there.store.counters.ranges
        result = there.apply([Entry(1, 2, ENTRY_NORMAL, data_of(request_numbers.RANGE, everything))])
        assert result is not None
        assert (result.error, there.store.counters.ranges) == (None, before)


def test_a_put_that_keeps_a_lease_which_is_not_there() -> None:
    """etcd starts with a database that has such keys, but panics at the put."""
    with replica() as there:
        with there.store.write() as transaction:
            transaction.put(b"a", b"1", lease=99)
        grant = pb.LeaseGrantRequest(ID=5, TTL=100).SerializeToString()
        keep = pb.PutRequest(key=b"a", value=b"2", ignore_lease=True).SerializeToString()
        for index, data in enumerate(
            (data_of(request_numbers.LEASE_GRANT, grant), data_of(request_numbers.PUT, keep)), start=1
        ):
            result = there.apply([Entry(1, index, ENTRY_NORMAL, data)])
            assert result is not None
            assert result.error is None
        assert there.store.revision == 3


@pytest.mark.slow
def test_a_lack_of_memory_in_the_parser_is_not_an_invalid_entry() -> None:
    """The other members have enough memory, and apply the entry."""
    script = """
import contextlib, resource, psutil
from kvorum.proto.rpc_pb2 import PutRequest
from kvorum.state import request_numbers
from tests.state.apply.test_total import replica

body = PutRequest(key=b"k", value=bytes(100 << 20)).SerializeToString()
with replica() as there:
    before = resource.getrlimit(resource.RLIMIT_AS)
    resource.setrlimit(resource.RLIMIT_AS, (psutil.Process().memory_info().vms + (80 << 20), before[1]))
    with contextlib.suppress(MemoryError):
        raise SystemExit(f"the entry was answered: {there._applier.apply(request_numbers.PUT, body).error}")
    resource.setrlimit(resource.RLIMIT_AS, before)
"""
    subprocess.run([sys.executable, "-c", script], check=True, cwd=Path(__file__).parents[3])


def test_a_read_error_of_the_database_is_not_an_invalid_entry(tmp_path: Path) -> None:
    store = Store.open(str(tmp_path / "db"), clock=lambda: 0.0)
    applier = Replica(store, silent_log())._applier
    applier.apply(request_numbers.PUT, pb.PutRequest(key=b"k").SerializeToString())
    store.backend.abandon()
    with pytest.raises(ReadError):
        applier.apply(
            request_numbers.TXN, pb.TxnRequest(success=[put(b"k", ignore_value=True)]).SerializeToString()
        )


def test_a_transaction_that_cannot_be_undone_stops_the_member(tmp_path: Path) -> None:
    """A failed allocation can leave a change half done. The error of the undo must not count as a refusal."""
    store = Store.open(str(tmp_path / "db"), clock=lambda: 0.0)
    transaction = store.write()
    transaction.changes.append(transaction.put(b"k", b"v"))  # a change that has no record
    with pytest.raises(BackendError, match="failed to undo"):
        transaction.rollback()
    store.close()


def test_a_user_with_an_unknown_option_from_etcd_is_read() -> None:
    """etcd stores the options of the request as they are. The record may arrive in a snapshot."""
    unknown = varint(99 << 3 | 2) + b"\x81\x80\x80\x80\x80\x00x"
    with replica() as there:
        record = delimited(b"\x0a", b"u") + delimited(b"\x22", b"\x08\x01" + unknown)
        there.store.table(b"authUsers").put(b"u", record)
        assert AuthStore(there.store).known_user("u").options.no_password


@pytest.mark.long
def test_a_transaction_with_very_many_operations_is_read_in_steps() -> None:
    """Members of etcd log it before they check its user."""
    level = pb.TxnRequest(success=[pb.RequestOp(request_range=pb.RangeRequest(key=b"k"))] * 100)
    body = pb.TxnRequest(success=[pb.RequestOp(request_txn=level)] * 200).SerializeToString()
    assert sum(1 for _ in decode_txn(body)) > 50
    parsed = finish(decode_txn(body))
    assert [[part.key for part in one.success] for one in parsed.success] == [[b"k"] * 100] * 200


def test_compares_that_never_run_read_no_keys() -> None:
    """Members of etcd log 65,000 of them, and answer at once."""

    def choice(key: bytes, version: int, then: pb.RequestOp, otherwise: pb.RequestOp) -> pb.RequestOp:
        compare = pb.Compare(key=key, range_end=b"\0", version=version)
        return pb.RequestOp(request_txn=pb.TxnRequest(compare=[compare], success=[then], failure=[otherwise]))

    wrong = put(b"wrong")
    txn = pb.TxnRequest(
        success=[choice(b"a", 1, put(b"first"), wrong), choice(b"a", 2, wrong, put(b"second"))],
        failure=[choice(b"b%d" % number, 1, wrong, wrong) for number in range(100)],
    )
    with replica() as there:
        there.apply([Entry(1, 1, ENTRY_NORMAL, data_of(request_numbers.PUT, b"\x0a\x01z\x12\x011"))])
        before = there.store.counters.ranges
        there.apply([Entry(1, 2, ENTRY_NORMAL, data_of(request_numbers.TXN, txn.SerializeToString()))])
        assert there.store.counters.ranges - before == 2
        assert [key for key in (b"first", b"second", b"wrong") if there.store.get(key)] == [
            b"first",
            b"second",
        ]
