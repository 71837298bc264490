"""Rows with the defragmentation of values that are as large as Kubernetes' pods."""

import os
import time
from concurrent.futures import ThreadPoolExecutor, wait
from typing import Final

import grpc

from bench.harness.load import messages
from bench.harness.load.h2load import LoadError
from bench.harness.model import COST, Bench, Row, Sample, one_of
from bench.harness.servers import ETCD
from kvorum.proto import rpc_pb2 as pb

_VALUE_BYTES: Final = 6_000
_PUT_PAUSE_SECONDS: Final = 0.02


def load(bench: Bench) -> None:
    """Write the values, and wait until the disk has them."""
    for body in messages.txns(range(bench.sizes.pods), os.urandom(_VALUE_BYTES), 100):
        bench.answer(messages.TXN_PATH, body)
    os.sync()


def _defragment(bench: Bench) -> dict[str, Sample]:
    """Defragment beside one writer, whose latency shows whether the copy delays the syncs of the log."""

    def defragment() -> float:
        began = time.perf_counter()
        bench.answer("/etcdserverpb.Maintenance/Defragment", messages.framed(pb.DefragmentRequest()))
        return time.perf_counter() - began

    longest = 0.0
    with ThreadPoolExecutor(1) as thread:
        running = thread.submit(defragment)
        while not longest or wait([running], _PUT_PAUSE_SECONDS).not_done:
            began = time.perf_counter()
            try:
                bench.client.put(messages.key(0), messages.VALUE)
            except grpc.RpcError:
                if bench.server.name != ETCD:  # etcd blocks writes meanwhile, so they can time out
                    raise
            longest = max(longest, time.perf_counter() - began)
    if bench.client.range(b"\0", b"\0", count_only=True).count != bench.sizes.pods:
        raise LoadError("the defragmentation has changed the number of keys")
    return {"defrag": Sample(running.result()), "defrag-put": Sample(1000 * longest)}


ROWS: Final = tuple(
    Row(name, title, COST, unit, 1.0, one_of(_defragment, name))
    for name, title, unit in (
        ("defrag", "Duration: defragmentation of 240 MB in values of 6 kB", "s"),
        ("defrag-put", "Maximum latency: a put during a defragmentation of 240 MB", "ms"),
    )
)
