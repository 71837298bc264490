"""Failpoints can be set as in etcd's fault tests: with gofail's terms, over HTTP and in the environment."""

import http.client
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any, Final

import grpc
import pytest

from kvorum.member.serving import gofail
from kvorum.proto import rpc_pb2 as pb
from kvorum.runtime import failpoint
from tests.support.client import Client
from tests.support.clients.streams import KeepAliveCall
from tests.support.inside import running_inside
from tests.support.ports import OTHER_LOOPBACK, free_port
from tests.support.process import Member, kvorum
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

APPLY: Final = "beforeApplyOneEntryNormal"
RENEW: Final = "beforeCheckpointInLeaseRenew"


@pytest.fixture(autouse=True)
def _off() -> Iterator[None]:
    yield
    failpoint.configure("")


def ask(port: int, method: str, name: str = "", body: str = "") -> tuple[int, str]:
    """Send a request to the failpoint server. Returns the status and the text."""
    data = body.encode() if method == "PUT" else None
    request = urllib.request.Request(f"http://127.0.0.1:{port}/{name}", data, method=method)
    try:
        with urllib.request.urlopen(request, timeout=10) as response:
            return response.status, response.read().decode()
    except urllib.error.HTTPError as refused:
        with refused:
            return refused.code, refused.read().decode()


@contextmanager
def delayed_once(port: int, place: str) -> Iterator[None]:
    """Set a sleep over HTTP, and check that it delays the block."""
    assert ask(port, "PUT", place, 'sleep("500ms")') == (204, "")
    started = time.monotonic()
    yield
    assert time.monotonic() - started > 0.4
    assert ask(port, "GET", f"{place}/count") == (200, "1")
    assert ask(port, "DELETE", place) == (204, "")


@contextmanager
def held_at(place: str, begin: Callable[[], object]) -> Iterator[None]:
    """Begin a request in this process, and keep it at a failpoint until the block ends."""
    terms = 'sleep("1m")'
    failpoint.set_terms(place, terms)
    woken = failpoint.woken(place)
    try:
        begin()
        wait_until(lambda: failpoint.status(place) == (terms, 1), "the request is delayed")
        yield
    finally:
        failpoint.clear_terms(place)
        woken.set()


def test_other_requests_continue_while_a_renewal_is_delayed(tmp_path: Path) -> None:
    with running_inside(tmp_path) as inside, Client(inside.endpoint) as client, KeepAliveCall(client) as call:
        lease_id = client.grant(60).ID
        with held_at(RENEW, lambda: call.send(pb.LeaseKeepAliveRequest(ID=lease_id))):
            client.revoke(lease_id)
        assert call.take().TTL == 0


def test_only_reads_that_must_see_a_write_wait_while_its_entry_is_delayed(tmp_path: Path) -> None:
    with running_inside(tmp_path) as inside, Client(inside.endpoint) as client, ThreadPoolExecutor() as pool:
        wait_until(lambda: inside.node.cluster.version, "the member's own last entry")
        writes: list[Future[Any]] = []
        with held_at(APPLY, lambda: writes.append(pool.submit(client.put, b"delayed", b"1"))):
            reading = pool.submit(client.range, b"delayed")
            assert not client.range(b"delayed", serializable=True).kvs
            assert not wait([reading, *writes], 0.2).done
        assert reading.result().kvs
        writes[0].result()


