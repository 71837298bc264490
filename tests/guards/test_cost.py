"""A request costs no more calls of Kvorum's Python functions than is recorded here.

The members run on the test's event loop. Its clock stands still during a batch, and a batch arrives in one
piece. So the speed of the machine does not change the counts. Lower a record after each gain.
"""

import asyncio
import os
import random
import sys
from collections import Counter
from contextlib import AsyncExitStack

import pytest
from h2.connection import H2Connection
from h2.events import DataReceived

import kvorum
from kvorum.config.sources import load
from kvorum.member.member import Member
from kvorum.proto import rpc_pb2 as pb
from kvorum.telemetry.logging import ERROR, Logger
from tests.support.ports import free_port

pytestmark = pytest.mark.long

RECORDED = {
    "put": 74,
    "get": 42,
    "compare_and_put": 125,
    "watched_put": 110,
    "v2_put": 180,
    "replicated_put": 171,
}
"""Calls for each request, with a margin for the order of syncs.

A watched put has one event. A replicated put counts all three members.
"""
BATCH = 100
ROUNDS = 9
"""The median batch counts: the first one fills caches, and syncs may end in another order."""
SOURCE = os.path.dirname(kvorum.__file__)


class StoppableLoop(asyncio.SelectorEventLoop):
    stopped_at = None

    def __init__(self):
        super().__init__()
        self._clock_resolution = 1e-6  # so that a timer without a delay is due, also after a long uptime

    def time(self):
        return self.stopped_at or super().time()


class Load:
    """Sends batches to one member, with no code of Kvorum. Each public method is one batch."""

    def __init__(self, connections):
        (self._reader, self._writer), *self._http1 = connections
        self._h2 = H2Connection()
        self._h2.initiate_connection()
        self._random = random.Random(1)
        self._revisions = {b"/registry/pods/%08x" % self._random.getrandbits(32): 0 for _ in range(BATCH)}
        self._watch, self._received = None, {}

    async def _call(self, method, requests, response, *, events=0):
        responses = {}
        for request in requests:
            stream, body = self._h2.get_next_available_stream_id(), request.SerializeToString()
            head = {
                ":method": "POST",
                ":scheme": "http",
                ":authority": "m",
                ":path": f"/etcdserverpb.{method}",
            }
            self._h2.send_headers(stream, [*head.items(), ("content-type", "application/grpc")])
            self._h2.send_data(stream, len(body).to_bytes(5) + body, end_stream=method.startswith("KV"))
            responses[stream] = None
        self._writer.write(self._h2.data_to_send())
        while None in responses.values() or events:
            for stream, message in self._messages(await self._reader.read(1 << 20)):
                if stream in responses:
                    responses[stream] = response.FromString(message)
                else:
                    events -= len(pb.WatchResponse.FromString(message).events)
        return list(responses.values())

    def _messages(self, data):
        assert data
        for event in self._h2.receive_data(data):
            if isinstance(event, DataReceived):
                self._h2.acknowledge_received_data(len(event.data), event.stream_id)
                rest = self._received.get(event.stream_id, b"") + event.data
                while len(rest) >= (end := 5 + int.from_bytes(rest[:5])):
                    yield event.stream_id, rest[5:end]
                    rest = rest[end:]
                self._received[event.stream_id] = rest

    def _puts(self):
        return [pb.PutRequest(key=key, value=self._random.randbytes(64)) for key in self._revisions]

    async def put(self, events=0):
        responses = await self._call("KV/Put", self._puts(), pb.PutResponse, events=events)
        self._revisions = dict(zip(self._revisions, (one.header.revision for one in responses), strict=True))

    replicated_put = put

    async def get(self):
        requests = [pb.RangeRequest(key=key) for key in self._revisions]
        assert all(one.kvs for one in await self._call("KV/Range", requests, pb.RangeResponse))

    async def compare_and_put(self):
        requests = [
            pb.TxnRequest(
                compare=[pb.Compare(key=put.key, target="MOD", mod_revision=self._revisions[put.key])],
                success=[{"request_put": put}],
                failure=[{"request_range": {"key": put.key}}],
            )
            for put in self._puts()
        ]
        for key, one in zip(
            self._revisions, await self._call("KV/Txn", requests, pb.TxnResponse), strict=True
        ):
            assert one.succeeded
            self._revisions[key] = one.header.revision

    async def watched_put(self):
        create = pb.WatchRequest(create_request={"key": b"/", "range_end": b"0", "prev_kv": True})
        self._watch = self._watch or await self._call("Watch/Watch", [create], pb.WatchResponse)
        await self.put(events=BATCH)

    async def v2_put(self):
        head = b"Host: 127.0.0.1\r\nContent-Type: application/x-www-form-urlencoded\r\nContent-Length: 70"
        for key, (_, writer) in zip(self._revisions, self._http1, strict=True):
            writer.write(b"PUT /v2/keys%b HTTP/1.1\r\n%b\r\n\r\nvalue=%b" % (key, head, b"v" * 64))
        for reader, _ in self._http1:
            assert (await reader.readuntil(b"}\n")).startswith(b"HTTP/1.1 20")


async def start_cluster(stack, folder, size):
    """Start members, and return the client port of their leader."""
    log, members = Logger([], level=ERROR), {}
    peers = {f"m{number}": f"http://127.0.0.1:{free_port()}" for number in range(size)}
    for name, peer in peers.items():
        url = f"http://127.0.0.1:{(port := free_port())}"
        flags = [
            f"--name={name}", f"--data-dir={folder / name}", f"--listen-client-urls={url}",
            f"--advertise-client-urls={url}", f"--listen-peer-urls={peer}",
            f"--initial-advertise-peer-urls={peer}",
            f"--initial-cluster={','.join(map('='.join, peers.items()))}",
        ]  # fmt: skip
        members[port] = Member(load(flags, {}, log, default_host=lambda: ""), log)
        stack.push_async_callback(members[port].stop)
    await asyncio.gather(*(member.start() for member in members.values()))
    while not all(one.running.node.cluster.version for one in members.values()):  # noqa: ASYNC110 - no event
        await asyncio.sleep(0.05)
    return next(port for port, member in members.items() if member.running.node.position.is_leader)


async def count_calls(batch):
    calls = Counter()

    def count(frame, event, _):
        if event == "call" and frame.f_code.co_filename.startswith(SOURCE):
            calls[frame.f_code.co_qualname] += 1

    sys.setprofile(count)
    try:
        await batch()
    finally:
        sys.setprofile(None)
    return calls


async def median_batch(name, folder):
    loop = asyncio.get_running_loop()
    async with AsyncExitStack() as stack:
        port = await start_cluster(stack, folder, 3 if name == "replicated_put" else 1)
        loop.stopped_at = loop.time()
        stack.callback(setattr, loop, "stopped_at", None)
        connections = [await asyncio.open_connection("127.0.0.1", port) for _ in range(1 + BATCH)]
        for _, writer in connections:
            stack.callback(writer.close)
        clients = Load(connections)
        await clients.put()
        batches = [await count_calls(getattr(clients, name)) for _ in range(ROUNDS)]
        return sorted(batches, key=Counter.total)[ROUNDS // 2]


@pytest.mark.parametrize("name", RECORDED)
@pytest.mark.interpreted
def test_a_request_costs_no_more_calls_than_recorded(name, tmp_path):
    with asyncio.Runner(loop_factory=StoppableLoop) as runner:
        calls = runner.run(median_batch(name, tmp_path))
    cost = calls.total() / BATCH
    assert cost <= RECORDED[name], calls.most_common()
    assert cost > 0.8 * RECORDED[name], "lower the record"
