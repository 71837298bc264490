"""Plain requests mean what protobuf reads, are valid, and have the effect that the general code gives."""

from hypothesis import example, given, settings
from hypothesis import strategies as st

from kvorum.api.v3 import kv_checks
from kvorum.base.steps import finish
from kvorum.errors import EtcdError
from kvorum.proto import rpc_pb2 as pb
from kvorum.server import requests
from kvorum.state.apply import plain, txn
from tests.state.apply.test_total import replica, shown
from tests.support.examples import examples

KEYS = st.sampled_from([b"a", b"b", b"c" * 200])
NUMBERS = st.sampled_from([0, 0, 0, 1, 2, 3, 4, 300, 2**63 - 1])
PUTS = st.builds(
    pb.PutRequest,
    key=KEYS,
    value=st.sampled_from([b"", b"v", b"v" * 127, b"v" * 128, b"v" * 2**14]),
    lease=st.sampled_from([0, 0, 0, 7, 2**63 - 1]),
)
NEWEST = st.builds(pb.RangeRequest, key=KEYS, serializable=st.booleans())
GETS = st.builds(pb.RangeRequest, key=KEYS, revision=NUMBERS, serializable=st.booleans())
OPERANDS = ("version", "create_revision", "mod_revision")
COMPARES = st.builds(
    lambda key, result, target, number: pb.Compare(
        key=key, result=result, target=target, **{OPERANDS[target]: number}
    ),
    KEYS, st.integers(0, 3), st.integers(0, 2), NUMBERS,
)  # fmt: skip


def branches(gets, puts=None):
    reads = st.lists(st.builds(pb.RequestOp, request_range=gets), max_size=2)
    if puts is None:
        return reads
    return st.lists(puts, max_size=2, unique_by=lambda put: put.key).map(as_operations) | reads


def as_operations(puts):
    return [pb.RequestOp(request_put=put) for put in puts]


def transactions(branch):
    return st.builds(pb.TxnRequest, compare=st.lists(COMPARES, max_size=2), success=branch, failure=branch)


SHORT_PUTS = PUTS.filter(lambda put: len(put.value) < 1000)
WRITING, READING = transactions(branches(NEWEST, SHORT_PUTS)), transactions(branches(GETS))


@st.composite
def damaged(draw, messages):
    """Serialize one or two messages, which protobuf merges, and perhaps replace a few of the first bytes."""
    data = b"".join(one.SerializeToString() for one in draw(st.lists(messages, min_size=1, max_size=2)))
    at = draw(st.integers(0, min(len(data), 40)) | st.just(len(data)))
    return data[:at] + draw(st.binary(max_size=2)) + data[at + draw(st.integers(0, 2)) :]


def known(kind, body):
    """Parse a request that must have no unknown fields: a member of etcd might panic at them."""
    request = kind.FromString(body)
    size = request.ByteSize()
    request.DiscardUnknownFields()
    assert request.ByteSize() == size
    return request


def put_request(put):
    return pb.PutRequest(key=put.key, value=put.value, lease=put.lease)


def range_request(get):
    return pb.RangeRequest(key=get.key, revision=get.revision, serializable=get.serializable)


@given(damaged(PUTS))
@example(b"\x0a\x01a\x1a\x00")  # the lease has the wrong type
@example(b"\x0a\x01a\x18" + b"\xff" * 9 + b"\x7f")  # Go refuses a number with more than 64 bits
def test_a_plain_put_is_what_protobuf_reads(body):
    put = plain.read_put(body, 0, len(body))
    if put is not None:
        assert put_request(put) == known(pb.PutRequest, body)
        assert kv_checks.check_put(put_request(put)) is None


@given(damaged(GETS))
def test_a_plain_get_is_what_protobuf_reads(body):
    get = plain.read_get(body, 0, len(body))
    if get is not None:
        assert range_request(get) == known(pb.RangeRequest, body)
        assert kv_checks.check_range(range_request(get)) is None


@settings(max_examples=examples(300))
@given(damaged(WRITING | READING | transactions(branches(GETS, PUTS))))
@example(pb.TxnRequest(success=as_operations([pb.PutRequest(key=b"a")] * 2)).SerializeToString())
@example(pb.TxnRequest(compare=[pb.Compare(key=b"a")] * 3).SerializeToString())
def test_a_plain_transaction_is_valid_and_enters_the_log_unchanged(body):
    read = plain.read_txn(body, 2)
    if read is None:
        return
    parsed = txn.parse_txn(known(pb.TxnRequest, body))
    assert kv_checks.check_txn(parsed, 2) is None
    assert (read.cost_bytes, not read.cost_bytes) == (parsed.cost_bytes, parsed.is_read_only)
    if parsed.is_read_only:
        assert read.is_serializable == parsed.is_serializable
    else:
        assert txn.for_lenient_members(body, parsed) == body
    for branch, operations in ((read.success, parsed.success), (read.failure, parsed.failure)):
        assert [*map(put_request, branch.puts), *map(range_request, branch.gets)] == [
            part for _, part in operations
        ]
    assert [(one.key, one.target, one.result, one.operand) for one in read.compares] == [
        (one.key, one.target, one.result, getattr(one, OPERANDS[one.target])) for one in parsed.compares
    ]


@settings(max_examples=examples(40))
@given(st.lists(st.tuples(PUTS, WRITING, READING), max_size=5))
def test_plain_requests_have_the_effect_of_parsed_ones(rounds):
    with replica() as short, replica() as general:
        for there in (short, general):
            there._applier.apply(requests.LEASE_GRANT, pb.LeaseGrantRequest(ID=7, TTL=9).SerializeToString())
        for put, writing, reading in rounds:
            for number, request in ((requests.PUT, put), (requests.TXN, writing)):
                body = request.SerializeToString()
                assert request is put or plain.read_txn(body) is not None
                parsed = put if request is put else txn.parse_txn(writing)
                expected = shown(general._applier.apply(number, body, parsed))
                assert shown(short._applier.apply(number, body)) == expected
            read = plain.read_txn(reading.SerializeToString())
            try:
                answer = b"".join(
                    finish(txn.execute_read_only(short.store.read(), txn.parse_txn(reading)))[1]
                )
            except EtcdError:
                answer = None
            assert plain.PlainReads(short.store).txn(read) == answer
        assert short.digest() == general.digest()