@pytest.mark.slow
def test_failpoints_are_set_over_http(tmp_path: Path) -> None:
    port = free_port()
    env = {"GOFAIL_HTTP": f"127.0.0.1:{port}", "GOFAIL_FAILPOINTS": 'beforePublishing=sleep("1ms")'}
    with Member(kvorum(), tmp_path / "data", env=env) as member:
        with Client(member.endpoint) as client:
            status, listed = ask(port, "GET")
            assert status == 200
            assert 'beforePublishing=sleep("1ms")' in listed.splitlines()
            assert {line.partition("=")[0] for line in listed.splitlines()} == failpoint.ETCD_NAMES.keys()
            assert ask(port, "GET", "beforePublishing/count") == (200, "1")
            assert ask(port, "PUT", "raftAfterSave", "sleep(1)") == (204, "")
            client.put(b"k", b"acknowledged")
            assert int(ask(port, "GET", "raftAfterSave/count")[1]) > 0
            assert ask(port, "GET", "raftAfterSave") == (200, "sleep(1)\n")
            assert ask(port, "DELETE", "raftAfterSave") == (204, "")
            assert ask(port, "DELETE", "raftAfterSave")[0] == 400
            assert ask(port, "PUT", "defragdbFail", 'return("no space")') == (204, "")
            with pytest.raises(grpc.RpcError, match="no space"):
                client.call(
                    "etcdserverpb.Maintenance/Defragment", pb.DefragmentRequest(), pb.DefragmentResponse
                )
            lease_id = client.grant(60).ID
            with KeepAliveCall(client) as renewals, delayed_once(port, RENEW):
                renewals.send(pb.LeaseKeepAliveRequest(ID=lease_id))
                assert renewals.take().TTL == 60
            with delayed_once(port, APPLY):
                client.put(b"delayed", b"1")
            assert ask(port, "PUT", "noSuchPlace", "panic")[0] == 400
            assert ask(port, "PUT", "raftBeforeSave", "explode")[0] == 400
            assert ask(port, "PUT", "failpoints", "raftBeforeSave=panic;walAfterSync=off") == (204, "")
            with pytest.raises(grpc.RpcError):
                client.put(b"k", b"lost")
        assert member.wait_exit() == 2
        assert "panic: failpoint panic: raftBeforeSave" in member.log_tail()
        member.start()
        with Client(member.endpoint) as client:
            assert client.range(b"k").kvs[0].value == b"acknowledged"


def fired(terms: str, times: int) -> list[bool]:
    """Return on which of this many hits the term ``return`` fires."""
    failpoint.set_terms("raftDropHeartbeat", terms)
    return [failpoint.hit("raftDropHeartbeat") for _ in range(times)]


def test_terms() -> None:
    assert fired("return", 2) == [True, True]
    assert fired("2*off->1*return", 5) == [False, False, True, False, False]
    assert fired("0.0%return->return(true)", 2) == [True, True]
    assert failpoint.status("raftDropHeartbeat") == ("0.0%return->return(true)", 2)
    assert 20 < sum(fired("50.0%return", 100)) < 80
    for terms in ("", "return->", "3return", "sleep(", 'sleep("soon")', "panic()x"):
        with pytest.raises(ValueError, match=r"terms|duration"):
            failpoint.set_terms("raftDropHeartbeat", terms)
    assert failpoint.clear_terms("raftDropHeartbeat")
    assert not failpoint.clear_terms("raftDropHeartbeat")
    assert not is_enabled()


def is_enabled() -> bool:
    return failpoint.enabled


def test_two_names_of_one_place_are_independent() -> None:
    failpoint.set_terms("raftBeforeSave", "return")
    failpoint.set_terms("raftBeforeSaveWaitWalSync", "off")
    assert failpoint.clear_terms("raftBeforeSaveWaitWalSync")
    assert failpoint.hit("wal_before_write")


@pytest.mark.parametrize("method", ["PUT", "DELETE"])
@pytest.mark.parametrize("host", ["127.0.0.1", OTHER_LOOPBACK])
def test_a_web_page_cannot_change_a_failpoint(method: str, host: str, tmp_path: Path) -> None:
    address = f"{host}:{free_port()}"
    environment = {"GOFAIL_HTTP": address, "GOFAIL_FAILPOINTS": f"{APPLY}=sleep(1)"}
    with (
        closing(Member(kvorum(), tmp_path / "data", env=environment)) as member,
        closing(http.client.HTTPConnection(address, timeout=10)) as connection,
    ):
        member.start()
        connection.request(
            method, f"/{APPLY}", "sleep(2)" * (method == "PUT"), {"Origin": "http://a.example"}
        )
        with connection.getresponse() as response:
            assert response.status == 403
        connection.close()
        connection.request("GET", f"/{APPLY}")
        assert connection.getresponse().read() == b"sleep(1)\n"


@pytest.mark.parametrize("address", ["127.0.0.1:99999", "\xe4" * 70 + ":1"], ids=["port", "host"])
def test_an_invalid_address_gets_one_line(address: str, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit):
        gofail.serve(address)
    assert capsys.readouterr().out.startswith(f"listen tcp {address}: ")
