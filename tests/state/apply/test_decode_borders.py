"""The quick decoder takes each common request, at each length at which its encoding changes."""

from itertools import product

import pytest

from kvorum import errors
from kvorum.proto import rpc_pb2 as pb
from kvorum.state.apply import decode
from kvorum.state.apply.operations import Condition, KvOp
from kvorum.state.apply.quick_decode import MAX_OPERATIONS, read_delete, read_put, read_range, read_txn
from tests.state.apply.test_entries import txn

NUMBERS = (0, 1, 127, 128, 1 << 14, (1 << 63) - 1)
TEXTS = [b"x" * size for size in (0, 1, 127, 128, (1 << 14) - 1, 1 << 14)]
FLAGS = (False, True)


def plain(value):
    if isinstance(value, KvOp | Condition):
        fields = {name: getattr(value, name, None) for name in dir(value) if name[0] != "_"}
        return {name: plain(field) for name, field in fields.items() if not callable(field)}
    return [*map(plain, value)] if isinstance(value, list) else value


@pytest.mark.parametrize(
    ("kind", "read", "convert", "options"),
    [
        (pb.PutRequest, read_put, decode.put_of, {"value": TEXTS, "lease": NUMBERS, "prev_kv": FLAGS}),
        (pb.DeleteRangeRequest, read_delete, decode.delete_of, {"range_end": TEXTS, "prev_kv": FLAGS}),
        (
            pb.RangeRequest,
            read_range,
            decode.range_of,
            {"range_end": TEXTS[:2], "limit": (0, 5), "revision": (0, 300), "serializable": FLAGS},
        ),
    ],
)
def test_an_operation_is_read_alone_and_in_a_transaction(kind, read, convert, options):
    for values in product(*options.values()):
        request = kind(key=b"k", **dict(zip(options, values, strict=True)))
        data, expected = request.SerializeToString(), plain(convert(request))
        assert plain(read(data, 0, len(data))) == expected
        assert plain(read_txn(txn(failure=[request]).SerializeToString()).failure) == [expected]
        assert read(data[:-1], 0, len(data) - 1) is None
    for data in (b"", b"\n", b"\n\0", b"\n\x80", b"\n\x80\x80", b"\x12\1k", b"\n\1k\x78\1"):
        assert read(data, 0, len(data)) is None


@pytest.mark.parametrize("target", range(5))
def test_each_compare_of_one_key_is_read(target):
    name = ("version", "create_revision", "mod_revision", "value", "lease")[target]
    for result, operand in product(range(4), (None, b"v" if name == "value" else 300)):
        request = pb.TxnRequest(
            compare=[pb.Compare(key=b"k", target=target, result=result, **{name: operand})]
        )
        assert plain(read_txn(request.SerializeToString())) == plain(decode.txn_of(request))


def test_other_transactions_are_left_to_protobuf():
    puts = [pb.PutRequest(key=b"k")] * MAX_OPERATIONS
    assert read_txn(txn(*puts).SerializeToString()).writes == MAX_OPERATIONS
    for request in (
        txn(*puts, puts[0]),
        txn(pb.PutRequest(key=b"k", lease=-1)),
        txn(txn(puts[0])),
        *(pb.TxnRequest(compare=[{"key": b"k", name: 5}]) for name in ("result", "target", "lease")),
        *(pb.TxnRequest(compare=[fields]) for fields in ({}, {"result": 1}, {"target": 1})),
    ):
        assert read_txn(request.SerializeToString()) is None, request


def test_all_levels_and_branches_count_towards_the_limit():
    inner = txn(pb.PutRequest(key=b"a"), failure=[pb.RangeRequest(key=b"b")])
    inner.compare.add(key=b"c")
    request = txn(inner, failure=[inner])
    assert [one.memory_bytes for one in decode.txn_of(request, 8).with_nested()] == [800, 1200, 1200]
    with pytest.raises(errors.ERR_TOO_MANY_OPS):
        decode.txn_of(request, 7)
