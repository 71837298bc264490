"""The v3 proxy as a process, compared with etcd's, in front of members of Kvorum and etcd."""

import asyncio
import hashlib
import json
import random
import re
import socket
import subprocess
import threading
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from http.client import HTTPConnection
from itertools import chain
from pathlib import Path
from typing import Any, Final

import grpc
import grpc.aio
import pytest
from google.protobuf.json_format import MessageToJson, ParseDict

from kvorum import errors
from kvorum.proto import rpc_pb2 as pb
from kvorum.proto.wire import delimited
from kvorum.runtime.memory import SHARES
from tests.conftest import StartMember
from tests.net.grpc.grpc_kit import RawClient, prefixed
from tests.proxy.support import PROGRAMS, ask, grpc_proxy
from tests.support.client import Client, op_put, op_range, refused_with
from tests.support.clients.etcdctl import Etcdctl
from tests.support.clients.streams import Bidi, WatchCall, metric
from tests.support.cluster import Cluster
from tests.support.ports import free_port
from tests.support.process import Member, Program, kvorum
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

WATCH: Final = "/etcdserverpb.Watch/Watch"


FIGURES: Final = (
    ("/metrics", "etcd_server_has_leader"),
    ("/proxy/metrics", "etcd_grpc_proxy_cache_keys_total"),
)


def endpoints(cluster: Cluster) -> str:
    return ",".join(member.endpoint for member in cluster.members)


COMMANDS: Final = (
    "put {p}a 1", "put {p}b 2", "get {p}a", "get {p} --prefix", "get {p}a --consistency=s",
    "get {p}a --consistency=s", "put {p}a 3", "get {p}a --consistency=s", "get {p} --prefix --keys-only",
    "get {p} --prefix --count-only --write-out=fields", "get {p}none", "put {p}a 4 --prev-kv",
    "del {p}b --prev-kv", "get {p} --from-key --limit=1", "lease timeToLive 1234", "lease revoke 1234",
    "role get nobody", "user add u:p", "user delete u", "member remove 1234", "compaction 999999999",
    "get {p}a --rev=999999999", "lock {p}lock echo held", "endpoint health", "member list", "auth status",
)  # fmt: skip


def conversation(endpoint: str, prefix: str) -> list[tuple[str, int, list[str]]]:
    """Return etcdctl's output without the parts that differ between runs."""
    ctl = Etcdctl(endpoint)
    seen = []
    for line in COMMANDS:
        done = ctl.run(*line.format(p=prefix).split(), check=False)
        texts = []
        for text in (done.stdout, done.stderr):
            kept = [part for part in text.splitlines() if not part.startswith("{")]
            text = "\n".join(kept).replace(endpoint, "ENDPOINT").replace(prefix, "PREFIX")
            text = re.sub(r"(took =|AuthRevision:) \S+", r"\1", text)
            texts.append(re.sub(r'"(ClusterID|MemberID|Revision|RaftTerm)" : \d+', r"\1", text))
        seen.append((line, done.status, texts))
    return seen


@pytest.mark.slow
@pytest.mark.parametrize("behind", ["kvorums", "etcds"])
def test_both_proxies_print_alike(behind: str, request: pytest.FixtureRequest, tmp_path: Path) -> None:
    cluster: Cluster = request.getfixturevalue(behind)
    seen = []
    for program in PROGRAMS:
        with grpc_proxy(program, tmp_path, endpoints(cluster)) as address:
            seen.append(conversation(address, f"like-{program.name}-"))
    for ours, theirs in zip(*seen, strict=True):
        assert ours == theirs


@contextmanager
def watching(
    address: str, *creates: dict[str, Any], metadata: tuple[tuple[str, str], ...] = ()
) -> Iterator[Iterator[pb.WatchResponse]]:
    """Open a stream with these watchers, and wait until all are created."""
    done = threading.Event()
    requests = [
        pb.WatchRequest(create_request=pb.WatchCreateRequest(**fields)).SerializeToString()
        for fields in creates
    ]

    def asked() -> Iterator[bytes]:
        yield from requests
        done.wait()

    with Client(address) as client:
        call = client.channel.stream_stream(WATCH)(asked(), metadata=metadata, timeout=180)
        try:
            answers = map(pb.WatchResponse.FromString, call)
            early = []
            created = 0
            while created < len(creates):
                answer = next(answers)
                created += answer.created
                if not answer.created:  # an event of a watcher that was created before
                    early.append(answer)
            yield chain(early, answers)
        finally:
            call.cancel()
            done.set()


