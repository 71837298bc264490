"""The process in which a member's console runs. ``relay.py`` starts it, and relays the requests to it."""

import argparse
import asyncio
import os
import resource
import shutil
import socket
from contextlib import suppress
from functools import partial
from pathlib import Path

from kvorum.client import Tls
from kvorum.client.environment import Arguments
from kvorum.console import limits
from kvorum.console.clusters import MemberPort, ShownCluster
from kvorum.console.server import ConsoleServer
from kvorum.runtime.helpers.child import end_with_member


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("descriptor", type=int, help="the listening socket")
    parser.add_argument("member", help="the member's socket, in a temporary folder")
    parser.add_argument("--name")
    parser.add_argument("--cacert", help="for the other members; empty for the CAs of this machine")
    parser.add_argument("--certificate-endpoint", help="for the command that uses a client certificate")
    parser.add_argument("--grpc-url", default="", help="for commands, if the browser's port has no gRPC")
    parser.add_argument("--asks-for-certificates", action="store_true")
    parser.add_argument("--read-only", action="store_true")
    parser.add_argument("--no-v2-guest", dest="v2_guest", action="store_false")
    given = parser.parse_args()
    end_with_member(partial(shutil.rmtree, os.path.dirname(given.member), ignore_errors=True))
    _limit_memory()
    arguments: Arguments = {"endpoints": f"unix://{given.member}"}
    if given.cacert is not None:
        arguments["tls"] = Tls(given.cacert)
    port = MemberPort(given.grpc_url, given.asks_for_certificates)
    cluster = ShownCluster(
        given.name, arguments, read_only=given.read_only, v2_guest=given.v2_guest, port=port
    )
    server = ConsoleServer([cluster], access_key=None, certificate_endpoint=given.certificate_endpoint)
    asyncio.run(_serve(server, socket.socket(fileno=given.descriptor)))


def _limit_memory() -> None:
    """Bound the memory of this process, and ask Linux to kill it before the member."""
    with suppress(ValueError, OSError):  # the limit is lower already
        resource.setrlimit(resource.RLIMIT_DATA, (limits.PROCESS_BYTES, limits.PROCESS_BYTES))
    with suppress(OSError):
        Path("/proc/self/oom_score_adj").write_text("1000")


async def _serve(server: ConsoleServer, listening: socket.socket) -> None:
    loop = asyncio.get_running_loop()
    listener = await loop.create_unix_server(server.http.protocol, sock=listening, backlog=limits.CONNECTIONS)
    await listener.serve_forever()


if __name__ == "__main__":
    main()
