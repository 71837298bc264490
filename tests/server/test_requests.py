"""Entries are encoded as protobuf does, and any data can be decoded."""

from google.protobuf.message import DecodeError
from hypothesis import given
from hypothesis import strategies as st

from kvorum.proto.membership_pb2 import (
    Attributes,
    ClusterMemberAttrSetRequest,
    ClusterVersionSetRequest,
    DowngradeInfoSetRequest,
)
from kvorum.proto.raft_internal_pb2 import InternalRaftRequest
from kvorum.proto.rpc_pb2 import LeaseGrantRequest, PutRequest, RangeRequest
from kvorum.proto.wire import varint
from kvorum.server import requests
from kvorum.state import request_numbers
from kvorum.state.auth import identity
from kvorum.state.auth.identity import Identity
from kvorum.storage.v2.request import V2Request

IDS = st.integers(min_value=1, max_value=(1 << 64) - 1)


@given(IDS, st.binary(min_size=1, max_size=300), st.binary(max_size=300))
def test_a_put_is_encoded_as_by_protobuf_and_decoded_again(request_id: int, key: bytes, value: bytes) -> None:
    put = PutRequest(key=key, value=value)
    message = InternalRaftRequest(put=put)
    message.header.ID = request_id
    data = requests.encode(request_numbers.PUT, put.SerializeToString(), varint(request_id))
    assert data == message.SerializeToString()
    assert requests.decode(data) == (varint(request_id), request_numbers.PUT, put.SerializeToString(), b"")


@given(IDS, st.text(max_size=200), st.integers(0, 1 << 63), st.binary(max_size=200))
def test_the_user_is_encoded_as_by_protobuf(request_id: int, name: str, revision: int, value: bytes) -> None:
    put = PutRequest(key=b"k", value=value)
    message = InternalRaftRequest(put=put)
    message.header.ID = request_id
    message.header.username = name
    message.header.auth_revision = revision
    who = Identity(name, revision)
    data = requests.encode(request_numbers.PUT, put.SerializeToString(), varint(request_id), who.encode())
    assert data == message.SerializeToString()
    opened = (varint(request_id), request_numbers.PUT, put.SerializeToString(), who.encode())
    assert requests.decode(data) == opened
    assert requests.decode(message.SerializeToString()) == opened
    assert identity.decode(opened[3]) == who


def test_unknown_header_fields_of_later_versions_are_ignored() -> None:
    data = requests.encode(request_numbers.PUT, b"", b"\x05", b"\x12\x01a\x18\x03\x20\x01")
    assert requests.decode(data) == (b"\x05", request_numbers.PUT, b"", Identity("a", 3).encode())


def test_fields_are_ordered_by_their_numbers() -> None:
    downgrade = DowngradeInfoSetRequest(enabled=True, ver="3.5.0")
    message = InternalRaftRequest(downgrade_info_set=downgrade)
    message.header.ID = 7
    data = requests.encode(request_numbers.DOWNGRADE_INFO_SET, downgrade.SerializeToString(), b"\x07")
    assert data == message.SerializeToString()
    assert requests.decode(data)[2] == downgrade.SerializeToString()


def test_the_cluster_version_is_written_for_every_release() -> None:
    """Members up to 3.6 apply the v2 request, later ones the other."""
    version = ClusterVersionSetRequest(ver="3.5.0")
    data = requests.encode(request_numbers.CLUSTER_VERSION_SET, version.SerializeToString(), b"\x07")
    message = InternalRaftRequest.FromString(data)
    assert message.cluster_version_set == version
    assert (message.v2.Method, message.v2.Path, message.v2.Val) == ("PUT", "/0/version", "3.5.0")
    assert requests.decode(data)[:2] == (b"\x07", request_numbers.V2)


def test_the_attributes_of_a_member_are_written_for_every_release() -> None:
    published = ClusterMemberAttrSetRequest(
        member_ID=0xAB, member_attributes=Attributes(name="m1", client_urls=["http://127.0.0.1:2379"])
    )
    data = requests.encode(request_numbers.CLUSTER_MEMBER_ATTR_SET, published.SerializeToString(), b"\x07")
    message = InternalRaftRequest.FromString(data)
    assert message.cluster_member_attr_set == published
    assert (message.v2.Method, message.v2.Path) == ("PUT", "/0/members/ab/attributes")
    assert message.v2.Val == '{"name":"m1","clientURLs":["http://127.0.0.1:2379"]}'


