"""Transactions that wait for a leader. Parsed, they need sixty times the memory of the request."""

import tracemalloc
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import grpc
import pytest

from kvorum.errors import ERR_REQUEST_TOO_MANY_REQUESTS
from kvorum.proto.rpc_pb2 import Compare, PutRequest, RangeRequest, RequestOp, TxnRequest
from tests.support.client import Client
from tests.support.inside import Inside, running_inside
from tests.support.waiting import wait_until

COMPARES: Final = [Compare(key=b"k")] * 128


@pytest.fixture
def inside(tmp_path: Path) -> Iterator[Inside]:
    """A member that has lost its majority."""
    with running_inside(tmp_path, ["--strict-reconfig-check=false"]) as inside:
        with Client(inside.endpoint) as client:
            client.member_add("http://127.0.0.1:1")
        wait_until(lambda: not inside.call(lambda: inside.node.position.leader))
        yield inside


def start(client: Client, request: TxnRequest, count: int) -> list[grpc.Future]:
    """Make calls that are not answered soon. Keep the result: grpcio cancels a call when it is freed."""
    stub = client.channel.unary_unary("/etcdserverpb.KV/Txn")
    return [stub.future(request.SerializeToString()) for _ in range(count)]


def test_reads_count_with_their_memory(inside: Inside, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(inside.node.memory.reads, "limit", 200_000)
    operations = [RequestOp(request_range=RangeRequest(key=b"k"))] * 128
    with Client(inside.endpoint) as client:
        calls = start(client, TxnRequest(compare=COMPARES, success=operations, failure=operations), 2)
        refused = wait_until(lambda: next((call for call in calls if call.done()), None))
        assert refused.details() == ERR_REQUEST_TOO_MANY_REQUESTS.message


@pytest.mark.long
def test_writes_are_not_kept_in_parsed_form(inside: Inside) -> None:
    operations = [RequestOp(request_put=PutRequest(key=b"%d" % number)) for number in range(128)]
    with Client(inside.endpoint) as client:
        tracemalloc.start()
        try:
            proposals = inside.node.proposer.proposals
            started = inside.call(lambda: proposals.pending + proposals.failed_total)
            calls = start(client, TxnRequest(compare=COMPARES, success=operations, failure=operations), 100)
            wait_until(
                lambda: (
                    inside.call(lambda: proposals.pending + proposals.failed_total) >= started + len(calls)
                )
            )
            assert tracemalloc.get_traced_memory()[0] < 2_000_000
        finally:
            tracemalloc.stop()
