"""Overloads a member with h2load, and times the calls that keep a cluster's clients alive meanwhile.

Each load keeps so many requests under way that they wait for seconds. h2load costs a fraction of the member's
CPU time for a request, so the member is the limit even on two cores.
"""

import base64
import json
import resource
import subprocess
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, field
from functools import partial
from http.client import HTTPConnection
from pathlib import Path
from typing import Final

from google.protobuf.message import Message

from kvorum.proto import rpc_pb2 as pb
from tests.support.client import Client, op_put, op_range
from tests.support.clients.streams import KeepAliveCall
from tests.support.process import Member

TTL_SECONDS: Final = 10
USER: Final = "root"
"""The name and the password, where authentication is enabled."""

_KEYS: Final = 2000
_VALUE: Final = bytes(256)
_PAUSE_SECONDS: Final = 0.25
_LONGEST_SECONDS: Final = 600
"""h2load ends by itself after this time."""


@dataclass(frozen=True)
class Flood:
    """One request that is repeated, with ``streams`` of them under way on each connection."""

    path: str
    body: bytes
    connections: int
    streams: int = 1


def _grpc(method: str, request: Message, connections: int, streams: int) -> Flood:
    raw = request.SerializeToString()
    return Flood(f"/etcdserverpb.{method}", b"\0" + len(raw).to_bytes(4, "big") + raw, connections, streams)


def _json(path: str, connections: int, **fields: bytes) -> Flood:
    body = {name: base64.b64encode(value).decode() for name, value in fields.items()}
    return Flood(f"/v3/{path}", json.dumps(body).encode(), connections)


_OLDEST: Final = {
    "key": b"key/00",
    "range_end": b"key/005",
    "limit": 1,
    "sort_order": pb.RangeRequest.ASCEND,
    "sort_target": pb.RangeRequest.CREATE,
}
"""Reads the oldest of fifty keys, as the clients of a lock or a queue do."""
_PUT: Final = pb.PutRequest(key=b"written", value=_VALUE)
_TXN: Final = pb.TxnRequest(
    compare=[pb.Compare(key=b"key/00", range_end=b"key/01", result=pb.Compare.GREATER, version=0)],
    success=[op_range(**_OLDEST), *(op_put(b"written/%d" % number, b"v") for number in range(8))],
)
_WATCH: Final = pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"written"))

LOADS: Final[dict[str, Sequence[Flood]]] = {
    "reads": [_grpc("KV/Range", pb.RangeRequest(**_OLDEST), 8, 2500)],
    "serializable-reads": [_grpc("KV/Range", pb.RangeRequest(**_OLDEST, serializable=True), 1000, 20)],
    "lists": [_grpc("KV/Range", pb.RangeRequest(key=b"key/", range_end=b"key0"), 100, 10)],
    "writes": [_grpc("KV/Put", _PUT, 500, 100)],
    "transactions": [_grpc("KV/Txn", _TXN, 100, 100)],
    "watches": [_grpc("Watch/Watch", _WATCH, 500, 10), _grpc("KV/Put", _PUT, 10, 100)],
    "json": [_json("kv/range", 3000, key=b"key/00", range_end=b"key/005")],
    "logins": [
        _grpc("Auth/Authenticate", pb.AuthenticateRequest(name=USER, password=USER), 500, 20),
        _grpc("Auth/Authenticate", pb.AuthenticateRequest(name=USER, password="wrong"), 100, 1),
    ],
}


def write_keys(client: Client) -> None:
    """Write the keys that the loads read."""
    for first in range(0, _KEYS, 100):
        client.txn(success=[op_put(b"key/%04d" % number, _VALUE) for number in range(first, first + 100)])


@contextmanager
def flooding(member: Member, floods: Sequence[Flood], scratch: Path) -> Iterator[None]:
    """Send the requests to a member until the block ends."""
    most_files = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    with ExitStack() as stack:
        running = []
        for number, flood in enumerate(floods):
            (body := scratch / f"flood-{number}").write_bytes(flood.body)
            is_json = flood.path.startswith("/v3/")
            command = [
                *("prlimit", f"--nofile={most_files}", "h2load", f"--duration={_LONGEST_SECONDS}"),
                *(f"-c{flood.connections}", f"-m{flood.streams}", f"--data={body}"),
                *(["--h1"] if is_json else ["-Hcontent-type: application/grpc", "-Hte: trailers"]),
                member.url + flood.path,
            ]
            running.append(stack.enter_context(subprocess.Popen(command, stdout=subprocess.DEVNULL)))
            stack.callback(running[-1].kill)
        yield
        assert all(process.poll() is None for process in running), "h2load has ended early"


@dataclass
class Timed:
    """How long each call has taken, and the errors, by the name of the call."""

    seconds: dict[str, list[float]] = field(default_factory=dict)
    errors: list[tuple[str, Exception]] = field(default_factory=list)


@contextmanager
def repeating(calls: dict[str, Callable[[], object]]) -> Iterator[Timed]:
    """Repeat each call in a thread of its own, four times a second, until the block ends."""
    timed, stop = Timed({name: [] for name in calls}), threading.Event()

    def repeat(name: str) -> None:
        while not stop.wait(_PAUSE_SECONDS):
            began = time.monotonic()
            try:
                calls[name]()
            except Exception as error:
                timed.errors.append((name, error))
            timed.seconds[name].append(time.monotonic() - began)

    threads = [threading.Thread(target=repeat, args=(name,)) for name in calls]
    for thread in threads:
        thread.start()
    try:
        yield timed
    finally:
        stop.set()
        for thread in threads:
            thread.join()


def renewer(stream: KeepAliveCall, lease_id: int) -> Callable[[], None]:
    """Return a call that renews a lease on an open stream, as the Go client does."""

    def renew() -> None:
        assert stream.renew(lease_id)[0].TTL > 0, "the lease has expired"

    return renew


def _fetch(member: Member, method: str, path: str, body: str | None = None, token: str = "") -> bytes:
    with closing(HTTPConnection("127.0.0.1", member.client_port, timeout=TTL_SECONDS)) as connection:
        connection.request(method, path, body, {"Authorization": token} if token else {})
        response = connection.getresponse()
        text = response.read()
        assert response.status == 200, text
        return text


def renew_with_json(member: Member, lease_id: int, token: str = "") -> None:
    """Renew a lease through the JSON gateway, as Patroni does."""
    text = _fetch(member, "POST", "/v3/lease/keepalive", json.dumps({"ID": lease_id}), token)
    assert "TTL" in json.loads(text)["result"], "the lease has expired"


def probes(member: Member) -> dict[str, Callable[[], object]]:
    """Return the liveness probes that kubeadm has used, each on a new connection."""
    return {path: partial(_fetch, member, "GET", path) for path in ("/livez", "/health?serializable=true")}
