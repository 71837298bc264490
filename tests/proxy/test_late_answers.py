"""The v3 proxy with a member whose responses and events arrive at unusual moments."""

import queue
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, Final, final

import grpc
import pytest

from kvorum.proto import rpc_pb2 as pb
from kvorum.proto.kv_pb2 import Event, KeyValue
from kvorum.proxy.limits import PROXY_LEASING_PAUSE_SECONDS
from tests.proxy.support import grpc_proxy
from tests.support.client import Client
from tests.support.process import kvorum

pytestmark = pytest.mark.long

PREFIX: Final = b"owners/"
FLAG: Final = f"--experimental-leasing-prefix={PREFIX.decode()}"


@final
class SlowMember:
    """Delays the responses to attempts to own a key until ``release`` is set. Then all keys are new."""

    def __init__(self) -> None:
        self.asked: Final = threading.Event()
        self.release: Final = threading.Event()
        self.watched_from: Final[queue.SimpleQueue[int]] = queue.SimpleQueue()
        self._events: Final[queue.SimpleQueue[Event]] = queue.SimpleQueue()
        self._deleted: Final[queue.SimpleQueue[bytes]] = queue.SimpleQueue()
        self._server: Final = grpc.server(ThreadPoolExecutor())
        unary, stream = grpc.unary_unary_rpc_method_handler, grpc.stream_stream_rpc_method_handler
        self._add("KV", "Txn", unary, self._txn, pb.TxnRequest)
        self._add("KV", "Range", unary, self._range, pb.RangeRequest)
        self._add("KV", "Put", unary, self._put, pb.PutRequest)
        self._add("Lease", "LeaseGrant", unary, self._grant, pb.LeaseGrantRequest)
        self._add("Watch", "Watch", stream, self._watch, pb.WatchRequest)
        self.endpoint: Final = f"127.0.0.1:{self._server.add_insecure_port('127.0.0.1:0')}"

    def __enter__(self) -> SlowMember:
        self._server.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.release.set()
        self.end_watch()
        self._server.stop(None).wait()

    def ask_back(self, key: bytes) -> None:
        """Ask for a key as another proxy does, and wait until its leasing key is deleted."""
        asked = KeyValue(key=PREFIX + key, value=b"REVOKE", create_revision=10, mod_revision=11, lease=7)
        self._events.put(Event(kv=asked))
        assert self._deleted.get(timeout=10) == PREFIX + key

    def delete_leasing_key(self, key: bytes) -> None:
        """Report that a client has deleted the leasing key of a key."""
        self._events.put(Event(type=Event.DELETE, kv=KeyValue(key=PREFIX + key, mod_revision=11)))

    def end_watch(self) -> None:
        """End the proxy's watch of leasing keys."""
        self._events.put(Event())

    def _add(
        self, service: str, method: str, kind: Callable[..., Any], answer: Callable[..., Any], request: Any
    ) -> None:
        handler = kind(answer, request.FromString, lambda message: message.SerializeToString())
        generic = grpc.method_handlers_generic_handler(f"etcdserverpb.{service}", {method: handler})
        self._server.add_generic_rpc_handlers((generic,))

    def _grant(self, _: pb.LeaseGrantRequest, __: object) -> pb.LeaseGrantResponse:
        return pb.LeaseGrantResponse(ID=7, TTL=60)

    def _put(self, _: pb.PutRequest, __: object) -> pb.PutResponse:
        self.release.set()
        return pb.PutResponse(header=pb.ResponseHeader(cluster_id=1, revision=10))

    def _range(self, request: pb.RangeRequest, _: object) -> pb.RangeResponse:
        value = b"new" if self.release.is_set() and not request.serializable else b"old"
        return pb.RangeResponse(kvs=[KeyValue(key=request.key, value=value)], count=1)

    def _txn(self, request: pb.TxnRequest, _: object) -> pb.TxnResponse:
        first = request.success[0]
        if not first.HasField("request_range"):
            self._deleted.put(first.request_txn.success[0].request_delete_range.key)
            return pb.TxnResponse(succeeded=True)
        found = pb.ResponseOp(response_range=self._range(first.request_range, None))
        self.asked.set()
        self.release.wait()
        return pb.TxnResponse(header=pb.ResponseHeader(revision=10), succeeded=True, responses=[found])

    def _watch(self, requests: Iterator[pb.WatchRequest], _: object) -> Iterator[pb.WatchResponse]:
        create = next(requests).create_request
        if create.key != PREFIX:
            return
        self.watched_from.put(create.start_revision)
        while (event := self._events.get()).kv.key:
            yield pb.WatchResponse(header=pb.ResponseHeader(revision=5000), events=[event])


@pytest.mark.parametrize("is_deleted", [False, True])
def test_a_late_answer_does_not_make_the_proxy_an_owner(tmp_path: Path, is_deleted: bool) -> None:
    """Another proxy asked the key back meanwhile, or its leasing key was deleted. Then it was written."""

    def read() -> None:
        while not member.asked.is_set():  # the proxy has no lease yet
            client.get(b"k")

    with (
        SlowMember() as member,
        grpc_proxy(kvorum(), tmp_path, member.endpoint, FLAG) as address,
        Client(address) as client,
        ThreadPoolExecutor() as pool,
    ):
        reading = pool.submit(read)
        assert member.asked.wait(10)
        if is_deleted:
            member.delete_leasing_key(b"k")
        else:
            member.ask_back(b"k")
            time.sleep(PROXY_LEASING_PAUSE_SECONDS)  # the proxy may own the key again after this
        member.ask_back(b"another")
        member.release.set()
        reading.result()
        assert client.get(b"k") == b"new"


def test_a_client_reads_its_own_write_from_a_member_that_lags(tmp_path: Path) -> None:
    """Unlike a client of members, it cannot know that the proxy has moved to another one."""
    with (
        SlowMember() as member,
        grpc_proxy(kvorum(), tmp_path, member.endpoint) as address,
        Client(address) as client,
    ):
        client.put(b"k", b"new")
        assert client.get(b"k", serializable=True) == b"new"


def test_a_reopened_watch_misses_no_event(tmp_path: Path) -> None:
    """While a member sends old events, its headers already have the newest revision."""
    with SlowMember() as member, grpc_proxy(kvorum(), tmp_path, member.endpoint, FLAG):
        assert member.watched_from.get(timeout=10) == 1
        member.ask_back(b"k")
        member.end_watch()
        assert member.watched_from.get(timeout=10) == 12
