"""Compares grpcio's servers, which only return a constant, with a whole member of Kvorum and of etcd.

etcd's program ``benchmark`` gets a value of 256 bytes without TLS, first at 200 calls a second and then from
100 clients at once. grpcio neither parses the request nor serializes the response, so its numbers are a lower
bound for a member that is built on it. The servers take turns, and the table has the medians.
"""

import argparse
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from typing import Final, NamedTuple

import psutil
from tests.support.process import Member

from bench.harness import servers
from bench.harness.load import generator, messages
from bench.harness.parts import go_load
from kvorum.proto import rpc_pb2

# This is a program of its own, so that the benchmark's imports do not count as grpcio's memory.
_GRPCIO: Final = """
import sys
from concurrent.futures import ThreadPoolExecutor
import grpc

response = bytes.fromhex(sys.argv[2])

def listen(server, handler):
    methods = {"Range": grpc.unary_unary_rpc_method_handler(handler)}
    server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("etcdserverpb.KV", methods)])
    print(server.add_insecure_port("127.0.0.1:0"), flush=True)
    return server

async def answer(request, context):
    return response

async def serve():
    server = listen(grpc.aio.server(), answer)
    await server.start()
    await server.wait_for_termination()

if sys.argv[1] == "asyncio":
    import uvloop
    uvloop.run(serve())
else:
    server = listen(grpc.server(ThreadPoolExecutor(4)), lambda request, context: response)
    server.start()
    server.wait_for_termination()
"""


class Running(NamedTuple):
    """A server that answers Range."""

    name: str
    pid: int
    endpoint: str


@contextmanager
def _grpcio(kind: str) -> Iterator[Running]:
    response = rpc_pb2.RangeResponse(header=rpc_pb2.ResponseHeader(revision=2), count=1)
    response.kvs.add(key=messages.key(0), value=messages.VALUE)
    command = [sys.executable, "-c", _GRPCIO, kind, response.SerializeToString().hex()]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as child:
        try:
            assert child.stdout is not None
            yield Running(f"grpcio, {kind}", child.pid, f"127.0.0.1:{int(child.stdout.readline())}")
        finally:
            child.kill()


@contextmanager
def _member(server: servers.Server) -> Iterator[Running]:
    with TemporaryDirectory() as folder, ExitStack() as stack:
        member = Member(server.program, Path(folder) / "data")
        stack.callback(member.close)
        member.start()
        generator.run(member.endpoint, messages.PUT_PATH, messages.puts(0, 1), connections=1, in_flight=1)
        yield Running(server.name, member.pid, member.endpoint)


def _load(server: Running, calls: int, *flags: str) -> tuple[float, float]:
    """Return the server's CPU microseconds for a call, and the calls a second."""
    command = go_load.BENCHMARK, f"--endpoints={server.endpoint}", "range", messages.key(0).decode()
    used = servers.CpuTime(server.pid)
    rate = go_load.parse(go_load.output_of(*command, f"--total={calls}", *flags)).value
    return used.per_request(calls), rate


def _turn(server: Running) -> tuple[float, ...]:
    paced, _ = _load(server, 300, "--rate=200")
    saturated, rate = _load(server, 5000, "--conns=10", "--clients=100")
    return paced, saturated, rate, psutil.Process(server.pid).memory_info().rss / 2**20


def main() -> None:
    """Measure, and print a table in Markdown."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--build", type=Path, default=servers.FOLDERS[servers.COMPILED], metavar="FOLDER")
    parser.add_argument("--turns", type=int, default=3)
    options = parser.parse_args()
    if not (options.build / "kvorum").is_dir():
        parser.error(f"{options.build} has no package kvorum: run `make bench` first")
    members = servers.kvorum("Kvorum", options.build), servers.etcd()
    with ExitStack() as stack:
        starts = _grpcio("threads"), _grpcio("asyncio"), *map(_member, members)
        running = [stack.enter_context(start) for start in starts]
        turns = [{server: _turn(server) for server in running} for _ in range(options.turns)]
    print("| server | CPU time at 200 calls a second | CPU time when saturated | throughput | memory |")
    print("|---|---:|---:|---:|---:|")
    for server in running:
        paced, saturated, rate, memory = map(median, zip(*(turn[server] for turn in turns), strict=True))
        print(f"| {server.name} | {paced:,.0f} µs | {saturated:.0f} µs | {rate:,.0f}/s | {memory:.0f} MiB |")


if __name__ == "__main__":
    main()
