"""The quick decoder gives what protobuf's gives, and accepts only bytes that can enter the log unchanged."""

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from kvorum.base.steps import finish
from kvorum.proto import rpc_pb2 as pb
from kvorum.state.apply import decode, quick_decode
from tests.support.examples import examples

pytestmark = pytest.mark.long

KEYS = st.sampled_from([b"a", b"b", b"c" * 200])
ENDS = st.sampled_from([b"", b"", b"\0", b"c"])
VALUES = st.sampled_from([b"", b"v", b"v" * 127, b"v" * 128, b"v" * 2**14])
NUMBERS = st.sampled_from([0, 0, 0, 1, 2, 3, 4, 300, 2**63 - 1])
PUTS = st.builds(pb.PutRequest, key=KEYS, value=VALUES, lease=NUMBERS, prev_kv=st.booleans())
RANGES = st.builds(
    pb.RangeRequest, key=KEYS, range_end=ENDS, limit=NUMBERS, revision=NUMBERS, serializable=st.booleans()
)
DELETES = st.builds(pb.DeleteRangeRequest, key=KEYS, range_end=ENDS, prev_kv=st.booleans())
OPERANDS = ("version", "create_revision", "mod_revision", "value", "lease")


@st.composite
def compares(draw):
    target = draw(st.integers(0, 4))
    operand = {OPERANDS[target]: draw(VALUES if target == pb.Compare.VALUE else NUMBERS)}
    return pb.Compare(key=draw(KEYS), result=draw(st.integers(0, 3)), target=target, **operand)


BRANCHES = st.lists(
    st.builds(pb.RequestOp, request_range=RANGES)
    | st.builds(pb.RequestOp, request_put=PUTS)
    | st.builds(pb.RequestOp, request_delete_range=DELETES),
    max_size=3,
)
TXNS = st.builds(pb.TxnRequest, compare=st.lists(compares(), max_size=2), success=BRANCHES, failure=BRANCHES)


def whole(read):
    return lambda body: read(body, 0, len(body))


DECODERS = {
    pb.PutRequest: (whole(quick_decode.read_put), decode.put_of),
    pb.RangeRequest: (whole(quick_decode.read_range), decode.range_of),
    pb.DeleteRangeRequest: (whole(quick_decode.read_delete), decode.delete_of),
    pb.TxnRequest: (quick_decode.read_txn, decode.txn_of),
}
MESSAGES = {pb.PutRequest: PUTS, pb.RangeRequest: RANGES, pb.DeleteRangeRequest: DELETES, pb.TxnRequest: TXNS}


def contents(typed):
    """Return the class and all attributes of a typed request, also of a compiled one, to compare them."""
    if isinstance(typed, list):
        return [contents(one) for one in typed]
    if isinstance(typed, bytes | int):
        return typed
    public = {name for name in dir(typed) if not name.startswith("_")} - {"body"}  # only a call sets that
    names = [name for name in public if not callable(getattr(typed, name))]
    return type(typed), {name: contents(getattr(typed, name)) for name in names}


@st.composite
def damaged(draw, kind):
    """Serialize one or two messages, which protobuf merges, and perhaps replace a few bytes."""
    data = b"".join(one.SerializeToString() for one in draw(st.lists(MESSAGES[kind], min_size=1, max_size=2)))
    at = draw(st.integers(0, min(len(data), 40)) | st.integers(max(len(data) - 8, 0), len(data)))
    return kind, data[:at] + draw(st.binary(max_size=2)) + data[at + draw(st.integers(0, 2)) :]


@settings(max_examples=examples(600))
@given(st.one_of(*map(damaged, DECODERS)))
@example((pb.DeleteRangeRequest, b"\x0a\x01a\x12\x00"))  # etcd 3.6 deletes all keys from "a" on
@example((pb.PutRequest, b"\x0a\x01a\x1a\x00"))  # the lease has the wrong type
@example((pb.PutRequest, b"\x0a\x01a\x18" + b"\xff" * 9 + b"\x7f"))  # Go refuses more than 64 bits
@example(
    (pb.TxnRequest, pb.TxnRequest(compare=[{"key": b"a", "target": "MOD", "version": 2}]).SerializeToString())
)
def test_what_the_quick_decoder_accepts_is_what_protobuf_reads(case):
    kind, body = case
    quick, convert = DECODERS[kind]
    if (typed := quick(body)) is not None:
        message = kind.FromString(body)
        message.DiscardUnknownFields()
        assert message.SerializeToString() == body, "a member of etcd might read these bytes differently"
        assert contents(typed) == contents(convert(message))


@settings(max_examples=examples(200))
@given(st.one_of(*MESSAGES.values()))
def test_deletes_previous_values_and_value_compares_are_decoded_quickly(message):
    quick, convert = DECODERS[type(message)]
    assert contents(quick(message.SerializeToString())) == contents(convert(message))


@pytest.mark.parametrize("copies", [1, 400])
def test_nested_transactions_count_in_the_sums_of_the_outer_one(copies):
    """With 400 copies, the transaction is decoded in steps."""
    inner = {"success": [{"request_put": {"key": b"k", "value": b"v"}}] * 100}
    message = pb.TxnRequest(failure=[{"request_txn": {"success": [{"request_txn": inner}]}}] * copies)
    typed = finish(decode.decode_txn(message.SerializeToString()))
    assert (typed.writes, typed.cost_bytes, typed.is_read_only) == (100 * copies, 25_800 * copies, False)
    assert contents(typed.failure[-1]) == contents(decode.txn_of(message).failure[-1])
