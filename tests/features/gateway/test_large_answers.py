"""The memory of an answer with very many keys while it is written as JSON."""

import sys

from google.protobuf.descriptor import Descriptor

from kvorum.features.gateway import to_json
from kvorum.proto.kv_pb2 import KeyValue
from kvorum.proto.rpc_pb2 import RangeResponse


def test_no_object_is_kept_for_each_key() -> None:
    """All of them would be freed in one step if the client hangs up."""
    answer = RangeResponse(kvs=[KeyValue(key=b"key")]).SerializeToString() * 20_000
    kind = RangeResponse.DESCRIPTOR
    assert isinstance(kind, Descriptor)
    pieces: list[bytes] = []
    before, written = sys.getallocatedblocks(), 0
    for _ in to_json.write(kind, answer, pieces):
        written += to_json.take(pieces).count(b"key")
        assert sys.getallocatedblocks() - before < 5000
    assert written + to_json.take(pieces).count(b"key") == 20_000
