"""A client that reads slowly through the v3 proxy gets each event once, and costs the member little more."""

from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

import grpc
import pytest

from kvorum.proto import rpc_pb2 as pb
from tests.conftest import StartMember
from tests.proxy.support import grpc_proxy
from tests.support.client import Client, op_put
from tests.support.clients.streams import WatchCall, metric
from tests.support.process import Member, Program, etcd37, kvorum
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

LARGE: Final = b"v" * 200_000
SENT: Final = "etcd_network_client_grpc_sent_bytes_total"
UPSTREAMS: Final = (kvorum(), pytest.param(etcd37(), marks=pytest.mark.slow))


@contextmanager
def slow_stream(address: str) -> Iterator[WatchCall]:
    """Open a stream whose window of 64 KB does not grow, so that the proxy notices when it is not read."""
    options = [("grpc.enable_http_proxy", 0), ("grpc.http2.bdp_probe", 0)]
    with Client(address) as client:
        client.channel.close()
        client.channel = grpc.insecure_channel(address, options)
        with WatchCall(client) as watch:
            yield watch


@pytest.fixture
def member(start_member: StartMember, request: pytest.FixtureRequest) -> Member:
    program: Program = getattr(request, "param", kvorum())
    return start_member(program)


@pytest.fixture
def proxy(member: Member, tmp_path: Path) -> Iterator[str]:
    with grpc_proxy(kvorum(), tmp_path, member.endpoint) as address:
        yield address


@pytest.fixture
def writer(member: Member) -> Iterator[Client]:
    with Client(member.endpoint) as client:
        yield client


def burst(writer: Client, count: int = 20) -> list[int]:
    return [writer.put(b"k", LARGE).header.revision for _ in range(count)]


def revisions(watch: WatchCall, count: int) -> list[int]:
    return [event.kv.mod_revision for event in watch.events(count)]


@pytest.mark.parametrize("member", UPSTREAMS, indirect=True, ids=["kvorum", "etcd"])
def test_the_member_does_not_send_a_backlog_again_and_again(
    member: Member, proxy: str, writer: Client
) -> None:
    keys, value = [b"%d" % number for number in range(100)], b"v" * 4000
    with slow_stream(proxy) as watch:
        for key in keys:
            watch.create(key)
        puts = [op_put(key, value) for key in keys]
        for _ in range(2):  # it falls behind now, so the count omits the events that are then on their way
            writer.txn(success=puts)
        watch.events(2 * len(keys))
        before = metric(member.url, SENT)
        written = [writer.txn(success=puts).header.revision for _ in range(15)]
        seen = defaultdict(list)
        for event in watch.events(len(written) * len(keys)):
            seen[event.kv.key].append(event.kv.mod_revision)
        assert seen == dict.fromkeys(keys, written)
        assert metric(member.url, SENT) - before < 2 * len(written) * len(keys) * len(value)


def test_a_pause_does_not_make_a_watch_need_revisions_without_its_events(proxy: str, writer: Client) -> None:
    with slow_stream(proxy) as watch, slow_stream(proxy) as witness:
        for stream in (watch, witness):
            stream.create(b"k")
            stream.create(b"quiet")
        for _ in range(3):
            compacted = writer.put(b"other", b"").header.revision
        writer.compact(compacted)
        written = burst(writer, 5)
        assert revisions(witness, 5) == written
        written.append(writer.put(b"quiet", b"").header.revision)
        assert revisions(witness, 1) == written[-1:]
        assert sorted(revisions(watch, 6)) == written


def test_a_compaction_ends_a_slow_watch_without_a_gap(proxy: str, writer: Client) -> None:
    with slow_stream(proxy) as watch:
        watch.create(b"k")
        written = burst(writer)
        writer.compact(written[-1])
        seen = []
        while not (response := watch.take()).canceled:
            seen += [event.kv.mod_revision for event in response.events]
        assert (seen, response.compact_revision) == (written[: len(seen)], written[-1])


def test_a_slow_watch_continues_after_a_restart_of_the_member(
    member: Member, proxy: str, writer: Client
) -> None:
    with slow_stream(proxy) as watch:
        watch.create(b"k", prev_kv=True, filters=[pb.WatchCreateRequest.NODELETE])
        written = burst(writer, 40)
        events = watch.take().events[:]
        while len(events) < 5:
            events += watch.take().events
        member.kill()
        member.start()
        writer.delete(b"k")
        written += burst(writer, 1)
        events += watch.events(len(written) - len(events))
        assert [event.kv.mod_revision for event in events] == written
        assert [event.prev_kv.mod_revision for event in events] == [0, *written[:-2], 0]


def test_fragments_progress_and_a_cancellation_stay_in_order(proxy: str, writer: Client) -> None:
    with slow_stream(proxy) as watch:
        watch_id = watch.create(b"", b"\0", fragment=True, prev_kv=True).watch_id
        puts = [op_put(b"%d" % number, LARGE) for number in range(7)]
        written = [writer.txn(success=puts).header.revision for _ in range(12)]
        seen: list[int] = []
        fragments = 0
        while not (response := watch.take()).canceled:
            if not response.events:
                assert len(seen) == len(puts) * (response.header.revision - written[0] + 1)
            seen += [event.kv.mod_revision for event in response.events]
            fragments += response.fragment
            if response.events and not response.fragment:
                watch.ask_progress()
            if response.events and fragments >= 4:
                watch.cancel(watch_id)
        assert seen == [one for one in written if one <= response.header.revision for _ in puts]
        assert watch.create(b"other").created


@pytest.mark.slow
@pytest.mark.parametrize("member", UPSTREAMS, indirect=True, ids=["kvorum", "etcd"])
def test_clients_share_a_watch_again_after_they_have_caught_up(proxy: str, writer: Client) -> None:
    with slow_stream(proxy) as one, slow_stream(proxy) as two:
        for stream in (one, two):
            stream.create(b"k")
        written = burst(writer)
        assert revisions(one, 20) == revisions(two, 20) == written
        writer.put(b"other", b"")
        writer.compact(last := writer.put(b"other", b"").header.revision)
        one.ask_progress()
        assert one.take().header.revision == last
        wait_until(lambda: metric(f"http://{proxy}/proxy", "etcd_grpc_proxy_watchers_coalescing_total") == 1)
        written = burst(writer, 1)
        assert revisions(one, 1) == revisions(two, 1) == written
