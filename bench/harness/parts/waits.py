"""Rows about one big request at a time: how long it takes, and how long other calls wait meanwhile.

While the request runs, three clients repeat a small call: ``/health``, a linearizable get and a put. The
value of a ``wait`` row is the longest time that any of these calls took. All work on the two cores adds to
it, including the load generator. Gets and puts must wait for a big write, so only ``/health`` counts there.
"""

import http.client
import socket
import threading
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from dataclasses import dataclass
from functools import partial
from typing import Any, Final, final

import grpc
from google.protobuf.message import Message

from bench.harness.load import generator, h2load, messages
from bench.harness.load.h2load import Load, LoadError, percentiles
from bench.harness.model import COST, Bench, Row, Sample
from kvorum.proto import rpc_pb2 as pb

V2_FLAGS: Final = ("--enable-v2", "--max-request-bytes=4000000")
VALUE: Final = b"value"
"""The value is small, so that a request's cost depends on the number of its keys."""
SMALL_KEY: Final = b"waits/small"
PIPELINED: Final = 200
BRACKETS: Final = 3_000_000
_V2_DIRECTORIES: Final = 50
_FIRST: Final = messages.PREFIX
_END: Final = messages.after(messages.PREFIX)
_KEY_BYTES: Final = len(messages.key(0))
_PAUSE_SECONDS: Final = 0.001
_RESPONSE_SECONDS: Final = 300.0
_DELETE_PATH: Final = "/etcdserverpb.KV/DeleteRange"


@final
class Probes:
    """Clients that repeat a small call each, inside a ``with`` block."""

    def __init__(self, bench: Bench) -> None:
        self._bench: Final = bench
        self._stop: Final = threading.Event()
        self.seconds: Final[dict[str, list[float]]] = {"health": [], "get": [], "put": []}
        self._errors: Final[list[BaseException]] = []
        self._health: Final = http.client.HTTPConnection(*bench.address, timeout=_RESPONSE_SECONDS)
        calls = {
            "health": self._ask_health,
            "get": partial(bench.client.get, SMALL_KEY),
            "put": partial(bench.client.put, SMALL_KEY, VALUE),
        }
        self._threads: Final = [
            threading.Thread(target=self._probe, args=(call, self.seconds[name]))
            for name, call in calls.items()
        ]

    def _ask_health(self) -> None:
        self._health.request("GET", "/health")
        self._health.getresponse().read()

    def _probe(self, call: Callable[[], object], seconds: list[float]) -> None:
        try:
            is_last = False
            while not is_last:  # even the shortest big request leaves a sample
                is_last = self._stop.wait(_PAUSE_SECONDS)
                started = time.perf_counter()
                with suppress(grpc.RpcError):  # a timeout still counts as a wait
                    call()
                seconds.append(time.perf_counter() - started)
        except Exception as error:
            self._errors.append(error)

    def __enter__(self) -> Probes:
        """Start the clients. Returns after each has been answered a few times."""
        for thread in self._threads:
            thread.start()
        while min(map(len, self.seconds.values())) < 10 and not self._errors:
            time.sleep(_PAUSE_SECONDS)
        for seconds in self.seconds.values():
            seconds.clear()
        return self

    def __exit__(self, *_: object) -> None:
        """Stop the clients after one more call each."""
        self._stop.set()
        for thread in self._threads:
            thread.join()
        self._health.close()
        if self._errors:
            raise LoadError(f"a small call failed beside a big one: {self._errors[0]!r}")


@dataclass(frozen=True, slots=True)
class Big:
    """A big request: name and title of its rows, and a function that sends it and reads the response."""

    name: str
    title: str
    send: Callable[[Bench], None]
    writes: bool = False
    prepare: Callable[[Bench], None] | None = None


def _keys(bench: Bench) -> int:
    return bench.sizes.keys // 10


