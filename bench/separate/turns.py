"""The CPU time of the longest turn of a member's event loop: ``python -m bench.turns``.

These requests spend their time within built-in functions, which the counts of the tests do not show.
"""

import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import closing, suppress
from functools import partial
from http.client import HTTPConnection
from pathlib import Path
from typing import Final

import grpc
from google.protobuf.message import Message
from tests.support.client import Client
from tests.support.inside import WAIT_SECONDS, Inside, running_inside

from kvorum.net.http1.forms import FORM_TYPE
from kvorum.proto import rpc_pb2 as pb
from kvorum.proto.auth_pb2 import Permission, Role

_ROUNDS: Final = 3


def longest_turn(inside: Inside, send: Callable[[], None]) -> float:
    """Return the highest CPU time of a turn during a request, in seconds."""
    longest, is_running = 0.0, True

    def turn(began: float) -> None:
        nonlocal longest
        now = time.thread_time()
        longest = max(longest, now - began)
        if is_running:
            inside.loop.call_soon(turn, now)

    inside.call(lambda: turn(time.thread_time()))
    send()
    is_running = False
    return inside.call(lambda: longest)


def _requests(inside: Inside, client: Client) -> dict[str, Callable[[], None]]:
    def call(method: str, request: Message) -> None:
        with suppress(grpc.RpcError):  # most of them are refused
            client.channel.unary_unary(f"/etcdserverpb.{method}")(request.SerializeToString())

    def post(path: str, body: str) -> None:
        with closing(HTTPConnection(inside.endpoint, timeout=WAIT_SECONDS)) as connection:
            connection.request("POST", path, body.encode(), {"Content-Type": FORM_TYPE})
            connection.getresponse().read()

    role = Role(name=b"many", keyPermission=[Permission(key=b"%d" % number) for number in range(50_000)])
    inside.call(lambda: inside.node.auth.store._put_role(role))
    version = pb.DowngradeRequest(version="3.6.0-" + "a" * 1_400_000 + "!")
    operations = pb.TxnRequest(success=[pb.RequestOp()] * 1_000_000)
    numbers = ",".join([f"{3 * 5**1075}e-1075"] * 4500)
    escaped = (bytes(range(256)) * 5468).hex("%")
    return {
        "a role with 50,000 permissions": partial(call, "Auth/RoleGet", pb.AuthRoleGetRequest(role="many")),
        "an invalid version of 1.4 MB": partial(call, "Maintenance/Downgrade", version),
        "a transaction with a million operations": partial(call, "KV/Txn", operations),
        "JSON with 4,500 long numbers": partial(post, "/v3/kv/range", f'{{"x":[{numbers}]}}'),
        "JSON with a key of 3 MB outside ASCII": partial(
            post, "/v3/kv/put", f'{{"key":"{"é" * 1_500_000}"}}'
        ),
        "a v2 value with 1.4 MB of JSON": partial(
            post, "/v2/keys/a", "value=" + '{"name":"value"},' * 82_000
        ),
        "a v2 value with 1.4 MB of escaped bytes": partial(post, "/v2/keys/a", f"value=%{escaped}"),
    }


def main() -> int:
    """Print the best of three rounds for each request."""
    with (
        tempfile.TemporaryDirectory() as folder,
        running_inside(Path(folder)) as inside,
        Client(inside.endpoint) as client,
    ):
        for title, send in _requests(inside, client).items():
            seconds = min(longest_turn(inside, send) for _ in range(_ROUNDS))
            print(f"{1000 * seconds:6.1f} ms  {title}")
    return 0


if __name__ == "__main__":
    sys.exit(main())