def take(answers: Iterator[pb.WatchResponse], count: int) -> list[tuple[int, str, int]]:
    """Return watch ID, value and revision of the next events."""
    taken: list[tuple[int, str, int]] = []
    while len(taken) < count:
        response = next(answers)
        assert not response.canceled, response
        taken += [
            (response.watch_id, event.kv.value.decode(), event.kv.mod_revision) for event in response.events
        ]
    return taken


def watchers_at(members: list[Member]) -> int:
    """Return the number of watchers at the members, without those that proxies use to detect a leader."""
    total = 0
    for member in members:
        found = re.search(
            r"^etcd_debugging_mvcc_watcher_total (\S+)", ask(f"{member.url}/metrics")[1].decode(), re.M
        )
        assert found is not None
        total += int(float(found[1]))
    return total


@pytest.mark.parametrize("behind", ["kvorums", pytest.param("etcds", marks=pytest.mark.slow)])
def test_a_thousand_watchers_are_one_upstream(
    behind: str, request: pytest.FixtureRequest, tmp_path: Path
) -> None:
    cluster: Cluster = request.getfixturevalue(behind)
    before = watchers_at(cluster.members)
    with grpc_proxy(kvorum(), tmp_path, endpoints(cluster)) as address, Client(address) as client:
        wait_until(lambda: watchers_at(cluster.members) == before + 1, "the proxy's look for a leader")
        many = [{"key": b"popular"}] * 250
        with (
            watching(address, *many) as one,
            watching(address, *many) as two,
            watching(address, *many) as three,
            watching(address, *many) as four,
        ):
            wait_until(lambda: watchers_at(cluster.members) == before + 2, "one watch for a thousand")
            revision = client.put(b"popular", b"news").header.revision
            for answers in (one, two, three, four):
                assert sorted(take(answers, 250)) == [(at, "news", revision) for at in range(250)]
            page = ask(f"http://{address}/proxy/metrics")[1].decode()
            assert "etcd_grpc_proxy_watchers_coalescing_total 999\n" in page
            assert "etcd_grpc_proxy_events_coalescing_total 999\n" in page
        wait_until(lambda: watchers_at(cluster.members) == before + 1, "no watch without watchers")


def test_no_event_is_lost_or_repeated_when_members_die(kvorums: Cluster, tmp_path: Path) -> None:
    written: list[int] = []
    stop = threading.Event()

    def write(address: str) -> None:
        at = 0
        while not stop.is_set():
            with Client(address, timeout_seconds=1) as client:
                try:
                    while not stop.is_set():
                        written.append(client.put(b"steady", str(at).encode()).header.revision)
                        at += 1
                except grpc.RpcError:
                    continue  # the write may have been applied; the history shows it

    def fifty_more() -> None:
        before = len(written)
        wait_until(lambda: len(written) > before + 50, "writes")

    with grpc_proxy(kvorum(), tmp_path, endpoints(kvorums)) as address, Client(address) as client:
        first = client.put(b"steady", b"first").header.revision
        creates = ({"key": b"steady"}, {"key": b"steady", "start_revision": first})
        with watching(address, *creates) as answers:
            writer = threading.Thread(target=write, args=(address,))
            writer.start()
            for victim in list(kvorums.members):
                fifty_more()
                victim.kill()
                fifty_more()
                victim.start()
            stop.set()
            writer.join()
            last = client.put(b"steady", b"last").header.revision
            seen: dict[int, list[int]] = {0: [], 1: []}
            while not all(revisions[-1:] == [last] for revisions in seen.values()):
                for watch_id, _, revision in take(answers, 1):
                    seen[watch_id].append(revision)
    kvorums.wait_level()
    with Client(kvorums.members[0].endpoint) as member:
        assert member.range(b"steady").kvs[0].version == len(seen[1])
    assert seen[1] == sorted(set(seen[1])), "repeated, or out of order"
    assert seen[0] == seen[1][1:]
    assert set(written) <= set(seen[1])


def lists_served(metrics: str) -> int:
    """Return how often a member or proxy has sent the list of members, from its metrics."""
    page = ask(metrics)[1].decode()
    found = re.search(r'^grpc_server_handled_total\{.*"OK".*"MemberList".*\} (\S+)', page, re.M)
    assert found is not None
    return int(float(found[1]))


