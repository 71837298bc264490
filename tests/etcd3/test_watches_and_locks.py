"""Watches and locks at a member that stays up."""

import asyncio
import queue
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from kvorum import etcd3
from kvorum.etcd3 import etcdrpc, events, exceptions
from kvorum.proto import rpc_pb2 as pb
from tests.client.scripted import serving
from tests.support.waiting import WAIT_SECONDS, wait_until


def test_an_iterator_has_each_change_from_the_call_until_it_is_cancelled(client):
    client.put("a/1", "old")
    changes, cancel = client.watch_prefix("a/", prev_kv=True)
    deletions, _ = client.watch_response("a/1", filters=[etcdrpc.WatchCreateRequest.NOPUT])
    client.put("a/1", "new")
    revision = client.delete("a/1", return_response=True).header.revision
    client.put("a/2", "unread")
    put, deleted = next(changes), next(changes)
    assert (type(put), put.key, put.value, put.prev_value) == (events.PutEvent, b"a/1", b"new", b"old")
    assert (type(deleted), deleted.mod_revision, deleted.prev_version) == (events.DeleteEvent, revision, 2)
    cancel()
    assert [*changes] == []
    response = next(deletions)
    assert [event.mod_revision for event in response.events] == [revision] == [response.header.revision]
    client.close()
    with pytest.raises(etcd3.RpcError, match="CANCELLED"):
        next(deletions)


@pytest.mark.long
def test_a_response_above_the_limit_arrives_whole(client, member):
    for key in "abc":
        client.put(key, "x" * 1_000_000)
    with etcd3.client(
        member.endpoint, grpc_options={"grpc.max_receive_message_length": 2_500_000}
    ) as limited:
        responses, _ = limited.watch_response("a", range_end="z", prev_kv=True)
        client.transaction([], [client.transactions.delete("a", "z")])
        assert [event.key for event in next(responses).events] == [b"a", b"b", b"c"]


def test_a_watch_for_one_event(client):
    first = client.put("a", "1").header.revision
    assert client.watch_prefix_once("", start_revision=first).value == b"1"
    with pytest.raises(exceptions.WatchTimedOut):
        client.watch_once("a", 0.01)
    client.put("a", "2")
    client.compact(first + 1)
    with pytest.raises(exceptions.RevisionCompactedError) as raised:
        client.watch_once("a", start_revision=first)
    assert raised.value.compacted_revision == first + 1


def test_a_callback_may_use_the_client_and_may_fail(client, caplog):
    seen = queue.SimpleQueue()

    def callback(response):
        (event,) = response.events
        seen.put(client.watch_once("a", start_revision=event.mod_revision).value)
        sys.exit("not now")

    watch_id = client.add_watch_callback("a", callback)
    for value in (b"1", b"2"):
        client.put("a", value)
        assert seen.get(timeout=WAIT_SECONDS) == value
    client.cancel_watch(watch_id)
    client.put("a", "3")
    wait_until(lambda: all(thread.name != "etcd3_watch" for thread in threading.enumerate()))
    assert seen.empty()
    assert "not now" in caplog.text


def test_a_callback_that_would_never_run_is_refused(client):
    async def callback(_):
        pass

    with pytest.raises(TypeError, match="async"):
        client.add_watch_callback("a", callback)


def test_a_lock_has_the_key_and_value_of_python_etcd3(client):
    lock, other = client.lock("door", ttl=600), client.lock(b"door")
    leases = len(client.leasestub.LeaseLeases(etcdrpc.LeaseLeasesRequest()).leases)
    assert lock.acquire() is True
    value, metadata = client.get("/locks/door")
    assert (value, len(value), metadata.lease_id) == (lock.uuid, 16, lock.lease.id)
    assert (other.acquire(0), other.acquire(0.02), other.release(), other.is_acquired()) == (False,) * 4
    assert lock.acquire(0) is False
    assert lock.refresh()[0].TTL == 600
    assert len(client.leasestub.LeaseLeases(etcdrpc.LeaseLeasesRequest()).leases) <= leases + 1
    with pytest.raises(ValueError, match="not acquired"):
        other.refresh()
    assert (lock.release(), lock.release(), other.acquire(0)) == (True, False, True)


def test_with_never_enters_without_the_lock(client, caplog):
    class Impatient(etcd3.Lock):
        def acquire(self, timeout=0):
            return super().acquire(timeout)

    def enter():
        with Impatient("door", etcd_client=client) as lock:
            return lock.is_acquired()

    client.put("/locks/door", "another process")
    client.put("other", "")
    client.compact(client.put("other", "").header.revision)  # the waiter must not watch from the lock's put
    with ThreadPoolExecutor() as pool:
        entered = pool.submit(enter)
        wait_until(lambda: "still taken" in caplog.text)
        client.delete("/locks/door")
        assert entered.result() is True


def test_threads_exclude_each_other(client):
    def count(_):
        with client.lock("counter"):
            client.put("n", str(int(client.get("n")[0] or 0) + 1))

    with ThreadPoolExecutor(3) as pool:
        [*pool.map(count, range(6))]
    assert client.get("n")[0] == b"6"


def test_the_header_of_a_partial_response_names_only_the_revisions_that_were_delivered():
    def answer(served, stream, path):
        if not path.endswith("Watch"):
            served.reply(stream, pb.RangeResponse())
            return
        events = [{"kv": {"key": b"a", "mod_revision": revision}} for revision in (5, 6)]
        part = pb.WatchResponse(header={"revision": 7}, fragment=True, events=events)
        served.reply(stream, pb.WatchResponse(created=True), part, status=None)

    def first_response(endpoint):
        host, port = endpoint.removeprefix("http://").rsplit(":", 1)
        with etcd3.client(host, int(port)) as client:
            return client.watch_once_response("a", timeout=30, start_revision=5)

    async def run():
        async with serving(answer) as (endpoint, _):
            return await asyncio.to_thread(first_response, endpoint)

    response = asyncio.run(run())
    assert ([event.mod_revision for event in response.events], response.header.revision) == ([5], 5)
