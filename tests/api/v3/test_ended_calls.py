"""Nothing of a call stays in memory after its end, whichever way it ends.

Otherwise a client could fill the member's memory by starting calls and cancelling them. The limits on running
calls would not notice that. The member lists its own methods and routes, so new ones are tested as well.
"""

import asyncio
import gc
import inspect
import socket
import struct
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from functools import partial
from itertools import count
from pathlib import Path
from types import AsyncGeneratorType, CoroutineType, GeneratorType
from typing import Final, cast

import pytest
from google.protobuf import json_format
from google.protobuf.message import Message

from kvorum.features.diagnostics.outcomes import WorkFailure
from kvorum.net.grpc.connection import CallPlan
from kvorum.net.grpc.unary_call import UnaryCall
from kvorum.net.http2 import frames
from kvorum.net.http2.header_blocks import Field
from kvorum.net.http2.requests import Request
from kvorum.proto import rpc_pb2 as pb
from kvorum.proto import v3election_pb2 as election
from kvorum.raft.types import Entry
from kvorum.server.observe.slow_syncs import SlowSync
from kvorum.state.auth.identity import Identity
from kvorum.state.auth.tokens import _SimpleToken
from kvorum.storage.mvcc.records import TableRecords
from kvorum.telemetry.metrics import Histogram
from tests.api.test_gate import LEASE, REQUESTS
from tests.api.test_routes import GATEWAY
from tests.net.grpc.grpc_kit import prefixed
from tests.net.http2.engine_kit import REQUEST
from tests.state.auth.users import Users
from tests.support.client import Client
from tests.support.inside import Inside, running_inside
from tests.support.waiting import WaitError, wait_until

pytestmark = pytest.mark.long

RETRIES: Final = 12
"""How often each call is made. Fewer objects of a type may stay, because the member has its own work."""
ASKED: Final[dict[str, Message]] = {
    **REQUESTS,
    "/etcdserverpb.Auth/Authenticate": pb.AuthenticateRequest(name="root", password="root"),
    "/etcdserverpb.Cluster/MemberList": pb.MemberListRequest(linearizable=True),
    "/etcdserverpb.Cluster/MemberPromote": pb.MemberPromoteRequest(ID=5),
    "/etcdserverpb.Cluster/MemberRemove": pb.MemberRemoveRequest(ID=5),
    "/etcdserverpb.Lease/LeaseGrant": pb.LeaseGrantRequest(ID=LEASE, TTL=3600),
    "/etcdserverpb.Lease/LeaseKeepAlive": pb.LeaseKeepAliveRequest(ID=LEASE),
    "/etcdserverpb.Lease/LeaseRevoke": pb.LeaseRevokeRequest(ID=5),
    "/etcdserverpb.Watch/Watch": pb.WatchRequest(
        create_request=pb.WatchCreateRequest(key=b"k", range_end=b"l", start_revision=1)
    ),
    "/v3electionpb.Election/Observe": election.LeaderRequest(name=b"k"),
}
"""Requests that wait if they can. The other methods get an empty request."""
CLIENT_STREAMS: Final = ("Watch/Watch", "LeaseKeepAlive", "ServerReflectionInfo")
V2: Final = (
    "GET /v2/keys/k?wait=true", "GET /v2/keys/k?wait=true&stream=true", "GET /v2/keys/k?quorum=true",
    "PUT /v2/keys/k?prevValue=a&value=b",
)  # fmt: skip
WORK: Final = (asyncio.Task, BaseException, CoroutineType, GeneratorType, AsyncGeneratorType, partial)
"""What may refer to a call, besides the objects of Kvorum's own classes."""
KEPT: Final = (
    Entry, CallPlan, Request, Field, _SimpleToken, Identity, Histogram, TableRecords, SlowSync, WorkFailure,
)  # fmt: skip
"""The log, a connection's cache of headers, the tokens of logins, the metrics of each method, the tables
of a defragmented database, and a busy machine's bounded records of slow syncs and of calls that timed out."""
RESET: Final = struct.pack("ii", 1, 0)
"""The value of SO_LINGER that makes ``close`` reset the connection."""


