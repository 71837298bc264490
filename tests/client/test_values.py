"""Requests and results are built without their constructors, and must not differ from those that are."""

import copy
import dataclasses
import pickle
from datetime import timedelta

import pytest

import kvorum.client
from kvorum.client import Client, Delete, Event, Get, KeyValue, Put, Txn, prefix, value
from kvorum.proto import rpc_pb2 as pb


def _assert_alike(found: object, expected: object) -> None:
    for each in (found, pickle.loads(pickle.dumps(found)), copy.deepcopy(found)):
        assert (type(each), each, hash(each), repr(each)) == (
            type(expected), expected, hash(expected), repr(expected),
        )  # fmt: skip


def test_key_values_and_events_are_like_constructed_ones(client: Client) -> None:
    created = client.put("values/a", "old").revision
    changed = client.put("values/a", "new").revision
    old = KeyValue(b"values/a", b"old", created, created, 1, 0)
    new = KeyValue(b"values/a", b"new", changed, created, 2, 0)
    _assert_alike(client.get("values/a"), new)
    _assert_alike(client.range(prefix("values/"))[0], new)

    deleted = client.delete("values/a").revision
    with client.watch("values/a", start_revision=created, previous=True) as watch:
        _assert_alike(next(watch), Event(old, False))
        _assert_alike(next(watch), Event(new, False, old))
        _assert_alike(event := next(watch), Event(KeyValue(b"values/a", b"", deleted, 0, 0, 0), True, new))
    with pytest.raises(dataclasses.FrozenInstanceError):
        event.deleted = False


def test_a_transaction_has_every_part_even_if_that_sets_no_field() -> None:
    txn = Txn(
        [value(prefix("a")) == ""],
        [Get(b""), Put(b"", b""), Delete(b""), Txn()],
        [Txn(then=[Put("a", None, 7, True, True, True), Delete(prefix("a"), previous=True)])],
    )
    put = pb.PutRequest(key=b"a", lease=7, prev_kv=True, ignore_lease=True, ignore_value=True)
    delete = pb.DeleteRangeRequest(key=b"a", range_end=b"b", prev_kv=True)
    nested = pb.TxnRequest(success=[pb.RequestOp(request_put=put), pb.RequestOp(request_delete_range=delete)])
    assert pb.TxnRequest.FromString(txn.message().SerializeToString()) == pb.TxnRequest(
        compare=[pb.Compare(key=b"a", range_end=b"b", target=pb.Compare.VALUE, value=b"")],
        success=[
            pb.RequestOp(request_range=pb.RangeRequest()),
            pb.RequestOp(request_put=pb.PutRequest()),
            pb.RequestOp(request_delete_range=pb.DeleteRangeRequest()),
            pb.RequestOp(request_txn=pb.TxnRequest()),
        ],
        failure=[pb.RequestOp(request_txn=nested)],
    )


def test_a_public_name_is_looked_up_only_once() -> None:
    """The lookup asks the file system, and a program may write ``kvorum.client.Put`` in a loop."""
    assert vars(kvorum.client)["Put"] is Put
    assert dir(kvorum.client).count("Put") == 1


def test_a_batch_waits_for_a_timedelta(client: Client) -> None:
    with client.watch("values/timedelta") as watch:
        assert not watch.batch(wait_seconds=timedelta(milliseconds=1))
        client.put("values/timedelta", "1")
        assert [event.value for event in watch.batch(wait_seconds=timedelta(minutes=1))] == [b"1"]
