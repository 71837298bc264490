"""However a client encodes a write, the log gets the one encoding that etcd itself would write."""

import asyncio
import logging

import pytest

from kvorum.api.v3.kv_requests import KvRequests
from kvorum.base.steps import finish
from kvorum.features.gateway.direct import DirectConnection
from kvorum.net.grpc.methods import GrpcOptions
from kvorum.net.grpc.server import GrpcServer
from kvorum.net.grpc.unary_call import UnaryCall
from kvorum.net.http2.requests import NO_CONTENT_LENGTH, Request
from kvorum.proto import rpc_pb2 as pb
from kvorum.state.apply import decode
from kvorum.state.apply.operations import TxnOp
from tests.state.apply.test_decode_borders import plain
from tests.support.encodings import unusual_encodings

HEADERS = Request("POST", "http", "/", None, [], NO_CONTENT_LENGTH)
PUT = pb.PutRequest(key=b"k")
DELETE = pb.DeleteRangeRequest(key=b"k")
OPERATIONS = [{"request_put": PUT}, {"request_delete_range": DELETE}, {"request_range": {"key": b"k"}}]
WRITES = [
    PUT,
    pb.PutRequest(key=b"k", value=b"v" * 200, lease=300, prev_kv=True),
    DELETE,
    pb.DeleteRangeRequest(key=b"k", range_end=b"\0", prev_kv=True),
    pb.TxnRequest(success=OPERATIONS[:2], failure=OPERATIONS[2:]),
    pb.TxnRequest(success=[{"request_range": {"key": b"k", "range_end": b"l", "limit": 1, "revision": 2}}]),
    pb.TxnRequest(success=[{"request_txn": {"failure": OPERATIONS[1:2]}}]),
    pb.TxnRequest(compare=[{"key": b"k", "version": 0}]),
    pb.TxnRequest(compare=[{"key": b"k", "target": "VALUE", "value": b""}]),
    pb.TxnRequest(compare=[{"key": b"k", "target": "MOD", "result": "LESS", "mod_revision": 5}]),
]
DECODERS = {
    pb.PutRequest: (KvRequests.put, decode.put_of, decode.put_of_entry),
    pb.DeleteRangeRequest: (KvRequests.delete, decode.delete_of, decode.delete_of_entry),
    pb.TxnRequest: (KvRequests.txn, decode.txn_of, decode.txn_of_entry),
}


async def new_connection():
    return DirectConnection(GrpcServer(GrpcOptions(), logging.getLogger(__name__)), lambda _: None)


@pytest.mark.parametrize("message", WRITES, ids=range(len(WRITES)))
def test_an_unusual_encoding_enters_the_log_as_the_usual_one(message):
    connection = asyncio.run(new_connection())
    of_call, convert, _ = DECODERS[type(message)]
    expected = plain(convert(message)) | {"body": message.SerializeToString()}
    for body in unusual_encodings(message):
        request = of_call(KvRequests(128), UnaryCall(1, HEADERS, 0, connection), body)
        assert plain(request) == expected, body


@pytest.mark.parametrize("message", WRITES, ids=range(len(WRITES)))
def test_an_unusual_encoding_in_an_old_log_keeps_its_meaning(message):
    _, convert, of_entry = DECODERS[type(message)]
    expected = plain(convert(message))
    for body in unusual_encodings(message):
        request = of_entry(body, None)
        if isinstance(message, pb.TxnRequest) and not isinstance(request, TxnOp):
            request = finish(request)
        assert plain(request) == expected, body