def _grpc(path: str, request: Message, key_bytes: int = 0) -> Callable[[Bench], None]:
    """Return a function that sends a gRPC call with h2load, which reads even a long response cheaply.

    A failed call has no message. The response must have more than ``key_bytes`` for each key of the store.
    """

    def send(bench: Bench) -> None:
        report = h2load.run(Load(1, 1, 1), bench.member.url, path, messages.framed(request), bench.scratch)
        if report.data_bytes <= key_bytes * _keys(bench):
            raise LoadError(f"the response of {path} has only {report.data_bytes} bytes")

    return send


def _range(key_bytes: int = 0, **fields: Any) -> Callable[[Bench], None]:
    return _grpc(messages.RANGE_PATH, pb.RangeRequest(key=_FIRST, range_end=_END, **fields), key_bytes)


def _txn(request: pb.TxnRequest) -> Callable[[Bench], None]:
    return _grpc(messages.TXN_PATH, request)


def _http(request: bytes, answers: int) -> Callable[[Bench], None]:
    """Return a function that sends requests on one connection and counts the status lines of responses."""

    def send(bench: Bench) -> None:
        with socket.create_connection(bench.address, _RESPONSE_SECONDS) as connection:
            sender = threading.Thread(target=_send_all, args=(connection, request))
            sender.start()
            left, tail = answers, b""
            while left > 0:
                data = connection.recv(256 * 1024)
                if not data:
                    break  # rejected, and closed
                text = tail + data
                left -= text.count(b"HTTP/1.1 ")
                tail = text[-8:]
            connection.shutdown(socket.SHUT_RDWR)
            sender.join()

    return send


def _send_all(connection: socket.socket, request: bytes) -> None:
    with suppress(OSError):  # the server may reject the rest
        connection.sendall(request)


def _compares(count: int) -> pb.TxnRequest:
    """Return a transaction that compares every key ``count`` times. All comparisons succeed."""
    one = pb.Compare(
        target=pb.Compare.CompareTarget.VALUE,
        result=pb.Compare.CompareResult.EQUAL,
        value=VALUE,
        key=_FIRST,
        range_end=_END,
    )
    write = pb.RequestOp(request_put=pb.PutRequest(key=SMALL_KEY, value=VALUE))
    return pb.TxnRequest(compare=[one] * count, success=[write])


def _ranges(count: int) -> pb.TxnRequest:
    """Return a read-only transaction that reads the newest key ``count`` times."""
    one = pb.RangeRequest(
        sort_order=pb.RangeRequest.SortOrder.DESCEND,
        sort_target=pb.RangeRequest.SortTarget.MOD,
        limit=1,
        key=_FIRST,
        range_end=_END,
    )
    return pb.TxnRequest(success=[pb.RequestOp(request_range=one)] * count)


