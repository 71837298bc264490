"""Clients beside each other: ours, grpcio alone, the client ``etcd3`` on grpcio, and etcd's in Go.

All make the same calls to the same member. The rows with one call in flight compare what a program waits for,
the others how many calls a client can make.
"""

import asyncio
import statistics
import subprocess
import time
from collections.abc import Awaitable, Callable, Coroutine
from functools import partial
from pathlib import Path
from typing import Any, Final

import grpc.aio
from tests.system.ecosystem.python_etcd3 import install

from bench.model import COST, RATE, Bench, Row, Sample
from bench.servers import OUT
from kvorum.client import AsyncClient, Client
from kvorum.proto import rpc_pb2 as pb

IN_FLIGHT: Final = 256
_VALUE: Final = "v" * 100
_GO_MODULE: Final = Path(__file__).parents[2] / "tests" / "system" / "ecosystem" / "go"
_GO_SECONDS: Final = 600.0
_ETCD3_THREADS: Final = 64
"""It makes fewer calls with more threads."""
_ETCD3_SECONDS: Final = 300.0

Call = Callable[[], Awaitable[object]]


async def _ours(bench: Bench, measure: Callable[[Call, Call], Coroutine[Any, Any, Sample]]) -> Sample:
    async with AsyncClient(bench.member.endpoint) as client:
        return await measure(lambda: client.put("clients", _VALUE), lambda: client.get("clients"))


async def _grpcio(bench: Bench, measure: Callable[[Call, Call], Coroutine[Any, Any, Sample]]) -> Sample:
    async with grpc.aio.insecure_channel(bench.member.endpoint) as channel:
        put: Any = channel.unary_unary(
            "/etcdserverpb.KV/Put",
            request_serializer=pb.PutRequest.SerializeToString,
            response_deserializer=pb.PutResponse.FromString,
        )
        get: Any = channel.unary_unary(
            "/etcdserverpb.KV/Range",
            request_serializer=pb.RangeRequest.SerializeToString,
            response_deserializer=pb.RangeResponse.FromString,
        )
        return await measure(
            lambda: put(pb.PutRequest(key=b"clients", value=_VALUE.encode())),
            lambda: get(pb.RangeRequest(key=b"clients")),
        )


async def _many(name: str, count: int, put: Call, get: Call) -> Sample:
    """Return the rate of calls with IN_FLIGHT of them at a time."""
    call = put if name == "put" else get
    await put()
    left = iter(range(count))

    async def work() -> None:
        for _ in left:
            await call()

    started = time.perf_counter()
    await asyncio.gather(*(work() for _ in range(IN_FLIGHT)))
    return Sample(count / (time.perf_counter() - started))


async def _single(count: int, put: Call, get: Call) -> Sample:
    """Return the median latency of a get."""
    await put()
    took = []
    for _ in range(count):
        started = time.perf_counter()
        await get()
        took.append(time.perf_counter() - started)
    return Sample(statistics.median(took) * 1000)


def _run(work: Coroutine[Any, Any, Sample]) -> Sample:
    return asyncio.run(work)


def _ours_many(name: str, bench: Bench) -> Sample:
    return _run(_ours(bench, partial(_many, name, bench.sizes.many)))


def _grpcio_many(name: str, bench: Bench) -> Sample:
    return _run(_grpcio(bench, partial(_many, name, bench.sizes.many // 5)))


def _ours_single(bench: Bench) -> Sample:
    return _run(_ours(bench, partial(_single, bench.sizes.single)))


def _grpcio_single(bench: Bench) -> Sample:
    return _run(_grpcio(bench, partial(_single, bench.sizes.single)))


def _blocking_single(bench: Bench) -> Sample:
    took = []
    with Client(bench.member.endpoint) as client:
        client.put("clients", _VALUE)
        for _ in range(bench.sizes.single):
            started = time.perf_counter()
            client.get("clients")
            took.append(time.perf_counter() - started)
    return Sample(statistics.median(took) * 1000)


def _etcd3_many(name: str, bench: Bench) -> Sample:
    """Return the rate of calls of ``etcd3``, in an environment of its own."""
    python = install(OUT / "python-etcd3")
    calls = bench.sizes.many // 10 // _ETCD3_THREADS * _ETCD3_THREADS
    program = str(Path(__file__).parents[1] / "etcd3_speed.py")
    command = [str(python), program, str(bench.member.client_port), name, str(_ETCD3_THREADS), str(calls)]
    done = subprocess.run(command, capture_output=True, text=True, check=True, timeout=_ETCD3_SECONDS)
    return Sample(calls / float(done.stdout))


def _go(method: str, in_flight: int, bench: Bench) -> tuple[float, float]:
    """Run etcd's client. Returns calls per second and the median in ms."""
    program = bench.scratch / "speed"
    if not program.exists():
        command = ["go", "build", "-o", str(program), "./speed"]
        subprocess.run(command, cwd=_GO_MODULE, check=True, timeout=_GO_SECONDS)
    calls = bench.sizes.single if in_flight == 1 else bench.sizes.many
    command = [str(program), bench.member.endpoint, method, str(in_flight), str(calls)]
    done = subprocess.run(command, capture_output=True, text=True, check=True, timeout=_GO_SECONDS)
    seconds, median = map(float, done.stdout.split())
    return calls / seconds, median


def _go_many(name: str, bench: Bench) -> Sample:
    return Sample(_go(name, IN_FLIGHT, bench)[0])


def _go_single(bench: Bench) -> Sample:
    return Sample(_go("get", 1, bench)[1])


CLIENTS: Final = (
    Row(
        "client-put",
        "Throughput: puts, 256 in flight, kvorum.client",
        RATE,
        "/s",
        None,
        partial(_ours_many, "put"),
    ),
    Row(
        "grpcio-put",
        "Throughput: puts, 256 in flight, grpcio",
        RATE,
        "/s",
        None,
        partial(_grpcio_many, "put"),
    ),
    Row(
        "etcd3-put", "Throughput: puts, 64 threads, etcd3 0.12", RATE, "/s", None, partial(_etcd3_many, "put")
    ),
    Row(
        "go-put",
        "Throughput: puts, 256 in flight, Go clientv3",
        RATE,
        "/s",
        None,
        partial(_go_many, "put"),
        ("go",),
    ),
    Row(
        "client-get",
        "Throughput: gets, 256 in flight, kvorum.client",
        RATE,
        "/s",
        None,
        partial(_ours_many, "get"),
    ),
    Row(
        "grpcio-get",
        "Throughput: gets, 256 in flight, grpcio",
        RATE,
        "/s",
        None,
        partial(_grpcio_many, "get"),
    ),
    Row(
        "etcd3-get", "Throughput: gets, 64 threads, etcd3 0.12", RATE, "/s", None, partial(_etcd3_many, "get")
    ),
    Row(
        "go-get",
        "Throughput: gets, 256 in flight, Go clientv3",
        RATE,
        "/s",
        None,
        partial(_go_many, "get"),
        ("go",),
    ),
    Row(
        "client-get-1", "Latency: a get, 1 in flight, kvorum.client, asyncio", COST, "ms", None, _ours_single
    ),
    Row(
        "blocking-get-1",
        "Latency: a get, 1 in flight, kvorum.client, blocking",
        COST,
        "ms",
        None,
        _blocking_single,
    ),
    Row("grpcio-get-1", "Latency: a get, 1 in flight, grpcio, asyncio", COST, "ms", None, _grpcio_single),
    Row("go-get-1", "Latency: a get, 1 in flight, Go clientv3", COST, "ms", None, _go_single, ("go",)),
)
"""Rows on a fresh store in every round."""