@dataclass(frozen=True)
class Target:
    """A member, and the token that its clients send, if any."""

    inside: Inside
    token: str = ""


@pytest.fixture(scope="module", params=["healthy", "no quorum", "no credentials", "no permissions"])
def target(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Target]:
    flags = ["--strict-reconfig-check=false", "--bcrypt-cost=4", "--auth-token-ttl=1000000"]
    with running_inside(tmp_path_factory.mktemp("ended-calls"), flags) as inside:
        token = ""
        with Client(inside.endpoint) as client, closing(Users(inside.endpoint)) as users:
            client.grant(1_000_000, LEASE)
            client.put(b"k/0", b"has the lock, and leads", lease=LEASE)
            if request.param == "no quorum":
                client.member_add("http://127.0.0.1:1")
            elif request.param != "healthy":
                users.add("root", "root")
                users.add("nothing")
                users.enable()
            if request.param == "no permissions":
                token = users.log_in("nothing").metadata[0][1]
        yield Target(inside, token)


def connect(inside: Inside) -> socket.socket:
    host, _, port = inside.endpoint.partition(":")
    return socket.create_connection((host, int(port)), 30)


def is_counted(found: object) -> bool:
    kind = type(found)
    if kind is asyncio.Future:  # asyncio leaves finished ones in a cycle for each child process
        return cast("asyncio.Future[object]", found).cancelled()
    return issubclass(kind, WORK) or (kind.__module__.startswith("kvorum.") and kind not in KEPT)


def kind_of(found: object) -> str:
    """Coroutines and callbacks count by their function, because the member's periodic jobs have some, too."""
    if isinstance(found, partial):
        return f"partial({getattr(found.func, '__qualname__', '')})"
    return found.__qualname__ if inspect.iscoroutine(found) else type(found).__name__


@contextmanager
def nothing_stays(inside: Inside) -> Iterator[None]:
    """Check that the objects of a block are freed without the garbage collector, after all timeouts."""

    def left() -> dict[str, int]:
        found = Counter(kind_of(one) for one in gc.get_objects() if is_counted(one))
        return {name: number for name, number in found.items() if number >= RETRIES}

    def is_freed() -> bool:
        inside.skip(15)
        return not inside.call(left)

    gc.collect()
    gc.freeze()
    gc.disable()
    try:
        yield
        try:
            wait_until(is_freed, deadline_seconds=60)  # doctor's counts need about twenty skips to expire
        except WaitError:
            pytest.fail(f"still in memory: {inside.call(left)}")
    finally:
        gc.enable()  # without unfreezing, after which each collection would scan all modules and tests


class Calls:
    """A connection whose client makes every gRPC call, and lets no response message through."""

    def __init__(self, target: Target) -> None:
        self.socket: Final = connect(target.inside)
        self._paths: Final = target.inside.member._ports.grpc.methods.paths
        self._fields: Final = [*REQUEST[3:], ("token", target.token)] if target.token else REQUEST[3:]
        self._ids: Final = count(1, 2)
        self._received: Final = self.socket.makefile("rb")
        settings = frames.settings_frame({frames.SETTINGS_INITIAL_WINDOW_SIZE: 0})
        self.send(frames.CLIENT_PREFACE + settings)

    def all(self, *fields: tuple[str, str]) -> dict[int, bytes]:
        """Return the frames of new calls by their stream IDs."""
        return {
            (stream_id := next(self._ids)): self._call(stream_id, path, fields)
            for path in self._paths
            for _ in range(RETRIES)
        }

    def _call(self, stream_id: int, path: str, fields: tuple[tuple[str, str], ...]) -> bytes:
        head = frames.encode_fields([*REQUEST[:2], (":path", path), *self._fields, *fields])
        body = prefixed(ASKED[path].SerializeToString() if path in ASKED else b"")
        flags = 0 if path.endswith(CLIENT_STREAMS) else frames.END_STREAM
        start = frames.frame(frames.HEADERS, frames.END_HEADERS, stream_id, head)
        return start + frames.frame(frames.DATA, flags, stream_id, body)

    def send(self, *pieces: bytes) -> None:
        """Send frames, and wait until the member has read them."""
        self.socket.sendall(b"".join(pieces) + frames.settings_frame({}))
        acknowledgements = 1 + pieces[0].startswith(frames.CLIENT_PREFACE)
        while acknowledgements:
            head = self._received.read(frames.HEADER_SIZE)
            payload = self._received.read(int.from_bytes(head[:3], "big"))
            assert head[3] != frames.GOAWAY, payload
            acknowledgements -= head[3] == frames.SETTINGS and head[4] == frames.ACK

    def close(self) -> None:
        self._received.close()
        self.socket.close()