def _at_old_revision(bench: Bench) -> None:
    """Count all keys at a revision that many changes have followed. Each round has another one."""
    _range(count_only=True, revision=_keys(bench) // messages.KEYS_IN_TXN // 2 + bench.round_number)(bench)


def _load_v2(bench: Bench) -> None:
    """Write a fifth as many v2 nodes as there are v3 keys, into several directories."""
    each = _keys(bench) // 5 // _V2_DIRECTORIES

    def fill(directory: int) -> None:
        put = b"PUT /v2/keys/waits/%d/%d?value=%b HTTP/1.1\r\nHost: x\r\n\r\n"
        _http(b"".join(put % (directory, number, VALUE) for number in range(each)), each)(bench)

    with ThreadPoolExecutor(_V2_DIRECTORIES) as pool:
        list(pool.map(fill, range(_V2_DIRECTORIES)))


def _list_v2(bench: Bench) -> None:
    with closing(http.client.HTTPConnection(*bench.address, timeout=_RESPONSE_SECONDS)) as connection:
        connection.request("GET", "/v2/keys/waits?recursive=true")
        response = connection.getresponse()
        found = sum(piece.count(b"{") for piece in iter(partial(response.read, 256 * 1024), b""))
    if found < _keys(bench) // 5:
        raise LoadError(f"the v2 listing has only {found} nodes")


_HEADS: Final = b"HEAD /metrics HTTP/1.1\r\nHost: x\r\n\r\n" * PIPELINED
_NESTED: Final = (
    b"POST /v2/members HTTP/1.1\r\nHost: x\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n"
    % BRACKETS
    + b"[" * BRACKETS
)

READS: Final = (
    Big("all", "range of 100,000 keys", _range(_KEY_BYTES)),
    Big("keys", "range of 100,000 keys without values", _range(_KEY_BYTES, keys_only=True)),
    Big(
        "by-value-1",
        "range of 100,000 keys by value, limit 1",
        _range(
            sort_order=pb.RangeRequest.SortOrder.ASCEND,
            sort_target=pb.RangeRequest.SortTarget.VALUE,
            limit=1,
        ),
    ),
    Big(
        "by-mod",
        "range of 100,000 keys, newest first",
        _range(
            _KEY_BYTES,
            sort_order=pb.RangeRequest.SortOrder.DESCEND,
            sort_target=pb.RangeRequest.SortTarget.MOD,
        ),
    ),
    Big("bounded", "range of 100,000 keys that a filter rejects", _range(min_mod_revision=1 << 40)),
    Big("old-count", "count of 100,000 keys at an old revision", _at_old_revision),
    Big("txn-ranges", "transaction with 3 sorted ranges of 100,000 keys", _txn(_ranges(3))),
    Big("heads", f"{PIPELINED:,} pipelined HEAD /metrics", _http(_HEADS, PIPELINED)),
)
_V2: Final = (
    Big("nested", "3 MB of [ posted to /v2/members (etcd 3.4)", _http(_NESTED, 1)),
    Big("v2-all", "recursive v2 GET of 20,000 nodes (etcd 3.4)", _list_v2, prepare=_load_v2),
)
WRITES: Final = (
    Big("compares", "transaction with 3 compares of 100,000 values", _txn(_compares(3)), writes=True),
    Big(
        "delete",
        "deletion of 100,000 keys",
        _grpc(_DELETE_PATH, pb.DeleteRangeRequest(key=_FIRST, range_end=_END)),
        writes=True,
    ),
)


def load(bench: Bench) -> None:
    """Write the small keys in scattered order."""
    bodies = messages.txns(messages.scattered(_keys(bench)), VALUE)
    generator.run(bench.member.endpoint, messages.TXN_PATH, bodies, connections=8, in_flight=4)
    found = bench.client.range(_FIRST, _END, count_only=True).count
    if found != _keys(bench):
        raise LoadError(f"{_keys(bench)} keys were written, {found} are there")


def measure(big: Big, bench: Bench) -> tuple[Sample, Sample]:
    """Send a big request while the probes run.

    Returns their longest wait, and the time of the big request.
    """
    if big.prepare is not None:
        big.prepare(bench)
    bench.client.put(SMALL_KEY, VALUE)
    with Probes(bench) as probes:
        started = time.perf_counter()
        big.send(bench)
        seconds = time.perf_counter() - started
    counted = ["health"] if big.writes else [*probes.seconds]
    waits = [1000 * wait for name in counted for wait in probes.seconds[name]]
    p50, p99 = percentiles(waits)
    return Sample(max(waits), p50, p99, max(waits)), Sample(1000 * seconds)


def _wait(big: Big, bench: Bench) -> Sample:
    wait, bench.kept[big.name] = measure(big, bench)
    return wait


def _time(big: Big, bench: Bench) -> Sample:
    if big.name not in bench.kept:
        _wait(big, bench)
    return bench.kept.pop(big.name)


def _rows(requests: Sequence[Big]) -> tuple[Row, ...]:
    return tuple(
        row
        for big in requests
        for row in (
            Row(
                f"wait-{big.name}",
                f"Maximum latency of {'/health' if big.writes else 'others'}: {big.title}",
                COST,
                "ms",
                None,
                partial(_wait, big),
                ("h2load",),
                needs_new_members=big.writes,
            ),
            Row(
                f"time-{big.name}",
                f"Duration: {big.title}",
                COST,
                "ms",
                1.0,
                partial(_time, big),
                ("h2load",),
                needs_new_members=big.writes,
            ),
        )
    )


V2_WAITS: Final = _rows(_V2)
WAITS: Final = _rows((*READS, *WRITES))
"""Rows on their own store of small keys. The last rows delete all keys."""