@given(IDS, st.binary(max_size=2))
def test_a_v2_request_is_an_empty_read_for_etcd_3_7(request_id: int, end: bytes) -> None:
    body = V2Request("PUT", "/1/key", "value").encode() + end
    data = requests.encode(request_numbers.V2, body, varint(request_id))
    assert requests.decode(data) == (varint(request_id), request_numbers.V2, body, b"")
    if not end:
        message = InternalRaftRequest.FromString(data)
        assert message.HasField("range")
        assert message.range == RangeRequest()
        assert (message.ID, message.v2.Path) == (request_id, "/1/key")


@given(IDS, st.text(max_size=200), st.integers(0, 20), st.binary(max_size=2))
def test_a_damaged_v2_entry_is_decoded_as_without_the_shortcut(
    request_id: int, value: str, at: int, damage: bytes
) -> None:
    data = requests.encode(request_numbers.V2, V2Request("PUT", "/1/key", value).encode(), varint(request_id))
    for entry in (data, data[:at] + damage + data[at + 1 :], data[:at] + damage + data[at:]):
        assert requests._decode_v2(entry) in (None, requests._decode_slowly(entry))


def test_a_v2_request_with_a_header_is_decoded() -> None:
    """Earlier versions of Kvorum have written this form."""
    body = V2Request("PUT", "/1/key", "value").encode()
    data = b"\x12" + varint(len(body)) + body + b"\xa2\x06\x02\x08\x07\x1a\x00"
    assert requests.decode(data) == (b"\x07", request_numbers.V2, body, b"")


def test_entries_of_etcds_members_are_decoded() -> None:
    message = InternalRaftRequest(ID=9, lease_grant=LeaseGrantRequest(TTL=5, ID=3))
    request_id, number, body, _ = requests.decode(message.SerializeToString())
    assert (request_id, number) == (b"\x09", 8)
    assert LeaseGrantRequest.FromString(body).TTL == 5


@given(st.binary(min_size=1, max_size=80))
def test_any_data_is_decoded_and_like_protobuf_if_valid(data: bytes) -> None:
    request_id, number, body, _ = requests.decode(data)
    try:
        message = InternalRaftRequest.FromString(data)
        put = PutRequest.FromString(body)
    except DecodeError:
        return
    if number == request_numbers.PUT:
        assert put == message.put
        assert varint(message.ID or message.header.ID) == request_id


@given(IDS, st.binary(min_size=1, max_size=40), st.binary(max_size=40))
def test_a_body_that_looks_like_a_header(request_id: int, key: bytes, value: bytes) -> None:
    body = PutRequest(
        key=key + b"\xa2\x06\x02\x08\x01", value=value + b"\xa2\x06\x02\x08\x01"
    ).SerializeToString()
    assert requests.decode(requests.encode(request_numbers.PUT, body, varint(request_id))) == (
        varint(request_id),
        request_numbers.PUT,
        body,
        b"",
    )


def test_an_empty_request_keeps_its_id() -> None:
    assert requests.decode(InternalRaftRequest(ID=5).SerializeToString()) == (b"\x05", 0, b"", b"")


def test_a_truncated_header_makes_the_data_invalid() -> None:
    assert requests.decode(b"\x22\x00\xa2\x06\x01\x08")[1] == request_numbers.NO_REQUEST


@given(IDS, st.text(max_size=3), st.integers(0, 300))
def test_short_ids_and_names_are_distinguished(request_id: int, name: str, revision: int) -> None:
    request_id %= 1 << 20
    who = Identity(name, revision).encode()
    data = requests.encode(request_numbers.PUT, b"", varint(request_id), who)
    assert requests.decode(data) == (varint(request_id), request_numbers.PUT, b"", who)


def test_truncated_data_contains_no_request() -> None:
    data = requests.encode(
        request_numbers.PUT, PutRequest(key=b"k", value=b"v" * 50).SerializeToString(), b"\x4d"
    )
    assert requests.decode(data[:-30])[1] == request_numbers.NO_REQUEST