def test_the_endpoints_follow_the_members(kvorums: Cluster, tmp_path: Path) -> None:
    known = kvorums.members[0]
    before = lists_served(f"{known.url}/metrics")
    flags = ("--endpoints-auto-sync-interval=100ms", "--dial-keepalive-time=10s", "--permit-without-stream")
    with grpc_proxy(kvorum(), tmp_path, known.endpoint, *flags) as address, Client(address) as client:
        wait_until(
            lambda: lists_served(f"{known.url}/metrics") >= before + 2, "the proxy has used the first list"
        )
        known.kill()
        wait_until(lambda: _can_put(client), "a write through another member")
        known.start()


def test_calls_continue_when_the_endpoints_are_replaced(kvorums: Cluster, tmp_path: Path) -> None:
    known = kvorums.members[0]
    by_name = known.endpoint.replace("127.0.0.1", "localhost")  # the list of members has addresses
    flag = "--endpoints-auto-sync-interval=500ms"
    with grpc_proxy(kvorum(), tmp_path, by_name, flag) as address, Client(address) as client:
        before = lists_served(f"{known.url}/metrics")
        with WatchCall(client) as watch:
            watch.create(b"followed")
            client.put(b"followed", b"1")
            assert watch.take().events[0].kv.value == b"1"
            wait_until(
                lambda: lists_served(f"{known.url}/metrics") >= before + 2,
                "the proxy has used the first list",
            )
            client.put(b"followed", b"2")
            assert watch.take().events[0].kv.value == b"2"


def test_the_endpoints_may_be_other_proxies(kvorums: Cluster, tmp_path: Path) -> None:
    """They are listed without a scheme."""
    flag = "--endpoints-auto-sync-interval=100ms"
    known = kvorums.members[0]
    with (
        grpc_proxy(kvorum(), tmp_path, known.endpoint) as inner,
        grpc_proxy(kvorum(), tmp_path, inner.replace("127.0.0.1", "localhost"), flag) as outer,
        Client(outer) as client,
    ):
        page = f"http://{inner}/proxy/metrics"
        wait_until(lambda: lists_served(page) >= 2, "the outer proxy has used the first list")
        client.put(b"a", b"1")


