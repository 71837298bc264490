"""Requests in log lines have the form that etcd 3.7 writes, without values, passwords and tokens."""

import pytest
from google.protobuf.message import Message

from kvorum.proto import raft_internal_pb2 as raft_pb
from kvorum.proto import rpc_pb2 as pb
from kvorum.proto.etcdserver_pb2 import Request
from kvorum.proto.wire import varint
from kvorum.server.observe.request_text import (
    LOGGED_ELEMENTS,
    LOGGED_KEY_BYTES,
    text_of,
    text_of_entry,
    type_of,
)
from kvorum.state import request_numbers
from kvorum.state.auth.identity import Identity

PUT = pb.RequestOp(request_put=pb.PutRequest(key=b"n", value=b"secret2"))
RANGE = pb.RequestOp(request_range=pb.RangeRequest(key=b"n"))


@pytest.mark.parametrize(
    ("request_", "text"),
    [
        (pb.PutRequest(key=b'a\n\xff"x', value=b"secret"), r'key:"a\n\377\"x" value_size:6 '),
        (pb.PutRequest(key=b"p", prev_kv=True, lease=77), 'key:"p" lease:77 prev_kv:true '),
        (
            pb.RangeRequest(key=b"a", range_end=b"z", limit=5, sort_order=1, serializable=True),  # type: ignore[arg-type]
            'key:"a" range_end:"z" limit:5 sort_order:ASCEND serializable:true',
        ),
        (Request(Path="/1/k", Val="new", PrevValue="secret"), 'Path:"/1/k" val_size:3 prevvalue_size:6'),
        (
            pb.TxnRequest(
                compare=[
                    pb.Compare(target=3, key=b"q", value=b"secret"),  # type: ignore[arg-type]
                    pb.Compare(result=1, key=b"q", version=5, range_end=b"r"),  # type: ignore[arg-type]
                ],
                success=[PUT, RANGE],
                failure=[pb.RequestOp(request_txn=pb.TxnRequest(success=[PUT]))],
            ),
            'compare:<target:VALUE key:"q" value_size:6  result:GREATER key:"q" version:5 range_end:"r">'
            ' success:<request_put:<key:"n" value_size:7 > request_range:{key:"n"}>'
            ' failure:<request_txn:<compare:<> success:<request_put:<key:"n" value_size:7 >> failure:<>>>',
        ),
    ],
)
def test_requests_are_written_as_by_etcd(request_: Message, text: str) -> None:
    assert text_of(request_) == text


@pytest.mark.parametrize(
    ("number", "request_", "text"),
    [
        (request_numbers.PUT, pb.PutRequest(key=b"p", value=b"vv"), 'put:<key:"p" value_size:2 >'),
        (
            request_numbers.AUTH_USER_ADD,
            pb.AuthUserAddRequest(name="u", password="geheim"),
            'auth_user_add:<name:"u">',
        ),
        (
            request_numbers.AUTHENTICATE,
            raft_pb.InternalAuthenticateRequest(name="u", password="geheim", simple_token="geheim"),
            'authenticate:<name:"u">',
        ),
    ],
)
def test_entries_show_no_secrets(number: int, request_: Message, text: str) -> None:
    body = request_.SerializeToString()
    assert text_of_entry(varint(300), number, body, b"") == f"header:<ID:300> {text}"
    user = Identity("root", 4).encode()
    assert 'username:"root" auth_revision:4> ' in text_of_entry(varint(300), number, body, user)


def test_long_requests_are_cut() -> None:
    assert len(text_of(pb.RangeRequest(key=b"k" * 1_000_000))) < 2 * LOGGED_KEY_BYTES
    assert text_of(pb.TxnRequest(success=[PUT] * 1000)).count("request_put") == LOGGED_ELEMENTS


def test_any_entry_has_a_text() -> None:
    assert text_of_entry(b"\1", 77, b"", b"") == "header:<ID:1>"
    assert text_of_entry(b"\1", request_numbers.PUT, b"\xff", b"") == "header:<ID:1> put:<>"
    assert [type_of(number) for number in (request_numbers.DELETE_RANGE, 77)] == ["DeleteRange", "unknown"]


def test_a_nested_transaction_with_very_many_operations_is_described_by_its_size() -> None:
    request = pb.TxnRequest(success=[pb.RequestOp(request_range=pb.RangeRequest(key=b"k"))] * 10)
    for _ in range(3):
        request = pb.TxnRequest(success=[pb.RequestOp(request_txn=request)] * 10)
    text = text_of_entry(b"\x01", request_numbers.TXN, request.SerializeToString(), b"")
    assert text == f"header:<ID:1> txn:<size:{request.ByteSize()}>"
