"""Real clusters of sanitized members, whose clients and peers go away in the middle of their work."""

import random
import socket
import struct
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress
from http.client import HTTPException

import grpc
from websockets.exceptions import WebSocketException

from kvorum.net.http2 import frames
from kvorum.proto import rpc_pb2 as pb
from tests.net.http2.engine_kit import REQUEST, block
from tests.support import process
from tests.support.clients.load import Load
from tests.support.clients.workload import many
from tests.support.cluster import forming
from tests.system.faults.soak.episodes import PROGRESS
from tests.system.faults.soak.faults import Faults
from tests.system.faults.soak.repairs import soak_repairs
from tests.system.leaks import kinds
from tests.system.leaks.callers import Caller, Calls, RefusedError

FLAGS = (*kinds.FLAGS, "--snapshot-count=100", "--snapshot-catchup-entries=20")
STRIKES = 8
CALLS = {
    "/etcdserverpb.KV/Put": pb.PutRequest(key=b"rude", value=bytes(10_000), lease=kinds.LEASE),
    "/etcdserverpb.KV/Range": pb.RangeRequest(**kinds.ALL),
    "/etcdserverpb.KV/RangeStream": pb.RangeRequest(**kinds.ALL),
    "/etcdserverpb.Watch/Watch": pb.WatchRequest(create_request=kinds.ALL),
    "/etcdserverpb.Lease/LeaseKeepAlive": pb.LeaseKeepAliveRequest(ID=kinds.LEASE),
    "/etcdserverpb.Maintenance/Snapshot": pb.SnapshotRequest(),
}
HTTP_REQUESTS = (
    b'POST /v3/watch HTTP/1.1\r\nHost: a\r\nContent-Length: 37\r\n\r\n{"create_request":{"key":"cnVkZQ=="}}',
    b'POST /v3/kv/put HTTP/1.1\r\nHost: a\r\nContent-Length: 18\r\n\r\n{"key":"cnVkZQ=="}' * 5,
    b"POST /v3/maintenance/snapshot HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\n\r\n{}",
    b"GET /v2/keys/rude?wait=true HTTP/1.1\r\nHost: a\r\n\r\n",
    b"PUT /v2/keys/rude?value=1&ttl=1 HTTP/1.1\r\nHost: a\r\n\r\n",
)


def _cancel(caller, choose):
    """Start calls, and cancel those that have not ended when the first one has."""
    calls = [
        caller.client.channel.stream_stream(path)(
            iter([CALLS[path].SerializeToString()]), timeout=choose.choice((0.002, 0.02, 0.2))
        )
        for path in choose.choices(list(CALLS), k=5)
    ]
    try:
        next(calls[0], None)
    finally:
        for call in calls:
            call.cancel()


def _disconnect(caller, choose):
    """Send requests or a part of them, and reset the connection."""
    data = frames.CLIENT_PREFACE + frames.settings_frame({})
    for stream, path in zip((1, 3, 5), choose.sample(list(CALLS), 3), strict=True):
        message = CALLS[path].SerializeToString()
        head = block([(name, path if name == ":path" else value) for name, value in REQUEST])
        data += frames.frame(frames.HEADERS, frames.END_HEADERS, stream, head)
        data += frames.frame(
            frames.DATA, frames.END_STREAM, stream, struct.pack(">xI", len(message)) + message
        )
    data = choose.choice((data, choose.choice(HTTP_REQUESTS)))
    with socket.create_connection(("127.0.0.1", caller.member.client_port), 1) as connection:
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        connection.sendall(data[: choose.choice((None, choose.randrange(len(data))))])
        connection.settimeout(choose.choice((0.001, 0.05)))
        for _ in range(choose.randrange(3)):
            connection.recv(100)


def _leave_websocket(caller, _):
    Calls(caller, "WebSocket")("Watch/Watch", create_request=kinds.ALL)


@contextmanager
def _impatient_clients(callers, choose):
    stop = threading.Event()

    def run():
        while not stop.wait(0.02):
            (act,) = choose.choices((_cancel, _disconnect, _leave_websocket), (5, 5, 1))
            with suppress(OSError, HTTPException, WebSocketException, grpc.RpcError, RefusedError):
                act(choose.choice(callers), choose)

    with ThreadPoolExecutor(1) as pool:
        running = pool.submit(run)
        try:
            yield
        finally:
            stop.set()
        running.result()


def test_each_kind_of_request(sanitized, tmp_path):
    flags = (*FLAGS, *kinds.NO_ELECTIONS, f"--audit-log={tmp_path}/audit.log")
    with (
        forming(tmp_path, [process.kvorum()], flags, env=sanitized) as cluster,
        closing(Caller(cluster.members[0])) as caller,
    ):
        kinds.prepare(Calls(caller, "gRPC"))
        for kind in [*kinds.KINDS.values()] * 2:
            if kind is not kinds.console:  # its process limits its memory to less than the sanitizer reserves
                kind(caller)
        assert caller.member.stop() in (0, -15)


def test_cancelled_calls_and_disconnects_during_kills_and_snapshots(sanitized, seed, tmp_path):
    choose = random.Random(seed)
    with forming(tmp_path, [process.kvorum()] * 3, FLAGS, env=sanitized) as cluster, ExitStack() as stack:
        callers = [stack.enter_context(closing(Caller(member))) for member in cluster.members]
        Calls(callers[0], "gRPC")("LeaseGrant", ID=kinds.LEASE, TTL=36_000)
        leader = cluster.wait_leader()
        behind = next(member for member in cluster.members if member is not leader)
        behind.kill()
        many(leader, 300)
        behind.start().wait_log("applied snapshot")
        faults, load = Faults(cluster, choose), Load(cluster, seed, workers=3)
        with load.running(0.02), _impatient_clients(callers, random.Random(seed)):
            for _ in range(STRIKES):
                load.wait_acknowledged(5 * PROGRESS)
                faults.strike()
        cluster.wait_leader()
        load.check()


def test_wipes_and_damage_with_tls(sanitized, seed, tmp_path):
    events = "wipe", "flip the database in use"
    totals = soak_repairs(events, random.Random(seed), tmp_path, print, env=sanitized)
    assert totals["replaced"]