def test_a_member_may_listen_on_a_unix_socket(
    start_member: StartMember, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    url = "unix://socket:1"
    start_member(kvorum(), flags=(f"--listen-client-urls={url}", f"--advertise-client-urls={url}"))
    with grpc_proxy(kvorum(), tmp_path, url) as address, Client(address) as client:
        client.put(b"a", b"1")


def test_unusual_headers_of_a_call_do_not_prevent_its_answer(kvorums: Cluster, tmp_path: Path) -> None:
    get = prefixed(pb.RangeRequest(key=b"a").SerializeToString())
    with (
        grpc_proxy(kvorum(), tmp_path, endpoints(kvorums)) as address,
        RawClient(int(address.rpartition(":")[2])) as client,
    ):
        path = "/etcdserverpb.KV/Range"
        assert client.status(path, get, {"token": "a\x01"}) == (errors.INTERNAL, "internal error")
        assert client.status(path, get, {"grpc-timeout": "2562047H"}) == (errors.OK, "")  # Go's longest


def test_watchers_begin_where_they_ask_to(kvorums: Cluster, tmp_path: Path) -> None:
    with grpc_proxy(kvorum(), tmp_path, endpoints(kvorums)) as address, Client(address) as client:
        revisions = [client.put(b"past", str(at).encode()).header.revision for at in range(5)]
        client.delete(b"past")
        creates: tuple[dict[str, Any], ...] = (
            {"key": b"past", "start_revision": revisions[2]},
            {"key": b"past"},
            {"key": b"past", "start_revision": revisions[4], "filters": [1]},
            {"key": b"past", "start_revision": revisions[4], "filters": [0], "prev_kv": True},
            {"key": b"pa", "range_end": b"pb", "start_revision": revisions[4]},
        )
        with watching(address, *creates) as answers:
            client.put(b"past", b"now")
            events: dict[int, list[Any]] = {at: [] for at in range(5)}
            while [len(events[at]) for at in range(5)] != [5, 1, 2, 1, 3]:
                response = next(answers)
                events[response.watch_id] += response.events
        assert [event.kv.value for event in events[0]] == [b"2", b"3", b"4", b"", b"now"]
        assert [event.kv.value for event in events[1]] == [b"now"]
        assert [event.kv.value for event in events[2]] == [b"4", b"now"]
        assert [(event.type, event.prev_kv.value) for event in events[3]] == [(1, b"4")]
        assert not any(event.HasField("prev_kv") for event in events[0] + events[4])


def test_a_watch_from_a_future_revision_gets_no_progress(kvorums: Cluster, tmp_path: Path) -> None:
    with grpc_proxy(kvorum(), tmp_path, endpoints(kvorums)) as address, Client(address) as client:
        revision = client.put(b"later", b"now").header.revision
        with WatchCall(client) as watch:
            watch_id = watch.create(b"later", start_revision=revision + 1000).watch_id
            watch.ask_progress()
            watch.cancel(watch_id)
            assert watch.take().canceled, "the answer to the request for progress would have come first"
            refused = watch.create(b"later", start_revision=-1)
            assert (refused.canceled, refused.cancel_reason) == (True, errors.ERR_COMPACTED.message)


def test_a_slow_client_loses_no_event_and_delays_no_other(kvorums: Cluster, tmp_path: Path) -> None:
    with grpc_proxy(kvorum(), tmp_path, endpoints(kvorums)) as address, Client(address) as client:
        value = b"x" * 200_000
        with watching(address, {"key": b"big"}) as slow, watching(address, {"key": b"big"}) as fast:
            revisions = []
            for _ in range(40):  # 8 MB, more than the stream's queue may contain
                revisions.append(client.put(b"big", value).header.revision)
                assert [one[2] for one in take(fast, 1)] == revisions[-1:]
            assert [one[2] for one in take(slow, 40)] == revisions


def test_thousands_of_clients_renew_a_lease_each(kvorums: Cluster, tmp_path: Path) -> None:
    """The work for one stream does not depend on the number of the others."""

    async def renew(address: str) -> int:
        async with grpc.aio.insecure_channel(address) as channel:
            method = channel.stream_stream("/etcdserverpb.Lease/LeaseKeepAlive")

            async def once(lease: int) -> int:
                request = pb.LeaseKeepAliveRequest(ID=lease).SerializeToString()
                return len([answer async for answer in method(iter([request]), timeout=20)])

            return sum(await asyncio.gather(*map(once, range(1, 2001))))

    with grpc_proxy(kvorum(), tmp_path, endpoints(kvorums)) as address:
        assert asyncio.run(renew(address)) == 2000


@pytest.mark.parametrize("program", PROGRAMS, ids=lambda program: program.name)
def test_a_namespace_hides_its_prefix(kvorums: Cluster, tmp_path: Path, program: Program) -> None:
    space = f"space-{program.name}/".encode()
    flags = [f"--namespace={space.decode()}"]
    with (
        grpc_proxy(program, tmp_path, endpoints(kvorums), *flags) as address,
        Client(address) as client,
        Client(kvorums.members[0].endpoint) as member,
        watching(address, {"key": b"\0", "range_end": b"\0", "prev_kv": True}) as answers,
    ):
        member.put(b"outside", b"0")
        lease = client.grant(60).ID
        client.put(b"a", b"1", lease=lease)
        assert client.put(b"a", b"2", prev_kv=True).prev_kv.key == b"a"
        done = client.txn(success=[op_put(b"b", b"3"), op_range(b"\0", b"\0")])
        assert [pair.key for pair in done.responses[1].response_range.kvs] == [b"a", b"b"]
        assert [pair.key for pair in client.range(b"\0", b"\0").kvs] == [b"a", b"b"]
        assert [pair.key for pair in client.delete(b"a", b"c", prev_kv=True).prev_kvs] == [b"a", b"b"]
        assert [event.kv.key for _ in range(4) for event in next(answers).events] == [
            b"a",
            b"a",
            b"b",
            b"a",
            b"b",
        ]
        client.put(b"leased", b"", lease=lease)
        assert list(client.time_to_live(lease, keys=True).keys) == [b"leased"]
        assert member.get(space + b"leased") == b""
        assert client.get(b"outside") is None


def test_proxies_register_and_find_each_other(kvorums: Cluster, tmp_path: Path) -> None:
    """Proxies of Kvorum and etcd use one prefix. A stopped proxy disappears when its lease expires."""
    flags = ("--resolver-prefix=_proxies", "--resolver-ttl=2")
    with grpc_proxy(PROGRAMS[0], tmp_path, endpoints(kvorums), *flags) as ours:
        with grpc_proxy(PROGRAMS[1], tmp_path, endpoints(kvorums), *flags) as theirs:
            for asked in (ours, theirs):
                with Client(asked) as client:
                    wait_until(
                        lambda one=client: (
                            {member.clientURLs[0] for member in one.member_list().members}  # type: ignore[misc]
                            == {ours, theirs}
                        ),
                        "both proxies",
                    )
                    assert {member.name for member in client.member_list().members} == {socket.gethostname()}
        with Client(ours) as client:
            wait_until(lambda: len(client.member_list().members) == 1, "one proxy")


def test_a_snapshot_arrives_whole(kvorums: Cluster, tmp_path: Path) -> None:
    with grpc_proxy(kvorum(), tmp_path, endpoints(kvorums)) as address, Client(address) as client:
        for number in range(8):
            client.put(b"large%d" % number, random.randbytes(1_000_000))
        parts = client.channel.unary_stream("/etcdserverpb.Maintenance/Snapshot")(b"", timeout=60)
        data = b"".join(pb.SnapshotResponse.FromString(part).blob for part in parts)
        assert len(data) > 8_000_000
        assert hashlib.sha256(data[:-32]).digest() == data[-32:]


def test_http_endpoints(kvorums: Cluster, tmp_path: Path) -> None:
    seen = []
    for program in PROGRAMS:
        scraped = f"http://127.0.0.1:{free_port()}"
        with grpc_proxy(program, tmp_path, endpoints(kvorums), f"--metrics-addr={scraped}") as address:
            pages: list[tuple[int, bytes]] = []
            for base in (f"http://{address}", scraped):
                pages += (ask(base + path)[:2] for path in ("/health", "/proxy/health", "/nothing"))
                pages.append(ask(base + "/health", "POST", b"")[:2])
                for path, name in FIGURES:
                    status, body, _ = ask(base + path)
                    assert name.encode() in body
                    pages.append((status, b""))
            seen.append(pages)
    assert seen[0][:4] == seen[1][:4]
    assert seen[0] == seen[1]


def test_without_a_leader_streams_that_require_one_end(kvorums: Cluster, tmp_path: Path) -> None:
    cluster = kvorums
    metadata = (("hasleader", "true"),)
    with (
        grpc_proxy(kvorum(), tmp_path, endpoints(cluster)) as address,
        Client(address) as client,
        watching(address, {"key": b"k"}) as patient,
    ):
        wait_until(lambda: _has_leader(address), "the leader")
        with watching(address, {"key": b"k"}, metadata=metadata) as answers:
            for member in cluster.members[1:]:
                member.kill()
            with pytest.raises(grpc.RpcError) as lost:
                next(answers)
        assert lost.value.details() == "etcdserver: no leader"
        assert lost.value.code() is grpc.StatusCode.UNAVAILABLE
        assert not _has_leader(address)
        for member in cluster.members[1:]:
            member.start()
        wait_until(lambda: _has_leader(address), "a leader again")
        revision = client.put(b"k", b"v").header.revision
        assert take(patient, 1) == [(0, "v", revision)]


def _can_put(client: Client) -> bool:
    try:
        client.put(b"a", b"1")
    except grpc.RpcError:
        return False
    return True


def _has_leader(address: str) -> bool:
    try:
        with watching(address, {"key": b"k"}, metadata=(("hasleader", "true"),)):
            return True
    except grpc.RpcError:
        return False


@pytest.mark.slow
def test_wrong_flags_are_reported(tmp_path: Path) -> None:
    for flags in (
        ("--resolver-ttl=3",),
        ("--resolver-prefix=x",),
        ("--resolver-prefix=x", "--resolver-ttl=1", "--advertise-client-url="),
    ):
        done = [
            subprocess.run(
                [*program.command, "grpc-proxy", "start", "--listen-addr=127.0.0.1:0", *flags],
                capture_output=True, text=True, timeout=20, check=False, cwd=tmp_path,
            )
            for program in PROGRAMS
        ]  # fmt: skip
        said = [
            (one.returncode, [line for line in one.stderr.splitlines() if line[0] != "{"]) for one in done
        ]
        assert said[0] == said[1]


@pytest.mark.parametrize("flag", ["--namespace=", "--namespace=n/"])
def test_very_large_requests_do_not_block_the_proxy(kvorums: Cluster, tmp_path: Path, flag: str) -> None:
    with grpc_proxy(kvorum(), tmp_path, endpoints(kvorums), flag) as address, Client(address, 2) as client:
        with WatchCall(client) as watch:
            assert watch.create(bytes(500_000)).cancel_reason == errors.ERR_REQUEST_TOO_LARGE.message
        many_filters = pb.WatchRequest(
            create_request=pb.WatchCreateRequest(key=b"a", filters=["NOPUT"] * 1_000_000)
        )
        with refused_with(errors.ERR_REQUEST_TOO_LARGE()):
            next(client.channel.stream_stream(WATCH)(iter([many_filters.SerializeToString()]), timeout=20))
        client.put(b"a", b"1")
        with refused_with(errors.ERR_TOO_MANY_OPS()):
            client.txn(success=[pb.RequestOp()] * 700_000)
        assert client.get(b"a") == b"1"


@pytest.mark.slow
def test_long_requests_do_not_fill_the_proxy(start_member: StartMember, tmp_path: Path) -> None:
    unknown = delimited(b"\xfa\x7f", bytes(1_000_000))
    renewed = pb.LeaseKeepAliveRequest.FromString(unknown)
    member = start_member(kvorum())
    with grpc_proxy(kvorum(), tmp_path, member.endpoint) as address, Client(address) as client:
        before = metric(f"http://{address}/proxy", "process_resident_memory_bytes")
        with ExitStack() as stack:
            for _ in range(60):
                lease = stack.enter_context(
                    Bidi(client, "etcdserverpb.Lease/LeaseKeepAlive", pb.LeaseKeepAliveResponse)
                )
                lease.send(renewed)
                lease.take()
            idle = metric(f"http://{address}/proxy", "process_resident_memory_bytes")
        assert idle < before + 30_000_000

        member.pause()
        put = client.channel.unary_unary("/etcdserverpb.KV/Put")
        request = pb.PutRequest(key=b"k").SerializeToString() + unknown
        waiting = [put.future(request) for _ in range(SHARES["long_requests"].max_bytes // len(request) + 1)]
        wait_until(lambda: any(call.done() for call in waiting), "one is refused")
        assert {call.code() for call in waiting if call.done()} == {grpc.StatusCode.RESOURCE_EXHAUSTED}
        for call in waiting:
            call.cancel()
        member.resume()


def test_no_header_runs_ahead_of_the_events_through_the_proxy_or_the_json_gateway(
    kvorums: Cluster, tmp_path: Path
) -> None:
    member = kvorums.members[0]
    revisions = [kvorums.client(member).put(b"behind", bytes(100_000)).header.revision for _ in range(8)]

    def check(responses: Iterator[pb.WatchResponse]) -> None:
        received: list[int] = []
        while received != revisions:
            if (response := next(responses)).events:
                received += [event.kv.mod_revision for event in response.events]
                assert received == [one for one in revisions if one <= response.header.revision]

    with (
        grpc_proxy(kvorum(), tmp_path, member.endpoint) as address,
        Client(address) as client,
        WatchCall(client) as watch,
    ):
        watch.create(b"behind", start_revision=revisions[0])
        check(iter(watch.take, None))
    request = pb.WatchRequest(create_request={"key": b"behind", "start_revision": revisions[0]})
    with closing(HTTPConnection(member.endpoint, timeout=60)) as http:
        http.request("POST", "/v3/watch", MessageToJson(request))
        with http.getresponse() as lines:
            check(ParseDict(json.loads(line)["result"], pb.WatchResponse()) for line in lines)


def test_each_serializable_read_is_a_miss_of_the_cache(start_member: StartMember, tmp_path: Path) -> None:
    with (
        grpc_proxy(kvorum(), tmp_path, start_member(kvorum()).endpoint) as address,
        Client(address) as client,
    ):
        for serializable in (True, True, False):
            client.range(b"key", serializable=serializable)
        page = ask(f"http://{address}/proxy/metrics")[1].decode()
        assert "etcd_grpc_proxy_cache_misses_total 2\n" in page
        assert "etcd_grpc_proxy_cache_hits_total 0\n" in page
