"""``proto/elements.py`` finds messages with very many fields without parsing them."""

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from kvorum.proto.elements import has_more_elements
from kvorum.proto.rpc_pb2 import PutRequest, RequestOp, TxnRequest, WatchCreateRequest, WatchRequest


def test_fields_of_submessages_count() -> None:
    put = RequestOp(request_put=PutRequest(key=b"k", value=b"\x0a\x00" * 100))
    data = TxnRequest(success=[put] * 3).SerializeToString()
    assert has_more_elements(data, TxnRequest, 11)
    assert not has_more_elements(data, TxnRequest, 12)  # for each put: two messages, the key and the value


@pytest.mark.parametrize(
    "repeated", [b"\x0a\x00", b"\x12\x00", b"\xf8\x01\x00", b"\xfb\x01\xfc\x01", b"\x7d1234"]
)
def test_any_kind_of_field_counts(repeated: bytes) -> None:
    assert has_more_elements(repeated * 1000, TxnRequest, 999)


@pytest.mark.parametrize("end", [b"\x80", b"\x7b\x12\x01\x88\x7c"], ids=["malformed", "unknown group"])
def test_an_unreadable_part_hides_no_other_submessages(end: bytes) -> None:
    nested = RequestOp(request_txn=TxnRequest(compare=[{}] * 1000))
    assert has_more_elements(TxnRequest(success=[nested]).SerializeToString() + end, TxnRequest, 999)


def test_a_packed_field_counts_with_its_size() -> None:
    request = WatchRequest()
    request.create_request.filters.extend([WatchCreateRequest.FilterType.NOPUT] * 1000)
    assert has_more_elements(request.SerializeToString(), WatchRequest, 1000)
    assert not has_more_elements(request.SerializeToString(), WatchRequest, 1002)


@given(st.binary())
@example(b"\x0a\x03\x0a\x80\x02")  # a packed field that claims more bytes than there are
def test_any_bytes_can_be_counted(data: bytes) -> None:
    assert not has_more_elements(data, TxnRequest, len(data) * 10)
