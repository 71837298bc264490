"""Requests enter the log without fields that members could interpret differently."""

from google.protobuf.message import DecodeError
from hypothesis import assume, example, given
from hypothesis import strategies as st

from kvorum.api.v3.kv import put_for_log
from kvorum.proto.rpc_pb2 import PutRequest
from kvorum.proto.wire import delimited, varint

TEXTS = st.sampled_from([b"", b"a", b"ab", b"c" * 200])
FIELDS = st.builds(lambda number, text: delimited(varint(number << 3 | 2), text), st.integers(1, 9), TEXTS)
NUMBERS = st.builds(lambda number, value: varint(number << 3) + varint(value), *[st.integers(1, 9)] * 2)


@given(st.lists(FIELDS | NUMBERS, max_size=3).map(b"".join))
@example(b"\x0a\x01a\x1a\x00")  # the lease has the wrong type: a member of etcd would panic at each start
def test_a_put_enters_the_log_without_unknown_fields(body: bytes) -> None:
    try:
        request = PutRequest.FromString(body)
    except DecodeError:
        assume(False)
    logged = put_for_log(request, body)
    known = PutRequest.FromString(body)
    known.DiscardUnknownFields()
    read = PutRequest.FromString(logged)
    assert read == known
    read.DiscardUnknownFields()
    assert read.ByteSize() == len(logged)
