"""Each response of a JSON watch is one HTTP chunk. Clients such as etcd3gw parse chunk by chunk."""

import json
from base64 import b64encode
from contextlib import closing
from http.client import HTTPConnection

import pytest

from tests.support.process import etcd37, kvorum

pytestmark = pytest.mark.long


def next_result(stream):
    """Parse the next chunk. etcd may send a line end as a chunk of its own."""
    chunk = stream.read(int(stream.readline(), 16))
    assert stream.readline() == b"\r\n"
    return json.loads(chunk)["result"] if chunk.strip() else next_result(stream)


@pytest.mark.parametrize("program", [kvorum, etcd37])
def test_a_watch_response_of_any_size_is_one_chunk(program, start_member, connect):
    member = start_member(program())
    client = connect(member)
    with closing(HTTPConnection(member.endpoint, timeout=60)) as connection:
        connection.request("POST", "/v3/watch", '{"create_request":{"key":"aw==","prev_kv":true}}')
        answer = connection.getresponse()
        assert next_result(answer.fp)["created"]
        for size in (1, 50_000, 1_400_000, 1_400_000, 1, 1):
            client.put(b"k", b"v" * size)
            (event,) = next_result(answer.fp)["events"]
            assert event["kv"]["value"] == b64encode(b"v" * size).decode()
