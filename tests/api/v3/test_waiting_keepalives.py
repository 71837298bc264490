"""Keepalives that wait for a majority."""

import asyncio
import socket
from pathlib import Path

from kvorum.net.http2 import frames
from kvorum.proto.rpc_pb2 import LeaseKeepAliveRequest
from tests.net.grpc.grpc_kit import prefixed
from tests.net.http2.engine_kit import block
from tests.support.client import Client
from tests.support.inside import running_inside
from tests.support.waiting import wait_until


def test_a_leader_without_a_majority_does_not_start_a_task_for_each_keepalive(tmp_path: Path) -> None:
    fields = [(":method", "POST"), (":scheme", "http"), (":path", "/etcdserverpb.Lease/LeaseKeepAlive")]
    headers = block([*fields, ("content-type", "application/grpc")])
    requests = b"".join(prefixed(LeaseKeepAliveRequest(ID=one).SerializeToString()) for one in range(300))

    async def tasks_after_timeout() -> int:
        for _ in range(2):  # the batch of reads that Raft has, and the next one
            inside.node.reader.linearizable.next_request(inside.loop.time())
            inside.node.reader.linearizable.expire(float("inf"))
        await asyncio.sleep(0)
        return len(asyncio.all_tasks())

    def waiting() -> int:
        return inside.call(lambda: inside.node.leases.renewals.budget.used)

    with running_inside(tmp_path, ["--strict-reconfig-check=false", "--election-timeout=50000"]) as inside:
        with Client(inside.endpoint) as client:
            client.member_add("http://127.0.0.1:1")
        with socket.create_connection(("127.0.0.1", int(inside.endpoint.partition(":")[2]))) as bare:
            bare.sendall(frames.CLIENT_PREFACE + frames.settings_frame({}))
            for stream_id in range(1, 40, 2):
                bare.sendall(frames.frame(frames.HEADERS, frames.END_HEADERS, stream_id, headers))
                bare.sendall(frames.frame(frames.DATA, 0, stream_id, requests))
            wait_until(lambda: waiting() > 980, "the streams wait")
            for _ in range(5):
                assert inside.run(tasks_after_timeout()) < 100
        wait_until(lambda: waiting() == 0, "the closed streams leave the budget")
