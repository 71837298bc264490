"""A client with a namespace."""

import queue
import subprocess
import uuid
from collections.abc import Iterator
from pathlib import Path

import pytest
from google.protobuf.empty_pb2 import Empty

from kvorum.client import EVERYTHING, Client, Delete, EtcdError, Get, Put, Txn, from_key, prefix, span, value
from kvorum.proto import rpc_pb2 as pb
from kvorum.proto.v3lock_pb2 import LockRequest, LockResponse
from tests.client.asynchronous import SECONDS
from tests.client.root import enable_root
from tests.support import process
from tests.support.process import Member
from tests.support.waiting import wait_until


@pytest.fixture
def base() -> str:
    return f"/{uuid.uuid4().hex}"


@pytest.fixture
def app(member: Member, base: str) -> Iterator[Client]:
    with Client(member.endpoint, namespace=f"{base}/", timeout=SECONDS) as found:
        yield found


def test_ranges_and_watches_end_with_the_namespace(client: Client, app: Client, base: str) -> None:
    outside, inside = [base, f"{base}/", f"{base}0"], [b"\0", f"{base}/a".encode(), b"b", b"\xff"]
    with app.watch(EVERYTHING, previous=True) as watch:
        client.txn(then=[Put(key, "") for key in outside])
        app.with_timeout(SECONDS).txn(then=[Put(key, "") for key in inside])
        assert client.get(f"{base}/{base}/a")
        assert [kv.key for kv in app.scan(EVERYTHING, page_size=1)] == inside
        assert [app.count(keys) for keys in (from_key("b"), prefix(b"\xff"), span("", "b"))] == [2, 1, 2]
        assert [kv.key for kv in app.delete(EVERYTHING, previous=True).previous] == inside
        assert [next(watch).key for _ in inside] == inside
        assert [next(watch).previous.key for _ in inside] == inside
    assert [kv.name for kv in client.range(prefix(base))] == outside


def test_a_nested_transaction_can_be_sent_again(app: Client) -> None:
    when = [value("a") == "1", value("a") >= "1"]
    then = [
        Txn([value("a") != "1"], [], [Get("a"), Put("a", "1", previous=True), Delete("b", previous=True)])
    ]
    for _ in range(2):
        app.put("a", "1", ttl=60)
        assert app.create("b", "")
        found, put, deleted = app.txn(when, then).results[0].results
        assert (found[0].key, put.previous.key, deleted.previous[0].key) == (b"a", b"a", b"b")


def test_a_lease_lists_only_the_keys_of_the_namespace(client: Client, app: Client, base: str) -> None:
    with app.lease(60) as lease:
        app.put("a", "", lease=lease)
        client.put(f"{base}0a", "", lease=lease)
        assert app.leases.status(lease, keys=True).keys == (b"a",)


def test_a_raw_call_is_translated_and_keeps_its_request(app: Client) -> None:
    app.put("a", "")
    request = pb.RangeRequest(key=b"a")
    for response in (pb.RangeResponse, Empty):
        answer = app.call("KV/Range", request, response).SerializeToString()
        assert pb.RangeResponse.FromString(answer).kvs[0].key == request.key == b"a"


def test_calls_that_would_leave_the_namespace_are_refused(app: Client) -> None:
    with pytest.raises(EtcdError, match="key is not provided"):
        app.put("", "")
    with pytest.raises(ValueError, match="without a namespace"):
        app.roles.grant("app", EVERYTHING)
    with pytest.raises(ValueError, match="without a namespace"):
        app.call("v3lockpb.Lock/Lock", LockRequest(name=b"x"), LockResponse)
    with pytest.raises(TypeError, match="namespace"):
        Client(namespace=prefix("/app/"))
    with pytest.raises(ValueError, match="would reach all keys"):
        Client(namespace="")


@pytest.mark.long
def test_etcdctl_waits_for_the_lock_under_its_full_name(member: Member, app: Client, base: str) -> None:
    etcdctl = process.distro_binary("etcdctl"), f"--endpoints={member.endpoint}"
    with app.lock("x") as lock:
        waiting = subprocess.Popen([*etcdctl, "lock", f"{base}/x", "true"])
        wait_until(lambda: len(lock.contenders()) == 2)
        assert waiting.poll() is None
    assert waiting.wait(SECONDS) == 0


@pytest.mark.long
def test_recipes_and_a_restart_need_no_permission_outside(tmp_path: Path) -> None:
    with Member(process.kvorum(), tmp_path / "member") as member:
        with Client(member.endpoint, timeout=SECONDS) as root:
            root.roles.add("app")
            root.roles.grant("app", prefix("/app/"))
            root.users.add("app", "secret")
            root.users.grant("app", "app")
        enable_root(member.endpoint)
        seen = queue.SimpleQueue()
        with (
            Client(member.endpoint, user="app", password="secret", namespace="/app/", timeout=SECONDS) as app,
            app.watch(EVERYTHING) as watch,
            app.cached("") as cached,
            app.on_change("b", seen.put, current=True, deletes=False),
        ):
            app.put("a", "1")
            assert next(watch).key == b"a"
            member.kill()
            member.start()
            assert app.get("a")
            assert cached.wait(app.put("b", "2").revision)
            assert cached.copy() == {"a": "1", "b": "2"}
            assert next(watch).key == seen.get(timeout=SECONDS).key == b"b"
            app.queue("q").put("work")
            with (
                app.queue("q").job(attempts=2) as job,
                app.lock("l") as lock,
                app.semaphore("s", 2),
                app.registry("r").register("here"),
            ):
                app.transact(lambda txn: txn.put("c", job.item.value), when=[job.held, lock.held])
            assert (app.get("c").text, app.queue("q").size()) == ("work", 0)
            assert app.election("e").run_as_leader(lambda leadership: app.txn([leadership.held]))
            assert app.barrier("open").wait()


def test_held_is_refused_in_another_namespace(client: Client, app: Client, base: str) -> None:
    app.queue("q").put("")
    with app.lock("l") as lock, app.queue("q").job() as job, client.lock(f"{base}-l") as outer:
        cases = (lock.held, app, client), (job.held, app, client), (outer.held, client, app)
        for held, own, other in cases:
            assert own.txn([held])
            with pytest.raises(ValueError, match="belongs to the namespace"):
                other.txn([value("a") >= ""], otherwise=[Txn([held])])
            with pytest.raises(ValueError, match="belongs to the namespace"):
                other.transact(lambda txn: txn.put("a", ""), when=[held])