def reset(stream_id: int) -> bytes:
    return frames.rst_stream_frame(stream_id, frames.CANCEL)


@pytest.mark.parametrize(
    "end", ["reset at once", "reset later", "reset after timeouts", "deadline", "closed connection"]
)
def test_nothing_stays_of_grpc_calls(target: Target, end: str) -> None:
    with closing(Calls(target)) as calls, nothing_stays(target.inside):
        made = calls.all(("grpc-timeout", "1S")) if end == "deadline" else calls.all()
        if end == "reset at once":
            calls.send(*(call + reset(stream_id) for stream_id, call in made.items()))
        else:
            calls.send(*made.values())
        for _ in range(2 * (end == "reset after timeouts")):  # a read may wait for the one before it
            target.inside.skip(15)
        if end in ("reset later", "reset after timeouts"):
            calls.send(*map(reset, made))
        elif end == "closed connection":
            calls.close()


def http_requests(target: Target) -> Iterator[bytes]:
    """Yield a request for each route of the client port."""
    routes = [route.replace("*", "GET") for route in target.inside.member._ports.http.router.paths]
    fields = "Host: a\r\n" + (f"Authorization: {target.token}\r\n" if target.token else "")
    for route in (*routes, *V2):
        asked = ASKED.get(GATEWAY.get(route, ""))
        body = json_format.MessageToJson(asked) if asked else "{}"
        yield f"{route} HTTP/1.1\r\n{fields}Content-Length: {len(body)}\r\n\r\n{body}".encode()


@pytest.mark.parametrize("end", ["reset at once", "reset later", "closed later"])
def test_nothing_stays_of_http_requests(target: Target, end: str) -> None:
    inside, requests = target.inside, [*http_requests(target)]
    with nothing_stays(inside):
        for request in requests:
            with ExitStack() as stack:
                for _ in range(RETRIES):
                    client = stack.enter_context(connect(inside))
                    if end.startswith("reset"):
                        client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, RESET)
                    client.sendall(request)
                    if end == "reset at once":
                        client.close()
                with connect(inside) as last:  # the member reads it after the others
                    last.sendall(b"GET /version HTTP/1.1\r\nHost: a\r\n\r\n")
                    assert last.recv(12) == b"HTTP/1.1 200"


def test_cancelled_calls_drop_their_headers_while_they_wait_for_a_leader(tmp_path: Path) -> None:
    def fields_in_memory() -> int:
        calls = [found for found in gc.get_objects() if type(found) is UnaryCall and found.cancelled]
        assert len(calls) > RETRIES
        return sum(len(call.request.fields) for call in calls)

    with running_inside(tmp_path, ["--strict-reconfig-check=false"]) as inside:
        with Client(inside.endpoint) as client:
            client.member_add("http://127.0.0.1:1")
        with closing(Calls(Target(inside))) as calls:
            made = calls.all(("x-long", "x" * 1000))
            calls.send(*made.values())
            calls.send(*map(reset, made))
            assert inside.call(fields_in_memory) == 0
